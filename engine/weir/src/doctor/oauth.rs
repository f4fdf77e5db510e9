//! Checks that the node can fetch its listeners' OAuth key sets, and its own tokens.

use super::check::{Check, Status, count};
use client::Security;
use config::KeySetConfig;

pub(super) const KEYS: &str = "oauth.keys";
pub(super) const KEYS_REMEDY: &str =
    "check sasl.oauthbearer.jwks.endpoint.url, and that this machine can reach the provider";
pub(super) const TOKEN: &str = "oauth.token";
pub(super) const TOKEN_REMEDY: &str =
    "check sasl.oauthbearer.token.endpoint.url, the client ID and the client secret";

pub(super) async fn key_set(KeySetConfig { listener, source, .. }: &KeySetConfig) -> Check {
    let subject = format!("listener {listener}: {}", source.url());
    match source.fetch().await {
        Ok(keys) => Check::ok(KEYS, format!("{subject} has {}", count(keys.ids().len(), "key"))),
        Err(why) => {
            Check::of_message(Status::Fail, KEYS, &format!("{subject}: {why}"), KEYS_REMEDY)
        }
    }
}

pub(super) async fn token(used_by: &str, security: &Security) -> Check {
    match security.renew_token().await {
        Ok(()) => Check::ok(TOKEN, format!("{used_by}: the node obtains a token")),
        Err(why) => {
            Check::of_message(Status::Fail, TOKEN, &format!("{used_by}: {why}"), TOKEN_REMEDY)
        }
    }
}
