//! The target for Kafka's wire protocol.

use model::RecordBatch;
use wire::fetch::FetchRequest;
use wire::header::RequestHeader;
use wire::messages::{self, Message};
use wire::primitives::Reader;
use wire::produce::ProduceRequest;
use wire::{ApiKey, WireError};

/// Decodes one request without its length, as a broker or a controller does.
pub(crate) fn request(bytes: &[u8]) {
    let read = RequestHeader::read(bytes).or_else(|_| RequestHeader::read_at_controller(bytes));
    let _ = read.and_then(|(key, header, body)| decode(key, header.version, body));
}

fn decode(key: ApiKey, version: i16, mut body: Reader<'_>) -> Result<(), WireError> {
    macro_rules! messages {
        ($($name:ident)*) => {$(
            if key == <messages::$name as Message>::KEY {
                return messages::$name::decode_untrusted(&mut body, version).map(drop);
            }
        )*};
    }
    messages! {
        ListOffsetsRequest MetadataRequest OffsetCommitRequest OffsetFetchRequest
        FindCoordinatorRequest JoinGroupRequest HeartbeatRequest LeaveGroupRequest
        SyncGroupRequest DescribeGroupsRequest ListGroupsRequest SaslHandshakeRequest
        ApiVersionsRequest CreateTopicsRequest DeleteTopicsRequest DeleteRecordsRequest
        InitProducerIdRequest OffsetForLeaderEpochRequest AddPartitionsToTxnRequest
        AddOffsetsToTxnRequest EndTxnRequest WriteTxnMarkersRequest TxnOffsetCommitRequest
        DescribeAclsRequest CreateAclsRequest DeleteAclsRequest DescribeConfigsRequest
        AlterConfigsRequest AlterReplicaLogDirsRequest DescribeLogDirsRequest
        SaslAuthenticateRequest CreatePartitionsRequest DeleteGroupsRequest
        ElectLeadersRequest IncrementalAlterConfigsRequest
        AlterPartitionReassignmentsRequest ListPartitionReassignmentsRequest
        OffsetDeleteRequest DescribeClientQuotasRequest AlterClientQuotasRequest
        DescribeUserScramCredentialsRequest AlterUserScramCredentialsRequest
        DescribeQuorumRequest UpdateFeaturesRequest DescribeClusterRequest
        DescribeProducersRequest UnregisterBrokerRequest DescribeTransactionsRequest
        ListTransactionsRequest ConsumerGroupHeartbeatRequest ConsumerGroupDescribeRequest
        ListConfigResourcesRequest DescribeTopicPartitionsRequest ShareGroupHeartbeatRequest
        ShareGroupDescribeRequest ShareFetchRequest ShareAcknowledgeRequest
        AddRaftVoterRequest RemoveRaftVoterRequest InitializeShareGroupStateRequest
        ReadShareGroupStateRequest WriteShareGroupStateRequest DeleteShareGroupStateRequest
        ReadShareGroupStateSummaryRequest StreamsGroupHeartbeatRequest
        StreamsGroupDescribeRequest DescribeShareGroupOffsetsRequest
        AlterShareGroupOffsetsRequest DeleteShareGroupOffsetsRequest VoteRequest
        BeginQuorumEpochRequest EndQuorumEpochRequest AlterPartitionRequest EnvelopeRequest
        FetchSnapshotRequest BrokerRegistrationRequest BrokerHeartbeatRequest
        AllocateProducerIdsRequest ControllerRegistrationRequest AssignReplicasToDirsRequest
        UpdateRaftVoterRequest
    }
    match key {
        ApiKey::Produce => {
            let produce = ProduceRequest::read(body, version)?;
            produce.partitions().filter_map(|partition| partition.records).for_each(batch);
        }
        ApiKey::Fetch => FetchRequest::read(body, version)?.partitions().for_each(drop),
        _ => panic!("add the request of {key:?} to this target"),
    }
    Ok(())
}

/// Decompresses a batch and walks its records. It skips the CRC, which a client can always supply.
pub(crate) fn batch(bytes: &[u8]) {
    let Ok((batch, _)) = RecordBatch::split_first(bytes) else { return };
    for record in batch.records(&mut Vec::new()).into_iter().flatten().map_while(Result::ok) {
        record.headers().map_while(Result::ok).for_each(drop);
    }
}
