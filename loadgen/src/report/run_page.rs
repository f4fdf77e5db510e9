//! The HTML report of one run.

use super::charts::{Chart, Line, Scale, escape, heat, lines};
use super::html::{cards, date_of, page, table, verdict};
use super::summary;
use super::text::{anomaly_line, cluster_line, reread_and_transactions};
use crate::histogram::PERCENTILES;
use crate::numbers::{figure, or_dash, records, thousands};
use crate::verdict::result::{LatencyFound, Outcome, RunResult, Sample, StageFound};
use std::fmt::Write as _;

fn series(result: &RunResult, of: impl Fn(&Sample) -> Option<f64>) -> Vec<(f64, f64)> {
    result.series.iter().filter_map(|sample| Some((sample.at_s, of(sample)?))).collect()
}

fn timeline<'c>(result: &RunResult, title: &'c str, y: &'c str) -> Chart<'c> {
    let mut chart = Chart::new(title, "seconds since warm-up", y);
    chart.x_scale = Scale::Exact;
    let first = result.series.first().map_or(0.0, |sample| sample.at_s - 1.0);
    let last = result.series.last().map_or(0.0, |sample| sample.at_s);
    // All timelines share one x range, so that they line up.
    chart.x_range = Some((first, last.max(result.measured_s)));
    chart.shaded.push((first, 0.0, "warmup"));
    for fault in &result.faults {
        chart.shaded.push((fault.began_s, fault.ended_s, "fault"));
        chart.shaded.extend(fault.outage_s.map(|(from, to)| (from, to, "outage")));
    }
    chart.shade_labels =
        vec![("warmup", "warm-up"), ("fault", "injected fault"), ("outage", "outage")];
    chart
}

pub(crate) fn of_run(result: &RunResult) -> String {
    let mut body = format!("<h1>{}</h1>", escape(&summary::cluster(result)));
    body += &first_screen(result);
    body += &watched_group(result).unwrap_or_default();
    for section in [latency, throughput, lag, resources, verification, partitions, about] {
        section(result, &mut body);
    }
    page(&summary::title(result), &body)
}

/// The load, the verdict, the faults, the findings and the main figures.
pub(super) fn first_screen(result: &RunResult) -> String {
    let mut out = format!(
        "<p>{}</p><p class=\"lead\">{} UTC, {:.1} s measured, run {}, commit {}</p>",
        escape(&summary::load_line(result)),
        date_of(result.started_unix_ms),
        result.measured_s,
        escape(&result.run),
        escape(result.commit.as_deref().unwrap_or("unknown")),
    );
    let class = if result.outcome() == Outcome::Passed { "good" } else { "bad" };
    let conclusion = escape(summary::verdict(result));
    let _ = write!(out, "<div class=\"verdict {class}\"><b>Result: {conclusion}</b>");
    for finding in summary::findings(result) {
        let _ = write!(out, "<br>{}", escape(&finding.text));
    }
    out += "</div>";
    let faults: Vec<_> =
        summary::first_fault_lines(result).iter().map(|line| escape(line)).collect();
    if !faults.is_empty() {
        let _ = write!(out, "<p class=\"verdict neutral\">{}</p>", faults.join("<br>"));
    }
    for objective in &result.objectives {
        out += &verdict(objective.outcome == "PASS", &summary::objective_line(objective));
    }
    format!("{out}<div class=\"figures\">{}</div>", main_figures(result))
}

fn main_figures(result: &RunResult) -> String {
    let latency = &result.latency;
    let p99 = |found: &LatencyFound| format!("{} ms", found.show(found.p99_ms));
    cards(&[
        ("records/s acknowledged", thousands(result.throughput.acknowledged_per_s)),
        ("MB/s", format!("{:.1}", result.mb_per_s())),
        ("end-to-end p99", p99(&latency.end_to_end)),
        ("produce p99", p99(&latency.produce)),
        match &result.watched_group {
            Some(group) => ("max lag of the watched group", group.max_text()),
            None => ("max lag, records", records(result.max_lag())),
        },
        ("lost / duplicated / reordered / corrupt", summary::verification_counts(result)),
    ])
}

fn watched_group(result: &RunResult) -> Option<String> {
    let group = result.watched_group.as_ref()?;
    let mut chart = timeline(result, "Lag by committed offsets, summed over partitions", "records");
    chart.x_range = Some((group.points.first()?.0.min(chart.x_range?.0), group.points.last()?.0));
    Some(format!(
        "<h2>Lag of group {}</h2>{}<p class=\"lead\">The lag drops at each commit. The group keeps \
         up if the low points do not rise. The other sections describe loadgen's own clients.</p>",
        escape(&group.name),
        lines(&chart, &[Line::new(group.name.clone(), group.points.clone())])
    ))
}

fn latency(result: &RunResult, body: &mut String) {
    let (latency, has_acks) = (&result.latency, result.option("acks") != "0");
    let rows: Vec<Vec<String>> = [
        ("produce", &latency.produce, has_acks),
        ("end-to-end", &latency.end_to_end, true),
        ("client queue", &latency.client_queue, has_acks),
        ("service time", &latency.service, has_acks),
        ("backpressure", &latency.held_back, latency.held_back.count > 0),
        ("generator delay", &latency.generator_lateness, true),
        ("consumer delay", &latency.consumer_lateness, latency.consumer_lateness.count > 0),
        ("warm-up, produce", &latency.warmup_produce, has_acks),
        ("warm-up, end-to-end", &latency.warmup_end_to_end, true),
    ]
    .into_iter()
    .filter(|(.., shown)| *shown)
    .map(|(name, found, _)| latency_row(name, found))
    .collect();
    *body += "<h2 id=\"histogram\">Latency</h2>";
    *body += &latency_table(&rows);
    *body += "<p class=\"lead\">Produce and end-to-end latency run from the scheduled send time to the \
        acknowledgement and to the receipt. Client queue runs from a batch's first record to its \
        request, and service time from the request to its response.</p>";
    *body += &percentile_chart(result);
    for (title, columns) in [
        ("End-to-end latency (darker: more records)", &result.heat.end_to_end),
        ("Produce latency (darker: more records)", &result.heat.produce),
    ] {
        *body += &heat(&timeline(result, title, "ms (log)"), &result.heat.edges_ms, columns);
    }
    let mut chart = timeline(result, "Latency per second", "ms (log)");
    chart.y_scale = Scale::Log;
    *body += &lines(
        &chart,
        &[
            Line::new("end-to-end p50", series(result, |s| s.e2e_p50_ms)),
            Line::new("end-to-end p99", series(result, |s| s.e2e_p99_ms)),
            Line::new("end-to-end max", series(result, |s| s.e2e_max_ms)),
            Line::new("produce p99", series(result, |s| s.produce_p99_ms)),
        ],
    );
    stages(result, body);
}

/// Draws the chart of latency by percentile. The latency axis starts at the power of ten below the
/// lowest median, so that most of the chart's height shows the tail latencies.
pub(super) fn percentile_chart(result: &RunResult) -> String {
    let latency = &result.latency;
    let medians = [&latency.end_to_end, &latency.produce, &latency.service].map(|of| of.p50_ms);
    let lowest = medians.into_iter().flatten().reduce(f64::min);
    let floor_ms = lowest.map_or(0.0, |ms| 10f64.powf(ms.log10().floor()));
    let curves = [
        ("end-to-end", &latency.end_to_end),
        ("produce", &latency.produce),
        ("service time", &latency.service),
        ("generator delay", &latency.generator_lateness),
    ];
    let mut drawn = Vec::new();
    for (name, found) in curves {
        let mut points = found.reliable_curve();
        points.retain(|(_, ms)| *ms >= floor_ms);
        drawn.extend((!points.is_empty()).then(|| Line::new(name, points)));
    }
    let mut chart = Chart::new("Latency by percentile", "percentile", "ms (log)");
    (chart.x_scale, chart.y_scale) = (Scale::Percentile, Scale::Log);
    let omitted =
        format!("<p class=\"lead\">The chart and its data omit values below {floor_ms} ms.</p>");
    lines(&chart, &drawn) + if floor_ms > 0.0 && !drawn.is_empty() { &omitted } else { "" }
}

fn throughput(result: &RunResult, body: &mut String) {
    *body += "<h2>Throughput</h2>";
    *body += &lines(
        &timeline(result, "Records per second", "records/s"),
        &[
            Line::new("acknowledged", series(result, |s| Some(s.acked_per_s))),
            Line::new("consumed, all groups", series(result, |s| Some(s.consumed_per_s))),
            Line::new("scheduled", series(result, |s| s.planned_per_s)).dashed(),
        ],
    );
}

/// Renders the HTML table of latency percentiles. On a phone, its CSS class `latency` keeps only
/// the columns p50, p99, p99.9 and max.
fn latency_table(rows: &[Vec<String>]) -> String {
    let mut head = vec!["ms"];
    head.extend(PERCENTILES.iter().map(|(name, _)| *name));
    head.extend(["max", "n"]);
    format!("<div class=\"latency\">{}</div>", table(&head, rows))
}

/// Formats one row of a latency table.
fn latency_row(name: &str, found: &LatencyFound) -> Vec<String> {
    let mut row = vec![name.to_owned()];
    row.extend(found.percentiles().iter().map(|ms| found.show(*ms)));
    row.push(found.show(Some(found.max_ms).filter(|_| found.count > 0)));
    row.push(thousands(found.count as f64));
    row
}

fn stages(result: &RunResult, body: &mut String) {
    if result.broker_stages.is_empty() {
        return;
    }
    let row = |stage: &StageFound| latency_row(&stage.stage, &stage.latency);
    let rows: Vec<_> = result.broker_stages.iter().map(row).collect();
    *body += "<h3>Broker request stages</h3>";
    *body += &latency_table(&rows);
    *body += "<p class=\"lead\">These values come from the broker's histograms and are accurate to 20%. \
        The produce stage covers a whole request; send includes waiting for the client to read.</p>";
}

fn worst_partitions(result: &RunResult, body: &mut String) {
    let worst: Vec<Line> = result
        .lag
        .worst
        .iter()
        .map(|one| {
            Line::new(
                format!("{}-{}, group {}", one.topic, one.partition, one.group),
                one.points.clone(),
            )
        })
        .collect();
    if result.partitions.len() > 1 && !worst.is_empty() {
        *body += &lines(&timeline(result, "Partitions with the highest lag", "records"), &worst);
    }
}

fn lag(result: &RunResult, body: &mut String) {
    if result.lag.groups.is_empty() {
        return;
    }
    *body += "<h2>Consumer lag</h2>";
    let (mut drawn, mut committed) = (Vec::new(), Vec::new());
    for group in 0..result.lag.groups.len().min(4) {
        let of = |s: &Sample| s.lag_records.get(group).map(|lag| *lag as f64);
        drawn.push(Line::new(format!("group {group}"), series(result, of)));
        let of = |s: &Sample| {
            s.lag_committed_records.get(group).copied().flatten().map(|lag| lag as f64)
        };
        committed.push(Line::new(format!("group {group}"), series(result, of)).dashed());
    }
    *body += &lines(&timeline(result, "Lag in records, summed over partitions", "records"), &drawn);
    worst_partitions(result, body);
    // The records of one commit interval would flatten the lag on a shared axis.
    if committed.iter().any(|line| !line.points.is_empty()) {
        *body += &lines(&timeline(result, "Committed lag", "records"), &committed);
    }
    let rows: Vec<Vec<String>> = result
        .lag
        .groups
        .iter()
        .map(|group| {
            vec![
                group.group.to_string(),
                records(group.max_records),
                or_dash(group.mean_records, |lag| format!("{lag:.0}")),
                records(group.max_partition_records),
                or_dash(group.max_time_ms, |ms| format!("{ms:.1}")),
                records(group.max_committed_records),
                group.slope_per_s.map_or("-".to_owned(), |(slope, low, high)| {
                    format!("{slope:.1} [{low:.1}, {high:.1}]")
                }),
                group.trend.clone(),
            ]
        })
        .collect();
    *body += &table(
        &[
            "group",
            "max",
            "mean",
            "max per partition",
            "max ms",
            "max committed lag",
            "records/s [95 %]",
            "trend",
        ],
        &rows,
    );
    let _ = write!(
        *body,
        "<p class=\"lead\">Lag is sampled every {} s. Log end offsets are read last, so lag is never \
         underestimated. Committed lag mostly reflects the commit interval. All samples are in lag.csv.</p>",
        result.lag.interval_s
    );
}

fn resources(result: &RunResult, body: &mut String) {
    *body += "<h2>CPU and memory</h2>";
    let mut drawn = vec![Line::new("loadgen", series(result, |s| Some(s.loadgen_cores)))];
    if result.resources.broker.is_some() {
        drawn.insert(0, Line::new("broker", series(result, |s| s.broker_cores)));
        *body += &lines(&timeline(result, "Cores in use", "cores"), &drawn);
        let memory = series(result, |s| s.broker_resident_bytes.map(|bytes| bytes as f64 / 1e6));
        *body += &lines(&timeline(result, "Broker memory", "MB"), &[Line::new("resident", memory)]);
    } else {
        *body += &lines(&timeline(result, "Cores in use", "cores"), &drawn);
    }
    let row = |name: &str, used: &crate::verdict::result::ProcessUsed| {
        vec![
            name.to_owned(),
            format!("{:.2}", used.cpu_s),
            format!("{:.2}", used.user_s),
            format!("{:.2}", used.system_s),
            figure(used.cpu_s_per_gb),
            figure(used.cpu_s_per_million_records),
            format!("{:.0}", used.resident_peak_bytes as f64 / 1e6),
            format!("{:.1}", used.disk_write_bytes as f64 / 1e6),
        ]
    };
    let mut rows = vec![row("loadgen", &result.resources.loadgen)];
    if let Some(used) = &result.resources.broker {
        rows.insert(0, row("broker", used));
    }
    *body += &table(
        &[
            "",
            "CPU s",
            "user",
            "system",
            "CPU s/GB",
            "CPU s/million records",
            "peak MB",
            "MB written",
        ],
        &rows,
    );
}

fn verification(result: &RunResult, body: &mut String) {
    let verified = &result.verification;
    *body += "<h2>Verification</h2>";
    let lost = ("lost (acknowledged, but no longer stored)", summary::lost(result));
    let by_consumers = [
        ("not verified", verified.not_verified.values().sum()),
        ("stored, but never received by a group", verified.undelivered),
        ("skipped (deleted by retention before a group read them)", verified.skipped),
        ("duplicated", verified.duplicated),
        ("out of order", verified.out_of_order),
        ("corrupt", verified.damaged),
        ("duplicated by a retry without idempotence", verified.repeated_by_retry),
        ("reordered by a retry without idempotence", verified.reordered_by_retry),
        ("stored but not acknowledged", verified.unsure_stored),
        ("consumed from aborted transactions", verified.aborted_read),
        ("redelivered after a rebalance", verified.redelivered),
        ("assignments received", verified.assignments),
        ("not produced by this run", verified.foreign),
    ];
    let has_consumers = !result.lag.groups.is_empty();
    let rows: Vec<Vec<String>> = [lost]
        .into_iter()
        .chain(by_consumers.map(|(name, count)| (name, has_consumers.then_some(count))))
        .chain([("failed sends", Some(result.failed_records))])
        .chain([("scheduled but never sent", Some(result.unsent_records))])
        .map(|(name, count)| vec![name.to_owned(), or_dash(count, |count| thousands(count as f64))])
        .collect();
    *body += &table(&["", "records"], &rows);
    if !result.lag.groups.is_empty() {
        let [longest, median] = summary::pauses_ms(result);
        let _ = write!(
            *body,
            "<p>The longest consumer pause was {longest} ms; the median over all consumers was {median} ms.</p>"
        );
    }
    for message in reread_and_transactions(result) {
        let _ = write!(*body, "<p>{}</p>", escape(&message));
    }
    if !verified.complete {
        *body += &verdict(
            false,
            "Verification is incomplete: records that were not consumed may still be stored.",
        );
    }
    let mut items = String::new();
    for message in summary::fault_lines(result) {
        items += &format!("<li>{}</li>", escape(&message));
    }
    for anomaly in verified.anomalies.iter().take(200) {
        items += &format!("<li>{}</li>", escape(&anomaly_line(anomaly)));
    }
    for (kind, count) in &result.errors {
        items += &format!("<li>error {}: {count}</li>", escape(kind));
    }
    if !items.is_empty() {
        let _ = write!(*body, "<ul>{items}</ul>");
    }
}

fn partitions(result: &RunResult, body: &mut String) {
    let batches = &result.batches;
    let [per_batch, bytes, per_request, ratio] = summary::batch_averages(result);
    *body += "<h2>Batches and partitions</h2>";
    let _ = write!(
        *body,
        "<p>{per_batch} records and {bytes} B per batch, {per_request} batches per request, {} requests, \
         {} fetches, compression ratio {ratio}, {} batches retried.</p>",
        thousands(batches.requests as f64),
        thousands(batches.fetches as f64),
        batches.retries
    );
    let rows: Vec<Vec<String>> = result
        .partitions
        .iter()
        .take(1000)
        .map(|p| {
            vec![
                p.topic.clone(),
                p.partition.to_string(),
                p.leader.clone(),
                thousands(p.acknowledged_records as f64),
                records(p.max_lag_records),
            ]
        })
        .collect();
    let _ = write!(
        *body,
        "<details><summary>{} partitions</summary>{}</details>",
        result.partitions.len(),
        table(
            &["topic", "partition", "leader", "acknowledged, including warm-up", "max lag"],
            &rows
        )
    );
}

fn about(result: &RunResult, body: &mut String) {
    let machine = &result.environment;
    *body += "<h2>Environment and configuration</h2>";
    let rows: Vec<Vec<String>> = [
        ("processor", format!("{} x {} ({})", machine.cores, machine.cpu, machine.machine)),
        ("memory", format!("{:.1} GB", machine.memory_bytes as f64 / 1e9)),
        ("kernel", machine.kernel.clone()),
        ("clock, governor", format!("{}, {}", machine.clock_source, machine.governor)),
        ("file system", machine.file_system.clone()),
        ("disk", machine.disk.clone()),
        ("load average at start", format!("{:.2}", machine.load_before)),
        ("CPU steal time", format!("{:.2} %", machine.stolen_share * 100.0)),
        (
            "broker",
            format!("{}{}", result.broker, if result.embedded { " (embedded)" } else { "" }),
        ),
        ("cluster", cluster_line(result)),
        ("identification", result.cluster.identification.clone().unwrap_or_else(|| "-".to_owned())),
        ("seed", result.seed.to_string()),
    ]
    .into_iter()
    .map(|(name, value)| vec![name.to_owned(), value])
    .collect();
    *body += &table(&["", ""], &rows);
    let _ = write!(*body, "<pre>{}</pre>", escape(&result.command.join(" ")));
    let pairs = |pairs: Vec<(String, String)>| {
        let rows: Vec<Vec<String>> = pairs.into_iter().map(|(a, b)| vec![a, b]).collect();
        table(&["", ""], &rows)
    };
    let options = result.options.keys().map(|name| (name.clone(), result.option(name))).collect();
    let _ = write!(*body, "<details><summary>all options</summary>{}</details>", pairs(options));
    let settings = result.topic_settings.clone().into_iter().collect();
    let _ = write!(
        *body,
        "<details><summary>topic configuration</summary>{}</details>",
        pairs(settings)
    );
    *body += "<h2>How to read this report</h2><ul>";
    for note in &result.notes {
        let _ = write!(*body, "<li>{}</li>", escape(note));
    }
    *body += "<li>Latency is measured from each record's scheduled send time, so a stall counts for every \
        record that it delayed (no coordinated omission).</li><li>Every record is timed. Histograms \
        are accurate to 0.1 % from 1 ns to 1 h. A percentile is omitted if fewer than 10 records \
        exceed it.</li><li>\">=\" marks a lower bound, caused by records that failed or were never \
        sent.</li><li>Goodput is the rate of acknowledgements, capped at the scheduled rate. \
        Backpressure is the time that records waited for producer buffer space. Drain time runs from \
        the last record until every group has caught up. Committed lag is the log end offset minus \
        the committed offset.</li><li>One run is one sample. Use loadgen compare to test whether two \
        systems differ.</li></ul><footer>The raw data is in this directory: result.json (described \
        by loadgen schema), produce.hlog and end_to_end.hlog (HdrHistogram logs), lag.csv, and \
        scenario.toml, which repeats the run.</footer>";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_lag_does_not_scale_the_lag_chart() {
        let sample = Sample {
            lag_records: vec![117],
            lag_committed_records: vec![Some(450_000)],
            ..Sample::default()
        };
        let page = of_run(&RunResult { series: vec![sample], ..RunResult::example() });
        let chart = |title: &str| page.split("<svg").find(|svg| svg.contains(title)).unwrap();
        assert!(chart(">Lag in records").contains(">150</text>"));
        assert!(chart(">Committed lag<").contains(">500k</text>"));
        assert!(page.contains("id=\"histogram\""), "experiments link to this anchor");
    }
}
