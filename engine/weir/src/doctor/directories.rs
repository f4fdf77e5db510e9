//! Checks a log directory: its owner, file system, direct I/O, sync time and free space.

use super::check::{Check, FREE_PERCENT_MIN, Findings, Status, size};
use super::{procfs, running};
use broker::server::HostPlan;
use broker::server::access::{self, Unwritable};
use config::Config;
use runtime::disk_probe::DiskProbe;
use runtime::volume::{self, Volume};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage::directory::reserve::Reserve;

/// The files that a running broker or controller keeps locked.
const LOCKS: [&str; 2] = ["lock", "__cluster_metadata-0/lock"];
/// A disk sync that takes longer than this gets a warning. Every write with acks=all waits for a
/// sync, so a slower sync dominates the write's latency.
const SLOW_SYNC: Duration = Duration::from_millis(20);

/// The directories in which the node stores records or the metadata log.
pub(super) fn all(config: &Config) -> Vec<PathBuf> {
    let is_set = config.set.get("metadata.log.dir").is_some_and(|dir| !dir.is_empty());
    // Without the setting, a controller uses whichever log directory already has its log.
    let mut dirs =
        if config.is_broker() || !is_set { config.data_dirs.clone() } else { Vec::new() };
    let metadata_dir = config.controller.as_ref().map(|controller| controller.dir.clone());
    dirs.extend(metadata_dir.filter(|dir| !dirs.contains(dir)));
    dirs
}

/// Returns the process ID of the node that holds the lock of this log directory, if one is running.
pub(super) fn running_node(dir: &Path) -> Option<u32> {
    let nodes = running::process_ids();
    LOCKS.iter().find_map(|lock| procfs::lock_holder(&dir.join(lock), &nodes))
}

pub(super) fn check(config: &Config, dir: &Path, findings: &Findings) {
    let Some(volume) = Volume::of(dir) else { return };
    let holds_records = config.is_broker() && config.data_dirs.iter().any(|one| one == dir);
    findings.add(file_system(dir, &volume.existing));
    let journal_bytes = if holds_records { missing_journal_bytes(config, dir) } else { 0 };
    findings.add(space(dir, &volume.existing, journal_bytes));
    if volume.writable.is_err() {
        return;
    }
    match DiskProbe::run(&volume.existing) {
        Ok(probe) => {
            if holds_records {
                findings.add(direct_io(dir, config.direct_io, probe.has_direct_io));
            }
            findings.add(sync_time(dir, probe.sync_time));
        }
        Err(error) if error.kind() == ErrorKind::Unsupported => findings.add(Check::warn(
            "disk.sync",
            format!("{}: not measured, because the file system has no O_TMPFILE", dir.display()),
            "use a local file system such as XFS or ext4",
        )),
        Err(error) => findings.add(Check::fail(
            "disk.sync",
            format!("{}: a test write failed: {error}", dir.display()),
            "check the free space, the mount and the kernel's log",
        )),
    }
}

pub(super) fn owner(config: &Config, dir: &Path) -> Check {
    let (name, user) = (dir.display(), volume::user_id());
    let checked = match access::check_directory(config, dir) {
        Err(Unwritable::Refused(why) | Unwritable::ReadOnly(why)) => Err(why),
        Ok(Some(Volume { writable: Ok(()), .. })) => access::check_files(config, dir, usize::MAX),
        Ok(_) => Err(format!("{name}: the file system does not report the directory as writable")),
    };
    let value = match (checked, std::fs::metadata(dir)) {
        (Err(why), _) => {
            return Check::of_message(Status::Fail, "dir.owner", &why, "check the mount");
        }
        (_, Ok(found)) => format!("{name}: owned by user {}, writable by user {user}", found.uid()),
        (_, Err(_)) => format!("{name}: does not exist, and user {user} can create it"),
    };
    Check::ok("dir.owner", value)
}

fn file_system(dir: &Path, existing: &Path) -> Check {
    let kind = procfs::file_system(existing).unwrap_or_else(|| "an unknown type".to_owned());
    let value = format!("{}: {kind}", dir.display());
    let risk = match kind.split('.').next().unwrap_or_default() {
        "tmpfs" | "ramfs" => "which loses all data at a reboot",
        "overlay" => "which is deleted with the container",
        "nfs" | "nfs4" | "cifs" | "smb3" | "9p" | "fuse" | "virtiofs" => {
            "whose locks and syncs depend on a server"
        }
        _ => return Check::ok("disk.filesystem", value),
    };
    Check::warn("disk.filesystem", format!("{value}, {risk}"), "use a volume with XFS or ext4")
}

/// The space that a start allocates for the journals of a directory that has none yet.
fn missing_journal_bytes(config: &Config, dir: &Path) -> u64 {
    if runtime::fs::list(&dir.join("journal")).is_ok_and(|names| !names.is_empty()) {
        return 0;
    }
    // Sizes the journals for this directory alone, so that another one that hangs cannot block it.
    let alone = Config { data_dirs: vec![dir.to_owned()], controller: None, ..config.clone() };
    HostPlan::of(&alone).map_or(0, |plan| plan.journal_bytes)
}

fn space(dir: &Path, existing: &Path, journal_bytes: u64) -> Check {
    let (name, total) = (dir.display(), runtime::fs::space(existing));
    let (total, (reserve, free)) = match (total, Reserve::of(existing).sizes()) {
        (Ok((0, _)), _) => return Check::ok("disk.space", format!("{name}: no size is reported")),
        (Ok((total, _)), Ok(sizes)) => (total.unsigned_abs(), sizes),
        (Err(error), _) | (_, Err(error)) => {
            return Check::fail("disk.space", format!("{name}: {error}"), "check the mount");
        }
    };
    // The broker keeps its reserve of space for a full disk only while twice that much is free.
    let needed = 2 * reserve + journal_bytes;
    let value = format!(
        "{name}: {} of {} is free, and {} {}",
        size(free),
        size(total),
        if journal_bytes > 0 { "the journals and the reserve need" } else { "the reserve needs" },
        size(needed)
    );
    const REMEDY: &str = "enlarge the volume, or delete data from it";
    if free < 2 * reserve {
        Check::fail("disk.space", value, REMEDY)
    } else if free < needed || free < total / 100 * FREE_PERCENT_MIN {
        Check::warn("disk.space", value, REMEDY)
    } else {
        Check::ok("disk.space", value)
    }
}

fn direct_io(dir: &Path, is_wanted: bool, is_supported: bool) -> Check {
    let name = dir.display();
    match (is_wanted, is_supported) {
        (true, true) => Check::ok("disk.direct-io", format!("{name}: O_DIRECT is supported")),
        (false, _) => Check::ok("disk.direct-io", format!("{name}: weir.direct.io=false")),
        (true, false) => Check::warn(
            "disk.direct-io",
            format!("{name}: O_DIRECT is not supported, so writes use the page cache"),
            "use XFS or ext4, or set weir.direct.io=false",
        ),
    }
}

fn sync_time(dir: &Path, time: Duration) -> Check {
    let value = format!("{}: a sync takes {:.2} ms", dir.display(), time.as_secs_f64() * 1000.0);
    if time > SLOW_SYNC {
        let remedy = "use a faster or less busy disk, because each acks=all write waits for a sync";
        return Check::warn("disk.sync", value, remedy);
    }
    Check::ok("disk.sync", value)
}
