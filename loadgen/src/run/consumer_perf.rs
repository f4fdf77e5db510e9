//! `loadgen kafka-perf consumer`: reads existing records and prints the lines of
//! kafka-consumer-perf-test.

use crate::exit::{ExitStatus, Failure};
use crate::options::args::Args;
use crate::options::kafka_perf::ConsumerPerf;
use crate::run::clean_up::Created;
use crate::run::execute::Ready;
use crate::run::target::Target;
use crate::run::topics::bootstrap;
use crate::session::Session;
use crate::terminal::{print_line, status};
use crate::workers::pool::WorkerPool;
use crate::workers::progress::{Progress, STOP_WITHIN};
use client::{Connection, start_offsets};
use regex_lite::Regex;
use runtime::{clock, timer};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use wire::messages::{MetadataRequest, MetadataResponse};

/// Kafka's tools define a megabyte as 1024 * 1024 bytes.
pub(super) const MB: f64 = 1_048_576.0;
/// The interval at which the consumer's progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
                       rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";

/// The consumer's totals at one time.
#[derive(Clone, Copy, Default)]
struct Totals {
    records: u64,
    bytes: u64,
    elapsed: Duration,
    /// The part of `elapsed` before the group had its assignment.
    joining: Duration,
}

impl Totals {
    /// The values of `COLUMNS`. The amounts are totals, and the rates and times start at `before`.
    fn columns(self, before: Self) -> String {
        let (whole, joining) = (
            self.elapsed.saturating_sub(before.elapsed),
            self.joining.saturating_sub(before.joining),
        );
        let fetching = whole.saturating_sub(joining);
        let (mb, records) =
            ((self.bytes - before.bytes) as f64 / MB, (self.records - before.records) as f64);
        let [whole_s, fetching_s] = [whole, fetching].map(|time| time.as_secs_f64().max(1e-3));
        format!(
            "{:.4}, {:.4}, {}, {:.4}, {}, {}, {:.4}, {:.4}",
            self.bytes as f64 / MB,
            mb / whole_s,
            self.records,
            records / whole_s,
            joining.as_millis(),
            fetching.as_millis(),
            mb / fetching_s,
            records / fetching_s
        )
    }
}

/// The topics whose names match. Like Kafka's consumer, this leaves out internal topics.
async fn matching_topics(
    args: &Args,
    target: &Target,
    pattern: &Regex,
) -> Result<Vec<String>, Failure> {
    let (mut connection, _) = bootstrap(target.servers(), &args.client()).await?;
    let request = MetadataRequest { topics: None, ..Default::default() };
    let response: MetadataResponse =
        connection.request(&request).await.map_err(Failure::unreachable)?;
    let names = response
        .topics
        .into_iter()
        .filter(|topic| !topic.is_internal)
        .filter_map(|topic| topic.name);
    let names: Vec<String> = names.filter(|name| pattern.is_match(name)).collect();
    if names.is_empty() {
        return Err(Failure::usage(
            "--include matches no topic; the expression must match a whole name, as orders.* does",
        ));
    }
    Ok(names)
}

/// Consumes with a single-member group, until enough records were read or none arrives within the
/// tool's timeout.
pub(super) async fn run(
    mut args: Args,
    tool: &ConsumerPerf,
    session: &Session,
) -> Result<ExitStatus, Failure> {
    let target = Target::of(&args)?;
    if let Some(pattern) = &tool.include {
        args.included_topics = matching_topics(&args, &target, pattern).await?;
        args.topics = args.included_topics.len() as u32;
    }
    let mut created = Created::nothing();
    let status = consume(&args, &target, tool, session, &mut created).await;
    created.clean_up(&args, &target, session).await;
    status
}

async fn consume(
    args: &Args,
    target: &Target,
    tool: &ConsumerPerf,
    session: &Session,
    created: &mut Created,
) -> Result<ExitStatus, Failure> {
    let mut ready = Ready::of(args, target, created, session).await?;
    if !tool.from_latest {
        let mut starts = Vec::new();
        let layout = &ready.job.layout;
        for slot in 0..layout.slots() {
            let (topic, partition) = layout.place(slot);
            let sending = async {
                let mut leader = Connection::open(&layout.leaders[slot], &args.client()).await?;
                let found = start_offsets(&mut leader, topic, &[partition]).await?;
                found
                    .get(&partition)
                    .copied()
                    .ok_or_else(|| format!("{topic}: the broker returned no start offset"))
            };
            starts.push(sending.await.map_err(Failure::unreachable)?);
        }
        ready.job.progress = Arc::new(Progress::new(args, starts.clone()));
        ready.job.starts = Arc::new(starts);
    }
    let began_ms = clock::unix_ms();
    let mut workers = WorkerPool::start(ready.job)?;
    let time = |after: Duration| {
        model::calendar::format_utc(began_ms + after.as_millis() as i64, &tool.date_format)
    };
    let mut needs_header = !tool.hide_header;
    let mut print = |before: Totals, now: Totals| {
        let (names, values) = match tool.show_detailed_stats {
            true => ("time, threadId", format!("{}, 0", time(now.elapsed))),
            false => {
                ("start.time, end.time", format!("{}, {}", time(before.elapsed), time(now.elapsed)))
            }
        };
        if std::mem::take(&mut needs_header) {
            print_line(&format!("{names}, {COLUMNS}"));
        }
        print_line(&format!("{values}, {}", now.columns(before)));
    };
    let (printed, last) = watch(&workers, tool, session, &mut print).await;
    workers.progress().stop_consumers();
    workers.consumed(clock::now() + STOP_WITHIN).await;
    if let Some(why) = workers.progress().refused() {
        return Err(Failure::unreachable(why));
    }
    if last.records > printed.records || last.records == 0 {
        print(printed, last);
    }
    Ok(match last.records {
        _ if session.is_interrupted() => ExitStatus::Interrupted,
        0 => ExitStatus::Invalid,
        records if records < tool.messages => ExitStatus::Inconclusive,
        _ => ExitStatus::Success,
    })
}

/// Prints the intervals of `--show-detailed-stats` until the consumer is done. Returns the totals at
/// the last line and at the last record.
async fn watch(
    workers: &WorkerPool,
    tool: &ConsumerPerf,
    session: &Session,
    mut print: impl FnMut(Totals, Totals),
) -> (Totals, Totals) {
    let (progress, began) = (workers.progress(), clock::now());
    let interval = Duration::from_millis(tool.reporting_interval.unwrap_or(5000));
    let (mut printed, mut last) = (Totals::default(), Totals::default());
    while last.records < tool.messages && !session.is_interrupted() && !workers.consumers_gone() {
        timer::sleep(POLL_INTERVAL).await;
        let elapsed = Duration::from_nanos(clock::now().since(began));
        let records = progress.consumed.load(Relaxed);
        if last.joining.is_zero() && progress.members_ready.load(Relaxed) > 0 {
            (last.joining, last.elapsed) = (elapsed, elapsed);
        }
        if records > last.records {
            last = Totals { records, bytes: progress.foreign_bytes.load(Relaxed), elapsed, ..last };
            if tool.show_detailed_stats && elapsed >= printed.elapsed + interval {
                print(std::mem::replace(&mut printed, last), last);
            }
        } else if elapsed >= last.elapsed + Duration::from_millis(tool.timeout) {
            status!(
                "loadgen: only {records} of {} records arrived; raise --timeout to wait longer",
                tool.messages
            );
            break;
        }
    }
    (printed, last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_total_amounts_and_the_rates_of_its_interval() {
        let [first, second] =
            [(100, 1, 2), (500, 5, 4)].map(|(records, mb, seconds): (u64, u64, u64)| Totals {
                records,
                bytes: mb << 20,
                elapsed: Duration::from_secs(seconds),
                joining: Duration::from_secs(1),
            });
        assert_eq!(
            first.columns(Totals::default()),
            "1.0000, 0.5000, 100, 50.0000, 1000, 1000, 1.0000, 100.0000"
        );
        assert_eq!(
            second.columns(first),
            "5.0000, 2.0000, 500, 200.0000, 0, 2000, 2.0000, 200.0000"
        );
    }
}
