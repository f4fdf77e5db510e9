//! Looks at a cluster whose brokers are its controllers, too, and has partitions change hands, as an operator does.

use crate::clients::leaders::address_of;
use crate::models::controller_node::PORT;
use crate::shape::TopicSettings;
use client::{Cluster, Connection, Settings};
use model::{ErrorCode, TopicId};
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

/// What it is to do next.
#[derive(Clone, Debug)]
pub(crate) enum Wanted {
    /// Another replica that is in sync leads each partition.
    OtherLeaders,
    /// A partition is on these brokers.
    Move(String, i32, Vec<i32>),
    /// A controller has no vote, or has one again.
    Vote(i32, bool),
    /// There is such a topic: name, partitions, copies, settings.
    Topic(String, i32, i16, TopicSettings),
}

/// An answer says that it was done now or before.
fn done(error: i16, before: ErrorCode) -> Result<(), String> {
    match ErrorCode::from_code(error) {
        ErrorCode::None => Ok(()),
        error if error == before => Ok(()),
        error => Err(error.name().to_string()),
    }
}

/// Machines lose power while they are asked.
fn settings() -> Settings {
    Settings {
        answer_within: Some(Duration::from_millis(500)),
        ..Settings::plaintext("administrator")
    }
}

async fn give_vote(cluster: &mut Cluster, id: i32) -> Result<(), String> {
    let at = address_of(id).to_string();
    let mut connection = Connection::open(&format!("{at}:{PORT}"), &settings()).await?;
    let request = DescribeQuorumRequest::of_metadata();
    let told: DescribeQuorumResponse = connection.ask(&request).await?;
    let told = told.metadata().ok_or("no quorum")?;
    let all = told.current_voters.iter().chain(&told.observers);
    let it = all
        .filter(|one| one.replica_id == id && one.replica_directory_id != TopicId::ZERO)
        .max_by_key(|one| one.log_end_offset);
    let listener = ControllerListener { name: String::new(), host: at, port: PORT };
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: 300,
        voter_id: id,
        voter_directory_id: it.ok_or("it does not know itself")?.replica_directory_id,
        listeners: vec![listener],
    };
    let told: AddRaftVoterResponse = cluster.ask(&request).await?;
    done(told.error_code, ErrorCode::DuplicateVoter)
}

/// What it saw last, and what it has to do.
#[derive(Default)]
pub(crate) struct Administrator {
    pub(crate) brokers: Cell<usize>,
    pub(crate) partitions: RefCell<Vec<(String, MetadataPartition)>>,
    pub(crate) wanted: RefCell<Vec<Wanted>>,
    /// The controllers that vote, and the disk of each.
    pub(crate) votes: RefCell<BTreeMap<i32, TopicId>>,
}

impl Administrator {
    /// Whether nobody is missing anywhere.
    pub(crate) fn is_whole(&self) -> bool {
        let has_all = |one: &MetadataPartition| {
            one.leader_id >= 0 && one.isr_nodes.len() == one.replica_nodes.len()
        };
        self.partitions.borrow().iter().all(|(_, one)| has_all(one))
    }

    /// Works until the world ends.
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
            cluster = self.look_and_do(known).await.ok();
        }
    }

    async fn look_and_do(&self, mut cluster: Cluster) -> Result<Cluster, String> {
        let all = MetadataRequest { topics: None, ..Default::default() };
        let told: MetadataResponse = cluster.ask(&all).await?;
        self.brokers.set(told.brokers.len());
        let partitions = told.topics.iter().flat_map(|topic| {
            let name = topic.name.clone().unwrap_or_default();
            topic.partitions.iter().map(move |one| (name.clone(), one.clone()))
        });
        let partitions: Vec<_> = partitions.collect();
        self.partitions.borrow_mut().clone_from(&partitions);
        let request = DescribeQuorumRequest::of_metadata();
        let told: DescribeQuorumResponse = cluster.ask(&request).await?;
        let voters = &told.metadata().ok_or("no quorum")?.current_voters;
        let votes = voters.iter().map(|voter| (voter.replica_id, voter.replica_directory_id));
        *self.votes.borrow_mut() = votes.collect();
        let next = self.wanted.borrow().first().cloned();
        if let Some(next) = next {
            self.carry_out(&mut cluster, &next, &partitions).await?;
            self.wanted.borrow_mut().remove(0);
        }
        Ok(cluster)
    }

    async fn take_vote(&self, cluster: &mut Cluster, voter_id: i32) -> Result<(), String> {
        let Some(disk) = self.votes.borrow().get(&voter_id).copied() else { return Ok(()) };
        let request =
            RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id: disk };
        let told: RemoveRaftVoterResponse = cluster.ask(&request).await?;
        done(told.error_code, ErrorCode::VoterNotFound)
    }

    async fn carry_out(
        &self,
        cluster: &mut Cluster,
        wanted: &Wanted,
        partitions: &[(String, MetadataPartition)],
    ) -> Result<(), String> {
        let moved = |name: &str, partition_index, replicas| {
            let partitions =
                vec![ReassignablePartition { partition_index, replicas: Some(replicas) }];
            ReassignableTopic { name: name.to_owned(), partitions }
        };
        match wanted {
            Wanted::Topic(name, partitions, copies, settings) => {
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
                let told: CreateTopicsResponse = cluster.ask(&request).await?;
                done(told.topics[0].error_code, ErrorCode::TopicAlreadyExists)
            }
            Wanted::Vote(id, false) => self.take_vote(cluster, *id).await,
            Wanted::Vote(id, true) => give_vote(cluster, *id).await,
            Wanted::Move(name, partition, to) => {
                let topics = vec![moved(name, *partition, to.clone())];
                let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
                cluster
                    .ask::<_, AlterPartitionReassignmentsResponse>(&request)
                    .await
                    .map(drop)
                    .map_err(String::from)
            }
            Wanted::OtherLeaders => {
                // The first replica is the one that is wanted.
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
                cluster.ask::<_, AlterPartitionReassignmentsResponse>(&request).await?;
                let request =
                    ElectLeadersRequest { topic_partitions: Some(elections), ..Default::default() };
                cluster
                    .ask::<_, ElectLeadersResponse>(&request)
                    .await
                    .map(drop)
                    .map_err(String::from)
            }
        }
    }
}
