//! Weir's extension of Fetch for replication through the bucket. Both parts are tagged fields, which
//! other brokers ignore.
//!
//! A follower offers to download its response. The leader may then upload the whole response frame,
//! and send an empty response with a [`Reference`] in its place.

use crate::WireError;
use crate::message::TaggedFields;
use crate::primitives::{Reader, put_count, put_string};

/// The tag of both the offer and the reference.
pub(crate) const TAG: u32 = 10_000;
/// The first version of Fetch that may carry them.
pub const SINCE: i16 = 15;

/// Whether the response to a follower's fetch may travel through the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ThroughBucket {
    /// It travels directly.
    #[default]
    No,
    /// It may be uploaded, so its records must be in memory.
    Allowed,
    /// The fetch waits for the leader's next upload, and gets no records until then. Only the
    /// leader's own shards exchange this value.
    Later,
}

impl ThroughBucket {
    pub(crate) fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Allowed,
            2 => Self::Later,
            _ => Self::No,
        }
    }
}

/// A range of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The key of the object, relative to the store's URL.
    pub key: String,
    /// The position of the range in the object.
    pub position: u32,
    /// The length of the range.
    pub bytes: u32,
}

/// The place of a response frame in the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The CRC-32C of the frame. Unlike the checksums of its batches, it covers their base offsets,
    /// their leader epochs and the partitions that they belong to.
    pub checksum: u32,
    /// How long the response has waited for its upload.
    pub upload_ms: u16,
    /// The frame is these ranges, in order.
    pub extents: Vec<Extent>,
}

impl Reference {
    /// Appends the body of a response that has only this reference.
    pub fn put_response(&self, out: &mut Vec<u8>) {
        // The throttle time, the error code and the session id.
        out.extend_from_slice(&[0; 10]);
        put_count(out, Some(0), true);
        let mut fields = TaggedFields::default();
        fields.put(TAG.into(), |out| {
            out.extend_from_slice(&self.checksum.to_be_bytes());
            out.extend_from_slice(&self.upload_ms.to_be_bytes());
            put_count(out, Some(self.extents.len()), true);
            for extent in &self.extents {
                put_string(out, Some(&extent.key), true);
                out.extend_from_slice(&extent.position.to_be_bytes());
                out.extend_from_slice(&extent.bytes.to_be_bytes());
            }
        });
        fields.finish(out, true);
    }

    /// The reference in the body of a response of version `SINCE` or later, if it has one.
    ///
    /// # Errors
    /// The response is malformed.
    pub fn of_response(mut body: Reader<'_>) -> Result<Option<Self>, WireError> {
        body.take(10)?;
        let mut found = None;
        if body.count(true)? == Some(0) {
            body.tags(true, |tag, field| {
                if tag == TAG {
                    found = Some(Self::read(field)?);
                }
                Ok(())
            })?;
        }
        Ok(found)
    }

    fn read(field: &mut Reader<'_>) -> Result<Self, WireError> {
        let (checksum, upload_ms, mut extents) = (field.i32()? as u32, field.u16()?, Vec::new());
        for _ in 0..field.count(true)?.unwrap_or(0) {
            let key = field.string(true)?.ok_or(WireError::Null)?.to_owned();
            extents.push(Extent { key, position: field.i32()? as u32, bytes: field.i32()? as u32 });
        }
        Ok(Self { checksum, upload_ms, extents })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::{put_empty_response, read_response};

    #[test]
    fn reference_reads_back_and_is_an_empty_response_to_other_readers() {
        let extent = Extent { key: "c/transit/1/2".to_owned(), position: 7, bytes: u32::MAX };
        let reference = Reference { checksum: u32::MAX, upload_ms: 9, extents: vec![extent; 2] };
        let (mut body, mut empty) = (Vec::new(), Vec::new());
        reference.put_response(&mut body);
        put_empty_response(&mut empty, SINCE, 5);
        assert_eq!(Reference::of_response(Reader::new(&body)), Ok(Some(reference)));
        assert_eq!(Reference::of_response(Reader::new(&empty)), Ok(None));
        assert!(
            read_response(Reader::new(&body), SINCE, |_| panic!("it has no partition")).is_ok()
        );
        assert!(
            (0..body.len()).all(|end| Reference::of_response(Reader::new(&body[..end])).is_err())
        );
    }
}
