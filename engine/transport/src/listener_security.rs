//! Builds a listener's security from its settings, and applies it to new connections.

use crate::AdmissionError;
use crate::authenticator::{Login, LoginLimits};
use crate::names::{NameRules, owner_of};
use crate::rehearsal::check_host_name;
use crate::reload::Reloadable;
use crate::tls::{Loaded, connect_as_nodes, listener_tls, principal_of};
use crate::token_validator::TokenValidator;
use crate::trust::rejected_peer::{CertificateName, RejectedPeer};
use crate::trust::usage::Role;
use crate::{PeerCertificate, Protocol, Stream, TlsFiles};
use auth::jaas::Login as Jaas;
use auth::sasl_server::{Mechanism, Mechanisms};
use auth::{ANONYMOUS, Identity};
use runtime::receive_buffer::ReceivePool;
use runtime::socket::Socket;
use runtime::{clock, random, timer};
use rustls::{ServerConfig, ServerConnection};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A connection that has not completed the TLS handshake within this time is closed.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The security protocol, TLS configuration and SASL mechanisms of one listener.
#[derive(Clone)]
pub struct ListenerSecurity {
    /// The listener's security protocol.
    pub protocol: Protocol,
    tls: Option<Arc<Reloadable<Loaded<ServerConfig>>>>,
    names: NameRules,
    /// The enabled SASL mechanisms and the PLAIN passwords.
    sasl: Option<Arc<Reloadable<Mechanisms>>>,
    /// Present if the listener enables OAUTHBEARER.
    tokens: Option<Arc<TokenValidator>>,
    limits: LoginLimits,
    /// The delay before a failed authentication is reported
    /// (`connection.failed.authentication.delay.ms`).
    pub failed_authentication_delay: Duration,
    /// Called with the reason when a changed certificate cannot be loaded.
    on_reload_error: fn(&str),
}

impl std::fmt::Debug for ListenerSecurity {
    /// Formats the listener's security protocol and SASL mechanisms, without any secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.protocol.name(), self.sasl.as_ref().map(|sasl| sasl.current()))
    }
}

impl ListenerSecurity {
    /// Builds the configuration from the listener's properties. `on_reload_error` is called when a
    /// changed certificate cannot be loaded.
    ///
    /// # Errors
    /// The message names the invalid property and the expected value.
    pub fn new(
        protocol: Protocol,
        properties: &BTreeMap<String, String>,
        on_reload_error: fn(&str),
    ) -> Result<Self, String> {
        let text = |name: &str| properties.get(name).map_or("", String::as_str);
        let ms = |name: &str| text(name).parse().map(Duration::from_millis).unwrap_or_default();
        let of_sasl = |(name, _): &(String, String)| !name.starts_with("ssl.");
        let settings = properties.clone().into_iter().filter(of_sasl).collect();
        let build = || Reloadable::new(&settings, |all, _, _| mechanisms(all).map(Arc::new));
        let sasl = protocol.has_sasl().then(build).transpose()?;
        let has_tokens =
            sasl.as_ref().is_some_and(|on| on.current().served.contains(&Mechanism::OauthBearer));
        let tokens = has_tokens.then(|| TokenValidator::of(properties)).transpose()?;
        let tls = protocol.has_tls().then(|| Reloadable::new(properties, listener_tls));
        Ok(Self {
            protocol,
            tls: tls.transpose()?.map(Arc::new),
            on_reload_error,
            names: NameRules::read(text("ssl.principal.mapping.rules"))?,
            sasl: sasl.map(Arc::new),
            tokens: tokens.map(Arc::new),
            limits: LoginLimits::of(properties),
            failed_authentication_delay: ms("connection.failed.authentication.delay.ms"),
        })
    }

    /// Checks that the listener could start with these dynamic settings.
    ///
    /// # Errors
    /// A value is invalid, or it has no effect on this listener.
    pub fn check_overrides(&self, overrides: &BTreeMap<String, String>) -> Result<(), String> {
        let (of_tls, of_sasl) = split_overrides(overrides);
        let unused = of_tls
            .keys()
            .filter(|_| self.tls.is_none())
            .chain(of_sasl.keys().filter(|_| self.sasl.is_none()))
            .next();
        if let Some(name) = unused {
            return Err(format!("{name} has no effect with the protocol {}", self.protocol.name()));
        }
        self.tls.as_ref().map(|tls| tls.try_overrides(&of_tls)).transpose()?;
        let sasl = self.sasl.as_ref().map(|sasl| sasl.try_overrides(&of_sasl)).transpose()?;
        match sasl.is_some_and(|on| on.served.contains(&Mechanism::OauthBearer))
            && self.tokens.is_none()
        {
            true => Err("OAUTHBEARER can be enabled only at a start".to_owned()),
            false => Ok(()),
        }
    }

    /// The principal of a client with the listener's own certificate, if certificates decide that.
    #[must_use]
    pub fn own_principal(&self) -> Option<String> {
        let tls = self.tls.as_ref().filter(|_| self.sasl.is_none())?;
        let loaded = Some(tls.current()).filter(|loaded| loaded.stores.truststore.is_some())?;
        principal_of(&tls.settings(), &loaded.stores).ok()
    }

    /// Why a peer that connects to `host` would reject the certificate in the keystore. A node
    /// shares the listener's truststore, whereas a client is assumed to trust the certificate.
    #[must_use]
    pub fn rejection_by_peers(&self, host: &str, is_node: bool) -> Option<String> {
        let tls = self.tls.as_ref()?;
        match is_node {
            true => connect_as_nodes(
                &tls.as_node(&tls.settings()),
                tls.current().stores.identities.as_ref(),
                host,
            ),
            false => check_host_name(&tls.settings(), host),
        }
        .err()
    }

    /// Why these dynamic settings would stop the connections between nodes that work now. `by_sasl`
    /// returns why the given mechanisms reject the nodes.
    #[must_use]
    pub fn rejection_of_overrides(
        &self,
        overrides: &BTreeMap<String, String>,
        host: &str,
        by_sasl: impl Fn(&Mechanisms) -> Option<String>,
    ) -> Option<String> {
        let (of_tls, of_sasl) = split_overrides(overrides);
        let tls = self.tls.as_ref().filter(|_| self.rejection_by_peers(host, true).is_none());
        let sasl = self.sasl.as_ref().filter(|sasl| by_sasl(&sasl.current()).is_none());
        let by_tls = tls.and_then(|tls| {
            // The other nodes still have certificates like the present one.
            let (settings, present) = (tls.as_node(&tls.with_overrides(&of_tls)), tls.current());
            let connect = |keystore| connect_as_nodes(&settings, keystore, host).err();
            connect(None).or_else(|| connect(present.stores.identities.as_ref()))
        });
        by_tls.or_else(|| by_sasl(&*sasl?.try_overrides(&of_sasl).ok()?))
    }

    /// Applies these dynamic settings to new connections, in place of any earlier ones.
    pub fn set_overrides(&self, overrides: &BTreeMap<String, String>) {
        let (of_tls, of_sasl) = split_overrides(overrides);
        self.tls.iter().for_each(|tls| tls.set_overrides(&of_tls));
        self.sasl.iter().for_each(|sasl| sasl.set_overrides(&of_sasl));
    }

    /// Whether every client of the listener needs a SCRAM credential.
    #[must_use]
    pub fn enables_only_scram(&self) -> bool {
        let is_scram = |one: &Mechanism| matches!(one, Mechanism::Scram(_));
        self.sasl.as_ref().is_some_and(|sasl| sasl.current().served.iter().all(is_scram))
    }

    /// The validator of a listener that enables OAUTHBEARER.
    #[must_use]
    pub fn token_validator(&self) -> Option<&Arc<TokenValidator>> {
        self.tokens.as_ref()
    }

    /// The listener's keystore, truststore and CRLs, if it uses TLS.
    #[must_use]
    pub fn tls_files(&self) -> Option<TlsFiles> {
        Some(TlsFiles(self.tls.clone()?))
    }

    /// Checks that the listener has what it needs to authenticate clients.
    ///
    /// # Errors
    /// The listener has never had an OAuth key, or cannot load its dynamic settings.
    pub fn check_ready(&self) -> Result<(), String> {
        if self.tokens.as_ref().is_some_and(|tokens| !tokens.has_had_keys()) {
            return Err("it has not loaded an OAuth key set yet".to_owned());
        }
        self.tls.as_ref().map(|tls| tls.as_configured(self.on_reload_error)).transpose()?;
        Ok(())
    }

    /// The earliest expiry in the certificate chain that the listener presents now, in seconds
    /// since the Unix epoch. Like a handshake, this reloads a keystore that has changed.
    #[must_use]
    pub fn certificate_expiry_unix_seconds(&self) -> Option<i64> {
        self.tls
            .as_ref()?
            .now(self.on_reload_error)
            .stores
            .identities
            .as_ref()?
            .expiry_unix_seconds()
    }

    /// Runs a TLS handshake in memory with a client that connects to `host`.
    ///
    /// # Errors
    /// One side rejects the other. The text has the remedy, if there is one.
    pub fn rehearse(&self, client: Arc<rustls::ClientConfig>, host: &str) -> Result<(), String> {
        let Some(tls) = &self.tls else { return Ok(()) };
        crate::rehearsal::handshake(Arc::clone(&tls.current().config), client, host)
    }

    /// Admits a connection, after a TLS handshake if the listener uses TLS. `pool` provides the
    /// receive buffers.
    ///
    /// # Errors
    /// The handshake fails, or the certificate is rejected.
    pub async fn open(
        &self,
        socket: Rc<Socket>,
        pool: &Rc<RefCell<ReceivePool>>,
    ) -> Result<(Stream, Login), AdmissionError> {
        let host = socket.peer_address().map(|peer| peer.ip().to_canonical().to_string());
        let stream = match &self.tls {
            None => Stream::plain(socket),
            Some(config) => {
                let config = config
                    .as_configured(self.on_reload_error)
                    .map_err(AdmissionError::Handshake)?;
                let session = ServerConnection::new(Arc::clone(&config.config));
                let session =
                    session.map_err(|error| AdmissionError::Handshake(error.to_string()))?;
                let shaking = Stream::with_tls(socket, session.into(), Rc::clone(pool));
                let shaken = timer::before(Some(clock::now() + HANDSHAKE_TIMEOUT), shaking).await;
                let shaken = shaken.ok_or(AdmissionError::TimedOut(HANDSHAKE_TIMEOUT.as_secs()))?;
                shaken.map_err(handshake_error)?
            }
        };
        let chain = stream.peer_chain();
        let certificate =
            self.tls_files().map(|files| PeerCertificate::verify(files, Role::Client, &chain));
        // On a SASL listener, the SASL exchange decides the principal.
        let principal = match chain.first().filter(|_| !self.protocol.has_sasl()) {
            None => ANONYMOUS.to_owned(),
            Some(certificate) => {
                let name = owner_of(certificate).and_then(|subject| self.names.name(&subject));
                let rejected =
                    |why| AdmissionError::Certificate(why, CertificateName::of(certificate));
                format!("User:{}", name.map_err(rejected)?)
            }
        };
        let identity = Identity { principal, host: host.unwrap_or_default() };
        let sasl = self.sasl.as_ref().map(|sasl| sasl.as_configured(self.on_reload_error));
        let sasl = sasl.transpose().map_err(AdmissionError::Handshake)?;
        let mut login = Login::new(sasl, self.tokens.clone(), self.limits, identity);
        login.certificate = certificate.transpose()?.flatten().map(Arc::new);
        login.is_by_certificate = !chain.is_empty() && !self.protocol.has_sasl();
        Ok((stream, login))
    }
}

fn handshake_error(error: io::Error) -> AdmissionError {
    let failed = AdmissionError::Handshake(error.to_string());
    match (error.kind(), RejectedPeer::of(&error)) {
        (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset, _) => AdmissionError::Closed,
        (_, Some(peer)) => AdmissionError::Certificate(failed.to_string(), Some(peer.name.clone())),
        (_, None) => failed,
    }
}

/// Reads the enabled SASL mechanisms and the PLAIN passwords from a listener's properties.
fn mechanisms(properties: &BTreeMap<String, String>) -> Result<Mechanisms, String> {
    let name = "sasl.enabled.mechanisms";
    let enabled = properties.get(name).map_or("", String::as_str);
    let known = || Mechanism::ALL.map(Mechanism::name).join(", ");
    let mut found = Mechanisms::default();
    for one in enabled.split(',').map(str::trim).filter(|one| !one.is_empty()) {
        let mechanism = Mechanism::named(one);
        found
            .served
            .push(mechanism.ok_or_else(|| {
                format!("{name}: {one} is not supported; use one of {}", known())
            })?);
    }
    if found.served.is_empty() {
        return Err(format!("a listener with SASL needs {name}: one or more of {}", known()));
    }
    if found.served.contains(&Mechanism::Plain) {
        let jaas = jaas_of(properties, Mechanism::Plain.name())?.ok_or(
            "PLAIN has no users; set listener.name.NAME.plain.sasl.jaas.config=org.apache.kafka.common.security\
             .plain.PlainLoginModule required user_alice=\"PASSWORD\"; or name a JAAS file with a KafkaServer \
             section in java.security.auth.login.config",
        )?;
        let users = jaas.options.into_iter();
        let named =
            users.filter_map(|(name, word)| Some((name.strip_prefix("user_")?.to_owned(), word)));
        found.passwords = named.collect();
    }
    found.secret = [random::seed(), random::seed()].map(u64::to_be_bytes).concat();
    Ok(found)
}

/// The JAAS configuration for a mechanism: its own `sasl.jaas.config`, or else the listener's.
///
/// # Errors
/// The value is not a valid JAAS login module entry.
pub fn jaas_of(
    properties: &BTreeMap<String, String>,
    mechanism: &str,
) -> Result<Option<Jaas>, String> {
    let own = format!("{}.sasl.jaas.config", mechanism.to_lowercase());
    let text = properties.get(&own).or_else(|| properties.get("sasl.jaas.config"));
    text.filter(|text| !text.is_empty()).map(|text| Jaas::read(text)).transpose()
}

/// Separates the TLS settings from the SASL settings.
fn split_overrides(
    overrides: &BTreeMap<String, String>,
) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
    overrides.clone().into_iter().partition(|(name, _)| name.starts_with("ssl."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(protocol: Protocol, text: &[(&str, &str)]) -> Result<ListenerSecurity, String> {
        let of = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        ListenerSecurity::new(protocol, &text.iter().map(of).collect(), |_| ())
    }

    #[test]
    fn configuration_errors_name_the_missing_setting() {
        let plain = ("sasl.enabled.mechanisms", "PLAIN");
        for (protocol, text, expected) in [
            (Protocol::Ssl, &[][..], "ssl.keystore.location"),
            (Protocol::Ssl, &[("ssl.keystore.location", "/nope")], "/nope"),
            (Protocol::SaslPlaintext, &[], "sasl.enabled.mechanisms"),
            (Protocol::SaslPlaintext, &[("sasl.enabled.mechanisms", "GSSAPI")], "GSSAPI"),
            (Protocol::SaslPlaintext, &[plain], "user_alice"),
            (Protocol::SaslPlaintext, &[plain, ("plain.sasl.jaas.config", "x")], "jaas"),
            (Protocol::Plaintext, &[("ssl.principal.mapping.rules", "x")], "mapping.rules"),
        ] {
            let why = listener(protocol, text).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
        let jaas =
            ("sasl.jaas.config", "a.PlainLoginModule required username=x user_alice=secret;");
        let open = listener(Protocol::SaslPlaintext, &[plain, jaas]).unwrap();
        assert_eq!(open.sasl.as_ref().unwrap().current().passwords["alice"], "secret");
        assert!(!format!("{open:?}").contains("secret"));
    }
}
