//! The Node clients, at the versions of `scripts/pins/node/package-lock.json`.

use crate::support::steps::{self, top};
use crate::tools::install;
use std::path::PathBuf;

/// The `node_modules` directory. The first call installs it.
pub(crate) fn modules() -> Result<PathBuf, String> {
    let (pins, home) = (top().join("scripts/pins/node"), top().join("target/compat/node"));
    install::once(&home, &steps::read(&pins.join("package-lock.json"))?, || {
        for file in ["package.json", "package-lock.json"] {
            steps::write(&home.join(file), &steps::read(&pins.join(file))?)?;
        }
        install::download(&home, "npm", &["ci", "--ignore-scripts", "--no-audit", "--no-fund"])
    })?;
    Ok(home.join("node_modules"))
}
