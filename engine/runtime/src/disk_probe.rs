//! Measures a real disk with a file that has no name, so that its directory stays unchanged.

use crate::clock;
use crate::file::{BLOCK_BYTES, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

const SYNCS_MAX: u64 = 7;
/// The measurement of a disk's sync time stops after this duration, so a slow disk gets fewer
/// syncs.
const TIME_MAX: Duration = Duration::from_millis(500);

/// What the file system of a directory supports, and how fast it is.
#[derive(Clone, Copy, Debug)]
pub struct DiskProbe {
    /// Whether the directory's file system supports direct I/O, which bypasses the page cache.
    pub has_direct_io: bool,
    /// The median time to append one block and make it durable.
    pub sync_time: Duration,
}

impl DiskProbe {
    /// Measures the sync time and the direct I/O support of the file system that holds `dir`, using
    /// an unnamed temporary file. This blocks the calling thread for a few syncs.
    ///
    /// # Errors
    /// A write failed. The kind is `Unsupported` if the file system has no unnamed files.
    pub fn run(dir: &Path) -> io::Result<Self> {
        let mut options = std::fs::OpenOptions::new();
        let opened = options.read(true).write(true).custom_flags(libc::O_TMPFILE).open(dir);
        let file = opened.map_err(|error| match error.raw_os_error() {
            Some(libc::EOPNOTSUPP | libc::EISDIR) => io::ErrorKind::Unsupported.into(),
            _ => error,
        })?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let direct = OpenOptions { create: false, write: true, direct: true };
        let has_direct_io = File::open(Path::new(&path), direct).is_ok_and(|file| file.is_direct());
        let (until, mut times) = (clock::now() + TIME_MAX, Vec::new());
        for block in 0..SYNCS_MAX {
            let started = clock::now();
            file.write_all_at(&[0xa5; BLOCK_BYTES], block * BLOCK_BYTES as u64)?;
            file.sync_data()?;
            times.push(clock::now().since(started));
            if clock::now() >= until {
                break;
            }
        }
        times.sort_unstable();
        Ok(Self { has_direct_io, sync_time: Duration::from_nanos(times[times.len() / 2]) })
    }
}
