//! The problems for which peers will reject a broker's own certificate chain.

use super::certificate::{is_authority, is_self_issued, validity_problem};
use super::leaf::Leaf;
use super::rejection::{issuer_is_no_ca, reason, unsupported_signature, wrong_key_usage};
use rustls::crypto::aws_lc_rs::default_provider;
use webpki::EndEntityCert;
use x509_cert::Certificate;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::der::{Any, Decode as _};
use x509_cert::ext::pkix::ExtendedKeyUsage;

/// Returns the problems of one certificate of a chain, each with its remedy.
pub(crate) fn problems(der: &[u8], is_leaf: bool) -> Vec<String> {
    let Ok(certificate) = Certificate::from_der(der) else { return Vec::new() };
    let mut problems = Vec::from_iter(validity_problem(&certificate));
    if is_leaf && let Err(error) = EndEntityCert::try_from(&Leaf::new(der).der) {
        problems.push(reason(&error));
    }
    // Peers find a self-signed certificate in their truststore and check nothing else.
    if is_self_issued(&certificate) {
        return problems;
    }
    let supported = default_provider().signature_verification_algorithms.all;
    if let Ok(used) = Any::encode_from(certificate.signature_algorithm())
        && !supported.iter().any(|known| known.signature_alg_id().as_ref() == used.value())
    {
        problems.push(unsupported_signature());
    }
    if !is_leaf && !is_authority(&certificate) {
        problems.push(issuer_is_no_ca());
    }
    if let Ok(Some((_, usages))) = certificate.tbs_certificate().get_extension::<ExtendedKeyUsage>()
        && !usages.0.contains(&ID_KP_SERVER_AUTH)
    {
        problems.push(wrong_key_usage());
    }
    problems
}
