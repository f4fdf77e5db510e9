//! The tables and charts that show the measurements behind a plan.

use super::limits::fleet_text;
use super::section::Section;
use crate::experiments::plan::cpu::{Batching, CpuModel, Load, TERMS};
use crate::experiments::plan::format::{figure, milliseconds, quantity};
use crate::experiments::plan::measured::{Measured, Observed, Step};
use crate::experiments::plan::sizing::{Planner, Sizing};
use crate::numbers::thousands;
use crate::report::charts::{Chart, Line, lines};

pub(super) fn all(planner: &Planner<'_>, sizing: &Sizing) -> Vec<Section> {
    vec![
        setup(planner.measured),
        cpu_model(planner, sizing),
        validation(planner.measured),
        scale_model(planner.measured),
        replication(planner),
        latency(planner),
        fitted_runs(planner.measured),
    ]
}

/// The model of the measured cluster, without the calibration to production.
fn uncalibrated(measured: &Measured) -> CpuModel {
    CpuModel::of(&Measured { calibration: None, ..measured.clone() })
}

fn setup(measured: &Measured) -> Section {
    let software = format!(
        "{}, {}, replication factor {}",
        measured.software(),
        quantity(f64::from(measured.cluster.brokers), "broker"),
        measured.cluster.replication_factor
    );
    let amplification = match measured.shape.disk_bytes_per_byte {
        factor if factor > 0.0 => format!("{} bytes written per byte stored", figure(factor)),
        _ => "not measured".to_owned(),
    };
    let own =
        [("software".to_owned(), software), ("write amplification".to_owned(), amplification)];
    let rows =
        own.iter().chain(&measured.about).map(|(name, text)| vec![name.clone(), text.clone()]);
    let lead = "The remaining sections show the measurements that the plan rests on.";
    Section::new("Measurement", lead, &["subject", "value"], rows.collect()).with_prose(0)
}

fn cpu_model(planner: &Planner<'_>, sizing: &Sizing) -> Section {
    if !planner.knows_cpu() {
        return Section::default();
    }
    let (model, peak) = (planner.model, planner.load(sizing.rates.peak));
    let terms = TERMS.iter().zip(model.work(&peak)).zip(&model.costs_s);
    let mut rows: Vec<Vec<String>> = terms
        .map(|((name, amount), cost_s)| {
            vec![(*name).to_owned(), figure(amount), figure(cost_s * 1e6), figure(amount * cost_s)]
        })
        .collect();
    let margin = match planner.measured.scale_model {
        Some(_) => "× factor that the recommended shape measured",
        None => "× margin for a prediction that was too low",
    };
    let factors = [
        ("× other replication factor", model.replication_ratio(peak.replicas)),
        (margin, planner.cpu_margin()),
    ];
    let last = factors.into_iter().filter(|(_, factor)| (factor - 1.0).abs() > 1e-9);
    for (name, value) in last.chain([("total", planner.cores(&peak))]) {
        rows.push(vec![name.to_owned(), String::new(), String::new(), figure(value)]);
    }
    let formula = |batching: &Batching| {
        format!("{} + {} × the rate", figure(batching.base), figure(batching.per_rate))
    };
    let lead = format!(
        "The costs cover all brokers at replication factor {}. A produce request carries {} \
         records, and a fetch {}. Above {} records/s the model assumes no further gain from \
         batching, so it counts the peak as {} times that load at most.",
        planner.measured.cluster.replication_factor,
        formula(&model.produce),
        formula(&model.fetch),
        thousands(model.reference_rate),
        figure(model.work(&peak)[5])
    );
    Section::new("CPU model", &lead, &["term", "per second at peak", "µs each", "cores"], rows)
}

fn scale_model(measured: &Measured) -> Section {
    let Some(model) = &measured.scale_model else { return Section::default() };
    let run = &model.observed;
    let shape = |fleet, rate| format!("{} at {} records/s", fleet_text(fleet), thousands(rate));
    let rows = [
        ("planned", shape(model.planned, model.planned_rate)),
        ("run", shape(model.scaled, run.records)),
        ("broker cores", figure(run.cores)),
        (
            "produce and fetch requests/s",
            format!("{}, {}", figure(run.requests), figure(run.fetches)),
        ),
        (
            "mean disk write, kB",
            model.write_bytes.map_or("unknown".to_owned(), |b| figure(b / 1e3)),
        ),
        ("end-to-end p99, ms", milliseconds(run.end_to_end_p99_ms)),
    ];
    let lead = "This run has the planned rate for each partition and each connection, at a total rate \
                that the measured cluster carries. The plan takes its CPU time and disk writes from it.";
    let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
    Section::new("Recommended shape", lead, &["figure", "value"], rows.into()).with_prose(0)
}

fn validation(measured: &Measured) -> Section {
    let Some(checked) = &measured.checked else { return Section::default() };
    let row = vec![
        thousands(checked.rate),
        figure(checked.predicted_cores),
        figure(checked.measured_cores),
        format!("{:+.1}%", checked.miss * 100.0),
        format!("{} to {}", figure(checked.low), figure(checked.high)),
    ];
    let lead = format!(
        "The model was fitted to runs of up to {} records/s. It then predicted this rate before \
         the rate was run for comparison. Only CPU is validated; the other resources are arithmetic.",
        thousands(measured.highest_fitted_rate())
    );
    let head = ["records/s", "predicted cores", "measured", "error", "90% interval"];
    let model = uncalibrated(measured);
    let curve = (1..=20).map(|step| f64::from(step) / 20.0 * model.reference_rate);
    let curve = curve.map(|rate| (rate, model.cores(&Load::measured(measured, rate))));
    let baseline = measured.runs.iter().filter(|run| run.is_baseline());
    let chart = lines(
        &Chart::new("Broker CPU by rate", "records/s", "cores"),
        &[
            Line::new("fitted runs", baseline.map(|run| (run.records, run.cores)).collect()).dots(),
            Line::new("validation", vec![(checked.rate, checked.measured_cores)]).dots(),
            Line::new("model", curve.collect()).dashed(),
        ],
    );
    Section { chart, ..Section::new("Validation", &lead, &head, vec![row]) }
}

/// Formats a value for a table, or returns `-` if it is 0, which means that it was not measured.
fn if_measured(value: f64) -> String {
    if value > 0.0 { figure(value) } else { "-".to_owned() }
}

fn replication(planner: &Planner<'_>) -> Section {
    let measured = planner.measured;
    let row = |run: &Observed, replicas: u32| {
        vec![
            format!("{replicas}{}", if run.is_valid { "" } else { " (rate not reached)" }),
            figure(run.bytes / 1e6),
            if_measured(run.cores),
            if_measured(run.disk_bytes / 1e6),
            if_measured(run.disk_bytes / (run.bytes * f64::from(replicas)).max(1.0)),
            milliseconds(run.end_to_end_p50_ms),
            milliseconds(run.end_to_end_p99_ms),
        ]
    };
    let replicated = measured.validation_runs.iter();
    let replicated = replicated.map(|run| row(run, measured.cluster.replication_factor));
    let rows = measured.unreplicated.iter().map(|run| row(run, 1)).chain(replicated);
    let origin =
        if measured.shape.replica_cpu_share.is_some() { "costs" } else { "is assumed to cost" };
    let lead = format!(
        "These runs use the validation rate. Each additional replica {origin} {}% of the CPU time \
         of the first. Write amplification is disk writes ÷ (MB/s in × replicas), and latency is \
         end to end.",
        figure(planner.model.replica_share * 100.0)
    );
    let head = ["replicas", "MB/s in", "cores", "disk MB/s", "amplification", "p50 ms", "p99 ms"];
    Section::new("Replication and disk writes", &lead, &head, rows.collect())
}

fn latency(planner: &Planner<'_>) -> Section {
    let (measured, objective_ms) = (planner.measured, planner.args.objective_ms());
    let row = |partitions: &str, step: &Step| {
        let outcome = match step.meets(objective_ms) {
            true => "met",
            false if step.is_sustained => "missed",
            false => "failed",
        };
        vec![
            partitions.to_owned(),
            thousands(step.rate),
            milliseconds(step.end_to_end_p99_ms),
            step.utilization.map_or("-".to_owned(), figure),
            outcome.to_owned(),
        ]
    };
    let all = measured.steps.iter().map(|step| row("all", step));
    let rows = all.chain(measured.partition_steps.iter().map(|step| row("one", step)));
    let lead = format!(
        "The highest measured rate that meets the objective of {} is {} records/s, with an \
         end-to-end p99 of {} ms. Utilization is the brokers' share of the CPU time that loadgen \
         left. A run fails if the cluster or the generator does not keep up.",
        planner.args.objective,
        thousands(planner.knee.rate),
        milliseconds(planner.knee.end_to_end_p99_ms)
    );
    let head = ["partitions", "records/s", "p99 ms", "utilization", "objective"];
    Section::new("Latency by rate", &lead, &head, rows.collect())
}

fn fitted_runs(measured: &Measured) -> Section {
    let model = uncalibrated(measured);
    let row = |run: &Observed| {
        let mut row = vec![format!("{}{}", run.name, if run.is_valid { "" } else { " (invalid)" })];
        row.extend(run.work()[..5].iter().map(|amount| figure(*amount)));
        let fitted = if measured.has_cpu() { model.fitted_cores(run) } else { 0.0 };
        row.extend([run.cores, fitted].map(if_measured));
        row
    };
    let lead = format!(
        "The CPU costs are a non-negative least-squares fit to these runs, scaled by {} to match \
         the highest baseline rate. All amounts are per second.",
        figure(measured.anchor)
    );
    let head = ["run", "records", "MB in", "produces", "fetches", "MB out", "cores", "fitted"];
    Section::new("Fitted runs", &lead, &head, measured.runs.iter().map(row).collect())
}
