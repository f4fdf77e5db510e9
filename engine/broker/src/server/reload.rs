//! Handles SIGHUP: the node reloads its keystores and truststores, and keeps running.

use client::Security;
use config::Config;
use config::logging::{info, warning};
use runtime::process::{Signal, StopSignals};
use std::sync::Arc;
use transport::listener_security::ListenerSecurity;

/// Everything of a node that is built from TLS files, each with its name in the log.
pub(super) struct TlsUsers {
    listeners: Vec<(String, ListenerSecurity)>,
    clients: Vec<(&'static str, Arc<Security>)>,
}

impl TlsUsers {
    pub(super) fn of(config: &Config) -> Self {
        let listeners = config.served_listeners();
        let listeners = listeners.map(|(one, security)| (one.name.clone(), security.clone()));
        Self { listeners: listeners.collect(), clients: config.clients() }
    }

    fn reload(&self) {
        let listeners = self.listeners.iter().map(|(name, one)| (name.as_str(), one.reload_tls()));
        let clients = self.clients.iter().map(|(name, one)| (*name, one.reload_tls()));
        let (mut reloaded, mut unchanged, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (name, result) in listeners.chain(clients) {
            match result {
                None => {}
                Some(Ok(true)) => reloaded.push(name),
                Some(Ok(false)) => unchanged.push(name),
                Some(Err(why)) => {
                    warning!(
                        "The changed keystore or truststore is unusable, so the previous one stays \
                         in use.",
                        used_by = name,
                        error = why
                    );
                    failed.push(name);
                }
            }
        }
        let list =
            |names: Vec<&str>| if names.is_empty() { "none".into() } else { names.join(",") };
        info!(
            "Received SIGHUP, which reloads only keystores and truststores. Other settings change \
             with `weir config set` or a restart.",
            reloaded = list(reloaded),
            unchanged = list(unchanged),
            failed = list(failed)
        );
    }
}

/// Returns at SIGINT or SIGTERM, and reloads at each SIGHUP until then.
pub(super) async fn until_stop(signals: StopSignals, tls_users: TlsUsers) {
    while signals.next().await == Signal::HangUp {
        tls_users.reload();
    }
}
