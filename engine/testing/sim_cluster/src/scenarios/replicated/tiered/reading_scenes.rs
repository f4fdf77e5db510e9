//! Scenarios in which consumers read from a slow or failing store.

use crate::clients::leaders::address_of;
use crate::clients::peer::{Peer, batch_of};
use crate::scenarios::replicated::tiered::stage::{Stage, TOPIC, batch, is_data, produce};
use fake_store::{FakeStore, Fault, Operation};
use model::ErrorCode;
use runtime::{clock, timer};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use testkit::seeds::run_seeds;

#[test]
fn slow_downloads_of_50_partitions_run_in_parallel_and_do_not_delay_a_hot_one() {
    const COLD: i32 = 50;
    const LATENCY: Duration = Duration::from_secs(2);
    const MAX_BYTES: i32 = 4000;
    let cache = [("weir.remote.cache.bytes", "33554432")];
    let mut stage = Stage::new(0, 1, FakeStore::new(), &cache).with_topic(COLD + 1);
    stage.run.run_client(async |mut leaders| {
        for partition in (1..=COLD).cycle().take(5 * COLD as usize) {
            produce(&mut leaders, partition, 1, &batch(partition as u64, None)).await;
        }
    });
    stage.pass(500);
    stage.set("remote.log.copy.disable", "true");
    stage.set_faults(|request| is_data(request, Operation::Get).then_some(Fault::Delay(LATENCY)));
    stage.store.take_requests();
    let mut peer = stage.run.peer_of(1);
    let took_ns = stage.run.run_client(async move |mut leaders| {
        let (began, mut cold) = (clock::now(), BTreeSet::from_iter(1..=COLD));
        while !cold.is_empty() {
            let hot = produce(&mut leaders, 0, 1, &batch(0, None)).await;
            let from: Vec<_> = [(0, hot)].into_iter().chain(cold.iter().map(|p| (*p, 0))).collect();
            // The client's request timeout is far shorter than a download from the bucket.
            let got = peer.fetch_within(TOPIC, &from, false, MAX_BYTES, 300).await.unwrap();
            let records: usize = got.iter().map(|got| got.records.len()).sum();
            assert!(records * batch(0, None).len() <= MAX_BYTES as usize);
            for got in got {
                assert_eq!(got.error, ErrorCode::None);
                assert!(got.partition > 0 || got.records == [(hot, 0)], "{got:?}");
                if got.records.first() == Some(&(0, got.partition as u64)) {
                    cold.remove(&got.partition);
                }
            }
            timer::sleep(Duration::from_millis(100)).await;
        }
        clock::now().since(began)
    });
    let requests = stage.store.take_requests();
    let gets: Vec<_> = requests.iter().filter(|request| is_data(request, Operation::Get)).collect();
    let distinct: BTreeSet<_> =
        gets.iter().map(|get| (&get.key, get.range.as_ref().map(|range| range.start))).collect();
    assert!(gets.len() >= 2 * COLD as usize && gets.len() == distinct.len(), "{gets:?}");
    let took = Duration::from_nanos(took_ns);
    assert!(took > LATENCY && took < 8 * LATENCY, "{took:?}");
}

#[test]
fn many_consumers_of_remote_data_finish_although_their_batches_exceed_the_download_cache() {
    const BATCHES: u64 = 12;
    const READERS: u64 = 36;
    const CACHE_BYTES: f64 = 1_048_576.0;
    let mut stage = Stage::single();
    stage.set("segment.bytes", "210000");
    stage.run.run_client(async |mut leaders| {
        for value in 0..BATCHES {
            let mut bytes = value.to_be_bytes().to_vec();
            bytes.resize(200_000, 0);
            produce(&mut leaders, 0, -1, &batch_of(&bytes, None)).await;
        }
    });
    stage.set("segment.bytes", "1024");
    stage.write_and_upload(8);
    stage.until_evicted(1);
    let (finished, machine) = (Rc::new(Cell::new(0)), stage.machine(2));
    for reader in 0..READERS {
        let mut peer = Peer::at(&stage.run.shared, (address_of(1), 9092).into());
        let finished = Rc::clone(&finished);
        stage.run.world.start(machine, async move || {
            for offset in [reader % BATCHES, (reader + 1) % BATCHES] {
                let (from, mut records) = ([(0, offset as i64)], Vec::new());
                while records.is_empty() {
                    let got = peer.fetch_within(TOPIC, &from, false, 1000, 2000).await;
                    records.extend(got.into_iter().flatten().flat_map(|got| got.records));
                }
                assert_eq!(records, [(offset as i64, offset)]);
            }
            finished.set(finished.get() + 1);
        });
    }
    let (deadline, mut most) = (stage.run.world.now() + Duration::from_secs(20), 0.0_f64);
    while finished.get() < READERS {
        assert!(stage.run.world.now() < deadline, "{} readers have finished", finished.get());
        most = most.max(stage.metric(1, "weir_remote_cache_bytes"));
        stage.pass(20);
    }
    assert!(most > 0.0 && most <= CACHE_BYTES, "{most}");
}

/// One connection reads two cold partitions, of which its shard owns only one, with fetches far above
/// the size of a chunk. Each batch has its own object, which even seeds keep small enough for one
/// request.
fn read_with_large_fetches(seed: u64) {
    const FETCHED: usize = 12;
    let batch_bytes = if seed.is_multiple_of(2) { 250_000 } else { 400_000 };
    let settings = [
        ("weir.remote.object.bytes", "2097152"),
        ("weir.remote.cache.bytes", "67108864"),
        ("weir.shards.active.min", "2"),
    ];
    let mut stage = Stage::with_shards(seed / 8 * 8, 2, &settings).with_topic(2);
    stage.set("segment.bytes", &(batch_bytes + 10_000).to_string());
    stage.run.run_client(async move |mut leaders| {
        for partition in (0..2).cycle().take(2 * (2 * FETCHED + 2)) {
            produce(&mut leaders, partition, 1, &batch_of(&vec![0; batch_bytes], None)).await;
            timer::sleep(Duration::from_millis(100)).await;
        }
    });
    stage.pass(1_000);
    assert!(stage.local_start(1) >= 2 * FETCHED as i64, "the records are only in the bucket");
    let latency = Fault::Delay(Duration::from_millis(10));
    stage.set_faults(move |request| is_data(request, Operation::Get).then_some(latency));
    let mut peer = stage.run.peer_of(1);
    let counts = stage.run.run_client(async move |_| {
        let (mut counts, bytes) = ([Vec::new(), Vec::new()], FETCHED * (batch_bytes + 100));
        for (partition, counts) in (0..).zip(&mut counts) {
            for _ in 0..2 {
                let from = [(partition, counts.iter().sum::<usize>() as i64)];
                let got = peer.fetch_within(TOPIC, &from, false, bytes as i32, 500).await.unwrap();
                counts.push(got[0].records.len());
            }
        }
        counts
    });
    // A fetch does not wait for less than 1 MiB.
    let is_full = |count: &usize| (FETCHED - count) * batch_bytes < 1 << 20;
    assert!(counts.iter().flatten().all(is_full), "{counts:?}");
}

#[test]
fn large_fetch_from_the_bucket_gets_its_size_on_every_shard() {
    run_seeds("large_fetches", 2, read_with_large_fetches, |(), ()| ());
}

/// Consumers request cold batches that exceed the download cache, and disconnect. Returns the time in
/// which another consumer then reads a cold batch of another partition.
fn read_after_abandoned_downloads(
    seed: u64,
    consumers: usize,
    settings: &[(&'static str, &str)],
) -> Duration {
    const ABANDONED: i32 = 20;
    let settings = [settings, &[("weir.remote.cache.bytes", "1048576")]].concat();
    let mut stage =
        Stage::new(seed / 8 * 8, 1, FakeStore::new(), &settings).with_topic(ABANDONED + 1);
    for (segment_bytes, value_bytes, batches) in [("210000", 200_000, 1), ("1024", 300, 5)] {
        stage.set("segment.bytes", segment_bytes);
        stage.run.run_client(async move |mut leaders| {
            for partition in (0..batches).flat_map(|_| 0..=ABANDONED) {
                produce(&mut leaders, partition, 1, &batch_of(&vec![0; value_bytes], None)).await;
            }
        });
    }
    stage.pass(1_000);
    assert!(stage.local_start(1) > 0, "the large batch is still local");
    let leaving: Vec<_> = (0..consumers).map(|_| stage.run.peer_of(1)).collect();
    let mut reader = stage.run.peer_of(1);
    stage.run.run_client(async move |_| {
        let wanted: Vec<_> = (1..=ABANDONED).map(|partition| (partition, 0)).collect();
        for (first, mut leaving) in leaving.into_iter().enumerate() {
            let wait_ms = 100 / consumers as i32;
            leaving.fetch_within(TOPIC, &wanted[first..], false, 1000, wait_ms).await.unwrap();
        }
        timer::sleep(Duration::from_millis(100)).await;
        let began = clock::now();
        loop {
            let got = reader.fetch_within(TOPIC, &[(0, 0)], false, 1000, 100).await.unwrap();
            if !got[0].records.is_empty() {
                return Duration::from_nanos(clock::now().since(began));
            }
        }
    })
}

#[test]
fn abandoned_downloads_end_and_do_not_delay_another_reader() {
    let run = |seed| {
        let waited = read_after_abandoned_downloads(seed, 1, &[]);
        assert!(waited < Duration::from_millis(1_500), "the reader has waited for {waited:?}");
    };
    run_seeds("abandoned_downloads", 1, run, |(), ()| ());
}

#[test]
fn abandoned_downloads_end_before_they_use_up_the_limit_on_downloads() {
    // Each of the 20 downloads would take a second of the limit.
    let limit = [("remote.log.manager.fetch.max.bytes.per.second", "200000")];
    let waited = read_after_abandoned_downloads(0, 20, &limit);
    assert!(waited < Duration::from_secs(4), "the reader has waited for {waited:?}");
}

#[test]
fn during_an_outage_produce_continues_nothing_is_evicted_and_no_offset_is_out_of_range() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(12);
    (1..=3).for_each(|broker| stage.until_evicted(broker));
    stage.set("local.retention.bytes", "-1");
    stage.write_and_upload(9);
    let starts = |stage: &Stage| [1, 2, 3].map(|broker| stage.local_start(broker));
    let before = starts(&stage);
    let faults = [Fault::Unavailable, Fault::Denied, Fault::Error(400, "ExpiredToken")];
    for (fault, leader) in faults.into_iter().zip([1, 2, 3]) {
        stage.set_faults(move |_| Some(fault));
        stage.set("local.retention.bytes", "1");
        stage.elect(leader);
        // The leader reports the stall after the retries of up to two requests, which take 2.6 s.
        for _ in 0..4 {
            stage.write(2);
            stage.pass(700);
            let got = stage.fetch(leader, 0);
            let is_retried = matches!(got.error, ErrorCode::None | ErrorCode::KafkaStorageError);
            assert!(is_retried && got.next == 0, "{got:?}");
        }
        assert_eq!((starts(&stage), stage.stalled(leader, "store")), (before, 1.0));
    }
    stage.heal_store();
    stage.until_uploaded();
    (1..=3).for_each(|broker| stage.until_evicted(broker));
    stage.check_records(0);
}
