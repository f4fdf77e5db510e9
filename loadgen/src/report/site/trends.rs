//! Charts a load that was repeated over time, and marks the run at which its latency changed.

use super::folders::Run;
use crate::report::charts::{Chart, Line, lines};
use crate::report::html::Html;
use crate::report::summary;
use crate::statistics::mann_whitney;
use askama::Template;
use serde_json::Value;
use std::collections::BTreeMap;

/// A trend needs this many runs of one load.
const TREND_MIN: usize = 3;
/// A change in latency is reported only with at least this many runs before it and this many after
/// it.
const SIDE_MIN: usize = 4;
const SIGNIFICANT: f64 = 0.01;
/// Options that do not change the load on the cluster.
const NOT_THE_LOAD: [&str; 14] = [
    "bootstrap-server",
    "broker-pid",
    "client-id",
    "command-config",
    "data-dir",
    "junit",
    "keep-topic",
    "metrics-listen",
    "output",
    "quiet",
    "seed",
    "tag",
    "topic",
    // The length of the default warm-up varies between runs of the same command.
    "warmup",
];

/// Draws one chart of the end-to-end p99 by run for each combination of load, broker software and
/// machine. `runs` has the newest run first.
pub(super) fn section(runs: &[Run]) -> Html {
    #[derive(Template)]
    #[template(
        ext = "html",
        source = r#"<h3>{{ load }}</h3><p class="lead">{{ machine }}</p>{{ chart }}"#
    )]
    struct Trend<'t> {
        load: &'t str,
        machine: &'t str,
        chart: Html,
    }
    let mut by_load: BTreeMap<(String, String, String), Vec<f64>> = BTreeMap::new();
    for Run { result, .. } in runs.iter().rev().filter(|run| run.result.is_result()) {
        // A trend spans versions, but not products or cluster sizes.
        let (cluster, machine) = (&result.cluster, &result.environment);
        let setup = format!("{:?} {} {}", cluster.product, cluster.brokers, asked(&result.options));
        let machine = format!("{} x {}", machine.cores, machine.cpu);
        let values = by_load.entry((summary::load_line(result), machine, setup)).or_default();
        values.extend(result.latency.end_to_end.p99_ms);
    }
    let mut out = Html::default();
    for ((load, machine, _), values) in by_load.iter().filter(|(_, all)| all.len() >= TREND_MIN) {
        let mut chart = Chart::new("End-to-end p99 by run", "run, oldest first", "ms");
        let change = change_point(values);
        chart.shaded.extend(change.map(|at| (at as f64 + 0.5, values.len() as f64, "fault")));
        chart.shade_labels.push(("fault", "after a significant change"));
        let points = values.iter().enumerate().map(|(at, ms)| (at as f64 + 1.0, *ms)).collect();
        out += Html::of(Trend {
            load,
            machine,
            chart: lines(&chart, &[Line::new("end-to-end p99", points)]),
        });
    }
    out
}

/// All options that define the load. Runs that differ in any of them share no trend.
fn asked(options: &BTreeMap<String, Value>) -> String {
    let unset = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(values) => values.is_empty(),
        _ => false,
    };
    let reported = options
        .iter()
        .filter(|(name, value)| !NOT_THE_LOAD.contains(&name.as_str()) && !unset(value));
    reported.map(|(name, value)| format!("{name}={value} ")).collect()
}

/// The index at which the values change, if any. It is the split with the lowest p-value in a rank
/// test, with a Bonferroni correction for the number of splits.
fn change_point(values: &[f64]) -> Option<usize> {
    let splits = values.len().checked_sub(2 * SIDE_MIN)? + 1;
    let surest = (SIDE_MIN..SIDE_MIN + splits)
        .map(|at| (mann_whitney(&values[..at], &values[at..]) * splits as f64, at))
        .min_by(|a, b| a.0.total_cmp(&b.0))?;
    (surest.0 < SIGNIFICANT).then_some(surest.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    #[test]
    fn change_point_finds_the_index_of_a_step_and_rarely_reports_noise() {
        let mut random = Random::new(4);
        let mut noisy = |level: f64, count: usize| -> Vec<f64> {
            (0..count).map(|_| level * (0.9 + random.below(200) as f64 / 1000.0)).collect()
        };
        let changed = [noisy(10.0, 9), noisy(14.0, 8)].concat();
        assert_eq!(change_point(&changed), Some(9));
        let claims = (0..100).filter(|_| change_point(&noisy(10.0, 20)).is_some()).count();
        assert!(claims <= 5, "{claims} of 100 changes of nothing");
        assert_eq!(change_point(&[1.0, 9.0, 1.0]), None);
    }

    #[test]
    fn runs_with_different_load_options_do_not_share_a_trend_chart() {
        let requested = |options: &str| asked(&serde_json::from_str(options).unwrap());
        let first = requested(r#"{"acks":"all","seed":1,"tag":[],"verify":false}"#);
        assert_eq!(first, requested(r#"{"acks":"all","output":"b","seed":2,"topic":"t"}"#));
        assert_ne!(first, requested(r#"{"acks":"all","broker-config":["durability=fsync"]}"#));
    }
}
