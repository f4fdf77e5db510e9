//! Installs and starts tansu, a Kafka-compatible broker in Rust, as a comparator.

use crate::support::server_process::{PARTITIONS, empty_home, with_started};
use crate::support::steps::{self, Done, top};
use crate::tools::install;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::Command;
use testkit::free_address;

/// The tansu version to install.
pub(crate) const VERSION: &str = "0.6.0";
/// The in-memory storage engine, which loses all data when the process exits.
pub(crate) const MEMORY: &str = "memory://tansu/";
/// The SQLite storage engine. A commit reaches only the page cache (`journal_mode = WAL`,
/// `synchronous = normal`).
pub(crate) const SQLITE: &str = "sqlite://tansu.db";

/// Returns the path of the tansu binary. The first call builds it, which takes 15 minutes on two
/// cores.
///
/// # Errors
/// The download or the build fails, as the message explains.
pub(crate) fn program() -> Result<PathBuf, String> {
    let root = top().join("target/compat/tansu").join(VERSION);
    let program = root.join("bin/tansu");
    install::once(&root, VERSION, || {
        let prefix = root.display().to_string();
        let install = ["install", "tansu", "--version", VERSION, "--locked", "--quiet"];
        let kinds = ["--features", "dynostore,libsql", "--root", &prefix];
        install::download(&top(), "cargo", &[&install[..], &kinds].concat())
    })?;
    Ok(program)
}

/// Starts a fresh tansu with this storage engine, creates the topic that librdkafka's tool uses,
/// and runs `body`.
pub(crate) fn with_broker(
    program: &Path,
    storage: &str,
    body: impl FnOnce(&str, u32, &Path) -> Done,
) -> Done {
    let home = empty_home()?;
    let listen = free_address();
    let mut server = Command::new(program);
    server
        .args(["broker", "--silent", "--storage-engine", storage])
        .args(["--listener-url", &format!("tcp://{listen}")])
        .args(["--advertised-listener-url", &format!("tcp://{listen}")])
        // tansu creates the SQLite file in its working directory.
        .current_dir(&home);
    with_started("tansu", &listen, &home, &mut server, |address, pid, home| {
        // Create the topic explicitly, because an auto-created topic would get tansu's default
        // partition count.
        let created = Command::new(steps::program("weir"))
            .args(["topic", "create", "neutral", "--partitions", PARTITIONS])
            .args(["--bootstrap-server", address])
            .stdout(Stdio::null())
            .status();
        if !created.is_ok_and(|status| status.success()) {
            return Err("tansu makes no topic".into());
        }
        body(address, pid, home)
    })
}
