//! A broker with default settings whose log and exit status a test examines.

use super::Client;
use runtime::fs::TemporaryDir;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use testkit::Command;

pub(crate) const WEIR: &str = env!("CARGO_BIN_EXE_weir");

pub(crate) fn temporary() -> TemporaryDir {
    TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap()
}

/// Builds a `weir serve` command with `data` as its log directory. `launcher`, unless empty, is a
/// wrapper command that ends by executing its remaining arguments.
pub(crate) fn serve(launcher: &[&str], data: &Path, args: &[&str]) -> Command {
    // Run the binary through its open descriptor, which another user can do from any checkout.
    let program = if launcher.is_empty() { WEIR } else { "/proc/self/fd/0" };
    let line = [launcher, &[program, "serve"]].concat();
    let mut command = Command::new(line[0]);
    command.args(&line[1..]).stdin(std::fs::File::open(WEIR).unwrap());
    command.args(["--listeners", "127.0.0.1:0", "--weir.metrics.listen", "127.0.0.1:0"]);
    command.args(["--weir.tail.shared", "none", "--log.dirs"]).arg(data).args(args);
    command
}

/// Asserts that the broker `command` refuses to start: it exits with code 1, logs one line, and
/// neither creates `data` nor changes its list of files. Returns the logged line.
pub(crate) fn refusal(mut command: Command, data: &Path) -> String {
    let before = runtime::fs::list(data).ok();
    let Err((code, log)) = Logged::try_start(&mut command) else { panic!("the broker started") };
    assert_eq!((code, log.lines().count()), (Some(1), 1), "{log}");
    assert_eq!(runtime::fs::list(data).ok(), before, "{log}");
    log
}

/// A broker process whose log goes to a file that the test can read. Dropping it kills the process
/// with SIGKILL.
pub(crate) struct Logged {
    pub(crate) child: Child,
    pub(crate) address: String,
    metrics: String,
    log: PathBuf,
    _dir: TemporaryDir,
}

impl Logged {
    pub(crate) fn start(mut command: Command) -> Self {
        Self::try_start(&mut command).unwrap_or_else(|ended| panic!("no start: {ended:?}"))
    }

    /// Starts the broker and waits until it listens. If it exits instead, the error has its exit
    /// code and its log.
    pub(crate) fn try_start(command: &mut Command) -> Result<Self, (Option<i32>, String)> {
        let dir = temporary();
        let log = dir.path().join("log");
        command.stdout(Stdio::piped()).stderr(std::fs::File::create(&log).unwrap());
        let mut child = command.spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let (Some(address), Some(metrics)) = (lines.next(), lines.next()) else {
            return Err((child.wait().unwrap().code(), std::fs::read_to_string(log).unwrap()));
        };
        let address = address.strip_prefix("listening on ").unwrap().to_owned();
        let metrics = metrics.split('/').nth(2).unwrap().to_owned();
        Ok(Self { child, address, metrics, log, _dir: dir })
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(&self.address).with_long_timeout()
    }

    pub(crate) fn metrics(&self) -> String {
        self.page("/metrics")
    }

    /// The whole HTTP response to a GET of `path` on the broker's metrics port.
    pub(crate) fn page(&self, path: &str) -> String {
        let (mut stream, mut page) = (TcpStream::connect(&self.metrics).unwrap(), String::new());
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).unwrap();
        stream.read_to_string(&mut page).unwrap();
        page
    }

    /// Stops the broker with SIGTERM, asserts that it exits cleanly, and returns its log.
    pub(crate) fn stop(mut self) -> String {
        self.terminate()
    }

    /// The text that the broker has logged so far.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    /// Stops the broker with SIGTERM, asserts that it exits cleanly, and returns its log. Unlike
    /// `stop`, it does not consume `self`, so the test can replace the process afterwards.
    pub(crate) fn terminate(&mut self) -> String {
        runtime::process::terminate(self.child.id());
        let status = self.child.wait().unwrap();
        let log = std::fs::read_to_string(&self.log).unwrap();
        assert!(status.success() && log.contains("stopped cleanly"), "{status}: {log}");
        log
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
