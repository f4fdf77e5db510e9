//! The truststore: the CA certificates that may sign peers' certificates, and the pinned
//! certificates that are trusted directly when a peer presents them.

use super::certificate::Certificate;
use super::name_constraints::NAME_CONSTRAINTS;
use super::path::Search;
use super::rejection::Rejection;
use super::revocation::{Issued, RevocationLists};
use super::usage::Role;
use crate::jvm_options;
use crate::ssl_settings::{Properties, Source, get};
use crate::stores::{self, Purpose};
use rustls::DistinguishedName;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::CertificateDer;
use std::path::Path;

const KAFKA_SETTINGS: [&str; 2] = ["ssl.truststore.certificates", "ssl.truststore.location"];
const LIBRDKAFKA_SETTINGS: [&str; 2] = ["ssl.ca.pem", "ssl.ca.location"];

/// The certificates that one side of a connection trusts.
#[derive(Debug)]
pub(crate) struct Truststore {
    /// Every certificate of the store. A peer that presents one of them is trusted.
    pinned: Vec<CertificateDer<'static>>,
    /// The certificates that may sign others.
    anchors: Vec<Certificate>,
    pub(crate) revocation_lists: Option<RevocationLists>,
    /// The subjects of all certificates. A client selects its certificate by them.
    pub(super) subjects: Vec<DistinguishedName>,
    /// Whether this is the system's store of public CAs. Then the extended key usage of
    /// intermediate CAs is enforced too, which Java ignores, because public CAs use it to restrict
    /// an intermediate.
    is_public: bool,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

/// The proof that a chain was verified.
pub(crate) struct Verified {
    pub(super) leaf: Certificate,
    pub(super) has_name_constraints: bool,
    /// The certificates whose revocation would end the peer's access.
    pub(crate) path: Vec<Issued>,
}

impl Truststore {
    /// Loads a listener's truststore. A listener never falls back to the CAs of the system.
    pub(crate) fn of_listener(
        properties: &Properties,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, String> {
        let source = Source::first(properties, &KAFKA_SETTINGS).ok_or(
            "ssl.client.auth needs a truststore; set ssl.truststore.location or ssl.truststore.certificates",
        )?;
        Self::new(&source.label(), read_certificates(source, properties)?, properties, algorithms)
    }

    /// Loads a client's truststore, which defaults to the CAs of the system.
    pub(crate) fn of_client(
        properties: &Properties,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, String> {
        let source = Source::first(properties, &[KAFKA_SETTINGS, LIBRDKAFKA_SETTINGS].concat());
        match source {
            None | Some(Source { name: "ssl.ca.location", value: "probe" }) => {
                let label =
                    "ssl.truststore.location is not set, so the truststore of the system applies";
                let certificates = rustls_native_certs::load_native_certs().certs;
                Ok(Self {
                    is_public: true,
                    ..Self::new(label, certificates, properties, algorithms)?
                })
            }
            Some(source) => {
                let certificates = read_certificates(source, properties)?;
                Self::new(&source.label(), certificates, properties, algorithms)
            }
        }
    }

    fn new(
        label: &str,
        pinned: Vec<CertificateDer<'static>>,
        properties: &Properties,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, String> {
        let mut anchors: Vec<_> = pinned.iter().filter_map(|der| Certificate::parse(der)).collect();
        let subject = |one: &Certificate| DistinguishedName::in_sequence(&one.subject.content);
        let subjects: Vec<_> = anchors.iter().map(subject).collect();
        if subjects.is_empty() {
            return Err(format!(
                "{label}: the truststore has no certificate in it; add the certificate of the CA"
            ));
        }
        anchors.retain(Certificate::may_be_anchor);
        let source = Source::first(properties, &["ssl.crl.location"]);
        let parse = |bytes: &[u8]| {
            let lists = RevocationLists::parse(bytes)?;
            lists.check_usable(&anchors, &algorithms)?;
            Ok(lists)
        };
        let revocation_lists = source.map(|one| one.parse(parse)).transpose()?;
        jvm_options::check_revocation(revocation_lists.is_some())?;
        Ok(Self { pinned, anchors, revocation_lists, subjects, is_public: false, algorithms })
    }

    /// Verifies a peer's chain. As in Java, a pinned certificate is trusted even after it expires.
    pub(crate) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
    ) -> Result<Verified, Rejection> {
        let leaf = Certificate::parse(end_entity).ok_or(Rejection::Malformed)?;
        let is_pinned = self.pinned.iter().any(|pinned| pinned == end_entity);
        let accept = |path: &[&Certificate]| {
            let mut below_anchor = path[1..].iter();
            if self.is_public && !below_anchor.all(|one| role.is_purpose_of(one)) {
                return Err(Rejection::KeyUsage);
            }
            self.revocation_lists
                .iter()
                .try_for_each(|lists| lists.check(path, &self.algorithms))?;
            let mut issuers = path[..path.len() - 1].iter();
            let is_constrained = issuers.any(|ca| ca.extensions.get(&NAME_CONSTRAINTS).is_some());
            Ok((is_constrained, Issued::of_path(path)))
        };
        let (has_name_constraints, path) = if is_pinned {
            accept(&[&leaf])?
        } else {
            let others: Vec<_> =
                intermediates.iter().filter_map(|der| Certificate::parse(der)).collect();
            let accepted =
                Search::new(&self.anchors, &others, &self.algorithms).run(&leaf, &accept)?;
            role.check(&leaf).map(|()| accepted)?
        };
        Ok(Verified { leaf, has_name_constraints, path })
    }
}

fn read_certificates(
    source: Source<'_>,
    properties: &Properties,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let path = Path::new(source.value);
    if source.name == "ssl.ca.location" && path.is_dir() {
        return Ok(rustls_native_certs::load_certs_from_paths(None, Some(path)).certs);
    }
    let purpose = Purpose::Truststore { password: get(properties, "ssl.truststore.password") };
    Ok(source.parse(|bytes| stores::read(bytes, purpose))?.certificates)
}
