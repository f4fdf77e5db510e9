//! The error type for rejected group requests.

use model::ErrorCode;

/// A Kafka error code and an error message. On the JoinGroup path, the string is the member id for
/// the response instead.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refused(pub(crate) ErrorCode, pub(crate) String);

pub(crate) fn refuse<T>(error: ErrorCode, why: impl Into<String>) -> Result<T, Refused> {
    Err(Refused(error, why.into()))
}
