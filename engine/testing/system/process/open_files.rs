//! Tests with a low limit on open files. Partitions beyond the limit are still served, and
//! connections beyond it wait.

use crate::common::{BrokerExt, Client, batch, fetch_all, single_node, start_broker};
use runtime::fs::TemporaryDir;
use runtime::left_memory::{self, Run};
use std::path::Path;
use std::time::Duration;
use testkit::{HANG_TIMEOUT, eventually};
use wire::ApiKey;
use wire::messages::{ApiVersionsRequest, Message};

/// Sends a request and returns whether a response arrives within 300 ms.
fn is_served(client: &mut Client) -> bool {
    let request = ApiVersionsRequest::default();
    let frame = client.frame(ApiKey::ApiVersions, 3, |out| request.encode(out, 3));
    client.send(&frame);
    has_response_within(client, Duration::from_millis(300))
}

fn is_served_eventually(client: &mut Client) -> bool {
    is_served(client) || has_response_within(client, HANG_TIMEOUT)
}

fn has_response_within(client: &Client, within: Duration) -> bool {
    client.stream.set_read_timeout(Some(within)).unwrap();
    let received = client.stream.peek(&mut [0]).is_ok_and(|bytes| bytes > 0);
    client.stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    received
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn connections_beyond_the_limit_wait_until_one_is_closed() {
    let broker = start_broker(&["--weir.shards", "2", "--max.connections", "5"]);
    let mut open: Vec<Client> = (0..5).map(|_| broker.client()).collect();
    assert!(open.iter_mut().all(is_served_eventually));
    let mut late: Vec<Client> = (0..4).map(|_| broker.client()).collect();
    assert!(!late.iter_mut().any(is_served), "five are open");
    drop(open.drain(..2));
    // Which connections are accepted next depends on the shard that the kernel chose for each.
    let received = |client: &&Client| has_response_within(client, Duration::from_millis(100));
    eventually("two are accepted", || late.iter().filter(received).count() >= 2);
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(late.iter().filter(received).count(), 2);
    open.clear();
    assert!(
        late.iter().all(|client| has_response_within(client, HANG_TIMEOUT)),
        "all are accepted"
    );
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn low_file_limit_serves_all_partitions_and_queues_excess_clients() {
    const PARTITIONS: i32 = 500;
    // Logs may use 180 of the 400 file descriptors, and 92 are left for connections.
    let mut broker = single_node(&["--weir.shards", "2"]).open_files(400).start();
    let mut client = broker.client();
    client.create("t", PARTITIONS);
    let mut others: Vec<Client> = (0..91).map(|_| broker.client()).collect();
    assert!(others.iter_mut().all(is_served_eventually));
    let mut waits: Vec<Client> = (0..30).map(|_| broker.client()).collect();
    assert!(!waits.iter_mut().take(3).any(is_served));
    let records = batch(3, 100);
    for round in 0..3 {
        let all: Vec<_> = (0..PARTITIONS).map(|partition| (partition, &records[..])).collect();
        let frame = client.produce_frame("t", if round == 1 { -1 } else { 1 }, &all);
        client.send(&frame);
        let produced = client.read_produce_response().unwrap();
        assert!(produced.iter().all(|(_, error, base)| (*error, *base) == (0, 3 * round)));
    }
    drop((others, waits));
    broker.kill_and_restart();
    let mut client = broker.client();
    for partition in 0..PARTITIONS {
        let (found, error) = fetch_all(&mut client, partition, 0);
        assert_eq!((found.len(), error), (3, model::ErrorCode::None), "partition {partition}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn acks_1_records_survive_a_kill_beside_more_orphaned_tail_caches_than_the_file_limit() {
    let memory = TemporaryDir::new(Path::new("/dev/shm"), "orphans").unwrap();
    let args = ["--weir.shards", "1", "--weir.tail.shared", memory.path().to_str().unwrap()];
    let mut broker = single_node(&args).open_files(400).start();
    // The names with this run id are listed before the broker's own file.
    for _ in 0..500 {
        left_memory::make(memory.path(), Path::new("/other"), Run::parse("0"), 1 << 20).unwrap();
    }
    let mut client = broker.client();
    client.create("t", 1);
    for round in 0..3 {
        assert_eq!(client.produce("t", 1, &batch(3, 100)), Some((0, 3 * round)));
    }
    broker.kill_and_restart();
    let (found, error) = fetch_all(&mut broker.client(), 0, 0);
    assert_eq!((found.len(), error), (3, model::ErrorCode::None));
}
