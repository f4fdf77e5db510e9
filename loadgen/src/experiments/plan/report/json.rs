//! The contents of `plan.json`. Fields may be added, but none is removed or renamed.

use super::summary::Summary;
use crate::experiments::plan::costs::total;
use crate::experiments::plan::sizing::{Planner, Sizing};
use crate::redaction;
use crate::run::environment;
use serde_json::{Value, json};

pub(super) fn of(planner: &Planner<'_>, sizing: &Sizing, summary: &Summary) -> Value {
    let (args, measured) = (planner.args, planner.measured);
    let (partitions, reason) = planner.partitions(sizing);
    let items = planner.costs(sizing);
    let brokers = args.cluster_brokers.map_or(sizing.brokers, f64::from);
    let capacity = planner.capacity(brokers).map(|(rates, limit)| {
        json!({
            "brokers": brokers, "binding": limit,
            "mean_records_per_s": rates.mean, "peak_records_per_s": rates.peak,
        })
    });
    let target = json!({
        "rate": planner.forecast(), "peak_factor": args.peak_factor, "retention_s": args.retention,
        "copies": args.replicas, "failures": f64::from(args.failures), "zones": args.zones,
        "record_bytes": planner.record_bytes(), "read_fanout": planner.load(0.0).fanout,
    });
    let design = json!({
        "mean_records_per_s": sizing.rates.mean, "peak_records_per_s": sizing.rates.peak,
        "write_amplification": planner.write_amplification(),
    });
    let cost = json!({ "per_month": total(&items), "currency": args.currency, "items": items });
    json!({
        "format": "weir-loadgen-plan", "format_version": 1,
        "command": environment::command(), "commit": environment::commit(),
        "asked": args.asked(), "options": redaction::options(&args.run), "target": target,
        "software": summary.software, "workload": summary.workload,
        "recommendation": summary.recommendation, "confidence": summary.confidence,
        "validated": summary.is_validated, "warnings": summary.warnings,
        "brokers": sizing.brokers, "binding": sizing.binding,
        "p10": planner.size(0.1).brokers, "p50": planner.size(0.5).brokers, "p90": sizing.brokers,
        "partitions": partitions, "partitions_reason": reason,
        "design": design, "needs": sizing.needs, "cost": cost, "capacity": capacity,
        "cheapest": summary.cheapest.1, "fleet": planner.fleet(sizing).0,
        "knee_records_per_s": planner.knee.rate, "demands_s": planner.model.costs_s,
        "check": measured.checked, "measured": measured,
        // Repeat these fields of `measured` at the top level, where the first release wrote them.
        "runs": measured.runs, "shape": measured.shape, "usl": measured.usl,
        "scaling": measured.scaling,
    })
}
