//! Operations on paths and directories. Rare calls are synchronous; calls whose number grows with
//! the load go through the I/O back end.
#![allow(clippy::disallowed_methods)]
#![allow(unsafe_code)]

use crate::buffer::ChunkWriter;
use crate::file::{BLOCK_BYTES, File, OpenOptions};
use crate::op::{Op, result_of};
use crate::submit::submit;
use crate::thread_core::with_simulation;
use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Creates a directory and its parents. Each is durable only after an fsync of its parent.
///
/// # Errors
/// As mkdir(2).
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    with_simulation(|simulation| simulation.create_dir_all(path))
        .unwrap_or_else(|| std::fs::create_dir_all(path))
}

/// The names in a directory, sorted.
///
/// # Errors
/// As opendir(3).
pub fn list(path: &Path) -> io::Result<Vec<String>> {
    if let Some(names) = with_simulation(|simulation| simulation.list(path)) {
        return names;
    }
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// Renames a file, replacing any file at `to`.
///
/// # Errors
/// As rename(2).
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    with_simulation(|simulation| simulation.rename(from, to))
        .unwrap_or_else(|| std::fs::rename(from, to))
}

/// Gives a file a second name.
///
/// # Errors
/// As link(2).
pub fn hard_link(from: &Path, to: &Path) -> io::Result<()> {
    with_simulation(|simulation| simulation.hard_link(from, to))
        .unwrap_or_else(|| std::fs::hard_link(from, to))
}

/// Removes a file.
///
/// # Errors
/// As unlink(2).
pub fn remove_file(path: &Path) -> io::Result<()> {
    with_simulation(|simulation| simulation.remove_file(path))
        .unwrap_or_else(|| std::fs::remove_file(path))
}

/// Like `rename`, but a stalled disk does not block the thread.
///
/// # Errors
/// As rename(2).
pub async fn rename_async(from: &Path, to: &Path) -> io::Result<()> {
    if let Some(result) = with_simulation(|simulation| simulation.rename(from, to)) {
        return result;
    }
    let [from, to] = [from, to].map(|path| CString::new(path.as_os_str().as_bytes()));
    let (result, _) = submit(Op::Rename { from: from?, to: to? }).await;
    result_of(result).map(drop)
}

/// Removes a file of any size without blocking the thread.
///
/// # Errors
/// As unlink(2).
pub async fn remove_large_file(path: &Path) -> io::Result<()> {
    if let Some(result) = with_simulation(|simulation| simulation.remove_file(path)) {
        return result;
    }
    let path = CString::new(path.as_os_str().as_bytes())?;
    let (result, _) = submit(Op::Unlink { path }).await;
    result_of(result).map(drop)
}

/// Removes a directory and everything in it.
///
/// # Errors
/// As unlink(2) and rmdir(2).
pub fn remove_dir_all(path: &Path) -> io::Result<()> {
    with_simulation(|simulation| simulation.remove_dir_all(path))
        .unwrap_or_else(|| std::fs::remove_dir_all(path))
}

/// Removes an empty directory.
///
/// # Errors
/// As rmdir(2).
pub fn remove_dir(path: &Path) -> io::Result<()> {
    with_simulation(|simulation| simulation.remove_dir(path))
        .unwrap_or_else(|| std::fs::remove_dir(path))
}

/// Creates one directory, which must not exist. It is durable only after an fsync of its parent.
///
/// # Errors
/// As mkdir(2).
pub fn create_dir(path: &Path) -> io::Result<()> {
    with_simulation(|simulation| simulation.create_dir(path))
        .unwrap_or_else(|| std::fs::create_dir(path))
}

/// Fsyncs a directory, which makes its entries durable.
///
/// # Errors
/// As open(2) and fsync(2).
pub async fn sync_dir(path: &Path) -> io::Result<()> {
    if let Some(result) = with_simulation(|simulation| simulation.sync_dir(path)) {
        match result {
            Some(result) => return result,
            // The simulated machine has stopped, so the call never returns.
            None => std::future::pending::<()>().await,
        }
    }
    File::open(path, OpenOptions::default())?.sync(false).await
}

/// The modification time of a file in milliseconds since the Unix epoch, or 0 under simulation.
///
/// # Errors
/// As stat(2).
pub fn modified_ms(path: &Path) -> io::Result<i64> {
    if with_simulation(|_| ()).is_some() {
        return Ok(0);
    }
    let modified = std::fs::metadata(path)?.modified()?;
    let since = modified.duration_since(std::time::UNIX_EPOCH).map_err(io::Error::other)?;
    Ok(since.as_millis() as i64)
}

/// Makes all data and directory entries durable on the file system that holds `path`. This blocks
/// the thread, so it is meant for startup.
///
/// # Errors
/// As syncfs(2), which reports failed writes since Linux 5.8.
pub async fn sync_file_system(path: &Path) -> io::Result<()> {
    if let Some(result) = with_simulation(|simulation| simulation.sync_everything(path)) {
        match result {
            Some(result) => return result,
            // The simulated machine has stopped, so the call never returns.
            None => std::future::pending::<()>().await,
        }
    }
    let dir = File::open(path, OpenOptions::default())?;
    // SAFETY: `dir` keeps the descriptor open.
    if unsafe { libc::syncfs(dir.raw_fd()) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Reads a whole small file.
///
/// # Errors
/// As open(2) and read(2).
pub async fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path, OpenOptions::default())?;
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let (result, writer) = file.read_at(ChunkWriter::with_capacity(len.max(1)), 0, len).await;
    result?;
    Ok(writer.bytes().to_vec())
}

/// Reads a whole small file from the disk, because the page cache would hide its corruption.
///
/// # Errors
/// As open(2) and read(2).
pub async fn read_uncached(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path, OpenOptions { direct: true, ..OpenOptions::default() })?;
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let len = len.max(1).next_multiple_of(BLOCK_BYTES);
    let (result, writer) = file.read_at(ChunkWriter::with_capacity(len), 0, len).await;
    result.map(|_| writer.bytes().to_vec())
}

/// Whether the disk cannot return the data. File systems with checksums have their own errors.
#[must_use]
pub fn is_unreadable(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG | libc::EUCLEAN | libc::ENODATA))
}

/// Replaces a small file atomically and durably: a power cut leaves either the old or the new
/// contents. It writes and fsyncs `path.tmp`, renames it, and fsyncs the directory.
///
/// # Errors
/// As write(2), fsync(2) and rename(2).
pub async fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, bytes, |_| ()).await
}

/// Like `replace`, for a file that `overwrite` must be able to change on a full disk.
///
/// # Errors
/// As `replace`.
pub async fn replace_for_overwrites(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, bytes, File::disable_copy_on_write).await
}

async fn replace_with(path: &Path, bytes: &[u8], prepare: fn(&File)) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    let file = File::create_empty(&temporary).await?;
    prepare(&file);
    write_into(file, bytes).await?.sync(false).await?;
    rename_async(&temporary, path).await?;
    sync_dir(path.parent().unwrap_or(Path::new("."))).await
}

/// Like `replace`, but the file is durable only after the next `sync_file_system`. A power cut
/// before that may leave any contents. This is meant for many files at once, whose reader can
/// detect incomplete contents.
///
/// # Errors
/// As write(2) and rename(2).
pub async fn replace_before_sync(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    write_whole(&temporary, bytes).await?;
    rename_async(&temporary, path).await
}

/// Durably overwrites a small file in place, or creates it. The file's blocks are reused, so this
/// works on a full disk once `replace_for_overwrites` has created the file.
///
/// A power cut may leave a mix of old and new bytes, so the caller must keep two checksummed
/// copies. A new file is durable only after an fsync of its directory.
///
/// # Errors
/// As open(2), write(2) and fsync(2).
pub async fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let options = OpenOptions { create: true, write: true, direct: false };
    let file = File::open(path, options)?;
    let padded = bytes.len().next_multiple_of(BLOCK_BYTES);
    let mut writer = ChunkWriter::with_capacity(padded);
    writer.append(bytes);
    file.write_at(&mut vec![writer.disk_range(0..padded)], 0, false).await?;
    file.sync(false).await
}

/// The errors after which a retry may succeed, such as a lack of disk space, descriptors or memory.
const TRANSIENT_ERRNOS: [i32; 9] = [
    libc::ENOSPC,
    libc::EDQUOT,
    libc::EMFILE,
    libc::ENFILE,
    libc::ENOMEM,
    libc::EINTR,
    libc::EAGAIN,
    libc::ENOBUFS,
    libc::ECANCELED,
];

/// Whether a retry of the failed operation may succeed, as after a full disk.
#[must_use]
pub fn is_transient(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|errno| TRANSIENT_ERRNOS.contains(&errno))
}

/// Whether an operation failed because the disk is full or the quota is used up.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

/// Replaces several small files as `replace` does, but writes all temporary files before it renames
/// any. A lack of disk space or descriptors in that phase therefore changes nothing. Returns the
/// paths that failed otherwise, each with its error.
///
/// # Errors
/// A transient error. No file was changed.
pub async fn replace_all(paths: &[PathBuf], bytes: &[u8]) -> io::Result<Vec<(PathBuf, io::Error)>> {
    let (mut written, mut failed) = (Vec::new(), Vec::new());
    for path in paths {
        let temporary = path.with_added_extension("tmp");
        let result = match write_whole(&temporary, bytes).await {
            Ok(file) => file.sync(false).await,
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => written.push((temporary, path)),
            Err(error) if is_transient(&error) => {
                let written = written.into_iter().map(|(temporary, _)| temporary);
                written.chain([temporary]).for_each(|path| drop(remove_file(&path)));
                return Err(error);
            }
            Err(error) => failed.push((path.clone(), error)),
        }
    }
    for (temporary, path) in written {
        let parent = path.parent().unwrap_or(Path::new("."));
        let result = match rename(&temporary, path) {
            Ok(()) => sync_dir(parent).await,
            failed => failed,
        };
        failed.extend(result.err().map(|error| (path.clone(), error)));
    }
    Ok(failed)
}

/// Writes the given `ranges` of `bytes` to the same positions of an existing file, truncates the
/// file if it is longer than `bytes`, and fsyncs it.
///
/// # Errors
/// As open(2), write(2) and fsync(2). The file may then be partly written.
pub async fn patch(path: &Path, bytes: &[u8], ranges: &[std::ops::Range<usize>]) -> io::Result<()> {
    let file = File::open(path, OpenOptions { write: true, ..OpenOptions::default() })?;
    for range in ranges {
        let mut writer = ChunkWriter::with_capacity(range.len());
        writer.append(&bytes[range.clone()]);
        file.write_at(&mut vec![writer.disk_range(0..range.len())], range.start as u64, false)
            .await?;
    }
    if file.len()? > bytes.len() as u64 {
        file.set_len(bytes.len() as u64)?;
    }
    file.sync(false).await
}

/// Creates or truncates a file and writes `bytes` to it, without an fsync.
async fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<File> {
    write_into(File::create_empty(path).await?, bytes).await
}

async fn write_into(file: File, bytes: &[u8]) -> io::Result<File> {
    let mut writer = ChunkWriter::with_capacity(bytes.len().max(1));
    writer.append(bytes);
    if !bytes.is_empty() {
        let mut pieces = vec![writer.disk_range(0..bytes.len())];
        file.write_at(&mut pieces, 0, false).await?;
    }
    Ok(file)
}

/// The total size of the file system that holds `path`, and the bytes available to this process.
///
/// # Errors
/// As statvfs(3).
pub fn space(path: &Path) -> io::Result<(i64, i64)> {
    if let Some(space) = with_simulation(|simulation| simulation.space()) {
        return Ok(space);
    }
    let name = CString::new(path.as_os_str().as_bytes()).map_err(io::Error::other)?;
    // SAFETY: `statvfs` is a plain C structure, for which all zeroes is a valid value.
    let mut stat: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: `name` is NUL-terminated, and `stat` is valid for the call to write.
    if unsafe { libc::statvfs(name.as_ptr(), &raw mut stat) } < 0 {
        return Err(io::Error::last_os_error());
    }
    let bytes =
        |blocks: u64| i64::try_from(blocks.saturating_mul(stat.f_frsize)).unwrap_or(i64::MAX);
    Ok((bytes(stat.f_blocks), bytes(stat.f_bavail)))
}

/// A uniquely named directory that is removed with its contents on drop.
pub struct TemporaryDir {
    path: PathBuf,
    /// The lock file, which stays locked while the owner lives.
    _in_use: std::fs::File,
}

/// The extension of the lock file next to a temporary directory.
const IN_USE: &str = "in-use";
/// The minimum age of a lock file that `sweep` removes. A newer file may not be locked yet.
const ABANDONED_AFTER_MS: i64 = 60_000;

impl TemporaryDir {
    /// Creates `prefix-<random>` under `parent`.
    ///
    /// # Errors
    /// As mkdir(2).
    pub fn new(parent: &Path, prefix: &str) -> io::Result<Self> {
        let path = parent.join(format!("{prefix}-{:016x}", crate::random::seed()));
        std::fs::create_dir_all(parent)?;
        let mut open = std::fs::OpenOptions::new();
        let in_use = open.create(true).append(true).open(path.with_extension(IN_USE))?;
        in_use.lock()?;
        std::fs::create_dir(&path)?;
        Ok(Self { path, _in_use: in_use })
    }

    /// Removes the temporary directories of killed processes under `parent`, calling
    /// `before_removal` for each.
    pub fn sweep(parent: &Path, prefix: &str, before_removal: impl Fn(&Path)) {
        let now_ms = crate::clock::unix_ms();
        for name in list(parent).unwrap_or_default() {
            let random = name.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('-'));
            let random = random.and_then(|rest| rest.strip_suffix(IN_USE)?.strip_suffix('.'));
            let is_ours = random.is_some_and(|text| u64::from_str_radix(text, 16).is_ok());
            let path = parent.join(&name);
            let is_old = modified_ms(&path).is_ok_and(|at| at + ABANDONED_AFTER_MS < now_ms);
            if !is_ours || !is_old {
                continue;
            }
            let in_use = std::fs::OpenOptions::new().append(true).open(&path);
            if in_use.is_ok_and(|file| file.try_lock().is_ok()) {
                before_removal(&path.with_extension(""));
                let _ = std::fs::remove_dir_all(path.with_extension(""));
                let _ = std::fs::remove_file(&path);
            }
        }
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
        let _ = std::fs::remove_file(self.path.with_extension(IN_USE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, SystemTime};

    #[test]
    fn sweep_removes_only_the_temporary_directories_of_killed_processes() {
        let parent = TemporaryDir::new(&std::env::temp_dir(), "sweeping").unwrap();
        let in_use = TemporaryDir::new(parent.path(), "data").unwrap();
        let make = |name: &str| {
            std::fs::create_dir(parent.path().join(name)).unwrap();
            std::fs::write(parent.path().join(name).with_extension(IN_USE), "").unwrap();
        };
        for name in ["data-00000000000000aa", "data-00000000000000bb", "other-00000000000000cc"] {
            make(name);
        }
        std::fs::create_dir(parent.path().join("data-mine")).unwrap();
        for name in list(parent.path()).unwrap() {
            // Backdate all lock files except that of "data-…bb", which must look too new to remove.
            if !name.contains("bb") && name.ends_with(IN_USE) {
                let mut open = std::fs::OpenOptions::new();
                let file = open.append(true).open(parent.path().join(name)).unwrap();
                file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(9)).unwrap();
            }
        }
        TemporaryDir::sweep(parent.path(), "data", |dir| {
            assert!(dir.ends_with("data-00000000000000aa"))
        });
        let left = list(parent.path()).unwrap();
        assert!(!left.iter().any(|name| name.contains("00000000aa")), "{left:?}");
        assert!(in_use.path().exists() && left.len() == 7, "{left:?}");
    }
}
