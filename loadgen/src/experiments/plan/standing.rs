//! Decides what the runs prove about one design. Only runs at the design's own load validate it.

use super::args::PlanArgs;
use super::design::Design;
use super::evidence::{Evidence, FANOUT_SLACK, Validation};
use super::format::figure;
use super::misses::{Miss, MissCause, RUNS};
use serde::Serialize;

/// What the runs prove about a design.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Proof {
    Validated,
    /// The runs agree with the model and refine its costs, but had less than the design's load.
    Calibrated,
    /// The design has not been run, or the runs lack a measurement.
    Unproven,
    Contradicted,
    RecordsLost,
}

/// The proof of a design, and one sentence that states it with its reason.
pub(super) struct Standing {
    pub(super) proof: Proof,
    pub(super) sentence: String,
}

impl Validation {
    /// Describes how the runs fell short of one planned broker's load, if they did.
    fn shortfall(&self) -> Option<String> {
        let (ran, planned) = (&self.load, &self.planned);
        if self.fraction < 1.0 {
            let percent = figure((self.fraction * 1e4 + 1e-6).floor() / 100.0);
            let why = self.limited_by.as_ref().map(|why| format!(" ({why})"));
            return Some(format!("{percent}% of a broker's peak{}", why.unwrap_or_default()));
        }
        if ran.replicas < planned.replicas {
            let brokers = planned.replicas.ceil();
            return Some(format!("replication factor {} (use {brokers} brokers)", ran.replicas));
        }
        let scale = ran.brokers / planned.brokers;
        let counts = [
            ("consumer groups", ran.fanout, (planned.fanout - FANOUT_SLACK).ceil()),
            ("partitions", ran.partitions, (planned.partitions * scale).floor()),
            (
                "producers",
                ran.producers,
                (planned.producers * if planned.is_sticky { scale } else { 1.0 }).floor(),
            ),
            ("consumers", ran.consumers, (planned.consumers * scale).floor().min(ran.partitions)),
        ];
        let (name, had, needed) = counts.into_iter().find(|(_, had, needed)| had < needed)?;
        Some(format!("{} of {} {name}", figure(had), figure(needed)))
    }

    /// The proof of a design that these runs do not validate, and the reason.
    fn objection(&self, args: &PlanArgs, design: &Design<'_>) -> Option<(Proof, String)> {
        let objective_ms = args.objective_ms();
        let is_same = self.covers(design) && self.clients == args.client_flags();
        let first = |is_it: &dyn Fn(&Miss) -> bool| {
            self.missed.iter().find(|miss| is_it(miss)).map(Miss::name)
        };
        let unknown = self.comparisons.iter().filter(|one| one.ratio().is_none());
        let unknown: Vec<&str> = unknown.map(|one| &*one.resource).collect();
        Some(if let Some(run) = first(&|miss| miss.cause == MissCause::RecordsLost) {
            (Proof::RecordsLost, format!("{run} lost, duplicated, reordered or corrupted records"))
        } else if let Some(run) = first(&|miss| is_same && miss.contradicts(objective_ms)) {
            let why = format!("the cluster missed the rate or the objective in {run}");
            (Proof::Contradicted, why)
        } else if is_same && self.p99_ms.iter().any(|ms| *ms > objective_ms) {
            (Proof::Contradicted, "the p99 of a stored run exceeds the objective".to_owned())
        } else if !self.disagreeing.is_empty() {
            let why = format!("the runs contradict the predicted {}", self.disagreeing.join(", "));
            (Proof::Contradicted, why)
        } else if !is_same {
            (Proof::Unproven, "the runs had another shape; use --validate again".to_owned())
        } else if self.p99_ms.len() < RUNS {
            (Proof::Unproven, format!("fewer than {RUNS} runs met the rate and the objective"))
        } else if let Some(pid) = self.idle_pid {
            let why = format!("process {pid} did not do a broker's work; check --broker-pid");
            (Proof::Unproven, why)
        } else if !unknown.is_empty() {
            let names = unknown.join(", ");
            let why =
                format!("loadgen could not measure {names} on this cluster, or in such short runs");
            (Proof::Unproven, why)
        } else if let Some(load) = self.shortfall() {
            (Proof::Calibrated, format!("the runs had {load}, so they only calibrate the model"))
        } else {
            let run = first(&|miss| miss.cause == MissCause::Unknown)?;
            (Proof::Unproven, format!("{run} missed for an unknown cause; use --validate again"))
        })
    }
}

impl Evidence {
    pub(super) fn standing(&self, args: &PlanArgs, design: &Design<'_>) -> Standing {
        let (name, found) = (design.software().name(), self.validation.get(&design.software()));
        let has_failed = self.validation.is_empty()
            && self.measured.software() == design.software()
            && self.measured.failed_validation;
        let objection = match found {
            Some(found) => found.objection(args, design),
            None if has_failed => {
                let why = "the stored plan failed its validation; see --validate";
                Some((Proof::Contradicted, why.to_owned()))
            }
            None => Some((Proof::Unproven, "it has not been run; see --validate".to_owned())),
        };
        if let Some((proof, why)) = objection {
            let sentence = format!("The {name} design is NOT VALIDATED: {why}.");
            return Standing { proof, sentence };
        }
        let lacks_store = found.is_some_and(|one| one.load.is_tiered != design.layout.tiering);
        let store = if lacks_store { ", without its tiering plug-in" } else { "" };
        let sentence =
            format!("The {name} design is validated by {RUNS} runs at a broker's peak{store}.");
        Standing { proof: Proof::Validated, sentence }
    }
}
