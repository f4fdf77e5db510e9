//! The truststore: the CA certificates that may sign peers' certificates, and the pinned
//! certificates that are trusted directly when a peer presents them.

use super::certificate::Certificate;
use super::crl::Crl;
use super::name_constraints::NAME_CONSTRAINTS;
use super::path::Search;
use super::rejection::Rejection;
use super::revocation::{Authority, Issued, RevocationLists};
use super::usage::Role;
use crate::jvm_options;
use crate::reload::Problems;
use crate::ssl_settings::{Properties, Source, get};
use crate::stores::{self, Purpose};
use rustls::DistinguishedName;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use std::path::Path;
use std::sync::Arc;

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
    pub(super) is_public: bool,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

/// The proof that a chain was verified.
pub(crate) struct Verified {
    pub(super) leaf: Certificate,
    pub(super) has_name_constraints: bool,
    /// The certificates whose revocation would end the peer's access.
    pub(crate) path: Vec<Issued>,
}

/// Reads the certificates that verify peers of this role, and returns whether they are the CAs of
/// the system. Only a client falls back to those.
fn read_trusted(
    properties: &Properties,
    role: Role,
) -> Result<(Vec<CertificateDer<'static>>, bool), String> {
    let source = match role {
        Role::Client => Some(Source::first(properties, &KAFKA_SETTINGS).ok_or(
            "ssl.client.auth needs a truststore; set ssl.truststore.location or ssl.truststore.certificates",
        )?),
        Role::Server => Source::first(properties, &[KAFKA_SETTINGS, LIBRDKAFKA_SETTINGS].concat()),
    };
    let source = source.filter(|one| (one.name, one.value) != ("ssl.ca.location", "probe"));
    let certificates = match source {
        Some(source) => read_certificates(source, properties)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    if certificates.iter().all(|der| Certificate::parse(der).is_none()) {
        let system = "ssl.truststore.location is not set, so the truststore of the system applies";
        let label = source.map_or_else(|| system.to_owned(), Source::label);
        return Err(format!(
            "{label}: the truststore has no certificate in it; add the certificate of the CA"
        ));
    }
    Ok((certificates, source.is_none()))
}

impl Truststore {
    /// Loads the truststore and the CRLs for peers of this role. Where a file is unusable, the
    /// content of `previous` stays in use. `own` has the chains of the keystore.
    pub(crate) fn load(
        properties: &Properties,
        role: Role,
        own: &[Arc<CertifiedKey>],
        algorithms: WebPkiSupportedAlgorithms,
        (previous, problems): (Option<&Self>, &mut Problems),
    ) -> Result<Self, String> {
        let kept = || previous.map(|store| (store.pinned.clone(), store.is_public));
        let (pinned, is_public) = problems.or_previous(read_trusted(properties, role), kept)?;
        let parsed: Vec<_> = pinned.iter().filter_map(|der| Certificate::parse(der)).collect();
        let subject = |one: &Certificate| DistinguishedName::in_sequence(&one.subject.content);
        let subjects = parsed.iter().map(subject).collect();
        let (anchors, leaves): (_, Vec<_>) =
            parsed.into_iter().partition(Certificate::may_be_anchor);
        let store =
            Self { pinned, anchors, revocation_lists: None, subjects, is_public, algorithms };
        let source = Source::first(properties, &["ssl.crl.location"]);
        jvm_options::check_revocation(source.is_some())?;
        let Some(source) = source else { return Ok(store) };
        let applied = |lists| {
            let leaves = leaves.iter().flat_map(|leaf| Issued::of_path(&[leaf])).collect();
            let chain = own.first().and_then(|entry| entry.cert.split_first());
            let verified = chain.and_then(|(leaf, others)| store.verify(leaf, others, role).ok());
            let path = verified.map(|verified| verified.path).unwrap_or_default();
            RevocationLists::new(lists, store.authorities(own), leaves, path, algorithms)
        };
        let loaded = previous.and_then(|store| store.revocation_lists.as_ref());
        let read = source.parse(|bytes| {
            let lists = applied(Crl::parse_file(bytes)?);
            lists.check_usable()?;
            loaded.map_or(Ok(()), |loaded| lists.check_not_older_than(loaded))?;
            Ok(lists)
        });
        let lists = problems.or_previous(read, || Some(applied(Arc::clone(&loaded?.lists))))?;
        Ok(Self { revocation_lists: Some(lists.with_series_of(loaded)), ..store })
    }

    /// The trust anchors, and the intermediates of the keystore that lead to one of them.
    fn authorities(&self, own: &[Arc<CertifiedKey>]) -> Vec<Authority> {
        let issuers = own.iter().flat_map(|entry| entry.cert.iter().skip(1));
        let issuers: Vec<_> = issuers.filter_map(|der| Certificate::parse(der)).collect();
        let verified = issuers.iter().filter(|ca| !ca.is_self_issued()).filter_map(|ca| {
            let search = Search::new(&self.anchors, &issuers, &self.algorithms);
            search.run(ca, &|path| Ok(Authority::at_end_of(path))).ok()
        });
        self.anchors.iter().map(|ca| Authority::at_end_of(&[ca])).chain(verified).collect()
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
            let issued = Issued::of_path(path);
            self.revocation_lists.as_ref().map(|lists| lists.evaluate(&issued)).transpose()?;
            let mut issuers = path[..path.len() - 1].iter();
            let is_constrained = issuers.any(|ca| ca.extensions.get(&NAME_CONSTRAINTS).is_some());
            Ok((is_constrained, issued))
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
