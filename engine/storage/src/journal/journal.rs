//! A shard's journal, which makes the small appends of many partitions durable with one write.
//!
//! A log submits the bytes that it wants durable. Everything submitted in one turn of the event
//! loop, or while a frame is being written, forms the next frame. The bytes reach their segments
//! later, in larger writes without an fsync. The files are used in rotation: before a file is
//! overwritten, every log with bytes in it has fsynced its segments.

use crate::StorageError;
use crate::directory::tenant::Tenant;
use crate::journal::checkpoint::{Checkpoint, RETRY_DELAY};
use crate::journal::erasure_state::Erasure;
use crate::journal::files::JournalFiles;
use crate::journal::frame::{
    ENTRY_BYTES, Entry, EntryKind, FRAME_BYTES_MAX, LogPosition, frame_bytes,
};
use crate::journal::group::Group;
use crate::journal::known::{Carried, JOURNAL_FILES, JournalStart, KnownJournal, journal_path};
use crate::journal::summary::Summary;
use crate::write_policy::PolicyLink;
use model::limits::DISK_BLOCK_BYTES;
use model::{TopicPartition, crc32c};
use runtime::answers::{AnswerId, Answers};
use runtime::buffer::{ChunkPool, ChunkWriter, DiskRange, SharedBytes};
use runtime::clock::{self, Nanos};
use runtime::file::File;
use runtime::notify::Notify;
use runtime::{fs, timer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The space reserved at the end of a journal file for two frames: the entry that marks older files
/// as obsolete (`PreviousDone`), and the entry that points to the next file (`Continued`).
pub(super) const MARK_BYTES: u64 = 2 * DISK_BLOCK_BYTES as u64;
/// The most frames reserved for `LogStart` and `Truncated` entries in an otherwise full file,
/// because deletions free space.
const LOG_START_FRAMES_MAX: u64 = 14;
/// The backoff and the number of attempts for an entry that finds the journal full.
const ROOM_RETRY: Duration = Duration::from_millis(20);
const ROOM_TRIES: usize = 100;

/// The outcome of submitting an entry.
#[derive(Clone, Debug)]
pub(crate) enum Journaled {
    /// The entry is durable.
    Durable,
    /// The journal cannot take the entry now. For an append, the log waits while `is_full`, and
    /// otherwise fsyncs its segment instead.
    NoRoom,
    /// The journal has failed with this disk error.
    Failed(StorageError),
}

/// One shard's journal in one log directory.
pub struct Journal {
    pub(super) data_dir: PathBuf,
    pub(super) shard: usize,
    /// The size limit of one frame, which is at most a quarter of the current journal file.
    pub(super) frame_bytes_max: Cell<usize>,
    pub(super) me: Weak<Self>,
    pub(super) work: Notify,
    pub(crate) group: Group,
    pub(super) is_running: Cell<bool>,
    /// The number of callers of `hold_snapshots` that currently keep the journal from switching to
    /// its next file.
    pub(super) holds: Cell<usize>,
    pub(super) files: JournalFiles,
    pub(crate) policy: Rc<PolicyLink>,
    pub(super) checkpoint: Checkpoint,
    pub(super) erasure: Erasure,
    /// The submitters that wait for the outcome of their entries.
    pub(super) waiters: Answers<Journaled>,
    pub(super) state: RefCell<JournalState>,
}

pub(super) struct JournalState {
    pub(super) start: JournalStart,
    /// The journal entries of offline partitions, which are written again at the beginning of every
    /// new journal file.
    pub(super) carried: BTreeMap<TopicPartition, Vec<Carried>>,
    /// Set while the snapshot of all partitions' state at the beginning of the current journal file
    /// is incomplete. It must be completed before the older file is marked obsolete.
    pub(super) is_snapshot_pending: bool,
    /// Set by a successful `commit_start`. Until then, the journal accepts no entries.
    pub(super) is_started: bool,
    pub(super) logs: BTreeMap<TopicPartition, Weak<dyn Tenant>>,
    /// The submitted journal entries that are not in a frame yet, each with the id of the task that
    /// waits for it. `queued_pieces` has their bytes in the same order.
    pub(super) queued: VecDeque<(Entry, AnswerId)>,
    pub(super) queued_pieces: VecDeque<SharedBytes>,
    /// The logs whose fsynced position has advanced since the journal last recorded it in a
    /// `Synced` entry.
    pub(super) newly_synced: Vec<Weak<dyn Tenant>>,
    /// Set while the last frame has an `Append` or `LogStart` entry. Until another frame follows,
    /// recovery would mistake corruption in it for a torn write.
    pub(super) unconfirmed: bool,
    pub(super) last_frame_at: Nanos,
    pub(super) current: Option<Current>,
    pub(super) retry_at: Nanos,
    pub(super) failed: Option<StorageError>,
    pub(super) closing: bool,
    /// The logs with appends in the current file.
    pub(super) users: Vec<Weak<dyn Tenant>>,
    /// Set from the switch to a new journal file until the `PreviousDone` entry marks the previous
    /// file as obsolete. Meanwhile that file may hold bytes that are in no fsynced segment, so the
    /// journal cannot switch again.
    pub(super) previous_busy: bool,
    /// Set once all logs with appends in the previous journal file have fsynced their segments,
    /// until the `PreviousDone` entry that marks that file as obsolete is written.
    pub(super) previous_cleaned: bool,
    /// Set when a journal file must shrink or be erased, so that the journal switches to
    /// the next file without waiting for the current one to fill.
    pub(super) is_rotation_due: bool,
    pub(super) pool: ChunkPool,
    /// The frame being built: its entries, their bytes, and the waiters of its submitted entries.
    pub(super) entries: Vec<Entry>,
    pub(super) pieces: Vec<SharedBytes>,
    pub(super) frame_waiters: Vec<AnswerId>,
    pub(super) head: Vec<u8>,
    pub(super) write: Vec<DiskRange>,
    /// A zeroed buffer for filling new space.
    pub(super) zeroes: Option<ChunkWriter>,
    pub(super) frames: u64,
}

impl JournalState {
    pub(super) fn needs_frame(&self) -> bool {
        !self.queued.is_empty() || self.previous_cleaned
    }

    /// Records that the snapshot of partition state that begins a new journal file would now be
    /// smaller than the current file's, so that switching files may gain space.
    pub(super) fn on_snapshot_shrunk(&mut self) {
        if let Some(current) = &mut self.current {
            current.snapshot_end = 0;
        }
    }
}

pub(super) struct Current {
    pub(super) file: Rc<File>,
    pub(super) sequence: u64,
    pub(super) number: u32,
    pub(super) previous: u32,
    pub(super) position: u64,
    pub(super) zeroed: u64,
    pub(super) file_bytes: u64,
    /// Up to this byte position, the journal file holds only its initial snapshot of partition
    /// state and entries about the journal itself. Switching to the next file gains no space until
    /// more is written.
    pub(super) snapshot_end: u64,
}

impl Journal {
    /// Creates a journal of `JOURNAL_FILES` files of `file_bytes` each. It accepts no entries
    /// before `begin`.
    ///
    /// # Panics
    /// If `file_bytes` is below 64 KiB or not a multiple of 4 KiB.
    #[must_use]
    pub fn new(
        data_dir: &Path,
        shard: usize,
        file_bytes: u64,
        direct: bool,
        start: JournalStart,
    ) -> Rc<Self> {
        Rc::new_cyclic(|me| Self {
            data_dir: data_dir.to_owned(),
            shard,
            frame_bytes_max: Cell::new(0),
            me: Weak::clone(me),
            work: Notify::default(),
            group: Group::default(),
            is_running: Cell::new(false),
            holds: Cell::new(0),
            files: JournalFiles::new(data_dir, shard, file_bytes, direct, start.written),
            policy: Rc::default(),
            checkpoint: Checkpoint::default(),
            erasure: Erasure::new(),
            waiters: Answers::default(),
            state: RefCell::new(JournalState {
                start,
                carried: BTreeMap::new(),
                is_snapshot_pending: false,
                is_started: false,
                logs: BTreeMap::new(),
                queued: VecDeque::new(),
                queued_pieces: VecDeque::new(),
                newly_synced: Vec::new(),
                unconfirmed: false,
                last_frame_at: Nanos::default(),
                current: None,
                retry_at: Nanos::default(),
                failed: None,
                closing: false,
                users: Vec::new(),
                previous_busy: false,
                previous_cleaned: false,
                is_rotation_due: false,
                pool: ChunkPool::new(FRAME_BYTES_MAX, 2, 0),
                entries: Vec::new(),
                pieces: Vec::new(),
                frame_waiters: Vec::new(),
                head: Vec::new(),
                write: Vec::new(),
                zeroes: None,
                frames: 0,
            }),
        })
    }

    pub(crate) fn register(&self, log: &Rc<impl Tenant + 'static>) {
        let mut state = self.state.borrow_mut();
        if state.carried.remove(&log.partition()).is_some() {
            state.on_snapshot_shrunk();
        }
        let before = state.logs.insert(log.partition(), log.weak_tenant());
        assert!(
            before.is_none_or(|log| log.strong_count() == 0),
            "a partition has at most one live log"
        );
    }

    /// Keeps the journal entries of an offline partition by writing them again at the beginning of
    /// every new journal file, until its log is registered or `forget` is called.
    pub fn carry(&self, partition: TopicPartition, known: Vec<Carried>) {
        let is_own = |carried: &Carried| carried.entry.partition == partition;
        assert!(known.iter().all(is_own), "all carried entries belong to the partition");
        let mut state = self.state.borrow_mut();
        state.logs.remove(&partition);
        state.carried.insert(partition, known);
    }

    /// Omits a deleted partition from the snapshots of partition state that begin later journal
    /// files.
    pub fn forget(&self, partition: TopicPartition) {
        let mut state = self.state.borrow_mut();
        state.logs.remove(&partition);
        state.carried.remove(&partition);
        state.on_snapshot_shrunk();
    }

    /// Detaches a log that is moving to another log directory, so that a failure there cannot keep
    /// this journal from reusing its files. The log's segments must hold all that it has journaled.
    pub(crate) fn unregister(&self, log: &impl Tenant) {
        self.forget(log.partition());
        let leaves = log.weak_tenant();
        self.state.borrow_mut().users.retain(|user| !user.ptr_eq(&leaves));
    }

    /// The number of frames written so far.
    #[must_use]
    pub fn frames(&self) -> u64 {
        self.state.borrow().frames
    }

    /// Starts the journal in one call, without coordinating with other shards: runs `begin_start`,
    /// which writes a new file, and `commit_start`, which marks the older files as obsolete.
    ///
    /// # Errors
    /// An I/O error, or the disk is full.
    pub async fn begin(&self) -> Result<(), StorageError> {
        let begun = self.begin_start().await;
        begun.and(self.commit_start().await)
    }

    /// Starts a new journal file with a snapshot of the state of all open logs, and with the
    /// entries of offline partitions. The logs must durably hold everything from the older files.
    ///
    /// The older files stay valid until `commit_start`, which must wait until every shard's journal
    /// has done this step. A partition that changes shards is then in both an old and a new
    /// journal.
    ///
    /// # Errors
    /// An I/O error. If the disk is full, the journal accepts no entries, and the caller retries
    /// later.
    pub async fn begin_start(&self) -> Result<(), StorageError> {
        if self.state.borrow().current.is_some() {
            // The caller is retrying because another shard or directory failed. This journal has
            // already written its new file.
            return Ok(());
        }
        let begun = self.create_files_and_begin().await;
        if let Err(error) = &begun {
            self.fail(error);
        }
        begun
    }

    /// Marks the older files as obsolete, and starts accepting entries.
    ///
    /// # Errors
    /// As `begin_start`.
    pub async fn commit_start(&self) -> Result<(), StorageError> {
        if self.state.borrow().is_started {
            return Ok(());
        }
        let number = self.state.borrow().start.number;
        let is_begun = self.state.borrow().current.is_some();
        let committed =
            if is_begun { self.write_mark(EntryKind::PreviousDone, number).await } else { Ok(()) };
        self.state.borrow_mut().is_started = is_begun && committed.is_ok();
        // An idle shard keeps no buffer of zeroes.
        self.state.borrow_mut().zeroes = None;
        if let Err(error) = &committed {
            self.discard_start();
            self.fail(error);
        }
        if !self.is_running.replace(true) {
            let me = self.me.upgrade().expect("alive while used");
            runtime::spawn(me.run());
        }
        committed
    }

    /// The journal's id and current file, for the superblock. Returns `None` if it has not started.
    #[must_use]
    pub fn known(&self) -> Option<KnownJournal> {
        let state = self.state.borrow();
        let sequence = state.current.as_ref().filter(|_| state.is_started)?.sequence;
        Some(KnownJournal { shard: self.shard as u32, id: state.start.id, sequence })
    }

    /// Writes a frame with a single entry about the journal itself.
    pub(super) async fn write_mark(&self, kind: EntryKind, start: u32) -> Result<(), StorageError> {
        assert!(self.state.borrow().entries.is_empty(), "a mark has a frame of its own");
        let mut entry = Entry::of_journal(kind, start);
        if kind == EntryKind::PreviousDone {
            let is_closed = self.state.borrow().closing && !self.is_running.get();
            Summary { written: self.files.zeroed.each_ref().map(Cell::get), is_closed }
                .put(&mut entry);
        }
        self.state.borrow_mut().entries.push(entry);
        let before = self.state.borrow().current.as_ref().map(|current| current.position);
        let written = self.write_frame(0).await;
        let mut state = self.state.borrow_mut();
        state.entries.clear();
        if let Some(current) = &mut state.current
            && before == Some(current.snapshot_end)
        {
            current.snapshot_end = current.position;
        }
        written
    }

    /// Allocates all files in full, so that no later frame needs space, and starts the first.
    async fn create_files_and_begin(&self) -> Result<(), StorageError> {
        let dir = self.data_dir.join("journal");
        fs::create_dir_all(&dir).map_err(|error| StorageError::of(&dir, "mkdir", &error))?;
        let sequence = self.state.borrow().start.sequence;
        for file in (0..JOURNAL_FILES).rev() {
            let file = self.files.open(sequence + file).await?;
            // A dsync write does not make the file length durable, and recovery checks the length.
            // Sync even an existing file: a crash may have come between its creation and this
            // fsync.
            let synced = file.sync(false).await;
            synced.map_err(|error| StorageError::of(&dir, "fsync", &error))?;
        }
        for created in [&dir, &self.data_dir] {
            let synced = fs::sync_dir(created).await;
            synced.map_err(|error| StorageError::of(created, "sync", &error))?;
        }
        let begun = self.begin_file(0).await;
        if begun.is_err() {
            self.discard_start();
        }
        begun
    }

    /// Abandons a failed attempt to start the journal, before any entry was accepted. The next
    /// attempt overwrites the same file under a higher sequence number, so that frames left by this
    /// attempt cannot be mistaken for its own.
    fn discard_start(&self) {
        let mut state = self.state.borrow_mut();
        assert!(!state.is_started, "a started journal is never discarded");
        assert!(state.queued.is_empty(), "no entry was submitted yet");
        assert!(state.frame_waiters.is_empty(), "the frame has no waiters");
        state.current = None;
        state.entries.clear();
        state.pieces.clear();
        state.start.sequence += JOURNAL_FILES;
    }

    pub(super) fn fail(&self, error: &StorageError) {
        self.checkpoint.end();
        let mut state = self.state.borrow_mut();
        if error.is_transient() {
            state.retry_at = clock::now() + RETRY_DELAY;
        } else {
            state.failed = Some(error.clone());
        }
    }

    /// Switches to the next journal file, and begins it with a snapshot of all partitions' state.
    /// The file gets room for the appends of `active` logs.
    pub(super) async fn begin_file(&self, active: usize) -> Result<(), StorageError> {
        let (sequence, previous) = {
            let state = self.state.borrow();
            match &state.current {
                Some(current) => (current.sequence + 1, current.previous),
                None => (state.start.sequence, 0),
            }
        };
        let (file, zeroed, file_bytes) =
            self.files.open_to_overwrite(sequence, self.next_file_bytes(sequence, active)).await?;
        self.frame_bytes_max.set((file_bytes as usize / 4).min(FRAME_BYTES_MAX));
        let (position, snapshot_end) = (0, 0);
        let current = Current {
            file,
            sequence,
            number: 0,
            previous,
            position,
            zeroed,
            file_bytes,
            snapshot_end,
        };
        {
            let mut state = self.state.borrow_mut();
            assert!(state.entries.is_empty() && state.pieces.is_empty(), "the snapshot goes first");
            let before = state.current.as_ref().map(|before| before.sequence);
            assert!(
                before.is_none_or(|before| before < current.sequence),
                "the file sequence increases"
            );
            state.current = Some(current);
            state.is_snapshot_pending = true;
        }
        self.write_snapshot().await
    }

    /// Writes a snapshot of all partitions' state to the current journal file, followed by a
    /// `SnapshotWhole` entry that marks the snapshot as complete.
    pub(super) async fn write_snapshot(&self) -> Result<(), StorageError> {
        let snapshot = {
            let state = self.state.borrow();
            // Recovery would no longer know the durable offset of a log that the snapshot omits.
            let all_here = state.logs.values().all(|log| log.strong_count() > 0);
            assert!(all_here, "a log lives until its journal is closed, or is forgotten");
            let mut notes = Vec::new();
            let logs = state.logs.values().filter_map(Weak::upgrade);
            logs.for_each(|log| log.describe(&mut notes));
            let notes = notes.into_iter().map(|entry| Carried { entry, bytes: None });
            let mark = Entry::of_journal(EntryKind::SnapshotWhole, state.start.number);
            let carried = state.carried.values().flatten().cloned();
            let mark = Carried { entry: mark, bytes: None };
            carried.chain(notes).chain([mark]).collect::<Vec<Carried>>()
        };
        let frames = split_into_frames(&snapshot, self.frame_bytes_max.get());
        let has_room = |bytes| self.state.borrow().current.as_ref().expect("begun").has_room(bytes);
        // The error is transient, because the snapshot shrinks once the offline partitions open.
        let full = || StorageError::Full { path: journal_path(&self.data_dir, self.shard, 0) };
        // A start is retried often, so it writes no part of a snapshot that does not fit.
        let bytes = frames.iter().map(|(count, data)| frame_bytes(*count, *data)).sum();
        if !self.state.borrow().is_started && !has_room(bytes) {
            return Err(full());
        }
        let mut rest = snapshot.into_iter();
        for (count, data) in frames {
            for Carried { entry, bytes } in rest.by_ref().take(count) {
                let crc = bytes.as_deref().map_or(0, crc32c::checksum);
                let mut state = self.state.borrow_mut();
                state.entries.push(Entry { crc, ..entry });
                state.pieces.extend(bytes);
            }
            // An offline partition's entry from an earlier run with a larger journal may not fit
            // into a frame of this journal.
            let too_large = frame_bytes(1, data) > self.frame_bytes_max.get();
            if too_large || !has_room(frame_bytes(count, data)) {
                return Err(full());
            }
            self.write_frame(data).await?;
        }
        let mut state = self.state.borrow_mut();
        state.is_snapshot_pending = false;
        assert!(state.entries.is_empty(), "all of the snapshot is written");
        let current = state.current.as_mut().expect("begun");
        assert!(current.position > 0, "a snapshot has at least its mark");
        current.snapshot_end = current.position;
        Ok(())
    }

    /// Waits until the writer task is about to build its next frame.
    pub(crate) async fn until_group_closes(&self) {
        if self.is_running.get() {
            self.work.notify();
            self.group.join().await;
        }
    }

    /// Submits an entry with its bytes and their checksum. Resolves when they are durable, or when
    /// the journal cannot make them so.
    pub(crate) async fn append(&self, entry: Entry, pieces: &mut Vec<SharedBytes>) -> Journaled {
        let place = {
            let mut state = self.state.borrow_mut();
            if let Some(error) = &state.failed {
                return Journaled::Failed(error.clone());
            }
            let too_large = frame_bytes(2, entry.len as usize) > self.frame_bytes_max.get();
            if state.closing || too_large || !state.is_started {
                pieces.clear();
                return Journaled::NoRoom;
            }
            assert_eq!(pieces.is_empty(), entry.len == 0, "an entry has its bytes");
            let place = self.waiters.open();
            assert!(!entry.kind.is_of_journal(), "logs submit only partition entries");
            state.queued.push_back((entry, place.id()));
            state.queued_pieces.extend(pieces.drain(..));
            place
        };
        self.work.notify();
        place.await
    }

    /// Submits a journal entry without bytes and waits until it is durable. A full journal has room
    /// again once its previous file is freed, so this retries a limited number of times.
    pub(crate) async fn append_with_retries(&self, entry: Entry) -> Journaled {
        assert!(entry.len == 0, "the entry has no bytes");
        for _ in 1..ROOM_TRIES {
            match self.append(entry, &mut Vec::new()).await {
                Journaled::NoRoom => timer::sleep(ROOM_RETRY).await,
                other => return other,
            }
        }
        self.append(entry, &mut Vec::new()).await
    }

    /// Durably voids all earlier entries of a partition in this journal, before another log of the
    /// partition takes over.
    ///
    /// # Errors
    /// An I/O error, or the journal is full.
    pub(crate) async fn forget_older(&self, partition: TopicPartition) -> Result<(), StorageError> {
        let is_open = self.state.borrow().logs.contains_key(&partition);
        assert!(!is_open, "no log of the partition is registered during a reset");
        let entry = Entry::note(EntryKind::Truncated, partition, LogPosition::default());
        match self.append_with_retries(entry).await {
            Journaled::Durable => Ok(()),
            Journaled::NoRoom => Err(StorageError::Full { path: self.data_dir.clone() }),
            Journaled::Failed(error) => Err(error),
        }
    }

    /// Queues a `Synced` journal entry for a log whose fsynced position has advanced. One of the
    /// next frames carries it.
    pub(crate) fn queue_synced_entry(&self, log: &impl Tenant) {
        let mut state = self.state.borrow_mut();
        if !log.marks().is_synced_entry_queued.replace(true) {
            state.newly_synced.push(log.weak_tenant());
            drop(state);
            self.work.notify();
        }
    }

    /// Blocks or unblocks the switch to a new journal file while logs are being opened. The
    /// snapshot that begins a new file would claim that their recovered bytes are fsynced before
    /// they are.
    pub(crate) fn hold_snapshots(&self, hold: bool) {
        let holds = self.holds.get();
        assert!(hold || holds > 0, "each release matches a hold");
        self.holds.set(if hold { holds + 1 } else { holds - 1 });
    }

    /// Stops accepting entries. Nothing is written after this returns, so the logs may be dropped.
    /// The next start recovers as after a crash.
    pub async fn stop(&self) {
        self.state.borrow_mut().closing = true;
        self.checkpoint.end();
        self.work.notify();
        self.work.until(|| (!self.is_running.get()).then_some(())).await;
        drop(self.erasure.pause().await);
    }

    /// Stops accepting entries, and writes a new journal file with a snapshot of all partitions'
    /// state, which the next broker start reads. It erases the records of removed partitions. Every
    /// log must be closed.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn close(&self) -> Result<(), StorageError> {
        self.stop().await;
        if let Some(error) = &self.state.borrow().failed {
            return Err(error.clone());
        }
        if !self.state.borrow().is_started {
            return Ok(());
        }
        if self.erase_at_close().await? { Ok(()) } else { self.begin_last_file().await }
    }

    /// Switches to a file that has only a snapshot, and marks the older files as obsolete.
    pub(super) async fn begin_last_file(&self) -> Result<(), StorageError> {
        let left = self.state.borrow().current.as_ref().map(Current::duplicate);
        self.begin_file(0).await?;
        self.mark_continued(left).await?;
        self.write_mark(EntryKind::PreviousDone, 0).await
    }
}

/// Returns the number of entries and of data bytes in each frame of a snapshot.
fn split_into_frames(snapshot: &[Carried], frame_bytes_max: usize) -> Vec<(usize, usize)> {
    // Limit the entry table to half a frame, as small frames are written sooner.
    let fits = |count, data| {
        frame_bytes(count, data) <= frame_bytes_max && count <= frame_bytes_max / ENTRY_BYTES / 2
    };
    let mut frames = Vec::new();
    for len in snapshot.iter().map(|one| one.entry.len as usize) {
        match frames.last_mut() {
            Some((count, data)) if fits(*count + 1, *data + len) => {
                (*count, *data) = (*count + 1, *data + len);
            }
            _ => frames.push((1, len)),
        }
    }
    frames
}

impl Current {
    /// Whether a frame of `bytes` fits before the blocks that are reserved at the end of the file.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        let blocks = self.file_bytes / DISK_BLOCK_BYTES as u64;
        let reserved = MARK_BYTES + LOG_START_FRAMES_MAX.min(blocks / 8) * DISK_BLOCK_BYTES as u64;
        assert!(reserved < self.file_bytes, "a file is larger than its reserved blocks");
        self.position + bytes as u64 <= self.file_bytes - reserved
    }

    /// A copy that refers to the same position of the same file.
    pub(super) fn duplicate(&self) -> Self {
        Self { file: Rc::clone(&self.file), ..*self }
    }
}
