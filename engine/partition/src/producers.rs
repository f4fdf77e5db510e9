//! A partition's producer state: recent batches for de-duplication, and open and aborted
//! transactions (KIP-98, KIP-360, KIP-890).
//!
//! The state derives from the log's batches in order: `on_batch` is called for each, on append and
//! during recovery.

use crate::aborted::{Aborted, AbortedIndex};
use model::limits::PRODUCERS_PER_PARTITION_MAX;
use model::{ErrorCode, Marker, Offset, Producer, ProducerId, RecordBatch};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// The number of batches remembered per producer. A client has at most five requests in flight.
const BATCHES_KEPT: usize = 5;

/// The maximum number of transaction verifications in progress. At the limit, those older than
/// `VERIFICATION_TIMEOUT_MS` are discarded, or all if none is that old.
const VERIFICATIONS_MAX: usize = 10_000;
const VERIFICATION_TIMEOUT_MS: i64 = 60_000;

/// The result of checking a produced batch against the producer state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The batch is new and may be appended.
    New,
    /// The batch is a retry of this earlier batch, and receives the same response.
    Duplicate(KnownBatch),
}

/// A recently appended batch, remembered to detect a retry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownBatch {
    /// The sequence number of the first record.
    pub base_sequence: i32,
    /// The sequence number of the last record.
    pub last_sequence: i32,
    /// The offset of the first record.
    pub base: Offset,
    /// The offset of the last record.
    pub last: Offset,
    /// The log append time, or -1 if the batch uses create time.
    pub append_time: i64,
}

/// A producer's state, as reported by DescribeProducers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerDescription {
    /// The producer id and its latest epoch.
    pub producer: Producer,
    /// The sequence number of the producer's last record, if known.
    pub last_sequence: Option<i32>,
    /// The time of the producer's last write, in milliseconds since the Unix epoch.
    pub last_ms: i64,
    /// The coordinator epoch of the producer's latest transaction marker, or -1 if there is none.
    pub coordinator_epoch: i32,
    /// The first offset of the producer's open transaction.
    pub open_since: Option<Offset>,
}

/// A token that shows that no transaction marker arrived while the coordinator was verifying a
/// producer's transaction (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    epoch: i16,
    coordinator_epoch: i32,
    last_ms: i64,
    /// The most recent batches, oldest first. Only the first `batch_count` are valid.
    batches: [KnownBatch; BATCHES_KEPT],
    batch_count: u8,
    open_since: Option<Offset>,
}

impl Entry {
    fn new(epoch: i16) -> Self {
        Self {
            epoch,
            coordinator_epoch: -1,
            last_ms: 0,
            batches: [KnownBatch::default(); BATCHES_KEPT],
            batch_count: 0,
            open_since: None,
        }
    }

    fn batches(&self) -> &[KnownBatch] {
        &self.batches[..usize::from(self.batch_count)]
    }

    fn move_to(&mut self, epoch: i16) {
        if epoch > self.epoch {
            self.epoch = epoch;
            (self.batches, self.batch_count) = ([KnownBatch::default(); BATCHES_KEPT], 0);
        }
    }

    fn push(&mut self, batch: KnownBatch) {
        if usize::from(self.batch_count) == BATCHES_KEPT {
            self.batches.copy_within(1.., 0);
            self.batch_count -= 1;
        }
        self.batches[usize::from(self.batch_count)] = batch;
        self.batch_count += 1;
    }

    /// Whether `sequence` is the next expected sequence number. A new epoch starts at 0.
    fn continues(&self, epoch: i16, sequence: i32) -> bool {
        let last = if epoch == self.epoch { self.batches().last() } else { None };
        sequence == last.map_or(0, |last| model::ids::sequence_after(last.last_sequence, 1))
    }
}

/// The information that reverts an append's change to the producer state, kept while the append can
/// still be dropped.
#[derive(Debug)]
struct Undo {
    at: Offset,
    producer: ProducerId,
    before: Option<Entry>,
}

/// The producers of one partition.
///
/// Invariant: `open` holds exactly the `open_since` of all entries.
#[derive(Debug, Default)]
pub struct Producers {
    entries: BTreeMap<ProducerId, Entry>,
    /// The open transactions, keyed by first offset.
    open: BTreeMap<Offset, ProducerId>,
    /// The first offset and marker offset of each transaction whose marker is not committed yet.
    /// These transactions still hold back the last stable offset.
    ending: BTreeMap<Offset, Offset>,
    aborted: AbortedIndex,
    /// The offsets for which `aborted` may be incomplete, because corrupt batches there could not
    /// be read. `on_corrupt_range` sets it, and `on_rescan` or the deletion of the range clears it.
    uncertain_range: Option<Range<Offset>>,
    /// For each producer whose transaction the coordinator is verifying (KIP-890), the
    /// `VerificationGuard` and the start time. A transaction marker or the first batch of the
    /// transaction removes the producer from this map.
    verifications: BTreeMap<ProducerId, (VerificationGuard, i64)>,
    next_guard: u64,
    undo: VecDeque<Undo>,
    changes: u64,
    /// The maximum number of producers whose state is kept. `None`, as in a temporary state, means
    /// `PRODUCERS_PER_PARTITION_MAX`.
    limit: Option<usize>,
    /// The number of producers evicted because of `limit` since the last call to `take_evicted`.
    evicted: usize,
}

impl Producers {
    /// Validates a produced batch against the producer state and detects duplicates. `guard` comes
    /// from the transaction's verification with the coordinator, if there was one.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`, `OutOfOrderSequenceNumber`, `InvalidTxnState`.
    pub fn admit(
        &self,
        batch: RecordBatch<'_>,
        guard: Option<VerificationGuard>,
    ) -> Result<Admission, ErrorCode> {
        let Some(Producer { id, epoch }) = batch.producer() else { return Ok(Admission::New) };
        let entry = self.entries.get(&id);
        let sequence = batch.base_sequence();
        if let Some(entry) = entry {
            if epoch < entry.epoch {
                return Err(ErrorCode::InvalidProducerEpoch);
            }
            let last_sequence = batch.last_sequence();
            let same = |known: &&KnownBatch| {
                (known.base_sequence, known.last_sequence) == (sequence, last_sequence)
            };
            if epoch == entry.epoch
                && sequence >= 0
                && let Some(known) = entry.batches().iter().find(same)
            {
                return Ok(Admission::Duplicate(*known));
            }
        }
        if batch.is_transactional() {
            self.admit_transactional(Producer { id, epoch }, guard)?;
        } else if entry.is_some_and(|entry| entry.open_since.is_some()) {
            return Err(ErrorCode::InvalidTxnState);
        }
        if sequence >= 0 && entry.is_some_and(|entry| !entry.continues(epoch, sequence)) {
            return Err(ErrorCode::OutOfOrderSequenceNumber);
        }
        Ok(Admission::New)
    }

    /// Whether the batch's sequence number implies an earlier batch that this partition has not
    /// seen.
    #[must_use]
    pub fn has_sequence_gap(&self, batch: RecordBatch<'_>) -> bool {
        let Some(Producer { id, epoch }) = batch.producer() else { return false };
        let sequence = batch.base_sequence();
        let Some(entry) = self.entries.get(&id) else { return sequence > 0 };
        let is_again = |known: &KnownBatch| epoch == entry.epoch && known.base_sequence == sequence;
        let is_due = entry.continues(epoch, sequence) || entry.batches().iter().any(is_again);
        sequence >= 0 && epoch >= entry.epoch && !is_due
    }

    /// Checks that the producer may write transactional records. It must have an open transaction
    /// on this partition, or a `guard` that no transaction marker has invalidated while the
    /// coordinator verified the transaction.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`, `InvalidTxnState`.
    pub fn admit_transactional(
        &self,
        producer: Producer,
        guard: Option<VerificationGuard>,
    ) -> Result<(), ErrorCode> {
        let entry = self.entries.get(&producer.id);
        if entry.is_some_and(|entry| producer.epoch < entry.epoch) {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        match entry.and_then(|entry| entry.open_since.map(|_| entry.epoch)) {
            Some(open_as) if open_as == producer.epoch => Ok(()),
            None if guard.is_some() && guard == self.guard_of(producer.id) => Ok(()),
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

    fn guard_of(&self, id: ProducerId) -> Option<VerificationGuard> {
        self.verifications.get(&id).map(|(proof, _)| *proof)
    }

    /// Whether the producer has an open transaction on this partition in its given epoch.
    #[must_use]
    pub fn is_open(&self, producer: Producer) -> bool {
        let entry = self.entries.get(&producer.id);
        entry.is_some_and(|entry| entry.epoch == producer.epoch && entry.open_since.is_some())
    }

    /// Starts a transaction verification (KIP-890) and returns its `VerificationGuard`. Call it
    /// before asking the coordinator whether the producer's transaction includes this partition. A
    /// transaction marker that arrives before the response invalidates the guard.
    pub fn begin_verification(&mut self, id: ProducerId, now_ms: i64) -> VerificationGuard {
        if self.verifications.len() >= VERIFICATIONS_MAX {
            // A client can invent any number of producer ids, so discard abandoned verifications.
            self.verifications
                .retain(|_, (_, since)| now_ms.saturating_sub(*since) < VERIFICATION_TIMEOUT_MS);
            if self.verifications.len() >= VERIFICATIONS_MAX {
                self.verifications.clear();
            }
        }
        let next = VerificationGuard(self.next_guard);
        let (guard, _) = *self.verifications.entry(id).or_insert((next, now_ms));
        self.next_guard += u64::from(guard == next);
        assert!(guard.0 < self.next_guard, "a guard value is never reused");
        guard
    }

    /// Checks that neither the marker's producer epoch nor its coordinator epoch is fenced.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`, `TransactionCoordinatorFenced`.
    pub fn check_marker(&self, marker: &Marker) -> Result<(), ErrorCode> {
        let Some(entry) = self.entries.get(&marker.producer.id) else { return Ok(()) };
        if marker.producer.epoch < entry.epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if marker.coordinator_epoch < entry.coordinator_epoch {
            return Err(ErrorCode::TransactionCoordinatorFenced);
        }
        Ok(())
    }

    /// Whether a marker that bumps the producer epoch is already in the log (KIP-1228).
    ///
    /// # Errors
    /// `InvalidProducerEpoch` if a transaction is open in the marker's epoch: the marker is a late
    /// duplicate and would end the producer's next transaction.
    pub fn is_duplicate_marker(&self, marker: &Marker) -> Result<bool, ErrorCode> {
        if self.is_open(marker.producer) {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        let entry = self.entries.get(&marker.producer.id);
        Ok(entry.is_some_and(|entry| entry.epoch == marker.producer.epoch))
    }

    /// Caps the coordinator epoch of a transaction marker that an operator sent at the producer's
    /// last known coordinator epoch, so that the marker cannot fence the real transaction
    /// coordinator.
    #[must_use]
    pub fn by_operator(&self, marker: Marker) -> Marker {
        let known = self.entries.get(&marker.producer.id).map_or(-1, |e| e.coordinator_epoch);
        Marker { coordinator_epoch: marker.coordinator_epoch.min(known), ..marker }
    }

    /// Applies a batch that was appended at offset `base`. Batches must arrive in log order.
    pub fn on_batch(&mut self, batch: RecordBatch<'_>, base: Offset, now_ms: i64) {
        let Some(Producer { id, epoch }) = batch.producer() else { return };
        let marker = Marker::read(batch);
        if batch.is_control() && marker.is_none() {
            return;
        }
        self.evict_if_full();
        self.changes += 1;
        let before = self.entries.get(&id).copied();
        let follows = self.undo.back().is_none_or(|undo| undo.at < base);
        assert!(follows, "batches come in the order of the log");
        self.undo.push_back(Undo { at: base, producer: id, before });
        let entry = self.entries.entry(id).or_insert_with(|| Entry::new(epoch));
        entry.move_to(epoch);
        entry.last_ms = now_ms;
        let last = base.plus(i64::from(batch.last_offset_delta()));
        if let Some(marker) = marker {
            entry.coordinator_epoch = entry.coordinator_epoch.max(marker.coordinator_epoch);
            self.verifications.remove(&id);
            if let Some(first) = entry.open_since.take() {
                let opened = self.open.remove(&first);
                assert_eq!(opened, Some(id), "a transaction that ends is known as open");
                self.ending.insert(first, last);
                if !marker.commit {
                    self.aborted.push(Aborted { producer: id, first, last });
                }
            }
            return;
        }
        if batch.base_sequence() >= 0 {
            let append_time = if batch.is_log_append_time() { batch.max_timestamp() } else { -1 };
            entry.push(KnownBatch {
                base_sequence: batch.base_sequence(),
                last_sequence: batch.last_sequence(),
                base,
                last,
                append_time,
            });
        }
        if batch.is_transactional() && entry.open_since.is_none() {
            entry.open_since = Some(base);
            let before = self.open.insert(base, id);
            assert!(before.is_none(), "one transaction begins at an offset");
            self.verifications.remove(&id);
        }
    }

    /// Discards the producer state that was saved for reverting the appends below offset `written`,
    /// because those appends can no longer be dropped.
    pub fn on_written(&mut self, written: Offset) {
        while self.undo.front().is_some_and(|undo| undo.at < written) {
            self.undo.pop_front();
        }
    }

    /// Completes the transactions whose marker is now below the high watermark, so that the last
    /// stable offset can pass them.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.ending.retain(|_, marker| *marker >= high_watermark);
    }

    /// Reverts the appends from offset `end` on, which were dropped because the disk rejected them.
    pub fn on_dropped(&mut self, end: Offset) {
        while self.undo.back().is_some_and(|undo| undo.at >= end) {
            let Undo { producer, before, .. } =
                self.undo.pop_back().expect("the loop condition found an entry");
            self.changes += 1;
            let after = match before {
                Some(before) => self.entries.insert(producer, before),
                None => self.entries.remove(&producer),
            };
            let since = |entry: Option<Entry>| entry.and_then(|entry| entry.open_since);
            since(after).map(|first| self.open.remove(&first));
            since(before).map(|first| self.open.insert(first, producer));
        }
        self.ending.retain(|_, marker| *marker < end);
        self.aborted.truncate(end);
        assert!(
            self.open.keys().next_back().is_none_or(|first| *first < end),
            "open transactions start below the log end"
        );
    }

    /// The first offset that `read_committed` consumers may not see yet (KIP-98).
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        assert!(
            self.open.len() <= self.entries.len(),
            "every open transaction has a producer entry"
        );
        let open = self.open.keys().next().copied();
        let ending = self.ending.keys().next().copied();
        open.into_iter().chain(ending).fold(high_watermark, Offset::min)
    }

    /// The aborted transactions that have records or their marker in `from..to`.
    pub fn aborted(&self, from: Offset, to: Offset) -> impl Iterator<Item = Aborted> + '_ {
        self.aborted.overlapping(from, to)
    }

    /// Whether the list of known aborted transactions is empty.
    #[must_use]
    pub fn none_aborted(&self) -> bool {
        self.aborted.len() == 0
    }

    /// Removes the aborted transactions with these marker offsets, once none of their records
    /// remain.
    pub fn forget_aborted(&mut self, markers: &[Offset]) {
        let (before, markers) = (self.aborted.len(), BTreeSet::from_iter(markers));
        self.aborted = self.aborted.iter().filter(|one| !markers.contains(&one.last)).collect();
        self.changes += u64::from(self.aborted.len() != before);
    }

    /// Handles a new log start offset when the records between the producer snapshot and
    /// `log_start` were deleted without being replayed. In addition to what `on_log_start` does, it
    /// discards all producers and open transactions, because their state is stale.
    pub fn on_log_start_unread(&mut self, log_start: Offset) {
        self.entries.clear();
        self.open.clear();
        self.on_log_start(log_start);
    }

    /// Discards the producer entries and open transactions after batches could not be read, because
    /// the missed batches may have changed them.
    pub fn on_unread(&mut self) {
        self.entries.clear();
        self.open.clear();
        self.changes += 1;
    }

    /// Handles a corrupt offset range that may contain transaction markers. Discards all producers
    /// and open transactions. The outcome of transactions in the range, or open before it, is
    /// unknown, so their offsets are recorded in `uncertain_range`.
    pub fn on_corrupt_range(&mut self, unread: Range<Offset>) {
        assert!(unread.start < unread.end, "the corrupt range is not empty");
        let known = self.uncertain_range.iter().map(|known| known.start);
        let start = self.open.keys().copied().take(1).chain(known).fold(unread.start, Offset::min);
        self.uncertain_range = Some(start..unread.end);
        self.on_unread();
    }

    /// The offsets that may contain aborted records which `aborted` does not report.
    #[must_use]
    pub fn uncertain_range(&self) -> Option<Range<Offset>> {
        self.uncertain_range.clone()
    }

    /// The offset up to which a `read_committed` consumer may read, starting at `from`. It is at
    /// most the last stable offset `stable`, and stops before `uncertain_range`, the offsets whose
    /// transaction outcomes are unknown because of corruption.
    ///
    /// # Errors
    /// `KafkaStorageError` if `from` is in that range, where records may be aborted.
    pub fn read_committed_end(&self, from: Offset, stable: Offset) -> Result<Offset, ErrorCode> {
        match &self.uncertain_range {
            Some(unsure) if unsure.contains(&from) => Err(ErrorCode::KafkaStorageError),
            Some(unsure) if from < unsure.start => Ok(stable.min(unsure.start)),
            _ => Ok(stable),
        }
    }

    /// Resolves `uncertain_range`, the offsets whose transaction outcomes are unknown because of
    /// corruption. `rescanned` has replayed the committed batches from the start of that range up
    /// to `end`. Its aborted transactions are merged in, and the range is cleared. Does nothing
    /// unless the replay covered the range and every transaction that started in it has ended.
    pub fn on_rescan(&mut self, rescanned: &Self, end: Offset) {
        assert!(rescanned.uncertain_range.is_none(), "the rescan skipped no batches");
        let Some(unsure) = self.uncertain_range.clone() else { return };
        if rescanned.open.keys().copied().take(1).fold(end, Offset::min) < unsure.end {
            return;
        }
        let found = rescanned.aborted.iter().filter(|aborted| aborted.first < unsure.end);
        let mut all: Vec<Aborted> = self.aborted.iter().chain(found).collect();
        // If both know a transaction, the earlier first offset wins.
        all.sort_by_key(|aborted| (aborted.last, aborted.first));
        all.dedup_by_key(|aborted| aborted.last);
        self.aborted = all.into_iter().collect();
        self.uncertain_range = None;
        self.changes += 1;
    }

    /// Discards the aborted transactions that lie entirely below the new log start offset. The
    /// range of offsets with unknown transaction outcomes is also cleared if it lies entirely below
    /// it.
    pub fn on_log_start(&mut self, log_start: Offset) {
        self.changes += u64::from(self.aborted.remove_below(log_start) > 0);
        self.uncertain_range.take_if(|unsure| unsure.end <= log_start);
    }

    /// Expires producers that have not written since `before_ms` and have no open transaction.
    /// Producers do not expire while an append can still be dropped.
    pub fn expire(&mut self, before_ms: i64) {
        self.verifications.retain(|_, (_, since)| *since >= before_ms);
        self.expire_if(|_, last_ms| last_ms < before_ms);
    }

    /// As `expire`, for the producers that `is_idle` selects by their ID and last write time.
    pub fn expire_if(&mut self, is_idle: impl Fn(ProducerId, i64) -> bool) {
        if self.undo.is_empty() {
            let known = self.entries.len();
            self.entries.retain(|id, e| e.open_since.is_some() || !is_idle(*id, e.last_ms));
            self.changes += u64::from(self.entries.len() != known);
        }
    }

    /// If the number of producers has reached `limit`, evicts up to a quarter of them, longest idle
    /// first, because a client can invent any number of ids. A producer stays if it has an open
    /// transaction, or an unwritten append that may still be reverted.
    fn evict_if_full(&mut self) {
        if self.entries.len() < self.limit.unwrap_or(PRODUCERS_PER_PARTITION_MAX) {
            return;
        }
        let mut times: Vec<i64> = self.entries.values().map(|entry| entry.last_ms).collect();
        let quarter = times.len() / 4;
        let (_, limit, _) = times.select_nth_unstable(quarter);
        let (limit, mut left) = (*limit, quarter);
        let undone: Vec<ProducerId> = self.undo.iter().map(|undo| undo.producer).collect();
        self.entries.retain(|id, entry| {
            let goes = left > 0
                && entry.last_ms <= limit
                && entry.open_since.is_none()
                && !undone.contains(id);
            left -= usize::from(goes);
            !goes
        });
        self.evicted += quarter - left;
        assert!(
            self.open.len() <= self.entries.len(),
            "every open transaction has a producer entry"
        );
    }

    /// Sets the number of producers at which a quarter of them are evicted.
    pub fn set_limit(&mut self, limit: usize) {
        assert!(limit >= 4, "an eviction frees at least one entry");
        self.limit = Some(limit);
    }

    /// The number of producers that were evicted before they expired, since the last call.
    pub fn take_evicted(&mut self) -> usize {
        std::mem::take(&mut self.evicted)
    }

    /// A counter of state changes, which shows whether a new snapshot is needed.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Describes every known producer.
    pub fn iter(&self) -> impl Iterator<Item = ProducerDescription> + '_ {
        self.entries.iter().map(|(id, entry)| ProducerDescription {
            producer: Producer { id: *id, epoch: entry.epoch },
            last_sequence: entry.batches().last().map(|last| last.last_sequence),
            last_ms: entry.last_ms,
            coordinator_epoch: entry.coordinator_epoch,
            open_since: entry.open_since,
        })
    }

    /// The last offset of each producer's latest batch, which compaction must retain.
    pub fn last_batches(&self) -> impl Iterator<Item = (ProducerId, Offset)> + '_ {
        let last = |entry: &Entry| entry.batches().last().map(|last| last.last);
        self.entries.iter().filter_map(move |(id, entry)| Some((*id, last(entry)?)))
    }

    /// Whether a stored batch is one of `last_batches`.
    #[must_use]
    pub fn is_last_batch(&self, batch: RecordBatch<'_>) -> bool {
        let entry = batch.producer().and_then(|producer| self.entries.get(&producer.id));
        entry.and_then(|it| it.batches().last()).is_some_and(|it| it.last == batch.last_offset())
    }
}

/// Encodes and decodes the producer state snapshot, whose format is in
/// `docs/internals/storage-format.md`.
mod snapshot {
    use super::{Aborted, Entry, KnownBatch, Producers};
    use model::{Offset, ProducerId, crc32c};

    const MAGIC: &[u8; 8] = b"WEIRPROD";

    impl Producers {
        /// Encodes a snapshot of the state after all batches below `end`.
        #[must_use]
        pub fn encode(&self, end: Offset) -> Vec<u8> {
            let mut out = MAGIC.to_vec();
            out.extend_from_slice(&end.0.to_be_bytes());
            out.extend_from_slice(&(self.entries.len() as u32).to_be_bytes());
            for (id, entry) in &self.entries {
                out.extend_from_slice(&id.0.to_be_bytes());
                out.extend_from_slice(&entry.epoch.to_be_bytes());
                out.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
                out.extend_from_slice(&entry.last_ms.to_be_bytes());
                out.extend_from_slice(&entry.open_since.map_or(-1, |at| at.0).to_be_bytes());
                out.push(entry.batch_count);
                for batch in entry.batches() {
                    out.extend_from_slice(&batch.base_sequence.to_be_bytes());
                    out.extend_from_slice(&batch.last_sequence.to_be_bytes());
                    out.extend_from_slice(&batch.base.0.to_be_bytes());
                    out.extend_from_slice(&batch.last.0.to_be_bytes());
                    out.extend_from_slice(&batch.append_time.to_be_bytes());
                }
            }
            out.extend_from_slice(&(self.aborted.len() as u32).to_be_bytes());
            for aborted in self.aborted.iter() {
                for number in [aborted.producer.0, aborted.first.0, aborted.last.0] {
                    out.extend_from_slice(&number.to_be_bytes());
                }
            }
            for offset in self.uncertain_range.iter().flat_map(|unsure| [unsure.start, unsure.end])
            {
                out.extend_from_slice(&offset.0.to_be_bytes());
            }
            let crc = crc32c::checksum(&out);
            out.extend_from_slice(&crc.to_be_bytes());
            out
        }

        /// Decodes a snapshot and its end offset. Returns `None` if the snapshot is corrupt.
        #[must_use]
        pub fn decode(bytes: &[u8]) -> Option<(Self, Offset)> {
            let (body, crc) = bytes.split_last_chunk::<4>()?;
            if u32::from_be_bytes(*crc) != crc32c::checksum(body) {
                return None;
            }
            let mut rest = body.strip_prefix(MAGIC)?;
            let end = Offset(take(&mut rest).map(i64::from_be_bytes)?);
            let mut producers = Self::default();
            for _ in 0..take(&mut rest).map(u32::from_be_bytes)? {
                let id = ProducerId(take(&mut rest).map(i64::from_be_bytes)?);
                let mut entry = Entry::new(take(&mut rest).map(i16::from_be_bytes)?);
                entry.coordinator_epoch = take(&mut rest).map(i32::from_be_bytes)?;
                entry.last_ms = take(&mut rest).map(i64::from_be_bytes)?;
                let open = take(&mut rest).map(i64::from_be_bytes)?;
                entry.open_since = (open >= 0).then_some(Offset(open));
                let [kept] = take(&mut rest)?;
                for _ in 0..kept {
                    entry.push(KnownBatch {
                        base_sequence: take(&mut rest).map(i32::from_be_bytes)?,
                        last_sequence: take(&mut rest).map(i32::from_be_bytes)?,
                        base: Offset(take(&mut rest).map(i64::from_be_bytes)?),
                        last: Offset(take(&mut rest).map(i64::from_be_bytes)?),
                        append_time: take(&mut rest).map(i64::from_be_bytes)?,
                    });
                }
                // Each open transaction must start at a distinct offset below the snapshot's end.
                if let Some(at) = entry.open_since
                    && (at >= end || producers.open.insert(at, id).is_some())
                {
                    return None;
                }
                if producers.entries.insert(id, entry).is_some() {
                    return None;
                }
            }
            for _ in 0..take(&mut rest).map(u32::from_be_bytes)? {
                producers.aborted.push(Aborted {
                    producer: ProducerId(take(&mut rest).map(i64::from_be_bytes)?),
                    first: Offset(take(&mut rest).map(i64::from_be_bytes)?),
                    last: Offset(take(&mut rest).map(i64::from_be_bytes)?),
                });
            }
            if !rest.is_empty() {
                let mut offset = || take(&mut rest).map(i64::from_be_bytes).map(Offset);
                producers.uncertain_range = Some(offset()?..offset()?);
            }
            rest.is_empty().then_some((producers, end))
        }
    }

    fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
        let (taken, after) = rest.split_first_chunk::<N>()?;
        *rest = after;
        Some(*taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{BatchBuilder, Compression};

    const NOW: i64 = 1_000;

    /// A producer state and the end offset of its simulated log.
    #[derive(Default)]
    struct Fixture {
        producers: Producers,
        end: Offset,
    }

    fn produced(id: i64, epoch: i16, sequence: i32, records: i32, transactional: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        builder.begin(NOW);
        builder.set_producer(Producer { id: ProducerId(id), epoch }, sequence, transactional);
        (0..records).for_each(|_| builder.push(NOW, Some(b"k"), Some(b"v"), &[]));
        builder.finish(Compression::None).to_vec()
    }

    impl Fixture {
        fn append(
            &mut self,
            bytes: &[u8],
            guard: Option<VerificationGuard>,
        ) -> Result<Admission, ErrorCode> {
            let (batch, _) = RecordBatch::split_first(bytes).unwrap();
            let admission = self.producers.admit(batch, guard)?;
            if admission == Admission::New {
                self.force(batch);
            }
            Ok(admission)
        }

        fn force(&mut self, batch: RecordBatch<'_>) {
            self.producers.on_batch(batch, self.end, NOW);
            self.end = self.end.plus(i64::from(batch.last_offset_delta()) + 1);
        }

        fn plain(&mut self, epoch: i16, sequence: i32) -> Result<Admission, ErrorCode> {
            self.append(&produced(7, epoch, sequence, 10, false), None)
        }

        fn begin(&mut self, id: i64, epoch: i16, sequence: i32) -> Result<Admission, ErrorCode> {
            let guard = self.producers.begin_verification(ProducerId(id), NOW);
            self.append(&produced(id, epoch, sequence, 10, true), Some(guard))
        }

        fn mark(&mut self, id: i64, epoch: i16, commit: bool) -> Result<(), ErrorCode> {
            let producer = Producer { id: ProducerId(id), epoch };
            let marker = Marker { producer, commit, coordinator_epoch: 3 };
            self.producers.check_marker(&marker)?;
            let mut builder = BatchBuilder::default();
            self.force(marker.put(&mut builder, NOW));
            Ok(())
        }

        fn stable(&self) -> i64 {
            self.producers.last_stable_offset(self.end).0
        }

        fn aborted(&self, from: i64, to: i64) -> Vec<(i64, i64)> {
            let found = self.producers.aborted(Offset(from), Offset(to));
            found.map(|aborted| (aborted.producer.0, aborted.first.0)).collect()
        }
    }

    #[test]
    fn duplicates_are_detected_for_exactly_the_last_five_batches() {
        let mut fixture = Fixture::default();
        for n in 0..6 {
            assert_eq!(fixture.plain(0, n * 10), Ok(Admission::New));
        }
        for n in 1..6 {
            let Ok(Admission::Duplicate(known)) = fixture.plain(0, n * 10) else { panic!("{n}") };
            assert_eq!((known.base.0, known.last.0), (i64::from(n) * 10, i64::from(n) * 10 + 9));
        }
        assert_eq!(fixture.plain(0, 0), Err(ErrorCode::OutOfOrderSequenceNumber));
        assert_eq!(fixture.plain(0, 70), Err(ErrorCode::OutOfOrderSequenceNumber));
        // The same base sequence with a different record count is not a duplicate.
        let other = produced(7, 0, 50, 9, false);
        assert_eq!(fixture.append(&other, None), Err(ErrorCode::OutOfOrderSequenceNumber));
        assert_eq!(fixture.plain(0, 60), Ok(Admission::New));
    }

    #[test]
    fn sequences_wrap_and_restart_at_zero_in_a_new_epoch() {
        let mut fixture = Fixture::default();
        // An unknown producer may start at any sequence number.
        assert_eq!(fixture.plain(3, i32::MAX - 9), Ok(Admission::New));
        assert_eq!(fixture.plain(3, 0), Ok(Admission::New));
        assert_eq!(fixture.plain(2, 10), Err(ErrorCode::InvalidProducerEpoch));
        assert_eq!(fixture.plain(4, 10), Err(ErrorCode::OutOfOrderSequenceNumber));
        assert_eq!(fixture.plain(4, 0), Ok(Admission::New));
        // A batch of the old epoch is fenced, although its sequence matches one of the new epoch.
        assert_eq!(fixture.plain(3, 0), Err(ErrorCode::InvalidProducerEpoch));
    }

    #[test]
    fn new_transaction_needs_a_coordinator_verification_that_no_marker_has_overtaken() {
        let mut fixture = Fixture::default();
        let batch = produced(7, 0, 0, 10, true);
        assert_eq!(fixture.append(&batch, None), Err(ErrorCode::InvalidTxnState));
        let early = fixture.producers.begin_verification(ProducerId(7), NOW);
        fixture.mark(7, 0, false).unwrap();
        assert_eq!(fixture.append(&batch, Some(early)), Err(ErrorCode::InvalidTxnState));
        assert_eq!(fixture.begin(7, 0, 0), Ok(Admission::New));
        // An open transaction needs no verification, and non-transactional batches are rejected.
        assert_eq!(fixture.append(&produced(7, 0, 10, 10, true), None), Ok(Admission::New));
        assert_eq!(fixture.plain(0, 20), Err(ErrorCode::InvalidTxnState));
        assert_eq!(
            fixture.append(&produced(7, 1, 0, 1, true), None),
            Err(ErrorCode::InvalidTxnState)
        );
        // A KIP-890 marker bumps the epoch, which fences late batches.
        fixture.mark(7, 1, true).unwrap();
        assert_eq!(
            fixture.append(&produced(7, 0, 20, 1, true), None),
            Err(ErrorCode::InvalidProducerEpoch)
        );
        assert_eq!(fixture.mark(7, 0, true), Err(ErrorCode::InvalidProducerEpoch));
        assert_eq!(fixture.begin(7, 1, 5), Err(ErrorCode::OutOfOrderSequenceNumber));
        assert_eq!(fixture.begin(7, 1, 0), Ok(Admission::New));
    }

    #[test]
    fn an_older_coordinator_may_not_write_markers() {
        let mut fixture = Fixture::default();
        fixture.mark(7, 0, true).unwrap();
        let producer = Producer { id: ProducerId(7), epoch: 0 };
        let marker = Marker { producer, commit: true, coordinator_epoch: 2 };
        let fenced = fixture.producers.check_marker(&marker);
        assert_eq!(fenced, Err(ErrorCode::TransactionCoordinatorFenced));
    }

    #[test]
    fn the_last_stable_offset_waits_for_the_first_open_transaction_and_for_its_marker() {
        let mut fixture = Fixture::default();
        fixture.plain(0, 0).unwrap();
        fixture.begin(1, 0, 0).unwrap();
        fixture.begin(2, 0, 0).unwrap();
        assert_eq!(fixture.stable(), 10);
        fixture.mark(2, 0, true).unwrap();
        assert_eq!(fixture.stable(), 10);
        fixture.mark(1, 0, false).unwrap();
        // Both markers are appended, and neither is committed.
        assert_eq!(fixture.stable(), 10);
        fixture.producers.on_high_watermark(Offset(31));
        assert_eq!(fixture.producers.last_stable_offset(Offset(31)), Offset(10));
        fixture.producers.on_high_watermark(Offset(32));
        assert_eq!(fixture.stable(), 32);
        assert_eq!(fixture.aborted(0, 100), [(1, 10)]);
        assert_eq!(fixture.aborted(31, 32), [(1, 10)]);
        assert_eq!((fixture.aborted(32, 100), fixture.aborted(0, 10)), (vec![], vec![]));
        fixture.producers.on_log_start(Offset(32));
        assert!(fixture.producers.none_aborted());
    }

    #[test]
    fn dropped_appends_are_reverted_in_the_producer_state() {
        let mut fixture = Fixture::default();
        fixture.plain(0, 0).unwrap();
        fixture.begin(1, 0, 0).unwrap();
        fixture.producers.on_written(Offset(20));
        let before = format!("{:?} {:?}", fixture.producers.entries, fixture.producers.open);
        fixture.plain(0, 10).unwrap();
        fixture.mark(1, 1, false).unwrap();
        fixture.begin(3, 0, 0).unwrap();
        fixture.producers.on_dropped(Offset(20));
        fixture.end = Offset(20);
        assert_eq!(before, format!("{:?} {:?}", fixture.producers.entries, fixture.producers.open));
        assert_eq!((fixture.stable(), fixture.aborted(0, 100)), (10, vec![]));
        assert_eq!(fixture.plain(0, 10), Ok(Admission::New));
    }

    #[test]
    fn producer_snapshot_with_duplicate_producers_or_invalid_open_transactions_is_rejected() {
        let mut fixture = Fixture::default();
        fixture.append(&produced(7, 0, 0, 1, false), None).unwrap();
        let bytes = fixture.producers.encode(fixture.end);
        // The layout is magic, end offset and count, then the producer, then an aborted count of
        // zero and the checksum.
        let (head, rest) = bytes.split_at(20);
        let producer = &rest[..rest.len() - 8];
        let of = |producers: &[&[u8]]| {
            let mut out = head[..16].to_vec();
            out.extend_from_slice(&(producers.len() as u32).to_be_bytes());
            producers.iter().for_each(|producer| out.extend_from_slice(producer));
            out.extend_from_slice(&[0; 4]);
            let crc = model::crc32c::checksum(&out);
            out.extend_from_slice(&crc.to_be_bytes());
            Producers::decode(&out).is_some()
        };
        assert!(of(&[producer]));
        assert!(!of(&[producer, producer]), "a producer appears only once");
        // Sets the producer id and the first offset of its open transaction, which precedes the
        // batch count.
        let open = |id: u8, at: u8| {
            let mut open = producer.to_vec();
            open[7] = id;
            open[22..30].copy_from_slice(&u64::from(at).to_be_bytes());
            open
        };
        assert!(of(&[&open(7, 0)]));
        assert!(!of(&[&open(7, 0), &open(8, 0)]), "one transaction begins at an offset");
        assert!(!of(&[&open(7, 1)]), "a transaction starts below the snapshot's end");
    }

    #[test]
    fn snapshot_round_trips_and_corruption_is_detected() {
        let mut fixture = Fixture::default();
        fixture.begin(1, 0, 0).unwrap();
        fixture.mark(1, 1, false).unwrap();
        for n in 0..7 {
            fixture.plain(0, n * 10).unwrap();
        }
        fixture.begin(2, 5, 0).unwrap();
        let bytes = fixture.producers.encode(fixture.end);
        let (back, end) = Producers::decode(&bytes).unwrap();
        assert_eq!(end, fixture.end);
        assert_eq!(back.entries, fixture.producers.entries);
        assert_eq!(
            (&back.open, &back.aborted),
            (&fixture.producers.open, &fixture.producers.aborted)
        );
        for at in 0..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 1;
            assert!(Producers::decode(&corrupt).is_none(), "byte {at}");
            assert!(Producers::decode(&bytes[..at]).is_none(), "cut at {at}");
        }
    }

    #[test]
    fn producer_state_is_cleared_if_records_after_its_snapshot_were_deleted_before_replay() {
        let mut fixture = Fixture::default();
        fixture.begin(1, 0, 0).unwrap();
        let (mut stale, _) = Producers::decode(&fixture.producers.encode(fixture.end)).unwrap();
        stale.on_log_start_unread(Offset(50));
        assert_eq!(stale.last_stable_offset(Offset(60)), Offset(60));
        assert_eq!(stale.iter().count(), 0);
    }

    #[test]
    fn number_of_pending_transaction_verifications_never_exceeds_the_limit() {
        let mut producers = Producers::default();
        for id in 0..VERIFICATIONS_MAX as i64 * 3 {
            producers.begin_verification(ProducerId(id), NOW);
        }
        assert!(producers.verifications.len() <= VERIFICATIONS_MAX);
    }

    #[test]
    fn corrupt_range_is_hidden_from_read_committed_until_rescanned() {
        let (mut live, mut again) = (Fixture::default(), Fixture::default());
        live.plain(0, 0).unwrap();
        live.begin(1, 0, 0).unwrap();
        live.end = Offset(31);
        live.producers.on_corrupt_range(Offset(20)..live.end);
        let ends = [0, 9, 10, 30, 31]
            .map(|from| live.producers.read_committed_end(Offset(from), Offset(50)));
        assert_eq!(
            ends.map(|end| end.ok().map(|end| end.0)),
            [Some(10), Some(10), None, None, Some(50)]
        );
        let (kept, _) = Producers::decode(&live.producers.encode(live.end)).unwrap();
        assert_eq!(kept.uncertain_range(), Some(Offset(10)..Offset(31)));

        again.end = Offset(10);
        again.begin(1, 0, 0).unwrap();
        again.mark(1, 0, false).unwrap();
        live.producers.on_rescan(&again.producers, again.end);
        assert!(live.producers.uncertain_range().is_some(), "the rescan has not covered the range");
        again.begin(2, 0, 0).unwrap();
        live.producers.on_rescan(&again.producers, again.end);
        assert!(
            live.producers.uncertain_range().is_some(),
            "a transaction in the range is still open"
        );
        again.mark(2, 0, false).unwrap();
        live.producers.on_rescan(&again.producers, again.end);
        assert_eq!(live.producers.uncertain_range(), None);
        let firsts = live.producers.aborted(Offset(0), again.end).map(|aborted| aborted.first.0);
        assert_eq!(firsts.collect::<Vec<_>>(), [10, 21]);
    }

    #[test]
    fn idle_producers_expire_unless_they_have_an_open_transaction() {
        let mut fixture = Fixture::default();
        fixture.begin(1, 0, 0).unwrap();
        fixture.plain(0, 0).unwrap();
        fixture.producers.on_written(fixture.end);
        fixture.producers.expire(NOW);
        assert_eq!(fixture.producers.iter().count(), 2);
        fixture.producers.expire(NOW + 1);
        let left: Vec<_> = fixture.producers.iter().map(|shown| shown.producer.id.0).collect();
        assert_eq!(left, [1]);
        // The number of producers is limited, because a client can invent any number of ids.
        fixture.producers.set_limit(1000);
        for id in 0..1010 {
            fixture.append(&produced(100 + id, 0, 0, 1, false), None).unwrap();
            fixture.producers.on_written(fixture.end);
        }
        assert_eq!(
            (fixture.producers.iter().count(), fixture.producers.take_evicted()),
            (761, 250)
        );
        assert!(fixture.producers.is_open(Producer { id: ProducerId(1), epoch: 0 }));
    }
}
