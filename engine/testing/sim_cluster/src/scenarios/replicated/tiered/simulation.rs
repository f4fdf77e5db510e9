//! The `tiered` simulation: the clients and faults of `replicated` on tiered topics, together with
//! cold consumers, wiped replicas and a faulty object store. Half of the seeds end with a phase
//! that checks the properties of [`bystanders`].

use crate::clients::bystanders::{self, Bystanders, EVICTING};
use crate::clients::cold_readers::read_history;
use crate::clients::leaders::Leaders;
use crate::clients::short_logs::ShortLog;
use crate::clients::visitors::{Controllers, TOPICS};
use crate::models::bucket_checker::Stored;
use crate::scenarios::replicated::tiered::cluster::{Cluster, local_start, tiered_topic};
use crate::scenarios::replicated::{FAULT_ROUNDS, Run};
use crate::shape::{Kind, Shape};
use crate::shared::{Outcome, Shared, name_of};
use fake_store::{FakeStore, Fault};
use model::{BatchBuilder, BrokerId, Compression, Offset, PartitionIndex, TopicId, TopicPartition};
use runtime::random::Random;
use sim::history::{self, Operation, Outcome as Ended, Record, Step};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{MetadataRequest, MetadataResponse};

/// A delayed request reaches the store within this time.
const DELAY_MS_MAX: u64 = 1_500;
/// The client ID under which the records in the object store are passed to the final checker, as if
/// a consumer had read them.
const STORE_PROCESS: u64 = 40;

/// The partitions from which no record is ever removed, by their names (`topic-partition`).
type Complete = BTreeMap<String, TopicPartition>;

/// Runs one cluster with tiered storage to its end.
///
/// # Panics
/// An invariant is violated.
#[must_use]
pub fn run_tiered(seed: u64) -> Outcome {
    run_on(Run::new(seed, seed % 3 == 2), seed)
}

pub(super) fn run_on(mut run: Run, seed: u64) -> Outcome {
    run.shared = Shared::shaped(run.random.next_u64(), shape(&mut run.random));
    run.shared.brokers.set(run.brokers);
    run.settings.clone_from(&run.shared.shape.settings);
    run.scrub_often();
    let mut cluster = Cluster::around(run, FakeStore::new());
    let began = cluster.run.world.now();
    let complete = cluster.set_up();
    cluster.start_clients();
    for _ in 0..FAULT_ROUNDS {
        let ms = 5 + cluster.run.random.below(300);
        cluster.run.world.run_for(Duration::from_millis(ms));
        // Corrupting a replica waits for a full ISR, which may need records from the store.
        cluster.repair_store();
        cluster.run.inject_extra_fault();
        cluster.disturb_store();
        match cluster.run.random.one_in(6) {
            true => cluster.wipe_replica(),
            false => cluster.run.inject_fault(),
        }
        cluster.check_evictions(&complete);
    }
    cluster.repair_store();
    cluster.run.finish();
    cluster.check_evictions(&complete);
    cluster.record_store(&complete);
    let anomalies = history::check(&cluster.run.shared.history.borrow());
    assert!(anomalies.is_empty(), "seed {seed}: {} anomalies: {}", anomalies.len(), anomalies[0]);
    cluster.sweep(&complete);
    if cluster.run.racks.is_empty() && matches!(seed % 4, 1 | 2) {
        cluster.check_bystanders();
    }
    let mut outcome = cluster.run.shared.outcome.borrow().clone();
    outcome.uploaded = cluster.checker.borrow().committed.len() as u64;
    outcome.simulated_ms = cluster.run.world.now().since(began) / 1_000_000;
    outcome.trace = cluster.run.world.trace();
    outcome
}

fn shape(random: &mut Random) -> Shape {
    let mut any = |all: &[u64]| all[random.below(all.len() as u64) as usize];
    let settings = vec![
        ("log.segment.bytes", any(&[1024, 1024, 4096]).to_string()),
        ("log.cleaner.backoff.ms", "100".to_owned()),
        ("log.cleaner.dedupe.buffer.size", "4096".to_owned()),
        ("log.cleaner.min.cleanable.ratio", "0.1".to_owned()),
        ("weir.remote.object.bytes", any(&[1024, 1024, 4096]).to_string()),
        ("weir.remote.cache.bytes", any(&[1 << 20, 64 << 20]).to_string()),
        ("weir.remote.uploads.max", any(&[1, 4]).to_string()),
        ("weir.remote.upload.interval.ms", any(&[100, 400]).to_string()),
        ("weir.remote.delete.delay.ms", any(&[0, 200]).to_string()),
        ("remote.log.manager.task.interval.ms", any(&[20, 60]).to_string()),
    ];
    let with = |more: &[(&'static str, u64)]| {
        let more = more.iter().map(|(name, value)| (*name, value.to_string()));
        tiered_topic().into_iter().chain(more).collect::<Vec<_>>()
    };
    let mut table = with(&[("delete.retention.ms", any(&[100, 86_400_000]))]);
    table.push(("cleanup.policy", "compact".to_owned()));
    let window = with(&[("retention.bytes", 3000)]);
    Shape {
        pace: any(&[8, 16]),
        padding_bytes_max: 300,
        has_acks_1_producer: any(&[0, 1]) == 1,
        settings,
        short_logs: vec![
            (Kind::Trimmed, with(&[])),
            (Kind::Retention, window),
            (Kind::Compacted, table),
        ],
        ..Shape::default()
    }
}

fn any_fault(random: &mut Random) -> Fault {
    let delay = Duration::from_millis(random.below(DELAY_MS_MAX));
    match random.below(9) {
        0 | 1 => Fault::LandLate(delay),
        2 => Fault::Delay(delay),
        3 => Fault::LoseResponse,
        4 => Fault::Unavailable,
        5 => Fault::Denied,
        6 => Fault::CutBody,
        7 => Fault::FailOneKey,
        _ => Fault::CloseAfterResponse,
    }
}

impl Cluster {
    /// Starts the brokers and creates the topics.
    fn set_up(&mut self) -> Complete {
        let run = &mut self.run;
        (1..=run.brokers).for_each(|broker| run.start(broker));
        run.wait("all brokers", Run::all_brokers_active);
        TOPICS.into_iter().for_each(|topic| run.create_topic(topic, tiered_topic()));
        // Kafka's controllers do not allow a compacted topic to be tiered.
        let has_own = matches!(run.controllers, Controllers::Combined(_));
        for (kind, settings) in run.shared.shape.short_logs.clone() {
            if kind != Kind::Compacted || has_own {
                let log = ShortLog::new(kind);
                run.create_topic((log.topic(), 1, 3, 2), settings);
                run.short_logs.push(log);
            }
        }
        run.wait_for_admin();
        let ids = self.topic_ids();
        let partitions = TOPICS.iter().flat_map(|&(topic, partitions, ..)| {
            let topic_id = ids[topic];
            (0..partitions).map(move |index| {
                let id = TopicPartition { topic_id, partition: PartitionIndex(index) };
                (name_of(topic, index), id)
            })
        });
        partitions.collect()
    }

    fn topic_ids(&mut self) -> BTreeMap<String, TopicId> {
        let ids = Rc::new(RefCell::new(BTreeMap::new()));
        let (shared, found) = (Rc::clone(&self.run.shared), Rc::clone(&ids));
        self.run.world.start(self.run.client, async move || {
            let request = MetadataRequest { topics: None, ..Default::default() };
            while !TOPICS.iter().all(|(topic, ..)| found.borrow().contains_key(*topic)) {
                shared.sleep_up_to(20).await;
                let response: Option<MetadataResponse> =
                    Leaders::new(&shared).any().request(&request, 12).await;
                let topics = response.into_iter().flat_map(|response| response.topics);
                found.borrow_mut().extend(topics.filter_map(|one| Some((one.name?, one.topic_id))));
            }
        });
        self.run.wait("the topic ids", |run| !run.world.is_running(run.client));
        ids.take()
    }

    fn start_clients(&mut self) {
        self.run.start_clients(false);
        for (process, committed) in [(30, true), (31, false)] {
            let shared = Rc::clone(&self.run.shared);
            shared.senders.set(shared.senders.get() + 1);
            self.run.world.start(self.run.client, move || read_history(shared, process, committed));
        }
    }

    /// Chooses how the store behaves until it is repaired.
    pub(super) fn disturb_store(&mut self) {
        let mut random = Random::new(self.run.random.next_u64());
        let shared = Rc::clone(&self.run.shared);
        match random.below(10) {
            0..3 => {}
            3 => self.run.world.kill(self.store_machine),
            4 => {
                let broker = self.run.members[random.below(3) as usize].machine;
                self.run.world.set_partitioned(broker, self.store_machine, true);
            }
            kind => {
                let outage = (kind == 5).then(|| any_fault(&mut random));
                let one_in = if outage.is_some() { 1 } else { 3 + random.below(10) };
                self.set_faults(move |_| {
                    let fault = outage.unwrap_or_else(|| any_fault(&mut random));
                    let fault = random.one_in(one_in).then_some(fault);
                    shared.count(|outcome| outcome.store_faults += u64::from(fault.is_some()));
                    fault
                });
            }
        }
    }

    pub(super) fn repair_store(&mut self) {
        self.heal_store();
        if !self.run.world.is_running(self.store_machine) {
            self.start_store();
        }
        for member in &self.run.members {
            self.run.world.set_partitioned(member.machine, self.store_machine, false);
        }
    }

    /// Kills a broker, and replaces its disk if no partition depends on it any more.
    fn wipe_replica(&mut self) {
        let run = &mut self.run;
        let Controllers::Model(node) = run.controllers.clone() else { return run.inject_fault() };
        let broker = 1 + run.random.below(run.brokers as u64) as i32;
        let member = &run.members[broker as usize - 1];
        run.world.kill(member.machine);
        run.world.run_for(Duration::from_millis(450));
        if !node.controller.borrow().counts_on(BrokerId(broker)) {
            member.disk.lose(Path::new("/data"));
            run.shared.count(|outcome| outcome.disks_lost += 1);
        }
        run.start(broker);
    }

    /// Checks that no replica has deleted a local record that the object store does not have.
    fn check_evictions(&self, complete: &Complete) {
        self.orphans();
        for (name, id) in complete {
            let end = self.checker.borrow().end_of(*id);
            for broker in 1..=self.run.brokers {
                let start = local_start(&self.run, broker, *id).unwrap_or(Offset::ZERO);
                assert!(start <= end, "{name} starts at {start:?} on {broker}, beyond {end:?}");
                self.run.shared.count(|outcome| outcome.evicted += u64::from(start > Offset::ZERO));
            }
        }
    }

    /// Adds the records in the object store to the client operations that the final checker
    /// examines, as if a consumer had read them.
    fn record_store(&self, complete: &Complete) {
        for (name, id) in complete {
            let checker = self.checker.borrow();
            let values = checker.partitions.get(id).map(Stored::values);
            let record = |(offset, value)| Record { partition: name.clone(), offset, value };
            let records = values.into_iter().flatten().map(record).collect();
            let operations = vec![Operation::Poll { records, uncommitted: true, at: None }];
            let (process, outcome) = (STORE_PROCESS, Ended::Committed);
            self.run.shared.record_step(Step { process, outcome, operations, ..Step::default() });
        }
    }

    /// Elects new leaders, has each upload a record, and waits until the bucket has no orphan
    /// objects. To upload, a new leader must take over the head object (the partition's manifest in
    /// the bucket), after which it deletes the objects that the manifest does not name.
    fn sweep(&mut self, complete: &Complete) {
        let run = &mut self.run;
        for broker in 1..=run.brokers {
            if !run.world.is_running(run.members[broker as usize - 1].machine) {
                run.start(broker);
            }
        }
        run.wait_until_stable(Duration::from_millis(300));
        run.elect_others();
        run.wait_for_admin();
        let before: Vec<_> =
            complete.values().map(|id| self.checker.borrow().end_of(*id)).collect();
        let short = self.run.short_logs.iter().map(|log| (log.topic(), 1));
        let topics: Vec<_> = short.chain(TOPICS.map(|(topic, count, ..)| (topic, count))).collect();
        let shared = Rc::clone(&self.run.shared);
        self.run.world.start(self.run.client, async move || {
            let mut leaders = Leaders::new(&shared);
            for (topic, partitions) in topics {
                for partition in 0..partitions {
                    while leaders.produce(topic, partition, -1, &keyed_record()).await.is_none() {
                        shared.sleep_up_to(20).await;
                    }
                }
            }
        });
        let checker = Rc::clone(&self.checker);
        let store = self.store.clone();
        self.run.wait("the last uploads", |run| {
            checker.borrow_mut().check(&store);
            let mut pairs = complete.values().zip(&before);
            !run.world.is_running(run.client)
                && pairs.all(|(id, end)| checker.borrow().end_of(*id) > *end)
        });
        self.until_swept();
    }

    /// Fails every request for one partition's objects, while the brokers restart and two other
    /// topics start to evict.
    fn check_bystanders(&mut self) {
        for (topic, mut settings) in bystanders::topics() {
            // A broker's clock may be days behind, and Kafka's default allows one hour.
            settings.push(("message.timestamp.after.max.ms", i64::MAX.to_string()));
            self.run.create_topic((topic, 1, 3, 2), settings);
        }
        self.run.wait_for_admin();
        let mut clients = self.run_to_end(Bystanders::start(Rc::clone(&self.run.shared)));
        let idle = self.topic_ids()["idle"].to_string();
        self.set_faults(move |request| request.key.contains(&idle).then_some(Fault::Unavailable));
        (1..=self.run.brokers).for_each(|broker| self.run.restart_cleanly(broker));
        self.run.wait_until_stable(Duration::from_millis(300));
        let controllers = self.run.controllers.clone();
        let mut clients = self.run_to_end(async move {
            clients.open_transactions().await;
            for topic in ["retained", "compacted"] {
                match &controllers {
                    Controllers::Combined(_) => clients.configure(topic, EVICTING).await,
                    Controllers::Model(node) => {
                        for (name, value) in EVICTING {
                            node.controller.borrow_mut().set(topic, name, value);
                        }
                    }
                }
            }
            // A coordinator with a wrong clock may expire a transaction.
            _ = clients.end_transactions(2).await;
            clients.check_local_service().await;
            clients.check_tiering(&["tiered", "retained", "compacted"]).await;
            clients.check_transactions().await;
            clients.check_alarm().await;
            clients.disconnected()
        });
        self.heal_store();
        self.run_to_end(async move {
            clients.check_recovered().await;
            clients.check_health("tiered-storage").await;
        });
    }

    fn run_to_end<T: 'static>(&mut self, client: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(RefCell::new(None));
        let into = Rc::clone(&result);
        self.run.world.start(self.run.client, async move || _ = into.replace(Some(client.await)));
        self.run.wait("the bystanders", |run| !run.world.is_running(run.client));
        result.take().expect("the client has finished")
    }
}

/// A batch that a compacted topic accepts too.
fn keyed_record() -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(0);
    builder.push(0, Some(&[0]), Some(&[0; 8]), &[]);
    builder.finish(Compression::None).to_vec()
}
