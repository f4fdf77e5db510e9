//! The contents of `plan.json`. `stored_plan` converts the earlier formats.

use super::choices::{Assumption, AtObjective, Plan};
use super::tables;
use crate::experiments::plan::bill::{Item, REPLICATION, WRITTEN};
use crate::experiments::plan::conditions::Software;
use crate::experiments::plan::design::{Design, Need};
use crate::experiments::plan::estimate::Estimate;
use crate::experiments::plan::evidence::MODEL_VERSION;
use crate::experiments::plan::measured::{Fleet, Measured, Shape, best_step};
use crate::experiments::plan::resource::Resource;
use crate::experiments::plan::standing::Proof;
use crate::experiments::plan::usage::StoreRequests;
use crate::experiments::plan::workload::Layout;
use crate::experiments::plan::workload::MONTH_S;
use crate::options::stored_plan::FORMAT_VERSION;
use crate::redaction;
use crate::run::environment;
use serde_json::{Value, json};

fn item(plan: &Plan<'_>, design: &Design<'_>, item: &Item) -> Value {
    let (args, hardware) = (plan.args, design.hardware);
    let is_given = match item.name {
        _ if design.question.offers.is_msk() => false,
        "brokers" => hardware.has_given_instance_price(args),
        "object storage" => args.store.price_store_gb_month.is_some(),
        name if name.starts_with("disk") => hardware.has_given_volume_price(args),
        name if name.starts_with("PUT") => args.store.price_million_puts.is_some(),
        name if name.starts_with("GET") => args.store.price_million_gets.is_some(),
        _ => args.price_cross_zone_gb.is_some(),
    };
    json!({ "item": item.name, "per_month": item.per_month(), "calculation": item.calculation(), "is_assumed": !is_given })
}

fn design(plan: &Plan<'_>, design: &Design<'_>) -> Value {
    let (workload, layout) = (&design.question.workload, design.layout);
    let need = |need: &Need| {
        let amount = need.used * layout.brokers;
        json!({
            "resource": need.resource.name(), "unit": need.resource.unit(), "amount": amount, "per_broker": need.usable,
            "brokers": amount / need.usable, "used_per_broker": need.used, "margin": need.margin(),
            "calculation": tables::calculation(design, need),
        })
    };
    let items = design
        .bill()
        .into_iter()
        .filter(|one| workload.zones > 1.0 || !one.name.starts_with("cross-zone"))
        .filter(|one| one.name != WRITTEN || one.price > 0.0);
    let items: Vec<Value> = items.map(|one| item(plan, design, &one)).collect();
    let space = design.needs.iter().find(|need| need.resource == Resource::DiskSpace);
    let settings = design.settings(&plan.args.run).into_iter();
    let settings = settings
        .flat_map(|(place, lines)| lines.into_iter().map(move |line| format!("{place}: {line}")));
    json!({
        "software": design.name(), "summary": format!("{}: {} a month.", design.text(), design.price_text()),
        "brokers": layout.brokers, "replicas": layout.replicas, "partitions": design.mean.partitions,
        "instance_type": design.hardware.instance.name, "cores": design.hardware.instance.cores,
        "volume_type": design.hardware.volume.name, "disk_gb": design.disk.gb,
        "disk_mb_per_s": design.disk.mb_per_s, "disk_iops": design.disk.iops,
        "disk_gb_min": space.map(|need| (need.used / workload.disk_fill).ceil()),
        "follower_fetching": layout.follower_fetching, "bucket_replication": layout.bucket_replication,
        "replication_interval_s": layout.bucket_replication.then_some(design.mean.transit_interval_s),
        "tiering": layout.tiering, "local_retention_s": layout.tiering.then(|| workload.store.local_retention_s()),
        "rack_aware_producers": layout.rack_aware_producers, "store_gb": design.store_gb(),
        "end_to_end_p99_ms": design.p99_ms, "binding": design.limit().resource.name(),
        "needs": design.needs.iter().map(need).collect::<Value>(), "per_month": design.per_month(),
        "cost": { "per_month": design.per_month(), "currency": design.question.offers.currency, "items": items },
        "settings": settings.collect::<Value>(),
    })
}

/// The brokers of `best` with replication through the bucket, whether or not that wins.
fn bucket_replication(plan: &Plan<'_>, best: &Design<'_>) -> Option<Value> {
    let Design { question, hardware, layout, .. } = best;
    let is_possible = best.software() == Software::Weir
        && question.workload.remote_followers(layout.replicas) > 0.0;
    let (put_price, get_price) = question.offers.requests.filter(|_| is_possible)?;
    let [direct, bucket] = [false, true].map(|bucket_replication| {
        question.size(hardware, Layout { bucket_replication, ..*layout })
    });
    let StoreRequests { puts, gets } = bucket.transit_requests();
    let items = [("PUT and LIST requests", puts, put_price), ("GET requests", gets, get_price)]
        .map(|(name, per_s, price)| Item {
            name,
            units: per_s * MONTH_S / 1e6,
            unit: "million",
            price,
        });
    let replication = direct.bill().into_iter().find(|one| one.name == REPLICATION)?;
    Some(json!({
        "summary": format!("Through the bucket, these brokers cost {} a month instead of {}.", bucket.price_text(), direct.price_text()),
        "recommended": layout.bucket_replication, "per_month": bucket.per_month(),
        "direct_replication_per_month": replication.per_month(),
        "requests_per_month": items.iter().map(Item::per_month).sum::<f64>(),
        "items": items.map(|one| item(plan, best, &one)), "puts_per_s": puts, "gets_per_s": gets,
        "end_to_end_p99_ms": bucket.p99_ms,
    }))
}

/// The stored measurements. Without a survey, their shape is the predicted one.
fn measured(plan: &Plan<'_>) -> Measured {
    let (design, sent, records) =
        (&plan.design, plan.design.usage.traffic, plan.design.peak.records_per_s);
    let mut measured =
        Measured { anchor: design.question.costs.factors.cpu, ..plan.evidence.measured.clone() };
    if measured.runs.is_empty() {
        measured.options = json!({});
        measured.shape = Shape {
            wire_bytes: sent.bytes / records,
            records_per_request: records / sent.produce_requests,
            fetches_per_record: sent.consumer_fetches.responses / records,
            groups: design.peak.fanout,
            disk_bytes_per_byte: design.write_amplification(),
            partition_rate: design.question.costs.partition_bytes_per_s * records / sent.bytes,
            record_bytes: design.peak_payload_bytes(),
        };
    }
    measured
}

/// The fields that describe the inputs and the measurements.
fn basis(plan: &Plan<'_>, best: &Design<'_>) -> Value {
    let (args, measured) = (plan.args, measured(plan));
    let record_bytes = best.question.workload.payload_bytes;
    let knee = best_step(&measured.steps, args.objective_ms()).map(|step| step.rate);
    let knee = knee.or_else(|| Some(best.at_capacity(best.layout.brokers)?.peak.records_per_s));
    let recorded =
        Some(args.peaks.bytes).filter(|factor| *factor > best.question.workload.peak_factor);
    let peak_factor = recorded.map_or(args.peak_factor, Estimate::exact);
    json!({
        "format": "weir-loadgen-plan", "format_version": FORMAT_VERSION, "model_version": MODEL_VERSION,
        "command": environment::command(), "commit": environment::commit(),
        "asked": args.asked(), "options": redaction::options(&args.run), "catalog": args.instances,
        "target": {
            "rate": args.target_rate.records_per_s(record_bytes).scaled(args.scale), "peak_factor": peak_factor,
            "peak_duration_s": args.peak_duration, "retention_s": args.retention,
            "copies": args.replication_factor(), "failures": f64::from(args.failures), "zones": args.zones,
            "record_bytes": record_bytes, "read_fanout": best.mean.fanout,
        },
        "scenario_topics": args.topics, "recorded_peaks": args.peaks,
        "topics": plan.planned_topics(),
        "price_sources": tables::prices(plan).rows,
        "validation": plan.evidence.validation, "production_cpu": plan.evidence.production_cpu,
        "knee_records_per_s": knee, "runs": measured.runs, "shape": measured.shape, "measured": measured,
    })
}

/// The fields that compare the winner with other software, inputs and objectives.
fn comparisons(plan: &Plan<'_>) -> Value {
    let bill = |one: &Option<Design<'_>>| one.as_ref().map(Design::per_month);
    let alternative = |(name, one): &(String, Option<Design<'_>>)| json!({ "name": name, "design": one.as_ref().map(|one| design(plan, one)) });
    let assumption = |one: &Assumption<'_>| {
        let otherwise =
            one.otherwise.iter().map(|(name, one)| json!({ "name": name, "per_month": bill(one) }));
        json!({ "assumed": one.assumed, "otherwise": otherwise.collect::<Value>() })
    };
    let objective = |at: &AtObjective<'_>| {
        let bills = plan.questions.iter().map(|one| one.name()).zip(at.designs.iter().map(bill));
        json!({ "objective_ms": at.objective_ms, "per_month": bills.collect::<Value>() })
    };
    json!({
        "comparison": format!("{} {}", plan.cost(), plan.comparison()),
        "msk": plan.msk.as_ref().map(|one| design(plan, one)),
        "msk_express": plan.msk_express.as_ref().map(|one| design(plan, one)),
        "without_fsync": plan.without_fsync.as_ref().map(|one| design(plan, one)),
        "cheapest": design(plan, &plan.unconstrained),
        "alternatives": plan.alternatives.iter().map(alternative).collect::<Value>(),
        "assumptions": plan.assumptions.iter().map(assumption).collect::<Value>(),
        "objectives": plan.objectives.iter().map(objective).collect::<Value>(),
    })
}

pub(super) fn of(plan: &Plan<'_>) -> Value {
    let Plan { args, evidence, design: best, .. } = plan;
    let brokers = args.cluster_brokers.map_or(best.layout.brokers, f64::from);
    let capacity = best.at_capacity(brokers).map(|full| {
        json!({
            "brokers": brokers, "binding": full.limit().resource.name(),
            "mean_records_per_s": full.mean.records_per_s, "peak_records_per_s": full.peak.records_per_s,
        })
    });
    let validated = |one: &Design<'_>| {
        let mut fields = design(plan, one);
        let proof = evidence.standing(args, one).proof;
        (fields["validated"], fields["proof"]) = ((proof == Proof::Validated).into(), json!(proof));
        fields["confidence"] = plan.confidence(one).into();
        fields
    };
    let has_tiering = best.layout.tiering || args.store.local_retention.is_some();
    let tiered =
        best.question.with(|q| q.fixed.tiering = Some(true)).best().filter(|_| has_tiering);
    let reason = args.target_partitions.map_or(
        "the peak, the consumers and the topics need them, with an even number on each broker",
        |_| "the count is an input",
    );
    let mut all = json!({
        "workload": plan.workload(), "recommendation": plan.recommendation(), "warnings": plan.warnings(),
        "partitions_reason": reason,
        "design": {
            "mean_records_per_s": best.mean.records_per_s, "peak_records_per_s": best.peak.records_per_s,
            "write_amplification": best.write_amplification(),
        },
        "capacity": capacity, "fleet": Fleet::of(&best.mean), "recommended": validated(best),
        "peer": plan.peer.as_ref().map(validated), "tiering": tiered.map(|one| design(plan, &one)),
        "bucket_replication": bucket_replication(plan, best),
    });
    for name in
        "software brokers binding partitions needs cost validated proof confidence".split(' ')
    {
        all[name] = all["recommended"][name].clone();
    }
    for mut part in [basis(plan, best), comparisons(plan)] {
        all.as_object_mut()
            .into_iter()
            .zip(part.as_object_mut())
            .for_each(|(all, part)| all.append(part));
    }
    all
}
