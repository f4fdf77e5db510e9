//! Starts a third-party server in its own directory, and stops it when dropped.

use crate::support::steps::{Done, top};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use testkit::Command;

/// The partition count of automatically created topics.
pub(crate) const PARTITIONS: &str = "12";

/// Starts a broker, waits until it listens on `address`, and runs `body`. The broker's output goes
/// to a file in `home`, and that directory is kept only after a failure.
pub(crate) fn with_started(
    name: &str,
    address: &str,
    home: &Path,
    command: &mut Command,
    body: impl FnOnce(&str, u32, &Path) -> Done,
) -> Done {
    let log = std::fs::File::create(home.join("server.log")).map_err(|error| error.to_string())?;
    let server = command
        .stdout(log.try_clone().map_err(|error| error.to_string())?)
        .stderr(log)
        .spawn()
        .map_err(|error| format!("{name}: {error}"))?;
    let server = Server(server);
    let began = Instant::now();
    while TcpStream::connect(address).is_err() {
        if began.elapsed() > Duration::from_secs(60) {
            return Err(format!("{name} does not start; see {}", home.display()));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    let done = body(address, server.0.id(), home);
    drop(server);
    if done.is_ok() {
        let _ = std::fs::remove_dir_all(home);
    }
    done
}

/// Empties and returns the directory for a broker's files.
pub(crate) fn empty_home() -> Result<PathBuf, String> {
    let home = top().join("target/bench");
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home).map_err(|error| error.to_string())?;
    Ok(home)
}

/// A server process that is killed on drop.
pub(crate) struct Server(pub(crate) Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a program whose output goes to the file `log` in `home`.
pub(crate) fn spawn(command: &mut Command, home: &Path) -> Result<Server, String> {
    let log = std::fs::File::create(home.join("log")).map_err(|error| error.to_string())?;
    let error_log = log.try_clone().map_err(|error| error.to_string())?;
    let server = command.stdin(Stdio::null()).stdout(log).stderr(error_log).spawn();
    Ok(Server(server.map_err(|error| error.to_string())?))
}

/// Starts a program like [`spawn`], and waits until it listens on `address`.
pub(crate) fn start(command: &mut Command, home: &Path, address: &str) -> Result<Server, String> {
    let server = spawn(command, home)?;
    let began = Instant::now();
    while TcpStream::connect(address).is_err() {
        if began.elapsed() > Duration::from_secs(60) {
            return Err(format!("nothing listens on {address}; see {}", home.display()));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(server)
}
