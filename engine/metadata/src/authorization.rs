//! Per-resource authorization of admin requests, for standalone brokers and controllers.
//!
//! Resources that the principal may not change are removed from the request before it is processed,
//! and are added to the response with an authorization error.

use crate::alterations::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use auth::acl::{CLUSTER, Kind, Operation};
use model::{ErrorCode, TopicId};
use std::collections::BTreeSet;
use wire::ApiKey;
use wire::messages::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
    CreatableTopic, CreatableTopicResult, CreatePartitionsRequest, CreatePartitionsResponse,
    CreatePartitionsTopic, CreatePartitionsTopicResult, CreateTopicsRequest, CreateTopicsResponse,
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfigsResource,
};

/// Further configuration resource types, which are authorized on the cluster.
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;

/// The message of the error SECURITY_DISABLED.
pub const NO_AUTHORIZER: &str = "no authorizer is configured; set authorizer.class.name";

/// A principal's permissions, with the lookup of topic names that ACL checks need.
pub struct Permits<'p> {
    /// Whether the principal may perform an operation on a resource.
    pub may: &'p dyn Fn(Operation, Kind, &str) -> bool,
    /// Reports an operation that the request needs, and whether it is allowed.
    pub report: &'p dyn Fn(bool, Operation, Kind, &str),
    /// Looks up a topic's name by id.
    pub name_of: &'p dyn Fn(TopicId) -> Option<String>,
    /// Whether a topic with this name exists.
    pub topic_exists: &'p dyn Fn(&str) -> bool,
}

impl Permits<'_> {
    /// Like `may`, and reports the decision.
    pub fn require(&self, operation: Operation, kind: Kind, name: &str) -> bool {
        let is_allowed = (self.may)(operation, kind, name);
        (self.report)(is_allowed, operation, kind, name);
        is_allowed
    }

    /// Like `require` for a topic, but the same operation on the cluster also suffices.
    fn require_on_topic_or_cluster(&self, operation: Operation, name: &str) -> bool {
        let is_allowed = self.may_to_cluster(operation) || (self.may)(operation, Kind::Topic, name);
        (self.report)(is_allowed, operation, Kind::Topic, name);
        is_allowed
    }

    fn may_to_cluster(&self, operation: Operation) -> bool {
        (self.may)(operation, Kind::Cluster, CLUSTER)
    }

    fn config_error(&self, resource_type: i8, name: &str) -> Option<ErrorCode> {
        let (kind, name, error) = match resource_type {
            RESOURCE_TOPIC => (Kind::Topic, name, ErrorCode::TopicAuthorizationFailed),
            RESOURCE_GROUP => (Kind::Group, name, ErrorCode::GroupAuthorizationFailed),
            RESOURCE_BROKER | BROKER_LOGGER | CLIENT_METRICS => {
                (Kind::Cluster, CLUSTER, ErrorCode::ClusterAuthorizationFailed)
            }
            // No resource of this type exists, so there is nothing to authorize.
            _ => return None,
        };
        (!self.require(Operation::AlterConfigs, kind, name)).then_some(error)
    }
}

/// The operation on the cluster resource that a request requires, if it is authorized as a whole.
#[must_use]
pub fn to_cluster(key: ApiKey) -> Option<Operation> {
    use ApiKey as K;
    Some(match key {
        K::ElectLeaders
        | K::AlterPartitionReassignments
        | K::UpdateFeatures
        | K::UnregisterBroker
        | K::UnregisterController
        | K::AddRaftVoter
        | K::RemoveRaftVoter
        | K::CreateAcls
        | K::DeleteAcls
        | K::AlterUserScramCredentials => Operation::Alter,
        K::ListPartitionReassignments
        | K::DescribeQuorum
        | K::DescribeAcls
        | K::DescribeLogDirs
        | K::DescribeUserScramCredentials => Operation::Describe,
        K::AlterClientQuotas => Operation::AlterConfigs,
        K::DescribeClientQuotas | K::ListConfigResources => Operation::DescribeConfigs,
        K::WriteTxnMarkers
        | K::InitializeShareGroupState
        | K::ReadShareGroupState
        | K::WriteShareGroupState
        | K::DeleteShareGroupState
        | K::ReadShareGroupStateSummary => Operation::ClusterAction,
        _ => return None,
    })
}

/// The unauthorized entries that were removed from a request, kept for its response.
#[derive(Debug, Default)]
pub struct Withheld<A> {
    /// A response that contains only the unauthorized entries.
    pub refused: A,
    /// The topics whose configuration the principal may not describe.
    hidden_configs: BTreeSet<String>,
}

impl<A> Withheld<A> {
    fn new(refused: A) -> Self {
        Self { refused, hidden_configs: BTreeSet::new() }
    }
}

/// A request whose resources are authorized individually.
pub trait InParts {
    /// The response type of the request.
    type Answer;

    /// Removes the unauthorized entries from the request.
    fn withhold(&mut self, permits: &Permits<'_>) -> Withheld<Self::Answer>;

    /// Merges the errors for the removed entries into the response.
    fn put_back(response: &mut Self::Answer, withheld: Withheld<Self::Answer>);
}

fn why(error: ErrorCode) -> Option<String> {
    Some(error.meaning().to_owned())
}

/// Removes the entries that `refuse` rejects and returns their results. Duplicates stay, so that
/// they fail as duplicates.
fn take_out<T, K: Ord, R>(
    all: &mut Vec<T>,
    key: impl Fn(&T) -> K,
    refuse: impl Fn(&T) -> Option<R>,
) -> Vec<R> {
    let (mut refused, mut seen) = (Vec::new(), BTreeSet::new());
    let twice: BTreeSet<K> = all.iter().map(&key).filter_map(|key| seen.replace(key)).collect();
    all.retain(|one| match refuse(one).filter(|_| !twice.contains(&key(one))) {
        Some(result) => {
            refused.push(result);
            false
        }
        None => true,
    });
    refused
}

impl InParts for CreateTopicsRequest {
    type Answer = CreateTopicsResponse;

    fn withhold(&mut self, permits: &Permits<'_>) -> Withheld<CreateTopicsResponse> {
        let error = ErrorCode::TopicAuthorizationFailed;
        let name = |topic: &CreatableTopic| topic.name.clone();
        let topics = take_out(&mut self.topics, name, |topic| {
            let may = permits.require_on_topic_or_cluster(Operation::Create, &topic.name);
            (!may).then(|| CreatableTopicResult {
                name: topic.name.clone(),
                error_code: error.code(),
                error_message: why(error),
                configs: Some(Vec::new()),
                ..Default::default()
            })
        });
        let is_seen = |name: &String| (permits.may)(Operation::DescribeConfigs, Kind::Topic, name);
        let unseen = self.topics.iter().map(name).filter(|name| !is_seen(name)).collect();
        let refused = CreateTopicsResponse { topics, ..Default::default() };
        Withheld { refused, hidden_configs: unseen }
    }

    fn put_back(response: &mut CreateTopicsResponse, withheld: Withheld<CreateTopicsResponse>) {
        for topic in &mut response.topics {
            if topic.error_code == 0 && withheld.hidden_configs.contains(&topic.name) {
                topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
                (topic.num_partitions, topic.replication_factor) = (-1, -1);
                topic.configs = Some(Vec::new());
            }
        }
        response.topics.extend(withheld.refused.topics);
    }
}

impl InParts for DeleteTopicsRequest {
    type Answer = DeleteTopicsResponse;

    fn withhold(&mut self, permits: &Permits<'_>) -> Withheld<DeleteTopicsResponse> {
        let error = ErrorCode::TopicAuthorizationFailed;
        let refuse = |name: Option<&str>, topic_id: TopicId| {
            let called = name.map(str::to_owned).or_else(|| (permits.name_of)(topic_id))?;
            let may = |operation| (permits.may)(operation, Kind::Topic, &called);
            if may(Operation::Describe) && !(permits.topic_exists)(&called) {
                return None;
            }
            // As in Kafka, a deletion by name also needs Describe, unless the cluster's ACLs allow it.
            let is_hidden = name.is_some()
                && !may(Operation::Describe)
                && !permits.may_to_cluster(Operation::Delete);
            let is_allowed = match is_hidden && may(Operation::Delete) {
                true => permits.require(Operation::Describe, Kind::Topic, &called),
                false => permits.require_on_topic_or_cluster(Operation::Delete, &called),
            };
            (!is_allowed).then(|| {
                DeletableTopicResult {
                    // An unauthorized request by id must not reveal the topic's name.
                    name: (name.is_some() || may(Operation::Describe)).then(|| called.clone()),
                    topic_id,
                    error_code: error.code(),
                    error_message: why(error),
                }
            })
        };
        let mut responses = take_out(&mut self.topic_names, String::clone, |name| {
            refuse(Some(name), TopicId::ZERO)
        });
        responses.extend(take_out(
            &mut self.topics,
            |one| (one.name.clone(), one.topic_id),
            |one| refuse(one.name.as_deref(), one.topic_id),
        ));
        Withheld::new(DeleteTopicsResponse { responses, ..Default::default() })
    }

    fn put_back(response: &mut DeleteTopicsResponse, withheld: Withheld<DeleteTopicsResponse>) {
        response.responses.extend(withheld.refused.responses);
    }
}

impl InParts for CreatePartitionsRequest {
    type Answer = CreatePartitionsResponse;

    fn withhold(&mut self, permits: &Permits<'_>) -> Withheld<CreatePartitionsResponse> {
        let error = ErrorCode::TopicAuthorizationFailed;
        let name = |topic: &CreatePartitionsTopic| topic.name.clone();
        let results = take_out(&mut self.topics, name, |topic| {
            let may = permits.require(Operation::Alter, Kind::Topic, &topic.name);
            (!may).then(|| CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code: error.code(),
                error_message: why(error),
            })
        });
        Withheld::new(CreatePartitionsResponse { results, ..Default::default() })
    }

    fn put_back(
        response: &mut CreatePartitionsResponse,
        withheld: Withheld<CreatePartitionsResponse>,
    ) {
        response.results.extend(withheld.refused.results);
    }
}

macro_rules! of_configs {
    ($($request:ident of $resource:ident => $answer:ident,)*) => { $(
        impl InParts for $request {
            type Answer = $answer;

            fn withhold(&mut self, permits: &Permits<'_>) -> Withheld<$answer> {
                let key = |one: &$resource| (one.resource_type, one.resource_name.clone());
                let responses = take_out(&mut self.resources, key, |one| {
                    let error = permits.config_error(one.resource_type, &one.resource_name)?;
                    Some(AlterConfigsResourceResponse {
                        error_code: error.code(),
                        error_message: why(error),
                        resource_type: one.resource_type,
                        resource_name: one.resource_name.clone(),
                    })
                });
                Withheld::new($answer { responses, ..Default::default() })
            }

            fn put_back(answer: &mut $answer, withheld: Withheld<$answer>) {
                answer.responses.extend(withheld.refused.responses);
            }
        }
    )* };
}

of_configs! {
    AlterConfigsRequest of AlterConfigsResource => AlterConfigsResponse,
    IncrementalAlterConfigsRequest of IncrementalConfigsResource => IncrementalAlterConfigsResponse,
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::messages::DeleteTopicState;

    #[test]
    fn unauthorized_entries_are_withheld_and_the_others_remain() {
        let may = |operation, kind, name: &str| match (operation, kind) {
            (Operation::Describe, Kind::Topic) => name != "secret",
            (_, Kind::Topic) => name.starts_with("mine"),
            _ => false,
        };
        let named = [
            (TopicId([1; 16]), "mine"),
            (TopicId([2; 16]), "theirs"),
            (TopicId([3; 16]), "secret"),
        ];
        let name_of =
            |id| named.iter().find(|(known, _)| *known == id).map(|(_, name)| (*name).to_owned());
        let is_there = |name: &str| name != "gone";
        let permits = Permits {
            may: &may,
            report: &|_, _, _, _| (),
            name_of: &name_of,
            topic_exists: &is_there,
        };
        let new = |name: &str| CreatableTopic { name: name.to_owned(), ..Default::default() };
        let mut request =
            CreateTopicsRequest { topics: vec![new("mine"), new("theirs")], ..Default::default() };
        let refused = request.withhold(&permits);
        assert_eq!((request.topics.len(), refused.refused.topics[0].name.as_str()), (1, "theirs"));
        let states = (1..5).map(|id| DeleteTopicState { name: None, topic_id: TopicId([id; 16]) });
        let mut request = DeleteTopicsRequest {
            topic_names: ["theirs", "mine-2", "gone", "a", "a"].map(str::to_owned).into(),
            topics: states.collect(),
            ..Default::default()
        };
        let refused = request.withhold(&permits);
        // Unknown and duplicate topics also stay in the request.
        assert_eq!((request.topic_names.len(), request.topics.len()), (4, 2));
        let names: Vec<_> =
            refused.refused.responses.iter().map(|one| one.name.as_deref()).collect();
        assert_eq!(names, [Some("theirs"), Some("theirs"), None]);
        let of = |resource_type, name: &str| AlterConfigsResource {
            resource_type,
            resource_name: name.to_owned(),
            ..Default::default()
        };
        let resources = vec![of(2, "mine"), of(2, "theirs"), of(4, "1"), of(32, "mine")];
        let mut request = AlterConfigsRequest { resources, ..Default::default() };
        let refused = request.withhold(&permits);
        let codes: Vec<i16> = refused.refused.responses.iter().map(|one| one.error_code).collect();
        assert_eq!((request.resources.len(), codes), (1, vec![29, 31, 30]));
    }
}
