//! A simulated admin client for a cluster of combined nodes. It polls the metadata, creates topics,
//! moves partitions and leaders, and changes the voter set.

use crate::clients::leaders::address_of;
use crate::models::controller_node::PORT;
use crate::shape::TopicSettings;
use client::{Cluster, Connection, Settings};
use model::{DirectoryId, ErrorCode};
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, ControllerListener, CreatableTopic, CreatableTopicConfig,
    CreateTopicsRequest, CreateTopicsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic, MetadataPartition,
    MetadataRequest, MetadataResponse, ReassignablePartition, ReassignableTopic,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};

/// An operation that the administrator has to perform.
#[derive(Clone, Debug)]
pub(crate) enum AdminTask {
    /// Moves the leadership of each partition to another member of its ISR.
    OtherLeaders,
    /// Reassigns a partition to these brokers.
    Move(String, i32, Vec<i32>),
    /// Adds a controller to the voter set (`true`) or removes it.
    Vote(i32, bool),
    /// Creates a topic: name, partitions, replication factor and settings.
    Topic(String, i32, i16, TopicSettings),
}

/// Accepts success, or the error `before`, which means that an earlier attempt succeeded.
fn done(error: i16, before: ErrorCode) -> Result<(), String> {
    match ErrorCode::from_code(error) {
        ErrorCode::None => Ok(()),
        error if error == before => Ok(()),
        error => Err(error.name().to_string()),
    }
}

/// The admin client's connection settings. The request timeout is short, because machines lose
/// power during requests.
fn settings() -> Settings {
    Settings {
        request_timeout: Some(Duration::from_millis(500)),
        ..Settings::plaintext("administrator")
    }
}

async fn add_voter(cluster: &mut Cluster, id: i32) -> Result<(), String> {
    let at = address_of(id).to_string();
    let mut connection = Connection::open(&format!("{at}:{PORT}"), &settings()).await?;
    let request = DescribeQuorumRequest::of_metadata();
    let response: DescribeQuorumResponse = connection.request(&request).await?;
    let response = response.metadata().ok_or("no quorum")?;
    let all = response.current_voters.iter().chain(&response.observers);
    let it = all
        .filter(|one| one.replica_id == id && one.replica_directory_id != DirectoryId::ZERO)
        .max_by_key(|one| one.log_end_offset);
    let listener = ControllerListener { name: String::new(), host: at, port: PORT };
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: 300,
        voter_id: id,
        voter_directory_id: it.ok_or("it does not know itself")?.replica_directory_id,
        listeners: vec![listener],
        ..Default::default()
    };
    let response: AddRaftVoterResponse = cluster.request(&request).await?;
    done(response.error_code, ErrorCode::DuplicateVoter)
}

/// The administrator's latest view of the cluster, and its queue of tasks.
#[derive(Default)]
pub(crate) struct Administrator {
    pub(crate) brokers: Cell<usize>,
    pub(crate) partitions: RefCell<Vec<(String, MetadataPartition)>>,
    pub(crate) tasks: RefCell<Vec<AdminTask>>,
    /// The voters, each with its directory ID.
    pub(crate) voters: RefCell<BTreeMap<i32, DirectoryId>>,
}

impl Administrator {
    /// Whether every partition has a leader and a full ISR.
    pub(crate) fn is_fully_replicated(&self) -> bool {
        let has_all = |one: &MetadataPartition| {
            one.leader_id >= 0 && one.isr_nodes.len() == one.replica_nodes.len()
        };
        self.partitions.borrow().iter().all(|(_, one)| has_all(one))
    }

    /// Keeps refreshing the admin client's view of the cluster and performing its queued tasks,
    /// until the simulation ends.
    pub(crate) async fn work(self: Rc<Self>, servers: String) {
        let mut cluster = None;
        loop {
            timer::sleep(Duration::from_millis(15)).await;
            let known = match cluster.take() {
                Some(known) => known,
                None => match Cluster::open(&servers, &settings()).await {
                    Ok(known) => known,
                    Err(_) => continue,
                },
            };
            cluster = self.refresh_and_run_task(known).await.ok();
        }
    }

    async fn refresh_and_run_task(&self, mut cluster: Cluster) -> Result<Cluster, String> {
        let all = MetadataRequest { topics: None, ..Default::default() };
        let response: MetadataResponse = cluster.request(&all).await?;
        self.brokers.set(response.brokers.len());
        let partitions = response.topics.iter().flat_map(|topic| {
            let name = topic.name.clone().unwrap_or_default();
            topic.partitions.iter().map(move |one| (name.clone(), one.clone()))
        });
        let partitions: Vec<_> = partitions.collect();
        self.partitions.borrow_mut().clone_from(&partitions);
        let request = DescribeQuorumRequest::of_metadata();
        let response: DescribeQuorumResponse = cluster.request(&request).await?;
        let voters = &response.metadata().ok_or("no quorum")?.current_voters;
        let votes = voters.iter().map(|voter| (voter.replica_id, voter.replica_directory_id));
        *self.voters.borrow_mut() = votes.collect();
        let next = self.tasks.borrow().first().cloned();
        if let Some(next) = next {
            self.carry_out(&mut cluster, &next, &partitions).await?;
            self.tasks.borrow_mut().remove(0);
        }
        Ok(cluster)
    }

    async fn remove_voter(&self, cluster: &mut Cluster, voter_id: i32) -> Result<(), String> {
        let Some(disk) = self.voters.borrow().get(&voter_id).copied() else { return Ok(()) };
        let request =
            RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id: disk };
        let response: RemoveRaftVoterResponse = cluster.request(&request).await?;
        done(response.error_code, ErrorCode::VoterNotFound)
    }

    async fn carry_out(
        &self,
        cluster: &mut Cluster,
        wanted: &AdminTask,
        partitions: &[(String, MetadataPartition)],
    ) -> Result<(), String> {
        let moved = |name: &str, partition_index, replicas| {
            let partitions =
                vec![ReassignablePartition { partition_index, replicas: Some(replicas) }];
            ReassignableTopic { name: name.to_owned(), partitions }
        };
        match wanted {
            AdminTask::Topic(name, partitions, copies, settings) => {
                let config = |(name, value): &(&str, String)| CreatableTopicConfig {
                    name: (*name).to_owned(),
                    value: Some(value.clone()),
                };
                let topic = CreatableTopic {
                    name: name.clone(),
                    num_partitions: Some(*partitions),
                    replication_factor: Some(*copies),
                    configs: settings.iter().map(config).collect(),
                    ..Default::default()
                };
                let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
                let response: CreateTopicsResponse = cluster.request(&request).await?;
                done(response.topics[0].error_code, ErrorCode::TopicAlreadyExists)
            }
            AdminTask::Vote(id, false) => self.remove_voter(cluster, *id).await,
            AdminTask::Vote(id, true) => add_voter(cluster, *id).await,
            AdminTask::Move(name, partition, to) => {
                let topics = vec![moved(name, *partition, to.clone())];
                let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
                cluster
                    .request::<_, AlterPartitionReassignmentsResponse>(&request)
                    .await
                    .map(drop)
                    .map_err(String::from)
            }
            AdminTask::OtherLeaders => {
                // A preferred election chooses the first replica, so the new leader is moved to the
                // front.
                let next = |one: &MetadataPartition| {
                    let mut ids = one.isr_nodes.iter().copied();
                    ids.find(|id| *id != one.leader_id)
                };
                let (mut moves, mut elections) = (Vec::new(), Vec::new());
                for (name, one) in partitions {
                    let Some(first) = next(one) else { continue };
                    let rest = one.replica_nodes.iter().copied().filter(|id| *id != first);
                    let replicas = [first].into_iter().chain(rest).collect();
                    moves.push(moved(name, one.partition_index, replicas));
                    let partitions = vec![one.partition_index];
                    elections.push(ElectLeadersTopic { topic: name.clone(), partitions });
                }
                let request =
                    AlterPartitionReassignmentsRequest { topics: moves, ..Default::default() };
                cluster.request::<_, AlterPartitionReassignmentsResponse>(&request).await?;
                let request =
                    ElectLeadersRequest { topic_partitions: Some(elections), ..Default::default() };
                cluster
                    .request::<_, ElectLeadersResponse>(&request)
                    .await
                    .map(drop)
                    .map_err(String::from)
            }
        }
    }
}
