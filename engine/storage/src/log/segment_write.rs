//! Writes a log's cached bytes to its segments, fsyncs them, and seals full segments.

use crate::directory::open_file::OpenFile;
use crate::error::StorageError;
use crate::journal::frame::{Entry, EntryKind, LogPosition};
use crate::log::log::{Log, block_floor, create_file, open_file};
use crate::log::positions::Reached;
use crate::log::segment::LogSegment;
use crate::write_policy::WriteKind;
use model::Offset;
use model::limits::DISK_BLOCK_BYTES;
use runtime::budget::Held;
use runtime::buffer::{ChunkWriter, DiskRange};
use runtime::clock;
use runtime::file::File;
use runtime::fs;
use std::cell::Ref;
use std::io;
use std::rc::Rc;

/// The most slabs in one write operation, which is 8 MiB of large slabs.
const WRITE_PIECES_MAX: usize = 64;

impl Log {
    /// Makes the leader epoch checkpoint and the directory entries of new segments durable. That
    /// must happen before any of their records are marked as synced.
    ///
    /// Recovery rebuilds both from the records after the synced position. So appends that are only
    /// written or journaled do not wait for this, which would delay the first records of 10,000
    /// partitions.
    pub(super) async fn sync_metadata(&self) -> Result<(), StorageError> {
        let stored = {
            let state = self.state.borrow();
            state.epochs_stored && state.names_synced
        };
        if stored { Ok(()) } else { Box::pin(self.sync_metadata_now()).await }
    }

    async fn sync_metadata_now(&self) -> Result<(), StorageError> {
        let (epochs_stored, names_synced, bytes) = {
            let state = self.state.borrow();
            (state.epochs_stored, state.names_synced, state.epochs.encode())
        };
        if !epochs_stored {
            // Replacing the file also fsyncs the directory.
            self.replace_side_file("epochs", &bytes).await?;
        } else if !names_synced {
            let synced = fs::sync_dir(&self.dir()).await;
            synced.map_err(|error| StorageError::of(&self.dir(), "sync", &error))?;
        }
        let mut state = self.state.borrow_mut();
        // An append may have started a new epoch meanwhile.
        (state.epochs_stored, state.names_synced) = (state.epochs.encode() == bytes, true);
        Ok(())
    }

    /// Writes all appended bytes of the segment being written, and seals the segment if it has a
    /// successor.
    pub(crate) async fn flush_segment(&self, durable: bool) -> Result<(), StorageError> {
        let (index, from, end, ends_at, sealing) = {
            let state = self.state.borrow();
            let index = state.positions.written().segment;
            let successor = state.segments.get(index + 1).map(|next| next.base);
            let ends_at = successor.unwrap_or(state.log_end);
            let end = state.segments[index].end;
            (index, state.positions.written().position, end, ends_at, successor.is_some())
        };
        assert!(from <= end, "the written position is within the segment");
        if from < end {
            let file = self.file_for_writing(index).await?;
            self.make_room(index, &file, end).await?;
            if durable {
                self.sync_metadata().await?;
            }
            self.write_range(index, &file, from, end, ends_at, durable).await?;
        } else if durable
            && self.state.borrow().positions.synced() != self.state.borrow().positions.written()
        {
            // Boxed, as `seal` is below, so that rare paths do not enlarge every log's flush
            // future.
            Box::pin(self.sync_written(index)).await?;
        }
        if sealing {
            Box::pin(self.seal(index)).await?;
        } else if durable && self.index_to_store(index).is_some() {
            Box::pin(self.store_index_so_far(index)).await;
        }
        Ok(())
    }

    /// Returns the segment if its offset index should be stored now: the index is in memory, the
    /// segment is not corrupt, and the index file omits too many of the segment's bytes.
    fn index_to_store(&self, index: usize) -> Option<Ref<'_, LogSegment>> {
        let unindexed_bytes_max = self.home().sync_behind.unindexed_bytes_max();
        Ref::filter_map(self.state.borrow(), |state| {
            let segment = &state.segments[index];
            assert_eq!(
                state.positions.synced(),
                state.positions.written(),
                "a stored index covers only synced bytes"
            );
            let unindexed = state.positions.synced().position - segment.index_length.unwrap_or(0);
            let is_whole = segment.index.is_some() && segment.corrupt_at.is_none();
            (is_whole && u64::from(unindexed) > unindexed_bytes_max).then_some(segment)
        })
        .ok()
    }

    /// Stores the index of the active segment, so that recovery need not read the whole segment.
    /// The file is not fsynced: if a power loss tears it, it is ignored.
    async fn store_index_so_far(&self, index: usize) {
        let end = self.state.borrow().positions.synced().position;
        let stored = {
            let Some(segment) = self.index_to_store(index) else { return };
            let encoded = segment.index.as_ref().map(|known| known.encode(u64::from(end)));
            (segment.index_path(&self.dir()), encoded.unwrap_or_default())
        };
        assert!(!stored.1.is_empty(), "there is an index");
        if fs::replace_before_sync(&stored.0, &stored.1).await.is_ok() {
            self.state.borrow_mut().segments[index].index_length = Some(end);
        }
    }

    /// Fsyncs the bytes that are already written.
    async fn sync_written(&self, index: usize) -> Result<(), StorageError> {
        let written = self.state.borrow().positions.written();
        let file = self.file_for_writing(index).await?;
        self.sync_metadata().await?;
        self.sync_file(index, &file).await?;
        self.journal_first_sync(written).await;
        self.on_synced(written);
        Ok(())
    }

    /// Records the first fsync of a segment in the journal before its records count as durable.
    /// Otherwise recovery would take a lost file for one that was never created.
    async fn journal_first_sync(&self, Reached { segment, position, offset }: Reached) {
        let (is_first, segment) = {
            let state = self.state.borrow();
            let is_first =
                state.positions.synced().position == 0 && state.positions.durable().offset < offset;
            (is_first, state.segments[segment].base)
        };
        if let Some(journal) = self.home().journal.clone().filter(|_| is_first) {
            let entry =
                Entry::note(EntryKind::Synced, self.id, LogPosition { segment, position, offset });
            // The records are durable in any case, and the next append reports a failed journal.
            let _ = journal.append(entry, &mut Vec::new()).await;
        }
    }

    pub(super) fn on_synced(&self, reached: Reached) {
        let mut state = self.state.borrow_mut();
        assert!(
            state.positions.synced().offset <= reached.offset,
            "the synced offset never decreases"
        );
        assert!(
            reached.offset <= state.positions.written().offset,
            "the synced offset is at most the written offset"
        );
        state.positions.on_synced(reached);
        drop(state);
        if let Some(journal) = &self.home().journal {
            journal.queue_synced_entry(self);
        }
    }

    /// Fsyncs, in the segments, everything that they or the journal hold now. The journal may then
    /// discard those bytes, and recovery need not read them.
    ///
    /// # Errors
    /// As `flush`, but no append is discarded.
    pub(crate) async fn sync_segments(&self) -> Result<(), StorageError> {
        let wanted = self.state.borrow().positions.on_disk().offset;
        self.sync_segments_to(wanted).await
    }

    /// Writes all records below `wanted` to their segments and fsyncs them, including records that
    /// are so far only in memory.
    pub(super) async fn sync_segments_to(&self, wanted: Offset) -> Result<(), StorageError> {
        loop {
            self.begin_flush().await;
            // The log may have been truncated meanwhile.
            let reached = {
                let state = self.state.borrow();
                state.positions.synced().offset >= wanted.min(state.log_end)
            };
            if reached || self.is_deleted() {
                return self.end_flush(Ok(()));
            }
            if self.is_offline() {
                // The journal holds bytes that the segment may lack, so this error must keep it
                // from discarding them.
                return self.end_flush(Err(StorageError::Offline));
            }
            let result = self.flush_segment(true).await;
            let ended = self.end_flush(result);
            if !self.is_deleted() {
                ended?;
            }
        }
    }

    /// Starts a background write to the segment of the bytes that are only in the journal or in
    /// shared memory, so that their slabs can be evicted. The tail cache calls this when memory is
    /// short. At most one such write runs per log.
    pub(crate) fn write_behind(self: Rc<Self>) {
        if self.writes_behind.replace(true) {
            return;
        }
        runtime::spawn(async move {
            // A failure is reported by the directory's health, or by the log's next flush.
            let _ = self.write_safe_bytes().await;
            self.writes_behind.set(false);
        });
    }

    /// Takes the flush lock, and writes all bytes that are only in the journal or in shared memory.
    pub(super) async fn write_safe_bytes(&self) -> Result<(), StorageError> {
        self.begin_flush().await;
        let safe = self.state.borrow().positions.safe();
        let result = if self.is_offline() { Ok(()) } else { self.write_up_to(safe).await };
        self.end_flush(result)
    }

    /// Writes the bytes up to `to` that are only in the journal or in shared memory to their
    /// segment, without an fsync.
    pub(super) async fn write_up_to(&self, to: Reached) -> Result<(), StorageError> {
        let from = self.state.borrow().positions.written();
        if from.offset >= to.offset {
            return Ok(());
        }
        assert_eq!(from.segment, to.segment, "safe bytes belong to the segment being written");
        assert!(from.position < to.position, "records take bytes");
        let _writing = self.home().journal.as_ref().map(|one| Rc::clone(&one.group.writes_behind));
        let file = self.file_for_writing(from.segment).await?;
        self.make_room(from.segment, &file, to.position).await?;
        self.write_range(from.segment, &file, from.position, to.position, to.offset, false).await
    }

    /// Opens or creates the file of a segment that is about to be written.
    pub(super) async fn file_for_writing(
        &self,
        index: usize,
    ) -> Result<Rc<OpenFile>, StorageError> {
        let open = {
            let state = self.state.borrow();
            state.segments[index].file.clone()
        };
        match open {
            Some(file) => Ok(file),
            None => Box::pin(self.open_for_writing(index)).await,
        }
    }

    async fn open_for_writing(&self, index: usize) -> Result<Rc<OpenFile>, StorageError> {
        let permit = self.home().acquire_file_permit(self).await;
        let path = self.state.borrow().segments[index].log_path(&self.dir());
        // Opening with O_CREAT can wait for the disk, even if the file exists.
        let is_there = self.state.borrow().segments[index].allocated > 0;
        let file = match is_there {
            true => open_file(&path, self.home().direct, false)?,
            false => create_file(&path, self.home().direct).await?,
        };
        let mut state = self.state.borrow_mut();
        // A file without allocated space is new, so its directory entry is not durable yet.
        state.names_synced &= state.segments[index].allocated > 0;
        drop(state);
        Ok(self.keep_open(index, file, permit))
    }

    pub(crate) fn keep_open(&self, index: usize, file: File, permit: Held) -> Rc<OpenFile> {
        let file = OpenFile::new(file, permit);
        let kept = self.home().may_keep_open(self).then(|| Rc::clone(&file));
        self.state.borrow_mut().segments[index].file = kept;
        file
    }

    /// Closes the log's files, which are reopened on demand. A file that is in use closes when that
    /// use ends.
    pub(crate) fn close_files(&self) {
        if let Ok(mut state) = self.state.try_borrow_mut() {
            state.segments.iter_mut().for_each(LogSegment::close_files);
        }
    }

    async fn write_range(
        &self,
        index: usize,
        file: &File,
        from: u32,
        end: u32,
        ends_at: Offset,
        durable: bool,
    ) -> Result<(), StorageError> {
        assert!(from <= end, "the range starts at or before its end");
        // A dsync write makes only itself durable. It suffices if all earlier writes are synced;
        // otherwise an fsync of the whole file must follow.
        let dsync = durable && {
            let state = self.state.borrow();
            state.positions.synced() == state.positions.written()
        };
        // Write a partly written block in a separate, concurrent operation, because ext4 hands a
        // direct write that spans written and unwritten extents to a worker thread. With dsync, do
        // not split: two device flushes cost more than the worker.
        let start = block_floor(from);
        let (started, on_disk) = (clock::now(), self.state.borrow().positions.on_disk());
        let rest = if from == start || dsync { start } else { start + DISK_BLOCK_BYTES as u32 };
        let head = async {
            if start < rest {
                self.write_once(index, file, start, rest.min(end), dsync).await?;
            }
            Ok(())
        };
        let body = async {
            let mut position = rest;
            while position < end {
                position = self.write_once(index, file, position, end, dsync).await?;
            }
            Ok(())
        };
        let (head, body) = runtime::both(head, body).await;
        head.and(body).map_err(|error| {
            let path = self.state.borrow().segments[index].log_path(&self.dir());
            StorageError::of(&path, "write", &error)
        })?;
        let reached = Reached { segment: index, position: end, offset: ends_at };
        {
            let mut state = self.state.borrow_mut();
            assert!(end <= state.segments[index].end, "the write ends within the segment");
            let written = state.positions.written();
            assert_eq!(written.position, from, "writes continue each other");
            assert!(written.offset <= ends_at, "the written offset never decreases");
            assert!(u64::from(end) <= state.segments[index].allocated, "no write grows a file");
            state.segments[index].index_written(from, end);
            state.segments[index].unpublish(end);
            state.positions.on_written(reached);
            state.recent_bytes += u64::from(end - from);
            state.kept_since = clock::now();
        }
        if durable && !dsync {
            Box::pin(self.sync_file(index, file)).await?;
        }
        let new_bytes = end.saturating_sub(on_disk.position);
        let kind = if durable { WriteKind::Synced } else { WriteKind::Unsynced };
        self.home().policy.on_write(kind, started, (end - from).into(), new_bytes.into());
        if durable {
            if self.state.borrow().positions.synced().position == 0 {
                Box::pin(self.journal_first_sync(reached)).await;
            }
            self.on_synced(reached);
        } else {
            self.home().sync_behind.on_written(self, end - from);
        }
        Ok(())
    }

    /// Writes the blocks from the block-aligned position `start` towards `end`, as far as one
    /// operation can. Returns the position at which the next operation starts.
    async fn write_once(
        &self,
        index: usize,
        file: &File,
        start: u32,
        end: u32,
        dsync: bool,
    ) -> io::Result<u32> {
        assert_eq!(start, block_floor(start), "a write begins at a block");
        let mut pieces = self.home().piece_lists.borrow_mut().pop().unwrap_or_default();
        assert!(pieces.is_empty(), "a pooled list is empty");
        let (next, block) = self.pieces_of(index, start, end, &mut pieces);
        let written = file.write_at(&mut pieces, u64::from(start), dsync).await;
        self.home().piece_lists.borrow_mut().push(pieces);
        if let Some(block) = block {
            self.home().blocks.borrow_mut().retire(block);
        }
        assert!(next > start, "each write makes progress");
        written.map(|()| next)
    }

    /// Adds to `pieces` the cached blocks for one write, from the block-aligned position `start`
    /// towards `end`. Returns the position at which the next write starts. A partial last block is
    /// copied, because appends continue in the slab while the kernel, or a checksumming layer below
    /// it, reads the block.
    fn pieces_of(
        &self,
        index: usize,
        start: u32,
        end: u32,
        pieces: &mut Vec<DiskRange>,
    ) -> (u32, Option<ChunkWriter>) {
        let mut position = start;
        let mut state = self.state.borrow_mut();
        let segment = &mut state.segments[index];
        let first = segment.slabs.partition_point(|slab| {
            u64::from(slab.position) + slab.writer.capacity() as u64 <= u64::from(position)
        });
        for slab in segment.slabs.range_mut(first..).take(WRITE_PIECES_MAX) {
            let slab_end = (slab.position + slab.writer.capacity() as u32).min(end);
            if slab_end <= position {
                break;
            }
            assert!(slab.position <= position, "slabs are adjacent");
            let whole = block_floor(slab_end);
            if position < whole {
                let range = (position - slab.position) as usize..(whole - slab.position) as usize;
                pieces.push(slab.writer.disk_range(range));
                position = whole;
            }
            if position < slab_end {
                let mut block = self.home().blocks.borrow_mut().take_or_grow();
                let range =
                    (position - slab.position) as usize..(slab_end - slab.position) as usize;
                block.append(&slab.writer.bytes()[range]);
                pieces.push(block.disk_range(0..DISK_BLOCK_BYTES));
                return (position + DISK_BLOCK_BYTES as u32, Some(block));
            }
        }
        assert!(!pieces.is_empty(), "unwritten bytes are in slabs");
        (position, None)
    }

    async fn sync_file(&self, index: usize, file: &File) -> Result<(), StorageError> {
        self.await_background_sync().await?;
        self.fdatasync(index, file).await
    }

    pub(super) async fn fdatasync(&self, index: usize, file: &File) -> Result<(), StorageError> {
        let synced = file.sync(true).await;
        synced.map_err(|error| {
            let path = self.state.borrow().segments[index].log_path(&self.dir());
            StorageError::of(&path, "fdatasync", &error)
        })
    }

    /// Seals a fully written segment. That must happen before its successor gets a file.
    async fn seal(&self, index: usize) -> Result<(), StorageError> {
        {
            let state = self.state.borrow();
            assert_eq!(
                index,
                state.positions.written().segment,
                "only the segment being written is sealed"
            );
            assert!(index + 1 < state.segments.len(), "a closed segment has a successor");
            if state.positions.written().position < state.segments[index].end {
                return Ok(());
            }
        }
        self.store_index(index).await?;
        let mut state = self.state.borrow_mut();
        let next = state.segments[index + 1].base;
        assert_eq!(
            state.positions.written().offset,
            next,
            "the next segment starts where this one ends"
        );
        let reached =
            Reached { segment: index + 1, position: 0, offset: state.positions.written().offset };
        state.positions.on_written(reached);
        drop(state);
        self.on_synced(reached);
        Ok(())
    }

    /// Truncates a segment's file to its last batch, fsyncs it, and stores its index.
    pub(super) async fn store_index(&self, index: usize) -> Result<(), StorageError> {
        let file = self.file_for_writing(index).await?;
        self.sync_metadata().await?;
        let (path, index_path, end, bytes) = {
            let state = self.state.borrow();
            let segment = &state.segments[index];
            let encoded = segment.index.as_ref().map(|i| i.encode(u64::from(segment.end)));
            (segment.log_path(&self.dir()), segment.index_path(&self.dir()), segment.end, encoded)
        };
        self.await_background_sync().await?;
        let cut = file.truncate(u64::from(end)).await;
        cut.map_err(|error| StorageError::of(&path, "truncate", &error))?;
        let synced = file.sync(false).await;
        synced.map_err(|error| StorageError::of(&path, "fsync", &error))?;
        self.state.borrow_mut().segments[index].allocated = u64::from(end);
        if let Some(bytes) = bytes {
            let stored = fs::replace(&index_path, &bytes).await;
            stored.map_err(|error| StorageError::of(&index_path, "replace", &error))?;
            self.state.borrow_mut().segments[index].index_length = Some(end);
        }
        Ok(())
    }
}
