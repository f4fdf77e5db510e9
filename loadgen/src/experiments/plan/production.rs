//! Reads the workload of a production cluster from Prometheus, as input for a capacity plan.

use super::applicability::StoredFlags;
use super::args::PlanArgs;
use super::conditions::{Conditions, Software};
use super::estimate::{Estimate, TargetRate};
use super::evidence::Evidence;
use super::format::{duration, figure};
use super::measured::{Measured, mean};
use super::peaks::Peaks;
use super::traffic::Load;
use super::usage::Costs;
use super::workload::{Layout, Workload};
use crate::options::given::is_given;
use crate::redaction;
use crate::statistics::quantile;
use http::HttpRequest;
use model::text::redacted;
use serde_json::Value;
use std::time::Duration;

/// The number of points that a query asks for.
const POINTS: f64 = 1000.0;
/// The minimum step of a Prometheus query, in seconds. A rate needs several scrapes, which are
/// often a minute apart.
const STEP_MIN_S: f64 = 300.0;
/// The quantile of the rate that counts as its peak.
const PEAK: f64 = 0.999;
/// The counters of incoming records, incoming bytes and outgoing bytes, and the gauge of the partitions
/// that a broker leads. Kafka's names follow the JMX exporter's example configuration.
const WEIR_METRICS: [&str; 4] = [
    "weir_topic_records_in_total",
    "weir_topic_bytes_in_total",
    "weir_topic_bytes_out_total",
    "weir_partitions_led",
];
const KAFKA_METRICS: [&str; 4] = [
    "kafka_server_brokertopicmetrics_messagesin_total",
    "kafka_server_brokertopicmetrics_bytesin_total",
    "kafka_server_brokertopicmetrics_bytesout_total",
    "kafka_server_replicamanager_leadercount",
];
/// The metrics in the order in which they are tried, each with the matcher that counts a record once.
/// Kafka has a total without a topic beside the series of each topic.
const SOURCES: [(Software, [&str; 4], &str); 3] = [
    (Software::Kafka, KAFKA_METRICS, "topic=\"\","),
    (Software::Weir, WEIR_METRICS, ""),
    (Software::Kafka, KAFKA_METRICS, "topic!=\"\","),
];
/// A window counts as covered if it has this fraction of its points.
const COVERED_MIN: f64 = 0.9;
const CPU: &str = "process_cpu_seconds_total";

/// The workload and CPU usage of a production cluster.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Production {
    pub(super) software: Software,
    records_per_s: f64,
    peaks: Peaks,
    wire_bytes: f64,
    fanout: f64,
    partitions: Option<f64>,
    /// The mean cores in use by all brokers, if Prometheus has that metric.
    cores: Option<f64>,
    warnings: Vec<String>,
}

fn selector(args: &PlanArgs) -> &str {
    let text = args.prometheus_selector.as_deref().unwrap_or_default().trim();
    let inner = text.strip_prefix('{').and_then(|text| text.strip_suffix('}'));
    inner.unwrap_or(text).trim_matches([' ', ','])
}

/// Refuses an invalid URL, and a query that would add up every process that Prometheus scrapes.
pub(super) fn check(args: &PlanArgs) -> Result<(), String> {
    let Some(url) = &args.prometheus else { return Ok(()) };
    HttpRequest::get(url).map_err(|why| format!("--prometheus: {why}"))?;
    if !selector(args).contains(['=', '~']) {
        return Err(
            "--prometheus requires a --prometheus-selector that matches only the brokers, \
                    such as 'job=\"kafka\"'; otherwise the CPU time of every process would count"
                .to_owned(),
        );
    }
    Ok(())
}

/// The range queries of one `--prometheus-window`.
struct Queries<'a> {
    args: &'a PlanArgs,
    url: &'a str,
    end_s: i64,
    step_s: f64,
    warnings: Vec<String>,
}

impl Queries<'_> {
    /// The sum of a gauge, or of a counter's rate, at each step.
    async fn sum(&mut self, name: &str, matcher: &str) -> Result<Vec<f64>, String> {
        let Self { args, url, end_s, step_s, .. } = *self;
        let metric = format!("{name}{{{matcher}{}}}", selector(args));
        let value = if name.ends_with("_total") {
            format!("rate({metric}[{step_s}s])")
        } else {
            metric.clone()
        };
        let request = HttpRequest::get(url)?
            .path("/api/v1/query_range")
            .query("query", &format!("sum({value})"))
            .query("start", &(end_s - args.prometheus_window as i64).to_string())
            .query("end", &end_s.to_string())
            .query("step", &step_s.to_string())
            .timeout(Duration::from_secs_f64(args.prometheus_timeout));
        let response = request.send().await.map_err(String::from);
        let values = response.and_then(|response| parse(&response, &mut self.warnings));
        values.map_err(|why| format!("{metric}: {why}"))
    }

    fn missing(&self, name: &str) -> String {
        format!(
            "found no series {name}{{{}}}; check --prometheus-selector, and that Kafka brokers use the JMX \
             exporter's example configuration",
            selector(self.args)
        )
    }

    async fn production(mut self) -> Result<Production, String> {
        for (software, names, matcher) in SOURCES {
            let records = self.sum(names[0], matcher).await?;
            if !records.is_empty() {
                return self.with_records(software, (names, matcher), &records).await;
            }
        }
        Err(self.missing(KAFKA_METRICS[0]))
    }

    async fn with_records(
        mut self,
        software: Software,
        (names, matcher): ([&str; 4], &str),
        records: &[f64],
    ) -> Result<Production, String> {
        let mut series = Vec::new();
        for (name, matcher) in [(names[1], matcher), (names[2], matcher), (CPU, "")] {
            let values = self.sum(name, matcher).await?;
            if values.is_empty() && (name != CPU || self.args.calibrate) {
                return Err(self.missing(name));
            }
            series.push(values);
        }
        let (rate, [bytes_in, bytes_out, cores]) =
            (mean(records, |value| *value), [0, 1, 2].map(|at| mean(&series[at], |value| *value)));
        if rate <= 0.0 || bytes_in <= 0.0 || (self.args.calibrate && cores <= 0.0) {
            return Err("the cluster was idle during --prometheus-window".to_owned());
        }
        // While a broker is away, its leaders are missing from a few steps.
        let leaders = self.sum(names[3], "").await?;
        let partitions =
            leaders.iter().rev().take(3).copied().reduce(f64::max).filter(|count| *count >= 1.0);
        if partitions.is_none() {
            self.warnings.push(format!(
                "it has no series {}, so the partitions are unknown. Set --target-partitions.",
                names[3]
            ));
        }
        let covered_s = records.len() as f64 * self.step_s;
        if covered_s < COVERED_MIN * self.args.prometheus_window {
            let [covered, window] = [covered_s, self.args.prometheus_window].map(duration);
            self.warnings
                .push(format!("its rates cover {covered} of the {window} of --prometheus-window."));
        }
        Ok(Production {
            software,
            records_per_s: rate,
            peaks: Peaks::of_totals(
                quantile(records, PEAK) / rate,
                quantile(&series[0], PEAK) / bytes_in,
            )
            .at_least(1.0),
            wire_bytes: bytes_in / rate,
            fanout: bytes_out / bytes_in,
            partitions,
            cores: (cores > 0.0).then_some(cores),
            warnings: self.warnings,
        })
    }
}

/// Queries the `--prometheus-window` that ends at `end_s`.
pub(super) async fn query(args: &PlanArgs, end_s: i64) -> Result<Option<Production>, String> {
    let Some(url) = &args.prometheus else { return Ok(None) };
    let step_s = (args.prometheus_window / POINTS).max(STEP_MIN_S).round();
    let found = Queries { args, url, end_s, step_s, warnings: Vec::new() }.production().await;
    found.map(Some).map_err(|why| format!("--prometheus {}: {why}", redacted(url)))
}

/// Returns the values of the only series in a range query's response, and collects its warnings.
fn parse(response: &str, warnings: &mut Vec<String>) -> Result<Vec<f64>, String> {
    let response: Value =
        serde_json::from_str(response).map_err(|error| format!("invalid JSON: {error}"))?;
    if response["status"] != "success" {
        return Err(response["error"].as_str().unwrap_or("the query failed").to_owned());
    }
    for warning in response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let warning = redaction::message(warning);
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    let points = response["data"]["result"][0]["values"].as_array().into_iter().flatten();
    let value = |point: &Value| point[1].as_str()?.parse::<f64>().ok();
    Ok(points.filter_map(value).filter(|value| value.is_finite() && *value >= 0.0).collect())
}

impl Production {
    /// Uses the production workload for each input that the user did not set for this plan.
    pub(super) fn apply(&self, args: &mut PlanArgs, evidence: &mut Evidence, stored: &StoredFlags) {
        let has_what_if = |name| !args.measure && is_given(name);
        let keeps_rate = stored.is_set_now("target-rate") || has_what_if("rate");
        let keeps_size = stored.is_set_now("target-record-size")
            || has_what_if("record-size")
            || has_what_if("payload-file");
        let keeps_fanout = stored.is_set_now("read-fanout") || has_what_if("groups");
        if !keeps_rate {
            args.target_rate = TargetRate::Records(Estimate::exact(self.records_per_s));
        }
        if !stored.is_set_now("peak-factor") {
            args.peak_factor = Estimate::exact(self.peaks.records.min(self.peaks.bytes));
            args.peaks = self.peaks;
        }
        if !keeps_size {
            let Workload { mean, payload_bytes, .. } =
                Workload::of(args, evidence.compressed(args));
            let overhead = mean.record_bytes - payload_bytes;
            args.target_record_size = Some((self.wire_bytes / mean.compressed - overhead).max(1.0));
        }
        if !keeps_fanout {
            args.read_fanout = Some(self.fanout);
        }
        if !stored.is_set_now("target-partitions")
            && !has_what_if("partitions")
            && let Some(count) = self.partitions
        {
            // A load that needs more partitions than it has gets them.
            let needed = Workload::of(args, evidence.compressed(args))
                .partitions_min(Costs::shipped(self.software).partition_bytes_per_s);
            args.target_partitions = (count >= needed).then_some(count as u32);
        }
        let mut about = format!(
            "{} records/s of {} B on the wire, peak {} times the mean, read fan-out {}",
            figure(self.records_per_s),
            figure(self.wire_bytes),
            figure(self.peaks.bytes),
            figure(self.fanout)
        );
        if let Some(cores) = self.cores {
            about += &self.compare_cpu(cores, args, evidence);
        }
        let measured = &mut evidence.measured;
        measured.about.retain(|(name, _)| name != "production");
        measured.about.push(("production".to_owned(), about));
        measured.production_warnings.clone_from(&self.warnings);
    }

    /// The workload and the CPU usage in the description that `apply` has stored with a plan.
    pub(super) fn of_stored(measured: &Measured) -> Option<Self> {
        let (_, text) = measured.about.iter().find(|(name, _)| name == "production")?;
        let mut numbers =
            text.split(' ').filter_map(|word| word.replace([',', ';'], "").parse().ok());
        let mut next = || numbers.next();
        let [records_per_s, wire_bytes, peak_factor, fanout] = [next()?, next()?, next()?, next()?];
        Some(Self {
            software: Software::Kafka,
            partitions: None,
            records_per_s,
            peaks: Peaks::default().at_least(peak_factor),
            wire_bytes,
            fanout,
            cores: next(),
            warnings: Vec::new(),
        })
    }

    /// The cores of all production brokers according to the shipped costs.
    fn predicted_cores(&self, args: &PlanArgs, software: Software) -> f64 {
        let Self { records_per_s, wire_bytes: record_bytes, fanout, .. } = *self;
        let mut workload = Workload::of(args, None);
        workload.mean =
            Load { records_per_s, record_bytes, compressed: 1.0, fanout, ..workload.mean };
        let (replicas, costs) = (workload.mean.replicas, Costs::shipped(software));
        let layout = Layout { brokers: replicas, replicas, ..Layout::default() };
        let load = workload.load(layout, costs.partition_bytes_per_s);
        load.even_usage(&costs, &Conditions::in_zones(software, workload.zones)).cores
            * load.brokers
    }

    /// The factor with which the shipped costs predict the CPU usage in production.
    pub(super) fn cpu_factor(&self, args: &PlanArgs, software: Software) -> Option<f64> {
        Some(self.cores? / self.predicted_cores(args, software))
    }

    /// Returns a text that compares the `cores` that the production brokers use with the CPU
    /// model's prediction. With `--calibrate`, it also scales the model to match them.
    fn compare_cpu(&self, cores: f64, args: &PlanArgs, evidence: &mut Evidence) -> String {
        let software = args.software.filter(|_| args.calibrate).unwrap_or(self.software);
        let (predicted, replicas) =
            (self.predicted_cores(args, software), args.replication_factor());
        let text = format!(
            "; its brokers use {} cores, where the shipped costs predict {}",
            figure(cores),
            figure(predicted)
        );
        if !args.calibrate {
            return text + " (use --calibrate to apply this)";
        }
        evidence.measured.calibration = Some(cores / predicted);
        evidence.production_cpu.insert(software, cores / predicted);
        text + &format!("; the costs are scaled to this at replication factor {replicas}")
    }
}

#[test]
fn prometheus_response_parses_into_finite_values_and_unique_warnings_or_its_error() {
    let mut warnings = Vec::new();
    let response = r#"{"status":"success","warnings":["a","a"],
        "data":{"result":[{"values":[[1,"100"],[2,"300"],[3,"NaN"]]}]}}"#;
    assert_eq!(parse(response, &mut warnings), Ok(vec![100.0, 300.0]));
    assert_eq!(warnings, ["a"]);
    let failed = r#"{"status":"error","errorType":"bad_data","error":"parse error"}"#;
    assert_eq!(parse(failed, &mut warnings), Err("parse error".to_owned()));
}
