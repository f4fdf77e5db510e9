//! The topics of a scenario as the input of a plan, and their sum as one load.

use super::applicability::StoredFlags;
use super::args::PlanArgs;
use super::classes::{Class, RETENTION_SETTINGS, Retention, Topic, Totals};
use super::conditions::{Conditions, Software};
use super::estimate::{Estimate, TargetRate};
use super::evidence::Evidence;
use super::peaks::{Peaks, Profile};
use super::traffic::{KnownBatches, Load, Traffic};
use super::usage::Costs;
use super::workload::{CONFIDENCE, RECORD_OVERHEAD_BYTES, Workload, consumers_for};
use crate::load::shares::PartitionShares;
use crate::options::applicability::check_single;
use crate::options::args::Args;
use crate::options::given::is_typed;
use crate::options::loads::Part;
use serde_json::Value;
use std::collections::BTreeSet;

/// The fraction of the records that the busiest partition of a load gets, as far as it is known.
fn busiest_share(run: &Args) -> f64 {
    let of_topic = run.partition_shares.as_ref().map(PartitionShares::busiest);
    of_topic.unwrap_or(f64::from(run.partitions).recip()) / f64::from(run.topics)
}

impl Topic {
    fn of(part: &Part, retention_s: Option<f64>) -> Result<Self, String> {
        let Part { table, args: run, .. } = part;
        let records_per_s = Some(part.records_per_s()).filter(|rate| rate.is_finite());
        let groups = if run.consumer_count() == 0 { 0 } else { run.groups };
        let payload_bytes = (run.record_bytes() - run.tombstones * run.record_size.mean()).max(1.0);
        let mut retention = Retention::of(&run.topic_config)?;
        let load = Load {
            records_per_s: records_per_s.ok_or("a plan needs a rate; replace rate = \"max\"")?,
            fanout: f64::from(groups),
            replicas: table.replicas.map_or(f64::from(run.replication_factor), f64::from),
            partitions: f64::from(run.partitions) * f64::from(run.topics),
            producers: run.producers.map_or(1.0, f64::from),
            consumers: run.consumers.map_or(1.0, f64::from),
            ..Load::of_clients(run, payload_bytes)
        };
        if retention.is_compacted && table.stored_bytes.is_none() {
            return Err(
                "a compacted topic needs its size; add stored-bytes, such as \"20GB\"".into()
            );
        }
        let own = table.options.get("topic-config").and_then(Value::as_array).into_iter().flatten();
        let recorded =
            Retention::of(&Vec::from_iter(own.filter_map(Value::as_str).map(String::from)))?;
        let mut stored_bytes = table.stored_bytes;
        if !retention.is_compacted {
            // A shorter retention keeps that share of today's size.
            let times = retention_s.or(retention.seconds).zip(recorded.seconds);
            let share = times.map_or(1.0, |(planned, recorded)| (planned / recorded).min(1.0));
            stored_bytes = stored_bytes.map(|bytes| (bytes * share).round());
            retention.seconds = retention.seconds.filter(|_| retention_s.is_none());
        }
        Ok(Self {
            name: table.name.clone(),
            load,
            payload_bytes,
            delay_s: if groups == 0 { 0.0 } else { run.record_delay_ns_max() as f64 / 1e9 },
            busiest_share: busiest_share(run),
            peak_factor: Profile::of(part).peak_factor(),
            retention,
            stored_bytes,
        })
    }

    /// Its load after multiplying the rate, with the consumers and partitions that the peak needs.
    fn planned(&self, factor: f64, peak_factor: f64) -> Load {
        let Self { load, delay_s, .. } = *self;
        let records_per_s = load.records_per_s * factor;
        let peak = records_per_s * peak_factor.max(self.peak_factor);
        let consumers = load.consumers.max(consumers_for(peak, delay_s));
        let partition_rate = Costs::shipped(Software::Weir).partition_bytes_per_s;
        let for_peak = (peak * load.record_bytes * load.compressed / partition_rate).ceil();
        Load {
            records_per_s,
            consumers,
            partitions: load.partitions.max(for_peak).max(consumers),
            producers: (load.producers * if load.batches.is_some() { factor } else { 1.0 }).ceil(),
            brokers: 3.0,
            replicas: 3.0,
            ..load
        }
    }
}

/// Takes the topics of the scenario, and the inputs that follow from them unless the user set those.
fn take_scenario(args: &mut PlanArgs, stored: &StoredFlags) -> Result<(), String> {
    args.run.check()?;
    check_single(&args.run).map_err(|failure| failure.message)?;
    let parts = args.run.parts()?;
    let retention_s = stored.is_set_now("retention").then_some(args.retention);
    let topic = |part: &Part| {
        Topic::of(part, retention_s).map_err(|why| format!("load {}: {why}", part.table.name))
    };
    args.topics = parts.iter().map(topic).collect::<Result<_, _>>()?;
    let settings = parts.iter().flat_map(|part| &part.args.topic_config);
    let settings = settings.filter(|one| !args.run.topic_config.contains(one));
    let mut unused = BTreeSet::from_iter(settings.filter_map(|one| Some(one.split_once('=')?.0)));
    unused.retain(|name| !RETENTION_SETTINGS.contains(name) && *name != "max.message.bytes");
    if !unused.is_empty() {
        let names = Vec::from_iter(unused).join(", ");
        args.notes.push(format!("The plan does not apply these topic settings: {names}."));
    }
    let rate = args.topics.iter().map(|topic| topic.load.records_per_s).sum();
    if !stored.is_set_now("target-rate") {
        args.target_rate = TargetRate::Records(Estimate::exact(rate));
    }
    let loads = args.topics.iter().map(|topic| topic.planned(1.0, 1.0));
    args.peaks = Peaks::of(&Vec::from_iter(loads.zip(parts.iter().map(Profile::of))));
    let replicas = args.topics.iter().map(|topic| topic.load.replicas).fold(0.0, f64::max);
    if !stored.is_set_now("copies")
        && (replicas > args.replication_factor() || is_typed("replication-factor"))
    {
        args.replicas = Some(replicas).filter(|count| *count > 0.0);
    }
    args.run.loads = None;
    Ok(())
}

/// Sets the topics of a plan from its scenario or from the stored plan, and adds them up.
pub(super) fn apply(
    args: &mut PlanArgs,
    earlier: &mut Evidence,
    stored: &StoredFlags,
) -> Result<(), String> {
    if args.run.loads.is_some() {
        take_scenario(args, stored)?;
    } else {
        args.topics = std::mem::take(&mut earlier.scenario_topics);
        args.peaks = earlier.recorded_peaks;
        if !args.topics.is_empty()
            && let Some(name) = super::applicability::typed_topic_option()
        {
            return Err(format!("--{name} changes each topic, which needs their --scenario again"));
        }
    }
    if stored.is_set_now("peak-factor") {
        args.peaks = Peaks::default();
        args.topics.iter_mut().for_each(|topic| topic.peak_factor = 1.0);
    }
    if args.topics.is_empty() {
        return Ok(());
    } else if args.prometheus.is_some() || args.measure {
        return Err(
            "a plan of several topics takes its load from them; omit --prometheus and --measure"
                .into(),
        );
    }
    args.totals = Some(Totals::of(args));
    Ok(())
}

impl Totals {
    fn of(args: &PlanArgs) -> Self {
        let recorded = |of: &dyn Fn(&Topic) -> f64| -> f64 {
            args.topics.iter().map(|topic| topic.load.records_per_s * of(topic)).sum()
        };
        let rate = recorded(&|_| 1.0);
        let payload_bytes = recorded(&|topic| topic.payload_bytes) / rate;
        let factor =
            Workload::mean_rate(args, args.target_record_size.unwrap_or(payload_bytes)) / rate;
        let peak_factor = args.peak_factor.quantile(CONFIDENCE);
        let loads =
            Vec::from_iter(args.topics.iter().map(|topic| topic.planned(factor, peak_factor)));
        let load = Load::sum(&loads);
        let at = Conditions::local(Software::Kafka);
        let bytes =
            |load: &Load| if load.records_per_s > 0.0 { load.traffic(&at).bytes } else { 0.0 };
        let total_bytes: f64 = loads.iter().map(bytes).sum();
        let class = |(topic, own): (&Topic, &Load)| Class {
            records_per_s: own.records_per_s,
            byte_share: bytes(own) / total_bytes,
            partition_share: own.partitions / load.partitions,
            retention: topic.retention,
            stored_s: topic.stored_bytes.unwrap_or(0.0) * factor / total_bytes,
        };
        Self { load, payload_bytes, classes: args.topics.iter().zip(&loads).map(class).collect() }
    }
}

impl Load {
    /// One load with the records, bytes, requests and batches of all of these.
    fn sum(loads: &[Self]) -> Self {
        let at = Conditions::local(Software::Kafka);
        let active = loads.iter().filter(|load| load.records_per_s > 0.0);
        let active = Vec::from_iter(active.map(|load| (load, load.traffic(&at))));
        let sum = |of: &dyn Fn(&Self, &Traffic) -> f64| -> f64 {
            active.iter().map(|(load, sent)| of(load, sent)).sum()
        };
        let records_per_s = sum(&|load, _| load.records_per_s);
        let raw = sum(&|load, _| load.records_per_s * load.record_bytes);
        let (bytes, batches) = (sum(&|_, sent| sent.bytes), sum(&|_, sent| sent.batches));
        let known = KnownBatches {
            records: records_per_s / batches,
            per_request: batches / sum(&|_, sent| sent.produce_requests),
            journaled: Some((
                sum(&|load, sent| sent.bytes * load.journaled_shares(sent).0) / bytes,
                sum(&|load, sent| sent.batches * load.journaled_shares(sent).1) / batches,
            )),
        };
        let busiest = active.iter().max_by(|a, b| a.1.bytes.total_cmp(&b.1.bytes));
        let highest =
            |of: fn(&Self) -> f64| active.iter().map(|(load, _)| of(load)).fold(0.0, f64::max);
        Self {
            records_per_s,
            record_bytes: (raw / records_per_s).max(RECORD_OVERHEAD_BYTES),
            compressed: sum(&|load, _| load.records_per_s * load.record_bytes * load.compressed)
                / raw,
            fanout: sum(&|load, sent| sent.bytes * load.fanout) / bytes,
            partitions: loads.iter().map(|load| load.partitions).sum(),
            producers: sum(&|load, _| load.producers),
            consumers: sum(&|load, _| load.consumers * load.fanout.min(1.0)).max(1.0),
            linger_s: highest(|load| load.linger_s),
            batch_bytes: highest(|load| load.batch_bytes),
            fills_by_compressed_size: active.iter().any(|(load, _)| load.fills_by_compressed_size),
            is_sticky: active.iter().all(|(load, _)| load.is_sticky),
            batches: Some(known),
            ..*busiest.expect("a scenario has a load with records").0
        }
    }
}
