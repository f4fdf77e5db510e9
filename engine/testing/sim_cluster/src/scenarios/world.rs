//! Simulates a standalone broker and its client machines under random faults.

use crate::clients::assigned::{self, Group};
use crate::clients::members;
use crate::clients::members::GroupOffsets;
use crate::clients::movers;
use crate::clients::pipelining;
use crate::clients::producers::{self, Client};
use crate::clients::readers;
use crate::clients::sessions;
use crate::clients::sharers::{self, Queue};
use crate::clients::topics;
use crate::clients::wake_ups;
use crate::protocol::Protocol;
use crate::scenarios::follower::{self, Follower};
use crate::scenarios::scrubbing;
use crate::shared::{ADDRESS, BROKER, Outcome, Phase, Shared, TOPICS};
use broker::server::{self, HostResources};
use config::Config;
use runtime::random::Random;
use runtime::simulated::{Disk, Link};
use runtime::world::{MachineNumber, World};
use runtime::{spawn, timer};
use sim::history;
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const CLIENTS: u8 = 2;
/// The number of faults injected in a run.
const FAULT_ROUNDS: u64 = 14;
const JOURNAL_BYTES: u64 = 1024 * 1024;
/// The limit on each wait, such as for the clients to finish after the last fault.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of one broker process, once it has exited.
type Ended = Rc<RefCell<Option<Result<(), String>>>>;

struct Run {
    world: World,
    random: Random,
    shared: Rc<Shared>,
    broker: MachineNumber,
    disk: Disk,
    clients: Vec<MachineNumber>,
    /// The state of the share group.
    queue: Rc<Queue>,
    /// Set to make the broker shut down.
    stop: Rc<Cell<bool>>,
    ended: Ended,
    no_directory: Arc<AtomicBool>,
    follower: Option<Follower>,
    /// Whether the broker loses power in this run. Otherwise it is only killed, and records
    /// acknowledged with acks=1 must also survive.
    has_power_cuts: bool,
    has_moves: bool,
}

/// Simulates a standalone broker and its clients with one random seed, and returns the run's
/// statistics.
///
/// # Panics
/// If an invariant is violated.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    let mut run = Run::new(seed);
    let began = run.world.now();
    run.start_broker();
    run.run_alone("the first topics", topics::create_initial_topics);
    run.start_clients();
    run.follower = Follower::new(&mut run.world, seed);
    for _ in 0..FAULT_ROUNDS {
        let ms = 5 + run.random.below(120);
        run.world.run_for(Duration::from_millis(ms));
        scrubbing::assert_no_finding(&run.disk);
        run.inject_fault();
        if let Some(follower) = &mut run.follower {
            follower.inject_fault(&mut run.world);
        }
    }
    run.finish();
    run.queue.check(&run.shared.history.borrow().finals);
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

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x636c_7573_7465_7200);
        let mut world = World::new(random.next_u64());
        let disk = Disk::default();
        let broker = world.add_machine(BROKER, disk.clone());
        let ip = |number| IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100 + number));
        let clients = (1..=CLIENTS).map(|n| world.add_machine(ip(n), Disk::default())).collect();
        Self {
            world,
            shared: Shared::new(random.next_u64()),
            broker,
            disk,
            clients,
            queue: Rc::default(),
            stop: Rc::default(),
            ended: Rc::default(),
            no_directory: Arc::default(),
            follower: None,
            has_moves: movers::enabled_for(seed),
            has_power_cuts: random.one_in(2),
            random,
        }
    }

    fn start_broker(&mut self) {
        let shards = 1 + self.random.below(3) as usize;
        let as_brokers = if self.random.one_in(3) { "true" } else { "false" };
        let session_ms = assigned::SESSION_MS.to_string();
        let settings = [
            ("weir.shards.as.brokers", as_brokers),
            scrubbing::SCRUB_OFTEN,
            ("listeners", "PLAINTEXT://192.0.2.1:9092"),
            ("log.dirs", movers::log_dirs(self.has_moves)),
            ("log.segment.bytes", "1048576"),
            ("weir.tail.cache.bytes", "1048576"),
            ("offsets.topic.num.partitions", "2"),
            ("transaction.state.log.num.partitions", "2"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("group.min.session.timeout.ms", "1"),
            ("auto.create.topics.enable", "false"),
            ("group.share.record.lock.duration.ms", "1000"),
            ("group.share.session.timeout.ms", "1500"),
            ("group.share.heartbeat.interval.ms", "100"),
            ("share.coordinator.state.topic.num.partitions", "2"),
            ("errors.deadletterqueue.auto.create.topics.enable", "true"),
            ("group.consumer.session.timeout.ms", &session_ms),
            ("group.consumer.heartbeat.interval.ms", "100"),
            ("group.streams.session.timeout.ms", &session_ms),
            ("group.streams.heartbeat.interval.ms", "100"),
            ("group.streams.initial.rebalance.delay.ms", "0"),
        ];
        let pairs = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut config = Config::from_pairs(pairs).expect("the settings are valid");
        // The journal size is below the configurable minimum, so its files are cleaned and reused.
        config.journal_bytes = JOURNAL_BYTES;
        let no_directory = Arc::clone(&self.no_directory);
        let resources = HostResources {
            shards,
            open_files: 4096,
            utilization: crate::load::alternating(),
            threads: runtime::threads::Threads::default(),
            memory_dir: self.random.one_in(2).then(|| "/memory".into()),
            on_no_directory: Arc::new(move || no_directory.store(true, Ordering::SeqCst)),
        };
        self.stop = Rc::default();
        self.ended = Rc::default();
        let (stop, ended) = (Rc::clone(&self.stop), Rc::clone(&self.ended));
        self.world.start(self.broker, move || async move {
            let stop_requested = async || {
                while !stop.get() {
                    timer::sleep(Duration::from_millis(5)).await;
                }
            };
            let result =
                server::serve(config, resources, Box::pin(stop_requested()), Box::new(|_, _| ()))
                    .await;
            *ended.borrow_mut() = Some(result);
        });
    }

    /// Runs the simulation until `is_over` is true. Panics on a timeout or if the broker fails.
    fn wait(&mut self, what: &str, is_over: impl Fn(&World) -> bool) {
        let until = self.world.now() + WAIT_TIMEOUT;
        let ended = Rc::clone(&self.ended);
        let has_failed = || ended.borrow().as_ref().and_then(|result| result.clone().err());
        self.world.run_until(until, |world| is_over(world) || has_failed().is_some());
        if let Some(why) = has_failed() {
            panic!("{what}: the broker does not start: {why}");
        }
        assert!(is_over(&self.world), "{what}: timed out; {:#?}", self.shared.doing.borrow());
    }

    /// Runs one client to completion, after the other clients on its machine have finished.
    fn run_alone<F: Future<Output = ()> + 'static>(
        &mut self,
        what: &str,
        client: impl FnOnce(Rc<Shared>) -> F + 'static,
    ) {
        let (shared, machine) = (Rc::clone(&self.shared), self.clients[0]);
        self.wait(what, |world| !world.is_running(machine));
        self.world.start(machine, move || client(shared));
        self.wait(what, |world| !world.is_running(machine));
    }

    fn start_clients(&mut self) {
        let groups = Groups {
            offsets: Rc::default(),
            queue: Rc::clone(&self.queue),
            consumers: Group::new(assigned::Protocol::Consumer),
            application: Group::new(assigned::Protocol::Streams),
        };
        for (number, machine) in self.clients.clone().into_iter().enumerate() {
            let (shared, groups) = (Rc::clone(&self.shared), groups.clone());
            let acks: i16 = if self.has_power_cuts { -1 } else { 1 };
            // The clients are counted before they start, so that they do not appear to have
            // finished.
            let counts = Rc::clone(&self.shared);
            counts.senders.set(counts.senders.get() + 6 + usize::from(number == 0));
            counts.workers.set(counts.workers.get() + 2);
            counts.others.set(counts.others.get() + 8);
            let moves = self.has_moves && number == 0;
            self.world.start(machine, async move || {
                if moves {
                    spawn(movers::move_partitions(Rc::clone(&shared), ADDRESS));
                }
                run_clients(shared, groups, number as u64, acks).await;
            });
        }
    }

    fn inject_fault(&mut self) {
        for number in 0..self.clients.len() {
            if self.random.one_in(2) {
                self.heal(number);
            }
        }
        // The disk sometimes stalls, which keeps operations in flight for long.
        let slowness = if self.random.one_in(3) { self.random.below(200) } else { 0 };
        self.disk.set_slowness(slowness);
        match self.random.below(24) {
            0..8 => {
                let is_cut = self.has_power_cuts && self.random.one_in(2);
                self.end_broker(is_cut);
                self.start_broker();
            }
            8..12 => self.stop_and_start(),
            12..15 => {
                let ms = 1 + self.random.below(150);
                self.world.pause(self.broker, Duration::from_millis(ms));
                self.shared.count(|outcome| outcome.pauses += 1);
            }
            15..20 => {
                let client = self.clients[self.random.below(u64::from(CLIENTS)) as usize];
                let broker = self.broker;
                let (there, back) = (self.random.one_in(2), self.random.one_in(2));
                self.world.set_partitioned(client, broker, there);
                self.world.set_partitioned(broker, client, back || !there);
                self.shared.count(|outcome| outcome.cut_links += 1);
            }
            20..22 => {
                let client = self.clients[self.random.below(u64::from(CLIENTS)) as usize];
                let most = Duration::from_micros(300 + self.random.below(20_000));
                let bytes_per_ms = 20 + self.random.below(5_000);
                let link = Link { delay: (Duration::from_micros(100), most), bytes_per_ms };
                self.world.set_link(client, self.broker, link);
                self.world.set_link(self.broker, client, link);
            }
            _ => {
                let offset_ms = self.random.below(20_000) as i64 - 10_000;
                let drift_ppm = self.random.below(2_000) as i64 - 1_000;
                self.world.set_clock(self.broker, offset_ms, drift_ppm);
            }
        }
    }

    fn heal(&mut self, number: usize) {
        let client = self.clients[number];
        self.world.set_partitioned(client, self.broker, false);
        self.world.set_partitioned(self.broker, client, false);
        self.world.set_link(client, self.broker, Link::default());
        self.world.set_link(self.broker, client, Link::default());
    }

    /// Kills the broker or cuts its power at an arbitrary point, possibly during startup.
    fn end_broker(&mut self, has_no_power: bool) {
        if has_no_power {
            self.world.cut_power(self.broker);
            self.shared.count(|outcome| outcome.power_cuts += 1);
        } else {
            self.world.kill(self.broker);
            self.shared.count(|outcome| outcome.kills += 1);
        }
        let ms = self.random.below(60);
        self.world.run_for(Duration::from_millis(ms));
    }

    fn stop_and_start(&mut self) {
        self.stop.set(true);
        self.shared.count(|outcome| outcome.stops += 1);
        if self.random.one_in(3) {
            let us = self.random.below(20_000);
            self.world.run_for(Duration::from_micros(us));
            self.end_broker(false);
        } else {
            let broker = self.broker;
            self.wait("a stop", |world| !world.is_running(broker));
        }
        self.start_broker();
    }

    /// Ends the faults, lets all clients finish, and reads everything back.
    fn finish(&mut self) {
        self.disk.set_slowness(0);
        (0..self.clients.len()).for_each(|number| self.heal(number));
        self.shared.phase.set(Phase::Ending);
        let shared = Rc::clone(&self.shared);
        self.wait("what was begun", |_| shared.senders.get() == 0);
        // A request that timed out at its client may still be in transit.
        self.wait("what was sent", |world| !world.has_lingering_connections());
        self.shared.phase.set(Phase::Draining);
        self.wait("the work", |_| shared.workers.get() == 0);
        self.shared.phase.set(Phase::Reading);
        self.wait("what is to be read", |_| shared.others.get() == 0);
        self.run_alone("who waits for records", wake_ups::check_long_polls);
        self.stop.set(true);
        let broker = self.broker;
        self.wait("the last stop", |world| !world.is_running(broker));
        self.start_broker();
        self.run_alone("the last read", readers::read_all);
        let queue = Rc::clone(&self.queue);
        if let Some(follower) = &self.follower {
            follower.check_runs();
            self.run_alone("the copy", follower::compare);
        }
        self.run_alone("dead letters", |shared| sharers::read_letters(shared, queue));
        self.shared.history.borrow_mut().drained = true;
        assert!(!self.no_directory.load(Ordering::SeqCst), "no disk failed");
    }
}

/// The shared checking state of each group.
#[derive(Clone)]
struct Groups {
    offsets: Rc<GroupOffsets>,
    queue: Rc<Queue>,
    consumers: Rc<Group>,
    application: Rc<Group>,
}

/// Runs the clients of one machine.
async fn run_clients(shared: Rc<Shared>, groups: Groups, machine: u64, acks: i16) {
    let first = machine * 100;
    let protocol = if machine == 0 { Protocol::V1 } else { Protocol::V2 };
    let client =
        |number: u64, id: Option<String>| Client::new(&shared, first + number, id, protocol);
    let sends = |future| spawn(counted(Rc::clone(&shared), |shared| &shared.senders, future));
    let works = |future| spawn(counted(Rc::clone(&shared), |shared| &shared.workers, future));
    let does = |future| spawn(counted(Rc::clone(&shared), |shared| &shared.others, future));
    sends(Box::pin(client(1, None).produce_on()) as Task);
    // Two producers share a transactional ID, so one of them is a zombie.
    for number in [2, 3] {
        sends(Box::pin(client(number, Some(format!("t-{machine}"))).produce_on()));
    }
    sends(Box::pin(producers::send_plainly(Rc::clone(&shared), first + 4, acks)));
    sends(Box::pin(pipelining::send_ahead(Rc::clone(&shared), first + 11, acks)));
    sends(Box::pin(pipelining::send_without_reading(Rc::clone(&shared), first + 12)));
    for number in [5, 6] {
        let id = Some(format!("w-{machine}"));
        works(Box::pin(client(number, id).work_on(machine as i32, number == 6)) as Task);
    }
    let topic = TOPICS[machine as usize];
    does(Box::pin(readers::read_on(Rc::clone(&shared), first + 7, topic, true)) as Task);
    does(Box::pin(readers::read_on(Rc::clone(&shared), first + 8, TOPICS[2], machine == 0)));
    let (topic, process) = (TOPICS[2 - machine as usize], first + 13);
    does(Box::pin(sessions::read_in_sessions(Rc::clone(&shared), process, topic)));
    does(Box::pin(members::take_part(Rc::clone(&shared), groups.offsets, first + 9)));
    does(Box::pin(topics::change(Rc::clone(&shared), first + 10)));
    does(Box::pin(sharers::work_on(Rc::clone(&shared), groups.queue, first + 14)));
    if machine == 0 {
        sends(Box::pin(follower::write_loosely(Rc::clone(&shared), 17)) as Task);
    }
    does(Box::pin(assigned::take_part(Rc::clone(&shared), groups.consumers, first + 15)));
    does(Box::pin(assigned::take_part(Rc::clone(&shared), groups.application, first + 16)));
    while shared.senders.get() + shared.workers.get() + shared.others.get() > 0 {
        timer::sleep(Duration::from_millis(20)).await;
    }
}

type Task = std::pin::Pin<Box<dyn Future<Output = ()>>>;

/// Runs a client, and then decrements its counter of unfinished clients.
async fn counted(shared: Rc<Shared>, counter: fn(&Shared) -> &Cell<usize>, client: Task) {
    client.await;
    let counter = counter(&shared);
    counter.set(counter.get() - 1);
}
