//! The members and the offsets of a group, whatever its protocol.

use super::streams_group;
use model::LeaderEpoch;
use std::collections::BTreeMap;
use wire::consumer_protocol::partitions_of;
use wire::messages::{
    DescribedAssignment, DescribedConsumer, DescribedConsumerGroup, DescribedGroup,
    DescribedGroupMember, DescribedShareGroup, DescribedShareMember, DescribedStreamsGroup,
    DescribedStreamsMember, ListedGroup,
};

/// The type of a group, which selects the API that describes it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupType {
    Classic,
    Consumer,
    /// Its members share partitions and acknowledge individual records.
    Share,
    Streams,
}

impl GroupType {
    /// The order in which a group of an unknown type is described. Every broker supports the last.
    pub(super) const ALL: [Self; 4] = [Self::Share, Self::Consumer, Self::Streams, Self::Classic];

    /// Brokers that predate KIP-848 have only classic groups and report no type.
    pub(super) fn name_in(listed: &ListedGroup) -> &str {
        if listed.group_type.is_empty() { "classic" } else { &listed.group_type }
    }

    pub(super) fn of(listed: &ListedGroup) -> Self {
        match &*listed.group_type.to_lowercase() {
            "consumer" => Self::Consumer,
            "share" => Self::Share,
            "streams" => Self::Streams,
            _ => Self::Classic,
        }
    }

    pub(super) fn offsets(self) -> OffsetKind {
        if self == Self::Share { OffsetKind::Share } else { OffsetKind::Committed }
    }
}

/// Which offsets of a group to read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OffsetKind {
    Committed,
    /// The start offsets of a share group.
    Share,
    /// The same with the delivery counts.
    Deliveries,
}

/// The progress of a group in one partition.
#[derive(Clone, Default)]
pub(super) struct Position {
    /// The committed offset, or the start offset of a share group, before which all records are
    /// acknowledged or archived.
    pub(super) offset: i64,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) metadata: Option<String>,
    /// A share group's number of unfinished records, if the broker reports it.
    pub(super) lag: Option<i64>,
    /// A share group's counts of in-flight, delivered and rejected records, if the broker reports them.
    pub(super) counts: Option<[i64; 3]>,
}

/// The description of a group, independent of its protocol.
pub(super) struct GroupView {
    pub(super) group_type: GroupType,
    pub(super) state: String,
    /// The group epoch and the target assignment epoch. Classic groups have none.
    pub(super) epochs: Option<[i32; 2]>,
    pub(super) members: Vec<GroupMemberView>,
}

pub(super) struct GroupMemberView {
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    /// The member epoch. Members of classic groups have none.
    pub(super) epoch: Option<i32>,
    /// The assigned partitions, or `None` for a classic member that does not use the consumer
    /// protocol's assignment format.
    pub(super) assigned: Option<Assigned>,
    pub(super) target: Option<Assigned>,
    /// The current and target tasks of a streams group member.
    pub(super) tasks: Option<[Vec<String>; 2]>,
}

/// Partition indexes by topic name.
pub(super) type Assigned = BTreeMap<String, Vec<i32>>;

pub(super) fn of_classic_group(group: DescribedGroup) -> GroupView {
    let is_consumer = group.protocol_type == "consumer";
    let member = |member: DescribedGroupMember| GroupMemberView {
        member_id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        epoch: None,
        assigned: partitions_of(&member.member_assignment).filter(|_| is_consumer),
        target: None,
        tasks: None,
    };
    let members = group.members.into_iter().map(member).collect();
    GroupView {
        group_type: GroupType::Classic,
        state: group.group_state.into(),
        epochs: None,
        members,
    }
}

fn assigned(assignment: DescribedAssignment) -> Assigned {
    let topics = assignment.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_name, topic.partitions)).collect()
}

pub(super) fn of_share_group(group: DescribedShareGroup) -> GroupView {
    let member = |member: DescribedShareMember| GroupMemberView {
        member_id: member.member_id,
        instance_id: None,
        client_id: member.client_id,
        client_host: member.client_host,
        epoch: Some(member.member_epoch),
        assigned: Some(assigned(member.assignment)),
        target: None,
        tasks: None,
    };
    let members = group.members.into_iter().map(member).collect();
    let epochs = Some([group.group_epoch, group.assignment_epoch]);
    GroupView { group_type: GroupType::Share, state: group.group_state.into(), epochs, members }
}

pub(super) fn of_streams_group(group: DescribedStreamsGroup) -> GroupView {
    let topology = group.topology.as_ref();
    let member = |member: DescribedStreamsMember| GroupMemberView {
        tasks: Some([&member.assignment, &member.target_assignment].map(streams_group::names)),
        assigned: Some(streams_group::read_by(&member.assignment, topology)),
        member_id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        epoch: Some(member.member_epoch),
        target: None,
    };
    let members = group.members.into_iter().map(member).collect();
    let epochs = Some([group.group_epoch, group.assignment_epoch]);
    GroupView { group_type: GroupType::Streams, state: group.group_state.into(), epochs, members }
}

pub(super) fn of_consumer_group(group: DescribedConsumerGroup) -> GroupView {
    let member = |member: DescribedConsumer| GroupMemberView {
        member_id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        epoch: Some(member.member_epoch),
        assigned: Some(assigned(member.assignment)),
        target: Some(assigned(member.target_assignment)),
        tasks: None,
    };
    let members = group.members.into_iter().map(member).collect();
    let epochs = Some([group.group_epoch, group.assignment_epoch]);
    GroupView { group_type: GroupType::Consumer, state: group.group_state.into(), epochs, members }
}
