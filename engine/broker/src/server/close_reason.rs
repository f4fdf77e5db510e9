//! The reasons for which the broker closes a client's connection.

use std::fmt;
use std::time::Duration;
use transport::AdmissionError;
use wire::WireError;

/// Why a connection ends although its client has not closed it.
#[derive(Debug)]
pub(super) enum CloseReason {
    /// The client violated the SASL protocol.
    Admission(AdmissionError),
    /// The client did not authenticate before its deadline.
    NotAuthenticatedInTime,
    /// A frame or a request header is invalid.
    Malformed(WireError),
    /// A large request arrives too slowly. The text says how slowly.
    SlowRequest(String),
    /// A large request held its memory for this time while it waited for earlier requests.
    BlockedRequest(Duration),
    /// A segment could not be sent as the start of the response had announced it.
    SegmentChanged,
    /// A response that the client reads too slowly keeps a deleted segment on the disk.
    SegmentDeleted,
    /// A handler or a failed authentication ended the connection with this text.
    Requested(String),
}

impl fmt::Display for CloseReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admission(error) => error.fmt(out),
            Self::Malformed(error) => error.fmt(out),
            Self::NotAuthenticatedInTime => {
                out.write_str("the client did not authenticate in time")
            }
            Self::SlowRequest(why) | Self::Requested(why) => out.write_str(why),
            Self::BlockedRequest(time) => write!(
                out,
                "a large request held memory that other connections needed while it waited {} s \
                 for earlier requests",
                time.as_secs()
            ),
            Self::SegmentChanged => {
                out.write_str("a fetched segment was truncated, or is corrupt or unreadable")
            }
            Self::SegmentDeleted => {
                out.write_str("the client did not read its records of a deleted segment in time")
            }
        }
    }
}
