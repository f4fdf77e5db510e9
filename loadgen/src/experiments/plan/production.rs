//! Reads the workload of a production cluster from Prometheus, as input for a capacity plan.

use super::model::{Estimate, Measured, PlanArgs, Shape, predict};
use crate::statistics::quantile;
use client::http_get;

/// Points of the time that is looked at.
const POINTS: f64 = 1000.0;
/// Rates are taken over so long at least, for brokers are asked every minute or so.
const STEP_MIN_S: f64 = 300.0;
/// The peak is what is exceeded in one of a thousand points.
const PEAK: f64 = 0.999;
/// As the JMX exporter's example for Kafka names them; those of all topics together have no topic.
const RECORDS_IN: &str = "kafka_server_brokertopicmetrics_messagesin_total";
const BYTES_IN: &str = "kafka_server_brokertopicmetrics_bytesin_total";
const BYTES_OUT: &str = "kafka_server_brokertopicmetrics_bytesout_total";
const CPU: &str = "process_cpu_seconds_total";

/// The workload and CPU usage of a production cluster.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Production {
    pub(super) records_per_s: f64,
    pub(super) peak_factor: f64,
    pub(super) record_bytes: f64,
    pub(super) groups: f64,
    /// Cores in use by all brokers, if that is told.
    pub(super) cores: Option<f64>,
}

/// Asks for the rates of the last so many seconds.
pub(super) async fn ask(args: &PlanArgs, now_s: i64) -> Result<Option<Production>, String> {
    let Some(address) = &args.prometheus else { return Ok(None) };
    let span_s = args.prometheus_window;
    let step_s = (span_s / POINTS).max(STEP_MIN_S).round();
    let series = async |name: &str, more: &str| {
        let labels = [more, &args.prometheus_selector].map(str::to_owned);
        let labels = labels.into_iter().filter(|l| !l.is_empty()).collect::<Vec<_>>().join(",");
        let query = format!("sum(rate({name}{{{labels}}}[{step_s:.0}s]))");
        let path = format!(
            "/api/v1/query_range?query={}&start={}&end={now_s}&step={step_s:.0}",
            encoded(&query),
            now_s - span_s as i64
        );
        let named = |why: String| format!("--prometheus {address}: {query}: {why}");
        let answer = http_get(address, &path).await.map_err(named)?;
        values(&answer).map_err(named)
    };
    let records = series(RECORDS_IN, "topic=\"\"").await?;
    if records.is_empty() {
        return Err(format!(
            "--prometheus {address}: found no series {RECORDS_IN}{{topic=\"\"}}; check \
             --prometheus-selector, and that the brokers use the JMX exporter's example \
             configuration for Kafka"
        ));
    }
    let bytes_in = series(BYTES_IN, "topic=\"\"").await?;
    let bytes_out = series(BYTES_OUT, "topic=\"\"").await?;
    let cpu = series(CPU, "").await?;
    Ok(found(&records, &bytes_in, &bytes_out, &cpu))
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len().max(1) as f64
}

fn found(records: &[f64], bytes_in: &[f64], bytes_out: &[f64], cpu: &[f64]) -> Option<Production> {
    let (per_s, bytes) = (mean(records), mean(bytes_in));
    (per_s > 0.0 && bytes > 0.0).then(|| Production {
        records_per_s: per_s,
        peak_factor: (quantile(records, PEAK) / per_s).max(1.0),
        record_bytes: bytes / per_s,
        groups: mean(bytes_out) / bytes,
        cores: (!cpu.is_empty()).then(|| mean(cpu)),
    })
}

/// The values of the one series of a range query's answer; none if there is none.
fn values(answer: &str) -> Result<Vec<f64>, String> {
    let answer: serde_json::Value =
        serde_json::from_str(answer).map_err(|error| format!("invalid JSON: {error}"))?;
    if answer["status"] != "success" {
        return Err(answer["error"].as_str().unwrap_or("the query failed").to_owned());
    }
    let points = answer["data"]["result"][0]["values"].as_array().cloned().unwrap_or_default();
    let value = |point: &serde_json::Value| point[1].as_str()?.parse::<f64>().ok();
    Ok(points.iter().filter_map(value).filter(|value| value.is_finite()).collect())
}

fn encoded(text: &str) -> String {
    let keeps = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes()
        .map(|byte| if keeps(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

impl Production {
    /// Plans for this load instead of the one that was guessed, and says so.
    pub(super) fn apply(&self, args: &mut PlanArgs, measured: &mut Measured) {
        let known = |value: f64| Estimate { low: value, mid: value, high: value };
        args.target_rate = known(self.records_per_s);
        args.peak_factor = known(self.peak_factor);
        let shape = measured.shape;
        measured.shape = Shape { wire_bytes: self.record_bytes, groups: self.groups, ..shape };
        let mut about = format!(
            "{:.0} records/s of {:.0} B, peak {:.2} times the mean, fan-out {:.2}; the inputs above \
             use these values",
            self.records_per_s, self.record_bytes, self.peak_factor, self.groups
        );
        if let Some(cores) = self.cores {
            let load = [
                self.records_per_s,
                self.records_per_s * self.record_bytes / 1e6,
                self.records_per_s / shape.records_per_request,
                self.records_per_s * shape.fetches_per_record,
                self.records_per_s * self.record_bytes * self.groups / 1e6,
                1.0,
            ];
            let predicted = predict(&measured.model().demands, &load);
            if args.calibrate && predicted > 0.0 {
                measured.anchor *= cores / predicted;
                // It is Weir's, and what production uses has its copies in it.
                measured.shape.further_copy = Some(0.0);
            }
            let used = if args.calibrate {
                "the model is calibrated to this usage"
            } else {
                "for comparison only; use --calibrate to apply it"
            };
            about += &format!(
                "; its brokers use {cores:.2} cores, and the model predicts {predicted:.2} for \
                 replication factor 1 ({used})"
            );
        }
        measured.about.push(("production".to_owned(), about));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prometheus_answer_is_read_and_its_errors_are_told() {
        let answer = r#"{"status":"success","data":{"resultType":"matrix","result":[{"metric":{},"values":[[1,"100"],[2,"300"],[3,"NaN"]]}]}}"#;
        assert_eq!(values(answer), Ok(vec![100.0, 300.0]));
        assert_eq!(values(r#"{"status":"success","data":{"result":[]}}"#), Ok(Vec::new()));
        let bad = r#"{"status":"error","errorType":"bad_data","error":"parse error"}"#;
        assert_eq!(values(bad), Err("parse error".to_owned()));
        let found = found(&[100.0, 300.0], &[2e5, 2e5], &[4e5, 4e5], &[]).unwrap();
        assert_eq!((found.records_per_s, found.record_bytes, found.groups), (200.0, 1000.0, 2.0));
        assert!((found.peak_factor - 1.5).abs() < 0.01 && found.cores.is_none());
        assert_eq!(encoded("sum(a{b=\"\"})"), "sum%28a%7Bb%3D%22%22%7D%29");
    }
}
