//! The latency that this machine allows for 100 MB/s of durable appends, without a network or a
//! broker.
//!
//! It writes a journal synchronously, and the same bytes again into 12 segments at an even pace.
//! Two threads stand for the CPU time of a broker and its clients. It prints the p50, p90 and p99
//! in ms, counted from each record's arrival.

use runtime::buffer::ChunkWriter;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The interval at which simulated records arrive, `TICK_BYTES` at a time.
const TICK: Duration = Duration::from_micros(100);
const TICK_BYTES: usize = 10_000;
const TICKS: usize = 50_000;
/// The minimum and maximum number of 100 µs arrival intervals whose records one journal write
/// holds. The minimum models a producer's batching, and the maximum fits the write buffer.
const GROUP_TICKS: std::ops::RangeInclusive<usize> = 4..=700;
const BUFFER_BYTES: usize = 8 << 20;
const JOURNAL_BYTES: usize = 64 << 20;
const SEGMENTS: usize = 12;
const SEGMENT_WRITE_BYTES: usize = 128 << 10;
/// One segment is fsynced about every 50 ms.
const WRITES_PER_SYNC: usize = 37;
const BUSY_PERIOD: Duration = Duration::from_micros(500);

#[derive(clap::Args)]
pub(crate) struct Args {
    /// A directory on the disk to measure
    dir: PathBuf,
    /// The share of a core that each of the two other threads uses
    #[arg(long, default_value_t = 0.35)]
    busy: f64,
}

/// Creates a file for direct I/O, with its space allocated, that has no name afterwards.
fn create(dir: &Path, flags: i32, bytes: usize) -> io::Result<File> {
    let path = dir.join("sync-floor.data");
    let allocate =
        async { runtime::file::File::create(&path, true).await?.allocate(0, bytes as u64).await };
    let runtime = runtime::Runtime::new(runtime::Io::Host).map_err(io::Error::other)?;
    runtime.block_on(allocate).expect("only a simulation stops")?;
    let file = File::options().write(true).custom_flags(libc::O_DIRECT | flags).open(&path)?;
    std::fs::remove_file(&path).map(|()| file)
}

fn write_segments(segments: &[File], bytes: &[u8]) -> io::Result<()> {
    let (start, step) = (Instant::now(), TICK * SEGMENT_WRITE_BYTES as u32 / TICK_BYTES as u32);
    for number in 0..TICKS * TICK_BYTES / SEGMENT_WRITE_BYTES {
        sleep((step * number as u32).saturating_sub(start.elapsed()));
        let (file, at) = (&segments[number % SEGMENTS], number / SEGMENTS * SEGMENT_WRITE_BYTES);
        file.write_all_at(&bytes[..SEGMENT_WRITE_BYTES], at as u64)?;
        if number % WRITES_PER_SYNC == 0 {
            file.sync_data()?;
        }
    }
    Ok(())
}

/// Writes the simulated records to the journal file as they arrive. Returns, for each 100 µs
/// arrival interval, the time until its records were durable.
fn write_journal(journal: &File, bytes: &[u8]) -> io::Result<Vec<Duration>> {
    let (start, mut latencies, mut at) = (Instant::now(), Vec::with_capacity(TICKS), 0);
    while latencies.len() < TICKS {
        let arrived = (start.elapsed().div_duration_f64(TICK) as usize).min(TICKS);
        let group = (arrived - latencies.len()).min(*GROUP_TICKS.end());
        if group < *GROUP_TICKS.start() && arrived < TICKS {
            sleep(TICK);
            continue;
        }
        let len = (group * TICK_BYTES).next_multiple_of(4096);
        at = if at + len > JOURNAL_BYTES { 0 } else { at };
        journal.write_all_at(&bytes[..len], at as u64)?;
        at += len;
        let (now, first) = (start.elapsed(), latencies.len());
        latencies.extend((first..first + group).map(|tick| now - TICK * tick as u32));
    }
    Ok(latencies)
}

fn compete(share: f64, is_done: &AtomicBool) {
    while !is_done.load(Relaxed) {
        let start = Instant::now();
        while start.elapsed() < BUSY_PERIOD.mul_f64(share) {}
        // The kernel's timer slack adds about 50 microseconds.
        sleep(BUSY_PERIOD.mul_f64(1.0 - share).saturating_sub(Duration::from_micros(50)));
    }
}

pub(crate) fn run(Args { dir, busy }: Args) -> io::Result<()> {
    let (mut random, mut buffer) =
        (vec![0; BUFFER_BYTES], ChunkWriter::with_capacity(BUFFER_BYTES));
    runtime::random::Random::new(1).fill(&mut random);
    buffer.append(&random);
    let (bytes, journal) = (buffer.bytes(), create(&dir, libc::O_DSYNC, JOURNAL_BYTES)?);
    for at in (0..JOURNAL_BYTES).step_by(BUFFER_BYTES) {
        journal.write_all_at(bytes, at as u64)?;
    }
    let segments = (0..SEGMENTS).map(|_| create(&dir, 0, 48 << 20));
    let (segments, is_done) = (segments.collect::<io::Result<Vec<_>>>()?, AtomicBool::new(false));
    let mut latencies = std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| compete(busy.clamp(0.0, 1.0), &is_done));
        }
        let writer = scope.spawn(|| write_segments(&segments, bytes));
        let latencies = write_journal(&journal, bytes);
        is_done.store(true, Relaxed);
        writer.join().expect("the writer does not panic").and(latencies)
    })?;
    latencies.sort();
    let [p50, p90, p99] = [50, 90, 99].map(|p| latencies[TICKS * p / 100].as_secs_f64() * 1e3);
    println!("{p50:.3} {p90:.3} {p99:.3}");
    Ok(())
}
