//! The verdicts of `search`, `sweep` and `compare`, against the ledgers of their runs.

use super::oracle::{Oracle, quantile};
use super::scenario::{Cluster, Period, Scenario, Stalled};
use super::verdict::Pace;
use super::world::{Ended, server, simulate};
use super::{plain_cluster, with};
use serde_json::Value;

/// A cluster whose consumers can read about 100 records per second.
fn slow_fetches() -> Cluster {
    Cluster { fetch_bandwidth: Some(13_000.0), ..plain_cluster() }
}

/// Checks every run of an experiment. Returns each run's rate, and the pace of its first group.
fn check_runs(ended: &Ended, scenario: &Scenario, clusters: &[Cluster]) -> Vec<(f64, Pace)> {
    let check = |(result, ledger): &(Value, _)| {
        let cluster = (0..clusters.len()).find(|at| result["broker"] == server(*at)).unwrap();
        let scenario = Scenario {
            rate: result["options"]["rate"].as_str().unwrap().parse().unwrap(),
            lag_interval: result["lag"]["interval_s"].as_f64().unwrap(),
            cluster: clusters[cluster].clone(),
            ..scenario.clone()
        };
        let oracle = Oracle::new(&scenario, ledger, result);
        let pace = oracle.group_pace(0);
        oracle.compare().assert_right(&scenario, result);
        (scenario.rate, pace)
    };
    ended.runs.iter().map(check).collect()
}

#[test]
fn search_confirms_no_rate_at_which_consumers_fall_behind() {
    // The warm-up leaves a lag behind that is larger than its growth during the measurement.
    let scenario =
        Scenario { warmup: 3.0, duration: 3.0, lag_interval: 0.15, ..with(slow_fetches()) };
    let command = format!(
        "search --bootstrap-server {} --from 160 --max 160 --confirm 1 --tolerance 100% --assert produce.p90<=1s",
        server(0)
    );
    let ended = simulate(1, &command, &scenario, &[slow_fetches()]);
    assert_eq!(ended.file("search.json")["confirmed_rate"], 80.0);
    let without_rate = |(result, _): &(Value, _)| {
        let mut options = result["options"].clone();
        options["rate"].take();
        (options, result["seed"].clone())
    };
    assert!(ended.runs.iter().all(|run| without_rate(run) == without_rate(&ended.runs[0])));
    let runs = check_runs(&ended, &scenario, &[slow_fetches()]);
    assert_eq!(runs[0], (160.0, Pace::FellBehind));
    assert!(
        runs[1..].iter().all(|(rate, pace)| *rate == 80.0 && *pace != Pace::FellBehind),
        "{runs:?}"
    );
}

#[test]
fn sweep_shows_the_consumed_rate_and_the_runs_whose_consumers_fell_behind() {
    let scenario = with(slow_fetches());
    let command = format!("sweep --bootstrap-server {} --vary rate=50,200", server(0));
    let ended = simulate(1, &command, &scenario, &[slow_fetches()]);
    let points = &ended.file("sweep.json")["points"];
    assert_eq!([&points[0]["verdict"], &points[1]["verdict"]], ["fine", "INVALID RUN"]);
    assert!(points[1]["consumed_per_s"].as_f64().is_some_and(|rate| rate < 120.0), "{points}");
    assert!(ended.text("report.md").contains("(rate=50) kept up"));
    assert_eq!(ended.runs[0].0["seed"], ended.runs[1].0["seed"]);
    check_runs(&ended, &scenario, &[slow_fetches()]);
}

/// Compares two clusters while loadgen loses 100 ms in every second.
fn compare(clusters: &[Cluster; 2]) -> (Ended, Scenario) {
    let pause = Some(Period { from: 0.45, length: 0.1, every: 1.0 });
    let scenario =
        Scenario { rate: 500.0, duration: 2.2, max_in_flight: 100, pause, ..Scenario::plain() };
    let [a, b] = [0, 1].map(server);
    let command =
        format!("compare --rounds 6 --rate 500 '--bootstrap-server={a}' '--bootstrap-server={b}'");
    (simulate(1, &command, &scenario, clusters), scenario)
}

fn verdict_of(ended: &Ended, metric: &str) -> Value {
    let rows = ended.file("compare.json")["compared"].as_array().unwrap().clone();
    rows.into_iter()
        .find(|row| row["metric"] == metric)
        .map_or(Value::Null, |row| row["verdict"].clone())
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn compare_reports_a_tail_regression_that_upper_bounds_prove() {
    let stall = Some((Stalled::All, Period::once(0.7, 0.4)));
    let clusters = [plain_cluster(), Cluster { stall, ..plain_cluster() }];
    let (ended, scenario) = compare(&clusters);
    let p99 = |(result, ledger): &(Value, _)| {
        let all = Oracle::new(&scenario, ledger, result).produce(|_, at| at.is_in((0.0, f64::MAX)));
        quantile(&all, 0.99)
    };
    let (a, b) = ended.runs.split_at(6);
    assert!(
        a.iter().zip(b).all(|(a, b)| p99(b).0 > 2.0 * p99(a).1),
        "the ledgers show a regression"
    );
    assert_eq!((verdict_of(&ended, "produce p99 ms"), ended.exit_code), ("B worse".into(), 6));
    let page = ended.text("report.html");
    let (start, charts) = page.split_once("<svg").unwrap();
    for fact in ["<h1>B is a regression", &server(1), "500 records/s"] {
        assert!(start.contains(fact), "{fact}: {start}");
    }
    assert!(charts.contains("Maximum lag") && charts.contains("\"b-06/report.html#histogram"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn compare_is_inconclusive_if_loadgens_own_delay_can_hide_a_regression() {
    let stall = Some((Stalled::All, Period::once(0.7, 0.06)));
    let (ended, _) = compare(&[plain_cluster(), Cluster { stall, ..plain_cluster() }]);
    assert_eq!((verdict_of(&ended, "produce p99 ms"), ended.exit_code), ("unknown".into(), 7));
    assert!(ended.text("report.md").contains("**The comparison is inconclusive"));
}
