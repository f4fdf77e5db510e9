//! What the active controller is asked to decide, one line an API, and how each says that another one is active.

use crate::node::Node;
use auth::Identity;
use auth::acl::{CLUSTER, Kind};
use controller::Controller;
use metadata::authorization::{InParts, Permits, Withheld, to_cluster};
use model::ErrorCode;
use wire::ApiKey;
use wire::messages::*;

/// A request that only the active controller can answer.
pub(crate) trait Decided: Message {
    type Answer: Message;

    fn decide(&self, controller: &mut Controller, node: &Node) -> Self::Answer;

    /// An answer that refuses all of it.
    fn refused(&self, error_code: i16) -> Self::Answer;

    /// Takes out what somebody may not ask for; `None`: it is allowed as a whole, or not at all.
    fn withhold(&mut self, _: &Permits<'_>) -> Option<Withheld<Self::Answer>> {
        None
    }

    /// Adds what was taken out to the answer of the rest.
    fn put_back(_: &mut Self::Answer, _: Withheld<Self::Answer>) {}
}

/// Whether clients may ask for it, too, each for what it may.
pub(crate) fn is_of_clients(key: ApiKey) -> bool {
    let is_in_part = matches!(
        key,
        ApiKey::ApiVersions
            | ApiKey::DescribeCluster
            | ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
    );
    is_in_part || to_cluster(key).is_some()
}

/// Has the active controller decide, and answers once that is committed.
pub(crate) async fn decide<R: Decided>(node: &Node, asked: &R) -> R::Answer {
    let decide = |controller: &mut Controller| {
        let before = controller.end();
        let answer = asked.decide(controller, node);
        // "That is so already" would be said also by one whom the others have replaced. Brokers name their epochs.
        if controller.end() == before && is_of_clients(R::KEY) && !node.peers().is_empty() {
            controller.confirm();
        }
        answer
    };
    match node.decide(decide) {
        Some((answer, end)) if node.until_committed(end).await => answer,
        _ => asked.refused(ErrorCode::NotController.code()),
    }
}

/// The same for somebody whose rights are looked at.
pub(crate) async fn decide_for<R: Decided>(node: &Node, who: &Identity, mut asked: R) -> R::Answer {
    let Some(guard) = &node.settings.guard else {
        // Brokers without an authorizer refuse to serve a cluster that has rules.
        if matches!(R::KEY, ApiKey::CreateAcls | ApiKey::DeleteAcls) {
            return asked.refused(ErrorCode::SecurityDisabled.code());
        }
        return decide(node, &asked).await;
    };
    let looked_at = node.decide(|controller| {
        let state = controller.state();
        let may = |operation, kind, name: &str| {
            guard.allows(&state.secured.acls, who, operation, (kind, name))
        };
        let name_of = |id| state.topics.get(&id).map(|topic| topic.name.clone());
        let is_there = |name: &str| state.names.contains_key(name);
        let needed = to_cluster(R::KEY);
        match needed.is_none_or(|operation| may(operation, Kind::Cluster, CLUSTER)) {
            true => {
                let permits = Permits { may: &may, name_of: &name_of, is_there: &is_there };
                Ok(asked.withhold(&permits))
            }
            false => Err(ErrorCode::ClusterAuthorizationFailed),
        }
    });
    match looked_at {
        None => asked.refused(ErrorCode::NotController.code()),
        Some((Err(error), _)) => asked.refused(error.code()),
        Some((Ok(refused), _)) => {
            let mut answer = decide(node, &asked).await;
            if let Some(refused) = refused {
                R::put_back(&mut answer, refused);
            }
            answer
        }
    }
}

macro_rules! decided {
    (@parts) => {};
    (@parts $in_parts:ident) => {
        fn withhold(&mut self, permits: &Permits<'_>) -> Option<Withheld<Self::Answer>> {
            Some(InParts::withhold(self, permits))
        }

        fn put_back(answer: &mut Self::Answer, refused: Withheld<Self::Answer>) {
            <Self as InParts>::put_back(answer, refused);
        }
    };
    ($($request:ident $($in_parts:ident)? => $answer:ident, $decide:expr, $not:expr;)*) => {
        $(impl Decided for $request {
            type Answer = $answer;

            fn decide(&self, controller: &mut Controller, node: &Node) -> $answer {
                let decide: fn(&mut Controller, &Self, &Node) -> $answer = $decide;
                decide(controller, self, node)
            }

            fn refused(&self, error_code: i16) -> $answer {
                let refuse: fn(&Self, i16) -> $answer = $not;
                refuse(self, error_code)
            }

            decided!(@parts $($in_parts)?);
        })*
    };
    // The error stands at the top of the answer.
    (@top $answer:ident) => {
        |_, error_code| $answer { error_code, ..Default::default() }
    };
}

decided! {
    BrokerRegistrationRequest => BrokerRegistrationResponse,
        |me, asked, node| me.register(asked, &node.cluster_id()),
        decided!(@top BrokerRegistrationResponse);
    BrokerHeartbeatRequest => BrokerHeartbeatResponse,
        |me, asked, _| me.heartbeat(asked),
        decided!(@top BrokerHeartbeatResponse);
    ControllerRegistrationRequest => ControllerRegistrationResponse,
        |me, asked, _| me.register_controller(asked),
        decided!(@top ControllerRegistrationResponse);
    UnregisterBrokerRequest => UnregisterBrokerResponse,
        |me, asked, _| me.unregister(asked),
        decided!(@top UnregisterBrokerResponse);
    AlterPartitionRequest => AlterPartitionResponse,
        |me, asked, _| me.alter_partitions(asked),
        decided!(@top AlterPartitionResponse);
    AssignReplicasToDirsRequest => AssignReplicasToDirsResponse,
        |me, asked, _| me.assign_replicas(asked),
        decided!(@top AssignReplicasToDirsResponse);
    AllocateProducerIdsRequest => AllocateProducerIdsResponse,
        |me, asked, _| me.allocate_producer_ids(asked),
        decided!(@top AllocateProducerIdsResponse);
    ElectLeadersRequest => ElectLeadersResponse,
        |me, asked, _| me.elect_leaders(asked),
        ElectLeadersResponse::refusing;
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse,
        |me, asked, _| me.alter_reassignments(asked),
        AlterPartitionReassignmentsResponse::refusing;
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse,
        |me, asked, _| me.list_reassignments(asked),
        decided!(@top ListPartitionReassignmentsResponse);
    UpdateFeaturesRequest => UpdateFeaturesResponse,
        |me, asked, node| {
            let voters: Vec<i32> = node.voters().1.iter().map(|voter| voter.id).collect();
            me.update_features(asked, &voters)
        },
        decided!(@top UpdateFeaturesResponse);
    CreateAclsRequest => CreateAclsResponse,
        |me, asked, _| me.create_acls(asked),
        |asked, error_code| CreateAclsResponse {
            results: vec![AclCreationResult { error_code, error_message: None }; asked.creations.len()],
            ..Default::default()
        };
    DeleteAclsRequest => DeleteAclsResponse,
        |me, asked, _| me.delete_acls(asked),
        |asked, error_code| DeleteAclsResponse {
            filter_results: vec![
                DeleteAclsFilterResult { error_code, ..Default::default() };
                asked.filters.len()
            ],
            ..Default::default()
        };
    AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse,
        |me, asked, _| me.alter_users(asked),
        |asked, error_code| {
            let gone = asked.deletions.iter().map(|one| &one.name);
            let named = gone.chain(asked.upsertions.iter().map(|one| &one.name));
            let refused =
                |user: &String| AlteredScramUser { user: user.clone(), error_code, error_message: None };
            let results = named.map(refused).collect();
            AlterUserScramCredentialsResponse { results, ..Default::default() }
        };
    CreateTopicsRequest in_parts => CreateTopicsResponse,
        |me, asked, _| me.create_topics(asked),
        |asked, error_code| CreateTopicsResponse {
            topics: asked.topics.iter().map(|topic| CreatableTopicResult {
                name: topic.name.clone(),
                error_code,
                ..Default::default()
            }).collect(),
            ..Default::default()
        };
    DeleteTopicsRequest in_parts => DeleteTopicsResponse,
        |me, asked, _| me.delete_topics(asked),
        metadata::changes::reject_deletions;
    CreatePartitionsRequest in_parts => CreatePartitionsResponse,
        |me, asked, _| me.create_partitions(asked),
        |asked, error_code| CreatePartitionsResponse {
            results: asked.topics.iter().map(|topic| CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code,
                ..Default::default()
            }).collect(),
            ..Default::default()
        };
    AlterConfigsRequest in_parts => AlterConfigsResponse,
        |me, asked, _| me.alter_configs(asked),
        |asked, error_code| AlterConfigsResponse {
            responses: asked.resources.iter().map(|one| AlterConfigsResourceResponse {
                error_code,
                resource_type: one.resource_type,
                resource_name: one.resource_name.clone(),
                ..Default::default()
            }).collect(),
            ..Default::default()
        };
    IncrementalAlterConfigsRequest in_parts => IncrementalAlterConfigsResponse,
        |me, asked, _| me.incremental_alter_configs(asked),
        |asked, error_code| IncrementalAlterConfigsResponse {
            responses: asked.resources.iter().map(|one| AlterConfigsResourceResponse {
                error_code,
                resource_type: one.resource_type,
                resource_name: one.resource_name.clone(),
                ..Default::default()
            }).collect(),
            ..Default::default()
        };
}
