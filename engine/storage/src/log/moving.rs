//! Moves a log to another log directory while it is in use (KIP-113).
//!
//! The files are copied while they grow. For the last bytes, flushes and disk reads wait, and
//! appends accumulate in memory. The `Log` stays the same object, so its users notice only one slow
//! flush.

use crate::directory::log_dir::{LogDir, remove_named};
use crate::directory::moves::{MoveId, path_of, rename};
use crate::directory::preallocation::Charge;
use crate::directory::reserve::with_reserve;
use crate::error::{ErrorScope, StorageError};
use crate::log::log::{Log, block_floor, create_file, open_file};
use crate::log::retention::encode_start;
use crate::log::segment_files::stem_of;
use crate::log::side_files::START_FILE;
use model::Offset;
use model::limits::DISK_BLOCK_BYTES;
use runtime::buffer::ChunkPool;
use runtime::{fs, timer};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// The number of bytes that a move between log directories copies with one read and write.
const PIECE_BYTES: u32 = 1024 * 1024;
/// The most bytes that may be left to copy when a move between log directories starts its last
/// step, during which the log's flushes wait.
const LAST_BYTES: u64 = 8 * 1024 * 1024;
/// A move between log directories must leave this fraction of the target disk free (1%).
const SPARED_PART: i64 = 100;
/// The number of attempts for a step that fails with a transient error after the source was
/// renamed.
const TRIES: usize = 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The progress of a log's move to another log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// The bytes that the target has.
    pub bytes: u64,
    /// The target has at least all records below this offset.
    pub below: Offset,
}

/// The written part of one segment file.
#[derive(Clone, PartialEq, Eq)]
struct Part {
    /// The file name without its extension.
    stem: String,
    base: Offset,
    bytes: u32,
    is_sealed: bool,
}

/// A move of one log to another log directory that is in progress.
pub(crate) struct Move {
    id: MoveId,
    log: Rc<Log>,
    from: Rc<LogDir>,
    to: Rc<LogDir>,
    /// For each segment, by file name without extension, the part that is copied and fsynced in the
    /// target directory.
    parts: BTreeMap<String, Part>,
    /// The total size of `parts`.
    bytes: u64,
    memory: ChunkPool,
    /// Set once the source directory is renamed to `.old`. From then on, only recovery may remove
    /// the target.
    is_renamed: bool,
}

/// The reason why a move did not finish.
enum Stop {
    Cancelled,
    /// Too much is left to copy, or a truncation is in progress. The move continues later.
    NotYet,
    /// The move has failed. The log stays online, unless its source directory was already renamed
    /// to `.old`.
    Failed(StorageError),
    /// Flushing the log in its source directory has failed. As in `Log::flush`, the log goes
    /// offline unless the error is transient.
    LogFailed(StorageError),
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

impl Move {
    /// Moves `log` to the log directory `to`, as described at `LogManager::move_log`. Returns false
    /// if the move was cancelled or the log was deleted. No other task runs between the change of
    /// the log's directory and the return.
    pub(crate) async fn run(
        log: &Rc<Log>,
        to: &Rc<LogDir>,
        is_wanted: &dyn Fn() -> bool,
        pace: &impl AsyncFn(usize, Copied),
    ) -> Result<bool, StorageError> {
        let mut this = Self {
            id: MoveId::fresh(log.id),
            log: Rc::clone(log),
            from: log.home(),
            to: Rc::clone(to),
            parts: BTreeMap::new(),
            bytes: 0,
            memory: ChunkPool::new(PIECE_BYTES as usize, 2, 0),
            is_renamed: false,
        };
        assert!(!Rc::ptr_eq(&this.from, to), "the target differs from the source");
        assert!(!log.is_moving.replace(true), "one move at a time");
        let ended = this.copy_and_commit(is_wanted, pace).await;
        assert!(!log.is_leaving.get(), "the last step of the move has ended");
        log.is_moving.set(false);
        let Err(stop) = ended else {
            assert!(
                this.is_renamed && Rc::ptr_eq(&log.home(), to),
                "the log is in the target directory"
            );
            // If this fails, the next start removes the source.
            let _ = remove_named(this.from.path(), &this.id.original());
            return Ok(true);
        };
        assert!(Rc::ptr_eq(&log.home(), &this.from), "the log is still in the source directory");
        if !this.is_renamed {
            let _ = remove_named(to.path(), &this.id.copy());
        }
        let (Stop::Failed(error) | Stop::LogFailed(error)) = stop else { return Ok(false) };
        if let StorageError::Io { path, .. } = &error
            && error.scope() == ErrorScope::Directory
        {
            let has = |home: &&Rc<LogDir>| path.starts_with(home.path().join("partitions"));
            [&this.from, to].into_iter().find(has).inspect(|home| home.health.set_offline(&error));
        }
        if log.is_deleted() { Ok(false) } else { Err(error) }
    }

    async fn copy_and_commit(
        &mut self,
        is_wanted: &dyn Fn() -> bool,
        pace: &impl AsyncFn(usize, Copied),
    ) -> Result<(), Stop> {
        let dir = self.copy_dir();
        fs::create_dir(&dir).map_err(|error| StorageError::of(&dir, "mkdir", &error))?;
        self.to.sync_names().await?;
        loop {
            self.copy_segments(is_wanted, pace).await?;
            if self.bytes_left() <= LAST_BYTES {
                match self.commit(is_wanted).await {
                    Err(Stop::NotYet) => timer::sleep(RETRY_BACKOFF).await,
                    ended => return ended,
                }
            }
        }
    }

    fn copy_dir(&self) -> PathBuf {
        path_of(self.to.path(), &self.id.copy())
    }

    /// The written parts of the log's segment files.
    fn originals(&self) -> Vec<Part> {
        let state = self.log.state.borrow();
        let segments = state.segments[..=state.positions.written().segment].iter().enumerate();
        let parts = segments.map(|(index, segment)| {
            let is_sealed = index < state.positions.written().segment;
            let bytes = if is_sealed { segment.end } else { state.positions.written().position };
            Part {
                stem: stem_of(segment.base, segment.compacted),
                base: segment.base,
                bytes,
                is_sealed,
            }
        });
        parts.filter(|part| part.bytes > 0).collect()
    }

    /// The bytes of a segment that the target already has and that are still valid.
    fn copied_bytes(&self, part: &Part) -> u32 {
        let is_cut = self.log.rewritten_from.get().is_some_and(|base| base <= part.base);
        self.parts.get(&part.stem).filter(|_| !is_cut).map_or(0, |copy| copy.bytes)
    }

    fn bytes_left(&self) -> u64 {
        self.originals().iter().map(|part| u64::from(part.bytes - self.copied_bytes(part))).sum()
    }

    fn check(&self, is_wanted: &dyn Fn() -> bool) -> Result<(), Stop> {
        if self.log.is_offline() || self.to.health.is_offline() {
            return Err(Stop::Failed(StorageError::Offline));
        }
        if is_wanted() { Ok(()) } else { Err(Stop::Cancelled) }
    }

    /// Brings the target's segments up to date with the log's.
    async fn copy_segments(
        &mut self,
        is_wanted: &dyn Fn() -> bool,
        pace: &impl AsyncFn(usize, Copied),
    ) -> Result<(), Stop> {
        let (originals, cut_from) = (self.originals(), self.log.rewritten_from.take());
        let is_kept = |part: &&Part| cut_from.is_none_or(|base| part.base < base);
        let kept: BTreeSet<_> = originals.iter().filter(is_kept).map(|part| &part.stem).collect();
        let gone: Vec<_> = self.parts.extract_if(.., |stem, _| !kept.contains(stem)).collect();
        for (stem, part) in gone {
            assert!(u64::from(part.bytes) <= self.bytes, "each part was counted");
            self.bytes -= u64::from(part.bytes);
            remove(&self.copy_dir().join(format!("{stem}.idx"))).await?;
            remove(&self.copy_dir().join(format!("{stem}.log"))).await?;
        }
        self.check_space(self.bytes_left())?;
        for part in originals {
            if self.parts.get(&part.stem) == Some(&part) {
                continue;
            }
            match self.copy_segment(&part, is_wanted, pace).await {
                // The segment was deleted, compacted or truncated meanwhile. The next call of this
                // function handles that.
                Err(Stop::Failed(error))
                    if error.scope() == ErrorScope::Partition && self.has_changed(&part) => {}
                copied => copied?,
            }
        }
        self.check(is_wanted)
    }

    /// Fails the move before it fills the target disk, which would reject the producers of other
    /// partitions.
    fn check_space(&self, bytes: u64) -> Result<(), StorageError> {
        match fs::space(self.to.path()) {
            Ok((all, free)) if free - all / SPARED_PART < bytes as i64 => {
                Err(StorageError::Full { path: self.to.path().to_owned() })
            }
            _ => Ok(()),
        }
    }

    fn has_changed(&self, part: &Part) -> bool {
        self.log.rewritten_from.get().is_some()
            || self.originals().iter().all(|now| now.stem != part.stem)
    }

    async fn copy_segment(
        &mut self,
        part: &Part,
        is_wanted: &dyn Fn() -> bool,
        pace: &impl AsyncFn(usize, Copied),
    ) -> Result<(), Stop> {
        let nothing = Part { bytes: 0, is_sealed: false, ..part.clone() };
        let had = self.parts.entry(part.stem.clone()).or_insert(nothing).bytes;
        assert!(had <= part.bytes, "a segment that was not truncated has only grown");
        // Check again, because other writers fill that disk too.
        self.check_space(u64::from(part.bytes - had))?;
        let name = format!("{}.log", part.stem);
        let (from, to) = (self.log.dir().join(&name), self.copy_dir().join(name));
        let original = open_file(&from, self.from.direct, false)?;
        let copy = create_file(&to, self.to.direct).await?;
        let failed = |operation, error| StorageError::of(&to, operation, &error);
        let space = u64::from(part.bytes).next_multiple_of(DISK_BLOCK_BYTES as u64);
        copy.allocate(0, space).await.map_err(|error| failed("fallocate", error))?;
        for position in (block_floor(had)..part.bytes).step_by(PIECE_BYTES as usize) {
            self.check(is_wanted)?;
            let len = (part.bytes - position).min(PIECE_BYTES) as usize;
            let (position, blocks) = (u64::from(position), len.next_multiple_of(DISK_BLOCK_BYTES));
            let (read, mut piece) =
                original.read_at(self.memory.take_or_grow(), position, blocks).await;
            if read.map_err(|error| StorageError::of(&from, "read", &error))? < len {
                let what = "the file ends before its last batch";
                return Err(Stop::Failed(StorageError::Corrupt { path: from, position, what }));
            }
            if len < piece.filled() {
                // Do not copy the rest of the last block, which may hold bytes that never become
                // part of the log.
                let whole = std::mem::replace(&mut piece, self.memory.take_or_grow());
                piece.append(&whole.bytes()[..len]);
                self.memory.retire(whole);
            }
            assert_eq!(piece.filled(), len, "the piece holds only the segment's batches");
            let written =
                copy.write_at(&mut vec![piece.disk_range(0..blocks)], position, false).await;
            written.map_err(|error| failed("write", error))?;
            self.memory.retire(piece);
            let bytes = self.bytes - u64::from(had) + position + len as u64;
            pace(len, Copied { bytes, below: part.base }).await;
        }
        copy.truncate(u64::from(part.bytes)).await.map_err(|error| failed("truncate", error))?;
        // Retention uses the modification time.
        let written_ms =
            fs::modified_ms(&from).map_err(|error| StorageError::of(&from, "stat", &error))?;
        copy.set_modified_ms(written_ms).map_err(|error| failed("stat", error))?;
        copy.sync(false).await.map_err(|error| failed("fsync", error))?;
        if part.is_sealed {
            self.copy_small(&format!("{}.idx", part.stem)).await?;
        }
        self.bytes += u64::from(part.bytes - had);
        self.parts.insert(part.stem.clone(), part.clone());
        Ok(())
    }

    /// Copies a file that is only ever replaced as a whole, if it exists.
    async fn copy_small(&self, name: &str) -> Result<(), StorageError> {
        let (from, to) = (self.log.dir().join(name), self.copy_dir().join(name));
        let bytes = match fs::read(&from).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            read => read.map_err(|error| StorageError::of(&from, "read", &error))?,
        };
        fs::replace(&to, &bytes).await.map_err(|error| StorageError::of(&to, "replace", &error))
    }

    /// The last step: blocks all access to the log's files, copies the remainder, and commits the
    /// move.
    async fn commit(&mut self, is_wanted: &dyn Fn() -> bool) -> Result<(), Stop> {
        let log = Rc::clone(&self.log);
        let _others = log.block_cleanup().await;
        log.begin_removing().await;
        log.is_leaving.set(true);
        log.idle.until(|| (log.side_file_users.get() == 0).then_some(())).await;
        let mut result = self.copy_rest(is_wanted).await;
        if result.is_ok() {
            result = self.change_names().await.map_err(Stop::Failed);
            self.join_home();
        }
        log.is_leaving.set(false);
        log.state.borrow_mut().removing -= 1;
        let _ = log.end_flush(match &result {
            Err(Stop::LogFailed(error)) => Err(error.clone()),
            Err(Stop::Failed(error)) if self.is_renamed => Err(StorageError::Unusable(format!(
                "the move to {} failed half-way: {error}; restart the broker to recover all \
                 records",
                self.to.path().display()
            ))),
            _ => Ok(()),
        });
        result
    }

    /// Copies the remainder. Afterwards the files of the source and of the target each hold the
    /// whole log, without the journal.
    async fn copy_rest(&mut self, is_wanted: &dyn Fn() -> bool) -> Result<(), Stop> {
        self.check(is_wanted)?;
        assert!(
            !self.log.compacting.get() && self.log.deletes.get() == 0,
            "no compaction or deletion runs during the last step"
        );
        if self.log.truncations.get() > 1 || self.bytes_left() > LAST_BYTES {
            return Err(Stop::NotYet);
        }
        let sync = async || self.log.sync_for_leaving().await;
        with_reserve(self.from.reserve(), sync).await.map_err(Stop::LogFailed)?;
        self.copy_segments(is_wanted, &async |_, _| ()).await?;
        assert_eq!(self.bytes_left(), 0, "nothing has changed meanwhile");
        let (from, to) = (self.log.dir(), self.copy_dir());
        let mut names = fs::list(&from).map_err(|error| StorageError::of(&from, "list", &error))?;
        // Select the metadata files: only segments, indexes and temporary files have an extension.
        names.retain(|name| !name.contains('.'));
        assert_eq!(self.log.side_file_users.get(), 0, "no side file is in use");
        let active = self.parts.values().filter(|part| !part.is_sealed);
        names.extend(active.map(|part| format!("{}.idx", part.stem)));
        for name in names {
            self.copy_small(&name).await?;
        }
        fs::sync_dir(&to).await.map_err(|error| StorageError::of(&to, "sync", &error))?;
        Ok(())
    }

    async fn change_names(&mut self) -> Result<(), StorageError> {
        assert!(
            self.log.is_leaving.get() && !self.is_renamed,
            "the directories are renamed once, while the log is blocked"
        );
        assert_eq!(
            self.parts.len(),
            self.originals().len(),
            "the copy has each segment, and no other"
        );
        // Void the partition's entries in both journals. Recovery trusts the journal with the
        // highest durable offset, and the log may be truncated after the move.
        for home in [&self.to, &self.from] {
            let Some(journal) = home.journal() else { continue };
            journal.unregister(&*self.log);
            let forgotten = journal.forget_older(self.log.id).await;
            if let Err(error) = &forgotten
                && !error.is_transient()
            {
                home.health.set_offline(error);
            }
            forgotten?;
        }
        let (name, original) = (self.log.id.to_string(), self.id.original());
        with_reserve(self.from.reserve(), async || rename(self.from.path(), &name, &original))
            .await?;
        self.is_renamed = true;
        retry_transient(&self.from, async || self.from.sync_names().await).await?;
        retry_transient(&self.to, async || rename(self.to.path(), &self.id.copy(), &name)).await?;
        retry_transient(&self.to, async || self.to.sync_names().await).await?;
        self.log.switch_directory(&self.to);
        Ok(())
    }

    /// Registers the log with the journal of its current directory, the old or the new one.
    fn join_home(&self) {
        assert!(self.log.state.borrow().flushing, "the move holds the flush lock");
        self.log.marks.clear();
        let home = self.log.home();
        let Some(journal) = home.journal() else { return };
        journal.unregister(&*self.log);
        let is_there = !self.is_renamed || Rc::ptr_eq(&home, &self.to);
        if is_there && !self.log.is_deleted() {
            journal.register(&self.log);
            journal.queue_synced_entry(&*self.log);
        }
    }
}

impl Log {
    /// Before the log moves to another log directory, durably writes to its own files what only
    /// shared memory or the journal holds: the records that count as written, and the log start
    /// offset.
    async fn sync_for_leaving(&self) -> Result<(), StorageError> {
        assert!(self.is_leaving.get(), "nothing becomes safe meanwhile");
        while self.state.borrow().positions.synced().offset < self.flushed().written {
            self.flush_segment(true).await?;
        }
        match self.log_start() {
            Offset::ZERO => Ok(()),
            start => self.replace_side_file(START_FILE, &encode_start(start)).await,
        }
    }

    /// Switches the log to the files in the target directory.
    fn switch_directory(&self, home: &Rc<LogDir>) {
        let mut state = self.state.borrow_mut();
        assert!(state.flushing && state.readers == 0, "no flush or read uses the segments");
        assert_eq!(
            state.positions.synced().offset,
            state.positions.safe().offset,
            "the target has all safe records"
        );
        for segment in &mut state.segments {
            segment.close_files();
            // The slabs' labels in shared memory would point recovery to the old directory.
            segment.unpublish_all();
        }
        let written = state.positions.written();
        assert_eq!(
            written.offset,
            state.positions.synced().offset,
            "all written records were copied"
        );
        state.segments[written.segment].allocated = u64::from(block_floor(written.position));
        state.preallocated = Charge::new(home.reserve().preallocation());
        let corruption = self.home().corruptions.borrow_mut().remove_entry(&self.id);
        home.corruptions.borrow_mut().extend(corruption);
        *self.home.borrow_mut() = Rc::clone(home);
    }
}

/// Retries transient errors, because the move can no longer be rolled back.
async fn retry_transient(
    home: &LogDir,
    work: impl AsyncFn() -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    for _ in 1..TRIES {
        match with_reserve(home.reserve(), &work).await {
            Err(error) if error.is_transient() => timer::sleep(RETRY_BACKOFF).await,
            other => return other,
        }
    }
    work().await
}

async fn remove(path: &Path) -> Result<(), StorageError> {
    match fs::remove_large_file(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|error| StorageError::of(path, "unlink", &error)),
    }
}
