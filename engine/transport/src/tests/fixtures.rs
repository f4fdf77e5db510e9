//! Certificates, in-memory handshakes and external tools for the TLS tests.

use crate::names::owner_of;
use crate::tls::{client_config, server_config};
use crate::trust::rejection::to_io_error;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey as _};
use runtime::fs::TemporaryDir;
use rustls::{CipherSuite, ClientConnection, Connection, ServerConnection};
use std::collections::BTreeMap;
use testkit::Command;
use x509_cert::der::{AnyRef, Decode as _, Encode as _, Tag};

pub(super) type Settings = BTreeMap<String, String>;

pub(super) fn settings(pairs: &[(&str, &str)]) -> Settings {
    with(&Settings::new(), pairs)
}

pub(super) fn with(base: &Settings, pairs: &[(&str, &str)]) -> Settings {
    let pairs = pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    base.clone().into_iter().chain(pairs).collect()
}

pub(super) fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(48).map(|line| BASE64_STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

pub(super) fn as_ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

/// A key with its certificate. The default certificate has `localhost` in subjectAltName.
pub(super) struct Party {
    pub(super) params: CertificateParams,
    pub(super) key: KeyPair,
    pub(super) der: Vec<u8>,
    issuers_pem: String,
}

impl Party {
    pub(super) fn new(
        name: &str,
        issuer: Option<&Self>,
        edit: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        edit(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = match issuer {
            Some(issuer) => params.signed_by(&key, &issuer.issuer()),
            None => params.self_signed(&key),
        };
        let issuers_pem = issuer.map(Self::chain).unwrap_or_default();
        Self { params, key, der: certificate.unwrap().der().to_vec(), issuers_pem }
    }

    pub(super) fn ca(name: &str) -> Self {
        Self::new(name, None, as_ca)
    }

    pub(super) fn issue(&self, name: &str) -> Self {
        Self::new(name, Some(self), |_| ())
    }

    pub(super) fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }

    /// Removes the version and the extensions, and signs the certificate again.
    pub(super) fn into_version_1(mut self, issuer: Option<&Self>) -> Self {
        let parts = Vec::<AnyRef<'_>>::from_der(&self.der).unwrap();
        let body =
            parts[0].decode_as::<Vec<AnyRef<'_>>>().unwrap()[1..7].to_vec().to_der().unwrap();
        let signature = [vec![0], issuer.unwrap_or(&self).key.sign(&body).unwrap()].concat();
        let signature = AnyRef::new(Tag::BitString, &signature).unwrap();
        self.der = vec![AnyRef::from_der(&body).unwrap(), parts[1], signature].to_der().unwrap();
        self
    }

    pub(super) fn pem(&self) -> String {
        pem("CERTIFICATE", &self.der)
    }

    pub(super) fn chain(&self) -> String {
        self.pem() + &self.issuers_pem
    }

    pub(super) fn keystore(&self) -> Settings {
        settings(&[
            ("ssl.keystore.key", &self.key.serialize_pem()),
            ("ssl.keystore.certificate.chain", &self.chain()),
        ])
    }

    pub(super) fn truststore(&self) -> Settings {
        settings(&[("ssl.truststore.certificates", &self.pem())])
    }

    /// Returns settings for mutual TLS that suit both a listener and a client.
    pub(super) fn trusting(&self, trusted: &Self) -> Settings {
        with(
            &self.keystore(),
            &[("ssl.truststore.certificates", &trusted.pem()), ("ssl.client.auth", "required")],
        )
    }
}

/// The result of a handshake, as the server sees it.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) client: String,
    pub(super) suite: CipherSuite,
}

pub(super) fn handshake(server: &Settings, client: &Settings) -> Result<Session, String> {
    handshake_with_host(server, client, "localhost")
}

pub(super) fn handshake_with_host(
    server: &Settings,
    client: &Settings,
    host: &'static str,
) -> Result<Session, String> {
    let server = ServerConnection::new(server_config(server)?).unwrap();
    let client = ClientConnection::new(client_config(client)?, host.try_into().unwrap()).unwrap();
    complete(server.into(), client.into())
}

pub(super) fn complete(mut server: Connection, mut client: Connection) -> Result<Session, String> {
    for _ in 0..3 {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    let client = server.peer_certificates().map(|chain| owner_of(&chain[0]).unwrap());
    Ok(Session {
        client: client.unwrap_or_default(),
        suite: server.negotiated_cipher_suite().unwrap().suite(),
    })
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), String> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut unread = &bytes[..];
    while !unread.is_empty() {
        to.read_tls(&mut unread).unwrap();
        to.process_new_packets().map_err(|error| to_io_error(error).to_string())?;
    }
    Ok(())
}

/// Asserts a one-line error that has this text and no password, and returns the error.
#[track_caller]
pub(super) fn assert_fails<T>(result: Result<T, String>, text: &str) -> String {
    let Err(error) = result else { panic!("an error with {text:?} was expected") };
    assert!(error.contains(text) && !error.contains('\n') && !error.contains("secret"), "{error}");
    error
}

/// A directory with `CA.crt` and `CA.key`, and a broker's `OLD.crt` and `OLD.key`.
pub(super) struct Files {
    dir: TemporaryDir,
    pub(super) ca: Party,
    pub(super) broker: Party,
}

impl Files {
    pub(super) fn new(test: &str) -> Self {
        let (dir, ca) = (TemporaryDir::new(&std::env::temp_dir(), test).unwrap(), Party::ca("ca"));
        let files = Self { dir, broker: ca.issue("broker"), ca };
        files.write_party("CA", &files.ca);
        files.write_party("OLD", &files.broker);
        files
    }

    pub(super) fn with_tools(test: &str, tools: &[&str]) -> Self {
        if let Some(tool) = tools
            .iter()
            .chain(&["bash"])
            .find(|tool| Command::new(tool).arg("-help").output().is_err())
        {
            testkit::unavailable(format!("{tool} is not installed"));
        }
        Self::new(test)
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub(super) fn write_party(&self, name: &str, party: &Party) {
        std::fs::write(self.path(&format!("{name}.crt")), party.pem()).unwrap();
        std::fs::write(self.path(&format!("{name}.key")), party.key.serialize_pem()).unwrap();
    }

    pub(super) fn run(&self, script: &str) {
        let output = Command::new("bash")
            .args(["-ec", script])
            .current_dir(self.dir.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }
}
