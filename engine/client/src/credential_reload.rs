//! Reads the credentials of a client file again, so that a long-running command survives their
//! rotation.
//!
//! Only the values of credentials may change. A file that differs in another security setting is
//! incomplete or meant for another listener, so none of it applies. A separate thread reads the
//! files, and the lock is never held during I/O.
#![allow(clippy::disallowed_types)]

use crate::client_file::{BOOTSTRAP_SETTINGS, Properties, is_security_setting, read_client_file};
use crate::overrides::Overrides;
use crate::sasl_config::{JAAS_CONFIG, SaslConfig, jaas_entry};
use auth::jaas::Login;
use runtime::clock::{self, Nanos};
use runtime::{thread, timer};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use transport::BrokerTls;

/// All connections within this time share one read of the files, and wait no longer for it.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(1);
/// The last components of the names of the settings and JAAS options that hold credentials.
const CREDENTIALS: [&str; 10] = [
    "username",
    "password",
    "clientId",
    "clientSecret",
    "id",
    "secret",
    "key",
    "chain",
    "certificates",
    "pem",
];

/// The values that decide where and how a client authenticates, by setting and JAAS option.
type SecurityValues = BTreeMap<(String, Option<String>), String>;

/// Keeps the credentials of all connections of a client up to date.
pub(crate) struct CredentialReloader {
    path: String,
    overrides: Overrides,
    tls: Option<BrokerTls>,
    state: Mutex<State>,
}

struct State {
    /// The values of the last usable file.
    values: SecurityValues,
    sasl: Option<Arc<SaslConfig>>,
    reload_at: Nanos,
    is_reloading: bool,
    /// Why the last reload failed. The same failure is not reported again.
    failure: Option<String>,
}

impl CredentialReloader {
    /// Starts with the configuration that was built from `settings`, the content of `path` with
    /// `overrides`.
    pub(crate) fn new(
        path: &str,
        overrides: Overrides,
        settings: &Properties,
        tls: Option<BrokerTls>,
        sasl: Option<Arc<SaslConfig>>,
    ) -> Arc<Self> {
        let values = security_values(settings, sasl.as_ref().and_then(|sasl| sasl.jaas.as_ref()));
        let reload_at = clock::now() + RELOAD_INTERVAL;
        let state = State { values, sasl, reload_at, is_reloading: false, failure: None };
        Arc::new(Self { path: path.to_owned(), overrides, tls, state: state.into() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last usable SASL configuration.
    pub(crate) fn sasl(&self) -> Option<Arc<SaslConfig>> {
        self.state().sasl.clone()
    }

    /// Starts a reload if one is due, and waits for the one in progress.
    pub(crate) async fn reload_if_due(self: &Arc<Self>) {
        let (is_due, deadline) = {
            let (mut state, now) = (self.state(), clock::now());
            let is_due = !state.is_reloading && now >= state.reload_at;
            if is_due {
                (state.is_reloading, state.reload_at) = (true, now + RELOAD_INTERVAL);
            }
            (is_due, state.reload_at)
        };
        if is_due {
            let this = Arc::clone(self);
            if let Err(error) =
                thread::spawn("credentials", None, move || this.finish(this.reload()))
            {
                self.finish(Err(format!("cannot start a thread to read the file: {error}")));
            }
        }
        while self.state().is_reloading && clock::now() < deadline {
            timer::sleep(POLL).await;
        }
    }

    /// Reads the client file, and then the keystore and the truststore even if that failed.
    fn reload(&self) -> Result<(), String> {
        let read = read_client_file(&self.path).and_then(|entries| self.overrides.apply(entries));
        let (applied, provided) = match read {
            Ok((settings, provided)) => (self.apply(settings), provided),
            Err(why) => (Err(why), Vec::new()),
        };
        let stores = self.tls.as_ref().map_or(Ok(()), |tls| tls.files().reload().map(drop));
        applied.and(stores).map_err(|why| properties::hide(&why, &provided))
    }

    fn apply(&self, mut settings: Properties) -> Result<(), String> {
        let has_sasl = self.sasl().is_some();
        let jaas = if has_sasl { jaas_entry(&settings)? } else { None };
        let values = security_values(&settings, jaas.as_ref());
        if values == self.state().values {
            return Ok(());
        }
        check_only_credentials_differ(&self.state().values, &values)?;
        let sasl = has_sasl.then(|| SaslConfig::new(&settings, jaas)).transpose()?;
        if let Some(tls) = &self.tls {
            settings.retain(|name, value| name.starts_with("ssl.") && !value.is_empty());
            tls.set_overrides(&settings);
        }
        let mut state = self.state();
        (state.values, state.sasl) = (values, sasl.map(Arc::new));
        Ok(())
    }

    fn finish(&self, result: Result<(), String>) {
        let failure = result.err();
        let previous = std::mem::replace(&mut self.state().failure, failure.clone());
        if let Some(why) = failure.filter(|why| previous.as_ref() != Some(why)) {
            transport::warn(&format!("{}: {why}; the previous credentials stay in use", self.path));
        }
        self.state().is_reloading = false;
    }
}

fn security_values(settings: &Properties, jaas: Option<&Login>) -> SecurityValues {
    let is_relevant = |name: &str| {
        name != JAAS_CONFIG && (is_security_setting(name) || BOOTSTRAP_SETTINGS.contains(&name))
    };
    let settings = settings.iter().filter(|(name, _)| is_relevant(name));
    let options = jaas.into_iter().flat_map(|login| login.options.clone());
    settings
        .map(|(name, value)| ((name.clone(), None), value.clone()))
        .chain(options.map(|(option, value)| ((JAAS_CONFIG.to_owned(), Some(option)), value)))
        .collect()
}

/// The error names no JAAS option, because a misquoted password can parse as one.
fn check_only_credentials_differ(old: &SecurityValues, new: &SecurityValues) -> Result<(), String> {
    for key in old.keys().chain(new.keys()).filter(|key| old.get(key) != new.get(key)) {
        let (name, option) = key;
        let component = option.as_ref().unwrap_or(name).rsplit('.').next().unwrap_or_default();
        let is_credential = CREDENTIALS.contains(&component);
        match (old.get(key), new.get(key).filter(|value| !value.is_empty())) {
            (Some(_), Some(_)) if is_credential => {}
            (Some(_), None) if is_credential && option.is_some() => {
                return Err("a credential of the SASL user is missing or empty".to_owned());
            }
            (Some(_), None) => return Err(format!("{name} is missing or incomplete")),
            _ => return Err(format!("this change of {name} requires a restart")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_file::{normalize, parse_client_file};

    fn values(text: &str) -> SecurityValues {
        let (settings, _) = normalize(parse_client_file(text.as_bytes()).unwrap(), &[]).unwrap();
        security_values(&settings, jaas_entry(&settings).unwrap().as_ref())
    }

    #[test]
    fn reload_accepts_new_credentials_and_no_other_change_of_security() {
        let old = "bootstrap.servers=a:1\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
                   sasl.jaas.config=M required username=alice password=\"one\";\nssl.ca.pem=CA\nacks=1";
        for (from, to, is_accepted) in [
            ("one", "two", true),
            ("alice", "bob", true),
            ("=CA", "=CB", true),
            ("acks=1", "", true),
            ("one", "", false),
            ("a:1", "b:1", false),
            ("SASL_SSL", "SASL_PLAINTEXT", false),
            ("SCRAM-SHA-512", "PLAIN", false),
            ("ssl.ca.pem=CA", "", false),
            ("acks=1", "ssl.endpoint.identification.algorithm=", false),
            (";", " enable.ssl.certificate.verification=false;", false),
        ] {
            let result =
                check_only_credentials_differ(&values(old), &values(&old.replace(from, to)));
            assert_eq!(result.is_ok(), is_accepted, "{from} to {to}: {result:?}");
        }
    }
}
