//! TxnOffsetCommit: offsets that are committed in a producer's transaction stay pending until its
//! marker is written (KIP-98, KIP-447).

use crate::group::Group;
use crate::group_coordinator::GroupCoordinator;
use crate::records::{OffsetCommitValue, offset_record};
use crate::step::{Now, Topics};
use model::{ErrorCode, GroupId, Producer, ProducerId};
use wire::messages::{
    TopicErrors, TxnOffsetCommitPartition, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

impl GroupCoordinator {
    /// Handles TxnOffsetCommit. The offsets stay pending until the transaction ends, and their
    /// records are appended in a transactional batch of that producer.
    pub fn commit_in_transaction(
        &mut self,
        now: Now,
        request: &TxnOffsetCommitRequest,
        topics: &dyn Topics,
    ) -> TxnOffsetCommitResponse {
        let allowed = self.check_transactional_commit(now, request);
        let id = ProducerId(request.producer_id);
        let producer = Producer { id, epoch: request.producer_epoch };
        let mut one = |topic: &str, requested: &TxnOffsetCommitPartition| {
            let metadata = requested.committed_metadata.as_deref().unwrap_or_default();
            let (group, index) = (&request.group_id, requested.partition_index);
            let found = topics.find(topic).filter(|(_, count)| (0..*count).contains(&index));
            let Some((id_of_topic, _)) = found else { return ErrorCode::UnknownTopicOrPartition };
            match allowed {
                Err(error) => return error,
                Ok(Some(epoch)) => {
                    let names = (group.as_str(), request.member_id.as_str());
                    if !self.held_since(names, epoch, (topic, Some(id_of_topic)), index) {
                        return ErrorCode::IllegalGeneration;
                    }
                }
                Ok(None) => {}
            }
            if metadata.len() > self.config.offset_metadata_bytes_max {
                return ErrorCode::OffsetMetadataTooLarge;
            }
            let value = OffsetCommitValue {
                offset: requested.committed_offset,
                leader_epoch: requested.committed_leader_epoch,
                metadata: metadata.to_owned(),
                commit_timestamp: now.unix_ms,
                expire_timestamp: None,
                is_transactional: false,
                topic_id: Some(id_of_topic),
            };
            let record = offset_record(group, topic, index, Some(&value));
            self.effects.transactional.push((producer, record));
            self.set_pending(now.unix_ms, group, id, (topic.to_owned(), index), value);
            ErrorCode::None
        };
        let topic_responses = request.topics.iter().map(|topic| {
            let errors = topic.partitions.iter().map(|p| (p.partition_index, one(&topic.name, p)));
            TopicErrors::new(&topic.name, errors)
        });
        TxnOffsetCommitResponse { topics: topic_responses.collect(), ..Default::default() }
    }

    /// Replaces `IllegalGeneration` with the more precise errors of TxnOffsetCommit v6, where the
    /// group is missing or has member epochs (KIP-1319).
    pub fn refine_generation_errors(&self, group_id: &str, response: &mut TxnOffsetCommitResponse) {
        let error = match self.groups.get(group_id) {
            None => ErrorCode::GroupIdNotFound,
            Some(group) if matches!(group.kind, crate::group::Kind::Classic(_)) => return,
            Some(_) => ErrorCode::StaleMemberEpoch,
        };
        let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for partition in
            partitions.filter(|one| one.error_code == ErrorCode::IllegalGeneration.code())
        {
            partition.error_code = error.code();
        }
    }

    /// Checks that the sender may commit. A request that claims membership must come from a valid
    /// member. Any other request is accepted, because the transactional id fences its producer.
    /// Returns `Some(epoch)` if the member's epoch is stale, in which case the caller checks each
    /// partition.
    fn check_transactional_commit(
        &mut self,
        now: Now,
        request: &TxnOffsetCommitRequest,
    ) -> Result<Option<i32>, ErrorCode> {
        if request.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if self.is_share_group(&request.group_id) {
            return Err(ErrorCode::GroupIdNotFound);
        }
        if !self.has_capacity_for(&request.group_id) {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let instance = request.group_instance_id.as_deref();
        let claims_membership =
            request.generation_id >= 0 || !request.member_id.is_empty() || instance.is_some();
        if !claims_membership {
            return Ok(None);
        }
        let known = self.groups.get(request.group_id.as_str());
        // As in OffsetCommit, a request without a generation may commit to an empty group.
        if request.generation_id < 0 && known.is_none_or(Group::is_empty) {
            return Ok(None);
        }
        let (member_id, epoch) = (&request.member_id, request.generation_id);
        if let Some(epoch) = known.and_then(|group| group.check_epoch(member_id, epoch, i16::MAX)) {
            // Transactional producers do not know the member epoch errors, so report them as
            // `IllegalGeneration`.
            return epoch.map_err(|error| match error {
                ErrorCode::UnknownMemberId => error,
                _ => ErrorCode::IllegalGeneration,
            });
        }
        let Some(group) = self.find_classic_mut(&request.group_id) else {
            return Err(ErrorCode::IllegalGeneration);
        };
        group.check_member(&request.member_id, instance)?;
        if request.generation_id != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        group.renew_session(&request.member_id, now);
        Ok(None)
    }

    pub(crate) fn set_pending(
        &mut self,
        unix_ms: i64,
        group: &str,
        id: ProducerId,
        key: (String, i32),
        value: OffsetCommitValue,
    ) {
        self.commits += 1;
        let place = self.groups.entry(GroupId::new(group));
        let place = place.or_insert_with(|| Group::new(unix_ms));
        self.topic_index.on_commit(&key.0, group);
        place.pending_offsets.set(id, key, self.commits, value);
        self.in_transactions.entry(id).or_default().insert(GroupId::new(group));
    }

    /// Applies a transaction marker from the log: commits or discards the producer's pending
    /// offsets in all groups.
    pub fn on_marker(&mut self, id: ProducerId, commit: bool) {
        for group in self.in_transactions.remove(&id).unwrap_or_default() {
            if let Some(known) = self.groups.get_mut(&group) {
                known.pending_offsets.end(id, commit, &mut known.offsets);
                if !known.is_stored() {
                    self.delete_group_if_unused(&group);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::config::ConsumerGroupConfig;
    use crate::group_coordinator::{CoordinatorConfig, Effects};
    use crate::records::read_record;
    use crate::{ShareGroupConfig, StreamsGroupConfig};
    use model::TopicId;
    use std::collections::BTreeMap;
    use wire::messages::{
        OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic, OffsetFetchTopic,
        TxnOffsetCommitTopic,
    };

    fn topics() -> BTreeMap<String, (TopicId, i32)> {
        BTreeMap::from([("t".to_owned(), (TopicId([1; 16]), 100))])
    }

    const NOW: Now = Now { ms: 0, unix_ms: 1_000 };

    fn coordinator() -> GroupCoordinator {
        let config = CoordinatorConfig {
            session_timeout_ms_min: 1,
            session_timeout_ms_max: 1_000,
            initial_rebalance_delay_ms: 0,
            groups_max: 1000,
            group_size_max: 10,
            offset_metadata_bytes_max: 10,
            offsets_retention_ms: 1_000,
            consumer: ConsumerGroupConfig::default(),
            share: ShareGroupConfig::default(),
            streams: StreamsGroupConfig::default(),
        };
        GroupCoordinator::new(config, 1)
    }

    fn in_transaction(id: i64, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitPartition {
            partition_index: 0,
            committed_offset: offset,
            ..Default::default()
        };
        TxnOffsetCommitRequest {
            group_id: "g".to_owned(),
            producer_id: id,
            topics: vec![TxnOffsetCommitTopic {
                name: "t".to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn plain(offset: i64) -> OffsetCommitRequest {
        let partition = OffsetCommitPartition {
            partition_index: 0,
            committed_offset: offset,
            ..Default::default()
        };
        OffsetCommitRequest {
            group_id: "g".to_owned(),
            generation_id: -1,
            topics: vec![OffsetCommitTopic {
                name: "t".to_owned(),
                topic_id: TopicId::ZERO,
                partitions: vec![partition],
            }],
            ..Default::default()
        }
    }

    /// The committed offset, and whether a transactional commit is pending.
    fn fetched(coordinator: &GroupCoordinator) -> (Option<i64>, bool) {
        let topics = [OffsetFetchTopic {
            name: "t".to_owned(),
            topic_id: TopicId::ZERO,
            partition_indexes: vec![0],
        }];
        let of = |require_stable| {
            coordinator.fetch("g", Some(&topics), require_stable)[0].partitions[0].clone()
        };
        let stable = of(true);
        assert!(stable.error_code == 0 || stable.error_code == 88);
        (of(false).committed_offset, stable.error_code == 88)
    }

    fn error_of(response: &TxnOffsetCommitResponse) -> i16 {
        response.topics[0].partitions[0].error_code
    }

    #[test]
    fn pending_offsets_take_effect_when_their_transaction_commits() {
        let mut coordinator = coordinator();
        let knows = &topics();
        assert_eq!(
            error_of(&coordinator.commit_in_transaction(NOW, &in_transaction(7, 5), knows)),
            0
        );
        assert_eq!(fetched(&coordinator), (None, true));
        coordinator.on_marker(ProducerId(8), true);
        assert_eq!(fetched(&coordinator), (None, true));
        coordinator.on_marker(ProducerId(7), true);
        assert_eq!(fetched(&coordinator), (Some(5), false));
        coordinator.commit_in_transaction(NOW, &in_transaction(7, 9), knows);
        coordinator.on_marker(ProducerId(7), false);
        assert_eq!(fetched(&coordinator), (Some(5), false));
    }

    #[test]
    fn the_later_commit_wins_whichever_marker_comes_first() {
        let mut coordinator = coordinator();
        let knows = &topics();
        coordinator.commit_in_transaction(NOW, &in_transaction(1, 10), knows);
        coordinator.commit_in_transaction(NOW, &in_transaction(2, 20), knows);
        coordinator.on_marker(ProducerId(2), true);
        coordinator.on_marker(ProducerId(1), true);
        assert_eq!(fetched(&coordinator), (Some(20), false));
        coordinator.commit_in_transaction(NOW, &in_transaction(1, 30), knows);
        coordinator.commit(NOW, 8, &plain(25), knows);
        coordinator.on_marker(ProducerId(1), true);
        assert_eq!(fetched(&coordinator), (Some(25), false));
    }

    #[test]
    fn replay_yields_the_same_transactional_offsets() {
        let mut one = coordinator();
        let knows = &topics();
        let mut two = coordinator();
        let mut replay = |effects: Effects| {
            for (producer, record) in effects.transactional {
                let stored = read_record(&record.key, record.value.as_deref()).unwrap();
                two.replay(stored, Some(producer.id));
            }
            for record in effects.records {
                two.replay(read_record(&record.key, record.value.as_deref()).unwrap(), None);
            }
        };
        one.commit_in_transaction(NOW, &in_transaction(1, 10), knows);
        one.commit_in_transaction(NOW, &in_transaction(2, 20), knows);
        replay(one.take_effects());
        one.commit(NOW, 8, &plain(5), knows);
        replay(one.take_effects());
        one.commit_in_transaction(NOW, &in_transaction(3, 30), knows);
        replay(one.take_effects());
        for (id, commit) in [(2, true), (3, true), (1, true)] {
            one.on_marker(ProducerId(id), commit);
            two.on_marker(ProducerId(id), commit);
        }
        assert_eq!(fetched(&one), (Some(30), false));
        assert_eq!(fetched(&two), (Some(30), false));
    }

    #[test]
    fn deleting_a_group_discards_its_pending_offsets() {
        let mut coordinator = coordinator();
        let knows = &topics();
        coordinator.commit_in_transaction(NOW, &in_transaction(1, 10), knows);
        let mut other = self::coordinator();
        for (producer, record) in coordinator.take_effects().transactional {
            let stored = read_record(&record.key, record.value.as_deref()).unwrap();
            other.replay(stored, Some(producer.id));
        }
        assert_eq!(coordinator.delete_group("g"), ErrorCode::None);
        for record in coordinator.take_effects().records {
            other.replay(read_record(&record.key, record.value.as_deref()).unwrap(), None);
        }
        for coordinator in [&mut coordinator, &mut other] {
            coordinator.on_marker(ProducerId(1), true);
            assert_eq!(fetched(coordinator), (None, false));
        }
    }

    #[test]
    fn commit_with_invalid_generation_or_member_is_rejected() {
        let mut coordinator = coordinator();
        let knows = &topics();
        let mut request = in_transaction(1, 10);
        request.generation_id = 3;
        let refused = coordinator.commit_in_transaction(NOW, &request, knows);
        assert_eq!(error_of(&refused), ErrorCode::IllegalGeneration.code());
        coordinator.commit(NOW, 8, &plain(5), knows);
        request.member_id = "m".to_owned();
        let refused = coordinator.commit_in_transaction(NOW, &request, knows);
        assert_eq!(error_of(&refused), ErrorCode::UnknownMemberId.code());
        let refused =
            coordinator.commit_in_transaction(NOW, &in_transaction(1, 1), &BTreeMap::new());
        assert_eq!(error_of(&refused), ErrorCode::UnknownTopicOrPartition.code());
        assert!(coordinator.take_effects().transactional.is_empty());
    }

    #[test]
    fn commit_to_a_new_group_is_rejected_at_the_group_limit() {
        let mut coordinator = coordinator();
        coordinator.config.groups_max = 1;
        let refused = ErrorCode::GroupMaxSizeReached.code();
        let mut plain_of = |group: &str| {
            let request = OffsetCommitRequest { group_id: group.to_owned(), ..plain(5) };
            coordinator.commit(NOW, 8, &request, &topics()).topics[0].partitions[0].error_code
        };
        assert_eq!([plain_of("g"), plain_of("h"), plain_of("g")], [0, refused, 0]);
        let mut transactional_of = |group: &str| {
            let request =
                TxnOffsetCommitRequest { group_id: group.to_owned(), ..in_transaction(1, 5) };
            coordinator.commit_in_transaction(NOW, &request, &topics()).topics[0].partitions[0]
                .error_code
        };
        assert_eq!([transactional_of("h"), transactional_of("g")], [refused, 0]);
        assert_eq!(coordinator.group_ids().collect::<Vec<_>>(), ["g"]);
        // After a group is deleted, a new one can be created.
        coordinator.on_marker(ProducerId(1), true);
        assert_eq!(coordinator.delete_group("g"), ErrorCode::None);
        let request = OffsetCommitRequest { group_id: "h".to_owned(), ..plain(5) };
        let response = coordinator.commit(NOW, 8, &request, &topics());
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }

    #[test]
    fn a_consumer_outside_the_membership_cannot_undo_a_rewind() {
        let (mut groups, now) = (coordinator(), NOW);
        let commit = |groups: &mut GroupCoordinator, ms, committed_offset, epoch| {
            let committed_leader_epoch = Some(model::LeaderEpoch(epoch));
            let partitions = vec![OffsetCommitPartition {
                committed_offset,
                committed_leader_epoch,
                ..Default::default()
            }];
            let all =
                vec![OffsetCommitTopic { name: "t".into(), partitions, ..Default::default() }];
            let request =
                OffsetCommitRequest { group_id: "g".into(), topics: all, ..Default::default() };
            let response = groups.commit(Now { ms, ..now }, 8, &request, &topics());
            ErrorCode::from_code(response.topics[0].partitions[0].error_code) == ErrorCode::None
        };
        assert!(commit(&mut groups, 0, 200, 1));
        let log = wire::messages::ShortenedLog {
            topic: "t".into(),
            end_offset: 100,
            ..Default::default()
        };
        assert_eq!(groups.rewind(now, &[log], &topics())[0].to, 100);
        let attempts =
            [(1, 200, 1), (1, 100, 1), (1, 200, 2), (crate::rewind::LOST_RECORDS_MS, 200, 1)];
        let accepted = attempts.map(|(ms, offset, epoch)| commit(&mut groups, ms, offset, epoch));
        assert_eq!(accepted, [false, true, true, true]);
    }
}
