//! `cargo xtask quotas`: starts Apache Kafka and Weir with the same users, and has
//! engine/testing/system/compat/quotas.py compare the rates that real clients reach under quotas.

use crate::support::kafka;
use crate::support::steps::{self, Done, top};
use crate::tools::python;
use std::path::Path;
use testkit::{Broker, free_address};

const SCRIPT: &str = "engine/testing/system/compat/quotas.py";
/// The users that the script authenticates as, and their password.
const USERS: [&str; 4] = ["librdkafka-single", "librdkafka-shared", "java-single", "java-shared"];
const PASSWORD: &str = "quota-secret";

/// Returns the properties that Kafka and Weir share. `controller` is appended to `listeners`: it is
/// empty for Weir, and a comma and the controller listener for Kafka.
fn settings(plaintext: &str, sasl: &str, controller: &str) -> String {
    let listeners = format!("PLAINTEXT://{plaintext},USERS://{sasl}");
    let users = USERS.map(|user| format!("user_{user}=\"{PASSWORD}\"")).join(" ");
    format!(
        "listeners={listeners}{controller}\nadvertised.listeners={listeners}\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\ngroup.initial.rebalance.delay.ms=0\n\
         offsets.topic.num.partitions=1\nlistener.name.users.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required {users};\n"
    )
}

/// Compares the rates that clients reach under quotas on Apache Kafka and on Weir. It uses the
/// `weir` binary in the directory `programs`, or else a debug build.
pub(crate) fn run(programs: Option<&Path>) -> Done {
    let python = match python::CLIENTS.interpreter() {
        Ok(python) => python,
        Err(why) => return steps::skip_all(&format!("the comparison of quotas: {why}")),
    };
    if programs.is_none() {
        steps::build_programs(&["weir"])?;
    }
    let weir = programs.map_or_else(|| top().join("target/debug"), Path::to_owned).join("weir");
    let libs = kafka::libs_of(kafka::NEWEST)?;
    let [kafka_sasl, weir_plaintext, weir_sasl] = [free_address(), free_address(), free_address()];
    let kafka_settings = settings("$LISTEN", &kafka_sasl, ",CONTROLLER://$CONTROLLER");
    kafka::with_broker(&libs, &kafka_settings, |kafka_plaintext, _, kafka_home| {
        let home = kafka_home.join("weir");
        let file = home.join("server.properties");
        // Both shards accept connections from the start, so that they share the quotas.
        let own = format!(
            "weir.shards=2\nweir.shards.active.min=2\nlog.dirs={}\n",
            home.join("data").display()
        );
        steps::write(&file, &(settings(&weir_plaintext, &weir_sasl, "") + &own))?;
        let config = format!("--config={}", file.display());
        let _broker = Broker::in_directory(&weir, &home).args([config]).try_start()?;
        let libs = libs.display().to_string();
        let addresses = [kafka_plaintext, &kafka_sasl, &weir_plaintext, &weir_sasl];
        steps::run(&python, &[&["-B", SCRIPT, &libs], &addresses[..]].concat())
    })
}
