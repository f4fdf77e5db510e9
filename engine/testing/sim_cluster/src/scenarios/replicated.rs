//! Simulates a cluster of brokers under a model of Apache Kafka's controller or under Weir's own.
//! While clients produce and consume, machines are killed, lose power and are partitioned, leaders
//! change, and partitions are reassigned.
//!
//! Every record acknowledged with acks=all must end up exactly once at its offset on every leader,
//! and no consumer may ever move backwards.

#[cfg(test)]
mod catch_up_scenes;
#[cfg(test)]
mod controller_scenes;
#[cfg(test)]
mod member_scenes;
#[cfg(test)]
mod scaling_scenes;
#[cfg(test)]
mod scenes;
pub(crate) mod tiered;
#[cfg(test)]
mod vote_scenes;

use crate::clients::administrator::{AdminTask, Administrator};
use crate::clients::kafka_follower;
use crate::clients::leaders::{Leaders, address_of};
use crate::clients::movers;
use crate::clients::operators;
use crate::clients::patient::{CLOCK_OFFSET_MS_MAX, write_patiently};
use crate::clients::replica_bytes;
use crate::clients::short_logs::ShortLog;
use crate::clients::visitors::{
    Commits, Controllers, OFFSETS_PARTITIONS, TOPICS, commit_and_verify, read, read_whole, write,
    write_in_order, write_in_transactions,
};
use crate::models::controller::Controller;
use crate::models::controller_node::{self, CONTROLLER, Node, PORT};
use crate::scenarios::scrubbing;
use crate::shape::{Shape, TopicSettings};
use crate::shared::{Outcome, Phase, Shared, name_of};
use broker::server::{self, HostResources, Utilization};
use config::Config;
use model::{BrokerId, DirectoryId};
use runtime::random::Random;
use runtime::simulated::{Disk, Link};
use runtime::world::{MachineNumber, World};
use runtime::{spawn, timer};
use sim::history::{self, FinalRead};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const FAULT_ROUNDS: u64 = 12;
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The offset and value of each record, by partition.
type Records = BTreeMap<String, Vec<(i64, u64)>>;

/// A comma-separated list of all brokers' addresses with this port.
fn all_at(brokers: i32, port: u16) -> String {
    let all: Vec<String> = (1..=brokers).map(|id| format!("{}:{port}", address_of(id))).collect();
    all.join(",")
}

struct Member {
    machine: MachineNumber,
    disk: Disk,
    stop: Rc<Cell<bool>>,
    ended: Rc<RefCell<Option<Result<(), String>>>>,
}

impl Member {
    /// The contents of this node's `controller.json`.
    fn controller_state(&self) -> String {
        let path = Path::new("/metadata/__cluster_metadata-0/controller.json");
        let bytes: Vec<u8> = (0..).map_while(|at| self.disk.byte_at(path, at)).collect();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

struct Run {
    world: World,
    random: Random,
    shared: Rc<Shared>,
    controllers: Controllers,
    controller_machine: MachineNumber,
    /// The controller that last lost its disk, and the lost directory ID. Until that controller is
    /// a voter again with its new directory ID, another disk loss could break the quorum.
    lost_log: Option<(i32, DirectoryId)>,
    members: Vec<Member>,
    client: MachineNumber,
    /// Whether partitions move between log directories. This is enabled only with combined nodes.
    has_moves: bool,
    brokers: i32,
    extra_faults: ExtraFaults,
    /// Overrides of the default settings, for brokers that start from now on.
    settings: Vec<(&'static str, String)>,
    /// A fixed shard count and scripted CPU utilization for the brokers. With `None`, each broker
    /// gets a random shard count and a utilization that alternates between saturated and idle.
    scaling: Option<(usize, Utilization)>,
    short_logs: Vec<Rc<ShortLog>>,
    commits: Rc<Commits>,
    /// The brokers' racks, in turn. With racks, the topics replicate through the bucket.
    racks: &'static [&'static str],
    /// Whether `finish` requires the replicas to be identical, which needs them whole on disk.
    compares_replicas: bool,
}

/// The class of faults that a run injects in addition to those of `Run::inject_fault`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExtraFaults {
    None,
    /// Wrong clocks, slow links and slow disks.
    Slowness,
    /// Full or failing disks.
    DiskErrors,
    /// Bit flips and disk replacements on this broker. Corrupting two brokers could destroy all
    /// replicas of a record.
    Corruption(i32),
}

/// Simulates a cluster of brokers under the model of Apache Kafka's controller with one random
/// seed, and returns the run's statistics.
///
/// # Panics
/// If an invariant is violated.
#[must_use]
pub fn run_replicated(seed: u64) -> Outcome {
    run_under(seed, false)
}

/// Simulates a cluster of nodes that are both broker and controller with one random seed, and
/// returns the run's statistics.
///
/// # Panics
/// If an invariant is violated.
#[must_use]
pub fn run_quorum(seed: u64) -> Outcome {
    run_under(seed, true)
}

fn run_under(seed: u64, own: bool) -> Outcome {
    let mut run = Run::new(seed, own);
    let began = run.world.now();
    run.scrub_often();
    run.set_up();
    run.start_clients(own && seed.is_multiple_of(3));
    if let (Controllers::Model(node), 3) = (run.controllers.clone(), seed % 4) {
        let shared = Rc::clone(&run.shared);
        shared.senders.set(shared.senders.get() + 1);
        run.world.start(run.controller_machine, move || kafka_follower::run(shared, node));
    }
    for _ in 0..FAULT_ROUNDS {
        let ms = 5 + run.random.below(300);
        run.world.run_for(Duration::from_millis(ms));
        run.inject_fault();
        run.inject_extra_fault();
    }
    run.finish();
    let anomalies = history::check(&run.shared.history.borrow());
    assert!(
        anomalies.is_empty(),
        "seed {seed}: {} anomalies, as {}",
        anomalies.len(),
        anomalies[0]
    );
    let mut outcome = run.shared.outcome.borrow().clone();
    outcome.packets_lost = run.world.packets_lost();
    outcome.simulated_ms = run.world.now().since(began) / 1_000_000;
    outcome.trace = run.world.trace();
    outcome
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{:?}", self.shared.shape);
        }
    }
}

impl Run {
    fn new(seed: u64, own: bool) -> Self {
        let mut random = Random::new(seed ^ 0x7265_706c_6963_6173);
        let brokers = if own && seed % 7 == 6 { 5 } else { 3 };
        let wear = match seed % 8 {
            1 | 7 => ExtraFaults::Slowness,
            5 => ExtraFaults::DiskErrors,
            6 if own => ExtraFaults::Corruption(1 + (seed % 3) as i32),
            _ => ExtraFaults::None,
        };
        let mut world = World::new(random.next_u64());
        let controller_machine = world.add_machine(CONTROLLER, Disk::default());
        let controllers = if own {
            let own = Rc::new(Administrator::default());
            let (its, servers) = (Rc::clone(&own), all_at(brokers, 9092));
            world.start(controller_machine, move || its.work(servers));
            Controllers::Combined(own)
        } else {
            let controller = Rc::new(RefCell::new(Controller::new()));
            let node = Node { controller, changed: Rc::default() };
            let its = node.clone();
            world.start(controller_machine, move || controller_node::serve(its));
            Controllers::Model(node)
        };
        let member = |broker| {
            let disk = Disk::default();
            Member {
                machine: world.add_machine(address_of(broker), disk.clone()),
                disk,
                stop: Rc::default(),
                ended: Rc::default(),
            }
        };
        let members = (1..=brokers).map(member).collect();
        let client = world.add_machine(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 101)), Disk::default());
        let shared = Shared::shaped(random.next_u64(), Shape::of(seed));
        shared.brokers.set(brokers);
        Self {
            settings: shared.shape.settings.clone(),
            scaling: None,
            short_logs: Vec::new(),
            commits: Rc::default(),
            racks: &[],
            compares_replicas: false,
            shared,
            brokers,
            extra_faults: wear,
            world,
            random,
            controllers,
            controller_machine,
            lost_log: None,
            has_moves: own && movers::enabled_for(seed),
            members,
            client,
        }
    }

    /// Starts the brokers and creates the topics.
    fn set_up(&mut self) {
        for broker in 1..=self.brokers {
            self.start(broker);
        }
        self.wait("all brokers", Self::all_brokers_active);
        for topic in TOPICS {
            self.create_topic(topic, TopicSettings::new());
        }
        let shape = self.shared.shape.clone();
        for (kind, settings) in shape.short_logs {
            let log = ShortLog::new(kind);
            self.create_topic((log.topic(), 1, 3, 2), settings);
            self.short_logs.push(log);
        }
        if let Some(settings) = shape.internal {
            self.create_topic(("__consumer_offsets", OFFSETS_PARTITIONS, 3, 1), settings.clone());
            self.create_topic(("__transaction_state", 2, 3, 2), settings);
        }
        self.wait_for_admin();
    }

    /// Creates a topic from a description in the format of `TOPICS`.
    fn create_topic(&self, topic: (&str, i32, usize, i32), mut settings: TopicSettings) {
        let (name, partitions, copies, in_sync_min) = topic;
        if !self.racks.is_empty() && !name.starts_with("__") {
            settings.push(("weir.remote.replication.enable", "true".to_owned()));
        }
        match &self.controllers {
            Controllers::Model(node) => {
                let mut controller = node.controller.borrow_mut();
                assert!(controller.create(name, partitions, copies, in_sync_min));
                settings.iter().for_each(|(setting, value)| controller.set(name, setting, value));
            }
            Controllers::Combined(own) => {
                settings.push(("min.insync.replicas", in_sync_min.to_string()));
                let topic = AdminTask::Topic(name.to_owned(), partitions, copies as i16, settings);
                own.tasks.borrow_mut().push(topic);
            }
        }
    }

    fn start(&mut self, broker: i32) {
        let selector = if self.random.one_in(2) { "RackAwareReplicaSelector" } else { "" };
        let (roles, servers, controller) = match &self.controllers {
            Controllers::Model(_) => ("broker", format!("{CONTROLLER}:{PORT}"), String::new()),
            Controllers::Combined(_) => {
                let at = format!(",CONTROLLER://{}:{PORT}", address_of(broker));
                ("broker,controller", all_at(self.brokers, PORT), at)
            }
        };
        let settings = [
            ("process.roles", roles.to_owned()),
            ("controller.quorum.bootstrap.servers", servers),
            ("controller.quorum.election.timeout.ms", "80".to_owned()),
            ("controller.quorum.fetch.timeout.ms", "200".to_owned()),
            ("broker.session.timeout.ms", "400".to_owned()),
            ("metadata.log.dir", "/metadata".to_owned()),
            ("metadata.log.max.record.bytes.between.snapshots", "16384".to_owned()),
            ("offsets.topic.replication.factor", "3".to_owned()),
            ("node.id", broker.to_string()),
            ("listeners", format!("PLAINTEXT://{}:9092{controller}", address_of(broker))),
            ("log.dirs", movers::log_dirs(self.has_moves).to_owned()),
            ("log.segment.bytes", "1048576".to_owned()),
            ("weir.tail.cache.bytes", "1048576".to_owned()),
            ("broker.heartbeat.interval.ms", "80".to_owned()),
            ("replica.lag.time.max.ms", "250".to_owned()),
            ("weir.replica.slow.ms", if broker == 1 { "0" } else { "80" }.to_owned()),
            ("replica.high.watermark.checkpoint.interval.ms", "200".to_owned()),
            ("transaction.state.log.num.partitions", "2".to_owned()),
            ("offsets.topic.num.partitions", OFFSETS_PARTITIONS.to_string()),
            ("auto.create.topics.enable", "false".to_owned()),
            ("replica.selector.class", selector.to_owned()),
        ];
        let settings = BTreeMap::from_iter(
            settings.into_iter().chain(self.rack_settings(broker)).chain(self.settings.clone()),
        );
        let pairs = settings.into_iter().map(|(name, value)| (name.to_owned(), value));
        let mut config = Config::from_pairs(pairs).expect("the settings are valid");
        config.journal_bytes = config.journal_bytes.min(1024 * 1024);
        let disks_fail = self.extra_faults == ExtraFaults::DiskErrors;
        let usual = (1 + self.random.below(2) as usize, crate::load::alternating());
        let (shards, utilization) = self.scaling.unwrap_or(usual);
        let resources = HostResources {
            shards,
            open_files: 4096,
            utilization,
            threads: runtime::threads::Threads::default(),
            memory_dir: self.random.one_in(2).then(|| "/memory".into()),
            on_no_directory: Arc::new(move || assert!(disks_fail, "no disk fails")),
        };
        let member = &mut self.members[broker as usize - 1];
        (member.stop, member.ended) = (Rc::default(), Rc::default());
        let (stop, ended) = (Rc::clone(&member.stop), Rc::clone(&member.ended));
        self.world.start(member.machine, move || async move {
            let stop_requested = async {
                while !stop.get() {
                    timer::sleep(Duration::from_millis(5)).await;
                }
            };
            let result =
                server::serve(config, resources, Box::pin(stop_requested), Box::new(|_, _| ()))
                    .await;
            *ended.borrow_mut() = Some(result);
        });
    }

    /// The rack of a broker, and the settings with which even a few records use the bucket.
    fn rack_settings(&self, broker: i32) -> Vec<(&'static str, String)> {
        let Some(rack) = self.racks.iter().cycle().nth(broker as usize - 1) else {
            return Vec::new();
        };
        let settings = [
            ("broker.rack", *rack),
            ("weir.remote.replication.interval.ms", "8"),
            ("weir.remote.replication.min.bytes", "0"),
        ];
        settings.map(|(name, value)| (name, value.to_owned())).into()
    }

    fn compare_replicas(&mut self) {
        let (shared, client) = (Rc::clone(&self.shared), self.client);
        self.world.start(client, move || async move {
            for (topic, partitions, copies, _) in TOPICS {
                for partition in 0..partitions {
                    replica_bytes::compare(&shared, topic, partition, copies).await;
                }
            }
        });
        self.wait("the comparison of the replicas", |run| !run.world.is_running(client));
    }

    /// Whether every broker is registered and unfenced.
    fn all_brokers_active(&self) -> bool {
        let all = self.brokers as usize;
        match &self.controllers {
            Controllers::Model(node) => {
                let controller = node.controller.borrow();
                let brokers = &controller.cluster.brokers;
                brokers.len() >= all && brokers.values().all(|one| !one.is_fenced)
            }
            Controllers::Combined(own) => own.brokers.get() == all,
        }
    }

    /// Whether every controller is a voter and no voter change is pending.
    fn all_are_voters(&self) -> bool {
        let Controllers::Combined(own) = &self.controllers else { return true };
        let votes = own.voters.borrow();
        let is_new =
            |(id, lost): (i32, DirectoryId)| votes.get(&id).is_some_and(|disk| *disk != lost);
        let changes = |wanted: &AdminTask| matches!(wanted, AdminTask::Vote(..));
        votes.len() == self.brokers as usize
            && self.lost_log.is_none_or(is_new)
            && !own.tasks.borrow().iter().any(changes)
    }

    /// The directory ID of a voter, if the quorum can afford to lose it.
    fn expendable_voter(&self, broker: i32) -> Option<DirectoryId> {
        let Controllers::Combined(own) = &self.controllers else { return None };
        own.voters.borrow().get(&broker).copied().filter(|_| self.all_are_voters())
    }

    /// Whether every partition has a leader and a full ISR, and every controller is a voter.
    fn is_fully_replicated(&self) -> bool {
        match &self.controllers {
            Controllers::Model(node) => node.controller.borrow().is_fully_replicated(),
            Controllers::Combined(own) => own.is_fully_replicated() && self.all_are_voters(),
        }
    }

    /// Waits until the administrator has completed all its tasks.
    fn wait_for_admin(&mut self) {
        if let Controllers::Combined(own) = self.controllers.clone() {
            self.wait("what an operator wants", |_| own.tasks.borrow().is_empty());
            self.world.run_for(Duration::from_millis(50));
        }
    }

    fn elect_others(&mut self) {
        match &self.controllers {
            Controllers::Model(node) => node.controller.borrow_mut().elect_others(),
            Controllers::Combined(own) => own.tasks.borrow_mut().push(AdminTask::OtherLeaders),
        }
    }

    fn wait(&mut self, what: &str, is_over: impl Fn(&Self) -> bool) {
        let until = self.world.now() + WAIT_TIMEOUT;
        while !is_over(self) {
            self.world.run_for(Duration::from_millis(5));
            for member in &self.members {
                if let Some(Err(why)) = &*member.ended.borrow() {
                    panic!("{what}: a broker failed: {why}");
                }
            }
            let is_late = self.world.now() >= until;
            assert!(
                !is_late,
                "{what}: timed out; {:#?}\n{}",
                self.shared.doing.borrow(),
                self.describe()
            );
        }
    }

    /// Describes the state of the cluster, for failure messages.
    fn describe(&self) -> String {
        let controller = match &self.controllers {
            Controllers::Model(node) => node.controller.borrow(),
            Controllers::Combined(own) => {
                return format!(
                    "{} brokers, {:?} wanted\n{:#?}",
                    own.brokers.get(),
                    own.tasks.borrow(),
                    own.partitions.borrow()
                );
            }
        };
        let topics = controller.cluster.topics.values();
        let lines = topics.flat_map(|topic| {
            (0..)
                .zip(topic.partitions.iter())
                .map(move |(index, one)| format!("{}-{index}: {one:?}\n", topic.name))
        });
        lines.chain([format!("{:?}", controller.cluster.brokers)]).collect()
    }

    fn start_clients(&mut self, with_operators: bool) {
        let shared = Rc::clone(&self.shared);
        let (short_logs, commits) = (self.short_logs.clone(), Rc::clone(&self.commits));
        let Shape { has_acks_1_producer: has_hasty_writer, patient, .. } = shared.shape;
        let more = usize::from(has_hasty_writer) + usize::from(patient.is_some());
        shared.senders.set(7 + short_logs.len() + more);
        shared.others.set(3);
        let (controllers, has_moves) = (self.controllers.clone(), self.has_moves);
        self.world.start(self.client, move || async move {
            for broker in (1..=shared.brokers.get()).filter(|_| has_moves) {
                spawn(movers::move_partitions(
                    Rc::clone(&shared),
                    (address_of(broker), 9092).into(),
                ));
            }
            if with_operators {
                operators::start(&shared);
            }
            spawn(write(Rc::clone(&shared), 1, -1));
            spawn(write(Rc::clone(&shared), 2, -1));
            spawn(write_in_order(Rc::clone(&shared), 3));
            spawn(write_in_order(Rc::clone(&shared), 4));
            spawn(write_in_transactions(Rc::clone(&shared), 8));
            spawn(write_in_transactions(Rc::clone(&shared), 9));
            spawn(commit_and_verify(Rc::clone(&shared), 10, controllers, commits));
            spawn(read(Rc::clone(&shared), 5, TOPICS[0].0, TOPICS[0].1));
            spawn(read(Rc::clone(&shared), 6, TOPICS[0].0, TOPICS[0].1));
            spawn(read(Rc::clone(&shared), 7, TOPICS[1].0, TOPICS[1].1));
            if has_hasty_writer {
                spawn(write(Rc::clone(&shared), 11, 1));
            }
            if let Some(protocol) = patient {
                spawn(write_patiently(Rc::clone(&shared), protocol));
            }
            for log in short_logs {
                spawn(log.write(Rc::clone(&shared)));
            }
            while shared.senders.get() + shared.others.get() > 0 {
                timer::sleep(Duration::from_millis(20)).await;
            }
        });
    }

    fn inject_fault(&mut self) {
        for broker in 0..self.brokers as usize {
            if self.random.one_in(2) {
                self.heal(broker);
            }
        }
        let broker = 1 + self.random.below(self.brokers as u64) as i32;
        let machine = self.members[broker as usize - 1].machine;
        match self.random.below(20) {
            0..5 => {
                self.world.kill(machine);
                self.shared.count(|outcome| outcome.kills += 1);
                self.restart_after_crash(broker);
            }
            5..8 => {
                let is_of_all = matches!(self.controllers, Controllers::Combined(_));
                let others = if is_of_all && self.random.one_in(3) { self.brokers } else { 1 };
                // The power cuts are simultaneous, so no node can know what the others lost.
                let all: Vec<i32> =
                    (0..others).map(|n| 1 + (broker - 1 + n) % self.brokers).collect();
                for one in &all {
                    self.world.cut_power(self.members[*one as usize - 1].machine);
                    self.shared.count(|outcome| outcome.power_cuts += 1);
                }
                all.into_iter().for_each(|one| self.restart_after_crash(one));
            }
            8..10 => {
                self.shared.count(|outcome| outcome.stops += 1);
                self.restart_cleanly(broker);
            }
            10..12 => {
                let ms = 1 + self.random.below(600);
                self.world.pause(machine, Duration::from_millis(ms));
                self.shared.count(|outcome| outcome.pauses += 1);
            }
            12..15 => {
                let other = match self.random.below(4) {
                    0 => self.controller_machine,
                    1 => self.client,
                    _ => self.members[broker as usize % self.brokers as usize].machine,
                };
                self.world.set_partitioned(machine, other, true);
                self.world.set_partitioned(other, machine, self.random.one_in(2));
                self.shared.count(|outcome| outcome.cut_links += 1);
            }
            15..18 => self.elect_others(),
            _ => self.move_something(broker),
        }
    }

    /// Reassigns a partition to this broker and the next, or temporarily removes this node from the
    /// voter set.
    fn move_something(&mut self, broker: i32) {
        let to = [broker, broker % self.brokers + 1];
        let (topic, partition) = match self.random.below(2 + self.short_logs.len() as u64) {
            partition @ 0..2 => (TOPICS[1].0, partition as i32),
            more => (self.short_logs[more as usize - 2].topic(), 0),
        };
        match &self.controllers {
            Controllers::Model(node) => {
                let mut controller = node.controller.borrow_mut();
                controller.begin_move(topic, partition, &to.map(BrokerId));
            }
            Controllers::Combined(own) if self.random.one_in(3) && self.all_are_voters() => {
                let there_and_back = [false, true].map(|vote| AdminTask::Vote(broker, vote));
                own.tasks.borrow_mut().extend(there_and_back);
                self.shared.count(|outcome| outcome.votes_taken += 1);
            }
            Controllers::Combined(own) => {
                let wanted = AdminTask::Move(topic.to_owned(), partition, to.to_vec());
                own.tasks.borrow_mut().push(wanted);
            }
        }
    }

    fn scrub_often(&mut self) {
        let (name, value) = scrubbing::SCRUB_OFTEN;
        self.settings.push((name, value.to_owned()));
    }

    fn inject_extra_fault(&mut self) {
        if !matches!(self.extra_faults, ExtraFaults::Corruption(_)) {
            self.members.iter().for_each(|member| scrubbing::assert_no_finding(&member.disk));
        }
        if self.extra_faults == ExtraFaults::None || self.random.one_in(2) {
            return;
        }
        let any = 1 + self.random.below(self.brokers as u64) as i32;
        match self.extra_faults {
            ExtraFaults::Slowness => self.slow_down(any),
            ExtraFaults::DiskErrors => self.inject_disk_errors(any),
            ExtraFaults::Corruption(broker) if self.random.one_in(2) => self.corrupt_broker(broker),
            ExtraFaults::Corruption(_) if self.random.one_in(3) => self.corrupt_controller(any),
            ExtraFaults::Corruption(_) | ExtraFaults::None => {}
        }
    }

    fn slow_down(&mut self, broker: i32) {
        const DAY_MS: i64 = 24 * 3600 * 1000;
        let Member { machine, disk, .. } = &self.members[broker as usize - 1];
        match self.random.below(3) {
            0 => disk.set_slowness(self.random.below(600)),
            1 => {
                let most = Duration::from_micros(300 + self.random.below(80_000));
                let bytes_per_ms = 20 + self.random.below(5_000);
                let link = Link { delay: (Duration::from_micros(100), most), bytes_per_ms };
                let other = self.members[(broker % self.brokers) as usize].machine;
                self.world.set_link(*machine, other, link);
            }
            _ => {
                let has_patient = self.shared.shape.patient.is_some();
                let most_ms = if has_patient { CLOCK_OFFSET_MS_MAX } else { 2 * DAY_MS };
                let offset_ms = self.random.below(2 * most_ms as u64) as i64 - most_ms;
                self.world.set_clock(
                    *machine,
                    offset_ms,
                    self.random.below(20_000) as i64 - 10_000,
                );
            }
        }
    }

    /// Fills or fails a disk for a while. A broker recovers from a full disk by itself, unless it
    /// was starting. After a disk failure it is restarted.
    fn inject_disk_errors(&mut self, broker: i32) {
        const EIO: i32 = 5;
        let Member { machine, disk, ended, .. } = &self.members[broker as usize - 1];
        let fails = self.random.one_in(2);
        if fails {
            disk.set_failing(Some(EIO));
            self.shared.count(|outcome| outcome.disks_failed += 1);
        } else {
            disk.set_capacity(Some(0));
            self.shared.count(|outcome| outcome.disks_full += 1);
        }
        self.world.run_for(Duration::from_millis(self.random.below(700)));
        disk.set_failing(None);
        disk.set_capacity(None);
        self.world.run_for(Duration::from_millis(100));
        if fails || ended.borrow().is_some() {
            match self.random.one_in(2) {
                true => self.world.kill(*machine),
                false => self.world.cut_power(*machine),
            }
            self.restart_after_crash(broker);
        }
    }

    /// Corrupts or deletes data of an in-sync broker that other replicas also have.
    fn corrupt_broker(&mut self, broker: i32) {
        let Member { machine, disk, .. } = &self.members[broker as usize - 1];
        let (machine, disk) = (*machine, disk.clone());
        let of_journal = self.random.one_in(4);
        let mut files = disk.files();
        files.retain(|(path, _)| match of_journal {
            true => path.starts_with("/data/journal"),
            false => path.starts_with("/data") && path.extension().is_some_and(|end| end == "log"),
        });
        let any_byte = |_| {
            let (path, _) = files.get(self.random.below(files.len().max(1) as u64) as usize)?;
            let at = self.random.below(16 * 1024);
            disk.byte_at(path, at).filter(|byte| *byte != 0).map(|_| (path, at))
        };
        // Choose the byte to corrupt before waiting for a full ISR, so that all replicas have it.
        let place = (0..200).find_map(any_byte);
        (0..self.members.len()).for_each(|number| self.heal(number));
        self.wait_until_stable(Duration::from_millis(1_200));
        match place.filter(|(path, at)| disk.byte_at(path, *at).is_some()) {
            Some((path, at)) if !self.random.one_in(4) => {
                disk.flip_bit(path, at, self.random.below(8) as u8);
                self.shared.count(|outcome| outcome.bits_flipped += 1);
                if self.random.one_in(2) && !of_journal {
                    return;
                }
                self.world.kill(machine);
            }
            _ => {
                self.world.cut_power(machine);
                disk.lose(Path::new("/data"));
                self.shared.count(|outcome| outcome.disks_lost += 1);
            }
        }
        self.start(broker);
        // With `min.insync.replicas=1`, another replica must not leave the ISR before the
        // controller learns of the loss. This broker would then count as the last complete replica.
        self.world.run_for(Duration::from_millis(1_500));
    }

    /// Flips a bit in a file of a controller that the quorum can afford to lose.
    fn corrupt_controller(&mut self, node: i32) {
        (0..self.members.len()).for_each(|number| self.heal(number));
        self.wait_until_stable(Duration::from_millis(300));
        let Member { machine, disk, .. } = &self.members[node as usize - 1];
        self.world.kill(*machine);
        let mut files = disk.files();
        files.retain(|(path, bytes)| path.starts_with("/metadata") && *bytes > 0);
        let (path, bytes) = &files[self.random.below(files.len() as u64) as usize];
        disk.flip_bit(path, self.random.below(*bytes), self.random.below(8) as u8);
        self.shared.count(|outcome| outcome.bits_flipped += 1);
        self.start(node);
        self.wait_until_voter(node);
    }

    /// Waits until a restarted controller is a voter with its current directory ID.
    fn wait_until_voter(&mut self, node: i32) {
        self.world.run_for(Duration::from_millis(1_500));
        self.wait("a vote", |run| {
            let kept = run.members[node as usize - 1].controller_state();
            // The node's own directory ID comes first, followed by those of all voters.
            let own = kept.lines().nth(2).unwrap_or_default().to_owned();
            run.expendable_voter(node).is_some_and(|disk| own.contains(&disk.to_string()))
        });
    }

    /// Waits until the cluster has been fully replicated for `time`, because the administrator's
    /// view may be stale.
    fn wait_until_stable(&mut self, time: Duration) {
        let since = Cell::new(self.world.now());
        self.wait("all copies, for a while", |run| {
            if !run.all_brokers_active() || !run.is_fully_replicated() {
                since.set(run.world.now());
            }
            run.world.now() >= since.get() + time
        });
    }

    fn restart_cleanly(&mut self, broker: i32) {
        let Member { machine, ref stop, .. } = self.members[broker as usize - 1];
        stop.set(true);
        self.wait("a stop", |run| !run.world.is_running(machine));
        self.start(broker);
    }

    fn restart_after_crash(&mut self, broker: i32) {
        let ms = self.random.below(600);
        self.world.run_for(Duration::from_millis(ms));
        if self.random.one_in(3) {
            self.lose_something(broker);
        }
        self.start(broker);
    }

    /// Deletes all or part of a stopped broker's disk, but never data that only this broker has.
    fn lose_something(&mut self, broker: i32) {
        let (id, disk) = (BrokerId(broker), &self.members[broker as usize - 1].disk);
        let Controllers::Model(node) = &self.controllers else {
            // The other controllers have all of this node's metadata.
            let others = self.members.iter().filter(|member| self.world.is_running(member.machine));
            let is_alone = others.count() == self.brokers as usize - 1;
            if is_alone && let Some(lost) = self.expendable_voter(broker) {
                self.lost_log = Some((broker, lost));
                disk.lose(Path::new("/metadata"));
                self.shared.count(|outcome| outcome.disks_lost += 1);
            }
            return;
        };
        let controller = node.controller.borrow();
        let spared = controller.expendable_replicas(id);
        if !controller.counts_on(id) && self.random.one_in(2) {
            disk.lose(Path::new("/data"));
        } else if !spared.is_empty() {
            let lost = spared[self.random.below(spared.len() as u64) as usize];
            disk.lose(&Path::new("/data/partitions").join(lost.to_string()));
        } else {
            return;
        }
        self.shared.count(|outcome| outcome.disks_lost += 1);
    }

    fn heal(&mut self, broker: usize) {
        let machine = self.members[broker].machine;
        let others = self.members.iter().map(|member| member.machine);
        let all: Vec<_> = others.chain([self.controller_machine, self.client]).collect();
        for other in all.into_iter().filter(|other| *other != machine) {
            self.world.set_partitioned(machine, other, false);
            self.world.set_partitioned(other, machine, false);
            self.world.set_link(machine, other, Link::default());
        }
        self.members[broker].disk.set_slowness(0);
    }

    /// Ends the faults, waits for full replication, and checks that successive leaders return the
    /// same records.
    fn finish(&mut self) {
        (0..self.brokers as usize).for_each(|broker| self.heal(broker));
        self.shared.phase.set(Phase::Ending);
        self.wait("what was begun", |run| run.shared.senders.get() == 0);
        self.wait("what was sent", |run| !run.world.has_lingering_connections());
        self.wait_for_admin();
        self.wait("all copies", |run| run.all_brokers_active() && run.is_fully_replicated());
        // Data sent over a partitioned link is retransmitted seconds later, even if its producer
        // has timed out.
        self.world.run_for(Duration::from_millis(3_000));
        self.shared.phase.set(Phase::Reading);
        self.wait("what is to be read", |run| run.shared.others.get() == 0);
        let mut all = Records::new();
        for _ in 0..self.brokers {
            let read = self.check_all();
            for (partition, records) in &read {
                // A request that timed out at its producer may still be processed and appended at
                // the end.
                let before = all.get(partition).map_or(&[][..], Vec::as_slice);
                assert!(
                    records.starts_with(before),
                    "{partition}: another leader has {records:?}, and there were {before:?}"
                );
            }
            all = read;
            self.elect_others();
            self.wait_for_admin();
        }
        if self.compares_replicas {
            self.compare_replicas();
        }
        match self.controllers.clone() {
            Controllers::Model(node) => self.read_from_one_alone(&node, &all),
            Controllers::Combined(_) => self.read_after_a_power_cut(&all),
        }
        let mut history = self.shared.history.borrow_mut();
        for (partition, records) in all {
            history.finals.push(FinalRead { partition, records, log_start: None });
        }
        history.drained = true;
    }

    /// Checks that a broker that starts while all others are down serves the committed records,
    /// although it cannot accept new ones.
    fn read_from_one_alone(&mut self, node: &Node, committed: &Records) {
        let (topic, last) = (&TOPICS[..1], BrokerId(self.brokers));
        let leads_all = |_: &Self| {
            let controller = node.controller.borrow();
            let mut topics = controller.cluster.topics.values();
            let wide = topics.find(|one| one.name == topic[0].0).expect("the topic exists");
            wide.partitions.iter().all(|one| one.leader == last && *one.in_sync == [last])
        };
        // A broker that registered with a full disk could not store its broker epoch, so the
        // controller would not rely on it after a kill. A restart stores the epoch.
        if self.extra_faults == ExtraFaults::DiskErrors {
            self.restart_cleanly(last.0);
        }
        // A waiting fetch may not include a partition that has just moved to its leader. The next
        // fetch reports the follower's position, and only the one after that returns the new high
        // watermark.
        self.wait_until_stable(Duration::from_millis(1_700));
        for broker in 0..self.brokers as usize - 1 {
            self.world.kill(self.members[broker].machine);
        }
        self.wait("one alone", leads_all);
        self.world.run_for(Duration::from_millis(500));
        self.world.kill(self.members[self.brokers as usize - 1].machine);
        self.start(last.0);
        let read = self.read(topic, committed.clone());
        assert!(read.iter().all(|(partition, records)| *records == committed[partition]));
    }

    /// Cuts the power of all nodes at once. Leaders must return without intervention and with all
    /// committed records.
    fn read_after_a_power_cut(&mut self, committed: &Records) {
        for broker in 0..self.brokers as usize {
            self.world.cut_power(self.members[broker].machine);
        }
        for broker in 1..=self.brokers {
            let ms = self.random.below(400);
            self.world.run_for(Duration::from_millis(ms));
            self.start(broker);
        }
        self.wait("all after a power cut", |run| {
            run.all_brokers_active() && run.is_fully_replicated()
        });
        let read = self.check_all();
        for (partition, records) in committed {
            let found = &read[partition];
            assert!(
                found.starts_with(records),
                "{partition}: {found:?}, and there were {records:?}"
            );
        }
    }

    /// Reads all partitions of `TOPICS` from their current leaders.
    fn read_all(&mut self) -> Records {
        self.read(&TOPICS, Records::new())
    }

    /// Reads all partitions of `TOPICS` from their current leaders. Also checks the group's
    /// committed offset, and the topics from which compaction, retention or DeleteRecords removes
    /// records.
    fn check_all(&mut self) -> Records {
        let all = self.read_all();
        let (shared, commits) = (Rc::clone(&self.shared), Rc::clone(&self.commits));
        let (logs, client) = (self.short_logs.clone(), self.client);
        self.world.start(client, move || async move {
            let mut leaders = Leaders::new(&shared);
            commits.check(&shared, &mut leaders).await;
            for log in logs {
                log.check(&shared, &mut leaders).await;
            }
        });
        self.wait("the group and the short logs", |run| !run.world.is_running(client));
        all
    }

    /// Reads these topics. A partition that is in `known` is read up to that number of records, and
    /// any other to its end.
    fn read(&mut self, topics: &'static [(&str, i32, usize, i32)], known: Records) -> Records {
        let (shared, found) = (Rc::clone(&self.shared), Rc::new(RefCell::new(BTreeMap::new())));
        let (client, into) = (self.client, Rc::clone(&found));
        self.wait("the readers", |run| !run.world.is_running(client));
        self.world.start(client, move || async move {
            let mut leaders = Leaders::new(&shared);
            for &(topic, partitions, ..) in topics {
                for partition in 0..partitions {
                    let name = name_of(topic, partition);
                    let known = known.get(&name).map(Vec::len);
                    let read = read_whole(&shared, &mut leaders, (topic, partition), known);
                    let records = read.await;
                    into.borrow_mut().insert(name, records);
                }
            }
        });
        self.wait("the last read", |run| !run.world.is_running(client));
        found.take()
    }
}
