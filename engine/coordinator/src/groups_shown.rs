//! What tools are shown of the groups: lists and descriptions.

use crate::classic::group::{CONSUMER, GroupState};
use crate::group::{Group, Kind};
use crate::group_coordinator::GroupCoordinator;
use model::{ErrorCode, GroupId};
use std::collections::BTreeSet;
use wire::messages::{DescribedGroup, DescribedGroupMember, ListGroupsRequest, ListedGroup};

/// The type of a group of the classic protocol, as KIP-848 names it; the other is the word for ordinary consumers.
const CLASSIC: &str = "classic";
/// The same of share groups, and the protocol of their members.
const SHARE: &str = "share";
/// The same of streams groups.
const STREAMS: &str = "streams";
/// The state of a group that is not there.
const DEAD: &str = "Dead";
/// From this version on a group that is not there is an error (KIP-1043).
const NOT_FOUND_SINCE: i16 = 6;

/// A group in numbers.
pub struct GroupFigures<'a> {
    /// How many are in it.
    pub members: usize,
    /// Its epoch or generation: each rebalance raises it.
    pub epoch: i32,
    /// Topic, partition and committed offset.
    pub offsets: Vec<(&'a str, i32, i64)>,
}

impl GroupCoordinator {
    /// A group in numbers, if it is there.
    #[must_use]
    pub fn figures(&self, id: &str) -> Option<GroupFigures<'_>> {
        let group = self.groups.get(id)?;
        let (members, epoch) = match &group.kind {
            Kind::Classic(group) => (group.members.len(), group.generation),
            Kind::Consumer(group) => (group.members.len(), group.epoch),
            Kind::Share(group) => (group.members.len(), group.epoch),
            Kind::Streams(group) => (group.members.len(), group.epoch),
        };
        let offsets =
            group.offsets.iter().map(|(topic, index, value)| (topic, index, value.offset));
        Some(GroupFigures { members, epoch, offsets: offsets.collect() })
    }

    /// Groups in the states and of the types asked for.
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
                group_state: state.to_owned(),
                group_type: kind.to_owned(),
            })
        };
        self.groups.iter().filter_map(shown).collect()
    }

    /// A group and its members. Metadata and assignments are shown once they are settled.
    #[must_use]
    pub fn describe(&self, version: i16, id: &str) -> DescribedGroup {
        let mut shown = DescribedGroup { group_id: id.to_owned(), ..Default::default() };
        let Some(group) = self.find_classic(id) else {
            shown.group_state = DEAD.to_owned();
            if version >= NOT_FOUND_SINCE {
                shown.error_code = ErrorCode::GroupIdNotFound.code();
                shown.error_message = Some(format!("group {id} not found"));
            }
            return shown;
        };
        let is_stable = group.is(GroupState::Stable);
        let protocol = group.protocol.as_deref().filter(|_| is_stable).unwrap_or_default();
        let mut members: Vec<_> = group.members.iter().collect();
        members.sort_by_key(|(_, member)| member.seat);
        shown.group_state = group.state.name().to_owned();
        shown.protocol_type = group.protocol_type.clone().unwrap_or_default();
        shown.protocol_data = protocol.to_owned();
        shown.members = members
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
        shown
    }
}
