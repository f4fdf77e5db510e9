//! Routes each request to the handler of its API.

use crate::api::cluster_authorization;
use crate::api::context::{Groups, Partitions, Shares, Topics, Transactions};
use crate::api::request_log::audit_request;
use crate::api::standalone_admin;
use crate::api::{cluster, configs, data, groups, security, shares, streams, topics, transactions};
use crate::cluster::{forward, forward_configs, forwarded_errors};
use crate::network::request::{Request, ResponseTo};
use crate::shard::response::{Outcome, ResponseSize, read, respond};
use crate::shard::shard::Shard;
use metadata::changes::deletion_disabled;
use runtime::clock;
use std::rc::Rc;
use wire::api_key::Effect;
use wire::{ApiKey, WireError};

/// Handles a request. The Produce and Fetch futures are not boxed, so that they allocate nothing.
pub(crate) async fn start(shard: Rc<Shard>, key: ApiKey, request: Request) -> Outcome {
    shard.requests_begun.set(shard.requests_begun.get() + 1);
    shard.request_counts().on_request(key);
    audit_request(Partitions(&shard), key, &request);
    let (version, started) = (request.version, clock::now());
    let outcome = match key {
        ApiKey::Produce => data::produce::handle(&shard, &request).await,
        ApiKey::Fetch => data::fetch::handle(&shard, &request).await,
        ApiKey::ShareFetch => Box::pin(shares::share_fetch::handle(&shard, &request)).await,
        // JoinGroup and SyncGroup can wait long for other members, so their handlers consume and
        // free the request first.
        ApiKey::JoinGroup => {
            let to = request.response_to();
            let joined = Box::pin(groups::join_group::handle(Groups(&shard), request)).await;
            joined.map(|response| respond(&shard, to, &response))
        }
        ApiKey::SyncGroup => {
            let to = request.response_to();
            let synced = Box::pin(groups::sync_group::handle(Groups(&shard), request)).await;
            synced.map(|response| respond(&shard, to, &response))
        }
        ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs => {
            Box::pin(alter_configs(&shard, key, &request)).await
        }
        ApiKey::DeleteTopics if !shard.node.config.deletes_topics => read(&request).map(|topics| {
            respond(&shard, request.response_to(), &deletion_disabled(&topics, version))
        }),
        other if forward::is_forwarded(&shard, other) => {
            let outcome = Box::pin(forward::forward(&shard, other, &request)).await;
            forwarded_errors::count(&shard.node.apis, other, version, &outcome);
            Ok(outcome)
        }
        other if other.api().effect == Effect::Admin => {
            Box::pin(change(&shard, other, request)).await
        }
        other => Box::pin(control(&shard, other, &request)).await,
    };
    let outcome = outcome.unwrap_or_else(|error| {
        let is_ours = matches!(error, WireError::AnswerTooLarge | WireError::NoMemory);
        let what = if is_ours { "" } else { "malformed " };
        Outcome::Close(format!("{what}{} v{}: {error}", key.api().name, version))
    });
    if matches!(outcome, Outcome::Close(_)) {
        shard.node.apis.on_failure(key);
    }
    // The fetch handlers record their own latency, which excludes their wait for records.
    if !matches!(key, ApiKey::Fetch | ApiKey::ShareFetch) {
        shard.node.apis.on_completed(shard.id(), key, started);
    }
    outcome
}

/// Serves an administrator's change. It is logged after it was made, so it continues if the client
/// disconnects.
async fn change(shard: &Rc<Shard>, key: ApiKey, request: Request) -> Result<Outcome, WireError> {
    let here = Rc::clone(shard);
    shard.complete(async move { control(&here, key, &request).await }).await
}

/// Serves the APIs outside the hot path. Each handler gets only the contexts that it needs.
///
/// Long: one match of all APIs.
async fn control(shard: &Rc<Shard>, key: ApiKey, request: &Request) -> Result<Outcome, WireError> {
    if let Some(refused) = cluster_authorization::on_cluster(Topics(shard), key, request)? {
        return Ok(refused);
    }
    let (node, to, size) = (&*shard.node, request.response_to(), &mut ResponseSize::new(shard));
    let (topics, partitions) = (Topics(shard), Partitions(shard));
    let (groups, transactions) = (Groups(shard), Transactions(shard));
    let share_states = Shares(shard);
    macro_rules! answer {
        ($folder:ident::$api:ident($($given:expr),*)) => {
            respond(shard, to, &$folder::$api::handle($($given),*).await?)
        };
    }
    Ok(match key {
        ApiKey::ApiVersions => {
            let (version, response) = cluster::api_versions::handle(topics, request)?;
            respond(shard, ResponseTo { version, ..to }, &response)
        }
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::CreatePartitions
        | ApiKey::ElectLeaders
        | ApiKey::AlterPartitionReassignments
        | ApiKey::ListPartitionReassignments
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterUserScramCredentials
        | ApiKey::UnregisterBroker
        | ApiKey::UnregisterController
        | ApiKey::UpdateFeatures => {
            Box::pin(standalone_admin::handle(topics, key, request, size)).await?
        }
        ApiKey::Metadata => answer!(topics::metadata(topics, request, size)),
        ApiKey::ListOffsets => answer!(data::list_offsets(partitions, request)),
        ApiKey::DeleteRecords => answer!(data::delete_records(partitions, request)),
        ApiKey::OffsetForLeaderEpoch => answer!(data::offset_for_leader_epoch(partitions, request)),
        ApiKey::DescribeConfigs => answer!(configs::describe_configs(topics, request, size)),
        ApiKey::DescribeCluster => answer!(cluster::describe_cluster(topics, request)),
        ApiKey::DescribeLogDirs => answer!(cluster::describe_log_dirs(partitions, request, size)),
        ApiKey::AlterReplicaLogDirs => {
            answer!(cluster::alter_replica_log_dirs(partitions, request, size))
        }
        ApiKey::DescribeQuorum => answer!(cluster::describe_quorum(node, request, size)),
        ApiKey::AddRaftVoter => answer!(cluster::add_raft_voter(request)),
        ApiKey::RemoveRaftVoter => answer!(cluster::remove_raft_voter(request)),
        ApiKey::ListConfigResources => answer!(configs::list_config_resources(topics, request)),
        ApiKey::DescribeAcls => answer!(security::describe_acls(topics, request, size)),
        ApiKey::DescribeClientQuotas => {
            answer!(configs::describe_client_quotas(topics, request, size))
        }
        ApiKey::DescribeUserScramCredentials => {
            answer!(security::describe_user_scram_credentials(topics, request, size))
        }
        ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => {
            security::delegation_tokens::handle(topics, key, request)?
        }
        ApiKey::StreamsGroupTopologyDescriptionUpdate => {
            answer!(streams::topology_description_update(request))
        }
        ApiKey::SaslHandshake => answer!(security::sasl_handshake(request)),
        ApiKey::SaslAuthenticate => answer!(security::sasl_authenticate(request)),
        ApiKey::DescribeTopicPartitions => {
            answer!(topics::describe_topic_partitions(topics, request))
        }
        ApiKey::FindCoordinator => {
            let contexts = (groups, transactions, share_states);
            answer!(groups::find_coordinator(node, contexts, request, size))
        }
        ApiKey::Heartbeat => answer!(groups::heartbeat(groups, request)),
        ApiKey::ConsumerGroupHeartbeat => {
            answer!(groups::consumer_group_heartbeat(groups, request))
        }
        ApiKey::ConsumerGroupDescribe => {
            answer!(groups::consumer_group_describe(groups, request, size))
        }
        ApiKey::LeaveGroup => answer!(groups::leave_group(groups, request)),
        ApiKey::OffsetCommit => answer!(groups::offset_commit(groups, request)),
        ApiKey::OffsetFetch => answer!(groups::offset_fetch(groups, request, size)),
        ApiKey::ListGroups => answer!(groups::list_groups(groups, request, size)),
        ApiKey::DescribeGroups => answer!(groups::describe_groups(groups, request, size)),
        ApiKey::DeleteGroups => answer!(groups::delete_groups(groups, share_states, request)),
        ApiKey::OffsetDelete => answer!(groups::offset_delete(groups, request)),
        ApiKey::InitProducerId => answer!(transactions::init_producer_id(transactions, request)),
        ApiKey::AddPartitionsToTxn => {
            answer!(transactions::add_partitions_to_txn(transactions, request))
        }
        ApiKey::AddOffsetsToTxn => {
            answer!(transactions::add_offsets_to_txn(groups, transactions, request))
        }
        ApiKey::EndTxn => answer!(transactions::end_txn(transactions, request)),
        ApiKey::TxnOffsetCommit => {
            answer!(transactions::txn_offset_commit(groups, transactions, request))
        }
        ApiKey::WriteTxnMarkers => answer!(transactions::write_txn_markers(partitions, request)),
        ApiKey::DescribeProducers => {
            answer!(transactions::describe_producers(partitions, request, size))
        }
        ApiKey::DescribeTransactions => {
            answer!(transactions::describe_transactions(transactions, request, size))
        }
        ApiKey::ListTransactions => {
            answer!(transactions::list_transactions(transactions, request, size))
        }
        ApiKey::ShareGroupHeartbeat => answer!(shares::share_group_heartbeat(groups, request)),
        ApiKey::ShareGroupDescribe => answer!(shares::share_group_describe(groups, request, size)),
        ApiKey::StreamsGroupHeartbeat => {
            answer!(streams::streams_group_heartbeat(groups, topics, request))
        }
        ApiKey::StreamsGroupDescribe => {
            answer!(streams::streams_group_describe(groups, request, size))
        }
        ApiKey::ShareAcknowledge => answer!(shares::share_acknowledge(share_states, request)),
        ApiKey::InitializeShareGroupState => {
            answer!(shares::initialize_share_group_state(share_states, request))
        }
        ApiKey::ReadShareGroupState => {
            answer!(shares::read_share_group_state(share_states, request, size))
        }
        ApiKey::WriteShareGroupState => {
            answer!(shares::write_share_group_state(share_states, request))
        }
        ApiKey::DeleteShareGroupState => {
            answer!(shares::delete_share_group_state(share_states, request))
        }
        ApiKey::ReadShareGroupStateSummary => {
            answer!(shares::read_share_group_state_summary(share_states, request))
        }
        ApiKey::DescribeShareGroupOffsets => {
            answer!(shares::describe_share_group_offsets(
                groups,
                share_states,
                partitions,
                request,
                size
            ))
        }
        ApiKey::AlterShareGroupOffsets => {
            answer!(shares::alter_share_group_offsets(groups, share_states, request))
        }
        ApiKey::DeleteShareGroupOffsets => {
            answer!(shares::delete_share_group_offsets(groups, share_states, request))
        }
        ApiKey::Produce
        | ApiKey::Fetch
        | ApiKey::ShareFetch
        | ApiKey::JoinGroup
        | ApiKey::SyncGroup => unreachable!("`start` handles these APIs"),
        ApiKey::Vote
        | ApiKey::BeginQuorumEpoch
        | ApiKey::EndQuorumEpoch
        | ApiKey::AlterPartition
        | ApiKey::Envelope
        | ApiKey::FetchSnapshot
        | ApiKey::BrokerRegistration
        | ApiKey::BrokerHeartbeat
        | ApiKey::AllocateProducerIds
        | ApiKey::AssignReplicasToDirs
        | ApiKey::ControllerRegistration
        | ApiKey::UpdateRaftVoter => unreachable!("only controllers serve it"),
    })
}

/// Serves either AlterConfigs API. This broker handles its loggers and validates its own files, and
/// the controller decides the rest.
async fn alter_configs(
    shard: &Rc<Shard>,
    key: ApiKey,
    request: &Request,
) -> Result<Outcome, WireError> {
    let is_whole = key == ApiKey::AlterConfigs;
    let decide = async |rest: &Request| match forward::is_forwarded(shard, key) {
        true if is_whole => forward_configs::whole(shard, rest).await,
        true => forward_configs::incremental(shard, rest).await,
        false => Box::pin(control(shard, key, rest)).await,
    };
    if is_whole {
        return configs::local_checks::whole(Topics(shard), request, decide).await;
    }
    let others = async |rest: &Request| {
        configs::local_checks::incremental(Topics(shard), rest, decide).await
    };
    configs::broker_loggers::alter(Topics(shard), request, others).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes_of<A, F>(_: impl Fn(A) -> F) -> usize {
        size_of::<F>()
    }

    /// Each connection keeps allocations for request futures, so rare paths must be boxed.
    #[test]
    fn request_future_fits_in_4_kib() {
        let bytes = bytes_of(|(shard, request)| start(shard, ApiKey::Fetch, request));
        assert!(bytes <= 4096, "{bytes} bytes");
    }
}
