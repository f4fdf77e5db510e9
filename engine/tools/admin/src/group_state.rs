//! Reads the members and the offsets of a group, whatever its protocol.

use super::failures::format_error;
use super::offsets::Partition;
use super::share_group::{self, ShareOffset};
use super::streams_group;
use client::Cluster;
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::ApiKey;
use wire::consumer_protocol::partitions_of;
use wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, DescribedAssignment, DescribedConsumer, DescribedConsumerGroup,
    DescribedGroupMember, DescribedShareGroup, DescribedShareMember, DescribedStreamsGroup,
    DescribedStreamsMember, OffsetFetchPartitionResponse,
};

/// The description of a group, independent of its protocol.
pub(super) struct GroupView {
    pub(super) state: String,
    /// The group epoch and the target assignment epoch. Classic groups have none.
    pub(super) epochs: Option<[i32; 2]>,
    /// Whether this is a share group, whose members share partitions and acknowledge individual
    /// records.
    pub(super) is_share: bool,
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

pub(super) async fn described(cluster: &mut Cluster, group: &str) -> Result<GroupView, String> {
    let address = cluster.coordinator_of(group).await?;
    // This comes first, because it waits for a coordinator that is loading.
    if let Some(found) = share_group::described(cluster, &address, group).await? {
        return Ok(of_share_group(found));
    }
    if cluster.supports(ApiKey::ConsumerGroupDescribe).await? {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![group.to_owned()],
            ..Default::default()
        };
        let response: ConsumerGroupDescribeResponse =
            cluster.request_at(&address, &request).await?;
        let found = response.groups.into_iter().next();
        // A classic group is described by DescribeGroups below.
        let is_consumer = share_group::is_of_type(group, found.as_ref().map(|one| one.error_code))?;
        if let Some(found) = found.filter(|_| is_consumer) {
            return Ok(of_consumer_protocol(found));
        }
    }
    if let Some(found) = streams_group::described(cluster, &address, group).await? {
        return Ok(of_streams_group(found));
    }
    let request = DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
    let response: DescribeGroupsResponse = cluster.request_at(&address, &request).await?;
    let found = response.groups.into_iter().next();
    let found = found.ok_or("the broker returned no result for the group")?;
    if found.error_code != 0 {
        return Err(format_error(group, found.error_code, found.error_message.as_deref()));
    }
    if found.group_state == "Dead" {
        return Err(format_error(group, ErrorCode::GroupIdNotFound.code(), None));
    }
    let is_consumer = found.protocol_type == "consumer";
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
    let members = found.members.into_iter().map(member).collect();
    Ok(GroupView { state: found.group_state, epochs: None, is_share: false, members })
}

fn assigned(assignment: DescribedAssignment) -> Assigned {
    let topics = assignment.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_name, topic.partitions)).collect()
}

fn of_share_group(group: DescribedShareGroup) -> GroupView {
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
    GroupView { state: group.group_state, epochs, is_share: true, members }
}

fn of_streams_group(group: DescribedStreamsGroup) -> GroupView {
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
    GroupView { state: group.group_state, epochs, is_share: false, members }
}

fn of_consumer_protocol(group: DescribedConsumerGroup) -> GroupView {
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
    GroupView { state: group.group_state, epochs, is_share: false, members }
}

/// Returns the group's committed offset or share start offset for each partition, with the lag if
/// the broker reports it.
pub(super) async fn position(
    cluster: &mut Cluster,
    group: &str,
    is_share: bool,
) -> Result<BTreeMap<Partition, ShareOffset>, String> {
    if is_share {
        return share_group::offsets(cluster, group).await;
    }
    let committed = committed(cluster, group).await?;
    let offset = |(partition, one): (_, OffsetFetchPartitionResponse)| {
        Some((partition, ShareOffset { start: one.committed_offset?, lag: None, counts: None }))
    };
    Ok(committed.into_iter().filter_map(offset).collect())
}

/// The commits of a group that is no share group. Each has an offset.
pub(super) async fn committed(
    cluster: &mut Cluster,
    group: &str,
) -> Result<BTreeMap<Partition, OffsetFetchPartitionResponse>, String> {
    let found = cluster.committed_offsets(group).await?;
    let mut commits = BTreeMap::new();
    for topic in found.map_err(|error| format_error(group, error.code(), None))? {
        for one in topic.partitions {
            if one.error_code != 0 {
                let what = format!("{group}: {}-{}", topic.name, one.partition_index);
                return Err(format_error(&what, one.error_code, None));
            }
            let key = (topic.name.clone(), one.partition_index);
            commits.extend(one.committed_offset.map(|_| (key, one)));
        }
    }
    Ok(commits)
}
