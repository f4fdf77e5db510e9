//! Runs the coverage-guided fuzz targets of `engine/testing/fuzz` with libFuzzer.
//!
//! The stable compiler inserts the coverage counters. No sanitizer is used, because the parsers
//! have no unsafe code. A target fails on a panic, an overflow, a hang or an oversized allocation.

use crate::support::steps::{self, Done, top};
use testkit::Command;

pub(crate) const TARGETS: [&str; 10] =
    ["jwt", "jwks", "jks", "pkcs12", "pem", "x509", "crl", "http", "wire", "batch"];
const PACKAGE: &str = "engine/testing/fuzz";
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";
/// libFuzzer's limits on input size, time and memory. They allow for a record batch that
/// decompresses to 64 MiB, and for a keystore that asks for millions of hash iterations.
const LIMITS: [&str; 4] = ["-max_len=8192", "-timeout=120", "-malloc_limit_mb=200", "-verbosity=0"];

/// Downloads the crates. The workspace's lock file supplies the versions of those that Weir ships.
pub(crate) fn install() -> Done {
    steps::write(
        &top().join(PACKAGE).join("Cargo.lock"),
        &steps::read(&top().join("Cargo.lock"))?,
    )?;
    let mut fetch = Command::installer("cargo");
    succeed(fetch.arg("fetch").current_dir(top().join(PACKAGE)), "cargo fetch")
}

fn succeed(command: &mut Command, name: &str) -> Done {
    let status = command.status().map_err(|error| format!("{name}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{name} failed: {status}")) }
}

/// Fuzzes each target that `only` names, or all. The corpus in `target/fuzz` grows with each run.
pub(crate) fn run(only: &[String], seconds: u32) -> Done {
    let (home, package) = (top().join("target/fuzz"), top().join(PACKAGE));
    // With an explicit target, cargo does not instrument build scripts and macros.
    let triple = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let mut build = Command::new("cargo");
    build.args(["build", "--release", "--offline", "--quiet", "--target", &triple, "--target-dir"]);
    succeed(build.arg(&home).env("RUSTFLAGS", COVERAGE).current_dir(&package), "the build")?;
    let corpus = home.join("corpus");
    steps::write(&corpus.join("README"), "The inputs that the fuzz targets have found.\n")?;
    let mut seeds = Command::new("bash");
    let seeded = seeds.arg(package.join("seeds.sh")).current_dir(&corpus).output();
    let seeded = seeded.map_err(|error| format!("seeds.sh: {error}"))?;
    if !seeded.status.success() {
        return Err(format!("seeds.sh failed: {}", String::from_utf8_lossy(&seeded.stderr)));
    }
    for name in TARGETS.iter().filter(|name| only.is_empty() || only.iter().any(|one| one == *name))
    {
        println!("==> fuzzing {name} for {seconds} s");
        let mut fuzzer = Command::new(home.join(&triple).join("release/fuzz"));
        fuzzer.env("WEIR_FUZZ_TARGET", name).args(LIMITS).arg("-print_final_stats=1");
        fuzzer.arg(format!("-max_total_time={seconds}")).arg(corpus.join(name));
        let output = fuzzer.current_dir(&home).output().map_err(|error| error.to_string())?;
        let log = String::from_utf8_lossy(&output.stderr);
        if !output.status.success() {
            return Err(format!(
                "{log}
the fuzz target {name} failed; its input is in target/fuzz"
            ));
        }
        let runs =
            log.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
        println!("    {} inputs", runs.unwrap_or_default().trim());
    }
    Ok(())
}
