//! Scenario tests of the controller's decisions.

use crate::requests::{ControllerRequest, QuorumView};
use crate::state::RECOVERING;
use crate::{Controller, Defaults};
use metadata::effective_config::SettingValues;
use model::{DirectoryId, ErrorCode, TopicId};
use wire::messages::*;
use wire::metadata_records::PartitionRecord;

const CLUSTER: &str = "cluster";
const SESSION_MS: u64 = 9_000;

fn directory(broker: i32) -> DirectoryId {
    DirectoryId([100 + broker as u8; 16])
}

fn registration(
    broker_id: i32,
    start: u8,
    previous_broker_epoch: i64,
) -> BrokerRegistrationRequest {
    let feature = |(name, min, max): &(&str, i16, i16)| RegisteredFeature {
        name: (*name).to_owned(),
        min_supported_version: *min,
        max_supported_version: *max,
    };
    BrokerRegistrationRequest {
        broker_id,
        cluster_id: CLUSTER.to_owned(),
        incarnation_id: TopicId([start; 16]),
        features: metadata::features::FEATURES.iter().map(feature).collect(),
        log_dirs: vec![directory(broker_id)],
        previous_broker_epoch,
        ..Default::default()
    }
}

struct Cluster(Controller);

impl Cluster {
    /// Creates this number of active brokers, and a topic `t` with one partition on brokers 1 to 3
    /// and `min.insync.replicas=2`.
    fn new(brokers: i32) -> Self {
        let defaults = Defaults {
            partitions: 1,
            replication_factor: 1,
            on_broker: SettingValues::new(),
            session_ms: SESSION_MS,
            balance_every_ms: Some(300_000),
            mutation_burst_s: 11,
        };
        let mut all = Self(Controller::new(Default::default(), 0, defaults, 0, 7));
        (1..=brokers).for_each(|id| all.start(id, 1, -1));
        let assignments =
            vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1, 2, 3] }];
        let min =
            CreatableTopicConfig { name: "min.insync.replicas".into(), value: Some("2".into()) };
        let name = "t".to_owned();
        let topic = CreatableTopic { name, assignments, configs: vec![min], ..Default::default() };
        assert_eq!(all.create(topic).error_code, 0);
        all
    }

    fn create(&mut self, topic: CreatableTopic) -> CreatableTopicResult {
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        decide(&mut self.0, &request).topics.remove(0)
    }

    fn epoch(&self, id: i32) -> i64 {
        self.0.state().brokers[&id].broker_epoch
    }

    fn start(&mut self, id: i32, start: u8, previous: i64) {
        let response = self.0.register(&registration(id, start, previous), CLUSTER);
        assert_eq!(response.error_code, 0);
        let response = self.heartbeat(id, |_| {});
        assert!(!response.is_fenced && response.is_caught_up);
    }

    fn heartbeat(
        &mut self,
        id: i32,
        edit: impl FnOnce(&mut BrokerHeartbeatRequest),
    ) -> BrokerHeartbeatResponse {
        let mut request = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: self.epoch(id),
            current_metadata_offset: self.0.end() - 1,
            ..Default::default()
        };
        edit(&mut request);
        self.0.heartbeat(&request)
    }

    /// Advances the clock by one session, during which the given brokers send no heartbeat.
    fn time_out(&mut self, timed_out: &[i32]) {
        self.0.now_ms += SESSION_MS;
        let ids: Vec<i32> = self.0.state().brokers.keys().copied().collect();
        for id in ids.into_iter().filter(|id| !timed_out.contains(id)) {
            if !self.0.state().brokers[&id].fenced {
                self.heartbeat(id, |_| {});
            }
        }
        self.0.on_time(self.0.now_ms);
    }

    fn partition(&self) -> &PartitionRecord {
        let state = self.0.state();
        &state.topics[&state.names["t"]].partitions[&0]
    }

    /// The partition's leader, ISR and ELR.
    fn leadership(&self) -> (i32, Vec<i32>, Vec<i32>) {
        let one = self.partition();
        (one.leader, one.isr.clone(), one.eligible_leader_replicas.clone().unwrap_or_default())
    }

    /// Proposes an ISR as the partition's leader.
    fn propose(&mut self, in_sync: &[i32]) -> Result<(), ErrorCode> {
        self.propose_with_epochs(
            &in_sync.iter().map(|id| (*id, self.epoch(*id))).collect::<Vec<_>>(),
        )
    }

    /// Like `propose`, with explicit broker epochs.
    fn propose_with_epochs(&mut self, in_sync: &[(i32, i64)]) -> Result<(), ErrorCode> {
        let one = self.partition().clone();
        let member = |&(broker_id, broker_epoch)| InSyncBroker { broker_id, broker_epoch };
        let partition = AlterPartitionData {
            partition_index: 0,
            leader_epoch: one.leader_epoch,
            new_isr_with_epochs: in_sync.iter().map(member).collect(),
            partition_epoch: one.partition_epoch,
            ..Default::default()
        };
        let topics =
            vec![AlterPartitionTopic { topic_id: one.topic_id, partitions: vec![partition] }];
        let (broker_id, broker_epoch) = (one.leader, self.epoch(one.leader));
        let response =
            self.0.alter_partitions(&AlterPartitionRequest { broker_id, broker_epoch, topics });
        match ErrorCode::from_code(response.topics[0].partitions[0].error_code) {
            ErrorCode::None => Ok(()),
            error => Err(error),
        }
    }

    fn reassign(&mut self, to: Option<&[i32]>) -> ErrorCode {
        self.reassign_if(to, true)
    }

    fn reassign_if(
        &mut self,
        to: Option<&[i32]>,
        allow_replication_factor_change: bool,
    ) -> ErrorCode {
        let replicas = to.map(<[i32]>::to_vec);
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas }];
        let topics = vec![ReassignableTopic { name: "t".to_owned(), partitions }];
        let request = AlterPartitionReassignmentsRequest {
            allow_replication_factor_change,
            topics,
            ..Default::default()
        };
        ErrorCode::from_code(
            self.0.alter_reassignments(&request).responses[0].partitions[0].error_code,
        )
    }
}

#[test]
fn reassignment_changes_the_replication_factor_only_if_allowed() {
    let mut all = Cluster::new(4);
    let replicas = all.partition().replicas.clone();
    let free = (1..=4).find(|id| !replicas.contains(id)).unwrap();
    assert_eq!(all.reassign_if(Some(&replicas[1..]), false), ErrorCode::InvalidReplicationFactor);
    let others = [&replicas[1..], &[free]].concat();
    assert_eq!(all.reassign_if(Some(&others), false), ErrorCode::None);
    // Replicas that the first reassignment removes do not count.
    assert_eq!(all.reassign_if(Some(&replicas), false), ErrorCode::None);
    assert_eq!(all.reassign(Some(&replicas[1..])), ErrorCode::None);
}

#[test]
fn timed_out_brokers_lose_leadership_and_elr_members_regain_it() {
    let mut all = Cluster::new(3);
    assert_eq!(all.leadership(), (1, vec![1, 2, 3], vec![]));
    all.time_out(&[1]);
    assert_eq!(all.leadership(), (2, vec![2, 3], vec![]), "broker 1 may miss later commits");
    all.time_out(&[2]);
    assert_eq!(all.leadership(), (3, vec![3], vec![2]), "nothing commits below the minimum ISR");
    all.time_out(&[3]);
    assert_eq!(all.leadership(), (-1, vec![], vec![2, 3]));
    let before = all.partition().leader_epoch;
    let epoch = all.epoch(1);
    all.start(1, 2, epoch);
    assert_eq!(all.leadership().0, -1, "broker 1 lacks records");
    let epoch = all.epoch(2);
    all.start(2, 2, epoch);
    assert_eq!(all.leadership(), (2, vec![2], vec![3]));
    assert_eq!(all.partition().leader_epoch, before + 1);
}

#[test]
fn exited_broker_is_fenced_without_waiting_for_its_session() {
    let mut all = Cluster::new(3);
    let epoch = all.epoch(1);
    all.0.on_broker_exited(1, epoch + 1);
    assert_eq!(all.leadership().0, 1, "another broker epoch is ignored");
    all.0.on_broker_exited(1, epoch);
    assert_eq!(all.leadership().0, 2);
    all.heartbeat(1, |_| {});
    assert!(!all.0.state().brokers[&1].fenced, "a heartbeat unfences the broker");
}

#[test]
fn uncleanly_restarted_broker_leads_only_when_the_elr_is_empty() {
    let mut all = Cluster::new(3);
    all.time_out(&[1]);
    all.time_out(&[2, 3]);
    assert_eq!(all.leadership(), (-1, vec![], vec![2, 3]));
    all.start(3, 2, -1);
    assert_eq!(all.leadership(), (-1, vec![], vec![2]));
    all.start(1, 2, -1);
    all.start(2, 2, -1);
    // No replica is known to have all records, so the last known leader is elected.
    assert_eq!(all.leadership(), (3, vec![3], vec![]));
    assert_eq!(all.partition().leader_recovery_state, RECOVERING);
    assert_eq!(all.propose(&[3]), Ok(()));
    assert_eq!(all.partition().leader_recovery_state, 0);
}

#[test]
fn cloned_disk_cannot_replace_a_broker_that_sends_heartbeats() {
    let mut all = Cluster::new(3);
    let (copy, before) = (registration(1, 2, -1), all.leadership());
    for _ in 0..10 {
        all.0.now_ms += SESSION_MS / 2 - 1;
        let refused = all.0.register(&copy, CLUSTER).error_code;
        assert_eq!(refused, ErrorCode::DuplicateBrokerRegistration.code());
        all.heartbeat(1, |_| {});
    }
    assert_eq!(all.leadership(), before);
    // A new controller has not received the broker's heartbeat yet.
    let (state, defaults) = (all.0.state().clone(), all.0.defaults.clone());
    let mut next = Controller::new(state, all.0.end(), defaults, all.0.now_ms, 7);
    let elsewhere = BrokerRegistrationRequest {
        listeners: vec![RegisteredListener::default()],
        ..copy.clone()
    };
    assert_eq!(
        next.register(&elsewhere, CLUSTER).error_code,
        ErrorCode::DuplicateBrokerRegistration.code()
    );
    next.on_time(next.now_ms + SESSION_MS / 2);
    assert_eq!(next.register(&elsewhere, CLUSTER).error_code, 0);
    // An exited broker can be replaced immediately.
    all.0.on_broker_exited(1, all.epoch(1));
    assert_eq!(all.0.register(&copy, CLUSTER).error_code, 0);
}

#[test]
fn manual_unclean_election_uses_a_replaced_disk_as_last_resort() {
    let unclean =
        ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
    let elected = |old_one: Option<i32>| {
        let mut all = Cluster::new(3);
        [3, 2, 1].iter().for_each(|id| all.time_out(&[*id]));
        all.start_with_another_directory(1, -1);
        old_one.into_iter().for_each(|id| all.start(id, 2, -1));
        assert_eq!(all.leadership().0, -1);
        decide(&mut all.0, &unclean);
        assert!(all.0.may_lead(all.partition(), all.leadership().0));
        (all.leadership().0, all.partition().leader_recovery_state)
    };
    assert_eq!(elected(None), (1, RECOVERING));
    let mut all = Cluster::new(3);
    [3, 2, 1].iter().for_each(|id| all.time_out(&[*id]));
    all.start_with_another_directory(1, -1);
    all.heartbeat(1, |beat| beat.offline_log_dirs = vec![directory(1)]);
    decide(&mut all.0, &unclean);
    assert_eq!(all.leadership().0, -1, "its disk has failed, and was not replaced");
    assert_eq!(elected(Some(3)), (3, RECOVERING));
}

#[test]
fn metadata_and_kraft_versions_cannot_be_downgraded() {
    let mut all = Cluster::new(3);
    let mut set = |feature: &str, max_version_level| {
        let feature = feature.to_owned();
        let update =
            FeatureUpdate { feature, max_version_level, upgrade_type: 2, ..Default::default() };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        all.0.update_features(&request, &[1]).error_message.unwrap_or_default()
    };
    assert_eq!((set("kraft.version", 1), set("group.version", 0)), Default::default());
    assert!(set("kraft.version", 0).contains("cannot be downgraded"));
    assert!(set("metadata.version", 17).contains("cannot be downgraded"));
}

#[test]
fn restart_ends_leadership_and_invalid_registrations_are_rejected() {
    let mut all = Cluster::new(3);
    let before = all.partition().leader_epoch;
    // The broker lost power and returns before its session expires.
    all.0.now_ms += SESSION_MS / 2;
    let response = all.0.register(&registration(1, 2, -1), CLUSTER);
    assert_eq!(response.error_code, 0);
    assert_eq!(all.leadership(), (2, vec![2, 3], vec![]));
    assert_eq!(all.partition().leader_epoch, before + 1);
    // Another process with the same id has different directories.
    let mut other = registration(2, 9, -1);
    other.log_dirs = vec![directory(77)];
    let response = all.0.register(&other, CLUSTER);
    assert_eq!(response.error_code, ErrorCode::DuplicateBrokerRegistration.code());
    let stranger = all.0.register(&registration(4, 1, -1), "another");
    assert_eq!(stranger.error_code, ErrorCode::InconsistentClusterId.code());
    let mut old = registration(4, 1, -1);
    old.features.retain(|feature| feature.name != "group.version");
    assert_eq!(all.0.register(&old, CLUSTER).error_code, ErrorCode::UnsupportedVersion.code());
}

#[test]
fn alter_partition_rejects_wrong_epochs_and_ineligible_replicas() {
    let mut all = Cluster::new(3);
    assert_eq!(all.propose(&[1, 2]), Ok(()));
    assert_eq!(all.propose(&[2, 3]), Err(ErrorCode::InvalidRequest), "the leader is in sync");
    all.start(4, 1, -1);
    assert_eq!(all.propose(&[1, 4]), Err(ErrorCode::InvalidRequest), "4 is not a replica");
    all.time_out(&[3]);
    assert_eq!(all.propose(&[1, 2, 3]), Err(ErrorCode::IneligibleReplica));
    let known = all.partition().clone();
    let respond = |edit: &dyn Fn(&mut AlterPartitionData)| {
        let mut partition = AlterPartitionData {
            leader_epoch: known.leader_epoch,
            partition_epoch: known.partition_epoch,
            new_isr: vec![1],
            ..Default::default()
        };
        edit(&mut partition);
        AlterPartitionTopic { topic_id: known.topic_id, partitions: vec![partition] }
    };
    let mut error = |topic| {
        let broker_epoch = all.epoch(1);
        let request = AlterPartitionRequest { broker_id: 1, broker_epoch, topics: vec![topic] };
        ErrorCode::from_code(all.0.alter_partitions(&request).topics[0].partitions[0].error_code)
    };
    assert_eq!(error(respond(&|one| one.leader_epoch -= 1)), ErrorCode::FencedLeaderEpoch);
    assert_eq!(error(respond(&|one| one.leader_epoch += 1)), ErrorCode::NotController);
    assert_eq!(error(respond(&|one| one.partition_epoch -= 1)), ErrorCode::InvalidUpdateVersion);
    assert_eq!(error(respond(&|_| {})), ErrorCode::None);
    let stale = AlterPartitionRequest { broker_id: 1, broker_epoch: 99, ..Default::default() };
    assert_eq!(all.0.alter_partitions(&stale).error_code, ErrorCode::StaleBrokerEpoch.code());
}

#[test]
fn reassignment_completes_when_added_replicas_join_and_min_isr_holds() {
    let mut all = Cluster::new(5);
    assert_eq!(all.reassign(Some(&[4, 5])), ErrorCode::None);
    assert_eq!(all.partition().replicas, [4, 5, 1, 2, 3]);
    assert_eq!(all.leadership().0, 1, "the current leader stays");
    assert_eq!(all.reassign(None), ErrorCode::None);
    assert_eq!(all.partition().replicas, [1, 2, 3]);
    assert_eq!(all.reassign(None), ErrorCode::NoReassignmentInProgress);
    all.reassign(Some(&[4, 5]));
    assert_eq!(all.propose(&[1, 2, 3, 4]), Ok(()));
    assert_eq!(all.partition().adding_replicas, [4, 5]);
    let before = all.partition().leader_epoch;
    assert_eq!(all.propose(&[1, 2, 3, 4, 5]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(all.leadership(), (4, vec![4, 5], vec![]));
    assert_eq!(
        (all.partition().replicas.clone(), all.partition().leader_epoch),
        (vec![4, 5], before + 1)
    );
    assert!(all.0.list_reassignments(&Default::default()).topics.is_empty());
    // A reassignment waits while completing it would leave the ISR too small.
    let mut all = Cluster::new(3);
    all.time_out(&[3]);
    assert_eq!(all.reassign(Some(&[1, 3])), ErrorCode::None);
    assert_eq!(
        (all.leadership().1, all.partition().removing_replicas.clone()),
        (vec![1, 2], vec![2])
    );
    all.start(3, 2, -1);
    all.propose(&[1, 2, 3]).unwrap();
    assert_eq!((all.leadership().1, all.partition().replicas.clone()), (vec![1, 3], vec![1, 3]));
    assert_eq!(all.reassign(Some(&[8])), ErrorCode::InvalidReplicaAssignment);
}

#[test]
fn retargeted_reassignment_keeps_the_only_in_sync_replica() {
    let mut all = Cluster::new(5);
    all.reassign(Some(&[4, 5]));
    all.propose(&[1, 2, 3, 4]).unwrap();
    all.time_out(&[1, 2]);
    all.time_out(&[1, 2, 3]);
    assert_eq!(all.leadership(), (4, vec![4], vec![3]));
    assert_eq!(all.reassign(Some(&[5, 1])), ErrorCode::None);
    assert_eq!(all.leadership().1, [4]);
    assert_eq!(all.reassign(None), ErrorCode::None);
    assert_eq!((all.leadership().1, all.partition().replicas.contains(&4)), (vec![4], true));
}

#[test]
fn controlled_shutdown_waits_until_other_brokers_apply_the_changes() {
    let mut all = Cluster::new(3);
    let response = all.heartbeat(1, |requested| requested.want_shut_down = true);
    assert!(!response.should_shut_down);
    assert_eq!(all.leadership(), (2, vec![2, 3], vec![]));
    all.heartbeat(2, |_| {});
    assert!(
        !all.heartbeat(1, |requested| requested.want_shut_down = true).should_shut_down,
        "broker 3 has not applied the changes"
    );
    all.heartbeat(3, |_| {});
    assert!(all.heartbeat(1, |requested| requested.want_shut_down = true).should_shut_down);
    // The broker may register again immediately, even as a new incarnation.
    let epoch = all.epoch(1);
    all.start(1, 2, epoch);
    all.propose(&[1, 2, 3]).unwrap();
    assert_eq!(all.leadership().0, 2);
    let elect = ElectLeadersRequest::default();
    assert_eq!(decide(&mut all.0, &elect).replica_election_results.len(), 1);
    assert_eq!(all.leadership().0, 1, "the preferred leader leads again");
}

#[test]
fn replicas_are_spread_over_brokers_and_racks() {
    let mut all = Cluster::new(3);
    for id in 4..=6 {
        let mut request = registration(id, 1, -1);
        request.rack = Some("b".to_owned());
        assert_eq!(all.0.register(&request, CLUSTER).error_code, 0);
        all.heartbeat(id, |_| {});
    }
    for id in 1..=3 {
        let mut request = registration(id, 1, -1);
        request.rack = Some("a".to_owned());
        assert_eq!(all.0.register(&request, CLUSTER).error_code, 0);
    }
    let name = "spread".to_owned();
    let (num_partitions, replication_factor) = (Some(60), Some(2));
    let topic = CreatableTopic { name, num_partitions, replication_factor, ..Default::default() };
    assert_eq!(all.create(topic.clone()).error_code, 0);
    let state = all.0.state();
    let partitions = &state.topics[&state.names["spread"]].partitions;
    let (mut leads, mut has) = ([0; 7], [0; 7]);
    for one in partitions.values() {
        leads[one.leader as usize] += 1;
        one.replicas.iter().for_each(|id| has[*id as usize] += 1);
        let racks: Vec<_> = one.replicas.iter().map(|id| *id < 4).collect();
        assert_ne!(racks[0], racks[1], "both replicas are in one rack");
    }
    assert_eq!(leads[1..], [10; 6]);
    assert!(has[1..].iter().all(|has| (15..=25).contains(has)), "{has:?}");
    let taken = all.create(topic.clone());
    assert_eq!(taken.error_code, ErrorCode::TopicAlreadyExists.code());
    let too_many = CreatableTopic { name: "x".to_owned(), replication_factor: Some(7), ..topic };
    assert_eq!(all.create(too_many).error_code, ErrorCode::InvalidReplicationFactor.code());
}

#[test]
fn full_broker_gets_a_new_replica_only_if_no_other_can() {
    let mut all = Cluster::new(3);
    all.heartbeat(3, |request| request.is_full = true);
    for (name, factor) in [("two", 2), ("three", 3)] {
        let (num_partitions, replication_factor) = (Some(6), Some(factor));
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions,
            replication_factor,
            ..Default::default()
        };
        assert_eq!(all.create(topic).error_code, 0);
        let state = all.0.state();
        for one in state.topics[&state.names[name]].partitions.values() {
            assert!(one.leader != 3 && one.replicas.contains(&3) == (factor == 3), "{one:?}");
        }
    }
}

/// KIP-903: the broker may have restarted with an empty disk while the proposal was in flight.
#[test]
fn replica_with_a_stale_broker_epoch_cannot_join_the_isr() {
    let mut all = Cluster::new(3);
    let seen = [1, 2, 3].map(|id| (id, all.epoch(id)));
    all.time_out(&[3]);
    all.start(3, 2, -1);
    assert_eq!(all.propose_with_epochs(&seen), Err(ErrorCode::IneligibleReplica));
    assert_eq!(all.propose(&[1, 2, 3]), Ok(()));
}

#[test]
fn an_unregistered_broker_is_not_eligible() {
    let mut all = Cluster::new(3);
    all.time_out(&[1]);
    all.time_out(&[2]);
    assert_eq!(all.0.unregister(&UnregisterBrokerRequest { broker_id: 2 }).error_code, 0);
    all.time_out(&[3]);
    assert_eq!(all.leadership(), (-1, vec![], vec![3]));
}

impl Cluster {
    fn start_with_another_directory(&mut self, id: i32, previous: i64) {
        let log_dirs = vec![directory(77)];
        let request = BrokerRegistrationRequest { log_dirs, ..registration(id, 2, previous) };
        assert_eq!(self.0.register(&request, CLUSTER).error_code, 0);
        self.heartbeat(id, |_| {});
    }
}

#[test]
fn cleanly_restarted_broker_without_its_directory_leaves_the_elr() {
    let mut all = Cluster::new(3);
    all.time_out(&[3]);
    all.time_out(&[2]);
    assert_eq!(all.leadership(), (1, vec![1], vec![2]));
    all.start_with_another_directory(2, all.epoch(2));
    assert_eq!(all.leadership(), (1, vec![1], vec![]));
}

#[test]
fn isr_member_in_an_unregistered_directory_does_not_block_elr_election() {
    let mut all = Cluster::new(3);
    all.time_out(&[1, 2]);
    all.start_with_another_directory(1, -1);
    assert_eq!(all.propose(&[3, 1]), Ok(()));
    all.time_out(&[3]);
    all.start(3, 2, all.epoch(3));
    assert_eq!(all.leadership().0, 3);
}

#[test]
fn reassignment_cannot_be_cancelled_to_a_single_in_sync_replica() {
    let mut all = Cluster::new(5);
    assert_eq!(all.reassign(Some(&[4, 5])), ErrorCode::None);
    assert_eq!(all.propose(&[1, 4]), Ok(()));
    assert_eq!(all.reassign(None), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(all.propose(&[1, 2, 4]), Ok(()));
    assert_eq!(all.reassign(None), ErrorCode::None);
}

#[test]
fn a_partition_without_a_leader_gets_one_when_unclean_elections_are_allowed() {
    let mut all = Cluster::new(3);
    [3, 2, 1].iter().for_each(|id| all.time_out(&[*id]));
    all.start(2, 2, -1);
    all.start_with_another_directory(1, -1);
    assert_eq!(all.leadership(), (-1, vec![], vec![]));
    let (name, value) = ("unclean.leader.election.enable".to_owned(), Some("true".to_owned()));
    let configs = vec![IncrementalConfig { name, config_operation: 0, value }];
    let resource_name = "t".to_owned();
    let resources = vec![IncrementalConfigsResource { resource_type: 2, resource_name, configs }];
    decide(&mut all.0, &IncrementalAlterConfigsRequest { resources, ..Default::default() });
    assert_eq!(all.leadership().0, 2);
}

#[test]
fn replica_outside_the_isr_is_not_elected_in_a_cluster_without_elr() {
    let (mut all, feature) = (Cluster::new(3), metadata::features::ELIGIBLE_LEADERS.to_owned());
    let update =
        FeatureUpdate { feature, max_version_level: 0, upgrade_type: 2, ..Default::default() };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    assert_eq!(all.0.update_features(&request, &[1]).error_code, 0);
    assert_eq!(all.propose(&[1]), Ok(()));
    all.time_out(&[1]);
    assert_eq!(all.leadership(), (-1, vec![1], vec![]));
}

#[test]
fn large_broker_config_records_stay_decodable() {
    let mut all = Cluster::new(3);
    for (config_operation, word) in [(0, "delete"), (2, "compact")] {
        let (name, value) = ("log.cleanup.policy".into(), Some(vec![word; 4000].join(",")));
        let configs = vec![IncrementalConfig { name, config_operation, value }];
        let resources =
            vec![IncrementalConfigsResource { resource_type: 4, configs, ..Default::default() }];
        decide(&mut all.0, &IncrementalAlterConfigsRequest { resources, validate_only: false });
    }
    for record in all.0.take_written() {
        wire::metadata_records::MetadataRecord::decode(&record.encode_for_brokers()).unwrap();
    }
}

#[test]
fn delete_acls_response_size_is_limited() {
    let mut all = Cluster::new(3);
    let rule = AclCreation {
        resource_type: 2,
        resource_name: "t".repeat(32_000),
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    };
    all.0.create_acls(&CreateAclsRequest { creations: vec![rule] });
    let any = DeleteAclsFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let results = all.0.delete_acls(&DeleteAclsRequest { filters: vec![any; 1100] }).filter_results;
    assert_eq!(
        (results[0].error_code, results[1099].error_code),
        (0, ErrorCode::PolicyViolation.code())
    );
}

#[test]
fn feature_upgrade_requires_support_from_every_voter() {
    let mut all = Cluster::new(3);
    let features = vec![RegisteredFeature {
        name: "share.version".to_owned(),
        min_supported_version: 0,
        max_supported_version: 1,
    }];
    all.0.register_controller(&ControllerRegistrationRequest {
        controller_id: 7,
        features,
        ..Default::default()
    });
    let update = FeatureUpdate {
        feature: "share.version".to_owned(),
        max_version_level: 2,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let why = all.0.update_features(&request, &[1, 7]).error_message.unwrap();
    assert!(why.starts_with("controller 7 does not support"), "{why}");
    assert_eq!(all.0.update_features(&request, &[1]).error_code, 0);
}

#[test]
fn a_transaction_that_another_controller_has_left_open_is_aborted() {
    use wire::metadata_records::MetadataRecord;
    let mut all = Cluster::new(3);
    all.0.write([MetadataRecord::BeginTransactionRecord(Default::default())]);
    let (state, defaults) = (all.0.state().clone(), all.0.defaults.clone());
    let mut next = Cluster(Controller::new(state, all.0.end(), defaults, 0, 7));
    assert!(matches!(next.0.take_written()[..], [MetadataRecord::AbortTransactionRecord(_)]));
    next.start(4, 1, -1);
}

#[test]
fn leadership_returns_to_the_preferred_leader_once_it_is_in_the_isr() {
    let mut all = Cluster::new(3);
    all.time_out(&[1]);
    all.heartbeat(1, |_| {});
    let pass_five_minutes = |all: &mut Cluster| (0..34).for_each(|_| all.time_out(&[]));
    pass_five_minutes(&mut all);
    assert_eq!(all.leadership().0, 2);
    assert_eq!(all.propose(&[1, 2, 3]), Ok(()));
    pass_five_minutes(&mut all);
    assert_eq!(all.leadership().0, 1);
}

pub(crate) fn decide<R: ControllerRequest>(
    controller: &mut Controller,
    request: &R,
) -> R::Response {
    model::at_once(request.decide(controller, &QuorumView::default(), &mut async || ()))
}

/// What a broker knows of its records after a crash.
#[derive(Clone, Copy, PartialEq)]
enum Recovery {
    Sure,
    Unsure,
    Lost,
    /// The broker's doubts concern other partitions.
    Untouched,
}

/// A broker, its recovery, and the end offset of each leader epoch in its log.
type Restart = (i32, Recovery, &'static [(i32, i64)]);

/// Crashes brokers 1, 2 and 3 in this order, which leaves 2 and 3 in the ELR. Restarts some, and
/// returns the leader at once and after two session timeouts, and whether its election is unclean.
fn leaders_after_a_crash(restarts: &[Restart]) -> ([i32; 2], bool) {
    let mut all = Cluster::new(3);
    (1..=3).for_each(|id| all.0.on_broker_exited(id, all.epoch(id)));
    assert_eq!(all.leadership(), (-1, vec![], vec![2, 3]));
    let report = |all: &mut Cluster, &(id, recovery, ends): &Restart| {
        let PartitionRecord { topic_id, leader_epoch, .. } = *all.partition();
        let mut log = ReplicaLog {
            topic_id,
            leader_epoch,
            end_offset: 0,
            is_online: true,
            ..Default::default()
        };
        for &(epoch, end) in ends {
            log.epochs
                .push(EpochStart { epoch, offset: std::mem::replace(&mut log.end_offset, end) });
        }
        all.heartbeat(id, |beat| {
            (beat.reports_logs, beat.has_crashed, beat.logs) = (true, true, vec![log]);
            beat.is_unsure = recovery == Recovery::Unsure;
        });
    };
    for restart @ &(id, recovery, _) in restarts {
        let epoch_if = |wanted| if recovery == wanted { all.epoch(id) } else { -1 };
        let mut request = registration(id, 2, epoch_if(Recovery::Sure));
        request.unsure_broker_epoch = epoch_if(Recovery::Unsure);
        request.doubts_broker_epoch = epoch_if(Recovery::Untouched).max(epoch_if(Recovery::Lost));
        let partition_index = if recovery == Recovery::Lost { [-1, 0][id as usize % 2] } else { 9 };
        request.doubts = vec![ReplicaDoubt {
            topic_id: all.partition().topic_id,
            partition_index,
            is_lost: true,
        }];
        assert_eq!(all.0.register(&request, CLUSTER).error_code, 0);
        report(&mut all, restart);
    }
    let at_once = all.partition().leader;
    all.0.now_ms += 2 * SESSION_MS;
    restarts.iter().for_each(|restart| report(&mut all, restart));
    ([at_once, all.partition().leader], all.partition().leader_recovery_state == RECOVERING)
}

#[test]
fn longest_log_leads_after_a_crash_of_all_replicas() {
    use Recovery::{Lost, Sure, Unsure};
    const SHORT: &[(i32, i64)] = &[(0, 9)];
    const LONG: &[(i32, i64)] = &[(0, 10)];
    let cases: [(&str, &[Restart], [i32; 2]); 10] = [
        ("an unsure replica waits for an eligible one", &[(3, Unsure, SHORT)], [-1, -1]),
        ("the eligible one leads", &[(3, Unsure, SHORT), (2, Sure, LONG)], [2, 2]),
        ("all are unsure", &[(3, Unsure, SHORT), (2, Unsure, SHORT), (1, Unsure, LONG)], [1, 1]),
        ("one stays down", &[(2, Unsure, SHORT), (1, Unsure, LONG)], [-1, 1]),
        ("a loss leaves no trace", &[(3, Sure, SHORT), (2, Sure, LONG)], [2, 2]),
        ("an eligible replica leads alone", &[(2, Sure, LONG)], [-1, 2]),
        ("lost data is no evidence", &[(3, Lost, SHORT), (1, Sure, SHORT)], [-1, -1]),
        ("the last leader has lost data", &[(3, Lost, SHORT), (2, Lost, LONG)], [-1, 2]),
        (
            "a diverging log is not longer",
            &[(2, Unsure, LONG), (1, Sure, &[(0, 9), (1, 20)])],
            [-1, 2],
        ),
        ("a whole epoch is lost", &[(2, Unsure, SHORT), (1, Sure, &[(0, 9), (1, 10)])], [-1, 1]),
    ];
    for (name, restarts, leaders) in cases {
        assert_eq!(leaders_after_a_crash(restarts).0, leaders, "{name}");
    }
}

#[test]
fn election_after_a_crash_is_unclean_only_if_the_partition_may_lack_records() {
    use Recovery::{Lost, Unsure, Untouched};
    const LOG: &[(i32, i64)] = &[(0, 9)];
    let cases: [(&[Restart], bool); 5] = [
        (&[(2, Untouched, LOG)], false),
        (&[(2, Unsure, LOG), (3, Unsure, &[(0, 8)])], false),
        (&[(2, Unsure, LOG), (1, Unsure, LOG)], false),
        (&[(2, Unsure, LOG), (1, Unsure, &[(0, 8)])], true),
        (&[(2, Lost, LOG), (3, Lost, &[(0, 8)])], true),
    ];
    for (number, (restarts, expected)) in cases.into_iter().enumerate() {
        let ([_, leader], is_unclean) = leaders_after_a_crash(restarts);
        assert_eq!((leader, is_unclean), (2, expected), "case {number}");
    }
}
