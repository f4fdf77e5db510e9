//! Three Weir brokers beside three of Apache Kafka: each partition on all of them, under the same controller.

use crate::kafka;
use crate::measure::{loadgen_result, median, number};
use crate::started::{Server, empty_home};
use crate::steps::{Done, free_address, top};
use crate::versus::cpu_s;
use std::fmt::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const SIDES: [&str; 2] = ["weir", "Apache Kafka"];
/// What is measured, and how many records that is. Weir syncs what it acknowledges, Kafka answers from page cache.
const LOADS: [(&str, &str); 2] = [
    (
        "full batches: 20,000 records/s of 1 KiB, batches of 128 KiB",
        "--rate 20k --batch-size 131072 --linger-ms 20 --producers 1",
    ),
    ("small batches: 10,000 records/s of 1 KiB, linger 1 ms", "--rate 10k"),
];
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
    for (name, load) in LOADS {
        let mut found: [Vec<Vec<f64>>; 2] = Default::default();
        for round in 0..rounds.max(1) {
            for side in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
                let values = on_three(&libs, side, load)?;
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
        let _ = writeln!(said, "\n`loadgen {COMMON} {load}`\n");
    }
    println!("{said}");
    Ok(said)
}

/// One program, alone in its directory.
pub(crate) fn start(command: &mut Command, home: &Path, address: &str) -> Result<Server, String> {
    let log = std::fs::File::create(home.join("log")).map_err(|error| error.to_string())?;
    let error_log = log.try_clone().map_err(|error| error.to_string())?;
    let server = command.stdin(Stdio::null()).stdout(log).stderr(error_log).spawn();
    let server = Server(server.map_err(|error| error.to_string())?);
    let began = Instant::now();
    while TcpStream::connect(address).is_err() {
        if began.elapsed() > Duration::from_secs(60) {
            return Err(format!("nothing listens on {address}; see {}", home.display()));
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(server)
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

/// The values of one side under one load: three fresh brokers, warmed up before.
fn on_three(libs: &Path, side: usize, load: &str) -> Result<Vec<f64>, String> {
    let home = empty_home()?;
    let controller = free_address()?;
    let dir = |name: &str| {
        let dir = home.join(name);
        std::fs::create_dir_all(&dir).map(|()| dir).map_err(|error| error.to_string())
    };
    let quorum = format!(
        "controller.quorum.voters=100@{controller}\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n"
    );
    let properties = format!(
        "process.roles=controller\nnode.id=100\n{quorum}listeners=CONTROLLER://{controller}"
    );
    let _controller = start_kafka(libs, &dir("controller")?, &properties, &controller)?;
    let (mut brokers, mut addresses) = (Vec::new(), Vec::new());
    for id in 1..=3 {
        let (home, address) = (dir(&format!("broker-{id}"))?, free_address()?);
        let broker = if side == 0 {
            let mut weir = Command::new(top().join("target/release/weir"));
            weir.args(["serve", "--process.roles", "broker", "--node.id", &id.to_string()])
                .args([
                    "--controller.quorum.bootstrap.servers",
                    &controller,
                    "--listeners",
                    &address,
                ])
                .arg("--log.dirs")
                .arg(home.join("data"));
            start(&mut weir, &home, &address)?
        } else {
            let properties = format!(
                "process.roles=broker\nnode.id={id}\n{quorum}listeners=PLAINTEXT://{address}\n\
                 offsets.topic.replication.factor=3"
            );
            start_kafka(libs, &home, &properties, &address)?
        };
        brokers.push(broker);
        addresses.push(address);
    }
    let (servers, pids) = (addresses.join(","), brokers.iter().map(|broker| broker.0.id()));
    let pids: Vec<u32> = pids.collect();
    // Those that have just begun to listen may not be known to the controller yet.
    thread::sleep(Duration::from_secs(3));
    let run = |seconds: u32, name: &str| {
        let load = format!("{COMMON} {load} --warmup 2s --duration {seconds}s");
        loadgen_result(&load, &servers, pids[0], &home.join(name))
    };
    run(15, "warm")?;
    let cpu = || pids.iter().map(|pid| cpu_s(*pid)).sum::<Result<f64, String>>();
    let before = cpu()?;
    let result = run(12, "result")?;
    let spent = cpu()? - before;
    if number(&result, "/verification/lost")? > 0.0 {
        return Err(format!("{} lost records", SIDES[side]));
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
