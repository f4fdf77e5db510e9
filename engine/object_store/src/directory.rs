//! A directory as an object store, which the processes of one machine can share.
//!
//! An object is written and synced under `~temporary`, and then renamed to its key while one of the
//! files under `~locks` is locked. No key can name these directories, because keys have no tilde.

use crate::checksum::in_slices;
use crate::error::{ErrorKind, Failure};
use crate::object::{Listed, Version, WHOLE_BYTES_MAX, is_valid_key};
use crate::store::Store;
use aws::signing::hex;
use aws_lc_rs::digest;
use model::crc32c;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::clock::{self, Nanos};
use runtime::file::{File, OpenOptions};
use runtime::{Slice, fs, random, timer};
use std::cell::{Cell, OnceCell};
use std::io::{
    self,
    ErrorKind::{AlreadyExists, IsADirectory, NotADirectory, NotFound},
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const TEMPORARY: &str = "~temporary";
const LOCKS: &str = "~locks";
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// An unlocked temporary file of this age belongs to a process that has ended.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
const TRANSFER_BYTES: usize = 128 * 1024;
/// A delete removes empty directories, so a write may have to create its directory again.
const RENAME_ATTEMPTS: usize = 8;

/// What a write requires of the existing object.
#[derive(Clone, Copy)]
pub(crate) enum Condition<'a> {
    None,
    Absent,
    Is(&'a Version),
}

pub(crate) struct Directory {
    store: Arc<Store>,
    root: PathBuf,
    next_cleanup: Cell<Nanos>,
    /// The file without which the root is only a mount point. See `Bucket::set_anchor`.
    anchor: OnceCell<PathBuf>,
}

/// A file that is being written. Dropping it removes the file unless it was renamed.
struct Temporary {
    path: PathBuf,
    file: File,
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The exclusive right to change some keys: a bit within the process, and a file lock beyond it.
struct Lock<'a> {
    held: &'a AtomicU64,
    bit: u64,
    _file: File,
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        self.held.fetch_and(!self.bit, Ordering::Release);
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Self::lasting(
                ErrorKind::Denied,
                format!("{error}; check the permissions of the directory"),
            ),
            _ => Self::transient(error.to_string()),
        }
    }
}

/// Turns the errors that mean "no such object" into `None`.
fn existing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | IsADirectory) => Ok(None),
        result => result.map(Some),
    }
}

fn open(path: &Path) -> io::Result<Option<File>> {
    existing(File::open(path, OpenOptions::default()))
}

impl Directory {
    pub(crate) fn new(store: Arc<Store>, root: PathBuf) -> Self {
        Self { store, root, next_cleanup: Cell::default(), anchor: OnceCell::new() }
    }

    pub(crate) fn set_anchor(&self, key: &str) {
        self.anchor.get_or_init(|| self.root.join(key));
    }

    /// Creates a directory unless it exists. The volume can be unmounted at any step of an
    /// operation, so nothing is created directly in the root without the anchor. Every deeper path
    /// then fails in an empty mount point, because its parent is missing.
    fn create_below_root(&self, path: &Path) -> io::Result<()> {
        if let Some(anchor) = self.anchor.get().filter(|_| path.parent() == Some(&self.root)) {
            if !is_missing(path) {
                return Ok(());
            }
            open(anchor)?.ok_or(NotFound)?;
        }
        fs::create_dir(path)
            .or_else(|error| if error.kind() == AlreadyExists { Ok(()) } else { Err(error) })
    }

    /// Creates the root. No other operation does, so a root that disappears is an outage.
    pub(crate) async fn create(&self) -> Result<(), Failure> {
        let missing = self.root.ancestors().take_while(|path| is_missing(path)).count();
        fs::create_dir_all(&self.root)?;
        for parent in self.root.ancestors().skip(1).take(missing) {
            fs::sync_dir(parent).await?;
        }
        Ok(())
    }

    fn check_root(&self) -> Result<(), Failure> {
        if !is_missing(&self.root) {
            return Ok(());
        }
        let reason = format!(
            "the directory {} does not exist; create or mount it, or correct weir.remote.storage.url",
            self.root.display()
        );
        Err(Failure { is_location_missing: true, ..Failure::lasting(ErrorKind::Denied, reason) })
    }

    fn absent(&self) -> Failure {
        self.check_root().err().unwrap_or_else(Failure::not_found)
    }

    pub(crate) async fn get(&self, key: &str) -> Result<(Vec<u8>, Version), Failure> {
        let path = self.root.join(key);
        let bytes = read_whole(&path).await?.ok_or_else(|| self.absent())?;
        // The writer may not have synced the name yet, and the caller relies on what it reads.
        existing(fs::sync_dir(path.parent().unwrap_or(&self.root)).await)?;
        Ok((bytes.to_vec(), version_of(&[bytes]).await))
    }

    pub(crate) async fn get_parts(
        &self,
        key: &str,
        mut from: u64,
        end: u64,
        lengths: &[usize],
    ) -> Result<Vec<SharedBytes>, Failure> {
        let file = open(&self.root.join(key))?.ok_or_else(|| self.absent())?;
        if file.len()? < end {
            return Err(Failure::too_short());
        }
        let mut parts = Vec::with_capacity(lengths.len());
        for &length in lengths {
            parts.push(
                existing(read_exactly(&file, from, length).await)?
                    .ok_or_else(Failure::not_found)?,
            );
            from += length as u64;
        }
        Ok(parts)
    }

    pub(crate) async fn write(
        &self,
        key: &str,
        body: &[SharedBytes],
        condition: Condition<'_>,
    ) -> Result<(), Failure> {
        let temporary = self.write_temporary(body).await?;
        let path = self.root.join(key);
        let parent = path.parent().unwrap_or(&self.root);
        for _ in 0..RENAME_ATTEMPTS {
            if existing(self.create_parents(key).await)?.is_none() {
                continue;
            }
            let lock = self.lock(key).await?;
            let holds = match condition {
                Condition::None => true,
                Condition::Absent => open(&path)?.is_none(),
                Condition::Is(expected) => match read_whole(&path).await? {
                    Some(bytes) => version_of(&[bytes]).await == *expected,
                    None => false,
                },
            };
            if !holds {
                return Err(Failure::conflict());
            }
            // The rename is not asynchronous, so it cannot outlive the lock of a dropped future.
            match fs::rename(&temporary.path, &path) {
                Err(error) if error.kind() == NotFound => continue,
                renamed => renamed?,
            }
            drop(lock);
            existing(fs::sync_dir(parent).await)?;
            return Ok(());
        }
        Err(Failure::transient("the directory of the object cannot be created"))
    }

    /// Creates the directories between the root and a key durably.
    async fn create_parents(&self, key: &str) -> io::Result<()> {
        let mut path = self.root.clone();
        for name in Path::new(key).parent().into_iter().flatten() {
            self.create_below_root(&path.join(name))?;
            // Another writer may have created the directory without having synced it yet.
            fs::sync_dir(&path).await?;
            path.push(name);
        }
        Ok(())
    }

    async fn write_temporary(&self, body: &[SharedBytes]) -> Result<Temporary, Failure> {
        self.check_root()?;
        let directory = self.root.join(TEMPORARY);
        self.create_below_root(&directory)?;
        self.remove_abandoned(&directory).await;
        let path = directory.join(format!("{}-{:016x}", clock::unix_ms(), random::seed()));
        let file = File::open(&path, OpenOptions { create: true, write: true, direct: false })?;
        let temporary = Temporary { path, file };
        temporary.file.try_lock()?;
        let (mut position, mut slice) = (0, Slice::begin());
        for bytes in body.iter().flat_map(|piece| piece.chunks(TRANSFER_BYTES)) {
            let mut writer = ChunkWriter::with_capacity(bytes.len());
            writer.append(bytes);
            let mut ranges = vec![writer.disk_range(0..bytes.len())];
            temporary.file.write_at(&mut ranges, position, false).await?;
            position += bytes.len() as u64;
            slice.yield_if_over().await;
        }
        temporary.file.sync(false).await?;
        Ok(temporary)
    }

    async fn remove_abandoned(&self, directory: &Path) {
        if clock::now() < self.next_cleanup.get() {
            return;
        }
        self.next_cleanup.set(clock::now() + ABANDONED_AFTER);
        let before_ms = clock::unix_ms() - ABANDONED_AFTER.as_millis() as i64;
        for name in fs::list(directory).unwrap_or_default() {
            let created_ms = name.split_once('-').and_then(|(time, _)| time.parse::<i64>().ok());
            let path = directory.join(&name);
            if created_ms.is_some_and(|created_ms| created_ms < before_ms)
                && let Ok(Some(file)) = open(&path)
                && file.try_lock().unwrap_or(false)
            {
                drop(file);
                let _ = fs::remove_large_file(&path).await;
            }
        }
    }

    async fn lock(&self, key: &str) -> Result<Lock<'_>, Failure> {
        let number = crc32c::checksum(key.as_bytes()) % u64::BITS;
        let (held, bit) = (&self.store.held_locks, 1_u64 << number);
        let path = self.root.join(LOCKS).join(number.to_string());
        self.create_below_root(&self.root.join(LOCKS))?;
        let file = File::open(&path, OpenOptions { create: true, write: true, direct: false })?;
        let deadline = clock::now() + LOCK_TIMEOUT;
        while !file.try_lock()? || held.fetch_or(bit, Ordering::Acquire) & bit != 0 {
            if clock::now() >= deadline {
                let reason =
                    format!("another process holds the lock {}; resume or end it", path.display());
                return Err(Failure::transient(reason));
            }
            timer::sleep(LOCK_POLL_INTERVAL).await;
        }
        Ok(Lock { held, bit, _file: file })
    }

    /// Lists up to `limit` objects below `directory`, which is empty or ends with a slash.
    pub(crate) async fn list(&self, directory: &str, limit: usize) -> Result<Vec<Listed>, Failure> {
        let (mut objects, mut slice) = (Vec::new(), Slice::begin());
        let mut pending = self.children(directory)?.unwrap_or_default();
        while objects.len() < limit
            && let Some(key) = pending.pop()
        {
            if let Some(children) = self.children(&format!("{key}/"))? {
                pending.extend(children);
            } else if let Some(file) = open(&self.root.join(&key))? {
                objects.push(Listed { bytes: file.len()?, key });
            }
            slice.yield_if_over().await;
        }
        self.check_root()?;
        Ok(objects)
    }

    /// As in S3, a directory exists only while it holds an object.
    pub(crate) async fn list_directories(&self, directory: &str) -> Result<Vec<String>, Failure> {
        let (mut names, mut slice) = (Vec::new(), Slice::begin());
        for key in self.children(directory)?.unwrap_or_default() {
            if !self.list(&format!("{key}/"), 1).await?.is_empty() {
                names.push(key[directory.len()..].to_owned());
            }
            slice.yield_if_over().await;
        }
        self.check_root()?;
        Ok(names)
    }

    /// The keys of the entries of a directory, or `None` if it is not a directory.
    fn children(&self, directory: &str) -> io::Result<Option<Vec<String>>> {
        let names = existing(fs::list(&self.root.join(directory)))?;
        let key = |name: String| is_valid_key(&name).then(|| format!("{directory}{name}"));
        Ok(names.map(|names| names.into_iter().filter_map(key).collect()))
    }

    pub(crate) async fn delete(&self, keys: &[String]) -> Result<(), Failure> {
        self.check_root()?;
        let mut parents: Vec<&Path> = Vec::new();
        for key in keys {
            let _lock = self.lock(key).await?;
            existing(fs::remove_large_file(&self.root.join(key)).await)?;
            parents.extend(Path::new(key).parent());
        }
        parents.sort_unstable();
        parents.dedup();
        for parent in parents {
            existing(fs::sync_dir(&self.root.join(parent)).await)?;
            for directory in parent.ancestors().filter(|path| !path.as_os_str().is_empty()) {
                if fs::remove_dir(&self.root.join(directory)).is_err() {
                    break;
                }
            }
        }
        Ok(())
    }
}

fn is_missing(directory: &Path) -> bool {
    // A simulated disk can list a directory but cannot open it.
    !matches!(open(&directory.join(".")), Ok(Some(_)))
        && matches!(existing(fs::list(directory)), Ok(None))
}

async fn read_whole(path: &Path) -> io::Result<Option<SharedBytes>> {
    let Some(file) = open(path)? else { return Ok(None) };
    let length = file.len()?;
    if length > WHOLE_BYTES_MAX as u64 {
        return Err(io::Error::other(format!("the object exceeds {WHOLE_BYTES_MAX} bytes")));
    }
    existing(read_exactly(&file, 0, length as usize).await)
}

/// Reads in slices, because the kernel copies cached pages on the calling thread.
async fn read_exactly(file: &File, from: u64, length: usize) -> io::Result<SharedBytes> {
    let (mut writer, mut slice) = (ChunkWriter::to_fill(length.max(1)), Slice::begin());
    while writer.filled() < length {
        let (position, left) = (from + writer.filled() as u64, length - writer.filled());
        let (read, returned) = file.read_at(writer, position, left.min(TRANSFER_BYTES)).await;
        writer = returned;
        if read? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        slice.yield_if_over().await;
    }
    Ok(writer.share(0..length))
}

pub(crate) async fn version_of(body: &[SharedBytes]) -> Version {
    let mut context = digest::Context::new(&digest::SHA256);
    in_slices(body, |bytes| context.update(bytes)).await;
    Version(hex(context.finish().as_ref()))
}
