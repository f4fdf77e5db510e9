//! The runs of a validation that missed their rate or objective: what caused each, and what follows it.

use super::format::{figure, milliseconds};
use super::measured::Step;
use crate::exit::Failure;
use crate::experiments::search::{TrialOutcome, evaluate_trial};
use crate::run::validity::STOLEN_MAX;
use crate::verdict::result::{Limit, Outcome, RunResult};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of runs that must meet the rate and the objective at one load.
pub(super) const RUNS: usize = 3;
/// The machine cannot carry a load at which it has caused this number of misses.
const MACHINE_MISSES_MAX: usize = 2;
const HALVINGS_MAX: usize = 5;
/// Local brokers lack cores if they use this share of the CPU time that loadgen leaves.
const SATURATED: f64 = 0.9;

/// What caused a miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MissCause {
    /// The cluster lost, duplicated, reordered or corrupted records.
    RecordsLost,
    /// The cluster was overloaded, throttled the clients or missed an objective.
    Cluster,
    /// loadgen or its machine limited the run, which therefore says nothing about the design.
    Machine,
    /// The run was inconclusive, or a stored plan does not have the cause.
    Unknown,
}

/// A run that does not count towards a validation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Miss {
    /// The directory of the run's reports. A stored plan may lack it, and `step` too.
    pub(super) run: Option<String>,
    pub(super) step: Option<Step>,
    pub(super) cause: MissCause,
    pub(super) reason: String,
}

/// The cause of a miss, and that cause in words. `is_met` holds if the run met the rate and the objective.
fn cause_of(step: &Step, result: &RunResult, is_met: bool) -> (MissCause, String) {
    use MissCause::{Cluster, Machine, RecordsLost, Unknown};
    let (trial, why) = evaluate_trial(result);
    let limit = result.diagnosis.as_ref().map(|found| found.limit);
    let (cause, text) = if result.has_failed_verification() {
        (RecordsLost, "records were lost, duplicated, reordered or corrupt")
    } else if result.was_throttled() {
        (Cluster, "a quota throttled the clients")
    } else if result.outcome() == Outcome::Unreachable {
        (Cluster, "the cluster was unreachable or rejected the load")
    } else if step.utilization.is_some_and(|share| share >= SATURATED) {
        (Machine, "the brokers and loadgen used all cores of this machine")
    } else if step.utilization.is_some() && result.environment.stolen_share > STOLEN_MAX {
        (Machine, "the host of this virtual machine took CPU time from the brokers")
    } else if result.embedded && limit == Some(Limit::Disk) {
        (Machine, "the disk of this machine limited the embedded brokers")
    } else if result.own_limit.is_some() || trial == TrialOutcome::Pass && step.is_own_limit {
        (Machine, "a limit or a delay of loadgen decided the run")
    } else {
        match trial {
            TrialOutcome::Pass if is_met => (Unknown, "the run was inconclusive"),
            TrialOutcome::Pass if step.is_sustained => (Cluster, "the p99 exceeded the objective"),
            TrialOutcome::Pass => (Cluster, "the cluster did not keep up"),
            TrialOutcome::Fail => (Cluster, &*why),
            TrialOutcome::Invalid => (Machine, &*why),
            TrialOutcome::TooFew | TrialOutcome::Unknown => (Unknown, &*why),
        }
    };
    (cause, text.trim_end_matches('.').to_owned())
}

impl Miss {
    /// The miss of a run at this rate, or `None` if the run met the rate and the objective.
    pub(super) fn of(run: &str, rate: f64, result: &RunResult, objective_ms: f64) -> Option<Self> {
        let step = Step::of(rate, result);
        let is_met = step.meets(objective_ms);
        if is_met && !result.has_failed_verification() && result.outcome() != Outcome::Inconclusive
        {
            return None;
        }
        let (cause, why) = cause_of(&step, result, is_met);
        let reason = format!(
            "{} of {} records/s, p99 {} ms; {why}",
            figure(result.throughput.acknowledged_per_s.round()),
            figure(rate),
            milliseconds(step.end_to_end_p99_ms)
        );
        Some(Self { run: Some(run.to_owned()), step: Some(step), cause, reason })
    }

    /// Whether the cluster caused this miss, and the run misses this objective too.
    pub(super) fn contradicts(&self, objective_ms: f64) -> bool {
        self.cause == MissCause::Cluster
            && !self.step.as_ref().is_some_and(|step| step.meets(objective_ms))
    }

    /// The run's name, for use within a sentence.
    pub(super) fn name(&self) -> String {
        self.run.as_ref().map_or("a stored run".to_owned(), |run| format!("run {run}"))
    }
}

impl fmt::Display for Miss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.reason)
    }
}

/// Runs a fraction of the planned load until `RUNS` runs have passed, and adds each miss to `missed`.
/// Only misses of the machine halve the load, and any other miss ends the runs. Returns the last
/// fraction, and the runs that passed at it.
pub(super) async fn attempt<T>(
    first_fraction: f64,
    missed: &mut Vec<Miss>,
    mut run: impl AsyncFnMut(f64) -> Result<Result<T, Miss>, Failure>,
) -> Result<(f64, Vec<T>), Failure> {
    let (mut halvings, mut passed, mut misses) = (0, Vec::new(), 0);
    loop {
        let fraction = first_fraction / f64::from(1 << halvings);
        let mut is_final = false;
        match run(fraction).await? {
            Ok(outcome) => passed.push(outcome),
            Err(miss) => {
                is_final = miss.cause != MissCause::Machine;
                missed.push(miss);
                misses += 1;
            }
        }
        let is_too_high = misses == MACHINE_MISSES_MAX;
        if is_final || passed.len() == RUNS || is_too_high && halvings == HALVINGS_MAX {
            return Ok((fraction, passed));
        }
        if is_too_high {
            (halvings, passed, misses) = (halvings + 1, Vec::new(), 0);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::MissCause::{Cluster, Machine, RecordsLost};
    use super::*;
    use crate::exit::ExitStatus;
    use crate::verdict::reason::Cause;
    use crate::verdict::result::{OwnLimit, ThrottleFound};
    use std::task::{Context, Poll, Waker};

    pub(crate) fn miss(cause: MissCause) -> Miss {
        Miss { run: Some("02-validation".to_owned()), step: None, cause, reason: "why".to_owned() }
    }

    /// The cause of the miss of a healthy run at 1,000 records/s and an objective of 25 ms, after `change`.
    fn cause_after(change: impl Fn(&mut RunResult)) -> Option<MissCause> {
        let mut result = RunResult::example();
        (result.throughput.acknowledged_per_s, result.throughput.schedule_met) = (1000.0, 1.0);
        (result.latency.end_to_end.p99_ms, result.environment.cores) = (Some(5.0), 2);
        result.lag.groups[0].trend = "steady".into();
        change(&mut result);
        Miss::of("01-validation", 1000.0, &result, 25.0).map(|miss| miss.cause)
    }

    fn overload(result: &mut RunResult) {
        (result.throughput.acknowledged_per_s, result.throughput.schedule_met) = (240.0, 0.24);
        (result.exit_code, result.bottleneck) =
            (ExitStatus::Invalid as i32, Some("cluster".into()));
        result.invalid = vec![Cause::RateNotReached.with("")];
    }

    fn delay(result: &mut RunResult) {
        result.latency.end_to_end.p99_ms = Some(30.0);
    }

    fn saturate(result: &mut RunResult) {
        result.resources.broker.get_or_insert_default().cpu_s = 19.0;
    }

    #[test]
    fn a_miss_is_the_clusters_unless_loadgen_or_its_machine_limited_the_run() {
        assert_eq!(cause_after(|_| ()), None);
        let lose = |run: &mut RunResult| run.exit_code = ExitStatus::RecordsLostOrRepeated as i32;
        assert_eq!(cause_after(lose), Some(RecordsLost));
        let doubt = |run: &mut RunResult| run.exit_code = ExitStatus::Inconclusive as i32;
        assert_eq!(cause_after(doubt), Some(MissCause::Unknown));
        let own_limit = |run: &mut RunResult| run.own_limit = Some(OwnLimit::BufferMemory);
        let throttle = |run: &mut RunResult| {
            run.throttle.produce = ThrottleFound { responses: 9, total_ms: 4000, max_ms: 600 };
        };
        for symptom in [overload, delay] {
            assert_eq!(cause_after(symptom), Some(Cluster));
            for limit in [saturate, own_limit] {
                let with = |all: &[fn(&mut RunResult)]| {
                    cause_after(|run| all.iter().for_each(|change| change(run)))
                };
                assert_eq!(with(&[symptom, limit]), Some(Machine));
                assert_eq!(with(&[symptom, limit, throttle]), Some(Cluster));
            }
        }
        let stolen = |is_local: bool, share: f64| {
            cause_after(|run| {
                delay(run);
                (run.embedded, run.environment.stolen_share) = (is_local, share);
                run.resources.broker = is_local.then(Default::default);
            })
        };
        let causes = [stolen(true, 0.14), stolen(true, 0.01), stolen(false, 0.14)];
        assert_eq!(causes, [Machine, Cluster, Cluster].map(Some));
        let late = |run: &mut RunResult| {
            delay(run);
            run.latency.end_to_end.spoiled.push("p99".into());
        };
        assert_eq!(cause_after(late), Some(Machine));
    }

    /// The last fraction, and the numbers of passed and missed runs, if the runs end in this order.
    fn attempted(script: &[Option<MissCause>]) -> (f64, usize, usize) {
        let (mut script, mut missed) = (script.iter(), Vec::new());
        let run = async |_| Ok(script.next().unwrap().map_or(Ok(()), |cause| Err(miss(cause))));
        let polled = std::pin::pin!(attempt(1.0, &mut missed, run))
            .poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Ok((fraction, passed))) = polled else { panic!("no run waits or fails") };
        assert_eq!(script.len(), 0);
        (fraction, passed.len(), missed.len())
    }

    #[test]
    fn only_repeated_misses_of_the_machine_lower_the_load_and_all_misses_are_kept() {
        let (own, pass) = (Some(Machine), None);
        assert_eq!(attempted(&[pass, pass, pass]), (1.0, 3, 0));
        assert_eq!(attempted(&[own, pass, pass, pass]), (1.0, 3, 1));
        assert_eq!(attempted(&[pass, own, own, pass, pass, pass]), (0.5, 3, 2));
        assert_eq!(attempted(&[own; 12]), (1.0 / 32.0, 0, 12));
        for cause in [Cluster, RecordsLost] {
            assert_eq!(attempted(&[pass, pass, Some(cause)]), (1.0, 2, 1));
            assert_eq!(attempted(&[own, own, Some(cause)]), (0.5, 0, 3));
        }
    }
}
