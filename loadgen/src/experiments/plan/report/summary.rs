//! The first screen of a plan: recommendation, cost, confidence and every warning.

use super::limits;
use crate::experiments::plan::args::PlanArgs;
use crate::experiments::plan::cheapest::Cheapest;
use crate::experiments::plan::costs::total;
use crate::experiments::plan::format::{duration, figure, quantity};
use crate::experiments::plan::measured::{Measured, VALIDATION_ERROR_MAX, VALIDATION_RATIO_MIN};
use crate::experiments::plan::sizing::{CONFIDENCE, LATENCY, Planner, Sizing};
use crate::numbers::thousands;

pub(super) struct Summary {
    pub(super) title: String,
    pub(super) software: String,
    pub(super) recommendation: String,
    pub(super) workload: String,
    pub(super) cost: String,
    /// The cheapest design, as a sentence and for `plan.json`.
    pub(super) cheapest: (String, serde_json::Value),
    pub(super) confidence: String,
    /// The size and the cost with tiered storage, if `--local-retention` is set.
    pub(super) tiering: Option<String>,
    /// Whether replication through the bucket pays, if Weir replicates between zones.
    pub(super) bucket: Option<String>,
    /// What the cluster of `--cluster-brokers` carries.
    pub(super) capacity: Option<String>,
    pub(super) warnings: Vec<String>,
    pub(super) is_validated: bool,
    /// Whether the measurements contradict the model or are too few, which sets the exit code.
    pub(super) is_unreliable: bool,
}

impl Summary {
    pub(super) fn of(planner: &Planner<'_>, sizing: &Sizing, tiering: Option<String>) -> Self {
        let measured = planner.measured;
        let software = match measured.calibration {
            Some(_) => "the software of the production cluster",
            None => measured.software(),
        };
        let validation =
            validation(measured).and_then(|found| match planner.is_shape_measured(sizing) {
                true => Ok(found),
                false => {
                    Err(format!("{found}, but for other partitions and clients than the plan has"))
                }
            });
        let cheapest = Cheapest::of(planner);
        let missed = measured
            .checked
            .as_ref()
            .map_or(measured.has_cpu(), |checked| checked.miss.abs() > VALIDATION_ERROR_MAX);
        let mut warnings = limits::warnings(planner, sizing);
        warnings.extend(measurement_warnings(planner));
        warnings.extend(sizing_warnings(planner, sizing));
        Self {
            title: format!("Capacity plan for {software}"),
            software: software.to_owned(),
            recommendation: recommendation(planner, sizing),
            workload: workload(planner),
            cost: cost(planner, sizing),
            cheapest: (cheapest.sentence(total(&planner.costs(sizing))), cheapest.json()),
            tiering,
            bucket: None,
            is_validated: validation.is_ok(),
            confidence: confidence(planner, sizing, validation),
            capacity: planner.args.cluster_brokers.map(|brokers| capacity(planner, brokers)),
            warnings,
            is_unreliable: missed || has_too_many_invalid_runs(measured),
        }
    }

    /// The labeled sentences, most important first.
    pub(super) fn lines(&self) -> Vec<(&'static str, &String)> {
        let mut lines = vec![("Recommendation", &self.recommendation), ("Cost", &self.cost)];
        lines.push(("Cheapest design", &self.cheapest.0));
        lines.extend(self.tiering.iter().map(|tiering| ("Tiered storage", tiering)));
        lines.extend(self.bucket.iter().map(|bucket| ("Replication", bucket)));
        lines.push(("Confidence", &self.confidence));
        lines.extend(self.warnings.iter().map(|warning| ("Warning", warning)));
        lines.extend(self.capacity.iter().map(|capacity| ("Capacity", capacity)));
        lines.push(("Workload", &self.workload));
        lines
    }
}

/// Lists the parts of the recommended broker count: the brokers for the limiting resource, the
/// spares, and those added for the replication factor or to balance the zones.
pub(super) fn broker_sum(args: &PlanArgs, sizing: &Sizing) -> String {
    let need = sizing.largest_need();
    let (loaded, spares) = (need.brokers.ceil().max(1.0), f64::from(args.failures));
    let replicas = (args.replicas.ceil() - loaded - spares).max(0.0);
    let zones = sizing.brokers - loaded - spares - replicas;
    let parts = [
        (loaded, format!("for {}", need.resource)),
        (spares, "spare".to_owned()),
        (replicas, "for the replication factor".to_owned()),
        (zones, "to balance the zones".to_owned()),
    ];
    let parts = parts.iter().filter(|part| part.0 > 0.0);
    parts.map(|(count, why)| format!("{} {why}", figure(*count))).collect::<Vec<_>>().join(", ")
}

fn recommendation(planner: &Planner<'_>, sizing: &Sizing) -> String {
    let args = planner.args;
    let (partitions, reason) = planner.partitions(sizing);
    format!(
        "Run {} ({}), each with {}, {} GB of memory and {} GB of disk. Use {}: {reason}.",
        quantity(sizing.brokers, "broker"),
        broker_sum(args, sizing),
        quantity(args.node_cores, "core"),
        figure(args.node_memory / 1e9),
        figure(args.node_disk / 1e9),
        quantity(partitions, "partition"),
    )
}

/// Formats a rate in both MB/s and records/s.
pub(super) fn rate_text(planner: &Planner<'_>, records_per_s: f64) -> String {
    let mb_per_s = records_per_s * planner.record_bytes() / 1e6;
    format!("{} MB/s ({} records/s)", figure(mb_per_s), figure(records_per_s))
}

fn workload(planner: &Planner<'_>) -> String {
    let args = planner.args;
    format!(
        "{} expected on average, {} B records, read fan-out {}, retention {}, replication factor \
         {}, {}, end-to-end p99 objective {}",
        rate_text(planner, planner.forecast().mid),
        figure(planner.record_bytes()),
        figure(planner.load(0.0).fanout),
        duration(args.retention),
        figure(args.replicas),
        quantity(f64::from(args.zones), "zone"),
        args.objective
    )
}

fn cost(planner: &Planner<'_>, sizing: &Sizing) -> String {
    let items = planner.costs(sizing);
    let traffic = match total(&planner.cross_zone_costs(sizing)) {
        traffic if traffic > 0.0 => format!(", {} for cross-zone traffic", thousands(traffic)),
        _ => String::new(),
    };
    let assumed = match items.iter().filter(|item| item.is_assumed).count() {
        0 => "",
        count if count == items.len() => " The prices are assumptions, not a quote.",
        _ => " Some prices are assumptions, not a quote.",
    };
    format!(
        "{} {} a month: {} for brokers, {} for disks{traffic}.{assumed}",
        thousands(total(&items)),
        planner.args.currency,
        thousands(items[0].per_month),
        thousands(items[1].per_month),
    )
}

fn has_too_many_invalid_runs(measured: &Measured) -> bool {
    measured.invalid_runs() * 4 > measured.runs.len()
}

/// Describes the validation of the CPU model, or the reason why it is not validated.
fn validation(measured: &Measured) -> Result<String, String> {
    if measured.calibration.is_some() {
        return Err("it is scaled to one figure from production".to_owned());
    }
    let Some(checked) = &measured.checked else {
        return Err(match measured.has_cpu() {
            true => "the cluster did not sustain the validation rate".to_owned(),
            false => "broker CPU was not measured".to_owned(),
        });
    };
    let ratio = checked.rate / measured.highest_fitted_rate();
    let found = format!(
        "its error was {:+.1}% at {ratio:.1} times the highest fitted rate",
        checked.miss * 100.0
    );
    if ratio < VALIDATION_RATIO_MIN {
        Err(format!("{found}, but validation requires {VALIDATION_RATIO_MIN} times that rate"))
    } else if checked.miss.abs() > VALIDATION_ERROR_MAX {
        Err(format!("{found}, but the limit is {}%", VALIDATION_ERROR_MAX * 100.0))
    } else if has_too_many_invalid_runs(measured) {
        Err(format!("{} fitted runs did not reach their rate", measured.invalid_runs()))
    } else {
        Ok(found)
    }
}

fn confidence(
    planner: &Planner<'_>,
    sizing: &Sizing,
    validation: Result<String, String>,
) -> String {
    let model = match validation {
        Ok(found) => format!("The CPU model is validated: {found}."),
        Err(why) => format!("The CPU model is NOT VALIDATED: {why}."),
    };
    let peak = rate_text(planner, sizing.rates.peak);
    if planner.forecast().is_range() || planner.args.peak_factor.is_range() {
        format!("{model} The size covers 90% of the forecast's outcomes, up to a peak of {peak}.")
    } else {
        format!("{model} The size covers a peak of {peak}; the forecast has no range of error.")
    }
}

fn capacity(planner: &Planner<'_>, brokers: u32) -> String {
    let cluster = format!("A cluster of {}", quantity(f64::from(brokers), "such broker"));
    match planner.capacity(f64::from(brokers)) {
        Some((rates, limit)) => format!(
            "{cluster} carries {} on average and {} at peak, limited by {limit}.",
            rate_text(planner, rates.mean),
            rate_text(planner, rates.peak)
        ),
        None => format!("{cluster} is too small for the replicas, zones, spares or partitions."),
    }
}

/// Returns warnings about what the measurements do not cover, such as broker CPU, replication or
/// the planned record size.
fn measurement_warnings(planner: &Planner<'_>) -> Vec<String> {
    let (args, measured) = (planner.args, planner.measured);
    let (cluster, mut warnings) = (&measured.cluster, Vec::new());
    let mut warn = |applies: bool, text: &str| warnings.extend(applies.then(|| text.to_owned()));
    warn(
        !planner.knows_cpu(),
        "The plan has no CPU figure and assumes brokers like the measured ones. Set --broker-pid \
         for local brokers, or --prometheus and --calibrate for remote ones.",
    );
    warn(
        cluster.is_cold,
        "The brokers' CPU time per record was not yet level after the warm-up, so the plan may \
         overstate CPU. Raise --warmup-runs.",
    );
    warn(
        args.replicas > 1.0 && cluster.replication_factor == 1,
        "Replication was not measured. The plan assumes that each replica costs as much CPU as \
         the first and adds no latency.",
    );
    let measured_factor = cluster.replication_factor;
    warn(
        measured_factor > 1 && f64::from(measured_factor) != args.replicas,
        &format!(
            "The measurement used replication factor {measured_factor}; CPU is scaled from it."
        ),
    );
    warn(
        args.write_amplification.or(planner.measured_write_amplification()).is_none(),
        "Disk writes were not measured on this cluster, so the plan assumes a write amplification \
         of 1. Set --write-amplification.",
    );
    warn(
        measured.calibration.is_some() && measured.embedded,
        "Latency and partition throughput were measured on Weir, not on the production cluster.",
    );
    warn(
        !(0.5..=2.0).contains(&(planner.record_bytes() / measured.record_bytes())),
        &format!(
            "The measurement used {} B records. CPU, latency and write amplification are \
             extrapolated to the planned size.",
            figure(measured.record_bytes())
        ),
    );
    let slow = measured.validation_runs.iter().filter_map(|run| run.end_to_end_p99_ms);
    let p99_ms = slow.fold(0.0, f64::max);
    warn(
        p99_ms > args.objective_ms() && measured.validation_runs[0].records <= planner.knee.rate,
        &format!("A validation run missed the latency objective, with a p99 of {p99_ms:.1} ms."),
    );
    let partial = measured.production_warnings.iter();
    warnings
        .extend(partial.map(|text| format!("Prometheus may have returned partial data: {text}")));
    warnings
}

/// Returns warnings about the recommended cluster: it extrapolates beyond the measured rate or
/// hardware, has too few partitions, or lies in one zone.
fn sizing_warnings(planner: &Planner<'_>, sizing: &Sizing) -> Vec<String> {
    let (args, measured) = (planner.args, planner.measured);
    let mut warnings = Vec::new();
    let rate = planner.load(sizing.rates.peak).equivalent_rate(measured.shape.wire_bytes);
    if rate > 1.5 * planner.knee.rate || measured.cluster.machine_cores.is_some() {
        let machine = measured.cluster.machine_cores.map_or(String::new(), |cores| {
            format!(" that shared {} with loadgen", quantity(cores, "core"))
        });
        let scale = match rate / planner.knee.rate {
            times if times > 1.0 => format!("scales that rate {times:.1} times, linearly, and "),
            _ => String::new(),
        };
        warnings.push(format!(
            "The measurement reached {} records/s on {}{machine}. The plan {scale}does not predict \
             latency on other hardware.",
            thousands(planner.knee.rate),
            quantity(f64::from(measured.cluster.brokers), "broker"),
        ));
    }
    if sizing.binding == LATENCY && measured.steps.iter().all(|step| step.rate <= planner.knee.rate)
    {
        let text = "No higher rate was measured, so fewer brokers may meet the latency objective.";
        warnings.push(text.to_owned());
    }
    let needed = planner.partitions_min(sizing.rates);
    if args.target_partitions.is_some_and(|count| f64::from(count) < needed.max(sizing.brokers)) {
        warnings.push(format!(
            "The given partition count is too low: the peak, the consumers and an even spread over \
             the brokers need at least {}.",
            figure(needed.max(sizing.brokers))
        ));
    }
    if args.zones == 1 && args.replicas > 1.0 {
        let zoned = PlanArgs { zones: 3, ..args.clone() };
        let planner = Planner { args: &zoned, ..*planner };
        warnings.push(format!(
            "All brokers are in one zone. With --zones 3, the cluster costs {} {} a month.",
            thousands(total(&planner.costs(&planner.size(CONFIDENCE)))),
            args.currency
        ));
    }
    warnings
}
