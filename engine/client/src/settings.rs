//! The client's settings, including TLS and SASL, read from Kafka's client properties
//! (`--command-config`).

use crate::client_file::{BOOTSTRAP_SETTINGS, is_security_setting, read_client_file, unused};
use crate::connection_pacer::ConnectionPacer;
use crate::credential_reload::CredentialReloader;
use crate::identity_provider::with_jvm_truststore;
use crate::msk_iam::names_handler;
use crate::overrides::Overrides;
use crate::sasl::Credentials;
use crate::sasl_config::{CredentialSource, SaslConfig, jaas_entry};
use auth::sasl_server::Mechanisms;
use auth::scram::Hash;
use http::HttpRequest;
use http::proxy::Proxies;
use runtime::clock::Nanos;
use rustls::ClientConfig;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use transport::{BrokerTls, REGISTRY_PREFIX, Service, ServiceTls, TlsFiles};

/// The settings of all connections of a client. Clones share the `Security`.
#[derive(Clone, Default)]
pub struct Settings {
    /// The `client.id` in request headers.
    pub client_id: String,
    /// The TLS and SASL configuration.
    pub security: Arc<Security>,
    /// The average age at which a connection is due for renewal, even if the broker would keep it
    /// open.
    pub renew_after: Option<Duration>,
    /// The default request timeout. `None` means 30 s.
    pub request_timeout: Option<Duration>,
}

impl Settings {
    /// Settings with this client ID, and without TLS or SASL.
    #[must_use]
    pub fn plaintext(client_id: &str) -> Self {
        Self { client_id: client_id.to_owned(), ..Self::default() }
    }

    /// How long the client waits for a response, and retries transient failures.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.request_timeout.unwrap_or(Duration::from_secs(30))
    }

    /// The timeout as the `timeout_ms` field of a request.
    #[must_use]
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }
}

/// A file of Kafka client properties, as given with `--command-config`.
#[derive(Clone, Debug)]
pub struct CommandConfig {
    /// The path of the file.
    pub path: PathBuf,
    /// The file's TLS and SASL configuration.
    pub security: Arc<Security>,
    /// The names of the file's properties that this client ignores.
    pub unused: Vec<String>,
    /// The name of each override that does not affect the connections, and a message that says why.
    pub ineffective_overrides: Vec<(String, String)>,
    /// The file's `bootstrap.servers`, or librdkafka's `metadata.broker.list`.
    pub bootstrap_servers: Option<String>,
    others: OtherProperties,
}

/// The properties that do not concern connections.
#[derive(Clone)]
struct OtherProperties(BTreeMap<String, String>);

impl std::fmt::Debug for OtherProperties {
    /// Omits secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} properties", self.0.len())
    }
}

impl FromStr for CommandConfig {
    type Err = String;

    /// Reads a properties file with the names of the Java client or of librdkafka. New
    /// connections read its credentials again.
    fn from_str(path: &str) -> Result<Self, String> {
        Self::with_overrides(Some(path), &Overrides::default())
    }
}

impl CommandConfig {
    /// Reads the entries of such a file. `path` only names their origin, and is never read.
    ///
    /// # Errors
    /// The message names the invalid setting and the remedy.
    pub fn of(path: &str, entries: Vec<properties::Entry>) -> Result<Self, String> {
        Self::build(path, entries, &Overrides::default(), false)
    }

    /// Reads a file, if there is one, and applies the properties of the command line to it.
    ///
    /// # Errors
    /// The message names the invalid setting and the remedy.
    pub fn with_overrides(path: Option<&str>, overrides: &Overrides) -> Result<Self, String> {
        let read = |path| read_client_file(path).map_err(|why| format!("{path}: {why}"));
        let entries = path.map(read).transpose()?.unwrap_or_default();
        Self::build(path.unwrap_or("-X"), entries, overrides, path.is_some())
    }

    fn build(
        path: &str,
        entries: Vec<properties::Entry>,
        overrides: &Overrides,
        is_file: bool,
    ) -> Result<Self, String> {
        let also = if is_file && !overrides.is_empty() { " with -X" } else { "" };
        let named = |why: String| format!("{path}{also}: {why}");
        let mut unused = unused(&entries);
        let (mut settings, provided) = overrides.apply(entries).map_err(named)?;
        let ineffective_overrides = overrides.ineffective(&settings);
        let mut security =
            Security::of(&settings).map_err(|why| named(properties::hide(&why, &provided)))?;
        if security.sasl().is_some_and(|sasl| matches!(sasl.source, CredentialSource::MskIam(_))) {
            unused.retain(|name| !names_handler(&settings, name));
        }
        if is_file && (security.tls.is_some() || security.initial_sasl.is_some()) {
            let (tls, sasl) = (security.tls.clone(), security.sasl());
            security.reloader =
                Some(CredentialReloader::new(path, overrides.clone(), &settings, tls, sasl));
        }
        let bootstrap_servers = BOOTSTRAP_SETTINGS
            .into_iter()
            .find_map(|name| settings.remove(name).filter(|servers| !servers.is_empty()));
        settings.retain(|name, value| !is_security_setting(name) && !value.is_empty());
        Ok(Self {
            path: path.into(),
            security: Arc::new(security),
            unused,
            ineffective_overrides,
            bootstrap_servers,
            others: OtherProperties(settings),
        })
    }

    /// The names of the properties that do not concern connections. One may be a stray secret.
    pub fn other_names(&self) -> impl Iterator<Item = &str> {
        self.others.0.keys().map(String::as_str)
    }

    /// The value of a property that does not concern connections, unless it is empty.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&str> {
        self.others.0.get(name).map(String::as_str)
    }
}

/// A client's TLS and SASL configuration. Both are optional.
#[derive(Default)]
pub struct Security {
    pub(crate) tls: Option<BrokerTls>,
    /// The TLS and proxy settings from which a schema registry takes its own.
    for_registry: BTreeMap<String, String>,
    initial_sasl: Option<Arc<SaslConfig>>,
    /// Present if the configuration comes from a client file.
    reloader: Option<Arc<CredentialReloader>>,
    /// Brokers enforce a connection rate during authentication.
    pub(crate) pacer: ConnectionPacer,
}

impl Security {
    /// When a broker that limits the rate of new connections last admitted or rejected one.
    #[must_use]
    pub fn connections_limited_at(&self) -> Option<Nanos> {
        self.pacer.limited_at()
    }

    /// Reads the credentials of a client file again, unless that has just been done.
    pub(crate) async fn reload_credentials(&self) {
        if let Some(reloader) = &self.reloader {
            reloader.reload_if_due().await;
        }
    }

    /// The current SASL configuration, or `None` for a protocol without SASL.
    pub(crate) fn sasl(&self) -> Option<Arc<SaslConfig>> {
        self.reloader.as_ref().map_or_else(|| self.initial_sasl.clone(), |reloader| reloader.sasl())
    }

    /// The current TLS configuration for brokers, or `None` for a plaintext protocol.
    #[must_use]
    pub fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.tls.as_ref().map(BrokerTls::config)
    }

    /// The keystore, truststore and CRLs for brokers, or `None` for a plaintext protocol.
    #[must_use]
    pub fn tls_files(&self) -> Option<TlsFiles> {
        self.tls.as_ref().map(BrokerTls::files)
    }

    /// Applies the TLS and proxy settings of a schema registry to a request.
    ///
    /// # Errors
    /// The message names the invalid setting and the remedy.
    pub fn to_registry(&self, request: HttpRequest) -> Result<HttpRequest, String> {
        let proxies = Proxies::of(&|name| self.for_registry.get(name).cloned())?;
        proxies.warnings.iter().for_each(|warning| transport::warn(warning));
        let request = request.through(proxies).trust_remedy(REGISTRY_REMEDY);
        request.with_tls(ServiceTls::new(Service::SchemaRegistry, &self.for_registry))
    }

    /// Applies the dynamic TLS settings of the listener whose settings this client shares.
    pub fn set_tls_overrides(&self, overrides: &BTreeMap<String, String>) {
        let of_tls =
            overrides.clone().into_iter().filter(|(name, _)| name.starts_with("ssl.")).collect();
        self.tls.iter().for_each(|tls| tls.set_overrides(&of_tls));
    }

    /// The hash function and the user name, if the client authenticates with SCRAM.
    #[must_use]
    pub fn scram_user(&self) -> Option<(Hash, String)> {
        match &self.sasl()?.source {
            CredentialSource::Fixed(Credentials::Scram { hash, username, .. }) => {
                Some((*hash, username.clone()))
            }
            _ => None,
        }
    }

    /// The same TLS configuration with another SCRAM credential.
    #[must_use]
    pub fn with_scram(&self, hash: Hash, username: &str, password: &str) -> Self {
        let (username, password) = (username.to_owned(), password.to_owned());
        let user = Credentials::Scram { hash, username, password, is_delegation_token: false };
        let source = CredentialSource::Fixed(user);
        let sasl = SaslConfig { mechanism: hash.mechanism(), source, jaas: None };
        Self { tls: self.tls.clone(), initial_sasl: Some(Arc::new(sasl)), ..Self::default() }
    }

    /// Why a listener with these mechanisms would reject the client, apart from its SCRAM
    /// credential or token.
    #[must_use]
    pub fn rejection_by(&self, listener: &Mechanisms) -> Option<String> {
        let sasl = self.sasl()?;
        match &sasl.source {
            _ if listener.served.iter().all(|one| one.name() != sasl.mechanism) => {
                Some(format!("{} would not be enabled", sasl.mechanism))
            }
            CredentialSource::Fixed(Credentials::Plain { username, password })
                if listener.passwords.get(username) != Some(password) =>
            {
                Some(format!("the user {username} would be missing or have another password"))
            }
            _ => None,
        }
    }

    /// Whether the client authenticates with PLAIN, and with another user or password than these.
    #[must_use]
    pub fn has_other_plain_credentials(&self, user: &str, secret: &str) -> bool {
        self.sasl().is_some_and(|sasl| match &sasl.source {
            CredentialSource::Fixed(Credentials::Plain { username, password }) => {
                username != user || password != secret
            }
            _ => false,
        })
    }

    /// Whether the client authenticates with OAUTHBEARER.
    #[must_use]
    pub fn uses_tokens(&self) -> bool {
        self.sasl().is_some_and(|sasl| matches!(sasl.source, CredentialSource::Bearer(_)))
    }

    /// Obtains an OAUTHBEARER token if one is due, so that connections need not wait for it.
    ///
    /// # Errors
    /// The last attempt failed. The previous token may still be valid.
    pub async fn renew_token(&self) -> Result<(), String> {
        let Some(sasl) = self.sasl() else { return Ok(()) };
        let CredentialSource::Bearer(tokens) = &sasl.source else { return Ok(()) };
        if tokens.cache.failure().is_some() {
            // The client secret may have changed. The next call uses the new one.
            self.reload_credentials().await;
        }
        tokens.token().await?;
        tokens.cache.failure().map_or(Ok(()), Err)
    }

    /// The principal that the cluster's ACLs see, or a description if the client cannot determine
    /// it.
    #[must_use]
    pub fn principal(&self) -> String {
        match self.sasl().as_ref().map(|sasl| &sasl.source) {
            Some(CredentialSource::Fixed(credentials)) => {
                format!("User:{}", credentials.username())
            }
            Some(CredentialSource::Bearer(_)) => "the token's user".to_owned(),
            Some(CredentialSource::MskIam(_)) => "the IAM identity".to_owned(),
            None if self.tls.is_some() => "the certificate's user".to_owned(),
            None => "User:ANONYMOUS".to_owned(),
        }
    }
}

impl std::fmt::Debug for Security {
    /// Omits secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mechanism = self.sasl().map_or("none", |sasl| sasl.mechanism);
        write!(f, "TLS {}, SASL {mechanism}", if self.tls.is_some() { "on" } else { "off" })
    }
}

const REGISTRY_REMEDY: &str = "; set schema.registry.ssl.truststore.location in --command-config, or \
    SSL_CERT_FILE if that file names no truststore";

impl Security {
    /// Builds the configuration from client properties.
    ///
    /// # Errors
    /// The message names the invalid setting and the remedy.
    pub fn of(properties: &BTreeMap<String, String>) -> Result<Self, String> {
        let protocol = properties.get("security.protocol").map_or("PLAINTEXT", String::as_str);
        let (has_tls, has_sasl) = match protocol.to_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                let why = "security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
                return Err(why.to_owned());
            }
        };
        let mut for_registry = with_jvm_truststore(properties.clone());
        let tls = has_tls.then(|| BrokerTls::new(&for_registry)).transpose()?;
        for_registry.retain(|name, _| {
            let is_own = name.starts_with(REGISTRY_PREFIX) || name.starts_with("weir.http.");
            is_own || has_tls && name.starts_with("ssl.")
        });
        let sasl = has_sasl.then(|| SaslConfig::new(properties, jaas_entry(properties)?));
        Ok(Self {
            tls,
            for_registry,
            pacer: ConnectionPacer::default(),
            initial_sasl: sasl.transpose()?.map(Arc::new),
            reloader: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_file::{normalize, parse_client_file};

    fn of(text: &str) -> Result<Security, String> {
        let entries = parse_client_file(text.as_bytes())?;
        Security::of(&normalize(entries, &[])?.0)
    }

    #[test]
    fn each_error_names_the_property_and_what_to_do() {
        let plain = "sasl.mechanism=PLAIN\nsasl.jaas.config=a.PlainLoginModule required username=u";
        for (text, named) in [
            ("security.protocol=TLS", "SASL_SSL"),
            ("security.protocol=SASL_PLAINTEXT", "GSSAPI"),
            ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN", "sasl.jaas.config"),
            (&format!("security.protocol=SASL_PLAINTEXT\n{plain};"), "password"),
            (&format!("security.protocol=SASL_PLAINTEXT\n{plain}"), "';'"),
            ("security.protocol=SSL\nssl.truststore.location=/nope", "/nope"),
            ("security.protocol=SSL\nssl.truststore.certificates=x", "ssl.truststore"),
            (
                "security.protocol=SSL\nssl.truststore.certificates=-----BEGIN PRIVATE KEY-----\\nAAAA\\n\
                 -----END PRIVATE KEY-----",
                "no certificate in it",
            ),
            ("security.protocol=SSL\nssl.enabled.protocols=TLSv1.1", "TLSv1.2"),
        ] {
            let why = of(text).expect_err(text);
            assert!(why.contains(named), "{text}: {why}");
        }
        assert!(of("").unwrap().tls.is_none());
        let sasl =
            of(&format!("security.protocol=SASL_PLAINTEXT\n{plain} password=secret;")).unwrap();
        assert_eq!(format!("{sasl:?}"), "TLS off, SASL PLAIN");
    }
}
