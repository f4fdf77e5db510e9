//! `cargo xtask deb-test`: installs and runs the Debian package in a disposable copy of this
//! machine.

use crate::release::deb;
use crate::release::dist::{self, text};
use crate::support::steps::{self, Done};
use std::path::Path;

const SCRIPT: &str = "engine/testing/system/operations/debian_package.py";

/// Packages `programs`, or a release build, and runs the scenarios whose names contain `only`.
pub(crate) fn run(only: &str, programs: Option<&Path>) -> Done {
    if !deb::can_build() {
        return Ok(());
    }
    let archive = programs.map_or_else(dist::run, dist::package)?;
    let release_build = steps::target_dir()?.join("release");
    test_built(&archive, programs.unwrap_or(&release_build), only)
}

/// Tests the package of `programs` that `dist` has built beside `archive`.
pub(crate) fn test_built(archive: &Path, programs: &Path, only: &str) -> Done {
    if !deb::can_build() {
        return Ok(());
    }
    if !steps::works("python3", &["--version"]) {
        println!("    skipped: the Debian package: python3 is missing");
        return Ok(());
    }
    let package = archive.with_file_name(deb::Release::of(programs)?.file_name());
    steps::run("python3", &["-B", SCRIPT, &text(&package), only])
}
