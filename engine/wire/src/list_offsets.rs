//! The special timestamps of ListOffsets.

/// Requests the high watermark, or the last stable offset.
pub const LATEST: i64 = -1;
/// Requests the log start offset.
pub const EARLIEST: i64 = -2;
/// Requests the offset of the record with the largest timestamp.
pub const MAX_TIMESTAMP: i64 = -3;
/// Requests the local log start offset.
pub const EARLIEST_LOCAL: i64 = -4;
/// Requests the last offset in remote storage.
pub const LATEST_TIERED: i64 = -5;
/// Requests the first offset that is not uploaded yet.
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;
