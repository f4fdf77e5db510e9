//! Requires that the timeline and `lag.csv` reach the maxima of a run's summary.

use super::scenario::{Cluster, Period, Scenario, Stalled};
use super::world::{Ended, server, simulate_line};
use crate::verdict::result::{LagPeak, RunResult, Sample};
use std::slice::from_ref;

fn highest(values: impl Iterator<Item = f64>) -> Option<f64> {
    values.reduce(f64::max)
}

/// The samples whose intervals overlap the measurement.
fn measured(result: &RunResult) -> impl Iterator<Item = &Sample> {
    let starts = [f64::MIN].into_iter().chain(result.series.iter().map(|sample| sample.at_s));
    let overlaps =
        |(sample, start): &(&Sample, f64)| sample.at_s > 0.0 && *start < result.measured_s;
    result.series.iter().zip(starts).filter(overlaps).map(|(sample, _)| sample)
}

/// The highest value of a column of `lag.csv` for one group during the measurement.
fn highest_in_csv(csv: &str, column: &str, group: usize, measured_s: f64) -> Option<f64> {
    let mut rows = csv.lines().map(|line| line.split(',').collect::<Vec<_>>());
    let column = rows.next()?.iter().position(|name| *name == column)?;
    let number = |cell: &str| cell.parse::<f64>().unwrap();
    // The file rounds its times to milliseconds.
    let is_measured = |at_s: f64| at_s > 0.0 && at_s <= measured_s + 5e-4;
    let own = rows.filter(|row| is_measured(number(row[0])) && number(row[1]) == group as f64);
    highest(own.map(|row| number(row[column])))
}

pub(super) fn assert_agreement(ended: &Ended) {
    let result: RunResult = serde_json::from_value(ended.runs[0].0.clone()).unwrap();
    let lines = ended.text("series.jsonl");
    let series: Vec<Sample> = lines.lines().map(|one| serde_json::from_str(one).unwrap()).collect();
    assert_eq!(series.len(), result.series.len());
    let csv = ended.text("lag.csv");
    for lag in result.lag.groups.iter().filter(|lag| lag.max_records.is_some()) {
        let [records, committed, partition] =
            [lag.max_records, lag.max_committed_records, lag.max_partition_records]
                .map(|max| max.map(|max| max as f64));
        let in_series = |of: fn(LagPeak) -> f64| {
            highest(measured(&result).map(|sample| of(sample.lag_peaks[lag.group])))
        };
        assert_eq!(in_series(|peak| peak.records as f64), records, "{lag:?}");
        assert_eq!(in_series(|peak| peak.committed_records as f64), committed, "{lag:?}");
        assert_eq!(in_series(|peak| peak.time_ms), lag.max_time_ms, "{lag:?}");
        let in_csv = |column| highest_in_csv(&csv, column, lag.group, result.measured_s);
        assert_eq!([in_csv("group_peak_lag"), in_csv("peak_lag")], [records, partition], "{lag:?}");
        let excess_ms = in_csv("group_peak_lag_ms").unwrap() - lag.max_time_ms.unwrap();
        assert!(excess_ms.abs() < 1e-3, "{lag:?}: {excess_ms}");
    }
    let partitions = result.lag.groups.iter().filter_map(|lag| lag.max_partition_records);
    if let Some(max @ 1..) = partitions.max() {
        let peaks = result.lag.worst[0].peaks.iter();
        let peaks = peaks.filter(|(at_s, _)| *at_s > 0.0 && *at_s <= result.measured_s + 1e-9);
        assert_eq!(highest(peaks.map(|(_, lag)| *lag)), Some(max as f64));
    }
    let charted_ms = highest(result.series.iter().filter_map(|sample| sample.e2e_max_ms));
    assert!(charted_ms.unwrap_or(0.0) >= result.latency.end_to_end.max_ms, "{charted_ms:?}");
}

#[test]
fn lag_peaks_agree_with_the_summary_wherever_the_measurement_ends() {
    // The lag grows from the stall until after the measurement, or returns to 0 between two samples.
    let (late, brief) = (Period::once(2.2, 0.7), Period::once(1.2, 0.4));
    for (flags, stall, agents) in [
        ("--duration 2500ms", late, 0),
        ("--duration 2500ms --groups 2 --lag-interval 2s", late, 2),
        ("--duration 2500ms --lag-interval 300ms", brief, 0),
        ("--num-records 125 --groups 3", late, 0),
        ("--num-records 125", late, 2),
    ] {
        let stall = Some((Stalled::Fetch, stall));
        let cluster = Cluster { stall, ..Scenario::plain().cluster };
        let line = format!(
            "--bootstrap-server {} --rate 50 --record-size 100 --warmup 0s --producers 2 \
             --keep-topic --quiet {flags}",
            server(0)
        );
        let scenario = Scenario { agents, ..Scenario::plain() };
        let ended = simulate_line(1, &line, &scenario, from_ref(&cluster));
        let max = ended.runs[0].0["lag"]["groups"][0]["max_records"].as_i64();
        assert!(max > Some(10), "{flags}: {max:?}");
        assert_agreement(&ended);
    }
}
