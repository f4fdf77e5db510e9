//! The plain-text report for the terminal.

use super::summary;
pub(crate) use super::summary::load_line;
use crate::histogram::PERCENTILES;
use crate::numbers::{figure, or_dash, thousands};
use crate::verdict::result::{LatencyFound, ProcessUsed, RunResult};
use model::text::printable;
use std::fmt::Write as _;

/// Below this fraction of the scheduled rate, the report shows the goodput.
const KEPT_UP: f64 = 0.99;
/// The width of a latency column, unless a value needs more.
const COLUMN_WIDTH_MIN: usize = 11;

/// The cluster's software, size, replication settings and ID.
pub(crate) fn cluster_line(result: &RunResult) -> String {
    let setting = result.topic_settings.get("min.insync.replicas");
    let in_sync = setting.map(|count| format!(", min.insync.replicas {count}"));
    let id = result.cluster.cluster_id.as_ref().map(|id| format!(", ID {id}"));
    [Some(summary::cluster(result)), in_sync, id].into_iter().flatten().collect()
}

/// The I/O back ends of loadgen and of the broker, as far as the result names them.
pub(crate) fn io_backends(result: &RunResult) -> Option<String> {
    let own = result.environment.io.as_ref()?;
    let broker = result.cluster.io.as_ref().map(|io| format!(", broker {io}")).unwrap_or_default();
    Some(format!("loadgen {own}{broker}"))
}

/// The outcomes of the final reread and of transactions, if the run had them.
pub(crate) fn reread_and_transactions(result: &RunResult) -> Vec<String> {
    let mut lines = Vec::new();
    if result.verification.read_again {
        lines.push(match result.verification.passed_over {
            0 => "all partitions were reread after the run".to_owned(),
            passed_over => format!(
                "all partitions were reread after the run; groups also skipped {} records that \
                 reused the offsets of lost records",
                thousands(passed_over as f64)
            ),
        });
    }
    if let Some(found) = &result.transactions {
        let end = |at: usize| found.end.show(found.end.percentiles()[at]);
        lines.push(format!(
            "transactions: {} committed, {} aborted on purpose, {} failed; commit or abort latency \
             p50 {} ms, p99 {} ms",
            thousands(found.committed as f64),
            thousands(found.aborted as f64),
            thousands(found.failed as f64),
            end(0),
            end(3)
        ));
    }
    lines
}

pub(crate) fn text(result: &RunResult) -> String {
    let mut out = String::new();
    let line = &mut |text: String| {
        let _ = writeln!(out, "{}", printable(&text));
    };
    for part in
        [heading, throughput, latencies, lags, batches, verified, failures, resources, conclusion]
    {
        part(result, line);
    }
    out
}

/// The first screen: the cluster, the load, the faults and the result.
fn heading(result: &RunResult, line: &mut dyn FnMut(String)) {
    line(format!(
        "loadgen {}  run {}  seed {}  broker {}{}",
        result.version,
        result.run,
        result.seed,
        result.broker,
        if result.embedded { " (embedded)" } else { "" }
    ));
    line(format!("cluster: {}", cluster_line(result)));
    io_backends(result).into_iter().for_each(|backends| line(format!("I/O back end: {backends}")));
    line(format!("load: {}", load_line(result)));
    let warmup = match result.option("warmup").as_str() {
        // The series starts with the warm-up, so its first sample gives the warm-up's length.
        "auto" => {
            let first = result.series.first().map_or(0.0, |sample| 1.0 - sample.at_s);
            format!("{first:.0} s of automatic warm-up")
        }
        fixed => format!("{fixed} of warm-up"),
    };
    line(format!("measured {:.1} s after {warmup}", result.measured_s));
    summary::first_fault_lines(result).into_iter().for_each(&mut *line);
    line(format!("result: {}", summary::verdict(result)));
    summary::findings(result).iter().for_each(|finding| line(format!("  {}", finding.text)));
    line(String::new());
}

/// The number and rate of offered, sent, acknowledged and consumed records.
fn throughput(result: &RunResult, line: &mut dyn FnMut(String)) {
    let through = &result.throughput;
    line("throughput        records      records/s       MB/s".to_owned());
    let mut row = |name: &str, records: u64, per_s: Option<f64>| {
        let per_s = per_s.unwrap_or(records as f64 / result.measured_s);
        let mb_per_s = per_s * through.record_bytes / 1e6;
        line(format!("  {name:<12} {records:>11} {per_s:>14.0} {mb_per_s:>10.2}"));
    };
    row("offered", through.offered_records, None);
    row("sent", through.sent_records, through.sent_per_s);
    if result.option("acks") != "0" {
        row("acknowledged", through.acknowledged_records, Some(through.acknowledged_per_s));
    }
    row("consumed", through.consumed_records, Some(through.consumed_per_s));
    line("  Rates count what happened during the measurement; records include the drain.".into());
    line(format!("  schedule met {:.2} %", through.schedule_met * 100.0));
    if result.open_loop && through.schedule_met < KEPT_UP {
        line(format!(
            "  the cluster accepted {:.0} records/s (goodput), and the queue grew by {:.0} records/s",
            through.acknowledged_per_s, through.queue_growth_per_s
        ));
    }
    line(String::new());
}

/// A table of histograms. Its columns widen with their values, so two values never touch.
fn latency_table(title: &str, rows: &[(&str, &LatencyFound)], line: &mut dyn FnMut(String)) {
    let names = PERCENTILES.iter().map(|(name, _)| *name).chain(["max", "n"]);
    let mut table = vec![(title.to_owned(), names.map(str::to_owned).collect::<Vec<_>>())];
    for (name, found) in rows {
        let max = Some(found.max_ms).filter(|_| found.count > 0);
        let values = found.percentiles().into_iter().chain([max]).map(|ms| found.show(ms));
        table.push((format!("  {name}"), values.chain([found.count.to_string()]).collect()));
    }
    let longest = table.iter().flat_map(|(_, cells)| cells).map(String::len).max().unwrap_or(0);
    let width = COLUMN_WIDTH_MIN.max(longest + 1);
    for (name, cells) in table {
        let cells: Vec<_> = cells.iter().map(|cell| format!("{cell:>width$}")).collect();
        line(format!("{name:<19}{}", cells.concat()));
    }
}

/// The latencies that the clients and the broker measured.
fn latencies(result: &RunResult, line: &mut dyn FnMut(String)) {
    let (found, has_acks) = (&result.latency, result.option("acks") != "0");
    let rows = [
        has_acks.then_some(("produce", &found.produce)),
        Some(("end-to-end", &found.end_to_end)),
        has_acks.then_some(("client queue", &found.client_queue)),
        has_acks.then_some(("service time", &found.service)),
        (found.held_back.count > 0).then_some(("backpressure", &found.held_back)),
        Some(("generator delay", &found.generator_lateness)),
        (found.consumer_lateness.count > 0).then_some(("consumer delay", &found.consumer_lateness)),
    ];
    latency_table("latency (ms)", &rows.into_iter().flatten().collect::<Vec<_>>(), line);
    line(
        "  produce, end-to-end: from the scheduled send time. client queue: from a batch's first"
            .to_owned(),
    );
    line("  record to its request. service time: from request to response.".to_owned());
    line("  Values are accurate to 0.1 %; \"-\" means that fewer than 10 samples exceed the percentile.".to_owned());
    line(String::new());
    if !result.broker_stages.is_empty() {
        let stages = result.broker_stages.iter().map(|found| (&*found.stage, &found.latency));
        latency_table("in the broker (ms)", &stages.collect::<Vec<_>>(), line);
        line("  Broker histograms are accurate to 20%. produce covers a whole request;".to_owned());
        line("  send includes waiting for the client to read.".to_owned());
        line(String::new());
    }
}

/// The consumer lag of each group.
fn lags(result: &RunResult, line: &mut dyn FnMut(String)) {
    for group in &result.lag.groups {
        line(format!(
            "lag of group {}: max {} records ({} ms), mean {}, trend {}",
            group.group,
            or_dash(group.max_records, |lag| lag.to_string()),
            or_dash(group.max_time_ms, |ms| format!("{ms:.1}")),
            or_dash(group.mean_records, |lag| format!("{lag:.0}")),
            group.trend
        ));
        line(format!(
            "  committed offsets lagged by up to {} records; consumers commit every {} ms",
            or_dash(group.max_committed_records, |lag| lag.to_string()),
            result.option("auto-commit-interval-ms")
        ));
    }
    line(format!(
        "lag sampled every {} s; drained in {}, {} records behind at the end",
        result.lag.interval_s,
        result.lag.drain_s.map_or("(not drained)".to_owned(), |s| format!("{s:.3} s")),
        crate::numbers::records(result.lag.end_records)
    ));
}

/// Batch sizes, compression ratio and retries.
fn batches(result: &RunResult, line: &mut dyn FnMut(String)) {
    let batches = &result.batches;
    line(format!(
        "batches: {:.1} records and {:.0} B on average, {:.1} per request, compression ratio {:.2}, \
         {} retried",
        batches.records as f64 / batches.count.max(1) as f64,
        batches.bytes as f64 / batches.count.max(1) as f64,
        batches.count as f64 / batches.requests.max(1) as f64,
        batches.compression_ratio,
        batches.retries,
    ));
}

/// The results of verifying the consumed records.
fn verified(result: &RunResult, line: &mut dyn FnMut(String)) {
    let verified = &result.verification;
    if result.lag.groups.is_empty() {
        line("verified: nothing (--consumers 0)".to_owned());
    } else {
        line(format!(
            "verified: {} lost, {} duplicated, {} out of order, {} corrupt{}",
            verified.lost,
            verified.duplicated,
            verified.out_of_order,
            verified.damaged,
            if verified.complete { "" } else { " (incomplete: some records were not read)" }
        ));
        line(format!(
            "groups: {} assignments; longest consumer pause {:.0} ms (median {:.0} ms); {} records \
             redelivered after a rebalance; retries duplicated {} and reordered {}",
            verified.assignments,
            verified.pauses.longest_ms,
            verified.pauses.median_ms,
            verified.redelivered,
            verified.repeated_by_retry,
            verified.reordered_by_retry
        ));
    }
    if verified.aborted_read > 0 {
        line(format!("{} records of ABORTED transactions were read", verified.aborted_read));
    }
    reread_and_transactions(result).into_iter().for_each(&mut *line);
    for anomaly in verified.anomalies.iter().take(10) {
        line(format!("  {}", anomaly_line(anomaly)));
    }
    if verified.anomalies.len() > 10 {
        line(format!("  and {} more in result.json", verified.anomalies.len() - 10));
    }
}

/// Writes the failed sends, the errors, and the list of faults if it was too long for the top of
/// the report.
fn failures(result: &RunResult, line: &mut dyn FnMut(String)) {
    line(format!("failed sends: {}", result.failed_records));
    for (kind, count) in &result.errors {
        line(format!("  error {kind}: {count}"));
    }
    if summary::has_many_faults(result) {
        summary::fault_lines(result).into_iter().for_each(line);
    }
}

/// The CPU and memory usage of the broker and loadgen.
fn resources(result: &RunResult, line: &mut dyn FnMut(String)) {
    line(String::new());
    line(
        "resources         CPU s     user      sys   CPU s/GB  CPU s/M records   peak MB"
            .to_owned(),
    );
    let usage = |name: &str, used: &ProcessUsed| {
        format!(
            "  {name:<12} {:>8.2} {:>8.2} {:>8.2} {:>10} {:>16} {:>9.0}",
            used.cpu_s,
            used.user_s,
            used.system_s,
            figure(used.cpu_s_per_gb),
            figure(used.cpu_s_per_million_records),
            used.resident_peak_bytes as f64 / 1e6
        )
    };
    match &result.resources.broker {
        Some(used) => line(usage("broker", used)),
        None => line("  broker      not measured (set --broker-pid for a local broker)".to_owned()),
    }
    line(usage("loadgen", &result.resources.loadgen));
}

/// Writes the objectives, the notes and the verdict. It repeats the failures from the top of the
/// report, because a terminal shows only the end.
fn conclusion(result: &RunResult, line: &mut dyn FnMut(String)) {
    for objective in &result.objectives {
        line(format!("objective {}", summary::objective_line(objective)));
    }
    for note in &result.notes {
        line(format!("note: {note}"));
    }
    for finding in summary::findings(result).into_iter().filter(|finding| finding.is_failure) {
        line(finding.text);
    }
    line(format!("verdict: {}", summary::verdict(result)));
}

pub(crate) fn anomaly_line(anomaly: &crate::verdict::result::Anomaly) -> String {
    let mut line = format!("{}: {}-{}", anomaly.kind, anomaly.topic, anomaly.partition);
    if let Some(offset) = anomaly.offset {
        let _ = write!(line, " offset {offset}");
    }
    if let (Some(producer), Some(sequence)) = (anomaly.producer, anomaly.sequence) {
        let _ = write!(line, " producer {producer} sequence {sequence}");
    }
    if anomaly.records > 1 {
        let _ = write!(line, " and the next {}", anomaly.records - 1);
    }
    if let Some(group) = anomaly.group {
        let _ = write!(line, " (group {group})");
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_latencies_keep_their_columns_apart() {
        let mut result = RunResult::example();
        result.latency.produce = LatencyFound {
            p50_ms: Some(62_646.125),
            p90_ms: Some(3_599_999.0),
            max_ms: 3_600_000.0,
            count: 123_456_789_012,
            at_least_from_ms: Some(0.0),
            ..LatencyFound::default()
        };
        let text = text(&result);
        let line = |start: &str| text.lines().find(|line| line.starts_with(start)).unwrap();
        assert_eq!(line("  produce ").split_whitespace().count(), 9, "{text}");
        assert_eq!(line("  produce ").len(), line("latency (ms)").len(), "{text}");
    }
}
