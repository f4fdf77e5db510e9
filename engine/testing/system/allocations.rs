//! Checks that, after warm-up, Produce and Fetch requests cause no heap allocations, whether they
//! stay on one shard or cross to another.
//!
//! The tests of this binary run the broker in their own process, to read its counters.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod common;
mod costs;

use broker::server::{HostResources, serve};
use common::{Client, batch};
use runtime::fs::TemporaryDir;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use wire::ApiKey;
use wire::fetch::{FetchLimits, FetchPosition, put_request};

#[global_allocator]
static ALLOCATOR: runtime::allocations::Counting = runtime::allocations::Counting;

const REQUESTS: u64 = 3_000;
/// Tables that grow with the data reallocate occasionally. An allocation on the request path would
/// add at least one per request.
const GROWTH_ALLOCATIONS: u64 = 35;
/// The broker checks its free disk space at this interval, whether or not it gets requests.
const DISK_CHECK_SECONDS: u64 = 5;
const DISK_CHECK_ALLOCATIONS: u64 = 8;

/// The counters cover the whole process, so only one test runs at a time.
fn exclusive() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A broker on threads of this process. It shuts down cleanly when it is dropped.
struct InProcessBroker {
    address: String,
    metrics_address: Option<String>,
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl InProcessBroker {
    fn start(dir: &Path, settings: &[(&str, &str)]) -> Self {
        let own = [("log.dirs", dir.to_str().unwrap()), ("listeners", "127.0.0.1:0")];
        let pairs = own.iter().chain(settings);
        let pairs = pairs.map(|&(name, value)| (name.to_owned(), value.to_owned()));
        let mut config = config::Config::from_pairs(pairs).unwrap();
        let ((started, addresses), (stop, stops)) = (channel(), channel());
        let thread = std::thread::spawn(move || {
            let (resources, runtime) = HostResources::of_this_machine(&mut config).unwrap();
            let ready = |listeners: &[SocketAddr], metrics: Option<SocketAddr>| {
                started.send((listeners[0].to_string(), metrics.map(|at| at.to_string()))).unwrap();
            };
            let stopped = async {
                while stops.try_recv().is_err() {
                    runtime::timer::sleep(Duration::from_millis(20)).await;
                }
            };
            let served = serve(config, resources, Box::pin(stopped), Box::new(ready));
            runtime.block_on(served).unwrap().unwrap();
        });
        let (address, metrics_address) = addresses.recv().unwrap();
        Self { address, metrics_address, stop, thread: Some(thread) }
    }
}

impl Drop for InProcessBroker {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let has_stopped = self.thread.take().is_some_and(|thread| thread.join().is_ok());
        assert!(has_stopped || std::thread::panicking(), "the broker shuts down cleanly");
    }
}

/// Sends a prepared frame and reads the response into a preallocated buffer, so that the client
/// allocates nothing.
fn exchange(client: &mut Client, frame: &[u8], memory: &mut [u8]) {
    client.stream.write_all(frame).unwrap();
    read_response_into(client, memory);
}

fn read_response_into(client: &mut Client, memory: &mut [u8]) {
    client.stream.read_exact(&mut memory[..4]).unwrap();
    let length = u32::from_be_bytes(memory[..4].try_into().unwrap()) as usize;
    client.stream.read_exact(&mut memory[..length]).unwrap();
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn produce_and_fetch_allocate_nothing_per_request_once_warm() {
    let _exclusive = exclusive();
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-allocations").unwrap();
    let pairs = [
        ("weir.shards", "2"),
        ("weir.shards.active.min", "2"),
        // The tail cache grows on demand, so it is small enough for the warm-up to fill it.
        ("weir.tail.cache.bytes", "4194304"),
    ];
    let broker = InProcessBroker::start(dir.path(), &pairs);
    let mut client = Client::connect(&broker.address);
    let mut waiting = Client::connect(&broker.address);
    client.create("t", 4);
    let records = batch(3, 300);
    let batches: Vec<_> = (0..4).map(|partition| (partition, &records[..])).collect();
    let produce = client.produce_frame("t", -1, &batches);
    let limits = FetchLimits {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1 << 20,
        partition_max_bytes: 4096,
        read_committed: false,
    };
    let mut memory = vec![0; 1 << 20];
    let [(cold, _), (warm, elapsed)] = [0, 1].map(|phase| {
        let (started, before) = (Instant::now(), runtime::allocations::count());
        let mut own = 0;
        for request in 0..REQUESTS {
            exchange(&mut client, &produce, &mut memory);
            let counted = runtime::allocations::count();
            let offset = (phase * REQUESTS + request) as i64 * 3;
            let requests = [0, 1, 2, 3].map(|partition| FetchPosition { partition, offset });
            let fetch = client.frame(ApiKey::Fetch, 12, |out| {
                put_request(out, 12, limits, "t", model::TopicId::ZERO, &requests);
            });
            let next =
                [0, 1, 2, 3].map(|partition| FetchPosition { partition, offset: offset + 3 });
            let ahead = waiting.frame(ApiKey::Fetch, 12, |out| {
                put_request(out, 12, limits, "t", model::TopicId::ZERO, &next);
            });
            own += runtime::allocations::count() - counted;
            exchange(&mut client, &fetch, &mut memory);
            // The second client's fetch was parked in the previous round, and this round's records
            // have completed it.
            if request > 0 {
                read_response_into(&mut waiting, &mut memory);
            }
            if request + 1 < REQUESTS {
                waiting.stream.write_all(&ahead).unwrap();
            }
        }
        (runtime::allocations::count() - before - own, started.elapsed())
    });
    let disk_checks = elapsed.as_secs() / DISK_CHECK_SECONDS + 1;
    let limit = GROWTH_ALLOCATIONS + disk_checks * DISK_CHECK_ALLOCATIONS;
    println!("allocations of the broker: cold {cold}, warm {warm}, limit {limit}");
    assert!(warm < limit, "warm: {warm} allocations for {} requests in {elapsed:?}", 2 * REQUESTS);
}
