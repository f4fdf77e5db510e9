//! Starts servers other than Weir, such as Apache Kafka, each in its own directory.

use crate::support::steps::{Done, top};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::{Command, Process, try_eventually};

/// The partition count of automatically created topics.
pub(crate) const PARTITIONS: &str = "12";

/// Empties and returns the directory for a broker's files.
pub(crate) fn empty_home() -> Result<PathBuf, String> {
    let home = top().join("target/bench");
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home).map_err(|error| error.to_string())?;
    Ok(home)
}

/// Starts a program whose output goes to the file `log` in `home`.
pub(crate) fn spawn(command: &mut Command, home: &Path) -> Result<Process, String> {
    let log = std::fs::create_dir_all(home).and_then(|()| std::fs::File::create(home.join("log")));
    let log = log.map_err(|error| format!("{}: {error}", home.display()))?;
    let error_log = log.try_clone().map_err(|error| error.to_string())?;
    Process::spawn(command.stdin(Stdio::null()).stdout(log).stderr(error_log))
}

/// Waits until the server whose log is under `home` accepts connections on `address`.
pub(crate) fn require_listener(address: &str, home: &Path) -> Done {
    let what = format!("the server in {} listens on {address}", home.display());
    try_eventually(&what, || TcpStream::connect(address)).map(drop)
}
