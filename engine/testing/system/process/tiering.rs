//! Tiered storage on a standalone broker, as its clients and its operator see it.

use crate::common::sharer::{ShareConsumer, acknowledgement, set_group_config};
use crate::common::transactional::Transactional;
use crate::common::{BrokerExt, batch, temporary};
use crate::tiered_broker::*;
use fake_store::{FakeThread, Fault, SECRET_ACCESS_KEY};
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId};
use std::time::Duration;
use testkit::{StartError, eventually};
use wire::messages::*;

const ALL_BROKERS: (i8, &str) = (4, "");
const STALLED_BY_STORE: &str = "weir_remote_partitions_stalled{reason=\"store\"}";
const STALLED_BY_TRANSACTION: &str = "weir_remote_partitions_stalled{reason=\"transaction\"}";

/// An open transaction that does not time out during a test.
struct Transaction {
    producer: Producer,
    sequence: i32,
}

impl Transaction {
    fn begin(broker: &mut TieredBroker) -> Self {
        let request = InitProducerIdRequest {
            transactional_id: Some("x".to_owned()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let response = eventually("a producer id", || {
            Some(broker.client.call::<_, InitProducerIdResponse>(&request, 5))
                .filter(|one| one.error_code == 0)
        });
        let (id, epoch) = (ProducerId(response.producer_id), response.producer_epoch);
        Self { producer: Producer { id, epoch }, sequence: 0 }
    }

    fn write(&mut self, broker: &mut TieredBroker, value: &[u8]) -> i64 {
        let mut builder = BatchBuilder::default();
        builder.begin(1_000);
        builder.set_producer(self.producer, self.sequence, true);
        builder.push(1_000, None, Some(value), &[]);
        self.sequence += 1;
        let (error, offset) = broker.client.write(12, "x", 0, builder.finish(Compression::None));
        assert_eq!(error, ErrorCode::None);
        offset
    }

    fn end(self, broker: &mut TieredBroker, commits: bool) {
        assert_eq!(broker.client.end(5, "x", self.producer, commits).error_code, 0);
    }
}

fn local_segments(broker: &TieredBroker) -> usize {
    let all = files(&broker.dir.path().join("data/partitions"));
    all.iter().filter(|file| file.extension().is_some_and(|extension| extension == "log")).count()
}

fn delete_topic(broker: &mut TieredBroker) {
    let topics = vec![DeleteTopicState { name: Some("t".to_owned()), ..Default::default() }];
    let request = DeleteTopicsRequest { topics, ..Default::default() };
    let response: DeleteTopicsResponse = broker.client.call(&request, 6);
    assert_eq!(response.responses[0].error_code, 0);
}

/// Waits until the broker has uploaded and evicted another topic, so that it has had the chance to
/// do the same with `t`.
fn await_another_topic(broker: &mut TieredBroker) {
    assert_eq!(broker.create("other", TIERED), Ok(()));
    for _ in 0..20 {
        assert_eq!(broker.client.produce("other", -1, &batch(10, VALUE_BYTES)).unwrap().0, 0);
    }
    let partitions = vec![ListOffsetsPartition { timestamp: EARLIEST_LOCAL, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "other".to_owned(), partitions }];
    let request = ListOffsetsRequest { topics, ..Default::default() };
    eventually("the eviction of another topic", || {
        let response: ListOffsetsResponse = broker.client.call(&request, 11);
        response.topics[0].partitions[0].offset >= 160
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn records_move_to_the_store_and_consumers_see_one_log_also_after_kill_9() {
    let mut broker = TieredBroker::with_topic();
    let sentinels = [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD];
    assert_eq!(sentinels.map(|timestamp| broker.offset(timestamp)), [0, 0, -1, -1]);
    for _ in 0..2 {
        broker.write(40);
        let local_start = broker.await_eviction();
        eventually("the deletion of the segments", || local_segments(&broker) <= 2);
        eventually("consistent offsets", || {
            let [start, local, tiered, pending] = sentinels.map(|one| broker.offset(one));
            assert_eq!(start, 0);
            local_start <= local && local <= pending && pending == tiered + 1
        });
        assert!(broker.offset(EARLIEST_PENDING_UPLOAD) <= broker.offset(LATEST));
        assert!(broker.objects().len() >= 5);
        assert!(broker.metric("weir_remote_stored_bytes") > 0.0);
        for offset in [0, 137, local_start - 1, local_start] {
            broker.assert_reads_from(offset);
        }
        assert!(broker.metric("weir_remote_requests_total{operation=\"get\"}") > 0.0);
        broker.restart(directory_store);
        assert!(broker.offset(EARLIEST) == 0 && broker.offset(EARLIEST_LOCAL) >= local_start);
        broker.assert_reads_from(0);
    }
    let end = broker.offset(LATEST);
    assert_eq!(broker.fetch(end + 1), Err(ErrorCode::OffsetOutOfRange));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn kills_during_uploads_leave_no_offset_gap_and_no_orphaned_object() {
    let mut broker = TieredBroker::with_topic();
    for round in 0..5 {
        broker.write(15);
        std::thread::sleep(Duration::from_millis(15 * round));
        broker.restart(directory_store);
    }
    broker.write(5);
    broker.await_eviction();
    broker.assert_reads_from(0);
    eventually("the sweep", || broker.objects().windows(2).all(|pair| pair[0].0 < pair[1].0));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn read_committed_hides_an_abort_that_spans_several_objects() {
    let mut broker = TieredBroker::with_topic();
    let mut aborted = Transaction::begin(&mut broker);
    let first = aborted.write(&mut broker, b"aborted");
    for _ in 0..10 {
        broker.write(3);
        aborted.write(&mut broker, b"aborted");
    }
    aborted.end(&mut broker, false);
    let marker = broker.offset(LATEST) - 1;
    let mut committed = Transaction::begin(&mut broker);
    let offset = committed.write(&mut broker, b"committed");
    broker.written.push((offset, b"committed".to_vec()));
    committed.end(&mut broker, true);
    broker.write(10);
    assert!(broker.await_eviction() > offset);
    for _ in 0..2 {
        let bases: Vec<i64> = broker.objects().into_iter().map(|(base, _)| base).collect();
        assert!(bases.iter().filter(|base| (first..=marker).contains(*base)).count() >= 3);
        bases.into_iter().for_each(|base| broker.assert_reads_from(base));
        broker.restart(directory_store);
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_hanging_transaction_stops_uploads_until_it_ends() {
    let mut broker = TieredBroker::with_topic();
    broker.write(10);
    let mut hanging = Transaction::begin(&mut broker);
    let first = hanging.write(&mut broker, b"aborted");
    broker.write(30);
    eventually("the metric", || broker.metric(STALLED_BY_TRANSACTION) == 1.0);
    await_another_topic(&mut broker);
    assert!(broker.offset(LATEST_TIERED) < first && broker.offset(EARLIEST_LOCAL) <= first);
    assert!(broker.metric("weir_remote_upload_lag_bytes") > 0.0);
    hanging.end(&mut broker, false);
    broker.await_eviction();
    eventually("the end of the stall", || broker.metric(STALLED_BY_TRANSACTION) == 0.0);
    broker.assert_reads_from(0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn share_group_consumes_records_that_are_only_in_the_object_store() {
    let mut broker = TieredBroker::with_topic();
    broker.write(30);
    broker.await_eviction();
    assert_eq!(set_group_config(&mut broker.client, "g", "share.auto.offset.reset", "earliest"), 0);
    let mut sharer = ShareConsumer::join(broker.process.client(), "g", "a", "t");
    let (mut delivered, mut accepted) = (Vec::new(), Vec::new());
    eventually("all records", || {
        let (acquired, error) = sharer.fetch(std::mem::take(&mut accepted));
        assert_eq!(error, 0);
        for range in acquired {
            delivered.extend(range.first_offset..=range.last_offset);
            accepted.push(acknowledgement(range.first_offset, range.last_offset, 1));
        }
        delivered.len() >= 300
    });
    assert_eq!(delivered, Vec::from_iter(0..300));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn offset_lookups_by_timestamp_and_leader_epoch_cover_records_in_the_object_store() {
    let mut broker = TieredBroker::with_topic();
    // The timestamps are unordered, and the largest one is in an evicted batch.
    let base_of = |batch: i64| 10_000 + batch * 17 % 41 * 100 + batch / 20 * 2_000;
    let mut epochs = Vec::new();
    for batches in [0..20, 20..40] {
        batches.for_each(|batch| _ = broker.write_at(base_of(batch)));
        epochs.push(broker.list_offset(LATEST).leader_epoch.unwrap());
        broker.await_eviction();
        broker.restart(directory_store);
    }
    let timestamp_of = |offset: i64| base_of(offset / BATCH_RECORDS) + offset % BATCH_RECORDS;
    let largest = (0..400).map(timestamp_of).max().unwrap();
    for wanted in [0, 10_005, 11_750, 13_403, 14_500, largest, largest + 1, MAX_TIMESTAMP] {
        let least = if wanted == MAX_TIMESTAMP { largest } else { wanted };
        let offset = (0..400).find(|offset| timestamp_of(*offset) >= least);
        let expected = offset.map(|at| (at, timestamp_of(at), epochs[at as usize / 200]));
        let found = broker.list_offset(wanted);
        assert_eq!(found.error_code, 0, "timestamp {wanted}");
        let found = found.timestamp.map(|at| (found.offset, at, found.leader_epoch.unwrap()));
        assert_eq!(found, expected, "timestamp {wanted}");
    }
    assert_eq!(broker.list_offset(EARLIEST).leader_epoch, Some(epochs[0]));
    for (epoch, end) in epochs.into_iter().zip([200, 400]) {
        let partitions =
            vec![OffsetForLeaderPartition { leader_epoch: Some(epoch), ..Default::default() }];
        let topics = vec![OffsetForLeaderTopic { topic: "t".to_owned(), partitions }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let response: OffsetForLeaderEpochResponse = broker.client.call(&request, 4);
        let found = &response.topics[0].partitions[0];
        assert_eq!((found.error_code, found.leader_epoch, found.end_offset), (0, Some(epoch), end));
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn retention_by_size_and_by_time_deletes_objects() {
    let mut broker = TieredBroker::with_topic();
    broker.write(60);
    broker.await_eviction();
    assert_eq!(broker.alter("retention.bytes=42000"), Ok(()));
    // Twenty batches add up to `retention.bytes`, and a remote object holds at most nine batches.
    eventually("retention by size", || broker.offset(EARLIEST) >= 310);
    await_another_topic(&mut broker);
    let start = broker.offset(EARLIEST);
    assert!(start <= 410, "records in both tiers counted twice: {start}");
    assert_eq!(broker.fetch(start - 1), Err(ErrorCode::OffsetOutOfRange));
    broker.assert_reads_from(start);
    let partition = broker.objects().last().unwrap().1.parent().unwrap().to_owned();
    let bases = |broker: &TieredBroker| {
        let own = broker.objects().into_iter().filter(|(_, file)| file.starts_with(&partition));
        own.map(|(base, _)| base).collect::<Vec<_>>()
    };
    eventually("the deletion of the objects", || bases(&broker).first() == Some(&start));
    assert_eq!(broker.alter("retention.ms=1"), Ok(()));
    eventually("retention by time", || broker.offset(EARLIEST) == 600 && bases(&broker).is_empty());
    assert_eq!(broker.alter("retention.ms retention.bytes"), Ok(()));
    broker.write(20);
    broker.await_eviction();
    broker.assert_reads_from(600);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn delete_records_in_the_middle_of_a_remote_object_persists_across_restarts() {
    let mut broker = TieredBroker::with_topic();
    broker.write(40);
    broker.await_eviction();
    let base = broker.objects()[2].0;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: base + 3 }];
    let topics = vec![DeleteRecordsTopic { name: "t".to_owned(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 50_000 };
    let response: DeleteRecordsResponse = broker.client.call(&request, 2);
    let result = &response.topics[0].partitions[0];
    assert_eq!((result.error_code, result.low_watermark), (0, base + 3));
    for _ in 0..2 {
        assert_eq!([EARLIEST, 0].map(|timestamp| broker.offset(timestamp)), [base + 3; 2]);
        assert_eq!(broker.fetch(base + 2), Err(ErrorCode::OffsetOutOfRange));
        broker.assert_reads_from(base + 3);
        broker.restart(directory_store);
    }
    eventually("the deletion of the objects", || broker.objects()[0].0 == base);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn deleted_topic_leaves_only_its_manifest_and_a_deletion_marker_in_the_bucket() {
    let directory_store =
        |dir: &std::path::Path| directory_store(dir) + " weir.remote.deleted.topic.retention.ms=0";
    let mut broker = TieredBroker::start(directory_store);
    assert_eq!(broker.create("t", TIERED), Ok(()));
    broker.write(20);
    broker.await_eviction();
    let partition = broker.objects()[0].1.parent().unwrap().to_owned();
    broker.write(10);
    delete_topic(&mut broker);
    assert_eq!(broker.create("t", TIERED), Ok(()));
    let old_records = broker.written.len();
    broker.write(20);
    broker.written.drain(..old_records);
    broker.await_eviction();
    eventually("the deletion of the old objects", || files(&partition) == [partition.join("head")]);
    broker.assert_reads_from(0);
    delete_topic(&mut broker);
    broker.restart(directory_store);
    eventually("the deletion of all objects", || broker.objects().is_empty());
    assert_eq!(files(&partition.join("../../deleted")).len(), 2);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn copying_can_be_paused_and_tiering_disabled_and_enabled_again() {
    let mut broker = TieredBroker::with_topic();
    broker.write(20);
    broker.await_eviction();
    let partition = broker.objects()[0].1.parent().unwrap().to_owned();
    assert!(broker.alter("remote.log.copy.disable=true").unwrap_err().contains("must be -2"));
    assert_eq!(broker.alter("remote.log.copy.disable=true local.retention.bytes"), Ok(()));
    broker.write(20);
    await_another_topic(&mut broker);
    assert!(broker.offset(LATEST_TIERED) < 200 && broker.offset(EARLIEST_LOCAL) <= 200);
    broker.assert_reads_from(0);
    assert_eq!(broker.alter("remote.log.copy.disable local.retention.bytes=1"), Ok(()));
    broker.await_eviction();
    broker.assert_reads_from(0);

    let disable = "remote.storage.enable=false remote.log.delete.on.disable=true";
    assert_eq!(broker.alter(disable), Ok(()));
    eventually("the deletion of the objects", || files(&partition) == [partition.join("head")]);
    let start = broker.offset(EARLIEST);
    assert!(start >= 360 && start == broker.offset(EARLIEST_LOCAL), "{start}");
    assert_eq!(broker.fetch(0), Err(ErrorCode::OffsetOutOfRange));
    broker.write(20);
    assert_eq!(broker.alter("remote.storage.enable=true"), Ok(()));
    broker.await_eviction();
    assert_eq!(broker.offset(EARLIEST), start);
    broker.assert_reads_from(start);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn remote_copy_lag_and_copy_rate_limit_delay_uploads_until_they_are_unset() {
    let mut broker = TieredBroker::start(directory_store);
    let lagging = "remote.storage.enable=true segment.bytes=8192 remote.copy.lag.ms=3600000";
    assert_eq!(broker.create("t", lagging), Ok(()));
    broker.write(20);
    await_another_topic(&mut broker);
    assert_eq!(broker.offset(LATEST_TIERED), -1);
    let rate = "remote.log.manager.copy.max.bytes.per.second";
    assert!(broker.alter_resource(ALL_BROKERS, &format!("{rate}=0")).is_err());
    assert_eq!(broker.alter_resource(ALL_BROKERS, &format!("{rate}=1")), Ok(()));
    assert_eq!(broker.alter("remote.copy.lag.ms"), Ok(()));
    broker.write(20);
    assert_eq!(broker.alter_resource(ALL_BROKERS, "log.local.retention.bytes=1"), Ok(()));
    eventually("an overdue upload", || broker.metric("weir_remote_upload_lag_seconds") > 0.0);
    assert!(broker.offset(LATEST_TIERED) < 300);
    assert_eq!(broker.alter_resource(ALL_BROKERS, rate), Ok(()));
    broker.await_eviction();
    broker.assert_reads_from(0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn corrupt_remote_object_is_named_in_the_log_and_never_served() {
    let mut broker = TieredBroker::with_topic();
    broker.write(40);
    broker.await_eviction();
    let objects = broker.objects();
    let ((base, file), next) = (&objects[1], objects[2].0);
    let intact = std::fs::read(file).unwrap();
    // The first byte is part of a base offset, which no batch checksum covers.
    for position in [intact.len() - 10, 500, 0] {
        let mut corrupt = intact.clone();
        corrupt[position] ^= 1;
        std::fs::write(file, corrupt).unwrap();
        broker.restart(directory_store);
        let is_withheld = |broker: &mut TieredBroker| match broker.fetch(*base) {
            Ok(fetched) => fetched.records.is_empty(),
            Err(error) => error != ErrorCode::OffsetOutOfRange,
        };
        eventually("the report", || {
            assert!(is_withheld(&mut broker), "byte {position}");
            broker.metric("weir_remote_corrupt_objects_total") > 0.0
        });
        assert!(is_withheld(&mut broker), "byte {position}");
        broker.assert_reads_from(next);
    }
    std::fs::write(file, intact).unwrap();
    eventually("the repaired object", || {
        broker.fetch(*base).is_ok_and(|one| !one.records.is_empty())
    });
    broker.assert_reads_from(0);
    let log = broker.process.stop();
    assert!(log.contains(file.file_name().unwrap().to_str().unwrap()), "{log}");
}

fn survives_an_outage(fault: Fault) {
    let fake = FakeThread::start();
    let mut broker = TieredBroker::start(|_| fake_store(&fake));
    assert_eq!(broker.create("t", TIERED), Ok(()));
    broker.write(20);
    broker.await_eviction();
    fake.with(move |store| store.set_faults(move |_| Some(fault)));
    for restarts in [false, true] {
        if restarts {
            broker.restart(|_| fake_store(&fake));
        }
        broker.write(15);
        eventually("the metric", || {
            match broker.fetch(0) {
                Ok(fetched) => assert_eq!(fetched.records, []),
                Err(error) => assert!(error.is_retriable(), "{error:?}"),
            }
            broker.metric(STALLED_BY_STORE) == 1.0
        });
        assert!(broker.offset(EARLIEST) == 0 && broker.offset(EARLIEST_LOCAL) <= 200);
        broker.assert_reads_from(200);
    }
    fake.with(|store| store.clear_faults());
    broker.await_eviction();
    eventually("the first records", || broker.fetch(0).is_ok_and(|one| !one.records.is_empty()));
    broker.assert_reads_from(0);
    eventually("the end of the stall", || broker.metric(STALLED_BY_STORE) == 0.0);
    let output = broker.process.metrics() + &broker.process.stop();
    assert!(!output.contains(SECRET_ACCESS_KEY) && !output.contains("Signature="), "{output}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn nothing_is_lost_while_the_store_is_unavailable() {
    survives_an_outage(Fault::Unavailable);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn nothing_is_lost_while_the_store_denies_access() {
    survives_an_outage(Fault::Denied);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn object_store_that_ignores_conditional_writes_is_refused_at_startup() {
    let (fake, dir) = (FakeThread::start(), temporary());
    fake.with(|store| store.set_faults(|_| Some(Fault::IgnoreConditions)));
    let StartError { code, log } = command(dir.path(), &fake_store(&fake)).try_start().unwrap_err();
    assert!(code == Some(1) && log.contains("conditional"), "{code:?}: {log}");
    assert!(!log.contains(SECRET_ACCESS_KEY), "{log}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn without_its_store_a_broker_reports_a_storage_error_and_keeps_the_log_start() {
    let mut broker = TieredBroker::with_topic();
    broker.write(20);
    broker.await_eviction();
    broker.restart(|_| String::new());
    let local_start = broker.offset(EARLIEST_LOCAL);
    broker.write(10);
    assert_eq!(broker.fetch(0), Err(ErrorCode::KafkaStorageError));
    assert_eq!(broker.alter("retention.ms=86400000"), Ok(()));
    assert_eq!([EARLIEST, EARLIEST_LOCAL].map(|one| broker.offset(one)), [0, local_start]);
    broker.assert_reads_from(local_start);
    broker.restart(directory_store);
    broker.await_eviction();
    broker.assert_reads_from(0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_shadow_keeps_a_tiered_topic_local_with_or_without_a_store() {
    let mut source = TieredBroker::with_topic();
    source.write(30);
    source.await_eviction();
    for has_store in [false, true] {
        let mut shadow = TieredBroker::start(|dir| {
            let store = if has_store { directory_store(dir) } else { String::new() };
            format!("weir.shadow.of={} {store}", source.process.address)
        });
        for _ in 0..2 {
            source.write(5);
            let end = source.offset(LATEST);
            eventually("the shadow", || shadow.list_offset(LATEST).offset == end);
        }
        shadow.written.clone_from(&source.written);
        shadow.assert_reads_from(0);
        assert_eq!((shadow.offset(EARLIEST_LOCAL), shadow.objects().len()), (0, 0));
        let log = shadow.process.stop();
        assert_eq!(log.matches("has no object store").count(), usize::from(!has_store), "{log}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn invalid_tiered_storage_topic_configs_are_rejected_with_a_remedy() {
    for roles in
        ["", "process.roles=broker,controller listeners=127.0.0.1:0,CONTROLLER://127.0.0.1:0"]
    {
        let mut broker = TieredBroker::start(|_| roles.to_owned());
        assert!(broker.create("t", TIERED).unwrap_err().contains("weir.remote.storage.url"));
        assert_eq!(broker.create("t", "retention.ms=5 local.retention.ms=9"), Ok(()));
        let enable = "remote.storage.enable=true";
        assert!(broker.alter(enable).unwrap_err().contains("weir.remote.storage.url"));
        broker.restart(|dir| format!("{roles} {}", directory_store(dir)));
        assert!(broker.alter(enable).unwrap_err().contains("keeps more than retention.ms=5"));
        assert_eq!(broker.alter(&format!("{enable} local.retention.ms")), Ok(()));
        for refused in [
            broker.alter("remote.storage.enable=false"),
            broker.alter("remote.storage.enable"),
            broker.replace_settings("retention.ms=5"),
        ] {
            assert!(refused.unwrap_err().contains("remote.log.delete.on.disable=true"));
        }
        assert_eq!(broker.replace_settings("remote.log.delete.on.disable=true"), Ok(()));
        assert_eq!(broker.create("keys", &format!("{enable} cleanup.policy=compact")), Ok(()));
        assert_eq!(broker.alter_resource(ALL_BROKERS, "log.retention.ms=5"), Ok(()));
        assert!(broker.alter_resource(ALL_BROKERS, "log.local.retention.ms=9").is_err());
        Transaction::begin(&mut broker);
        let internal = broker.alter_resource((2, "__transaction_state"), enable);
        assert!(internal.unwrap_err().contains("internal topic"));
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn invalid_tiered_storage_broker_settings_fail_startup_with_a_one_line_error() {
    let dir = temporary();
    let store = directory_store(dir.path());
    for (settings, remedy) in [
        (format!("{store} remote.log.storage.system.enable=false"), "remove one of them"),
        (format!("{store} weir.remote.object.bytes=0"), "weir.remote.object.bytes"),
        ("weir.remote.storage.url=s3://id:hunter2@bucket".to_owned(), "weir.remote.storage.url"),
    ] {
        let StartError { code, log } = command(dir.path(), &settings).try_start().unwrap_err();
        assert_eq!((code, log.lines().count()), (Some(2), 1), "{log}");
        assert!(log.contains(remedy) && !log.contains("hunter2"), "{log}");
    }
}
