//! Tests of a KRaft cluster of up to three processes: bootstrap, rejected configurations, quorum
//! changes, and durability when all nodes are killed.

use crate::common::{
    BrokerExt, Client, Mounted, WEIR, batch, failure_log, fetch_all, small_broker, start_broker,
    temporary,
};
use model::ErrorCode;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Read;
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;
use testkit::{Broker, Cluster, Command, HANG_TIMEOUT, Process, eventually, free_address};
use wire::messages::*;

/// Creates a topic. TOPIC_ALREADY_EXISTS counts as success, because an earlier attempt may have
/// succeeded despite a controller failover.
fn ensure_topic(client: &mut Client, topic: &str, partitions: i32) -> Option<()> {
    let reported = client.try_create(topic, partitions);
    matches!(reported, ErrorCode::None | ErrorCode::TopicAlreadyExists).then_some(())
}

/// Three stopped nodes with these additional flags.
fn new_cluster(flags: &[&str]) -> Cluster {
    let common = ["--default.replication.factor=3", "--min.insync.replicas=2", "--weir.shards=1"];
    Cluster::new(1..=3, |_| small_broker(&common).args(flags))
}

fn started_cluster(flags: &[&str]) -> Cluster {
    let mut cluster = new_cluster(flags);
    cluster.start();
    cluster
}

/// Starts the node at `index` with the controller at `known` as its only bootstrap server.
fn spawn_through(cluster: &mut Cluster, index: usize, known: usize) {
    const FLAG: &str = "--controller.quorum.bootstrap.servers=";
    let node = &mut cluster.nodes[index];
    node.args.retain(|arg| !arg.starts_with(FLAG));
    node.args.push(format!("{FLAG}{}", cluster.controllers[known]));
    node.spawn().unwrap();
}

/// Runs `weir cluster` and returns whether it succeeded, and its output.
fn run_admin(cluster: &Cluster, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(WEIR);
    let output = command
        .args(["cluster", "-b", &cluster.bootstrap_servers()])
        .args(arguments)
        .output()
        .unwrap();
    // Include stderr only on failure. On success it has only warnings, which would break parsing.
    let why = if output.status.success() { Vec::new() } else { output.stderr };
    (output.status.success(), String::from_utf8([output.stdout, why].concat()).unwrap())
}

/// The rows that a `weir cluster` command prints, or none if it fails.
fn rows(cluster: &Cluster, arguments: &[&str]) -> Vec<Value> {
    let (_, output) = run_admin(cluster, &[arguments, &["--format", "json"]].concat());
    serde_json::from_str(&output).unwrap_or_default()
}

/// Runs `weir cluster restart-check` and returns whether the restart is safe, and the output.
fn may_restart(cluster: &Cluster, arguments: &[&str]) -> (bool, String) {
    run_admin(cluster, &[&["restart-check"], arguments].concat())
}

/// Retries a `weir cluster` command until it succeeds.
fn retry_admin(cluster: &Cluster, arguments: &[&str]) {
    eventually(&format!("{arguments:?} succeeds"), || {
        let (is_done, message) = run_admin(cluster, arguments);
        is_done.then_some(()).ok_or(message)
    });
}

/// Waits until the voters are exactly `wanted`, and returns the ID of the active controller.
fn wait_for_voters(cluster: &Cluster, wanted: &[i64]) -> i64 {
    eventually(&format!("the voters are {wanted:?}"), || {
        let rows = rows(cluster, &["controllers"]);
        let are = |roles: &[&str]| -> Vec<i64> {
            let of = rows.iter().filter(|row| roles.iter().any(|role| row["role"] == *role));
            of.filter_map(|row| row["controller"].as_i64()).collect()
        };
        match are(&["leader"])[..] {
            [active] if are(&["leader", "follower"]) == wanted => Ok(active),
            _ => Err(rows),
        }
    })
}

/// Creates topic `t` with one partition on these brokers. Returns a client of the first broker,
/// which is the leader.
fn with_topic_on(cluster: &Cluster, broker_ids: &[i32], min_isr: &str) -> Client {
    let placed = CreatableReplicaAssignment { partition_index: 0, broker_ids: broker_ids.to_vec() };
    let (name, value) = ("min.insync.replicas".to_owned(), Some(min_isr.to_owned()));
    let topic = CreatableTopic {
        name: "t".to_owned(),
        assignments: vec![placed],
        configs: vec![CreatableTopicConfig { name, value }],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    on_any_broker(cluster, |client| {
        let response: DescribeClusterResponse = client.call(&DescribeClusterRequest::default(), 0);
        response.brokers.iter().find(|broker| broker.broker_id == broker_ids[0])?;
        let created: CreateTopicsResponse = client.call(&request, 7);
        let created = ErrorCode::from_code(created.topics[0].error_code);
        matches!(created, ErrorCode::None | ErrorCode::TopicAlreadyExists).then_some(())
    });
    cluster.nodes[broker_ids[0] as usize - 1].client()
}

/// Calls `probe` with a client of each reachable broker in turn, until it returns `Some`.
#[track_caller]
fn on_any_broker<T>(cluster: &Cluster, mut probe: impl FnMut(&mut Client) -> Option<T>) -> T {
    eventually("a broker meets the condition", || {
        let mut reachable =
            cluster.nodes.iter().filter(|node| TcpStream::connect(&node.address).is_ok());
        reachable.find_map(|node| probe(&mut node.client()))
    })
}

#[test]
fn acknowledged_records_survive_killing_all_nodes() {
    let mut cluster = started_cluster(&[]);
    on_any_broker(&cluster, |client| ensure_topic(client, "t", 1));
    let mut acknowledged = Vec::new();
    for round in 0..3 {
        for records in 1..=5 {
            let frame = batch(records, 100);
            let offset = on_any_broker(&cluster, |client| match client.produce("t", -1, &frame) {
                Some((0, offset)) => Some(offset),
                _ => None,
            });
            acknowledged.push(offset);
        }
        cluster.kill_all();
        cluster.start();
        let found: BTreeMap<i64, u32> = on_any_broker(&cluster, |client| {
            let (found, error) = fetch_all(client, 0, 0);
            // The first broker to restart may not know the high watermark yet.
            let has_all = acknowledged.iter().all(|offset| found.contains_key(offset));
            (error == ErrorCode::None && has_all).then_some(found)
        });
        assert!(found.len() >= acknowledged.len(), "round {round}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cluster_grows_from_one_node_and_changes_voters() {
    let mut cluster = new_cluster(&[]);
    spawn_through(&mut cluster, 0, 0);
    assert_eq!(wait_for_voters(&cluster, &[1]), 1);
    for which in [1, 2] {
        spawn_through(&mut cluster, which, 0);
        let at = cluster.controllers[which].clone();
        retry_admin(&cluster, &["add-controller", &at]);
        let (is_done, output) = run_admin(&cluster, &["add-controller", &at]);
        assert!(is_done && output.contains("is already a voter"), "{output}");
        let broker = cluster.nodes[which].address.clone();
        assert!(
            run_admin(&cluster, &["add-controller", &broker]).1.contains("is not a controller")
        );
    }
    wait_for_voters(&cluster, &[1, 2, 3]);
    on_any_broker(&cluster, |client| ensure_topic(client, "t", 3));
    retry_admin(&cluster, &["balance", "--replication-factor", "2", "--without", "3", "--execute"]);
    let (_, message) = run_admin(&cluster, &["balance", "--execute"]);
    assert!(!message.contains(": 0 replicas"), "every broker has replicas again: {message}");
    // Replace the disk of node 1. The node must become a voter again without an `add-controller`
    // command.
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.nodes[0].data()).unwrap();
    on_any_broker(&cluster, |client| ensure_topic(client, "u", 1));
    spawn_through(&mut cluster, 0, 2);
    let has_all = |row: &Value| row["role"] == "follower" && row["lag"].as_i64() == Some(0);
    eventually("controller 1 rejoins the quorum", || {
        rows(&cluster, &["controllers"]).iter().any(|row| row["controller"] == 1 && has_all(row))
    });
    // Remove the active controller. One of the remaining voters takes over.
    let active = wait_for_voters(&cluster, &[1, 2, 3]);
    retry_admin(&cluster, &["remove-controller", &active.to_string()]);
    let left: Vec<i64> = [1, 2, 3].into_iter().filter(|id| *id != active).collect();
    assert_ne!(wait_for_voters(&cluster, &left), active);
    on_any_broker(&cluster, |client| ensure_topic(client, "v", 1));
    assert!(
        run_admin(&cluster, &["remove-controller", &active.to_string()])
            .1
            .contains("is not a voter")
    );
}

/// Two of three controllers lose their disks. The quorum is unavailable until the operator recovers
/// it on the survivor.
#[test]
#[ignore = "slow: cargo xtask check"]
fn last_controller_recovers_quorum_on_operator_command() {
    let mut cluster = started_cluster(&[]);
    wait_for_voters(&cluster, &[1, 2, 3]);
    // The surviving node must have both the record and the topic's metadata.
    on_any_broker(&cluster, |client| {
        let response: DescribeClusterResponse = client.call(&DescribeClusterRequest::default(), 0);
        (response.brokers.len() == 3).then_some(())
    });
    on_any_broker(&cluster, |client| ensure_topic(client, "t", 1));
    eventually("controller 1 has caught up", || {
        rows(&cluster, &["controllers"]).iter().any(|row| row["controller"] == 1 && row["lag"] == 0)
    });
    let offset = on_any_broker(&cluster, |client| match client.produce("t", -1, &batch(3, 100)) {
        Some((0, offset)) => Some(offset),
        _ => None,
    });
    let recover_quorum = |cluster: &Cluster, more: &[&str]| {
        let mut command = Command::new(WEIR);
        let output = command.arg("recover-quorum").arg(cluster.nodes[0].data()).args(more);
        let output = output.output().unwrap();
        let reported = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(reported).unwrap())
    };
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(!done && message.contains("another process holds the lock"), "{message}");
    cluster.kill(0);
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(!done && message.contains("still responds"), "{message}");
    for which in [1, 2] {
        cluster.kill(which);
        std::fs::remove_dir_all(cluster.nodes[which].data()).unwrap();
    }
    // A supervisor restarts a lost node with an empty disk, and it learns the survivor's old epoch.
    for which in [0, 2] {
        cluster.nodes[which].spawn().unwrap();
    }
    eventually("controller 3 has stored an epoch", || stored_epoch(&cluster.nodes[2]) > Some(0));
    for which in [0, 2] {
        cluster.kill(which);
    }
    let non_kafka_listener = std::net::TcpListener::bind(&cluster.controllers[1]);
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(!done && message.contains("still responds"), "{message}");
    drop(non_kafka_listener.unwrap());
    let (done, message) = recover_quorum(&cluster, &[]);
    assert!(done && message.contains("Nothing was changed"), "{message}");
    let (done, message) = recover_quorum(&cluster, &["--execute"]);
    assert!(done && message.contains("is now the only voter"), "{message}");
    cluster.nodes[0].spawn().unwrap();
    wait_for_voters(&cluster, &[1]);
    // The survivor shut down uncleanly while the lost brokers were in the ISR, so it leads only
    // after the operator requests an unclean election.
    eventually("broker 1 leads", || {
        run_admin(&cluster, &["elect-leaders", "--unclean", "t"]);
        matches!(&rows(&cluster, &["partitions", "t"])[..], [row] if row["leader"] == 1)
    });
    for which in [1, 2] {
        cluster.nodes[which].spawn().unwrap();
        let at = cluster.controllers[which].clone();
        retry_admin(&cluster, &["add-controller", &at]);
    }
    wait_for_voters(&cluster, &[1, 2, 3]);
    on_any_broker(&cluster, |client| fetch_all(client, 0, 0).0.contains_key(&offset).then_some(()));
    on_any_broker(&cluster, |client| ensure_topic(client, "u", 3));
}

fn stored_epoch(node: &Broker) -> Option<i64> {
    let state = std::fs::read(node.data().join("__cluster_metadata-0/controller.json")).ok()?;
    serde_json::from_slice::<Value>(&state).ok()?["epoch"].as_i64()
}

const WAITS_FOR_SPACE: &str = "The controller is waiting for free disk space";
const COMBINED_NODE_ARGS: [&str; 2] = ["--process.roles=broker,controller", "--node.id=1"];

/// Starts a standalone broker and produces one record to topic `t`.
fn standalone_with_record() -> Broker {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(1, 100)), Some((0, 0)));
    broker
}

fn await_its_record(broker: &Broker) {
    eventually("the record is readable", || {
        fetch_all(&mut broker.client(), 0, 0).0.contains_key(&0)
    });
}

/// Simulates a power loss that kept only the first of the metadata log's first two batches. The
/// node must bootstrap the cluster again with all its topics.
#[test]
fn interrupted_cluster_bootstrap_loses_no_topic() {
    let mut broker = standalone_with_record();
    broker.kill_and_restart_with(&COMBINED_NODE_ARGS);
    await_its_record(&broker);
    broker.kill();
    let metadata = broker.data().join("__cluster_metadata-0");
    let log = metadata.join("00000000000000000000.log");
    let bytes = std::fs::read(&log).unwrap();
    let first = 12 + i32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
    std::fs::write(&log, &bytes[..first]).unwrap();
    let kept = metadata.join("controller.json");
    let mut reported: Value = serde_json::from_slice(&std::fs::read(&kept).unwrap()).unwrap();
    reported["synced_to"] = 0.into();
    std::fs::write(&kept, reported.to_string()).unwrap();
    std::fs::remove_file(broker.data().join("member-of")).unwrap();
    broker.kill_and_restart();
    await_its_record(&broker);
}

#[test]
fn foreign_metadata_log_fails_startup_and_keeps_local_topics() {
    let mut broker = standalone_with_record();
    let mut other = start_broker(&COMBINED_NODE_ARGS);
    let metadata = format!("--metadata.log.dir={}", other.data().display());
    other.kill();
    broker.kill();
    let message =
        failure_log(small_broker(&COMBINED_NODE_ARGS).args([metadata]).log_dirs(broker.data()));
    assert!(message.contains("does not include the topics in log.dirs"), "{message}");
    broker.kill_and_restart();
    await_its_record(&broker);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn sole_replica_on_new_disk_leads_only_after_unclean_election() {
    let mut cluster = new_cluster(&[]);
    spawn_through(&mut cluster, 0, 0);
    let disks = ["a", "b"].map(|name| cluster.nodes[0].home().join(name));
    let (join, address) = (&cluster.controllers[0], &cluster.nodes[1].address);
    cluster.nodes[1] =
        small_broker(&["--join", join, "--node.id=2", "--weir.shards=1", "--listeners", address])
            .log_dirs(format!("{},{}", disks[0].display(), disks[1].display()))
            .start();
    let mut leader = with_topic_on(&cluster, &[2], "1");
    // First lose only the log directory that has the replica, then all log directories.
    for are_all_lost in [false, true] {
        write_until(&mut leader, ErrorCode::None, &[2]);
        let has_it =
            |disk: &&std::path::PathBuf| disk.join("partitions").read_dir().unwrap().count() > 0;
        // The controller learns the replica's directory assignment shortly after the replica is
        // created.
        std::thread::sleep(Duration::from_secs(1));
        cluster.nodes[1].stop();
        cluster.kill(1);
        let lost = disks.iter().filter(|disk| are_all_lost || has_it(disk));
        lost.for_each(|disk| std::fs::remove_dir_all(disk).unwrap());
        cluster.nodes[1].restart();
        eventually("broker 2 is unfenced", || {
            rows(&cluster, &["brokers"]).get(1).is_some_and(|row| row["state"] == "unfenced")
        });
        assert_eq!(
            rows(&cluster, &["partitions", "--offline"]).len(),
            1,
            "offline before the election"
        );
        retry_admin(&cluster, &["elect-leaders", "--unclean", "t"]);
        leader = cluster.nodes[1].client();
        let first = eventually("the leader accepts records", || {
            leader.produce("t", -1, &batch(1, 100)).filter(|reported| reported.0 == 0)
        });
        assert_eq!(first, (0, 0));
    }
}

#[test]
fn corrupt_sole_replica_is_kept_when_elected_as_last_known_leader() {
    let mut broker = standalone_with_record();
    broker.stop();
    let partition = broker.data().join("partitions").read_dir().unwrap().next().unwrap();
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
    let dir = temporary();
    let listeners = format!("--listeners={},CONTROLLER://{}", free_address(), free_address());
    for [first, second] in [["a", "b"], ["b", "a"]] {
        let dirs = format!("--log.dirs={0}/{first},{0}/{second}", dir.path().display());
        let mut node =
            small_broker(&COMBINED_NODE_ARGS).args([&dirs, &listeners, "--weir.shards=1"]).start();
        node.wait_for_log(&["The broker has started."]);
        node.stop();
    }
    assert!(!dir.path().join("b/__cluster_metadata-0").exists());
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn interrupted_move_of_all_replicas_off_a_broker_completes_when_balance_is_rerun() {
    let cluster = started_cluster(&[]);
    wait_for_voters(&cluster, &[1, 2, 3]);
    let mut leader = with_topic_on(&cluster, &[3], "1");
    write_until(&mut leader, ErrorCode::None, &[3]);
    (0..100).for_each(|_| assert_eq!(leader.produce("t", -1, &batch(50, 1000)).unwrap().0, 0));
    let address = cluster.nodes[2].address.clone();
    let admin = |arguments: &[&str]| {
        let mut command = Command::new(WEIR);
        command.args(arguments).args(["-b", &address]).stdout(Stdio::piped()).stderr(Stdio::null());
        command
    };
    let reports =
        |arguments: &[&str]| String::from_utf8(admin(arguments).output().unwrap().stdout).unwrap();
    let is_throttled =
        || reports(&["config", "describe", "topic", "t"]).contains("throttled.replicas");
    let drain = ["cluster", "balance", "--without", "3", "--execute", "--throttle", "1000"];
    retry_admin(&cluster, &drain[1..4]);
    let first = Process::spawn(&mut admin(&drain)).unwrap();
    eventually("the move has started", || {
        reports(&drain[..4]).contains("1 partitions are being reassigned")
    });
    drop(first);
    assert!(is_throttled());
    let ran = admin(&[&drain[..6], &["100000000"]].concat()).output().unwrap();
    let message = String::from_utf8(ran.stdout).unwrap();
    assert!(ran.status.success() && message.contains("broker 3: 0 replicas"), "{message}");
    eventually("the throttle is removed", || !is_throttled());
    // Simulate a throttle left over from a move that finished after the command was killed.
    let marked = "follower.replication.throttled.replicas=0:1,1000000000:1";
    let set = ["config", "set", "topic", "t", marked];
    let ran = admin(&set).stderr(Stdio::piped()).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    assert!(is_throttled(), "a setting is visible once its change has returned");
    let ran = admin(&drain).stderr(Stdio::piped()).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    eventually("the throttle is removed", || !is_throttled());
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cluster_describe_without_quorum_reports_state_and_suggests_recovery() {
    let mut cluster = started_cluster(&[]);
    on_any_broker(&cluster, |client| ensure_topic(client, "t", 1));
    retry_admin(&cluster, &["restart-check", "1"]);
    [1, 2].into_iter().for_each(|which| cluster.kill(which));
    eventually("describe reports the lost quorum", || {
        let (is_done, message) = run_admin(&cluster, &["describe"]);
        let tells_all = ["none responds", "partitions without leader", "recover-quorum"]
            .iter()
            .all(|part| message.contains(part));
        (!is_done && tells_all).then_some(()).ok_or(message)
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn restart_check_passes_only_when_other_replicas_are_in_sync() {
    let mut cluster = started_cluster(&[]);
    on_any_broker(&cluster, |client| ensure_topic(client, "t", 3));
    let (may, message) = may_restart(&cluster, &["2", "--wait"]);
    assert!(may && message.contains("node 2 may be restarted"), "{message}");
    assert!(!may_restart(&cluster, &["7"]).0, "node 7 does not exist");
    cluster.kill(2);
    eventually("the check names the replica", || {
        let (may, message) = may_restart(&cluster, &["2"]);
        !may && message.contains("t-0") && message.contains("[3] not in sync")
    });
    // Node 3 is the one that is down, so it may restart. Retry, because if it was the active
    // controller, its successor must first hear from the other voter.
    retry_admin(&cluster, &["restart-check", "3"]);
    cluster.nodes[2].spawn().unwrap();
    assert!(may_restart(&cluster, &["2", "--wait"]).0);
}

#[test]
fn envelope_with_unsupported_request_returns_unsupported_version() {
    let controller = lone_controller(4096);
    let mut broker = controller.client();
    // The cases are AlterPartitionReassignments v99, an unknown API key, and a truncated header.
    for request in [&[0, 45, 0, 99, 0, 0, 0, 1, 0, 0, 0][..], &[3, 232, 0, 0, 0, 0, 0, 1], &[0]] {
        let envelope = EnvelopeRequest { request_data: request.to_vec(), ..Default::default() };
        eventually("the controller is active", || {
            let response: EnvelopeResponse = broker.call(&envelope, 0);
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::UnsupportedVersion => true,
                // The controller has not been elected yet.
                ErrorCode::NotController => false,
                other => panic!("{request:?}: {other:?}"),
            }
        });
    }
}

/// Starts a single controller that is limited to `open_files` file descriptors.
fn lone_controller(open_files: u64) -> Broker {
    let args = ["--process.roles=controller", "--listeners=CONTROLLER://127.0.0.1:0"];
    small_broker(&args).open_files(open_files).start()
}

/// Returns the number of controllers in a DescribeCluster response.
fn controller_count(client: &mut Client) -> usize {
    let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    client.call::<_, DescribeClusterResponse>(&request, 1).brokers.len()
}

#[test]
fn idle_connections_do_not_lock_clients_out_of_controller() {
    let controller = lone_controller(256);
    let mut speaks = controller.client();
    let mut silent = Vec::new();
    for number in 0..400 {
        silent.push(TcpStream::connect(&controller.address).unwrap());
        if number % 5 == 0 {
            assert_eq!(controller_count(&mut speaks), 1);
        }
    }
    assert_eq!(controller_count(&mut controller.client()), 1);
}

#[test]
fn controller_limits_memory_held_by_incomplete_requests() {
    let controller = lone_controller(4096);
    let begin = |_| {
        let mut client = controller.client();
        client.send(&(4_i32 << 20).to_be_bytes());
        client
    };
    let mut dripping: Vec<Client> = (0..40).map(begin).collect();
    assert_eq!(controller_count(&mut controller.client()), 1);
    let mut is_open = |number: usize, timeout| {
        let stream = &mut dripping[number].stream;
        stream.set_read_timeout(Some(timeout)).unwrap();
        let read = stream.read(&mut [0]);
        read.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    };
    assert!(!is_open(0, HANG_TIMEOUT), "incomplete requests are limited to 64 MiB");
    assert!(is_open(39, Duration::from_secs(1)), "the newest connection stays open");
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn a_controller_on_a_full_disk_waits_for_space() {
    let small = Mounted::tmpfs(1 << 20);
    let metadata = format!("--metadata.log.dir={}", small.0.path().display());
    let mut node = small_broker(&["--process.roles=broker,controller", &metadata]).start();
    let filler = small.0.path().join("filler");
    // Empty the file in which the controller reserves disk space, so that space is used up too.
    std::fs::write(small.0.path().join("__cluster_metadata-0/reserve"), "").unwrap();
    let written = std::fs::write(&filler, vec![1; 2 << 20]);
    assert!(written.is_err(), "the disk is full");
    // The records of 200 partitions do not fit in the metadata log's last allocated block.
    let mut client = node.client();
    let creating = std::thread::spawn(move || client.try_create("t", 200));
    node.wait_for_log(&[WAITS_FOR_SPACE]);
    assert!(node.is_running(), "the node keeps running");
    assert!(!creating.is_finished(), "the response waits until the records are durable");
    std::fs::remove_file(&filler).unwrap();
    assert_eq!(creating.join().unwrap(), ErrorCode::None);
}

/// Starts these nodes, of which at least one is misconfigured, and asserts that the first to exit
/// logs `expected`.
#[track_caller]
fn assert_exits_with(expected: &str, nodes: &[&[&str]]) {
    let mut nodes: Vec<_> = nodes.iter().map(|args| small_broker(args)).collect();
    nodes.iter_mut().for_each(|node| node.spawn().unwrap());
    let ended = eventually("a node exits", || nodes.iter_mut().position(|node| !node.is_running()));
    let log = nodes[ended].log();
    assert!(log.contains(expected), "{expected:?} is not in {log:?}");
}

#[test]
fn misconfigured_controller_exits_with_reason() {
    let dir = temporary();
    let at = |name: &str| format!("--log.dirs={}", dir.path().join(name).display());
    let [one, two, three] = [(); 3].map(|()| free_address());
    let listener = |address: &str| format!("--listeners=CONTROLLER://{address}");
    let servers = |list: &str| format!("--controller.quorum.bootstrap.servers={list}");
    let (controller, combined) =
        ("--process.roles=controller", "--process.roles=broker,controller");
    let alone =
        small_broker(&[controller, "--node.id=1", &listener(&one), &servers(&one), &at("1")])
            .start();
    // A controller listens before it locks its directory and records its node ID there.
    alone.wait_for_log(&["This controller is active."]);
    let elsewhere = [controller, "--node.id=1", &listener(&two), &servers(&one), &at("1")];
    assert_exits_with("another process holds the lock", &[&elsewhere]);
    drop(alone);
    let renamed = [controller, "--node.id=3", &listener(&one), &servers(&one), &at("1")];
    assert_exits_with("belongs to the controller with node.id=1, not 3", &[&renamed]);
    let unnamed = "--listeners=127.0.0.1:0";
    assert_exits_with("no controller listener", &[&[controller, "--node.id=1", unnamed]]);
    assert_exits_with(
        "no controller listener",
        &[&[combined, "--node.id=1", unnamed, &servers(&one)]],
    );
    // Two controllers have the same node ID.
    let both = servers(&format!("{two},{three}"));
    assert_exits_with(
        "each needs a unique id",
        &[
            &[controller, "--node.id=5", &listener(&two), &both],
            &[controller, "--node.id=5", &listener(&three), &both],
        ],
    );
}

/// Produces to `t` with acks=all until the error code is `wanted` and the ISR is `in_sync`.
fn write_until(leader: &mut Client, wanted: ErrorCode, in_sync: &[i32]) {
    eventually(&format!("the error is {wanted:?} and the ISR is {in_sync:?}"), || {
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
        (error == wanted.code() && found == in_sync).then_some(()).ok_or((error, found))
    });
}

#[test]
fn stalled_follower_is_removed_from_isr_quickly() {
    // With these timeouts, neither fencing nor the lag time can shrink the ISR during the test.
    let mut cluster = started_cluster(&[
        "--broker.session.timeout.ms=600000",
        "--replica.lag.time.max.ms=600000",
        "--weir.replica.slow.ms=400",
    ]);
    let slow = if wait_for_voters(&cluster, &[1, 2, 3]) == 3 { 2 } else { 3 };
    let mut leader = with_topic_on(&cluster, &[1, 2, 3], "2");
    write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
    cluster.nodes[slow - 1].process().signal("STOP").unwrap();
    write_until(&mut leader, ErrorCode::None, &[1, 5 - slow as i32]);
    cluster.nodes[slow - 1].process().signal("CONT").unwrap();
    write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
}

#[test]
fn sole_in_sync_leader_without_controller_rejects_writes() {
    let mut cluster = started_cluster(&[
        "--broker.session.timeout.ms=4000",
        "--broker.heartbeat.interval.ms=200",
    ]);
    let mut leader = with_topic_on(&cluster, &[1, 2], "1");
    write_until(&mut leader, ErrorCode::None, &[1, 2]);
    cluster.kill(1);
    write_until(&mut leader, ErrorCode::None, &[1]);
    cluster.kill(2);
    write_until(&mut leader, ErrorCode::NotLeaderOrFollower, &[1]);
    let topics = vec![WritableTxnMarkerTopic { name: "t".to_owned(), partition_indexes: vec![0] }];
    let markers = vec![WritableTxnMarker { producer_id: 7, topics, ..Default::default() }];
    let response: WriteTxnMarkersResponse = leader.call(&WriteTxnMarkersRequest { markers }, 1);
    let error = ErrorCode::from_code(response.markers[0].topics[0].partitions[0].error_code);
    assert_eq!(error, ErrorCode::NotLeaderOrFollower);
    cluster.nodes[2].spawn().unwrap();
    write_until(&mut leader, ErrorCode::None, &[1]);
}

#[test]
fn shadow_replica_has_all_records_and_never_joins_isr() {
    let mut cluster = new_cluster(&[]);
    cluster.nodes[2].args.push("--weir.replica.mode=shadow".to_owned());
    cluster.start();
    let mut leader = with_topic_on(&cluster, &[1, 2, 3], "2");
    write_until(&mut leader, ErrorCode::None, &[1, 2]);
    eventually("the shadow replica has all records", || {
        fetch_all(&mut leader, 0, 0).0 == fetch_all(&mut cluster.nodes[2].client(), 0, 0).0
    });
    write_until(&mut leader, ErrorCode::None, &[1, 2]);
    // The admin commands must not wait for a shadow replica that a reassignment has added.
    let plan = cluster.nodes[0].home().join("plan.json");
    for replicas in ["[1,2]", "[1,2,3]"] {
        let one = format!(r#"{{"topic":"t","partition":0,"replicas":{replicas}}}"#);
        std::fs::write(&plan, format!(r#"{{"version":1,"partitions":[{one}]}}"#)).unwrap();
        retry_admin(&cluster, &["reassign", "execute", plan.to_str().unwrap()]);
    }
    eventually("broker 2 may restart", || {
        may_restart(&cluster, &["2", "--allow-downtime", "--format", "json"]).1.trim() == "[]"
    });
    retry_admin(&cluster, &["balance"]);
    let (is_done, message) = run_admin(&cluster, &["balance", "--without", "3", "--execute"]);
    assert!(!is_done && message.contains("broker 3 still has 1 replicas"), "{message}");
    cluster.nodes[2].stop();
    cluster.nodes[2].args.retain(|arg| !arg.ends_with("=shadow"));
    cluster.nodes[2].spawn().unwrap();
    write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
}

#[test]
fn idle_partition_is_replicated_immediately_after_append() {
    // With this lag time, no periodic fetch of all partitions happens during the test.
    let cluster = started_cluster(&["--replica.lag.time.max.ms=600000"]);
    let mut leader = with_topic_on(&cluster, &[1, 2, 3], "3");
    for round in 0..3 {
        write_until(&mut leader, ErrorCode::None, &[1, 2, 3]);
        // A metadata change triggers a fetch of all partitions, which finds this partition idle.
        leader.create(&format!("other-{round}"), 3);
        std::thread::sleep(Duration::from_secs(1));
        let is_acknowledged = |_| leader.produce("t", -1, &batch(1, 100)).unwrap().0 == 0;
        assert!((0..2).any(is_acknowledged), "round {round}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn broker_joins_through_one_controller_address_or_reports_why_not() {
    let mut clusters = [new_cluster(&[]), new_cluster(&[])];
    for cluster in &mut clusters {
        spawn_through(cluster, 0, 0);
        wait_for_voters(cluster, &[1]);
    }
    let [ours, other] = &clusters;
    let home = ours.nodes[0].home();
    let logs = |mut node: Broker, wanted: &str| {
        node.spawn().unwrap();
        node.wait_for_log(&[wanted]);
        node
    };
    let join = |address: &str, id: &str| {
        small_broker(&["--join", address, "--node.id", id, "--weir.shards=1"])
            .log_dirs(home.join(id))
    };
    logs(small_broker(&["--join=127.0.0.1:1"]), "needs --node.id");
    logs(join(&ours.nodes[0].address, "3"), "is not a controller");
    logs(join(&ours.controllers[0], "1"), "choose another ID");
    let mut joined = logs(join(&ours.controllers[0], "2"), "The broker has started.");
    let copy = home.join("copy");
    // Ignore the exit status, because the running broker creates and deletes files during the copy.
    Command::new("cp").arg("-a").args([joined.data(), &copy]).status().unwrap();
    logs(join(&ours.controllers[0], "2").log_dirs(&copy), "if this one is a clone");
    let strange = other.controllers[0].clone();
    assert!(run_admin(ours, &["add-controller", &strange]).1.contains("belongs to cluster"));
    let forget = UnregisterBrokerRequest { broker_id: 2 };
    let response: UnregisterBrokerResponse =
        on_any_broker(ours, |client| Some(client.call(&forget, 0)));
    assert_eq!(response.error_code, 0);
    joined.wait_for_log(&["is no longer valid: another process registered"]);
    joined.process().exit_status().unwrap();
    logs(join(&other.controllers[0], "2"), "log.dirs belongs to cluster");
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn standalone_topics_are_imported_again_if_bootstrap_did_not_commit() {
    let small = Mounted::tmpfs(1 << 20);
    let mut broker = standalone_with_record();
    broker.kill();
    // There is space for the controller's identity and vote, but not for its metadata log.
    let ballast = small.0.path().join("ballast");
    let (elsewhere, log) = (broker.data().join("metadata"), "00000000000000000000.log");
    let dir = elsewhere.join("__cluster_metadata-0");
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(small.0.path().join(log), "").unwrap();
    std::os::unix::fs::symlink(small.0.path().join(log), dir.join(log)).unwrap();
    assert!(std::fs::write(&ballast, vec![0; 2 << 20]).is_err());
    let metadata = format!("--metadata.log.dir={}", elsewhere.display());
    let mut node = small_broker(&COMBINED_NODE_ARGS).args([&metadata]).log_dirs(broker.data());
    node.spawn().unwrap();
    eventually("three attempts have failed", || node.log().matches(WAITS_FOR_SPACE).count() >= 3);
    drop(node);
    std::fs::remove_file(ballast).unwrap();
    broker.kill_and_restart_with(&[COMBINED_NODE_ARGS[0], COMBINED_NODE_ARGS[1], &metadata]);
    await_its_record(&broker);
}
