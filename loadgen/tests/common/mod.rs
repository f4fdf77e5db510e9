//! Test helpers that run the loadgen executable, start a broker and read the results.

use runtime::fs::TemporaryDir;

use std::path::PathBuf;
use std::process::Output;
use testkit::{Broker, Command};

/// The parent directory for broker data: `/dev/shm` if it has enough space. These tests time the
/// generator, so a stalling disk must not affect them.
fn data_root() -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    let has_room = runtime::fs::space(&memory).is_ok_and(|(_, free)| free > 8 << 30);
    if has_room { memory } else { std::env::temp_dir() }
}

pub(crate) fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    command.env("TMPDIR", data_root());
    command
}

pub(crate) fn loadgen(args: &[&str], output: &TemporaryDir) -> Output {
    let result = output.path().join("result");
    let _ = std::fs::remove_dir_all(&result);
    program().args(args).arg("--output").arg(&result).output().unwrap()
}

pub(crate) fn result(output: &TemporaryDir) -> serde_json::Value {
    let text = std::fs::read_to_string(output.path().join("result/result.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

pub(crate) fn temporary() -> TemporaryDir {
    TemporaryDir::new(&data_root(), "loadgen-test").unwrap()
}

/// loadgen's embedded broker, stopped.
pub(crate) fn embedded_broker() -> Broker {
    let home = testkit::temp_dir_in(&data_root());
    Broker::in_temporary(env!("CARGO_BIN_EXE_loadgen"), home).subcommand("embedded-broker")
}

/// Starts a standalone broker that listens on `address`.
pub(crate) fn start_broker_at(address: &str) -> Broker {
    embedded_broker()
        .args(["--listeners", address, "--group.initial.rebalance.delay.ms", "200"])
        .start()
}

pub(crate) fn start_broker() -> Broker {
    start_broker_at("127.0.0.1:0")
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}
