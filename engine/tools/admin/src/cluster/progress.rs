//! Describes the progress of a long copy: the bytes left, the rate and the estimated time.

use crate::units::{display_bytes, display_seconds};
use runtime::clock::Nanos;
use std::time::Duration;

/// The time between two progress lines.
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Progress {
    /// The time of the last line.
    reported_at: Option<Nanos>,
    /// The last known number of bytes left, and its time.
    measured: Option<(Nanos, i64)>,
}

impl Progress {
    pub(super) fn is_due(&self, now: Nanos) -> bool {
        self.reported_at.is_none_or(|at| now >= at + INTERVAL)
    }

    /// The end of a progress line. The rate is net of new writes, which a copy must also catch up
    /// on.
    pub(super) fn describe(&mut self, now: Nanos, left_bytes: Option<i64>) -> String {
        self.reported_at = Some(now);
        let Some(left) = left_bytes else { return String::new() };
        let trend = match self.measured.replace((now, left)) {
            Some((then, before)) if before > left => {
                let rate = (before - left) as f64 * 1e9 / now.since(then).max(1) as f64;
                let seconds = display_seconds((left as f64 / rate).ceil() as u64);
                format!(" at {}/s, about {seconds}", display_bytes(rate as i64))
            }
            Some(_) => ", which is no less than before".to_owned(),
            None => String::new(),
        };
        format!("; {} left to copy{trend}", display_bytes(left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_rate_since_the_last_measurement() {
        let at = |seconds: u64| Nanos(seconds * 1_000_000_000);
        let mut progress = Progress::default();
        assert_eq!(progress.describe(at(0), Some(2_000_000_000)), "; 2.0 GB left to copy");
        assert!(!progress.is_due(at(4)) && progress.is_due(at(5)));
        assert_eq!(progress.describe(at(5), None), "");
        let line = progress.describe(at(10), Some(1_900_000_000));
        assert_eq!(line, "; 1.9 GB left to copy at 10.0 MB/s, about 3m10s");
        assert!(progress.describe(at(15), Some(1_900_000_000)).ends_with("no less than before"));
    }
}
