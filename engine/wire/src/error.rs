//! The errors for input from a peer that is malformed, unsupported or exceeds a limit.

use model::limits::{ANSWER_BYTES_MAX, CONTROL_FRAME_BYTES_MAX};
use std::fmt;

/// The reason why a frame, message or record was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireError {
    /// The message ends inside a field.
    Truncated,
    /// A count or length is negative, or larger than the bytes that remain could hold.
    Count,
    /// A varint is longer than its type allows.
    Varint,
    /// A string is not UTF-8.
    Utf8,
    /// A non-nullable field is null.
    Null,
    /// The frame length is smaller than a header or larger than the limit.
    FrameLength(i32),
    /// The decoded message would need more than four times its encoded size in memory.
    Memory,
    /// A request other than Produce exceeds the size limit for such requests. The fields are the
    /// API key and the frame length.
    ControlFrameLength(i16, i32),
    /// The response to this request would exceed the maximum response size.
    AnswerTooLarge,
    /// No memory is left for the response, because other clients have not read their responses.
    NoMemory,
    /// The API key is unknown.
    UnknownApi(i16),
    /// The API key is known, but this version is not served.
    UnsupportedVersion(i16, i16),
    /// A metadata record has an unknown type or version.
    UnknownRecord(u32, i16),
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => write!(f, "the message ends inside a field"),
            Self::Count => write!(f, "a count exceeds the bytes that remain"),
            Self::Varint => write!(f, "a varint is too long"),
            Self::Utf8 => write!(f, "a string is not UTF-8"),
            Self::Null => write!(f, "a field that may not be null is null"),
            Self::FrameLength(length) => {
                write!(f, "frame length {length} is out of range")?;
                match &length.to_be_bytes() {
                    [0x16, 3, ..] => {
                        write!(f, ": the peer is a TLS client, and this listener has no TLS")
                    }
                    b"GET " | b"POST" | b"HEAD" | b"PUT " => {
                        write!(f, ": the peer is an HTTP client")
                    }
                    _ => Ok(()),
                }
            }
            Self::Memory => {
                write!(f, "the decoded message would need more than four times its size in memory")
            }
            Self::ControlFrameLength(key, length) => write!(
                f,
                "a request with API key {key} has {length} bytes; the limit is \
                 {CONTROL_FRAME_BYTES_MAX}"
            ),
            Self::AnswerTooLarge => {
                write!(
                    f,
                    "the response would be larger than {ANSWER_BYTES_MAX} bytes; request less at \
                     a time"
                )
            }
            Self::NoMemory => write!(
                f,
                "no memory is left for the response: unread responses of other clients fill \
                 weir.queued.max.answer.bytes"
            ),
            Self::UnknownApi(key) => write!(f, "API key {key} is not supported"),
            Self::UnsupportedVersion(key, version) => {
                write!(f, "version {version} of API key {key} is not supported")
            }
            Self::UnknownRecord(key, version) => {
                write!(f, "metadata record type {key}, version {version} is not supported")
            }
        }
    }
}

impl std::error::Error for WireError {}

// Every field read returns this error type, so it must fit in a register.
const _: () = assert!(size_of::<WireError>() <= 8);
