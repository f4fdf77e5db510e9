//! A property test of the verdict of every command, with and without permissions.
//!
//! The exit code, the JSON, the JUnit file and the page must agree. A command passes exactly if the
//! cluster was healthy and the objectives were met.

use super::plain_cluster;
use super::scenario::{BatchFault, Cleanup, Cluster, Scenario, pick};
use super::world::{Ended, server, simulate_line};
use runtime::random::Random;
use wire::ApiKey;

/// Each command, with the flags that make it short and the name of its JSON file.
const COMMANDS: [(&str, &str); 6] = [
    ("--rate 50", "result.json"),
    ("sweep --vary rate=50,60", "sweep.json"),
    ("compare '--rate=50' '--rate=50' --rounds 6 --tolerance 50", "compare.json"),
    ("search --from 50 --max 50 --confirm 1 --tolerance 100%", "search.json"),
    ("mix --load --rate=50", "mix.json"),
    ("durability --rate 50 --acks all --key uniform:20", "durability.json"),
];
/// The requests that a principal with only Read and Write may not send to an existing topic.
const READ_AND_WRITE: &[ApiKey] =
    &[ApiKey::DescribeConfigs, ApiKey::DeleteTopics, ApiKey::DeleteGroups];

/// What is wrong with a cluster or a load.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Defect {
    None,
    LostBatches,
    /// Records vanish although the topic's settings rule that out.
    RemovedRecords,
    MissedObjective,
    UnmeasurableObjective,
    Overload,
    SlowConsumers,
}

const DEFECTS: [Defect; 7] = [
    Defect::None,
    Defect::LostBatches,
    Defect::RemovedRecords,
    Defect::MissedObjective,
    Defect::UnmeasurableObjective,
    Defect::Overload,
    Defect::SlowConsumers,
];

/// The verdict that all four outputs of a command show.
fn agreed_gate(ended: &Ended, json: &str) -> String {
    let (json, page, xml) = (ended.file(json), ended.text("report.html"), ended.text("junit.xml"));
    let gate = json["gate"].as_str().unwrap();
    let of_junit = match ["<failure", "<error"].map(|element| xml.contains(element)) {
        [true, _] => "failure",
        [false, true] => "inconclusive",
        [false, false] => "pass",
    };
    let of_page = match page.split("class=\"verdict ").nth(1).unwrap().split('"').next().unwrap() {
        "good" => "pass",
        "bad" => "failure",
        other => other,
    };
    let exit_codes: &[i32] = match gate {
        "pass" => &[0],
        "failure" => &[2, 3, 4, 6],
        _ => &[4, 5, 7, 8],
    };
    assert_eq!([of_junit, of_page], [gate; 2], "{}", json["verdict"]);
    assert!(exit_codes.contains(&ended.exit_code) && json["exit_code"] == ended.exit_code);
    gate.to_owned()
}

fn check(seed: u64, (command, json): (&str, &str), defect: Defect, denied: &'static [ApiKey]) {
    let (random, mut cluster) = (&mut Random::new(seed), Cluster { denied, ..plain_cluster() });
    let mut flags = "--assert e2e.p50<=1s";
    match defect {
        Defect::None => {}
        Defect::LostBatches => cluster.batch_fault = Some(BatchFault::Lose),
        Defect::RemovedRecords => {
            cluster.cleanup = Some(pick(random, &[Cleanup::Delete, Cleanup::Compact]));
            cluster.is_cleanup_a_fault = true;
        }
        Defect::MissedObjective => flags = "--assert e2e.p50<=1ms",
        Defect::UnmeasurableObjective => flags = "--assert e2e.p99.99<=1s",
        Defect::Overload => cluster.produce_bandwidth = Some(600.0),
        Defect::SlowConsumers => flags = "--assert failed==0 --consumer-delay 150ms",
    }
    let key = if command.contains("--key") { "" } else { "--key uniform:20" };
    let line = format!(
        "{command} -b {} {flags} {key} --record-size 100 --producers 1 --warmup 0s --duration 3s \
         --drain-timeout 90s --reread --quiet --junit OUT/junit.xml",
        server(0)
    );
    let ended = simulate_line(seed, &line, &Scenario::plain(), &[cluster]);
    let expected = match defect {
        Defect::None => "pass",
        Defect::RemovedRecords if !denied.is_empty() => "inconclusive",
        Defect::UnmeasurableObjective => "inconclusive",
        _ => "failure",
    };
    let reason = &ended.file(json)["verdict"];
    assert_eq!(agreed_gate(&ended, json), expected, "{line} with {defect:?}, {denied:?}: {reason}");
}

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn outputs_of_every_command_agree_and_only_a_healthy_cluster_passes() {
    // Successive seeds give each command each defect, first without and then with all permissions.
    let pairs = COMMANDS.len() * DEFECTS.len();
    let one = |seed: u64| {
        let at = |count: usize| seed as usize % count;
        let denied = if at(2 * pairs) < pairs { READ_AND_WRITE } else { &[] };
        check(seed, COMMANDS[at(COMMANDS.len())], DEFECTS[at(DEFECTS.len())], denied);
    };
    testkit::seeds::run_seeds("loadgen_gates", 2 * pairs as u64, one, |(): &mut (), ()| {});
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn every_experiment_passes_with_read_and_write_unless_records_vanish_or_an_objective_is_missed() {
    for command in &COMMANDS[1..] {
        for defect in [Defect::None, Defect::RemovedRecords, Defect::MissedObjective] {
            check(1, *command, defect, READ_AND_WRITE);
        }
    }
}

#[test]
fn outputs_of_a_run_agree_on_a_pass_a_failure_and_an_inconclusive_result() {
    check(1, COMMANDS[0], Defect::None, READ_AND_WRITE);
    check(1, COMMANDS[0], Defect::RemovedRecords, READ_AND_WRITE);
    check(1, COMMANDS[0], Defect::RemovedRecords, &[]);
    check(1, COMMANDS[0], Defect::SlowConsumers, &[]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn outputs_of_a_plan_agree_and_only_a_plan_without_runs_passes_on_a_remote_cluster() {
    let plan = "plan --target-rate 50 --peak-factor 1 --replicas 1 --failures 0 --target-brokers 1 \
                --tiering=false --record-size 100 --objective 500ms --target-partitions 1 --junit OUT/junit.xml";
    let runs =
        format!("--validate -b {} --warmup-runs 0 --warmup 1s --duration 3s --quiet", server(0));
    for (flags, cluster, expected) in [
        ("", plain_cluster(), "pass"),
        (&*runs, Cluster { denied: READ_AND_WRITE, ..plain_cluster() }, "inconclusive"),
        (&runs, Cluster { round_trip: 1.0, ..plain_cluster() }, "failure"),
        (&runs, Cluster { batch_fault: Some(BatchFault::Lose), ..plain_cluster() }, "failure"),
    ] {
        // The runs of a plan set topic settings, so they create their topics.
        let cluster = Cluster { has_zookeeper: true, ..cluster };
        let ended = simulate_line(1, &format!("{plan} {flags}"), &Scenario::plain(), &[cluster]);
        assert_eq!(agreed_gate(&ended, "plan.json"), expected, "{}", ended.text("report.md"));
    }
}

fn compare(flags: &str, b: Cluster) -> (i32, String) {
    let [first, second] = [0, 1].map(server);
    let line = format!(
        "compare '-b{first}' '-b{second}' {flags} --rate 50 --producers 1 --warmup 0s --duration 1s \
         --quiet --junit OUT/junit.xml"
    );
    let ended = simulate_line(1, &line, &Scenario::plain(), &[plain_cluster(), b]);
    (ended.exit_code, agreed_gate(&ended, "compare.json"))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn regression_fails_every_output_and_too_few_rounds_never_pass() {
    let distant = Cluster { round_trip: 0.05, ..plain_cluster() };
    assert_eq!(compare("--rounds 6", distant), (6, "failure".to_owned()));
    assert_eq!(compare("--rounds 2", plain_cluster()), (7, "inconclusive".to_owned()));
}
