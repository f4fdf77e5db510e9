//! The measurements of a plan, and how they refine its costs.

use super::args::PlanArgs;
use super::catalog::Catalog;
use super::classes::Topic;
use super::classes::WHOLE_LOAD;
use super::conditions::{Conditions, FAST_WRITE_S, Software};
use super::design::{Design, Fixed, Question};
use super::measured::{Measured, best_step};
use super::misses::{Miss, RUNS};
use super::offers::Offers;
use super::peaks::Peaks;
use super::resource::Resource;
use super::traffic::Load;
use super::usage::{Costs, Factors};
use super::workload::{RECORD_OVERHEAD_BYTES, Workload};
use crate::options::client_flags::client_flags;
use crate::options::stored_plan;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The largest relative error of the bytes and requests of a validation.
const ERROR_MAX: f64 = 0.10;
/// A run has whole consumer groups. A read fan-out needs another one if it exceeds them by this much.
pub(super) const FANOUT_SLACK: f64 = 0.05;
/// The version of the usage model, to which the factors of a stored plan are relative.
pub(super) const MODEL_VERSION: u32 = 2;

/// The predicted and the measured use of one resource by one broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Comparison {
    pub(super) resource: String,
    pub(super) unit: String,
    pub(super) predicted: f64,
    /// The value of each run. It is empty if the cluster does not reveal it.
    pub(super) measured: Vec<f64>,
}

impl Comparison {
    /// The mean of the runs divided by the prediction.
    pub(super) fn ratio(&self) -> Option<f64> {
        let mean = self.measured.iter().sum::<f64>() / self.measured.len() as f64;
        (self.measured.len() == RUNS).then_some(mean / self.predicted)
    }

    /// CPU time and IOPS depend on the machine's speed, so they only have to fit the design.
    pub(super) fn agrees(&self, design: &Design<'_>) -> Option<bool> {
        let ratio = self.ratio()?;
        let fits = [Resource::Cpu, Resource::DiskIops]
            .into_iter()
            .any(|one| one.name() == self.resource && ratio <= design.need(one).margin());
        Some(fits || (ratio - 1.0).abs() <= ERROR_MAX)
    }
}

/// The runs of one broker's share of a design.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Validation {
    pub(super) about: Vec<(String, String)>,
    /// The flags of the producers, and the peak load of the design.
    pub(super) clients: Vec<String>,
    pub(super) planned: Load,
    /// The design's choices that the load does not show.
    pub(super) write_amplification: Option<f64>,
    pub(super) follower_fetching: Option<bool>,
    /// A process of `--broker-pid` that did not do a broker's work.
    pub(super) idle_pid: Option<u32>,
    /// The load that ran, which is `fraction` of each broker's share.
    pub(super) load: Load,
    pub(super) fraction: f64,
    /// What kept `fraction` below 1, as a clause. A stored plan may lack it.
    pub(super) limited_by: Option<String>,
    /// The end-to-end p99 of each run that counts.
    pub(super) p99_ms: Vec<f64>,
    /// The runs of all rounds that missed the objective or the rate.
    pub(super) missed: Vec<Miss>,
    pub(super) comparisons: Vec<Comparison>,
    /// The resources whose measurement contradicts the prediction.
    pub(super) disagreeing: Vec<String>,
    /// The comparisons of a first round that contradicted the prediction.
    pub(super) first_round: Vec<Comparison>,
    /// Whether earlier runs had refined the prediction.
    pub(super) was_refined: bool,
    /// What the plan takes from these runs.
    pub(super) factors: Option<Factors>,
    pub(super) compressed: Option<f64>,
}

impl Validation {
    pub(super) fn comparison(&self, resource: Resource) -> Option<&Comparison> {
        self.comparisons.iter().find(|one| one.resource == resource.name())
    }

    /// Takes the factors with which the shipped costs predict the runs, given those predictions.
    pub(super) fn refine(&mut self, shipped: impl Fn(Resource) -> f64) {
        let factor = |resource| {
            let measured =
                self.comparison(resource).and_then(|one| Some(one.ratio()? * one.predicted));
            measured.map_or(1.0, |measured| measured / shipped(resource))
        };
        self.factors = Some(Factors {
            cpu: factor(Resource::Cpu),
            disk_bytes: factor(Resource::DiskWrites),
            iops: factor(Resource::DiskIops),
            network: factor(Resource::Network),
        });
    }

    /// Whether the runs had the shape of this design.
    pub(super) fn covers(&self, design: &Design<'_>) -> bool {
        let rounded = |value: f64| (value * 1e4).round();
        let shape = |load: Load| Load {
            records_per_s: rounded(load.records_per_s),
            record_bytes: rounded(load.record_bytes),
            fanout: rounded(load.fanout),
            linger_s: rounded(load.linger_s * 1e3),
            bucket_followers: rounded(load.bucket_followers),
            compressed: 1.0,
            ..load
        };
        shape(self.planned) == shape(design.peak)
            && self.write_amplification == design.question.costs.write_amplification
            && self.follower_fetching.is_none_or(|is_on| is_on == design.layout.follower_fetching)
    }
}

/// The fields of `plan.json` that `--from` reuses beside its flags.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Evidence {
    pub(super) measured: Measured,
    pub(super) validation: BTreeMap<Software, Validation>,
    /// The CPU factor from `--calibrate`.
    pub(super) production_cpu: BTreeMap<Software, f64>,
    pub(super) catalog: Option<Catalog>,
    pub(super) scenario_topics: Vec<Topic>,
    pub(super) recorded_peaks: Peaks,
    pub(super) model_version: u32,
    /// What the conversion from an earlier format has changed.
    pub(super) upgrade_notes: Vec<String>,
}

impl Evidence {
    pub(super) fn read(path: &std::path::Path) -> Result<Self, String> {
        let plan = stored_plan::read(path)?;
        let named = |why: String| format!("--from {}: {why}", path.display());
        let evidence = Self::deserialize(&plan).map_err(|error| named(error.to_string()))?;
        match evidence.measured.is_complete() {
            true => Ok(evidence),
            false => {
                Err(named("the measurements are incomplete; omit --from to measure again".into()))
            }
        }
    }

    /// The validation of this software, if it had today's producers and meets today's objective.
    fn usable(&self, args: &PlanArgs, software: Software) -> Option<&Validation> {
        let found = self.validation.get(&software);
        let meets = |one: &Validation| one.p99_ms.iter().all(|ms| *ms <= args.objective_ms());
        found.filter(|one| meets(one) && one.clients == args.client_flags())
    }

    pub(super) fn has_surveyed_clients(&self, args: &PlanArgs) -> bool {
        !self.measured.runs.is_empty()
            && client_flags(&self.measured.options) == args.client_flags()
    }

    /// The measured fraction of a record that remains after compression.
    pub(super) fn compressed(&self, args: &PlanArgs) -> Option<f64> {
        let measured = &self.measured;
        let surveyed =
            || measured.shape.wire_bytes / (measured.shape.record_bytes + RECORD_OVERHEAD_BYTES);
        let validated = self.validation.keys().find_map(|one| self.usable(args, *one)?.compressed);
        validated.or(self.has_surveyed_clients(args).then(surveyed))
    }

    /// Refines the costs from the runs that searched the cluster's limits.
    fn apply_survey(&self, args: &PlanArgs, clients: Load, costs: &mut Costs) {
        let (measured, objective_ms) = (&self.measured, args.objective_ms());
        let (fleet, shipped) = (measured.fleet, *costs);
        let usage = |records_per_s| {
            let load = Load {
                records_per_s,
                record_bytes: measured.shape.record_bytes + RECORD_OVERHEAD_BYTES,
                fanout: measured.shape.groups,
                replicas: f64::from(measured.cluster.replication_factor),
                brokers: f64::from(measured.cluster.brokers),
                partitions: fleet.partitions,
                producers: fleet.producers,
                fills_by_compressed_size: clients.fills_by_compressed_size
                    && !measured.has_uncompressed_batch_size,
                ..clients
            };
            load.even_usage(&shipped, &Conditions::local(shipped.software))
        };
        let runs = measured.runs.iter().filter(|run| run.is_baseline() && run.meets(objective_ms));
        if let Some(run) = runs.max_by(|a, b| a.records.total_cmp(&b.records)) {
            let (predicted, brokers) = (usage(run.records), f64::from(measured.cluster.brokers));
            let factor = |all: f64, each: f64| if all > 0.0 { all / brokers / each } else { 1.0 };
            costs.factors.cpu = factor(run.cores, predicted.cores);
            costs.factors.disk_bytes = factor(run.disk_bytes, predicted.disk_bytes);
        }
        costs.latency_ms =
            measured.lowest_p99_ms().map_or(costs.latency_ms, |ms| ms - clients.linger_s * 1e3);
        // A rate is a limit only if the cluster failed at a higher one.
        let limit = |steps| {
            let rate = best_step(steps, objective_ms)?.rate;
            steps.iter().any(|step| step.rate > rate && !step.is_own_limit).then_some(rate)
        };
        if let Some(rate) = limit(&measured.partition_steps) {
            costs.partition_bytes_per_s =
                costs.partition_bytes_per_s.min(rate * measured.shape.wire_bytes * args.headroom);
        }
        let remote = limit(&measured.steps).filter(|_| measured.cluster.machine_cores.is_none());
        costs.broker_bytes_per_s = remote.map(usage).map(|used| used.network_in + used.network_out);
    }

    pub(super) fn question<'o>(
        &self,
        args: &'o PlanArgs,
        offers: &'o Offers,
        software: Software,
    ) -> Question<'o> {
        let workload = Workload::of(args, self.compressed(args));
        let mut costs = Costs::shipped(software);
        if self.measured.software() == software && self.has_surveyed_clients(args) {
            self.apply_survey(args, workload.mean, &mut costs);
        }
        costs.factors =
            self.usable(args, software).and_then(|one| one.factors).unwrap_or(costs.factors);
        costs.factors.cpu =
            self.production_cpu.get(&software).copied().unwrap_or(costs.factors.cpu);
        let is_planned = args.software == Some(software);
        costs.write_amplification = args.write_amplification.filter(|_| is_planned);
        let fixed = Fixed {
            hardware: true,
            replicas: args.exact_replicas,
            brokers: args.target_brokers.map(f64::from),
            disk_gb: args.node_disk.map(|bytes| bytes / 1e9),
            disk_mb_per_s: args.node_disk_rate.map(|bytes| bytes / 1e6),
            disk_iops: args.node_disk_iops,
            follower_fetching: args.follower_fetching,
            tiering: args.tiering,
            bucket_replication: args
                .bucket_replication
                .filter(|_| is_planned || software == Software::Weir),
            rack_aware_producers: args
                .run
                .rack_aware_partitioner
                .then_some(true)
                .or(args.rack_aware_producers),
            bends_rules: false,
            skips_fsync: false,
        };
        let classes = args.totals.as_ref().map_or(&[WHOLE_LOAD][..], |all| &all.classes);
        let question = Question { workload, costs, fixed, offers, classes };
        // An estimate alone does not refuse an objective that a cluster could meet. The plan takes
        // the fastest designs instead, and warns.
        let is_possible = match &self.measured.steps[..] {
            [] => workload.objective_ms > 2e3 * FAST_WRITE_S,
            steps => best_step(steps, workload.objective_ms).is_some(),
        } && args.volume_type.as_ref().or(args.instance_type.as_ref()).is_none()
            && args.bucket_replication != Some(true);
        if is_possible { question.with_reachable_objective() } else { question }.bent_if_needed()
    }
}
