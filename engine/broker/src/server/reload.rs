//! Reloads keystores, truststores and CRLs when their files change, and at SIGHUP.

use client::Security;
use config::Config;
use config::logging::{error, info, warning};
use runtime::blocking::on_thread;
use runtime::process::{Signal, StopSignals};
use runtime::{race, timer};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::listener_security::ListenerSecurity;

/// The time within which a node notices a changed file or an expired CRL.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A part of the node that is built from TLS files.
#[derive(Clone)]
enum TlsUser {
    Listener(Box<ListenerSecurity>),
    Client(Arc<Security>),
}

impl TlsUser {
    fn is_stale(&self) -> bool {
        match self {
            Self::Listener(one) => one.is_tls_stale(),
            Self::Client(one) => one.is_tls_stale(),
        }
    }

    fn reload(&self) -> Option<Result<bool, String>> {
        match self {
            Self::Listener(one) => one.reload_tls(),
            Self::Client(one) => one.reload_tls(),
        }
    }

    /// Parses changed files on another thread if there is one, because a CRL can be large.
    async fn reload_aside(&self) -> Option<Result<bool, String>> {
        if !self.is_stale() {
            return self.reload();
        }
        let own = self.clone();
        match on_thread("weir-reload", READ_TIMEOUT, move || own.reload()).await {
            Ok(result) => result.unwrap_or(Some(Err("reading the files timed out".to_owned()))),
            Err(_) => self.reload(),
        }
    }
}

/// Everything of a node that is built from TLS files, each with its name in the log.
pub(super) struct TlsUsers(Vec<(String, TlsUser)>);

impl TlsUsers {
    pub(super) fn of(config: &Config) -> Self {
        let listeners = config.served_listeners().filter(|(_, one)| one.protocol.has_tls());
        let listeners =
            listeners.map(|(at, one)| (at.name.clone(), TlsUser::Listener(Box::new(one.clone()))));
        let clients = config.clients().into_iter().filter(|(_, one)| one.tls().is_some());
        let clients = clients.map(|(name, one)| (name.to_owned(), TlsUser::Client(one)));
        Self(listeners.chain(clients).collect())
    }

    /// Periodically reloads the TLS files that have changed, and checks for expired CRLs. Each
    /// problem is logged once, for as long as it stays the same.
    async fn watch(&self) {
        let (mut failures, mut expiries) = (BTreeMap::new(), BTreeMap::new());
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        loop {
            for (name, user) in &self.0 {
                let result = user.reload_aside().await;
                if result == Some(Ok(true)) {
                    info!("Reloaded the changed TLS files.", used_by = name);
                }
                let failure = result.and_then(Result::err);
                if failures.insert(name, failure.clone()).flatten() != failure {
                    failure.iter().for_each(|why| log_failure(name, why));
                }
                let TlsUser::Listener(listener) = user else { continue };
                let expiry = listener.expired_crl();
                if expiries.insert(name, expiry.clone()).flatten() != expiry
                    && let Some(why) = expiry
                {
                    error!("A CRL has expired.", listener = name, error = why);
                }
            }
            timer::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn on_hang_up(&self) {
        let (mut reloaded, mut unchanged, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (name, user) in &self.0 {
            match user.reload_aside().await {
                None => {}
                Some(Ok(true)) => reloaded.push(name.as_str()),
                Some(Ok(false)) => unchanged.push(name.as_str()),
                Some(Err(why)) => {
                    log_failure(name, &why);
                    failed.push(name.as_str());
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

fn log_failure(used_by: &str, why: &str) {
    warning!(
        "The changed keystore, truststore or CRL is unusable, so the previous one stays in use.",
        used_by = used_by,
        error = why
    );
}

/// Returns at SIGINT or SIGTERM, and reloads the files until then.
pub(super) async fn until_stop(signals: StopSignals, tls_users: TlsUsers) {
    let until_signal = async {
        while signals.next().await == Signal::HangUp {
            tls_users.on_hang_up().await;
        }
    };
    race(until_signal, tls_users.watch()).await;
}
