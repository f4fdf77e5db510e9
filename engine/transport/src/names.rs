//! The subject of a certificate as a distinguished name, formatted as Java formats it.

pub use crate::mapping_rules::NameRules;
use crate::trust::certificate::Certificate;
use crate::trust::distinguished_name::{Attribute, COMMON_NAME, DistinguishedName};
use rustls::pki_types::CertificateDer;

/// The attributes that have a keyword in RFC 2253. Others appear with their object identifier.
const KEYWORDS: [(&[u8], &str); 9] = [
    (COMMON_NAME, "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (b"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x19", "DC"),
    (b"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x01", "UID"),
];

/// The subject in the form of RFC 2253, with the most specific attribute first.
///
/// # Errors
/// The certificate is malformed.
pub fn owner_of(certificate: &CertificateDer<'_>) -> Result<String, String> {
    let subject = Certificate::parse(certificate).and_then(|parsed| parsed.subject.formatted());
    Ok(subject.ok_or("the peer's certificate is malformed")?)
}

impl DistinguishedName {
    /// The name in the form of RFC 2253, or `None` if it is malformed.
    pub(crate) fn formatted(&self) -> Option<String> {
        let part = |all: &Vec<Attribute>| {
            Some(all.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"))
        };
        Some(self.parts.iter().rev().map(part).collect::<Option<Vec<_>>>()?.join(","))
    }
}

fn attribute(one: &Attribute) -> Option<String> {
    let hex = || String::from_iter(one.encoded.iter().map(|byte| format!("{byte:02x}")));
    Some(match (KEYWORDS.iter().find(|(id, _)| *id == one.id), one.utf8()) {
        (Some((_, keyword)), Some(text)) => format!("{keyword}={}", escaped(text)),
        _ => format!("{}=#{}", dotted(&one.id)?, hex()),
    })
}

/// An object identifier in dotted form. A padded encoding is rejected, because it would give a
/// second spelling to an attribute that name constraints compare by its bytes.
fn dotted(id: &[u8]) -> Option<String> {
    let arc = |bytes: &[u8]| {
        (bytes[0] != 0x80 && bytes.last()? & 0x80 == 0).then_some(())?;
        let append = |arc: u128, byte: &u8| Some(arc.checked_mul(128)? | u128::from(byte & 0x7f));
        bytes.iter().try_fold(0, append)
    };
    let mut arcs = id.split_inclusive(|byte| byte & 0x80 == 0).map(arc);
    let first = arcs.next()??;
    let root = (first / 40).min(2);
    arcs.try_fold(format!("{root}.{}", first - 40 * root), |text, arc| {
        Some(format!("{text}.{}", arc?))
    })
}

fn escaped(text: &str) -> String {
    let blank = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blank).len()..text.trim_end_matches(blank).len();
    let mut written = String::new();
    for (at, letter) in text.char_indices() {
        match letter {
            '\0' => written.push_str("\\00"),
            _ if !inner.contains(&at) || ",=+<>#;\"\\".contains(letter) => {
                written.extend(['\\', letter]);
            }
            _ => written.push(letter),
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair};

    #[test]
    fn certificate_subject_is_formatted_as_the_same_distinguished_name_as_in_java() {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CountryName, "DE");
        params.distinguished_name.push(DnType::OrganizationName, "Ä, B & Co");
        params
            .distinguished_name
            .push(DnType::CommonName, DnValue::PrintableString("alice".try_into().unwrap()));
        let mail = DnType::from_oid(&[1, 2, 840, 113549, 1, 9, 1]);
        params.distinguished_name.push(mail, DnValue::Ia5String("a@b".try_into().unwrap()));
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let name = owner_of(certificate.der()).unwrap();
        assert_eq!(name, "1.2.840.113549.1.9.1=#1603614062,CN=alice,O=Ä\\, B & Co,C=DE");
        assert!(owner_of(&CertificateDer::from(vec![1, 2])).is_err());
    }
}
