//! ListGroups, DescribeGroups and the per-group statistics.

use crate::classic::group::{CONSUMER, GroupState};
use crate::group::{Group, Kind};
use crate::group_coordinator::GroupCoordinator;
use model::{ErrorCode, GroupId};
use std::collections::BTreeSet;
use wire::messages::{DescribedGroup, DescribedGroupMember, ListGroupsRequest, ListedGroup};

/// The group type name of classic groups (KIP-848). Consumer groups use `CONSUMER`.
const CLASSIC: &str = "classic";
/// The group type and protocol type of share groups.
const SHARE: &str = "share";
/// The group type and protocol type of streams groups.
const STREAMS: &str = "streams";
/// The state reported for a group that does not exist.
const DEAD: &str = "Dead";
/// From this DescribeGroups version on, an unknown group is an error (KIP-1043).
const NOT_FOUND_SINCE: i16 = 6;

/// The statistics of one group.
pub struct GroupStats<'a> {
    /// The number of members.
    pub members: usize,
    /// The group epoch or generation, which each rebalance increases.
    pub epoch: i32,
    /// Topic, partition and committed offset.
    pub offsets: Vec<(&'a str, i32, i64)>,
    /// The topics to which the members subscribe. A share group has none, because it commits no
    /// offsets.
    pub subscribed: BTreeSet<String>,
}

impl GroupCoordinator {
    /// The statistics of a group, or `None` if it does not exist.
    #[must_use]
    pub fn group_stats(&self, id: &str) -> Option<GroupStats<'_>> {
        let group = self.groups.get(id)?;
        let (members, epoch) = match &group.kind {
            Kind::Classic(group) => (group.members.len(), group.generation),
            Kind::Consumer(group) => (group.members.len(), group.epoch),
            Kind::Share(group) => (group.members.len(), group.epoch),
            Kind::Streams(group) => (group.members.len(), group.epoch),
        };
        let offsets =
            group.offsets.iter().map(|(topic, index, value)| (topic, index, value.offset));
        let subscribed = match &group.kind {
            Kind::Classic(group) => group.subscribed_topics().into_iter().flatten().collect(),
            Kind::Consumer(group) => group.consumed_topics(&self.patterns),
            Kind::Streams(group) if members > 0 => group.source_topics().cloned().collect(),
            Kind::Streams(_) | Kind::Share(_) => BTreeSet::new(),
        };
        Some(GroupStats { members, epoch, offsets: offsets.collect(), subscribed })
    }

    /// Lists the groups that match the request's state and type filters.
    #[must_use]
    pub fn list(&self, request: &ListGroupsRequest) -> Vec<ListedGroup> {
        let words = |filter: &[String]| -> BTreeSet<String> {
            filter.iter().map(|word| word.to_ascii_lowercase()).collect()
        };
        let (states, types) = (words(&request.states_filter), words(&request.types_filter));
        let any = |filter: &BTreeSet<String>, word: &str| {
            filter.is_empty() || filter.contains(&word.to_ascii_lowercase())
        };
        let shown = |(id, group): (&GroupId, &Group)| {
            let (protocol_type, state, kind) = match &group.kind {
                Kind::Classic(group) => {
                    (group.protocol_type.clone().unwrap_or_default(), group.state.name(), CLASSIC)
                }
                Kind::Consumer(group) => (CONSUMER.to_owned(), group.state().name(), CONSUMER),
                Kind::Share(group) => (SHARE.to_owned(), group.state(), SHARE),
                Kind::Streams(group) => (STREAMS.to_owned(), group.state(), STREAMS),
            };
            (any(&states, state) && any(&types, kind)).then(|| ListedGroup {
                group_id: id.to_string(),
                protocol_type,
                group_state: state.into(),
                group_type: kind.into(),
            })
        };
        self.groups.iter().filter_map(shown).collect()
    }

    /// Describes a classic group. Member metadata and assignments are included only while the group
    /// is stable.
    #[must_use]
    pub fn describe(&self, version: i16, id: &str) -> DescribedGroup {
        let mut described = DescribedGroup::default();
        let Some(group) = self.find_classic(id) else {
            described.group_state = DEAD.into();
            if version >= NOT_FOUND_SINCE {
                described.error_code = ErrorCode::GroupIdNotFound.code();
                described.error_message = Some(format!("group {id} not found"));
            }
            return described;
        };
        let is_stable = group.is(GroupState::Stable);
        let protocol = group.protocol.as_deref().filter(|_| is_stable).unwrap_or_default();
        let mut members: Vec<_> = group.members.iter().collect();
        members.sort_by_key(|(_, member)| member.join_order);
        described.group_state = group.state.name().into();
        described.protocol_type = group.protocol_type.clone().unwrap_or_default();
        described.protocol_data = protocol.to_owned();
        described.members = members
            .into_iter()
            .map(|(id, member)| DescribedGroupMember {
                member_id: id.clone(),
                group_instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                member_metadata: match is_stable {
                    true => member.metadata_of(protocol).to_vec(),
                    false => Vec::new(),
                },
                member_assignment: if is_stable { member.assignment.clone() } else { Vec::new() },
            })
            .collect();
        described
    }
}
