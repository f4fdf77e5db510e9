//! The consumer lag that follows from the stub's ledger.

use super::ledger::{Bounds, JITTER, NEVER, Record, Steps, max, sum};
use super::oracle::Oracle;
use serde_json::Value;

/// The acknowledged records that a group has not yet processed or committed at one time.
pub(super) struct Pending {
    pub(super) by_partition: Vec<Bounds>,
    /// The seconds since the oldest of them was scheduled, and since the first was acknowledged.
    pub(super) age: Bounds,
    pub(super) wait: Bounds,
}

impl Pending {
    pub(super) fn records(&self) -> Bounds {
        sum(self.by_partition.iter().copied())
    }
}

impl Oracle<'_> {
    fn pending(&self, at: f64, done: impl Fn(&Steps) -> Bounds) -> Pending {
        let none = Bounds(0.0, 0.0);
        let partitions = self.scenario.topics * self.scenario.partitions;
        let mut pending = Pending { by_partition: vec![none; partitions], age: none, wait: none };
        // A lost record stops counting once the group has passed the offset that it was promised.
        let is_stored = |record: &Record| record.offset.is_some();
        for (record, steps) in self.records() {
            let (acknowledged, done) = (steps.acknowledged, done(steps));
            if acknowledged.0 > at || self.ledger.resumed(done.1) + JITTER <= at {
                continue;
            }
            let is_certain = f64::from(acknowledged.1 <= at && done.0 > at && is_stored(record));
            let total = &mut pending.by_partition[record.partition];
            *total = total.plus(Bounds(is_certain, 1.0));
            let age = at - record.scheduled;
            pending.age = pending.age.max(Bounds(age * is_certain, age));
            let wait = Bounds((at - acknowledged.1) * is_certain, at - acknowledged.0);
            pending.wait = pending.wait.max(wait);
        }
        pending
    }

    pub(super) fn unprocessed(&self, group: usize, at: f64) -> Pending {
        self.pending(at, |steps| steps.processed[group])
    }

    fn uncommitted(&self, group: usize, at: f64) -> Bounds {
        self.pending(at, |steps| steps.committed[group]).records()
    }

    /// The times of the lag samples up to `until`. They count from the start of the measurement.
    fn sample_times(&self, after: f64, until: f64) -> Vec<f64> {
        let interval = self.scenario.lag_interval;
        let times = (-200..1000).map(|step| self.window.0 + 1e-4 + f64::from(step) * interval);
        times.filter(|at| *at > after + 1e-3 && *at < until + 1e-3).collect()
    }

    pub(super) fn check_lag(&mut self) {
        let groups = self.scenario.active_groups();
        let reported = self.reported("lag/groups").as_array().unwrap().len();
        self.require("lag/groups", reported == groups, groups);
        let times =
            if groups == 0 { Vec::new() } else { self.sample_times(self.window.0, self.window.1) };
        self.equal("lag/samples_measured", times.len());
        self.equal("lag/errors", 0);
        if groups == 0 {
            self.equal("lag/samples", 0);
            self.equal("partitions/0/max_lag_records", Value::Null);
            return self.equal("lag/end_records", Value::Null);
        }
        self.equal("lag/interval_s", self.scenario.lag_interval);
        let before_end = self.sample_times(self.start, self.window.1).len() as f64;
        self.within("lag/samples", Bounds(before_end, NEVER));
        (0..groups).for_each(|group| self.check_group(group, &times));
        self.check_lag_series();
        self.check_peak_series(groups - 1);
        self.check_partitions(&times);
        self.check_drain();
    }

    /// The periods for which a record was certainly pending, and possibly pending, within `period`.
    fn pending_periods(
        &self,
        (record, steps): (&Record, &Steps),
        done: Bounds,
        (start, end): (f64, f64),
    ) -> [Option<(f64, f64)>; 2] {
        let certain = record.offset.map(|_| (steps.acknowledged.1, done.0));
        let possible = Some((steps.acknowledged.0, self.ledger.resumed(done.1) + JITTER));
        [certain, possible].map(|period| {
            period.map(|(from, to)| (from.max(start), to.min(end))).filter(|(from, to)| from < to)
        })
    }

    /// The most records that were pending at any instant of `period`, in each partition and, last,
    /// in all.
    fn peaks(&self, period: (f64, f64), done: impl Fn(&Steps) -> Bounds) -> Vec<Bounds> {
        let all = self.scenario.topics * self.scenario.partitions;
        let [low, high] = [0, 1].map(|side| {
            let mut changes = Vec::new();
            for one in self.records() {
                if let Some((from, to)) = self.pending_periods(one, done(one.1), period)[side] {
                    changes.extend([(from, one.0.partition, 1.0), (to, one.0.partition, -1.0)]);
                }
            }
            changes.sort_by(|a, b| a.0.total_cmp(&b.0));
            let (mut pending, mut peaks) = (vec![0.0; all + 1], vec![0.0f64; all + 1]);
            for (_, partition, change) in changes {
                for at in [partition, all] {
                    pending[at] += change;
                    peaks[at] = peaks[at].max(pending[at]);
                }
            }
            peaks
        });
        low.into_iter().zip(high).map(|(low, high)| Bounds(low, high)).collect()
    }

    /// The highest lag of a group during `period`: in all partitions, in a single one, by committed
    /// offsets, and in milliseconds.
    fn group_peaks(&self, group: usize, period: (f64, f64)) -> [Bounds; 4] {
        let mut unprocessed = self.peaks(period, |steps| steps.processed[group]);
        let uncommitted = self.peaks(period, |steps| steps.committed[group]).pop();
        let age = max(self.records().map(|one| {
            let periods = self.pending_periods(one, one.1.processed[group], period);
            let [low, high] = periods.map(|it| it.map_or(0.0, |(_, to)| to - one.0.scheduled));
            Bounds(low, high)
        }));
        // loadgen takes the records of a batch as evenly spaced, which they are not in a burst.
        let uneven = self.ledger.records.iter().filter(|_| self.scenario.has_bursts);
        let margin = uneven.map(|one| one.scheduled - one.batch_scheduled).fold(0.0, f64::max);
        let age_ms = self.in_ms(age.plus(Bounds::around(0.0, margin)));
        [unprocessed.pop().unwrap(), max(unprocessed), uncommitted.unwrap(), age_ms]
    }

    /// The maxima cover every instant of the measurement, and not only the samples.
    pub(super) fn check_peaks(&mut self, group: usize) {
        let names = ["records", "partition_records", "committed_records", "time_ms"];
        let peaks = self.group_peaks(group, (self.window.0, self.window.1 + 1e-4));
        for (name, bounds) in names.into_iter().zip(peaks) {
            let path = format!("lag/groups/{group}/max_{name}");
            match self.sample_times(self.window.0, self.window.1)[..] {
                [] => self.equal(&path, Value::Null),
                _ => self.within(&path, bounds),
            }
        }
    }

    /// The peaks of the timeline cover every instant of their seconds.
    fn check_peak_series(&mut self, group: usize) {
        let mut from = self.start;
        for (index, sample) in self.reported("series").as_array().unwrap().iter().enumerate() {
            let to = self.window.0 + 1e-4 + sample["at_s"].as_f64().unwrap().round();
            let (start, end) = (from.max(self.window.0 + 1e-4), to.min(self.window.1 + 1e-4));
            let period = if start + 1e-3 < end { (start, end) } else { (from, to) };
            // The run can end during its last second.
            if self.is_last_second(index) && period.0 > self.window.1 {
                return;
            }
            let [records, _, committed, age] = self.group_peaks(group, (period.0 - 1e-4, period.1));
            for (name, bounds) in
                [("records", records), ("committed_records", committed), ("time_ms", age)]
            {
                self.within(&format!("series/{index}/lag_peaks/{group}/{name}"), bounds);
            }
            from = to;
        }
    }

    fn is_last_second(&self, index: usize) -> bool {
        self.reported(&format!("series/{}", index + 1)).is_null()
    }

    fn check_group(&mut self, group: usize, times: &[f64]) {
        let path = format!("lag/groups/{group}");
        self.equal(&format!("{path}/group"), group);
        let samples: Vec<Pending> = times.iter().map(|at| self.unprocessed(group, *at)).collect();
        let mean = sum(samples.iter().map(Pending::records)).map(|sum| sum / times.len() as f64);
        match times {
            [] => self.equal(&format!("{path}/mean_records"), Value::Null),
            _ => self.within(&format!("{path}/mean_records"), mean),
        }
        let growth = self.unprocessed(group, self.window.1 + 1e-4).records();
        let growth = growth.minus(self.unprocessed(group, self.window.0 + 1e-4).records());
        if self.acknowledged_in(self.window).0 > 0.0 {
            self.within(
                &format!("{path}/growth_per_s"),
                growth.map(|records| records / self.scenario.duration),
            );
        }
        if times.len() < 8 {
            return self.equal(&format!("{path}/slope_per_s"), Value::Null);
        }
        let mut slopes = [Vec::new(), Vec::new()];
        for (later, earlier) in
            (0..times.len()).flat_map(|later| (0..later).map(move |at| (later, at)))
        {
            let growth = samples[later].records().minus(samples[earlier].records());
            slopes[0].push(growth.0 / (times[later] - times[earlier]));
            slopes[1].push(growth.1 / (times[later] - times[earlier]));
        }
        slopes.iter_mut().for_each(|slopes| slopes.sort_by(f64::total_cmp));
        let count = slopes[0].len();
        let median = Bounds(slopes[0][(count - 1) / 2] - 0.01, slopes[1][count / 2] + 0.01);
        self.within(&format!("{path}/slope_per_s/0"), median);
    }

    /// An age in milliseconds, with the margin for the clocks of agents and for rounding.
    fn in_ms(&self, age: Bounds) -> Bounds {
        Bounds(age.0 * 998.0 - 1.0, age.1 * 1002.0 + 1.0)
    }

    fn check_lag_series(&mut self) {
        for (index, sample) in self.reported("series").as_array().unwrap().iter().enumerate() {
            let end = self.window.0 + sample["at_s"].as_f64().unwrap().round();
            let path = format!("series/{index}");
            let Some(at) = self.sample_times(self.start, end).pop() else {
                self.equal(&format!("{path}/lag_records"), Vec::<i64>::new());
                self.equal(&format!("{path}/lag_time_max_ms"), Value::Null);
                continue;
            };
            let mut age = Bounds(0.0, 0.0);
            if sample["lag_records"].as_array().unwrap().is_empty() {
                let has_ended = self.is_last_second(index) && end > self.window.1 + 1e-3;
                self.require(&format!("{path}/lag_records"), has_ended, "a sample");
                continue;
            }
            for group in 0..self.scenario.groups {
                let pending = self.unprocessed(group, at);
                age = age.max(pending.age);
                self.within(&format!("{path}/lag_records/{group}"), pending.records());
                self.within(
                    &format!("{path}/lag_committed_records/{group}"),
                    self.uncommitted(group, at),
                );
            }
            self.within(&format!("{path}/lag_time_max_ms"), self.in_ms(age));
        }
    }

    fn check_partitions(&mut self, times: &[f64]) {
        let of = |group: usize| self.peaks((0.0, NEVER), |steps| steps.processed[group]);
        let peaks: Vec<_> = (0..self.scenario.groups).map(of).collect();
        for index in (0..peaks[0].len() - 1).filter(|_| !times.is_empty()) {
            let peak = max(peaks.iter().map(|of_group| of_group[index]));
            self.within(&format!("partitions/{index}/max_lag_records"), peak);
        }
        for (rank, place) in self.reported("lag/worst").as_array().unwrap().iter().enumerate() {
            let (group, partition) =
                (place["group"].as_u64().unwrap() as usize, self.partition_of(place));
            let path = format!("lag/worst/{rank}");
            for (index, point) in place["points"].as_array().unwrap().iter().enumerate().step_by(3)
            {
                let at = self.window.0 + 1e-4 + point[0].as_f64().unwrap();
                let lag = self.unprocessed(group, at).by_partition[partition];
                self.within(&format!("{path}/points/{index}/1"), lag);
            }
            let at = |index: usize| Some(self.window.0 + place["peaks"][index][0].as_f64()?);
            if let Some((from, to)) = at(0).zip(at(1)) {
                let peaks = self.peaks((from, to + 1e-4), |steps| steps.processed[group]);
                self.within(&format!("{path}/peaks/1/1"), peaks[partition]);
            }
            self.within(&format!("{path}/group"), Bounds(0.0, self.scenario.groups as f64 - 1.0));
            self.within(
                &format!("{path}/partition"),
                Bounds(0.0, self.scenario.partitions as f64 - 1.0),
            );
        }
    }

    pub(super) fn check_drain(&mut self) {
        let stored = || self.records().filter(|(record, _)| record.offset.is_some());
        let processed = max(stored().flat_map(|(_, steps)| steps.processed.clone()));
        let acknowledged =
            max(self.steps.iter().map(|steps| steps.acknowledged).filter(|at| at.0 < NEVER));
        // `--drain-timeout` is 30 s.
        if !self.has_drained() {
            return self.require(
                "lag/drain_s",
                processed.1 > self.window.1 + 29.0,
                processed.minus(acknowledged),
            );
        }
        let drain = processed.minus(acknowledged).map(|seconds| seconds.max(0.0));
        self.within("lag/drain_s", drain);
        let lost =
            self.records().filter(|(record, _)| record.offset.is_none() && !record.is_rejected);
        let lost = lost.count() * self.scenario.groups;
        self.within("lag/end_records", Bounds(0.0, lost as f64));
    }
}
