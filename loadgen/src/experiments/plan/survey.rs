//! Measures the limits of a cluster: the highest rate that meets the latency objective (the latency
//! ladder), and the rate of one partition.

use super::args::PlanArgs;
use super::measured::{BASELINE, Fleet, Measured, Observed, Shape, Step, best_step};
use super::runner::{Runner, about};
use crate::exit::{ExitStatus, Failure};
use crate::options::args::Args;
use crate::redaction;

/// The cluster counts as warmed up when the CPU time per record of two consecutive runs differs by
/// at most this fraction.
const LEVEL_TOLERANCE: f64 = 0.05;
const LADDER_RATES_MAX: usize = 12;
const LADDER_RATE_MIN: f64 = 50.0;

fn unchanged(_: &mut Args) {}

fn single_partition(run: &mut Args) {
    (run.producers, run.consumers) = (Some(run.producer_count() as u32), Some(1));
    (run.topics, run.partitions) = (1, 1);
}

fn first_rate(args: &PlanArgs) -> f64 {
    let rate = args.run.records_per_s().expect("plan refuses an unthrottled rate");
    rate.min(args.max_rate.unwrap_or(rate)).round().max(1.0)
}

pub(super) async fn limits(args: &PlanArgs, runner: &Runner<'_>) -> Result<Measured, Failure> {
    let (run, objective_ms) = (&args.run, args.objective_ms());
    let mut measured = Measured {
        embedded: run.bootstrap_server.is_none(),
        objective: args.objective.clone(),
        cluster: runner.cluster.clone(),
        options: redaction::options(run),
        fleet: Fleet {
            partitions: f64::from(run.partitions) * f64::from(run.topics),
            producers: run.producer_count() as f64,
            consumers: run.consumer_count() as f64,
        },
        ..Measured::default()
    };
    ladder(runner, args, &mut measured).await?;
    let best = measured.steps.iter().rposition(|step| step.meets(objective_ms));
    let best = best.ok_or_else(|| no_rate_meets(args, &measured))?;
    let (rate, baseline) = (measured.steps[best].rate, &measured.runs[best]);
    let replicas = f64::from(runner.cluster.replication_factor);
    measured.knee = rate;
    measured.shape = Shape {
        wire_bytes: baseline.bytes / baseline.records,
        records_per_request: baseline.records / baseline.requests.max(1e-9),
        fetches_per_record: baseline.fetches / baseline.records,
        groups: f64::from(run.groups),
        disk_bytes_per_byte: baseline.disk_bytes / (baseline.bytes * replicas),
        record_bytes: run.record_bytes().max(1.0),
        ..Shape::default()
    };
    for share in [0.75, 0.375, 0.1875] {
        let result = runner.run("one partition", rate * share, single_partition).await?.result;
        measured.partition_steps.push(Step::of((rate * share).round(), &result));
        if let Some(step) = best_step(&measured.partition_steps, objective_ms) {
            measured.shape.partition_rate = step.rate;
            break;
        }
    }
    Ok(measured)
}

/// The failure of a plan whose objective no measured rate meets.
fn no_rate_meets(args: &PlanArgs, measured: &Measured) -> Failure {
    if measured.steps.iter().all(|step| step.is_own_limit) {
        let why = "loadgen or its machine limited every run of --measure; use an idle machine";
        return Failure { status: ExitStatus::Inconclusive, message: why.to_owned() };
    }
    let reason = match measured.lowest_p99_ms() {
        Some(ms) => format!("the lowest end-to-end p99 was {ms:.1} ms, so relax the objective"),
        None => "the cluster sustained none of them; see the reports of the runs".to_owned(),
    };
    let why = format!("no measured rate meets --objective {}: {reason}", args.objective);
    Failure { status: ExitStatus::ObjectiveMissed, message: why }
}

/// Repeats warm-up runs on an external cluster until its CPU time per record stops changing.
/// Returns false if that was measured and did not happen within `--warmup-runs`. The rate is at most
/// `--max-rate`, or else the planned peak.
pub(super) async fn warm_up(
    runner: &Runner<'_>,
    args: &PlanArgs,
    peak_records_per_s: f64,
) -> Result<bool, Failure> {
    let rate = first_rate(args).min(args.max_rate.unwrap_or(peak_records_per_s));
    let mut previous: Option<f64> = None;
    for number in 0..args.warmup_runs {
        if number == 0 {
            // A JVM compiles a method after many calls, so the first run sends many small requests.
            let many_requests =
                |run: &mut Args| (run.linger_ms, run.duration) = (0.0, run.duration * 4);
            runner.run("warm-up without linger", rate, many_requests).await?;
            continue;
        }
        let result = runner.run("warm-up", rate, unchanged).await?.result;
        let Some(used) = &result.resources.broker else { break };
        let cost = used.cpu_s_per_million_records;
        if previous.zip(cost).is_some_and(|(a, b)| (a - b).abs() <= LEVEL_TOLERANCE * a) {
            return Ok(true);
        }
        previous = cost;
    }
    Ok(args.run.broker_pids().is_empty())
}

/// Searches for the highest rate that meets the latency objective, and records every run. It
/// doubles or halves the rate until one rate has passed and one has failed, and then tries one rate
/// between them.
async fn ladder(
    runner: &Runner<'_>,
    args: &PlanArgs,
    measured: &mut Measured,
) -> Result<(), Failure> {
    let max_rate = args.max_rate.unwrap_or(f64::INFINITY);
    let mut rate = first_rate(args);
    let (mut passed, mut failed) = (None, None);
    for _ in 0..LADDER_RATES_MAX {
        let is_last = passed.is_some() && failed.is_some();
        // One stall of the machine is not a limit, so a rate fails only if it fails twice.
        let mut meets = false;
        for _ in 0..2 {
            let result = runner.run("latency ladder", rate, unchanged).await?.result;
            let step = Step::of(rate, &result);
            meets = step.meets(args.objective_ms());
            measured.about = about(&result);
            measured
                .runs
                .push(Observed { is_valid: step.is_sustained, ..Observed::of(BASELINE, &result) });
            measured.steps.push(step);
            if meets {
                break;
            }
        }
        *(if meets { &mut passed } else { &mut failed }) = Some(rate);
        rate = match (passed, failed) {
            (Some(passed), Some(failed)) if !is_last => (passed * failed).sqrt().round(),
            (Some(passed), None) if passed < max_rate => (passed * 2.0).min(max_rate),
            (None, Some(failed)) if failed >= 2.0 * LADDER_RATE_MIN => (failed / 2.0).round(),
            _ => break,
        };
    }
    Ok(())
}
