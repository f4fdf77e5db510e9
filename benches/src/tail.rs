//! Measures the CPU cost of sending bytes to a consumer. It has a reader that fetches cached
//! records as fast as the server responds, and a baseline server of blocking sends to compare a
//! broker with.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

use benches::{Client, FETCH_LIMITS, batch, create_topic, frame};
use clap::{Parser, Subcommand};
use model::{TopicId, TopicRef};
use std::io::{IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::produce;

/// The number of 1 KiB records in a batch, which makes it about 128 KiB.
const RECORDS: u32 = 127;
/// The number of batches per partition. 12 partitions then hold 25 MB, which fits in memory but not
/// in a CPU cache.
const BATCHES: i64 = 16;
const TOPIC: &str = "tail";

#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Responds to each request with the next bytes of its memory
    Serve {
        #[arg(long)]
        partitions: usize,
    },
    /// Fills a topic unless the server is the bare one, reads it over and over, and prints the
    /// server's CPU seconds per GB
    Read {
        #[arg(long)]
        bootstrap_server: String,
        #[arg(long)]
        server_pid: u32,
        #[arg(long)]
        partitions: i32,
        /// Only read: the server has no topics
        #[arg(long)]
        bare: bool,
        #[arg(long, default_value_t = 4)]
        seconds: u64,
        /// Ask no more often than this: the server sleeps between answers, as at a live tail. 0: as fast as it
        /// is answered
        #[arg(long, default_value_t = 0)]
        answers_per_s: u32,
    },
}

fn main() {
    match Args::parse().what {
        What::Serve { partitions } => serve(partitions),
        What::Read { bootstrap_server, server_pid, partitions, bare, seconds, answers_per_s } => {
            let stream = TcpStream::connect(bootstrap_server).expect("the server listens");
            let mut client = Client::new(stream, 4 << 20);
            let records = batch(RECORDS, 1024);
            if !bare {
                fill(&mut client, partitions, &records);
            }
            let pace = (answers_per_s > 0).then(|| Duration::from_secs(1) / answers_per_s);
            read(&mut client, server_pid, partitions, records.len(), seconds, pace);
        }
    }
}

fn serve(partitions: usize) {
    let records = batch(RECORDS, 1024);
    let answer_bytes = records.len() * partitions;
    // Use as much memory as a broker would need for the same topic.
    let memory: &'static [u8] = records.repeat(12 * BATCHES as usize).leak();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    println!("listening on {}", listener.local_addr().expect("bound"));
    for stream in listener.incoming() {
        let mut stream = stream.expect("a connection");
        stream.set_nodelay(true).expect("a socket");
        thread::spawn(move || {
            let mut request = vec![0; 64 * 1024];
            for response in memory.chunks_exact(answer_bytes).cycle() {
                if stream.read_exact(&mut request[..4]).is_err() {
                    return;
                }
                let length = u32::from_be_bytes(request[..4].try_into().expect("4 bytes"));
                stream.read_exact(&mut request[..length as usize]).expect("a whole request");
                let head = (answer_bytes as u32).to_be_bytes();
                let both = [IoSlice::new(&head), IoSlice::new(response)];
                let sent = stream.write_vectored(&both).expect("the reader reads");
                assert!(sent >= 4, "the length prefix is sent in one write");
                stream.write_all(&response[sent - 4..]).expect("the reader reads");
            }
        });
    }
}

fn fill(client: &mut Client, partitions: i32, records: &[u8]) {
    create_topic(client, TOPIC, partitions);
    for _ in 0..BATCHES {
        for partition in 0..partitions {
            let request = frame(ApiKey::Produce, 9, |out| {
                let batches = [(partition, records)].into_iter();
                produce::put_request(out, 9, 1, 1000, TopicRef::Name(TOPIC), batches);
            });
            client.exchange(&request);
        }
    }
}

fn read(
    client: &mut Client,
    pid: u32,
    partitions: i32,
    batch_bytes: usize,
    seconds: u64,
    pace: Option<Duration>,
) {
    let limits = FetchLimits {
        max_bytes: 50 << 20,
        partition_max_bytes: batch_bytes as u32 as i32,
        ..FETCH_LIMITS
    };
    let fetches: Vec<Vec<u8>> = (0..BATCHES)
        .map(|number| number * i64::from(RECORDS))
        .map(|offset| {
            let requests: Vec<_> =
                (0..partitions).map(|partition| FetchPosition { partition, offset }).collect();
            frame(ApiKey::Fetch, 12, |out| {
                fetch::put_request(out, 12, limits, TOPIC, TopicId::ZERO, &requests);
            })
        })
        .collect();
    let expected = batch_bytes * partitions as usize;
    // One warm-up pass lets pending writes finish and memory settle.
    for fetch in &fetches {
        client.exchange(fetch);
    }
    thread::sleep(Duration::from_millis(500));
    let usage = || runtime::process::usage(pid).expect("the server is running");
    let (before, began) = (usage(), Instant::now());
    let disk_before = disk_read_bytes(pid);
    let (mut bytes, mut responses) = (0, 0u64);
    while began.elapsed() < Duration::from_secs(seconds) {
        for fetch in &fetches {
            let due = pace.map_or(Duration::ZERO, |pace| pace * responses as u32);
            thread::sleep(due.saturating_sub(began.elapsed()));
            let got = client.exchange(fetch).len();
            // Check that each response holds one batch of each partition.
            assert!((expected..expected + 4096).contains(&got), "{got} bytes for {expected}");
            bytes += got;
            responses += 1;
        }
    }
    let (elapsed, after) = (began.elapsed().as_secs_f64(), usage());
    assert_eq!(disk_read_bytes(pid), disk_before, "the server read nothing from disk");
    let gb = bytes as f64 / 1e9;
    let (user, system) = (after.user_s - before.user_s, after.system_s - before.system_s);
    println!(
        "cpu_s_per_gb {:.4} user {:.4} system {:.4} answers {responses} gb {gb:.2} gb_per_s {:.2}",
        (user + system) / gb,
        user / gb,
        system / gb,
        gb / elapsed
    );
}

/// The bytes that a process has read from block devices.
fn disk_read_bytes(pid: u32) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("read_bytes: "));
    line.and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
}
