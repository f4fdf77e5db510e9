//! Selects the algorithm that verifies a signature of a certificate, a CRL or a handshake.

use super::der::{self, BIT_STRING, SEQUENCE, Values};
use super::rejection::Rejection;
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{SignatureVerificationAlgorithm, alg_id};

/// The algorithm identifier of an RSA key that is restricted to PSS, without its parameters.
const RSA_PSS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
/// The TLS signature schemes of RSA keys that are restricted to PSS, each paired with the scheme of
/// an ordinary RSA key that produces the same kind of signature.
pub(super) const PSS_KEY_SCHEMES: [(SignatureScheme, SignatureScheme); 3] = [
    (SignatureScheme::Unknown(0x0809), SignatureScheme::RSA_PSS_SHA256),
    (SignatureScheme::Unknown(0x080a), SignatureScheme::RSA_PSS_SHA384),
    (SignatureScheme::Unknown(0x080b), SignatureScheme::RSA_PSS_SHA512),
];
/// TLS 1.3 forbids these schemes in a handshake signature (RFC 8446, section 4.4.3).
const PKCS1_SCHEMES: [SignatureScheme; 3] = [
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
];

/// Compares algorithm identifiers without their NULL parameters, which encoders add or omit. The
/// depth of `known` bounds the recursion.
fn is_same_algorithm(mut known: Values<'_>, mut other: Values<'_>) -> bool {
    const NULL: u8 = 0x05;
    const CONSTRUCTED: u8 = 0x20;
    loop {
        let _nulls = (known.take(NULL), other.take(NULL));
        if known.is_empty() {
            return other.is_empty();
        }
        let (Some(a), Some(b)) = (known.any(), other.any()) else { return false };
        let is_nested = a.tag == b.tag && a.tag & CONSTRUCTED != 0;
        if a.encoded != b.encoded
            && !(is_nested && is_same_algorithm(Values(a.content), Values(b.content)))
        {
            return false;
        }
    }
}

/// The outer structure of a certificate or a CRL: the signed body, the signature algorithm and the
/// signature.
#[derive(Debug)]
pub(super) struct Signed {
    /// The bytes that the issuer signed.
    pub(super) body: Vec<u8>,
    pub(super) algorithm: Vec<u8>,
    signature: Vec<u8>,
}

impl Signed {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let mut fields = Values::of_sequence(der)?;
        let (body, algorithm) = (fields.any()?.encoded.to_vec(), fields.take(SEQUENCE)?.to_vec());
        let signature = der::only(fields.0, BIT_STRING)?.strip_prefix(&[0])?.to_vec();
        Some(Self { body, algorithm, signature })
    }

    /// The algorithms that verify this kind of signature, one for each type of key.
    pub(super) fn algorithms(
        &self,
        supported: &WebPkiSupportedAlgorithms,
    ) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        supported.all.iter().copied().filter(|one| {
            is_same_algorithm(Values(&one.signature_alg_id()), Values(&self.algorithm))
        })
    }

    pub(super) fn verify(
        &self,
        key: &PublicKey,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Rejection> {
        self.algorithms(supported).next().ok_or(Rejection::UnsupportedSignature)?;
        key.verify(self.algorithms(supported), &self.body, &self.signature)
    }
}

/// The public key of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PublicKey {
    algorithm: Vec<u8>,
    bits: Vec<u8>,
}

impl PublicKey {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let mut fields = Values::of_sequence(der)?;
        let algorithm = fields.take(SEQUENCE)?.to_vec();
        Some(Self {
            algorithm,
            bits: der::only(fields.0, BIT_STRING)?.strip_prefix(&[0])?.to_vec(),
        })
    }

    fn is_for_pss(&self) -> bool {
        self.algorithm.starts_with(RSA_PSS)
    }

    fn fits(&self, algorithm: &dyn SignatureVerificationAlgorithm) -> bool {
        if self.is_for_pss() {
            // An RSA-PSS key that specifies PSS parameters may sign only with those parameters.
            let is_rsa = algorithm.public_key_alg_id() == alg_id::RSA_ENCRYPTION;
            return is_rsa && algorithm.signature_alg_id().starts_with(&self.algorithm);
        }
        *algorithm.public_key_alg_id() == *self.algorithm
    }

    fn verify(
        &self,
        mut algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Rejection> {
        let algorithm = algorithms.find(|one| self.fits(*one)).ok_or(Rejection::BadSignature)?;
        algorithm.verify_signature(&self.bits, message, signature).or(Err(Rejection::BadSignature))
    }

    /// Verifies the peer's proof that it has the private key.
    pub(super) fn verify_handshake(
        &self,
        (scheme, signature): (SignatureScheme, &[u8]),
        message: &[u8],
        is_tls_13: bool,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Rejection> {
        let alike = PSS_KEY_SCHEMES.iter().find(|pair| pair.0 == scheme).map(|pair| pair.1);
        if alike.is_some() != self.is_for_pss() || is_tls_13 && PKCS1_SCHEMES.contains(&scheme) {
            return Err(Rejection::BadSignature);
        }
        let mapped = supported.mapping.iter().find(|one| one.0 == alike.unwrap_or(scheme));
        let algorithms = mapped.map(|one| one.1).unwrap_or_default().iter().copied();
        // In TLS 1.3 an ECDSA scheme also fixes the curve, whose algorithm is listed first.
        self.verify(algorithms.take(if is_tls_13 { 1 } else { usize::MAX }), message, signature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_parameters_do_not_distinguish_algorithms() {
        let is_same = |known: &[u8], other: &[u8]| is_same_algorithm(Values(known), Values(other));
        let with_null = [&alg_id::ECDSA_SHA256[..], &[5, 0]].concat();
        assert!(
            is_same(&alg_id::ECDSA_SHA256, &with_null)
                && !is_same(&alg_id::ECDSA_SHA384, &with_null)
        );
        let hash = b"\x30\x0b\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01";
        let mask = b"\xa1\x1a\x30\x18\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";
        let pss = |salt| {
            [RSA_PSS, b"\x30\x30\xa0\x0d", hash, mask, hash, &[0xa2, 3, 2, 1, salt]].concat()
        };
        assert!(
            is_same(&alg_id::RSA_PSS_SHA256, &pss(32))
                && !is_same(&alg_id::RSA_PSS_SHA256, &pss(20))
        );
    }
}
