//! Test helpers that run the loadgen executable, start a broker and read the results.

use runtime::fs::TemporaryDir;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Output, Stdio};
use testkit::Command;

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

/// A standalone broker: loadgen's embedded broker, by default on a free port.
pub(crate) struct OwnBroker {
    pub(crate) child: std::process::Child,
    pub(crate) address: String,
    _data: TemporaryDir,
}

impl OwnBroker {
    pub(crate) fn start() -> Self {
        Self::start_at("127.0.0.1:0")
    }

    pub(crate) fn start_at(listener: &str) -> Self {
        let data = temporary();
        let mut command = program();
        command.args(["embedded-broker", "--listeners", listener, "--log.dirs"]).arg(data.path());
        command.args(["--group.initial.rebalance.delay.ms", "200"]);
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        let (child, address) = listening(&mut command);
        Self { child, address, _data: data }
    }
}

impl Drop for OwnBroker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a program and returns it with the address that it prints after "listening on".
pub(crate) fn listening(command: &mut Command) -> (std::process::Child, String) {
    let mut child = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let address = line.trim().strip_prefix("listening on ").unwrap().to_owned();
    (child, address)
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}
