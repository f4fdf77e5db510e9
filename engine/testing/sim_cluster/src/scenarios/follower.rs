//! A shadow that mirrors the simulated broker through all its faults, and is itself killed and
//! loses power. In the end it must have every record at the same offset as the source.

use crate::clients::peer::{Peer, one_record};
use crate::clients::topics;
use crate::shared::{BROKER, Phase, Shared, TOPICS, name_of};
use broker::server::{self, HostResources};
use config::Config;
use model::ErrorCode;
use runtime::random::Random;
use runtime::simulated::Disk;
use runtime::world::{MachineNumber, World};
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A topic whose records may be lost, because they are produced with acks=1.
const LOOSE: &str = "loose";
const SHADOW: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

/// A shadow broker that replicates the simulated broker while both suffer faults.
pub(crate) struct Follower {
    machine: MachineNumber,
    random: Random,
    failed: Rc<RefCell<Option<String>>>,
}

impl Follower {
    /// Starts a shadow for about one seed in three.
    pub(crate) fn new(world: &mut World, seed: u64) -> Option<Self> {
        let mut random = Random::new(seed ^ 0x7368_6164_6f77);
        let machine = random.one_in(3).then(|| world.add_machine(SHADOW, Disk::default()))?;
        let mut follower = Self { machine, random, failed: Rc::default() };
        follower.start(world);
        Some(follower)
    }

    fn start(&mut self, world: &mut World) {
        let settings = [
            ("weir.shadow.of", format!("{BROKER}:9092")),
            ("listeners", format!("PLAINTEXT://{SHADOW}:9092")),
            ("log.dirs", "/data".to_owned()),
            ("log.segment.bytes", "1048576".to_owned()),
            ("weir.tail.cache.bytes", "1048576".to_owned()),
        ];
        let pairs = settings.map(|(name, value)| (name.to_owned(), value));
        let mut config = Config::from_pairs(pairs).expect("the settings are valid");
        config.journal_bytes = 512 * 1024;
        let resources = HostResources {
            shards: 1 + self.random.below(2) as usize,
            open_files: 4096,
            utilization: crate::load::alternating(),
            threads: runtime::threads::Threads::default(),
            memory_dir: None,
            on_no_directory: Arc::new(|| panic!("no disk fails")),
        };
        let failed = Rc::clone(&self.failed);
        world.start(self.machine, move || async move {
            let never = Box::pin(std::future::pending());
            let result = server::serve(config, resources, never, Box::new(|_, _| ())).await;
            *failed.borrow_mut() = result.err();
        });
    }

    /// Sometimes kills or pauses the shadow, or cuts its power.
    pub(crate) fn inject_fault(&mut self, world: &mut World) {
        match self.random.below(8) {
            0 => world.kill(self.machine),
            1 => world.cut_power(self.machine),
            2 => return world.pause(self.machine, Duration::from_millis(self.random.below(300))),
            _ => return,
        }
        world.run_for(Duration::from_millis(self.random.below(40)));
        self.start(world);
    }

    pub(crate) fn check_runs(&self) {
        assert_eq!(*self.failed.borrow(), None, "the shadow does not start");
    }
}

/// Produces with acks=1, so a power cut may lose records. A shadow that already has them must
/// truncate them.
pub(crate) async fn write_loosely(shared: Rc<Shared>, process: u64) {
    let mut peer = Peer::new(&shared);
    while topics::create(&mut peer, LOOSE, 1).await != Some(true) {
        shared.sleep_up_to(20).await;
    }
    while shared.phase.get() == Phase::Faults {
        shared.set_activity(process, "writes loosely");
        let batch = one_record(shared.next_value());
        let _ = peer.produce(9, None, 1, (LOOSE, 0), &batch).await;
        shared.sleep_up_to(8).await;
    }
}

/// Reads the offsets and values of all records of a partition. Returns `None` if the caller must
/// retry.
async fn read_all(peer: &mut Peer, topic: &str, partition: i32) -> Option<Vec<(i64, u64)>> {
    let (mut records, mut position) = (Vec::new(), 0);
    loop {
        let got = peer.fetch(topic, &[(partition, position)], true, 1 << 20).await?;
        let got = got.first().filter(|got| got.error == ErrorCode::None)?;
        records.extend(&got.records);
        position = got.next;
        if position >= got.high_watermark {
            return Some(records);
        }
    }
}

/// Waits until every partition of the shadow has exactly the source's records.
pub(crate) async fn compare(shared: Rc<Shared>) {
    let mut there = Peer::new(&shared);
    let mut here = Peer::at(&shared, SocketAddr::new(SHADOW, 9092));
    for (topic, partitions) in TOPICS.into_iter().chain([(LOOSE, 1)]) {
        for partition in 0..partitions {
            let source = loop {
                match read_all(&mut there, topic, partition).await {
                    Some(records) => break records,
                    None => shared.sleep_up_to(40).await,
                }
            };
            // The shadow truncates the records that the source lost, and fetches the newer ones.
            while read_all(&mut here, topic, partition).await.as_ref() != Some(&source) {
                shared.set_activity(
                    0,
                    format!("waits for the copy of {}", name_of(topic, partition)),
                );
                shared.sleep_up_to(100).await;
            }
        }
    }
    shared.count(|outcome| outcome.copied += 1);
}
