//! The stub's coordinator for groups of the classic protocol.

use runtime::notify::Notify;
use runtime::timer;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{
    JoinGroupMember, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};

const REBALANCE_IN_PROGRESS: i16 = 27;
/// The time in which the first members of a group can join one generation.
const INITIAL_REBALANCE_DELAY: Duration = Duration::from_millis(50);

#[derive(Default)]
struct State {
    generation: i32,
    is_rebalancing: bool,
    next_member: u32,
    /// The subscription of each member, and whether it has joined the next generation.
    members: BTreeMap<String, (Vec<u8>, bool)>,
    /// The members of the current generation.
    joined: Vec<JoinGroupMember>,
    assignments: Option<BTreeMap<String, Vec<u8>>>,
}

#[derive(Default)]
pub(super) struct Group {
    state: RefCell<State>,
    changed: Notify,
    /// The committed offset of each partition of the run.
    pub(super) offsets: RefCell<BTreeMap<usize, i64>>,
}

impl Group {
    pub(super) async fn join(&self, request: JoinGroupRequest) -> JoinGroupResponse {
        let (member_id, before) = {
            let state = &mut *self.state.borrow_mut();
            state.next_member += 1;
            let known = Some(request.member_id).filter(|id| !id.is_empty());
            let id = known.unwrap_or_else(|| format!("member-{}", state.next_member));
            state.members.insert(id.clone(), (request.protocols[0].metadata.clone(), true));
            (id, state.generation)
        };
        self.rebalance();
        if before == 0 {
            timer::sleep(INITIAL_REBALANCE_DELAY).await;
        }
        self.complete_join();
        self.changed.until(|| (self.state.borrow().generation > before).then_some(())).await;
        let state = self.state.borrow();
        JoinGroupResponse {
            generation_id: state.generation,
            protocol_name: Some("range".to_owned()),
            leader: state.joined[0].member_id.clone(),
            member_id,
            members: state.joined.clone(),
            ..Default::default()
        }
    }

    /// Starts the next generation if all members have joined it.
    fn complete_join(&self) {
        let state = &mut *self.state.borrow_mut();
        if state.members.is_empty() || state.members.values().any(|(_, has_joined)| !has_joined) {
            return;
        }
        state.joined.clear();
        for (id, (metadata, has_joined)) in &mut state.members {
            *has_joined = false;
            let (member_id, metadata) = (id.clone(), metadata.clone());
            state.joined.push(JoinGroupMember { member_id, metadata, ..Default::default() });
        }
        (state.is_rebalancing, state.assignments) = (false, None);
        state.generation += 1;
        self.changed.notify();
    }

    pub(super) async fn sync(&self, request: SyncGroupRequest) -> SyncGroupResponse {
        if !request.assignments.is_empty() && self.heartbeat(request.generation_id) == 0 {
            let given = request.assignments.into_iter().map(|one| (one.member_id, one.assignment));
            self.state.borrow_mut().assignments = Some(given.collect());
            self.changed.notify();
        }
        let response = || match self.heartbeat(request.generation_id) {
            0 => {
                let state = self.state.borrow();
                let own = state.assignments.as_ref()?.get(&request.member_id).cloned();
                Some(SyncGroupResponse { assignment: own?, ..Default::default() })
            }
            error_code => Some(SyncGroupResponse { error_code, ..Default::default() }),
        };
        self.changed.until(response).await
    }

    /// The error code of a heartbeat.
    pub(super) fn heartbeat(&self, generation: i32) -> i16 {
        let state = self.state.borrow();
        let is_stale = state.is_rebalancing || generation != state.generation;
        if is_stale { REBALANCE_IN_PROGRESS } else { 0 }
    }

    pub(super) fn leave(&self, member_id: &str) {
        self.state.borrow_mut().members.remove(member_id);
        self.rebalance();
        self.complete_join();
    }

    pub(super) fn rebalance(&self) {
        self.state.borrow_mut().is_rebalancing = true;
        self.changed.notify();
    }
}
