//! Walks DER values without interpreting them.
//!
//! The typed decoders of `x509-cert` reject certificates that Java accepts, such as those with long
//! serial numbers or UUID object identifiers. Identifiers therefore stay in their encoded form.

use x509_cert::der::{AnyRef, Decode as _};
use x509_cert::time::Time;

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// One encoded value.
#[derive(Clone, Copy)]
pub(crate) struct Value<'d> {
    pub(crate) tag: u8,
    pub(crate) content: &'d [u8],
    /// The tag, the length and the content.
    pub(crate) encoded: &'d [u8],
}

/// Consecutive values that have not been read yet. A method returns `None` for malformed input.
#[derive(Clone, Copy)]
pub(crate) struct Values<'d>(pub(crate) &'d [u8]);

impl<'d> Values<'d> {
    /// A reader of the elements of a DER SEQUENCE. Returns `None` unless `der` is exactly one
    /// SEQUENCE.
    pub(crate) fn of_sequence(der: &'d [u8]) -> Option<Self> {
        only(der, SEQUENCE).map(Self)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn any(&mut self) -> Option<Value<'d>> {
        let (value, rest) = AnyRef::from_der_partial(self.0).ok()?;
        let encoded = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Value { tag: *encoded.first()?, content: value.value(), encoded })
    }

    /// Reads the content of the next value if it has this tag, and otherwise reads nothing.
    pub(crate) fn take(&mut self, tag: u8) -> Option<&'d [u8]> {
        self.0.first().filter(|first| **first == tag)?;
        Some(self.any()?.content)
    }

    /// Reads a time as seconds since the Unix epoch, or 0 for an earlier one. If no time is next,
    /// it reads nothing.
    pub(crate) fn time(&mut self) -> Option<u64> {
        self.0.first().filter(|first| [UTC_TIME, GENERALIZED_TIME].contains(first))?;
        let mut rest = *self;
        let Value { tag, content, encoded } = rest.any()?;
        let digits =
            content.strip_suffix(b"Z").filter(|text| text.iter().all(u8::is_ascii_digit))?;
        let seconds = match (tag, digits.len()) {
            (UTC_TIME, 12) if matches!(digits[0], b'5' | b'6') => 0,
            (GENERALIZED_TIME, 14) if digits < &b"1970"[..] => 0,
            _ => Time::from_der(encoded).ok()?.to_unix_duration().as_secs(),
        };
        *self = rest;
        Some(seconds)
    }

    /// Applies `read` until nothing remains. Each successful call must consume a value.
    pub(crate) fn all<T>(mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        std::iter::from_fn(|| (!self.is_empty()).then(|| read(&mut self))).collect()
    }

    /// Succeeds if nothing remains.
    pub(crate) fn end(self) -> Option<()> {
        self.is_empty().then_some(())
    }
}

/// The content of a DER value. Returns `None` unless `der` is exactly one value with this tag.
pub(crate) fn only(der: &[u8], tag: u8) -> Option<&[u8]> {
    let mut values = Values(der);
    values.take(tag).filter(|_| values.is_empty())
}

/// Decodes the content bytes of a DER INTEGER as a count. Returns `None` if it is negative, and
/// saturates if it is large.
pub(crate) fn count(content: &[u8]) -> Option<usize> {
    content.first().filter(|first| **first < 0x80)?;
    let append = |count: usize, byte: &u8| count.saturating_mul(256) | usize::from(*byte);
    Some(content.iter().fold(0, append))
}

/// The object identifier of the extension 2.5.29.`number`.
pub(crate) const fn extension_id(number: u8) -> [u8; 3] {
    [0x55, 0x1d, number]
}

/// The extensions of a certificate or a CRL. No identifier occurs twice.
#[derive(Debug, Default)]
pub(crate) struct Extensions(Vec<Extension>);

#[derive(Debug)]
struct Extension {
    id: Vec<u8>,
    is_critical: bool,
    value: Vec<u8>,
}

impl Extensions {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let mut all = Values::of_sequence(der)?.all(|values| {
            let mut fields = Values(values.take(SEQUENCE)?);
            let id = fields.take(OID)?.to_vec();
            let is_critical = fields.take(BOOLEAN).is_some_and(|flag| flag != [0]);
            Some(Extension { id, is_critical, value: only(fields.0, OCTET_STRING)?.to_vec() })
        })?;
        all.sort_by(|a, b| a.id.cmp(&b.id));
        all.is_sorted_by(|a, b| a.id < b.id).then_some(Self(all))
    }

    pub(crate) fn get(&self, id: &[u8]) -> Option<&[u8]> {
        self.0.iter().find(|one| one.id == id).map(|one| &*one.value)
    }

    /// The identifiers of the critical extensions.
    pub(crate) fn critical(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().filter(|one| one.is_critical).map(|one| &*one.id)
    }
}
