//! The topics and groups of a stub cluster, and the requests that create and delete them.

use super::ledger::now;
use super::scenario::Cluster;
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::ApiKey;
use wire::messages::*;
use wire::primitives::Reader;

#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) topics: BTreeSet<String>,
    pub(super) groups: BTreeSet<String>,
    /// The time from which the quota allows the next partition change.
    next_change: f64,
}

impl Catalog {
    pub(super) fn has(&self, cluster: &Cluster, topic: &str) -> bool {
        !cluster.has_zookeeper || self.topics.contains(topic)
    }

    /// Creates or deletes a topic, and returns the error code.
    fn change(&mut self, cluster: &Cluster, broker: usize, key: ApiKey, name: &str) -> i16 {
        let error = if cluster.has_zookeeper && broker != cluster.controller() {
            ErrorCode::NotController
        } else if cluster.denied.contains(&key) {
            ErrorCode::TopicAuthorizationFailed
        } else if now() < self.next_change {
            ErrorCode::ThrottlingQuotaExceeded
        } else {
            self.next_change = now() + cluster.partition_change_interval;
            match key {
                ApiKey::CreateTopics => self.topics.insert(name.to_owned()),
                _ => self.topics.remove(name),
            };
            ErrorCode::None
        };
        error.code()
    }

    fn delete_group(&mut self, cluster: &Cluster, group_id: String) -> DeletableGroupResult {
        let error = match cluster.denied.contains(&ApiKey::DeleteGroups) {
            true => ErrorCode::GroupAuthorizationFailed,
            false if self.groups.remove(&group_id) => ErrorCode::None,
            false => ErrorCode::GroupIdNotFound,
        };
        DeletableGroupResult { group_id, error_code: error.code(), ..Default::default() }
    }

    pub(super) fn respond(
        &mut self,
        cluster: &Cluster,
        broker: usize,
        (key, version, mut body): (ApiKey, i16, Reader<'_>),
        out: &mut Vec<u8>,
    ) {
        let throttle_time_ms = ((self.next_change - now()) * 1e3).ceil().max(0.0) as i32;
        match key {
            ApiKey::CreateTopics => {
                let request = CreateTopicsRequest::decode(&mut body, version).unwrap();
                let result = |CreatableTopic { name, .. }| CreatableTopicResult {
                    error_code: self.change(cluster, broker, key, &name),
                    name,
                    ..Default::default()
                };
                let topics = request.topics.into_iter().map(result).collect();
                CreateTopicsResponse { throttle_time_ms, topics }.encode(out, version);
            }
            ApiKey::DeleteTopics => {
                let request = DeleteTopicsRequest::decode(&mut body, version).unwrap();
                let result = |DeleteTopicState { name, .. }| DeletableTopicResult {
                    error_code: self.change(cluster, broker, key, name.as_deref().unwrap()),
                    name,
                    ..Default::default()
                };
                let responses = request.topics.into_iter().map(result).collect();
                DeleteTopicsResponse { throttle_time_ms, responses }.encode(out, version);
            }
            _ => {
                let request = DeleteGroupsRequest::decode(&mut body, version).unwrap();
                let groups = request.groups_names.into_iter();
                let results = groups.map(|group| self.delete_group(cluster, group)).collect();
                DeleteGroupsResponse { throttle_time_ms: 0, results }.encode(out, version);
            }
        }
    }
}
