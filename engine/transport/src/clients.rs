//! The TLS configurations of clients, with one type for brokers and one for HTTP services.

use crate::reload::Reloadable;
use crate::ssl_settings::{Properties, get};
use crate::tls::{Loaded, client_tls};
use crate::tls_files::{TlsFiles, warn, warn_of_unusable};
use auth::jaas::Login;
use rustls::ClientConfig;
use std::sync::Arc;

/// The prefix of a schema registry's own `ssl.*` settings, as in Confluent's clients.
pub const REGISTRY_PREFIX: &str = "schema.registry.";
const CRL: &str = "ssl.crl.location";

/// The settings that a service shares with the brokers, as prefixes of their names. None of them
/// turns a verification off. A service that has its own store shares no setting of that group.
const SHARED: [&[&str]; 3] = [
    &["ssl.truststore.", "ssl.ca.", "ssl.crl."],
    &["ssl.keystore.", "ssl.key.", "ssl.certificate."],
    &["ssl.enabled.protocols", "ssl.protocol", "ssl.cipher.suites"],
];

/// The TLS configuration for connections to brokers and controllers. Its settings may turn
/// verification off. Clones share the configuration.
#[derive(Clone)]
pub struct BrokerTls(Arc<Reloadable<Loaded<ClientConfig>>>);

impl BrokerTls {
    /// Loads the files that the settings name.
    ///
    /// # Errors
    /// The message names the setting and the remedy.
    pub fn new(properties: &Properties) -> Result<Self, String> {
        Ok(Self(Reloadable::new(properties, client_tls)?.into()))
    }

    /// The configuration for a new connection.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.now(warn_of_unusable).config)
    }

    /// Replaces the dynamic settings.
    pub fn set_overrides(&self, overrides: &Properties) {
        self.0.set_overrides(overrides);
    }

    /// The files of this configuration.
    #[must_use]
    pub fn files(&self) -> TlsFiles {
        TlsFiles(self.0.clone())
    }
}

/// A kind of HTTP service, which decides where its own TLS settings are.
#[derive(Clone, Copy)]
pub enum Service<'a> {
    /// The settings are the `ssl.*` options of this JAAS entry.
    IdentityProvider(&'a Login),
    /// The settings are named `schema.registry.ssl.*`.
    SchemaRegistry,
    /// An object store or any other server. No setting relaxes its verification.
    Other,
}

/// The TLS configuration for an HTTP service, and the only one that the HTTP client accepts. Only
/// the service's own settings can relax its verification, because it receives other secrets than
/// the brokers do.
#[derive(Clone)]
pub struct ServiceTls(Arc<Reloadable<Loaded<ClientConfig>>>);

impl ServiceTls {
    /// Takes the stores, TLS versions and cipher suites from `properties`, unless the service has
    /// its own.
    ///
    /// # Errors
    /// The message names the setting and the remedy.
    pub fn new(service: Service<'_>, properties: &Properties) -> Result<Self, String> {
        let (source, prefix) = match service {
            Service::IdentityProvider(login) => (&login.options, ""),
            Service::SchemaRegistry => (properties, REGISTRY_PREFIX),
            Service::Other => (&Properties::new(), ""),
        };
        let own =
            source.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, value)));
        let own: Vec<_> = own.filter(|(name, _)| name.starts_with("ssl.")).collect();
        let group_of = |name: &str| {
            SHARED.iter().position(|group| group.iter().any(|start| name.starts_with(start)))
        };
        let stores = own.iter().filter(|(name, value)| names_store(name) && !value.is_empty());
        let replaced: Vec<_> = stores.filter_map(|(name, _)| group_of(name)).collect();
        let mut settings =
            Properties::from_iter(own.iter().map(|&(name, value)| (name.into(), value.clone())));
        for (name, value) in properties {
            let is_shared = group_of(name).is_some_and(|group| !replaced.contains(&group));
            if is_shared && settings.get(name).is_none_or(String::is_empty) {
                settings.insert(name.clone(), value.clone());
            }
        }
        if get(properties, CRL).is_some() && get(&settings, CRL).is_none() {
            warn(&format!(
                "{CRL} does not apply to a service with its own truststore; set {prefix}{CRL}"
            ));
        }
        let loaded = Reloadable::new(&settings, client_tls).map_err(|why| {
            let is_own = own.iter().any(|(name, _)| why.starts_with(name));
            format!("{}{why}", if is_own { prefix } else { "" })
        });
        Ok(Self(loaded?.into()))
    }

    /// Trusts the CAs of one file, or else those of the system.
    ///
    /// # Errors
    /// There is no usable certificate.
    pub fn trusting(ca_file: Option<String>) -> Result<Self, String> {
        let setting = ca_file.map(|file| ("ssl.ca.location".to_owned(), file));
        Self::new(Service::Other, &setting.into_iter().collect())
    }

    /// The configuration for a new connection.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.now(warn_of_unusable).config)
    }
}

/// Whether a setting supplies trusted certificates or a private key.
fn names_store(name: &str) -> bool {
    let has_content =
        [".location", ".pem", ".certificates", ".key"].iter().any(|end| name.ends_with(end));
    has_content && name != CRL
}
