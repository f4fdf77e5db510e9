//! Programs from conda-forge that Debian lacks.

use crate::support::steps::{self, top, works};
use crate::tools::install;
use std::path::PathBuf;

/// Finds a program on the `PATH`, or installs `package` into `target/compat`.
pub(crate) fn program(name: &str, package: &str) -> Result<PathBuf, String> {
    if let Ok(path) = steps::output("sh", &["-c", &format!("command -v {name}")]) {
        return Ok(path.into());
    }
    let home = top().join("target/compat").join(package.split('=').next().unwrap_or(package));
    let prefix = home.join("env").display().to_string();
    install::once(&home, package, || {
        if !works("micromamba", &["--version"]) {
            return Err(format!("put {name} or micromamba on the PATH"));
        }
        let channel = ["--override-channels", "--channel", "conda-forge"];
        let create = ["create", "--yes", "--quiet", "--prefix", &prefix, package];
        install::download(&home, "micromamba", &[&create[..], &channel].concat())
    })?;
    Ok(home.join("env/bin").join(name))
}
