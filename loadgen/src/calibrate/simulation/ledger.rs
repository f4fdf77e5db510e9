//! The stub's record of a run, and the time of every step of every record that follows from it.
//!
//! Times are seconds on the simulation's clock. Nothing here uses loadgen's own accounting.

use runtime::clock::{self, Nanos};
use std::collections::BTreeMap;

/// The most by which the simulator's random delays separate loadgen's clock reading from the
/// stub's.
pub(super) const JITTER: f64 = 0.008;
pub(super) const NEVER: f64 = f64::INFINITY;

pub(super) fn now() -> f64 {
    clock::now().0 as f64 / 1e9
}

pub(super) fn nanos(seconds: f64) -> Nanos {
    Nanos((seconds * 1e9) as u64)
}

/// A value that is known to lie between two bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds(pub(super) f64, pub(super) f64);

impl Bounds {
    pub(super) fn exactly(value: f64) -> Self {
        Self(value, value)
    }

    pub(super) fn around(value: f64, margin: f64) -> Self {
        Self(value - margin, value + margin)
    }

    pub(super) fn map(self, of: impl Fn(f64) -> f64) -> Self {
        Self(of(self.0), of(self.1))
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self(self.0 + other.0, self.1 + other.1)
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self(self.0 - other.1, self.1 - other.0)
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self(self.0.max(other.0), self.1.max(other.1))
    }

    /// 1 if this time is certainly in the period, 0 if it is certainly not, and else either.
    pub(super) fn is_in(self, (from, to): (f64, f64)) -> Self {
        Self(f64::from(self.0 >= from && self.1 < to), f64::from(self.1 >= from && self.0 < to))
    }
}

pub(super) fn sum(values: impl IntoIterator<Item = Bounds>) -> Bounds {
    values.into_iter().fold(Bounds(0.0, 0.0), Bounds::plus)
}

pub(super) fn max(values: impl IntoIterator<Item = Bounds>) -> Bounds {
    values.into_iter().fold(Bounds(0.0, 0.0), Bounds::max)
}

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// The index of the partition among all partitions of the run.
    pub(super) partition: usize,
    pub(super) scheduled: f64,
    /// The scheduled time of the first record of its batch.
    pub(super) batch_scheduled: f64,
    /// When its first request and its last request left loadgen.
    pub(super) sent: f64,
    pub(super) last_sent: f64,
    /// When its final response reached loadgen's machine.
    pub(super) answered: f64,
    pub(super) is_rejected: bool,
    pub(super) offset: Option<i64>,
    pub(super) is_aborted: bool,
    /// Whether retention or compaction has removed it.
    pub(super) is_removed: bool,
    pub(super) is_fetched: bool,
}

impl Record {
    /// Whether the cluster has promised to store the record.
    pub(super) fn is_promised(&self) -> bool {
        !self.is_rejected && !self.is_aborted
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_promised() && self.offset.is_none()
    }
}

/// One assignment of one consumer.
#[derive(Debug, Default)]
pub(super) struct Assignment {
    pub(super) group: usize,
    /// The fetch responses: when each reached loadgen's machine, and its records.
    pub(super) responses: Vec<(f64, Vec<usize>)>,
}

#[derive(Debug)]
pub(super) struct Commit {
    pub(super) group: usize,
    pub(super) partition: usize,
    pub(super) offset: i64,
    pub(super) sent: f64,
    pub(super) answered: f64,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The ID of the run, from the names of its topics.
    pub(super) run: String,
    pub(super) records: Vec<Record>,
    /// The index of each record, by its partition, producer and sequence number.
    pub(super) known: BTreeMap<(usize, u32, u64), usize>,
    pub(super) assignments: Vec<Assignment>,
    pub(super) commits: Vec<Commit>,
    pub(super) requests: u64,
    pub(super) batches: u64,
    pub(super) batch_bytes: u64,
    pub(super) retries: u64,
    pub(super) highest_epoch: i16,
    pub(super) rejected_connections: u64,
    pub(super) retried_records: u64,
    /// The offsets that retention or compaction has removed, whatever they held.
    pub(super) removed_offsets: u64,
    /// The periods in which loadgen was suspended.
    pub(super) pauses: Vec<(f64, f64)>,
}

/// When the steps of one record happened.
pub(super) struct Steps {
    pub(super) sent: Bounds,
    pub(super) answered: Bounds,
    /// The same as `answered`, or `NEVER` for a rejected record.
    pub(super) acknowledged: Bounds,
    /// By group.
    pub(super) processed: Vec<Bounds>,
    pub(super) committed: Vec<Bounds>,
}

impl Ledger {
    /// The scheduled time of the first record.
    pub(super) fn start(&self) -> Option<f64> {
        self.records.iter().map(|record| record.scheduled).reduce(f64::min)
    }

    /// The first time from `at` on at which loadgen runs.
    pub(super) fn resumed(&self, at: f64) -> f64 {
        let pause = self.pauses.iter().find(|(from, to)| (*from..*to).contains(&at));
        pause.map_or(at, |(_, to)| *to)
    }

    /// When loadgen sees what reaches its machine at `at`.
    fn seen(&self, at: f64) -> Bounds {
        Bounds(self.resumed(at) - 0.001, self.resumed(at + JITTER) + JITTER)
    }

    /// When loadgen wrote what the stub read at `at`. A pause can interrupt the writing.
    fn written(&self, at: f64) -> Bounds {
        let pause = self.pauses.iter().find(|(from, to)| (*from..to + JITTER).contains(&at));
        Bounds(pause.map_or(at, |(from, _)| *from) - JITTER, self.resumed(at + JITTER) + JITTER)
    }

    /// The steps of every record, if a consumer needs `processing` seconds for each.
    pub(super) fn steps(&self, groups: usize, processing: f64, has_acks: bool) -> Vec<Steps> {
        let never = Bounds::exactly(NEVER);
        let of = |record: &Record| {
            let sent = self.written(record.sent);
            let answered = if has_acks { self.seen(record.answered) } else { sent };
            Steps {
                sent,
                answered,
                acknowledged: if record.is_rejected { never } else { answered },
                processed: vec![never; groups],
                committed: vec![never; groups],
            }
        };
        let mut steps: Vec<Steps> = self.records.iter().map(of).collect();
        // A consumer drops the records that it has not processed when it loses their partition. The
        // next assignment fetches them again, so a record's last response counts.
        for assignment in &self.assignments {
            let mut busy_until = Bounds(0.0, 0.0);
            for (at, records) in &assignment.responses {
                for record in records {
                    busy_until = busy_until.max(self.seen(*at)).map(|at| at + processing);
                    steps[*record].processed[assignment.group] = busy_until;
                }
            }
        }
        for commit in self.commits.iter().rev() {
            for (record, steps) in self.records.iter().zip(&mut steps) {
                let is_covered = record.offset.is_some_and(|offset| offset < commit.offset);
                if record.partition == commit.partition && is_covered {
                    steps.committed[commit.group] = self.seen(commit.answered);
                }
            }
        }
        steps
    }

    /// The service time of a record's last request.
    pub(super) fn service(&self, record: &Record) -> Bounds {
        self.seen(record.answered).minus(self.written(record.last_sent))
    }
}
