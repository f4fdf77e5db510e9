//! The truststore: CA certificates that sign for peers, and pinned certificates that are peers.

use super::certificate::{is_authority, now};
use super::leaf::Leaf;
use crate::ssl_settings::{Properties, Source, get};
use crate::stores::{self, Purpose, pem};
use rustls::DistinguishedName;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use std::path::Path;
use webpki::{
    CertRevocationList, EndEntityCert, Error, ExpirationPolicy, KeyUsage, OwnedCertRevocationList,
    RevocationCheckDepth, RevocationOptionsBuilder, VerifiedPath,
};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::NameConstraints;

const KAFKA_SETTINGS: [&str; 2] = ["ssl.truststore.certificates", "ssl.truststore.location"];
const LIBRDKAFKA_SETTINGS: [&str; 2] = ["ssl.ca.pem", "ssl.ca.location"];

/// The certificates that one side of a connection trusts.
#[derive(Debug)]
pub(crate) struct Truststore {
    /// Every certificate of the store. A peer that presents one of them is trusted.
    pinned: Vec<CertificateDer<'static>>,
    /// The CA certificates only: webpki lets any anchor sign, whatever its extensions say.
    anchors: Vec<TrustAnchor<'static>>,
    revocation_lists: Vec<CertRevocationList<'static>>,
    /// The subjects of all certificates. A client selects its certificate by them.
    pub(super) subjects: Vec<DistinguishedName>,
}

/// The proof that a chain was verified.
#[derive(Clone, Copy)]
pub(super) struct Verified {
    pub(super) has_name_constraints: bool,
}

impl Truststore {
    /// Loads a listener's truststore. A listener never falls back to the CAs of the system.
    pub(crate) fn of_listener(properties: &Properties) -> Result<Self, String> {
        let source = Source::first(properties, &KAFKA_SETTINGS).ok_or(
            "ssl.client.auth needs a truststore; set ssl.truststore.location or ssl.truststore.certificates",
        )?;
        Self::new(&source.label(), read_certificates(source, properties)?, properties)
    }

    /// Loads a client's truststore, which defaults to the CAs of the system.
    pub(crate) fn of_client(properties: &Properties) -> Result<Self, String> {
        let source = Source::first(properties, &[KAFKA_SETTINGS, LIBRDKAFKA_SETTINGS].concat());
        match source {
            None | Some(Source { name: "ssl.ca.location", value: "probe" }) => {
                let label =
                    "ssl.truststore.location is not set, so the truststore of the system applies";
                Self::new(label, rustls_native_certs::load_native_certs().certs, properties)
            }
            Some(source) => {
                Self::new(&source.label(), read_certificates(source, properties)?, properties)
            }
        }
    }

    fn new(
        label: &str,
        pinned: Vec<CertificateDer<'static>>,
        properties: &Properties,
    ) -> Result<Self, String> {
        let (mut anchors, mut subjects) = (Vec::new(), Vec::new());
        for der in &pinned {
            let Ok(anchor) = webpki::anchor_from_trusted_cert(der) else { continue };
            subjects.push(DistinguishedName::in_sequence(&anchor.subject));
            if Certificate::from_der(der).is_ok_and(|certificate| is_authority(&certificate)) {
                anchors.push(anchor.to_owned());
            }
        }
        if subjects.is_empty() {
            return Err(format!(
                "{label}: the truststore has no certificate in it; add the certificate of the CA"
            ));
        }
        let revocation_lists = match Source::first(properties, &["ssl.crl.location"]) {
            Some(source) => source.parse(read_revocation_lists)?,
            None => Vec::new(),
        };
        Ok(Self { pinned, anchors, revocation_lists, subjects })
    }

    /// Verifies a peer's chain. As in Java, a pinned certificate is trusted even after it expires.
    pub(super) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<Verified, Error> {
        let leaf = Leaf::new(end_entity);
        let parsed = EndEntityCert::try_from(&leaf.der)?;
        if self.pinned.iter().any(|pinned| pinned == end_entity) {
            for list in &self.revocation_lists {
                if list.issuer() == parsed.issuer() && list.find_serial(parsed.serial())?.is_some()
                {
                    return Err(Error::CertRevoked);
                }
            }
            return Ok(Verified { has_name_constraints: false });
        }
        let algorithms: Vec<_> = supported.all.iter().map(|&inner| leaf.algorithm(inner)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            algorithms.iter().map(|algorithm| algorithm as _).collect();
        let lists: Vec<_> = self.revocation_lists.iter().collect();
        let revocation = RevocationOptionsBuilder::new(&lists).ok().map(|options| {
            let options = options.with_depth(RevocationCheckDepth::EndEntity);
            options.with_expiration_policy(ExpirationPolicy::Enforce).build()
        });
        let path = parsed.verify_for_usage(
            &algorithms,
            &self.anchors,
            intermediates,
            UnixTime::since_unix_epoch(now()),
            usage,
            revocation,
            Some(&check_intermediates),
        )?;
        Ok(Verified { has_name_constraints: has_name_constraints(&path) })
    }
}

/// Java checks the key usage of intermediates, which webpki ignores.
fn check_intermediates(path: &VerifiedPath<'_>) -> Result<(), Error> {
    let may_sign = path.intermediate_certificates().all(|issuer| {
        Certificate::from_der(&issuer.der()).is_ok_and(|issuer| is_authority(&issuer))
    });
    if may_sign { Ok(()) } else { Err(Error::EndEntityUsedAsCa) }
}

fn has_name_constraints(path: &VerifiedPath<'_>) -> bool {
    let is_unconstrained = |issuer: Certificate| {
        matches!(issuer.tbs_certificate().get_extension::<NameConstraints>(), Ok(None))
    };
    let mut issuers = path.intermediate_certificates();
    path.anchor().name_constraints.is_some()
        || !issuers.all(|issuer| Certificate::from_der(&issuer.der()).is_ok_and(is_unconstrained))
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

fn read_revocation_lists(bytes: &[u8]) -> Result<Vec<CertRevocationList<'static>>, String> {
    let blocks = pem::blocks(bytes)?;
    let lists = blocks.iter().filter(|block| block.label == "X509CRL").map(pem::Block::der);
    let mut lists = lists.collect::<Result<Vec<_>, _>>()?;
    if lists.is_empty() {
        lists.push(bytes.to_vec());
    }
    let lists = lists.iter().map(|der| OwnedCertRevocationList::from_der(der).map(Into::into));
    lists.collect::<Result<_, _>>().map_err(|_| {
        "the file is not a version 2 CRL; set crlnumber in the configuration of the CA, and run: \
         openssl ca -gencrl -out NEW.crl"
            .to_owned()
    })
}
