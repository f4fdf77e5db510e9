//! The runs that `loadgen plan` measures: a warm-up, a search for the highest rate that meets the
//! latency objective (the latency ladder), runs to fit the CPU model, runs to validate it, and a
//! run without replication.

use super::args::PlanArgs;
use super::cpu::{CpuModel, Load};
use super::format::{figure, quantity};
use super::measured::{Fleet, Measured, Observed, Shape, Step, Validation, best_step, mean};
use super::runner::{self, Runner};
use super::scale_model;
use super::scaling::{self, Usl};
use crate::exit::{ExitStatus, Failure};
use crate::experiments::search::{self, TrialOutcome};
use crate::load::Rate;
use crate::load::sizes::Sizes;
use crate::options::args::Args;
use crate::redaction;
use crate::report::html;
use crate::report::output::Output;
use crate::session::Session;
use crate::verdict::result::RunResult;

/// The cluster counts as warmed up when the CPU time per record of two consecutive runs differs by
/// at most this fraction.
const LEVEL_TOLERANCE: f64 = 0.05;
const LADDER_RATES_MAX: usize = 12;
const LADDER_RATE_MIN: f64 = 50.0;
/// The validation rate as a share of the highest rate that met the objective.
const VALIDATION_SHARE: f64 = 0.75;
/// The rate at which the CPU model is validated, divided by the highest rate that it is fitted to.
/// Validation requires at least 3, and the excess absorbs jitter in the achieved rates.
const EXTRAPOLATION: f64 = 3.125;
const VALIDATION_RUNS: usize = 2;

/// The runs that the CPU model is fitted to: each one's name, its share of the highest fitted rate,
/// and its change to the workload. Runs of the unchanged (baseline) workload come first and last,
/// so that drift of the machine averages out.
const DESIGN: [(&str, f64, fn(&mut Args)); 10] = [
    ("baseline high", 1.0, unchanged),
    ("baseline low", 0.25, unchanged),
    ("no consumers", 1.0, |run| {
        run.consumers = Some(0);
        run.read_again = false;
        run.assert.clear();
    }),
    ("one more group", 1.0, |run| run.groups += 1),
    ("smaller records", 1.0, |run| run.record_size = scaled_size(run, 0.125)),
    ("baseline middle", 0.5, unchanged),
    ("larger records", 0.25, |run| run.record_size = scaled_size(run, 4.0)),
    ("longer linger", 1.0, |run| {
        run.linger_ms = (run.linger_ms * 2.0).max(2.0);
        run.batch_size = (run.batch_size * 2).min(run.batch_size.max(512 << 10));
    }),
    ("baseline low", 0.25, unchanged),
    ("baseline high", 1.0, unchanged),
];

fn unchanged(_: &mut Args) {}

/// Returns the mean record size multiplied by `factor`, but kept above the size that record
/// verification needs, and below the default `max.message.bytes`.
fn scaled_size(run: &Args, factor: f64) -> Sizes {
    let size = run.record_size.mean();
    let scaled = (size * factor).clamp(size.min(100.0), size.max(500_000.0));
    format!("{scaled:.0}").parse().unwrap_or_else(|_| run.record_size.clone())
}

fn unreplicated(run: &mut Args) {
    run.replication_factor = 1;
    run.topic_config.retain(|setting| !setting.starts_with("min.insync.replicas="));
    run.topic_config.push("min.insync.replicas=1".to_owned());
}

fn single_partition(run: &mut Args) {
    (run.producers, run.consumers) = (Some(run.producer_count() as u32), Some(1));
    (run.topics, run.partitions) = (1, 1);
}

pub(super) fn first_rate(args: &PlanArgs) -> f64 {
    let rate = args.run.records_per_s().expect("an unthrottled rate was replaced");
    rate.min(args.max_rate.unwrap_or(rate)).round().max(1.0)
}

/// The usual number of runs after the warm-up, and the largest possible number.
pub(super) fn run_count() -> (usize, usize) {
    let fixed = DESIGN.len() + VALIDATION_RUNS + 2 + scaling::CONNECTIONS.len();
    (fixed + 8, fixed + DESIGN.len() + 2 * LADDER_RATES_MAX + 4)
}

/// Performs every run that a plan is computed from.
pub(super) async fn measure(
    args: &PlanArgs,
    session: &Session,
    output: &Output,
) -> Result<Measured, Failure> {
    let mut cluster = runner::topology(args, runner::external_brokers(&args.run).await?);
    if cluster.replication_factor > cluster.brokers {
        return Err(Failure::usage(format!(
            "--replication-factor {} exceeds the {} measured brokers; plan for it with --replicas",
            cluster.replication_factor, cluster.brokers
        )));
    }
    let runner = Runner::new(&args.run, &cluster, session, output)?;
    if args.run.bootstrap_server.is_some() {
        cluster.is_cold = !warm_up(&runner, args).await?;
    }
    let steps = ladder(&runner, args).await?;
    let objective_ms = args.objective_ms();
    let knee = best_step(&steps, objective_ms).ok_or_else(|| no_rate_meets(args, &steps))?.rate;
    let rate = (knee * VALIDATION_SHARE).round();
    let (runs, baseline) = fitted_runs(&runner, rate / EXTRAPOLATION).await?;
    let summary = |step: &Step| (step.rate, step.end_to_end_p99_ms, step.meets(objective_ms));
    let machine_cores = baseline.environment.cores as f64;
    cluster.machine_cores = baseline.resources.broker.as_ref().map(|_| machine_cores);
    cluster.software = Some(baseline.cluster.software.clone());
    let mut measured = Measured {
        about: about(&args.run, &baseline),
        embedded: baseline.embedded,
        objective: args.objective.clone(),
        knee,
        ladder: steps.iter().map(summary).collect(),
        runs,
        shape: shape(&args.run, &baseline),
        anchor: 1.0,
        cluster,
        steps,
        options: redaction::options(&args.run),
        fleet: Some(Fleet {
            partitions: f64::from(args.run.partitions) * f64::from(args.run.topics),
            producers: args.run.producer_count() as f64,
            consumers: args.run.consumer_count() as f64,
        }),
        ..Measured::default()
    };
    measured.anchor = CpuModel::of(&measured).anchor(&measured);
    validate(&runner, &mut measured, rate, objective_ms).await?;
    measure_replication(&runner, &mut measured, rate).await?;
    for share in [1.0, 0.5, 0.25] {
        let result = runner.run("one partition", rate * share, single_partition).await?;
        measured.partition_steps.push(step_of((rate * share).round(), &result));
        if let Some(step) = best_step(&measured.partition_steps, objective_ms) {
            measured.shape.partition_rate = step.rate;
            break;
        }
    }
    scale_model::measure(&runner, args, &mut measured, rate).await?;
    // These runs come last, because they saturate the cluster.
    measured.scaling = measure_scaling(&runner, args.max_rate).await?;
    measured.usl = Usl::fit(&measured.scaling);
    Ok(measured)
}

/// The failure of a plan whose objective no measured rate meets.
pub(super) fn no_rate_meets(args: &PlanArgs, steps: &[Step]) -> Failure {
    let sustained = steps.iter().filter(|step| step.is_sustained);
    let reason = match sustained.filter_map(|step| step.end_to_end_p99_ms).reduce(f64::min) {
        Some(ms) => format!("the lowest end-to-end p99 was {ms:.1} ms, so relax the objective"),
        None => "the cluster sustained none of them; see the reports of the runs".to_owned(),
    };
    let why = format!("no measured rate meets --objective {}: {reason}", args.objective);
    Failure { status: ExitStatus::ObjectiveMissed, message: why }
}

/// Repeats warm-up runs on an external cluster until its CPU time per record stops changing.
/// Returns false if that was measured and did not happen within `--warmup-runs`.
async fn warm_up(runner: &Runner<'_>, args: &PlanArgs) -> Result<bool, Failure> {
    let rate = first_rate(args);
    let mut previous: Option<f64> = None;
    for number in 0..args.warmup_runs {
        if number == 0 {
            // A JVM compiles a method after many calls, so the first run sends many small requests.
            let many_requests =
                |run: &mut Args| (run.linger_ms, run.duration) = (0.0, run.duration * 4);
            runner.run("warm-up without linger", rate, many_requests).await?;
            continue;
        }
        let used = runner.run("warm-up", rate, unchanged).await?.resources.broker;
        let Some(used) = used else { break };
        let cost = used.cpu_s_per_million_records;
        if previous.zip(cost).is_some_and(|(a, b)| (a - b).abs() <= LEVEL_TOLERANCE * a) {
            return Ok(true);
        }
        previous = cost;
    }
    Ok(args.run.broker_pids().is_empty())
}

fn step_of(rate: f64, result: &RunResult) -> Step {
    let latency = &result.latency.end_to_end;
    let machine_s = result.environment.cores as f64 * result.measured_s;
    let available_s = (machine_s - result.resources.loadgen.cpu_s).max(1e-9);
    Step {
        rate,
        // With too few records for a p99, the maximum is its upper bound.
        end_to_end_p99_ms: latency.p99_ms.or((latency.count > 0).then_some(latency.max_ms)),
        is_sustained: search::evaluate_trial(result).0 == TrialOutcome::Pass,
        is_own_limit: result.own_limit.is_some() || latency.is_spoiled("p99"),
        utilization: result
            .resources
            .broker
            .as_ref()
            .map(|used| (used.cpu_s / available_s).min(1.0)),
    }
}

/// Searches for the highest rate that meets the latency objective, and returns every run. It
/// doubles or halves the rate until one rate has passed and one has failed, and then tries one rate
/// between them.
async fn ladder(runner: &Runner<'_>, args: &PlanArgs) -> Result<Vec<Step>, Failure> {
    let max_rate = args.max_rate.unwrap_or(f64::INFINITY);
    let (mut steps, mut rate) = (Vec::new(), first_rate(args));
    let (mut passed, mut failed) = (None, None);
    for _ in 0..LADDER_RATES_MAX {
        let is_last = passed.is_some() && failed.is_some();
        // One stall of the machine is not a limit, so a rate fails only if it fails twice.
        let mut meets = false;
        for _ in 0..2 {
            let step = step_of(rate, &runner.run("latency ladder", rate, unchanged).await?);
            meets = step.meets(args.objective_ms());
            steps.push(step);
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
    Ok(steps)
}

/// Performs the runs in `DESIGN`, to which the CPU model is fitted. Returns their observations, and
/// the full result of the last run, which uses the unchanged workload.
async fn fitted_runs(
    runner: &Runner<'_>,
    rate: f64,
) -> Result<(Vec<Observed>, RunResult), Failure> {
    let (mut runs, mut last) = (Vec::new(), None);
    for (name, share, change) in DESIGN {
        let mut result = runner.run(name, rate * share, change).await?;
        if !Observed::of(name, &result).is_valid {
            result = runner.run(name, rate * share, change).await?;
        }
        runs.push(Observed::of(name, &result));
        last = Some(result);
    }
    Ok((runs, last.expect("the design has runs")))
}

/// Predicts the CPU usage at `rate`, and only then measures it.
async fn validate(
    runner: &Runner<'_>,
    measured: &mut Measured,
    rate: f64,
    objective_ms: f64,
) -> Result<(), Failure> {
    let mut model = CpuModel::of(measured);
    model.reference_rate = rate;
    let load = Load::measured(measured, rate);
    let (predicted_cores, (low, high)) = (model.cores(&load), model.interval(measured, &load));
    let mut steps = Vec::new();
    for _ in 0..VALIDATION_RUNS {
        let result = runner.run("validation", rate, unchanged).await?;
        measured.validation_runs.push(Observed::of("validation", &result));
        steps.push(step_of(rate, &result));
    }
    let valid: Vec<&Observed> =
        measured.validation_runs.iter().filter(|run| run.is_valid).collect();
    let measured_cores = mean(&valid, |run| run.cores);
    if measured_cores > 0.0 {
        measured.checked = Some(Validation {
            rate,
            predicted_cores,
            low,
            high,
            measured_cores,
            miss: predicted_cores / measured_cores - 1.0,
            within: (low..=high).contains(&measured_cores),
            end_to_end_p99_ms: steps
                .iter()
                .filter_map(|step| step.end_to_end_p99_ms)
                .reduce(f64::max),
            objective_kept: steps.iter().all(|step| step.meets(objective_ms)),
        });
    }
    // Take write amplification from these high-rate runs: block padding inflates small writes.
    let replicas = f64::from(measured.cluster.replication_factor);
    let amplification = mean(&valid, |run| run.disk_bytes / (run.bytes * replicas));
    measured.shape.disk_bytes_per_byte =
        if amplification > 0.0 { amplification.max(1.0) } else { 0.0 };
    Ok(())
}

/// Repeats the validation load with one replica, which gives the cost of the other replicas.
async fn measure_replication(
    runner: &Runner<'_>,
    measured: &mut Measured,
    rate: f64,
) -> Result<(), Failure> {
    let followers = f64::from(measured.cluster.replication_factor) - 1.0;
    if followers == 0.0 {
        return Ok(());
    }
    let name = "replication factor 1";
    let alone = Observed::of(name, &runner.run(name, rate, unreplicated).await?);
    if let Some(checked) = measured.checked.as_ref().filter(|_| alone.is_valid && alone.cores > 0.0)
    {
        let share = (checked.measured_cores / alone.cores - 1.0) / followers;
        measured.shape.replica_cpu_share = Some(share.max(0.0));
    }
    measured.unreplicated = Some(alone);
    Ok(())
}

fn shape(run: &Args, baseline: &RunResult) -> Shape {
    let observed = Observed::of("", baseline);
    let records = observed.records.max(1e-9);
    Shape {
        wire_bytes: (observed.bytes / records).max(1.0),
        records_per_request: records / observed.requests.max(1e-9),
        fetches_per_record: observed.fetches / records,
        groups: f64::from(run.groups),
        record_bytes: Some(run.record_bytes().max(1.0)),
        ..Shape::default()
    }
}

fn about(run: &Args, baseline: &RunResult) -> Vec<(String, String)> {
    let machine = &baseline.environment;
    let load = format!(
        "{} B records, {}, {} of {}, {}, acks={}, linger {} ms, batch {} B, compression {}",
        figure(run.record_bytes()),
        quantity(run.producer_count() as f64, "producer"),
        quantity(f64::from(run.groups), "group"),
        quantity(run.consumer_count() as f64, "consumer"),
        quantity(f64::from(run.partitions) * f64::from(run.topics), "partition"),
        baseline.option("acks"),
        run.linger_ms,
        run.batch_size,
        run.compression_type.name()
    );
    let commit = baseline.commit.as_deref().unwrap_or("unknown");
    [
        ("measured", format!("{} UTC", html::date_of(baseline.started_unix_ms))),
        ("load", load),
        (
            "cluster",
            format!("{}{}", baseline.broker, if baseline.embedded { " (embedded)" } else { "" }),
        ),
        ("machine", format!("{} x {}, {}", machine.cores, machine.cpu, machine.disk)),
        ("loadgen", format!("{}, commit {commit}", baseline.version)),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

/// The acknowledged records per second of producers with one request in flight each, up to
/// `max_rate`.
async fn measure_scaling(
    runner: &Runner<'_>,
    max_rate: Option<f64>,
) -> Result<Vec<(f64, f64)>, Failure> {
    let mut points = Vec::new();
    for connections in scaling::CONNECTIONS {
        let change = |run: &mut Args| {
            run.rate = max_rate.map_or(Rate::Max, Rate::Records);
            (run.producers, run.consumers, run.read_again) = (Some(connections), Some(0), false);
            (run.max_in_flight, run.linger_ms) = (1, 0.0);
            run.batch_size = 16_384;
            run.assert.clear();
        };
        let result = runner.run(&format!("{connections} connections"), 1.0, change).await?;
        points.push((f64::from(connections), result.throughput.acknowledged_per_s));
    }
    Ok(points)
}
