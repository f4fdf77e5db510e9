//! Counts the broker's kernel operations and allocations per 1,000 records for scripted loads.
//! `cargo xtask bench --counts` compares the counts with the committed values.

use crate::{change_counts, cost_ratio, disk_reads, shard_counts};
use benches::{Client, FETCH_LIMITS, batch, create_topic, frame};
use model::{TopicId, TopicRef};
use runtime::fs::TemporaryDir;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::produce;

#[global_allocator]
static ALLOCATOR: runtime::allocations::Counting = runtime::allocations::Counting;

const REQUESTS: u64 = 2_000;
/// One request in this many waits for an fsync, including the last of a round. Otherwise a stalling
/// disk would change the counts: writes left over from one round would count in the next, and once
/// the tail cache is full each batch is written separately.
const SYNCED_EVERY: u64 = REQUESTS / 4;
const PARTITIONS: i32 = 4;

/// An in-process broker with a single client, so that nothing else affects its work. It runs until
/// the process exits.
struct InProcessBroker {
    client: Client,
    metrics: SocketAddr,
    dir: TemporaryDir,
}

impl InProcessBroker {
    fn start(shards: &str, setting: (&str, &str)) -> Self {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-counts").expect("a directory");
        // Use a dedicated loopback address, because on 127.0.0.1 another process could take the
        // port first.
        let free = TcpListener::bind("127.0.0.30:0").and_then(|free| free.local_addr());
        let metrics = free.expect("a port");
        let pairs = [
            ("log.dirs", dir.path().to_str().expect("a UTF-8 path")),
            ("listeners", "127.0.0.1:0"),
            ("weir.metrics.listen", &metrics.to_string()),
            ("weir.shards", shards),
            setting,
            ("weir.tail.cache.bytes", "16777216"),
        ];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let config = config::Config::from_pairs(pairs).expect("good settings");
        let (sender, receiver) = channel();
        let serving = runtime::thread::spawn("broker", None, move || {
            let ready = |addresses: &[SocketAddr], _| {
                sender.send(addresses[0]).expect("the main thread is waiting");
            };
            broker::server::run(config, Box::new(ready)).expect("the broker starts");
        });
        serving.expect("a thread");
        let address = receiver.recv().expect("the broker starts");
        let mut client =
            Client::new(TcpStream::connect(address).expect("the broker listens"), 4 << 20);
        create_topic(&mut client, "t", PARTITIONS);
        Self { client, metrics, dir }
    }

    fn hops(&self) -> u64 {
        let (mut stream, mut response) = (
            TcpStream::connect(self.metrics).expect("the metrics endpoint listens"),
            String::new(),
        );
        stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").expect("the request is sent");
        stream.read_to_string(&mut response).expect("the metrics endpoint responds");
        let hops = response.lines().find_map(|line| line.strip_prefix("weir_shard_hops_total "));
        hops.and_then(|hops| hops.parse().ok()).expect("the metrics include the shard hops")
    }
}

pub(crate) fn run() {
    let mut one = InProcessBroker::start("1", ("weir.shards.active.min", "1"));
    of_one_shard(&mut one);
    of_a_second_reader(&mut one.client);
    of_two_shards(&mut InProcessBroker::start("2", ("weir.shards.active.min", "2")));
    shard_counts::check(|shards| {
        let InProcessBroker { client, dir, .. } =
            InProcessBroker::start(&shards.to_string(), cost_ratio::PINNED);
        (client, dir)
    });
    change_counts::check();
    println!("I/O back end: {}", runtime::io_backend::selected().name());
}

fn of_one_shard(InProcessBroker { client, dir, .. }: &mut InProcessBroker) {
    let records = batch(25, 100);
    let thousands = (REQUESTS * 25 * PARTITIONS as u64) as f64 / 1000.0;
    let request_with = |acks| {
        frame(ApiKey::Produce, 9, |out| {
            let batches = (0..PARTITIONS).map(|partition| (partition, &records[..]));
            produce::put_request(out, 9, acks, 60_000, TopicRef::Name("t"), batches);
        })
    };
    for (name, acks) in [("acks=1", 1), ("acks=all", -1)] {
        let (request, synced) = (request_with(acks), request_with(-1));
        let mut round = || {
            for number in 1..=REQUESTS {
                client.exchange(if number % SYNCED_EVERY == 0 { &synced } else { &request });
            }
        };
        // A warm-up round lets the tables reach their final size and the log allocate its slabs.
        round();
        print_counts(&format!("produce 25 x 100 B, 4 partitions, {name}"), thousands, round);
    }
    // Two phases and their warm-ups produced `4 * REQUESTS` batches per partition.
    let newest = (4 * REQUESTS as i64 - 1) * 25;
    for (name, first, step) in [("from disk", 0, 25), ("from memory", newest, 0)] {
        let fetches: Vec<Vec<u8>> =
            (0..REQUESTS as i64).map(|number| fetch_frame([first + number * step; _])).collect();
        let mut bytes = 0;
        let mut all = || bytes = fetches.iter().map(|f| client.exchange(f).len() as u64).sum();
        all();
        disk_reads::evict(dir.path());
        let before = disk_reads::bytes(std::process::id());
        print_counts(&format!("fetch 25 x 100 B, 4 partitions, {name}"), thousands, all);
        assert!(bytes > REQUESTS * PARTITIONS as u64 * records.len() as u64, "{bytes}");
        let read = disk_reads::bytes(std::process::id()) - before;
        assert_eq!(read > bytes / 2, name == "from disk", "{name}: {read} bytes came from a disk");
    }
}

/// Prints the counts for 1 MiB fetches of records that an earlier pass has already fetched, as for
/// a second consumer. Each fetch ends at an entry of the segment's index.
fn of_a_second_reader(client: &mut Client) {
    const FETCHES: i64 = 8;
    // These old records are no longer in the tail cache, which this broker limits to 16 MiB.
    let frame_at = |offset| {
        let requests = [FetchPosition { partition: 0, offset }];
        frame(ApiKey::Fetch, 12, |out| {
            fetch::put_request(out, 12, FETCH_LIMITS, "t", TopicId::ZERO, &requests);
        })
    };
    let batch_bytes = batch(25, 100).len();
    let mut all = || {
        let mut offset = 0;
        for _ in 0..FETCHES {
            offset += (client.exchange(&frame_at(offset)).len() / batch_bytes) as i64 * 25;
        }
        offset
    };
    let thousands = all() as f64 / 1000.0;
    print_counts("fetch 1 MiB, second reader", thousands, || _ = all());
}

/// Produces small batches and fetches each immediately. Whichever shard has the connection, the
/// other shard owns half of the partitions.
fn of_two_shards(broker: &mut InProcessBroker) {
    let (records, mut ends) = (batch(25, 100), [0; PARTITIONS as usize]);
    for (name, acks) in [("acks=1", 1), ("acks=all", -1)] {
        let (hops, sleeps) = (broker.hops(), wake_ups());
        for partition in (0..PARTITIONS).cycle().take(REQUESTS as usize) {
            broker.client.exchange(&frame(ApiKey::Produce, 9, |out| {
                let batches = [(partition, &records[..])].into_iter();
                produce::put_request(out, 9, acks, 1000, TopicRef::Name("t"), batches);
            }));
            assert!(broker.client.exchange(&fetch_frame(ends)).len() > records.len());
            ends[partition as usize] += 25;
        }
        for (what, count) in [("wake-ups", wake_ups() - sleeps), ("hops", broker.hops() - hops)] {
            let count = count as f64 * 1000.0 / (REQUESTS * 25) as f64;
            println!("two shards, 25 x 100 B and its reader, {name}: {what}\t{count:.3}");
        }
    }
}

/// The number of voluntary context switches of the broker threads.
fn wake_ups() -> u64 {
    let own = std::process::id().to_string();
    let threads = std::fs::read_dir("/proc/self/task").expect("Linux").flatten();
    let of = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        let reported =
            status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        // Exclude io_uring's kernel workers, which start and exit unpredictably.
        reported?.trim().parse::<u64>().ok().filter(|_| !status.contains("iou-wrk"))
    };
    threads.filter(|thread| thread.file_name() != *own).filter_map(of).sum()
}

fn fetch_frame(offsets: [i64; PARTITIONS as usize]) -> Vec<u8> {
    let requests =
        (0..).zip(offsets).map(|(partition, offset)| FetchPosition { partition, offset });
    let requests: Vec<_> = requests.collect();
    let limits = FetchLimits { partition_max_bytes: 3_000, ..FETCH_LIMITS };
    frame(ApiKey::Fetch, 12, |out| {
        fetch::put_request(out, 12, limits, "t", TopicId::ZERO, &requests);
    })
}

/// Runs `work` and prints its counts per 1,000 records.
fn print_counts(name: &str, thousands: f64, work: impl FnOnce()) {
    let from_disk = disk_reads::bytes(std::process::id());
    let (before, allocations) = (runtime::process_io_counters(), runtime::allocations::count());
    work();
    // Wait for background work that follows the last acknowledgement.
    std::thread::sleep(Duration::from_millis(200));
    let after = runtime::process_io_counters();
    for (what, count) in [
        ("allocations", runtime::allocations::count() - allocations),
        ("submissions", after.submissions - before.submissions),
        ("enters", after.enters - before.enters),
        ("writes", after.writes - before.writes),
        ("syncs", after.syncs - before.syncs),
        ("KB written", (after.written_bytes - before.written_bytes) / 1024),
        ("KB copied from files", (after.read_bytes - before.read_bytes) / 1024),
        ("KB read from disk", (disk_reads::bytes(std::process::id()) - from_disk) / 1024),
    ] {
        println!("{name}: {what}\t{:.3}", count as f64 / thousands);
    }
}
