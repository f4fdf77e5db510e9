//! Sends the same requests to Weir and Apache Kafka and compares the responses. The test is
//! engine/testing/system/process/differential/mod.rs, and compat/differences.toml beside it lists
//! the accepted differences.

use crate::support::kafka;
use crate::support::server_process::{empty_home, require_listener, spawn};
use crate::support::steps::{self, Done};
use std::path::Path;

/// Kafka settings that make responses reproducible: nothing expires during a run, and no feature
/// needs several brokers.
const SETTINGS: &str = "auto.create.topics.enable=false\nlog.initial.task.delay.ms=100000000\nnum.partitions=1\n\
     log.retention.check.interval.ms=86400000\n\
     share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
     group.consumer.max.session.timeout.ms=3600000\ngroup.consumer.session.timeout.ms=1800000\n\
     group.share.max.session.timeout.ms=3600000\ngroup.share.session.timeout.ms=1800000\n\
     group.streams.max.session.timeout.ms=3600000\ngroup.streams.session.timeout.ms=1800000\n\
     group.streams.initial.rebalance.delay.ms=0\ngroup.consumer.assignment.interval.ms=0\n\
     group.share.assignment.interval.ms=0\ngroup.streams.assignment.interval.ms=0\n";
const FEATURES: [&str; 2] = ["--feature", "eligible.leader.replicas.version=0"];

/// Additional Kafka settings for a run with ACLs. The user matches
/// engine/testing/system/process/differential/acls.rs.
const ACL_SETTINGS: &str = "\
listeners=PLAINTEXT://$LISTEN,CONTROLLER://$CONTROLLER,SOME://$SOME
advertised.listeners=PLAINTEXT://$LISTEN,SOME://$SOME
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SOME:SASL_PLAINTEXT
inter.broker.listener.name=PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.some.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_some=\"s-secret\";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
";

/// Sends `runs` requests generated from `seed`: on one node, then as a user who is subject to ACLs,
/// and then compares three nodes. If `only` names an API, differences in other APIs are ignored and
/// only one pass runs. With `acls`, that pass is the one with ACLs.
pub(crate) fn run(seed: u64, runs: u64, only: &str, acls: bool) -> Done {
    let libs = kafka::libs_of(kafka::NEWEST)?;
    on_one_node(&libs, seed, runs, only, acls)?;
    if acls || !only.is_empty() {
        return Ok(());
    }
    on_one_node(&libs, seed, runs, only, true)?;
    on_three_nodes(&libs)
}

fn on_one_node(libs: &Path, seed: u64, runs: u64, only: &str, acls: bool) -> Done {
    let user = if acls { ", with ACLs" } else { "" };
    println!("==> differential, seed {seed}, {runs} requests{user}");
    let some = testkit::free_address();
    let settings = match acls {
        true => format!("{SETTINGS}{}", ACL_SETTINGS.replace("$SOME", &some)),
        false => SETTINGS.to_owned(),
    };
    kafka::with_broker_of(libs, &settings, &FEATURES, |address, _, _| {
        let mut variables = vec![
            format!("WEIR_KAFKA={address}"),
            format!("WEIR_SEED={seed}"),
            format!("WEIR_RUNS={runs}"),
            format!("WEIR_ONLY={only}"),
        ];
        if acls {
            variables.push(format!("WEIR_KAFKA_SOME={some}"));
        }
        run_test("differential::responses_match", &variables)?;
        match !acls && ["", "Fetch"].contains(&only) {
            true => run_test("differential::fetch_sizes", &variables),
            false => Ok(()),
        }
    })
}

/// Starts three combined Kafka nodes, with which the test compares three Weir nodes.
fn on_three_nodes(libs: &Path) -> Done {
    println!("==> differential on three nodes");
    let home = empty_home()?;
    let [brokers, controllers] = [(); 2].map(|()| [(); 3].map(|()| testkit::free_address()));
    let voters: Vec<String> =
        (1..).zip(&controllers).map(|(id, at)| format!("{id}@{at}")).collect();
    let mut servers = Vec::new();
    for (id, (broker, controller)) in (1..).zip(brokers.iter().zip(&controllers)) {
        let dir = home.join(format!("node-{id}"));
        let properties = format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={}\n\
             listeners=PLAINTEXT://{broker},CONTROLLER://{controller}\n\
             controller.listener.names=CONTROLLER\nlog.dirs={}/data\n",
            voters.join(","),
            dir.display()
        );
        std::fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
        steps::write(&dir.join("server.properties"), &properties)?;
        servers.push(spawn(
            &mut kafka::formatted_broker(libs, &dir.join("server.properties"), &[])?,
            &dir,
        )?);
    }
    brokers.iter().try_for_each(|broker| require_listener(broker, &home))?;
    let cluster = format!("WEIR_KAFKA_CLUSTER={},{}", brokers.join(","), controllers[0]);
    run_test("differential::cluster::", &[cluster])
}

/// Runs the ignored process tests whose names contain `filter`, with these environment variables.
pub(crate) fn run_test(filter: &str, variables: &[String]) -> Done {
    // Select the same packages as `cargo xtask check`, so that cargo reuses that build.
    let cargo = "cargo test --quiet --test process --";
    let variables = variables.iter().map(String::as_str);
    let args: Vec<&str> =
        variables.chain(cargo.split(' ')).chain([filter, "--ignored", "--nocapture"]).collect();
    steps::run("env", &args)
}
