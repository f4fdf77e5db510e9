//! Host name verification, with Java's fallback to the common name (CN).

use super::certificate::{Certificate, DNS, IP_ADDRESS};
use super::distinguished_name::COMMON_NAME;
use super::name_constraints::is_dns_name;
use super::rejection::{REISSUE, Rejection, rejected};
use super::truststore::Verified;
use super::wildcard::matches_host;
use rustls::pki_types::ServerName;
use std::net::IpAddr;

/// Checks that a verified certificate names the host. `is_public` means that a CA of the system has
/// issued it.
pub(super) fn verify(
    verified: &Verified,
    host: &ServerName<'_>,
    is_public: bool,
) -> Result<(), rustls::Error> {
    let alt_names = verified.leaf.alt_names()?;
    let of_form = |tag| alt_names.iter().filter(move |one| one.0 == tag).map(|one| one.1);
    let dns_names: Vec<_> = of_form(DNS).map(String::from_utf8_lossy).collect();
    let addresses: Vec<_> = of_form(IP_ADDRESS).filter_map(address_of).collect();
    // Under name constraints, use only a CN that has DNS syntax; any other CN would evade them.
    let common_name = verified.leaf.subject.texts(COMMON_NAME).last().filter(|name| {
        dns_names.is_empty() && (!verified.has_name_constraints || is_dns_name(name))
    });
    let text = host.to_str();
    let (kind, is_named) = match host {
        ServerName::IpAddress(address) => ("IP", addresses.contains(&(*address).into())),
        _ => {
            let spans_a_top_level_domain =
                |name: &str| name.rsplit('.').nth(1).is_some_and(|label| label.contains('*'));
            let names = dns_names.iter().map(|name| &**name);
            let names = names.filter(|name| !(is_public && spans_a_top_level_domain(name)));
            ("DNS", names.chain(common_name.as_deref()).any(|name| matches_host(name, &text)))
        }
    };
    if is_named {
        return Ok(());
    }
    let names = dns_names.iter().map(|name| format!("DNS:{name}"));
    let names = names.chain(addresses.iter().map(|address| format!("IP:{address}")));
    // The new certificate must keep its names, and a shell must not interpret them.
    let is_plain =
        |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || ".:-_*".contains(c));
    let kept: String =
        names.clone().filter(is_plain).map(|name| format!(",{name}").replace('*', "\\*")).collect();
    let names: Vec<_> = names.chain(common_name.map(|name| format!("CN={name}"))).collect();
    Err(rejected(format!(
        "the certificate is not valid for host {text}, only for [{}]; connect by one of those \
         names, or reissue it: {REISSUE} copy -extfile <(echo subjectAltName={kind}:{text}{kept})",
        names.join(", ").escape_debug()
    )))
}

/// Checks that a certificate names the host, for a peer that trusts it.
pub(crate) fn verify_trusted(der: &[u8], host: &ServerName<'_>) -> Result<(), rustls::Error> {
    let leaf = Certificate::parse(der).ok_or(Rejection::Malformed)?;
    verify(&Verified { leaf, has_name_constraints: false, path: Vec::new() }, host, false)
}

fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let version_4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    version_4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
