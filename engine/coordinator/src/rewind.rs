//! Moves groups back after a log may have lost its end, because new records reuse those offsets.

use crate::group::Kind;
use crate::group_coordinator::GroupCoordinator;
use crate::offsets::LostRecords;
use crate::rebalance_event::RECORDS_LOST;
use crate::records::{OffsetCommitValue, offset_record};
use crate::step::{Now, Topics};
use model::GroupId;
use std::collections::BTreeSet;
use wire::messages::{OffsetCommitPartition, ShortenedLog};

/// The time for which a consumer outside the group's membership cannot commit its old position.
pub(crate) const LOST_RECORDS_MS: u64 = 300_000;

/// A group's position that a rewind has moved back, for the operator's log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct MovedBack {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub from: i64,
    pub to: i64,
}

impl GroupCoordinator {
    /// Moves every committed or pending offset back to the end of its log. The members of the groups
    /// that consume those topics are fenced, because they may have read beyond their commits. They
    /// rejoin, and continue from the committed offsets.
    pub fn rewind(
        &mut self,
        now: Now,
        logs: &[ShortenedLog],
        topics: &dyn Topics,
    ) -> Vec<MovedBack> {
        let (mut moved, mut consuming) = (Vec::new(), BTreeSet::new());
        for of_topic in logs.chunk_by(|one, next| one.topic == next.topic) {
            let topic = &of_topic[0].topic;
            for id in self.topic_index.committers.get(topic).cloned().into_iter().flatten() {
                moved.extend(of_topic.iter().filter_map(|log| self.move_back(now, &id, log)));
                self.delete_offsets_beyond(&id, topic, topics);
                let group = self.groups.get(&id).filter(|group| group.is_of_consumers());
                if group.is_some_and(|group| group.is_subscribed(topic, &self.patterns)) {
                    consuming.insert(id);
                }
            }
        }
        consuming.iter().for_each(|id| self.make_members_rejoin(now, id, topics));
        moved
    }

    /// Whether a commit from outside the group's membership names a record that was lost.
    pub(crate) fn undoes_rewind(
        &self,
        now: Now,
        (id, member_id): (&str, &str),
        topic: &str,
        commit: &OffsetCommitPartition,
    ) -> bool {
        let all = self.groups.get(id).map(|group| &group.offsets.lost);
        let all = all.filter(|all| !all.is_empty() && member_id.is_empty());
        all.and_then(|all| all.get(&(topic.to_owned(), commit.partition_index))).is_some_and(
            |lost| {
                let is_old = commit.committed_leader_epoch == Some(lost.leader_epoch);
                is_old && commit.committed_offset > lost.end && now.ms < lost.until_ms
            },
        )
    }

    fn move_back(&mut self, now: Now, id: &GroupId, log: &ShortenedLog) -> Option<MovedBack> {
        let (group, topic, partition) = (self.groups.get_mut(id)?, &log.topic, log.partition_index);
        let committed = group.offsets.by_topic.get(topic).and_then(|all| all.get(&partition));
        let pending = group.pending_offsets.values();
        let pending = pending.filter(|((name, index), _)| name == topic && *index == partition);
        let all = committed.into_iter().chain(pending.map(|(_, value)| value));
        let highest = all.max_by_key(|value| value.offset)?;
        let from = Some(highest.offset).filter(|offset| *offset > log.end_offset)?;
        // The new commit supersedes a pending one, whose transaction may still abort.
        let to = committed.map_or(log.start_offset, |value| value.offset.min(log.end_offset));
        let value = OffsetCommitValue {
            offset: to,
            leader_epoch: None,
            commit_timestamp: now.unix_ms,
            is_transactional: false,
            ..committed.unwrap_or(highest).clone()
        };
        let (end, until_ms) = (log.end_offset, now.ms + LOST_RECORDS_MS);
        let lost =
            highest.leader_epoch.map(|leader_epoch| LostRecords { leader_epoch, end, until_ms });
        group.offsets.lost.extend(lost.map(|lost| ((topic.clone(), partition), lost)));
        self.effects.records.push(offset_record(id, topic, partition, Some(&value)));
        group.offsets.set(topic, partition, value);
        group.pending_offsets.discard_before(topic, partition, u64::MAX);
        Some(MovedBack { group: id.to_string(), topic: topic.clone(), partition, from, to })
    }

    /// Deletes the offsets of partitions that do not exist. A shadow may have copied them before it
    /// learned that the topic has grown.
    fn delete_offsets_beyond(&mut self, id: &GroupId, topic: &str, topics: &dyn Topics) {
        let Some((group, (_, count))) = self.groups.get_mut(id).zip(topics.find(topic)) else {
            return;
        };
        let beyond = group.offsets.by_topic.get_mut(topic).map(|all| all.range(count..));
        for partition in Vec::from_iter(beyond.into_iter().flatten().map(|(index, _)| *index)) {
            group.offsets.remove(topic, partition);
            self.effects.records.push(offset_record(id, topic, partition, None));
        }
    }

    fn make_members_rejoin(&mut self, now: Now, id: &GroupId, topics: &dyn Topics) {
        match &mut self.groups.get_mut(id).expect("the group exists").kind {
            Kind::Classic(group) => {
                for member in Vec::from_iter(group.members.keys().cloned()) {
                    self.remove_member(now, id, &member, RECORDS_LOST);
                }
            }
            Kind::Consumer(group) => {
                let classic = group.fence_members(now, id, RECORDS_LOST, &mut self.effects);
                self.remove_consumers(now, id, &classic, RECORDS_LOST, topics);
            }
            Kind::Streams(_) => self.fence_streams_members(now, id, RECORDS_LOST, topics),
            Kind::Share(_) => {}
        }
        self.schedule_check(id);
    }
}
