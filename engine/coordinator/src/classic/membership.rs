//! JoinGroup and LeaveGroup for classic groups, including static membership (KIP-62, KIP-345,
//! KIP-394, KIP-814).

use super::group::{ClassicGroup, GROUP_BYTES_MAX, GroupState, Member, Rebalance};
use super::refusals::{join_refused, sync_refused};
use crate::group_coordinator::{DelayedResponse, GroupCoordinator};
use crate::rebalance_event as reasons;
use crate::step::{Client, Now, Ticket, Topics};
use model::ErrorCode;
use wire::messages::{
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, LeavingMember,
    LeftMember,
};

/// The maximum number of protocols in a JoinGroup request. Clients send one to three.
const PROTOCOLS_MAX: usize = 100;
/// The maximum number of pending members in a group: ids that were issued but have not joined yet.
const PENDING_MAX: usize = 10_000;
/// The time after which a new member expires if its first join phase has not completed.
const NEW_MEMBER_JOIN_TIMEOUT_MS: u64 = 5 * 60 * 1000;
/// From this JoinGroup version on, a new dynamic member must rejoin with the id that the
/// coordinator issued (KIP-394).
pub(crate) const MEMBER_ID_REQUIRED_SINCE: i16 = 4;
/// From this JoinGroup version on, the response can make the leader skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_SINCE: i16 = 9;

pub(crate) fn protocols_of(request: &JoinGroupRequest) -> Vec<(String, Vec<u8>)> {
    request.protocols.iter().map(|p| (p.name.clone(), p.metadata.clone())).collect()
}

impl GroupCoordinator {
    /// Handles JoinGroup. The response is delivered to `ticket` through the effects, either
    /// immediately or when the join phase completes.
    pub fn join(
        &mut self,
        now: Now,
        version: i16,
        request: &JoinGroupRequest,
        client: &Client,
        topics: &dyn Topics,
        ticket: Ticket,
    ) {
        let (id, earlier) = (request.group_id.as_str(), self.effects.rebalances.len());
        self.close_streams_group(now, id);
        if self.is_share_group(id) || self.is_streams_group(id) {
            let refused = join_refused(&request.member_id, ErrorCode::InconsistentGroupProtocol);
            self.respond_to_join(ticket, refused);
            return;
        }
        if self.is_in_consumer_group(id) {
            let response = self.join_consumer_group(now, version, request, client, topics);
            self.respond_to_join(ticket, response);
            self.note_client_reason(earlier, request.reason.as_deref());
            self.schedule_check(id);
            return;
        }
        if self.groups.get(id).is_some_and(|group| group.consumer().is_some()) {
            self.downgrade_consumer_group(now, id, topics);
        }
        if let Err(error) = self.try_join(now, version, request, client, ticket) {
            let member_id = &request.member_id;
            self.respond_to_join(ticket, join_refused(member_id, error));
        }
        self.note_client_reason(earlier, request.reason.as_deref());
        self.schedule_check(&request.group_id);
    }

    /// Checks that the request's session timeout and number of protocols are within the limits.
    pub(crate) fn check_session(&self, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
        let allowed = self.config.session_timeout_ms_min..=self.config.session_timeout_ms_max;
        if !allowed.contains(&request.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        match request.protocols.len() {
            ..=PROTOCOLS_MAX => Ok(()),
            _ => Err(ErrorCode::InconsistentGroupProtocol),
        }
    }

    /// Validates a JoinGroup request against the group's protocols and size limits.
    fn check_join(&self, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
        let id = &request.group_id;
        if id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        self.check_session(request)?;
        let protocols = protocols_of(request);
        let known = self.find_classic(id);
        let fits = match known {
            Some(group) => group.accepts(&request.protocol_type, &protocols),
            None => !request.protocol_type.is_empty() && !protocols.is_empty(),
        };
        let is_known_member = known.is_some_and(|group| {
            group.members.contains_key(&request.member_id)
                || group.pending.contains_key(&request.member_id)
        });
        if request.member_id.is_empty() {
            if !fits {
                return Err(ErrorCode::InconsistentGroupProtocol);
            }
        } else if known.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        } else if !fits {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if !is_known_member && known.is_some_and(|g| self.is_full(g, request)) {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        if !self.has_capacity_for(id) {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let own: usize = protocols.iter().map(|(name, bytes)| name.len() + bytes.len()).sum();
        let others = known.map_or(0, |group| {
            // A returning static member replaces its old entry, so that entry is not counted.
            let instance = request.group_instance_id.as_ref();
            let replaced = instance.and_then(|instance| group.static_members.get(instance));
            group.bytes_without(replaced.unwrap_or(&request.member_id))
        });
        if others + own > GROUP_BYTES_MAX {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        Ok(())
    }

    fn try_join(
        &mut self,
        now: Now,
        version: i16,
        request: &JoinGroupRequest,
        client: &Client,
        ticket: Ticket,
    ) -> Result<(), ErrorCode> {
        self.check_join(request)?;
        let id = &request.group_id;
        let session_timeout_ms = request.session_timeout_ms as u64;
        let new_member = Member {
            instance_id: request.group_instance_id.clone(),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            rebalance_timeout_ms: u64::try_from(request.rebalance_timeout_ms)
                .unwrap_or(session_timeout_ms),
            session_timeout_ms,
            protocols: protocols_of(request),
            is_new: true,
            awaiting_join: Some(ticket),
            expires_at: now.ms + NEW_MEMBER_JOIN_TIMEOUT_MS,
            ..Member::default()
        };
        if request.member_id.is_empty() {
            self.join_without_member_id(now, version, request, (client, new_member), ticket);
            return Ok(());
        }
        let member_id = &request.member_id;
        let group = self.classic_mut(id);
        if group.pending.contains_key(member_id) {
            group.pending.remove(member_id);
            self.add_and_rebalance(now, id, member_id, &request.protocol_type, new_member);
            return Ok(());
        }
        group.check_member(member_id, request.group_instance_id.as_deref())?;
        let same = group.members[member_id].protocols == new_member.protocols;
        let is_leader = group.is_leader(member_id);
        let is_settled = match group.state {
            GroupState::CompletingRebalance => same,
            GroupState::Stable => same && !is_leader,
            GroupState::PreparingRebalance | GroupState::Empty => false,
        };
        if is_settled {
            // The member missed the JoinGroup response. Resend it without a rebalance.
            group.renew_session(member_id, now);
            let response = self.join_response(id, member_id);
            self.respond_to_join(ticket, response);
            return Ok(());
        }
        self.rejoin(now, id, member_id, new_member, ticket);
        Ok(())
    }

    /// Handles the JoinGroup request of a member that has no member id yet.
    fn join_without_member_id(
        &mut self,
        now: Now,
        version: i16,
        request: &JoinGroupRequest,
        (client, new_member): (&Client, Member),
        ticket: Ticket,
    ) {
        let (id, session_timeout_ms) = (&request.group_id, new_member.session_timeout_ms);
        let prefix = request.group_instance_id.as_ref().unwrap_or(&client.id);
        let member_id = self.new_member_id(prefix);
        let group = self.classic_or_new(now, id);
        if let Some(instance) = &request.group_instance_id {
            if let Some(old_id) = group.static_members.get(instance).cloned() {
                self.replace_static(now, version, id, &old_id, &member_id, new_member, ticket);
                return;
            }
        } else if version >= MEMBER_ID_REQUIRED_SINCE {
            group.pending.insert(member_id.clone(), now.ms + session_timeout_ms);
            let response = join_refused(&member_id, ErrorCode::MemberIdRequired);
            self.respond_to_join(ticket, response);
            return;
        }
        self.add_and_rebalance(now, id, &member_id, &request.protocol_type, new_member);
    }

    fn is_full(&self, group: &ClassicGroup, request: &JoinGroupRequest) -> bool {
        let replaces = request
            .group_instance_id
            .as_ref()
            .is_some_and(|instance| group.static_members.contains_key(instance));
        !replaces
            && (group.members.len() + group.pending.len() >= self.config.group_size_max
                || group.pending.len() >= PENDING_MAX)
    }

    fn add_and_rebalance(
        &mut self,
        now: Now,
        id: &str,
        member_id: &str,
        protocol_type: &str,
        member: Member,
    ) {
        let group = self.classic_mut(id);
        group.add(member_id, protocol_type, member);
        if let Some(Rebalance { initial: Some(delay), .. }) = &mut group.rebalance {
            delay.new_member_added = true;
        }
        self.prepare_rebalance(now, id, (reasons::JOINED, Some(member_id)));
    }

    /// Updates an existing member from its new JoinGroup request, and starts or continues a
    /// rebalance.
    fn rejoin(&mut self, now: Now, id: &str, member_id: &str, new: Member, ticket: Ticket) {
        let group = self.classic_mut(id);
        let member = group.members.get_mut(member_id).expect("checked by the caller");
        let reason = match member.protocols == new.protocols {
            true => reasons::LEADER_REJOINED,
            false => reasons::SUBSCRIPTION_CHANGED,
        };
        member.protocols = new.protocols;
        member.rebalance_timeout_ms = new.rebalance_timeout_ms;
        member.session_timeout_ms = new.session_timeout_ms;
        member.client_id = new.client_id;
        member.client_host = new.client_host;
        let before = member.awaiting_join.replace(ticket);
        group.renew_session(member_id, now);
        if let Some(before) = before {
            // The new request supersedes the member's earlier JoinGroup request.
            let response = join_refused(member_id, ErrorCode::RebalanceInProgress);
            self.respond_to_join(before, response);
        }
        self.prepare_rebalance(now, id, (reason, Some(member_id)));
    }

    /// Gives a returning static member a new member id and fences the old id. There is no rebalance
    /// if the group is stable and the selected protocol stays the same.
    fn replace_static(
        &mut self,
        now: Now,
        version: i16,
        id: &str,
        old_id: &str,
        new_id: &str,
        new: Member,
        ticket: Ticket,
    ) {
        let group = self.classic_mut(id);
        let was_leader = group.is_leader(old_id);
        let mut member = group.members.remove(old_id).expect("every instance id maps to a member");
        let (joining, syncing) = (member.awaiting_join.take(), member.awaiting_sync.take());
        let is_stable = group.is(GroupState::Stable);
        member.protocols = new.protocols;
        member.rebalance_timeout_ms = new.rebalance_timeout_ms;
        member.session_timeout_ms = new.session_timeout_ms;
        (member.client_id, member.client_host) = (new.client_id, new.client_host);
        group.members.insert(new_id.to_owned(), member);
        let instance = new.instance_id.expect("only static members are replaced");
        group.static_members.insert(instance, new_id.to_owned());
        if was_leader {
            group.leader = Some(new_id.to_owned());
        }
        group.renew_session(new_id, now);
        let skips_rebalance = is_stable && group.elect_protocol() == group.protocol;
        if let Some(joining) = joining {
            self.respond_to_join(joining, join_refused(old_id, ErrorCode::FencedInstanceId));
        }
        if let Some(syncing) = syncing {
            self.respond_to_sync(syncing, sync_refused(ErrorCode::FencedInstanceId));
        }
        let group = self.classic_mut(id);
        if !skips_rebalance {
            let member = group.members.get_mut(new_id).expect("inserted above");
            member.awaiting_join = Some(ticket);
            self.store_renamed(id, old_id, new_id);
            self.prepare_rebalance(now, id, (reasons::STATIC_MEMBER_REJOINED, Some(new_id)));
            return;
        }
        self.store(id);
        let mut response = self.join_response(id, new_id);
        if was_leader {
            if version >= SKIP_ASSIGNMENT_SINCE {
                response.skip_assignment = true;
            } else {
                // An older client cannot skip the assignment. Return the old id as the leader, so
                // that the member does not act as leader.
                response.leader = old_id.to_owned();
                response.members = Vec::new();
            }
        }
        self.respond_to_join(ticket, response);
    }

    /// Builds a successful JoinGroup response from the group's current state.
    pub(super) fn join_response(&self, id: &str, member_id: &str) -> JoinGroupResponse {
        let group = self.classic(id);
        let leads = group.is_leader(member_id);
        JoinGroupResponse {
            generation_id: group.generation,
            protocol_type: group.protocol_type.clone(),
            protocol_name: group.protocol.clone(),
            leader: group.leader.clone().unwrap_or_default(),
            member_id: member_id.to_owned(),
            members: if leads { group.metadata_of_all() } else { Vec::new() },
            ..Default::default()
        }
    }

    pub(super) fn respond_to_join(&mut self, ticket: Ticket, response: JoinGroupResponse) {
        self.effects.responses.push((ticket, DelayedResponse::Join(response)));
    }

    /// Handles LeaveGroup. An administrator can remove a static member by its instance id.
    pub fn leave(
        &mut self,
        now: Now,
        version: i16,
        request: &LeaveGroupRequest,
        topics: &dyn Topics,
    ) -> LeaveGroupResponse {
        let id = &request.group_id;
        if id.is_empty() {
            let error_code = ErrorCode::InvalidGroupId.code();
            return LeaveGroupResponse { error_code, ..Default::default() };
        }
        if version < 3 {
            let error = self.leave_one(now, id, &request.member_id, None, topics);
            return LeaveGroupResponse { error_code: error.code(), ..Default::default() };
        }
        let leave = |member: &LeavingMember| {
            let instance = member.group_instance_id.as_deref();
            let earlier = self.effects.rebalances.len();
            let error = self.leave_one(now, id, &member.member_id, instance, topics);
            self.note_client_reason(earlier, member.reason.as_deref());
            LeftMember {
                member_id: member.member_id.clone(),
                group_instance_id: member.group_instance_id.clone(),
                error_code: error.code(),
            }
        };
        let members = request.members.iter().map(leave).collect();
        LeaveGroupResponse { members, ..Default::default() }
    }

    /// Adds a request's reason to the rebalances that have started after the first `earlier`.
    fn note_client_reason(&mut self, earlier: usize, reason: Option<&str>) {
        for rebalance in &mut self.effects.rebalances[earlier..] {
            rebalance.client_reason = reason.map(str::to_owned);
        }
    }

    fn leave_one(
        &mut self,
        now: Now,
        id: &str,
        member_id: &str,
        instance: Option<&str>,
        topics: &dyn Topics,
    ) -> ErrorCode {
        if self.groups.get(id).is_some_and(|group| group.consumer().is_some()) {
            return self.leave_from_consumer_group(now, id, member_id, instance, topics);
        }
        let Some(group) = self.find_classic_mut(id) else { return ErrorCode::UnknownMemberId };
        // A pending member owns no instance id, so ignore the one in the request.
        let is_pending = group.pending.contains_key(member_id);
        let member_id = match instance
            .filter(|_| !is_pending)
            .map(|instance| group.static_members.get(instance))
        {
            // An administrator sends only the instance id.
            Some(Some(known)) if member_id.is_empty() => known.clone(),
            Some(None) => return ErrorCode::UnknownMemberId,
            Some(Some(known)) if known != member_id => return ErrorCode::FencedInstanceId,
            _ => member_id.to_owned(),
        };
        if group.pending.remove(&member_id).is_some() {
            self.complete_if_all_joined(now, id);
        } else if group.members.contains_key(&member_id) {
            self.remove_member(now, id, &member_id, reasons::LEFT);
        } else {
            return ErrorCode::UnknownMemberId;
        }
        self.schedule_check(id);
        ErrorCode::None
    }
}
