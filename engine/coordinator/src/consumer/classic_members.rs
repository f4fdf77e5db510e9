//! Classic-protocol members of a consumer group. They send JoinGroup, SyncGroup and Heartbeat as
//! usual, but the coordinator computes and reconciles their assignments as for any other member.
//! None of them is a group leader.

use super::group::ConsumerGroup;
use super::member::{ClassicMember, Member, MemberMetadata, MemberState};
use super::migration::{by_id, by_name};
use super::records;
use super::refused::Refused;
use crate::classic::group::CONSUMER;
use crate::classic::membership::{MEMBER_ID_REQUIRED_SINCE, protocols_of};
use crate::classic::refusals::join_refused;
use crate::group_coordinator::{Effects, GroupCoordinator};
use crate::rebalance_event as reasons;
use crate::step::{Client, Now, Topics};
use model::ErrorCode;
use wire::consumer_protocol::{assignment, read_subscription};
use wire::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};

impl ConsumerGroup {
    /// Looks up and validates the classic-protocol member that sent a request.
    pub(crate) fn classic_member(
        &mut self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&mut Member, ErrorCode> {
        if let Some(instance) = instance_id {
            match self.static_members.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if holder != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        let member = self.members.get_mut(member_id);
        member.filter(|m| m.metadata.classic.is_some()).ok_or(ErrorCode::UnknownMemberId)
    }

    /// Whether a joining member is a consumer and shares a protocol with each classic-protocol
    /// member.
    fn accepts(&self, protocol_type: &str, protocols: &[(String, Vec<u8>)]) -> bool {
        let mut others = self.members.values().filter_map(|m| m.metadata.classic.as_ref());
        let speaks = |theirs: &[(String, Vec<u8>)], name: &String| {
            theirs.iter().any(|(other, _)| other == name)
        };
        protocol_type == CONSUMER
            && !protocols.is_empty()
            && others.all(|other| protocols.iter().any(|(name, _)| speaks(&other.protocols, name)))
    }

    /// Validates a joining member and returns its member id, which is `new_id` if the request has
    /// none. A returning static member replaces its old entry.
    fn admit_classic(
        &mut self,
        request: &JoinGroupRequest,
        version: i16,
        new_id: String,
        size_max: usize,
        effects: &mut Effects,
    ) -> Result<String, Refused> {
        let refused = |error| Refused(error, request.member_id.clone());
        let (id, is_first) = (request.group_id.as_str(), request.member_id.is_empty());
        let instance = request.group_instance_id.as_ref();
        let holder = instance.and_then(|instance| self.static_members.get(instance)).cloned();
        let is_known = holder.is_some() || self.members.contains_key(&request.member_id);
        if !is_known && self.members.len() >= size_max {
            return Err(refused(ErrorCode::GroupMaxSizeReached));
        }
        if is_first && instance.is_none() && version >= MEMBER_ID_REQUIRED_SINCE {
            return Err(Refused(ErrorCode::MemberIdRequired, new_id));
        }
        let member_id = if is_first { new_id } else { request.member_id.clone() };
        match holder {
            Some(holder) if holder == member_id => {}
            Some(_) if !is_first => return Err(refused(ErrorCode::FencedInstanceId)),
            Some(holder) => self.replace(id, &holder, &member_id, effects),
            None if instance.is_some() && !is_first => {
                return Err(refused(ErrorCode::UnknownMemberId));
            }
            None => {}
        }
        Ok(member_id)
    }

    /// Whether the member's reconciliation needs it to rejoin: it has partitions to revoke, or a
    /// partition of its target assignment is free.
    fn needs_rejoin(&self, member_id: &str, member: &Member) -> bool {
        let current = &member.current;
        match current.state {
            MemberState::Unrevoked => true,
            MemberState::Unreleased => self.target_of(member_id).iter().any(|(topic, of_topic)| {
                of_topic.iter().any(|partition| self.is_free(*topic, *partition))
            }),
            MemberState::Stable => false,
        }
    }
}

impl GroupCoordinator {
    /// Whether the group is a consumer group with members. Classic-protocol requests for such a
    /// group are handled in this module.
    pub(crate) fn is_in_consumer_group(&self, id: &str) -> bool {
        self.groups.get(id).is_some_and(|group| group.consumer().is_some() && !group.is_empty())
    }

    /// Handles LeaveGroup for one member of a consumer group. An administrator can identify the
    /// member by its instance id alone.
    pub(crate) fn leave_from_consumer_group(
        &mut self,
        now: Now,
        id: &str,
        member_id: &str,
        instance: Option<&str>,
        topics: &dyn Topics,
    ) -> ErrorCode {
        let group = self.groups.get(id).and_then(|group| group.consumer());
        let group = group.expect("the caller has checked that it exists");
        let holder = instance.map(|instance| group.static_members.get(instance));
        let member_id = match holder {
            Some(Some(holder)) if member_id.is_empty() => holder.clone(),
            Some(Some(holder)) if holder != member_id => return ErrorCode::FencedInstanceId,
            Some(None) => return ErrorCode::UnknownMemberId,
            _ => member_id.to_owned(),
        };
        if !group.members.contains_key(&member_id) {
            return ErrorCode::UnknownMemberId;
        }
        self.remove_consumers(now, id, &[member_id], reasons::LEFT, topics);
        self.schedule_check(id);
        ErrorCode::None
    }

    /// Handles JoinGroup in a consumer group: a classic-protocol member joins, or rejoins to
    /// continue its reconciliation.
    pub(crate) fn join_consumer_group(
        &mut self,
        now: Now,
        version: i16,
        request: &JoinGroupRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> JoinGroupResponse {
        let joined = self.try_join_consumer_group(now, version, request, client, topics);
        let group = self.groups.get(request.group_id.as_str()).and_then(|group| group.consumer());
        if joined.is_ok() && group.is_some_and(ConsumerGroup::is_classic) {
            // The member replaced the last consumer-protocol member, so try to downgrade the group.
            self.downgrade_consumer_group(now, &request.group_id, topics);
        }
        joined.unwrap_or_else(|Refused(error, member_id)| join_refused(&member_id, error))
    }

    fn try_join_consumer_group(
        &mut self,
        now: Now,
        version: i16,
        request: &JoinGroupRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<JoinGroupResponse, Refused> {
        let id = request.group_id.as_str();
        let refused = |error| Refused(error, request.member_id.clone());
        let protocols = protocols_of(request);
        let new_id = self.new_member_id(request.group_instance_id.as_ref().unwrap_or(&client.id));
        self.check_session(request).map_err(refused)?;
        let config = &self.config.consumer;
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        let group = group.expect("the caller has checked that it exists");
        let subscription = protocols.first().and_then(|(_, metadata)| read_subscription(metadata));
        let Some(subscription) =
            subscription.filter(|_| group.accepts(&request.protocol_type, &protocols))
        else {
            return Err(refused(ErrorCode::InconsistentGroupProtocol));
        };
        let effects = &mut self.effects;
        let member_id = group.admit_classic(request, version, new_id, config.size_max, effects)?;
        let protocol_name = protocols.first().map(|(name, _)| name.clone());
        let session_timeout_ms = request.session_timeout_ms;
        let rebalance_timeout_ms = Some(request.rebalance_timeout_ms).filter(|ms| *ms >= 0);
        let metadata = MemberMetadata {
            instance_id: request.group_instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: subscription.topics.into_iter().collect(),
            rebalance_timeout_ms: rebalance_timeout_ms.unwrap_or(session_timeout_ms),
            classic: Some(ClassicMember { session_timeout_ms, protocols }),
            ..Default::default()
        };
        let before = group.members.get(&member_id).map(|member| &member.metadata);
        if before != Some(&metadata) {
            let subscription_changed = before.is_none_or(|before| before.topics != metadata.topics);
            let reason = before.map_or(reasons::JOINED, |_| reasons::SUBSCRIPTION_CHANGED);
            if !group.has_capacity_for(&member_id, &metadata) {
                return Err(refused(ErrorCode::GroupMaxSizeReached));
            }
            effects.records.push(records::member(id, &member_id, &metadata));
            group.set_metadata(&member_id, metadata);
            if subscription_changed {
                group.bump_epoch(id, (reason, Some(&member_id)), effects);
            }
        }
        let subscribed = (&mut self.patterns, topics);
        group.update_target_assignment(id, config.assignors[0], subscribed, effects);
        // A joining member has revoked all partitions that it does not list as owned.
        let owned = by_id(&subscription.owned, topics);
        let came_with = group.members[&member_id].current.epoch;
        group.reconcile(now, (id, &member_id), came_with, Some(&owned), effects);
        let member = group.members.get_mut(&member_id).expect("inserted above");
        member.expires_at = now.ms + member.session_timeout_ms(config.session_timeout_ms);
        // The member must send SyncGroup within its rebalance timeout.
        member.rebalance_deadline = Some(now.ms + member.rebalance_timeout_ms());
        Ok(JoinGroupResponse {
            generation_id: member.current.epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol_name,
            member_id,
            ..Default::default()
        })
    }

    /// Handles SyncGroup in a consumer group, and returns the member's current assignment.
    pub(crate) fn sync_in_consumer_group(
        &mut self,
        now: Now,
        request: &SyncGroupRequest,
        topics: &dyn Topics,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let group = self.groups.get_mut(request.group_id.as_str());
        let group = group
            .and_then(|group| group.consumer_mut())
            .expect("the caller has checked that it exists");
        let epoch = group.epoch;
        let member =
            group.classic_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != member.current.epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        let classic =
            member.metadata.classic.as_ref().expect("the member uses the classic protocol");
        let first = classic.protocols.first().map(|(name, _)| name.as_str());
        let differs = |requested: &Option<String>, ours: Option<&str>| {
            requested.as_deref().is_some_and(|requested| Some(requested) != ours)
        };
        if differs(&request.protocol_type, Some(CONSUMER)) || differs(&request.protocol_name, first)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if epoch > member.current.epoch && member.current.state != MemberState::Unrevoked {
            return Err(ErrorCode::RebalanceInProgress);
        }
        member.expires_at = now.ms + member.session_timeout_ms(0);
        member.rebalance_deadline = None;
        Ok(SyncGroupResponse {
            protocol_type: Some(CONSUMER.to_owned()),
            protocol_name: first.map(str::to_owned),
            assignment: assignment(&by_name(&member.current.assigned, topics)),
            ..Default::default()
        })
    }

    /// Handles Heartbeat in a consumer group. Returns `RebalanceInProgress` if the member must
    /// rejoin.
    pub(crate) fn classic_heartbeat_in_consumer_group(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        let group = self.groups.get_mut(request.group_id.as_str());
        let group = group
            .and_then(|group| group.consumer_mut())
            .expect("the caller has checked that it exists");
        let instance = request.group_instance_id.as_deref();
        let member = match group.classic_member(&request.member_id, instance) {
            Ok(member) => member,
            Err(error) => return error,
        };
        if request.generation_id != member.current.epoch {
            return ErrorCode::IllegalGeneration;
        }
        member.expires_at = now.ms + member.session_timeout_ms(0);
        let member = &group.members[&request.member_id];
        let is_behind =
            member.current.epoch < group.epoch || group.needs_rejoin(&request.member_id, member);
        if !is_behind {
            return ErrorCode::None;
        }
        let member = group.members.get_mut(&request.member_id).expect("checked above");
        let by = now.ms + member.rebalance_timeout_ms();
        member.rebalance_deadline.get_or_insert(by);
        ErrorCode::RebalanceInProgress
    }
}
