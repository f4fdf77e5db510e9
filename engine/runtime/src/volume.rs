//! The volume that holds a directory, or will hold it once the directory has been created.
#![allow(unsafe_code)]

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Facts about a real file system. Looking them up changes nothing on it.
pub struct Volume {
    /// The path that was examined: the directory itself, or its nearest existing ancestor.
    pub existing: PathBuf,
    /// The device ID (`st_dev`), which is equal for directories on the same file system.
    pub device: u64,
    /// The size of the file system; 0 if it does not report one.
    pub total_bytes: u64,
    /// Whether this process may create files in `existing`.
    pub writable: io::Result<()>,
}

impl Volume {
    /// Examines the file system that holds `dir`, or its nearest existing ancestor. Returns `None`
    /// if the path cannot be examined, or leads through something that is no directory.
    #[must_use]
    pub fn of(dir: &Path) -> Option<Self> {
        let absolute = std::path::absolute(dir).ok()?;
        let found = |path: &Path| Some((path.to_owned(), std::fs::metadata(path).ok()?));
        let (existing, metadata) = absolute.ancestors().find_map(found)?;
        let (total_bytes, _) = crate::fs::space(&existing).ok().filter(|_| metadata.is_dir())?;
        let name = CString::new(existing.as_os_str().as_bytes()).ok()?;
        // Ask for write access with eaccess, because creating a file would change the directory.
        // SAFETY: `name` is terminated.
        let denied = unsafe { libc::eaccess(name.as_ptr(), libc::W_OK | libc::X_OK) } < 0;
        let writable = if denied { Err(io::Error::last_os_error()) } else { Ok(()) };
        Some(Self { existing, device: metadata.dev(), total_bytes: total_bytes as u64, writable })
    }
}

/// The effective user ID of this process.
#[must_use]
pub fn user_id() -> u32 {
    // SAFETY: the call only returns a number.
    unsafe { libc::geteuid() }
}
