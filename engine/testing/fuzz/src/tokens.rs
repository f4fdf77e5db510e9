//! The targets for OAuth key sets and tokens.

use auth::oauth::{InitialResponse, KeySet, TokenRules, is_key_missing, unverified_expiry_ms};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use std::sync::LazyLock;

const NOW_MS: i64 = 1_000_000;

static PROVIDER: LazyLock<(Ed25519KeyPair, KeySet)> = LazyLock::new(|| {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any seed is a key");
    let x = BASE64.encode(pair.public_key());
    let text = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"k","x":"{x}"}}]}}"#);
    (pair, KeySet::parse(&text).expect("the key set is valid"))
});

pub(crate) fn key_set(bytes: &[u8]) {
    let _ = KeySet::parse(&String::from_utf8_lossy(bytes));
}

/// Uses the input as a client's message, and as a header and claims on two lines, which it signs.
pub(crate) fn token(bytes: &[u8]) {
    let rules = TokenRules {
        audiences: vec!["weir".to_owned()],
        issuer: Some("idp".to_owned()),
        subject_claim: "sub".to_owned(),
        scope_claim: "scope".to_owned(),
        clock_skew_ms: 30_000,
    };
    let (pair, keys) = &*PROVIDER;
    if let Some(InitialResponse { token, .. }) = InitialResponse::parse(bytes) {
        let _ = (is_key_missing(token, keys), unverified_expiry_ms(token));
        assert!(rules.validate(token, keys, NOW_MS).is_err(), "a forged token is accepted");
    }
    let parts = bytes.splitn(2, |byte| *byte == b'\n').map(|part| BASE64.encode(part));
    let signed = Vec::from_iter(parts).join(".");
    let token = format!("{signed}.{}", BASE64.encode(pair.sign(signed.as_bytes())));
    if let Ok(valid) = rules.validate(&token, keys, NOW_MS) {
        assert!(valid.remaining_ms > 0 && !valid.subject.is_empty());
    }
}
