//! Members of a classic consumer group that consume and commit. They check that committed offsets
//! never decrease.

use crate::clients::peer::Peer;
use crate::shared::{PLAIN, Phase, Shared, TOPICS, is_transient_error};
use model::ErrorCode;
use runtime::timer;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse,
    SyncGroupAssignment, SyncGroupRequest, SyncGroupResponse,
};

const GROUP: &str = "readers";
const SESSION_MS: i32 = 300;

/// The acknowledged commits of the group's members.
#[derive(Default)]
pub(crate) struct GroupOffsets {
    /// For each partition, the highest offset whose commit was acknowledged.
    committed: RefCell<BTreeMap<i32, i64>>,
}

struct Member {
    shared: Rc<Shared>,
    offsets: Rc<GroupOffsets>,
    peer: Peer,
    process: u64,
    id: String,
    generation: i32,
}

/// Runs a member that joins, consumes and commits until the final read phase.
pub(crate) async fn take_part(shared: Rc<Shared>, offsets: Rc<GroupOffsets>, process: u64) {
    let peer = Peer::new(&shared);
    let mut member = Member { shared, offsets, peer, process, id: String::new(), generation: -1 };
    while member.shared.phase.get() != Phase::Reading {
        if member.shared.in_fault_phase() && member.shared.one_in(20) {
            // Simulate a restart of the client process.
            member.id.clear();
            member.peer.close();
            member.shared.sleep_up_to(200).await;
        }
        let Some(assigned) = member.join().await else {
            member.shared.sleep_up_to(20).await;
            continue;
        };
        member.read(&assigned).await;
    }
}

impl Member {
    /// Joins and syncs. Returns the assigned partitions, or `None` if the caller must retry.
    async fn join(&mut self) -> Option<Vec<i32>> {
        self.shared.set_activity(self.process, "joins");
        let protocol = JoinGroupProtocol { name: "p".to_owned(), metadata: Vec::new() };
        let request = JoinGroupRequest {
            group_id: GROUP.to_owned(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: SESSION_MS,
            member_id: self.id.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let joined: JoinGroupResponse = self.peer.request(&request, 5).await?;
        match ErrorCode::from_code(joined.error_code) {
            ErrorCode::None => {}
            ErrorCode::MemberIdRequired => {
                self.id = joined.member_id;
                return None;
            }
            ErrorCode::UnknownMemberId => {
                self.id.clear();
                return None;
            }
            error => {
                assert!(
                    is_transient_error(error) || error == ErrorCode::RebalanceInProgress,
                    "{error:?}"
                );
                return None;
            }
        }
        (self.id, self.generation) = (joined.member_id, joined.generation_id);
        let members: Vec<String> =
            joined.members.iter().map(|member| member.member_id.clone()).collect();
        let share = |number: usize| -> Vec<u8> {
            let of_it = |partition: &i32| *partition as usize % members.len() == number;
            (0..TOPICS[2].1).filter(of_it).map(|partition| partition as u8).collect()
        };
        // Only the group leader receives the member list.
        let assignments = members.iter().enumerate().map(|(number, id)| SyncGroupAssignment {
            member_id: id.clone(),
            assignment: share(number),
        });
        let request = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        let synced: SyncGroupResponse = self.peer.request(&request, 3).await?;
        match ErrorCode::from_code(synced.error_code) {
            ErrorCode::None => {
                self.shared.count(|outcome| outcome.joins += 1);
                Some(synced.assignment.iter().map(|partition| i32::from(*partition)).collect())
            }
            _ => None,
        }
    }

    /// Consumes and commits until the group rebalances or a request fails.
    async fn read(&mut self, assigned: &[i32]) -> Option<()> {
        let mut positions = BTreeMap::new();
        for partition in assigned {
            let before = self.offsets.committed.borrow().get(partition).copied().unwrap_or(0);
            let (error, at) = self.peer.committed(GROUP, PLAIN, *partition).await?;
            if error != ErrorCode::None {
                return None;
            }
            assert!(
                at >= before,
                "{before} was committed in {partition}, but OffsetFetch returns {at}"
            );
            positions.insert(*partition, at);
        }
        loop {
            let phase = self.shared.phase.get();
            if phase == Phase::Reading || (phase == Phase::Faults && self.shared.one_in(60)) {
                return None;
            }
            let heartbeat = HeartbeatRequest {
                group_id: GROUP.to_owned(),
                generation_id: self.generation,
                member_id: self.id.clone(),
                ..Default::default()
            };
            self.shared.set_activity(self.process, "reads as a member");
            let response: HeartbeatResponse = self.peer.request(&heartbeat, 3).await?;
            if response.error_code != 0 {
                return None;
            }
            let from: Vec<(i32, i64)> = positions.iter().map(|(p, at)| (*p, *at)).collect();
            if from.is_empty() {
                timer::sleep(Duration::from_millis(20)).await;
                continue;
            }
            let got = self.peer.fetch(PLAIN, &from, false, 4096).await?;
            for got in got {
                if got.error == ErrorCode::None && got.next > positions[&got.partition] {
                    positions.insert(got.partition, got.next);
                    self.commit(got.partition, got.next).await?;
                }
            }
            self.shared.sleep_up_to(15).await;
        }
    }

    async fn commit(&mut self, partition: i32, offset: i64) -> Option<()> {
        let before = self.offsets.committed.borrow().get(&partition).copied().unwrap_or(0);
        let who = (GROUP, &*self.id, self.generation);
        self.peer.commit(who, (PLAIN, partition), offset, 7).await?;
        // Compare with the offset from before the request, because this response may arrive after
        // that of a later owner's commit.
        assert!(offset >= before, "a member of an older generation has committed");
        let mut committed = self.offsets.committed.borrow_mut();
        let at = committed.entry(partition).or_insert(0);
        *at = offset.max(*at);
        self.shared.count(|outcome| outcome.commits += 1);
        Some(())
    }
}
