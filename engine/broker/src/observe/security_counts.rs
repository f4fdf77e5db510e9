//! Failed authentications, denied requests, certificate expiry and OAuth keys of a node's
//! listeners.

use crate::observe::audit;
use crate::observe::metrics::put_header;
use quorum::Refusals;
use runtime::clock;
use std::fmt::{Display, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use transport::authenticator::Attempt;
use transport::listener_security::ListenerSecurity;
use transport::token_validator::TokenValidator;
use transport::{AdmissionError, TlsFiles};
use wire::ApiKey;

/// The name and security of a listener.
pub(crate) type NamedListener = (String, ListenerSecurity);

/// The security metrics of a node. Every thread may count.
pub(crate) struct SecurityCounts {
    /// The broker's listeners in the order of `Node::listeners`, with their failed authentications.
    listeners: Vec<(NamedListener, AtomicU64)>,
    controller_listeners: Vec<NamedListener>,
    tls_files: Vec<(String, TlsFiles)>,
    /// Shared with the controller, if the node has one.
    refusals: Arc<Refusals>,
}

impl SecurityCounts {
    pub(crate) fn new(
        listeners: impl Iterator<Item = NamedListener>,
        controller: Option<(Vec<NamedListener>, Arc<Refusals>)>,
        tls_files: Vec<(String, TlsFiles)>,
    ) -> Self {
        let (controller_listeners, refusals) = controller.unwrap_or_default();
        Self {
            listeners: listeners.map(|listener| (listener, AtomicU64::new(0))).collect(),
            controller_listeners,
            tls_files,
            refusals,
        }
    }

    /// Counts and logs a failed TLS handshake or SASL authentication on a broker listener.
    pub(crate) fn on_login_failed(
        &self,
        listener: usize,
        peer: Option<SocketAddr>,
        attempt: Attempt<'_>,
        reason: &str,
    ) {
        let ((name, _), failed) = &self.listeners[listener];
        failed.fetch_add(1, Ordering::Relaxed);
        audit::login_failed(name, peer, attempt, reason);
    }

    pub(crate) fn on_handshake_failed(
        &self,
        listener: usize,
        peer: Option<SocketAddr>,
        error: &AdmissionError,
    ) {
        self.on_login_failed(listener, peer, Attempt::of_handshake(error), &error.to_string());
    }

    /// Counts a request in which at least one operation was denied.
    pub(crate) fn on_denied(&self, key: ApiKey) {
        self.refusals.denied.count(key);
    }

    /// Writes the metrics in Prometheus's text format.
    pub(crate) fn put(&self, out: &mut String) {
        let of_controller = self.controller_listeners.iter().zip(&self.refusals.failed_logins);
        let of_broker = self.listeners.iter().map(|(listener, failed)| (listener, failed));
        let all: Vec<_> = of_broker.chain(of_controller).collect();
        let failed = all.iter().map(|((name, _), failed)| (name, failed.load(Ordering::Relaxed)));
        put_by_listener(out, "weir_logins_failed_total", failed);
        put_header(out, "weir_requests_denied_total");
        for (key, count) in self.refusals.denied.all() {
            let api = key.api().name;
            let _ = writeln!(out, "weir_requests_denied_total{{api=\"{api}\"}} {count}");
        }
        let (written, dropped) = config::audit_log::counts();
        for (metric, count) in
            [("weir_audit_events_total", written), ("weir_audit_events_dropped_total", dropped)]
        {
            put_header(out, metric);
            let _ = writeln!(out, "{metric} {count}");
        }
        let left = |expiry: i64| expiry - clock::unix_ms() / 1000;
        let of_crls = self.tls_files.iter().filter_map(|(name, files)| {
            Some((name, left(files.crl_status()?.expiry_unix_seconds? as i64)))
        });
        put_by_listener(out, "weir_crl_expiry_seconds", of_crls);
        let of_certificates = all.iter().filter_map(|((name, security), _)| {
            Some((name, left(security.certificate_expiry_unix_seconds()?)))
        });
        put_by_listener(out, "weir_certificate_expiry_seconds", of_certificates);
        let unusable =
            self.tls_files.iter().map(|(name, files)| (name, u8::from(files.failure().is_some())));
        put_by_listener(out, "weir_tls_file_unusable", unusable);
        let of_oauth: [(&str, fn(&TokenValidator) -> u64); 3] = [
            ("weir_oauth_keys", |validator| validator.keys().ids().len() as u64),
            ("weir_oauth_key_fetches_total", TokenValidator::fetches),
            ("weir_oauth_key_fetch_failures_total", TokenValidator::failed_fetches),
        ];
        for (metric, value_of) in of_oauth {
            let values = all.iter().filter_map(|((name, security), _)| {
                Some((name, value_of(security.token_validator()?)))
            });
            put_by_listener(out, metric, values);
        }
    }
}

fn put_by_listener<'n>(
    out: &mut String,
    metric: &str,
    values: impl Iterator<Item = (&'n String, impl Display)>,
) {
    put_header(out, metric);
    for (name, value) in values {
        let _ = writeln!(out, "{metric}{{listener=\"{}\"}} {value}", super::metrics::label(name));
    }
}
