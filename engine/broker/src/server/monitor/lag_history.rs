//! Estimates when a record was appended, from the high watermarks that earlier scrapes saw.
//!
//! This costs no read, and works for a partition on any broker. Where the samples are too far
//! apart, the caller reads the record's timestamp once and adds it as an exact point. This file
//! does no I/O.

/// The number of high watermark samples that are kept for a partition. Old samples become sparser.
const POINTS_MAX: usize = 24;
/// An estimate of a record's append time counts as good if the two high watermark samples around
/// the record are at most this far apart, or at most a quarter of the record's age.
const RANGE_MAX_MS: i64 = 65_000;

/// The high watermark was `offset` from `from_ms` until at least `until_ms`.
#[derive(Clone, Copy, Debug)]
struct Point {
    offset: i64,
    from_ms: i64,
    until_ms: i64,
    /// The record at `offset` was appended at `until_ms`.
    is_exact: bool,
}

/// The high watermark samples of one partition, ascending in offset and time.
#[derive(Default)]
pub(super) struct History {
    points: Vec<Point>,
    /// The last log start offset that was seen.
    pub(super) log_start: Option<i64>,
    /// Whether the last scrape has learned the high watermark.
    pub(super) is_current: bool,
}

/// The time at which a record was appended, in ms since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    pub(super) at_ms: i64,
    pub(super) is_good: bool,
}

impl History {
    /// The last high watermark that was seen.
    pub(super) fn end(&self) -> Option<i64> {
        self.points.last().map(|point| point.offset)
    }

    /// Records the leader's high watermark, or else that of a local follower. A follower's value is
    /// current only if it has advanced since an earlier scrape.
    pub(super) fn on_scrape(&mut self, of_leader: Option<i64>, local: Option<i64>, now_ms: i64) {
        let last = self.end();
        let end = of_leader.or(local.filter(|end| Some(*end) > last));
        self.is_current = of_leader.is_some() || end.is_some() && last.is_some();
        end.into_iter().for_each(|end| self.on_high_watermark(end, now_ms));
    }

    fn on_high_watermark(&mut self, offset: i64, now_ms: i64) {
        // An unclean leader election can lower the high watermark; drop the samples above it.
        self.points.retain(|point| point.offset <= offset);
        match self.points.last_mut().filter(|last| last.offset == offset) {
            Some(last) => (last.until_ms, last.is_exact) = (now_ms, false),
            None => {
                self.points.push(Point {
                    offset,
                    from_ms: now_ms,
                    until_ms: now_ms,
                    is_exact: false,
                });
                self.thin(now_ms);
            }
        }
    }

    /// Records the timestamp that was read for a record below the high watermark. A producer may
    /// set any timestamp, so it is clamped between the neighbouring high watermark samples. If
    /// there is no timestamp, the current estimate becomes final, so that the read is not repeated.
    pub(super) fn on_timestamp(&mut self, offset: i64, timestamp_ms: Option<i64>, now_ms: i64) {
        let after = self.points.partition_point(|point| point.offset <= offset);
        let (Some(estimate), Some(next)) = (self.estimate(offset, now_ms), self.points.get(after))
        else {
            return;
        };
        let earliest = after.checked_sub(1).map_or(0, |before| self.points[before].until_ms);
        let at_ms = timestamp_ms.unwrap_or(estimate.at_ms).max(earliest).min(next.from_ms);
        match self.points[..after].last_mut().filter(|before| before.offset == offset) {
            Some(same) => (same.until_ms, same.is_exact) = (at_ms, true),
            None => {
                let exact = Point { offset, from_ms: at_ms, until_ms: at_ms, is_exact: true };
                self.points.insert(after, exact);
                self.thin(now_ms);
            }
        }
    }

    /// Estimates when the record at `offset` was appended. Returns `None` if there is no record at
    /// `offset` yet.
    pub(super) fn estimate(&self, offset: i64, now_ms: i64) -> Option<Estimate> {
        let after = self.points.partition_point(|point| point.offset <= offset);
        let next = self.points.get(after)?;
        let Some(before) = self.points[..after].last() else {
            return Some(Estimate { at_ms: next.from_ms, is_good: false });
        };
        if before.is_exact && before.offset == offset {
            return Some(Estimate { at_ms: before.until_ms, is_good: true });
        }
        let range_ms = next.from_ms - before.until_ms;
        let share = ((offset - before.offset) as f64 + 0.5) / (next.offset - before.offset) as f64;
        Some(Estimate {
            at_ms: before.until_ms + (range_ms as f64 * share) as i64,
            is_good: range_ms <= RANGE_MAX_MS.max((now_ms - next.from_ms) / 4),
        })
    }

    /// If there are more than `POINTS_MAX` high watermark samples, removes the inner one whose
    /// neighbours are closest in time, relative to their age.
    fn thin(&mut self, now_ms: i64) {
        if self.points.len() > POINTS_MAX {
            let gap = |at: &usize| {
                let (before, after) = (self.points[at - 1].until_ms, self.points[at + 1].from_ms);
                (after - before).saturating_mul(1000) / (now_ms - before).max(1)
            };
            let densest = (1..self.points.len() - 1).min_by_key(gap);
            self.points.remove(densest.expect("there are inner points"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn day_of_high_watermark_samples_keeps_the_sample_limit_and_estimates_append_times() {
        let (mut history, now_ms) = (History::default(), 86_400_000);
        for at_ms in (0..=now_ms).step_by(15_000) {
            history.on_high_watermark(at_ms / 10, at_ms);
        }
        assert_eq!(history.points.len(), POINTS_MAX);
        for age_ms in [10, 5_000, 120_000, 3_600_000, 80_000_000] {
            let estimate = history.estimate((now_ms - age_ms) / 10, now_ms).unwrap();
            assert!((now_ms - estimate.at_ms - age_ms).abs() <= 10, "{age_ms}: {estimate:?}");
        }
        assert_eq!(history.estimate(now_ms / 10, now_ms), None);
    }

    #[test]
    fn high_watermark_of_a_follower_is_current_only_while_it_advances() {
        let mut history = History::default();
        for (of_leader, local, end, is_current) in [
            (None, Some(5), 5, false),
            (None, Some(5), 5, false),
            (None, Some(6), 6, true),
            (Some(9), Some(6), 9, true),
            (None, Some(7), 9, false),
            (None, None, 9, false),
        ] {
            history.on_scrape(of_leader, local, 0);
            assert_eq!((history.end(), history.is_current), (Some(end), is_current));
        }
    }

    #[test]
    fn record_appended_after_an_idle_hour_is_dated_between_the_last_two_scrapes() {
        let mut history = History::default();
        (0..=3600).step_by(15).for_each(|s| history.on_high_watermark(7, s * 1000));
        history.on_high_watermark(8, 3_615_000);
        let wanted = Estimate { at_ms: 3_607_500, is_good: true };
        assert_eq!(history.estimate(7, 3_615_000), Some(wanted));
    }

    #[test]
    fn append_time_of_record_older_than_all_samples_is_known_after_one_timestamp_lookup() {
        let mut history = History::default();
        history.on_high_watermark(100, 1_000_000);
        for (offset, timestamp, at_ms) in [
            (5, Some(400_000), 400_000),
            (50, Some(9), 400_000),
            (70, Some(i64::MAX), 1_000_000),
            (2, None, 400_000),
        ] {
            assert!(!history.estimate(offset, 1_000_000).unwrap().is_good, "{offset}");
            history.on_timestamp(offset, timestamp, 1_000_000);
            assert_eq!(
                history.estimate(offset, 2_000_000),
                Some(Estimate { at_ms, is_good: true })
            );
        }
        history.on_high_watermark(40, 2_000_000);
        assert_eq!((history.end(), history.estimate(50, 2_000_000)), (Some(40), None));
    }
}
