//! `loadgen kafka-perf`: emulates Kafka's performance tools and their output, so that existing
//! scripts can switch to loadgen.

use crate::exit::{ExitStatus, Failure};
use crate::load::emulation::{BareValues, Emulation};
use crate::load::keys::Keys;
use crate::options::args::Args;
use crate::options::flags::parse_run;
use crate::options::kafka_perf::{KafkaPerfArgs, ProducerPerf, Tool};
use crate::options::properties::Translation;
use crate::report::output::Output;
use crate::run::consumer_perf::{self, MB};
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::run::topic_changes::TopicChanges;
use crate::run::topics::bootstrap;
use crate::session::Session;
use crate::terminal::{print_lines, print_status, status};
use crate::verdict::result::{LatencyFound, RunResult};
use wire::messages::CreatableTopic;

/// The options of the run that a tool's arguments stand for.
fn options_of(translated: Result<Translation, String>) -> Result<Args, Failure> {
    let Translation { flags, notes } = translated.map_err(Failure::usage)?;
    let args = parse_run(flags.into_iter().map(Into::into))?;
    notes.iter().for_each(|note| status!("loadgen: {note}"));
    Ok(args)
}

pub(crate) async fn run(args: KafkaPerfArgs, session: Session) -> Result<ExitStatus, Failure> {
    match args.tool {
        Tool::Producer(tool) => produce(&tool, &session).await,
        Tool::E2e(tool) => {
            let args = options_of(tool.translate())?;
            let result = measured(&args, "kafka-perf", &session).await?;
            print_lines(&end_to_end_lines(&result.latency.end_to_end));
            Ok(ExitStatus::from_code(result.exit_code))
        }
        Tool::Consumer(tool) => {
            consumer_perf::run(options_of(tool.translate())?, &tool, &session).await
        }
    }
}

/// Emulates kafka-producer-perf-test. Its warm-up is a separate run, because an unthrottled run has
/// no time at which a given number of records is due.
async fn produce(tool: &ProducerPerf, session: &Session) -> Result<ExitStatus, Failure> {
    let args = options_of(tool.translate())?;
    create_topic(&args, &tool.topic, session).await?;
    let mut warmup = None;
    if tool.warmup_records > 0 {
        let mut args = Args { num_records: Some(tool.warmup_records), ..args.clone() };
        if tool.payload_monotonic {
            args.emulation = Some(Emulation::Producer(BareValues::Monotonic(0)));
        }
        let result = measured(&args, "kafka-perf-warmup", session).await?;
        let ending = ExitStatus::from_code(result.exit_code);
        if !matches!(ending, ExitStatus::Success | ExitStatus::Invalid) {
            print_lines(&producer_line(&[&result], ""));
            return Ok(ending);
        }
        warmup = Some(result);
    }
    let result = measured(&args, "kafka-perf", session).await?;
    if tool.print_metrics {
        crate::report::text::text(&result).lines().for_each(print_status);
    }
    print_lines(&producer_line(&warmup.iter().chain([&result]).collect::<Vec<_>>(), ""));
    if warmup.is_some() {
        print_lines(&producer_line(&[&result], " steady state"));
    }
    Ok(ExitStatus::from_code(result.exit_code))
}

/// Creates a missing topic with the broker's defaults, as the Java producer's first request does.
async fn create_topic(args: &Args, topic: &str, session: &Session) -> Result<(), Failure> {
    let (mut connection, _) = bootstrap(Target::of(args)?.servers(), &args.client()).await?;
    if client::describe(&mut connection, topic).await.map_err(Failure::unreachable)?.is_none() {
        let mut changes =
            TopicChanges { connection: &mut connection, settings: &args.client(), session };
        let new = CreatableTopic { name: topic.to_owned(), ..Default::default() };
        changes.create(new).await.map_err(Failure::unreachable)?;
        changes.await_leaders(topic).await.map_err(Failure::unreachable)?;
    }
    Ok(())
}

/// Performs one run and writes its full report. Messages go to standard error, because standard
/// output is reserved for the tool's own lines.
async fn measured(args: &Args, name: &str, session: &Session) -> Result<RunResult, Failure> {
    let output = Output::create(None, name)?;
    let target = Target::of(args).inspect_err(|_| output.abandon())?;
    let result = execute(args, &target, session, output.dir()).await;
    let result = result.inspect_err(|_| output.abandon())?;
    status!("full report: {}/report.html", output.dir().display());
    for finding in crate::report::summary::findings(&result) {
        status!("{}", finding.text);
    }
    Ok(result)
}

/// The latency at a percentile. Like Kafka's tools, this returns a value however few samples there
/// are.
fn at(latency: &LatencyFound, percentile: f64) -> f64 {
    let found = latency.curve.iter().find(|(at, _)| *at >= percentile);
    found.map_or(latency.max_ms, |(_, ms)| *ms)
}

/// The latency at a percentile of several runs together, to the resolution of their curves.
fn at_combined(latencies: &[&LatencyFound], percentile: f64) -> f64 {
    let total: u64 = latencies.iter().map(|latency| latency.count).sum();
    let percentile_of = |ms: f64| -> f64 {
        let weighted = |latency: &&LatencyFound| {
            let reached = latency.curve.iter().rfind(|(_, at_ms)| *at_ms <= ms);
            reached.map_or(0.0, |(at, _)| at * (latency.count as f64 / total as f64))
        };
        latencies.iter().map(weighted).sum()
    };
    let candidates = latencies.iter().flat_map(|latency| &latency.curve).map(|(_, ms)| *ms);
    candidates.filter(|ms| percentile_of(*ms) >= percentile).reduce(f64::min).unwrap_or(0.0)
}

/// The mean size of a run's values, because Kafka's tool does not count keys. If the values vary,
/// this assumes that random keys were equally frequent.
fn value_bytes(run: &RunResult) -> f64 {
    if let Ok(Emulation::Producer(BareValues::Sized(bytes))) = run.option("emulation").parse() {
        return f64::from(bytes);
    }
    let keys = match run.option("key").parse() {
        Ok(Keys::RoundRobin(count)) => count.min(run.throughput.acknowledged_records).max(1),
        Ok(Keys::Uniform(count)) => count,
        _ => return run.throughput.record_bytes,
    };
    let digits = keys + (1..=keys.ilog10()).map(|power| keys - 10u64.pow(power)).sum::<u64>();
    (run.throughput.record_bytes - digits as f64 / keys as f64).max(0.0)
}

/// Formats the summary line of kafka-producer-perf-test for these runs together. The text `kind`,
/// such as " steady state", is inserted after the number of records.
fn producer_line(runs: &[&RunResult], kind: &str) -> String {
    let sum = |of: fn(&RunResult) -> f64| runs.iter().map(|run| of(run)).sum::<f64>();
    let latencies: Vec<_> = runs.iter().map(|run| &run.latency.produce).collect();
    let seconds = sum(|run| run.measured_s).max(1e-9);
    let per_s = sum(|run| run.throughput.acknowledged_per_s * run.measured_s) / seconds;
    let bytes = sum(|run| run.throughput.acknowledged_per_s * run.measured_s * value_bytes(run));
    let total_ms =
        sum(|run| run.latency.produce.mean_ms.unwrap_or(0.0) * run.latency.produce.count as f64);
    let [p50, p95, p99, p99_9] = [50.0, 95.0, 99.0, 99.9].map(|at| at_combined(&latencies, at));
    format!(
        "{}{kind} records sent, {per_s:.1} records/sec ({:.2} MB/sec), {:.2} ms avg latency, {:.2} ms \
         max latency, {p50:.0} ms 50th, {p95:.0} ms 95th, {p99:.0} ms 99th, {p99_9:.0} ms 99.9th.",
        sum(|run| run.throughput.acknowledged_records as f64),
        bytes / seconds / MB,
        total_ms / sum(|run| run.latency.produce.count as f64).max(1.0),
        latencies.iter().map(|latency| latency.max_ms).fold(0.0, f64::max),
    )
}

fn end_to_end_lines(latency: &LatencyFound) -> String {
    format!(
        "Avg latency: {:.4} ms\n\nPercentiles: 50th = {:.0}, 99th = {:.0}, 99.9th = {:.0}",
        latency.mean_ms.unwrap_or(0.0),
        at(latency, 50.0),
        at(latency, 99.0),
        at(latency, 99.9)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn megabytes_of_the_producer_exclude_keys() {
        let mut run = RunResult::example();
        run.throughput.record_bytes = 11.5;
        run.options.insert("key".into(), "uniform:20".into());
        assert!((value_bytes(&run) - 10.0).abs() < 1e-9);
    }

    #[test]
    fn percentiles_of_two_runs_are_weighted_by_their_records() {
        let run = |count, ms: f64| LatencyFound {
            count,
            curve: vec![(0.0, ms), (50.0, ms + 1.0), (100.0, ms + 2.0)],
            ..LatencyFound::default()
        };
        let (warmup, steady) = (run(10, 100.0), run(90, 1.0));
        assert_eq!(at_combined(&[&steady], 50.0), at(&steady, 50.0));
        assert_eq!(at_combined(&[&warmup, &steady], 50.0), 3.0);
        assert_eq!(at_combined(&[&warmup, &steady], 99.0), 102.0);
    }

    #[test]
    fn output_format_matches_kafka_tools() {
        let latency = LatencyFound {
            mean_ms: Some(1.25),
            max_ms: 9.0,
            curve: vec![(50.0, 1.2), (99.5, 3.6)],
            ..LatencyFound::default()
        };
        assert_eq!(
            end_to_end_lines(&latency),
            "Avg latency: 1.2500 ms\n\nPercentiles: 50th = 1, 99th = 4, 99.9th = 9"
        );
    }
}
