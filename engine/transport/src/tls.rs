//! The TLS configuration of a listener or a client, built from Kafka's `ssl.*` settings.

use crate::cipher_suites;
use crate::identity::Identities;
use crate::names::owner_of;
use crate::ssl_settings::{Properties, get};
use crate::trust::truststore::Truststore;
use crate::trust::verifiers::{ClientVerifier, ServerVerifier};
use crate::trust::warnings::problems;
use rustls::{ClientConfig, ServerConfig, Side};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Builds the TLS configuration of a client.
///
/// # Errors
/// The error is one line that names the setting and the remedy. It holds no key and no password.
pub fn client_config(properties: &BTreeMap<String, String>) -> Result<Arc<ClientConfig>, String> {
    client_tls(properties).map(|tls| Arc::clone(&tls.config))
}

/// The TLS configuration of a client, with the truststore that can revoke its open connections.
pub struct ClientTls {
    /// The configuration for new connections.
    pub config: Arc<ClientConfig>,
    /// Present if the client verifies servers.
    pub(crate) truststore: Option<Arc<Truststore>>,
}

/// Builds the TLS configuration of a client whose connections outlast a reload of its CRLs.
///
/// # Errors
/// As [`client_config`].
pub fn client_tls(properties: &BTreeMap<String, String>) -> Result<Arc<ClientTls>, String> {
    check_store_types(properties)?;
    let (provider, versions) = cipher_suites::enabled(properties, Side::Client)?;
    let verification =
        choice(properties, "enable.ssl.certificate.verification", &["true", "false", "1", "0"])?;
    let verifies_chain = !matches!(verification, Some("false" | "0"));
    let algorithms = provider.signature_verification_algorithms;
    let verifies_host_name = verifies_host_name(properties)?;
    let truststore = verifies_chain.then(|| Truststore::of_client(properties, algorithms));
    let truststore = truststore.transpose()?.map(Arc::new);
    let verifier =
        ServerVerifier { verifies_host_name, truststore: truststore.clone(), algorithms };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&versions)
        .map_err(|error| format!("ssl.enabled.protocols: {error}"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let config = Arc::new(match Identities::load(properties)? {
        Some(identities) => builder.with_client_cert_resolver(Arc::new(identities)),
        None => builder.with_no_client_auth(),
    });
    Ok(Arc::new(ClientTls { config, truststore }))
}

/// Builds the TLS configuration of a listener.
///
/// # Errors
/// The error is one line that names the setting and the remedy. It holds no key and no password.
pub fn server_config(properties: &BTreeMap<String, String>) -> Result<Arc<ServerConfig>, String> {
    listener_tls(properties).map(|tls| Arc::clone(&tls.config))
}

/// The TLS configuration of a listener, with the expiry of the certificates that it presents.
pub(crate) struct ListenerTls {
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) expiry_unix_seconds: Option<i64>,
    /// Present if the listener asks clients for a certificate.
    pub(crate) truststore: Option<Arc<Truststore>>,
}

pub(crate) fn listener_tls(properties: &Properties) -> Result<Arc<ListenerTls>, String> {
    check_store_types(properties)?;
    verifies_host_name(properties)?;
    let (provider, versions) = cipher_suites::enabled(properties, Side::Server)?;
    let identities = Identities::load(properties)?.ok_or(
        "a TLS listener needs a certificate and its private key; set ssl.keystore.location, or \
         ssl.keystore.key and ssl.keystore.certificate.chain",
    )?;
    let algorithms = provider.signature_verification_algorithms;
    let builder = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&versions)
        .map_err(|error| format!("ssl.enabled.protocols: {error}"))?;
    let mode = choice(properties, "ssl.client.auth", &["none", "requested", "required"])?;
    let truststore = match mode {
        None | Some("none") => None,
        Some(_) => Some(Arc::new(Truststore::of_listener(properties, algorithms)?)),
    };
    let builder = match truststore.clone() {
        None => builder.with_no_client_auth(),
        Some(truststore) => builder.with_client_cert_verifier(Arc::new(ClientVerifier {
            truststore,
            is_required: mode == Some("required"),
        })),
    };
    let expiry_unix_seconds = identities.expiry_unix_seconds();
    let mut config = builder.with_cert_resolver(Arc::new(identities));
    config.ignore_client_order = get(properties, "ssl.cipher.suites").is_some();
    Ok(Arc::new(ListenerTls { config: Arc::new(config), expiry_unix_seconds, truststore }))
}

/// Returns one line for each reason why peers will reject a listener's own certificates.
///
/// A keystore that cannot be loaded yields no warning, because [`server_config`] reports it.
#[must_use]
pub fn certificate_warnings(properties: &BTreeMap<String, String>) -> Vec<String> {
    let Ok(Some(Identities { label, entries })) = Identities::load(properties) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    for (index, certificate) in entries.iter().flat_map(|entry| entry.cert.iter().enumerate()) {
        for problem in problems(certificate, index == 0) {
            let subject = owner_of(certificate).unwrap_or_default();
            warnings.push(format!("{label}: peers may reject {subject:?}: {problem}"));
        }
    }
    warnings
}

/// The earliest expiry in the chain that a listener presents, in milliseconds since the Unix epoch.
#[must_use]
pub fn keystore_expiry_ms(properties: &BTreeMap<String, String>) -> Option<i64> {
    Identities::load(properties).ok()??.expiry_unix_seconds()?.checked_mul(1000)
}

/// Reads a setting that has a fixed set of values, ignoring case.
fn choice(
    properties: &Properties,
    name: &str,
    values: &[&'static str],
) -> Result<Option<&'static str>, String> {
    let Some(value) = get(properties, name) else { return Ok(None) };
    match values.iter().find(|known| known.eq_ignore_ascii_case(value.trim())) {
        Some(known) => Ok(Some(known)),
        None => {
            Err(format!("{name}: the value is not supported; use one of {}", values.join(", ")))
        }
    }
}

fn check_store_types(properties: &Properties) -> Result<(), String> {
    for name in ["ssl.keystore.type", "ssl.truststore.type"] {
        choice(properties, name, &["JKS", "PKCS12", "PEM"]).map_err(|error| {
            format!(
                "{error}, and convert the store: keytool -importkeystore -srckeystore OLD -srcstoretype TYPE \
                 -destkeystore NEW.p12 -deststoretype PKCS12"
            )
        })?;
    }
    Ok(())
}

/// Whether `ssl.endpoint.identification.algorithm` enables host name verification. For this setting
/// alone, an empty value differs from no value: it turns the verification off.
fn verifies_host_name(properties: &Properties) -> Result<bool, String> {
    let name = "ssl.endpoint.identification.algorithm";
    match properties.get(name).map(|value| value.trim().to_ascii_lowercase()).as_deref() {
        None | Some("https") => Ok(true),
        Some("" | "none") => Ok(false),
        Some(_) => Err(format!(
            "{name}: the value is not supported; use https, or an empty value to turn host name verification off"
        )),
    }
}
