//! Runs the multi-process cluster tests. `compat mixed` puts Weir brokers into a Kafka cluster,
//! `compat controllers` puts both under Weir's controllers, and `compat quorum` mixes the voters.
//! `compat tiered` moves a tiered partition from Kafka to Weir and back.
//! `chaos` injects machine faults into three Weir nodes, each with its own network and disk.

use crate::compat::franz_go;
use crate::support::kafka;
use crate::support::server_process::empty_home;
use crate::support::steps::{self, Done, top};
use crate::tools::python;
use std::path::Path;
use testkit::free_address;

/// Brokers that a short run kills and starts again.
pub(crate) const KILLS: u32 = 5;

/// Set where the network is a run's own.
const APART: &str = "WEIR_OWN_NETWORK";
/// Rules that drop packets can stand before the one that delivers them.
const OWN_NETWORK: &str =
    "ip link set lo up && ip rule add pref 100 lookup local && ip rule del pref 0";

/// What groups and transactions rest on is on all three brokers. A killed one is soon known to be gone.
const SETTINGS: &str = "offsets.topic.replication.factor=3\noffsets.topic.num.partitions=4\n\
    transaction.state.log.replication.factor=3\ntransaction.state.log.num.partitions=4\n\
    broker.rack=east\nreplica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n\
    broker.heartbeat.interval.ms=500\nbroker.session.timeout.ms=3000\n";

/// The controller drops the start of its log every minute: who comes then needs a snapshot.
const SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=4096\nmetadata.log.segment.ms=5000\n\
    metadata.max.retention.ms=1000\n";

/// Has the script judge a cluster: Kafka's address, the controllers', its directory and, if it runs, its process.
fn judge(
    libs: &Path,
    address: &str,
    controllers: &str,
    home: &Path,
    process: u32,
    kills: u32,
) -> Done {
    let (classes, home) = (libs.display().to_string(), home.display().to_string());
    let (weir, process, kills) = (program()?, process.to_string(), kills.to_string());
    let arguments = [address, controllers, &weir, &home, &classes, &kills, &process];
    run_script("mixed.py", &arguments)
}

/// Python with librdkafka, and where a script of `testing/system/compat` is.
fn script(name: &str) -> Result<[String; 2], String> {
    let python = python::CLIENTS.interpreter()?;
    let script = top().join("engine/testing/system/compat").join(name).display().to_string();
    Ok([python, script])
}

/// Runs a script with these arguments.
fn run_script(name: &str, arguments: &[&str]) -> Done {
    let [python, script] = script(name)?;
    steps::run(&python, &[&[&*script], arguments].concat())
}

fn program() -> Result<String, String> {
    steps::build_programs(&["weir"])?;
    Ok(top().join("target/debug/weir").display().to_string())
}

/// Controllers of both in one quorum.
pub(crate) fn run_quorum() -> Done {
    println!("==> controllers of Apache Kafka {} and of Weir in one quorum", kafka::NEWEST);
    let libs = kafka::libs_of(kafka::NEWEST)?.display().to_string();
    run_script("quorum.py", &[&program()?, &empty_home()?.display().to_string(), &libs])
}

/// Moves a tiered partition between the two. Kafka's test fixtures supply its remote storage plug-in.
pub(crate) fn run_tiered() -> Done {
    println!("==> a tiered partition between Apache Kafka {} and Weir", kafka::NEWEST);
    let classes = tiered_classes()?;
    run_script("tiered.py", &[&program()?, &empty_home()?.display().to_string(), &classes])
}

/// The class path of Kafka with its test fixtures.
pub(crate) fn tiered_classes() -> Result<String, String> {
    let libs = kafka::libs_of(kafka::NEWEST)?;
    let fixtures = ["kafka-storage", "kafka-clients"]
        .map(|artifact| ("org.apache.kafka", artifact, kafka::NEWEST, "test-fixtures"));
    let home = top().join("target/compat/apache-kafka-fixtures").join(kafka::NEWEST);
    Ok(format!("{}/*:{}/*", libs.display(), kafka::fetch(&home, &fixtures)?.display()))
}

/// One trouble after the other.
pub(crate) fn run_chaos(troubles: u64, seed: u64, franz_go: &str) -> Done {
    println!("==> {troubles} troubles of three nodes, seed {seed}");
    let [python, script] = script("chaos.py")?;
    let (home, weir) = (empty_home()?.display().to_string(), program()?);
    let (troubles, seed) = (troubles.to_string(), seed.to_string());
    // Its interfaces and mounts end with it.
    let mut apart = vec!["--net", "--mount", &python, &script, &weir, &home, &troubles, &seed];
    let witness =
        steps::works("go", &["version"]).then(|| franz_go::build_witness(franz_go)).transpose()?;
    match &witness {
        Some(witness) => apart.push(witness),
        None => println!("    skipped: franz-go's second opinion: there is no Go"),
    }
    steps::run("unshare", &apart)
}

/// Under controllers of Weir.
pub(crate) fn run_under_weir() -> Done {
    println!("==> Apache Kafka {} and Weir under controllers of Weir", kafka::NEWEST);
    let libs = kafka::libs_of(kafka::NEWEST)?;
    let home = empty_home()?;
    let listen = free_address();
    let controllers = [free_address(), free_address(), free_address()].join(",");
    let properties = format!(
        "process.roles=broker\nnode.id=1\ncontroller.quorum.bootstrap.servers={controllers}\n\
         controller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://{listen}\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
         inter.broker.listener.name=PLAINTEXT\nlog.dirs={}\n{SETTINGS}",
        home.join("data").display()
    );
    let written = std::fs::write(home.join("server.properties"), properties);
    written.map_err(|error| error.to_string())?;
    judge(&libs, &listen, &controllers, &home, 0, KILLS)
}

/// The long run. Where it may, it has a network of its own, in which links are cut, too.
pub(crate) fn run_apart(kills: u32) -> Done {
    if std::env::var_os(APART).is_some()
        || !steps::works("unshare", &["--net", "sh", "-c", OWN_NETWORK])
    {
        return run(kills);
    }
    let me = std::env::current_exe().map_err(|error| error.to_string())?.display().to_string();
    let again = format!("{OWN_NETWORK} && {APART}=1 exec \"$0\" mixed --kills {kills}");
    steps::run("unshare", &["--net", "sh", "-c", &again, &me])
}

/// Under a controller of Apache Kafka, in its broker.
pub(crate) fn run(kills: u32) -> Done {
    println!("==> a cluster of Apache Kafka {} and Weir", kafka::NEWEST);
    let libs = kafka::libs_of(kafka::NEWEST)?;
    // The last one is for this program.
    let settings = format!("{SETTINGS}{SNAPSHOTS}weir.controller=$CONTROLLER\n");
    kafka::with_broker(&libs, &settings, |address, process, home| {
        let settings = std::fs::read_to_string(home.join("server.properties"));
        let settings = settings.map_err(|error| error.to_string())?;
        let mut lines = settings.lines();
        let controller = lines.find_map(|line| line.strip_prefix("weir.controller="));
        let controller = controller.ok_or("its controller is not noted")?;
        judge(&libs, address, controller, home, process, kills)
    })
}
