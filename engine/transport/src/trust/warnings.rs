//! The problems for which peers will reject a broker's own certificate chain.

use super::certificate::Certificate;
use super::path::check_critical_extensions;
use super::rejection::Rejection;
use super::usage::Role;
use rustls::crypto::aws_lc_rs::default_provider;

/// Returns the problems of one certificate of a chain, each with its remedy.
pub(crate) fn problems(der: &[u8], is_leaf: bool) -> Vec<String> {
    let Some(certificate) = Certificate::parse(der) else { return Vec::new() };
    let mut rejections = Vec::new();
    // Peers find a self-signed certificate in their truststore and check nothing else.
    if !certificate.is_self_issued() {
        rejections.extend(check_critical_extensions(&certificate).err());
        let supported = default_provider().signature_verification_algorithms;
        if certificate.signed.algorithms(&supported).next().is_none() {
            rejections.push(Rejection::UnsupportedSignature);
        }
        rejections.extend(match is_leaf {
            true => Role::Server.check(&certificate).err(),
            false => (!certificate.is_ca()).then_some(Rejection::IssuerIsNoCa),
        });
    }
    let texts = rejections.iter().map(Rejection::to_string);
    certificate.validity_problem().into_iter().chain(texts).collect()
}
