//! Checks that a fixed light load costs the same at 2, 8 and 32 shards. It prints the fsync and
//! wake-up counts for comparison with the committed baseline, and panics if a cost at 8 or 32
//! shards exceeds its limit relative to 2 shards.

use crate::cost_ratio::{BrokerThreads, lowest, ratio};
use benches::{Client, FETCH_LIMITS, batch, create_topic, frame};
use model::{TopicId, TopicRef};
use runtime::fs::TemporaryDir;
use std::time::Instant;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::produce;

const SHARDS: [usize; 3] = [2, 8, 32];
const PARTITIONS: i32 = 128;
const ROUNDS: usize = 9;
const REQUESTS_PER_ROUND: usize = 40;
/// The further requests of each round, whose CPU time is measured.
const TIMED_PER_ROUND: usize = 12;

/// A broker in this process, and what it has cost so far.
struct Measured {
    shards: usize,
    client: Client,
    dir: TemporaryDir,
    threads: BrokerThreads,
    idle_mb: f64,
    syncs: [u64; ROUNDS],
    wake_ups: [u64; ROUNDS],
    cpu_ns: [u64; ROUNDS],
}

fn resident_mb() -> f64 {
    runtime::process::usage(std::process::id()).expect("Linux").resident_bytes as f64 / 1e6
}

impl Measured {
    fn start(shards: usize, start: impl Fn(usize) -> (Client, TemporaryDir)) -> Self {
        let mb_before = resident_mb();
        let ((mut client, dir), threads) = BrokerThreads::started_by(|| start(shards));
        let idle_mb = resident_mb() - mb_before;
        create_topic(&mut client, "wide", PARTITIONS);
        let (syncs, wake_ups, cpu_ns) = Default::default();
        Self { shards, client, dir, threads, idle_mb, syncs, wake_ups, cpu_ns }
    }

    /// Sends a request, sleeps for the time that it took, and returns the size of the response. The
    /// broker is therefore idle for at least half of the time, however slow the machine is.
    fn exchange(&mut self, request: &[u8]) -> usize {
        let began = Instant::now();
        let bytes = self.client.exchange(request).len();
        std::thread::sleep(began.elapsed());
        bytes
    }

    /// Counts the fsyncs and wake-ups of `round`. Its requests are consecutive, because both counts
    /// grow with the pauses between requests.
    fn count(&mut self, request: &[u8], round: usize) {
        let (syncs, wake_ups) = (runtime::process_io_counters().syncs, self.threads.wake_ups());
        (0..REQUESTS_PER_ROUND).for_each(|_| _ = self.exchange(request));
        self.syncs[round] = runtime::process_io_counters().syncs - syncs;
        self.wake_ups[round] = self.threads.wake_ups() - wake_ups;
    }

    /// Adds the CPU time of one request to `round`.
    fn time(&mut self, request: &[u8], round: usize) {
        let before = self.threads.cpu_ns();
        self.exchange(request);
        self.cpu_ns[round] += self.threads.cpu_ns() - before;
    }

    /// The size of a fetch of all partitions, of which one lags by 2 MB.
    fn lagging_fetch_bytes(&mut self) -> usize {
        let request = produce_frame(&batch(1, 16_000), 1);
        (0..128).for_each(|_| _ = self.exchange(&request));
        let end = (ROUNDS * (REQUESTS_PER_ROUND + TIMED_PER_ROUND)) as i64;
        let requests: Vec<_> =
            (0..PARTITIONS).map(|partition| FetchPosition { partition, offset: end }).collect();
        let limits = FetchLimits { max_bytes: 50 << 20, ..FETCH_LIMITS };
        self.exchange(&frame(ApiKey::Fetch, 12, |out| {
            fetch::put_request(out, 12, limits, "wide", TopicId::ZERO, &requests);
        }))
    }

    fn journal_mb(&self) -> f64 {
        let files = std::fs::read_dir(self.dir.path().join("journal")).expect("a journal");
        files.flatten().flat_map(|file| file.metadata()).map(|file| file.len() as f64 / 1e6).sum()
    }
}

fn produce_frame(records: &[u8], partitions: i32) -> Vec<u8> {
    frame(ApiKey::Produce, 9, |out| {
        let batches = (0..partitions).map(|partition| (partition, records));
        produce::put_request(out, 9, -1, 60_000, TopicRef::Name("wide"), batches);
    })
}

/// Runs the same light load on brokers with 2, 8 and 32 shards, and panics if a cost grows beyond
/// its limit. `start` starts a broker with a number of shards, and returns its client and log
/// directory.
pub(crate) fn check(start: impl Fn(usize) -> (Client, TemporaryDir)) {
    let mut brokers = SHARDS.map(|shards| Measured::start(shards, &start));
    let request = produce_frame(&batch(1, 200), PARTITIONS);
    for round in 0..ROUNDS {
        brokers.iter_mut().for_each(|broker| broker.count(&request, round));
    }
    for sent in 0..ROUNDS * TIMED_PER_ROUND {
        brokers.iter_mut().for_each(|broker| broker.time(&request, sent / TIMED_PER_ROUND));
    }
    let fetched = brokers.each_mut().map(Measured::lagging_fetch_bytes);
    let [two, ..] = &brokers;
    for (broker, fetched) in brokers.iter().zip(fetched) {
        let name = format!("{} shards, 200 B to each of 128 partitions", broker.shards);
        let per_thousand =
            |rounds| lowest(rounds) / REQUESTS_PER_ROUND as f64 * 1000.0 / f64::from(PARTITIONS);
        println!("{name}: syncs\t{:.3}", per_thousand(&broker.syncs));
        println!("{name}: wake-ups\t{:.3}", per_thousand(&broker.wake_ups));
        let ratio = |of: fn(&Measured) -> &[u64]| ratio(of(broker), of(two));
        let more_shards = (broker.shards - two.shards).max(1) as f64;
        for (what, value, limit) in [
            ("syncs over those of 2 shards", ratio(|one| &one.syncs), 2.0),
            ("wake-ups over those of 2 shards", ratio(|one| &one.wake_ups), 2.0),
            ("CPU time over that of 2 shards", ratio(|one| &one.cpu_ns), 1.3),
            ("journal space over that of 2 shards", broker.journal_mb() / two.journal_mb(), 1.01),
            ("idle MB per further shard", (broker.idle_mb - two.idle_mb) / more_shards, 2.0),
            ("1 MiB over the fetch of a lagging partition", 1_048_576.0 / fetched as f64, 1.02),
        ] {
            println!("{name}: {what} {value:.2}");
            assert!(value <= limit, "{name}: {what} is {value:.2}, but the limit is {limit}");
        }
    }
}
