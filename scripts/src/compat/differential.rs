//! Sends the same requests to Weir and Apache Kafka and compares the responses. The test is
//! engine/testing/system/process/differential/mod.rs, and compat/differences.toml beside it lists
//! the accepted differences.

use crate::support::kafka;
use crate::support::steps::{self, Done};

/// Kafka settings that make responses reproducible: nothing expires during a run, and no feature
/// needs several brokers.
const SETTINGS: &str = "auto.create.topics.enable=false\nlog.initial.task.delay.ms=100000000\nnum.partitions=1\n\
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

/// Sends `runs` requests generated from `seed`. If `only` names an API, differences in other APIs
/// are ignored. With `acls`, the requests come from a user who is subject to ACLs.
pub(crate) fn run(seed: u64, runs: u64, only: &str, acls: bool) -> Done {
    println!("==> differential, seed {seed}, {runs} requests");
    let libs = kafka::libs_of(kafka::NEWEST)?;
    let some = testkit::free_address();
    let settings = match acls {
        true => format!("{SETTINGS}{}", ACL_SETTINGS.replace("$SOME", &some)),
        false => SETTINGS.to_owned(),
    };
    kafka::with_broker_of(&libs, &settings, &FEATURES, |address, _, _| {
        let mut variables = vec![
            format!("WEIR_KAFKA={address}"),
            format!("WEIR_SEED={seed}"),
            format!("WEIR_RUNS={runs}"),
            format!("WEIR_ONLY={only}"),
        ];
        if acls {
            variables.push(format!("WEIR_KAFKA_SOME={some}"));
        }
        // Select the same packages as `cargo xtask check`, so that cargo reuses that build.
        let packages = ["--workspace", "--exclude", "comparators"];
        let cargo = [
            &["cargo", "test", "--quiet"],
            &packages[..],
            &["--test", "process", "--", "differential::"],
        ]
        .concat();
        let variables: Vec<&str> = variables.iter().map(String::as_str).collect();
        steps::run("env", &[&variables[..], &cargo, &["--ignored", "--nocapture"]].concat())
    })
}
