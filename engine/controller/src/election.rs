//! Preferred and unclean leader elections (KIP-183, KIP-460).

use crate::controller::Controller;
use crate::partition_change::{Change, Election};
use crate::state::{NO_LEADER_CHANGE, Topic};
use model::ErrorCode;
use wire::messages::{
    ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic,
    ElectLeadersTopicResult,
};
use wire::metadata_records::{MetadataRecord, PartitionRecord};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// The response to an unknown election type.
fn invalid_election_type(request: &ElectLeadersRequest) -> ElectLeadersResponse {
    let error = ErrorCode::InvalidRequest;
    let one = |index: &i32| ElectLeadersPartitionResult {
        partition_id: *index,
        error_code: error.code(),
        error_message: Some(error.meaning().to_owned()),
    };
    let topic = |topic: &ElectLeadersTopic| ElectLeadersTopicResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(one).collect(),
    };
    let topics = request.topic_partitions.as_deref();
    let nothing = topics.is_some_and(<[_]>::is_empty);
    ElectLeadersResponse {
        error_code: if nothing { ErrorCode::None } else { error }.code(),
        replica_election_results: topics.unwrap_or_default().iter().map(topic).collect(),
        ..Default::default()
    }
}

impl Controller {
    /// Moves leadership to each preferred leader that is in the ISR and able to lead.
    pub(crate) fn balance(&mut self) {
        self.change_partitions(|me, partition| {
            let first = *partition.replicas.first()?;
            let is_due = partition.leader != first
                && partition.isr.contains(&first)
                && me.may_lead(partition, first);
            is_due.then(|| Change { election: Election::Preferred, ..Change::default() })
        });
    }

    /// Handles ElectLeaders.
    pub async fn elect_leaders(
        &mut self,
        request: &ElectLeadersRequest,
        yield_now: &mut impl AsyncFnMut(),
    ) -> ElectLeadersResponse {
        let election = match request.election_type {
            PREFERRED => Election::Preferred,
            UNCLEAN => Election::Unclean,
            _ => return invalid_election_type(request),
        };
        let all = request.topic_partitions.is_none();
        let topics = request.topic_partitions.clone().unwrap_or_else(|| {
            let topic = |topic: &Topic| ElectLeadersTopic {
                topic: topic.name.clone(),
                partitions: topic.partitions.keys().copied().collect(),
            };
            self.state.topics.values().map(topic).collect()
        });
        let mut results = Vec::new();
        for ElectLeadersTopic { topic, partitions } in topics {
            let mut partition_result = Vec::new();
            for partition_id in partitions {
                yield_now().await;
                let error = self.elect_one(&topic, partition_id, election).err();
                // A request for all partitions omits those that need no election from its response.
                if all && error == Some(ErrorCode::ElectionNotNeeded) {
                    continue;
                }
                partition_result.push(ElectLeadersPartitionResult {
                    partition_id,
                    error_code: error.unwrap_or(ErrorCode::None).code(),
                    error_message: error.map(|error| error.meaning().to_owned()),
                });
            }
            results.push(ElectLeadersTopicResult { topic, partition_result });
            yield_now().await;
        }
        ElectLeadersResponse { replica_election_results: results, ..Default::default() }
    }

    pub(crate) fn partition(&self, topic: &str, index: i32) -> Result<&PartitionRecord, ErrorCode> {
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let id = self.state.names.get(topic).ok_or(unknown)?;
        self.state.topics[id].partitions.get(&index).ok_or(unknown)
    }

    fn elect_one(&mut self, topic: &str, index: i32, election: Election) -> Result<(), ErrorCode> {
        let partition = self.partition(topic, index)?;
        let is_there = match election {
            Election::Preferred => partition.replicas.first() == Some(&partition.leader),
            _ => partition.leader >= 0,
        };
        if is_there {
            return Err(ErrorCode::ElectionNotNeeded);
        }
        let first = partition.replicas.first().copied();
        let changed = self.change_record(partition, Change { election, ..Change::default() });
        let leader = match &changed {
            Some(MetadataRecord::PartitionChangeRecord(one)) if one.leader != NO_LEADER_CHANGE => {
                one.leader
            }
            _ => partition.leader,
        };
        match election {
            Election::Preferred if Some(leader) != first => {
                Err(ErrorCode::PreferredLeaderNotAvailable)
            }
            _ if leader < 0 => Err(ErrorCode::EligibleLeadersNotAvailable),
            _ => {
                self.write(changed);
                Ok(())
            }
        }
    }
}
