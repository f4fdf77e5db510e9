//! The program, a broker for it, and what it leaves.

use runtime::fs::TemporaryDir;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Output, Stdio};
use testkit::Command;

/// Where records go. These tests time the generator, and a disk that stalls has no part in that: memory, if there is much.
fn place() -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    let has_room = runtime::fs::space(&memory).is_ok_and(|(_, free)| free > 8 << 30);
    if has_room { memory } else { std::env::temp_dir() }
}

pub(crate) fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    command.env("TMPDIR", place());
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
    TemporaryDir::new(&place(), "loadgen-test").unwrap()
}

/// A broker of its own: this program's embedded one, on a free port.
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

/// Starts a program that says where it listens.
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
