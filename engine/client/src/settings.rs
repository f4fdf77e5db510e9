//! The client's settings, including TLS and SASL, read from Kafka's client properties
//! (`--command-config`).

use crate::client_file::{normalize, parse_client_file, unused};
use crate::identity_provider::with_jvm_truststore;
use crate::jaas_file::jaas_section;
use crate::sasl::Credentials;
use crate::tokens::{TOKEN_URL, Tokens};
use auth::jaas::Login;
use auth::scram::Hash;
use http::HttpRequest;
use http::proxy::Proxies;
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
    /// The file's `bootstrap.servers`, or librdkafka's `metadata.broker.list`.
    pub bootstrap_servers: Option<String>,
}

impl FromStr for CommandConfig {
    type Err = String;

    /// Reads a properties file with the names of the Java client or of librdkafka.
    fn from_str(path: &str) -> Result<Self, String> {
        let bytes = std::fs::read(path).map_err(|error| error.to_string());
        let entries = bytes.and_then(|bytes| parse_client_file(&bytes));
        Self::of(path, entries.map_err(|why| format!("{path}: {why}"))?)
    }
}

impl CommandConfig {
    /// Reads the entries of such a file. `path` names its origin.
    ///
    /// # Errors
    /// The message names the invalid setting and the remedy.
    pub fn of(path: &str, entries: Vec<properties::Entry>) -> Result<Self, String> {
        let named = |why: String| format!("{path}: {why}");
        let unused = unused(&entries);
        let settings = entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
        let (mut settings, provided) = normalize(settings).map_err(named)?;
        let security =
            Security::of(&settings).map_err(|why| named(properties::hide(&why, &provided)))?;
        let bootstrap_servers = ["bootstrap.servers", "metadata.broker.list"]
            .into_iter()
            .find_map(|name| settings.remove(name).filter(|servers| !servers.is_empty()));
        Ok(Self { path: path.into(), security: Arc::new(security), unused, bootstrap_servers })
    }
}

/// A client's TLS and SASL configuration. Both are optional.
#[derive(Default)]
pub struct Security {
    pub(crate) tls: Option<BrokerTls>,
    /// The TLS and proxy settings from which a schema registry takes its own.
    for_registry: BTreeMap<String, String>,
    pub(crate) login: Option<(&'static str, CredentialSource)>,
}

impl Security {
    /// The current TLS configuration for brokers, or `None` for a plaintext protocol.
    pub(crate) fn tls(&self) -> Option<Arc<ClientConfig>> {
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

    /// Whether the client authenticates with OAUTHBEARER.
    #[must_use]
    pub fn uses_tokens(&self) -> bool {
        matches!(self.login, Some((_, CredentialSource::Bearer(_))))
    }

    /// Obtains an OAUTHBEARER token if one is due, so that connections need not wait for it.
    ///
    /// # Errors
    /// The last attempt failed. The previous token may still be valid.
    pub async fn renew_token(&self) -> Result<(), String> {
        let Some((_, CredentialSource::Bearer(tokens))) = &self.login else { return Ok(()) };
        tokens.token().await?;
        tokens.cache.failure().map_or(Ok(()), Err)
    }

    /// The principal that the cluster's ACLs see, or a description if the client cannot determine
    /// it.
    #[must_use]
    pub fn principal(&self) -> String {
        match &self.login {
            Some((_, CredentialSource::Fixed(credentials))) => {
                format!("User:{}", credentials.username())
            }
            Some((_, CredentialSource::Bearer(_))) => "the token's user".to_owned(),
            None if self.tls.is_some() => "the certificate's user".to_owned(),
            None => "User:ANONYMOUS".to_owned(),
        }
    }
}

/// The source of SASL credentials: fixed ones, or OAUTHBEARER tokens that expire.
pub(crate) enum CredentialSource {
    Fixed(Credentials),
    Bearer(Tokens),
}

impl std::fmt::Debug for Security {
    /// Omits secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mechanism = self.login.as_ref().map_or("none", |(name, _)| name);
        write!(f, "TLS {}, SASL {mechanism}", if self.tls.is_some() { "on" } else { "off" })
    }
}

const REGISTRY_REMEDY: &str = "; set schema.registry.ssl.truststore.location in --command-config, or \
    SSL_CERT_FILE if that file names no truststore";
const MECHANISMS: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";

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
        Ok(Self { tls, for_registry, login: has_sasl.then(|| login_of(properties)).transpose()? })
    }
}

fn login_of(
    properties: &BTreeMap<String, String>,
) -> Result<(&'static str, CredentialSource), String> {
    let mechanism = properties.get("sasl.mechanism").map(|name| name.to_ascii_uppercase());
    let mechanism = mechanism.ok_or_else(|| {
        format!("set sasl.mechanism to {MECHANISMS}; its default, GSSAPI, is not supported")
    })?;
    let jaas = match properties.get("sasl.jaas.config").filter(|text| !text.is_empty()) {
        Some(text) => Some(Login::read(text)?),
        None => jaas_section(properties, &["KafkaClient"])?.into_iter().flatten().next(),
    };
    let absent = || {
        format!(
            "sasl.mechanism={mechanism} needs sasl.jaas.config, or sasl.username and sasl.password"
        )
    };
    let scram = |hash| -> Result<CredentialSource, String> {
        let login = jaas.as_ref().ok_or_else(absent)?;
        Ok(CredentialSource::Fixed(Credentials::Scram {
            hash,
            username: login.option("username")?,
            password: login.option("password")?,
            is_delegation_token: login.options.get("tokenauth").is_some_and(|text| text == "true"),
        }))
    };
    Ok(match mechanism.as_str() {
        "PLAIN" => {
            let login = jaas.as_ref().ok_or_else(absent)?;
            let (username, password) = (login.option("username")?, login.option("password")?);
            ("PLAIN", CredentialSource::Fixed(Credentials::Plain { username, password }))
        }
        "SCRAM-SHA-256" => ("SCRAM-SHA-256", scram(Hash::Sha256)?),
        "SCRAM-SHA-512" => ("SCRAM-SHA-512", scram(Hash::Sha512)?),
        "OAUTHBEARER" => {
            // A token file, or the client.credentials settings, need no JAAS options.
            let empty = Login { module: String::new(), options: BTreeMap::new() };
            let login = jaas.as_ref().or(properties.get(TOKEN_URL).map(|_| &empty));
            let login =
                login.ok_or_else(|| format!("sasl.mechanism=OAUTHBEARER needs {TOKEN_URL}"))?;
            ("OAUTHBEARER", CredentialSource::Bearer(Tokens::of(login, properties)?))
        }
        _ => return Err(format!("this sasl.mechanism is not supported; use {MECHANISMS}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Result<Security, String> {
        let entries = parse_client_file(text.as_bytes())?;
        let settings = entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
        Security::of(&normalize(settings)?.0)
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
