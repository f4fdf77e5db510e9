//! The log lines and audit events about clients and metadata that brokers and controllers have in
//! common.

use auth::Identity;
use auth::acl::{Kind, Operation};
use auth::scram::Hash;
use config::audit_log::{self, Kind as Audited};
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
    for event in events.iter().filter(|event| event.is_requested) {
        audit_log::record(Audited::AdminChange, || event.text.clone());
    }
}

/// Audits a request that can change something, before the node authorizes and handles it.
pub(crate) fn admin_request(who: &Identity, key: ApiKey, client_id: &str) {
    audit_log::record(Audited::AdminRequest, || {
        event!(
            "Received an admin request.",
            principal = who.principal,
            address = who.host,
            api = key.api().name,
            client_id = client_id
        )
    });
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
    let text = || operation_text(sentence, who, key, operation, (kind, name));
    limited(level, SECURITY, api, peer, text);
    match is_allowed {
        true => access(who, key, operation, (kind, name)),
        false => audit_log::record(Audited::Denial, text),
    }
}

/// Whether allowed operations are reported at all.
pub(crate) fn reports_allowed() -> bool {
    audit_log::is_enabled() || logging::is_enabled(Level::Debug)
}

/// Audits an allowed operation, if the principal has not performed it on this resource before.
pub(crate) fn access(who: &Identity, key: ApiKey, operation: Operation, resource: (Kind, &str)) {
    let access = (&who.principal, operation.number(), resource.0.number(), resource.1);
    let sentence = "A principal accessed a resource for the first time.";
    audit_log::record_once(Audited::FirstAccess, access, || {
        operation_text(sentence, who, key, operation, resource)
    });
}

fn operation_text(
    sentence: &str,
    who: &Identity,
    key: ApiKey,
    operation: Operation,
    (kind, name): (Kind, &str),
) -> String {
    event!(
        "{sentence}",
        principal = who.principal,
        address = who.host,
        api = key.api().name,
        operation = format!("{operation:?}"),
        resource_type = format!("{kind:?}"),
        resource = name
    )
}

/// Audits a successful SASL exchange, or a TLS handshake that decides the principal.
pub(crate) fn authenticated(listener: &str, who: &Identity, mechanism: &str) {
    audit_log::record(Audited::Authentication, || {
        event!(
            "Authenticated a client.",
            principal = who.principal,
            mechanism = mechanism,
            listener = listener,
            address = who.host
        )
    });
}

/// Reports a connection that was closed because its SCRAM credential was deleted.
pub(crate) fn user_deleted(who: &Identity, peer: Option<SocketAddr>, user: &str, hash: Hash) {
    let text = event!(
        "Closed a connection of a deleted user.",
        user = user,
        mechanism = hash.mechanism(),
        address = who.host,
        principal = who.principal
    );
    revoked(peer, text);
}

/// Reports a connection that was closed because a CRL revokes its certificate.
pub(crate) fn certificate_revoked(who: &Identity, peer: Option<SocketAddr>) {
    let sentence = "Closed a connection of a revoked certificate.";
    revoked(peer, event!("{sentence}", principal = who.principal, address = who.host));
}

fn revoked(peer: Option<SocketAddr>, text: String) {
    limited(Level::Warn, "server", "revocation", peer, || text.clone());
    audit_log::record(Audited::Revocation, || text);
}

/// Logs a failed TLS handshake or SASL authentication.
pub(crate) fn login_failed(
    listener: &str,
    peer: Option<SocketAddr>,
    attempt: Attempt<'_>,
    reason: &str,
) {
    let text = || {
        let mut text = "Authentication failed.".to_owned();
        if let Some(user) = attempt.user {
            put_field(&mut text, "user", &user);
        }
        put_field(&mut text, "mechanism", &attempt.mechanism);
        put_field(&mut text, "listener", &listener);
        put_field(&mut text, "address", &address_of(peer));
        put_field(&mut text, "reason", &reason);
        if let Some(certificate) = attempt.certificate {
            put_field(&mut text, "subject", &certificate.subject);
            put_field(&mut text, "issuer", &certificate.issuer);
            put_field(&mut text, "serial", &certificate.serial);
        }
        text
    };
    limited(Level::Warn, SECURITY, "login", peer, text);
    audit_log::record(Audited::FailedAuthentication, text);
}

/// A peer's IP address in the form that ACLs match.
pub(crate) fn address_of(peer: Option<SocketAddr>) -> String {
    peer.map_or_else(|| "unknown".to_owned(), |peer| peer.ip().to_canonical().to_string())
}
