//! The validation errors of record batches.

use crate::ErrorCode;
use crate::compression::CompressionError;

/// The reason why a record batch is invalid. Each maps to one Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchError {
    /// The data is shorter than a header, or `batchLength` does not match its size
    /// (`CORRUPT_MESSAGE`).
    Length,
    /// The magic is 0 or 1, a message set from before Kafka 0.11 (`INVALID_RECORD`).
    OldMagic,
    /// The magic is unknown (`CORRUPT_MESSAGE`).
    Magic,
    /// The checksum does not match (`CORRUPT_MESSAGE`).
    Crc,
    /// The codec number is above 4 (`INVALID_RECORD`).
    Codec,
    /// The record count, the last offset delta and the size are inconsistent (`INVALID_RECORD`).
    Count,
    /// The partition's data is not exactly one batch (`INVALID_RECORD`).
    NotOne,
    /// The records do not match the header, or cannot be decompressed (`INVALID_RECORD`).
    Records,
    /// A client set a field that only a broker may set: the base offset, the control bit or the
    /// delete horizon bit (`INVALID_RECORD`).
    ReservedField,
    /// A client set the timestamp type to `LogAppendTime` (`INVALID_TIMESTAMP`).
    TimestampType,
    /// The producer id, epoch and sequence are inconsistent (`INVALID_RECORD`).
    Producer,
    /// The batch is larger than `max.message.bytes` (`MESSAGE_TOO_LARGE`).
    TooLarge,
    /// The batch, alone or with the others of its request, decompresses to more than
    /// `limits::DECOMPRESSED_BYTES_MAX` (`MESSAGE_TOO_LARGE`).
    Unpacked,
}

impl BatchError {
    /// The error code for the produce response.
    #[must_use]
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::Length | Self::Magic | Self::Crc => ErrorCode::CorruptMessage,
            Self::OldMagic => ErrorCode::InvalidRecord,
            Self::Codec
            | Self::Count
            | Self::NotOne
            | Self::Records
            | Self::ReservedField
            | Self::Producer => ErrorCode::InvalidRecord,
            Self::TimestampType => ErrorCode::InvalidTimestamp,
            Self::TooLarge | Self::Unpacked => ErrorCode::MessageTooLarge,
        }
    }

    /// A one-line description for the log and for `error_message`.
    #[must_use]
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Length => "batchLength does not match the number of bytes received",
            Self::OldMagic => "message formats 0 and 1 are not supported; version 2 is required",
            Self::Magic => "unknown magic; version 2 is required",
            Self::Crc => "the batch's CRC-32C does not match its bytes",
            Self::Codec => "unknown compression codec",
            Self::Count => "record count, last offset delta and size contradict each other",
            Self::NotOne => "the request must contain exactly one batch for each partition",
            Self::Records => "the records do not match the batch header",
            Self::ReservedField => "the batch sets a field that only a broker may set",
            Self::TimestampType => "a producer may not set the timestamp type LogAppendTime",
            Self::Producer => "producer id, epoch and sequence contradict each other",
            Self::TooLarge => "the batch is larger than max.message.bytes",
            Self::Unpacked => "the records of the request decompress to more than 64 MiB",
        }
    }
}

impl From<CompressionError> for BatchError {
    fn from(error: CompressionError) -> Self {
        match error {
            CompressionError::TooLarge => Self::Unpacked,
            CompressionError::Malformed => Self::Records,
        }
    }
}
