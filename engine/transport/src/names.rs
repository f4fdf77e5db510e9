//! The subject of a certificate as a distinguished name, formatted as Java formats it.

pub use crate::mapping_rules::NameRules;
use rustls::pki_types::CertificateDer;
use std::fmt::Write as _;
use x509_cert::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::asn1::{Ia5StringRef, PrintableStringRef, TeletexStringRef, Utf8StringRef};
use x509_cert::der::{Decode as _, Encode as _};

/// The attributes that have a name in RFC 2253; others are written by number.
const NAMED: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The owner's name as RFC 2253 has it: the last attribute first.
///
/// # Errors
/// It cannot be read.
pub fn owner_of(certificate: &CertificateDer<'_>) -> Result<String, String> {
    let read = Certificate::from_der(certificate);
    let read = read.map_err(|error| format!("the peer's certificate cannot be read: {error}"))?;
    let mut parts = Vec::new();
    for together in read.tbs_certificate().subject().iter_rdn() {
        let each: Vec<String> = together.iter().map(attribute).collect();
        parts.push(each.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

fn attribute(one: &AttributeTypeAndValue) -> String {
    let number = one.oid.to_string();
    let named = NAMED.iter().find(|(known, _)| *known == number);
    let value = &one.value;
    let text = Utf8StringRef::try_from(value).map(|text| text.as_str().to_owned());
    let text = text.or_else(|_| PrintableStringRef::try_from(value).map(|text| text.to_string()));
    let text = text.or_else(|_| Ia5StringRef::try_from(value).map(|text| text.to_string()));
    let text = text.or_else(|_| TeletexStringRef::try_from(value).map(|text| text.to_string()));
    match (named, text) {
        (Some((_, name)), Ok(text)) => format!("{name}={}", escaped(&text)),
        _ => {
            let mut written = format!("{number}=#");
            for byte in value.to_der().unwrap_or_default() {
                let _ = write!(written, "{byte:02x}");
            }
            written
        }
    }
}

fn escaped(text: &str) -> String {
    let last = text.chars().count().saturating_sub(1);
    let mut written = String::new();
    for (at, letter) in text.chars().enumerate() {
        let at_end = letter == ' ' && (at == 0 || at == last);
        if at_end || ",=+<>#;\"\\".contains(letter) {
            written.push('\\');
        }
        written.push(letter);
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair};

    #[test]
    fn an_owner_is_called_as_by_java() {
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
