//! The committed offsets of groups: OffsetCommit, OffsetFetch, OffsetDelete and expiration.

use crate::classic::group::GroupState;
use crate::group::{Group, Kind};
use crate::group_coordinator::GroupCoordinator;
use crate::records::{OffsetCommitValue, offset_record};
use crate::step::{Now, Topics};
use model::{ErrorCode, GroupId, TopicId};
use wire::messages::{
    OffsetCommitPartitionResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopicResponse, OffsetDeletePartitionResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetDeleteTopicResponse, OffsetFetchPartitionResponse,
    OffsetFetchTopic, OffsetFetchTopicResponse,
};

impl GroupCoordinator {
    /// Handles OffsetCommit. An accepted offset supersedes all pending transactional offsets of its
    /// partition.
    pub fn commit(
        &mut self,
        now: Now,
        version: i16,
        request: &OffsetCommitRequest,
        topics: &dyn Topics,
    ) -> OffsetCommitResponse {
        let unknown_group = match version {
            ..9 => ErrorCode::IllegalGeneration,
            _ => ErrorCode::GroupIdNotFound,
        };
        let allowed = self.check_commit(now, version, request, unknown_group);
        let mut topic_responses = Vec::new();
        for topic in &request.topics {
            let mut partitions = Vec::new();
            let known = topics.find(&topic.name);
            let names = (request.group_id.as_str(), request.member_id.as_str());
            let id = (topic.name.as_str(), known.map(|(id, _)| id));
            for requested in &topic.partitions {
                let metadata = requested.committed_metadata.as_deref().unwrap_or_default();
                let index = requested.partition_index;
                let is_there = known.is_some_and(|(_, count)| (0..count).contains(&index));
                let error = match allowed {
                    _ if !is_there => ErrorCode::UnknownTopicOrPartition,
                    Err(error) => error,
                    Ok(Some(epoch)) if !self.held_since(names, epoch, id, index) => {
                        self.stale_epoch_error(names)
                    }
                    Ok(_) if self.undoes_rewind(now, names, id.0, requested) => {
                        ErrorCode::IllegalGeneration
                    }
                    Ok(_) if metadata.len() > self.config.offset_metadata_bytes_max => {
                        ErrorCode::OffsetMetadataTooLarge
                    }
                    Ok(_) => {
                        let retention_ms = request.retention_time_ms.filter(|ms| *ms >= 0);
                        let value = OffsetCommitValue {
                            offset: requested.committed_offset,
                            leader_epoch: requested.committed_leader_epoch,
                            metadata: metadata.to_owned(),
                            commit_timestamp: now.unix_ms,
                            expire_timestamp: retention_ms.map(|ms| now.unix_ms.saturating_add(ms)),
                            is_transactional: false,
                            topic_id: id.1,
                        };
                        let group = &request.group_id;
                        let record = offset_record(group, &topic.name, index, Some(&value));
                        self.effects.records.push(record);
                        self.topic_index.on_commit(&topic.name, group);
                        let place = self.groups.entry(GroupId::new(group));
                        let group = place.or_insert_with(|| Group::new(now.unix_ms));
                        group.offsets.set(&topic.name, index, value);
                        group.pending_offsets.discard_before(&topic.name, index, u64::MAX);
                        ErrorCode::None
                    }
                };
                partitions.push(OffsetCommitPartitionResponse {
                    partition_index: requested.partition_index,
                    error_code: error.code(),
                });
            }
            topic_responses.push(OffsetCommitTopicResponse {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions,
            });
        }
        OffsetCommitResponse { topics: topic_responses, ..Default::default() }
    }

    /// Whether a member that commits with an older epoch has owned the partition continuously since
    /// that epoch (KIP-1251).
    pub(crate) fn held_since(
        &self,
        (group, member_id): (&str, &str),
        epoch: i32,
        topic: (&str, Option<TopicId>),
        partition: i32,
    ) -> bool {
        let group = self.groups.get(group);
        group.is_some_and(|group| group.held_since(member_id, epoch, topic, partition))
    }

    /// The error for a stale epoch in the protocol that the member uses.
    fn stale_epoch_error(&self, (group, member_id): (&str, &str)) -> ErrorCode {
        let member =
            self.groups.get(group).and_then(|group| group.consumer()?.members.get(member_id));
        match member {
            Some(member) if member.metadata.classic.is_some() => ErrorCode::IllegalGeneration,
            _ => ErrorCode::StaleMemberEpoch,
        }
    }

    /// Checks that the sender may commit. It must be a valid member, or send a negative generation
    /// while the group is empty or unknown. Returns `Some(epoch)` if the member's epoch is stale,
    /// in which case the caller checks each partition.
    fn check_commit(
        &mut self,
        now: Now,
        version: i16,
        request: &OffsetCommitRequest,
        unknown_group: ErrorCode,
    ) -> Result<Option<i32>, ErrorCode> {
        // An empty group id is accepted, for compatibility with old clients.
        let Some(known) = self.groups.get_mut(request.group_id.as_str()) else {
            if request.generation_id >= 0 {
                return Err(unknown_group);
            }
            // The commit creates the group, so the limit on groups applies.
            let is_full = !self.has_capacity_for(&request.group_id);
            return if is_full { Err(ErrorCode::GroupMaxSizeReached) } else { Ok(None) };
        };
        if matches!(known.kind, Kind::Share(_)) {
            return Err(unknown_group);
        }
        if request.generation_id < 0 && known.is_empty() {
            return Ok(None);
        }
        let claims_membership = request.generation_id >= 0
            || !request.member_id.is_empty()
            || request.group_instance_id.is_some();
        if !claims_membership {
            return Err(ErrorCode::UnknownMemberId);
        }
        if let Some(epoch) = known.check_epoch(&request.member_id, request.generation_id, version) {
            return epoch;
        }
        let Kind::Classic(group) = &mut known.kind else {
            unreachable!("other group types have returned above")
        };
        let instance = request.group_instance_id.as_deref();
        group.check_member(&request.member_id, instance)?;
        if request.generation_id != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        if group.is(GroupState::CompletingRebalance) {
            return Err(ErrorCode::RebalanceInProgress);
        }
        group.renew_session(&request.member_id, now);
        Ok(None)
    }

    /// Validates the member id and epoch of an OffsetFetch request (KIP-848). A request with
    /// neither is always valid.
    ///
    /// # Errors
    /// The member is unknown in a consumer or streams group, or the epoch is not its current epoch.
    pub fn check_fetch(
        &self,
        group_id: &str,
        member_id: Option<&str>,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let group = self.groups.get(group_id);
        let member_id = member_id.unwrap_or_default();
        match group.and_then(|group| group.check_epoch(member_id, epoch, i16::MAX)).transpose()? {
            Some(Some(_)) => Err(self.stale_epoch_error((group_id, member_id))),
            _ => Ok(()),
        }
    }

    /// Returns the committed offsets of these topics, or of all topics if `topics` is `None`. A
    /// partition without a commit gets offset -1 and no error. With `require_stable`, a partition
    /// with a pending transactional offset gets `UnstableOffsetCommit` (KIP-447).
    #[must_use]
    pub fn fetch(
        &self,
        group_id: &str,
        topics: Option<&[OffsetFetchTopic]>,
        require_stable: bool,
    ) -> Vec<OffsetFetchTopicResponse> {
        let group = self.groups.get(group_id);
        let offsets = group.map(|group| &group.offsets.by_topic);
        let pending = group.map(|group| &group.pending_offsets).filter(|_| require_stable);
        let of = |topic: &str, index: i32, value: Option<&OffsetCommitValue>| {
            let unstable = pending.is_some_and(|pending| pending.has(topic, index));
            let error = if unstable { ErrorCode::UnstableOffsetCommit } else { ErrorCode::None };
            let value = value.filter(|_| !unstable);
            OffsetFetchPartitionResponse {
                partition_index: index,
                committed_offset: value.map(|value| value.offset),
                committed_leader_epoch: value.and_then(|value| value.leader_epoch),
                metadata: Some(value.map(|value| value.metadata.clone()).unwrap_or_default()),
                error_code: error.code(),
            }
        };
        match topics {
            Some(requested) => requested
                .iter()
                .map(|topic| {
                    let known = offsets.and_then(|offsets| offsets.get(&topic.name));
                    let one = |index: &i32| {
                        of(&topic.name, *index, known.and_then(|known| known.get(index)))
                    };
                    OffsetFetchTopicResponse {
                        name: topic.name.clone(),
                        topic_id: topic.topic_id,
                        partitions: topic.partition_indexes.iter().map(one).collect(),
                    }
                })
                .collect(),
            None => offsets
                .into_iter()
                .flatten()
                .map(|(name, partitions)| OffsetFetchTopicResponse {
                    name: name.clone(),
                    topic_id: TopicId::ZERO,
                    partitions: partitions
                        .iter()
                        .map(|(i, value)| of(name, *i, Some(value)))
                        .collect(),
                })
                .collect(),
        }
    }

    /// The committed offsets of a group, by topic and partition.
    pub fn offsets_of(
        &self,
        id: &str,
    ) -> impl Iterator<Item = (&String, &std::collections::BTreeMap<i32, OffsetCommitValue>)> {
        self.groups.get(id).into_iter().flat_map(|group| &group.offsets.by_topic)
    }

    /// Handles OffsetDelete, which deletes offsets only for topics that the group does not
    /// subscribe to (KIP-496).
    pub fn delete_offsets(
        &mut self,
        request: &OffsetDeleteRequest,
        partition_exists: impl Fn(&str, i32) -> bool,
    ) -> OffsetDeleteResponse {
        let refused = |error: ErrorCode| OffsetDeleteResponse {
            error_code: error.code(),
            ..Default::default()
        };
        if request.group_id.is_empty() {
            return refused(ErrorCode::InvalidGroupId);
        }
        let Some(group) = self.groups.get_mut(request.group_id.as_str()) else {
            return refused(ErrorCode::GroupIdNotFound);
        };
        if !group.is_empty() && !group.is_of_consumers() {
            return refused(ErrorCode::NonEmptyGroup);
        }
        let mut topics = Vec::new();
        for topic in &request.topics {
            let subscribed = !group.is_empty() && group.is_subscribed(&topic.name, &self.patterns);
            let mut partitions = Vec::new();
            for requested in &topic.partitions {
                let index = requested.partition_index;
                let error = if !partition_exists(&topic.name, index) {
                    ErrorCode::UnknownTopicOrPartition
                } else if subscribed {
                    ErrorCode::GroupSubscribedToTopic
                } else {
                    let was_pending = group.pending_offsets.has(&topic.name, index);
                    group.pending_offsets.discard_before(&topic.name, index, u64::MAX);
                    if group.offsets.remove(&topic.name, index) || was_pending {
                        let record = offset_record(&request.group_id, &topic.name, index, None);
                        self.effects.records.push(record);
                    }
                    ErrorCode::None
                };
                partitions.push(OffsetDeletePartitionResponse {
                    partition_index: index,
                    error_code: error.code(),
                });
            }
            topics.push(OffsetDeleteTopicResponse { name: topic.name.clone(), partitions });
        }
        // As in Kafka, a group without offsets remains until the next expiration check, so
        // DeleteGroups still finds it.
        OffsetDeleteResponse { topics, ..Default::default() }
    }

    /// Compares every group with the topics. It deletes the offsets of deleted topics, and starts a
    /// new assignment where a subscribed topic was created, was deleted or has grown.
    pub fn on_topics(&mut self, topics: &dyn Topics) {
        self.follow_topics(None, topics);
        self.update_share_groups_for_topics(topics);
        self.update_streams_groups_for_topics(topics);
        for name in Vec::from_iter(self.topic_index.committers.keys().cloned()) {
            self.delete_stale_offsets(&name, topics);
        }
    }

    /// As `on_topics`, if only the topics with these sorted names have changed since the last call.
    pub fn on_changed_topics(&mut self, names: &[&str], topics: &dyn Topics) {
        self.follow_topics(Some(names), topics);
        self.update_share_groups_for_topics(topics);
        self.update_streams_groups_for_topics(topics);
        names.iter().for_each(|name| self.delete_stale_offsets(name, topics));
    }

    /// The topic may have been deleted and created again.
    fn delete_stale_offsets(&mut self, topic: &str, topics: &dyn Topics) {
        let now = topics.find(topic).map(|(id, _)| id);
        let is_gone = |of: Option<TopicId>| now.is_none() || of.is_some() && of != now;
        for id in self.topic_index.committers.get(topic).into_iter().flatten() {
            let Some(group) = self.groups.get_mut(id) else { continue };
            let committed = group.offsets.by_topic.get(topic).into_iter().flatten();
            let pending = group.pending_offsets.values().filter(|((name, _), _)| name == topic);
            let all = committed.chain(pending.map(|((_, partition), value)| (partition, value)));
            let gone =
                all.filter(|(_, value)| is_gone(value.topic_id)).map(|(partition, _)| *partition);
            for partition in std::collections::BTreeSet::from_iter(gone) {
                group.offsets.remove(topic, partition);
                group.pending_offsets.discard_before(topic, partition, u64::MAX);
                self.effects.records.push(offset_record(id, topic, partition, None));
            }
        }
    }

    /// Deletes offsets that have been unused for `offsets.retention.minutes` (KIP-211). Retention
    /// counts from when the group became empty, or from the commit if the group never had members
    /// or no longer subscribes to the topic. Also deletes groups that have neither members nor
    /// offsets.
    pub fn expire_offsets(&mut self, now: Now) {
        let retention = self.config.offsets_retention_ms;
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            let group = self.groups.get_mut(&id).expect("listed just now");
            let is_expired = |value: &OffsetCommitValue, since: i64| {
                let ends = value.expire_timestamp.unwrap_or(since.saturating_add(retention));
                ends <= now.unix_ms
            };
            let unused = group.unused_offsets(&self.patterns);
            let expired: Vec<(String, i32)> = group
                .offsets
                .iter()
                .filter(|(topic, partition, value)| {
                    // An offset does not expire while its partition has a pending transactional
                    // commit.
                    !group.pending_offsets.has(topic, *partition)
                        && unused.since(topic, value).is_some_and(|since| is_expired(value, since))
                })
                .map(|(topic, partition, _)| (topic.to_owned(), partition))
                .collect();
            for (topic, partition) in expired {
                group.offsets.remove(&topic, partition);
                self.effects.records.push(offset_record(&id, &topic, partition, None));
            }
            self.delete_group_if_unused(&id);
        }
        self.topic_index.prune(&self.groups);
    }

    /// Deletes the group if it has no members, no offsets and no other state.
    pub(crate) fn delete_group_if_unused(&mut self, id: &str) {
        let Some(group) = self.groups.get(id) else { return };
        if group.is_abandoned() && !group.has_offsets() {
            self.effects.records.extend(group.tombstones(id));
            self.forget(id);
        }
    }
}
