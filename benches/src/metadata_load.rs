//! Fills a cluster with topics, ACLs, users and groups, and then changes one of them at a time.

use crate::Client;
use model::ErrorCode;
use std::ops::Range;
use std::time::Duration;
use wire::messages::*;

/// The number of topics, ACLs or other items that one request creates while the cluster is filled.
const BATCH: usize = 1000;
const TIMEOUT_MS: i32 = 600_000;
/// Kafka's resource type code for a topic, in configuration and ACL requests.
pub const TOPIC: i8 = 2;
/// The resource type of a group's configuration.
pub const GROUP: i8 = 32;

/// The error code and message of the first item of an admin request that the broker rejected.
pub type Refused = (ErrorCode, Option<String>);

/// A kind of metadata change to measure. A topic or ACL that it creates is deleted again, so that
/// the amount of metadata stays constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Alters one configuration value of the topic with the most partitions.
    Setting,
    /// Creates and deletes a topic with one partition.
    Topic,
    /// Creates and deletes an ACL.
    Acl,
    /// Changes a user's SCRAM password.
    User,
    /// Reorders one partition's replicas, which writes the same type of metadata record as an ISR
    /// change.
    Partition,
}

/// An admin client that fills a cluster with metadata, and then changes it one item at a time.
pub struct MetadataLoad {
    /// The connection to the broker that receives the admin requests.
    pub client: Client,
    replicas: i16,
    size: usize,
    changes: usize,
}

fn first_error(results: impl IntoIterator<Item = (i16, Option<String>)>) -> Result<(), Refused> {
    let failure = results.into_iter().find(|(code, _)| *code != 0);
    failure.map_or(Ok(()), |(code, message)| Err((ErrorCode::from_code(code), message)))
}

/// Splits `numbers` into ranges of at most `BATCH`, and calls `send` with each until one fails.
pub fn in_batches(
    numbers: Range<usize>,
    mut send: impl FnMut(Range<usize>) -> Result<(), Refused>,
) -> Result<(), Refused> {
    numbers
        .clone()
        .step_by(BATCH)
        .try_for_each(|first| send(first..(first + BATCH).min(numbers.end)))
}

/// Repeats a request while the broker reports that it is not ready.
pub fn patiently(mut send: impl FnMut() -> Result<(), Refused>) -> Result<(), Refused> {
    let is_early =
        |error: ErrorCode| error.is_retriable() || error == ErrorCode::InvalidReplicationFactor;
    for _ in 0..600 {
        match send() {
            Err((error, _)) if is_early(error) => std::thread::sleep(Duration::from_millis(50)),
            result => return result,
        }
    }
    send()
}

impl MetadataLoad {
    /// Creates a metadata load that sends its requests through `client`, and creates topics with
    /// the replication factor `replicas`.
    #[must_use]
    pub fn new(client: Client, replicas: i16) -> Self {
        Self { client, replicas, size: 0, changes: 0 }
    }

    /// Creates topics.
    pub fn create_topics(
        &mut self,
        names: impl Iterator<Item = String>,
        partitions: i32,
    ) -> Result<(), Refused> {
        let (num_partitions, replication_factor) = (Some(partitions), Some(self.replicas));
        let topics = names.map(|name| CreatableTopic {
            name,
            num_partitions,
            replication_factor,
            ..Default::default()
        });
        let request = CreateTopicsRequest {
            topics: topics.collect(),
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let response: CreateTopicsResponse = self.client.ask(&request, 4);
        first_error(response.topics.into_iter().map(|one| (one.error_code, one.error_message)))
    }

    /// Creates one ACL for each number.
    pub fn create_acls(&mut self, numbers: Range<usize>) -> Result<(), Refused> {
        let acl = |number| AclCreation {
            resource_type: TOPIC,
            resource_name: format!("topic-{number}"),
            principal: format!("User:user-{number}"),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
            ..Default::default()
        };
        let response: CreateAclsResponse =
            self.client.ask(&CreateAclsRequest { creations: numbers.map(acl).collect() }, 1);
        first_error(response.results.into_iter().map(|one| (one.error_code, one.error_message)))
    }

    /// Sets the password of one user for each number.
    pub fn set_users(&mut self, numbers: Range<usize>) -> Result<(), Refused> {
        let user = |number| ScramUpsertion {
            name: format!("user-{number}"),
            mechanism: 1,
            iterations: 4096,
            salt: self.changes.to_be_bytes().to_vec(),
            salted_password: vec![7; 32],
        };
        let request = AlterUserScramCredentialsRequest {
            deletions: Vec::new(),
            upsertions: numbers.map(user).collect(),
        };
        let response: AlterUserScramCredentialsResponse = self.client.ask(&request, 0);
        first_error(response.results.into_iter().map(|one| (one.error_code, one.error_message)))
    }

    /// Sets one configuration entry, given as name and value, on each named resource of
    /// `resource_type`.
    pub fn configure(
        &mut self,
        resource_type: i8,
        names: impl Iterator<Item = String>,
        (name, value): (&str, &str),
    ) -> Result<(), Refused> {
        let config = IncrementalConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        };
        let resource = |resource_name| IncrementalConfigsResource {
            resource_type,
            resource_name,
            configs: vec![config.clone()],
        };
        let request = IncrementalAlterConfigsRequest {
            resources: names.map(resource).collect(),
            validate_only: false,
        };
        let response: IncrementalAlterConfigsResponse = self.client.ask(&request, 1);
        first_error(response.responses.into_iter().map(|one| (one.error_code, one.error_message)))
    }

    /// Commits an offset of `topic-0` for a group. The connected broker must be its coordinator.
    pub fn commit(&mut self, number: usize) -> Result<(), Refused> {
        let group_id = format!("group-{number}");
        let _: FindCoordinatorResponse = self
            .client
            .ask(&FindCoordinatorRequest { key: group_id.clone(), ..Default::default() }, 2);
        let topic = OffsetCommitTopic {
            name: "topic-0".to_owned(),
            partitions: vec![OffsetCommitPartition::default()],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id,
            generation_id: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let response: OffsetCommitResponse = self.client.ask(&request, 7);
        first_error([(response.topics[0].partitions[0].error_code, None)])
    }

    /// Adds topics, users, ACLs and, on a single broker, groups up to this number, and one topic
    /// with this many partitions.
    pub fn grow_to(&mut self, size: usize, has_authorizer: bool) -> Result<(), Refused> {
        let added = std::mem::replace(&mut self.size, size)..size;
        patiently(|| self.create_topics([format!("wide-{size}")].into_iter(), size as i32))?;
        in_batches(added.clone(), |numbers| {
            self.create_topics(numbers.clone().map(|number| format!("topic-{number}")), 1)?;
            self.set_users(numbers.clone())?;
            if has_authorizer { self.create_acls(numbers) } else { Ok(()) }
        })?;
        let is_single = self.replicas == 1;
        added.filter(|_| is_single).try_for_each(|number| patiently(|| self.commit(number)))
    }

    /// Performs one metadata change of the given kind on the cluster.
    pub fn change(&mut self, change: Change) -> Result<(), Refused> {
        self.changes += 1;
        let (number, wide) = (1_000_000_000 + self.changes, format!("wide-{}", self.size));
        match change {
            Change::Setting => {
                self.configure(TOPIC, [wide].into_iter(), ("retention.ms", &number.to_string()))
            }
            Change::User => self.set_users(0..1),
            Change::Topic => {
                let name = format!("topic-{number}");
                self.create_topics([name.clone()].into_iter(), 1)?;
                let request = DeleteTopicsRequest {
                    topic_names: vec![name],
                    timeout_ms: TIMEOUT_MS,
                    ..Default::default()
                };
                let response: DeleteTopicsResponse = self.client.ask(&request, 5);
                first_error(
                    response.responses.into_iter().map(|one| (one.error_code, one.error_message)),
                )
            }
            Change::Acl => {
                self.create_acls(number..number + 1)?;
                let resource_name_filter = Some(format!("topic-{number}"));
                let filter = DeleteAclsFilter {
                    resource_type_filter: TOPIC,
                    resource_name_filter,
                    operation: 1,
                    permission_type: 1,
                    ..Default::default()
                };
                let response: DeleteAclsResponse =
                    self.client.ask(&DeleteAclsRequest { filters: vec![filter] }, 1);
                first_error(
                    response
                        .filter_results
                        .into_iter()
                        .map(|one| (one.error_code, one.error_message)),
                )
            }
            Change::Partition => {
                let mut replicas = Vec::from_iter(1..=i32::from(self.replicas));
                replicas.rotate_left(self.changes % self.replicas as usize);
                let partitions =
                    vec![ReassignablePartition { partition_index: 0, replicas: Some(replicas) }];
                let request = AlterPartitionReassignmentsRequest {
                    topics: vec![ReassignableTopic { name: wide, partitions }],
                    ..Default::default()
                };
                let response: AlterPartitionReassignmentsResponse = self.client.ask(&request, 0);
                let results = response.responses.into_iter().flat_map(|topic| topic.partitions);
                first_error(results.map(|one| (one.error_code, one.error_message)))
            }
        }
    }
}
