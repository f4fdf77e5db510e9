//! A parsed X.509 certificate (RFC 5280, section 4.1).

use super::der::{self, BIT_STRING, BOOLEAN, Extensions, INTEGER, SEQUENCE, Values, extension_id};
use super::distinguished_name::DistinguishedName;
use super::rejection::Rejection;
use super::signature::{PublicKey, Signed};
use super::time::{date, now};

pub(super) const KEY_USAGE: [u8; 3] = extension_id(15);
pub(super) const SUBJECT_ALT_NAME: [u8; 3] = extension_id(17);
pub(super) const BASIC_CONSTRAINTS: [u8; 3] = extension_id(19);
pub(super) const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_CERT_SIGN: u8 = 0x04;
/// The DER tag of an email address in an X.509 GeneralName, as in subjectAltName. The next four
/// constants are the tags of the other supported name forms.
pub(super) const EMAIL: u8 = 0x81;
pub(super) const DNS: u8 = 0x82;
pub(super) const DIRECTORY: u8 = 0xa4;
pub(super) const URI: u8 = 0x86;
pub(super) const IP_ADDRESS: u8 = 0x87;

/// A certificate whose structure is well-formed. Nothing about it has been verified.
#[derive(Debug)]
pub(crate) struct Certificate {
    pub(super) signed: Signed,
    is_version_3: bool,
    pub(crate) serial: Vec<u8>,
    pub(crate) issuer: DistinguishedName,
    pub(crate) subject: DistinguishedName,
    not_before: u64,
    pub(crate) not_after: u64,
    pub(super) key: PublicKey,
    pub(super) extensions: Extensions,
}

impl Certificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let signed = Signed::parse(der)?;
        let mut fields = Values::of_sequence(&signed.body)?;
        let version = fields.take(0xa0).map_or(Some(&[0][..]), |one| der::only(one, INTEGER))?;
        let serial = fields.take(INTEGER)?.to_vec();
        fields.take(SEQUENCE).filter(|algorithm| *algorithm == signed.algorithm)?;
        let issuer = DistinguishedName::parse(fields.take(SEQUENCE)?)?;
        let mut validity = Values(fields.take(SEQUENCE)?);
        let (not_before, not_after) = (validity.time()?, validity.time()?);
        let subject = DistinguishedName::parse(fields.take(SEQUENCE)?)?;
        let key = PublicKey::parse(fields.any()?.encoded)?;
        let _unique_ids = (fields.take(0x81), fields.take(0x82));
        let is_version_3 = version == [2];
        let extensions = match fields.take(0xa3) {
            Some(der) => Extensions::parse(der).filter(|_| is_version_3)?,
            None => Extensions::default(),
        };
        fields.end()?;
        Some(Self {
            signed,
            is_version_3,
            serial,
            issuer,
            subject,
            not_before,
            not_after,
            key,
            extensions,
        })
    }

    /// Whether the certificate is for this key, given as an encoded `SubjectPublicKeyInfo`.
    pub(crate) fn has_key(&self, der: &[u8]) -> bool {
        PublicKey::parse(der).is_some_and(|key| key == self.key)
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Whether an extension of bit flags is absent, or has this bit in its first byte.
    pub(super) fn permits(&self, extension: &[u8], bit: u8) -> bool {
        let has_bit =
            |der| matches!(der::only(der, BIT_STRING), Some([_, bits, ..]) if bits & bit != 0);
        self.extensions.get(extension).is_none_or(has_bit)
    }

    /// If the certificate has the CA flag, the number of intermediates that may follow it.
    pub(super) fn path_length(&self) -> Option<usize> {
        let mut fields = Values::of_sequence(self.extensions.get(&BASIC_CONSTRAINTS)?)?;
        fields.take(BOOLEAN).filter(|is_ca| *is_ca != [0])?;
        fields.take(INTEGER).map_or(Some(usize::MAX), der::count).filter(|_| fields.is_empty())
    }

    /// Whether the certificate may sign other certificates as an intermediate.
    pub(super) fn is_ca(&self) -> bool {
        self.path_length().is_some() && self.permits(&KEY_USAGE, KEY_CERT_SIGN)
    }

    /// Whether the certificate may sign other certificates if a truststore has it.
    ///
    /// Version 1 has no CA flag. Java accepts every trusted version 1 certificate as a CA. Weir
    /// accepts only self-issued ones, because the others almost always belong to brokers or
    /// clients.
    pub(super) fn may_be_anchor(&self) -> bool {
        if self.is_version_3 { self.is_ca() } else { self.is_self_issued() }
    }

    /// The tag and the content of each name in subjectAltName.
    pub(super) fn alt_names(&self) -> Result<Vec<(u8, &[u8])>, Rejection> {
        let Some(der) = self.extensions.get(&SUBJECT_ALT_NAME) else { return Ok(Vec::new()) };
        let names = Values::of_sequence(der).and_then(|names| names.all(Values::any));
        Ok(names.ok_or(Rejection::Malformed)?.iter().map(|one| (one.tag, one.content)).collect())
    }

    pub(super) fn check_validity(&self) -> Result<(), Rejection> {
        match now() {
            now if now > self.not_after => Err(Rejection::Expired(self.not_after)),
            now if now < self.not_before => Err(Rejection::NotValidYet(self.not_before)),
            _ => Ok(()),
        }
    }

    /// Describes the problem and its remedy if the current time is outside the validity period.
    pub(crate) fn validity_problem(&self) -> Option<String> {
        Some(match self.check_validity().err()? {
            Rejection::Expired(at) => format!("the certificate expired at {}; renew it", date(at)),
            _ => format!(
                "the certificate is not valid before {}; check the system clock",
                date(self.not_before)
            ),
        })
    }
}
