//! Runs the four published sweeps, and derives the page of each from its `sweep.json`.

use crate::bench::comparison::tables;
use crate::bench::results::store::Store;
use crate::bench::results::sweep_conclusions;
use crate::bench::results::sweep_points::{self as field, Point, Points};
use crate::support::steps::{self, Done, write};
use std::path::Path;

pub(crate) struct Sweep {
    /// The name for `cargo xtask results`.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The flags of `loadgen sweep` that define the load.
    flags: &'static str,
    /// What a reader must know about the load.
    setup: &'static str,
    conclude: fn(&Points) -> Result<[String; 2], String>,
}

pub(crate) const SWEEPS: [Sweep; 4] = [
    Sweep {
        name: "consumers",
        title: "Partitions and consumers",
        flags: "--vary partitions=3,6,12 --vary consumers=1,3,6,12 --rate 4000 --consumer-delay 1ms \
                --producers 1",
        setup: "One producer sends 4,000 records/s to one broker. Each consumer of one group needs \
                1 ms to process a record.",
        conclude: sweep_conclusions::consumers,
    },
    Sweep {
        name: "batching",
        title: "Linger and batch size",
        flags: "--vary linger-ms=0,5,20 --vary batch-size=4KiB,16KiB,256KiB --vary rate=20000,max \
                --partitions 12 --producers 1 --key uniform:100000",
        setup: "One producer spreads keyed records over 12 partitions of one broker, so it fills 12 \
                batches at a time.",
        conclude: sweep_conclusions::batching,
    },
    Sweep {
        name: "codecs",
        title: "Compression codecs",
        flags: "--vary compression-type=none,snappy,lz4,zstd,gzip --vary rate=10000,max --payload json \
                --partitions 12 --producers 1 --linger-ms 5 --batch-size 64KiB",
        setup: "One producer sends JSON orders to one broker, and one consumer decompresses and \
                verifies them. loadgen has its own codec libraries, so another client's CPU time differs.",
        conclude: sweep_conclusions::codecs,
    },
    Sweep {
        name: "acks",
        title: "Acknowledgements on three replicas",
        flags: "--vary acks=0,1,all --vary rate=10000,max --brokers 3 --replication-factor 3 \
                --partitions 12 --producers 1 --linger-ms 5",
        setup: "Three brokers share the cores and one disk, and the broker CPU is their sum. With \
                `acks=0`, the produce latency and the throughput describe only the sending.",
        conclude: sweep_conclusions::acks,
    },
];
const RUNS: &str = "--warmup 2s --duration 5s";
const TRIAL_RUNS: &str = "--warmup 1s --duration 1s";
/// The columns of a sweep's table, with their fields in `sweep.json`.
const COLUMNS: [(&str, &str); 9] = [
    ("Produced, records/s", field::ACKNOWLEDGED),
    ("Consumed, records/s", field::CONSUMED),
    ("Produce p50, ms", field::PRODUCE_P50),
    ("End-to-end p50, ms", field::P50),
    ("End-to-end p99, ms", field::P99),
    ("Maximum lag, records", field::LAG),
    ("Compression ratio", field::RATIO),
    ("Broker CPU, s per million records", field::BROKER_CPU),
    ("Client CPU, s per million records", field::CLIENT_CPU),
];

impl Sweep {
    pub(crate) fn folder(&self) -> String {
        format!("sweep-{}", self.name)
    }

    /// The page of the stored sweep. It keeps the last line, which names the origin.
    pub(crate) fn page(&self, results: &Path) -> Result<String, String> {
        let dir = results.join(self.folder());
        let refusal = |why| format!("{} supports no conclusion: {why}", self.folder());
        let points = Points::parse(&steps::read(&dir.join("sweep.json"))?).map_err(refusal)?;
        let conclusion = (self.conclude)(&points).map_err(refusal)?;
        let (Self { title, setup, .. }, old) = (self, steps::read(&dir.join("README.md"))?);
        let at_max = self.flags.contains(",max").then_some(
            " With `rate=max`, the producer sends as fast as it can, so only the throughput is \
             meaningful: the latency and the lag depend on which queues are full.",
        );
        Ok(format!(
            "# {title}\n\n{}\n\n![{title}](chart.svg)\n\n```sh\n{}\n```\n\n\
             {setup}{} Records have 1 KiB, and `acks=all` waits for an fsync. The command starts its \
             own brokers, and also writes the latency histogram of each run.\n\n{}\n\n\
             A value is the median of the valid runs. `>=` marks a lower bound, `<=` an upper bound, \
             and `~` a median of both. [report.md](report.md) has loadgen's notes, and \
             [sweep.csv](sweep.csv) all figures.\n\n{}\n",
            conclusion.join(" "),
            points.command(),
            at_max.unwrap_or_default(),
            table(&points.points, self.flags.contains("compression-type")),
            old.lines().last().unwrap_or_default()
        ))
    }
}

fn table(points: &[Point], has_codecs: bool) -> String {
    let columns = || COLUMNS.into_iter().filter(|(_, name)| has_codecs || *name != field::RATIO);
    let options =
        points.iter().take(1).flat_map(|point| &point.values).map(|(option, _)| &**option);
    let head = options.chain(columns().map(|(title, _)| title)).chain(["Caveats"]);
    let row = |point: &Point| {
        let values = point.values.iter().map(|(_, value)| value.clone());
        let caveats = point.caveats.join(", ").replace('_', " ");
        values.chain(columns().map(|(_, name)| point.cell(name))).chain([caveats]).collect()
    };
    let head = head.map(str::to_owned).collect();
    tables::markdown(&std::iter::once(head).chain(points.iter().map(row)).collect())
}

pub(crate) fn measure(store: &Store, sweep: &Sweep) -> Done {
    let (runs, repeat) = if store.is_trial { (TRIAL_RUNS, 1) } else { (RUNS, store.rounds) };
    let (flags, folder) =
        (format!("sweep {} {runs} --repeat {repeat}", sweep.flags), sweep.folder());
    store.loadgen(&flags, &format!("results/{folder}"), "sweep.json")?;
    // That page links to the reports of the single runs, which are too large to publish.
    let _ = std::fs::remove_file(store.dir(&folder).join("report.html"));
    store.keep(&folder, sweep.name, "The sweep has no conclusion.")
}

pub(crate) fn render(store: &Store, sweep: &Sweep) -> Done {
    write(&store.dir(&sweep.folder()).join("README.md"), &sweep.page(&store.dir(""))?)
}
