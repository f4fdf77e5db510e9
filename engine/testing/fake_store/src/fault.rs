//! The requests that the fake store logs, and the faults that a test can apply to them.

use std::time::Duration;

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// A GET of an object, with or without a range.
    Get,
    /// A PUT without a condition.
    Put,
    /// A PUT with `If-Match` or `If-None-Match`.
    Swap,
    /// A request for one page of a listing.
    List,
    /// A bulk delete.
    Delete,
}

/// A request that has arrived completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The kind of the request.
    pub operation: Operation,
    /// The whole key, the prefix of a listing, or the first key of a bulk delete.
    pub key: String,
    /// The bytes that a ranged GET requests.
    pub range: Option<std::ops::Range<u64>>,
    /// The length of the request's body.
    pub body_bytes: usize,
    /// Whether the request has a CRC-32C header.
    pub has_crc32c: bool,
    /// The number of the connection, counted from 1.
    pub connection: u64,
}

/// What goes wrong with one request. A fault that does not fit the operation has no effect.
///
/// The client makes up to four attempts at every operation except a swap, so a single fault
/// usually stays invisible to its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The store responds with 503 SlowDown and changes nothing.
    Unavailable,
    /// The store responds with 403 AccessDenied and changes nothing.
    Denied,
    /// The store responds with this status and S3 error code, and changes nothing.
    Error(u16, &'static str),
    /// The store handles the request after this time, even if the client has timed out (15 s).
    Delay(Duration),
    /// The store closes the connection now and applies the request after this time. It checks the
    /// condition of a swap only then.
    LandLate(Duration),
    /// The store applies the request and closes the connection without a response.
    LoseResponse,
    /// The store applies the request and closes the connection halfway through the response body.
    CutBody,
    /// The store responds to a ranged GET with 200 and the whole object.
    IgnoreRange,
    /// The store responds with 200 and an error document, and changes nothing.
    ErrorIn200,
    /// A bulk delete keeps its first key and reports an error for it.
    FailOneKey,
    /// A swap succeeds whatever its condition says.
    IgnoreConditions,
    /// A swap checks its condition, waits for this time, and then writes without checking again.
    CheckConditionEarly(Duration),
    /// A PUT succeeds whatever its CRC-32C header says.
    IgnoreCrc32c,
    /// The store responds normally and then closes the connection without announcing it.
    CloseAfterResponse,
}
