//! Error responses for principals that lack the cluster permission which a whole request requires.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::{Outcome, read};
use auth::acl::Operation;
use controller::requests::ControllerRequest;
use metadata::authorization::to_cluster;
use wire::messages::*;
use wire::{ApiKey, WireError};

/// Returns the error response if the principal lacks the cluster permission that this API requires.
///
/// Long: one match of the APIs that are authorized as a whole.
pub(crate) fn on_cluster(
    topics: Topics<'_>,
    key: ApiKey,
    request: &Request,
) -> Result<Option<Outcome>, WireError> {
    let Some(operation) = to_cluster(key) else { return Ok(None) };
    let authorizer = topics.authorizer(request);
    // An administrator aborts a hanging transaction with this request.
    if key == ApiKey::WriteTxnMarkers && authorizer.may_on_cluster(Operation::Alter) {
        return Ok(None);
    }
    let Err(error) = authorizer.cluster(operation) else { return Ok(None) };
    let (error_code, to) = (error.code(), request.response_to());
    macro_rules! top {
        ($answer:ident) => {
            topics.respond(to, &$answer { error_code, ..Default::default() })
        };
    }
    /// Builds a share state response with the error for each partition.
    macro_rules! states {
        ($request:ident, $answer:ident, $topic:ident, $partition:ident) => {{
            let asked = read::<$request>(request)?;
            let partition = |partition| $partition { partition, error_code, ..Default::default() };
            let results = asked.topics.iter().map(|topic| $topic {
                topic_id: topic.topic_id,
                partitions: topic.partitions.iter().map(|one| partition(one.partition)).collect(),
            });
            topics.respond(to, &$answer { results: results.collect() })
        }};
    }
    Ok(Some(match key {
        ApiKey::ElectLeaders => {
            topics.respond(to, &ElectLeadersResponse::refusing(&read(request)?, error_code))
        }
        ApiKey::AlterPartitionReassignments => {
            let response =
                AlterPartitionReassignmentsResponse::refusing(&read(request)?, error_code);
            topics.respond(to, &response)
        }
        ApiKey::ListPartitionReassignments => top!(ListPartitionReassignmentsResponse),
        ApiKey::UpdateFeatures => top!(UpdateFeaturesResponse),
        ApiKey::UnregisterBroker => top!(UnregisterBrokerResponse),
        ApiKey::UnregisterController => top!(UnregisterControllerResponse),
        ApiKey::AddRaftVoter => top!(AddRaftVoterResponse),
        ApiKey::RemoveRaftVoter => top!(RemoveRaftVoterResponse),
        ApiKey::DescribeQuorum => top!(DescribeQuorumResponse),
        ApiKey::DescribeAcls => top!(DescribeAclsResponse),
        ApiKey::DescribeLogDirs => top!(DescribeLogDirsResponse),
        ApiKey::DescribeUserScramCredentials => top!(DescribeUserScramCredentialsResponse),
        ApiKey::DescribeClientQuotas => top!(DescribeClientQuotasResponse),
        ApiKey::ListConfigResources => top!(ListConfigResourcesResponse),
        ApiKey::CreateAcls => {
            let count = read::<CreateAclsRequest>(request)?.creations.len();
            let results = vec![AclCreationResult { error_code, error_message: None }; count];
            topics.respond(to, &CreateAclsResponse { results, ..Default::default() })
        }
        ApiKey::DeleteAcls => {
            let count = read::<DeleteAclsRequest>(request)?.filters.len();
            let refused = DeleteAclsFilterResult { error_code, ..Default::default() };
            let filter_results = vec![refused; count];
            topics.respond(to, &DeleteAclsResponse { filter_results, ..Default::default() })
        }
        ApiKey::AlterClientQuotas => {
            topics.respond(to, &read::<AlterClientQuotasRequest>(request)?.rejected(error, None))
        }
        ApiKey::AlterUserScramCredentials => {
            let asked = read::<AlterUserScramCredentialsRequest>(request)?;
            let gone = asked.deletions.into_iter().map(|one| one.name);
            let named = gone.chain(asked.upsertions.into_iter().map(|one| one.name));
            let refused = |user| AlteredScramUser { user, error_code, error_message: None };
            let results = named.map(refused).collect();
            let response = AlterUserScramCredentialsResponse { results, ..Default::default() };
            topics.respond(to, &response)
        }
        ApiKey::WriteTxnMarkers => {
            let asked = read::<WriteTxnMarkersRequest>(request)?;
            let topic = |topic: &WritableTxnMarkerTopic| {
                let indexes = topic.partition_indexes.iter().copied();
                TopicErrors::new(&topic.name, indexes.map(|index| (index, error)))
            };
            let marker = |marker: &WritableTxnMarker| WritableTxnMarkerResult {
                producer_id: marker.producer_id,
                topics: marker.topics.iter().map(topic).collect(),
            };
            let markers = asked.markers.iter().map(marker).collect();
            topics.respond(to, &WriteTxnMarkersResponse { markers })
        }
        ApiKey::InitializeShareGroupState => states!(
            InitializeShareGroupStateRequest,
            InitializeShareGroupStateResponse,
            ShareStateTopicResult,
            ShareStatePartitionResult
        ),
        ApiKey::WriteShareGroupState => states!(
            WriteShareGroupStateRequest,
            WriteShareGroupStateResponse,
            ShareStateTopicResult,
            ShareStatePartitionResult
        ),
        ApiKey::DeleteShareGroupState => states!(
            DeleteShareGroupStateRequest,
            DeleteShareGroupStateResponse,
            ShareStateTopicResult,
            ShareStatePartitionResult
        ),
        ApiKey::ReadShareGroupState => states!(
            ReadShareGroupStateRequest,
            ReadShareGroupStateResponse,
            ReadStateTopicResult,
            ReadStatePartitionResult
        ),
        ApiKey::ReadShareGroupStateSummary => states!(
            ReadShareGroupStateSummaryRequest,
            ReadShareGroupStateSummaryResponse,
            StateSummaryTopic,
            StateSummaryPartition
        ),
        other => Outcome::Close(format!("{}: {}", other.api().name, error.meaning())),
    }))
}
