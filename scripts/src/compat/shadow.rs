//! `compat shadow`: Weir mirrors an Apache Kafka cluster, is killed, and is then promoted to
//! replace it.

use crate::support::kafka;
use crate::support::steps::{self, Done, top};
use crate::tools::python;

pub(crate) fn run() -> Done {
    println!("==> a shadow of Apache Kafka {}", kafka::NEWEST);
    let libs = kafka::libs_of(kafka::NEWEST)?;
    let python = python::CLIENTS.interpreter()?;
    steps::build_programs(&["weir"])?;
    let weir = top().join("target/debug/weir").display().to_string();
    let script = top().join("engine/testing/system/compat/shadow.py").display().to_string();
    // The short backoff makes Kafka compact topics while they are being mirrored.
    kafka::with_broker(&libs, "log.cleaner.backoff.ms=500\n", |address, _, home| {
        let data = home.join("shadow").display().to_string();
        steps::run(&python, &[&script, address, &weir, &data])
    })
}
