//! The hot steps of whole brokers, which run as child processes of the benchmark.

use crate::partitions::{Partitions, TOPIC};
use crate::{Client, Step, batch, create_assigned_topic, create_topic, scratch, scratch_in};
use runtime::fs::TemporaryDir;
use std::hint::black_box;
use std::path::Path;
use std::rc::Rc;
use testkit::{Broker, Cluster};

/// The first argument of a child process. Unlike `serve`, it cannot be a filter for criterion.
pub const BROKER_FLAG: &str = "--run-broker";
/// The backlog of the zero-copy fetch, in responses of 1 MiB.
const BACKLOG_FETCHES: i64 = 16;
const BATCHES_PER_FETCH: i64 = 64;

/// A stopped broker with one shard.
fn broker(home: &Path) -> Broker {
    Broker::in_directory(std::env::current_exe().expect("the program has a path"), home)
        .subcommand(BROKER_FLAG)
        .args(["--weir.shards=1", "--weir.pin.threads=false", "--weir.scrub.interval.ms=0"])
        .args(["--weir.journal.bytes=25165824", "--weir.tail.cache.bytes=4194304"])
        .args(["--weir.fetch.linger.ms=0", "--weir.metrics.listen=127.0.0.1:0"])
        // The records have a fixed timestamp, which is older than the default retention time.
        .args(["--log.retention.ms=-1"])
}

/// Reads a backlog again and again from the page cache.
pub(super) fn zero_copy_fetch() -> Step {
    let dir = scratch();
    let mut broker = broker(dir.path()).args(["--weir.tail.shared=none"]).start();
    let (mut client, mut backlog) = (Client::to(&broker), Partitions::new(0..1, batch(16, 1000)));
    create_topic(&mut client, TOPIC, 1);
    (0..(BACKLOG_FETCHES + 1) * BATCHES_PER_FETCH).for_each(|_| backlog.produce(&mut client, 1));
    // After the restart, the records are no longer in the tail cache.
    broker.stop();
    let running = (broker.start(), dir);
    let (mut client, mut fetches) = (Client::to(&running.0), 0);
    Box::new(move || {
        let (broker, _) = black_box(&running);
        backlog.consume(&mut client, BATCHES_PER_FETCH);
        fetches += 1;
        if fetches == 1 {
            let metrics = broker.metrics();
            let spliced = metrics.lines().find_map(|line| {
                line.strip_prefix("weir_io_spliced_bytes_total ")?.parse::<u64>().ok()
            });
            assert!(spliced > Some(backlog.consumed_bytes() / 2), "the fetch copied its records");
        }
        if fetches % BACKLOG_FETCHES == 0 {
            backlog.rewind();
        }
        fetches as u64
    })
}

/// Three nodes that all have a replica of three partitions. The first node leads them.
pub(super) struct Replicas {
    cluster: Cluster,
    _dirs: (TemporaryDir, Option<TemporaryDir>),
}

pub(super) fn three_replicas() -> Rc<Replicas> {
    let shm = Some(Path::new("/dev/shm")).filter(|dir| dir.is_dir());
    let (dir, tail_caches) = (scratch(), shm.and_then(|shm| scratch_in(shm).ok()));
    let shared = tail_caches.as_ref().map_or("none".as_ref(), TemporaryDir::path);
    let mut cluster = Cluster::new(1..=3, |id| {
        broker(&dir.path().join(id.to_string()))
            .args(["--min.insync.replicas=3", "--log.retention.check.interval.ms=1000"])
            .args(["--log.segment.bytes=67108864", "--log.retention.bytes=67108864"])
            .default_flag("weir.tail.shared", shared.display())
    });
    cluster.start();
    create_assigned_topic(&mut Client::to(&cluster.nodes[0]), TOPIC, &[&[1, 2, 3][..]; 3]);
    Rc::new(Replicas { cluster, _dirs: (dir, tail_caches) })
}

/// Produces a batch and fetches it. The leader returns it only when all replicas have it, so the
/// step includes the replication for every value of `acks`.
pub(super) fn produce_and_fetch(replicas: &Rc<Replicas>, acks: i16) -> Step {
    let (replicas, index) = (Rc::clone(replicas), i32::from(acks) + 1);
    let mut client = Client::to(&replicas.cluster.nodes[0]);
    let mut partition = Partitions::new(index..index + 1, batch(16, 1000));
    partition.wait_for_leader(&mut client);
    let mut step = move || {
        let _running = &replicas;
        partition.produce(&mut client, acks);
        partition.consume(&mut client, 1);
        partition.consumed_bytes()
    };
    // The first step waits for the replica fetchers, and would spoil criterion's estimate.
    step();
    Box::new(step)
}
