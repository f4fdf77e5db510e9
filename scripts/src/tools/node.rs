//! Node packages, at the versions of the lock files in `scripts/pins`.

use crate::support::steps::{self, top};
use crate::tools::install;
use std::path::PathBuf;

/// The `node_modules` directory of the Kafka clients. The first call installs it.
pub(crate) fn modules() -> Result<PathBuf, String> {
    modules_of("node")
}

/// The `node_modules` directory of a folder of `scripts/pins`. The first call installs it.
pub(crate) fn modules_of(name: &str) -> Result<PathBuf, String> {
    let (pins, home) =
        (top().join("scripts/pins").join(name), top().join("target/compat").join(name));
    install::once(&home, &steps::read(&pins.join("package-lock.json"))?, || {
        for file in ["package.json", "package-lock.json"] {
            steps::write(&home.join(file), &steps::read(&pins.join(file))?)?;
        }
        install::download(&home, "npm", &["ci", "--ignore-scripts", "--no-audit", "--no-fund"])
    })?;
    Ok(home.join("node_modules"))
}
