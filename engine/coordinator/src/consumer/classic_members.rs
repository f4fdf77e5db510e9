//! Members of a consumer group that speak the classic protocol: they join, ask for their assignment and beat as ever,
//! and are led like the others. No one of them leads the group.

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
    /// A member of the classic protocol, for a request of its own.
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

    /// Whether a member with these protocols fits in.
    fn accepts(&self, protocol_type: &str, protocols: &[(String, Vec<u8>)]) -> bool {
        let mut others = self.members.values().filter_map(|m| m.metadata.classic.as_ref());
        let speaks = |theirs: &[(String, Vec<u8>)], name: &String| {
            theirs.iter().any(|(other, _)| other == name)
        };
        protocol_type == CONSUMER
            && !protocols.is_empty()
            && others.all(|other| protocols.iter().any(|(name, _)| speaks(&other.protocols, name)))
    }

    /// Who joins, if it may: under its own id, or the new one; a static member takes its old place.
    fn admit_classic(
        &mut self,
        asked: &JoinGroupRequest,
        version: i16,
        new_id: String,
        size_max: usize,
        effects: &mut Effects,
    ) -> Result<String, Refused> {
        let refused = |error| Refused(error, asked.member_id.clone());
        let (id, is_first) = (asked.group_id.as_str(), asked.member_id.is_empty());
        let instance = asked.group_instance_id.as_ref();
        let holder = instance.and_then(|instance| self.static_members.get(instance)).cloned();
        let is_known = holder.is_some() || self.members.contains_key(&asked.member_id);
        if !is_known && self.members.len() >= size_max {
            return Err(refused(ErrorCode::GroupMaxSizeReached));
        }
        if is_first && instance.is_none() && version >= MEMBER_ID_REQUIRED_SINCE {
            return Err(Refused(ErrorCode::MemberIdRequired, new_id));
        }
        let member_id = if is_first { new_id } else { asked.member_id.clone() };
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

    /// Whether a member could go on if it joined again.
    fn waits_for(&self, member_id: &str, member: &Member) -> bool {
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
    /// Whether a request of the classic protocol is for members of a consumer group.
    pub(crate) fn is_in_consumer_group(&self, id: &str) -> bool {
        self.groups.get(id).is_some_and(|group| group.consumer().is_some() && !group.is_empty())
    }

    /// A member leaves, or an administrator takes it out; who it is may be told by its instance id alone.
    pub(crate) fn leave_from_consumer_group(
        &mut self,
        now: Now,
        id: &str,
        member_id: &str,
        instance: Option<&str>,
        topics: &dyn Topics,
    ) -> ErrorCode {
        let group = self.groups.get(id).and_then(|group| group.consumer());
        let group = group.expect("asked for by who has it");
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
        self.look_later(id);
        ErrorCode::None
    }

    /// A member of the classic protocol joins a consumer group, or comes again for its next step.
    pub(crate) fn join_consumer_group(
        &mut self,
        now: Now,
        version: i16,
        asked: &JoinGroupRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> JoinGroupResponse {
        let joined = self.try_join_consumer_group(now, version, asked, client, topics);
        let group = self.groups.get(asked.group_id.as_str()).and_then(|group| group.consumer());
        if joined.is_ok() && group.is_some_and(ConsumerGroup::is_classic) {
            // It took the place of the last one of the consumer protocol.
            self.close_consumer_group(now, &asked.group_id, topics);
        }
        joined.unwrap_or_else(|Refused(error, member_id)| join_refused(&member_id, error))
    }

    fn try_join_consumer_group(
        &mut self,
        now: Now,
        version: i16,
        asked: &JoinGroupRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<JoinGroupResponse, Refused> {
        let id = asked.group_id.as_str();
        let refused = |error| Refused(error, asked.member_id.clone());
        let protocols = protocols_of(asked);
        let new_id = self.new_member_id(asked.group_instance_id.as_ref().unwrap_or(&client.id));
        self.check_session(asked).map_err(refused)?;
        let config = &self.config.consumer;
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        let group = group.expect("asked for by who has it");
        let subscription = protocols.first().and_then(|(_, metadata)| read_subscription(metadata));
        let Some(subscription) =
            subscription.filter(|_| group.accepts(&asked.protocol_type, &protocols))
        else {
            return Err(refused(ErrorCode::InconsistentGroupProtocol));
        };
        let effects = &mut self.effects;
        let member_id = group.admit_classic(asked, version, new_id, config.size_max, effects)?;
        let protocol_name = protocols.first().map(|(name, _)| name.clone());
        let metadata = MemberMetadata {
            instance_id: asked.group_instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: subscription.topics.into_iter().collect(),
            rebalance_timeout_ms: Some(asked.rebalance_timeout_ms)
                .filter(|ms| *ms >= 0)
                .unwrap_or(asked.session_timeout_ms),
            classic: Some(ClassicMember {
                session_timeout_ms: asked.session_timeout_ms,
                protocols,
            }),
            ..Default::default()
        };
        let before = group.members.get(&member_id).map(|member| &member.metadata);
        if before != Some(&metadata) {
            let wants_other = before.is_none_or(|before| before.topics != metadata.topics);
            let reason = before.map_or(reasons::JOINED, |_| reasons::SUBSCRIPTION_CHANGED);
            if !group.has_place_for(&member_id, &metadata) {
                return Err(refused(ErrorCode::GroupMaxSizeReached));
            }
            effects.records.push(records::member(id, &member_id, &metadata));
            group.set_metadata(&member_id, metadata);
            if wants_other {
                group.bump(id, (reason, Some(&member_id)), effects);
            }
        }
        group.renew_target(id, config.assignors[0], (&mut self.patterns, topics), effects);
        // It has given up all but what it says that it keeps.
        let owned = by_id(&subscription.owned, topics);
        let came_with = group.members[&member_id].current.epoch;
        group.lead(now, (id, &member_id), came_with, Some(&owned), effects);
        let member = group.members.get_mut(&member_id).expect("put in above");
        member.expires_at = now.ms + member.session_timeout_ms(config.session_timeout_ms);
        // It is to ask for its assignment.
        member.step_by = Some(now.ms + member.rebalance_timeout_ms());
        Ok(JoinGroupResponse {
            generation_id: member.current.epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol_name,
            member_id,
            ..Default::default()
        })
    }

    /// It asks for its assignment.
    pub(crate) fn sync_in_consumer_group(
        &mut self,
        now: Now,
        asked: &SyncGroupRequest,
        topics: &dyn Topics,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let group = self.groups.get_mut(asked.group_id.as_str());
        let group = group.and_then(|group| group.consumer_mut()).expect("asked for by who has it");
        let epoch = group.epoch;
        let member = group.classic_member(&asked.member_id, asked.group_instance_id.as_deref())?;
        if asked.generation_id != member.current.epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        let classic = member.metadata.classic.as_ref().expect("looked up as such");
        let first = classic.protocols.first().map(|(name, _)| name.as_str());
        let differs = |asked: &Option<String>, ours: Option<&str>| {
            asked.as_deref().is_some_and(|asked| Some(asked) != ours)
        };
        if differs(&asked.protocol_type, Some(CONSUMER)) || differs(&asked.protocol_name, first) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if epoch > member.current.epoch && member.current.state != MemberState::Unrevoked {
            return Err(ErrorCode::RebalanceInProgress);
        }
        member.expires_at = now.ms + member.session_timeout_ms(0);
        member.step_by = None;
        Ok(SyncGroupResponse {
            protocol_type: Some(CONSUMER.to_owned()),
            protocol_name: first.map(str::to_owned),
            assignment: assignment(&by_name(&member.current.assigned, topics)),
            ..Default::default()
        })
    }

    /// It says that it is there; the answer says whether to join again.
    pub(crate) fn beat_in_consumer_group(
        &mut self,
        now: Now,
        asked: &HeartbeatRequest,
    ) -> ErrorCode {
        let group = self.groups.get_mut(asked.group_id.as_str());
        let group = group.and_then(|group| group.consumer_mut()).expect("asked for by who has it");
        let instance = asked.group_instance_id.as_deref();
        let member = match group.classic_member(&asked.member_id, instance) {
            Ok(member) => member,
            Err(error) => return error,
        };
        if asked.generation_id != member.current.epoch {
            return ErrorCode::IllegalGeneration;
        }
        member.expires_at = now.ms + member.session_timeout_ms(0);
        let member = &group.members[&asked.member_id];
        let is_behind =
            member.current.epoch < group.epoch || group.waits_for(&asked.member_id, member);
        if !is_behind {
            return ErrorCode::None;
        }
        let member = group.members.get_mut(&asked.member_id).expect("looked at above");
        let by = now.ms + member.rebalance_timeout_ms();
        member.step_by.get_or_insert(by);
        ErrorCode::RebalanceInProgress
    }
}
