//! Counts and logs the start of a client connection, including its TLS and SASL authentication,
//! which the request dispatcher never sees.

use crate::observe::audit::{self, address_of};
use crate::shard::shard::Shard;
use config::logging::log_at;
use std::net::SocketAddr;
use transport::AdmissionError;
use transport::authenticator::{Attempt, Login, Turn};
use wire::ApiKey;

/// Logs a new connection at the debug level, after its TLS handshake and before SASL.
pub(super) fn on_connected(
    shard: &Shard,
    listener: usize,
    peer: Option<SocketAddr>,
    login: &Login,
) {
    if login.is_by_certificate {
        let listener = &shard.node.listeners[listener].name;
        audit::authenticated(listener, login.identity(), Attempt::TLS.mechanism);
    }
    log_at!(
        Debug,
        "Accepted a connection.",
        principal = login.identity().principal,
        listener = shard.node.listeners[listener].name,
        address = address_of(peer)
    );
}

/// Records the authenticator's decision about one frame.
pub(super) fn record(
    shard: &Shard,
    (listener, peer): (u16, Option<SocketAddr>),
    login: &Login,
    payload: &[u8],
    turn: &Result<Turn, AdmissionError>,
) {
    let listener = usize::from(listener);
    let failure = match turn {
        Ok(Turn::Passes) => return,
        Ok(Turn::Answered(_)) => login.rejection().map(str::to_owned),
        // This failed authentication was already reported at its first rejected SASL step.
        _ if login.rejection().is_some() => None,
        Ok(Turn::Refused(_, reason)) => Some(reason.clone()),
        Err(error) => Some(error.to_string()),
    };
    // The unframed SASL messages that follow a handshake of version 0 count as SaslAuthenticate.
    let is_handshake = payload.starts_with(&(ApiKey::SaslHandshake as i16).to_be_bytes());
    if turn.is_ok() {
        let key = if is_handshake { ApiKey::SaslHandshake } else { ApiKey::SaslAuthenticate };
        shard.request_counts().on_request(key);
    }
    let attempt = login.attempt();
    match failure {
        Some(reason) => shard.node.security.on_login_failed(listener, peer, attempt, &reason),
        None if login.is_authenticated() && !login.is_authenticating() && !is_handshake => {
            let name = &shard.node.listeners[listener].name;
            audit::authenticated(name, login.identity(), attempt.mechanism);
            log_at!(
                Debug,
                "Authenticated a client.",
                principal = login.identity().principal,
                mechanism = attempt.mechanism,
                listener = shard.node.listeners[listener].name,
                address = address_of(peer)
            );
        }
        None => {}
    }
}
