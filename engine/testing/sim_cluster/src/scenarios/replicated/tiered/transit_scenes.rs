//! Scripted loads for replication through the bucket and for tiered storage, with a store that limits
//! the rate of each request. All times are simulated.

use crate::clients::peer::batch_of;
use crate::scenarios::replicated::tiered::stage::{Stage, batch, is_data, produce};
use fake_store::{FakeStore, Fault, Operation};
use std::time::Duration;

/// AWS's estimate of the rate of one request.
const REQUEST_BYTES_PER_S: u64 = 20_000_000;
const INTERVAL: &str = "weir.remote.replication.interval.ms";
const FOLLOWER: i32 = 2;

/// Starts a leader and a follower in two racks, and writes until records travel through the bucket.
fn two_racks(settings: &[(&'static str, &str)]) -> Stage {
    let usual = [("replica.lag.time.max.ms", "30000"), ("log.segment.bytes", "4194304")];
    let mut stage = Stage::new(0, 2, FakeStore::new(), &[&usual, settings].concat());
    stage.run.racks = &["a", "b"];
    // Smaller buffers would make some connections slower than the store.
    stage.run.world.set_socket_buffers(1 << 20);
    for broker in 1..=2 {
        stage.kill(broker);
        stage.rejoin(broker);
    }
    stage.create_topic_with(1, 2, Vec::new());
    stage.store.clear_faults();
    stage.store.set_request_rate(REQUEST_BYTES_PER_S);
    while fetched_bytes(&mut stage, "bucket") == 0.0 {
        append(&mut stage, 1, 1000);
        stage.pass(250);
    }
    until_committed(&mut stage);
    stage
}

fn fetched_bytes(stage: &mut Stage, path: &str) -> f64 {
    stage.metric(FOLLOWER, &format!("weir_remote_replication_bytes_total{{path=\"{path}\"}}"))
}

/// Produces records of this size with acks=1, which does not wait for the follower.
fn append(stage: &mut Stage, count: usize, bytes: usize) {
    let values: Vec<u64> = (0..count).map(|_| stage.run.shared.next_value()).collect();
    let written = stage.run.run_client(async move |mut leaders| {
        let mut written = Vec::new();
        for value in values {
            let mut record = value.to_be_bytes().to_vec();
            record.resize(bytes, 0);
            written.push((produce(&mut leaders, 0, 1, &batch_of(&record, None)).await, value));
        }
        written
    });
    stage.written.extend(written);
}

/// Waits until acks=all would have acknowledged all records, and returns the time that this took.
fn until_committed(stage: &mut Stage) -> Duration {
    let started = stage.run.world.now();
    while stage.offsets().1 < stage.written.len() as i64 {
        assert!(stage.run.world.now() < started + Duration::from_secs(60), "replication stalls");
        stage.pass(50);
    }
    Duration::from_nanos(stage.run.world.now().since(started))
}

#[test]
fn burst_into_one_idle_partition_travels_through_the_bucket_within_a_few_round_trips() {
    let mut stage = two_racks(&[(INTERVAL, "1000")]);
    let direct = fetched_bytes(&mut stage, "direct");
    append(&mut stage, 40, 1_000_000);
    let took = until_committed(&mut stage);
    assert_eq!(fetched_bytes(&mut stage, "direct"), direct);
    assert!(took < Duration::from_secs(4), "{took:?}");
}

#[test]
fn explicit_fetch_size_is_obeyed_and_the_next_response_does_not_wait_for_the_interval() {
    for name in ["fetch.max.bytes", "replica.fetch.response.max.bytes", "replica.fetch.max.bytes"] {
        let mut stage = two_racks(&[(INTERVAL, "1000"), (name, "32768")]);
        let direct = fetched_bytes(&mut stage, "direct");
        append(&mut stage, 30, 10_000);
        let took = until_committed(&mut stage);
        let largest = stage.store.take_requests().iter().map(|request| request.body_bytes).max();
        assert!(largest < Some(33_000), "{name}: {largest:?}");
        assert_eq!(fetched_bytes(&mut stage, "direct"), direct, "{name}");
        assert!(took < Duration::from_secs(3), "{name}: {took:?}");
    }
}

#[test]
fn interval_far_below_the_round_trip_keeps_records_in_the_bucket() {
    let mut stage = two_racks(&[(INTERVAL, "1")]);
    stage.store.set_faults(|_| Some(Fault::Delay(Duration::from_millis(150))));
    let direct = fetched_bytes(&mut stage, "direct");
    for _ in 0..20 {
        append(&mut stage, 1, 10_000);
        stage.pass(100);
    }
    until_committed(&mut stage);
    assert_eq!(fetched_bytes(&mut stage, "direct"), direct);
}

#[test]
fn store_that_slows_down_delays_commits_and_loses_no_record() {
    let mut stage = two_racks(&[(INTERVAL, "50")]);
    let direct = fetched_bytes(&mut stage, "direct");
    let times = [REQUEST_BYTES_PER_S, 400_000, 1000].map(|rate| {
        assert_eq!(fetched_bytes(&mut stage, "direct"), direct, "before {rate}");
        stage.store.set_request_rate(rate);
        append(&mut stage, 1, 100_000);
        until_committed(&mut stage)
    });
    assert!(times.is_sorted() && times[2] < Duration::from_secs(2), "{times:?}");
    assert!(fetched_bytes(&mut stage, "direct") > direct, "the last rate is too low");
    // Only what the follower has fsynced survives this.
    for broker in 1..=2 {
        let machine = stage.machine(broker);
        stage.run.world.cut_power(machine);
    }
    stage.pass(1000);
    stage.start_as_unclean_leader(FOLLOWER);
    assert_eq!(stage.read_from(0), stage.written);
}

#[test]
fn tiered_storage_runs_as_many_uploads_at_once_as_the_setting_allows() {
    const UPLOADS: usize = 20;
    let settings = [("weir.remote.uploads.max", &*UPLOADS.to_string())];
    let mut stage = Stage::new(0, 1, FakeStore::new(), &settings).with_topic(UPLOADS as i32 + 4);
    let slow = Fault::Delay(Duration::from_secs(10));
    stage.set_faults(move |request| is_data(request, Operation::Put).then_some(slow));
    stage.run.run_client(async |mut leaders| {
        for partition in 0..UPLOADS as i32 + 4 {
            produce(&mut leaders, partition, -1, &batch(0, None)).await;
        }
    });
    stage.pass(1000);
    let requests = stage.store.take_requests();
    assert_eq!(requests.iter().filter(|it| is_data(it, Operation::Put)).count(), UPLOADS);
}
