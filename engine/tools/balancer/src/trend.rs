//! Derives a partition's write rate and peak size from a series of observed sizes.
//!
//! Retention and compaction make a size rise and fall, and a new replica of a tiered partition
//! starts almost empty. A balancer that levels current sizes follows both forever.

use crate::cluster::{Mobility, Partition, Retention};

const HOUR_S: f64 = 3600.0;
/// The time constant with which old traffic is forgotten.
const RATE_MEMORY_S: f64 = 600.0;
/// With a long interval, the rate is still the mean of about 40 observations.
const RATE_KEPT_MIN: f64 = 0.975;
/// The share of the recent rate's samples that each observation keeps.
const RECENT_KEPT: f64 = 0.7;
/// A lower retention takes effect at the next retention check, by default within five minutes.
const ADAPTING_S: f64 = 600.0;
/// A peak outlasts the daily cycle of the load.
const WINDOW_MIN_S: f64 = 24.0 * HOUR_S;
/// The longest cycle of a size that a peak outlasts. The default `segment.ms` is seven days.
const WINDOW_MAX_S: f64 = 8.0 * 24.0 * HOUR_S;

/// The growth and the length of the intervals in which a partition did not shrink.
#[derive(Clone, Copy, Default)]
struct Growth {
    bytes: f64,
    seconds: f64,
}

impl Growth {
    fn add(&mut self, kept: f64, bytes: i64, seconds: f64) {
        *self = Self {
            bytes: self.bytes * kept + bytes as f64,
            seconds: self.seconds * kept + seconds,
        };
    }

    fn rate(self) -> Option<i64> {
        (self.seconds > 0.0).then(|| (self.bytes / self.seconds).round() as i64)
    }
}

/// What the observations of one partition have shown.
#[derive(Default)]
pub(crate) struct Trend {
    bytes: i64,
    retention: Option<Retention>,
    replicas: Vec<i32>,
    long_term: Growth,
    recent: Growth,
    /// The largest size in the previous and in the current window. A window lasts until twice the
    /// peak has been appended, so it covers a whole cycle however long that takes.
    peaks: [i64; 2],
    window: Growth,
    idle_s: f64,
    /// The time that is left for new retention settings to take effect.
    adapting_s: f64,
    /// Whether it was being reassigned at the last observation.
    was_moving: bool,
    was_offline: bool,
    /// Whether it last shrank because a move replaced its largest replica.
    is_refilling: bool,
    /// Whether it has been seen at the top of its cycle.
    pub(crate) has_peaked: bool,
}

fn is_offline(one: &Partition) -> bool {
    one.mobility == Mobility::Pinned && one.leader.is_none()
}

impl Trend {
    pub(crate) fn new(one: &Partition) -> Self {
        Self {
            bytes: one.bytes,
            retention: one.retention,
            replicas: one.replicas.clone(),
            peaks: [one.bytes; 2],
            was_moving: one.is_moving,
            was_offline: is_offline(one),
            ..Self::default()
        }
    }

    pub(crate) fn record(&mut self, one: &Partition, seconds: f64) {
        // No broker may report the size of an offline partition, so its return is not growth.
        if std::mem::replace(&mut self.was_offline, is_offline(one)) || self.was_offline {
            self.bytes = one.bytes;
        }
        let has_moved = one.is_moving || one.replicas.iter().any(|id| !self.replicas.contains(id));
        let growth = one.bytes - self.bytes;
        if growth >= 0 {
            self.long_term.add(
                (-seconds / RATE_MEMORY_S).exp().max(RATE_KEPT_MIN),
                growth,
                seconds,
            );
            self.recent.add(RECENT_KEPT, growth, seconds);
        } else {
            self.is_refilling = has_moved || self.was_moving;
            self.has_peaked |= !self.is_refilling;
        }
        self.idle_s = if growth > 0 { 0.0 } else { self.idle_s + seconds };
        self.window.add(1.0, growth.max(0), seconds);
        self.peaks[1] = self.peaks[1].max(one.bytes);
        let is_covered =
            self.window.bytes >= 2.0 * self.peak() as f64 && self.window.seconds >= WINDOW_MIN_S;
        if is_covered || self.window.seconds >= WINDOW_MAX_S {
            (self.peaks, self.window) = ([self.peaks[1], one.bytes], Growth::default());
        }
        // Without writes, or with other settings, the old peak does not return.
        let is_idle = self.idle_s >= HOUR_S || self.long_term.bytes == 0.0 && self.rate().is_some();
        let is_adapting = self.adapting_s > 0.0 || one.retention != self.retention;
        self.adapting_s =
            if one.retention == self.retention { self.adapting_s - seconds } else { ADAPTING_S };
        if is_idle && !self.is_refilling || is_adapting {
            (self.peaks, self.has_peaked) = ([one.bytes; 2], false);
        }
        (self.bytes, self.retention, self.was_moving) = (one.bytes, one.retention, has_moved);
        self.replicas.clone_from(&one.replicas);
    }

    fn peak(&self) -> i64 {
        self.peaks[0].max(self.peaks[1]).max(self.bytes)
    }

    pub(crate) fn rate(&self) -> Option<i64> {
        self.long_term.rate()
    }
}

/// The bytes that producers append to a partition in this time.
fn appended_in(one: &Partition, ms: i64) -> i64 {
    (one.rate as f64 * ms as f64 / 1000.0) as i64
}

/// The size to which retention reduces a partition, and the size of the segments that it deletes.
fn cycle(one: &Partition) -> Option<(i64, i64)> {
    let retention = one.retention?;
    let by_time = retention.ms.map(|ms| appended_in(one, ms));
    let floor = retention.bytes.into_iter().chain(by_time).min()?;
    Some((floor, retention.segment_bytes.min(appended_in(one, retention.segment_ms))))
}

/// Sets the rates and the peaks of one topic's partitions. One that has not been seen at its peak
/// is expected to exceed its retention by as much as any other has, up to one segment.
pub(crate) fn estimate(topic: &mut [Partition], trends: &[Trend]) {
    let known: Vec<i64> = trends.iter().filter_map(Trend::rate).collect();
    let mean_rate = known.iter().sum::<i64>() / known.len().max(1) as i64;
    for (one, trend) in topic.iter_mut().zip(trends) {
        one.rate = trend.rate().unwrap_or(mean_rate);
        one.recent_rate = trend.recent.rate().unwrap_or(mean_rate);
        one.peak_bytes = trend.peak();
    }
    let largest = topic.iter().map(|one| one.peak_bytes).max().unwrap_or(0);
    // A size far beyond the cycle comes from an earlier load, and shows nothing about the others.
    let overhangs = topic.iter().filter_map(|one| {
        let (floor, segment) = cycle(one)?;
        Some(one.peak_bytes - floor).filter(|overhang| *overhang <= 2 * segment)
    });
    let overhang = overhangs.max().unwrap_or(0);
    for (one, _) in topic.iter_mut().zip(trends).filter(|(_, trend)| !trend.has_peaked) {
        let top =
            cycle(one).map(|(floor, segment)| floor.saturating_add(segment.min(overhang.max(0))));
        let expected = match (one.tiered, cycle(one)) {
            // A replica that started from the object store weighs as if it had always been there.
            (Some(tiered), _) => {
                let whole = tiered.remote_bytes + tiered.pending_bytes;
                top.filter(|_| mean_rate > 0).map_or(whole, |top| top.min(whole))
            }
            (None, Some((floor, segment))) if overhang > 0 && one.bytes >= floor / 2 => {
                top.map_or(0, |top| top.min(one.bytes + segment))
            }
            (None, _) => 0,
        };
        one.peak_bytes = one.peak_bytes.max(expected.min(largest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_changes_neither_the_rate_nor_the_peak_until_the_writes_stop() {
        let sized = |bytes| Partition { bytes, ..Partition::default() };
        let mut trend = Trend::new(&sized(2_000));
        let mut observe = |seconds, bytes| {
            trend.record(&sized(bytes), seconds);
            (trend.peak(), trend.rate())
        };
        assert_eq!(observe(10.0, 3_000), (3_000, Some(100)));
        assert_eq!(observe(10.0, 10), (3_000, Some(100)));
        assert_eq!(observe(HOUR_S, 10), (10, Some(0)));
    }

    #[test]
    fn return_of_an_offline_partition_is_not_traffic() {
        let mut trend =
            Trend::new(&Partition { mobility: Mobility::Pinned, ..Partition::default() });
        trend.record(&Partition { bytes: 5_000, ..Partition::default() }, 1.0);
        assert_eq!((trend.peak(), trend.rate()), (5_000, Some(0)));
    }

    fn kept_for(days: i64, bytes: i64) -> Partition {
        let ms = days * 24 * 3_600_000;
        let retention =
            Retention { bytes: None, ms: Some(ms), segment_bytes: 1 << 30, segment_ms: ms };
        Partition { bytes, retention: Some(retention), ..Partition::default() }
    }

    #[test]
    fn lower_retention_lowers_the_peak_although_segments_are_deleted_later() {
        let mut trend = Trend::new(&kept_for(7, 7_000));
        for bytes in [7_001, 7_002, 1_000] {
            trend.record(&kept_for(1, bytes), 100.0);
        }
        assert_eq!(trend.peak(), 1_000);
    }

    #[test]
    fn small_partition_far_from_its_retention_does_not_weigh_as_much_as_a_large_one() {
        let mut trends = [kept_for(7, 500_000_000), kept_for(7, 0)].each_ref().map(Trend::new);
        let mut topic = [kept_for(7, 500_000_000), kept_for(7, 10_000)];
        trends.iter_mut().zip(&topic).for_each(|(trend, one)| trend.record(one, 1.0));
        estimate(&mut topic, &trends);
        assert_eq!(topic.map(|one| one.peak_bytes), [500_000_000, 10_000]);
    }
}
