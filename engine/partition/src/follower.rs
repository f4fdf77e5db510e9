//! The follower's replication decisions: append, truncate, replicate from scratch, or back off.
//!
//! A replica is truncated only where leader epochs show that it diverges from the leader (KIP-101,
//! KIP-279), never to a high watermark. A response applies only to the replica state for which it
//! was requested.

use model::{LeaderEpoch, Offset, RecordBatch, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of offsets that one gap batch covers. A gap batch has no records and stands
/// for offsets that are missing from the log, for example after compaction.
pub const GAP_MAX: i64 = 1 << 30;
/// A shadow does not truncate more than this many offsets to match its source cluster.
const SHADOW_TRUNCATION_MAX: i64 = 100_000;
/// The fetch backoff for a shadow partition that diverges from its source cluster but refused to
/// truncate, because it would lose too many records.
const KEEP_BACKOFF_MS: u64 = 60_000;

/// Whether the follower fetches as a replica of its cluster or as a client of another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchMode {
    /// A shadow, which fetches from another cluster as a consumer and sees only committed records.
    Client,
    /// A replica in the leader's cluster, whose fetches count towards the high watermark.
    Replica,
}

impl FetchMode {
    /// The delay before a failed partition is fetched again. It is shorter for a replica, because
    /// producers may be waiting for it.
    #[must_use]
    pub fn backoff_ms(self) -> u64 {
        match self {
            Self::Client => 1_000,
            Self::Replica => 100,
        }
    }
}

/// The offset range and leader epochs of a follower's log for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The partition.
    pub id: TopicPartition,
    /// The epoch of the leader being followed, if the source reports one.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The leader epoch of the last batch.
    pub latest_epoch: Option<LeaderEpoch>,
}

/// The corrective action for a replica that cannot continue at its log end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Correction {
    /// Truncate the log to this offset.
    Cut(Offset),
    /// Keep the log, although the source lacks the records from this offset on. The shadow may hold
    /// the only remaining data.
    Keep(Offset),
    /// Delete the log and its producer state, and replicate from scratch.
    Recreate,
    /// Change nothing, and fetch again after a backoff.
    Rest,
}

/// How a fetched batch relates to the follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchAction {
    /// The log already contains the batch.
    Known,
    /// The batch is corrupt: its checksum or its offsets are invalid.
    Damaged,
    /// The batch has a higher leader epoch than the fetch request. The follower does not append it,
    /// and fetches it again (KAFKA-18723).
    Later,
    /// The batch has no records and starts below the local log start offset. The follower extends
    /// its log with empty batches up to the given offset.
    Fill(Offset),
    /// The source broker rewrote the batch, which now spans the local log end offset. The follower
    /// must apply the given `Correction`, normally a truncation, before it can append the whole
    /// batch.
    After(Correction),
    /// The batch is next in the log, possibly after a gap that compaction left.
    Append,
}

/// What a follower does when its log end offset is below the source's log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipAhead {
    /// The log is empty, so the follower continues at the source's log start offset.
    AtOnce,
    /// The shadow deletes its records and producer state, and then continues at the source's log
    /// start offset.
    AfterDeleting,
    /// The replica starts from scratch, because the missed records may have changed its producers
    /// and transactions.
    Recreate,
}

/// The replication state of the partitions that are fetched from one leader. A replica keeps no
/// entry for an idle partition that is in sync.
#[derive(Debug)]
pub struct Follower {
    mode: FetchMode,
    /// The partitions whose log a shadow has checked for divergence from the source cluster, each
    /// with the leader epoch at that check. A backoff removes the partition from this map.
    validated: BTreeMap<TopicPartition, Option<LeaderEpoch>>,
    /// The end of the backoff of each delayed partition.
    backoff_until_ms: BTreeMap<TopicPartition, u64>,
    /// The partitions whose log ended below the high watermark in their last fetch response, with
    /// the leader epoch of that fetch.
    behind: BTreeMap<TopicPartition, Option<LeaderEpoch>>,
    /// The next fetch offset of each partition that is skipping ahead to the source broker's log
    /// start offset. The next fetch response removes the partition from this map.
    skip_offsets: BTreeMap<TopicPartition, Offset>,
    /// Each partition and leader epoch for which the follower has already rejected a fetched batch
    /// because the batch had a higher epoch. The follower accepts the next such batch.
    retried_epochs: BTreeSet<(TopicPartition, LeaderEpoch)>,
}

impl Follower {
    /// Creates the state for a new connection, with no knowledge of the leader.
    #[must_use]
    pub fn new(mode: FetchMode) -> Self {
        Self {
            mode,
            validated: BTreeMap::new(),
            backoff_until_ms: BTreeMap::new(),
            behind: BTreeMap::new(),
            skip_offsets: BTreeMap::new(),
            retried_epochs: BTreeSet::new(),
        }
    }

    /// Delays fetches of a partition. Afterwards, a shadow must check the partition's log for
    /// divergence from the source cluster again.
    pub fn back_off(&mut self, id: TopicPartition, now_ms: u64) {
        self.validated.remove(&id);
        self.backoff_until_ms.insert(id, now_ms + self.mode.backoff_ms());
    }

    /// Ends the expired backoffs. Returns the partitions whose fetch state may have changed: those
    /// that were delayed or are behind.
    pub fn on_time(&mut self, now_ms: u64) -> Vec<TopicPartition> {
        let unsettled = self.backoff_until_ms.keys().chain(self.behind.keys()).copied().collect();
        self.backoff_until_ms.retain(|_, until_ms| *until_ms > now_ms);
        unsettled
    }

    /// Whether fetches of the partition are delayed.
    #[must_use]
    pub fn is_backing_off(&self, id: TopicPartition) -> bool {
        self.backoff_until_ms.contains_key(&id)
    }

    /// Whether fetches of any partition are delayed.
    #[must_use]
    pub fn has_backoffs(&self) -> bool {
        !self.backoff_until_ms.is_empty()
    }

    /// Whether the replica was below the leader's high watermark in its last fetch response.
    #[must_use]
    pub fn is_behind(&self, id: TopicPartition) -> bool {
        assert!(
            self.mode == FetchMode::Replica || self.behind.is_empty(),
            "only replicas are tracked as behind"
        );
        self.behind.contains_key(&id)
    }

    /// Whether the log must be fsynced before the next fetch. A replica's fetch offset tells the
    /// leader that all earlier records are durable. The leader does not rely on a replica that
    /// lacks committed records, so that replica may fetch during its fsync.
    #[must_use]
    pub fn syncs_first(&self, id: TopicPartition) -> bool {
        self.mode == FetchMode::Replica && !self.is_behind(id)
    }

    /// Stops treating partitions as behind the leader's high watermark, except those for which
    /// `stay` returns true. `stay` receives the partition and the leader epoch at which it was
    /// found behind.
    pub fn retain_behind(&mut self, stay: impl Fn(TopicPartition, Option<LeaderEpoch>) -> bool) {
        self.behind.retain(|id, epoch| stay(*id, *epoch));
    }

    /// Forgets the progress of a partition that another fetcher takes over. If the partition comes
    /// back, it continues at its log end offset, and is fsynced before its first fetch.
    pub fn release(&mut self, id: TopicPartition) {
        self.skip_offsets.remove(&id);
        self.behind.remove(&id);
    }

    /// The offset of the partition's next fetch.
    #[must_use]
    pub fn fetch_offset(&self, at: Position) -> Offset {
        self.skip_offsets.get(&at.id).copied().unwrap_or(at.end)
    }

    /// Whether fetched records may be appended. A shadow must first check its log for divergence
    /// from the source cluster. A replica need not, because the leader checks every fetch for
    /// divergence.
    #[must_use]
    pub fn is_validated(&self, id: TopicPartition) -> bool {
        assert!(
            self.mode == FetchMode::Client || self.validated.is_empty(),
            "only shadows validate epochs"
        );
        self.mode == FetchMode::Replica || self.validated.contains_key(&id)
    }

    /// Returns the epoch whose end offset a shadow must request from the source before it fetches,
    /// or `None` if no validation is needed.
    pub fn epoch_to_validate(&mut self, at: Position) -> Option<LeaderEpoch> {
        assert_eq!(self.mode, FetchMode::Client, "only shadows validate epochs");
        if self.validated.get(&at.id) == Some(&at.leader_epoch) {
            return None;
        }
        if at.latest_epoch.is_none() {
            self.validated.insert(at.id, at.leader_epoch);
        }
        at.latest_epoch
    }

    /// Handles the OffsetForLeaderEpoch response: the source's highest epoch up to the requested
    /// one, and its end offset. `end_of` returns the local end offset of an epoch and all earlier
    /// ones. Returns `None` if the logs do not diverge.
    pub fn on_epoch_end(
        &mut self,
        at: Position,
        (epoch, end): (Option<LeaderEpoch>, Offset),
        end_of: impl Fn(LeaderEpoch) -> Offset,
    ) -> Option<Correction> {
        assert_eq!(self.mode, FetchMode::Client, "only shadows request epoch end offsets");
        let latest = at.latest_epoch?;
        let common = match epoch.filter(|epoch| epoch.0 >= 0) {
            Some(epoch) if epoch >= latest => end,
            Some(epoch) => end_of(epoch).min(end),
            // The source knows neither the local log's last epoch nor an earlier one, so the local
            // records of that last epoch diverge.
            None => end_of(LeaderEpoch(latest.0 - 1)),
        };
        if common >= at.end {
            self.validated.insert(at.id, at.leader_epoch);
            return None;
        }
        Some(self.truncate_or_keep(at, common))
    }

    /// Whether the response to a fetch at position `requested` still applies at position `now`. A
    /// full disk may have moved the log end back. After a leader change, the new leader may rely on
    /// records that the old leader's response would truncate.
    #[must_use]
    pub fn is_response_current(
        &self,
        requested: Position,
        now: Position,
        is_still_led: bool,
    ) -> bool {
        assert_eq!(requested.id, now.id, "both positions belong to one partition");
        let is_same_leader = is_still_led || self.mode == FetchMode::Client;
        requested.end == now.end && is_same_leader && self.is_validated(now.id)
    }

    /// Handles a diverging epoch in a fetch response (KIP-595): the leader's highest epoch that
    /// both logs may share, and its end offset. Returns the correction, which keeps the common
    /// prefix. `end_of` returns the local end offset of an epoch and all earlier ones.
    #[must_use]
    pub fn on_diverging(
        &self,
        at: Position,
        (epoch, end): (LeaderEpoch, Offset),
        end_of: impl Fn(LeaderEpoch) -> Offset,
    ) -> Correction {
        assert_eq!(self.mode, FetchMode::Replica, "only replicas send their last fetched epoch");
        let common = end_of(epoch).min(end).max(at.start);
        if common < at.end {
            self.truncate_or_keep(at, common)
        } else if end < at.start || at.start == at.end && at.latest_epoch > Some(epoch) {
            // After an unclean election, the leader's log ends before this log starts, or the
            // leader never had the epoch that this empty log retains.
            Correction::Recreate
        } else {
            Correction::Rest
        }
    }

    fn truncate_or_keep(&self, at: Position, common: Offset) -> Correction {
        assert!(common < at.end, "the truncation point is below the log end offset");
        let is_much = common < at.start || at.end.since(common) > SHADOW_TRUNCATION_MAX;
        if is_much && self.mode == FetchMode::Client {
            Correction::Keep(common)
        } else {
            Correction::Cut(common)
        }
    }

    /// Records that the follower applied or attempted `correction`, such as a truncation, and
    /// starts a fetch backoff. After a successful truncation a replica fetches immediately, because
    /// it may have to truncate further.
    pub fn on_corrected(
        &mut self,
        id: TopicPartition,
        correction: Correction,
        has_failed: bool,
        now_ms: u64,
    ) {
        assert!(
            self.mode == FetchMode::Client || !matches!(correction, Correction::Keep(_)),
            "a replica never refuses to truncate"
        );
        self.back_off(id, now_ms);
        match correction {
            Correction::Cut(_) if self.mode == FetchMode::Replica && !has_failed => {
                self.backoff_until_ms.remove(&id);
            }
            Correction::Keep(_) => _ = self.backoff_until_ms.insert(id, now_ms + KEEP_BACKOFF_MS),
            Correction::Cut(_) | Correction::Recreate | Correction::Rest => {}
        }
    }

    /// Records that a response arrived. Returns the source's log start offset if the fetch skipped
    /// ahead to it, since the first batch may start below that offset.
    pub fn on_records(&mut self, id: TopicPartition) -> Option<Offset> {
        self.skip_offsets.remove(&id)
    }

    /// Decides what to do with a fetched batch, given the source's high watermark.
    #[must_use]
    pub fn on_batch(
        &mut self,
        at: Position,
        batch: RecordBatch<'_>,
        high_watermark: Offset,
    ) -> BatchAction {
        assert!(!self.skip_offsets.contains_key(&at.id), "`on_records` comes first");
        let (base, last) = (batch.base_offset(), batch.last_offset());
        if last < at.end {
            return BatchAction::Known;
        }
        // The checksum does not cover the base offset, so check it against the high watermark.
        let is_in_place = match self.mode {
            // Gaps occur only in committed records, but a new leader's high watermark may lag.
            FetchMode::Replica => base.0 <= at.end.max(high_watermark).0.saturating_add(GAP_MAX),
            FetchMode::Client => last < high_watermark,
        };
        if batch.last_offset_delta() < 0 || !batch.crc_matches() || !is_in_place {
            BatchAction::Damaged
        } else if self.rejects_newer_epoch(at, batch.leader_epoch()) {
            BatchAction::Later
        } else if base < at.start && batch.record_count() == 0 {
            BatchAction::Fill(last.plus(1))
        } else if base < at.end {
            BatchAction::After(self.truncate_or_keep(at, base))
        } else {
            BatchAction::Append
        }
    }

    /// Whether to reject a batch whose epoch is higher than the fetch request's. This happens once
    /// per partition and leader epoch.
    ///
    /// Apache Kafka reads the segment while it sends. A leader that is deposed meanwhile may send
    /// records that it replicated from its successor (KAFKA-18723), and epochs could not reveal the
    /// divergence later. Such a leader rejects the next fetch. A leader that responds again has a
    /// log that is ahead of the metadata, as after `recover-quorum`, so its batch is accepted.
    fn rejects_newer_epoch(&mut self, at: Position, batch: LeaderEpoch) -> bool {
        let requested = at.leader_epoch.filter(|requested| batch > *requested);
        requested.is_some_and(|requested| self.retried_epochs.insert((at.id, requested)))
    }

    /// Records whether the replica is still below the high watermark after it appended a whole
    /// response.
    pub fn on_response_appended(&mut self, at: Position, high_watermark: Offset) {
        assert!(!self.skip_offsets.contains_key(&at.id), "a response clears the skip offset");
        if self.mode == FetchMode::Replica && at.end < high_watermark {
            self.behind.insert(at.id, at.leader_epoch);
        } else {
            self.behind.remove(&at.id);
        }
    }

    /// Handles an out-of-range fetch, given the source's log start offset. Returns `None` unless
    /// the local log ends below that offset.
    pub fn on_source_start(&mut self, at: Position, start: Option<Offset>) -> Option<SkipAhead> {
        self.skip_offsets.remove(&at.id);
        start.filter(|start| at.end < *start).map(|_| match self.mode {
            _ if at.end == Offset::ZERO => SkipAhead::AtOnce,
            FetchMode::Client => SkipAhead::AfterDeleting,
            FetchMode::Replica => SkipAhead::Recreate,
        })
    }

    /// Makes the next fetch of an empty log start at the source's log start offset.
    pub fn skip_to(&mut self, id: TopicPartition, start: Offset) {
        assert!(start > Offset::ZERO, "the source's log start offset is positive");
        self.skip_offsets.insert(id, start);
    }

    /// Handles an out-of-range fetch that is not below the source's log start offset. `end` is the
    /// end of the source's committed records.
    #[must_use]
    pub fn on_source_end(&self, at: Position, end: Option<Offset>) -> Correction {
        assert!(!self.skip_offsets.contains_key(&at.id), "`on_source_start` comes first");
        match (end.filter(|end| *end < at.end), self.mode) {
            (Some(end), FetchMode::Client) => self.truncate_or_keep(at, end),
            // The leader detects a replica's divergence by its last epoch, but a replica without
            // records has none.
            (Some(_), FetchMode::Replica) if at.latest_epoch.is_none() => Correction::Recreate,
            _ => Correction::Rest,
        }
    }
}
