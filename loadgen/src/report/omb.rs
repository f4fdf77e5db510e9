//! Exports a result in the JSON format of the OpenMessaging Benchmark, so that the benchmark's
//! chart tools can draw loadgen runs.

use super::summary;
use crate::verdict::periods::{PERCENTILES, PERIOD_S};
use crate::verdict::result::{LatencyFound, RunResult, Sample};
use serde_json::{Map, Value, json};

/// The chart script puts the workload's name into file names, which have at most 255 bytes.
const NAME_BYTES_MAX: usize = 200;

/// Converts a result to the benchmark's fields. Rates are per second and latencies are in
/// milliseconds, except the publish delay, which is in microseconds. loadgen measures publish
/// latency from the scheduled send time, whereas the benchmark measures it from the actual send.
pub(crate) fn of(result: &RunResult) -> Value {
    let load = summary::load_line(result);
    let load = &load[..load.floor_char_boundary(NAME_BYTES_MAX)];
    let topics = result.option("topics").parse().unwrap_or(1);
    // With fewer clients than topics, every client counts for every topic.
    let per_topic = |all: usize| if all < topics { all } else { all.div_ceil(topics) };
    let [producers, consumers] = summary::client_counts(result).map(per_topic);
    let is_generated =
        ["replay", "payload-file"].iter().all(|name| result.option(name) == "default");
    let size = result.option("record-size").parse().ok().filter(|_| is_generated);
    let head = json!({
        "workload": tag(result, "workload").unwrap_or(load),
        "driver": tag(result, "driver").unwrap_or("weir-loadgen"),
        "messageSize": size.unwrap_or(result.throughput.record_bytes.round() as u64),
        "topics": topics,
        "partitions": result.option("partitions").parse::<u32>().unwrap_or(1),
        "producersPerTopic": producers,
        "consumersPerTopic": consumers,
    });
    let periods = (result.measured_s as u64).div_ceil(PERIOD_S).max(1) as usize;
    let mut out = head.as_object().cloned().unwrap_or_default();
    add_rates(result, periods, &mut out);
    add_latencies(result, periods, &mut out);
    Value::Object(out)
}

/// The value of the last `--tag` with this key.
fn tag<'r>(result: &'r RunResult, key: &str) -> Option<&'r str> {
    let tags = result.options.get("tag")?.as_array()?;
    tags.iter().rev().find_map(|tag| tag.as_str()?.strip_prefix(key)?.strip_prefix('='))
}

/// Adds the rates and the backlog of each period.
fn add_rates(result: &RunResult, periods: usize, out: &mut Map<String, Value>) {
    let (series, throughput) = (&result.series, &result.throughput);
    let mut samples = vec![Vec::new(); periods];
    for sample in series {
        // A sample is taken just after the second that it covers.
        let second = sample.at_s.round() as u64;
        if (1..=result.measured_s as u64).contains(&second) {
            samples[((second - 1) / PERIOD_S) as usize].push(sample);
        }
    }
    // A period without a sample, as in a run of less than a second, gets the whole run's rate.
    let rates = |of: &dyn Fn(&Sample) -> f64, overall: f64| -> Value {
        let mean = |period: &Vec<&Sample>| {
            let seconds = |sample: &&Sample| sample.at_s - previous(series, sample).0;
            let records: f64 = period.iter().map(|sample| of(sample) * seconds(sample)).sum();
            if period.is_empty() {
                overall
            } else {
                records / period.iter().map(seconds).sum::<f64>()
            }
        };
        samples.iter().map(mean).collect()
    };
    let failed = result.failed_records as f64 / result.measured_s;
    let backlog =
        |period: &Vec<&Sample>| period.last()?.lag_records.iter().copied().reduce(|a, b| a + b);
    out.insert("publishRate".into(), rates(&|s| s.acked_per_s, throughput.acknowledged_per_s));
    out.insert("consumeRate".into(), rates(&|s| s.consumed_per_s, throughput.consumed_per_s));
    out.insert("publishErrorRate".into(), rates(&|s| failed_per_s(series, s), failed));
    out.insert("backlog".into(), samples.iter().map(backlog).collect());
}

/// The time and the failed records of the sample before this one.
fn previous(series: &[Sample], sample: &Sample) -> (f64, u64) {
    let earlier = &series[..series.partition_point(|other| other.at_s < sample.at_s)];
    earlier.last().map_or((0.0, 0), |last| (last.at_s, last.failed))
}

/// The rate of failed records since the previous sample.
fn failed_per_s(series: &[Sample], sample: &Sample) -> f64 {
    let (since_s, failed) = previous(series, sample);
    sample.failed.saturating_sub(failed) as f64 / (sample.at_s - since_s)
}

/// Adds the latencies of each period and of the whole measurement.
fn add_latencies(result: &RunResult, periods: usize, out: &mut Map<String, Value>) {
    let statistics = result.heat.periods.first(periods);
    let delay = LatencyFound::of(&result.heat.periods.delay);
    let kinds = [
        ("publishLatency", "aggregatedPublishLatency", &result.latency.produce, 1.0),
        ("publishDelayLatency", "aggregatedPublishDelayLatency", &delay, 1000.0),
        ("endToEndLatency", "aggregatedEndToEndLatency", &result.latency.end_to_end, 1.0),
    ];
    for (kind, (series, whole, latency, unit)) in kinds.into_iter().enumerate() {
        let fields = ["Avg"].into_iter().chain(PERCENTILES.map(|(name, _)| name)).chain(["Max"]);
        for (at, (field, overall)) in fields.zip(aggregated(latency)).enumerate() {
            // The benchmark writes 0 for a period without records, and its script fails on null.
            let values =
                statistics.iter().map(|period| period[kind].map_or(0.0, |ms| ms[at] * unit));
            out.insert(format!("{series}{field}"), values.collect());
            out.insert(format!("{whole}{field}"), json!(overall.map(|ms| ms * unit)));
        }
        let quantiles = latency.curve.iter().map(|(at, ms)| (at.to_string(), json!(ms * unit)));
        out.insert(format!("{whole}Quantiles"), Value::Object(quantiles.collect()));
    }
}

/// The mean, the percentiles and the maximum. A percentile with fewer than ten records beyond it is
/// null.
fn aggregated(latency: &LatencyFound) -> [Option<f64>; 8] {
    let [p50, _, p95, p99, p99_9, p99_99] = latency.percentiles();
    let p75 = latency.curve.iter().find(|(at, _)| (at - 75.0).abs() < 1e-9).map(|(_, ms)| *ms);
    let max = (latency.count > 0).then_some(latency.max_ms);
    [latency.mean_ms, p50, p75, p95, p99, p99_9, p99_99, max]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::histogram::Latency;

    #[test]
    fn publish_error_rate_is_per_second() {
        let series = [(1.0, 3), (2.0, 3), (2.5, 13)];
        let series = series.map(|(at_s, failed)| Sample { at_s, failed, ..Sample::default() });
        assert_eq!(series.each_ref().map(|one| failed_per_s(&series, one)), [3.0, 0.0, 20.0]);
    }

    #[test]
    fn series_have_a_number_for_every_ten_seconds_and_clients_count_per_topic() {
        let mut result = RunResult { measured_s: 25.0, ..RunResult::example() };
        let options =
            json!({"topics": 3, "producers": 3, "consumers": 6, "tag": ["workload=orders"]});
        result.options.extend(options.as_object().unwrap().clone());
        for second in 0..=26 {
            // The second period is an outage, and the latencies are 1 ms before it and 2 ms after.
            let (ms, records) = [(1, 100), (0, 0), (2, 100)][(second.max(1) as usize - 1) / 10];
            let (mut latency, acked_per_s) = (Latency::default(), records as f64);
            (0..records).for_each(|_| latency.record(ms * 1_000_000, 1));
            result.heat.periods.add(second, [&latency; 3]);
            result.series.push(Sample { at_s: second as f64, acked_per_s, ..Sample::default() });
        }
        let written = of(&result);
        assert_eq!(written["workload"], "orders");
        assert_eq!([&written["producersPerTopic"], &written["consumersPerTopic"]], [1, 2]);
        for (field, expected) in [
            ("publishRate", [100.0, 0.0, 100.0]),
            ("publishLatency99pct", [1.0, 0.0, 2.0]),
            ("publishDelayLatency99pct", [1000.0, 0.0, 2000.0]),
            ("endToEndLatency95pct", [1.0, 0.0, 2.0]),
            ("endToEndLatencyAvg", [1.0, 0.0, 2.0]),
        ] {
            let found: [f64; 3] = serde_json::from_value(written[field].clone()).unwrap();
            assert!(
                found.iter().zip(expected).all(|(a, b)| (a - b).abs() <= b * 0.002),
                "{field}: {found:?}"
            );
        }
    }
}
