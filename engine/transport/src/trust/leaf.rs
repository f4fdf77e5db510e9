//! An adapter that lets webpki verify two kinds of leaf certificate that Java accepts.
//!
//! webpki rejects a leaf of version 1 and a leaf with `CA:TRUE` for their form alone. The adapter
//! gives it an equivalent certificate: the first gains a version field, the second loses its basic
//! constraints, and every other byte stays. When webpki checks the issuer's signature of that
//! certificate, the adapter supplies the bytes that the issuer signed.
//!
//! Invariant: the equivalent certificate grants nothing that the original does not. In particular
//! it is never a CA, so a peer gains nothing by also sending it as an intermediate.

use super::certificate::{has_ca_flag, permits};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::{AnyRef, Decode as _, Encode as _, Tagged as _};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsages};
use x509_cert::{Certificate, Version};

const VERSION_3_FIELD: [u8; 5] = [0xa0, 3, 2, 1, 2];
/// Serial number, algorithm, issuer, validity, subject and public key; there are no extensions.
const VERSION_1_FIELDS: usize = 6;

/// A peer's own certificate in a form that webpki parses.
pub(super) struct Leaf<'c> {
    pub(super) der: CertificateDer<'c>,
    bodies: Option<Bodies>,
}

/// The signed part (`TBSCertificate`) of a certificate before and after adaptation.
#[derive(Debug)]
struct Bodies {
    original: Vec<u8>,
    adapted: Vec<u8>,
}

impl<'c> Leaf<'c> {
    pub(super) fn new(der: &'c [u8]) -> Self {
        Self::adapt(der).unwrap_or(Self { der: der.into(), bodies: None })
    }

    fn adapt(der: &[u8]) -> Option<Self> {
        let [body, algorithm, signature] = Vec::<AnyRef<'_>>::from_der(der).ok()?[..] else {
            return None;
        };
        let original = body.to_der().ok()?;
        let adapted = adapted_body(&Certificate::from_der(der).ok()?, &original)?;
        let der = vec![AnyRef::from_der(&adapted).ok()?, algorithm, signature].to_der().ok()?;
        Some(Self { der: der.into(), bodies: Some(Bodies { original, adapted }) })
    }

    /// Wraps a signature algorithm for the verification of this leaf's chain.
    pub(super) fn algorithm(
        &self,
        inner: &'static dyn SignatureVerificationAlgorithm,
    ) -> Algorithm<'_> {
        Algorithm { inner, bodies: self.bodies.as_ref() }
    }
}

fn adapted_body(certificate: &Certificate, body: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Vec::<AnyRef<'_>>::from_der(body).ok()?;
    if certificate.tbs_certificate().version() == Version::V1 && fields.len() == VERSION_1_FIELDS {
        fields.insert(0, AnyRef::from_der(&VERSION_3_FIELD).ok()?);
        return fields.to_der().ok();
    }
    if !has_ca_flag(certificate) || !permits(certificate, KeyUsages::DigitalSignature) {
        return None;
    }
    let field = fields.pop()?;
    let mut extensions = Vec::<AnyRef<'_>>::from_der(field.value()).ok()?;
    extensions.retain(|extension| {
        !extension
            .decode_as::<Extension>()
            .is_ok_and(|parsed| parsed.extn_id == BasicConstraints::OID)
    });
    let encoded = extensions.to_der().ok()?;
    if !extensions.is_empty() {
        fields.push(AnyRef::new(field.tag(), &encoded).ok()?);
    }
    fields.to_der().ok()
}

/// A signature algorithm that verifies the original body in place of the adapted one.
#[derive(Debug)]
pub(super) struct Algorithm<'l> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    bodies: Option<&'l Bodies>,
}

impl SignatureVerificationAlgorithm for Algorithm<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let signed = match self.bodies {
            Some(bodies) if bodies.adapted == message => &bodies.original,
            _ => message,
        };
        self.inner.verify_signature(public_key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
