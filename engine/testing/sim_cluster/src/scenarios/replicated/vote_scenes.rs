//! Votes that are given and taken at an awkward time, played step by step on whole nodes.

use super::controller_scenes::log_of;
use super::scenes::{WIDE, calmed};
use super::*;
use crate::clients::peer::Peer;
use client::{Connection, Settings};
use model::{ErrorCode, LeaderEpoch};
use wire::messages::*;

/// A disk that no node has. A scene fetches in its name.
const MADE_UP: TopicId = TopicId([7; 16]);

/// Asks for a vote for a disk of a controller that is reached where another one is.
pub(super) fn giving(voter_id: i32, disk: TopicId, reached_at: i32) -> AddRaftVoterRequest {
    let host = address_of(reached_at).to_string();
    AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: 10_000,
        voter_id,
        voter_directory_id: disk,
        listeners: vec![ControllerListener { name: String::new(), host, port: PORT }],
    }
}

async fn connect(node: i32) -> Connection {
    let at = format!("{}:{PORT}", address_of(node));
    Connection::open(&at, &Settings::plaintext("operator")).await.unwrap()
}

async fn give_at(node: i32, asked: AddRaftVoterRequest) -> ErrorCode {
    let told: AddRaftVoterResponse = connect(node).await.ask(&asked).await.unwrap();
    ErrorCode::from_code(told.error_code)
}

async fn take_at(node: i32, voter_id: i32) {
    let asked = RemoveRaftVoterRequest { cluster_id: None, voter_id, ..Default::default() };
    let told: RemoveRaftVoterResponse = connect(node).await.ask(&asked).await.unwrap();
    assert_eq!(told.error_code, 0, "{told:?}");
}

/// Tells the active controller for ever that `MADE_UP` has the whole log.
async fn follow_as<T>(replica_id: i32, mut active: Peer) -> T {
    loop {
        let told: DescribeQuorumResponse =
            active.ask(&DescribeQuorumRequest::of_metadata(), 2).await.unwrap();
        let told = told.metadata().unwrap();
        let ends = told.current_voters.iter().map(|voter| voter.log_end_offset);
        let partition = LogFetchPartition {
            current_leader_epoch: Some(LeaderEpoch(told.leader_epoch)),
            fetch_offset: ends.max().unwrap(),
            last_fetched_epoch: told.leader_epoch,
            replica_directory_id: MADE_UP,
            ..Default::default()
        };
        let asked = LogFetchRequest {
            max_wait_ms: 10,
            topics: vec![LogFetchTopic {
                topic_id: METADATA_TOPIC_ID,
                partitions: vec![partition],
            }],
            replica_state: ReplicaState { replica_id, replica_epoch: -1 },
            ..Default::default()
        };
        let _: LogFetchResponse = active.ask(&asked, 17).await.unwrap();
    }
}

impl Run {
    /// The active controller, and the two others.
    fn roles(&mut self) -> [i32; 3] {
        let active = self.active_for(1);
        [active, active % 3 + 1, (active + 1) % 3 + 1]
    }

    fn machine_of(&self, node: i32) -> MachineNumber {
        self.members[node as usize - 1].machine
    }

    /// The disk with which a controller votes.
    fn vote_of(&self, node: i32) -> Option<TopicId> {
        let Controllers::Own(own) = &self.controllers else { panic!("they are a model") };
        own.votes.borrow().get(&node).copied()
    }

    /// A controller's vote is taken; then it is killed, and loses its log.
    fn retire(&mut self, active: i32, node: i32) {
        self.visit(async move |_| take_at(active, node).await);
        self.world.run_for(Duration::from_millis(200));
        self.world.kill(self.machine_of(node));
        self.members[node as usize - 1].disk.lose(Path::new("/metadata"));
    }
}

#[test]
fn a_vote_is_given_only_by_who_is_active_from_the_request_on() {
    let mut run = calmed(Run::new(0, true));
    let [active, second, third] = run.roles();
    let at_second = async move |_| give_at(second, giving(9, MADE_UP, third)).await;
    assert_eq!(run.visit(at_second), ErrorCode::NotLeaderOrFollower);
    let at_active = async move |_| give_at(active, giving(9, MADE_UP, third)).await;
    let told = run.visit_while(at_active, |run| {
        run.world.run_for(Duration::from_millis(100));
        run.world.pause(run.machine_of(active), Duration::from_secs(1));
    });
    assert_eq!(told, ErrorCode::NotLeaderOrFollower);
}

#[test]
fn a_request_that_has_waited_takes_no_vote_of_a_disk_that_lives() {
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
    let asked = give_at(active, giving(away, MADE_UP, third));
    let told = run.visit_while(
        async move |_| runtime::race(asked, late).await,
        |run| {
            run.world.run_for(Duration::from_millis(100));
            run.start(away);
        },
    );
    run.world.run_for(Duration::from_millis(50));
    assert_eq!((told, run.vote_of(away)), (ErrorCode::DuplicateVoter, before));
}

#[test]
fn a_new_disk_that_has_seen_the_former_ones_vote_asks_for_it_after_a_start() {
    let mut run = calmed(Run::new(0, true));
    let [active, new, third] = run.roles();
    // So who tells it of its cluster does not name it.
    run.retire(active, new);
    run.start(new);
    run.world.run_for(Duration::from_secs(1));
    let peer = run.controller_of(active);
    let lives = async move {
        assert_eq!(give_at(active, giving(new, MADE_UP, third)).await, ErrorCode::None);
        timer::sleep(Duration::from_secs(2)).await;
    };
    run.visit_while(
        async move |_| runtime::race(lives, follow_as(new, peer)).await,
        |run| {
            run.world.run_for(Duration::from_secs(1));
            assert_eq!(run.vote_of(new), Some(MADE_UP));
            run.world.cut_power(run.machine_of(new));
        },
    );
    // The first half of what it has asked for.
    run.visit(async move |_| take_at(active, new).await);
    run.start(new);
    run.until_it_votes(new);
}

#[test]
fn a_vote_that_was_taken_long_ago_is_not_asked_for_by_who_copies_a_long_log() {
    let mut run = Run::new(0, true);
    run.settings = vec![
        ("metadata.log.max.record.bytes.between.snapshots", (1 << 26).to_string()),
        ("controller.quorum.fetch.timeout.ms", "4000".to_owned()),
    ];
    let mut run = calmed(run);
    let [active, new, _] = run.roles();
    // More than one fetch brings.
    run.visit(async move |_| {
        let mut connection = connect(active).await;
        for round in 0..400 {
            let value = Some(vec![format!("0:{}", 1_000_000 + round); 3_000].join(","));
            let name = "leader.replication.throttled.replicas".to_owned();
            let resource = AlterConfigsResource {
                resource_type: 2,
                resource_name: WIDE.to_owned(),
                configs: vec![AlterableConfig { name, value }],
            };
            let asked = AlterConfigsRequest { resources: vec![resource], validate_only: false };
            let told: AlterConfigsResponse = connection.ask(&asked).await.unwrap();
            assert_eq!(told.responses[0].error_code, 0, "{told:?}");
        }
    });
    run.retire(active, new);
    // It looks at its place between two fetches.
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
fn a_disk_that_had_the_whole_log_and_is_gone_gets_no_vote() {
    let mut run = calmed(Run::new(0, true));
    let [active, _, third] = run.roles();
    let peer = run.controller_of(active);
    let told = run.visit(async move |_| {
        runtime::race(timer::sleep(Duration::from_millis(100)), follow_as(9, peer)).await;
        give_at(active, AddRaftVoterRequest { timeout_ms: 500, ..giving(9, MADE_UP, third) }).await
    });
    assert_eq!((told, run.vote_of(9)), (ErrorCode::RequestTimedOut, None));
}

#[test]
fn a_new_disk_that_got_the_vote_unnoticed_does_not_ask_again_once_it_is_taken() {
    let mut run = calmed(Run::new(0, true));
    let [active, new, _] = run.roles();
    let former = run.vote_of(new).unwrap();
    run.world.kill(run.machine_of(new));
    run.members[new as usize - 1].disk.lose(Path::new("/metadata"));
    run.start(new);
    run.wait("a new vote", |run| run.vote_of(new).is_some_and(|disk| disk != former));
    run.world.kill(run.machine_of(new));
    assert!(run.members[new as usize - 1].kept().contains(&former.to_string()), "it has noticed");
    run.visit(async move |_| take_at(active, new).await);
    run.start(new);
    run.world.run_for(Duration::from_secs(3));
    assert_eq!(run.vote_of(new), None);
}

#[test]
fn a_controller_without_a_vote_finds_the_active_one_that_has_moved() {
    let mut run = calmed(Run::new(0, true));
    let [stays, moves, away] = run.roles();
    run.visit(async move |_| take_at(stays, away).await);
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
        assert!(round < 20, "it is never elected");
        run.world.kill(run.machine_of(stays));
        run.start(stays);
    }
    let before = log_of(&run, away);
    run.start(away);
    run.world.run_for(Duration::from_secs(3));
    assert_ne!(log_of(&run, away), before);
}
