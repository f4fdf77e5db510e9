//! The cargo plug-ins that the checks and the release use.

use crate::support::steps::{self, top, works};
use crate::tools::{conda, install};
use std::path::PathBuf;

pub(crate) fn nextest() -> Result<PathBuf, String> {
    from_conda_forge_or_source("cargo-nextest", "0.9.132")
}

pub(crate) fn deny() -> Result<PathBuf, String> {
    from_conda_forge_or_source("cargo-deny", "0.19.0")
}

pub(crate) fn deb() -> Result<PathBuf, String> {
    from_source("cargo-deb", "3.8.0")
}

/// conda-forge's build saves minutes of compiling, if the machine has micromamba.
fn from_conda_forge_or_source(name: &str, version: &str) -> Result<PathBuf, String> {
    match works("micromamba", &["--version"]) {
        true => conda::program(name, &format!("{name}={version}")),
        false => from_source(name, version),
    }
}

/// Finds a program on the `PATH`, or builds it into `target/compat`.
fn from_source(name: &str, version: &str) -> Result<PathBuf, String> {
    if let Ok(path) = steps::output("sh", &["-c", &format!("command -v {name}")]) {
        return Ok(path.into());
    }
    let home = top().join("target/compat").join(name);
    let args = ["install", "--locked", "--debug", "--root", ".", "--version", version, name];
    install::once(&home, version, || install::download(&home, "cargo", &args))?;
    Ok(home.join("bin").join(name))
}
