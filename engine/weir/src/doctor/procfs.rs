//! Looks up mounts, file locks and listening sockets in /proc, without disturbing their owners.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The type of the file system that holds an existing path, such as `ext4`.
pub(super) fn file_system(path: &Path) -> Option<String> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    mounted_type(&mounts, &path.canonicalize().ok()?).map(str::to_owned)
}

/// Returns the file system type of the mount that holds `path`, given the text of
/// /proc/self/mountinfo. That is the deepest mount point above `path`, and among equal ones the
/// last.
fn mounted_type<'m>(mounts: &'m str, path: &Path) -> Option<&'m str> {
    let above = mounts.lines().filter_map(|line| {
        let (fields, source) = line.split_once(" - ")?;
        let point = fields.split(' ').nth(4)?.replace("\\040", " ");
        path.starts_with(&point).then_some((point.len(), source.split(' ').next()?))
    });
    above.max_by_key(|(depth, _)| *depth).map(|(_, kind)| kind)
}

/// Returns the ID of the process that holds a lock on a file, from /proc/locks. Trying to take the
/// lock instead could make a starting broker fail.
pub(super) fn lock_holder(file: &Path) -> Option<u32> {
    let inode = fs::metadata(file).ok()?.ino();
    // Matches only the inode: on btrfs and overlayfs, /proc/locks and stat(2) differ in the device.
    let holder = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, "FLOCK", _, "WRITE", pid, locked, ..] = fields[..] else { return None };
        locked.ends_with(&format!(":{inode}")).then(|| pid.parse().ok())?
    };
    fs::read_to_string("/proc/locks").ok()?.lines().find_map(holder)
}

/// Whether a process listens on a TCP port. Returns `None` if this user may not inspect the
/// process.
pub(super) fn listens_on(pid: u32, port: u16) -> Option<bool> {
    const LISTEN: &str = "0A";
    let read =
        |name: &str| fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default();
    let socket = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] = fields[..] else { return None };
        local.ends_with(&format!(":{port:04X}")).then(|| format!("socket:[{inode}]"))
    };
    let sockets: Vec<String> = (read("tcp") + &read("tcp6")).lines().filter_map(socket).collect();
    let files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
    Some(targets.any(|target| sockets.iter().any(|socket| target.as_os_str() == socket.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_system_type_of_a_path_comes_from_its_deepest_and_latest_mount() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/sda rw\n\
                      2 1 0:2 / /my\\040data rw shared:1 - xfs /dev/sdb rw\n\
                      3 2 0:3 / /my\\040data rw - tmpfs none rw\n";
        assert_eq!(mounted_type(mounts, Path::new("/my data/a")), Some("tmpfs"));
        assert_eq!(mounted_type(mounts, Path::new("/my database")), Some("ext4"));
    }
}
