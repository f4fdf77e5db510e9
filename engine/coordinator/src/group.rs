//! A group of any type: its committed offsets and its protocol-specific state.

use crate::classic::group::{CONSUMER, ClassicGroup, GroupState};
use crate::consumer::group::ConsumerGroup;
use crate::consumer::patterns::Patterns;
use crate::log_record::LogRecord;
use crate::offsets::{OffsetExpiry, Offsets};
use crate::pending_offsets::PendingOffsets;
use crate::records::group_record;
use crate::share::group::ShareGroup;
use crate::streams::group::StreamsGroup;
use model::{ErrorCode, TopicId};

/// A group.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) kind: Kind,
    pub(crate) offsets: Offsets,
    /// Offsets committed in transactions that are still open.
    pub(crate) pending_offsets: PendingOffsets,
    /// The time of the group's entry in the coordinator's deadline queue, if it has one.
    pub(crate) scheduled_check: Option<u64>,
}

/// The group type, with the state of that protocol.
#[derive(Debug)]
pub(crate) enum Kind {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

impl Group {
    /// Creates an empty classic group without offsets.
    pub(crate) fn new(unix_ms: i64) -> Self {
        Self {
            kind: Kind::Classic(Box::new(ClassicGroup::new(unix_ms))),
            offsets: Offsets::default(),
            pending_offsets: PendingOffsets::default(),
            scheduled_check: None,
        }
    }

    /// Whether the group has no members. A classic group must be in the `Empty` state.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.is(GroupState::Empty),
            Kind::Consumer(group) => group.members.is_empty(),
            Kind::Share(group) => group.members.is_empty(),
            Kind::Streams(group) => group.members.is_empty(),
        }
    }

    /// The consumer group state, if this is a consumer group.
    pub(crate) fn consumer(&self) -> Option<&ConsumerGroup> {
        match &self.kind {
            Kind::Consumer(group) => Some(group),
            _ => None,
        }
    }

    /// The mutable form of `consumer`.
    pub(crate) fn consumer_mut(&mut self) -> Option<&mut ConsumerGroup> {
        match &mut self.kind {
            Kind::Consumer(group) => Some(group),
            _ => None,
        }
    }

    /// Validates a member epoch for this OffsetCommit version in a consumer or streams group. The
    /// inner `Some(epoch)` means that the epoch is older than the member's current one. Returns
    /// `None` for other group types.
    pub(crate) fn check_epoch(
        &self,
        member_id: &str,
        epoch: i32,
        version: i16,
    ) -> Option<Result<Option<i32>, ErrorCode>> {
        match &self.kind {
            Kind::Consumer(group) => Some(group.check_epoch(member_id, epoch, version)),
            Kind::Streams(group) => Some(group.check_epoch(member_id, epoch)),
            Kind::Classic(_) | Kind::Share(_) => None,
        }
    }

    /// Whether the member has owned the partition continuously since the older `epoch` (KIP-1251).
    pub(crate) fn held_since(
        &self,
        member_id: &str,
        epoch: i32,
        (topic, id): (&str, Option<TopicId>),
        partition: i32,
    ) -> bool {
        match &self.kind {
            Kind::Consumer(group) => {
                let member = group.members.get(member_id);
                member.is_some_and(|m| m.current.may_commit(epoch, id.as_ref(), partition))
            }
            Kind::Streams(group) => group.held_since(member_id, epoch, topic, partition),
            Kind::Classic(_) | Kind::Share(_) => false,
        }
    }

    /// Whether the group has no members, no pending members and no share-partition state. Such a
    /// group can be deleted once it has no offsets.
    pub(crate) fn is_abandoned(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.is(GroupState::Empty) && group.pending.is_empty(),
            Kind::Consumer(group) => group.members.is_empty(),
            Kind::Share(group) => group.members.is_empty() && group.state_partitions.all.is_empty(),
            Kind::Streams(group) => group.members.is_empty(),
        }
    }

    /// Whether the coordinator can determine the members' subscriptions. This is false for a
    /// classic group whose protocol type is not `consumer`.
    pub(crate) fn is_of_consumers(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.protocol_type.as_deref() == Some(CONSUMER),
            Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_) => true,
        }
    }

    /// Whether any member subscribes to the topic. Returns true if the subscriptions are unknown.
    pub(crate) fn is_subscribed(&self, topic: &str, patterns: &Patterns) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.is_subscribed(topic),
            Kind::Consumer(group) => group.is_subscribed(topic, patterns),
            Kind::Share(group) => group.subscribed_topics().contains(topic),
            Kind::Streams(group) => group.is_subscribed(topic),
        }
    }

    /// Which committed offsets may expire, and from when their retention counts.
    pub(crate) fn unused_offsets(&self, patterns: &Patterns) -> OffsetExpiry {
        match &self.kind {
            Kind::Classic(group) => group.unused_offsets(),
            Kind::Consumer(group) => group.unused_offsets(patterns),
            Kind::Streams(group) => group.unused_offsets(),
            // A share group has no committed offsets.
            Kind::Share(_) => OffsetExpiry::Since(0),
        }
    }

    /// Whether the log has records of this group other than its offsets.
    pub(crate) fn is_stored(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.stored.is_some(),
            Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_) => true,
        }
    }

    /// The tombstones that delete the group's records, except its offsets.
    pub(crate) fn tombstones(&self, id: &str) -> Vec<LogRecord> {
        match &self.kind {
            Kind::Classic(group) => group.stored.iter().map(|_| group_record(id, None)).collect(),
            Kind::Consumer(group) => group.tombstones(id),
            Kind::Share(group) => group.tombstones(id),
            Kind::Streams(group) => group.tombstones(id),
        }
    }

    /// Whether the group has committed offsets or pending transactional offsets.
    pub(crate) fn has_offsets(&self) -> bool {
        !self.offsets.by_topic.is_empty() || !self.pending_offsets.is_empty()
    }

    /// The earliest time at which a timeout of this group can expire.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        match &self.kind {
            Kind::Classic(group) => group.next_deadline(),
            Kind::Consumer(group) => group.next_deadline(),
            Kind::Share(group) => group.next_deadline(),
            Kind::Streams(group) => group.next_deadline(),
        }
    }
}
