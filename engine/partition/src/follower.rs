//! The follower's replication decisions: append, truncate, replicate from scratch, or back off.
//!
//! A replica is truncated only where leader epochs show that it diverges from the leader (KIP-101,
//! KIP-279), never to a high watermark. A response applies only to the replica state for which it
//! was requested.

use model::{LeaderEpoch, Offset, RecordBatch, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Offsets that one batch without records stands for, at most.
pub const GAP_MAX: i64 = 1 << 30;
/// A copy of another cluster does not give up more records than that because its source does not have them.
const GIVEN_UP_MAX: i64 = 100_000;
/// Such a copy is let be for so long.
const KEPT_RESTS_MS: u64 = 60_000;

/// Whether the follower fetches as a replica of its cluster or as a client of another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// A client of another cluster: it sees what is committed there.
    Client,
    /// A replica of the same cluster, which its leader counts on.
    Replica,
}

impl Manner {
    /// What could not be copied is tried again so much later. Others wait for a replica.
    #[must_use]
    pub fn rests_ms(self) -> u64 {
        match self {
            Self::Client => 1_000,
            Self::Replica => 100,
        }
    }
}

/// The current position of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Of its partition.
    pub id: TopicPartition,
    /// Of the leadership that it follows, if its source tells that.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Where its log begins.
    pub start: Offset,
    /// Where it ends.
    pub end: Offset,
    /// Of its last batch.
    pub latest_epoch: Option<LeaderEpoch>,
}

/// The corrective action for a replica that cannot continue at its log end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mend {
    /// All from this offset on goes.
    Cut(Offset),
    /// The source has nothing from this offset on, and the copy may be all that is left of it: it stays.
    Keep(Offset),
    /// All goes, also what is known of its producers.
    BeginAnew,
    /// Nothing: it is asked for again later.
    Rest,
}

/// How a fetched batch relates to the follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Take {
    /// It has it.
    Known,
    /// It is not as its leader wrote it.
    Damaged,
    /// It is of a later leadership than the one that was asked: that is asked again.
    Later,
    /// A gap of which the beginning is deleted here: the copy is filled up to this offset.
    Fill(Offset),
    /// It was written anew there, over where the copy ends: it is taken as a whole, afterwards.
    After(Mend),
    /// It comes next, behind a gap if compaction left one.
    Append,
}

/// What a follower does when its log end offset is below the source's log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jump {
    /// It has nothing, and goes on where the source begins.
    AtOnce,
    /// The same, once it has deleted its records and what it knows of their producers.
    AfterDeleting,
    /// What became of its producers and their transactions is in what it has missed.
    BeginAnew,
}

/// The replication state of the partitions that are fetched from one leader. A replica keeps no
/// entry for an idle partition that is in sync.
#[derive(Debug)]
pub struct Follower {
    manner: Manner,
    /// Partitions of which both sides agree up to the copy's end, and under which leadership.
    agreed: BTreeMap<TopicPartition, Option<LeaderEpoch>>,
    /// Until when a partition is let be.
    rests_ms: BTreeMap<TopicPartition, u64>,
    /// Partitions that lack committed records, as of their last answer.
    behind: BTreeMap<TopicPartition, Option<LeaderEpoch>>,
    /// Partitions of which the source keeps nothing at the copy's end, and where it begins.
    begins: BTreeMap<TopicPartition, Offset>,
    /// Leaderships that have sent a batch of a later one.
    doubted: BTreeSet<(TopicPartition, LeaderEpoch)>,
}

impl Follower {
    /// With a new connection: nothing is known of the leader.
    #[must_use]
    pub fn new(manner: Manner) -> Self {
        Self {
            manner,
            agreed: BTreeMap::new(),
            rests_ms: BTreeMap::new(),
            behind: BTreeMap::new(),
            begins: BTreeMap::new(),
            doubted: BTreeSet::new(),
        }
    }

    /// Lets a partition be for a while. What was agreed of it holds no more.
    pub fn rest(&mut self, id: TopicPartition, now_ms: u64) {
        self.agreed.remove(&id);
        self.rests_ms.insert(id, now_ms + self.manner.rests_ms());
    }

    /// Ends the rests that are over. Returns the partitions that may have to be asked for otherwise than before.
    pub fn on_time(&mut self, now_ms: u64) -> Vec<TopicPartition> {
        let unsettled = self.rests_ms.keys().chain(self.behind.keys()).copied().collect();
        self.rests_ms.retain(|_, until_ms| *until_ms > now_ms);
        unsettled
    }

    /// Whether a partition is let be.
    #[must_use]
    pub fn rests(&self, id: TopicPartition) -> bool {
        self.rests_ms.contains_key(&id)
    }

    /// Whether any is.
    #[must_use]
    pub fn has_rests(&self) -> bool {
        !self.rests_ms.is_empty()
    }

    /// Whether a replica lacks committed records.
    #[must_use]
    pub fn is_behind(&self, id: TopicPartition) -> bool {
        assert!(
            self.manner == Manner::Replica || self.behind.is_empty(),
            "nobody counts on a client"
        );
        self.behind.contains_key(&id)
    }

    /// Whether a copy must be synced before more is asked for: a fetch tells the leader that the replica has all before, for
    /// good. Who lacks committed records is not counted on, and asks while it syncs.
    #[must_use]
    pub fn syncs_first(&self, id: TopicPartition) -> bool {
        self.manner == Manner::Replica && !self.is_behind(id)
    }

    /// Forgets that replicas are behind, but for those that `stay`, by their partition and the leadership that said so.
    pub fn doubt_behind(&mut self, stay: impl Fn(TopicPartition, Option<LeaderEpoch>) -> bool) {
        self.behind.retain(|id, epoch| stay(*id, *epoch));
    }

    /// From where on more is asked for.
    #[must_use]
    pub fn from(&self, at: Position) -> Offset {
        self.begins.get(&at.id).copied().unwrap_or(at.end)
    }

    /// Whether a client may take what comes. A leader tells its replicas with each fetch where they part from it.
    #[must_use]
    pub fn agrees(&self, id: TopicPartition) -> bool {
        assert!(
            self.manner == Manner::Client || self.agreed.is_empty(),
            "replicas compare nothing"
        );
        self.manner == Manner::Replica || self.agreed.contains_key(&id)
    }

    /// The epoch of which a client must know the end at its source before it goes on, if there is one.
    pub fn epoch_to_compare(&mut self, at: Position) -> Option<LeaderEpoch> {
        assert_eq!(self.manner, Manner::Client, "a replica is told unasked");
        if self.agreed.get(&at.id) == Some(&at.leader_epoch) {
            return None;
        }
        if at.latest_epoch.is_none() {
            self.agreed.insert(at.id, at.leader_epoch);
        }
        at.latest_epoch
    }

    /// What the source says of that: its latest epoch that is no later, and where it ends. `end_of` says where the records of
    /// an epoch, and of all before it, end in the copy. `None`: they agree.
    pub fn on_epoch_end(
        &mut self,
        at: Position,
        (epoch, end): (Option<LeaderEpoch>, Offset),
        end_of: impl Fn(LeaderEpoch) -> Offset,
    ) -> Option<Mend> {
        assert_eq!(self.manner, Manner::Client, "only a client has asked");
        let latest = at.latest_epoch?;
        let common = match epoch.filter(|epoch| epoch.0 >= 0) {
            Some(epoch) if epoch >= latest => end,
            Some(epoch) => end_of(epoch).min(end),
            // It knows nothing of that epoch, nor of any before it.
            None => end_of(LeaderEpoch(latest.0 - 1)),
        };
        if common >= at.end {
            self.agreed.insert(at.id, at.leader_epoch);
            return None;
        }
        Some(self.give_up(at, common))
    }

    /// Whether an answer to what was `asked` counts for the copy as it is `now`. A disk that was full may have taken its end
    /// back; another leader may count on what this one would have it cut off.
    #[must_use]
    pub fn is_answer_for(&self, asked: Position, now: Position, is_still_led: bool) -> bool {
        assert_eq!(asked.id, now.id, "both are of one partition");
        let is_same_leader = is_still_led || self.manner == Manner::Client;
        asked.end == now.end && is_same_leader && self.agrees(now.id)
    }

    /// The leader's log has another end than the replica's (KIP-595): its latest epoch that both may have ends there. What both
    /// may have stays. `end_of` as above.
    #[must_use]
    pub fn on_diverging(
        &self,
        at: Position,
        (epoch, end): (LeaderEpoch, Offset),
        end_of: impl Fn(LeaderEpoch) -> Offset,
    ) -> Mend {
        assert_eq!(self.manner, Manner::Replica, "only replicas name their epoch");
        let common = end_of(epoch).min(end).max(at.start);
        if common < at.end {
            self.give_up(at, common)
        } else if end < at.start || at.start == at.end && at.latest_epoch > Some(epoch) {
            // After an unclean election the leader ends before this copy begins, or never had the epoch that is all it has left.
            Mend::BeginAnew
        } else {
            Mend::Rest
        }
    }

    fn give_up(&self, at: Position, common: Offset) -> Mend {
        assert!(common < at.end, "there is something to give up");
        let is_much = common < at.start || at.end.since(common) > GIVEN_UP_MAX;
        if is_much && self.manner == Manner::Client {
            Mend::Keep(common)
        } else {
            Mend::Cut(common)
        }
    }

    /// That was done, or tried. A replica that was cut asks again at once: it may have more to give up.
    pub fn on_mended(&mut self, id: TopicPartition, mend: Mend, has_failed: bool, now_ms: u64) {
        assert!(self.manner == Manner::Client || !matches!(mend, Mend::Keep(_)), "a replica obeys");
        self.rest(id, now_ms);
        match mend {
            Mend::Cut(_) if self.manner == Manner::Replica && !has_failed => {
                self.rests_ms.remove(&id);
            }
            Mend::Keep(_) => _ = self.rests_ms.insert(id, now_ms + KEPT_RESTS_MS),
            Mend::Cut(_) | Mend::BeginAnew | Mend::Rest => {}
        }
    }

    /// An answer came. Where the source begins, if that was asked for: its first batch may begin before its first record.
    pub fn on_records(&mut self, id: TopicPartition) -> Option<Offset> {
        self.begins.remove(&id)
    }

    /// A batch came, of a source with this HighWatermark.
    #[must_use]
    pub fn on_batch(
        &mut self,
        at: Position,
        batch: RecordBatch<'_>,
        high_watermark: Offset,
    ) -> Take {
        assert!(!self.begins.contains_key(&at.id), "`on_records` comes first");
        let (base, last) = (batch.base_offset(), batch.last_offset());
        if last < at.end {
            return Take::Known;
        }
        // No checksum covers the offset: one that no consumer may see yet is wrong.
        let is_in_place = match self.manner {
            // Gaps are in what is committed, of which a new leader may not know all.
            Manner::Replica => base.0 <= at.end.max(high_watermark).0.saturating_add(GAP_MAX),
            Manner::Client => last < high_watermark,
        };
        if batch.last_offset_delta() < 0 || !batch.crc_matches() || !is_in_place {
            Take::Damaged
        } else if self.doubts(at, batch.leader_epoch()) {
            Take::Later
        } else if base < at.start && batch.record_count() == 0 {
            Take::Fill(last.plus(1))
        } else if base < at.end {
            Take::After(self.give_up(at, base))
        } else {
            Take::Append
        }
    }

    /// Apache Kafka reads its file while it sends: who is deposed meanwhile may send what it has copied from the next leader
    /// (KAFKA-18723), and no epoch would tell afterwards where the logs part. Such a one refuses the next fetch. One that
    /// answers has a log that is ahead of the metadata, as after `recover-quorum`, and is believed.
    fn doubts(&mut self, at: Position, batch: LeaderEpoch) -> bool {
        let asked = at.leader_epoch.filter(|asked| batch > *asked);
        asked.is_some_and(|asked| self.doubted.insert((at.id, asked)))
    }

    /// All of an answer is taken.
    pub fn on_copied(&mut self, at: Position, high_watermark: Offset) {
        assert!(!self.begins.contains_key(&at.id), "an answer ends a jump");
        if self.manner == Manner::Replica && at.end < high_watermark {
            self.behind.insert(at.id, at.leader_epoch);
        } else {
            self.behind.remove(&at.id);
        }
    }

    /// The copy's end is not in the source's log, which has this start. `None`: it was not deleted there.
    pub fn on_source_start(&mut self, at: Position, start: Option<Offset>) -> Option<Jump> {
        self.begins.remove(&at.id);
        start.filter(|start| at.end < *start).map(|_| match self.manner {
            _ if at.end == Offset::ZERO => Jump::AtOnce,
            Manner::Client => Jump::AfterDeleting,
            Manner::Replica => Jump::BeginAnew,
        })
    }

    /// A copy that has nothing goes on where its source begins.
    pub fn jump_to(&mut self, id: TopicPartition, start: Offset) {
        assert!(start > Offset::ZERO, "something was deleted");
        self.begins.insert(id, start);
    }

    /// The copy's end was never in the source's log, of which so much is committed.
    #[must_use]
    pub fn on_source_end(&self, at: Position, end: Option<Offset>) -> Mend {
        assert!(!self.begins.contains_key(&at.id), "its start is looked at first");
        match (end.filter(|end| *end < at.end), self.manner) {
            (Some(end), Manner::Client) => self.give_up(at, end),
            // Of what a replica has its leader tells with each fetch, by its epoch. Without records there is none.
            (Some(_), Manner::Replica) if at.latest_epoch.is_none() => Mend::BeginAnew,
            _ => Mend::Rest,
        }
    }
}
