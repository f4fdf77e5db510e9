//! The report as text, for the terminal.

use crate::histogram::PERCENTILES;
use crate::numbers::{counted, figure, thousands};
use crate::verdict::result::{LatencyFound, ProcessUsed, RunResult};
use model::text::printable;
use std::fmt::Write as _;

/// From this share of the plan on a cluster kept up with it.
const KEPT_UP: f64 = 0.99;

/// The load in one line.
pub(crate) fn load_line(result: &RunResult) -> String {
    let option = |name: &str| result.option(name);
    let some = |name: &str, what: &str| counted(option(name).parse().unwrap_or(1.0), what);
    let rate = match (result.open_loop, option("rate-profile").as_str()) {
        (false, _) => "unthrottled".to_owned(),
        (true, "constant") => format!("{} records/s", option("rate")),
        (true, profile) => profile.to_owned(),
    };
    let rate = rate.replace("B records/s", " B/s");
    let keys =
        if option("key") == "none" { String::new() } else { format!(", keys {}", option("key")) };
    let (rate, records) = match option("replay").as_str() {
        "default" => (
            format!("{rate}, {} arrivals", option("arrivals")),
            format!("{} B records{keys}", option("record-size")),
        ),
        path => (
            format!("replay of {path} at {}x speed", option("replay-speed")),
            "recorded sizes and keys".to_owned(),
        ),
    };
    format!(
        "{rate}, {} x {}, acks={}, {records}{}, linger {} ms, batch {} B, {}, {}",
        some("topics", "topic"),
        some("partitions", "partition"),
        option("acks"),
        special(result),
        option("linger-ms"),
        option("batch-size"),
        match option("compression-type").as_str() {
            "none" => "uncompressed".to_owned(),
            codec => codec.to_owned(),
        },
        some("groups", "group"),
    )
}

/// The cluster by its own words.
pub(crate) fn cluster_line(result: &RunResult) -> String {
    let found = &result.cluster;
    let setting = |name: &str| result.topic_settings.get(name).map_or("unknown", String::as_str);
    format!(
        "cluster {}: {}, {}, min.insync.replicas {}",
        found.cluster_id.as_deref().unwrap_or("(unknown ID)"),
        found.software,
        counted(found.brokers as f64, "broker"),
        setting("min.insync.replicas")
    )
}

/// The I/O back ends of loadgen and of the broker, as far as the result names them.
pub(crate) fn io_backends(result: &RunResult) -> Option<String> {
    let own = result.environment.io.as_ref()?;
    let broker = result.cluster.io.as_ref().map(|io| format!(", broker {io}")).unwrap_or_default();
    Some(format!("loadgen {own}{broker}"))
}

/// What few loads have: their line is the longer for it.
fn special(result: &RunResult) -> String {
    let asked = |name: &str| {
        let value = result.option(name);
        (!["default", "0", "0.0", "0s", "random"].contains(&value.as_str())).then_some(value)
    };
    let mut out = String::new();
    let mut add = |text: Option<String>| out.extend(text.map(|text| format!(", {text}")));
    add(asked("payload").map(|payload| format!("payload {payload}")));
    add(asked("headers").map(|count| format!("{count} headers")));
    add(asked("tombstones").map(|share| format!("tombstone ratio {share}")));
    add(asked("transaction-duration-ms").map(|ms| format!("transactions of {ms} ms")));
    add(asked("abort-share").map(|share| format!("abort ratio {share}")));
    add(asked("reconnect-every").map(|every| format!("reconnecting every {every}")));
    out
}

/// What came of transactions and of a backlog, in sentences.
pub(crate) fn told_apart(result: &RunResult) -> Vec<String> {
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
    if let Some(found) = &result.backlog {
        let size =
            format!("{} records, {:.1} MB", thousands(found.records as f64), found.bytes / 1e6);
        lines.push(match (found.grew_s, found.caught_up_s, found.read_per_s) {
            (Some(grew_s), Some(took_s), Some(read_per_s)) => format!(
                "backlog: {size} unread after {grew_s:.1} s; all groups caught up {took_s:.1} s \
                 later, reading {} records/s under load",
                thousands(read_per_s)
            ),
            (Some(grew_s), ..) => format!(
                "backlog: {size} unread after {grew_s:.1} s; NOT CAUGHT UP when the measurement ended"
            ),
            _ => format!(
                "backlog: only {size} of {:.1} MB accumulated during the measurement; use a longer \
                 --duration",
                found.wanted_bytes / 1e6
            ),
        });
    }
    lines
}

pub(crate) fn text(result: &RunResult) -> String {
    let mut out = String::new();
    let line = &mut |text: String| {
        let _ = writeln!(out, "{}", printable(&text));
    };
    for part in
        [heading, throughput, latencies, lags, batches, verified, failures, resources, judged]
    {
        part(result, line);
    }
    out
}

/// What was run.
fn heading(result: &RunResult, line: &mut dyn FnMut(String)) {
    line(format!(
        "loadgen {}  run {}  seed {}  broker {}{}",
        result.version,
        result.run,
        result.seed,
        result.broker,
        if result.embedded { " (embedded)" } else { "" }
    ));
    if !result.cluster.software.is_empty() {
        line(cluster_line(result));
    }
    io_backends(result).into_iter().for_each(|backends| line(format!("I/O back end: {backends}")));
    line(load_line(result));
    let warmup = match result.option("warmup").as_str() {
        // The series begins with it.
        "auto" => {
            let first = result.series.first().map_or(0.0, |sample| 1.0 - sample.at_s);
            format!("{first:.0} s of automatic warm-up")
        }
        fixed => format!("{fixed} of warm-up"),
    };
    line(format!("measured {:.1} s after {warmup}", result.measured_s));
    line(String::new());
}

/// How many records got how far.
fn throughput(result: &RunResult, line: &mut dyn FnMut(String)) {
    let through = &result.throughput;
    line("throughput        records      records/s       MB/s".to_owned());
    let mut row = |name: &str, records: u64| {
        let per_s = records as f64 / result.measured_s;
        let mb_per_s = per_s * through.record_bytes / 1e6;
        line(format!("  {name:<12}{records:>12}{per_s:>15.0}{mb_per_s:>11.2}"));
    };
    row("offered", through.offered_records);
    row("sent", through.sent_records);
    if result.option("acks") != "0" {
        row("acknowledged", through.acknowledged_records);
    }
    row("consumed", through.consumed_records);
    line(format!("  schedule met {:.2} %", through.schedule_met * 100.0));
    if result.open_loop && through.schedule_met < KEPT_UP {
        line(format!(
            "  the cluster accepted {:.0} records/s (goodput), and the queue grew by {:.0} records/s",
            through.acknowledged_per_s, through.queue_growth_per_s
        ));
    }
    line(String::new());
}

/// The row of a histogram.
fn latency(line: &mut dyn FnMut(String), name: &str, found: &LatencyFound) {
    let cells: Vec<_> =
        found.percentiles().iter().map(|ms| format!("{:>11}", found.show(*ms))).collect();
    let max = found.show(Some(found.max_ms).filter(|_| found.count > 0));
    line(format!("  {name:<17}{}{max:>11}{:>12}", cells.join(""), found.count));
}

/// How long they took, here and in the broker.
fn latencies(result: &RunResult, line: &mut dyn FnMut(String)) {
    let names: Vec<_> = PERCENTILES.iter().map(|(name, _)| format!("{name:>11}")).collect();
    line(format!("latency (ms)       {}        max           n", names.join("")));
    let found = &result.latency;
    if result.option("acks") != "0" {
        latency(line, "produce", &found.produce);
    }
    latency(line, "end-to-end", &found.end_to_end);
    if result.option("acks") != "0" {
        latency(line, "client queue", &found.client_queue);
        latency(line, "service time", &found.service);
    }
    if found.held_back.count > 0 {
        latency(line, "backpressure", &found.held_back);
    }
    latency(line, "generator delay", &found.generator_lateness);
    line(
        "  produce, end-to-end: from the scheduled send time. client queue: from a batch's first"
            .to_owned(),
    );
    line("  record to its request. service time: from request to response.".to_owned());
    line("  Values are accurate to 0.1 %; \"-\" means that fewer than 10 samples exceed the percentile.".to_owned());
    line(String::new());
    if !result.broker_stages.is_empty() {
        line(format!("in the broker (ms){}        max           n", names.join("")));
        for stage in &result.broker_stages {
            latency(line, &stage.stage, &stage.latency);
        }
        line("  Broker histograms are accurate to 20%. produce covers a whole request;".to_owned());
        line("  send includes waiting for the client to read.".to_owned());
        line(String::new());
    }
}

/// How far consumers were behind.
fn lags(result: &RunResult, line: &mut dyn FnMut(String)) {
    for group in &result.lag.groups {
        line(format!(
            "lag of group {}: max {} records ({:.1} ms), mean {:.0}, {}; max committed lag {}",
            group.group,
            group.max_records,
            group.max_time_ms,
            group.mean_records,
            group.trend,
            group.max_committed_records
        ));
    }
    line(format!(
        "lag sampled every {} s; drained in {}, {} records behind at the end",
        result.lag.interval_s,
        result.lag.drain_s.map_or("(not drained)".to_owned(), |s| format!("{s:.3} s")),
        result.lag.end_records
    ));
}

/// How records were packed.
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

/// What readers found.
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
    told_apart(result).into_iter().for_each(&mut *line);
    for anomaly in verified.anomalies.iter().take(10) {
        line(format!("  {}", anomaly_line(anomaly)));
    }
    if verified.anomalies.len() > 10 {
        line(format!("  and {} more in result.json", verified.anomalies.len() - 10));
    }
}

/// What was refused, and what was done to the cluster.
fn failures(result: &RunResult, line: &mut dyn FnMut(String)) {
    line(format!("failed sends: {}", result.failed_records));
    for (kind, count) in &result.errors {
        line(format!("  error {kind}: {count}"));
    }
    trouble_lines(result).into_iter().for_each(line);
}

/// What it cost.
fn resources(result: &RunResult, line: &mut dyn FnMut(String)) {
    line(String::new());
    line(
        "resources         CPU s     user      sys   CPU s/GB  CPU s/M records   peak MB"
            .to_owned(),
    );
    let usage = |name: &str, used: &ProcessUsed| {
        format!(
            "  {name:<12}{:>9.2}{:>9.2}{:>9.2}{:>11}{:>17}{:>10.0}",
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

/// What it is worth.
fn judged(result: &RunResult, line: &mut dyn FnMut(String)) {
    for objective in &result.objectives {
        line(format!(
            "objective {}: {} (measured {})",
            objective.objective,
            objective.outcome,
            objective.found.map_or("no data".to_owned(), |value| {
                if value.fract() == 0.0 { thousands(value) } else { format!("{value:.3}") }
            })
        ));
    }
    for note in &result.notes {
        line(format!("note: {note}"));
    }
    for why in &result.invalid {
        line(format!("INVALID: {why}"));
    }
    line(format!("verdict: {}", result.verdict));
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

/// What each fault did, and what became of leaders and copies meanwhile.
pub(crate) fn trouble_lines(result: &RunResult) -> Vec<String> {
    /// Brokers are asked five times as often.
    const UNSEEN_S: f64 = 1.0;
    let has_acks = result.option("acks") != "0";
    let faults = result.faults.iter().map(|fault| fault_line(fault, has_acks));
    let copies = result.copies.map(|seen| {
        let told = format!(
            "leaders changed {} times; the smallest ISR had {} of {} replicas",
            seen.elections, seen.in_sync_min, seen.copies
        );
        match seen.unseen_s > UNSEEN_S {
            true => format!("{told}; metadata was unavailable for the last {:.1} s", seen.unseen_s),
            false => told,
        }
    });
    faults.chain(copies).collect()
}

fn fault_line(fault: &crate::verdict::result::FaultFound, has_acks: bool) -> String {
    let at_least = if fault.outage_is_open { "at least " } else { "" };
    let outage = match fault.outage_s {
        None if has_acks => "no outage".to_owned(),
        None => "outages cannot be measured with acks=0".to_owned(),
        Some((from, to)) => {
            let what = if has_acks { "no acknowledgement" } else { "nothing could be sent" };
            format!("{what} for {at_least}{:.3} s (from {from:.3} to {to:.3} s)", to - from)
        }
    };
    let back =
        fault.recovered_after_s.map_or("throughput recovery was not observed".to_owned(), |s| {
            format!("throughput recovered to 95 % after {s:.3} s")
        });
    let whom = fault.broker.map_or(String::new(), |id| format!(" on broker {id}"));
    format!(
        "fault {}{whom} at {:.3} to {:.3} s: {outage}; {back}",
        fault.fault, fault.began_s, fault.ended_s
    )
}
