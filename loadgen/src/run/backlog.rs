//! `--backlog`: pauses the consumer groups until the requested bytes are unread, then resumes them
//! and measures how long they take to catch up while the load continues.

use crate::options::args::Args;
use crate::verdict::result::BacklogFound;
use crate::workers::progress::Progress;
use runtime::clock::Nanos;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A group has caught up once its lag is at most the number of records produced in this many
/// seconds.
const CAUGHT_UP_S: f64 = 0.25;
/// The least time without progress after which a run stops waiting for its backlog.
const STALL_MIN: Duration = Duration::from_secs(10);

/// The wait of a run with `--backlog-drain-ratio` for its backlog.
struct Wait {
    ratio: f64,
    timeout: Duration,
    /// The fewest records that were left to produce or to drain, and when that was.
    best: Option<(f64, Nanos)>,
}

enum Stage {
    /// The measurement has not started.
    Waiting,
    /// The groups have been paused since `since`, when `acked` records had been acknowledged.
    Growing {
        since: Nanos,
        acked: u64,
    },
    /// The groups resumed at `since`, when they had consumed `consumed` records in total.
    Shrinking {
        since: Nanos,
        consumed: u64,
    },
    Over,
}

/// The state of a run's `--backlog`.
pub(super) struct Backlog {
    wanted_bytes: f64,
    record_bytes: f64,
    groups: u64,
    stage: Stage,
    found: BacklogFound,
    wait: Option<Wait>,
    end_of_wait: Option<Result<(), String>>,
}

impl Backlog {
    pub(super) fn of(args: &Args) -> Option<Self> {
        let stage = Stage::Waiting;
        let (record_bytes, groups) = (args.record_bytes(), u64::from(args.groups));
        let found = BacklogFound { wanted_bytes: args.backlog, ..BacklogFound::default() };
        (args.backlog > 0.0).then_some(Self {
            wanted_bytes: args.backlog,
            record_bytes,
            groups,
            stage,
            found,
            wait: args.backlog_drain_ratio.filter(|_| args.waits_for_backlog()).map(|ratio| Wait {
                ratio,
                timeout: args.drain_timeout.max(STALL_MIN),
                best: None,
            }),
            end_of_wait: None,
        })
    }

    /// Advances the state. Returns `Some(true)` when the groups must pause, and `Some(false)` when
    /// they must resume. `lag` is a little older than the counters, but excludes removed records.
    pub(super) fn poll(
        &mut self,
        progress: &Progress,
        now: Nanos,
        lag: impl Fn() -> Option<i64>,
    ) -> Option<bool> {
        let start = progress.window().start();
        let second = |at: Nanos| at.since(start) as f64 / 1e9;
        let (acked, consumed) = (progress.acked.load(Relaxed), progress.consumed.load(Relaxed));
        match self.stage {
            Stage::Waiting if now >= start && !progress.is_settling() => {
                self.stage = Stage::Growing { since: now, acked };
                Some(true)
            }
            Stage::Growing { since, acked: before } => {
                let records = acked - before;
                self.found.records = records;
                self.found.bytes = records as f64 * self.record_bytes;
                if self.found.bytes < self.wanted_bytes {
                    self.watch(
                        (self.wanted_bytes - self.found.bytes) / self.record_bytes,
                        now,
                        "grow",
                    );
                    return None;
                }
                self.wait.iter_mut().for_each(|wait| wait.best = None);
                self.found.grew_s = Some(now.since(since) as f64 / 1e9);
                self.found.read_from_s = Some(second(now));
                self.stage = Stage::Shrinking { since: now, consumed };
                Some(false)
            }
            Stage::Shrinking { since, consumed: before } => {
                let took_s = now.since(since) as f64 / 1e9;
                let per_s = self.found.records as f64 / self.found.grew_s.unwrap_or(1.0).max(1e-3);
                let behind = (acked * self.groups).saturating_sub(consumed) as f64;
                let behind = lag().map_or(behind, |lag| behind.min(lag as f64));
                if behind <= per_s * self.groups as f64 * CAUGHT_UP_S {
                    self.found.caught_up_s = Some(took_s);
                    self.found.read_per_s = Some((consumed - before) as f64 / took_s.max(1e-3));
                    self.stage = Stage::Over;
                }
                let whole = (self.found.records * self.groups) as f64;
                let is_over = matches!(self.stage, Stage::Over);
                let is_drained = |wait: &mut Wait| {
                    is_over || wait.ratio == 0.0 || behind <= whole * (1.0 - wait.ratio)
                };
                if self.wait.take_if(is_drained).is_some() {
                    self.end_of_wait = Some(Ok(()));
                }
                self.watch(behind, now, "shrink");
                None
            }
            Stage::Waiting | Stage::Over => None,
        }
    }

    /// Ends the wait if the records that are `left` have stopped falling, because the run would
    /// otherwise fill the brokers' disks.
    fn watch(&mut self, left: f64, now: Nanos, verb: &str) {
        let Some(wait) = &mut self.wait else { return };
        match wait.best.filter(|(best, _)| *best <= left) {
            None => wait.best = Some((left, now)),
            Some((_, at)) if now >= at + wait.timeout => {
                self.end_of_wait = Some(Err(format!(
                    "the run stopped waiting for the backlog, which did not {verb} for {:?}; lower \
                     the rate or raise --drain-timeout",
                    wait.timeout
                )));
                self.wait = None;
            }
            Some(_) => {}
        }
    }

    /// Returns a value once, when `--duration` must start. An error says why the backlog is not
    /// drained.
    pub(super) fn take_end_of_wait(&mut self) -> Option<Result<(), String>> {
        self.end_of_wait.take()
    }

    pub(super) fn found(self) -> BacklogFound {
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::flags::parse_run;
    use crate::workers::progress::Window;

    #[test]
    fn backlog_pauses_consumers_and_times_their_catch_up() {
        let line = "--backlog 1MB --record-size 1000 --groups 2 --rate 1000 --warmup 1s";
        let args = parse_run(line.split_whitespace().map(Into::into)).unwrap();
        let progress = Progress::new(&args, vec![0]);
        let at = |ms: u64| Nanos(ms * 1_000_000);
        progress.begin(at(1000), Window::new(at(2000), at(60_000)));
        let mut backlog = Backlog::of(&args).unwrap();
        let mut look = |ms: u64, acked: u64, consumed: u64| {
            progress.acked.store(acked, Relaxed);
            progress.consumed.store(consumed, Relaxed);
            backlog.poll(&progress, at(ms), || None)
        };
        assert_eq!(look(1500, 500, 1000), None);
        assert_eq!(look(2000, 1000, 2000), Some(true));
        assert_eq!(look(2900, 1900, 2000), None);
        assert_eq!(look(3000, 2000, 2000), Some(false));
        assert_eq!(look(4000, 3000, 4000), None);
        assert_eq!(look(5000, 4000, 7600), None);
        let found = backlog.found();
        assert_eq!((found.records, found.grew_s, found.read_from_s), (1000, Some(1.0), Some(1.0)));
        assert_eq!((found.caught_up_s, found.read_per_s), (Some(2.0), Some(2800.0)));
    }
}
