//! The log lines about clients and metadata that brokers and controllers have in common.

use auth::Identity;
use auth::acl::{Kind, Operation};
use config::logging::{self, Level, event, limited, put_field};
use controller::Event;
use std::net::SocketAddr;
use transport::authenticator::Attempt;
use wire::ApiKey;

/// The component of lines about authentication and authorization.
const SECURITY: &str = "security";
/// The component of lines about the quorum and the cluster metadata.
pub(crate) const CONTROLLER: &str = "controller";

/// Logs metadata changes.
pub(crate) fn decisions(events: &[Event]) {
    let level = |event: &Event| if event.is_warning() { Level::Warn } else { Level::Info };
    logging::lines(CONTROLLER, events.iter().map(|event| (level(event), event.text.as_str())));
}

/// Logs a denial as a warning, and an allowed operation at the debug level. The rate limit is per
/// API and address, so that a client's retries of one request do not hide its other requests.
pub(crate) fn authorization(
    is_allowed: bool,
    who: &Identity,
    key: ApiKey,
    operation: Operation,
    (kind, name): (Kind, &str),
) {
    let (level, sentence) = match is_allowed {
        true => (Level::Debug, "Allowed an operation."),
        false => (Level::Warn, "Denied an operation."),
    };
    let (api, peer) = (key.api().name, who.host.parse().ok().map(|ip| SocketAddr::new(ip, 0)));
    limited(level, SECURITY, api, peer, || {
        event!(
            "{sentence}",
            principal = who.principal,
            address = who.host,
            api = api,
            operation = format!("{operation:?}"),
            resource_type = format!("{kind:?}"),
            resource = name
        )
    });
}

/// Logs a failed TLS handshake or SASL authentication.
pub(crate) fn login_failed(
    listener: &str,
    peer: Option<SocketAddr>,
    attempt: Attempt<'_>,
    reason: &str,
) {
    limited(Level::Warn, SECURITY, "login", peer, || {
        let mut text = "Authentication failed.".to_owned();
        if let Some(user) = attempt.user {
            put_field(&mut text, "user", &user);
        }
        put_field(&mut text, "mechanism", &attempt.mechanism);
        put_field(&mut text, "listener", &listener);
        put_field(&mut text, "address", &address_of(peer));
        put_field(&mut text, "reason", &reason);
        text
    });
}

/// A peer's IP address in the form that ACLs match.
pub(crate) fn address_of(peer: Option<SocketAddr>) -> String {
    peer.map_or_else(|| "unknown".to_owned(), |peer| peer.ip().to_canonical().to_string())
}
