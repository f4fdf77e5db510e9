//! The one verdict of `loadgen plan`. It is decided before any report is written, and each report
//! takes it from here.

use super::args::PlanArgs;
use super::conditions::Software;
use super::design::Design;
use super::evidence::Evidence;
use super::runner::NamedRun;
use super::standing::{Proof, Standing};
use crate::exit::ExitStatus;
use crate::verdict::gate::Verdict;

/// What this command has measured.
pub(super) struct Measurement {
    pub(super) software: Software,
    /// Every run in order. Warm-ups and the latency ladder may miss without contradicting the plan.
    pub(super) runs: Vec<NamedRun>,
}

/// The verdict of the prediction that precedes the measurements.
pub(super) fn before_runs() -> Verdict {
    Verdict::new(ExitStatus::Inconclusive, "The measurements of this plan have not finished.")
}

/// Runs that contradict either design fail the plan, even if they are stored ones. A plan that
/// measures succeeds only if the recommended design and the measured one are both validated.
pub(super) fn of(
    args: &PlanArgs,
    evidence: &Evidence,
    design: &Design<'_>,
    measurement: Option<&Measurement>,
) -> Verdict {
    let mut runs = measurement.into_iter().flat_map(|all| &all.runs);
    if let Some((run, _)) = runs.find(|(_, result)| result.has_failed_verification()) {
        let reason = format!("Run {run} lost, duplicated, reordered or corrupted records.");
        return Verdict::new(ExitStatus::RecordsLostOrRepeated, reason);
    }
    let other = design.software().other();
    let peer = evidence.question(args, design.question.offers, other).best();
    let own = evidence.standing(args, design);
    let peer = peer.map_or_else(|| without_design(other), |one| evidence.standing(args, &one));
    let with = |status, one: &Standing| Verdict::new(status, &one.sentence);
    let proving = |proof| [&own, &peer].into_iter().find(|one| one.proof == proof);
    if let Some(failed) = proving(Proof::RecordsLost) {
        return with(ExitStatus::RecordsLostOrRepeated, failed);
    } else if let Some(failed) = proving(Proof::Contradicted) {
        return Verdict::shortfall(&failed.sentence);
    }
    let Some(measurement) = measurement else {
        let reason = "The plan was calculated without a run.";
        return Verdict::new(ExitStatus::Success, reason);
    };
    let measured = if measurement.software == other { &peer } else { &own };
    match [measured, &own].into_iter().find(|one| one.proof != Proof::Validated) {
        Some(unproven) => with(ExitStatus::Inconclusive, unproven),
        None => with(ExitStatus::Success, measured),
    }
}

fn without_design(software: Software) -> Standing {
    let sentence = format!("No {} design meets the workload, so none was run.", software.name());
    Standing { proof: Proof::Unproven, sentence }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::plan::args::tests::parsed;
    use crate::experiments::plan::evidence::{Comparison, Validation};
    use crate::experiments::plan::misses::MissCause::{Cluster, Machine, RecordsLost, Unknown};
    use crate::experiments::plan::misses::tests::miss;
    use crate::experiments::plan::offers::Offers;
    use crate::verdict::result::RunResult;

    /// The exit codes with and without `--validate`, after `change` has altered a flawless validation.
    fn codes(measurement: &Measurement, change: impl Fn(&mut Validation)) -> [i32; 2] {
        let args = parsed("--target-rate 1MB --read-fanout 2 --instance-type m7g.large");
        let (offers, mut evidence) = (Offers::of(&args).unwrap(), Evidence::default());
        let design = evidence.question(&args, &offers, Software::Weir).best().unwrap();
        let (resource, unit) = ("network".to_owned(), "MB/s".to_owned());
        let mut found = Validation {
            planned: design.peak,
            load: design.peak,
            fraction: 1.0,
            p99_ms: vec![5.0; 3],
            comparisons: vec![Comparison {
                resource,
                unit,
                predicted: 1.0,
                measured: vec![1.0; 3],
            }],
            ..Validation::default()
        };
        change(&mut found);
        evidence.validation.insert(Software::Weir, found);
        [Some(measurement), None].map(|one| of(&args, &evidence, &design, one).status() as i32)
    }

    #[test]
    fn a_plan_that_measures_succeeds_only_with_complete_runs_at_its_own_load() {
        let weir = &Measurement { software: Software::Weir, runs: Vec::new() };
        assert_eq!(codes(weir, |_| ()), [0, 0]);
        for (cause, expected) in
            [(Machine, [0, 0]), (Unknown, [7, 0]), (Cluster, [4, 4]), (RecordsLost, [3, 3])]
        {
            assert_eq!(codes(weir, |found| found.missed.push(miss(cause))), expected, "{cause:?}");
        }
        let gaps: [fn(&mut Validation); 8] = [
            |found| found.fraction = 0.999,
            |found| found.load.replicas = 2.0,
            |found| found.load.fanout = 1.0,
            |found| found.load.partitions -= 1.0,
            |found| found.load.producers -= 1.0,
            |found| found.p99_ms.truncate(2),
            |found| found.comparisons[0].measured.clear(),
            |found| found.idle_pid = Some(1),
        ];
        for (at, gap) in gaps.into_iter().enumerate() {
            assert_eq!(codes(weir, gap), [7, 0], "gap {at}");
        }
        assert_eq!(codes(weir, |found| found.disagreeing.push("network".into())), [4, 4]);
        // Stored runs of Weir do not stand in for the runs of Kafka, nor excuse a loss.
        let kafka = Measurement { software: Software::Kafka, runs: Vec::new() };
        assert_eq!(codes(&kafka, |_| ()), [7, 0]);
        let lossy = RunResult { exit_code: 3, ..RunResult::example() };
        let runs = vec![("01-validation".to_owned(), lossy.into())];
        assert_eq!(codes(&Measurement { software: Software::Weir, runs }, |_| ()), [3, 0]);
    }
}
