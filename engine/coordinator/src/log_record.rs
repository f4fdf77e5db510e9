//! The record type that coordinators append to their internal topics.

/// A record to append. A record without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// The serialized key.
    pub key: Vec<u8>,
    /// The serialized value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}
