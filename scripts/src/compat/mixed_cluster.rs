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

/// The number of broker kills and restarts in a short run.
pub(crate) const KILLS: u32 = 5;

/// The environment variable that is set when the run has its own network namespace.
const OWN_NETWORK_VARIABLE: &str = "WEIR_OWN_NETWORK";
/// Lowers the priority of the local routing rule, so that rules that drop packets can precede it.
const OWN_NETWORK: &str =
    "ip link set lo up && ip rule add pref 100 lookup local && ip rule del pref 0";

/// Kafka settings that replicate the internal topics to all three brokers and fence a killed broker
/// quickly.
const SETTINGS: &str = "offsets.topic.replication.factor=3\noffsets.topic.num.partitions=4\n\
    transaction.state.log.replication.factor=3\ntransaction.state.log.num.partitions=4\n\
    broker.rack=east\nreplica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n\
    broker.heartbeat.interval.ms=500\nbroker.session.timeout.ms=3000\n";

/// Kafka settings with which the controller deletes the start of its log every minute, so that a
/// broker that joins later needs a snapshot.
const SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=4096\nmetadata.log.segment.ms=5000\n\
    metadata.max.retention.ms=1000\n";

/// Runs mixed.py on a cluster, given the addresses of the Kafka broker and the controllers, and the
/// broker's directory and process ID. The ID is 0 if the broker is not running yet.
fn check_cluster(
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

/// Returns the paths of the Python interpreter that has the Kafka clients, and of the script `name`
/// in `engine/testing/system/compat`.
fn script(name: &str) -> Result<[String; 2], String> {
    let python = python::CLIENTS.interpreter()?;
    let script = top().join("engine/testing/system/compat").join(name).display().to_string();
    Ok([python, script])
}

/// Runs a Python script from `testing/system/compat` with these arguments.
fn run_script(name: &str, arguments: &[&str]) -> Done {
    let [python, script] = script(name)?;
    steps::run(&python, &[&[&*script], arguments].concat())
}

fn program() -> Result<String, String> {
    steps::build_programs(&["weir"])?;
    Ok(top().join("target/debug/weir").display().to_string())
}

/// Runs Kafka and Weir controllers in one quorum.
pub(crate) fn run_quorum() -> Done {
    println!("==> controllers of Apache Kafka {} and of Weir in one quorum", kafka::NEWEST);
    let libs = kafka::libs_of(kafka::NEWEST)?.display().to_string();
    run_script("quorum.py", &[&program()?, &empty_home()?.display().to_string(), &libs])
}

/// Tests moving a tiered partition from Apache Kafka to Weir and back. Kafka's test fixtures supply
/// its remote storage plug-in.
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

/// Injects a sequence of faults, one at a time, into a three-node cluster.
pub(crate) fn run_chaos(faults: u64, seed: u64, franz_go: &str) -> Done {
    println!("==> {faults} troubles of three nodes, seed {seed}");
    let [python, script] = script("chaos.py")?;
    let (home, weir) = (empty_home()?.display().to_string(), program()?);
    let (troubles, seed) = (faults.to_string(), seed.to_string());
    // With separate namespaces, the script's network interfaces and mounts disappear when it exits.
    let mut apart = vec!["--net", "--mount", &python, &script, &weir, &home, &troubles, &seed];
    let witness =
        steps::works("go", &["version"]).then(|| franz_go::build_witness(franz_go)).transpose()?;
    match &witness {
        Some(witness) => apart.push(witness),
        None => println!("    skipped: franz-go's second opinion: there is no Go"),
    }
    steps::run("unshare", &apart)
}

/// Runs Kafka and Weir brokers under Weir controllers.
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
    check_cluster(&libs, &listen, &controllers, &home, 0, KILLS)
}

/// Runs the test of a mixed Kafka and Weir cluster with `kills` broker kills. If possible, it uses
/// a separate network namespace, in which it also injects network partitions.
pub(crate) fn run_in_network_namespace(kills: u32) -> Done {
    if std::env::var_os(OWN_NETWORK_VARIABLE).is_some()
        || !steps::works("unshare", &["--net", "sh", "-c", OWN_NETWORK])
    {
        return run(kills);
    }
    let me = std::env::current_exe().map_err(|error| error.to_string())?.display().to_string();
    let again =
        format!("{OWN_NETWORK} && {OWN_NETWORK_VARIABLE}=1 exec \"$0\" mixed --kills {kills}");
    steps::run("unshare", &["--net", "sh", "-c", &again, &me])
}

/// Runs Weir brokers in a cluster whose controller is a combined Kafka node.
pub(crate) fn run(kills: u32) -> Done {
    println!("==> a cluster of Apache Kafka {} and Weir", kafka::NEWEST);
    let libs = kafka::libs_of(kafka::NEWEST)?;
    // The last property is not for Kafka. It lets this function read the controller's address from
    // the file.
    let settings = format!("{SETTINGS}{SNAPSHOTS}weir.controller=$CONTROLLER\n");
    kafka::with_broker(&libs, &settings, |address, process, home| {
        let settings = std::fs::read_to_string(home.join("server.properties"));
        let settings = settings.map_err(|error| error.to_string())?;
        let mut lines = settings.lines();
        let controller = lines.find_map(|line| line.strip_prefix("weir.controller="));
        let controller = controller.ok_or("its controller is not noted")?;
        check_cluster(&libs, address, controller, home, process, kills)
    })
}
