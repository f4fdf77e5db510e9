//! `cargo xtask tiered`: three brokers and real clients on a real S3 server, through crashes and a
//! restore (`engine/testing/system/operations/tiered_storage.py`).

use crate::support::steps::{self, Done, top, works};
use crate::tools::{install, python};
use std::path::{Path, PathBuf};

const SCRIPT: &str = "engine/testing/system/operations/tiered_storage.py";
/// The conda-forge package of SeaweedFS, the S3 server of the test. In the older version 4.16,
/// conditional writes were not atomic.
const PACKAGE: &str = "seaweedfs=4.18";

/// Runs the tiered storage test on SeaweedFS. It uses the `weir` binary in the directory
/// `programs`, or else a debug build.
pub(crate) fn run(programs: Option<&Path>) -> Done {
    let tools = seaweedfs().and_then(|weed| Ok((weed, python::CLIENTS.interpreter()?)));
    let (weed, python) = match tools {
        Ok(tools) => tools,
        Err(why) => {
            println!("    skipped: tiered storage on SeaweedFS: {why}");
            return Ok(());
        }
    };
    if programs.is_none() {
        steps::build_programs(&["weir"])?;
    }
    let weir = programs.map_or_else(|| top().join("target/debug"), Path::to_owned).join("weir");
    steps::run_with_env(&python, &["-B", SCRIPT], &[("WEIR", &weir), ("WEED", &weed)])
}

/// Finds SeaweedFS on the `PATH`, or installs it from conda-forge.
pub(crate) fn seaweedfs() -> Result<PathBuf, String> {
    if let Ok(path) = steps::output("sh", &["-c", "command -v weed"]) {
        return Ok(path.into());
    }
    let home = top().join("target/compat/seaweedfs");
    let prefix = home.join("env").display().to_string();
    install::once(&home, PACKAGE, || {
        if !works("micromamba", &["--version"]) {
            return Err("put SeaweedFS's weed or micromamba on the PATH".to_owned());
        }
        let channel = ["--override-channels", "--channel", "conda-forge"];
        let create = ["create", "--yes", "--quiet", "--prefix", &prefix, PACKAGE];
        install::download(&home, "micromamba", &[&create[..], &channel].concat())
    })?;
    Ok(home.join("env/bin/weed"))
}
