//! Compares three combined Weir nodes with three of Apache Kafka, at replication factor 3.

use crate::bench::measure::{median, number};
use crate::bench::weir_cluster::Three;
use crate::support::kafka;
use crate::support::server_process::{Server, empty_home, start};
use crate::support::steps::{Done, free_address};
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const SIDES: [&str; 2] = ["weir", "Apache Kafka"];
/// What is measured, and what is set on Kafka. Weir syncs what it acknowledges.
const LOADS: [(&str, &str, &str); 3] = [
    ("full batches, Kafka from page cache: 20,000 records/s of 1 KiB", FULL, ""),
    ("full batches, both sync", FULL, "log.flush.interval.messages=1"),
    (
        "small batches, Kafka from page cache: 10,000 records/s of 1 KiB, linger 1 ms",
        "--rate 10k",
        "",
    ),
];
const FULL: &str = "--rate 20k --batch-size 131072 --linger-ms 20 --producers 1";
const COMMON: &str = "--partitions 12 --replication-factor 3 --acks all --consumers 1";
const SHOWN: [(&str, &str); 3] = [
    ("produce p99 ms", "/latency/produce/p99_ms"),
    ("end-to-end p50 ms", "/latency/end_to_end/p50_ms"),
    ("end-to-end p99 ms", "/latency/end_to_end/p99_ms"),
];

/// Runs it; the tables, in Markdown.
pub(crate) fn run(rounds: usize) -> Result<String, String> {
    let libs = kafka::libs_of(kafka::NEWEST)?;
    let mut said = String::new();
    for (name, load, settings) in LOADS {
        let mut found: [Vec<Vec<f64>>; 2] = Default::default();
        for round in 0..rounds.max(1) {
            for side in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
                let three = if side == 0 { Three::start() } else { of_kafka(&libs, settings) };
                let values = measured(&three?, load)?;
                println!("    {name}, round {}, {}: {values:.3?}", round + 1, SIDES[side]);
                found[side].push(values);
            }
        }
        let _ =
            writeln!(said, "### {name}\n\n| medians | weir | Apache Kafka | Apache Kafka / weir |");
        let _ = writeln!(said, "|---|---|---|---|");
        let columns = ["CPU s of all brokers per million records"];
        let columns = columns.into_iter().chain(SHOWN.map(|(column, _)| column));
        for (at, column) in columns.enumerate() {
            let of = |side: &Vec<Vec<f64>>| median(side.iter().map(|values| values[at]).collect());
            let [weir, kafka] = [of(&found[0]), of(&found[1])];
            let _ = writeln!(said, "| {column} | {weir:.2} | {kafka:.2} | {:.2} |", kafka / weir);
        }
        let [weir, kafka] = found.map(|side| median(side.iter().map(|values| values[0]).collect()));
        println!("median, {name}: Kafka takes {:.1} times the CPU", kafka / weir);
        let _ = writeln!(said, "\n`loadgen {COMMON} {load}`\n");
    }
    println!("{said}");
    Ok(said)
}

/// A node of Apache Kafka with these properties.
fn start_kafka(
    libs: &Path,
    home: &Path,
    properties: &str,
    address: &str,
) -> Result<Server, String> {
    let file = home.join("server.properties");
    let data = home.join("data");
    let text = format!("{properties}\nlog.dirs={}\n", data.display());
    std::fs::write(&file, text).map_err(|error| error.to_string())?;
    let classes = format!("{}/*", libs.display());
    let format = ["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"];
    let mut formats = Command::new("java");
    formats.args(["-cp", &classes]).args(format).arg(&file);
    let formatted = formats.stdout(Stdio::null()).stderr(Stdio::null()).status();
    if !formatted.is_ok_and(|status| status.success()) {
        return Err(format!("Apache Kafka cannot format {}", data.display()));
    }
    let mut node = Command::new("java");
    node.args([
        "-Xmx768M",
        "-Xms768M",
        "-server",
        "-XX:+UseG1GC",
        "-XX:MaxGCPauseMillis=20",
        "-cp",
    ]);
    start(node.arg(&classes).arg("kafka.Kafka").arg(&file), home, address)
}

fn of_kafka(libs: &Path, settings: &str) -> Result<Three, String> {
    let home = empty_home()?;
    let addresses = (0..6).map(|_| free_address()).collect::<Result<Vec<_>, _>>()?;
    let (brokers, controllers) = addresses.split_at(3);
    let voters = [0, 1, 2].map(|id| format!("{id}@{}", controllers[id])).join(",");
    let node = |id: usize| {
        let (dir, broker, controller) = (home.join(id.to_string()), &brokers[id], &controllers[id]);
        std::fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
        let properties = format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={voters}\n\
             controller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://{broker},CONTROLLER://{controller}\n{settings}"
        );
        start_kafka(libs, &dir, &properties, controller)
    };
    let nodes = (0..3).map(node).collect::<Result<_, _>>()?;
    let three = Three { nodes, servers: brokers.join(","), home };
    three.until_all_serve().map(|()| three)
}

/// The values of one side under one load, warmed up before.
fn measured(three: &Three, load: &str) -> Result<Vec<f64>, String> {
    let load = format!("{COMMON} {load} --topic bench --keep-topic --warmup 2s");
    three.load("warm", &format!("{load} --duration 20s"))?;
    let cpu = || three.cpu_s().map(|each| each.iter().sum::<f64>());
    let before = cpu()?;
    let result = three.load("result", &format!("{load} --duration 12s"))?;
    let spent = cpu()? - before;
    if number(&result, "/verification/lost")? > 0.0 {
        return Err(format!("records were lost; see {}", three.home.display()));
    }
    // What was sent before the measured time costs as much.
    let records = number(&result, "/throughput/acknowledged_per_s")? * 14.0;
    let values = SHOWN.iter().map(|(_, pointer)| number(&result, pointer));
    std::iter::once(Ok(spent * 1e6 / records)).chain(values).collect()
}

/// As the other scenarios of `bench`.
pub(crate) fn bench(rounds: usize) -> Done {
    run(rounds).map(drop)
}
