//! Counts the user-space instructions that all threads of a broker process need for one produce or
//! fetch request, with callgrind.

use crate::disk_reads;
use benches::metadata_load;
use benches::partitions::{Partitions, TOPIC};
use benches::{
    Client, FETCH_LIMITS, batch, compressible_batch, create_assigned_topic, create_topic,
};
use model::{Compression, RecordBatch};
use std::path::{Path, PathBuf};
use testkit::{Broker, Cluster, Command};
use wire::messages::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, AlterableConfig,
};

/// The measured rounds of each load. The lowest counts, because background work can fall into one.
const ROUNDS: usize = 3;
/// When this file exists, the next connection slows the clock of a broker under callgrind.
const SLOW_CLOCK_FILE: &str = "slow";

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The broker's program
    program: PathBuf,
    /// A directory on a disk, for the broker's temporary data and a profile of each load
    profiles: PathBuf,
}

pub(crate) fn run(args: &Args) {
    let tail_caches = testkit::temp_dir_in(Path::new("/dev/shm"));
    // valgrind cannot run io_uring.
    let broker = || {
        Broker::in_temporary(&args.program, testkit::temp_dir_in(&args.profiles))
            .args(["--weir.io=epoll", "--weir.shards=1", "--weir.pin.threads=false"])
            .args(["--weir.scrub.interval.ms=0", "--weir.fetch.linger.ms=0"])
            .default_flag("weir.tail.shared", tail_caches.path().display())
    };
    of_standalone(broker().start(), &args.profiles);
    of_replication(broker, &args.profiles);
}

fn of_standalone(mut broker: Broker, profiles: &Path) {
    let client = &mut Client::to(&broker);
    let mut synced = Partitions::new(0..4, batch(25, 100));
    let mut cached = Partitions::new(4..8, batch(25, 100));
    let mut wide = Partitions::new(8..108, batch(2, 100));
    let mut old = Partitions::new(108..109, batch(16, 1000));
    create_topic(client, TOPIC, 117);
    (0..1200).for_each(|_| old.produce(client, 1));
    // After the restart, the old records are only on the disk.
    broker.stop();

    let broker = under_callgrind(broker).start();
    let (counter, client) = &mut Counter::start(&broker, profiles);
    counter.print("produce to 4 partitions, acks=all", 288, || synced.produce(client, -1));
    counter.print("produce to 4 partitions, acks=1", 96, || cached.produce(client, 1));
    counter.print("produce to 100 partitions, acks=all", 5, || wide.produce(client, -1));
    counter.print("fetch from 4 partitions, tail cache", 96, || cached.consume(client, 1));
    disk_reads::evict(broker.data());
    let before = disk_reads::bytes(broker.pid());
    counter.print("fetch 1 MiB, first read from disk", 4, || old.consume(client, 64));
    let read_bytes = disk_reads::bytes(broker.pid()) - before;
    assert!(read_bytes >= old.consumed_bytes(), "the records came from a disk");
    of_codecs(counter, client, 109);
}

/// Uses eight partitions from `first` on. The broker decompresses a batch to validate all its
/// records, and compresses one whose codec differs from the topic's.
fn of_codecs(counter: &mut Counter<'_>, client: &mut Client, first: i32) {
    for (codec, index) in Compression::ALL.into_iter().skip(1).zip((first..).step_by(2)) {
        let name = codec.name();
        configure_topic(client, name);
        for (load, sent, index) in
            [("decompress", codec, index), ("compress", Compression::None, index + 1)]
        {
            let mut partition = Partitions::new(index..index + 1, compressible_batch(sent));
            counter.print(&format!("{load} 16 KiB, {name}"), 8, || partition.produce(client, 1));
            partition.request(client, 0, FETCH_LIMITS, |fetched| {
                let (stored, _) = RecordBatch::split_first(fetched.records).expect("a batch");
                assert_eq!(stored.compression(), Some(codec));
            });
        }
    }
}

fn configure_topic(client: &mut Client, codec: &str) {
    let configs = [("compression.type", codec), ("weir.record.validation", "all")]
        .map(|(name, value)| AlterableConfig { name: name.into(), value: Some(value.into()) });
    let topic = AlterConfigsResource {
        resource_type: metadata_load::TOPIC,
        resource_name: TOPIC.to_owned(),
        configs: configs.into(),
    };
    let request = AlterConfigsRequest { resources: vec![topic], validate_only: false };
    let response: AlterConfigsResponse = client.ask(&request, 1);
    assert_eq!(response.responses[0].error_code, 0);
}

/// Counts broker 2, which leads four partitions and follows four of broker 1.
fn of_replication(broker: impl Fn() -> Broker, profiles: &Path) {
    let mut cluster = Cluster::new(1..=2, |id| {
        // With its clock nearly stopped, the counted broker sends no heartbeats.
        let node = broker().args(["--broker.session.timeout.ms=600000", "--min.insync.replicas=2"]);
        let node =
            node.args(["--replica.lag.time.max.ms=600000", "--replica.fetch.wait.max.ms=20000"]);
        if id == 1 { node } else { under_callgrind(node.args(["--process.roles=broker"])) }
    });
    cluster.start();
    let [other, counted] = &cluster.nodes[..] else { unreachable!("the cluster has two nodes") };
    let to_other = &mut Client::to(other);
    create_assigned_topic(to_other, TOPIC, &[[&[2, 1][..]; 4], [&[1, 2][..]; 4]].concat());
    let mut led = Partitions::new(0..4, batch(25, 100));
    let mut followed = Partitions::new(4..8, batch(25, 100));
    // Both replica fetchers are connected before the clock stops.
    for (partitions, leader) in [(&mut led, counted), (&mut followed, other)] {
        let client = &mut Client::to(leader);
        partitions.wait_for_leader(client);
        partitions.produce(client, -1);
    }
    let (counter, client) = &mut Counter::start(counted, profiles);
    counter.print("replicate 4 partitions, leader", 96, || led.produce(client, -1));
    counter.print("replicate 4 partitions, follower", 96, || followed.produce(to_other, -1));
}

fn under_callgrind(broker: Broker) -> Broker {
    let home = broker.home().display().to_string();
    let (source, library) = (format!("{home}/slow_clock.c"), format!("{home}/slow_clock.so"));
    std::fs::write(&source, include_str!("slow_clock.c")).expect("the directory is writable");
    execute("cc", &["-std=gnu23", "-O2", "-shared", "-fPIC", "-o", &library, &source]);
    let (profile, pipes) = (format!("--callgrind-out-file={home}/profile"), vgdb_prefix(&broker));
    // LD_PRELOAD cannot hold a path with a space.
    let broker = broker.env("LD_LIBRARY_PATH", &home).env("LD_PRELOAD", "slow_clock.so");
    let broker = broker.env("SLOW_CLOCK_FILE", format!("{home}/{SLOW_CLOCK_FILE}"));
    broker.launcher(&["valgrind", "--tool=callgrind", &profile, &pipes])
}

fn vgdb_prefix(broker: &Broker) -> String {
    format!("--vgdb-prefix={}/vgdb", broker.home().display())
}

fn execute(program: &str, args: &[&str]) {
    let output = Command::new(program).args(args).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{program}: {output:?}");
}

/// Reads the instruction counter of a broker that runs under callgrind.
struct Counter<'a> {
    broker: &'a Broker,
    profiles: &'a Path,
    dumps: usize,
}

impl<'a> Counter<'a> {
    /// Nearly stops the broker's clock, and connects to it.
    fn start(broker: &'a Broker, profiles: &'a Path) -> (Self, Client) {
        std::fs::write(broker.home().join(SLOW_CLOCK_FILE), "").expect("the directory is writable");
        (Self { broker, profiles, dumps: 0 }, Client::to(broker))
    }

    /// Prints the mean instructions of `request` in a round of `requests`, after a warm-up round.
    fn print(&mut self, load: &str, requests: u64, mut request: impl FnMut()) {
        let round = |_| {
            (0..requests).for_each(|_| request());
            self.dump()
        };
        let rounds: Vec<_> = (0..=ROUNDS).map(round).collect();
        let (instructions, profile) = rounds[1..].iter().min().expect("there are rounds");
        let file = self.profiles.join(load.replace(',', "").replace(' ', "-"));
        // callgrind_annotate takes a call that started before the profile for the work of its caller.
        std::fs::write(file, profile.replace("\ncalls=0 ", "\ncalls=1 "))
            .expect("the directory is writable");
        println!("{load}\t{}", instructions / requests);
    }

    /// Returns the instructions since the previous call, and their profile.
    fn dump(&mut self) -> (u64, String) {
        execute("vgdb", &[&vgdb_prefix(self.broker), "--max-invoke-ms=10", "dump"]);
        self.dumps += 1;
        let path = self.broker.home().join(format!("profile.{}", self.dumps));
        let profile = std::fs::read_to_string(path).expect("callgrind wrote a profile");
        let total =
            profile.lines().rev().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
        (total.filter(|total| *total > 0).expect("callgrind counted instructions"), profile)
    }
}
