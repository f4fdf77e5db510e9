//! The cells of the damage matrix that have an object store. They check the properties of
//! [`crate::clients::bystanders`].

use super::case::{self, Damage};
use super::nodes::Nodes;
use super::{torn, workload};
use crate::clients::bystanders::{self, Bystanders, EVICTING, LARGE_SEGMENTS, Settings};
use crate::scenarios::replicated::tiered::cluster::{STORE, settings_for};
use crate::shared::Outcome;
use fake_store::FakeStore;
use restore::{RepairOptions, repair};
use runtime::simulated::{Disk, SavedFile};
use runtime::socket::Listener;
use std::ops::Range;
use std::rc::Rc;
use wire::messages::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, DescribeLogDirsRequest,
    DescribeLogDirsResponse,
};

/// The seeds of these cells, which recur with the period `SEEDS.end`.
const SEEDS: Range<u64> = 408..440;
/// A write of this size bypasses the journal.
const LARGE_BYTES: usize = 180_000;
/// The producer that aborts, so that one of each transaction version commits.
const ABORTING: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Topology {
    Standalone,
    /// One node is both broker and controller.
    Combined,
    ThreeNodes,
}

/// Why a node cannot be sure after a crash that it has every acknowledged record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    TornSegment(&'static str),
    TornJournal,
    /// An unrelated topic has `weir.durability=os`.
    NoFsync,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The last write before a crash is in the bucket, and corrupt on all nodes. It looks like a torn
    /// write until the journal has recorded its fsync.
    CorruptLastWrite {
        looks_torn: bool,
    },
    Crash(Doubt),
    CrashWithStoreDown(Doubt),
    FailingHead,
    LostHead,
    /// A topic whose replicas were compacted differently is tiered, and its leader changes.
    FormerCompaction,
    /// With `in_one_segment`, the follower's records are in its active segment, which ends inside
    /// transactions.
    FullFollower {
        in_one_segment: bool,
    },
    /// A block is zeroed inside or right after transactions. If they have ended, the block after
    /// them has their markers.
    ZeroedBlock {
        is_inside: bool,
        is_open: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Cell(Topology, Fault);

impl Cell {
    pub(super) fn of(seed: u64) -> Option<Self> {
        use Doubt::{NoFsync, TornJournal, TornSegment};
        use Topology::{Combined, Standalone, ThreeNodes};
        let index = (seed % SEEDS.end).checked_sub(SEEDS.start)?;
        let (mut cells, is_odd_period) = (Vec::new(), seed / SEEDS.end % 2 == 1);
        let mut add = |topologies: &[Topology], faults: &[Fault]| {
            for fault in faults {
                cells.extend(topologies.iter().map(|topology| Self(*topology, *fault)));
            }
        };
        add(
            &[Combined, ThreeNodes],
            &[Fault::CorruptLastWrite { looks_torn: is_odd_period }, Fault::Crash(NoFsync)],
        );
        let torn = [TornSegment("unrelated"), TornSegment("retained"), TornJournal];
        for crash in [Fault::Crash, Fault::CrashWithStoreDown] {
            add(&[Standalone, Combined, ThreeNodes], &torn.map(crash));
        }
        add(&[Standalone, ThreeNodes], &[Fault::FailingHead, Fault::LostHead]);
        add(
            &[ThreeNodes],
            &[Fault::FormerCompaction, Fault::FullFollower { in_one_segment: is_odd_period }],
        );
        for is_open in [true, false] {
            add(
                &[Standalone],
                &[true, false].map(|is_inside| Fault::ZeroedBlock { is_inside, is_open }),
            );
        }
        assert_eq!(cells.len(), SEEDS.count(), "every cell has a seed");
        Some(cells[index as usize])
    }

    pub(super) fn run(self, seed: u64) -> Outcome {
        println!("seed {seed}: {self:?}");
        let mut run = Run::new(seed, self.0);
        match self.1 {
            Fault::CorruptLastWrite { looks_torn } => run.corrupt_last_write(looks_torn),
            Fault::Crash(doubt) => run.crash(doubt, false),
            Fault::CrashWithStoreDown(doubt) => run.crash(doubt, true),
            Fault::FailingHead => run.break_head(false),
            Fault::LostHead => run.break_head(true),
            Fault::FormerCompaction => run.tier_compacted_topic(),
            Fault::FullFollower { in_one_segment } => run.fill_follower(in_one_segment),
            Fault::ZeroedBlock { is_inside, is_open } => run.zero_block(is_inside, is_open),
        }
        run.check_bystanders();
        run.until_healthy();
        run.configure("retained", EVICTING);
        run.configure("compacted", EVICTING);
        run.clients(Bystanders::check_recovered);
        run.until_healthy();
        let acknowledged = run.clients(async |it| it.records.len() as u64);
        Outcome { acknowledged, trace: run.nodes.world.trace(), ..Outcome::default() }
    }
}

struct Run {
    /// This is `None` while the clients run on their machine.
    clients: Option<Bystanders>,
    nodes: Nodes,
    store: FakeStore,
}

impl Run {
    /// Starts the nodes and the clients. The first node leads all the clients' topics.
    fn new(seed: u64, topology: Topology) -> Self {
        let count = if topology == Topology::ThreeNodes { 3 } else { 1 };
        let (mut nodes, store) = (Nodes::new(seed, count, "/a"), FakeStore::new());
        nodes.has_controllers = topology != Topology::Standalone;
        nodes.settings = settings_for(STORE);
        nodes.settings.extend([
            ("remote.log.manager.task.interval.ms", "100".to_owned()),
            ("transaction.state.log.replication.factor", count.to_string()),
            ("transaction.state.log.min.isr", count.min(2).to_string()),
            ("min.insync.replicas", count.min(2).to_string()),
        ]);
        let (machine, served) =
            (nodes.world.add_machine(STORE.ip(), Disk::default()), store.clone());
        nodes.world.start(machine, async move || {
            served.serve(Listener::bind(STORE, false).expect("the port is free")).await;
        });
        (0..nodes.all.len()).for_each(|node| nodes.start(node));
        // A broker that is still fenced would not become the leader.
        nodes.pass(1500);
        let shared = Rc::clone(&nodes.shared);
        let clients = nodes.client(async move |leaders| {
            for (name, settings) in bystanders::topics() {
                let config = |(name, value): (&str, _)| CreatableTopicConfig {
                    name: name.to_owned(),
                    value: Some(value),
                };
                let broker_ids = (1..=count).collect();
                let topic = CreatableTopic {
                    name: name.to_owned(),
                    assignments: vec![CreatableReplicaAssignment {
                        partition_index: 0,
                        broker_ids,
                    }],
                    configs: settings.into_iter().map(config).collect(),
                    ..Default::default()
                };
                workload::create_topic(&shared, leaders, topic).await;
            }
            Bystanders::start(shared).await
        });
        let mut run = Self { clients: Some(clients), nodes, store };
        run.until_healthy();
        run
    }

    fn clients<T: 'static>(&mut self, step: impl AsyncFnOnce(&mut Bystanders) -> T + 'static) -> T {
        let mut clients = self.clients.take().expect("the clients are idle");
        let (result, clients) = self.nodes.client(async move |_| {
            let result = step(&mut clients).await;
            (result, clients.disconnected())
        });
        self.clients = Some(clients);
        result
    }

    fn configure(&mut self, topic: &'static str, settings: Settings) {
        self.clients(async move |it| it.configure(topic, settings).await);
    }

    /// Writes one record outside the transactions.
    fn write(&mut self, topic: &'static str, bytes: usize) {
        self.clients(async move |it| it.write(topic, 1, bytes).await);
    }

    fn last_value(&mut self) -> u64 {
        self.clients(async |it| it.records.last().expect("a record was written").value)
    }

    fn until_healthy(&mut self) {
        self.clients(async |it| it.check_health("").await);
    }

    fn check_bystanders(&mut self) {
        self.clients(async |it| {
            it.check_local_service().await;
            it.end_transactions(ABORTING).await.expect("no producer is fenced");
            it.check_transactions().await;
            it.check_tiering(&["tiered"]).await;
        });
    }

    fn restart_in_transactions(&mut self, meanwhile: impl FnOnce(&FakeStore)) {
        self.clients(Bystanders::open_transactions);
        (0..self.nodes.all.len()).for_each(|node| self.nodes.stop(node));
        meanwhile(&self.store);
        (0..self.nodes.all.len()).for_each(|node| self.nodes.start(node));
    }

    fn crash(&mut self, doubt: Doubt, is_store_down: bool) {
        self.clients(Bystanders::open_transactions);
        match doubt {
            Doubt::TornSegment(topic) => {
                self.configure(topic, LARGE_SEGMENTS);
                self.write(topic, LARGE_BYTES);
            }
            Doubt::TornJournal => {}
            Doubt::NoFsync => self.configure("unrelated", &[("weir.durability", "os")]),
        }
        self.nodes.pass(300);
        let last = self.last_value();
        for node in 0..self.nodes.all.len() {
            let disk = self.nodes.all[node].disk.clone();
            self.nodes.crash(node);
            match doubt {
                Doubt::TornSegment(_) => {
                    torn::tear_segment(&disk, &torn::segment_with(&disk, last))
                }
                Doubt::TornJournal => torn::tear_journal(&disk),
                Doubt::NoFsync => self.nodes.world.cut_power(self.nodes.all[node].machine),
            }
        }
        self.store.set_faults(move |_| is_store_down.then_some(fake_store::Fault::Unavailable));
        (0..self.nodes.all.len()).for_each(|node| self.nodes.start(node));
        self.write("unrelated", 100);
        let files = self.nodes.all.iter().flat_map(|node| node.disk.files());
        let is_noticed = files.map(|(path, _)| path).any(|path| path.starts_with("/a/quarantine"));
        assert!(is_noticed || doubt == Doubt::NoFsync, "no node has found the torn write");
        if is_store_down {
            self.clients(Bystanders::check_local_service);
            self.clients(Bystanders::check_alarm);
            self.store.clear_faults();
        }
    }

    /// The partition must wait for the store, because it would otherwise reuse an uploaded offset.
    fn corrupt_last_write(&mut self, looks_torn: bool) {
        self.configure("retained", &[("segment.bytes", "1000000")]);
        self.write("retained", LARGE_BYTES);
        self.nodes.pass(1000);
        let journals = Vec::from_iter(self.nodes.all.iter().map(|node| &node.disk).map(|disk| {
            let paths = disk.files().into_iter().map(|(path, _)| path);
            let paths = paths.filter(|path| looks_torn && path.starts_with("/a/journal"));
            Vec::from_iter(paths.map(|path| (disk.copy_of(&path), path)))
        }));
        self.write("retained", LARGE_BYTES);
        self.nodes.pass(1000);
        let last = self.last_value();
        let near = (&SavedFile::default(), Some(last));
        for (node, journal) in journals.iter().enumerate() {
            let disk = self.nodes.all[node].disk.clone();
            self.nodes.world.cut_power(self.nodes.all[node].machine);
            journal.iter().for_each(|(saved, path)| disk.restore(path, saved));
            let file = (&disk, &*torn::segment_with(&disk, last));
            Damage::inflict(file, case::Fault::FlippedBit, near, &mut self.nodes.random);
        }
        self.store.set_faults(|_| Some(fake_store::Fault::Unavailable));
        (0..self.nodes.all.len()).for_each(|node| self.nodes.start(node));
        self.write("tiered", 100);
        self.clients(Bystanders::check_alarm);
        self.nodes.pass(1000);
        if looks_torn && self.nodes.all.len() == 1 {
            let request =
                DescribeLogDirsRequest { topics: None, with_health: true, ..Default::default() };
            let DescribeLogDirsResponse { tiering_pause: why, .. } = self
                .nodes
                .client(async move |leaders| leaders.any().request(&request, 4).await)
                .expect("the broker responds");
            assert!(why.starts_with("partition retained-0: the leader may lack"), "{why}");
        }
        self.store.clear_faults();
    }

    fn break_head(&mut self, is_lost: bool) {
        let topic_id = case::topic_id(&self.nodes.all[0].disk, "idle").to_string();
        let is_head = |key: &String| key.contains(&topic_id) && key.ends_with("/head");
        let head = self.store.keys().into_iter().find(is_head).expect("the topic is tiered");
        self.restart_in_transactions(|store| match is_lost {
            true => assert!(store.remove(&head)),
            false => store.set_faults(move |request| {
                (request.key == head).then_some(fake_store::Fault::Error(500, "InternalError"))
            }),
        });
        self.check_bystanders();
        self.clients(Bystanders::check_alarm);
        self.store.clear_faults();
        if is_lost {
            let options = RepairOptions { execute: true, ..RepairOptions::default() };
            let config = self.nodes.config(0);
            self.nodes
                .client(async move |_| repair(&config, &options).await)
                .expect("the repair succeeds");
        }
    }

    /// Only the second node keeps a batch in its active segment, where it is not compacted. The
    /// open transactions make it the last batch in the bucket when that node becomes the leader.
    fn tier_compacted_topic(&mut self) {
        self.configure("compacted", &[("min.compaction.lag.ms", "3600000")]);
        self.nodes.stop(1);
        self.clients(async |it| it.write("compacted", 3, 600).await);
        self.clients(Bystanders::open_transactions);
        self.configure("compacted", LARGE_SEGMENTS);
        self.nodes.start(1);
        self.until_healthy();
        self.configure("compacted", &[("min.compaction.lag.ms", "0")]);
        self.nodes.pass(1000);
        self.configure(
            "compacted",
            &[("cleanup.policy", "delete"), ("remote.storage.enable", "true")],
        );
        self.nodes.pass(1000);
        self.nodes.stop(0);
        self.nodes.pass(1000);
        self.check_bystanders();
        self.nodes.start(0);
    }

    /// The bucket gets ahead of a follower with a full disk, and local retention is then shortened.
    fn fill_follower(&mut self, in_one_segment: bool) {
        match in_one_segment {
            true => {
                self.configure("retained", &[("segment.bytes", "100000000")]);
                self.clients(Bystanders::open_transactions);
            }
            false => self.configure("retained", LARGE_SEGMENTS),
        }
        // The eviction must free twice the reserve of the log directory.
        (0..24).for_each(|_| self.write("retained", LARGE_BYTES));
        let disk = self.nodes.all[2].disk.clone();
        self.nodes.pass(300);
        let segment = torn::segment_with(&disk, self.last_value());
        let used = disk.files().into_iter().map(|(_, len)| len.next_multiple_of(4096));
        disk.set_capacity(Some(used.sum::<u64>() + LARGE_BYTES as u64));
        let is_full = (0..100).any(|_| {
            self.write("retained", LARGE_BYTES);
            // The follower still has preallocated space while it stays in the ISR.
            let checks = ["log-directories", "under-replicated"];
            self.nodes.health().is_err_and(|why| checks.iter().all(|check| why.contains(check)))
        });
        assert!(is_full, "health does not report the full disk");
        // The follower leaves the ISR before the bucket gets further records.
        self.nodes.pass(2500);
        (0..3).for_each(|_| self.write("retained", LARGE_BYTES));
        self.clients(Bystanders::open_transactions);
        self.check_bystanders();
        self.nodes.pass(1500);
        assert!(
            disk.files().iter().any(|(path, _)| *path == segment),
            "retention keeps the segment"
        );
        assert!(self.nodes.health().is_err(), "the disk stays full");
        self.configure("retained", &[("local.retention.bytes", "1")]);
    }

    /// Zeroes the block in which one long record ends and the next starts, and runs `weir repair`.
    fn zero_block(&mut self, is_inside: bool, is_open: bool) {
        let index = self.nodes.random.below(2) as usize;
        let write = async move |it: &mut Bystanders| match is_inside {
            true => it.write_in(index, "plain", LARGE_BYTES).await,
            false => _ = it.write("plain", 1, LARGE_BYTES).await,
        };
        self.clients(Bystanders::open_transactions);
        self.clients(write);
        if !is_open && !is_inside {
            self.check_bystanders();
        }
        self.clients(write);
        let (value, disk) = (self.last_value(), self.nodes.all[0].disk.clone());
        self.clients(write);
        if !is_open && is_inside {
            self.check_bystanders();
        }
        // A clean shutdown would write a producer snapshot, which has all outcomes.
        self.nodes.pass(300);
        self.nodes.crash(0);
        let (path, near) = (torn::segment_with(&disk, value), (&SavedFile::default(), Some(value)));
        let damage =
            Damage::inflict((&disk, &path), case::Fault::ZeroedBlock, near, &mut self.nodes.random);
        assert!(!self.nodes.repair(0, true).expect("the repair succeeds"), "corruption remains");
        self.nodes.start(0);
        self.clients(async move |it| {
            it.records.retain(|record| !damage.has_hit(record.value));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_that_commits_after_a_torn_write_is_whole() {
        Cell(Topology::Combined, Fault::Crash(Doubt::TornSegment("unrelated"))).run(413);
    }

    #[test]
    fn follower_with_a_full_disk_evicts_and_rejoins_the_isr() {
        Cell(Topology::ThreeNodes, Fault::FullFollower { in_one_segment: false }).run(435);
    }

    #[test]
    fn follower_whose_active_segment_fills_its_disk_rejoins_the_isr() {
        Cell(Topology::ThreeNodes, Fault::FullFollower { in_one_segment: true }).run(875);
    }

    #[test]
    fn corrupt_last_write_returns_from_the_bucket() {
        for looks_torn in [true, false] {
            Cell(Topology::Combined, Fault::CorruptLastWrite { looks_torn }).run(408);
        }
    }

    #[test]
    fn repair_leaves_ongoing_transactions_open_and_restores_lost_markers() {
        for is_open in [true, false] {
            Cell(Topology::Standalone, Fault::ZeroedBlock { is_inside: false, is_open }).run(439);
        }
    }

    #[test]
    fn failing_head_stops_only_its_own_partition() {
        Cell(Topology::Standalone, Fault::FailingHead).run(430);
    }

    #[test]
    fn formerly_compacted_topic_keeps_tiering_under_a_new_leader() {
        Cell(Topology::ThreeNodes, Fault::FormerCompaction).run(434);
    }

    #[test]
    fn local_log_is_served_after_a_torn_write_while_the_store_is_down() {
        Cell(Topology::Combined, Fault::CrashWithStoreDown(Doubt::TornSegment("unrelated")))
            .run(422);
    }
}
