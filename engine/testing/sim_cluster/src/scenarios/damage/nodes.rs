//! The machines of the damage matrix, and the operator's commands on them.

use crate::clients::leaders::{Leaders, address_of, health};
use crate::shared::{Phase, Shared};
use broker::server::{self, HostResources};
use broker::{read_snapshot, read_state_record};
use config::Config;
use runtime::random::Random;
use runtime::simulated::Disk;
use runtime::timer;
use runtime::world::{MachineNumber, World};
use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use storage::StorageError;
use storage::tools::repair::{Mode, Repair};

/// The session timeout, which also limits how long an election waits for an absent replica.
pub(super) const SESSION_MS: u64 = 1000;

pub(super) struct Node {
    pub(super) machine: MachineNumber,
    pub(super) disk: Disk,
    pub(super) log_dirs: &'static str,
    stop: Arc<AtomicBool>,
}

pub(super) struct Nodes {
    pub(super) world: World,
    pub(super) random: Random,
    pub(super) shared: Rc<Shared>,
    pub(super) all: Vec<Node>,
    /// Whether the nodes form a KRaft cluster, in which each is also a controller.
    pub(super) has_controllers: bool,
    /// Further settings of every node.
    pub(super) settings: Vec<(&'static str, String)>,
    client: MachineNumber,
}

impl Nodes {
    pub(super) fn new(seed: u64, count: i32, log_dirs: &'static str) -> Self {
        let mut random = Random::new(seed ^ 0x6461_6d61_6765);
        let mut world = World::new(random.next_u64());
        let client = world.add_machine(address_of(101), Disk::default());
        let node = |id| {
            let disk = Disk::default();
            let machine = world.add_machine(address_of(id), disk.clone());
            Node { machine, disk, log_dirs, stop: Arc::default() }
        };
        let all = (1..=count).map(node).collect();
        let shared = Shared::new(random.next_u64());
        shared.brokers.set(count);
        shared.phase.set(Phase::Ending);
        Self {
            world,
            random,
            shared,
            all,
            has_controllers: count > 1,
            settings: Vec::new(),
            client,
        }
    }

    fn addresses(&self, port: u16) -> String {
        let all = (1..=self.all.len() as i32).map(|id| format!("{}:{port}", address_of(id)));
        Vec::from_iter(all).join(",")
    }

    pub(super) fn config(&self, node: usize) -> Config {
        let (id, dirs) = (node as i32 + 1, self.all[node].log_dirs);
        let address = address_of(id);
        let mut settings = format!(
            "node.id={id} log.dirs={dirs} weir.scrub.interval.ms=700 log.retention.ms=-1 \
             weir.tail.cache.bytes=1048576 log.cleaner.backoff.ms=200 \
             log.cleaner.dedupe.buffer.size=4096 log.cleaner.min.cleanable.ratio=0.1 \
             offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 \
             auto.create.topics.enable=false listeners=PLAINTEXT://{address}:9092"
        );
        if self.has_controllers {
            settings += &format!(
                ",CONTROLLER://{address}:9093 process.roles=broker,controller \
                 controller.quorum.bootstrap.servers={} metadata.log.dir=/metadata \
                 controller.quorum.election.timeout.ms=150 controller.quorum.fetch.timeout.ms=400 \
                 broker.session.timeout.ms={SESSION_MS} broker.heartbeat.interval.ms=200 \
                 replica.lag.time.max.ms=1500 metadata.log.max.record.bytes.between.snapshots=4096",
                self.addresses(9093)
            );
        }
        let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.chain(self.settings.iter().map(|(name, value)| (*name, &**value)));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut config = Config::from_pairs(pairs).expect("the settings are valid");
        config.journal_bytes = 1024 * 1024;
        config
    }

    pub(super) fn start(&mut self, node: usize) {
        let (id, config) = (node + 1, self.config(node));
        self.all[node].stop = Arc::default();
        let [stop, exit] = [(); 2].map(|()| Arc::clone(&self.all[node].stop));
        let resources = HostResources {
            shards: 1 + self.random.below(2) as usize,
            open_files: 4096,
            utilization: crate::load::alternating(),
            threads: runtime::threads::Threads::default(),
            memory_dir: self.random.one_in(2).then(|| "/memory".into()),
            on_no_directory: Arc::new(move || exit.store(true, Relaxed)),
        };
        self.world.start(self.all[node].machine, async move || {
            let stopped = Box::pin(async {
                while !stop.load(Relaxed) {
                    timer::sleep(Duration::from_millis(50)).await;
                }
            });
            if let Err(why) = server::serve(config, resources, stopped, Box::new(|_, _| ())).await {
                println!("node {id} exits: {why}");
            }
        });
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        self.world.is_running(self.all[node].machine)
    }

    pub(super) fn stop(&mut self, node: usize) {
        self.all[node].stop.store(true, Relaxed);
        self.until_ended(self.all[node].machine);
        self.world.kill(self.all[node].machine);
    }

    /// Kills a node's process or cuts its power.
    pub(super) fn crash(&mut self, node: usize) {
        match self.random.one_in(2) {
            true => self.world.kill(self.all[node].machine),
            false => self.world.cut_power(self.all[node].machine),
        }
    }

    /// Sets every wall clock this far ahead of the simulation's time.
    #[cfg(test)]
    pub(super) fn set_clocks(&mut self, offset_ms: i64) {
        let machines = self.all.iter().map(|node| node.machine).chain([self.client]);
        machines.for_each(|machine| self.world.set_clock(machine, offset_ms, 0));
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.world.run_for(Duration::from_millis(ms));
    }

    fn until_ended(&mut self, machine: MachineNumber) {
        let until = self.world.now() + Duration::from_secs(60);
        self.world.run_until(until, |world| !world.is_running(machine));
        assert!(!self.world.is_running(machine), "timed out: {:?}", self.shared.doing.borrow());
    }

    /// Runs a program on an idle machine, and returns at the moment at which it ends.
    pub(super) fn run_on<T: 'static>(
        &mut self,
        machine: MachineNumber,
        program: impl Future<Output = T> + 'static,
    ) -> T {
        let result = Rc::new(Cell::new(None));
        let into = Rc::clone(&result);
        self.world.start(machine, async move || into.set(Some(program.await)));
        self.until_ended(machine);
        result.take().expect("the program has ended")
    }

    pub(super) fn client<T: 'static>(
        &mut self,
        client: impl AsyncFnOnce(&mut Leaders) -> T + 'static,
    ) -> T {
        let mut leaders = Leaders::new(&self.shared);
        self.run_on(self.client, async move { client(&mut leaders).await })
    }

    /// The result of `weir cluster health`.
    pub(super) fn health(&mut self) -> Result<(), String> {
        let brokers = self.shared.brokers.get();
        self.client(async move |_| health(brokers).await)
    }

    /// `weir repair` for a stopped node, with or without `--execute`. The result is whether
    /// corruption remains.
    pub(super) fn repair_command(
        &self,
        node: usize,
        execute: bool,
    ) -> impl Future<Output = Result<bool, StorageError>> + use<> {
        let dirs = Vec::from_iter(self.all[node].log_dirs.split(',').map(PathBuf::from));
        async move {
            let mode = if execute { Mode::Execute } else { Mode::Check };
            let print = &|line: &str| println!("{line}");
            Repair {
                aborts_undecided: true,
                mode,
                only: &[],
                print,
                is_hidden: &|_, _| false,
                read_snapshot,
                read_state_record,
            }
            .run(&dirs)
            .await
        }
    }

    pub(super) fn repair(&mut self, node: usize, execute: bool) -> Result<bool, StorageError> {
        self.run_on(self.all[node].machine, self.repair_command(node, execute))
    }
}
