//! A replica's two start offsets, and what it knows of its records in the bucket.
//!
//! The log start offset is where the partition begins for clients and followers. The local log may
//! begin later, and the records between the two are in the bucket. From before the first upload on,
//! the file `remote` beside the log records the log start offset.

use config::logging::warning;
use model::{BatchBuilder, LeaderEpoch, Marker, Offset, Producer, ProducerId, RecordBatch};
use partition::{Aborted, GAP_MAX, Producers};
use remote_storage::objects::StoredHead;
use remote_storage::upload_buffer::{RUN_BYTES, UploadBuffer};
use remote_storage::{Decoder, Encoder, Head, ObjectName};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::turns::{Turn, Turns};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use storage::directory::reserve::with_reserve;
use storage::tools::repair::{GAPS_FILE, TRUNCATED_FILE};
use storage::{Log, StorageError};

const FILE: &str = storage::log::side_files::REMOTE_FILE;
/// The file with an offset up to which the log was durable, and may have been uploaded.
const UPLOADED_FILE: &str = "uploaded";
const MAGIC: &[u8; 8] = b"WEIRTIER";

/// The reason why a partition's uploads have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    Store,
    Transaction,
    Fenced,
    Mismatch,
}

/// The figures of a partition for the metrics.
#[derive(Clone, Copy, Default)]
pub(crate) struct TierStatus {
    pub(crate) stall: Option<Stall>,
    pub(crate) lag_bytes: u64,
    /// Since when an upload has been due without one succeeding.
    pub(crate) due_since: Option<Nanos>,
    pub(crate) stored_bytes: u64,
}

/// The tiered storage state that a partition's leader keeps between two rounds of its upload and
/// maintenance task.
pub(crate) struct LeaderState {
    pub(crate) epoch: LeaderEpoch,
    /// The last head object (the partition's manifest in the bucket) that the leader has read or
    /// written, once it has checked it against its log.
    pub(crate) stored: Option<StoredHead>,
    /// Whether the manifest in `stored` is the result of this leader's own last compare-and-swap.
    pub(crate) is_claimed: bool,
    pub(crate) swapped_at: Option<Nanos>,
    /// The producer state as of an offset, normally the end offset of the records in the bucket.
    pub(crate) producers: Option<(Producers, Offset)>,
    /// No record that is not in the bucket yet was appended before this time, in milliseconds since
    /// the Unix epoch.
    pub(crate) pending_since_ms: Option<i64>,
    /// The cached result of `Archive::settled_end` (the offset below which no restore aborts a
    /// committed transaction), preceded by the restore point and the bucket's end offset for which
    /// it was computed.
    pub(crate) settled: Option<((i64, Offset), Offset)>,
    /// The log start offsets that the head object (the partition's manifest in the bucket) does not
    /// have yet, each with a time by which it had been set.
    pub(crate) starts: VecDeque<(i64, Offset)>,
    /// The data objects that this leader has removed from the head object (the partition's
    /// manifest), each with the time at which it will be deleted from the bucket.
    pub(crate) retired: VecDeque<(Nanos, ObjectName)>,
    pub(crate) sweep_at: Nanos,
    /// The last sweep kept an orphan that continues the log up to this offset.
    pub(crate) orphans_end: Option<Offset>,
}

/// What a replica knows from its local files about its log's relation to the bucket, before it has
/// read the head object (the partition's manifest).
#[derive(Clone, Copy, Default)]
pub(crate) struct Recorded {
    /// The log start offset that the partition's local file `remote` records. With `None`, the
    /// start of the local log applies.
    pub(crate) start: Option<Offset>,
    /// The local file `remote` is missing, so `start` is zero until the partition's manifest in the
    /// bucket or the leader supplies the log start offset.
    pub(crate) is_start_missing: bool,
    /// Recovery or `weir repair` has truncated the log, so the bucket may be ahead of it.
    pub(crate) is_truncated: bool,
    /// `weir repair` has left gaps below this offset, whose records the bucket may have.
    pub(crate) gaps_below: Option<Offset>,
    uploaded: Offset,
}

impl Recorded {
    /// Whether the replica must compare its log with the bucket before it leads.
    pub(crate) fn was_repaired(self) -> bool {
        self.is_truncated || self.gaps_below.is_some()
    }
}

/// What a leader knows of the commit markers that are not in the bucket.
#[derive(Clone, Copy)]
pub(crate) struct PendingCommits {
    pub(crate) epoch: LeaderEpoch,
    /// The log end offset when this leader first checked for commit markers in this epoch. It has
    /// appended all later batches itself.
    pub(crate) own_from: Offset,
    /// An offset, and the earliest timestamp of the commit markers from that offset on, as of the
    /// leader's last check.
    pub(crate) earliest: (Offset, Option<i64>),
}

/// The tiering state of a replica.
#[derive(Default)]
pub(crate) struct Tier {
    /// Whether the broker has an object store to write to.
    pub(crate) has_store: bool,
    pub(crate) recorded: Cell<Recorded>,
    changing: OnceCell<Rc<Turns<()>>>,
    head: RefCell<Option<Rc<Head>>>,
    /// The start and the end of offset ranges in which reads of the bucket have found no record.
    pub(crate) empty_ranges: RefCell<BTreeMap<Offset, Offset>>,
    /// The offsets at which fetches have waited for further chunks, and whether that wait lasts.
    pub(crate) awaited: RefCell<BTreeMap<Offset, bool>>,
    pub(crate) leader: Cell<Option<Box<LeaderState>>>,
    /// The records that await their upload. Only a leader has them, because the log of a follower
    /// may be truncated.
    pub(crate) upload_buffer: RefCell<Option<UploadBuffer>>,
    pub(crate) status: Cell<TierStatus>,
    /// The error of the last maintenance, if it is a lasting one.
    pub(crate) failure: RefCell<Option<String>>,
    /// A tiered storage maintenance task exists for the partition, and is running or waiting to
    /// run.
    pub(crate) is_busy: Cell<bool>,
    /// The partition's tiered storage maintenance task is running, so the partition must not move
    /// to another shard.
    pub(crate) is_working: Cell<bool>,
    /// The earliest start of the next maintenance, and the backoff that led to it.
    pub(crate) retry: Cell<(Nanos, Duration)>,
    /// The last leader epoch in which this replica has compared its log with the bucket.
    pub(crate) compared_in: Cell<Option<LeaderEpoch>>,
    /// The number of the broker's comparison with the store, and the leader epoch, in which this
    /// replica last read its head.
    pub(crate) head_read_in: Cell<(u64, LeaderEpoch)>,
    /// When a follower of a compacted topic next reads how far its leader has compacted.
    pub(crate) next_head_read: Cell<Nanos>,
    /// The base offset of a lost object that the leader can upload again from its log.
    pub(crate) lost_object: Cell<Option<Offset>>,
    /// Neither the bucket nor the local log has the records just below this offset, so
    /// DeleteRecords may delete up to it even in a compacted topic.
    pub(crate) lost_below: Cell<Offset>,
    /// DeleteRecords waits for the upload of the records below this offset.
    pub(crate) awaited_end: Cell<Offset>,
    pub(crate) pending_commits: Cell<Option<PendingCommits>>,
    /// The earliest timestamp of the commit markers that were appended since `pending_commits` was
    /// set.
    pub(crate) new_commits_ms: Cell<Option<i64>>,
}

/// The content of the partition's local file `remote`: the log start offset. The fields `end`,
/// `epochs` and `markers` describe a jump of the local log to the bucket's end offset (`install`),
/// so that recovery can finish it.
#[derive(Default)]
struct Stored {
    start: Offset,
    end: Offset,
    epochs: Vec<(LeaderEpoch, Offset)>,
    marker_epoch: LeaderEpoch,
    markers: Vec<Marker>,
}

impl Stored {
    fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::new(MAGIC);
        out.i64(self.start.0).i64(self.end.0).epochs(&self.epochs);
        out.u32(self.marker_epoch.0 as u32).count(self.markers.len());
        for Marker { producer, coordinator_epoch, .. } in &self.markers {
            out.i64(producer.id.0).u32(producer.epoch as u32).u32(*coordinator_epoch as u32);
        }
        out.finish()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Decoder::new(MAGIC, bytes)?;
        let (start, end, epochs) = (from.offset()?, from.offset()?, from.epochs()?);
        let marker_epoch = LeaderEpoch(from.u32()? as i32);
        let markers = from.list(|from| {
            let producer = Producer { id: ProducerId(from.i64()?), epoch: from.u32()? as i16 };
            Some(Marker { producer, commit: false, coordinator_epoch: from.u32()? as i32 })
        })?;
        from.finish(Self { start, end, epochs, marker_epoch, markers })
    }

    async fn write(&self, log: &Log) -> Result<(), StorageError> {
        let (bytes, home) = (self.encode(), log.home());
        with_reserve(home.reserve(), async || log.store_side_file(FILE, &bytes).await).await
    }

    /// Brings the local log to the start offset that the file `remote` implies. If the log must
    /// jump to the bucket's end offset, empty batches take it to `end` and give it the leader
    /// epochs, and are then deleted.
    async fn finish(&self, log: &Log) -> Result<(), StorageError> {
        if log.log_start() < self.end {
            let mut builder = BatchBuilder::default();
            while log.log_end() < self.end {
                let (at, epochs) = (log.log_end(), &self.epochs);
                let next = epochs.partition_point(|(_, start)| *start <= at).max(1);
                let epoch = epochs.get(next - 1).map_or(LeaderEpoch(0), |(epoch, _)| *epoch);
                let to = epochs.get(next).map_or(self.end, |(_, start)| self.end.min(*start));
                let gap = builder.gap(to.since(at).min(GAP_MAX) as i32);
                let (gap, _) = RecordBatch::split_first(gap).expect("the builder's batch is whole");
                log.append(gap, at, epoch)?;
            }
            let appended = (log.log_end().since(self.end) as usize).min(self.markers.len());
            append_markers(log, &self.markers[appended..], self.marker_epoch).await?;
        }
        log.delete_below(self.end.max(self.start).min(log.log_end())).await
    }
}

/// The abort markers for the transactions that are open in `producers`, each with the transaction's
/// offset range if the markers are appended from `end` on. Before `install` appends them, the head
/// object (the partition's manifest) must list these transactions as aborted.
pub fn open_transactions(producers: &Producers, end: Offset) -> Vec<(Marker, Aborted)> {
    let open = producers.iter().filter_map(|one| Some((one, one.open_since?)));
    let abort = |((one, first), index): ((partition::ProducerDescription, Offset), i64)| {
        let (producer, coordinator_epoch) = (one.producer, one.coordinator_epoch);
        let aborted = Aborted { producer: producer.id, first, last: end.plus(index) };
        (Marker { producer, commit: false, coordinator_epoch }, aborted)
    };
    open.zip(0..).map(abort).collect()
}

/// Appends these markers to a log that nothing else uses, and fsyncs them.
///
/// # Errors
/// The write or the fsync fails.
pub(crate) async fn append_markers(
    log: &Log,
    markers: &[Marker],
    epoch: LeaderEpoch,
) -> Result<(), StorageError> {
    let mut builder = BatchBuilder::default();
    for marker in markers {
        log.append(marker.put(&mut builder, clock::unix_ms()), log.log_end(), epoch)?;
    }
    while log.flushed().durable < log.log_end() {
        log.flush(true).await?;
    }
    Ok(())
}

/// Makes a local log continue at the end offset of `head` (the partition's manifest in the bucket).
/// The log must end below that offset, and nothing else may use it. `producers` is the producer
/// state at that offset. With `aborts_in`, the open transactions get abort markers in that leader
/// epoch.
///
/// # Errors
/// A disk operation fails. If the file `remote` was written, `Tier::recover` finishes the change.
pub async fn install(
    log: &Log,
    head: &Head,
    producers: &Producers,
    aborts_in: Option<LeaderEpoch>,
) -> Result<(), StorageError> {
    assert!(log.log_end() < head.end, "the bucket has every record that the log loses");
    let open = aborts_in.map(|_| open_transactions(producers, head.end)).unwrap_or_default();
    let stored = Stored {
        start: head.start,
        end: head.end,
        epochs: head.epochs.clone(),
        marker_epoch: aborts_in.max(head.last_epoch()).unwrap_or_default(),
        markers: open.into_iter().map(|(marker, _)| marker).collect(),
    };
    log.store_side_file("producers", &producers.encode(head.end)).await?;
    stored.write(log).await?;
    stored.finish(log).await
}

impl Tier {
    pub(crate) fn new(has_store: bool, recorded: Recorded) -> Self {
        Self { has_store, recorded: Cell::new(recorded), ..Self::default() }
    }

    /// Reads the file `remote`, which records the log start offset, for a log that has just been
    /// opened. Finishes a deletion or a jump to the bucket's end offset that a crash has
    /// interrupted.
    ///
    /// # Errors
    /// A disk operation fails. The log may then have empty batches in place of records, and must
    /// not be served.
    pub(crate) async fn recover(
        log: &Log,
        name: &str,
        is_tiered: bool,
    ) -> Result<Recorded, StorageError> {
        let [has_start, is_truncated, has_gaps, has_uploaded] =
            log.has_side_files([FILE, TRUNCATED_FILE, GAPS_FILE, UPLOADED_FILE]);
        let mut recorded =
            Recorded { is_truncated: is_truncated && is_tiered, ..Recorded::default() };
        if is_truncated && !is_tiered {
            log.remove_side_file(TRUNCATED_FILE).await?;
        }
        if has_gaps && is_tiered {
            let bytes = log.load_side_file(GAPS_FILE).await?.unwrap_or_default();
            let end = String::from_utf8_lossy(&bytes).trim().parse();
            recorded.gaps_below = Some(end.map_or(log.log_end(), Offset));
        } else if has_gaps {
            log.remove_side_file(GAPS_FILE).await?;
        }
        if has_start {
            recorded.start = Self::read_start(log, name).await?;
        }
        if has_uploaded && is_tiered {
            let bytes = log.load_side_file(UPLOADED_FILE).await.ok().flatten().unwrap_or_default();
            recorded.uploaded = Offset(String::from_utf8_lossy(&bytes).parse().unwrap_or(0));
        }
        if recorded.uploaded > log.log_end() {
            recorded.is_truncated = true;
            // The mark outlasts a start from the bucket, after which markers may be missing.
            let _ = log.store_side_file(TRUNCATED_FILE, &[]).await;
        }
        // The start of the local log must not become the log start offset, or the leader would
        // delete the objects below it from the bucket.
        if recorded.start.is_none() && is_tiered && log.log_start() > Offset::ZERO {
            (recorded.start, recorded.is_start_missing) = (Some(Offset::ZERO), true);
        }
        Ok(recorded)
    }

    async fn read_start(log: &Log, name: &str) -> Result<Option<Offset>, StorageError> {
        let Some(bytes) = log.load_side_file(FILE).await? else { return Ok(None) };
        let Some(mut stored) = Stored::decode(&bytes) else {
            warning!(
                "The file `remote` is corrupt; the log start offset is taken from the bucket.",
                partition = name
            );
            return Ok(Some(Offset::ZERO));
        };
        stored.finish(log).await?;
        if stored.start > log.log_start() {
            // A repair has truncated the log, and its new records must not count as deleted.
            stored = Stored { start: log.log_start(), ..Stored::default() };
            stored.write(log).await?;
        }
        Ok(Some(stored.start))
    }

    /// The log start offset, if it is recorded separately from the start of the local log, as for a
    /// tiered partition.
    pub(crate) fn start(&self) -> Option<Offset> {
        self.recorded.get().start
    }

    /// Serializes evictions and deletions, either of which could otherwise record a stale start.
    pub(super) async fn lock(&self) -> Option<Turn<()>> {
        if !self.has_store && self.start().is_none() {
            return None;
        }
        let turn = self.changing.get_or_init(Rc::default).take(());
        turn.wait().await;
        Some(turn)
    }

    /// Durably records `start` as the log start offset in the file `remote`. The caller holds
    /// `Tier::lock`, and the log is fsynced up to `start`.
    pub(super) async fn store_start(&self, log: &Log, start: Offset) -> Result<(), StorageError> {
        Stored { start, ..Stored::default() }.write(log).await?;
        self.recorded.set(Recorded {
            start: Some(start),
            is_start_missing: false,
            ..self.recorded.get()
        });
        Ok(())
    }

    /// Records that the bucket may have the log up to `end`, so that recovery can tell the loss of
    /// uploaded records from a torn write without the store. A failure is ignored, because a full
    /// disk needs the upload.
    pub(crate) async fn note_upload(&self, log: &Log, end: Offset) {
        if end > self.recorded.get().uploaded
            && log.store_side_file(UPLOADED_FILE, end.to_string().as_bytes()).await.is_ok()
        {
            self.recorded.set(Recorded { uploaded: end, ..self.recorded.get() });
        }
    }

    /// Writes the file `remote` again, after it was found corrupt.
    pub(crate) async fn rewrite_start(&self, log: &Log) -> Result<(), StorageError> {
        let _turn = self.lock().await;
        self.store_start(log, self.start().unwrap_or_default()).await
    }

    /// Removes the marker files of `weir repair`, because the replica no longer needs the bucket
    /// to recover the removed records.
    pub(crate) async fn forget_repair(&self, log: &Log) -> Result<(), StorageError> {
        if self.recorded.get().is_truncated {
            log.remove_side_file(UPLOADED_FILE).await?;
            log.remove_side_file(TRUNCATED_FILE).await?;
            self.recorded.set(Recorded {
                is_truncated: false,
                uploaded: Offset::ZERO,
                ..self.recorded.get()
            });
        }
        if self.recorded.get().gaps_below.is_some() {
            log.remove_side_file(GAPS_FILE).await?;
            self.recorded.set(Recorded { gaps_below: None, ..self.recorded.get() });
        }
        Ok(())
    }

    /// Copies the next records from the tail cache to the upload buffer, if there is one and it has
    /// room. Returns whether more could follow at once. `pieces` is empty before and after.
    pub(crate) fn buffer_next(&self, log: &Log, pieces: &mut Vec<SharedBytes>) -> bool {
        let mut buffer = self.upload_buffer.borrow_mut();
        let Some(buffer) = buffer.as_mut().filter(|buffer| buffer.may_grow()) else { return false };
        let Some(offsets) = log.read_next_cached(buffer.end(), RUN_BYTES, pieces) else {
            return false;
        };
        let has_more = offsets.end < log.flushed().written;
        let is_copied = (has_more || buffer.is_worthwhile(pieces)) && buffer.push(offsets, pieces);
        pieces.clear();
        is_copied && has_more
    }

    /// Notes a commit marker that this leader appends.
    pub(crate) fn on_commit(&self, decided_ms: i64) {
        self.new_commits_ms
            .set(Some(self.new_commits_ms.get().map_or(decided_ms, |ms| ms.min(decided_ms))));
    }

    /// The newest head object (the partition's manifest in the bucket) that this replica has seen.
    pub(crate) fn head(&self) -> Option<Rc<Head>> {
        self.head.borrow().clone()
    }

    /// Remembers a head object (the partition's manifest) that was read or written, unless a newer
    /// one is known. The store's responses can overtake each other.
    pub(crate) fn see(&self, head: &Rc<Head>) {
        let mut known = self.head.borrow_mut();
        if known.as_ref().is_none_or(|known| known.sequence <= head.sequence) {
            *known = Some(Rc::clone(head));
        }
    }

    /// Changes the figures for the metrics.
    pub(crate) fn report(&self, change: impl FnOnce(&mut TierStatus)) {
        let mut status = self.status.get();
        change(&mut status);
        self.status.set(status);
    }
}
