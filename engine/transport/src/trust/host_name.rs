//! Host name verification, with Java's fallback to the common name (CN).

use super::leaf::Leaf;
use super::rejection::{REISSUE, explain, rejected};
use super::truststore::Verified;
use rustls::pki_types::ServerName;
use webpki::EndEntityCert;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// Checks that a verified certificate names the host.
pub(super) fn verify(
    der: &[u8],
    verified: Verified,
    host: &ServerName<'_>,
) -> Result<(), rustls::Error> {
    let leaf = Leaf::new(der);
    let parsed = EndEntityCert::try_from(&leaf.der).map_err(explain)?;
    let mut names = match parsed.verify_is_valid_for_subject_name(host) {
        Err(webpki::Error::CertNotValidForName(context)) => context.presented,
        other => return other.map_err(explain),
    };
    // webpki applies a CA's name constraints to subjectAltName only, so a CN would evade them.
    if let ServerName::DnsName(host) = host
        && !verified.has_name_constraints
        && let Some(name) = fallback_name(der)
    {
        if matches_host(&name, host.as_ref()) {
            return Ok(());
        }
        names.push(format!("CN={name}"));
    }
    let names = names.join(", ").replace('"', "");
    let kind = if matches!(host, ServerName::DnsName(_)) { "DNS" } else { "IP" };
    let (host, names) = (host.to_str(), names.escape_debug());
    Err(rejected(format!(
        "the certificate is not valid for host {host}, only for [{names}]; connect by one of those names, or \
         reissue it: {REISSUE} copy -extfile <(echo subjectAltName={kind}:{host})"
    )))
}

/// Returns the most specific CN, unless subjectAltName has a DNS name.
fn fallback_name(der: &[u8]) -> Option<String> {
    let certificate = Certificate::from_der(der).ok()?;
    let fields = certificate.tbs_certificate();
    if let Some((_, names)) = fields.get_extension::<SubjectAltName>().ok()?
        && names.0.iter().any(|name| matches!(name, GeneralName::DnsName(_)))
    {
        return None;
    }
    let name = fields.subject().iter().filter(|attribute| attribute.oid == COMMON_NAME).last()?;
    String::from_utf8(name.value.value().to_vec()).ok()
}

/// A wildcard stands for exactly one label, the first.
fn matches_host(name: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, host_domain))) => domain.eq_ignore_ascii_case(host_domain),
        _ => name.eq_ignore_ascii_case(host),
    }
}
