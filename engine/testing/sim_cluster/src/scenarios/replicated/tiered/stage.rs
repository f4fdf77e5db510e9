//! The set-up and the steps that the scripted scenarios of tiered storage share.

use crate::clients::leaders::{Leaders, address_of};
use crate::clients::peer::{FetchedRecords, batch_of};
use crate::scenarios::replicated::Run;
use crate::scenarios::replicated::tiered::cluster::{Cluster, local_start, tiered_topic};
use crate::shape::TopicSettings;
use crate::shared::Phase;
use fake_store::{FakeStore, Fault, Operation, Request};
use model::{BrokerId, ErrorCode, PartitionIndex, Producer, TopicPartition};
use remote_storage::Head;
use runtime::world::MachineNumber;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

pub(super) const TOPIC: &str = "tiered";
/// The size of a record's value. A segment holds two such records, and an object three.
const VALUE_BYTES: usize = 300;
const METRICS_PORT: u16 = 9404;

/// The offset and the value of each record.
pub(super) type Records = Vec<(i64, u64)>;

/// A cluster without random faults, with one tiered topic whose first partition broker 1 leads.
pub(super) struct Stage {
    cluster: Cluster,
    pub(super) id: TopicPartition,
    /// The acknowledged records that `check_records` expects.
    pub(super) written: Records,
}

impl Deref for Stage {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Stage {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// A batch of one record. `producer` is the producer, its sequence number and whether the batch is
/// transactional.
pub(super) fn batch(value: u64, producer: Option<(Producer, i32, bool)>) -> Vec<u8> {
    let mut bytes = value.to_be_bytes().to_vec();
    bytes.resize(VALUE_BYTES, 0);
    batch_of(&bytes, producer)
}

/// Sends a batch until it is acknowledged, and returns its offset.
pub(super) async fn produce(leaders: &mut Leaders, partition: i32, acks: i16, batch: &[u8]) -> i64 {
    loop {
        if let Some(offset) = leaders.produce(TOPIC, partition, acks, batch).await {
            return offset;
        }
        runtime::timer::sleep(Duration::from_millis(10)).await;
    }
}

/// Whether the request concerns a data object.
pub(super) fn is_data(request: &Request, operation: Operation) -> bool {
    request.operation == operation && request.key.ends_with(".data")
}

pub(super) fn is_head_swap(request: &Request) -> bool {
    request.operation == Operation::Swap && request.key.ends_with("/head")
}

impl Stage {
    /// Starts a cluster of three brokers, each with a replica of one tiered partition.
    pub(super) fn replicated() -> Self {
        Self::new(0, 3, FakeStore::new(), &[]).with_topic(1)
    }

    /// Starts a cluster of one broker with one tiered partition.
    pub(super) fn single() -> Self {
        Self::new(0, 1, FakeStore::new(), &[]).with_topic(1)
    }

    /// Starts the brokers and their object store. The seed must be a multiple of 8, because other
    /// seeds may select extra faults such as disk errors.
    pub(super) fn new(
        seed: u64,
        brokers: i32,
        store: FakeStore,
        settings: &[(&'static str, &str)],
    ) -> Self {
        Self::of_size(seed, (brokers, 1), store, settings)
    }

    fn of_size(
        seed: u64,
        (brokers, shards): (i32, usize),
        store: FakeStore,
        settings: &[(&'static str, &str)],
    ) -> Self {
        let mut run = Run::new(seed, false);
        run.brokers = brokers;
        run.shared.brokers.set(brokers);
        run.shared.phase.set(Phase::Ending);
        run.scaling = Some((shards, crate::load::alternating()));
        // Without a journal, the files always show where a local log starts.
        run.settings.push(("weir.journal.bytes", "0".to_owned()));
        // A quiet follower must not leave the ISR while its fetch waits.
        run.settings.push(("replica.lag.time.max.ms", "1000".to_owned()));
        run.settings.extend(settings.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let id = TopicPartition { topic_id: model::TopicId::ZERO, partition: PartitionIndex(0) };
        let mut stage = Self { cluster: Cluster::around(run, store), id, written: Vec::new() };
        (1..=brokers).for_each(|broker| stage.start(broker));
        stage.run.wait("all brokers", Run::all_brokers_active);
        stage
    }

    /// Starts a cluster of one broker with this number of shards.
    pub(super) fn with_shards(seed: u64, shards: usize, settings: &[(&'static str, &str)]) -> Self {
        Self::of_size(seed, (1, shards), FakeStore::new(), settings)
    }

    pub(super) fn with_topic(mut self, partitions: i32) -> Self {
        self.create_topic(partitions, self.run.brokers as usize);
        self
    }

    /// Creates the topic with `min.insync.replicas=1`.
    pub(super) fn create_topic(&mut self, partitions: i32, replicas: usize) {
        self.create_topic_with(partitions, replicas, tiered_topic());
    }

    pub(super) fn create_topic_with(
        &mut self,
        partitions: i32,
        replicas: usize,
        settings: TopicSettings,
    ) {
        self.run.create_topic((TOPIC, partitions, replicas, 1), settings);
        let model = self.run.model();
        let id = *model.cluster.topics.iter().find(|(_, one)| one.name == TOPIC).unwrap().0;
        drop(model);
        (self.id.topic_id, self.written) = (id, Vec::new());
        self.pass(100);
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.run.model().set(TOPIC, name, value);
        self.pass(30);
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.run.world.run_for(Duration::from_millis(ms));
    }

    pub(super) fn machine(&self, broker: i32) -> MachineNumber {
        self.run.members[broker as usize - 1].machine
    }

    pub(super) fn start(&mut self, broker: i32) {
        let address = format!("{}:{METRICS_PORT}", address_of(broker));
        self.run.settings.push(("weir.metrics.listen", address));
        self.run.start(broker);
    }

    /// Kills a broker, and waits until the controller has fenced it.
    pub(super) fn kill(&mut self, broker: i32) {
        let machine = self.machine(broker);
        self.run.world.kill(machine);
        self.run.wait("fencing", |run| run.model().cluster.brokers[&BrokerId(broker)].is_fenced);
    }

    /// Starts a broker, and waits until all replicas are in the ISR.
    pub(super) fn rejoin(&mut self, broker: i32) {
        self.start(broker);
        self.run.wait_until_stable(Duration::from_millis(50));
    }

    /// Kills a broker, and replaces its disk.
    pub(super) fn wipe(&mut self, broker: i32) {
        self.kill(broker);
        self.run.members[broker as usize - 1].disk.lose(Path::new("/data"));
    }

    /// Drops all packets between a broker and another machine, or delivers them again.
    pub(super) fn separate(&mut self, broker: i32, other: MachineNumber, is_separate: bool) {
        let machine = self.machine(broker);
        self.run.world.set_partitioned(machine, other, is_separate);
        self.run.world.set_partitioned(other, machine, is_separate);
    }

    pub(super) fn elect(&mut self, broker: i32) {
        self.run.model().elect(self.id.topic_id, BrokerId(broker));
        self.pass(50);
    }

    /// Starts a broker while the others are down, and elects it although it is not in the ISR.
    pub(super) fn start_as_unclean_leader(&mut self, broker: i32) {
        self.start(broker);
        let id = BrokerId(broker);
        self.run.wait("a registration", |run| !run.model().cluster.brokers[&id].is_fenced);
        self.run.model().elect_uncleanly(self.id.topic_id, id);
    }

    /// Produces records with acks=all.
    pub(super) fn write(&mut self, count: usize) {
        let values: Vec<u64> = (0..count).map(|_| self.run.shared.next_value()).collect();
        let written = self.run.run_client(async move |mut leaders| {
            let mut written = Vec::new();
            for value in values {
                written.push((produce(&mut leaders, 0, -1, &batch(value, None)).await, value));
            }
            written
        });
        self.written.extend(written);
    }

    /// Produces records, and waits until the head object (the partition's manifest in the bucket)
    /// covers them.
    pub(super) fn write_and_upload(&mut self, count: usize) {
        self.write(count);
        self.until_uploaded();
    }

    /// Sends DeleteRecords until the log starts at this offset.
    pub(super) fn delete_below(&mut self, offset: i64) {
        self.run.run_client(async move |mut leaders| {
            while leaders.start_of(TOPIC, 0).await < offset {
                leaders.delete_records(TOPIC, offset).await;
            }
        });
    }

    /// The log start offset and the high watermark, according to the leader.
    pub(super) fn offsets(&mut self) -> (i64, i64) {
        self.run.run_client(async |mut leaders| {
            (leaders.start_of(TOPIC, 0).await, leaders.end_of(TOPIC, 0).await)
        })
    }

    /// Reads the committed records from an offset to the end.
    pub(super) fn read_from(&mut self, mut position: i64) -> Records {
        self.run.run_client(async move |mut leaders| {
            let (mut records, end) = (Vec::new(), leaders.end_of(TOPIC, 0).await);
            while position < end {
                match leaders.fetch_as(TOPIC, 0, position, true).await {
                    Some(got) => {
                        records.extend(got.records);
                        position = got.next;
                    }
                    None => runtime::timer::sleep(Duration::from_millis(20)).await,
                }
            }
            records
        })
    }

    /// One fetch from a broker, which need not be the leader.
    pub(super) fn fetch(&mut self, broker: i32, offset: i64) -> FetchedRecords {
        let mut peer = self.run.peer_of(broker);
        let fetch = async move |_| peer.fetch_within(TOPIC, &[(0, offset)], true, 1000, 100).await;
        self.run.run_client(fetch).expect("the broker responds").remove(0)
    }

    /// Checks that the partition starts at this offset, and has exactly the written records from
    /// there.
    pub(super) fn check_records(&mut self, start: i64) {
        assert_eq!(self.offsets().0, start);
        self.written.retain(|(offset, _)| *offset >= start);
        assert_eq!(self.read_from(start), self.written);
        if start > 0 {
            let leader = self.run.model().leader_of(TOPIC, 0).unwrap();
            assert_eq!(self.fetch(leader.0, start - 1).error, ErrorCode::OffsetOutOfRange);
        }
    }

    /// Checks the object store's invariants, and returns the head object (the partition's manifest
    /// in the bucket).
    pub(super) fn head(&self) -> Head {
        self.orphans();
        let checker = self.checker.borrow();
        checker.partitions.get(&self.id).map_or_else(Head::absent, |stored| stored.head.clone())
    }

    /// A replica's local log start offset.
    pub(super) fn local_start(&self, broker: i32) -> i64 {
        local_start(&self.run, broker, self.id).map_or(0, |start| start.0)
    }

    pub(super) fn until(&mut self, what: &str, is_true: impl Fn(&Self) -> bool) {
        for _ in 0..4000 {
            if is_true(self) {
                return;
            }
            self.pass(5);
        }
        panic!("timed out waiting for {what}: {:?}\n{}", self.head(), self.run.describe());
    }

    pub(super) fn until_uploaded(&mut self) {
        let (_, end) = self.offsets();
        self.until("the upload", |stage| stage.head().end.0 == end);
    }

    /// Waits until a replica has deleted its local copies of the uploaded records, except for at
    /// most the last two segments.
    pub(super) fn until_evicted(&mut self, broker: i32) {
        self.until("eviction", |stage| stage.local_start(broker) + 4 >= stage.head().end.0);
    }

    /// Applies a fault to the first matching request to the object store. The returned cell
    /// receives that request's object key.
    pub(super) fn fail_once(
        &self,
        fault: Fault,
        matches: impl Fn(&Request) -> bool + 'static,
    ) -> Rc<RefCell<Option<String>>> {
        let key = Rc::new(RefCell::new(None));
        let met = Rc::clone(&key);
        self.set_faults(move |request| {
            let is_first = met.borrow().is_none() && matches(request);
            is_first.then(|| *met.borrow_mut() = Some(request.key.clone())).map(|()| fault)
        });
        key
    }

    /// The value of a series on a broker's metrics page.
    pub(super) fn metric(&mut self, broker: i32, series: &str) -> f64 {
        let address = SocketAddr::new(address_of(broker), METRICS_PORT);
        let page = self
            .run
            .run_client(async move |_| http::http_get(&address.to_string(), "/metrics").await);
        let page = page.expect("the broker serves its metrics");
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        value.unwrap_or_else(|| panic!("the page lacks {series}"))
    }

    /// The number of a broker's partitions whose uploads have stopped for this reason.
    pub(super) fn stalled(&mut self, broker: i32, reason: &str) -> f64 {
        self.metric(broker, &format!("weir_remote_partitions_stalled{{reason=\"{reason}\"}}"))
    }
}
