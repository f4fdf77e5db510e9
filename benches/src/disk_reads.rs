//! Forces a broker to read from the disk, and observes that it does.

use std::path::Path;
use testkit::Command;

/// Removes the files of more than 1 MiB below `dir` from the page cache.
pub(crate) fn evict(dir: &Path) {
    let dd = "-type f -size +1M -exec dd of={} oflag=nocache conv=nocreat,notrunc,fdatasync count=0 status=none ;";
    let status = Command::new("find").arg(dir).args(dd.split(' ')).status();
    assert!(status.expect("find is installed").success(), "the data directory is readable");
}

/// The bytes that a process has read from block devices.
pub(crate) fn bytes(pid: u32) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{pid}/io")).expect("the kernel counts I/O");
    io.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).expect("a count")
}
