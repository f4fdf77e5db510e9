//! Generated runs that check the length of the default warm-up and the diagnosis of a slow run.

use super::oracle::Oracle;
use super::peaks;
use super::scenario::{Metrics, Period, Scenario, Stalled, pick};
use super::world::{server, simulate, simulate_line};
use runtime::random::Random;
use serde_json::Value;
use std::slice::from_ref;

fn without_warmup() -> Scenario {
    Scenario { rate: 50.0, duration: 3.0, has_default_warmup: true, ..Scenario::plain() }
}

fn command(flags: &str) -> String {
    format!("--bootstrap-server {} {flags}", server(0))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn default_warmup_lasts_until_the_backlog_is_gone_and_at_most_30_s() {
    for seed in 0..8 {
        let (random, mut scenario) = (&mut Random::new(seed), without_warmup());
        scenario.agents = pick(random, &[0, 0, 2]);
        scenario.producers = pick(random, &[2, 3]);
        scenario.linger = pick(random, &[0.001, 0.08]);
        let (cluster, stall_s) = (&mut scenario.cluster, pick(random, &[4.0, 7.0]));
        let (lengths, outcome) = match seed {
            0 => {
                cluster.produce_bandwidth = Some(4000.0);
                (30.0..=30.0, "overloaded")
            }
            1 | 2 => {
                scenario.lag_interval = pick(random, &[0.7, 10.0]);
                (5.0..=5.0, "passed")
            }
            3 => {
                (cluster.round_trip, scenario.max_in_flight, scenario.consumers) = (0.3, 100, 0);
                (5.0..=8.0, "passed")
            }
            _ => {
                let stalled = [Stalled::All, Stalled::Produce, Stalled::Fetch][seed as usize % 3];
                cluster.stall = Some((stalled, Period::once(1.5, stall_s)));
                (stall_s + 2.0..=stall_s + 5.0, "passed")
            }
        };
        let ended = simulate(seed, &command("--rate 50"), &scenario, from_ref(&scenario.cluster));
        let (result, ledger) = &ended.runs[0];
        scenario.warmup = result["warmup_s"].as_f64().unwrap();
        assert!(lengths.contains(&scenario.warmup) && result["outcome"] == outcome, "{scenario:?}");
        Oracle::new(&scenario, ledger, result).compare().assert_right(&scenario, result);
        // The files also have the warm-up, with times that count from its actual end.
        let (series, lag) = (ended.text("series.jsonl"), ended.text("lag.csv"));
        let series = series.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        assert_eq!(series.collect::<Value>(), result["series"]);
        let times = lag.lines().filter_map(|line| line.split(',').next()?.parse::<f64>().ok());
        // The end of the measurement has a row even if it has no sample.
        let end_rows = usize::from(scenario.duration % scenario.lag_interval > 0.0);
        let rows = times.filter(|at| *at > -scenario.warmup).count();
        assert_eq!(result["lag"]["samples"], rows - end_rows);
        peaks::assert_agreement(&ended);
    }
}

#[test]
fn default_warmup_is_not_extended_by_a_sparse_load_or_where_its_length_matters() {
    for (verb, flags, is_stalled, warmup_s) in [
        ("", "--rate 3 --arrivals poisson", false, 5.0),
        ("", "--rate 20 --warmup 5s", true, 5.0),
        ("", "--rate 20 --num-records 50", true, 0.0),
        ("", "--rate-profile ramp:10..20", true, 5.0),
        ("", "--rate max --buffer-memory 500", true, 5.0),
        ("sweep", "--vary rate=20", true, 5.0),
    ] {
        let mut scenario = without_warmup();
        scenario.cluster.stall = is_stalled.then_some((Stalled::Produce, Period::once(1.0, 5.0)));
        let command = format!("{verb} {}", command(flags));
        let ended = simulate(1, &command, &scenario, from_ref(&scenario.cluster));
        assert_eq!(ended.runs[0].0["warmup_s"], warmup_s, "{flags}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn slow_run_names_the_limit_that_the_evidence_shows_and_its_next_command_passes() {
    for seed in 0..8 {
        let random = &mut Random::new(seed);
        let mut scenario = Scenario { consumers: 0, duration: 3.0, ..Scenario::plain() };
        let metrics = Metrics { write_limit: Some(""), shard_utilization: 0.3, sync_s: 0.001 };
        let resource = pick(random, &["bandwidth", "iops", "flushes"]);
        if seed < 3 {
            (scenario.max_in_flight, scenario.cluster.round_trip) = (1, 0.1);
            scenario.acks = pick(random, &["1", "all"]);
            scenario.other_flags = "--batch-size 800".to_owned();
        } else if seed < 7 {
            scenario.cluster.produce_bandwidth = Some(pick(random, &[7000.0, 8000.0]));
            scenario.linger = 0.08;
        } else {
            scenario.warmup = 2.0;
            scenario.cluster.stall = Some((Stalled::Produce, Period::once(0.5, 2.0)));
        }
        let (limit, metrics) = match seed {
            0 => ("in_flight_requests", metrics),
            1 | 3 => ("disk", Metrics { write_limit: Some(resource), ..metrics }),
            2 => ("disk", Metrics { write_limit: None, sync_s: 0.09, ..metrics }),
            4 => ("broker_cpu", Metrics { shard_utilization: 0.97, ..metrics }),
            5 => ("unknown", Metrics { write_limit: None, ..metrics }),
            _ => ("unknown", metrics),
        };
        scenario.cluster.metrics = Some(metrics);
        let flags = format!("--rate 100 --broker-metrics {}", server(0).replace("9092", "9100"));
        let ended = simulate(seed, &command(&flags), &scenario, from_ref(&scenario.cluster));
        let diagnosis = &ended.runs[0].0["diagnosis"];
        assert_eq!(diagnosis["limit"], limit, "{diagnosis} {scenario:?}");
        let explanation = diagnosis["explanation"].to_string().to_lowercase();
        assert!(explanation.contains(metrics.write_limit.unwrap_or_default()), "{explanation}");
        let next: Vec<String> =
            serde_json::from_value(diagnosis["next_arguments"].clone()).unwrap();
        let line = next.join(" ") + " --quiet";
        let again = simulate_line(seed, &line, &scenario, from_ref(&scenario.cluster));
        assert_eq!(again.exit_code, 0, "{line}: {}", again.runs[0].0["invalid"]);
    }
}

#[test]
fn requests_in_flight_are_the_limit_if_they_wait_for_a_disk_that_could_take_more() {
    let in_flight = "in_flight_requests";
    for (sync_s, drain_s, limit) in
        [(0.001, 30, "unknown"), (0.5, 30, in_flight), (0.5, 1, in_flight)]
    {
        let mut scenario = Scenario { consumers: 0, duration: 6.0, ..Scenario::plain() };
        (scenario.max_in_flight, scenario.other_flags) =
            (3, format!("--batch-size 800 --drain-timeout {drain_s}s"));
        scenario.cluster.produce_bandwidth = Some(7000.0);
        scenario.cluster.metrics =
            Some(Metrics { write_limit: Some(""), shard_utilization: 0.3, sync_s });
        let flags = format!("--rate 100 --broker-metrics {}", server(0).replace("9092", "9100"));
        let ended = simulate(1, &command(&flags), &scenario, from_ref(&scenario.cluster));
        assert_eq!(ended.runs[0].0["diagnosis"]["limit"], limit);
    }
}
