//! `cargo xtask tiered`: three brokers and real clients on a real S3 server. They tier through
//! crashes and a restore, and replicate through the bucket while the store stops.

use crate::support::steps::{self, Done, top};
use crate::tools::{conda, python};
use std::path::{Path, PathBuf};

const SCRIPTS: [&str; 2] = ["tiered_storage.py", "bucket_replication.py"];
/// The conda-forge package of SeaweedFS, the S3 server of the test. In the older version 4.16,
/// conditional writes were not atomic.
const PACKAGE: &str = "seaweedfs=4.18";

/// Runs the tiered storage test on SeaweedFS. It uses the `weir` binary in the directory
/// `programs`, or else a debug build.
pub(crate) fn run(programs: Option<&Path>) -> Done {
    let tools = seaweedfs().and_then(|weed| Ok((weed, python::CLIENTS.interpreter()?)));
    let (weed, python) = match tools {
        Ok(tools) => tools,
        Err(why) => return steps::skip_all(&format!("tiered storage on SeaweedFS: {why}")),
    };
    if programs.is_none() {
        steps::build_programs(&["weir"])?;
    }
    let weir = programs.map_or_else(|| top().join("target/debug"), Path::to_owned).join("weir");
    SCRIPTS.iter().try_for_each(|script| {
        let script = format!("engine/testing/system/operations/{script}");
        steps::run_with_env(&python, &["-B", &script], &[("WEIR", &weir), ("WEED", &weed)])
    })
}

/// Finds SeaweedFS on the `PATH`, or installs it from conda-forge.
pub(crate) fn seaweedfs() -> Result<PathBuf, String> {
    conda::program("weed", PACKAGE)
}
