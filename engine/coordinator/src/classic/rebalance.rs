//! The rebalance of a classic group: the join phase, SyncGroup, Heartbeat and their timeouts
//! (KIP-62, KIP-389, KIP-429).

use super::group::{GroupState, InitialDelay, Member, Rebalance};
use super::refusals::{join_refused, sync_refused};
use crate::group_coordinator::{DelayedResponse, GroupCoordinator};
use crate::rebalance_event::{self as reasons, Cause, RebalanceEvent};
use crate::records::{group_record, group_value, read_group};
use crate::step::{Now, Ticket, Topics};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::{HeartbeatRequest, SyncGroupRequest, SyncGroupResponse};

impl GroupCoordinator {
    /// Handles Heartbeat. Returns `RebalanceInProgress` if the member must rejoin.
    pub fn heartbeat(&mut self, now: Now, request: &HeartbeatRequest) -> ErrorCode {
        let (id, member_id) = (&request.group_id, &request.member_id);
        if id.is_empty() {
            return ErrorCode::InvalidGroupId;
        }
        if self.is_in_consumer_group(id) {
            let response = self.classic_heartbeat_in_consumer_group(now, request);
            self.schedule_check(id);
            return response;
        }
        let Some(group) = self.find_classic_mut(id) else {
            return ErrorCode::UnknownMemberId;
        };
        let instance = request.group_instance_id.as_deref();
        if let Err(error) = group.check_member(member_id, instance) {
            return error;
        }
        if request.generation_id != group.generation {
            return ErrorCode::IllegalGeneration;
        }
        group.renew_session(member_id, now);
        match group.state {
            GroupState::Empty => ErrorCode::UnknownMemberId,
            GroupState::PreparingRebalance => ErrorCode::RebalanceInProgress,
            GroupState::CompletingRebalance | GroupState::Stable => ErrorCode::None,
        }
    }

    /// Handles SyncGroup. The leader's request carries the assignments of all members. The response
    /// is delivered to `ticket` through the effects.
    pub fn sync(
        &mut self,
        now: Now,
        request: &SyncGroupRequest,
        topics: &dyn Topics,
        ticket: Ticket,
    ) {
        if self.is_in_consumer_group(&request.group_id) {
            let synced = self.sync_in_consumer_group(now, request, topics);
            self.respond_to_sync(ticket, synced.unwrap_or_else(sync_refused));
        } else if let Err(error) = self.try_sync(now, request, ticket) {
            self.respond_to_sync(ticket, sync_refused(error));
        }
        self.schedule_check(&request.group_id);
    }

    fn try_sync(
        &mut self,
        now: Now,
        request: &SyncGroupRequest,
        ticket: Ticket,
    ) -> Result<(), ErrorCode> {
        let (id, member_id) = (&request.group_id, &request.member_id);
        if id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let group = self.find_classic_mut(id).ok_or(ErrorCode::UnknownMemberId)?;
        group.check_member(member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        let differs = |requested: &Option<String>, ours: &Option<String>| {
            requested.is_some() && ours.is_some() && requested != ours
        };
        if differs(&request.protocol_type, &group.protocol_type)
            || differs(&request.protocol_name, &group.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        match group.state {
            GroupState::Empty => Err(ErrorCode::UnknownMemberId),
            GroupState::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            GroupState::CompletingRebalance => {
                let leads = group.is_leader(member_id);
                let member = group.members.get_mut(member_id).expect("checked above");
                if let Some(before) = member.awaiting_sync.replace(ticket) {
                    self.respond_to_sync(before, sync_refused(ErrorCode::RebalanceInProgress));
                }
                if leads {
                    self.assign(now, id, request);
                }
                Ok(())
            }
            GroupState::Stable => {
                group.renew_session(member_id, now);
                let response = self.sync_response(id, member_id);
                self.respond_to_sync(ticket, response);
                Ok(())
            }
        }
    }

    /// Applies the leader's assignment, persists the group as stable, and responds to the waiting
    /// SyncGroup requests.
    fn assign(&mut self, now: Now, id: &str, request: &SyncGroupRequest) {
        let group = self.classic_mut(id);
        let mut theirs = BTreeMap::new();
        for assigned in &request.assignments {
            theirs.entry(assigned.member_id.as_str()).or_insert(&assigned.assignment);
        }
        for (member_id, member) in &mut group.members {
            let assigned = theirs.get(member_id.as_str());
            member.assignment = assigned.map_or_else(Vec::new, |bytes| (*bytes).clone());
        }
        group.sync_deadline = None;
        group.set_state(GroupState::Stable, now.unix_ms);
        let mut waiting = Vec::new();
        for (member_id, member) in &mut group.members {
            member.expires_at = now.ms + member.session_timeout_ms;
            waiting.extend(member.awaiting_sync.take().map(|ticket| (ticket, member_id.clone())));
        }
        self.store(id);
        for (ticket, member_id) in waiting {
            let response = self.sync_response(id, &member_id);
            self.respond_to_sync(ticket, response);
        }
    }

    pub(super) fn sync_response(&self, id: &str, member_id: &str) -> SyncGroupResponse {
        let group = self.classic(id);
        SyncGroupResponse {
            protocol_type: group.protocol_type.clone(),
            protocol_name: group.protocol.clone(),
            assignment: group.members[member_id].assignment.clone(),
            ..Default::default()
        }
    }

    pub(super) fn respond_to_sync(&mut self, ticket: Ticket, response: SyncGroupResponse) {
        self.effects.responses.push((ticket, DelayedResponse::Sync(response)));
    }

    pub(crate) fn check_classic_timeouts(&mut self, now: Now, id: &str) {
        let group = self.classic_mut(id);
        let pending_before = group.pending.len();
        group.pending.retain(|_, until| *until > now.ms);
        let pending_gone = group.pending.len() < pending_before;
        let expired = |(id, member): (&String, &Member)| {
            (member.can_expire() && member.expires_at <= now.ms).then(|| id.clone())
        };
        let gone: Vec<String> = group.members.iter().filter_map(expired).collect();
        for member in gone {
            self.remove_member(now, id, &member, reasons::SESSION_EXPIRED);
        }
        let group = self.classic_mut(id);
        if group.sync_deadline.is_some_and(|by| by <= now.ms) {
            group.sync_deadline = None;
            if group.is(GroupState::CompletingRebalance) {
                let late =
                    |(id, m): (&String, &Member)| m.awaiting_sync.is_none().then(|| id.clone());
                let late: Vec<String> = group.members.iter().filter_map(late).collect();
                for member in late {
                    self.remove_member(now, id, &member, reasons::SYNC_EXPIRED);
                }
            }
        }
        if pending_gone {
            self.complete_if_all_joined(now, id);
        }
        let delay_ms = self.config.initial_rebalance_delay_ms;
        let group = self.classic_mut(id);
        if let Some(rebalance) = group.rebalance
            && rebalance.ends_at <= now.ms
        {
            match rebalance.initial {
                Some(delay) if delay.new_member_added && delay.remaining_ms > 0 => {
                    let wait = delay_ms.min(delay.remaining_ms);
                    let remaining_ms = delay.remaining_ms - wait;
                    let initial = Some(InitialDelay { remaining_ms, new_member_added: false });
                    let ends_at = now.ms + wait;
                    group.rebalance = Some(Rebalance { ends_at, initial });
                }
                _ => self.complete_join(now, id),
            }
        }
    }

    /// Responds to the member's waiting JoinGroup and SyncGroup requests with
    /// `RebalanceInProgress`, so that it rejoins.
    pub(crate) fn force_rejoin(&mut self, member_id: &str, member: &Member) {
        if let Some(ticket) = member.awaiting_join {
            self.respond_to_join(ticket, join_refused(member_id, ErrorCode::RebalanceInProgress));
        }
        if let Some(ticket) = member.awaiting_sync {
            self.respond_to_sync(ticket, sync_refused(ErrorCode::RebalanceInProgress));
        }
    }

    /// Emits a GroupMetadata record with the group's current state.
    pub(crate) fn store(&mut self, id: &str) {
        let group = self.classic_mut(id);
        let value = group.value();
        group.stored = Some(value.clone());
        self.effects.records.push(group_record(id, Some(value)));
    }

    /// Rewrites the group's latest record with a static member's new id. Otherwise a coordinator
    /// that loads the log before the rebalance completes would fence that member, which is fatal to
    /// its client.
    pub(super) fn store_renamed(&mut self, id: &str, old_id: &str, new_id: &str) {
        let group = self.classic_mut(id);
        let Some(Ok(mut stored)) = group.stored.as_deref().map(read_group) else { return };
        let Some(member) = stored.members.iter_mut().find(|one| one.member_id == old_id) else {
            return;
        };
        new_id.clone_into(&mut member.member_id);
        if stored.leader.as_deref() == Some(old_id) {
            stored.leader = Some(new_id.to_owned());
        }
        let value = group.stored.insert(group_value(&stored)).clone();
        self.effects.records.push(group_record(id, Some(value)));
    }

    /// Starts a rebalance or continues the current one, and completes the join phase if all members
    /// have joined.
    pub(crate) fn prepare_rebalance(&mut self, now: Now, id: &str, cause: Cause<'_>) {
        let delay = self.config.initial_rebalance_delay_ms;
        let group = self.classic_mut(id);
        let mut interrupted = Vec::new();
        if group.is(GroupState::CompletingRebalance) {
            for member in group.members.values_mut() {
                member.assignment.clear();
                if let Some(ticket) = member.awaiting_sync.take() {
                    // The member sent no heartbeats while it waited for this response, so restart
                    // its session.
                    member.expires_at = now.ms + member.session_timeout_ms;
                    interrupted.push(ticket);
                }
            }
        }
        group.sync_deadline = None;
        if !group.is(GroupState::PreparingRebalance) {
            let timeout = group.max_rebalance_timeout_ms();
            group.rebalance = Some(if group.is(GroupState::Empty) {
                let remaining_ms = timeout.saturating_sub(delay);
                let initial = Some(InitialDelay { remaining_ms, new_member_added: false });
                Rebalance { ends_at: now.ms + delay, initial }
            } else {
                Rebalance { ends_at: now.ms + timeout, initial: None }
            });
            group.set_state(GroupState::PreparingRebalance, now.unix_ms);
            let next = group.generation.checked_add(1).unwrap_or(1);
            self.effects.rebalances.push(RebalanceEvent::new("classic", id, next, cause));
        }
        for ticket in interrupted {
            self.respond_to_sync(ticket, sync_refused(ErrorCode::RebalanceInProgress));
        }
        self.complete_if_all_joined(now, id);
    }

    pub(super) fn complete_if_all_joined(&mut self, now: Now, id: &str) {
        let group = self.classic(id);
        let delays = self.config.initial_rebalance_delay_ms > 0
            && group.rebalance.is_some_and(|rebalance| rebalance.initial.is_some());
        if group.is(GroupState::PreparingRebalance) && group.all_joined() && !delays {
            self.complete_join(now, id);
        }
    }

    /// Ends the join phase. Dynamic members that have not rejoined are removed, and the group moves
    /// to the next generation.
    fn complete_join(&mut self, now: Now, id: &str) {
        let group = self.classic_mut(id);
        assert!(group.is(GroupState::PreparingRebalance), "the group is in the join phase");
        let absent = |(id, m): (&String, &Member)| {
            (m.awaiting_join.is_none() && m.instance_id.is_none()).then(|| id.clone())
        };
        let absent: Vec<String> = group.members.iter().filter_map(absent).collect();
        for member in absent {
            group.remove(&member);
        }
        if !group.members.is_empty() && !group.elect_leader() {
            // Only static members remain, and none has rejoined. Keep waiting until one rejoins or
            // their sessions expire.
            let ends_at = now.ms + group.max_rebalance_timeout_ms().max(1);
            group.rebalance = Some(Rebalance { ends_at, initial: None });
            return;
        }
        group.rebalance = None;
        group.generation = group.generation.checked_add(1).unwrap_or(1);
        if group.members.is_empty() {
            group.protocol = None;
            group.leader = None;
            group.set_state(GroupState::Empty, now.unix_ms);
            self.store(id);
            return;
        }
        group.protocol = group.elect_protocol();
        assert!(group.protocol.is_some(), "the members have a protocol in common");
        group.set_state(GroupState::CompletingRebalance, now.unix_ms);
        group.sync_deadline = Some(now.ms + group.max_rebalance_timeout_ms());
        let mut joined = Vec::new();
        for (member_id, member) in &mut group.members {
            member.is_new = false;
            member.expires_at = now.ms + member.session_timeout_ms;
            if let Some(ticket) = member.awaiting_join.take() {
                joined.push((ticket, member_id.clone()));
            }
        }
        for (ticket, member_id) in joined {
            let response = self.join_response(id, &member_id);
            self.respond_to_join(ticket, response);
        }
    }

    /// Removes a member, fails its waiting requests, and starts or continues a rebalance.
    pub(crate) fn remove_member(
        &mut self,
        now: Now,
        id: &str,
        member_id: &str,
        reason: &'static str,
    ) {
        let group = self.classic_mut(id);
        let Some(member) = group.remove(member_id) else { return };
        let state = group.state;
        if let Some(ticket) = member.awaiting_join {
            self.respond_to_join(ticket, join_refused(member_id, ErrorCode::UnknownMemberId));
        }
        if let Some(ticket) = member.awaiting_sync {
            self.respond_to_sync(ticket, sync_refused(ErrorCode::UnknownMemberId));
        }
        match state {
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(now, id, (reason, Some(member_id)))
            }
            GroupState::PreparingRebalance => self.complete_if_all_joined(now, id),
            GroupState::Empty => {}
        }
    }
}
