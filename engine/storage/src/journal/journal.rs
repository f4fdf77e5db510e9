//! A shard's journal, which makes the small appends of many partitions durable with one write.
//!
//! A log submits the bytes that it wants durable. Everything submitted in one turn of the event
//! loop, or while a frame is being written, forms the next frame. The bytes reach their segments
//! later, in larger writes without an fsync. The files are used in rotation: before a file is
//! overwritten, every log with bytes in it has fsynced its segments.

use crate::StorageError;
use crate::directory::tenant::Tenant;
use crate::journal::checkpoint::{Checkpoint, RETRY_DELAY};
use crate::journal::files::JournalFiles;
use crate::journal::frame::{
    ENTRY_BYTES, Entry, EntryKind, FRAME_BYTES_MAX, FrameId, HEAD_BYTES, LogPosition, encode_head,
    frame_bytes,
};
use crate::journal::known::{Carried, JOURNAL_FILES, JournalStart, KnownJournal, journal_path};
use crate::write_policy::{PolicyLink, WriteKind};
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

/// The size of the buffer from which new space is zeroed.
const ZERO_BYTES: u64 = 1024 * 1024;
/// If the journal is idle for this long after a write, it writes one more frame. That frame carries
/// the queued `Synced` entries, and proves to recovery that the preceding frame was complete.
const IDLE_FRAME_DELAY: Duration = Duration::from_millis(20);
/// The space reserved at the end of a journal file for two frames: the entry that marks older files
/// as obsolete (`PreviousDone`), and the entry that points to the next file (`Continued`).
const MARK_BYTES: u64 = 2 * DISK_BLOCK_BYTES as u64;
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
    shard: usize,
    /// The size limit of one frame, which is at most a quarter of the current journal file.
    frame_bytes_max: Cell<usize>,
    pub(super) me: Weak<Self>,
    pub(super) work: Notify,
    /// Counts the start and the end of each group commit, so it is odd during one.
    commits: Cell<u64>,
    committed: Notify,
    is_running: Cell<bool>,
    /// The number of callers of `hold_snapshots` that currently keep the journal from switching to
    /// its next file.
    pub(super) holds: Cell<usize>,
    pub(super) files: JournalFiles,
    pub(crate) policy: Rc<PolicyLink>,
    pub(super) checkpoint: Checkpoint,
    /// The submitters that wait for the outcome of their entries.
    waiters: Answers<Journaled>,
    pub(super) state: RefCell<JournalState>,
}

pub(super) struct JournalState {
    start: JournalStart,
    /// The journal entries of offline partitions, which are written again at the beginning of every
    /// new journal file.
    pub(super) carried: BTreeMap<TopicPartition, Vec<Carried>>,
    /// Set while the snapshot of all partitions' state at the beginning of the current journal file
    /// is incomplete. It must be completed before the older file is marked obsolete.
    is_snapshot_pending: bool,
    /// Set by a successful `commit_start`. Until then, the journal accepts no entries.
    is_started: bool,
    pub(super) logs: BTreeMap<TopicPartition, Weak<dyn Tenant>>,
    /// The submitted journal entries that are not in a frame yet, each with the id of the task that
    /// waits for it. `queued_pieces` has their bytes in the same order.
    queued: VecDeque<(Entry, AnswerId)>,
    queued_pieces: VecDeque<SharedBytes>,
    /// The logs whose fsynced position has advanced since the journal last recorded it in a
    /// `Synced` entry.
    newly_synced: Vec<Weak<dyn Tenant>>,
    /// Set while the last frame has an `Append` or `LogStart` entry. Until another frame follows,
    /// recovery would mistake corruption in it for a torn write.
    unconfirmed: bool,
    last_frame_at: Nanos,
    pub(super) current: Option<Current>,
    pub(super) retry_at: Nanos,
    failed: Option<StorageError>,
    closing: bool,
    /// The logs with appends in the current file.
    pub(super) users: Vec<Weak<dyn Tenant>>,
    /// Set from the switch to a new journal file until the `PreviousDone` entry marks the previous
    /// file as obsolete. Meanwhile that file may hold bytes that are in no fsynced segment, so the
    /// journal cannot switch again.
    pub(super) previous_busy: bool,
    /// Set once all logs with appends in the previous journal file have fsynced their segments,
    /// until the `PreviousDone` entry that marks that file as obsolete is written.
    pub(super) previous_cleaned: bool,
    /// Set when a journal file is larger than its configured size, so that the journal switches to
    /// the next file without waiting for the current one to fill.
    pub(super) is_rotation_due: bool,
    pool: ChunkPool,
    /// The frame being built: its entries, their bytes, and the waiters of its submitted entries.
    pub(super) entries: Vec<Entry>,
    pub(super) pieces: Vec<SharedBytes>,
    frame_waiters: Vec<AnswerId>,
    head: Vec<u8>,
    write: Vec<DiskRange>,
    /// A zeroed buffer for filling new space.
    zeroes: Option<ChunkWriter>,
    pub(super) frames: u64,
}

impl JournalState {
    fn queued_bytes(&self) -> u64 {
        self.queued.iter().map(|(entry, _)| u64::from(entry.len)).sum()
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
    file: Rc<File>,
    pub(super) sequence: u64,
    number: u32,
    previous: u32,
    pub(super) position: u64,
    zeroed: u64,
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
            commits: Cell::new(0),
            committed: Notify::default(),
            is_running: Cell::new(false),
            holds: Cell::new(0),
            files: JournalFiles::new(data_dir, shard, file_bytes, direct, start.written),
            policy: Rc::default(),
            checkpoint: Checkpoint::default(),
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
        self.state.borrow_mut().entries.push(Entry::of_journal(kind, start));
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

    fn fail(&self, error: &StorageError) {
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
        self.policy.is_cold.set(self.files.has_new_space());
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
    async fn write_snapshot(&self) -> Result<(), StorageError> {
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
            carried.chain(notes).chain([mark]).collect::<VecDeque<Carried>>()
        };
        let mut rest = snapshot;
        while !rest.is_empty() {
            let mut data = 0;
            let has_room = {
                let mut state = self.state.borrow_mut();
                // Limit the entry table to half a frame, as small frames are written sooner.
                while let Some(next) = rest.front() {
                    let len = next.entry.len as usize;
                    let count = state.entries.len() + 1;
                    let fits = frame_bytes(count, data + len) <= self.frame_bytes_max.get()
                        && count <= (self.frame_bytes_max.get() / ENTRY_BYTES / 2).max(1);
                    if !fits && count > 1 {
                        break;
                    }
                    let Carried { entry, bytes } =
                        rest.pop_front().expect("the queue is not empty");
                    data += len;
                    let crc = bytes.as_deref().map_or(0, crc32c::checksum);
                    state.entries.push(Entry { crc, ..entry });
                    state.pieces.extend(bytes);
                }
                let current = state.current.as_ref().expect("begun");
                current.has_room(frame_bytes(state.entries.len(), data))
            };
            // An offline partition's entry from an earlier run with a larger journal may not fit
            // into a frame of this journal.
            let too_large = frame_bytes(1, data) > self.frame_bytes_max.get();
            if too_large || !has_room {
                // Report it as transient: the snapshot shrinks once the offline partitions are
                // opened.
                let path = journal_path(&self.data_dir, self.shard, 0);
                return Err(StorageError::Full { path });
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

    /// Waits until the frame that is being written, if any, is complete.
    pub(crate) async fn until_committed(&self) {
        let idle = self.commits.get().next_multiple_of(2);
        self.committed.until(|| (self.commits.get() >= idle).then_some(())).await;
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

    /// The writer task, which writes frames until the journal is closed.
    async fn run(self: Rc<Self>) {
        loop {
            let lazy = {
                let state = self.state.borrow();
                let needs_frame = !state.newly_synced.is_empty() || state.unconfirmed;
                (needs_frame && state.failed.is_none() && state.is_started)
                    .then(|| state.last_frame_at + IDLE_FRAME_DELAY)
            };
            let work = self.work.until(|| {
                let state = self.state.borrow();
                let notes = lazy.is_none()
                    && state.failed.is_none()
                    && state.is_started
                    && !state.newly_synced.is_empty();
                let wakes = notes || state.previous_cleaned || !state.queued.is_empty();
                (wakes || state.is_rotation_due || state.closing).then_some(())
            });
            let due = timer::before(lazy, work).await.is_none();
            let (gathered, closing) = {
                let state = self.state.borrow();
                (!state.queued.is_empty() || state.previous_cleaned, state.closing)
            };
            if gathered || due && !closing {
                if let Some(at) = self.policy.next_frame_at() {
                    timer::sleep_until(at).await;
                }
                // Yield, so that all tasks that are ready in this turn join the same frame.
                runtime::yield_now().await;
                self.commits.set(self.commits.get() + 1);
                self.commit().await;
                self.commits.set(self.commits.get() + 1);
                self.committed.notify();
            } else if closing {
                self.is_running.set(false);
                self.work.notify();
                return;
            }
            if std::mem::take(&mut self.state.borrow_mut().is_rotation_due) && self.may_rotate() {
                // A failure is recorded, and the next frame reports it.
                let _ = self.rotate().await;
            }
        }
    }

    fn may_rotate(&self) -> bool {
        let state = self.state.borrow();
        state.is_started && !state.closing && state.failed.is_none() && !state.is_snapshot_pending
    }

    /// Writes one frame of queued entries, and reports the outcome to their waiters.
    async fn commit(&self) {
        let failed = self.state.borrow().failed.clone();
        if let Some(error) = failed {
            // A failed write is never retried, because the state of the file is unknown.
            self.state.borrow_mut().previous_cleaned = false;
            self.fail_all(&error);
            return;
        }
        if !self.state.borrow().is_started {
            self.fail_all(&StorageError::Full { path: self.data_dir.clone() });
            return;
        }
        if std::mem::take(&mut self.state.borrow_mut().previous_cleaned) {
            if let Err(error) = self.release_previous().await {
                self.fail_all(&error);
                // The previous file is not yet marked obsolete (`PreviousDone`), so retry later.
                let me = self.me.upgrade().expect("alive while used");
                runtime::spawn(async move {
                    timer::sleep(RETRY_DELAY).await;
                    me.state.borrow_mut().previous_cleaned = true;
                    me.work.notify();
                });
                return;
            }
            self.state.borrow_mut().previous_busy = false;
            self.checkpoint.end();
        }
        let data = self.take_group();
        self.state.borrow_mut().last_frame_at = clock::now();
        let is_empty = self.state.borrow().entries.is_empty() && !self.state.borrow().unconfirmed;
        if is_empty {
            // There is nothing more to write. (An empty frame is written only to prove to recovery
            // that the preceding frame was complete.)
            return;
        }
        let turned = if self.has_room(data) { Ok(()) } else { self.rotate().await };
        // The snapshot of partition state may leave no room in the new file either.
        let outcome = match turned
            .and_then(|()| self.has_room(data).then_some(()).ok_or(Journaled::NoRoom))
        {
            Ok(()) => match self.write_frame(data).await {
                Ok(()) => Journaled::Durable,
                Err(error) => self.outcome_of(error),
            },
            Err(Journaled::NoRoom) if self.retain_priority_entries() => {
                match self.write_frame(0).await {
                    Ok(()) => Journaled::Durable,
                    Err(error) => self.outcome_of(error),
                }
            }
            Err(outcome) => outcome,
        };
        self.complete_frame(&outcome);
    }

    /// Whether the frame being built, with `data` bytes after its table, fits into the file.
    fn has_room(&self, data: usize) -> bool {
        let state = self.state.borrow();
        state.current.as_ref().expect("begun").has_room(frame_bytes(state.entries.len(), data))
    }

    /// Writes the `PreviousDone` entry, which marks the previous journal file as obsolete. If the
    /// current file's snapshot of partition state is incomplete, it is written again first.
    async fn release_previous(&self) -> Result<(), StorageError> {
        if self.state.borrow().is_snapshot_pending {
            self.write_snapshot().await?;
        }
        self.write_mark(EntryKind::PreviousDone, 0).await
    }

    /// Reduces the frame being built to its `LogStart` and `Truncated` entries, which may use the
    /// blocks reserved at the end of a full journal file. The submitters of the other entries get
    /// `NoRoom`. Returns false, without any change, if there is no such entry or no room for them.
    fn retain_priority_entries(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let kinds: Vec<EntryKind> = state.entries.iter().map(|entry| entry.kind).collect();
        let keeps =
            |index: usize| matches!(kinds[index], EntryKind::LogStart | EntryKind::Truncated);
        let kept = (0..state.frame_waiters.len()).filter(|index| keeps(*index)).count();
        let bytes = frame_bytes(2 * kept, 0) as u64;
        let Current { position, file_bytes, .. } = *state.current.as_ref().expect("begun");
        if kept == 0 || position + bytes > file_bytes - MARK_BYTES {
            return false;
        }
        let (mut entries, mut settles) = (Vec::new(), Vec::new());
        for (index, entry) in state.entries.drain(..).enumerate() {
            match state.frame_waiters.get(index).copied() {
                Some(id) if keeps(index) => {
                    entries.push(entry);
                    settles.push(id);
                }
                Some(id) => drop(self.waiters.deliver(id, Journaled::NoRoom)),
                // A `Synced` entry without a waiter: queue it again.
                None => {
                    if let Some(log) = state.logs.get(&entry.partition)
                        && log
                            .upgrade()
                            .is_some_and(|log| !log.marks().is_synced_entry_queued.replace(true))
                    {
                        state.newly_synced.push(Weak::clone(log));
                    }
                }
            }
        }
        state.pieces.clear();
        // Add each log's synced position, so that recovery does not look for segments that are
        // deleted.
        let synced =
            |entry: &Entry| Some(state.logs.get(&entry.partition)?.upgrade()?.synced_entry());
        let synced: Vec<Entry> = entries.iter().filter_map(synced).collect();
        entries.extend(synced);
        assert_eq!(settles.len(), kept, "each retained entry has a waiter");
        (state.entries, state.frame_waiters) = (entries, settles);
        true
    }

    pub(super) fn outcome_of(&self, error: StorageError) -> Journaled {
        self.fail(&error);
        if error.is_transient() { Journaled::NoRoom } else { Journaled::Failed(error) }
    }

    /// Moves as many queued entries as fit into the next frame. Returns the number of their data
    /// bytes.
    fn take_group(&self) -> usize {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let mut data = 0;
        while let Some((entry, _)) = state.queued.front() {
            let len = entry.len as usize;
            // The first entry may have been accepted for a larger file.
            let bytes = frame_bytes(state.entries.len() + 1, data + len);
            if bytes > self.frame_bytes_max.get() && !state.entries.is_empty() {
                break;
            }
            let (entry, id) = state.queued.pop_front().expect("the queue is not empty");
            state.entries.push(entry);
            state.frame_waiters.push(id);
            let until = data + len;
            while data < until {
                let piece = state.queued_pieces.pop_front().expect("an entry has its bytes");
                data += piece.len();
                state.pieces.push(piece);
            }
            assert_eq!(data, until, "an entry's pieces are its bytes");
        }
        assert_eq!(
            state.entries.len(),
            state.frame_waiters.len(),
            "each submitted entry has a waiter"
        );
        let used = HEAD_BYTES + state.entries.len() * ENTRY_BYTES + data;
        let room = self.frame_bytes_max.get().saturating_sub(used) / ENTRY_BYTES;
        for noted in state.newly_synced.drain(..room.min(state.newly_synced.len())) {
            let Some(log) = noted.upgrade() else { continue };
            log.marks().is_synced_entry_queued.set(false);
            // Skip a log that is no longer registered: its partition may have been created again
            // with another log.
            if state.logs.get(&log.partition()).is_some_and(|known| known.ptr_eq(&noted)) {
                state.entries.push(log.synced_entry());
            }
        }
        data
    }

    /// Reports the outcome to all waiters of the frame, and clears the frame.
    fn complete_frame(&self, outcome: &Journaled) {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        for entry in state.entries.drain(..).filter(|entry| entry.kind == EntryKind::Synced) {
            // This `Synced` entry was not written, so queue it again.
            if let Some(log) = state.logs.get(&entry.partition)
                && log
                    .upgrade()
                    .is_some_and(|log| !log.marks().is_synced_entry_queued.replace(true))
            {
                state.newly_synced.push(Weak::clone(log));
            }
        }
        state.pieces.clear();
        for id in state.frame_waiters.drain(..) {
            // The waiter may have been dropped meanwhile.
            self.waiters.deliver(id, outcome.clone());
        }
    }

    fn fail_all(&self, error: &StorageError) {
        let outcome = self.outcome_of(error.clone());
        self.complete_frame(&outcome);
        while !self.state.borrow().queued.is_empty() {
            self.take_group();
            self.complete_frame(&outcome);
        }
        let state = self.state.borrow();
        assert!(state.queued_pieces.is_empty(), "bytes go with their entries");
    }

    /// Durably writes the frame being built, which has `data` bytes after its table.
    async fn write_frame(&self, data: usize) -> Result<(), StorageError> {
        let (file, position, bytes) = {
            let state = self.state.borrow();
            let current = state.current.as_ref().expect("begun");
            let bytes = frame_bytes(state.entries.len(), data) as u64;
            assert!(current.position + bytes <= current.file_bytes, "a frame fits its file");
            (Rc::clone(&current.file), current.position, bytes)
        };
        assert!(position.is_multiple_of(DISK_BLOCK_BYTES as u64), "frames begin at blocks");
        self.zero_ahead(&file, bytes).await?;
        let waiting_bytes = data as u64 + self.state.borrow().queued_bytes();
        let (writer, crc) = self.encode_frame(bytes);
        let mut pieces = std::mem::take(&mut self.state.borrow_mut().write);
        let started = clock::now();
        let written = file.write_at(&mut pieces, position, true).await;
        self.policy.on_write(WriteKind::Frame, started, bytes, waiting_bytes);
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        state.write = pieces;
        state.pool.retire(writer);
        let current = state.current.as_mut().expect("begun");
        written.map_err(|error| {
            let path = journal_path(&self.data_dir, self.shard, current.sequence);
            StorageError::of(&path, "write", &error)
        })?;
        assert_eq!(current.position, position, "nothing else was written meanwhile");
        (current.previous, current.number) = (crc, current.number + 1);
        current.position += bytes;
        if data > 0 {
            self.checkpoint.on_filled(current.position as f64 / current.file_bytes as f64);
        }
        state.frames += 1;
        state.last_frame_at = clock::now();
        // Only the journal records these acknowledged appends and deletions. Another frame must
        // follow, so that recovery can tell corruption in this one from a torn write.
        let needs_confirmation =
            |entry: &Entry| matches!(entry.kind, EntryKind::Append | EntryKind::LogStart);
        state.unconfirmed = state.entries.iter().any(needs_confirmation);
        let sequence = current.sequence;
        for entry in state.entries.drain(..).filter(|entry| entry.kind == EntryKind::Append) {
            let Some(log) = state.logs.get(&entry.partition) else { continue };
            if log
                .upgrade()
                .is_some_and(|log| log.marks().journaled_in.replace(sequence) != sequence)
            {
                state.users.push(Weak::clone(log));
            }
        }
        Ok(())
    }

    /// Encodes the frame being built, of `bytes` on disk. Returns its buffer and its checksum.
    fn encode_frame(&self, bytes: u64) -> (ChunkWriter, u32) {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let current = state.current.as_ref().expect("begun");
        let id = FrameId {
            journal: state.start.id,
            sequence: current.sequence,
            number: current.number,
            previous: current.previous,
            file_bytes: current.file_bytes,
        };
        let crc = encode_head(id, &state.entries, &mut state.head);
        let mut writer = state.pool.take_or_grow();
        writer.append(&state.head);
        state.pieces.drain(..).for_each(|piece| {
            writer.append(&piece);
        });
        assert!(writer.filled() as u64 <= bytes, "a frame fits its computed size");
        assert!(state.write.is_empty(), "one frame is written at a time");
        state.write.push(writer.disk_range(0..bytes as usize));
        (writer, crc)
    }

    /// Zeroes the new space for a frame of `bytes`, and for those after it. Overwriting is several
    /// times cheaper than a first write, which must also make the file's extent map durable.
    async fn zero_ahead(&self, file: &File, bytes: u64) -> Result<(), StorageError> {
        let Current { position, zeroed, file_bytes, .. } =
            *self.state.borrow().current.as_ref().expect("begun");
        assert!(position <= zeroed, "no frame is zeroed");
        let end = position + bytes;
        if end <= zeroed {
            return Ok(());
        }
        let (zeroed, target) = match self.policy.zeroing_step(bytes) {
            Some(step) => (zeroed, (zeroed + step).min(file_bytes).max(end)),
            None => (end, end),
        };
        assert!(target <= file_bytes, "no file grows");
        let (mut pieces, mut at) = (std::mem::take(&mut self.state.borrow_mut().write), zeroed);
        let mut written = Ok(());
        while at < target && written.is_ok() {
            let step = (target - at).min(ZERO_BYTES);
            let mut zeroes = self
                .state
                .borrow_mut()
                .zeroes
                .take()
                .unwrap_or_else(|| ChunkWriter::with_capacity(ZERO_BYTES as usize));
            pieces.push(zeroes.disk_range(0..step as usize));
            let started = clock::now();
            written = file.write_at(&mut pieces, at, false).await;
            self.policy.on_write(WriteKind::Zeroes, started, step, 0);
            self.state.borrow_mut().zeroes = Some(zeroes);
            at += step;
        }
        self.state.borrow_mut().write = pieces;
        written
            .map_err(|error| StorageError::of(&self.data_dir.join("journal"), "write", &error))?;
        let mut state = self.state.borrow_mut();
        let current = state.current.as_mut().expect("begun");
        current.zeroed = target;
        self.files.zeroed[(current.sequence % JOURNAL_FILES) as usize].set(target);
        Ok(())
    }

    /// Stops accepting entries. Nothing is written after this returns, so the logs may be dropped.
    /// The next start recovers as after a crash.
    pub async fn stop(&self) {
        self.state.borrow_mut().closing = true;
        self.checkpoint.end();
        self.work.notify();
        self.work.until(|| (!self.is_running.get()).then_some(())).await;
    }

    /// Stops accepting entries, and writes a new journal file with a snapshot of all partitions'
    /// state, which the next broker start reads. Every log must be closed.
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
        let left = self.state.borrow().current.as_ref().map(Current::duplicate);
        self.begin_file(0).await?;
        self.mark_continued(left).await?;
        self.write_mark(EntryKind::PreviousDone, 0).await
    }
}

impl Current {
    /// Whether a frame of `bytes` fits before the blocks that are reserved at the end of the file.
    fn has_room(&self, bytes: usize) -> bool {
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
