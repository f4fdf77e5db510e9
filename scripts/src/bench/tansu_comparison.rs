//! Compares Weir with tansu in one run, driven by loadgen and by librdkafka's own tool.

use crate::bench::measure::{cpu_s, loadgen_result, median, number, with_weir};
use crate::bench::tansu;
use crate::compat::suite_sources;
use crate::support::server_process::PARTITIONS;
use crate::support::steps::{self, Done};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;
use testkit::Command;

/// One comparison, in which both brokers get the same load.
struct Load {
    name: &'static str,
    loadgen: &'static str,
    /// Weir's arguments, chosen to match the durability of tansu's storage engine in `other` as
    /// closely as possible.
    weir: &'static [&'static str],
    other: &'static str,
}

/// Weir's flags for acknowledging writes once they are in the page cache. Such a write survives
/// kill -9 of the broker, but not a power cut.
const PAGE_CACHE: &[&str] = &["--weir.durability", "os"];

/// The loads, at rates that tansu sustains. Its SQLite write-ahead log is not fsynced on commit, so
/// it also has page cache durability.
const BESIDE_TANSU: &[Load] = &[
    Load {
        name: "page cache (tansu in SQLite): 1,000 records/s of 1 KiB, linger 5 ms, one reader",
        loadgen: "--rate 1k --partitions 12 --producers 1 --consumers 1 --linger-ms 5",
        weir: PAGE_CACHE,
        other: tansu::SQLITE,
    },
    Load {
        name: "small, unlike: tansu keeps nothing (memory), Weir page cache: 30,000 records/s of 100 B, linger \
               5 ms, one reader",
        loadgen: "--rate 30k --record-size 100 --partitions 12 --producers 2 --consumers 1 --linger-ms 5",
        weir: PAGE_CACHE,
        other: tansu::MEMORY,
    },
    Load {
        name: "bulk, unlike: tansu keeps nothing (memory), Weir page cache: 10 MB/s of 1 KiB records, batches \
               of 128 KiB at most, one reader",
        loadgen: "--rate 10k --partitions 12 --producers 1 --consumers 1 --batch-size 131072 --linger-ms 20",
        weir: PAGE_CACHE,
        other: tansu::MEMORY,
    },
];
const SHOWN: [(&str, &str); 6] = [
    ("records/s acknowledged", "/throughput/acknowledged_per_s"),
    ("broker CPU s per million records", "/resources/broker/cpu_s_per_million_records"),
    ("produce p99 ms", "/latency/produce/p99_ms"),
    ("end-to-end p50 ms", "/latency/end_to_end/p50_ms"),
    ("end-to-end p99 ms", "/latency/end_to_end/p99_ms"),
    ("resident MB at most", "/resources/broker/resident_peak_bytes"),
];
/// The number of 1 KiB records that librdkafka's tool sends at its maximum rate.
const NEUTRAL_RECORDS: u64 = 1_500_000;

/// The two brokers that are compared: Weir, and the tansu binary at this path.
struct Sides {
    tansu: PathBuf,
}

impl Sides {
    /// Starts a fresh broker, Weir for side 0 or tansu for side 1, and runs `body` with its
    /// address, process ID and directory.
    fn on(
        &self,
        side: usize,
        weir: &[&str],
        other: &str,
        body: impl FnOnce(&str, u32, &Path) -> Done,
    ) -> Done {
        let weir = [&["--num.partitions", PARTITIONS], weir].concat();
        match side {
            0 => with_weir(&weir, body),
            _ => tansu::with_broker(&self.tansu, other, body),
        }
    }
}

/// Measures both sides in alternating order, and returns the values of each round.
fn interleaved(
    rounds: usize,
    measure: impl Fn(usize) -> Result<Vec<f64>, String>,
) -> Result<[Vec<Vec<f64>>; 2], String> {
    let mut found: [Vec<Vec<f64>>; 2] = Default::default();
    for round in 0..rounds.max(1) {
        for side in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let values = measure(side)?;
            let name = ["weir", "tansu"][side];
            println!("    round {}, {name}: {values:.3?}", round + 1);
            found[side].push(values);
        }
    }
    Ok(found)
}

fn table(reported: &mut String, name: &str, columns: &[&str], found: &[Vec<Vec<f64>>; 2]) {
    let _ = writeln!(reported, "### {name}\n\n| medians | weir | tansu | tansu / weir |");
    let _ = writeln!(reported, "|---|---|---|---|");
    for (at, column) in columns.iter().enumerate() {
        let of = |side: &Vec<Vec<f64>>| median(side.iter().map(|values| values[at]).collect());
        let [weir, other] = [of(&found[0]), of(&found[1])];
        let _ = writeln!(reported, "| {column} | {weir:.2} | {other:.2} | {:.2} |", other / weir);
    }
    reported.push('\n');
}

/// Runs every load and prints the tables.
pub(crate) fn run(rounds: usize) -> Done {
    let sides = Sides { tansu: tansu::program()? };
    let tool = suite_sources::librdkafka()?.join("examples/rdkafka_performance");
    if !tool.exists() {
        let dir = tool.parent().expect("in a directory").display().to_string();
        steps::run("make", &["-s", "-C", &dir, "rdkafka_performance"])?;
    }
    let mut message = String::new();
    for load in BESIDE_TANSU {
        let found = interleaved(rounds, |side| {
            let mut values = Vec::new();
            sides.on(side, load.weir, load.other, |address, pid, home| {
                values = loadgen_at(address, pid, home, load.loadgen)?;
                Ok(())
            })?;
            Ok(values)
        })?;
        table(&mut message, load.name, &SHOWN.map(|(name, _)| name), &found);
        let _ = writeln!(message, "`loadgen {} --acks all`\n", load.loadgen);
    }
    let promise = "unlike: tansu keeps nothing (memory), Weir page cache";
    let found = interleaved(rounds, |side| {
        let mut values = Vec::new();
        sides.on(side, PAGE_CACHE, tansu::MEMORY, |address, pid, _| {
            // The first run creates the topic if necessary and warms up the broker.
            neutral_at(&tool, address, pid)?;
            values = neutral_at(&tool, address, pid)?;
            Ok(())
        })?;
        Ok(values)
    })?;
    let name =
        format!("the neutral driver, {promise}: librdkafka as fast as it goes, 1 KiB records");
    table(&mut message, &name, &["seconds", "broker CPU s per million records"], &found);
    println!("{message}");
    Ok(())
}

fn loadgen_at(address: &str, pid: u32, home: &Path, load: &str) -> Result<Vec<f64>, String> {
    let load = format!("{load} --acks all --warmup 12s --duration 10s");
    let text = loadgen_result(&load, address, pid, &home.join("result"))?;
    if number(&text, "/verification/lost")? > 0.0 {
        return Err(format!("{address} lost records"));
    }
    let value = |(name, pointer): &(&str, &str)| {
        let value = number(&text, pointer)?;
        Ok(if name.contains("MB") { value / 1e6 } else { value })
    };
    SHOWN.iter().map(value).collect()
}

fn neutral_at(tool: &Path, address: &str, pid: u32) -> Result<Vec<f64>, String> {
    let (cpu, began) = (cpu_s(pid)?, Instant::now());
    let status = Command::new(tool)
        .args(["-P", "-t", "neutral", "-b", address, "-s", "1024", "-a", "-1", "-q"])
        .args(["-c", &NEUTRAL_RECORDS.to_string(), "-X", "linger.ms=20"])
        .args(["-X", "batch.size=131072", "-X", "queue.buffering.max.messages=200000"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .map_err(|error| format!("rdkafka_performance: {error}"))?;
    if !status.success() {
        return Err(format!("rdkafka_performance: {status}"));
    }
    let seconds = began.elapsed().as_secs_f64();
    Ok(vec![seconds, (cpu_s(pid)? - cpu) * 1e6 / NEUTRAL_RECORDS as f64])
}
