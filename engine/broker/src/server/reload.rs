//! Reloads keystores, truststores and CRLs when their files change, and at SIGHUP.

use crate::server::keystore_guard::{Advertised, READ_TIMEOUT, guard_keystores};
use config::Config;
use config::logging::{error, info, warning};
use runtime::blocking::on_thread;
use runtime::clock::{self, Nanos};
use runtime::process::{Signal, StopSignals};
use runtime::{race, timer};
use std::time::Duration;
use transport::{CrlStatus, TlsFiles};

/// The time within which a node notices a changed file or an expired CRL.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The warning about an unusable file is repeated at this interval until the file is corrected.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// Parses changed files on another thread if there is one, because a CRL can be large.
async fn reload_aside(files: &TlsFiles) -> Result<bool, String> {
    if !files.is_stale() {
        return files.reload();
    }
    let own = files.clone();
    match on_thread("weir-reload", READ_TIMEOUT, move || own.reload()).await {
        Ok(result) => result.unwrap_or(Err("reading the files timed out".to_owned())),
        Err(_) => files.reload(),
    }
}

/// What the log already says about the files of one listener or client.
#[derive(Clone, Default)]
struct Logged {
    /// The version of the files at the last warning, and the time of its repetition.
    failure: Option<(u64, Nanos)>,
    crls: CrlStatus,
    /// The version of the files at the last check.
    version: u64,
}

impl Logged {
    /// Returns whether the files have changed since the last check.
    async fn check(&mut self, name: &str, files: &TlsFiles) -> bool {
        let (result, now) = (reload_aside(files).await, clock::now());
        self.failure.take_if(|(version, due)| *version != files.version() || now >= *due);
        // A handshake or a health check may have reloaded the files.
        let is_new = std::mem::replace(&mut self.version, files.version()) != self.version;
        match result {
            Ok(_) if is_new => info!("Reloaded the changed TLS files.", used_by = name),
            Err(why) if self.failure.is_none() => {
                log_failure(name, &why);
                self.failure = Some((files.version(), now + REMINDER_INTERVAL));
            }
            _ => {}
        }
        let crls = files.crl_status().unwrap_or_default();
        match &crls {
            _ if crls == self.crls => {}
            CrlStatus { expired: Some(why), .. } => {
                error!("A CRL has expired.", listener = name, error = why);
            }
            CrlStatus { failure: Some(why), .. } => {
                error!("The CRLs reject every peer.", listener = name, error = why);
            }
            CrlStatus { doubt: Some(why), .. } => {
                warning!("The CRLs may reject valid peers.", listener = name, error = why);
            }
            _ => {}
        }
        self.crls = crls;
        is_new
    }
}

/// Everything of a node that is built from TLS files, each with its name in the log, and the
/// listeners among them.
pub(super) struct TlsUsers(Vec<(String, TlsFiles)>, Vec<Advertised>);

impl TlsUsers {
    pub(super) fn of(config: &Config) -> Self {
        transport::report_warnings_to(|why| {
            warning!("A client cannot reload a file.", error = why)
        });
        Self(config.tls_files(), guard_keystores(config))
    }

    /// Periodically reloads the TLS files that have changed, and checks the CRLs.
    async fn watch(&self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        let mut logged = vec![Logged::default(); self.0.len()];
        let mut rejections = Vec::new();
        for listener in &self.1 {
            rejections.push(listener.rejection().await);
        }
        loop {
            for ((name, files), logged) in self.0.iter().zip(&mut logged) {
                let is_new = logged.check(name, files).await;
                let mut listeners = self.1.iter().zip(&mut rejections);
                if let Some((one, before)) = listeners.find(|(one, _)| is_new && one.name == *name)
                    && std::mem::replace(before, one.rejection().await).is_none()
                    && let Some(why) = before
                {
                    warning!(
                        "Peers may reject new connections with the reloaded TLS files.",
                        listener = name,
                        error = why
                    );
                }
            }
            timer::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn on_hang_up(&self) {
        let (mut reloaded, mut unchanged, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (name, files) in &self.0 {
            match reload_aside(files).await {
                Ok(true) => reloaded.push(name.as_str()),
                Ok(false) => unchanged.push(name.as_str()),
                Err(why) => {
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
        "The changed keystore, truststore or CRL is unusable, so the previous one stays in use. \
         The other files were reloaded.",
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
