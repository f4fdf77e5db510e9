//! The primitive types of the Kafka protocol (integers, strings, arrays and tagged fields), in the
//! classic and flexible encodings.

use crate::WireError;
use model::limits::{DECODE_BYTES_FREE, STRING_BYTES_MAX};
use model::varint::{put_unsigned, take_unsigned};
use model::{DirectoryId, LeaderEpoch, TopicId, TopicRef};
use std::borrow::Cow;
use std::cell::Cell;

/// The version and encoding of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The API version.
    pub number: i16,
    /// Whether lengths are compact and structures end in tagged fields (KIP-482).
    pub flexible: bool,
}

/// A cursor over the bytes of a message. Every count and length is checked against the remaining
/// bytes before it is used.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// The bytes that have not been read yet.
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    /// The next `len` bytes.
    ///
    /// # Errors
    /// `Truncated`.
    #[inline]
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self.bytes.split_at_checked(len).ok_or(WireError::Truncated)?;
        self.bytes = rest;
        Ok(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        Ok(self.take(N)?.try_into().expect("took N bytes"))
    }

    /// The next int8.
    ///
    /// # Errors
    /// `Truncated`.
    pub fn i8(&mut self) -> Result<i8, WireError> {
        Ok(i8::from_be_bytes(self.array()?))
    }

    /// The next int16.
    ///
    /// # Errors
    /// `Truncated`.
    pub fn i16(&mut self) -> Result<i16, WireError> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    /// The next uint16.
    ///
    /// # Errors
    /// `Truncated`.
    pub fn u16(&mut self) -> Result<u16, WireError> {
        Ok(u16::from_be_bytes(self.array()?))
    }

    /// The next int32.
    ///
    /// # Errors
    /// `Truncated`.
    #[inline]
    pub fn i32(&mut self) -> Result<i32, WireError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    /// The next int64.
    ///
    /// # Errors
    /// `Truncated`.
    #[inline]
    pub fn i64(&mut self) -> Result<i64, WireError> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// The next unsigned varint of at most 32 bits.
    ///
    /// # Errors
    /// `Varint` if it is too long or truncated.
    pub fn unsigned(&mut self) -> Result<u32, WireError> {
        let value = take_unsigned(&mut self.bytes).ok_or(WireError::Varint)?;
        u32::try_from(value).map_err(|_| WireError::Varint)
    }

    /// The length of an array whose elements take at least one byte each, or `None` for a null
    /// array.
    ///
    /// # Errors
    /// `Count` if the length is invalid or exceeds the remaining bytes.
    pub fn count(&mut self, flexible: bool) -> Result<Option<usize>, WireError> {
        let count = if flexible { i64::from(self.unsigned()?) - 1 } else { i64::from(self.i32()?) };
        self.bounded(count)
    }

    fn bounded(&self, count: i64) -> Result<Option<usize>, WireError> {
        match usize::try_from(count) {
            Ok(count) if count <= self.bytes.len() => Ok(Some(count)),
            _ if count == -1 => Ok(None),
            _ => Err(WireError::Count),
        }
    }

    /// A string with an int16 or compact length, or `None` for null.
    ///
    /// # Errors
    /// `Utf8`, or `Count` for an invalid length. A length above 32,767 bytes is invalid, because
    /// not every version could encode it again.
    pub fn string(&mut self, flexible: bool) -> Result<Option<&'a str>, WireError> {
        let text = self.raw_string(flexible)?.map(std::str::from_utf8);
        text.transpose().map_err(|_| WireError::Utf8)
    }

    /// A string from a client. As in Kafka, U+FFFD replaces bytes that are not UTF-8.
    ///
    /// # Errors
    /// `Count`, also if the replacements make it longer than 32,767 bytes.
    pub fn lossy_string(&mut self, flexible: bool) -> Result<Option<Cow<'a, str>>, WireError> {
        match self.raw_string(flexible)?.map(String::from_utf8_lossy) {
            Some(text) if text.len() > STRING_BYTES_MAX => Err(WireError::Count),
            text => Ok(text),
        }
    }

    /// A topic or rack name that is only looked up. One that is not UTF-8 becomes U+FFFD, which
    /// names no topic.
    ///
    /// # Errors
    /// `Count`.
    pub fn name(&mut self, flexible: bool) -> Result<Option<&'a str>, WireError> {
        Ok(self.raw_string(flexible)?.map(|bytes| std::str::from_utf8(bytes).unwrap_or("\u{fffd}")))
    }

    /// The bytes of a string, which need not be UTF-8.
    ///
    /// # Errors
    /// `Count`, also above 32,767 bytes.
    pub fn raw_string(&mut self, flexible: bool) -> Result<Option<&'a [u8]>, WireError> {
        let length =
            if flexible { i64::from(self.unsigned()?) - 1 } else { i64::from(self.i16()?) };
        let Some(length) = self.bounded(length)? else { return Ok(None) };
        if length > STRING_BYTES_MAX {
            return Err(WireError::Count);
        }
        self.take(length).map(Some)
    }

    /// A byte string with an int32 or compact length, or `None` for null.
    ///
    /// # Errors
    /// `Count`.
    pub fn byte_string(&mut self, flexible: bool) -> Result<Option<&'a [u8]>, WireError> {
        match self.count(flexible)? {
            Some(length) => self.take(length).map(Some),
            None => Ok(None),
        }
    }

    /// A topic id.
    ///
    /// # Errors
    /// `Truncated`.
    pub fn topic_id(&mut self) -> Result<TopicId, WireError> {
        Ok(TopicId(self.array()?))
    }

    /// Skips the tagged fields at the end of a structure, if this encoding has them.
    ///
    /// # Errors
    /// `Count`, `Varint`.
    #[inline]
    pub fn skip_tags(&mut self, flexible: bool) -> Result<(), WireError> {
        match self.bytes {
            _ if !flexible => {}
            [0, rest @ ..] => self.bytes = rest,
            _ => return self.skip_present_tags(),
        }
        Ok(())
    }

    #[cold]
    fn skip_present_tags(&mut self) -> Result<(), WireError> {
        self.tags(true, |_, _| Ok(()))
    }

    /// Calls `read` with the tag and bytes of each tagged field at the end of a struct, if the
    /// encoding is flexible.
    ///
    /// # Errors
    /// `Truncated`, `Varint`, or the error from `read`.
    #[inline]
    pub fn tags(
        &mut self,
        flexible: bool,
        mut read: impl FnMut(u32, &mut Self) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        if flexible {
            for _ in 0..self.unsigned()? {
                let tag = self.unsigned()?;
                let bytes = self.unsigned()? as usize;
                read(tag, &mut Reader::new(self.take(bytes)?))?;
            }
        }
        Ok(())
    }
}

thread_local! {
    /// The remaining allocation budget of the message being decoded. It is not a field of `Reader`,
    /// so that the hot paths, which do not allocate, do not carry it.
    static MEMORY: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Decodes untrusted input with an allocation budget of four times its size plus a fixed allowance.
/// Without the budget, an array of empty strings would take many times its encoded size.
pub(crate) fn with_bounded_memory<T>(
    reader: &mut Reader<'_>,
    decode: impl FnOnce(&mut Reader<'_>) -> T,
) -> T {
    MEMORY.set(4 * reader.rest().len() + DECODE_BYTES_FREE);
    let decoded = decode(reader);
    MEMORY.set(usize::MAX);
    decoded
}

/// Deducts an upcoming allocation from the budget.
///
/// # Errors
/// `Memory` if the budget is exhausted.
fn charge(bytes: usize) -> Result<(), WireError> {
    MEMORY.set(MEMORY.get().checked_sub(bytes).ok_or(WireError::Memory)?);
    Ok(())
}

/// The memory that an allocation of `bytes` takes, including the allocator's overhead.
fn allocated(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { bytes + 16 }
}

/// Appends an array length, as an int32 or in the compact encoding. `None` is null.
#[inline]
pub fn put_count(out: &mut Vec<u8>, count: Option<usize>, flexible: bool) {
    if flexible {
        put_unsigned(out, count.map_or(0, |count| count as u64 + 1));
    } else {
        out.extend_from_slice(&count.map_or(-1, |count| count as i32).to_be_bytes());
    }
}

/// Appends a topic's name or id.
pub(crate) fn put_topic(out: &mut Vec<u8>, topic: TopicRef<'_>, flexible: bool) {
    match topic {
        TopicRef::Name(name) => put_string(out, Some(name), flexible),
        TopicRef::Id(id) => out.extend_from_slice(&id.0),
    }
}

/// Appends a nullable string, truncated to the maximum string length. An error message can exceed
/// that length if it quotes a long string.
pub fn put_string(out: &mut Vec<u8>, text: Option<&str>, flexible: bool) {
    let text = text.map(|text| &text[..text.floor_char_boundary(STRING_BYTES_MAX)]);
    if flexible {
        put_unsigned(out, text.map_or(0, |text| text.len() as u64 + 1));
    } else {
        out.extend_from_slice(&text.map_or(-1, |text| text.len() as i16).to_be_bytes());
    }
    out.extend_from_slice(text.unwrap_or_default().as_bytes());
}

/// Appends an empty section of tagged fields, if the encoding is flexible.
pub fn put_no_tags(out: &mut Vec<u8>, flexible: bool) {
    if flexible {
        out.push(0);
    }
}

/// A type that can be a field of a `message!` struct.
pub trait Field: Sized {
    /// Appends the encoded value.
    fn write(&self, out: &mut Vec<u8>, version: Version);

    /// Decodes a value.
    ///
    /// # Errors
    /// The errors of `Reader`.
    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError>;

    /// Calls `visit` with every error code in this value, including those that mean success.
    fn visit_error_codes(&self, _visit: &mut impl FnMut(i16)) {}

    /// A random value, for tests that compare codecs.
    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self;
}

macro_rules! fixed_field {
    ($($type:ty, $read:expr;)*) => {$(
        impl Field for $type {
            fn write(&self, out: &mut Vec<u8>, _: Version) {
                out.extend_from_slice(&self.to_be_bytes());
            }

            fn read(reader: &mut Reader<'_>, _: Version) -> Result<Self, WireError> {
                $read(reader)
            }

            #[cfg(test)]
            fn sample(random: &mut dyn FnMut() -> u64, _: Version) -> Self {
                random() as Self
            }
        }
    )*};
}

fixed_field! {
    i8, Reader::i8;
    i16, Reader::i16;
    u16, Reader::u16;
    i32, Reader::i32;
    i64, Reader::i64;
}

/// Implements `Field` for optional integers that encode `None` as -1.
macro_rules! field_or_none {
    ($($type:ty, $inner:ty, $of:expr, $to:expr;)*) => {$(
        impl Field for Option<$type> {
            fn write(&self, out: &mut Vec<u8>, version: Version) {
                self.map_or(-1, $to).write(out, version);
            }

            fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
                let value = <$inner>::read(reader, version)?;
                Ok((value != -1).then_some($of(value)))
            }

            #[cfg(test)]
            fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
                Some(<$inner>::sample(random, version)).filter(|value| *value != -1).map($of)
            }
        }
    )*};
}

field_or_none! {
    i16, i16, |value| value, |value| value;
    i32, i32, |value| value, |value| value;
    i64, i64, |value| value, |value| value;
    LeaderEpoch, i32, LeaderEpoch, |epoch| epoch.0;
}

impl Field for bool {
    fn write(&self, out: &mut Vec<u8>, _: Version) {
        out.push(u8::from(*self));
    }

    fn read(reader: &mut Reader<'_>, _: Version) -> Result<Self, WireError> {
        Ok(reader.i8()? != 0)
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, _: Version) -> Self {
        random() & 1 == 1
    }
}

impl Field for TopicId {
    fn write(&self, out: &mut Vec<u8>, _: Version) {
        out.extend_from_slice(&self.0);
    }

    fn read(reader: &mut Reader<'_>, _: Version) -> Result<Self, WireError> {
        reader.topic_id()
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, _: Version) -> Self {
        Self(std::array::from_fn(|_| random() as u8))
    }
}

impl Field for DirectoryId {
    fn write(&self, out: &mut Vec<u8>, _: Version) {
        out.extend_from_slice(&self.0);
    }

    fn read(reader: &mut Reader<'_>, _: Version) -> Result<Self, WireError> {
        reader.array().map(Self)
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
        Self(TopicId::sample(random, version).0)
    }
}

impl Field for String {
    fn write(&self, out: &mut Vec<u8>, version: Version) {
        put_string(out, Some(self), version.flexible);
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        Option::<Self>::read(reader, version)?.ok_or(WireError::Null)
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, _: Version) -> Self {
        "täst-name"[..random() as usize % 2].to_owned() + &random().to_string()
    }
}

/// A string from a fixed set, such as the name of a state. A broker sends it without an allocation.
pub type Keyword = Cow<'static, str>;

impl Field for Keyword {
    fn write(&self, out: &mut Vec<u8>, version: Version) {
        put_string(out, Some(self), version.flexible);
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        String::read(reader, version).map(Self::Owned)
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
        String::sample(random, version).into()
    }
}

impl Field for Option<String> {
    fn write(&self, out: &mut Vec<u8>, version: Version) {
        put_string(out, self.as_deref(), version.flexible);
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        let Some(text) = reader.lossy_string(version.flexible)? else { return Ok(None) };
        // Replacing invalid bytes leaves spare capacity.
        let text = text.into_owned();
        charge(allocated(text.capacity()))?;
        Ok(Some(text))
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
        Some(String::sample(random, version))
    }
}

impl Field for Vec<u8> {
    fn write(&self, out: &mut Vec<u8>, version: Version) {
        put_count(out, Some(self.len()), version.flexible);
        out.extend_from_slice(self);
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        let bytes = reader.byte_string(version.flexible)?.ok_or(WireError::Null)?;
        charge(allocated(bytes.len()))?;
        Ok(bytes.to_vec())
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, _: Version) -> Self {
        (0..random() % 20).map(|_| random() as u8).collect()
    }
}

impl Field for Option<Vec<u8>> {
    fn write(&self, out: &mut Vec<u8>, version: Version) {
        match self {
            Some(bytes) => bytes.write(out, version),
            None => put_count(out, None, version.flexible),
        }
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        let Some(bytes) = reader.byte_string(version.flexible)? else { return Ok(None) };
        charge(allocated(bytes.len()))?;
        Ok(Some(bytes.to_vec()))
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
        Some(Vec::<u8>::sample(random, version))
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, out: &mut Vec<u8>, version: Version) {
        put_count(out, Some(self.len()), version.flexible);
        self.iter().for_each(|item| item.write(out, version));
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        Option::<Self>::read(reader, version)?.ok_or(WireError::Null)
    }

    fn visit_error_codes(&self, visit: &mut impl FnMut(i16)) {
        self.iter().for_each(|item| item.visit_error_codes(visit));
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
        (0..random() % 3).map(|_| T::sample(random, version)).collect()
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn write(&self, out: &mut Vec<u8>, version: Version) {
        match self {
            Some(items) => items.write(out, version),
            None => put_count(out, None, version.flexible),
        }
    }

    fn visit_error_codes(&self, visit: &mut impl FnMut(i16)) {
        self.iter().for_each(|items| items.visit_error_codes(visit));
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        let Some(count) = reader.count(version.flexible)? else { return Ok(None) };
        // Within a budget the array is allocated once, because growing it would briefly take three
        // times its size. Without one it grows as elements arrive, so that a count alone takes next
        // to no memory.
        let has_budget = MEMORY.get() < usize::MAX / 2;
        if has_budget {
            charge(count.saturating_mul(size_of::<T>()))?;
        }
        let mut items = Vec::with_capacity(if has_budget { count } else { count.min(16) });
        for _ in 0..count {
            items.push(T::read(reader, version)?);
        }
        Ok(Some(items))
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
        Some(Vec::sample(random, version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_longer_than_int16_max_is_rejected() {
        let read = |bytes: usize| {
            let text = "s".repeat(bytes);
            let mut out = Vec::new();
            put_unsigned(&mut out, bytes as u64 + 1);
            out.extend_from_slice(text.as_bytes());
            Reader::new(&out).string(true).map(|read| read.map(str::len))
        };
        assert_eq!(read(32_767), Ok(Some(32_767)));
        for bytes in [32_768, 65_535, 65_536, 70_000] {
            assert_eq!(read(bytes), Err(WireError::Count), "{bytes}");
        }
    }

    #[test]
    fn oversized_string_is_truncated_at_a_character_boundary() {
        for flexible in [false, true] {
            let mut out = Vec::new();
            put_string(&mut out, Some(&"é".repeat(20_000)), flexible);
            assert_eq!(Reader::new(&out).string(flexible), Ok(Some(&*"é".repeat(16_383))));
        }
    }
}
