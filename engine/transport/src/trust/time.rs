//! The times of certificates and CRLs.

use runtime::clock;
use std::time::Duration;
use x509_cert::der::DateTime;

/// The time in seconds since the Unix epoch.
pub(crate) fn now() -> u64 {
    u64::try_from(clock::unix_ms() / 1000).unwrap_or_default()
}

/// Formats a time in seconds since the Unix epoch.
pub(crate) fn date(seconds: u64) -> String {
    let time = DateTime::from_unix_duration(Duration::from_secs(seconds));
    time.map_or_else(|_| seconds.to_string(), |time| time.to_string())
}
