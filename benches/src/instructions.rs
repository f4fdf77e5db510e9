//! Counts the user-space instructions that all threads of a broker process need for one produce or
//! fetch request, with callgrind. Every response is verified, so that an error cannot look cheap.

use crate::disk_reads;
use benches::{Client, FETCH_LIMITS, batch, create_topic, frame};
use model::{ErrorCode, RecordBatch, TopicId, TopicRef};
use std::net::TcpStream;
use std::ops::Range;
use std::path::{Path, PathBuf};
use testkit::{Broker, Command, HANG_TIMEOUT, TempDir};
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::header::read_response_header;
use wire::{ApiKey, produce};

/// The measured rounds of each load. The lowest counts, because background work can fall into one.
const ROUNDS: usize = 3;
/// All loads share one topic, because the cost of a lookup among several depends on their random IDs.
const TOPIC: &str = "t";
/// The bytes at the start of a batch that the broker overwrites with its offset and leader epoch.
const ASSIGNED_BYTES: usize = 16;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The broker's program
    program: PathBuf,
    /// A directory on a disk, for the broker's temporary data and a profile of each load
    profiles: PathBuf,
}

pub(crate) fn run(args: &Args) {
    let tail_cache = TempDir::under(Path::new("/dev/shm"));
    // valgrind cannot run io_uring.
    let mut broker = Broker::in_temporary(&args.program, TempDir::under(&args.profiles))
        .args(["--weir.io=epoll", "--weir.shards=1", "--weir.pin.threads=false"])
        .args(["--weir.scrub.interval.ms=0", "--weir.fetch.linger.ms=0"])
        .default_flag("weir.tail.shared", tail_cache.path().display())
        .start();
    let client = &mut connect(&broker);
    let mut synced = Partitions::new(0..4, batch(25, 100));
    let mut cached = Partitions::new(4..8, batch(25, 100));
    let mut wide = Partitions::new(8..108, batch(2, 100));
    let mut old = Partitions::new(108..109, batch(16, 1000));
    create_topic(client, TOPIC, old.indexes.end);
    (0..1200).for_each(|_| old.produce(client, 1));
    // After the restart, the old records are only on the disk.
    broker.stop();

    let broker = under_callgrind(broker).start();
    let client = &mut connect(&broker);
    let mut counter = Counter { broker: &broker, profiles: &args.profiles, dumps: 0 };
    counter.print("produce to 4 partitions, acks=all", 288, || synced.produce(client, -1));
    counter.print("produce to 4 partitions, acks=1", 96, || cached.produce(client, 1));
    counter.print("produce to 100 partitions, acks=all", 5, || wide.produce(client, -1));
    counter.print("fetch from 4 partitions, tail cache", 96, || cached.consume(client, 1));
    disk_reads::evict(broker.data());
    let before = disk_reads::bytes(broker.pid());
    counter.print("fetch 1 MiB, first read from disk", 4, || old.consume(client, 64));
    let read_bytes = disk_reads::bytes(broker.pid()) - before;
    assert!(read_bytes >= old.consumed_bytes(), "the records came from a disk");
}

fn connect(broker: &Broker) -> Client {
    let stream = TcpStream::connect(&broker.address).expect("the broker listens");
    stream.set_read_timeout(Some(HANG_TIMEOUT)).expect("a socket");
    Client::new(stream, 2 << 20)
}

fn under_callgrind(broker: Broker) -> Broker {
    let home = broker.home().display().to_string();
    let (source, library) = (format!("{home}/slow_clock.c"), format!("{home}/slow_clock.so"));
    std::fs::write(&source, include_str!("slow_clock.c")).expect("the directory is writable");
    execute("cc", &["-O2", "-shared", "-fPIC", "-o", &library, &source]);
    let (profile, pipes) = (format!("--callgrind-out-file={home}/profile"), vgdb_prefix(&broker));
    // LD_PRELOAD cannot hold a path with a space.
    let broker = broker.env("LD_LIBRARY_PATH", home).env("LD_PRELOAD", "slow_clock.so");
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

impl Counter<'_> {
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

/// Partitions that all hold the same batch, the same number of times.
struct Partitions {
    indexes: Range<i32>,
    batch: Vec<u8>,
    records_per_batch: i64,
    end_offset: i64,
    fetch_offset: i64,
}

impl Partitions {
    fn new(indexes: Range<i32>, batch: Vec<u8>) -> Self {
        let records = RecordBatch::split_first(&batch).expect("a batch").0.record_count();
        Self { indexes, batch, records_per_batch: records.into(), end_offset: 0, fetch_offset: 0 }
    }

    fn consumed_bytes(&self) -> u64 {
        (self.fetch_offset / self.records_per_batch) as u64
            * (self.batch.len() * self.indexes.len()) as u64
    }

    /// Appends the batch to every partition.
    fn produce(&mut self, client: &mut Client, acks: i16) {
        let response = client.exchange(&frame(ApiKey::Produce, 9, |out| {
            let batches = self.indexes.clone().map(|partition| (partition, &self.batch[..]));
            produce::put_request(out, 9, acks, 60_000, TopicRef::Name(TOPIC), batches);
        }));
        let (_, body) = read_response_header(response, ApiKey::Produce, 9).expect("a header");
        let mut expected = self.indexes.start;
        let read = produce::read_response(body, 9, |_, partition, error, offset| {
            assert_eq!((partition, error, offset), (expected, ErrorCode::None, self.end_offset));
            expected += 1;
        });
        assert_eq!((read.ok(), expected), (Some(0), self.indexes.end));
        self.end_offset += self.records_per_batch;
    }

    /// Reads the next `batches` of every partition. A broker that returns less than the limit pays
    /// for further requests.
    fn consume(&mut self, client: &mut Client, batches: i64) {
        let end = self.fetch_offset + batches * self.records_per_batch;
        while self.fetch_offset < end {
            let missing = (end - self.fetch_offset) / self.records_per_batch;
            self.fetch_offset = self.fetch(client, self.fetch_offset, missing as usize);
        }
    }

    /// Fetches up to `batches` from every partition, and returns the next offset.
    fn fetch(&self, client: &mut Client, offset: i64, batches: usize) -> i64 {
        let positions: Vec<_> =
            self.indexes.clone().map(|partition| FetchPosition { partition, offset }).collect();
        let bytes = batches * self.batch.len();
        let limits = FetchLimits { partition_max_bytes: bytes as i32, ..FETCH_LIMITS };
        let response = client.exchange(&frame(ApiKey::Fetch, 12, |out| {
            fetch::put_request(out, 12, limits, TOPIC, TopicId::ZERO, &positions);
        }));
        let (_, body) = read_response_header(response, ApiKey::Fetch, 12).expect("a header");
        let mut ends = Vec::new();
        let read = fetch::read_response(body, 12, |fetched| {
            assert_eq!(fetched.error, ErrorCode::None);
            assert!(fetched.records.len() >= self.batch.len(), "the response has a batch");
            let mut next = offset;
            for batch in fetched.records.chunks_exact(self.batch.len()) {
                let is_intact = batch[ASSIGNED_BYTES..] == self.batch[ASSIGNED_BYTES..];
                assert!(is_intact && batch[..8] == next.to_be_bytes(), "wrong batch at {next}");
                next += self.records_per_batch;
            }
            ends.push(next);
        });
        assert_eq!((read.ok(), ends.len()), (Some(ErrorCode::None), positions.len()));
        ends[0]
    }
}
