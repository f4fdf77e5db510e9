//! Programs from conda-forge that Debian lacks.

use crate::support::steps::{self, top, works};
use crate::tools::install;
use std::path::PathBuf;

/// Finds a program on the `PATH`, or installs `package` into `target/compat`.
pub(crate) fn program(name: &str, package: &str) -> Result<PathBuf, String> {
    if let Ok(path) = steps::output("sh", &["-c", &format!("command -v {name}")]) {
        return Ok(path.into());
    }
    Ok(environment(package.split('=').next().unwrap_or(package), package)?.join(name))
}

/// Installs the space-separated `packages` into `target/compat/NAME`, and returns the directory of
/// their programs.
pub(crate) fn environment(name: &str, packages: &str) -> Result<PathBuf, String> {
    let home = top().join("target/compat").join(name);
    let prefix = home.join("env").display().to_string();
    install::once(&home, packages, || {
        if !works("micromamba", &["--version"]) {
            return Err(format!("put micromamba on the PATH to install {name}"));
        }
        let mut args = vec!["create", "--yes", "--quiet", "--prefix", &prefix];
        args.extend(packages.split(' ').chain(["--override-channels", "--channel", "conda-forge"]));
        install::download(&home, "micromamba", &args)
    })?;
    Ok(home.join("env/bin"))
}
