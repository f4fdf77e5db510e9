//! A standalone broker with an object store, and a model of the records that it must serve.

use crate::clients::peer::Peer;
use crate::scenarios::replicated::Run;
use crate::scenarios::replicated::tiered::cluster::{Cluster, STORE, tiered_topic};
use crate::scenarios::replicated::tiered::restored::{serve, standalone_config};
use crate::shared::Phase;
use fake_store::FakeStore;
use model::{BatchBuilder, Compression, ErrorCode};
use restore::{RestoreMode, RestoreOptions, restore};
use runtime::simulated::Disk;
use runtime::world::MachineNumber;
use runtime::{fs, timer};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};

pub(super) const BROKER: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 210)), 9092);
/// The topic with this name is compacted.
pub(super) const TABLE: &str = "table";

/// The offset, the key and the value of a record.
type Record = (i64, u8, Option<u64>);

pub(super) struct Standalone {
    pub(super) cluster: Cluster,
    machine: MachineNumber,
    /// The log directory of the next start.
    pub(super) dir: String,
    /// The acknowledged records that DeleteRecords has not removed, by topic.
    pub(super) topics: BTreeMap<String, Vec<Record>>,
}

async fn copy(from: &Path, to: &Path) {
    let Ok(names) = fs::list(from) else {
        return fs::replace(to, &fs::read(from).await.unwrap()).await.unwrap();
    };
    fs::create_dir_all(to).unwrap();
    for name in names {
        Box::pin(copy(&from.join(&name), &to.join(&name))).await;
    }
}

/// Reads until the high watermark, or until 100 fetches have returned nothing.
async fn read(mut peer: Peer, topic: &str, mut position: i64) -> Vec<Record> {
    let (mut records, mut failures) = (Vec::new(), 0);
    while failures < 100 {
        let got = peer.fetch_within(topic, &[(0, position)], true, 100_000, 20).await;
        let Some(got) = got.and_then(|mut got| got.pop()).filter(|got| got.next > position) else {
            failures += 1;
            timer::sleep(Duration::from_millis(20)).await;
            continue;
        };
        records.extend(got.keyed);
        position = got.next;
        if position >= got.high_watermark {
            break;
        }
    }
    records
}

impl Standalone {
    pub(super) fn new(seed: u64) -> Self {
        let mut site = Self::stopped(seed);
        site.restart();
        site
    }

    pub(super) fn stopped(seed: u64) -> Self {
        let mut run = Run::new(seed.wrapping_mul(8), false);
        run.shared.phase.set(Phase::Ending);
        let machine = run.world.add_machine(BROKER.ip(), Disk::default());
        let cluster = Cluster::around(run, FakeStore::new());
        cluster.store.clear_faults();
        Self { cluster, machine, dir: "/data".to_owned(), topics: BTreeMap::new() }
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.cluster.run.random.below(limit)
    }

    /// Waits for uploads, snapshots, eviction and the deletion of orphans.
    pub(super) fn settle(&mut self) {
        self.cluster.run.world.run_for(Duration::from_millis(2_500));
    }

    pub(super) fn stop(&mut self) {
        self.cluster.run.world.kill(self.machine);
    }

    pub(super) fn restart(&mut self) {
        let config = standalone_config(STORE, BROKER, &self.dir);
        self.run(async move || serve(config).await);
    }

    /// Replaces the broker with another program.
    pub(super) fn run(&mut self, program: impl AsyncFnOnce() + 'static) {
        self.stop();
        self.cluster.run.world.start(self.machine, async move || program().await);
        self.settle();
    }

    /// Stops the broker, and runs a command on its machine.
    fn run_offline(&mut self, command: impl AsyncFnOnce() + 'static) {
        self.stop();
        let machine = self.machine;
        self.cluster.run.world.start(machine, async move || command().await);
        self.cluster.run.wait("a command", |run| !run.world.is_running(machine));
    }

    /// Copies the log directory while the broker is stopped, and returns the path of the copy.
    pub(super) fn back_up(&mut self) -> String {
        let (from, backup) = (self.dir.clone(), format!("{}-backup", self.dir));
        let to = backup.clone();
        self.run_offline(async move || copy(Path::new(&from), Path::new(&to)).await);
        self.restart();
        backup
    }

    /// Restores into a new log directory, after an attempt that is killed at a random request.
    pub(super) fn restore(&mut self, options: RestoreOptions) {
        let options = RestoreOptions { mode: RestoreMode::Force, ..options };
        for is_killed in [true, false] {
            self.stop();
            self.dir.push('r');
            let (config, options) = (standalone_config(STORE, BROKER, &self.dir), options.clone());
            let command = async move || _ = Box::pin(restore(&config, &options)).await.unwrap();
            match is_killed {
                true => self.interrupt(self.machine, command),
                false => self.run_offline(command),
            }
        }
        self.restart();
    }

    /// Starts a command, and kills it after a random number of requests to the store.
    pub(super) fn interrupt(
        &mut self,
        machine: MachineNumber,
        command: impl AsyncFnOnce() + 'static,
    ) {
        let (mut left, store) = (self.below(150) as usize, self.cluster.store.clone());
        let world = &mut self.cluster.run.world;
        store.take_requests();
        world.start(machine, async move || command().await);
        world.run_until(world.now() + Duration::from_secs(10), |world| {
            left = left.saturating_sub(store.take_requests().len());
            left == 0 || !world.is_running(machine)
        });
        world.kill(machine);
    }

    fn client<T: 'static>(&mut self, client: impl AsyncFnOnce(Peer) -> T + 'static) -> T {
        let peer = Peer::at(&self.cluster.run.shared, BROKER);
        self.cluster.run.run_client(async move |_| client(peer).await)
    }

    pub(super) fn create(&mut self, name: &str) {
        self.create_empty(name);
        self.write(name);
    }

    pub(super) fn create_empty(&mut self, name: &str) {
        let policy = if name == TABLE { "compact" } else { "delete" };
        let configs = tiered_topic().into_iter().chain([("cleanup.policy", policy.to_owned())]);
        let configs = configs
            .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value) });
        let topic =
            CreatableTopic { name: name.into(), configs: configs.collect(), ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response: CreateTopicsResponse =
            self.client(async move |mut peer| peer.request(&request, 7).await).unwrap();
        assert_eq!(response.topics[0].error_code, 0);
        self.topics.insert(name.to_owned(), Vec::new());
    }

    /// Produces enough records for at least two objects.
    pub(super) fn write(&mut self, topic: &str) {
        for _ in 0..7 + self.below(6) {
            let (key, value) = (self.below(6) as u8, self.cluster.run.shared.next_value());
            let (name, mut builder) = (topic.to_owned(), BatchBuilder::default());
            builder.begin(0);
            builder.push(0, Some(&[key]), Some(&value.to_be_bytes().repeat(37)), &[]);
            let batch = builder.finish(Compression::None).to_vec();
            let produce =
                async move |mut peer: Peer| peer.produce(9, None, -1, (&name, 0), &batch).await;
            let (error, offset) = self.client(produce).unwrap();
            assert_eq!(error, ErrorCode::None);
            self.topics.get_mut(topic).unwrap().push((offset, key, Some(value)));
        }
    }

    /// Deletes some of a topic's records with DeleteRecords.
    pub(super) fn trim(&mut self, topic: &str) {
        let count = self.below(self.topics[topic].len() as u64) as usize;
        let records = self.topics.get_mut(topic).unwrap();
        records.drain(..count);
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: records[0].0 }];
        let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 1000 };
        let _: DeleteRecordsResponse =
            self.client(async move |mut peer| peer.request(&request, 2).await).unwrap();
    }

    /// Checks that every record is readable, unless compaction may have removed it.
    pub(super) fn check_records(&mut self, after: &str) {
        for (topic, mut expected) in self.topics.clone() {
            let (name, start) = (topic.clone(), expected[0].0);
            let records = self.client(async move |peer| read(peer, &name, start).await);
            let latest = BTreeMap::from_iter(expected.iter().map(|(at, key, _)| (*key, *at)));
            expected
                .retain(|one| topic != TABLE || latest[&one.1] == one.0 || records.contains(one));
            let (count, all) = (records.len(), expected.len());
            assert!(
                records == expected,
                "{after}: {count} of {all} records of {topic} are readable"
            );
        }
    }
}
