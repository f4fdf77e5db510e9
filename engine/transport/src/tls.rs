//! The TLS configuration of a listener or a client, built from Kafka's `ssl.*` settings.

use crate::cipher_suites;
use crate::identity::Identities;
use crate::names::{NameRules, owner_of};
use crate::rehearsal::handshake;
use crate::reload::Problems;
use crate::ssl_settings::{NODE_HOST, NODE_PRINCIPALS, Properties, get, verifies_host_name};
use crate::trust::truststore::Truststore;
use crate::trust::usage::Role;
use crate::trust::verifiers::{ClientVerifier, ServerVerifier};
use crate::trust::warnings::problems;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::{ClientConfig, ServerConfig, Side};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Builds the TLS configuration of a client.
///
/// # Errors
/// The error is one line that names the setting and the remedy. It holds no key and no password.
pub fn client_config(properties: &BTreeMap<String, String>) -> Result<Arc<ClientConfig>, String> {
    client_tls(properties, None, &mut Problems::default()).map(|tls| Arc::clone(&tls.config))
}

/// A TLS configuration, with the content of the files from which it was built.
pub(crate) struct Loaded<C> {
    /// The configuration for new connections.
    pub(crate) config: Arc<C>,
    pub(crate) stores: Stores,
}

/// The content of the keystore, the truststore and the CRLs.
pub(crate) struct Stores {
    pub(crate) identities: Option<Arc<Identities>>,
    /// Present if this side verifies the certificates of its peers.
    pub(crate) truststore: Option<Arc<Truststore>>,
}

impl Stores {
    /// Loads each file by itself, so that an unusable one does not hold back the others. A given
    /// `keystore` replaces that of the settings.
    fn load(
        properties: &Properties,
        keystore: Option<&Arc<Identities>>,
        peer: Option<Role>,
        algorithms: WebPkiSupportedAlgorithms,
        (previous, problems): (Option<&Self>, &mut Problems),
    ) -> Result<Self, String> {
        let read = keystore.map_or_else(
            || Self::read_keystore(properties, previous),
            |given| Ok(Some(Arc::clone(given))),
        );
        let identities = problems.or_previous(read, || Some(previous?.identities.clone()))?;
        let own = identities.as_ref().map_or(&[][..], |all| &all.entries);
        let kept = (previous.and_then(|stores| stores.truststore.as_deref()), problems);
        let truststore = peer.map(|role| Truststore::load(properties, role, own, algorithms, kept));
        Ok(Self { identities, truststore: truststore.transpose()?.map(Arc::new) })
    }

    fn read_keystore(
        properties: &Properties,
        previous: Option<&Self>,
    ) -> Result<Option<Arc<Identities>>, String> {
        let new = Identities::load(properties)?.map(Arc::new);
        if let Some((old, new)) = previous.and_then(|one| one.identities.as_ref()).zip(new.as_ref())
        {
            check_renewal(properties, old, new)?;
        }
        Ok(new)
    }
}

pub(crate) fn client_tls(
    properties: &Properties,
    previous: Option<&Loaded<ClientConfig>>,
    problems: &mut Problems,
) -> Result<Arc<Loaded<ClientConfig>>, String> {
    client_tls_with(properties, None, previous, problems)
}

fn client_tls_with(
    properties: &Properties,
    keystore: Option<&Arc<Identities>>,
    previous: Option<&Loaded<ClientConfig>>,
    problems: &mut Problems,
) -> Result<Arc<Loaded<ClientConfig>>, String> {
    check_store_types(properties)?;
    let (provider, versions) = cipher_suites::enabled(properties, Side::Client)?;
    let verification =
        choice(properties, "enable.ssl.certificate.verification", &["true", "false", "1", "0"])?;
    let verifies_chain = !matches!(verification, Some("false" | "0"));
    let algorithms = provider.signature_verification_algorithms;
    let verifies_host_name = verifies_host_name(properties)?;
    let kept = (previous.map(|loaded| &loaded.stores), problems);
    let stores = Stores::load(
        properties,
        keystore,
        verifies_chain.then_some(Role::Server),
        algorithms,
        kept,
    )?;
    let verifier =
        ServerVerifier { verifies_host_name, truststore: stores.truststore.clone(), algorithms };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&versions)
        .map_err(|error| format!("ssl.enabled.protocols: {error}"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let config = Arc::new(match stores.identities.clone() {
        Some(identities) => builder.with_client_cert_resolver(identities),
        None => builder.with_no_client_auth(),
    });
    Ok(Arc::new(Loaded { config, stores }))
}

/// Builds the TLS configuration of a listener.
///
/// # Errors
/// The error is one line that names the setting and the remedy. It holds no key and no password.
pub fn server_config(properties: &BTreeMap<String, String>) -> Result<Arc<ServerConfig>, String> {
    listener_tls(properties, None, &mut Problems::default()).map(|tls| Arc::clone(&tls.config))
}

pub(crate) fn listener_tls(
    properties: &Properties,
    previous: Option<&Loaded<ServerConfig>>,
    problems: &mut Problems,
) -> Result<Arc<Loaded<ServerConfig>>, String> {
    listener_tls_with(properties, None, previous, problems)
}

fn listener_tls_with(
    properties: &Properties,
    keystore: Option<&Arc<Identities>>,
    previous: Option<&Loaded<ServerConfig>>,
    problems: &mut Problems,
) -> Result<Arc<Loaded<ServerConfig>>, String> {
    check_store_types(properties)?;
    verifies_host_name(properties)?;
    let (provider, versions) = cipher_suites::enabled(properties, Side::Server)?;
    let mode = choice(properties, "ssl.client.auth", &["none", "requested", "required"])?;
    let peer = mode.is_some_and(|mode| mode != "none").then_some(Role::Client);
    let kept = (previous.map(|loaded| &loaded.stores), problems);
    let algorithms = provider.signature_verification_algorithms;
    let mut stores = Stores::load(properties, keystore, peer, algorithms, kept)?;
    let identities = stores.identities.clone().ok_or(
        "a TLS listener needs a certificate and its private key; set ssl.keystore.location, or \
         ssl.keystore.key and ssl.keystore.certificate.chain",
    )?;
    let builder = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&versions)
        .map_err(|error| format!("ssl.enabled.protocols: {error}"))?;
    let builder = match stores.truststore.clone() {
        None => builder.with_no_client_auth(),
        Some(truststore) => builder.with_client_cert_verifier(Arc::new(ClientVerifier {
            truststore,
            is_required: mode == Some("required"),
        })),
    };
    // Connections from before `ssl.client.auth` was turned off must stay revocable.
    let earlier = previous.and_then(|loaded| loaded.stores.truststore.as_deref());
    if peer.is_none() && earlier.is_some_and(|store| store.revocation_lists.is_some()) {
        let kept = (earlier, &mut Problems::default());
        let truststore = Truststore::load(properties, Role::Client, &[], algorithms, kept)?;
        stores.truststore = Some(Arc::new(truststore));
    }
    let mut config = builder.with_cert_resolver(identities);
    config.ignore_client_order = get(properties, "ssl.cipher.suites").is_some();
    Ok(Arc::new(Loaded { config: Arc::new(config), stores }))
}

/// Runs a handshake between two nodes that have these settings, and `keystore` if it is given.
pub(crate) fn connect_as_nodes(
    properties: &Properties,
    keystore: Option<&Arc<Identities>>,
    host: &str,
) -> Result<(), String> {
    let server = listener_tls_with(properties, keystore, None, &mut Problems::default())?;
    let client = client_tls_with(properties, keystore, None, &mut Problems::default())?;
    handshake(Arc::clone(&server.config), Arc::clone(&client.config), host)?;
    let Some(allowed) = properties.get(NODE_PRINCIPALS) else { return Ok(()) };
    match principal_of(properties, &server.stores)? {
        principal if allowed.split(';').any(|one| one == principal) => Ok(()),
        principal => Err(format!("its principal {principal} is not in super.users")),
    }
}

/// The principal that a listener with these settings derives from its own certificate.
pub(crate) fn principal_of(properties: &Properties, stores: &Stores) -> Result<String, String> {
    let leaf = stores.identities.as_ref().and_then(|all| all.entries.first()?.cert.first());
    let rules = NameRules::read(get(properties, "ssl.principal.mapping.rules").unwrap_or(""))?;
    Ok(format!("User:{}", rules.name(&owner_of(leaf.ok_or("the keystore is empty")?)?)?))
}

/// Checks a changed keystore before a reload uses it. The node's own truststore and CRLs stand in for
/// those of the other nodes.
///
/// # Errors
/// The other nodes would accept the previous certificate, but not the new one.
fn check_renewal(
    properties: &Properties,
    previous: &Arc<Identities>,
    new: &Arc<Identities>,
) -> Result<(), String> {
    let chains = |all: &Identities| Vec::from_iter(all.entries.iter().map(|one| one.cert.clone()));
    let Some(host) = properties.get(NODE_HOST).filter(|_| chains(previous) != chains(new)) else {
        return Ok(());
    };
    match connect_as_nodes(properties, Some(new), host) {
        Err(why) if connect_as_nodes(properties, Some(previous), host).is_ok() => Err(format!(
            "{}: the other nodes would reject the new certificate: {why}; to change the CA, first \
             add the new one to the truststore of every node",
            new.label
        )),
        _ => Ok(()),
    }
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
