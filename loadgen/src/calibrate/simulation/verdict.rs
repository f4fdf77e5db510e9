//! The verdict that follows from the stub's ledger. Where the ledger shows neither a clear shortfall
//! nor a clear steady state, either verdict is right.

use super::ledger::{Bounds, Record, max};
use super::oracle::Oracle;
use super::scenario::{BatchFault, Scenario};

/// Whether one side of a run kept up with its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    KeptUp,
    Unclear,
    FellBehind,
}

impl Oracle<'_> {
    /// `share` is the part of its input that a side completed during the measurement, and `wait`
    /// gives the wait of its oldest pending record at a time.
    fn pace(&self, share: Bounds, wait: impl Fn(f64) -> Bounds) -> Pace {
        let (start, seconds) = (self.window.0, self.scenario.duration);
        let waits = |from: f64, to: f64| -> Vec<Bounds> {
            (0..=24).map(|step| wait(start + from + (to - from) * f64::from(step) / 24.0)).collect()
        };
        let peak =
            |quarter: f64| max(waits(quarter * seconds / 4.0, (quarter + 1.0) * seconds / 4.0));
        let peaks = [0.0, 1.0, 2.0].map(peak);
        let level = peaks.iter().fold(seconds / 4.0, |level, peak| level.min(peak.0));
        let at_end = waits(seconds - 0.55, seconds);
        if share.0 >= 0.995 || at_end[24].1 <= level + 0.02 {
            return Pace::KeptUp;
        }
        let is_high = |wait: &Bounds| wait.0 > peaks[0].1.min(seconds / 4.0) + 0.04 * seconds;
        if share.1 < 0.985 && at_end.iter().all(is_high) { Pace::FellBehind } else { Pace::Unclear }
    }

    fn acknowledged_share(&self) -> Bounds {
        let records = self.acknowledged_in(self.window);
        Bounds(records.0 / (self.offered() + 1.0), records.1 / (self.offered() - 1.0))
            .map(|share| share.min(1.0))
    }

    pub(super) fn producer_pace(&self) -> Pace {
        let share = self.acknowledged_share();
        if self.unsent() > 1.0 || self.count_measured(|record| record.is_rejected) > 0.0 {
            return if share.1 < 0.985 { Pace::FellBehind } else { Pace::Unclear };
        }
        self.pace(share, |at| {
            let ages =
                self.records().filter(|(record, _)| !record.is_rejected).map(|(record, steps)| {
                    steps
                        .acknowledged
                        .map(|then| if then > at { at - record.scheduled } else { 0.0 })
                });
            max(ages)
        })
    }

    pub(super) fn group_pace(&self, group: usize) -> Pace {
        let (start, end) = self.window;
        let growth =
            self.unprocessed(group, end).records().minus(self.unprocessed(group, start).records());
        let input = self.acknowledged_in(self.window);
        if input.0 == 0.0 {
            return Pace::Unclear;
        }
        let share = Bounds(1.0 - growth.1 / input.0, 1.0 - growth.0 / input.1);
        self.pace(share, |at| self.unprocessed(group, at).wait)
    }

    fn check_schedule_met(&mut self, pace: Pace) {
        let share = self.acknowledged_share();
        let met = self.reported("throughput/schedule_met").as_f64().unwrap();
        match pace {
            Pace::KeptUp => self.within("throughput/schedule_met", Bounds(0.99, 1.0)),
            Pace::Unclear if met == 1.0 => {}
            Pace::Unclear | Pace::FellBehind => self.within("throughput/schedule_met", share),
        }
        let growth = (1.0 - met) * self.scenario.rate;
        self.within("throughput/queue_growth_per_s", Bounds::around(growth, 0.5));
    }

    /// Whether the run asked for a group to fall behind.
    fn is_held_on_purpose(&self, group: usize) -> bool {
        let scenario = self.scenario;
        scenario.scales_consumers || scenario.late_after.is_some() && group + 1 == scenario.groups
    }

    /// With `acks=0` and no consumer, the seconds for which records kept arriving after the last one
    /// was sent. It is `None` if they arrived in time.
    pub(super) fn delivery_delay(&self) -> Option<f64> {
        let Scenario { acks, consumers, cluster, .. } = self.scenario;
        let last = |of: fn(&Record) -> f64| self.ledger.records.iter().map(of).fold(0.0, f64::max);
        let delay = last(|one| one.answered) - last(|one| one.sent) - cluster.round_trip;
        (*acks == "0" && *consumers == 0 && delay > 0.4).then_some(delay)
    }

    pub(super) fn check_verdict(&mut self) {
        if let Some(delay) = self.delivery_delay() {
            let run = self.scenario.warmup + self.scenario.duration;
            if delay > 0.6 && self.scenario.pause.is_none() {
                self.within("throughput/schedule_met", Bounds::around(run / (run + delay), 0.03));
                self.equal("exit_code", 4);
            }
            return;
        }
        let (scenario, producers) = (self.scenario, self.producer_pace());
        self.check_schedule_met(producers);
        let (mut paces, mut is_slow_application) = (vec![producers], false);
        for group in 0..scenario.active_groups() {
            let (pace, path) = (self.group_pace(group), format!("lag/groups/{group}/trend"));
            let trend = self.reported(&path).as_str().unwrap();
            match pace {
                Pace::KeptUp => self.require(&path, ["stable", "draining"].contains(&trend), pace),
                Pace::FellBehind => self.equal(&path, "growing"),
                Pace::Unclear => {}
            }
            is_slow_application |= scenario.processing > 0.0 && pace != Pace::KeptUp;
            if !self.is_held_on_purpose(group) && scenario.processing == 0.0 {
                paces.push(pace);
            }
        }
        let limit = self.reported("own_limit").as_str().unwrap_or_default();
        // Nothing but a pause delays a simulated thread.
        let is_possible = !limit.ends_with("_cpu") || scenario.pause.is_some();
        self.require("own_limit", is_possible, "no limit of loadgen's CPU");
        let cluster = &scenario.cluster;
        let is_disturbed = cluster.produce_bandwidth.is_some()
            || cluster.stall.is_some()
            || cluster.batch_fault.is_some()
            || cluster.replication_lag > 0.0
            || cluster.startup_delay > 0.0;
        if producers == Pace::FellBehind && !is_disturbed && cluster.longest_round_trip() < 0.3 {
            self.require("own_limit", !limit.is_empty(), "a limit, because the cluster has none");
        }
        let has_loss = self.reported("verification/lost") != 0;
        let has_failures = cluster.batch_fault == Some(BatchFault::Reject);
        let objectives = self.reported("objectives").as_array().unwrap();
        let (passed, success) = match objectives.iter().find(|one| one["outcome"] != "PASS") {
            None => ("passed", 0),
            Some(one) if one["outcome"] == "FAIL" => ("objective_missed", 2),
            Some(_) => ("inconclusive", 7),
        };
        let (outcome, exit_code): (&[&str], &[i64]) = if has_loss {
            (&["verification_failed"], &[3])
        } else if !limit.is_empty() && !self.reported("invalid").as_array().unwrap().is_empty() {
            (&["invalid"], &[4])
        } else if paces.contains(&Pace::FellBehind) {
            (&["overloaded"], &[4])
        } else if paces.contains(&Pace::Unclear)
            || is_slow_application
            || has_failures
            || !self.is_settled()
        {
            (&[passed, "overloaded", "invalid"], &[success, 4])
        } else {
            (&[passed], &[success])
        };
        self.require("outcome", outcome.iter().any(|one| self.result["outcome"] == *one), outcome);
        self.require(
            "exit_code",
            exit_code.iter().any(|one| self.result["exit_code"] == *one),
            exit_code,
        );
        self.check_diagnosis(producers);
        self.check_objectives();
    }

    /// A missed schedule has a diagnosis, which blames no resource of the broker without evidence.
    fn check_diagnosis(&mut self, producers: Pace) {
        let is_right = match self.reported("diagnosis/limit").as_str() {
            None => producers != Pace::FellBehind,
            Some(_) if self.result["exit_code"] == 0 => false,
            Some("unknown") => true,
            Some("loadgen_cpu") => self.scenario.pause.is_some(),
            Some(limit) => self.result["own_limit"] == limit,
        };
        self.require("diagnosis/limit", is_right, producers);
    }

    /// Whether the warm-up was sent and left no queue behind, and the consumers drained.
    fn is_settled(&self) -> bool {
        let warmup = self.ledger.records.iter().filter(|one| one.scheduled < self.window.0).count();
        let is_whole = warmup as f64 >= self.scenario.rate * self.scenario.warmup - 1.0;
        let pending = warmup as f64 - self.acknowledged_in((0.0, self.window.0)).0;
        is_whole && pending <= 0.25 * self.scenario.rate && self.has_drained()
    }

    /// Any measured value meets these objectives, and a missing one does not.
    fn check_objectives(&mut self) {
        let objectives = self.reported("objectives").as_array().unwrap();
        for (index, objective) in objectives.iter().enumerate() {
            let highest = |name: &str| {
                let groups = self.reported("lag/groups").as_array().unwrap();
                groups.iter().filter_map(|group| group[name].as_f64()).reduce(f64::max)
            };
            let found = match objective["objective"].as_str().unwrap() {
                "rate>=0%" => {
                    self.reported("throughput/schedule_met").as_f64().map(|met| met * 100.0)
                }
                "lag.max<1G" => highest("max_records"),
                "lag.time.max<1h" => highest("max_time_ms"),
                _ => continue,
            };
            let path = format!("objectives/{index}");
            self.equal(
                &format!("{path}/outcome"),
                if found.is_some() { "PASS" } else { "INCONCLUSIVE" },
            );
            if let Some(found) = found {
                self.within(&format!("{path}/found"), Bounds::exactly(found));
            }
        }
    }
}
