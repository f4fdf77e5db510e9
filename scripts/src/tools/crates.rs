//! Downloads the crates that builds need, so that cargo can run offline.

use crate::support::steps::{self, Done, top};
use crate::tools::install;
use std::path::Path;

/// Fetches the crates of the checkout's `Cargo.lock`.
pub(crate) fn of_checkout() -> Done {
    fetch(&top())
}

/// Fetches the crates of another commit.
pub(crate) fn of_commit(commit: &str) -> Done {
    let home =
        top().join("target/compat/crates").join(steps::output("git", &["rev-parse", commit])?);
    install::once(&home, "", || {
        let (source, archive) = (home.join("source"), home.join("source.tar"));
        let [dir, tar] = [&source, &archive].map(|path| path.display().to_string());
        std::fs::create_dir_all(&source).map_err(|error| format!("{dir}: {error}"))?;
        steps::output("git", &["archive", "--output", &tar, commit])?;
        steps::output("tar", &["-xf", &tar, "-C", &dir])?;
        let fetched = fetch(&source);
        let _ = (std::fs::remove_file(archive), std::fs::remove_dir_all(source));
        fetched
    })
}

/// Fetches the crates of the package in `dir`. It opens no connection if all are present.
pub(crate) fn fetch(dir: &Path) -> Done {
    let fetch = |flags: &[&str]| install::download(dir, "cargo", &[&["fetch"], flags].concat());
    let is_locked = dir.join("Cargo.lock").exists();
    match is_locked {
        true => fetch(&["--frozen"]).or_else(|_| fetch(&["--locked"])),
        false => fetch(&[]),
    }
}
