//! Facts about a single certificate.

use runtime::clock;
use std::time::Duration;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, KeyUsages};
use x509_cert::{Certificate, Version};

/// Returns the time since the Unix epoch.
pub(super) fn now() -> Duration {
    Duration::from_millis(clock::unix_ms().try_into().unwrap_or_default())
}

pub(super) fn is_self_issued(certificate: &Certificate) -> bool {
    certificate.tbs_certificate().subject() == certificate.tbs_certificate().issuer()
}

pub(super) fn has_ca_flag(certificate: &Certificate) -> bool {
    let constraints = certificate.tbs_certificate().get_extension::<BasicConstraints>();
    matches!(constraints, Ok(Some((_, BasicConstraints { ca: true, .. }))))
}

/// Whether the key usage extension is absent or includes this usage.
pub(super) fn permits(certificate: &Certificate, usage: KeyUsages) -> bool {
    let extension = certificate.tbs_certificate().get_extension::<KeyUsage>();
    extension.is_ok_and(|extension| extension.is_none_or(|(_, usages)| usages.0.contains(usage)))
}

/// Whether the certificate may sign other certificates.
///
/// Version 1 has no CA flag. Java accepts every trusted version 1 certificate as a CA. Weir accepts
/// only self-issued ones, because the others are almost always certificates of brokers or clients.
pub(super) fn is_authority(certificate: &Certificate) -> bool {
    match certificate.tbs_certificate().version() {
        Version::V3 => has_ca_flag(certificate) && permits(certificate, KeyUsages::KeyCertSign),
        _ => is_self_issued(certificate),
    }
}

/// Describes the problem and its remedy if the current time is outside the validity period.
pub(crate) fn validity_problem(certificate: &Certificate) -> Option<String> {
    let validity = certificate.tbs_certificate().validity();
    if now() > validity.not_after.to_unix_duration() {
        Some(format!("the certificate expired at {}; renew it", validity.not_after))
    } else if now() < validity.not_before.to_unix_duration() {
        Some(format!(
            "the certificate is not valid before {}; check the system clock",
            validity.not_before
        ))
    } else {
        None
    }
}
