//! AlterPartition: the ISR changes that partition leaders propose (KIP-497, KIP-841, KIP-903).

use crate::controller::Controller;
use crate::partition_change::Change;
use crate::state::RECOVERING;
use model::{ErrorCode, TopicId};
use wire::messages::{
    AlterPartitionData, AlterPartitionRequest, AlterPartitionResponse, AlterPartitionTopic,
    AlteredPartition, AlteredTopic,
};
use wire::metadata_records::PartitionRecord;

impl Controller {
    /// Validates a leader's proposed ISR changes and applies the valid ones.
    pub fn alter_partitions(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        if let Err(error) = self.check_epoch(request.broker_id, request.broker_epoch) {
            return AlterPartitionResponse { error_code: error.code(), ..Default::default() };
        }
        let mut topics = Vec::new();
        for AlterPartitionTopic { topic_id, partitions } in &request.topics {
            let alter = |one: &AlterPartitionData| {
                let altered = self.alter_partition(request.broker_id, *topic_id, one);
                altered.unwrap_or_else(|error| AlteredPartition {
                    partition_index: one.partition_index,
                    error_code: error.code(),
                    ..Default::default()
                })
            };
            let partitions = partitions.iter().map(alter).collect();
            topics.push(AlteredTopic { topic_id: *topic_id, partitions });
        }
        AlterPartitionResponse { topics, ..Default::default() }
    }

    fn alter_partition(
        &mut self,
        broker: i32,
        topic_id: TopicId,
        request: &AlterPartitionData,
    ) -> Result<AlteredPartition, ErrorCode> {
        let topic = self.state.topics.get(&topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let known = topic.partitions.get(&request.partition_index);
        let known = known.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        // Version 2 lists broker ids. Version 3 and later add broker epochs.
        let mut in_sync: Vec<(i32, i64)> = request.new_isr.iter().map(|id| (*id, -1)).collect();
        in_sync.extend(
            request.new_isr_with_epochs.iter().map(|one| (one.broker_id, one.broker_epoch)),
        );
        check(known, broker, request, &in_sync)?;
        for (id, epoch) in &in_sync {
            let is_same = *epoch == -1 || self.check_epoch(*id, *epoch).is_ok();
            let was_in_sync = known.isr.contains(id);
            if !is_same || (!was_in_sync && !self.is_active(*id)) {
                return Err(ErrorCode::IneligibleReplica);
            }
        }
        let ids: Vec<i32> = in_sync.iter().map(|(id, _)| *id).collect();
        let in_order = known.replicas.iter().copied().filter(|id| ids.contains(id)).collect();
        let change = Change {
            in_sync: Some(in_order),
            is_recovered: request.leader_recovery_state != RECOVERING,
            ..Change::default()
        };
        let changed = self.change_record(known, change);
        self.write(changed);
        let now = &self.state.topics[&topic_id].partitions[&request.partition_index];
        if now.leader != broker {
            // The change completed a reassignment that removed the leader.
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(AlteredPartition {
            partition_index: request.partition_index,
            error_code: 0,
            leader_id: now.leader,
            leader_epoch: now.leader_epoch,
            isr: now.isr.clone(),
            leader_recovery_state: now.leader_recovery_state,
            partition_epoch: now.partition_epoch,
        })
    }
}

/// Checks that a proposal is valid, comes from the current leader, and has the current leader epoch
/// and partition epoch.
fn check(
    known: &PartitionRecord,
    broker: i32,
    request: &AlterPartitionData,
    in_sync: &[(i32, i64)],
) -> Result<(), ErrorCode> {
    if request.leader_epoch > known.leader_epoch || request.partition_epoch > known.partition_epoch
    {
        // The leader has newer epochs than this controller, so another controller must be active.
        return Err(ErrorCode::NotController);
    }
    if request.leader_epoch < known.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    let is_among = |(id, _): &(i32, i64)| known.replicas.contains(id);
    let leads = in_sync.iter().any(|(id, _)| *id == broker);
    let recovers_with_others = request.leader_recovery_state == RECOVERING && in_sync.len() > 1;
    let reenters_recovery =
        request.leader_recovery_state == RECOVERING && known.leader_recovery_state != RECOVERING;
    if known.leader != broker
        || !leads
        || !in_sync.iter().all(is_among)
        || recovers_with_others
        || reenters_recovery
    {
        return Err(ErrorCode::InvalidRequest);
    }
    if request.partition_epoch < known.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    Ok(())
}
