//! Tests of a KRaft cluster of up to three processes: bootstrap, rejected configurations, quorum
//! changes, and durability when all nodes are killed.

use crate::common::{
    Broker, Client, Mounted, batch, fetch_all, retry_up_to_three_times, weir, weir_with_open_files,
};
use model::ErrorCode;
use runtime::fs::TemporaryDir;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use testkit::Command;
use wire::messages::*;

const TIMEOUT: Duration = Duration::from_secs(60);

fn free_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| crate::common::free_port())
}

/// Creates a topic. TOPIC_ALREADY_EXISTS counts as success, because an earlier attempt may have
/// succeeded despite a controller failover.
fn ensure_topic(client: &mut Client, topic: &str, partitions: i32) -> Option<()> {
    let reported = client.try_create(topic, partitions);
    matches!(reported, ErrorCode::None | ErrorCode::TopicAlreadyExists).then_some(())
}

/// Up to three nodes on local ports. Dropping the cluster sends SIGKILL to all of them.
struct Cluster {
    nodes: Vec<Child>,
    controllers: [u16; 3],
    brokers: [u16; 3],
    dir: TemporaryDir,
    /// Extra arguments for the nodes that `start_one` starts.
    settings: &'static [&'static str],
}

impl Cluster {
    fn new() -> Self {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
        let ports: [u16; 6] = free_ports();
        let [a, b, c, d, e, f] = ports;
        Self { nodes: Vec::new(), controllers: [a, b, c], brokers: [d, e, f], dir, settings: &[] }
    }

    fn command(&self, which: usize) -> Command {
        self.command_with(which, &self.controllers)
    }

    /// Builds the command for node `which`, with the ports in `known` as its bootstrap controllers.
    fn command_with(&self, which: usize, known: &[u16]) -> Command {
        let known: Vec<String> = known.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let servers = known.join(",");
        let (broker, controller) = (self.brokers[which], self.controllers[which]);
        let listeners = format!("127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}");
        let data = self.dir.path().join(which.to_string());
        weir(&[
            "--process.roles=broker,controller",
            &format!("--node.id={}", which + 1),
            &format!("--controller.quorum.bootstrap.servers={servers}"),
            &format!("--listeners={listeners}"),
            &format!("--log.dirs={}", data.display()),
            "--default.replication.factor=3",
            "--min.insync.replicas=2",
            "--weir.shards=1",
        ])
    }

    fn start_one(&self, which: usize) -> Child {
        self.command(which)
            .args(self.settings)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    }

    fn start(&mut self) {
        self.nodes = (0..3).map(|which| self.start_one(which)).collect();
    }

    /// Runs `weir cluster` and returns whether it succeeded, and its output.
    fn run_admin(&self, arguments: &[&str]) -> (bool, String) {
        let brokers = self.brokers.map(|port| format!("127.0.0.1:{port}")).join(",");
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["cluster", "-b", &brokers]).args(arguments);
        let output = command.output().unwrap();
        // Include stderr only on failure. On success it has only warnings, which would break
        // parsing.
        let why = if output.status.success() { Vec::new() } else { output.stderr };
        (output.status.success(), String::from_utf8([output.stdout, why].concat()).unwrap())
    }

    /// Runs `weir cluster restart-check` and returns whether the restart is safe, and the output.
    fn may_restart(&self, arguments: &[&str]) -> (bool, String) {
        self.run_admin(&[&["restart-check"], arguments].concat())
    }

    /// Retries a `weir cluster` command until it succeeds.
    fn retry_admin(&self, arguments: &[&str]) {
        let until = Instant::now() + TIMEOUT;
        while let (false, message) = self.run_admin(arguments) {
            assert!(Instant::now() < until, "{arguments:?}: {message}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until the voters are exactly `wanted`, and returns the ID of the active controller.
    fn wait_for_voters(&self, wanted: &[i64]) -> i64 {
        let until = Instant::now() + TIMEOUT;
        loop {
            let (_, message) = self.run_admin(&["controllers", "--format", "json"]);
            let rows: Vec<Value> = serde_json::from_str(&message).unwrap_or_default();
            let are = |roles: &[&str]| -> Vec<i64> {
                let of = rows.iter().filter(|row| roles.iter().any(|role| row["role"] == *role));
                of.filter_map(|row| row["controller"].as_i64()).collect()
            };
            if let (voters, [active]) = (are(&["active", "votes"]), &are(&["active"])[..])
                && voters == wanted
            {
                return *active;
            }
            assert!(Instant::now() < until, "{wanted:?} must become the voters: {message}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Creates topic `t` with one partition on these brokers. Returns a client of the first broker,
    /// which is the leader.
    fn with_topic_on(&self, broker_ids: &[i32], min_isr: &str) -> Client {
        let placed =
            CreatableReplicaAssignment { partition_index: 0, broker_ids: broker_ids.to_vec() };
        let (name, value) = ("min.insync.replicas".to_owned(), Some(min_isr.to_owned()));
        let topic = CreatableTopic {
            name: "t".to_owned(),
            assignments: vec![placed],
            configs: vec![CreatableTopicConfig { name, value }],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let leader = format!("127.0.0.1:{}", self.brokers[broker_ids[0] as usize - 1]);
        self.until(|client| {
            let response: DescribeClusterResponse =
                client.call(&DescribeClusterRequest::default(), 0);
            response.brokers.iter().find(|broker| broker.broker_id == broker_ids[0])?;
            let created: CreateTopicsResponse = client.call(&request, 7);
            let created = ErrorCode::from_code(created.topics[0].error_code);
            matches!(created, ErrorCode::None | ErrorCode::TopicAlreadyExists).then_some(())
        });
        Client::connect(&leader).with_long_timeout()
    }

    fn signal(&self, which: usize, signal: &str) {
        let command = format!("kill -{signal} {}", self.nodes[which].id());
        assert!(Command::new("sh").args(["-c", &command]).status().unwrap().success());
    }

    fn kill_one(&mut self, which: usize) {
        let _ = self.nodes[which].kill();
        let _ = self.nodes[which].wait();
        // The kernel tears down an io_uring instance, and the listeners that use it, shortly after
        // the process exits.
        let until = Instant::now() + TIMEOUT;
        let at = ("127.0.0.1", self.brokers[which]);
        while TcpStream::connect(at).is_ok() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn kill(&mut self) {
        // Kill all nodes before waiting for any, so that no node reacts to the death of another.
        for node in &mut self.nodes {
            let _ = node.kill();
        }
        (0..self.nodes.len()).for_each(|which| self.kill_one(which));
    }

    /// Calls the closure with a client of each reachable broker in turn, until it returns `Some`.
    fn until<T>(&self, mut probe: impl FnMut(&mut Client) -> Option<T>) -> T {
        let until = Instant::now() + TIMEOUT;
        loop {
            for port in self.brokers {
                let address = format!("127.0.0.1:{port}");
                if TcpStream::connect(&address).is_err() {
                    continue;
                }
                if let Some(reported) = probe(&mut Client::connect(&address).with_long_timeout()) {
                    return reported;
                }
            }
            assert!(Instant::now() < until, "no broker met the condition within {TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill();
    }
}

#[test]
fn acknowledged_records_survive_killing_all_nodes() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.until(|client| ensure_topic(client, "t", 1));
    let mut acknowledged = Vec::new();
    for round in 0..3 {
        for records in 1..=5 {
            let frame = batch(records, 100);
            let offset = cluster.until(|client| match client.produce("t", -1, &frame) {
                Some((0, offset)) => Some(offset),
                _ => None,
            });
            acknowledged.push(offset);
        }
        cluster.kill();
        cluster.start();
        let found: BTreeMap<i64, u32> = cluster.until(|client| {
            let (found, error) = fetch_all(client, 0, 0);
            // The first broker to restart may not know the high watermark yet.
            let has_all = acknowledged.iter().all(|offset| found.contains_key(offset));
            (error == ErrorCode::None && has_all).then_some(found)
        });
        assert!(found.len() >= acknowledged.len(), "round {round}");
    }
}

#[test]
fn cluster_grows_from_one_node_and_changes_voters() {
    let mut cluster = Cluster::new();
    let first = cluster.controllers[0];
    let start = |cluster: &Cluster, which: usize, known: u16| {
        let mut command = cluster.command_with(which, &[known]);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    };
    cluster.nodes.push(start(&cluster, 0, first));
    assert_eq!(cluster.wait_for_voters(&[1]), 1);
    for which in [1, 2] {
        cluster.nodes.push(start(&cluster, which, first));
        let at = format!("127.0.0.1:{}", cluster.controllers[which]);
        cluster.retry_admin(&["add-controller", &at]);
        let (is_done, output) = cluster.run_admin(&["add-controller", &at]);
        assert!(is_done && output.contains("is already a voter"), "{output}");
        let broker = format!("127.0.0.1:{}", cluster.brokers[which]);
        assert!(cluster.run_admin(&["add-controller", &broker]).1.contains("is not a controller"));
    }
    cluster.wait_for_voters(&[1, 2, 3]);
    cluster.until(|client| ensure_topic(client, "t", 3));
    cluster.retry_admin(&["balance", "--replication-factor", "2", "--without", "3", "--execute"]);
    let (_, message) = cluster.run_admin(&["balance", "--execute"]);
    assert!(!message.contains(": 0 replicas"), "every broker has replicas again: {message}");
    // Replace the disk of node 1. The node must become a voter again without an `add-controller`
    // command.
    cluster.kill_one(0);
    std::fs::remove_dir_all(cluster.dir.path().join("0")).unwrap();
    cluster.until(|client| ensure_topic(client, "u", 1));
    cluster.nodes[0] = start(&cluster, 0, cluster.controllers[2]);
    let has_all = |row: &Value| row["role"] == "votes" && row["behind"].as_i64() == Some(0);
    let until = Instant::now() + TIMEOUT;
    loop {
        let (_, message) = cluster.run_admin(&["controllers", "--format", "json"]);
        let rows: Vec<Value> = serde_json::from_str(&message).unwrap_or_default();
        if rows.iter().any(|row| row["controller"] == 1 && has_all(row)) {
            break;
        }
        assert!(Instant::now() < until, "controller 1 must rejoin the quorum: {message}");
        std::thread::sleep(Duration::from_millis(100));
    }
    // Remove the active controller. One of the remaining voters takes over.
    let active = cluster.wait_for_voters(&[1, 2, 3]);
    cluster.retry_admin(&["remove-controller", &active.to_string()]);
    let left: Vec<i64> = [1, 2, 3].into_iter().filter(|id| *id != active).collect();
    assert_ne!(cluster.wait_for_voters(&left), active);
    cluster.until(|client| ensure_topic(client, "v", 1));
    assert!(
        cluster.run_admin(&["remove-controller", &active.to_string()]).1.contains("is not a voter")
    );
}

/// Two of three controllers lose their disks. The quorum is unavailable until the operator recovers
/// it on the survivor.
#[test]
fn last_controller_recovers_quorum_on_operator_command() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.wait_for_voters(&[1, 2, 3]);
    // The surviving node must have both the record and the topic's metadata.
    cluster.until(|client| {
        let response: DescribeClusterResponse = client.call(&DescribeClusterRequest::default(), 0);
        (response.brokers.len() == 3).then_some(())
    });
    cluster.until(|client| ensure_topic(client, "t", 1));
    cluster.until(|_| {
        let (_, message) = cluster.run_admin(&["controllers", "--format", "json"]);
        let rows: Vec<Value> = serde_json::from_str(&message).unwrap_or_default();
        rows.iter().any(|row| row["controller"] == 1 && row["behind"] == 0).then_some(())
    });
    let offset = cluster.until(|client| match client.produce("t", -1, &batch(3, 100)) {
        Some((0, offset)) => Some(offset),
        _ => None,
    });
    let recover_quorum = |cluster: &Cluster, more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        let output = command.arg("decide-alone").arg(cluster.dir.path().join("0")).args(more);
        let output = output.output().unwrap();
        let reported = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(reported).unwrap())
    };
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(!done && message.contains("another process holds the lock"), "{message}");
    cluster.kill_one(0);
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(!done && message.contains("still responds"), "{message}");
    for which in [1, 2] {
        cluster.kill_one(which);
        std::fs::remove_dir_all(cluster.dir.path().join(which.to_string())).unwrap();
    }
    let non_kafka_listener = std::net::TcpListener::bind(("127.0.0.1", cluster.controllers[1]));
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(!done && message.contains("still responds"), "{message}");
    drop(non_kafka_listener.unwrap());
    let (done, message) = recover_quorum(&cluster, &[]);
    assert!(done && message.contains("Nothing was changed"), "{message}");
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(done && message.contains("is now the only voter"), "{message}");
    cluster.nodes[0] = cluster.start_one(0);
    cluster.wait_for_voters(&[1]);
    // The survivor shut down uncleanly while the lost brokers were in the ISR, so it leads only
    // after the operator requests an unclean election.
    cluster.until(|_| {
        cluster.run_admin(&["elect-leaders", "--unclean", "t"]);
        let (_, message) = cluster.run_admin(&["partitions", "t", "--format", "json"]);
        let rows: Vec<Value> = serde_json::from_str(&message).unwrap_or_default();
        (rows.len() == 1 && rows[0]["leader"] == 1).then_some(())
    });
    for which in [1, 2] {
        cluster.nodes[which] = cluster.start_one(which);
        let at = format!("127.0.0.1:{}", cluster.controllers[which]);
        cluster.retry_admin(&["add-controller", &at]);
    }
    cluster.wait_for_voters(&[1, 2, 3]);
    cluster.until(|client| fetch_all(client, 0, 0).0.contains_key(&offset).then_some(()));
    cluster.until(|client| ensure_topic(client, "u", 3));
}

const COMBINED_NODE_ARGS: [&str; 2] = ["--process.roles=broker,controller", "--node.id=1"];

/// Starts a standalone broker and produces one record to topic `t`.
fn standalone_with_record() -> Broker {
    let broker = Broker::start(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(1, 100)), Some((0, 0)));
    broker
}

fn has_its_record(broker: &Broker) -> bool {
    let until = Instant::now() + Duration::from_secs(20);
    while Instant::now() < until {
        if fetch_all(&mut broker.client(), 0, 0).0.contains_key(&0) {
            return true;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    false
}

/// Simulates a power loss that kept only the first of the metadata log's first two batches. The
/// node must bootstrap the cluster again with all its topics.
#[test]
fn interrupted_cluster_bootstrap_loses_no_topic() {
    let mut broker = standalone_with_record();
    broker.kill_and_restart_with(&COMBINED_NODE_ARGS);
    assert!(has_its_record(&broker));
    let _ = broker.child.kill();
    let _ = broker.child.wait();
    let metadata = broker.dir.path().join("__cluster_metadata-0");
    let log = metadata.join("00000000000000000000.log");
    let bytes = std::fs::read(&log).unwrap();
    let first = 12 + i32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
    std::fs::write(&log, &bytes[..first]).unwrap();
    let kept = metadata.join("controller.json");
    let mut reported: Value = serde_json::from_slice(&std::fs::read(&kept).unwrap()).unwrap();
    reported["synced_to"] = 0.into();
    std::fs::write(&kept, reported.to_string()).unwrap();
    std::fs::remove_file(broker.dir.path().join("member-of")).unwrap();
    broker.kill_and_restart();
    assert!(has_its_record(&broker));
}

#[test]
fn foreign_metadata_log_fails_startup_and_keeps_local_topics() {
    let mut broker = standalone_with_record();
    let mut other = Broker::start(&COMBINED_NODE_ARGS);
    let metadata = format!("--metadata.log.dir={}", other.dir.path().display());
    let _ = other.child.kill();
    let _ = other.child.wait();
    let _ = broker.child.kill();
    let _ = broker.child.wait();
    let data = format!("--log.dirs={}", broker.dir.path().display());
    let listeners = "--listeners=127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let reported =
        weir(&[COMBINED_NODE_ARGS[0], COMBINED_NODE_ARGS[1], listeners, &data, &metadata])
            .output()
            .unwrap();
    let message = String::from_utf8(reported.stderr).unwrap();
    assert!(message.contains("does not include the topics in log.dirs"), "{message}");
    broker.kill_and_restart();
    assert!(has_its_record(&broker));
}

#[test]
fn sole_replica_on_new_disk_leads_only_after_unclean_election() {
    let mut cluster = Cluster::new();
    let mut controller = cluster.command_with(0, &cluster.controllers[..1]);
    cluster.nodes.push(controller.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let disks = ["a", "b"].map(|name| cluster.dir.path().join(name));
    let address = format!("127.0.0.1:{}", cluster.brokers[1]);
    let start = |cluster: &Cluster| {
        let join = format!("--join=127.0.0.1:{}", cluster.controllers[0]);
        let dirs = format!("--log.dirs={},{}", disks[0].display(), disks[1].display());
        let mut broker =
            weir(&[&join, "--node.id=2", "--weir.shards=1", &dirs, "--listeners", &address]);
        broker.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    };
    cluster.nodes.push(start(&cluster));
    let mut leader = cluster.with_topic_on(&[2], "1");
    // First lose only the log directory that has the replica, then all log directories.
    for are_all_lost in [false, true] {
        write_until(&mut leader, ErrorCode::None, &[2]);
        let has_it =
            |disk: &&std::path::PathBuf| disk.join("partitions").read_dir().unwrap().count() > 0;
        // The controller learns the replica's directory assignment shortly after the replica is
        // created.
        std::thread::sleep(Duration::from_secs(1));
        cluster.signal(1, "TERM");
        assert!(cluster.nodes[1].wait().unwrap().success());
        cluster.kill_one(1);
        let lost = disks.iter().filter(|disk| are_all_lost || has_it(disk));
        lost.for_each(|disk| std::fs::remove_dir_all(disk).unwrap());
        cluster.nodes[1] = start(&cluster);
        let rows = |what: &[&str]| -> Vec<Value> {
            serde_json::from_str(&cluster.run_admin(&[what, &["--format", "json"]].concat()).1)
                .unwrap_or_default()
        };
        cluster
            .until(|_| rows(&["brokers"]).get(1).filter(|row| row["state"] == "serves").map(drop));
        assert_eq!(rows(&["partitions", "--offline"]).len(), 1, "offline before the election");
        cluster.retry_admin(&["elect-leaders", "--unclean", "t"]);
        leader = Client::connect(&address).with_long_timeout();
        let first = cluster
            .until(|_| leader.produce("t", -1, &batch(1, 100)).filter(|reported| reported.0 == 0));
        assert_eq!(first, (0, 0));
    }
}

#[test]
fn corrupt_sole_replica_is_kept_when_elected_as_last_known_leader() {
    let mut broker = standalone_with_record();
    runtime::process::terminate(broker.child.id());
    assert!(broker.child.wait().unwrap().success());
    let partition = broker.dir.path().join("partitions").read_dir().unwrap().next().unwrap();
    let segment = partition.unwrap().path().join("00000000000000000000.log");
    std::fs::write(&segment, "what is left").unwrap();
    broker.kill_and_restart_with(&COMBINED_NODE_ARGS);
    broker.kill_and_restart();
    // There is no signal that the broker has rechecked the partitions that it failed to open, so
    // sleep.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(std::fs::read(&segment).unwrap(), b"what is left");
}

#[test]
fn controller_finds_metadata_log_after_log_dirs_are_reordered() {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
    let listeners = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let [broker, controller] = &listeners;
    let listeners = format!("--listeners={broker},CONTROLLER://{controller}");
    for [first, second] in [["a", "b"], ["b", "a"]] {
        let dirs = format!("--log.dirs={0}/{first},{0}/{second}", dir.path().display());
        let mut node = WatchedProcess::start(&[
            COMBINED_NODE_ARGS[0],
            COMBINED_NODE_ARGS[1],
            &dirs,
            &listeners,
            "--weir.shards=1",
        ])
        .wait_for_log("The broker has started.");
        runtime::process::terminate(node.0.id());
        assert!(node.0.wait().unwrap().success());
    }
    assert!(!dir.path().join("b/__cluster_metadata-0").exists());
}

#[test]
fn interrupted_move_of_all_replicas_off_a_broker_completes_when_balance_is_rerun() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.wait_for_voters(&[1, 2, 3]);
    let mut leader = cluster.with_topic_on(&[3], "1");
    write_until(&mut leader, ErrorCode::None, &[3]);
    (0..100).for_each(|_| assert_eq!(leader.produce("t", -1, &batch(50, 1000)).unwrap().0, 0));
    let address = format!("127.0.0.1:{}", cluster.brokers[2]);
    let admin = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(arguments).args(["-b", &address]).stdout(Stdio::piped()).stderr(Stdio::null());
        command
    };
    let reports =
        |arguments: &[&str]| String::from_utf8(admin(arguments).output().unwrap().stdout).unwrap();
    let is_throttled =
        || reports(&["config", "describe", "topic", "t"]).contains("throttled.replicas");
    let drain = ["cluster", "balance", "--without", "3", "--execute", "--throttle", "1000"];
    cluster.retry_admin(&drain[1..4]);
    let mut first = admin(&drain).spawn().unwrap();
    cluster.until(|_| {
        reports(&drain[..4]).contains("1 partitions are being reassigned").then_some(())
    });
    let _ = (first.kill(), first.wait());
    assert!(is_throttled());
    let ran = admin(&[&drain[..6], &["100000000"]].concat()).output().unwrap();
    let message = String::from_utf8(ran.stdout).unwrap();
    assert!(ran.status.success() && message.contains("broker 3: 0 replicas"), "{message}");
    cluster.until(|_| (!is_throttled()).then_some(()));
    // Simulate a throttle left over from a move that finished after the command was killed.
    let marked = "follower.replication.throttled.replicas=0:1,1000000000:1";
    let set = ["config", "set", "topic", "t", marked];
    let ran = admin(&set).stderr(Stdio::piped()).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    assert!(is_throttled(), "a setting is visible once its change has returned");
    let ran = admin(&drain).stderr(Stdio::piped()).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    cluster.until(|_| (!is_throttled()).then_some(()));
}

#[test]
fn cluster_describe_without_quorum_reports_state_and_suggests_recovery() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.until(|client| ensure_topic(client, "t", 1));
    cluster.retry_admin(&["restart-check", "1"]);
    [1, 2].into_iter().for_each(|which| cluster.kill_one(which));
    cluster.until(|_| {
        let (is_done, message) = cluster.run_admin(&["describe"]);
        let tells_all = ["none responds", "partitions without leader", "recover-quorum"]
            .iter()
            .all(|part| message.contains(part));
        (!is_done && tells_all).then_some(())
    });
}

#[test]
fn restart_check_passes_only_when_other_replicas_are_in_sync() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.until(|client| ensure_topic(client, "t", 3));
    let (may, message) = cluster.may_restart(&["2", "--wait"]);
    assert!(may && message.contains("node 2 may be restarted"), "{message}");
    assert!(!cluster.may_restart(&["7"]).0, "node 7 does not exist");
    cluster.kill_one(2);
    cluster.until(|_| {
        let (may, message) = cluster.may_restart(&["2"]);
        (!may && message.contains("t-0") && message.contains("[3] not in sync")).then_some(())
    });
    // Node 3 is the one that is down, so it may restart. Retry, because if it was the active
    // controller, its successor must first hear from the other voter.
    cluster.until(|_| cluster.may_restart(&["3"]).0.then_some(()));
    cluster.nodes[2] = cluster.start_one(2);
    assert!(cluster.may_restart(&["2", "--wait"]).0);
}

#[test]
fn envelope_with_unsupported_request_returns_unsupported_version() {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
    let (mut controller, address) = lone_controller(&dir, 4096);
    let mut broker = Client::connect(&address);
    // The cases are AlterPartitionReassignments v99, an unknown API key, and a truncated header.
    for request in [&[0, 45, 0, 99, 0, 0, 0, 1, 0, 0, 0][..], &[3, 232, 0, 0, 0, 0, 0, 1], &[0]] {
        let envelope = EnvelopeRequest { request_data: request.to_vec(), ..Default::default() };
        let until = Instant::now() + TIMEOUT;
        loop {
            let response: EnvelopeResponse = broker.call(&envelope, 0);
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::UnsupportedVersion => break,
                // The controller has not been elected yet.
                ErrorCode::NotController => assert!(Instant::now() < until),
                other => panic!("{request:?}: {other:?}"),
            }
        }
    }
    let _ = controller.kill();
    let _ = controller.wait();
}

/// Starts a single controller that is limited to `open_files` file descriptors.
fn lone_controller(dir: &TemporaryDir, open_files: u64) -> (Child, String) {
    let data = format!("--log.dirs={}", dir.path().display());
    let args = ["--process.roles=controller", "--listeners=CONTROLLER://127.0.0.1:0", &data];
    let mut command = weir_with_open_files(open_files, &args);
    let mut controller = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(controller.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (controller, line.trim().strip_prefix("listening on ").unwrap().to_owned())
}

/// Returns the number of controllers in a DescribeCluster response.
fn controller_count(client: &mut Client) -> usize {
    let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    client.call::<_, DescribeClusterResponse>(&request, 1).brokers.len()
}

#[test]
fn idle_connections_do_not_lock_clients_out_of_controller() {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
    let (mut controller, address) = lone_controller(&dir, 256);
    let mut speaks = Client::connect(&address);
    let mut silent = Vec::new();
    for number in 0..400 {
        silent.push(TcpStream::connect(&address).unwrap());
        if number % 5 == 0 {
            assert_eq!(controller_count(&mut speaks), 1);
        }
    }
    assert_eq!(controller_count(&mut Client::connect(&address)), 1);
    let _ = controller.kill();
    let _ = controller.wait();
}

#[test]
fn controller_limits_memory_held_by_incomplete_requests() {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
    let (mut controller, address) = lone_controller(&dir, 4096);
    let begin = |_| {
        let mut client = Client::connect(&address);
        client.send(&(4_i32 << 20).to_be_bytes());
        client
    };
    let mut dripping: Vec<Client> = (0..40).map(begin).collect();
    assert_eq!(controller_count(&mut Client::connect(&address)), 1);
    let mut is_open = |number: usize| {
        let stream = &mut dripping[number].stream;
        stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        let read = stream.read(&mut [0]);
        read.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    };
    assert!(!is_open(0), "incomplete requests are limited to 64 MiB");
    assert!(is_open(39), "the newest connection stays open");
    let _ = controller.kill();
    let _ = controller.wait();
}

#[test]
fn a_controller_on_a_full_disk_waits_for_space() {
    let Some(small) = Mounted::tmpfs(1 << 20) else {
        return println!("skipped: no tmpfs may be mounted here");
    };
    let metadata = format!("--metadata.log.dir={}", small.0.path().display());
    let listeners = "--listeners=127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let data = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
    let data = format!("--log.dirs={}", data.path().display());
    let mut command = weir(&["--process.roles=broker,controller", listeners, &metadata, &data]);
    let mut node = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(node.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let address = line.trim().strip_prefix("listening on ").unwrap().to_owned();
    let filler = small.0.path().join("filler");
    // Empty the file in which the controller reserves disk space, so that space is used up too.
    std::fs::write(small.0.path().join("__cluster_metadata-0/reserve"), "").unwrap();
    let written = std::fs::write(&filler, vec![1; 2 << 20]);
    assert!(written.is_err(), "the disk is full");
    // The records of 200 partitions do not fit in the metadata log's last allocated block.
    let creating = std::thread::spawn(move || {
        let mut client = Client::connect(&address);
        client.stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        client.try_create("t", 200)
    });
    std::thread::sleep(Duration::from_secs(2));
    assert!(node.try_wait().unwrap().is_none(), "the node keeps running");
    assert!(!creating.is_finished(), "the response waits until the records are durable");
    std::fs::remove_file(&filler).unwrap();
    assert_eq!(creating.join().unwrap(), ErrorCode::None);
    let _ = node.kill();
    let _ = node.wait();
}

/// Starts these nodes, of which at least one is misconfigured, and returns the stderr of the first
/// that exits.
fn startup_error(nodes: &[&[&str]]) -> String {
    let start =
        |args: &&[&str]| weir(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut started: Vec<Child> = nodes.iter().map(start).collect();
    let until = Instant::now() + TIMEOUT;
    let mut ended = None;
    while ended.is_none() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(20));
        ended = started.iter_mut().position(|node| node.try_wait().unwrap().is_some());
    }
    for node in &mut started {
        let _ = node.kill();
        let _ = node.wait();
    }
    let Some(ended) = ended else { return format!("{nodes:?}: all go on") };
    let mut message = String::new();
    started[ended].stderr.take().unwrap().read_to_string(&mut message).unwrap();
    message
}

#[test]
fn misconfigured_controller_exits_with_reason() {
    retry_up_to_three_times(|_| {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
        let at = |name: &str| format!("--log.dirs={}", dir.path().join(name).display());
        let [one, two, three] = free_ports();
        let listener = |port: u16| format!("--listeners=CONTROLLER://127.0.0.1:{port}");
        let servers = |ports: &[u16]| {
            let named: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
            format!("--controller.quorum.bootstrap.servers={}", named.join(","))
        };
        let controller = "--process.roles=controller";
        let first = [controller, "--node.id=1", &listener(one), &servers(&[one]), &at("1")];
        let mut alone = weir(&first).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(alone.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let mut wrong = Vec::new();
        let mut check = |args: &[&str], expected: &str| {
            let message = startup_error(&[args]);
            if !message.contains(expected) {
                wrong.push(format!("{expected:?} is not in {message:?}"));
            }
        };
        let elsewhere = [controller, "--node.id=1", &listener(two), &servers(&[one]), &at("1")];
        check(&elsewhere, "another process holds the lock");
        let _ = alone.kill();
        let _ = alone.wait();
        check(
            &[controller, "--node.id=3", &listener(one), &servers(&[one]), &at("1")],
            "belongs to the controller with node.id=1, not 3",
        );
        check(
            &[controller, "--node.id=1", "--listeners=127.0.0.1:0", &at("3")],
            "no controller listener",
        );
        let combined = "--process.roles=broker,controller";
        check(
            &[combined, "--node.id=1", "--listeners=127.0.0.1:0", &servers(&[one]), &at("3")],
            "no controller listener",
        );
        // Two controllers have the same node ID.
        let both = servers(&[two, three]);
        let message = startup_error(&[
            &[controller, "--node.id=5", &listener(two), &both, &at("4")],
            &[controller, "--node.id=5", &listener(three), &both, &at("5")],
        ]);
        if !message.contains("each needs a unique id") {
            wrong.push(format!("two with the same id: {message}"));
        }
        if wrong.is_empty() { Ok(()) } else { Err(wrong.join("; ")) }
    });
}

/// Produces to `t` with acks=all until the error code is `wanted` and the ISR is `in_sync`.
fn write_until(leader: &mut Client, wanted: ErrorCode, in_sync: &[i32]) {
    let until = Instant::now() + TIMEOUT;
    loop {
        let (error, _) = leader.produce("t", -1, &batch(1, 100)).unwrap();
        let request = MetadataRequest { topics: None, ..Default::default() };
        let response: MetadataResponse = leader.call(&request, 9);
        let partitions = response
            .topics
            .into_iter()
            .filter(|topic| topic.name.as_deref() == Some("t"))
            .flat_map(|topic| topic.partitions);
        let mut found: Vec<i32> = partitions.flat_map(|one| one.isr_nodes).collect();
        found.sort_unstable();
        if error == wanted.code() && found == in_sync {
            return;
        }
        assert!(
            Instant::now() < until,
            "error {error} with {found:?}, not {wanted:?} with {in_sync:?}"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn stalled_follower_is_removed_from_isr_quickly() {
    let mut cluster = Cluster::new();
    // With these timeouts, neither fencing nor the lag time can shrink the ISR during the test.
    cluster.settings = &[
        "--broker.session.timeout.ms=600000",
        "--replica.lag.time.max.ms=600000",
        "--weir.replica.slow.ms=400",
    ];
    cluster.start();
    let slow = if cluster.wait_for_voters(&[1, 2, 3]) == 3 { 2 } else { 3 };
    let mut leader = cluster.with_topic_on(&[1, 2, 3], "2");
    write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
    cluster.signal(slow - 1, "STOP");
    write_until(&mut leader, ErrorCode::None, &[1, 5 - slow as i32]);
    cluster.signal(slow - 1, "CONT");
    write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
}

#[test]
fn sole_in_sync_leader_without_controller_rejects_writes() {
    let mut cluster = Cluster::new();
    cluster.settings = &["--broker.session.timeout.ms=4000", "--broker.heartbeat.interval.ms=200"];
    cluster.start();
    let mut leader = cluster.with_topic_on(&[1, 2], "1");
    write_until(&mut leader, ErrorCode::None, &[1, 2]);
    cluster.kill_one(1);
    write_until(&mut leader, ErrorCode::None, &[1]);
    cluster.kill_one(2);
    write_until(&mut leader, ErrorCode::NotLeaderOrFollower, &[1]);
    let topics = vec![WritableTxnMarkerTopic { name: "t".to_owned(), partition_indexes: vec![0] }];
    let markers = vec![WritableTxnMarker { producer_id: 7, topics, ..Default::default() }];
    let response: WriteTxnMarkersResponse = leader.call(&WriteTxnMarkersRequest { markers }, 1);
    let error = ErrorCode::from_code(response.markers[0].topics[0].partitions[0].error_code);
    assert_eq!(error, ErrorCode::NotLeaderOrFollower);
    cluster.nodes[2] = cluster.start_one(2);
    write_until(&mut leader, ErrorCode::None, &[1]);
}

#[test]
fn shadow_replica_has_all_records_and_never_joins_isr() {
    let mut cluster = Cluster::new();
    cluster.nodes = (0..2).map(|which| cluster.start_one(which)).collect();
    cluster.settings = &["--weir.replica.mode=shadow"];
    cluster.nodes.push(cluster.start_one(2));
    let mut leader = cluster.with_topic_on(&[1, 2, 3], "2");
    write_until(&mut leader, ErrorCode::None, &[1, 2]);
    let shadow = format!("127.0.0.1:{}", cluster.brokers[2]);
    cluster.until(|_| {
        TcpStream::connect(&shadow).ok()?;
        let (written, _) = fetch_all(&mut leader, 0, 0);
        (fetch_all(&mut Client::connect(&shadow).with_long_timeout(), 0, 0).0 == written)
            .then_some(())
    });
    write_until(&mut leader, ErrorCode::None, &[1, 2]);
    // The admin commands must not wait for a shadow replica that a reassignment has added.
    let plan = cluster.dir.path().join("plan.json");
    for replicas in ["[1,2]", "[1,2,3]"] {
        let one = format!(r#"{{"topic":"t","partition":0,"replicas":{replicas}}}"#);
        std::fs::write(&plan, format!(r#"{{"version":1,"partitions":[{one}]}}"#)).unwrap();
        cluster.retry_admin(&["reassign", "execute", plan.to_str().unwrap()]);
    }
    cluster.until(|_| {
        (cluster.may_restart(&["2", "--format", "json"]).1.trim() == "[]").then_some(())
    });
    cluster.retry_admin(&["balance"]);
    let (is_done, message) = cluster.run_admin(&["balance", "--without", "3", "--execute"]);
    assert!(!is_done && message.contains("broker 3 still has 1 replicas"), "{message}");
    cluster.signal(2, "TERM");
    assert!(cluster.nodes[2].wait().unwrap().success());
    cluster.settings = &[];
    cluster.nodes[2] = cluster.start_one(2);
    write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
}

#[test]
fn idle_partition_is_replicated_immediately_after_append() {
    let mut cluster = Cluster::new();
    // With this lag time, no periodic fetch of all partitions happens during the test.
    cluster.settings = &["--replica.lag.time.max.ms=600000"];
    cluster.start();
    let mut leader = cluster.with_topic_on(&[1, 2, 3], "3");
    for round in 0..3 {
        write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
        // A metadata change triggers a fetch of all partitions, which finds this partition idle.
        leader.create(&format!("other-{round}"), 3);
        std::thread::sleep(Duration::from_secs(1));
        let is_acknowledged = |_| leader.produce("t", -1, &batch(1, 100)).unwrap().0 == 0;
        assert!((0..20).any(is_acknowledged), "round {round}");
    }
}

/// A `weir serve` process and a channel of its stderr lines. Dropping it sends SIGKILL.
struct WatchedProcess(Child, std::sync::mpsc::Receiver<String>);

impl WatchedProcess {
    fn start(args: &[&str]) -> Self {
        let mut child = weir(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let (lines, (to, from)) =
            (BufReader::new(child.stderr.take().unwrap()).lines(), std::sync::mpsc::channel());
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| to.send(line)));
        Self(child, from)
    }

    fn wait_for_log(self, wanted: &str) -> Self {
        let (until, mut message) = (Instant::now() + TIMEOUT, String::new());
        while !message.contains(wanted) {
            let line = self.1.recv_timeout(until.saturating_duration_since(Instant::now()));
            message += &line.unwrap_or_else(|_| panic!("{wanted:?} is not in {message}"));
        }
        self
    }
}

impl Drop for WatchedProcess {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
fn broker_joins_through_one_controller_address_or_reports_why_not() {
    let mut clusters = [Cluster::new(), Cluster::new()];
    for cluster in &mut clusters {
        let mut alone = cluster.command_with(0, &cluster.controllers[..1]);
        cluster.nodes.push(alone.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        cluster.wait_for_voters(&[1]);
    }
    let [ours, other] = &clusters;
    let join = |port: u16, id: i32| {
        let (join, node) = (format!("--join=127.0.0.1:{port}"), format!("--node.id={id}"));
        let data = format!("--log.dirs={}/joins-{id}", ours.dir.path().display());
        WatchedProcess::start(&[&join, &node, &data, "--listeners=127.0.0.1:0", "--weir.shards=1"])
    };
    WatchedProcess::start(&["--join=127.0.0.1:1"]).wait_for_log("needs --node.id");
    join(ours.brokers[0], 3).wait_for_log("is not a controller");
    join(ours.controllers[0], 1).wait_for_log("choose another ID");
    let joined = join(ours.controllers[0], 2).wait_for_log("The broker has started.");
    let (from, copy) = (ours.dir.path().join("joins-2"), ours.dir.path().join("copy"));
    // Ignore the exit status, because the running broker creates and deletes files during the copy.
    Command::new("cp").arg("-a").args([&from, &copy]).status().unwrap();
    let (to, data) = (
        format!("--join=127.0.0.1:{}", ours.controllers[0]),
        format!("--log.dirs={}", copy.display()),
    );
    WatchedProcess::start(&[
        &to,
        &data,
        "--node.id=2",
        "--listeners=127.0.0.1:0",
        "--weir.shards=1",
    ])
    .wait_for_log("if this one is a clone");
    let strange = format!("127.0.0.1:{}", other.controllers[0]);
    assert!(ours.run_admin(&["add-controller", &strange]).1.contains("belongs to cluster"));
    let forget = UnregisterBrokerRequest { broker_id: 2 };
    let response: UnregisterBrokerResponse = ours.until(|client| Some(client.call(&forget, 0)));
    assert_eq!(response.error_code, 0);
    joined.wait_for_log("is no longer valid: another process registered").0.wait().unwrap();
    join(other.controllers[0], 2).wait_for_log("log.dirs belongs to cluster");
}

#[test]
fn standalone_topics_are_imported_again_if_bootstrap_did_not_commit() {
    let Some(small) = Mounted::tmpfs(1 << 20) else {
        return println!("skipped: no tmpfs may be mounted here");
    };
    let mut broker = standalone_with_record();
    let _ = broker.child.kill();
    let _ = broker.child.wait();
    // There is space for the controller's identity and vote, but not for its metadata log.
    let ballast = small.0.path().join("ballast");
    let (elsewhere, log) = (broker.dir.path().join("metadata"), "00000000000000000000.log");
    let dir = elsewhere.join("__cluster_metadata-0");
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(small.0.path().join(log), "").unwrap();
    std::os::unix::fs::symlink(small.0.path().join(log), dir.join(log)).unwrap();
    assert!(std::fs::write(&ballast, vec![0; 2 << 20]).is_err());
    let [data, metadata] = [("log.dirs", broker.dir.path()), ("metadata.log.dir", &elsewhere)]
        .map(|(name, path)| format!("--{name}={}", path.display()));
    let listeners = "--listeners=127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let mut command =
        weir(&[COMBINED_NODE_ARGS[0], COMBINED_NODE_ARGS[1], listeners, &data, &metadata]);
    broker.child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(broker.child.stderr.take().unwrap()).lines();
    for _ in 0..3 {
        assert!(
            lines.any(|line| line
                .unwrap()
                .contains("The controller is waiting for free disk space"))
        );
    }
    let _ = broker.child.kill();
    std::fs::remove_file(ballast).unwrap();
    broker.kill_and_restart_with(&[COMBINED_NODE_ARGS[0], COMBINED_NODE_ARGS[1], &metadata]);
    assert!(has_its_record(&broker));
}
