//! `cargo xtask procedures`, `configurations`, `balancing` and `releases`: operational tests on real
//! processes.

use crate::compat::suite_sources;
use crate::support::kafka;
use crate::support::steps::{self, Done, top};
use crate::tools::python;
use std::path::{Path, PathBuf};

/// The commits of the releases from which `cargo xtask releases` upgrades, oldest first.
pub(crate) const RELEASES: [&str; 6] =
    ["7b6f476", "919a7f9", "e4b4a877", "d3aeaa57", "a0a89e1b", "51cfc8cf"];
/// The commit of the newest release, with which the regression checks compare the checkout.
pub(crate) const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1];
const PROGRAMS: [&str; 2] = ["weir", "loadgen"];
/// Overrides the profile of each release, so that its build is short and reuses the dependencies
/// that another release has compiled.
const RELEASE_PROFILE: [&str; 5] = [
    "--config=profile.dev.opt-level=0",
    "--config=profile.dev.debug=false",
    "--config=profile.dev.debug-assertions=false",
    "--config=profile.dev.package.'*'.opt-level=0",
    "--config=profile.dev.package.'*'.debug-assertions=false",
];

/// Follows the README and the manual on real processes. Only the scenarios whose names contain
/// `only` run. With `client`, only the program of `docs/clients.md` in that language runs.
pub(crate) fn procedures(only: &str, client: Option<&str>) -> Done {
    let Some(language) = client else { return run_with_programs("procedures.py", only, false) };
    steps::build_programs(&PROGRAMS)?;
    run_script("examples.py", language, &[("CLIENT_LIBRARY", &client_library(language)?)])
}

/// The directory of Kafka's jars for `java`, and otherwise that of a Go module with franz-go.
pub(crate) fn client_library(language: &str) -> Result<PathBuf, String> {
    if language == "java" { kafka::libs_of(kafka::NEWEST) } else { suite_sources::of("kgo") }
}

/// Runs the configuration tests whose names contain `only`, optionally also on Apache Kafka.
pub(crate) fn configurations(only: &str, with_kafka: bool) -> Done {
    run_with_programs("configurations.py", only, with_kafka)
}

/// Runs the balancer's scenarios whose names contain `only`, on Weir or on Apache Kafka.
pub(crate) fn balancing(only: &str, on_kafka: bool) -> Done {
    run_with_programs("balancing.py", only, on_kafka)
}

fn run_with_programs(script: &str, only: &str, with_kafka: bool) -> Done {
    steps::build_programs(&PROGRAMS)?;
    let libs = with_kafka.then(|| kafka::libs_of(kafka::NEWEST)).transpose()?;
    let env = libs.as_deref().map(|libs| ("KAFKA_LIBS", libs));

    run_script(script, only, env.as_slice())
}

/// Builds each release once, and runs the upgrade tests whose names contain `only`.
pub(crate) fn releases(only: &str) -> Done {
    steps::build_programs(&PROGRAMS)?;
    for commit in RELEASES {
        build_release(commit)?;
    }
    run_script("releases.py", only, &[])
}

fn run_script(script: &str, only: &str, env: &[(&str, &Path)]) -> Done {
    let python = match python::CLIENTS.interpreter() {
        Ok(python) => python,
        Err(why) => return steps::skip_all(&format!("{script}: {why}")),
    };
    steps::run_with_env(
        &python,
        &["-B", &format!("engine/testing/system/operations/{script}"), only],
        env,
    )
}

/// Builds the programs of a release into `target/releases/COMMIT`, unless they are there. All
/// releases share one target directory, so that their common dependencies compile once.
pub(crate) fn build_release(commit: &str) -> Done {
    let home = top().join("target/releases");
    let (programs, source) = (home.join(commit), home.join(commit).join("source"));
    let is_built = |commit| PROGRAMS.iter().all(|name| home.join(commit).join(name).exists());
    if is_built(commit) {
        return Ok(());
    }
    let failed = |error: std::io::Error| format!("{}: {error}", programs.display());
    std::fs::create_dir_all(&programs).map_err(failed)?;
    // Cargo's own lock covers neither the extraction nor the move of the programs.
    let lock = std::fs::File::create(home.join("build.lock")).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if is_built(commit) {
        return Ok(());
    }
    std::fs::create_dir_all(&source).map_err(failed)?;
    let (dir, archive) = (source.display().to_string(), programs.join("source.tar"));
    let archive = archive.display().to_string();
    steps::run("git", &["archive", "--output", &archive, commit])?;
    // Cargo tells the crates of two releases with the same version apart only by the times of
    // their files. With `-m`, the files are newer than everything that it has built.
    steps::run("tar", &["-xmf", &archive, "-C", &dir])?;
    let (manifest, target) = (format!("{dir}/Cargo.toml"), home.join("build"));
    let build =
        ["build", "--quiet", "--locked", "--workspace", "--bin", "weir", "--bin", "loadgen"];
    let place = ["--manifest-path", &manifest, "--target-dir", &target.display().to_string()];
    steps::run("cargo", &[&build[..], &place, &RELEASE_PROFILE].concat())?;
    for program in PROGRAMS {
        let built = target.join("debug").join(program);
        std::fs::rename(built, programs.join(program)).map_err(failed)?;
    }
    if RELEASES.into_iter().all(is_built) {
        std::fs::remove_dir_all(target).map_err(failed)?;
    }
    std::fs::remove_file(archive).and_then(|()| std::fs::remove_dir_all(source)).map_err(failed)
}
