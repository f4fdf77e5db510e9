//! The certificate chains and private keys that a broker or a client presents to its peers.

use crate::ssl_settings::{Properties, Source, get};
use crate::stores::{self, KeyEntry, Purpose};
use crate::trust::certificate::Certificate;
use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DistinguishedName, SignatureScheme};
use std::sync::Arc;

const KEY_SETTINGS: [&str; 4] =
    ["ssl.keystore.key", "ssl.keystore.location", "ssl.key.pem", "ssl.key.location"];
const CHAIN_SETTINGS: [&str; 3] =
    ["ssl.keystore.certificate.chain", "ssl.certificate.pem", "ssl.certificate.location"];
const NO_KEY: &str = "the private key is missing; add it to the keystore, or set ssl.keystore.key \
    (librdkafka: ssl.key.location)";
const NO_CERTIFICATE: &str = "the private key has no certificate; add it to the keystore, or set \
    ssl.keystore.certificate.chain (librdkafka: ssl.certificate.location)";
const UNSUPPORTED_KEY: &str = "the private key is not a valid RSA (2048 to 8192 bits), ECDSA (P-256, P-384, \
    P-521) or Ed25519 key; create a new key and have it signed: \
    openssl req -new -newkey rsa:2048 -keyout NEW.key -out NEW.csr";
const MISMATCH: &str = "the private key does not match the certificate; use the pair for which \
    `openssl pkey -pubout -in KEY` and `openssl x509 -noout -pubkey -in CERT` print the same key";

/// The usable key entries of a keystore. There is at least one.
#[derive(Debug)]
pub(crate) struct Identities {
    /// The settings that supplied the entries, for messages.
    pub(crate) label: String,
    pub(crate) entries: Vec<Arc<CertifiedKey>>,
}

impl Identities {
    /// Loads the keystore, or returns `None` if the settings name no key and no certificate.
    pub(crate) fn load(properties: &Properties) -> Result<Option<Self>, String> {
        let purpose = Purpose::Keystore {
            store_password: get(properties, "ssl.keystore.password"),
            key_password: get(properties, "ssl.key.password"),
        };
        let sources =
            [&CHAIN_SETTINGS[..], &KEY_SETTINGS].map(|names| Source::first(properties, names));
        let (mut labels, mut keys, mut certificates) = (Vec::new(), Vec::new(), Vec::new());
        for source in sources.into_iter().flatten() {
            let store = source.parse(|bytes| stores::read(bytes, purpose))?;
            labels.push(source.label());
            if !store.keys.is_empty() {
                keys = store.keys;
            }
            if CHAIN_SETTINGS.contains(&source.name) {
                certificates = store.certificates;
            }
        }
        if labels.is_empty() {
            return Ok(None);
        }
        let (label, mut entries, mut reason) = (labels.join(" and "), Vec::new(), NO_KEY);
        for mut entry in keys {
            entry.certificates.splice(..0, certificates.iter().cloned());
            match certified_key(entry) {
                Ok(entry) => entries.push(Arc::new(entry)),
                Err(error) => reason = error,
            }
        }
        if entries.is_empty() {
            return Err(format!("{label}: {reason}"));
        }
        // Put valid certificates first: a keystore often keeps an expired one with its successor.
        entries.sort_by_key(|entry| {
            parsed_chain(entry).next().and_then(|leaf| leaf.validity_problem()).is_some()
        });
        Ok(Some(Self { label, entries }))
    }

    /// The earliest expiry in the certificate chains that can be presented to peers, in seconds
    /// since the Unix epoch. Of the keystore entries with the same key algorithm, only the first is
    /// ever presented.
    pub(crate) fn expiry_unix_seconds(&self) -> Option<i64> {
        let is_presented = |(index, entry): &(usize, &Arc<CertifiedKey>)| {
            self.entries[..*index]
                .iter()
                .all(|first| first.key.algorithm() != entry.key.algorithm())
        };
        let presented = self.entries.iter().enumerate().filter(is_presented);
        let certificates = presented.flat_map(|(_, entry)| parsed_chain(entry));
        certificates.map(|one| one.not_after as i64).min()
    }

    fn able_to_sign(
        &self,
        schemes: &[SignatureScheme],
    ) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.entries.iter().filter(|entry| entry.key.choose_scheme(schemes).is_some())
    }
}

fn parsed_chain(entry: &CertifiedKey) -> impl Iterator<Item = Certificate> {
    entry.cert.iter().filter_map(|der| Certificate::parse(der))
}

/// Pairs a private key with the certificate that has its public key, and builds the chain. The
/// key-match check of rustls is not used, because it rejects X.509 version 1 certificates.
fn certified_key(entry: KeyEntry) -> Result<CertifiedKey, &'static str> {
    let KeyEntry { key, mut certificates } = entry;
    if certificates.is_empty() {
        return Err(NO_CERTIFICATE);
    }
    let key = any_supported_type(&key).map_err(|_| UNSUPPORTED_KEY)?;
    let public_key = key.public_key().ok_or(UNSUPPORTED_KEY)?;
    let leaf = certificates.iter().position(|certificate| {
        Certificate::parse(certificate).is_some_and(|one| one.has_key(&public_key))
    });
    let leaf = certificates.remove(leaf.ok_or(MISMATCH)?);
    Ok(CertifiedKey::new(chain_of(leaf, certificates), key))
}

/// Builds a certificate chain: the leaf, followed by its issuers. Certificates that belong to other
/// keystore entries are dropped.
fn chain_of(
    leaf: CertificateDer<'static>,
    others: Vec<CertificateDer<'static>>,
) -> Vec<CertificateDer<'static>> {
    let subject_and_issuer = |der: &CertificateDer<'_>| {
        Certificate::parse(der).map(|certificate| [certificate.subject, certificate.issuer])
    };
    let names: Option<Vec<_>> = others.iter().map(subject_and_issuer).collect();
    let (Some([_, issuer]), Some(names)) = (subject_and_issuer(&leaf), names) else {
        return [vec![leaf], others].concat();
    };
    let (mut chain, mut wanted) = (vec![leaf], vec![&issuer]);
    while let Some(name) = wanted.pop() {
        for (certificate, [subject, issuer]) in others.iter().zip(&names) {
            if subject == name && !chain.contains(certificate) {
                chain.push(certificate.clone());
                wanted.push(issuer);
            }
        }
    }
    chain
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.able_to_sign(hello.signature_schemes()).next().or(self.entries.first()).cloned()
    }
}

impl ResolvesClientCert for Identities {
    /// Selects the client certificate to present. It prefers a keystore entry whose issuer the
    /// server lists as trusted.
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_listed = |certificate: Certificate| {
            let issuer = DistinguishedName::in_sequence(&certificate.issuer.content);
            issuers.contains(&issuer.as_ref())
        };
        self.able_to_sign(schemes).min_by_key(|entry| !parsed_chain(entry).any(is_listed)).cloned()
    }

    fn has_certs(&self) -> bool {
        true
    }
}
