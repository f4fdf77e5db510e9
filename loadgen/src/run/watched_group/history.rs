//! Derives a group's lag and its trend from samples of its offsets.
//!
//! The lag by commits is a sawtooth: it rises with the load and drops at each commit. Only the
//! troughs show whether the group keeps up, so the trend compares an early trough with a late one.

use crate::run::accounting::keeping_up::ACHIEVED_MIN;
use crate::verdict::watched_group::{LagTrend, WatchedGroup};
use crate::workers::layout::Layout;
use crate::workers::progress::Window;
use runtime::clock::Nanos;
use std::sync::Arc;
use std::time::Duration;

/// A period of this number of commit intervals contains a commit of every consumer.
const PERIOD_INTERVALS: f64 = 1.25;
/// The troughs of a group that keeps up differ by the load of this time, and by this number of
/// records, besides the error of sampling.
const JITTER_S: f64 = 0.1;
const JITTER_RECORDS: f64 = 2.0;
/// A lag counts as stable only if it was observed for this multiple of the troughs' uncertainty.
const STABLE_SPAN_FACTOR: f64 = 20.0;
/// The interval of this number of commits decides whether the next one is overdue.
const RECENT_COMMITS: usize = 64;
/// The result keeps the extremes of at most this number of periods for its chart.
const CHART_PERIODS: usize = 300;

/// The offsets of each partition of the run.
pub(super) struct Offsets {
    pub(super) committed: Vec<Option<i64>>,
    pub(super) ends: Vec<i64>,
}

/// The sums over all partitions at one time.
#[derive(Clone, Copy)]
struct Sample {
    at: Nanos,
    lag: i64,
    /// The part of the lag that is not just waiting for the next commit: what each partition's
    /// latest commit left, or all of its lag if a commit is overdue.
    backlog: i64,
    end: i64,
    follows_commit: bool,
    /// The time since the previous sample, within which the commit happened.
    step_s: f64,
}

#[derive(Clone, Copy, Default)]
struct Partition {
    committed: Option<i64>,
    end: i64,
    committed_at: Option<Nanos>,
    /// The lag right after the latest commit.
    left: i64,
    /// The time since which the partition has had a lag and no commit.
    pending_since: Option<Nanos>,
}

impl Partition {
    /// The lag, or its upper bound if the partition has no commit.
    fn lag_max(&self) -> i64 {
        self.end - self.committed.unwrap_or(0)
    }
}

/// All observations of a group.
pub(super) struct History {
    layout: Arc<Layout>,
    /// The latest state, which is empty until a request succeeds.
    partitions: Vec<Partition>,
    /// Each sample, or the reason why the lag was unknown.
    samples: Vec<(Nanos, Result<Sample, String>)>,
    /// One estimate of the commit interval for each sample that follows a commit.
    intervals_ns: Vec<u64>,
}

fn seconds(from: Nanos, to: Nanos) -> f64 {
    to.since(from) as f64 / 1e9
}

fn median(intervals_ns: &[u64]) -> Option<Duration> {
    let (mut all, middle) = (intervals_ns.to_vec(), intervals_ns.len() / 2);
    (!all.is_empty()).then(|| Duration::from_nanos(*all.select_nth_unstable(middle).1))
}

fn commit_period_s(interval: Duration) -> f64 {
    interval.as_secs_f64() * PERIOD_INTERVALS + JITTER_S
}

/// The sample with the lowest lag, preferably one that follows a commit.
fn trough(samples: &[Sample]) -> Sample {
    let lowest = samples.iter().min_by_key(|one| (!one.follows_commit && one.lag > 0, one.lag));
    *lowest.expect("a period has a sample")
}

impl History {
    pub(super) fn new(layout: Arc<Layout>) -> Self {
        Self { layout, partitions: Vec::new(), samples: Vec::new(), intervals_ns: Vec::new() }
    }

    pub(super) fn push(&mut self, at: Nanos, offsets: Result<Offsets, String>) {
        let previous = self.samples.last().map_or(at, |(previous, _)| *previous);
        let sample = offsets.and_then(|offsets| {
            let follows_commit = self.update(previous, at, &offsets);
            let (end, step_s) = (offsets.ends.iter().sum(), seconds(previous, at));
            Ok(Sample {
                at,
                lag: self.lag()?,
                backlog: self.backlog(at),
                end,
                follows_commit,
                step_s,
            })
        });
        self.samples.push((at, sample));
    }

    /// Stores the offsets, and returns whether the group has committed since the previous sample.
    fn update(&mut self, previous: Nanos, at: Nanos, offsets: &Offsets) -> bool {
        let is_first = self.partitions.is_empty();
        self.partitions.resize(offsets.ends.len(), Partition::default());
        // An idle partition overstates the interval by the time between its commits, and a starved
        // one by its wait for a commit. The estimate is the smaller of the two.
        let (mut shortest_gap, mut longest_wait) = (u64::MAX, None);
        for (slot, partition) in self.partitions.iter_mut().enumerate() {
            if !is_first && offsets.committed[slot] > partition.committed {
                let wait = at.since(partition.pending_since.take().unwrap_or(previous));
                let gap =
                    partition.committed_at.replace(at).map_or(u64::MAX, |last| at.since(last));
                (shortest_gap, longest_wait) =
                    (shortest_gap.min(gap), longest_wait.max(Some(wait)));
            }
            (partition.committed, partition.end) = (offsets.committed[slot], offsets.ends[slot]);
            if is_first || partition.committed_at == Some(at) {
                partition.left = partition.lag_max();
            }
            if partition.lag_max() > 0 {
                partition.pending_since.get_or_insert(at);
            }
        }
        self.intervals_ns.extend(longest_wait.map(|wait| wait.min(shortest_gap)));
        longest_wait.is_some()
    }

    fn backlog(&self, at: Nanos) -> i64 {
        let recent = self.intervals_ns.rchunks(RECENT_COMMITS).next().and_then(median);
        let period_s = recent.map_or(0.0, commit_period_s);
        let is_overdue =
            |one: &Partition| one.pending_since.is_some_and(|since| seconds(since, at) > period_s);
        self.partitions
            .iter()
            .map(|one| if is_overdue(one) { one.lag_max() } else { one.left })
            .sum()
    }

    fn has_commits(&self) -> bool {
        self.partitions.iter().any(|one| one.committed.is_some())
    }

    fn lag(&self) -> Result<i64, String> {
        if !self.has_commits() {
            return Err("it has no committed offset for the topic; check its name, and that its \
                        consumers run and commit"
                .to_owned());
        }
        let lag_of = |(slot, one): (usize, &Partition)| {
            let (topic, partition) = self.layout.place(slot);
            match one.committed {
                Some(offset) if offset <= one.end => Ok(one.end - offset),
                Some(_) => Err(format!("its offset for {topic}-{partition} is beyond the log end")),
                // A partition that never had a record has nothing to commit.
                None if one.end == 0 => Ok(0),
                None => Err(format!("it has no committed offset for {topic}-{partition}")),
            }
        };
        self.partitions.iter().enumerate().map(lag_of).sum()
    }

    pub(super) fn sample_count(&self) -> usize {
        self.samples.len()
    }

    /// The latest log end offsets, if a request has succeeded.
    pub(super) fn ends(&self) -> Option<Vec<i64>> {
        (!self.partitions.is_empty()).then(|| self.partitions.iter().map(|one| one.end).collect())
    }

    /// An upper bound of the uncommitted offsets below `target`, and whether it is exact.
    pub(super) fn remaining(&self, target: &[i64]) -> (i64, bool) {
        let each = self.partitions.iter().zip(target);
        let remaining = each.map(|(one, end)| (end - one.committed.unwrap_or(0)).max(0)).sum();
        (remaining, matches!(self.samples.last(), Some((_, Ok(_)))))
    }

    /// Whether the group has commits, and may lag by more than `records` in a partition.
    pub(super) fn lags_by_more_than(&self, records: i64) -> bool {
        let lags = |one: &Partition| one.lag_max() > records;
        self.has_commits() && self.partitions.iter().any(lags)
    }

    /// The median commit interval, if the group has committed since the first sample.
    pub(super) fn commit_interval(&self) -> Option<Duration> {
        median(&self.intervals_ns)
    }

    fn known(&self) -> impl DoubleEndedIterator<Item = &Sample> {
        self.samples.iter().flat_map(|(_, sample)| sample)
    }

    /// The figures of the measurement. The producers hold records back for up to `burst_s`.
    pub(super) fn evaluate(
        &self,
        window: Window,
        burst_s: f64,
        end_records: Option<i64>,
    ) -> WatchedGroup {
        // The first sample after the end is included if it failed, because it may have hung.
        let after = self.samples.iter().find(|(at, _)| *at >= window.end());
        let measured = self.samples.iter().filter(|(at, _)| window.contains(*at));
        let (mut unbroken, mut gap, mut max_records) = (Vec::new(), None, None);
        for (_, sample) in measured.chain(after.filter(|(_, sample)| sample.is_err())) {
            match sample {
                Ok(sample) => {
                    max_records = max_records.max(Some(sample.lag));
                    unbroken.push(*sample);
                }
                Err(why) => (unbroken, gap) = (Vec::new(), Some(why)),
            }
        }
        let mut found = WatchedGroup {
            gap: gap.cloned(),
            start_records: self
                .samples
                .first()
                .and_then(|(_, first)| Some(first.as_ref().ok()?.lag)),
            max_records,
            end_records,
            commit_interval_s: self.commit_interval().map(|interval| interval.as_secs_f64()),
            points: self.points(window),
            ..WatchedGroup::default()
        };
        let trend = match unbroken[..] {
            [first, .., last] if seconds(first.at, last.at) >= window.seconds() / 2.0 => self
                .period_s(window, end_records)
                .and_then(|period_s| compare_troughs(&unbroken, period_s, burst_s)),
            _ => Err(gap
                .map_or("there were too few samples; raise --duration", |why| why)
                .to_owned()),
        };
        match trend {
            Ok((trend, from, to)) => {
                let (growth, span_s) = (to.lag - from.lag, seconds(from.at, to.at));
                (found.trend, found.growth_per_s) = (trend, Some(growth as f64 / span_s));
                found.committed_per_s = Some((to.end - from.end - growth) as f64 / span_s);
            }
            Err(why) => found.cause = Some(why),
        }
        found
    }

    /// The time within which every consumer commits, or the reason why the group seems stopped.
    fn period_s(&self, window: Window, end_records: Option<i64>) -> Result<f64, String> {
        let advice = "check that its consumers run, or raise --duration if they commit rarely";
        let last = self.known().rfind(|sample| sample.follows_commit);
        let Some((last, interval)) = last.zip(self.commit_interval()) else {
            return Err(format!("it did not commit during the run; {advice}"));
        };
        let period_s = commit_period_s(interval);
        let idle_s = seconds(last.at, window.end());
        if idle_s > period_s && end_records.is_none_or(|remaining| remaining > last.lag) {
            return Err(format!(
                "it stopped committing {idle_s:.1} s before the end of the load; {advice}"
            ));
        }
        Ok(period_s)
    }

    fn points(&self, window: Window) -> Vec<(f64, f64)> {
        let (known, mut kept): (Vec<&Sample>, Vec<&Sample>) = (self.known().collect(), Vec::new());
        for period in known.chunks(known.len().div_ceil(CHART_PERIODS).max(1)) {
            kept.extend(period.iter().min_by_key(|sample| sample.lag));
            kept.extend(period.iter().max_by_key(|sample| sample.lag));
        }
        kept.sort_by_key(|sample| sample.at);
        kept.dedup_by_key(|sample| sample.at);
        kept.iter().map(|sample| (window.second_of(sample.at), sample.lag as f64)).collect()
    }
}

/// The trend of two or more consecutive samples, and the troughs from which it follows.
fn compare_troughs(
    samples: &[Sample],
    period_s: f64,
    burst_s: f64,
) -> Result<(LagTrend, Sample, Sample), String> {
    let (first, last) = (samples[0], samples[samples.len() - 1]);
    let span_s = seconds(first.at, last.at);
    let too_short = |needed_s: f64| {
        let advised_s = (needed_s * 2.0).ceil();
        format!("{span_s:.0} s of its commits are too few to compare; set --duration {advised_s}s")
    };
    if span_s <= 2.0 * period_s {
        return Err(too_short(2.0 * period_s));
    }
    let period_s = period_s.max(span_s / 5.0);
    let until = |end_s: f64| samples.partition_point(|one| seconds(first.at, one.at) <= end_s);
    let (before, last_period) = samples.split_at(until(span_s - period_s));
    // The lowest trough is the baseline, so that a backlog at the start hides no later growth.
    let [early, lowest, late] = [&samples[..until(period_s)], before, last_period].map(trough);
    let rate = (last.end - first.end) as f64 / span_s;
    let uncertain_s = |high: Sample| high.step_s + burst_s + JITTER_S;
    let exceeds = |high: Sample, low: Sample| {
        let allowed_s = uncertain_s(high).max((1.0 - ACHIEVED_MIN) * span_s);
        // Troughs also move when the consumers' commits drift apart or their shares vary.
        (high.lag - low.lag).min(high.backlog) as f64 > rate * allowed_s + JITTER_RECORDS
    };
    if exceeds(late, lowest) {
        Ok((LagTrend::Growing, lowest, late))
    } else if span_s < STABLE_SPAN_FACTOR * uncertain_s(late) {
        Err(too_short(STABLE_SPAN_FACTOR * uncertain_s(late)))
    } else {
        Ok((if exceeds(early, late) { LagTrend::Draining } else { LagTrend::Stable }, early, late))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::TopicView;

    /// Two partitions that each receive 500 records/s from second 0. The measurement starts at
    /// second 5. `offset` gives a partition's committed offset at a time.
    fn watch(
        length_s: f64,
        backlog: f64,
        offset: impl Fn(usize, f64) -> Option<f64>,
    ) -> WatchedGroup {
        let topic = TopicView { name: "t".to_owned(), leaders: vec![String::new(); 2] };
        let mut history = History::new(Arc::new(Layout::new(vec![topic])));
        let nanos = |at_s: f64| Nanos((at_s * 1e9) as u64);
        for at_s in (0..).map(|step| f64::from(step) * 0.103).take_while(|s| *s < length_s + 20.0) {
            // The log ends with a transaction marker, which the consumers never commit.
            let end = (backlog + 500.0 * at_s.min(5.0 + length_s)) as i64 + 1;
            let committed =
                [0, 1].map(|slot| Some((offset(slot, at_s)? as i64).min(end - 1))).into();
            history.push(nanos(at_s), Ok(Offsets { committed, ends: vec![end; 2] }));
        }
        let (remaining, is_known) = history.remaining(&history.ends().unwrap());
        let window = Window::new(nanos(5.0), nanos(5.0 + length_s));
        history.evaluate(window, 0.0, is_known.then_some(remaining))
    }

    fn last_commit_s(at_s: f64, interval_s: f64, phase: f64) -> f64 {
        (((at_s / interval_s + phase).floor() - phase) * interval_s).max(0.0)
    }

    #[test]
    fn trend_follows_the_speed_of_the_group_at_any_commit_interval_phase_and_backlog() {
        let cases = [
            (900.0, 0.0, LagTrend::Stable),
            (500.0, 50e3, LagTrend::Stable),
            (600.0, 50e3, LagTrend::Draining),
            (485.0, 0.0, LagTrend::Growing),
            (485.0, 50e3, LagTrend::Growing),
            (50.0, 0.0, LagTrend::Growing),
        ];
        for (speed, backlog, trend) in cases {
            for interval_s in [0.01, 1.0, 5.0] {
                for phases in [[0.0, 0.0], [0.1, 0.3], [0.45, 0.95], [0.8, 0.8]] {
                    let found = watch(30.0, backlog, |slot, at_s| {
                        let at_s = last_commit_s(at_s, interval_s, phases[slot]);
                        Some(f64::min(speed * at_s, backlog + 500.0 * at_s))
                    });
                    assert_eq!(found.trend, trend, "{speed} {interval_s} {phases:?}: {found}");
                    let rate = if trend == LagTrend::Stable { 1000.0 } else { 2.0 * speed };
                    assert!((found.committed_per_s.unwrap() / rate - 1.0).abs() < 0.1, "{found}");
                }
            }
        }
    }

    #[test]
    fn consumers_whose_commits_drift_apart_keep_up() {
        for phase in [0.0, 0.3, 0.6] {
            let found = watch(30.0, 0.0, |slot, at_s| {
                Some(500.0 * last_commit_s(at_s, [5.0, 5.4][slot], phase))
            });
            assert_eq!(found.trend, LagTrend::Stable, "{phase}: {found}");
        }
    }

    #[test]
    fn group_or_partition_without_commits_has_an_unknown_lag() {
        for (found, cause) in [
            (watch(30.0, 0.0, |_, _| None), "check its name"),
            (watch(30.0, 0.0, |slot, at_s| (slot == 0).then_some(500.0 * at_s)), "t-1"),
        ] {
            assert_eq!([found.start_records, found.max_records, found.end_records], [None; 3]);
            assert!(found.trend == LagTrend::Unknown && found.cause.unwrap().contains(cause));
        }
        let late = watch(30.0, 0.0, |_, at_s| (at_s > 8.0).then_some(500.0 * at_s));
        assert!(late.trend == LagTrend::Stable && late.max_text().starts_with(">="), "{late}");
    }

    #[test]
    fn short_run_or_stopped_group_has_a_lag_but_no_trend() {
        let offset = |at_s: f64| Some(500.0 * last_commit_s(at_s, 5.0, 0.0));
        for (length_s, stop_s, cause) in
            [(8.0, 99.0, "set --duration"), (30.0, 26.0, "stopped"), (30.0, 0.0, "did not commit")]
        {
            let found = watch(length_s, 0.0, |_, at_s| offset(at_s.min(stop_s)));
            assert!(found.trend == LagTrend::Unknown && found.max_records > Some(4800), "{found}");
            assert!(found.conclusion().contains(cause), "{found}");
        }
        let one_stopped = watch(30.0, 0.0, |slot, at_s| offset(at_s.min([99.0, 21.0][slot])));
        assert_eq!(one_stopped.trend, LagTrend::Growing);
    }
}
