//! A simulated operator performs random actions on a cluster with tiered storage and exactly-once
//! workers, and restores the cluster from its bucket at random moments.
//!
//! Each worker copies its partition of the topic `in` to both partitions of `out`, and to the
//! compacted topic `table`. After every restore, those three partitions and the worker's committed
//! offset must reflect the same input records.

use crate::clients::leaders::Leaders;
use crate::clients::peer::batch_of;
use crate::scenarios::replicated::tiered::cluster::tiered_topic;
use crate::scenarios::replicated::tiered::restored::read_all;
use crate::scenarios::replicated::tiered::stage::{Stage, batch};
use crate::shared::Shared;
use fake_store::{FakeStore, Fault};
use model::{BatchBuilder, BrokerId, Compression, ErrorCode, Producer};
use runtime::random::Random;
use runtime::simulated::Disk;
use std::cell::Cell;
use std::rc::Rc;
use testkit::seeds::run_seeds;
use wire::messages::{
    TxnOffsetCommitPartition, TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitTopic,
};

const WORKERS: [&str; 2] = ["first", "second"];
const GROUP_KEY: i8 = 0;
const ACTIONS: u8 = 8;
/// The value of an output record is the worker's index times this number, plus the offset of its
/// input record.
const PER_WORKER: u64 = 1_000_000;

/// What the clients share with the test.
#[derive(Default)]
struct Load {
    is_over: Cell<bool>,
    /// The offset that each worker has committed.
    done: [Cell<i64>; 2],
}

async fn feed(shared: Rc<Shared>, load: Rc<Load>) {
    let mut leaders = Leaders::new(&shared);
    for partition in (0..2).cycle().take_while(|_| !load.is_over.get()) {
        leaders.produce("in", partition, -1, &batch(0, None)).await;
        shared.sleep_up_to(30).await;
    }
}

async fn work(shared: Rc<Shared>, load: Rc<Load>, index: usize) {
    let (mut leaders, name) = (Leaders::new(&shared), WORKERS[index]);
    while !load.is_over.get() {
        let session = async {
            let mut producer = leaders.init(name).await?;
            let committed =
                leaders.coordinator_of(GROUP_KEY, name).await?.committed(name, "in", index as i32);
            let (_, mut offset) = committed.await.filter(|(error, _)| *error == ErrorCode::None)?;
            while !load.is_over.get() {
                if leaders.end_of("in", index as i32).await <= offset {
                    shared.sleep_up_to(10).await;
                    continue;
                }
                transform(&mut leaders, index, producer, offset).await?;
                let commits = shared.below(6) > 0;
                producer = leaders.end(name, producer, commits, index as u64).await?;
                offset += i64::from(commits);
                load.done[index].set(offset);
            }
            Some(())
        };
        session.await;
        shared.sleep_up_to(20).await;
    }
}

async fn transform(
    leaders: &mut Leaders,
    index: usize,
    producer: Producer,
    offset: i64,
) -> Option<()> {
    let (name, value) = (WORKERS[index], (index as u64 * PER_WORKER + offset as u64).to_be_bytes());
    let output = batch_of(&value, Some((producer, 0, true)));
    let mut keyed = BatchBuilder::default();
    keyed.begin(0);
    keyed.set_producer(producer, 0, true);
    keyed.push(0, Some(&[index as u8]), Some(&value), &[]);
    for (place, batch) in [
        (("out", 0), &output[..]),
        (("out", 1), &output),
        (("table", 0), keyed.finish(Compression::None)),
    ] {
        leaders.send_batch_in(name, place, batch, index as u64).await?;
    }
    let partition = TxnOffsetCommitPartition {
        partition_index: index as i32,
        committed_offset: offset + 1,
        ..Default::default()
    };
    let request = TxnOffsetCommitRequest {
        transactional_id: name.to_owned(),
        group_id: name.to_owned(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch,
        topics: vec![TxnOffsetCommitTopic {
            name: "in".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response: TxnOffsetCommitResponse =
        leaders.coordinator_of(GROUP_KEY, name).await?.request(&request, 5).await?;
    (response.topics[0].partitions[0].error_code == 0).then_some(())
}

/// Restores a broker from the bucket, and checks that each worker's output records agree with its
/// committed offset there. Returns the restored committed offset of each worker.
fn restore(stage: &mut Stage, number: u8) -> [i64; 2] {
    stage.with_restored(number, async |mut peer| {
        let outputs = [read_all(&mut peer, "out", 0).await, read_all(&mut peer, "out", 1).await];
        let (table, mut done) = (read_all(&mut peer, "table", 0).await, [0; 2]);
        for (index, name) in WORKERS.into_iter().enumerate() {
            done[index] = loop {
                match peer.committed(name, "in", index as i32).await {
                    Some((ErrorCode::None, offset)) => break offset,
                    _ => runtime::timer::sleep(std::time::Duration::from_millis(10)).await,
                }
            };
            let expected =
                Vec::from_iter((0..done[index] as u64).map(|at| index as u64 * PER_WORKER + at));
            for output in &outputs {
                let values = output.iter().flat_map(|got| &got.records).map(|(_, value)| *value);
                let own = Vec::from_iter(values.filter(|value| value / PER_WORKER == index as u64));
                assert_eq!(own, expected, "the output of {name} matches its offset");
            }
            let latest =
                table.iter().flat_map(|got| &got.keyed).rfind(|(_, key, _)| *key == index as u8);
            assert_eq!(
                latest.and_then(|(.., value)| *value),
                expected.last().copied(),
                "the state of {name}"
            );
        }
        done
    })
}

fn act(stage: &mut Stage, random: &mut Random) {
    let broker = 1 + random.below(3) as i32;
    match random.below(8) {
        0 => stage.run.elect_others(),
        1 => {
            stage.kill(broker);
            stage.rejoin(broker);
        }
        // Broker 1 keeps every record of the topic whose tiering is turned off.
        2 => {
            let broker = broker.max(2);
            stage.kill(broker);
            if !stage.run.model().counts_on(BrokerId(broker)) {
                stage.wipe(broker);
            }
            stage.rejoin(broker);
        }
        3 => {
            let url = |prefix: &str| {
                ("weir.remote.storage.url", format!("s3://{}/{prefix}", fake_store::BUCKET))
            };
            for prefix in ["wrong", ""] {
                stage.kill(broker);
                stage.run.settings.push(url(prefix));
                stage.start(broker);
                stage.pass(600);
            }
            stage.run.wait_until_stable(std::time::Duration::from_millis(50));
            assert!(
                stage
                    .store
                    .keys()
                    .iter()
                    .all(|key| !key.starts_with("wrong/") || key.starts_with("wrong/probe/"))
            );
        }
        4 => stage.set("remote.storage.enable", if random.one_in(3) { "true" } else { "false" }),
        5 => {
            // One partition's uploads fall behind those of the others.
            let (suffix, mut random) =
                (format!("/{}/head", random.below(2)), Random::new(random.next_u64()));
            stage.set_faults(move |request| {
                (request.key.ends_with(&suffix) || random.one_in(30)).then_some(Fault::Unavailable)
            });
            stage.pass(1_500);
        }
        6 => {
            // The replica that leaves and returns starts from the bucket.
            let (all, partition) = ([1, 2, 3].map(BrokerId), random.below(2) as i32);
            let others = Vec::from_iter(all.into_iter().filter(|id| id.0 != broker));
            for replicas in [&others[..], &all] {
                stage.run.model().begin_move("out", partition, replicas);
                stage.run.wait_until_stable(std::time::Duration::from_millis(100));
            }
        }
        _ => stage.write(5),
    }
}

/// Brings back an older head, prefix or bucket under load, and follows the manual's remedy.
fn bring_back_and_repair(stage: &mut Stage, random: &mut Random) {
    let older = stage.store.objects();
    stage.pass(200 + random.below(1_500));
    let newer = stage.store.objects();
    let heads = Vec::from_iter(older.keys().filter(|key| key.ends_with("/head")));
    let head = heads[random.below(heads.len() as u64) as usize];
    let prefix = [head, head.strip_suffix("head").unwrap(), ""][random.below(3) as usize];
    stage.bring_back(&older, prefix);
    stage.pass(random.below(1_000));
    stage.copy_missing(&newer);
    assert_eq!(stage.repair(false), [""; 0], "every object of {prefix:?} is intact");
    stage.pass(1_000);
}

/// Runs the random operator actions and restores for one seed. Returns the number of restores that
/// had some of the first worker's committed transactions, but not all.
fn run(seed: u64) -> u64 {
    let mut random = Random::new(seed);
    let interval = ["100", "700"][random.below(2) as usize];
    let settings =
        [("weir.remote.upload.interval.ms", interval), ("log.cleaner.min.cleanable.ratio", "0.1")];
    let mut stage = Stage::new(seed.wrapping_mul(8), 3, FakeStore::new(), &settings).with_topic(1);
    stage.set("local.retention.bytes", "-2");
    stage.set("remote.log.delete.on.disable", "true");
    let table =
        tiered_topic().into_iter().chain([("cleanup.policy", "compact".to_owned())]).collect();
    for (name, partitions, settings) in
        [("in", 2, tiered_topic()), ("out", 2, tiered_topic()), ("table", 1, table)]
    {
        stage.run.create_topic((name, partitions, 3, 2), settings);
    }
    stage.write_and_upload(9);
    let (load, machine) = (
        Rc::new(Load::default()),
        stage.run.world.add_machine([192, 0, 2, 102].into(), Disk::default()),
    );
    let (shared, its) = (Rc::clone(&stage.run.shared), Rc::clone(&load));
    stage.run.world.start(machine, async move || {
        let worker = |index| work(Rc::clone(&shared), Rc::clone(&its), index);
        runtime::both(
            feed(Rc::clone(&shared), Rc::clone(&its)),
            runtime::both(worker(0), worker(1)),
        )
        .await;
    });
    stage.until("the first transactions", |_| load.done.iter().all(|done| done.get() > 0));
    stage.pass(1_500);
    let mut partial = 0;
    for number in 0..ACTIONS {
        act(&mut stage, &mut random);
        stage.pass(random.below(400));
        if random.one_in(2) {
            let live = load.done[0].get();
            partial += u64::from((1..live).contains(&restore(&mut stage, number)[0]));
        }
        stage.heal_store();
    }
    bring_back_and_repair(&mut stage, &mut random);
    load.is_over.set(true);
    stage.run.wait("the workers", |run| !run.world.is_running(machine));
    stage.pass(5_000);
    let restored = restore(&mut stage, ACTIONS);
    assert!(
        (0..2).all(|index| restored[index] >= load.done[index].get()),
        "the cut stays at {restored:?}"
    );
    stage.check_records(0);
    partial
}

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn random_operator_actions_lose_no_record_and_every_restore_keeps_transactions_atomic() {
    let (partial, is_enough) = run_seeds("operator", 4, run, |sum, partial| *sum += partial);
    assert!(!is_enough || partial >= 4, "only {partial} restores had to drop transactions");
}
