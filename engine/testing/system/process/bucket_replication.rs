//! Tests replication through the bucket on three nodes in three racks, with the fake S3 server.

use crate::common::start_broker;
use crate::monitoring::{page, sum};
use crate::produce_consume::{failure, text};
use crate::three_nodes::three_nodes;
use fake_store::{FakeThread, Fault, Operation};
use std::time::Duration;
use testkit::{Cluster, eventually};

const ON: &str = "weir.remote.replication.enable=true";

fn start(store: &FakeThread, more: &[&str]) -> Cluster {
    let flags: Vec<String> =
        store.settings("weir").iter().map(|(name, value)| format!("--{name}={value}")).collect();
    three_nodes(&[&Vec::from_iter(flags.iter().map(String::as_str)), more].concat())
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn setting_is_rejected_by_name_without_a_store_or_racks() {
    let (store, alone) = (FakeThread::start(), start_broker(&[]));
    let why = failure(&alone.address, &format!("topic create u -c {ON}"), "");
    assert!(why.contains(ON) && why.contains("weir.remote.storage.url"), "{why}");
    let cluster = start(&store, &["--broker.rack=same"]);
    for command in [format!("topic create u -c {ON}"), format!("config set topic t {ON}")] {
        let why = failure(&cluster.nodes[0].address, &command, "");
        assert!(why.contains(ON) && why.contains("broker.rack"), "{why}");
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn busy_topic_uses_the_bucket_and_falls_back_while_the_store_hangs() {
    let store = FakeThread::start();
    let cluster =
        start(&store, &["--broker.rack=rack-{id}", "--weir.remote.replication.min.bytes=20000"]);
    let at = &cluster.nodes[0].address;
    text(at, &format!("topic create big -p 2 -r 3 -c min.insync.replicas=3 -c {ON}"), "");
    let total = |series: &str| {
        cluster.nodes.iter().map(|node| sum(&page(node, "/metrics"), series)).sum::<f64>()
    };
    let through =
        |path: &str| total(&format!("weir_remote_replication_bytes_total{{path=\"{path}\""));
    let (records, mut written) = (format!("{}\n", "x".repeat(999)).repeat(100), 0);
    let mut write_until = |what: &str, path: &str| {
        let before = through(path);
        eventually(what, || {
            text(at, "produce big", &records);
            written += 1;
            through(path) > before + 500_000.0
        });
    };
    write_until("records travel through the bucket", "bucket");
    let isr_changes = total("weir_in_sync_changes_total");
    // The last store responds within each time limit, but is too slow in sum.
    for [get_ms, put_ms] in [[3_600_000, 0], [0, 3_600_000], [450, 450]] {
        let delay = move |operation| {
            Duration::from_millis(if operation == Operation::Get { get_ms } else { put_ms })
        };
        store.with(move |store| {
            store.set_faults(move |request| Some(Fault::Delay(delay(request.operation))))
        });
        write_until("records travel directly", "direct");
        store.with(|store| store.clear_faults());
        write_until("records travel through the bucket again", "bucket");
    }
    assert_eq!(total("weir_in_sync_changes_total"), isr_changes);
    assert_eq!(text(at, "consume big", "").len(), written * records.len());
}
