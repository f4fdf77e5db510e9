//! `compat replicas`: kafka-go and kafkajs read partitions with offset gaps from a former follower,
//! a promoted shadow, a repaired log and the bucket.

use crate::support::steps::{self, Done, top};
use crate::tools::{go, node, python};
use std::path::PathBuf;

const SCRIPT: &str = "engine/testing/system/operations/replicas.py";

/// Runs the scenarios whose names contain `only`.
pub(crate) fn run(only: &str) -> Done {
    let (python, reader, modules) = (python::CLIENTS.interpreter()?, kafka_go()?, node::modules()?);
    steps::build_programs(&["weir"])?;
    let weir = top().join("target/debug/weir");
    let env = [("WEIR", &*weir), ("KAFKA_GO", &*reader), ("NODE_PATH", &*modules)];
    steps::run_with_env(&python, &["-B", SCRIPT, only], &env)
}

/// The consumer that uses kafka-go. The first call builds it.
pub(crate) fn kafka_go() -> Result<PathBuf, String> {
    go::program("kafka-go", "engine/testing/system/operations/replica_readers", "reader")
}
