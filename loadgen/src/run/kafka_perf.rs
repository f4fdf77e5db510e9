//! `loadgen kafka-perf`: does what Kafka's performance tools do, and prints as they do, so that scripts can switch.

use crate::exit::{ExitStatus, Failure};
use crate::options::args::Args;
use crate::options::flags::parse_run;
use crate::options::kafka_perf::{ConsumerPerf, KafkaPerfArgs, Tool};
use crate::report::output::Output;
use crate::run::execute::{Ready, execute};
use crate::run::target::Target;
use crate::run::topics::clean_up;
use crate::session::Session;
use crate::terminal::print_lines;
use crate::terminal::status;
use crate::verdict::result::{LatencyFound, RunResult};
use crate::workers::pool::WorkerPool;
use crate::workers::progress::{Progress, STOP_WITHIN};
use client::{Connection, start_offsets};
use runtime::{clock, timer};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Kafka's tools count megabytes of 1024 times 1024.
const MB: f64 = 1_048_576.0;

/// What was read of a topic that was there already.
struct ReadOnly {
    records: u64,
    bytes: u64,
    /// Until the group had its partitions, and from there to the last record.
    joined: Duration,
    read: Duration,
}

/// How often it is looked how far the consumer is.
const LOOK: Duration = Duration::from_millis(5);

/// Reads a topic as a group of one, until enough was read or nothing comes any more.
async fn read_only(
    args: &Args,
    tool: &ConsumerPerf,
    session: &Session,
) -> Result<ReadOnly, Failure> {
    let target = Target::of(args)?;
    let mut ready = Ready::of(args, &target).await?;
    if !tool.from_latest {
        let mut starts = Vec::new();
        let layout = &ready.job.layout;
        for slot in 0..layout.slots() {
            let (topic, partition) = layout.place(slot);
            let asked = async {
                let mut leader = Connection::open(&layout.leaders[slot], &args.client()).await?;
                let found = start_offsets(&mut leader, topic, &[partition]).await?;
                found
                    .get(&partition)
                    .copied()
                    .ok_or_else(|| format!("{topic}: the broker returned no start offset"))
            };
            starts.push(asked.await.map_err(Failure::unreachable)?);
        }
        ready.job.progress = Arc::new(Progress::new(args, starts.clone()));
        ready.job.starts = Arc::new(starts);
    }
    let (progress, run) = (Arc::clone(&ready.job.progress), ready.job.run);
    let began = clock::now();
    let mut crew = WorkerPool::start(ready.job)?;
    let (mut joined_at, mut last) = (None, (began, 0));
    let timeout = Duration::from_millis(tool.timeout);
    while last.1 < tool.messages && !session.is_interrupted() && !crew.consumers_gone() {
        timer::sleep(LOOK).await;
        let now = clock::now();
        if joined_at.is_none() && progress.members_ready.load(Relaxed) > 0 {
            (joined_at, last.0) = (Some(now), now);
        }
        let consumed = progress.consumed.load(Relaxed);
        if consumed > last.1 {
            last = (now, consumed);
        } else if now >= last.0 + timeout {
            break;
        }
    }
    progress.stop_consumers();
    let outcomes = crew.consumed(clock::now() + STOP_WITHIN).await;
    if let Some(why) = progress.refused() {
        return Err(Failure::unreachable(why));
    }
    clean_up(args, &target, &ready.made, run).await;
    let joined_at = joined_at.unwrap_or(last.0);
    Ok(ReadOnly {
        records: last.1,
        bytes: outcomes.iter().map(|outcome| outcome.foreign_bytes).sum(),
        joined: Duration::from_nanos(joined_at.since(began)),
        read: Duration::from_nanos(last.0.since(joined_at)),
    })
}

pub(crate) async fn run(args: KafkaPerfArgs, session: Session) -> Result<ExitStatus, Failure> {
    let parse = |flags: Result<Vec<String>, String>| -> Result<Args, Failure> {
        parse_run(flags.map_err(Failure::usage)?.into_iter().map(Into::into))
    };
    match args.tool {
        Tool::Producer(tool) => {
            let (result, ending) = measured(parse(tool.flags())?, &session).await?;
            print_lines(&producer_line(&result));
            Ok(ending)
        }
        Tool::E2e(tool) => {
            let (result, ending) = measured(parse(tool.flags())?, &session).await?;
            print_lines(&end_to_end_lines(&result.latency.end_to_end));
            Ok(ending)
        }
        Tool::Consumer(tool) => {
            let args = parse(tool.flags())?;
            let began_ms = clock::unix_ms();
            let found = read_only(&args, &tool, &session).await?;
            print_lines(&consumer_lines(&tool, began_ms, &found));
            Ok(if found.records == 0 { ExitStatus::Invalid } else { ExitStatus::Fine })
        }
    }
}

/// One run with its whole report; the tool's own line is all that goes to standard output.
async fn measured(args: Args, session: &Session) -> Result<(RunResult, ExitStatus), Failure> {
    let output = Output::make(None, "kafka-perf")?;
    let target = Target::of(&args).inspect_err(|_| output.abandon())?;
    let result = execute(&args, &target, session, output.dir()).await;
    let result = result.inspect_err(|_| output.abandon())?;
    status!("full report: {}/report.html", output.dir().display());
    for why in &result.invalid {
        status!("INVALID: {why}");
    }
    let ending = ExitStatus::of(result.exit_code);
    Ok((result, ending))
}

/// The latency at a percentile, however few records there are: the tools tell it anyway.
fn at(latency: &LatencyFound, percentile: f64) -> f64 {
    let found = latency.curve.iter().find(|(at, _)| *at >= percentile);
    found.map_or(latency.max_ms, |(_, ms)| *ms)
}

fn producer_line(result: &RunResult) -> String {
    let latency = &result.latency.produce;
    let per_s = result.throughput.acknowledged_per_s;
    format!(
        "{} records sent, {per_s:.1} records/sec ({:.2} MB/sec), {:.2} ms avg latency, {:.2} ms max latency, {:.0} ms 50th, \
         {:.0} ms 95th, {:.0} ms 99th, {:.0} ms 99.9th.",
        result.throughput.acknowledged_records,
        per_s * result.throughput.record_bytes / MB,
        latency.mean_ms.unwrap_or(0.0),
        latency.max_ms,
        at(latency, 50.0),
        at(latency, 95.0),
        at(latency, 99.0),
        at(latency, 99.9)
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

fn consumer_lines(tool: &ConsumerPerf, began_ms: i64, found: &ReadOnly) -> String {
    const HEAD: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
                        rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";
    let whole_s = (found.joined + found.read).as_secs_f64().max(1e-3);
    let read_s = found.read.as_secs_f64().max(1e-3);
    let (mb, records) = (found.bytes as f64 / MB, found.records as f64);
    let line = format!(
        "{}, {}, {mb:.4}, {:.4}, {records}, {:.4}, {}, {}, {:.4}, {:.4}",
        time_of(began_ms),
        time_of(began_ms + (whole_s * 1000.0) as i64),
        mb / whole_s,
        records / whole_s,
        found.joined.as_millis(),
        found.read.as_millis(),
        mb / read_s,
        records / read_s
    );
    if tool.hide_header { line } else { format!("{HEAD}\n{line}") }
}

/// As the tool writes times, in UTC.
fn time_of(unix_ms: i64) -> String {
    let (seconds, ms) = (unix_ms.div_euclid(1000), unix_ms.rem_euclid(1000));
    let (year, month, day) = model::calendar::date_of(seconds.div_euclid(86_400));
    let within = seconds.rem_euclid(86_400);
    let (hour, minute, second) = (within / 3600, within / 60 % 60, within % 60);
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}:{ms:03}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_those_of_kafkas_tools() {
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
        assert_eq!(time_of(1_700_000_000_123), "2023-11-14 22:13:20:123");
    }
}
