//! The table of requests that the controller decides, one row per API.
//!
//! The controller of a quorum and a standalone broker both dispatch through this table, so each
//! admin API is implemented once.

use crate::controller::Controller;
use metadata::authorization::{InParts, Permits, Withheld};
use metadata::changes::reject_deletions;
use metadata::security_changes::{describe_acls, describe_users};
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::ApiKey;
use wire::messages::*;

/// What some decisions must know about the controller quorum. A standalone broker has none.
#[derive(Default)]
pub struct QuorumView {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The node ids of the voters.
    pub voters: Vec<i32>,
    /// The node id of the active controller.
    pub leader: Option<i32>,
}

/// A request that changes or reads the controller's state.
pub trait ControllerRequest: Message + Send + 'static {
    /// The response to this request.
    type Response: Message + Send + 'static;

    /// Decides the request. A large request awaits `rest` between its entries, so that a shard can
    /// serve its other connections. The response is valid once the written records are durable.
    fn decide(
        &self,
        controller: &mut Controller,
        quorum: &QuorumView,
        rest: &mut impl AsyncFnMut(),
    ) -> impl Future<Output = Self::Response>;

    /// The response that rejects the whole request.
    fn rejected(&self, error: ErrorCode, message: Option<&str>) -> Self::Response;

    /// Turns the successes of a response into errors, because its records could not be stored.
    fn not_stored(&self, response: &mut Self::Response, error: ErrorCode, message: &str) {
        *response = self.rejected(error, Some(message));
    }

    /// Removes the entries that are not authorized. `None` means that the request is authorized as
    /// a whole.
    fn withhold(&mut self, _: &Permits<'_>) -> Option<Withheld<Self::Response>> {
        None
    }

    /// Adds the errors of the removed entries to the response.
    fn put_back(_: &mut Self::Response, _: Withheld<Self::Response>) {}
}

/// Serves one encoded request, once `dispatch` has found its type.
pub trait RequestHandler {
    /// The result of serving the request.
    type Output;

    /// Decodes, authorizes and decides the request.
    fn handle<R: ControllerRequest>(self) -> impl Future<Output = Self::Output>;
}

macro_rules! requests {
    (@entries $entries:ident) => {
        fn not_stored(&self, response: &mut Self::Response, error: ErrorCode, message: &str) {
            for entry in response.$entries.iter_mut().filter(|entry| entry.error_code == 0) {
                (entry.error_code, entry.error_message) = (error.code(), Some(message.to_owned()));
            }
        }

        fn withhold(&mut self, permits: &Permits<'_>) -> Option<Withheld<Self::Response>> {
            Some(InParts::withhold(self, permits))
        }

        fn put_back(response: &mut Self::Response, withheld: Withheld<Self::Response>) {
            <Self as InParts>::put_back(response, withheld);
        }
    };
    // The first line names the variables that the rows may use. Brackets name the response's list
    // of entries that are authorized and decided one by one.
    (
        |$request:ident, $controller:ident, $quorum:ident, $rest:ident, $code:ident, $message:ident|
        $($type:ident $([$entries:ident])? => $response:ident, $decide:expr, $reject:expr;)*
    ) => {
        $(#[allow(unused_variables)]
        impl ControllerRequest for $type {
            type Response = $response;

            async fn decide(
                &self,
                $controller: &mut Controller,
                $quorum: &QuorumView,
                $rest: &mut impl AsyncFnMut(),
            ) -> $response {
                let $request = self;
                $decide
            }

            fn rejected(&self, error: ErrorCode, message: Option<&str>) -> $response {
                let ($request, $code, $message) = (self, error.code(), message.map(str::to_owned));
                $reject
            }

            $(requests!(@entries $entries);)?
        })*

        /// Calls the handler with the request type of `key`. Returns `None` for any other API.
        pub async fn dispatch<H: RequestHandler>(key: ApiKey, handler: H) -> Option<H::Output> {
            $(if key == $type::KEY {
                return Some(handler.handle::<$type>().await);
            })*
            None
        }
    };
}

/// The rejection of each resource of either AlterConfigs API.
macro_rules! reject_resources {
    ($request:ident, $error_code:ident, $error_message:ident) => {
        $request
            .resources
            .iter()
            .map(|resource| AlterConfigsResourceResponse {
                error_code: $error_code,
                error_message: $error_message.clone(),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
            })
            .collect()
    };
}

requests! {
    |request, controller, quorum, rest, error_code, error_message|
    BrokerRegistrationRequest => BrokerRegistrationResponse,
        controller.register(request, &quorum.cluster_id),
        BrokerRegistrationResponse { error_code, ..Default::default() };
    BrokerHeartbeatRequest => BrokerHeartbeatResponse,
        controller.heartbeat(request),
        BrokerHeartbeatResponse { error_code, ..Default::default() };
    ControllerRegistrationRequest => ControllerRegistrationResponse,
        controller.register_controller(request),
        ControllerRegistrationResponse { error_code, ..Default::default() };
    UnregisterBrokerRequest => UnregisterBrokerResponse,
        controller.unregister(request),
        UnregisterBrokerResponse { error_code, ..Default::default() };
    UnregisterControllerRequest => UnregisterControllerResponse,
        controller.unregister_controller(request.controller_id, quorum.leader),
        UnregisterControllerResponse { error_code, error_message, ..Default::default() };
    DescribeAclsRequest => DescribeAclsResponse,
        describe_acls(&controller.state().secured, request),
        DescribeAclsResponse { error_code, error_message, ..Default::default() };
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse,
        describe_users(&controller.state().secured, request),
        DescribeUserScramCredentialsResponse { error_code, error_message, ..Default::default() };
    AlterPartitionRequest => AlterPartitionResponse,
        controller.alter_partitions(request),
        AlterPartitionResponse { error_code, ..Default::default() };
    AssignReplicasToDirsRequest => AssignReplicasToDirsResponse,
        controller.assign_replicas(request),
        AssignReplicasToDirsResponse { error_code, ..Default::default() };
    AllocateProducerIdsRequest => AllocateProducerIdsResponse,
        controller.allocate_producer_ids(request),
        AllocateProducerIdsResponse { error_code, ..Default::default() };
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse,
        controller.list_reassignments(request),
        ListPartitionReassignmentsResponse { error_code, ..Default::default() };
    UpdateFeaturesRequest => UpdateFeaturesResponse,
        controller.update_features(request, &quorum.voters),
        UpdateFeaturesResponse { error_code, ..Default::default() };
    ElectLeadersRequest => ElectLeadersResponse,
        controller.elect_leaders(request, rest).await,
        ElectLeadersResponse::refusing(request, error_code);
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse,
        controller.alter_reassignments(request),
        AlterPartitionReassignmentsResponse::refusing(request, error_code);
    CreateAclsRequest => CreateAclsResponse,
        controller.create_acls(request),
        CreateAclsResponse {
            results: vec![AclCreationResult { error_code, error_message }; request.creations.len()],
            ..Default::default()
        };
    DeleteAclsRequest => DeleteAclsResponse,
        controller.delete_acls(request),
        DeleteAclsResponse {
            filter_results: vec![
                DeleteAclsFilterResult { error_code, error_message, ..Default::default() };
                request.filters.len()
            ],
            ..Default::default()
        };
    AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse,
        controller.alter_users(request),
        {
            let mut users: BTreeSet<_> = request.deletions.iter().map(|one| &one.name).collect();
            users.extend(request.upsertions.iter().map(|one| &one.name));
            let results = users.into_iter().map(|user| AlteredScramUser {
                user: user.clone(),
                error_code,
                error_message: error_message.clone(),
            });
            AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
        };
    AlterClientQuotasRequest => AlterClientQuotasResponse,
        controller.alter_client_quotas(request, rest).await,
        AlterClientQuotasResponse {
            entries: request.entries.iter().map(|entry| AlteredQuota {
                error_code,
                error_message: error_message.clone(),
                entity: entry.entity.clone(),
            }).collect(),
            ..Default::default()
        };
    CreateTopicsRequest [topics] => CreateTopicsResponse,
        controller.create_topics(request, rest).await,
        CreateTopicsResponse {
            topics: request.topics.iter().map(|topic| CreatableTopicResult {
                name: topic.name.clone(),
                error_code,
                error_message: error_message.clone(),
                ..Default::default()
            }).collect(),
            ..Default::default()
        };
    DeleteTopicsRequest [responses] => DeleteTopicsResponse,
        controller.delete_topics(request, rest).await,
        reject_deletions(request, error_code, error_message.as_deref());
    CreatePartitionsRequest [results] => CreatePartitionsResponse,
        controller.create_partitions(request, rest).await,
        CreatePartitionsResponse {
            results: request.topics.iter().map(|topic| CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code,
                error_message: error_message.clone(),
            }).collect(),
            ..Default::default()
        };
    AlterConfigsRequest [responses] => AlterConfigsResponse,
        controller.alter_configs(request, rest).await,
        AlterConfigsResponse {
            responses: reject_resources!(request, error_code, error_message),
            ..Default::default()
        };
    IncrementalAlterConfigsRequest [responses] => IncrementalAlterConfigsResponse,
        controller.incremental_alter_configs(request, rest).await,
        IncrementalAlterConfigsResponse {
            responses: reject_resources!(request, error_code, error_message),
            ..Default::default()
        };
}
