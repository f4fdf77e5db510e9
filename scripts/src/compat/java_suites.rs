//! Runs the Streams smoke test and the log compaction tester from Apache Kafka's test jars, also
//! while clients and the broker are killed.

use crate::support::kafka;
use crate::support::steps::{self, Done, top, works};
use crate::support::weir;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::{Command, Process};

/// The Kafka jars that are needed besides the broker's, as artifact and classifier.
const JARS: [(&str, &str); 5] = [
    ("kafka-streams", ""),
    ("kafka-streams", "test"),
    ("kafka-clients", "test"),
    ("kafka-server-common", "test"),
    ("kafka_2.13", "test"),
];
/// The third-party jars, as group, artifact and version.
const OTHERS: [(&str, &str, &str); 3] = [
    ("org.junit.jupiter", "junit-jupiter", "5.13.1"),
    ("org.hamcrest", "hamcrest", "3.0"),
    ("org.slf4j", "slf4j-simple", "1.7.36"),
];
/// The program that produces the input of the Streams smoke test and verifies its output.
const SMOKE_DRIVER: &str = "engine/testing/system/compat/StreamsSmokeDriver.java";
const PARTITIONS: &str = "5";
/// The topics that the Streams smoke test reads and writes.
const TOPICS: [&str; 15] = [
    "data",
    "echo",
    "max",
    "min",
    "min-suppressed",
    "min-raw",
    "dif",
    "sum",
    "sws-raw",
    "sws-suppressed",
    "cnt",
    "avg",
    "tagg",
    "fk",
    "repartition",
];
/// A Java program is considered stuck after this many times `testkit::HANG_TIMEOUT`.
const JVM_TIMEOUTS: usize = 3;

/// A Java process that is killed on drop.
pub(crate) struct Jvm {
    process: Process,
    log: PathBuf,
}

impl Jvm {
    /// Starts `main`, a class or a source file, on the class path `classes`. Its output goes to
    /// `<name>.log` in `work`.
    pub(crate) fn start(
        work: &Path,
        name: &str,
        classes: &str,
        main: &str,
        args: &[&str],
    ) -> Result<Self, String> {
        let log = work.join(format!("{name}.log"));
        let failed = |error: std::io::Error| format!("{}: {error}", log.display());
        let out = File::create(&log).map_err(failed)?;
        let mut java = Command::new("java");
        java.args(["-Xmx300m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
            .arg(format!("-Djava.io.tmpdir={}", work.display()))
            .args(["-cp", classes, main])
            .args(args)
            .stdin(Stdio::null())
            .stderr(out.try_clone().map_err(failed)?)
            .stdout(out);
        Ok(Self { process: Process::spawn(&mut java)?, log })
    }

    pub(crate) fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits for the process and returns whether it exited successfully within the timeout.
    pub(crate) fn wait_for_success(&mut self) -> bool {
        let status = (0..JVM_TIMEOUTS).find_map(|_| self.process.exit_status().ok());
        status.is_some_and(|status| status.success())
    }

    /// Sends SIGTERM, waits for the process to exit, and returns its output.
    fn stop(mut self) -> String {
        let _ = self.process.signal("TERM");
        self.wait_for_success();
        self.output()
    }
}

/// Returns the class path of the test programs. The first call downloads the jars.
pub(crate) fn classes(version: &str) -> Result<String, String> {
    let libs = kafka::libs_of(version)?;
    let home = top().join("target/compat/kafka-tests").join(version);
    let own =
        JARS.map(|(artifact, classifier)| ("org.apache.kafka", artifact, version, classifier));
    let mut own = own.to_vec();
    if version == kafka::NEWEST {
        // In this version, shared test code is in separate test-fixtures jars.
        let shared = ["kafka-streams", "kafka-clients"];
        own.extend(shared.map(|artifact| ("org.apache.kafka", artifact, version, "test-fixtures")));
    }
    let others = OTHERS.map(|(group, artifact, version)| (group, artifact, version, ""));
    let tests = kafka::fetch(&home, &[&own[..], &others[..]].concat())?;
    Ok(format!("{}/*:{}/*", libs.display(), tests.display()))
}

pub(crate) fn empty(dir: &Path) -> Done {
    let _ = std::fs::remove_dir_all(dir);
    std::fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))
}

/// Runs each case whose name contains `only`, and prints its duration and result.
pub(crate) fn each(
    names: &[&str],
    only: &str,
    run: impl Fn(&str) -> Result<bool, String>,
) -> Result<BTreeMap<String, bool>, String> {
    let mut results = BTreeMap::new();
    for name in names.iter().filter(|name| name.contains(only)) {
        let began = Instant::now();
        let passed = run(name)?;
        let verdict = if passed { "pass" } else { "FAIL" };
        println!("    {verdict} {:>4} s {name}", began.elapsed().as_secs());
        results.insert((*name).to_owned(), passed);
    }
    Ok(results)
}

/// Writes the properties file of a Streams client, with a separate state directory, and returns its
/// path.
fn streams_properties(
    work: &Path,
    who: &str,
    address: &str,
    protocol: &str,
) -> Result<String, String> {
    let file = work.join(format!("{who}.properties"));
    let text = format!(
        "bootstrap.servers={address}\nprocessing.guarantee=exactly_once_v2\nnum.stream.threads=3\n\
         num.standby.replicas=1\nreplication.factor=1\nbuffered.records.per.partition=100\n\
         commit.interval.ms=1000\nauto.offset.reset=earliest\nacks=all\n\
         acceptable.recovery.lag=9223372036854775807\nsession.timeout.ms=10000\nstate.dir={}\n\
         group.protocol={protocol}\n",
        work.join(format!("state-{who}")).display()
    );
    std::fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(file.display().to_string())
}

/// The broker's arguments for the smoke test. Short timeouts let it detect a killed client quickly.
const SMOKE_BROKER: [&str; 8] = [
    "--group.initial.rebalance.delay.ms",
    "0",
    "--group.streams.num.standby.replicas",
    "1",
    "--group.streams.heartbeat.interval.ms",
    "1000",
    "--group.streams.session.timeout.ms",
    "10000",
];

/// Runs the Streams smoke test, which sends 20,000 records through every operator with exactly-once
/// semantics, using two clients of three threads each.
pub(crate) fn streams_smoke(
    home: &Path,
    data: &Path,
    only: &str,
) -> Result<BTreeMap<String, bool>, String> {
    let names = [
        "while a client is killed",
        "while the broker is killed",
        "as a streams group, while a client is killed",
        "as a streams group, while the broker is killed",
    ];
    each(&names, only, |name| {
        let protocol = if name.contains("streams group") { "streams" } else { "classic" };
        let work = home.join(name.replace([' ', ','], "-"));
        empty(&work)?;
        empty(data)?;
        let mut broker = weir::start_on(data, &SMOKE_BROKER)?;
        let weir = steps::program("weir").display().to_string();
        for topic in TOPICS {
            let create =
                ["topic", "-b", &broker.address, "create", topic, "--partitions", PARTITIONS];
            if !works(&weir, &create) {
                return Err(format!("topic {topic} cannot be made"));
            }
        }
        let classes = classes(kafka::NEWEST)?;
        let start = |who: &str| {
            let main = "org.apache.kafka.streams.tests.StreamsSmokeTest";
            let properties = streams_properties(&work, who, &broker.address, protocol)?;
            Jvm::start(&work, who, &classes, main, &[&properties, "process"])
        };
        let first = start("first")?;
        sleep(Duration::from_secs(10));
        let mut second = start("second")?;
        let source = top().join(SMOKE_DRIVER).display().to_string();
        let mut driver = Jvm::start(&work, "driver", &classes, &source, &[&broker.address])?;
        sleep(Duration::from_secs(30));
        if name.contains("client") {
            drop(second);
            sleep(Duration::from_secs(10));
            second = start("third")?;
        } else {
            weir::crash(&mut broker, 5, Duration::from_secs(14))?;
        }
        let ended_well = driver.wait_for_success();
        let message = driver.output();
        let clients = first.stop() + &second.stop();
        weir::stop(broker)?;
        let has = |line: &str| message.lines().any(|message| message == line);
        // The driver exits successfully even if its results are wrong, so check its output too.
        Ok(ended_well
            && has("SUCCESS")
            && has("ALL-RECORDS-DELIVERED")
            && !clients.contains("SMOKE-TEST-CLIENT-EXCEPTION"))
    })
}

/// Runs Kafka's log compaction tester. It writes repeated keys and some tombstones, waits for the
/// cleaner, and compares the remaining records with the written ones by key.
pub(crate) fn log_compaction(
    home: &Path,
    data: &Path,
    only: &str,
) -> Result<BTreeMap<String, bool>, String> {
    let names = ["uncompressed", "zstd, three topics", "snappy, while the broker is killed"];
    each(&names, only, |name| {
        let work = home.join(name.replace([' ', ','], "-"));
        empty(&work)?;
        let args = ["--log.cleaner.backoff.ms", "200", "--log.segment.bytes", "200000"];
        empty(data)?;
        let mut broker = weir::start_on(data, &args)?;
        let (codec, messages, topics) = match name {
            "uncompressed" => ("none", "100000", "1"),
            "zstd, three topics" => ("zstd", "100000", "3"),
            _ => ("snappy", "500000", "2"),
        };
        let arguments = format!(
            "--bootstrap-server {} --messages {messages} --duplicates 10 --percent-deletes 10 --topics {topics} \
             --compression-type {codec} --sleep 5",
            broker.address
        );
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let mut tester = Jvm::start(
            &work,
            "tester",
            &classes(kafka::VERSION)?,
            "kafka.tools.LogCompactionTester",
            &arguments,
        )?;
        if name.contains("killed") {
            sleep(Duration::from_secs(4));
            weir::crash(&mut broker, 4, Duration::from_secs(4))?;
        }
        let ended_well = tester.wait_for_success();
        let message = tester.output();
        weir::stop(broker)?;
        // The tester would also pass on a broker that compacts nothing, so check the size
        // reduction.
        let reduction = message.split_once("% reduction)").and_then(|(before, _)| {
            before.rsplit_once('(').and_then(|(_, percent)| percent.parse::<f64>().ok())
        });
        Ok(ended_well
            && message.contains("Data verification is completed")
            && reduction.is_some_and(|percent| percent >= 50.0))
    })
}
