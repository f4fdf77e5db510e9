//! Scripted scenarios on complete nodes, in which voters are added and removed at awkward times.

use super::controller_scenes::log_of;
use super::scenes::{WIDE, calmed};
use super::*;
use crate::clients::peer::Peer;
use client::{Connection, Settings};
use model::{DirectoryId, ErrorCode, LeaderEpoch};
use wire::messages::*;

/// A directory ID that no node has. Scenarios send fetches with it.
const FAKE_DIRECTORY: DirectoryId = DirectoryId([7; 16]);

/// An AddRaftVoter request for this voter and directory ID, with the endpoint of node `reached_at`.
pub(super) fn add_voter_request(
    voter_id: i32,
    disk: DirectoryId,
    reached_at: i32,
) -> AddRaftVoterRequest {
    let host = address_of(reached_at).to_string();
    AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: 10_000,
        voter_id,
        voter_directory_id: disk,
        listeners: vec![ControllerListener { name: String::new(), host, port: PORT }],
        ..Default::default()
    }
}

async fn connect(node: i32) -> Connection {
    let at = format!("{}:{PORT}", address_of(node));
    Connection::open(&at, &Settings::plaintext("operator")).await.unwrap()
}

async fn add_voter_at(node: i32, request: AddRaftVoterRequest) -> ErrorCode {
    let response: AddRaftVoterResponse = connect(node).await.request(&request).await.unwrap();
    ErrorCode::from_code(response.error_code)
}

async fn remove_voter_at(node: i32, voter_id: i32) {
    let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, ..Default::default() };
    let response: RemoveRaftVoterResponse = connect(node).await.request(&request).await.unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
}

/// Keeps fetching from the active controller, so that `FAKE_DIRECTORY` appears to be caught up.
async fn follow_as<T>(replica_id: i32, mut active: Peer) -> T {
    loop {
        let response: DescribeQuorumResponse =
            active.request(&DescribeQuorumRequest::of_metadata(), 2).await.unwrap();
        let response = response.metadata().unwrap();
        let ends = response.current_voters.iter().map(|voter| voter.log_end_offset);
        let partition = LogFetchPartition {
            current_leader_epoch: Some(LeaderEpoch(response.leader_epoch)),
            fetch_offset: ends.max().unwrap(),
            last_fetched_epoch: response.leader_epoch,
            replica_directory_id: FAKE_DIRECTORY,
            ..Default::default()
        };
        let request = LogFetchRequest {
            max_wait_ms: 10,
            topics: vec![LogFetchTopic {
                topic_id: METADATA_TOPIC_ID,
                partitions: vec![partition],
            }],
            replica_state: ReplicaState { replica_id, replica_epoch: -1 },
            ..Default::default()
        };
        let _: LogFetchResponse = active.request(&request, 17).await.unwrap();
    }
}

impl Run {
    /// The active controller, followed by the other two.
    fn roles(&mut self) -> [i32; 3] {
        let active = self.active_for(1);
        [active, active % 3 + 1, (active + 1) % 3 + 1]
    }

    fn machine_of(&self, node: i32) -> MachineNumber {
        self.members[node as usize - 1].machine
    }

    /// The directory ID with which a controller is in the voter set.
    fn vote_of(&self, node: i32) -> Option<DirectoryId> {
        let Controllers::Combined(own) = &self.controllers else {
            panic!("this run uses the controller model")
        };
        own.voters.borrow().get(&node).copied()
    }

    /// Removes a controller from the voter set, kills it and deletes its metadata log.
    fn retire(&mut self, active: i32, node: i32) {
        self.run_client(async move |_| remove_voter_at(active, node).await);
        self.world.run_for(Duration::from_millis(200));
        self.world.kill(self.machine_of(node));
        self.members[node as usize - 1].disk.lose(Path::new("/metadata"));
    }
}

#[test]
fn add_voter_fails_unless_controller_stays_active() {
    let mut run = calmed(Run::new(0, true));
    let [active, second, third] = run.roles();
    let at_second =
        async move |_| add_voter_at(second, add_voter_request(9, FAKE_DIRECTORY, third)).await;
    assert_eq!(run.run_client(at_second), ErrorCode::NotLeaderOrFollower);
    let at_active =
        async move |_| add_voter_at(active, add_voter_request(9, FAKE_DIRECTORY, third)).await;
    let reported = run.run_client_while(at_active, |run| {
        run.world.run_for(Duration::from_millis(100));
        run.world.pause(run.machine_of(active), Duration::from_secs(1));
    });
    assert_eq!(reported, ErrorCode::NotLeaderOrFollower);
}

#[test]
fn delayed_add_voter_does_not_replace_live_voter() {
    let mut run = calmed(Run::new(0, true));
    let [active, away, third] = run.roles();
    let before = run.vote_of(away);
    run.world.kill(run.machine_of(away));
    run.world.run_for(Duration::from_secs(1));
    let peer = run.controller_of(active);
    let late = async move {
        timer::sleep(Duration::from_secs(2)).await;
        follow_as(away, peer).await
    };
    let sending = add_voter_at(active, add_voter_request(away, FAKE_DIRECTORY, third));
    let reported = run.run_client_while(
        async move |_| runtime::race(sending, late).await,
        |run| {
            run.world.run_for(Duration::from_millis(100));
            run.start(away);
        },
    );
    run.world.run_for(Duration::from_millis(50));
    assert_eq!((reported, run.vote_of(away)), (ErrorCode::DuplicateVoter, before));
}

#[test]
fn controller_with_a_new_disk_that_saw_its_old_directory_as_voter_rejoins_after_restart() {
    let mut run = calmed(Run::new(0, true));
    let [active, new, third] = run.roles();
    // The node is removed first, so the voter set that it discovers does not include it.
    run.retire(active, new);
    run.start(new);
    run.world.run_for(Duration::from_secs(1));
    let peer = run.controller_of(active);
    let lives = async move {
        assert_eq!(
            add_voter_at(active, add_voter_request(new, FAKE_DIRECTORY, third)).await,
            ErrorCode::None
        );
        timer::sleep(Duration::from_secs(2)).await;
    };
    run.run_client_while(
        async move |_| runtime::race(lives, follow_as(new, peer)).await,
        |run| {
            run.world.run_for(Duration::from_secs(1));
            assert_eq!(run.vote_of(new), Some(FAKE_DIRECTORY));
            run.world.cut_power(run.machine_of(new));
        },
    );
    // Replacing a voter's directory ID is a removal and then an addition. Do only the removal.
    run.run_client(async move |_| remove_voter_at(active, new).await);
    run.start(new);
    run.wait_until_voter(new);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn removed_voter_replaying_long_log_does_not_rejoin() {
    let mut run = Run::new(0, true);
    run.settings = vec![
        ("metadata.log.max.record.bytes.between.snapshots", (1 << 26).to_string()),
        ("controller.quorum.fetch.timeout.ms", "4000".to_owned()),
    ];
    let mut run = calmed(run);
    let [active, new, _] = run.roles();
    // Write more metadata than one fetch returns.
    run.run_client(async move |_| {
        let mut connection = connect(active).await;
        for round in 0..400 {
            let value = Some(vec![format!("0:{}", 1_000_000 + round); 3_000].join(","));
            let name = "leader.replication.throttled.replicas".to_owned();
            let resource = AlterConfigsResource {
                resource_type: 2,
                resource_name: WIDE.to_owned(),
                configs: vec![AlterableConfig { name, value }],
            };
            let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
            let response: AlterConfigsResponse = connection.request(&request).await.unwrap();
            assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        }
    });
    run.retire(active, new);
    // The slow link makes the node check its voter status between two fetches.
    let narrow = Link { bytes_per_ms: 4_000, ..Link::default() };
    run.world.set_link(run.machine_of(active), run.machine_of(new), narrow);
    let listener = format!("CONTROLLER://{}:{PORT}", address_of(new));
    run.settings.extend([("process.roles", "controller".to_owned()), ("listeners", listener)]);
    run.start(new);
    run.world.run_for(Duration::from_secs(10));
    assert_eq!(log_of(&run, new).1, log_of(&run, active).1);
    assert_eq!(run.vote_of(new), None);
}

#[test]
fn caught_up_observer_that_stopped_fetching_is_not_added_as_voter() {
    let mut run = calmed(Run::new(0, true));
    let [active, _, third] = run.roles();
    let peer = run.controller_of(active);
    let reported = run.run_client(async move |_| {
        runtime::race(timer::sleep(Duration::from_millis(100)), follow_as(9, peer)).await;
        add_voter_at(
            active,
            AddRaftVoterRequest { timeout_ms: 500, ..add_voter_request(9, FAKE_DIRECTORY, third) },
        )
        .await
    });
    assert_eq!((reported, run.vote_of(9)), (ErrorCode::RequestTimedOut, None));
}

#[test]
fn controller_killed_before_learning_it_became_a_voter_does_not_rejoin_after_removal() {
    let mut run = calmed(Run::new(0, true));
    let [active, new, _] = run.roles();
    let former = run.vote_of(new).unwrap();
    run.world.kill(run.machine_of(new));
    run.members[new as usize - 1].disk.lose(Path::new("/metadata"));
    run.start(new);
    run.wait("a new vote", |run| run.vote_of(new).is_some_and(|disk| disk != former));
    run.world.kill(run.machine_of(new));
    assert!(
        run.members[new as usize - 1].controller_state().contains(&former.to_string()),
        "it noticed too early"
    );
    run.run_client(async move |_| remove_voter_at(active, new).await);
    run.start(new);
    run.world.run_for(Duration::from_secs(3));
    assert_eq!(run.vote_of(new), None);
}

#[test]
fn observer_finds_active_controller_at_new_address() {
    let mut run = calmed(Run::new(0, true));
    let [stays, moves, away] = run.roles();
    run.run_client(async move |_| remove_voter_at(stays, away).await);
    run.world.run_for(Duration::from_millis(200));
    [away, moves].into_iter().for_each(|node| run.world.kill(run.machine_of(node)));
    let at = address_of(moves);
    run.settings = vec![("listeners", format!("PLAINTEXT://{at}:9092,CONTROLLER://{at}:9094"))];
    run.start(moves);
    run.settings.clear();
    for round in 0.. {
        run.world.run_for(Duration::from_secs(2));
        if run.active_for(stays) == moves {
            break;
        }
        assert!(round < 20, "the moved controller was never elected");
        run.world.kill(run.machine_of(stays));
        run.start(stays);
    }
    let before = log_of(&run, away);
    run.start(away);
    run.world.run_for(Duration::from_secs(3));
    assert_ne!(log_of(&run, away), before);
}
