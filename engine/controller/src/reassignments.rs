//! Reassignment of partitions to other brokers (KIP-455).

use crate::controller::Controller;
use crate::partition_change::{Change, Reassignment};
use metadata::changes::Refusal;
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use wire::metadata_records::PartitionRecord;

fn is_reassigning(partition: &PartitionRecord) -> bool {
    !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty()
}

impl Controller {
    /// Handles AlterPartitionReassignments, which starts or cancels reassignments.
    pub fn alter_reassignments(
        &mut self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        let allow_replication_factor_change = request.allow_replication_factor_change;
        let mut responses = Vec::new();
        for topic in &request.topics {
            let one = |one: &ReassignablePartition| {
                let done = self.reassign(&topic.name, one, allow_replication_factor_change);
                let (error, why) =
                    done.err().map_or((ErrorCode::None, None), |(e, w)| (e, Some(w)));
                ReassignablePartitionResponse {
                    partition_index: one.partition_index,
                    error_code: error.code(),
                    error_message: why,
                }
            };
            let partitions = topic.partitions.iter().map(one).collect();
            responses.push(ReassignableTopicResponse { name: topic.name.clone(), partitions });
        }
        AlterPartitionReassignmentsResponse {
            allow_replication_factor_change,
            responses,
            ..Default::default()
        }
    }

    fn reassign(
        &mut self,
        topic: &str,
        request: &ReassignablePartition,
        allow_factor_change: bool,
    ) -> Result<(), Refusal> {
        let refusal = |error: ErrorCode| (error, error.meaning().to_owned());
        let known = self.partition(topic, request.partition_index).map_err(refusal)?;
        let moves = match &request.replicas {
            None if !is_reassigning(known) => {
                return Err(refusal(ErrorCode::NoReassignmentInProgress));
            }
            None => {
                // Cancel: revert to the original replicas.
                let had = |id: &i32| !known.adding_replicas.contains(id);
                let replicas: Vec<i32> = known.replicas.iter().copied().filter(had).collect();
                if !known.isr.iter().any(had) {
                    let why = "none of the original replicas is in the ISR".to_owned();
                    return Err((ErrorCode::InvalidReplicaAssignment, why));
                }
                let eligible = known.eligible_leader_replicas.iter().flatten();
                let whole = known.isr.iter().chain(eligible);
                let needed = whole.clone().count().min(self.in_sync_min(topic)).min(replicas.len());
                if whole.filter(|id| had(id)).count() < needed {
                    let why = format!(
                        "fewer than {needed} of the original replicas have all records; start \
                         their brokers, or reassign the partition to others"
                    );
                    return Err((ErrorCode::InvalidReplicaAssignment, why));
                }
                Reassignment { replicas, ..Reassignment::default() }
            }
            Some(target) => {
                self.check_assignment(target, &known.replicas)?;
                let stays = |id: &&i32| !known.removing_replicas.contains(id);
                let copies = known.replicas.iter().filter(stays).count();
                if !allow_factor_change && target.len() != copies {
                    let why = format!(
                        "the request does not allow the replication factor to change from \
                             {copies} to {}",
                        target.len()
                    );
                    return Err((ErrorCode::InvalidReplicationFactor, why));
                }
                // An adding replica may be the only one with all records, so it too is removed only
                // on completion.
                let has =
                    |id: &i32| known.replicas.contains(id) && !known.adding_replicas.contains(id);
                let adding: Vec<i32> = target.iter().copied().filter(|id| !has(id)).collect();
                let goes = |id: &i32| !target.contains(id);
                let removing: Vec<i32> = known.replicas.iter().copied().filter(goes).collect();
                let replicas = target.iter().chain(&removing).copied().collect();
                Reassignment { replicas, adding, removing }
            }
        };
        let changed =
            self.change_record(known, Change { reassignment: Some(moves), ..Change::default() });
        self.write(changed);
        Ok(())
    }

    /// Handles ListPartitionReassignments, which lists the reassignments in progress.
    #[must_use]
    pub fn list_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        let mut named = BTreeSet::new();
        for topic in request.topics.iter().flatten() {
            named.extend(topic.partition_indexes.iter().map(|index| (&*topic.name, *index)));
        }
        let is_asked =
            |topic: &str, index: i32| request.topics.is_none() || named.contains(&(topic, index));
        let mut topics = Vec::new();
        for topic in self.state.topics.values() {
            let moving = topic.partitions.values().filter(|one| is_reassigning(one));
            let requested = moving.filter(|one| is_asked(&topic.name, one.partition_id));
            let partitions: Vec<_> = requested
                .map(|one| OngoingPartitionReassignment {
                    partition_index: one.partition_id,
                    replicas: one.replicas.clone(),
                    adding_replicas: one.adding_replicas.clone(),
                    removing_replicas: one.removing_replicas.clone(),
                })
                .collect();
            if !partitions.is_empty() {
                topics.push(OngoingTopicReassignment { name: topic.name.clone(), partitions });
            }
        }
        ListPartitionReassignmentsResponse { topics, ..Default::default() }
    }
}
