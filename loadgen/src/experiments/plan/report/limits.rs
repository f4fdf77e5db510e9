//! The warnings of a capacity plan that extrapolates beyond its measurements, needs more disk or
//! bandwidth than a broker has, or has too few replicas for the failures to tolerate.

use crate::experiments::plan::format::{figure, quantity};
use crate::experiments::plan::measured::Fleet;
use crate::experiments::plan::sizing::{DISK_THROUGHPUT, DISK_WRITES, Planner, Sizing};
use crate::experiments::plan::tiering::Design;
use crate::numbers::thousands;

/// The network throughput per core, in MB/s, that general-purpose cloud instances sustain.
/// `SUSTAINED_DISK` is their disk throughput per core.
const SUSTAINED_NETWORK: f64 = 49.0;
const SUSTAINED_DISK: f64 = 40.0;

pub(super) fn warnings(planner: &Planner<'_>, sizing: &Sizing) -> Vec<String> {
    let all =
        [availability(planner), shape(planner, sizing), own_limit(planner), segments(planner)];
    all.into_iter().flatten().chain(bandwidth(planner, sizing)).collect()
}

pub(super) fn fleet_text(fleet: Fleet) -> String {
    let [partitions, producers] = [(fleet.partitions, "partition"), (fleet.producers, "producer")]
        .map(|(count, noun)| quantity(count, noun));
    format!("{partitions}, {producers} and {} per group", quantity(fleet.consumers, "consumer"))
}

/// Returns a warning if a broker's disk is too small once expired records are included. The plan's
/// disk space requirement counts only the retained records, but brokers delete only whole segments.
fn segments(planner: &Planner<'_>) -> Option<String> {
    let (args, needed_gb) = (planner.args, Design::of(planner).disk_gb_min);
    (needed_gb * 1e9 > args.node_disk).then(|| {
        format!(
            "Each replica keeps up to one segment beyond the retention, so a broker needs {} GB of \
             disk. Use larger disks, or lower segment.bytes and --segment-size.",
            figure(needed_gb)
        )
    })
}

/// Returns a warning if `--failures` failed brokers can take partitions offline or stop acks=all
/// writes. Spare brokers replace capacity, but not the replicas that were on the failed ones.
fn availability(planner: &Planner<'_>) -> Option<String> {
    let (failures, replicas) = (f64::from(planner.args.failures), planner.args.replicas.floor());
    let settings = planner.measured.options["topic-config"].as_array().into_iter().flatten();
    let given = settings
        .rev()
        .find_map(|one| one.as_str()?.strip_prefix("min.insync.replicas=")?.parse().ok());
    let min_isr: f64 = given.unwrap_or(if replicas >= 3.0 { 2.0 } else { 1.0 });
    let effect = if failures >= replicas {
        "can take partitions offline, and can lose their records".to_owned()
    } else if replicas - failures < min_isr {
        format!("can stop acks=all writes at min.insync.replicas={min_isr}")
    } else {
        return None;
    };
    Some(format!(
        "With replication factor {replicas}, {} {effect}. The spares cover only capacity. Use \
         --replicas {}, or fewer --failures.",
        quantity(failures, "failed broker"),
        failures + min_isr
    ))
}

fn shape(planner: &Planner<'_>, sizing: &Sizing) -> Option<String> {
    let measured = planner.measured;
    if !planner.is_shape_measured(sizing) {
        let run = measured.scale_model.as_ref().map_or(measured.fleet(), |model| model.planned);
        return Some(format!(
            "The plan has {}, but the measurement was for {}. CPU and disk writes are extrapolated, \
             and can be several times too low. Measure with these inputs, without --from.",
            fleet_text(planner.fleet(sizing).0),
            fleet_text(run)
        ));
    }
    let run = &measured.scale_model.as_ref()?.observed;
    let p99_ms = run.end_to_end_p99_ms.filter(|ms| *ms > planner.args.objective_ms());
    let missed = p99_ms.map(|ms| format!("missed the latency objective, with a p99 of {ms:.1} ms"));
    let missed = missed.or((!run.is_valid).then(|| "did not reach its rate".to_owned()))?;
    Some(format!("The run with the recommended partitions and clients {missed}."))
}

fn own_limit(planner: &Planner<'_>) -> Option<String> {
    let above = planner.measured.steps.iter().filter(|step| step.rate > planner.knee.rate);
    let next = above.min_by(|a, b| a.rate.total_cmp(&b.rate)).filter(|step| step.is_own_limit)?;
    Some(format!(
        "At {} records/s, loadgen itself was the limit, so fewer brokers may meet the latency objective.",
        thousands(next.rate)
    ))
}

/// Returns a warning for network and for disk if each broker needs more throughput than cloud
/// instances of its size typically sustain, because `--node-network` or `--node-disk-rate` may then
/// be a burst rate.
fn bandwidth(planner: &Planner<'_>, sizing: &Sizing) -> Vec<String> {
    let args = planner.args;
    let working = (sizing.brokers - f64::from(args.failures)).max(1.0);
    let kinds = [
        (["network in", "network out"], SUSTAINED_NETWORK, "network", "--node-network"),
        ([DISK_WRITES, DISK_THROUGHPUT], SUSTAINED_DISK, "disk", "--node-disk-rate"),
    ];
    let warning = |(needs, per_core, what, flag): ([&str; 2], f64, &str, &str)| {
        let used = sizing.amount(needs[0]).max(sizing.amount(needs[1])) / working / args.headroom;
        (used > per_core * args.node_cores).then(|| {
            format!(
                "Each broker needs {} MB/s of {what} throughput, but cloud instances with {} \
                 typically sustain {} MB/s. Make sure that {flag} is not a burst rate.",
                figure(used),
                quantity(args.node_cores, "core"),
                figure(per_core * args.node_cores)
            )
        })
    };
    kinds.into_iter().filter_map(warning).collect()
}
