//! Creates shared-memory tail cache files, and finds and reads those that a killed process left
//! behind.
#![allow(clippy::disallowed_methods)]

use crate::lasting::{self, Head, LABEL_BYTES, NAME, RecoveredChunk, TailMemory};
use crate::thread_core::with_simulation;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// An unreadable file, such as one from a newer version, is removed at this age.
const UNREADABLE_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// A dying process closes its files one by one. This is the longest wait for its lock on the tail
/// cache after it has released its log directory.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// A random ID that distinguishes one run of a process from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run(u64);

impl Run {
    /// Generates a new ID.
    #[must_use]
    pub fn fresh() -> Self {
        Self(crate::random::seed())
    }

    /// Parses the `Display` form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }

    /// The ID of the process run that created a tail cache file, if the file's name includes it.
    #[must_use]
    pub fn of(memory: &Path) -> Option<Self> {
        Self::parse(memory.file_name()?.to_str()?.strip_prefix(NAME)?.split_once('-')?.0)
    }
}

impl std::fmt::Display for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Creates up to `bytes` of shared memory under `dir`, allocated on demand, for the broker whose
/// log directory is `owner`. The file's name identifies the `run` that created it.
///
/// # Errors
/// `dir` is not on a tmpfs, or the tmpfs is full; otherwise as open(2).
pub fn make(
    dir: &Path,
    owner: &Path,
    run: Option<Run>,
    bytes: usize,
) -> io::Result<Arc<TailMemory>> {
    let run = run.map_or(String::new(), |run| format!("{run}-"));
    let path = dir.join(format!("{NAME}{run}{:016x}", crate::random::seed()));
    let is_simulated = with_simulation(|_| ()).is_some();
    let memory = TailMemory::create(path, &absolute_path(owner), bytes, is_simulated)?;
    with_simulation(|simulation| simulation.keep_memory(&memory));
    Ok(memory)
}

/// Makes a path absolute, so that it is valid for processes with another working directory.
fn absolute_path(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The tail cache file of a killed process.
pub struct OrphanedMemory {
    /// The path of the file.
    pub path: PathBuf,
    /// The log directory of the broker that created the file.
    pub owner: PathBuf,
    source: MemorySource,
}

enum MemorySource {
    File { file: File, units: usize },
    Simulated(Arc<TailMemory>),
}

impl OrphanedMemory {
    /// Finds the files that dead processes of this user left under `dir`. An unreadable file is
    /// skipped, and removed once it is a day old. Several processes may search at once. The caller
    /// must be the current owner of the log directory `owner`.
    ///
    /// Each item holds a file descriptor, and other brokers may have left more files than this
    /// process can open. The files are therefore opened one by one, and the caller must drop those
    /// that it does not need before it advances.
    pub fn find(dir: &Path, owner: &Path) -> impl Iterator<Item = Self> + use<> {
        let simulated = with_simulation(|simulation| simulation.memories());
        let names = if simulated.is_some() { None } else { crate::fs::list(dir).ok() };
        let names = names.into_iter().flatten().filter(|name| name.starts_with(NAME));
        let paths = Vec::from_iter(names.map(|name| dir.join(name)));
        let mut simulated = simulated.unwrap_or_default();
        simulated.retain(|left| left.is_linked() && left.path().parent() == Some(dir));
        let simulated = simulated.into_iter().map(|memory| Self {
            path: memory.path().to_owned(),
            owner: memory.owner().to_owned(),
            source: MemorySource::Simulated(memory),
        });
        let owner = absolute_path(owner);
        simulated.chain(paths.into_iter().filter_map(move |path| Self::open_orphan(path, &owner)))
    }

    fn open_orphan(path: PathBuf, owner: &Path) -> Option<Self> {
        let file = lasting::open_own(&path).ok()?;
        if !is_orphaned(&file, owner) {
            return None;
        }
        let is_old = age(&file) > UNREADABLE_RETENTION;
        let read = Self::read(path.clone(), file);
        if read.is_err() && is_old {
            let _ = std::fs::remove_file(path);
        }
        read.ok()
    }

    /// The tail cache files under `dir` that `find` skips because they cannot be opened or their
    /// header is invalid, each with the error.
    #[must_use]
    pub fn unusable(dir: &Path) -> Vec<(PathBuf, io::Error)> {
        let names = with_simulation(|_| Vec::new()).or_else(|| crate::fs::list(dir).ok());
        let names = names.into_iter().flatten().filter(|name| name.starts_with(NAME));
        let why = |path: PathBuf| {
            let read = lasting::open_own(&path).and_then(|file| Self::read(path.clone(), file));
            read.err().filter(|why| why.kind() != io::ErrorKind::NotFound).map(|why| (path, why))
        };
        names.map(|name| dir.join(name)).filter_map(why).collect()
    }

    /// Whether the file belongs to the log directory `owner`.
    #[must_use]
    pub fn is_of(&self, owner: &Path) -> bool {
        self.owner == absolute_path(owner)
    }

    /// Opens a tail cache file, even one of a running process.
    ///
    /// # Errors
    /// As open(2) and read(2), or the file is corrupt or from another boot or version.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::read(path.to_owned(), File::open(path)?)
    }

    fn read(path: PathBuf, file: File) -> io::Result<Self> {
        let unknown =
            || io::Error::other("the tail cache file is corrupt, or from another boot or version");
        let Head { units, owner } = Head::read(&file)?.ok_or_else(unknown)?;
        Ok(Self { path, owner, source: MemorySource::File { file, units } })
    }

    /// Reads the chunks with valid (published) bytes from the orphaned tail cache file, skipping
    /// those whose label `is_label` rejects. A label may contain arbitrary bytes.
    ///
    /// # Errors
    /// As read(2).
    pub fn chunks(
        &self,
        is_label: impl Fn(&[u8; LABEL_BYTES]) -> bool,
    ) -> io::Result<Vec<RecoveredChunk>> {
        match &self.source {
            MemorySource::Simulated(memory) => {
                Ok(memory.chunks().into_iter().filter(|chunk| is_label(&chunk.label)).collect())
            }
            MemorySource::File { file, units } => lasting::chunks_of(file, *units, is_label),
        }
    }

    /// Discards a chunk by resetting its published length to 0, and then frees its memory.
    ///
    /// # Errors
    /// As write(2) and fallocate(2).
    pub fn forget(&self, chunk: &RecoveredChunk) -> io::Result<()> {
        match &self.source {
            MemorySource::File { file, units } => {
                lasting::forget_in(file, chunk.unit)?;
                lasting::release_units(file, *units, chunk.unit, Some(chunk.unit + chunk.units()))
            }
            MemorySource::Simulated(memory) => {
                memory.forget(chunk.unit);
                Ok(())
            }
        }
    }

    /// How long the tail cache file is known to have been orphaned: the time since any process
    /// first called this method for it. The file's modification time only shows when its owner
    /// started, because writes through a mapping do not update it.
    #[must_use]
    pub fn orphaned_for(&self) -> Duration {
        let MemorySource::File { file, .. } = &self.source else { return Duration::ZERO };
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as u32;
        let found_s = lasting::first_found_s(file, now_s).unwrap_or(now_s);
        Duration::from_secs(now_s.saturating_sub(found_s).into())
    }

    /// Frees all memory of the orphaned tail cache file except that of `chunks`, which must be all
    /// of its chunks with valid bytes, in order.
    ///
    /// # Errors
    /// As fallocate(2).
    pub fn shrink(&self, chunks: &[RecoveredChunk]) -> io::Result<()> {
        let MemorySource::File { file, units } = &self.source else { return Ok(()) };
        let mut free_from = 0;
        for chunk in chunks {
            if free_from < chunk.unit {
                lasting::release_units(file, *units, free_from, Some(chunk.unit))?;
            }
            free_from = free_from.max(chunk.unit + chunk.units());
        }
        lasting::release_units(file, *units, free_from, None)
    }

    /// Removes the file.
    ///
    /// # Errors
    /// As unlink(2).
    pub fn remove(&self) -> io::Result<()> {
        match &self.source {
            MemorySource::File { .. } => std::fs::remove_file(&self.path),
            MemorySource::Simulated(memory) => {
                memory.remove();
                Ok(())
            }
        }
    }
}

/// Whether the process that created the file has exited. An earlier process for the log directory
/// `owner` is dead or dying, so this waits briefly for its lock.
fn is_orphaned(file: &File, owner: &Path) -> bool {
    let until = Instant::now() + LOCK_RELEASE_TIMEOUT;
    // The lock is shared, because another starting process may be examining this broker's file.
    while file.try_lock_shared().is_err() {
        let was_owners = Head::read(file).is_ok_and(|head| head.is_some_and(|h| h.owner == owner));
        if !was_owners || Instant::now() > until {
            return false;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    true
}

fn age(file: &File) -> Duration {
    let created = file.metadata().and_then(|file| file.modified());
    created.ok().and_then(|created| created.elapsed().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer::{ChunkPool, ChunkWriter};
    use crate::fs::TemporaryDir;
    use crate::lasting::UNIT_BYTES;
    use std::os::unix::fs::{FileExt, MetadataExt};

    /// Creates a test directory under `/dev/shm` that serves as the broker's log directory and also
    /// holds its tail cache files. In `/dev/shm` itself, a broker that another test starts would
    /// remove the files.
    fn directory() -> TemporaryDir {
        TemporaryDir::new(Path::new("/dev/shm"), "lasting").unwrap()
    }

    fn left(owner: &Path) -> Vec<OrphanedMemory> {
        OrphanedMemory::find(owner, owner).filter(|left| left.owner == owner).collect()
    }

    #[test]
    fn pages_are_allocated_on_demand_and_released_around_the_chunks_in_use() {
        use std::os::unix::fs::MetadataExt;
        let dir = directory();
        let memory = make(dir.path(), dir.path(), None, 64 << 20).unwrap();
        let kib = || std::fs::metadata(memory.path()).unwrap().blocks() / 2;
        let mut pool = ChunkPool::in_shared_memory(128 * 1024, &memory);
        // A tmpfs may be mounted to use huge pages for everything.
        let empty = kib();
        assert!(empty <= 2048, "{empty}");
        let mut chunks: Vec<_> = (0..64).map(|_| pool.allocate()).collect();
        assert!((8192..=12_288).contains(&kib()), "{}", kib());
        let mut kept = chunks.remove(40);
        kept.append(b"stays");
        drop(chunks);
        memory.release_free();
        assert!(kib() <= empty + 4096, "{}", kib());
        assert_eq!(kept.bytes(), b"stays");
        assert_eq!(pool.allocate().append(&[7; 100_000]), 100_000);
    }

    #[test]
    fn bytes_published_in_shared_memory_are_recovered_after_the_owning_process_exits() {
        let dir = directory();
        let memory = make(dir.path(), dir.path(), None, 1 << 20).unwrap();
        let mut pool = ChunkPool::in_shared_memory(128 * 1024, &memory);
        let mut small = ChunkPool::in_shared_memory(UNIT_BYTES, &memory);
        let mut writer = pool.take_or_grow();
        assert!(writer.is_in_shared_memory());
        writer.append(b"told, not told");
        writer.set_label(&[7; LABEL_BYTES]);
        writer.publish(4);
        let mut rest: Vec<_> = (0..7).map(|_| pool.allocate()).collect();
        assert!(!small.allocate().is_in_shared_memory(), "the shared memory is full");
        pool.retire(rest.remove(0));
        assert!(pool.release_one());
        let kept = (0..3).map(|_| small.allocate()).collect::<Vec<_>>();
        assert!(kept.iter().all(ChunkWriter::is_in_shared_memory), "freed units serve other pools");
        assert!(left(dir.path()).is_empty(), "the owner is still running");
        assert!(memory.is_linked());
        let path = memory.path().to_owned();
        let owner = dir.path().to_owned();
        let next = std::thread::spawn(move || left(&owner));
        std::thread::sleep(Duration::from_millis(50));
        drop((kept, rest, writer, pool, small, memory));
        let found = next.join().unwrap();
        assert_eq!(found.len(), 1, "the search waits for the owner's lock");
        assert_eq!(found[0].path, path);
        assert_eq!(left(dir.path()).len(), 1, "a concurrent search finds the file too");
        let chunks = found[0].chunks(|_| true).unwrap();
        assert_eq!((chunks.len(), &*chunks[0].bytes), (1, &b"told"[..]));
        assert_eq!(chunks[0].label, [7; LABEL_BYTES]);
        assert!(found[0].chunks(|label| label[0] != 7).unwrap().is_empty());
        let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.set_modified(UNIX_EPOCH).unwrap();
        assert_eq!(found[0].orphaned_for(), Duration::ZERO, "the file's age does not count");
        file.write_all_at(&1u32.to_be_bytes(), 4092).unwrap();
        assert!(found[0].orphaned_for() > UNREADABLE_RETENTION);
        let blocks = || std::fs::metadata(&path).unwrap().blocks();
        let before = blocks();
        found[0].shrink(&chunks).unwrap();
        assert!(blocks() < before / 8, "{} of {before} blocks are left", blocks());
        assert_eq!(&*found[0].chunks(|_| true).unwrap()[0].bytes, &b"told"[..]);
        found[0].forget(&chunks[0]).unwrap();
        assert!(found[0].chunks(|_| true).unwrap().is_empty());
        found[0].remove().unwrap();
        drop(found);
        assert!(left(dir.path()).is_empty());
    }

    #[test]
    fn symlink_is_skipped() {
        let dir = directory();
        let memory = make(dir.path(), dir.path(), None, 1 << 20).unwrap();
        let path = memory.path().to_owned();
        drop(memory);
        assert_eq!(left(dir.path()).len(), 1);
        let link = dir.path().join(format!("{NAME}link-{}", std::process::id()));
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert_eq!(left(dir.path()).len(), 1, "the symbolic link is skipped");
        std::fs::remove_file(link).unwrap();
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    #[ignore = "needs root: cargo xtask check"]
    fn file_of_another_user_is_skipped() {
        let dir = directory();
        let path = make(dir.path(), dir.path(), None, 1 << 20).unwrap().path().to_owned();
        assert_eq!(left(dir.path()).len(), 1);
        if std::os::unix::fs::chown(&path, Some(crate::volume::user_id() + 1), None).is_err() {
            std::fs::remove_file(path).unwrap();
            testkit::unavailable("only root may change the owner of a file");
        }
        assert!(left(dir.path()).is_empty());
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn corrupt_file_or_file_from_another_boot_is_skipped() {
        let dir = directory();
        for (at, bytes) in [(0, &b"x"[..]), (8, &[9; 4]), (16, &[255; 4]), (21, b"?")] {
            let memory = make(dir.path(), dir.path(), None, 1 << 20).unwrap();
            let mut writer = ChunkPool::in_shared_memory(UNIT_BYTES, &memory).take_or_grow();
            writer.append(b"bytes");
            writer.set_label(&[7; LABEL_BYTES]);
            writer.publish(5);
            let path = memory.path().to_owned();
            drop((writer, memory));
            let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
            file.write_all_at(bytes, at).unwrap();
            drop(file);
            assert!(OrphanedMemory::open(&path).is_err(), "{at}");
            assert!(left(dir.path()).is_empty(), "{at}");
            assert!(
                OrphanedMemory::unusable(dir.path()).iter().any(|(one, _)| *one == path),
                "{at}"
            );
            std::fs::remove_file(path).unwrap();
        }
    }
}
