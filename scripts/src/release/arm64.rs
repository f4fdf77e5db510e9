//! `cargo xtask arm64`: cross-builds for arm64, and runs tests and a verified load under QEMU.
//!
//! QEMU's user mode has no io_uring, and on x86-64 it keeps the host's stronger memory ordering, so
//! neither is tested. It cannot execute an emulated program again without a binfmt handler, so the
//! load uses a separate broker instead of loadgen's embedded one.

use crate::support::steps::{self, Done};
use crate::support::weir;
use crate::tools::{debian, install};
use serde_json::Value;
use std::path::Path;
use testkit::{Broker, Command};

const TARGET: &str = "aarch64-unknown-linux-gnu";
const QEMU: [&str; 3] = ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"];
const PACKAGES: [(&str, &str); 3] = [
    ("command -v qemu-aarch64", "qemu-user"),
    ("command -v aarch64-linux-gnu-gcc", "gcc-aarch64-linux-gnu"),
    ("test -e /usr/aarch64-linux-gnu/include/stdio.h", "libc6-dev-arm64-cross"),
];

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const RECORDS: u64 = 2000;
/// The rate is unlimited, because an emulated broker may miss any fixed rate.
const LOAD: &str = "--rate max --partitions 3 --producers 2 --consumers 2 --enable-idempotence \
    --record-size uniform:64..4096 --compressibility 0.5 --read-again --quiet";

/// Installs what is missing if `CI=true`, and otherwise returns an error that names it.
pub(crate) fn install() -> Done {
    debian::in_ci(&PACKAGES)?;
    let libraries = steps::output("rustc", &["--print", "target-libdir", "--target", TARGET])?;
    if Path::new(&libraries).is_dir() {
        return Ok(());
    }
    if !steps::is_ci() {
        return Err(format!("run `rustup target add {TARGET}`"));
    }
    install::download(&steps::top(), "rustup", &["target", "add", TARGET])
}

pub(crate) fn run() -> Done {
    if let Err(why) = install() {
        return steps::skip_all(&format!("arm64: {why}"));
    }
    // A separate directory keeps another profile from replacing the native build's macros.
    let (dir, runner) = (steps::target_dir()?.join("arm64"), QEMU.join(" "));
    let env = [
        ("CARGO_TARGET_DIR", dir.as_path()),
        // The checksums and the codecs keep the optimization that Cargo.toml gives them.
        ("CARGO_PROFILE_DEV_OPT_LEVEL", Path::new("0")),
        ("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", Path::new("aarch64-linux-gnu-gcc")),
        ("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", Path::new(&runner)),
    ];
    // A single command would also compile the tests of both programs.
    for line in
        ["build --bins -p weir -p loadgen", "test --lib --test=* -p model -p wire -p storage"]
    {
        let common = ["--quiet", "--locked", "--target", TARGET];
        steps::run_with_env("cargo", &line.split(' ').chain(common).collect::<Vec<_>>(), &env)?;
    }
    let programs = dir.join(TARGET).join("debug");
    let broker = Broker::in_temporary(programs.join("weir"), testkit::temp_dir_in(&dir));
    let broker = broker.launcher(&QEMU).args(["--weir.shards=2"]).try_start()?;
    for codec in CODECS {
        run_load(&programs.join("loadgen"), &broker, codec)
            .map_err(|why| format!("loadgen with {codec}: {why}\n{}", broker.log()))?;
    }
    weir::stop(broker)
}

fn run_load(loadgen: &Path, broker: &Broker, codec: &str) -> Done {
    let output = broker.home().join(codec);
    let mut command = Command::new(QEMU[0]);
    command.args(&QEMU[1..]).arg(loadgen).args(LOAD.split_whitespace());
    command.args(["--num-records", &RECORDS.to_string(), "--compression-type", codec]);
    command.args(["--bootstrap-server", &broker.address, "--output"]).arg(&output);
    // The exit code does not decide, because an emulated loadgen may report itself as the limit.
    let printed = steps::capture(&mut command).map_or_else(|both| both, |(report, _)| report);
    let result = steps::read(&output.join("result.json")).unwrap_or_default();
    if !is_verified(&serde_json::from_str(&result).unwrap_or_default()) {
        return Err(format!("the run did not verify all {RECORDS} records:\n{printed}"));
    }
    println!("    {codec}: {RECORDS} records, 0 lost, 0 duplicated, 0 out of order, 0 corrupt");
    Ok(())
}

/// Whether a `result.json` shows that every record was consumed once, in order and unchanged.
fn is_verified(result: &Value) -> bool {
    let (found, counts) = (&result["verification"], &result["throughput"]);
    ["lost", "duplicated", "out_of_order", "damaged"].iter().all(|name| found[name] == 0)
        && ["complete", "read_again"].iter().all(|name| found[name] == true)
        && ["acknowledged_records", "consumed_records"].iter().all(|name| counts[name] == RECORDS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn load_is_verified_only_if_every_record_was_consumed_without_an_anomaly() {
        let clean = json!({
            "verification": {"lost": 0, "duplicated": 0, "out_of_order": 0, "damaged": 0,
                             "complete": true, "read_again": true},
            "throughput": {"acknowledged_records": RECORDS, "consumed_records": RECORDS},
        });
        assert!(is_verified(&clean) && !is_verified(&Value::Null));
        for (section, fields) in clean.as_object().unwrap() {
            for (name, value) in fields.as_object().unwrap() {
                let mut result = clean.clone();
                result[section][name] = if value.is_boolean() { json!(false) } else { json!(1) };
                assert!(!is_verified(&result), "{name}");
            }
        }
    }
}
