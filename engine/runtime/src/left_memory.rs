//! What a process that was killed left in memory that outlives it.
#![allow(clippy::disallowed_methods)]

use crate::lasting::{self, Head, LABEL_BYTES, LastingMemory, LeftChunk, NAME};
use crate::thread_core::with_twin;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// What cannot be read, as a newer version's, is removed after so long.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(24 * 3600);
/// A process that is being killed lets go of its files one after the other: of its data, and after so long at most of
/// its memory.
const LET_GO_WITHIN: Duration = Duration::from_secs(1);

/// One start of a program, among all starts of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run(u64);

impl Run {
    /// One that there has not been.
    #[must_use]
    pub fn fresh() -> Self {
        Self(crate::random::seed())
    }

    /// Reads what `Display` wrote.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }

    /// The one that has made such a file, if its name tells.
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
/// `dir` is on no file system of memory, or that is full; or as open(2).
pub fn make(
    dir: &Path,
    owner: &Path,
    run: Option<Run>,
    bytes: usize,
) -> io::Result<Arc<LastingMemory>> {
    let run = run.map_or(String::new(), |run| format!("{run}-"));
    let path = dir.join(format!("{NAME}{run}{:016x}", crate::random::seed()));
    let is_simulated = with_twin(|_| ()).is_some();
    let memory = LastingMemory::create(path, &whole(owner), bytes, is_simulated)?;
    with_twin(|twin| twin.keep_memory(&memory));
    Ok(memory)
}

/// A path as it holds for processes that work in another directory, too.
fn whole(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The memory of a process that was killed.
pub struct LeftMemory {
    /// Where it is.
    pub path: PathBuf,
    /// Where its owner has their data.
    pub owner: PathBuf,
    source: LeftSource,
}

enum LeftSource {
    File { file: File, units: usize },
    Simulated(Arc<LastingMemory>),
}

impl LeftMemory {
    /// What processes of this user that do not live any more left under `dir`; what cannot be read is passed over, and
    /// removed after a day. Several processes may look at once, each for its own: whoever does has the data at `owner`
    /// now.
    #[must_use]
    pub fn find(dir: &Path, owner: &Path) -> Vec<Self> {
        if let Some(left) = with_twin(|twin| twin.memories()) {
            let simulated = |memory: Arc<LastingMemory>| Self {
                path: memory.path().to_owned(),
                owner: memory.owner().to_owned(),
                source: LeftSource::Simulated(memory),
            };
            let is_here =
                |left: &Arc<LastingMemory>| left.is_there() && left.path().parent() == Some(dir);
            return left.into_iter().filter(is_here).map(simulated).collect();
        }
        let names = crate::fs::list(dir).unwrap_or_default();
        let is_ours = |name: &String| name.starts_with(NAME);
        let opened = names.into_iter().filter(is_ours).filter_map(|name| {
            let path = dir.join(name);
            let file = lasting::open_own(&path).ok()?;
            if !is_left(&file, &whole(owner)) {
                return None;
            }
            let is_old = age(&file) > FORGOTTEN_AFTER;
            let read = Self::read(path.clone(), file);
            if read.is_err() && is_old {
                let _ = std::fs::remove_file(path);
            }
            read.ok()
        });
        opened.collect()
    }

    /// The files under `dir` that `find` passes over whatever they hold, each with why.
    #[must_use]
    pub fn unusable(dir: &Path) -> Vec<(PathBuf, io::Error)> {
        let names = with_twin(|_| Vec::new()).or_else(|| crate::fs::list(dir).ok());
        let names = names.into_iter().flatten().filter(|name| name.starts_with(NAME));
        let why = |path: PathBuf| {
            let read = lasting::open_own(&path).and_then(|file| Self::read(path.clone(), file));
            read.err().filter(|why| why.kind() != io::ErrorKind::NotFound).map(|why| (path, why))
        };
        names.map(|name| dir.join(name)).filter_map(why).collect()
    }

    /// Whether its owner has their data there.
    #[must_use]
    pub fn is_of(&self, owner: &Path) -> bool {
        self.owner == whole(owner)
    }

    /// What is in a file, also of a process that lives.
    ///
    /// # Errors
    /// As open(2) and read(2); it is damaged, of another boot, or of another version.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::read(path.to_owned(), File::open(path)?)
    }

    fn read(path: PathBuf, file: File) -> io::Result<Self> {
        let unknown =
            || io::Error::other("the tail cache file is corrupt, or from another boot or version");
        let Head { units, owner } = Head::read(&file)?.ok_or_else(unknown)?;
        Ok(Self { path, owner, source: LeftSource::File { file, units } })
    }

    /// Its chunks of which something is told, if their label `is_label`: any bytes may be in its place.
    ///
    /// # Errors
    /// As read(2).
    pub fn chunks(
        &self,
        is_label: impl Fn(&[u8; LABEL_BYTES]) -> bool,
    ) -> io::Result<Vec<LeftChunk>> {
        match &self.source {
            LeftSource::Simulated(memory) => {
                Ok(memory.chunks().into_iter().filter(|chunk| is_label(&chunk.label)).collect())
            }
            LeftSource::File { file, units } => lasting::chunks_of(file, *units, is_label),
        }
    }

    /// Nothing of this chunk counts any more.
    ///
    /// # Errors
    /// As write(2).
    pub fn forget(&self, chunk: &LeftChunk) -> io::Result<()> {
        match &self.source {
            LeftSource::File { file, .. } => lasting::forget_in(file, chunk.unit),
            LeftSource::Simulated(memory) => {
                memory.forget(chunk.unit);
                Ok(())
            }
        }
    }

    /// How long ago this was first asked, by any process. The file's own time is that of its owner's start: what is written
    /// to a mapping does not move it.
    #[must_use]
    pub fn left_for(&self) -> Duration {
        let LeftSource::File { file, .. } = &self.source else { return Duration::ZERO };
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as u32;
        let found_s = lasting::first_found_s(file, now_s).unwrap_or(now_s);
        Duration::from_secs(now_s.saturating_sub(found_s).into())
    }

    /// Gives back all memory but that of these, which are all chunks of which something is told.
    ///
    /// # Errors
    /// As fallocate(2).
    pub fn shrink(&self, chunks: &[LeftChunk]) -> io::Result<()> {
        let LeftSource::File { file, units } = &self.source else { return Ok(()) };
        let mut free_from = 0;
        for chunk in chunks {
            if free_from < chunk.unit {
                lasting::give_units_back(file, *units, free_from, Some(chunk.unit))?;
            }
            free_from = free_from.max(chunk.unit + chunk.units());
        }
        lasting::give_units_back(file, *units, free_from, None)
    }

    /// Removes all of it.
    ///
    /// # Errors
    /// As unlink(2).
    pub fn remove(&self) -> io::Result<()> {
        match &self.source {
            LeftSource::File { .. } => std::fs::remove_file(&self.path),
            LeftSource::Simulated(memory) => {
                memory.remove();
                Ok(())
            }
        }
    }
}

/// Whether the process that made it lives no more. One that had the data at `owner` does not, or not for long.
fn is_left(file: &File, owner: &Path) -> bool {
    let until = Instant::now() + LET_GO_WITHIN;
    // Shared: what another process that starts now looks at may be ours.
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
    let made = file.metadata().and_then(|file| file.modified());
    made.ok().and_then(|made| made.elapsed().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer::{ChunkPool, ChunkWriter};
    use crate::fs::TemporaryDir;
    use crate::lasting::UNIT_BYTES;
    use std::os::unix::fs::{FileExt, MetadataExt};

    /// The directory serves as the owner and holds its memory. In `/dev/shm` itself, a broker that
    /// another test starts would remove the files.
    fn directory() -> TemporaryDir {
        TemporaryDir::new(Path::new("/dev/shm"), "lasting").unwrap()
    }

    fn left(owner: &Path) -> Vec<LeftMemory> {
        let left = LeftMemory::find(owner, owner);
        left.into_iter().filter(|left| left.owner == owner).collect()
    }

    #[test]
    fn pages_are_allocated_on_demand_and_released_around_the_chunks_in_use() {
        use std::os::unix::fs::MetadataExt;
        let dir = directory();
        let memory = make(dir.path(), dir.path(), None, 64 << 20).unwrap();
        let kib = || std::fs::metadata(memory.path()).unwrap().blocks() / 2;
        let mut pool = ChunkPool::of_lasting(128 * 1024, &memory);
        // A tmpfs may be mounted to use huge pages for everything.
        let empty = kib();
        assert!(empty <= 2048, "{empty}");
        let mut chunks: Vec<_> = (0..64).map(|_| pool.make()).collect();
        assert!((8192..=12_288).contains(&kib()), "{}", kib());
        let mut kept = chunks.remove(40);
        kept.append(b"stays");
        drop(chunks);
        memory.release_free();
        assert!(kib() <= empty + 4096, "{}", kib());
        assert_eq!(kept.bytes(), b"stays");
        assert_eq!(pool.make().append(&[7; 100_000]), 100_000);
    }

    #[test]
    fn what_was_told_is_there_once_its_process_is_gone() {
        let dir = directory();
        let memory = make(dir.path(), dir.path(), None, 1 << 20).unwrap();
        let mut pool = ChunkPool::of_lasting(128 * 1024, &memory);
        let mut small = ChunkPool::of_lasting(UNIT_BYTES, &memory);
        let mut writer = pool.take_or_grow();
        assert!(writer.lasts());
        writer.append(b"told, not told");
        writer.set_label(&[7; LABEL_BYTES]);
        writer.tell(4);
        let mut rest: Vec<_> = (0..7).map(|_| pool.make()).collect();
        assert!(!small.make().lasts(), "all of it is in use");
        pool.retire(rest.remove(0));
        assert!(pool.release_one());
        let kept = (0..3).map(|_| small.make()).collect::<Vec<_>>();
        assert!(kept.iter().all(ChunkWriter::lasts), "what one pool gives back another may have");
        assert!(left(dir.path()).is_empty(), "its process lives");
        assert!(memory.is_there());
        let path = memory.path().to_owned();
        let owner = dir.path().to_owned();
        let next = std::thread::spawn(move || left(&owner));
        std::thread::sleep(Duration::from_millis(50));
        drop((kept, rest, writer, pool, small, memory));
        let found = next.join().unwrap();
        assert_eq!(found.len(), 1, "its process lets go of it last");
        assert_eq!(found[0].path, path);
        assert_eq!(left(dir.path()).len(), 1, "another process that starts now looks at it, too");
        let chunks = found[0].chunks(|_| true).unwrap();
        assert_eq!((chunks.len(), &*chunks[0].bytes), (1, &b"told"[..]));
        assert_eq!(chunks[0].label, [7; LABEL_BYTES]);
        assert!(found[0].chunks(|label| label[0] != 7).unwrap().is_empty());
        let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.set_modified(UNIX_EPOCH).unwrap();
        assert_eq!(found[0].left_for(), Duration::ZERO, "however long its process had lived");
        file.write_all_at(&1u32.to_be_bytes(), 4092).unwrap();
        assert!(found[0].left_for() > FORGOTTEN_AFTER);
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
    fn what_another_user_put_there_or_a_link_is_passed_over() {
        let dir = directory();
        let memory = make(dir.path(), dir.path(), None, 1 << 20).unwrap();
        let path = memory.path().to_owned();
        drop(memory);
        assert_eq!(left(dir.path()).len(), 1);
        let link = dir.path().join(format!("{NAME}link-{}", std::process::id()));
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert_eq!(left(dir.path()).len(), 1, "not once more by its link");
        std::fs::remove_file(link).unwrap();
        // Only root may give files away.
        if std::os::unix::fs::chown(&path, Some(crate::volume::user_id() + 1), None).is_ok() {
            assert!(left(dir.path()).is_empty());
        }
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn what_is_damaged_or_of_another_boot_is_passed_over() {
        let dir = directory();
        for (at, bytes) in [(0, &b"x"[..]), (8, &[9; 4]), (16, &[255; 4]), (21, b"?")] {
            let memory = make(dir.path(), dir.path(), None, 1 << 20).unwrap();
            let mut writer = ChunkPool::of_lasting(UNIT_BYTES, &memory).take_or_grow();
            writer.append(b"bytes");
            writer.set_label(&[7; LABEL_BYTES]);
            writer.tell(5);
            let path = memory.path().to_owned();
            drop((writer, memory));
            let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
            file.write_all_at(bytes, at).unwrap();
            drop(file);
            assert!(LeftMemory::open(&path).is_err(), "{at}");
            assert!(left(dir.path()).is_empty(), "{at}");
            assert!(LeftMemory::unusable(dir.path()).iter().any(|(one, _)| *one == path), "{at}");
            std::fs::remove_file(path).unwrap();
        }
    }
}
