//! Checks that the current broker opens the archived data directory of each earlier release without
//! losing data, however its first starts are interrupted.
//!
//! `WRITE_FIXTURES=1 cargo xtask releases fixture` writes the archives. Their content is defined in
//! `engine/testing/system/operations/dataset.py`.

use broker::server::{self, HostResources};
use client::{Connection, Settings, committed_offsets};
use config::Config;
use model::ErrorCode;
use runtime::fs::{self, TemporaryDir};
use runtime::simulated::Disk;
use runtime::timer;
use runtime::world::{MachineNumber, World};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use testkit::seeds::run_seeds;
use wire::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, EndTxnRequest, EndTxnResponse,
    ListGroupsRequest, ListGroupsResponse,
};

const ADDRESS: &str = "192.0.2.1:9092";
/// The consumer groups in the archived data. The nth group in this list, counted from 1, has
/// committed offset n for partition 0 of `orders`.
const GROUPS: &str = "billing orders shipping analytics my-group payments audit search-indexer fraud emails \
                      gruppe-ä group0 group1 group2 group3 group4 group5 group6 group7 group8";
/// The transactional ids that have an open transaction in the archived data. Each transaction has a
/// pending offset commit for the group with the same name as the transactional id.
const OPEN: [&str; 3] = ["my-group", "audit", "billing"];
const PENDING_OFFSET: i64 = 77;

type Files = Vec<(PathBuf, Vec<u8>)>;

fn unpack(release: &str) -> Files {
    fn collect(dir: &Path, to: &Path, files: &mut Files) {
        for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let (path, to) = (entry.path(), to.join(entry.file_name()));
            match path.is_dir() {
                true => {
                    files.push((to.join(""), Vec::new()));
                    collect(&path, &to, files);
                }
                false => files.push((to, std::fs::read(path).unwrap())),
            }
        }
    }
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-fixture").unwrap();
    let archive = format!("{}/tests/releases/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut tar = testkit::Command::new("tar");
    assert!(tar.args(["-xzf", &archive, "-C"]).arg(dir.path()).status().unwrap().success());
    let mut files = Vec::new();
    collect(dir.path(), Path::new("/data"), &mut files);
    files.sort();
    files
}

struct Upgrade {
    world: World,
    disk: Disk,
    broker: MachineNumber,
    client: MachineNumber,
    is_ready: Rc<Cell<bool>>,
    failure: Rc<RefCell<Option<String>>>,
}

impl Upgrade {
    fn new(seed: u64, files: Files) -> Self {
        let (mut world, disk) = (World::new(seed), Disk::default());
        let broker = world.add_machine([192, 0, 2, 1].into(), disk.clone());
        let client = world.add_machine([192, 0, 2, 101].into(), Disk::default());
        let mut upgrade =
            Self { world, disk, broker, client, is_ready: Rc::default(), failure: Rc::default() };
        upgrade.run(broker, async move {
            fs::create_dir_all(Path::new("/data")).unwrap();
            for (path, bytes) in files {
                match path.as_os_str().as_encoded_bytes().ends_with(b"/") {
                    true => fs::create_dir_all(&path).unwrap(),
                    false => fs::replace(&path, &bytes).await.unwrap(),
                }
            }
            fs::sync_file_system(Path::new("/data")).await.unwrap();
        });
        upgrade
    }

    fn run(&mut self, machine: MachineNumber, program: impl Future<Output = ()> + 'static) {
        self.world.start(machine, move || program);
        let deadline = self.world.now() + Duration::from_secs(120);
        self.world.run_until(deadline, |world| !world.is_running(machine));
        assert!(!self.world.is_running(machine), "the program does not end");
    }

    /// Runs the broker until it is ready, has failed, or `limit` has passed.
    fn start(&mut self, shards: usize, forms_cluster: bool, limit: Duration) {
        let mut pairs = vec![("listeners", ADDRESS), ("log.dirs", "/data")];
        pairs.push(("weir.tail.cache.bytes", "1048576"));
        if forms_cluster {
            pairs[0].1 = "192.0.2.1:9092,CONTROLLER://192.0.2.1:9093";
            pairs.extend([("process.roles", "broker,controller"), ("node.id", "1")]);
        }
        let pairs = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut config = Config::from_pairs(pairs).unwrap();
        config.journal_bytes = 512 * 1024;
        let means = HostResources {
            shards,
            open_files: 4096,
            utilization: sim_cluster::alternating(),
            threads: runtime::threads::Threads::default(),
            memory_dir: None,
            on_no_directory: Arc::new(|| ()),
        };
        (self.is_ready, self.failure) = (Rc::default(), Rc::default());
        let (is_ready, failure) = (Rc::clone(&self.is_ready), Rc::clone(&self.failure));
        self.world.start(self.broker, move || async move {
            let ready = Box::new(move |_: &[_], _| is_ready.set(true));
            let served =
                server::serve(config, means, Box::pin(std::future::pending()), ready).await;
            *failure.borrow_mut() = served.err();
        });
        let (is_ready, failure) = (&self.is_ready, &self.failure);
        let deadline = self.world.now() + limit;
        self.world.run_until(deadline, |_| is_ready.get() || failure.borrow().is_some());
    }

    fn used_bytes(&self) -> u64 {
        self.disk.files().iter().map(|(_, bytes)| bytes.next_multiple_of(4096)).sum()
    }
}

/// The group's offset in a partition of `orders`, or the coordinator's error.
async fn offset(
    broker: &mut Connection,
    group: &str,
    index: i32,
) -> Result<Option<i64>, ErrorCode> {
    let topics = committed_offsets(broker, group, None).await.unwrap()?;
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.find(|one| one.partition_index == index).and_then(|one| one.committed_offset))
}

async fn connect() -> Connection {
    timer::sleep(Duration::from_secs(1)).await;
    Connection::open(ADDRESS, &Settings::plaintext("upgrade")).await.unwrap()
}

/// Checks that each group whose coordinator responds without an error has its expected committed
/// offset. A group may be unavailable, but it must never look as if it had no offset.
async fn check_no_group_is_empty() {
    let mut broker = connect().await;
    for (group, expected) in GROUPS.split(' ').zip(1..) {
        if let Ok(found) = offset(&mut broker, group, 0).await {
            assert_eq!(found, Some(expected), "{group}");
        }
    }
}

async fn check_everything() {
    let mut broker = connect().await;
    for (group, expected) in GROUPS.split(' ').zip(1..) {
        assert_eq!(offset(&mut broker, group, 0).await, Ok(Some(expected)), "{group}");
    }
    let listed: ListGroupsResponse = broker.request(&ListGroupsRequest::default()).await.unwrap();
    assert_eq!(listed.groups.len(), GROUPS.split(' ').count(), "each group is in one partition");
    let ends = client::end_offsets(&mut broker, "orders", &[0, 1, 2]).await.unwrap();
    assert!(ends.values().all(|end| *end == 50), "{ends:?}");
    for id in OPEN {
        assert_eq!(offset(&mut broker, id, 1).await, Ok(None), "{id} is still open");
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
        let described: DescribeTransactionsResponse = broker.request(&request).await.unwrap();
        let state = &described.transaction_states[0];
        assert_eq!(state.transaction_state, "Ongoing", "{id}");
        let request = EndTxnRequest {
            transactional_id: id.to_owned(),
            producer_id: state.producer_id,
            producer_epoch: state.producer_epoch,
            committed: true,
        };
        let ended: EndTxnResponse = broker.request(&request).await.unwrap();
        assert_eq!(ended.error_code, 0, "{id}");
        assert_eq!(offset(&mut broker, id, 1).await, Ok(Some(PENDING_OFFSET)), "{id}");
    }
}

/// Starts the current broker on an earlier release's data directory, interrupts it with kills and
/// power cuts, and checks that all data survives. Returns how many starts were interrupted before
/// the broker was ready.
fn upgrade(seed: u64, files: &Files, moves_groups: bool) -> u64 {
    const LONG: Duration = Duration::from_secs(60);
    let (shards, forms_cluster) = (1 + (seed / 2 % 2) as usize, seed % 2 == 1);
    let mut undisturbed = Upgrade::new(seed, files.clone());
    let (began, before) = (undisturbed.world.now(), undisturbed.used_bytes());
    undisturbed.start(shards, false, LONG);
    let startup_ns = undisturbed.world.now().since(began);
    let growth = undisturbed.used_bytes().saturating_sub(before).min(4 << 20);

    let (mut upgrade, mut interrupted) = (Upgrade::new(seed, files.clone()), 0);
    let mut random = runtime::random::Random::new(seed);
    if seed.is_multiple_of(3) {
        upgrade.disk.set_capacity(Some(before + random.below(growth + 1)));
        upgrade.start(shards, forms_cluster, Duration::from_secs(10));
        if upgrade.is_ready.get() {
            upgrade.run(upgrade.client, check_no_group_is_empty());
        }
        upgrade.world.kill(upgrade.broker);
        upgrade.disk.set_capacity(None);
    }
    if seed % 3 == 1 {
        // Only `__consumer_offsets` has partitions 5 and 6. One of them is missing during the first
        // start.
        let suffix = format!("-{}/", 5 + seed / 6 % 2);
        let is_it = |path: &&PathBuf| path.to_string_lossy().ends_with(&suffix);
        let dir: PathBuf = files.iter().map(|(path, _)| path).find(is_it).unwrap().iter().collect();
        let rename = |from: PathBuf, to: PathBuf| async move {
            fs::rename(&from, &to).unwrap();
            fs::sync_file_system(Path::new("/data")).await.unwrap();
        };
        upgrade.run(upgrade.broker, rename(dir.clone(), "/data/away".into()));
        upgrade.start(shards, forms_cluster, LONG);
        // A cluster cannot form until the groups are in their new `__consumer_offsets` partitions.
        let starts = !(forms_cluster && moves_groups);
        assert_eq!(upgrade.is_ready.get(), starts, "{:?}", upgrade.failure.borrow());
        if starts {
            upgrade.run(upgrade.client, check_no_group_is_empty());
        }
        upgrade.world.kill(upgrade.broker);
        upgrade.run(upgrade.broker, rename("/data/away".into(), dir));
    }
    for _ in 0..3 {
        upgrade.start(shards, forms_cluster, Duration::from_nanos(random.below(startup_ns)));
        interrupted += u64::from(!upgrade.is_ready.get());
        match random.one_in(2) {
            true => upgrade.world.kill(upgrade.broker),
            false => upgrade.world.cut_power(upgrade.broker),
        }
    }
    upgrade.start(shards, forms_cluster, LONG);
    assert!(upgrade.is_ready.get(), "seed {seed}: {:?}", upgrade.failure.borrow());
    upgrade.run(upgrade.client, check_everything());
    interrupted
}

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn the_data_of_every_release_survives_interrupted_upgrades() {
    for (release, seeds) in [("7b6f476", 60), ("919a7f9", 6), ("e4b4a877", 6)] {
        let files = unpack(release);
        let add = |sum: &mut u64, interrupted: &u64| *sum += interrupted;
        let run = |seed| upgrade(seed, &files, release != "e4b4a877");
        let (interrupted, enough) = run_seeds("upgrade", seeds, run, add);
        assert!(!enough || interrupted >= seeds, "{release}: {interrupted} interruptions");
    }
}
