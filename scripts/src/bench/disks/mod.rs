//! `bench disks`: produce latency and IOPS of Weir and Apache Kafka on modelled disks.
//!
//! In: built programs. Out: a table. Never: a real block device, or a mount that others can see.
//!
//! `table.py` has the loads. It is a script because loop devices need ioctls, and xtask has no
//! unsafe code.

use crate::bench::measure::python_path;
use crate::support::kafka;
use crate::support::steps::{self, Done, program, top};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;
use testkit::{Command, Process};

/// The bandwidth of `GP3` in `disk.py`.
pub(crate) const GP3_BYTES_PER_S: f64 = 125.0 * 1024.0 * 1024.0;
const PREREQUISITES: &str = "test -w /dev/fuse && test -w /dev/loop-control && unshare --mount true \
    && command -v mkfs.xfs && command -v cc && command -v python3";

fn require_prerequisites() -> Done {
    if steps::works("sh", &["-c", PREREQUISITES]) {
        return Ok(());
    }
    Err("a modelled disk needs root, FUSE, loop devices, mkfs.xfs, cc and python3".to_owned())
}

/// A modelled gp3 volume, mounted in the namespace of its own process. Drop it after its users.
pub(crate) struct Gp3Volume {
    process: Process,
    pub(crate) path: PathBuf,
}

impl Gp3Volume {
    pub(crate) fn mount() -> Result<Self, String> {
        require_prerequisites()?;
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "python3", "-B"])
            .env("PYTHONPATH", python_path())
            .arg(top().join("scripts/src/bench/disks/gp3.py"));
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let output = BufReader::new(process.stdout.take().expect("the output is piped"));
        let path = output.lines().map_while(Result::ok).next();
        Ok(Self { process, path: path.ok_or("the modelled disk could not be mounted")?.into() })
    }

    /// A command that runs `program` where the volume is mounted, under the same process ID.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &self.process.id().to_string(), program]);
        command
    }
}

impl Drop for Gp3Volume {
    fn drop(&mut self) {
        // The wait closes standard input. A kill would leave the loop device behind.
        let _ = self.process.wait();
    }
}

/// Measures the loads in `only`, or all of them if it is empty.
pub(crate) fn run(only: &[String], with_kafka: bool, time_scale: Option<u8>) -> Done {
    require_prerequisites()?;
    steps::build_released_packages(&["weir", "loadgen"])?;
    let mut flags = vec![format!("--programs={}", program("").display())];
    flags.extend(only.iter().map(|load| format!("--only={load}")));
    flags.extend(time_scale.map(|scale| format!("--time-scale={scale}")));
    if with_kafka {
        flags.push(format!("--kafka-jars={}", kafka::libs_of(kafka::NEWEST)?.display()));
    }
    let mut args = vec!["--mount", "python3", "-Bu", "scripts/src/bench/disks/table.py"];
    args.extend(flags.iter().map(String::as_str));
    steps::run_with_env("unshare", &args, &[("PYTHONPATH", &python_path())])
}
