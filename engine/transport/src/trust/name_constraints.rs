//! Applies a CA's name constraints (RFC 5280, section 4.2.1.10) to a certificate below it.

use super::certificate::{Certificate, DIRECTORY, DNS, EMAIL, IP_ADDRESS, URI};
use super::der::{self, OID, SEQUENCE, Values, extension_id};
use super::distinguished_name::{COMMON_NAME, DistinguishedName, EMAIL_ADDRESS};
use super::rejection::Rejection;
use super::wildcard::labels_below;
use std::net::IpAddr;

pub(super) const NAME_CONSTRAINTS: [u8; 3] = extension_id(30);
/// The maximum number of comparisons between a certificate's names and a CA's name constraints. It
/// bounds the work that the holder of a constrained CA's key can cause with one handshake.
const COMPARISONS_MAX: usize = 100_000;
const OTHER_NAME: u8 = 0xa0;
/// The type of the `otherName` that holds a user principal name (UPN) of Active Directory.
const UPN_ID: &[u8] = b"\x2b\x06\x01\x04\x01\x82\x37\x14\x02\x03";
/// Stands in for the tag of a UPN, which is a name form of its own.
const UPN: u8 = 0;

fn upn_of(other_name: &[u8]) -> Option<&str> {
    let mut fields = Values(other_name);
    fields.take(OID).filter(|id| *id == UPN_ID)?;
    str::from_utf8(Values(fields.take(0xa0)?).any()?.content).ok()
}

/// An X.509 GeneralName: a name that a certificate claims, or the base name of a subtree that a
/// CA's name constraints permit or exclude. Texts are in lower case.
enum Name {
    Text(u8, String),
    Directory(DistinguishedName),
    Bytes(u8, Vec<u8>),
}

impl Name {
    fn parse((tag, content): (u8, &[u8])) -> Option<Self> {
        if let Some(name) = upn_of(content).filter(|_| tag == OTHER_NAME) {
            return Some(Self::Text(UPN, name.to_ascii_lowercase()));
        }
        Some(match tag {
            DNS | EMAIL | URI => {
                Self::Text(tag, str::from_utf8(content).ok()?.to_ascii_lowercase())
            }
            DIRECTORY => Self::Directory(DistinguishedName::parse(der::only(content, SEQUENCE)?)?),
            _ => Self::Bytes(tag, content.to_vec()),
        })
    }

    fn tag(&self) -> u8 {
        match self {
            Self::Text(tag, _) | Self::Bytes(tag, _) => *tag,
            Self::Directory(_) => DIRECTORY,
        }
    }

    /// Whether this name lies within `subtree`, a name constraint of the same form (DNS, email,
    /// URI, IP address or directory name). `None` means that the comparison is not defined for
    /// these names.
    fn is_within(&self, subtree: &Self) -> Option<bool> {
        Some(match (self, subtree) {
            (Self::Directory(name), Self::Directory(base)) => name.is_within(base),
            (Self::Text(DNS, name), Self::Text(_, base)) => {
                let name = name.strip_suffix('.').unwrap_or(name);
                let is_below = name.strip_suffix(base).is_some_and(|rest| rest.ends_with('.'));
                base.is_empty() || is_below || is_host_within(name, base)
            }
            (Self::Text(EMAIL, name), Self::Text(_, base)) => {
                name == base || is_host_within(name.rsplit('@').next()?, base)
            }
            (Self::Text(UPN, name), Self::Text(_, base)) => {
                let domain = base.trim_start_matches('@');
                base.is_empty() || name == base || is_host_within(name.rsplit('@').next()?, domain)
            }
            (Self::Text(URI, name), Self::Text(_, base)) => is_host_within(host_of(name)?, base),
            (Self::Bytes(IP_ADDRESS, address), Self::Bytes(_, range)) => {
                let (network, mask) = range.split_at(range.len() / 2);
                let mut bytes = address.iter().zip(network).zip(mask);
                range.len() == 2 * address.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0)
            }
            _ => return None,
        })
    }

    /// Whether this is a wildcard DNS name that matches some host within the name constraint
    /// `subtree`, as `*.example.com` does for `a.example.com`.
    fn covers(&self, subtree: &Self) -> bool {
        let (Self::Text(DNS, name), Self::Text(DNS, base)) = (self, subtree) else { return false };
        let domain = base.trim_start_matches('.');
        name.contains('*')
            && labels_below(name, domain).is_some_and(|count| count > 0 || domain == base)
    }
}

/// Whether `host` satisfies a name constraint with this base name. A base with a leading dot stands
/// for the hosts below it, and any other base for exactly one host.
fn is_host_within(host: &str, base: &str) -> bool {
    if base.starts_with('.') { host.ends_with(base) } else { host == base }
}

fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    authority.rsplit('@').next()?.split(':').next().filter(|host| !host.is_empty())
}

/// Whether a CN has the form in which DNS constraints apply to it.
pub(super) fn is_dns_name(text: &str) -> bool {
    text.split('.').all(|label| {
        label.starts_with(|first: char| first.is_ascii_alphanumeric())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

/// All names that a certificate claims. As in Java, the CN counts as a host unless subjectAltName
/// has a name of that form.
fn names_of(certificate: &Certificate) -> Result<Vec<Name>, Rejection> {
    let names: Option<Vec<_>> = certificate.alt_names()?.into_iter().map(Name::parse).collect();
    let (mut names, subject) = (names.ok_or(Rejection::Malformed)?, &certificate.subject);
    if names.is_empty() {
        let addresses = subject.texts(EMAIL_ADDRESS);
        names.extend(addresses.map(|address| Name::Text(EMAIL, address.to_ascii_lowercase())));
    }
    let host = subject.texts(COMMON_NAME).last().and_then(|name| match name.parse() {
        Ok(IpAddr::V4(address)) => Some(Name::Bytes(IP_ADDRESS, address.octets().into())),
        Ok(IpAddr::V6(address)) => Some(Name::Bytes(IP_ADDRESS, address.octets().into())),
        Err(_) => is_dns_name(&name).then(|| Name::Text(DNS, name.to_ascii_lowercase())),
    });
    names.extend(host.filter(|host| names.iter().all(|name| name.tag() != host.tag())));
    names.extend((!subject.parts.is_empty()).then(|| Name::Directory(subject.clone())));
    Ok(names)
}

/// Parses a CA's name constraints extension into its permitted and its excluded subtrees. As in
/// Java, a subtree with a nonzero `minimum` or with a `maximum` field is an error.
fn subtrees(der: &[u8]) -> Option<[Vec<Name>; 2]> {
    let mut fields = Values::of_sequence(der)?;
    let [permitted, excluded] = [0xa0, 0xa1].map(|tag| {
        Values(fields.take(tag).unwrap_or_default()).all(|values| {
            let mut fields = Values(values.take(SEQUENCE)?);
            let base = fields.any()?;
            fields.take(0x80).is_none_or(|minimum| minimum == [0]).then_some(())?;
            fields.end().and(Name::parse((base.tag, base.content)))
        })
    });
    fields.end().and(Some([permitted?, excluded?]))
}

/// Checks that each name of `certificate` is within the constraints of `ca`, if that has any.
pub(super) fn check(ca: &Certificate, certificate: &Certificate) -> Result<(), Rejection> {
    let Some(der) = ca.extensions.get(&NAME_CONSTRAINTS) else { return Ok(()) };
    let [permitted, excluded] = subtrees(der).ok_or(Rejection::Malformed)?;
    let names = names_of(certificate)?;
    if names.len() * (permitted.len() + excluded.len()) > COMPARISONS_MAX {
        return Err(Rejection::TooComplex);
    }
    let is_allowed = |name: &Name| {
        let has_its_form = |subtree: &&Name| subtree.tag() == name.tag();
        let mut permitted = permitted.iter().filter(has_its_form).peekable();
        let is_outside = |base: &Name| name.is_within(base) == Some(false) && !name.covers(base);
        excluded.iter().filter(has_its_form).all(is_outside)
            && (permitted.peek().is_none()
                || permitted.any(|base| name.is_within(base) == Some(true)))
    };
    if names.iter().all(is_allowed) { Ok(()) } else { Err(Rejection::NameConstraints) }
}
