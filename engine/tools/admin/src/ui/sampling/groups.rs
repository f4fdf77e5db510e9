//! Reads the members and offsets of one coordinator's groups, with many groups in each request.

use crate::link::Link;
use crate::streams_group::read_by;
use crate::ui::snapshot::{Group, Member, Position};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::ApiKey;
use wire::consumer_protocol::partitions_of;
use wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    DescribedAssignment, ListedGroup, OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse,
    OffsetFetchTopicResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    ShareOffsetsGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

const GROUPS_PER_REQUEST: usize = 100;
/// The first version of OffsetFetch that takes several groups (KIP-709).
const OFFSET_FETCH_BATCHED: i16 = 8;

type Groups = BTreeMap<String, Group>;

/// A group's id, the error code of its description, its state and its members.
type Description = (String, i16, String, Vec<Member>);

pub(super) async fn describe(
    link: &mut Link,
    coordinator: i32,
    listed: Vec<ListedGroup>,
) -> Result<Groups, String> {
    let (mut groups, mut by_kind) = (Groups::new(), BTreeMap::<String, Vec<String>>::new());
    for group in listed {
        // Brokers before KIP-848 have only classic groups, and report no type.
        let kind = if group.group_type.is_empty() { "classic" } else { &group.group_type };
        let (kind, state) = (kind.to_lowercase(), group.group_state);
        by_kind.entry(kind.clone()).or_default().push(group.group_id.clone());
        groups.insert(group.group_id, Group { kind, state, coordinator, ..Group::default() });
    }
    for (kind, ids) in &by_kind {
        for ids in ids.chunks(GROUPS_PER_REQUEST) {
            let descriptions = match kind.as_str() {
                "consumer" => consumer_groups(link, ids.to_vec()).await?,
                "share" => share_groups(link, ids.to_vec()).await?,
                "streams" => streams_groups(link, ids.to_vec()).await?,
                _ => classic_groups(link, ids.to_vec()).await?,
            };
            for (id, error_code, state, members) in descriptions {
                if let Some(group) = unless_failed(&mut groups, &id, error_code) {
                    (group.state, group.members) = (state, Some(members));
                }
            }
            match kind.as_str() {
                "share" => read_share_offsets(link, ids, &mut groups).await?,
                _ => read_committed_offsets(link, ids, &mut groups).await?,
            }
        }
    }
    Ok(groups)
}

/// The group to which a successful result belongs. An error is recorded in the group instead.
fn unless_failed<'a>(groups: &'a mut Groups, id: &str, error_code: i16) -> Option<&'a mut Group> {
    let group = groups.get_mut(id)?;
    if error_code == 0 {
        return Some(group);
    }
    group.error = explained(error_code);
    None
}

fn explained(error_code: i16) -> Option<String> {
    let error = ErrorCode::from_code(error_code);
    (error != ErrorCode::None).then(|| format!("{}: {}", error.name(), error.meaning()))
}

async fn classic_groups(link: &mut Link, groups: Vec<String>) -> Result<Vec<Description>, String> {
    let request = DescribeGroupsRequest { groups, ..Default::default() };
    let response: DescribeGroupsResponse = link.request(&request).await?;
    let descriptions = response.groups.into_iter().map(|group| {
        let is_consumer = group.protocol_type == "consumer";
        let members = group.members.into_iter().map(|member| Member {
            assignment: partitions_of(&member.member_assignment).filter(|_| is_consumer),
            member_id: member.member_id,
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            host: member.client_host,
        });
        (group.group_id, group.error_code, group.group_state, members.collect())
    });
    Ok(descriptions.collect())
}

fn by_topic(assignment: DescribedAssignment) -> BTreeMap<String, Vec<i32>> {
    let topics = assignment.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_name, topic.partitions)).collect()
}

async fn consumer_groups(
    link: &mut Link,
    group_ids: Vec<String>,
) -> Result<Vec<Description>, String> {
    let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
    let response: ConsumerGroupDescribeResponse = link.request(&request).await?;
    let descriptions = response.groups.into_iter().map(|group| {
        let members = group.members.into_iter().map(|member| Member {
            assignment: Some(by_topic(member.assignment)),
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            host: member.client_host,
        });
        (group.group_id, group.error_code, group.group_state, members.collect())
    });
    Ok(descriptions.collect())
}

async fn share_groups(link: &mut Link, group_ids: Vec<String>) -> Result<Vec<Description>, String> {
    let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
    let response: Option<ShareGroupDescribeResponse> = link.request_if_supported(&request).await?;
    let descriptions = response.into_iter().flat_map(|all| all.groups).map(|group| {
        let members = group.members.into_iter().map(|member| Member {
            assignment: Some(by_topic(member.assignment)),
            member_id: member.member_id,
            instance_id: None,
            client_id: member.client_id,
            host: member.client_host,
        });
        (group.group_id, group.error_code, group.group_state, members.collect())
    });
    Ok(descriptions.collect())
}

async fn streams_groups(
    link: &mut Link,
    group_ids: Vec<String>,
) -> Result<Vec<Description>, String> {
    let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
    let response: Option<StreamsGroupDescribeResponse> =
        link.request_if_supported(&request).await?;
    let descriptions = response.into_iter().flat_map(|all| all.groups).map(|group| {
        let members = group.members.into_iter().map(|member| Member {
            assignment: Some(read_by(&member.assignment, group.topology.as_ref())),
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            host: member.client_host,
        });
        (group.group_id, group.error_code, group.group_state, members.collect())
    });
    Ok(descriptions.collect())
}

async fn read_committed_offsets(
    link: &mut Link,
    ids: &[String],
    groups: &mut Groups,
) -> Result<(), String> {
    let is_batched = link.version(ApiKey::OffsetFetch).await? >= Some(OFFSET_FETCH_BATCHED);
    for ids in ids.chunks(if is_batched { GROUPS_PER_REQUEST } else { 1 }) {
        let wanted = |id: &String| OffsetFetchGroup { group_id: id.clone(), ..Default::default() };
        let request = OffsetFetchRequest {
            group_id: ids[0].clone(),
            groups: ids.iter().map(wanted).collect(),
            ..Default::default()
        };
        let response: OffsetFetchResponse = link.request(&request).await?;
        if !is_batched {
            add_committed(unless_failed(groups, &ids[0], response.error_code), response.topics);
        }
        for result in response.groups {
            add_committed(
                unless_failed(groups, &result.group_id, result.error_code),
                result.topics,
            );
        }
    }
    Ok(())
}

fn add_committed(group: Option<&mut Group>, topics: Vec<OffsetFetchTopicResponse>) {
    let Some(group) = group else { return };
    for topic in topics {
        let failure = topic.partitions.iter().find_map(|one| explained(one.error_code));
        group.error = group.error.take().or(failure);
        for partition in topic.partitions.iter().filter(|one| one.committed_offset >= Some(0)) {
            let position =
                Position { committed: partition.committed_offset, ..Position::default() };
            group.partitions.insert((topic.name.clone(), partition.partition_index), position);
        }
    }
}

async fn read_share_offsets(
    link: &mut Link,
    ids: &[String],
    groups: &mut Groups,
) -> Result<(), String> {
    let wanted = ids.iter().map(|id| ShareOffsetsGroup { group_id: id.clone(), topics: None });
    let request = DescribeShareGroupOffsetsRequest { groups: wanted.collect(), with_counts: false };
    let response: Option<DescribeShareGroupOffsetsResponse> =
        link.request_if_supported(&request).await?;
    for result in response.into_iter().flat_map(|all| all.groups) {
        let Some(group) = unless_failed(groups, &result.group_id, result.error_code) else {
            continue;
        };
        for topic in result.topics {
            let failure = topic.partitions.iter().find_map(|one| explained(one.error_code));
            group.error = group.error.take().or(failure);
            for partition in topic.partitions.iter().filter(|one| one.start_offset >= 0) {
                let position = Position {
                    committed: Some(partition.start_offset),
                    reported_lag: Some(partition.lag).filter(|lag| *lag >= 0),
                    ..Position::default()
                };
                let id = (topic.topic_name.clone(), partition.partition_index);
                group.partitions.insert(id, position);
            }
        }
    }
    Ok(())
}
