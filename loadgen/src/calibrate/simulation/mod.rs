//! A property test of loadgen's figures and verdicts.
//!
//! loadgen runs unchanged in the simulator, against a stub cluster. The stub's ledger has the time
//! of every step of every record, and the oracle computes from it what loadgen must report.

mod catalog;
mod clean_up;
mod connection_rate;
mod coordinator;
mod experiments;
mod gates;
mod idempotence;
mod lag;
mod ledger;
mod link;
mod log;
mod losses;
mod oracle;
mod peaks;
mod producer_state;
mod scenario;
mod slow_runs;
mod stub;
mod verdict;
mod verification;
mod world;

use crate::calibrate::figures;
use oracle::{Oracle, Report};
use scenario::{BatchFault, Cluster, Period, Scenario, Stalled};
use serde_json::Value;
use world::{server, simulate};

const SEEDS: u64 = 30;

/// Performs one run, and returns its result and its comparison with the ledger.
fn run(seed: u64, scenario: &Scenario) -> (Value, Report) {
    let mut command =
        format!("--bootstrap-server {} {} --assert rate>=0%", server(0), scenario.schedule());
    if scenario.consumers > 0 {
        command += " --assert lag.max<1G --assert lag.time.max<1h";
    }
    let mut ended = simulate(seed, &command, scenario, std::slice::from_ref(&scenario.cluster));
    peaks::assert_agreement(&ended);
    let (result, ledger) = ended.runs.remove(0);
    let report = Oracle::new(scenario, &ledger, &result).compare();
    (result, report)
}

/// Performs one run and requires every figure to be right.
fn check(seed: u64, scenario: &Scenario) -> (Value, Report) {
    let (result, mut report) = run(seed, scenario);
    // A setting of loadgen was the limit only if a higher one raises the rate.
    if ["in_flight_requests", "buffer_memory"].iter().any(|limit| result["own_limit"] == *limit) {
        let rate = |result: &Value| result["throughput"]["acknowledged_per_s"].as_f64().unwrap();
        let with_window = |max_in_flight| {
            rate(&run(seed, &Scenario { max_in_flight, buffer_memory: None, ..scenario.clone() }).0)
        };
        let (narrow, wide) = (rate(&result), with_window(scenario.max_in_flight * 2));
        if wide < narrow * 1.005 {
            let limit = &result["own_limit"];
            report.mismatches.push(format!(
                "own_limit is {limit}, but without it the rate is {wide}, not above {narrow}"
            ));
        }
    }
    report.assert_right(scenario, &result);
    (result, report)
}

impl Report {
    fn assert_right(&self, scenario: &Scenario, result: &Value) {
        let shown: Vec<_> =
            self.mismatches.iter().filter(|one| !one.starts_with("series")).take(30).collect();
        let series: Vec<_> =
            self.mismatches.iter().filter(|one| one.starts_with("series")).take(6).collect();
        assert!(
            self.mismatches.is_empty(),
            "{shown:#?}\n{series:#?}\n{scenario:?}\n{}",
            result["invalid"]
        );
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn figures_and_verdicts_match_the_ledger() {
    let add = |all: &mut Report, one: &Report| all.checked.extend(one.checked.iter().cloned());
    let one = |seed| {
        let scenario = Scenario::with_logs_of_seed(seed);
        let (result, report) = run(seed, &scenario);
        report.assert_right(&scenario, &result);
        check(seed, &Scenario::of_seed(seed)).1
    };
    let (mut all, is_complete) = testkit::seeds::run_seeds("loadgen", SEEDS, one, add);
    if is_complete {
        // Few seeds lose records, and none has enough records for the highest percentiles.
        let lossy = with(Cluster { batch_fault: Some(BatchFault::Lose), ..plain_cluster() });
        add(
            &mut all,
            &check(1, &Scenario { rate: 1250.0, groups: 3, lag_interval: 2.0, ..lossy }).1,
        );
        figures::assert_simulation_checks(&all.checked);
    }
}

fn with(cluster: Cluster) -> Scenario {
    Scenario { cluster, ..Scenario::plain() }
}

fn plain_cluster() -> Cluster {
    Scenario::plain().cluster
}

#[test]
fn an_outage_until_after_the_measurement_is_an_overload() {
    let stall = Some((Stalled::All, Period::once(0.5, 4.5)));
    let (result, _) = check(1, &with(Cluster { stall, ..plain_cluster() }));
    assert_eq!(result["outcome"], "overloaded");
}

#[test]
fn lag_does_not_depend_on_the_number_of_topics() {
    check(1, &Scenario { topics: 40, ..with(Cluster { round_trip: 0.04, ..plain_cluster() }) });
}

#[test]
fn lag_time_is_the_age_of_the_oldest_unprocessed_record() {
    let quiet = Scenario { rate: 40.0, partitions: 100, linger: 0.001, ..Scenario::plain() };
    check(1, &Scenario { groups: 2, late_after: Some(5.0), ..quiet });
}

#[test]
fn lag_of_a_slow_consumer_counts_what_it_has_fetched_but_not_processed() {
    let (result, _) = check(1, &Scenario { processing: 0.0125, ..Scenario::plain() });
    assert_eq!(result["outcome"], "passed", "the run asked for a slow consumer");
}

#[test]
fn a_full_link_is_an_overload_and_a_small_window_is_a_limit_of_loadgen() {
    let cluster = Cluster { round_trip: 0.1, produce_bandwidth: Some(50_000.0), ..plain_cluster() };
    let other_flags = "--batch-size 1700".to_owned();
    let full = Scenario {
        rate: 600.0,
        consumers: 0,
        warmup: 1.0,
        linger: 0.001,
        other_flags,
        ..with(cluster)
    };
    assert_eq!(check(1, &full).0["outcome"], "overloaded");
    assert_eq!(
        check(1, &Scenario { max_in_flight: 1, ..full }).0["own_limit"],
        "in_flight_requests"
    );
}

#[test]
fn unacknowledged_records_that_a_stalled_broker_stores_late_are_not_lost() {
    let stall = Some((Stalled::Produce, Period::once(3.5, 3.0)));
    let (result, _) =
        check(1, &Scenario { acks: "0", ..with(Cluster { stall, ..plain_cluster() }) });
    assert_eq!(result["verification"]["complete"], true);
}

/// The result of a run whose schedule the oracle does not know.
fn result_of(seed: u64, flags: &str, scenario: &Scenario) -> Value {
    let command = format!("--bootstrap-server {} {flags}", server(0));
    simulate(seed, &command, scenario, std::slice::from_ref(&scenario.cluster)).runs.remove(0).0
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn any_schedule_passes_behind_a_long_link_and_fails_behind_a_narrow_one() {
    let long = Cluster { round_trip: 0.3, ..plain_cluster() };
    let narrow = Cluster { produce_bandwidth: Some(1000.0), ..plain_cluster() };
    for (seed, schedule) in (0..).zip([
        "--rate 20 --arrivals poisson",
        "--rate-profile ramp:0..60",
        "--rate-profile burst:5,100,200ms,1s",
        "--rate 30 --num-records 120",
    ]) {
        for (cluster, outcome) in [(&long, "passed"), (&narrow, "overloaded")] {
            let scenario = Scenario { max_in_flight: 100, ..with(cluster.clone()) };
            assert_eq!(result_of(seed, schedule, &scenario)["outcome"], outcome, "{schedule}");
        }
    }
}

#[test]
fn a_run_with_num_records_measures_its_rates_until_the_last_acknowledgement() {
    let result = result_of(
        1,
        "--rate 200 --num-records 610",
        &Scenario { processing: 0.01, ..Scenario::plain() },
    );
    let rates = ["acknowledged_per_s", "consumed_per_s"]
        .map(|name| result["throughput"][name].as_f64().unwrap());
    assert!((198.0..201.0).contains(&rates[0]) && (95.0..101.0).contains(&rates[1]), "{rates:?}");
}

#[test]
fn a_falling_rate_or_a_long_linger_time_leaves_no_queue_from_the_warm_up() {
    let long = Cluster { round_trip: 0.5, ..plain_cluster() };
    let falling = Scenario { warmup: 1.0, max_in_flight: 100, ..with(long) };
    assert_eq!(result_of(1, "--rate-profile ramp:200..20", &falling)["outcome"], "passed");
    let lingering = Scenario { warmup: 1.0, linger: 1.0, duration: 3.5, ..Scenario::plain() };
    assert_eq!(result_of(1, "--rate 100", &lingering)["outcome"], "passed");
}

#[test]
fn emulated_end_to_end_tool_has_one_record_in_flight() {
    let distant = Scenario { linger: 0.0, ..with(Cluster { round_trip: 0.1, ..plain_cluster() }) };
    let result = result_of(1, "--emulation e2e --rate max --num-records 20", &distant);
    let rate = result["throughput"]["acknowledged_per_s"].as_f64().unwrap();
    assert!((9.0..10.1).contains(&rate), "{rate}");
    assert_eq!((&result["batches"]["count"], &result["exit_code"]), (&20.into(), &0.into()));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn duration_starts_when_the_backlog_is_drained_or_has_stopped_shrinking() {
    // The backlog of 120 records takes 6 s to build, and 6 s to drain at 40 records/s.
    for (ratio, consume_rate, agents, expected_s) in
        [(1.0, 40, 2, 13.0), (0.5, 40, 0, 10.0), (1.0, 19, 0, 17.0)]
    {
        let line = format!(
            "--bootstrap-server {} --rate 20 --record-size 100 --backlog 12000 --duration 1s --quiet \
             --warmup 0s --drain-timeout 10s --backlog-drain-ratio {ratio} --consume-rate {consume_rate} \
             --producers 1 --keep-topic",
            server(0)
        );
        let scenario = Scenario { agents, ..Scenario::plain() };
        let (result, _) =
            world::simulate_line(1, &line, &scenario, &[plain_cluster()]).runs.remove(0);
        let measured_s = result["measured_s"].as_f64().unwrap();
        assert!((measured_s - expected_s).abs() < 1.0, "{line}: {measured_s}");
        assert_eq!(result["outcome"], "passed", "{line}: {}", result["invalid"]);
        assert_eq!(result["notes"].to_string().contains("did not shrink"), consume_rate < 20);
    }
}

#[test]
fn a_backlog_that_was_read_does_not_excuse_a_later_stall_of_fetches() {
    let stall = Some((Stalled::Fetch, Period::once(2.5, 4.0)));
    let result =
        result_of(1, "--rate 200 --backlog 10KB", &with(Cluster { stall, ..plain_cluster() }));
    assert_eq!(result["outcome"], "overloaded");
}

#[test]
fn an_end_to_end_objective_does_not_pass_without_the_records_that_were_never_sent() {
    let stall = Some((Stalled::Produce, Period::once(3.0, 5.0)));
    let scenario =
        Scenario { buffer_memory: Some(2000), ..with(Cluster { stall, ..plain_cluster() }) };
    let result = result_of(1, "--rate 200 --assert e2e.p90<=100ms", &scenario);
    assert_eq!(result["objectives"][0]["outcome"], "INCONCLUSIVE");
}
