//! Gives each set-up to `weir cluster health`, `restart-check`, `weir doctor` and the console, whose
//! verdicts must agree.

use crate::common::start_broker;
use crate::console::fixture::Console;
use crate::produce_consume::{Running, failure, numbers, remarks, text};
use crate::three_nodes::three_nodes;
use crate::tiered_broker::files;
use testkit::{Broker, eventually, free_address};

/// The nodes, and the bootstrap servers that reach them.
type Site = (Vec<Broker>, String);
/// A name, the set-up, and the health check that must find its fault, which is empty without one.
type Case = (&'static str, fn() -> Site, &'static str);

const CASES: [Case; 9] = [
    ("a sound standalone broker", standalone, ""),
    ("a sound cluster", cluster, ""),
    ("a lost partition", || lose_partitions(standalone(), 0), "offline-partitions"),
    ("a lost sole replica of another node", lost_sole_replica, "offline-partitions"),
    ("a lost segment between two others", lost_segment, "corrupt-records"),
    ("two clusters", two_clusters, "cluster-ids"),
    ("a stopped node", || stop(cluster(), &[2]), "fenced-brokers"),
    ("a restart that has stopped writes", stopped_writes, "under-min-isr-partitions"),
    ("stale metadata", || stop(cluster(), &[1, 2]), "controller"),
];

fn standalone() -> Site {
    let broker = start_broker(&["--listeners", &free_address()]);
    text(&broker.address, "produce t", &numbers(0..10));
    let servers = broker.address.clone();
    (vec![broker], servers)
}

fn cluster() -> Site {
    let cluster = three_nodes(&[]);
    let servers = cluster.bootstrap_servers();
    (cluster.nodes, servers)
}

fn stop((mut nodes, servers): Site, indexes: &[usize]) -> Site {
    indexes.iter().for_each(|index| nodes[*index].kill());
    (nodes, servers)
}

/// Also checks that `weir doctor` finds the loss in the directory of the stopped node.
fn lose_partitions((mut nodes, servers): Site, index: usize) -> Site {
    let node = &mut nodes[index];
    node.stop();
    for partition in std::fs::read_dir(node.data().join("partitions")).unwrap() {
        std::fs::remove_dir_all(partition.unwrap().path()).unwrap();
    }
    assert_doctor_fails(node, "in no log directory");
    node.restart();
    (nodes, servers)
}

fn assert_doctor_fails(node: &Broker, cause: &str) {
    let doctor = Broker::in_directory(crate::common::WEIR, node.home()).subcommand("doctor");
    let doctor = doctor.log_dirs(node.data()).args(&node.args).args(["--timeout=60s"]);
    let code = doctor.command().unwrap().status().unwrap().code();
    let is_found = |line: &str| line.starts_with("fail") && line.contains(cause);
    assert!(code == Some(1) && doctor.stdout().lines().any(is_found), "{}", doctor.stdout());
}

/// Also checks that `weir doctor` finds the loss of the first and of the last segment.
fn lost_segment() -> Site {
    let mut broker = start_broker(&["--listeners", &free_address()]);
    text(&broker.address, "topic create t -p 1 -c segment.bytes=1048576", "");
    for _ in 0..3 {
        text(&broker.address, "produce t", &"x".repeat(600_000));
    }
    broker.stop();
    let mut segments = files(&broker.data().join("partitions"));
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();
    let ([first, middle, last], aside) = (&segments[..], broker.home().join("aside")) else {
        panic!("{segments:?}");
    };
    for segment in [first, last] {
        std::fs::rename(segment, &aside).unwrap();
        assert_doctor_fails(&broker, "is missing");
        std::fs::rename(&aside, segment).unwrap();
    }
    std::fs::remove_file(middle).unwrap();
    std::fs::remove_file(middle.with_extension("idx")).unwrap();
    broker.restart();
    let servers = broker.address.clone();
    (vec![broker], servers)
}

fn lost_sole_replica() -> Site {
    let site = cluster();
    text(&site.1, "topic create sole -p 3 -r 1", "");
    text(&site.1, "produce sole -K :", "a:1\nb:2\nc:3\n");
    lose_partitions(site, 1)
}

fn two_clusters() -> Site {
    let ((mut nodes, first), (others, second)) = (standalone(), standalone());
    nodes.extend(others);
    (nodes, format!("{first},{second}"))
}

/// `restart-check` predicts the harm that the other three see once it is done.
fn stopped_writes() -> Site {
    let site = cluster();
    for (change, risk, undo) in [
        ("topic create sole -p 3 -r 1", "no other replica", Some("topic delete sole")),
        ("config set topic t min.insync.replicas=3", "reject acks=all", None),
    ] {
        text(&site.1, change, "");
        eventually("restart-check refuses without waiting", || {
            let output = Running::start(&site.1, "cluster restart-check 3").finish(b"");
            String::from_utf8_lossy(&output.stdout).contains(risk)
        });
        assert!(
            failure(&site.1, "cluster restart-check 3 --wait", "").contains("may not be restarted")
        );
        assert!(
            remarks(&site.1, "cluster restart-check 3 --wait --allow-downtime", "").contains(risk)
        );
        undo.into_iter().for_each(|undo| _ = text(&site.1, undo, ""));
    }
    stop(site, &[2])
}

/// Waits until all four fail and name `check`, or until all four pass if it is empty.
pub(crate) fn assert_verdicts_agree(servers: &str, flags: &str, check: &str) {
    let more = Vec::from_iter(flags.split_whitespace().chain(["--timeout", "2s"]));
    let console = Console::start_with(servers, &more);
    eventually("the four verdicts agree", || {
        let outputs = ["cluster health", "doctor", "cluster restart-check 1"]
            .map(|command| Running::start(servers, &format!("{command} --timeout 4s {flags}")))
            .map(|running| running.finish(b""));
        let shown = console.json("/api/cluster");
        // Free space depends on the test machine.
        let problems = shown["problems"].as_array().into_iter().flatten();
        let problems = Vec::from_iter(problems.filter(|one| one["check"] != "low-disk-space"));
        let passes = outputs.each_ref().map(|output| output.status.success());
        let names = |output: &std::process::Output| {
            let is_failure = |line: &str| line.contains("fail") && line.contains(check);
            String::from_utf8_lossy(&output.stdout).lines().any(is_failure)
        };
        let is_agreed = match check {
            "" => passes == [true; 3] && problems.is_empty(),
            _ => {
                passes == [false; 3]
                    && outputs[..2].iter().all(names)
                    && shown["health"] != "ok"
                    && problems.iter().any(|one| one["check"] == check)
            }
        };
        is_agreed.then_some(()).ok_or_else(|| format!("{outputs:#?}\n{problems:?}"))
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn health_restart_check_doctor_and_console_agree_on_every_set_up() {
    for cases in CASES.chunks(5) {
        std::thread::scope(|scope| {
            for (name, set_up, check) in cases {
                let run = move || {
                    let (_nodes, servers) = set_up();
                    assert_verdicts_agree(&servers, "", check);
                };
                std::thread::Builder::new()
                    .name((*name).to_owned())
                    .spawn_scoped(scope, run)
                    .unwrap();
            }
        });
    }
}
