//! `bench disks`: produce latency and IOPS of Weir and Apache Kafka on modelled disks.
//!
//! In: built programs. Out: a table. Never: a real block device, or a mount that others can see.
//!
//! `table.py` has the loads. It is a script because loop devices need ioctls, and xtask has no
//! unsafe code.

use crate::support::kafka;
use crate::support::steps::{self, Done, program};

const PREREQUISITES: &str = "test -w /dev/fuse && test -w /dev/loop-control && unshare --mount true \
    && command -v mkfs.xfs && command -v cc && command -v python3";

/// Measures the loads in `only`, or all of them if it is empty.
pub(crate) fn run(only: &[String], with_kafka: bool, time_scale: Option<u8>) -> Done {
    if !steps::works("sh", &["-c", PREREQUISITES]) {
        return Err(
            "bench disks needs root, FUSE, loop devices, mkfs.xfs, cc and python3".to_owned()
        );
    }
    steps::build_released_packages(&["weir", "loadgen"])?;
    let mut flags = vec![format!("--programs={}", program("").display())];
    flags.extend(only.iter().map(|load| format!("--only={load}")));
    flags.extend(time_scale.map(|scale| format!("--time-scale={scale}")));
    if with_kafka {
        flags.push(format!("--kafka-jars={}", kafka::libs_of(kafka::NEWEST)?.display()));
    }
    let mut args = vec!["--mount", "python3", "-Bu", "scripts/src/bench/disks/table.py"];
    args.extend(flags.iter().map(String::as_str));
    steps::run("unshare", &args)
}
