//! `cargo xtask zookeeper`: runs loadgen against two Apache Kafka 3 brokers with ZooKeeper.
//!
//! Such a broker forwards no request to the controller, so loadgen bootstraps at the other one.

use crate::support::kafka::{self, LAST_WITH_ZOOKEEPER};
use crate::support::server_process::{empty_home, require_listener, spawn};
use crate::support::steps::{self, Done, top};
use serde_json::Value;
use std::path::{Path, PathBuf};
use testkit::{Command, Process, free_address, try_eventually};

const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
const GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
/// A topic that exists before the runs, and the only one that may exist after them.
const EXISTING: &str = "existing";
const LOAD: &str = "--rate 500 --record-size 100 --warmup 1s --duration 2s --quiet";
/// The name, the command line and the number of runs of each case.
const CASES: [(&str, &str, usize); 5] = [
    ("default", "", 1),
    (
        "idempotent",
        "--enable-idempotence --compression-type zstd --replication-factor 2 --reread",
        1,
    ),
    (
        "transactional",
        "--transaction-duration-ms 200 --abort-ratio 0.2 --isolation-level read_committed",
        1,
    ),
    ("sweep", "sweep --vary partitions=1,3", 2),
    ("existing", "--topic existing", 1),
];
/// A busy machine may make a run invalid or a sweep inconclusive, which says nothing about the protocol.
const EXIT_CODES: [i32; 3] = [0, 4, 7];

/// ZooKeeper and two brokers, which stop when this is dropped.
struct Cluster {
    libs: PathBuf,
    home: PathBuf,
    /// The address of the broker that is not the controller.
    bootstrap: String,
    servers: Vec<Process>,
}

impl Cluster {
    fn start(libs: PathBuf) -> Result<Self, String> {
        let home = empty_home()?;
        let mut cluster = Self { libs, home, bootstrap: String::new(), servers: Vec::new() };
        let (zookeeper, brokers) = (free_address(), [free_address(), free_address()]);
        let (host, port) = zookeeper.rsplit_once(':').expect("an address has a port");
        let settings = format!(
            "clientPortAddress={host}\nclientPort={port}\nadmin.enableServer=false\ndataDir"
        );
        let class = "org.apache.zookeeper.server.ZooKeeperServerMain";
        cluster.serve("zookeeper", class, &settings, &zookeeper)?;
        for (id, address) in brokers.iter().enumerate() {
            let settings = format!(
                "broker.id={id}\nlisteners=PLAINTEXT://{address}\nzookeeper.connect={zookeeper}\n\
                 offsets.topic.replication.factor=2\noffsets.topic.num.partitions=4\n\
                 transaction.state.log.replication.factor=2\ntransaction.state.log.num.partitions=4\n\
                 group.initial.rebalance.delay.ms=0\nlog.dirs"
            );
            cluster.serve(&format!("broker-{id}"), "kafka.Kafka", &settings, address)?;
        }
        let shell = ["-server", &zookeeper, "get", "/controller"];
        let controller = try_eventually("a broker is the controller", || {
            let mut command = cluster.java("org.apache.zookeeper.ZooKeeperMain");
            let (node, _) = steps::capture(command.args(shell))?;
            (0..2).find(|id| node.contains(&format!("\"brokerid\":{id}"))).ok_or(node)
        })?;
        cluster.bootstrap.clone_from(&brokers[1 - controller]);
        Ok(cluster)
    }

    fn java(&self, class: &str) -> Command {
        let mut command = Command::new("java");
        command.args(["-Xmx512M", "-cp", &format!("{}/*", self.libs.display()), class]);
        command
    }

    /// Starts a server. `settings` ends with the name of the setting for its data directory.
    fn serve(&mut self, name: &str, class: &str, settings: &str, address: &str) -> Done {
        let home = self.home.join(name);
        let file = home.join("server.properties");
        steps::write(&file, &format!("{settings}={}\n", home.join("data").display()))?;
        let server = spawn(self.java(class).arg(file), &home)?;
        self.servers.push(server);
        require_listener(address, &home)
    }

    /// Runs one of Kafka's tools, and returns its output.
    fn tool(&self, class: &str, args: &str) -> Result<String, String> {
        let mut command = self.java(class);
        command.args(["--bootstrap-server", &self.bootstrap]).args(args.split(' '));
        Ok(steps::capture(&mut command)?.0.trim().to_owned())
    }

    fn loadgen(&self, program: &Path, line: &str) -> Done {
        println!("    loadgen {line}");
        let mut command = Command::new(program);
        command.args(line.split_whitespace()).args(["--bootstrap-server", &self.bootstrap]);
        let output = command.current_dir(&self.home).output();
        let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
        if output.status.code().is_some_and(|code| EXIT_CODES.contains(&code)) {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Err(format!("loadgen {line} failed: {}\n{text}", output.status))
    }
}

/// Requires this number of results under `dir`, in each of which every record was verified.
fn require_verified(dir: &Path, runs: usize) -> Done {
    let mut files = steps::files_ending(dir, "json");
    files.retain(|file| file.ends_with("result.json"));
    if files.len() != runs {
        return Err(format!("{} has {} results instead of {runs}", dir.display(), files.len()));
    }
    for file in files {
        let result: Value = serde_json::from_str(&steps::read(&file)?).unwrap_or_default();
        let (verification, throughput) = (&result["verification"], &result["throughput"]);
        let is_verified = verification["complete"] == true
            && ["lost", "duplicated", "undelivered"].iter().all(|name| verification[name] == 0)
            && result["failed_records"] == 0
            && throughput["consumed_records"].as_u64() > Some(0);
        if !is_verified {
            return Err(format!("the run of {} is not verified: {verification}", file.display()));
        }
    }
    Ok(())
}

/// `programs` is a directory with a loadgen to use instead of building one.
pub(crate) fn run(programs: Option<&Path>) -> Done {
    println!("==> loadgen against Apache Kafka {LAST_WITH_ZOOKEEPER} with ZooKeeper");
    let libs = kafka::libs_of(LAST_WITH_ZOOKEEPER)?;
    if programs.is_none() {
        steps::build_programs(&["loadgen"])?;
    }
    let program =
        programs.map_or_else(|| top().join("target/debug"), Path::to_owned).join("loadgen");
    // After a failure, the directory with the results and the logs remains.
    let cluster = Cluster::start(libs)?;
    let create = format!("--create --topic {EXISTING} --partitions 2 --replication-factor 2");
    try_eventually("both brokers are registered", || cluster.tool(TOPICS, &create))?;
    for (name, line, runs) in CASES {
        cluster.loadgen(&program, &format!("{line} {LOAD} --output {name}"))?;
        require_verified(&cluster.home.join(name), runs)?;
    }
    cluster.loadgen(&program, &format!("record --topic {EXISTING} --num-records 100"))?;
    let recording = steps::read(&cluster.home.join(format!("{EXISTING}.csv")))?;
    if recording.lines().count() < 100 {
        return Err(format!("the recording lacks some of its 100 records:\n{recording}"));
    }
    // ZooKeeper's controller deletes a topic after it has responded.
    try_eventually("loadgen has deleted its topics and groups, and no others", || {
        let left =
            [cluster.tool(TOPICS, "--list --exclude-internal")?, cluster.tool(GROUPS, "--list")?];
        if left == [EXISTING, ""] { Ok(()) } else { Err(format!("the cluster has {left:?}")) }
    })?;
    let home = cluster.home.clone();
    drop(cluster);
    let _ = std::fs::remove_dir_all(home);
    Ok(())
}
