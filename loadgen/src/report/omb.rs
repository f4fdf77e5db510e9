//! Exports a result in the JSON format of the OpenMessaging Benchmark, so that the benchmark's
//! chart tools can draw loadgen runs.

use crate::verdict::result::{LatencyFound, RunResult, Sample};
use serde_json::{Map, Value, json};

/// Converts a result to the benchmark's fields. Rates are per second and latencies are in
/// milliseconds, except the publish delay, which is in microseconds. loadgen measures publish
/// latency from the scheduled send time, whereas the benchmark measures it from the actual send.
pub(crate) fn of(result: &RunResult) -> Value {
    let series = |of: &dyn Fn(&Sample) -> Option<f64>| -> Vec<Option<f64>> {
        result
            .series
            .iter()
            .filter(|s| s.at_s > 0.0 && s.at_s <= result.measured_s + 1.0)
            .map(of)
            .collect()
    };
    let mut out = Map::new();
    let mut put = |name: &str, value: Value| {
        out.insert(name.to_owned(), value);
    };
    put("workload", json!(super::text::load_line(result)));
    put("driver", json!("weir-loadgen"));
    put("messageSize", json!(result.throughput.record_bytes.round()));
    put("topics", json!(result.option("topics").parse::<u32>().unwrap_or(1)));
    put("partitions", json!(result.option("partitions").parse::<u32>().unwrap_or(1)));
    put("producersPerTopic", json!(result.option("producers").parse::<u32>().unwrap_or(1)));
    put("consumersPerTopic", json!(result.option("consumers").parse::<u32>().unwrap_or(1)));
    put("publishRate", json!(series(&|s| Some(s.acked_per_s))));
    put("consumeRate", json!(series(&|s| Some(s.consumed_per_s))));
    put("publishErrorRate", json!(series(&|s| Some(failed_per_s(&result.series, s)))));
    put("backlog", json!(series(&|s| Some(s.lag_records.iter().sum::<i64>() as f64))));
    put("publishLatency50pct", json!(series(&|s| s.produce_p50_ms)));
    put("publishLatency99pct", json!(series(&|s| s.produce_p99_ms)));
    put("endToEndLatency50pct", json!(series(&|s| s.e2e_p50_ms)));
    put("endToEndLatency99pct", json!(series(&|s| s.e2e_p99_ms)));
    put("endToEndLatencyMax", json!(series(&|s| s.e2e_max_ms)));
    for (name, latency, unit) in [
        ("PublishLatency", &result.latency.produce, 1.0),
        ("PublishDelayLatency", &result.latency.generator_lateness, 1000.0),
        ("EndToEndLatency", &result.latency.end_to_end, 1.0),
    ] {
        for (field, value) in aggregated(latency) {
            put(&format!("aggregated{name}{field}"), json!(value.map(|value| value * unit)));
        }
        let quantiles: Map<String, Value> = latency
            .curve
            .iter()
            .map(|(percentile, ms)| (percentile.to_string(), json!(ms * unit)))
            .collect();
        put(&format!("aggregated{name}Quantiles"), Value::Object(quantiles));
    }
    Value::Object(out)
}

/// The rate of failed records since the previous sample.
fn failed_per_s(series: &[Sample], sample: &Sample) -> f64 {
    let earlier = &series[..series.partition_point(|other| other.at_s < sample.at_s)];
    let (since_s, failed) = earlier.last().map_or((0.0, 0), |last| (last.at_s, last.failed));
    sample.failed.saturating_sub(failed) as f64 / (sample.at_s - since_s)
}

/// The aggregated percentiles. A percentile with fewer than ten records beyond it is null.
fn aggregated(latency: &LatencyFound) -> Vec<(&'static str, Option<f64>)> {
    let [p50, _, p95, p99, p99_9, p99_99] = latency.percentiles();
    vec![
        ("50pct", p50),
        ("95pct", p95),
        ("99pct", p99),
        ("999pct", p99_9),
        ("9999pct", p99_99),
        ("Max", (latency.count > 0).then_some(latency.max_ms)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publish_error_rate_is_per_second() {
        let series = [(1.0, 3), (2.0, 3), (2.5, 13)];
        let series = series.map(|(at_s, failed)| Sample { at_s, failed, ..Sample::default() });
        assert_eq!(series.each_ref().map(|one| failed_per_s(&series, one)), [3.0, 0.0, 20.0]);
    }
}
