//! `weir group`.

use super::failures::{all_fine, refused};
use super::lag::{self, PartitionLag};
use super::offsets::{EARLIEST, LATEST, Partition, list};
use super::share_group::{self, ShareOffset};
use super::view::{Format, View, print_line};
use super::{streams_group, units};
use clap::{ArgGroup, Subcommand};
use client::Cluster;
use model::ErrorCode;
use serde_json::json;
use std::collections::BTreeMap;
use wire::ApiKey;
use wire::consumer_protocol::partitions_of;
use wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, DescribedAssignment,
    DescribedConsumer, DescribedConsumerGroup, DescribedGroupMember, DescribedShareGroup,
    DescribedShareMember, DescribedStreamsGroup, DescribedStreamsMember, ListGroupsRequest,
    ListGroupsResponse, ListedGroup, OffsetCommitPartition, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitTopic, OffsetDeletePartition, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetDeleteTopic,
};

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// List groups with their type (classic, consumer, share or streams), protocol and state
    List {
        /// Show only groups in this state, such as Stable or Empty; may be repeated
        #[arg(long)]
        state: Vec<String>,
    },
    /// Show committed offsets (start offsets for share groups), log end offsets, lag and consumers
    Describe {
        /// Group ids
        #[arg(required = true)]
        groups: Vec<String>,
        /// Show the members instead of the offsets
        #[arg(long)]
        members: bool,
        /// Show a share group's in-flight, delivered and rejected records; Weir must coordinate the
        /// group and lead the partition
        #[arg(long, conflicts_with = "members")]
        deliveries: bool,
    },
    /// Show the lag of groups, summed for each topic
    Lag {
        /// Group ids (default: all groups)
        groups: Vec<String>,
    },
    /// List group members with their epochs and assignments
    Members {
        /// Group ids
        #[arg(required = true)]
        groups: Vec<String>,
    },
    /// Delete empty groups and their committed offsets
    Delete {
        /// Group ids
        #[arg(required = true)]
        groups: Vec<String>,
    },
    /// Delete a group's committed offsets for topics that it does not subscribe to
    DeleteOffsets {
        /// Group id
        group: String,
        /// Topic or partitions, as TOPIC or TOPIC:0,1
        #[arg(long, short, required = true)]
        topic: Vec<String>,
    },
    /// Reset the offsets of an empty group; a dry run without --execute
    #[command(group(ArgGroup::new("to").required(true)))]
    ResetOffsets {
        /// Group id
        group: String,
        /// Topic or partitions, as TOPIC or TOPIC:0,1 (default: all topics with committed offsets)
        #[arg(long, short)]
        topic: Vec<String>,
        /// Reset to the earliest offset
        #[arg(long, group = "to")]
        to_earliest: bool,
        /// Reset to the latest offset
        #[arg(long, group = "to")]
        to_latest: bool,
        /// Reset to this offset
        #[arg(long, group = "to", value_name = "OFFSET")]
        to_offset: Option<i64>,
        /// Reset to the first record at or after this time: 2026-01-31T12:00:00Z, milliseconds
        /// since 1970, or a duration before now such as 15m
        #[arg(long, group = "to", value_name = "TIME", value_parser = units::time)]
        to_datetime: Option<i64>,
        /// Shift the offsets by this number; a negative number rewinds
        #[arg(long, group = "to", value_name = "N", allow_negative_numbers = true)]
        shift_by: Option<i64>,
        /// Commit the new offsets
        #[arg(long)]
        execute: bool,
    },
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::List { state } => list_groups(cluster, state, format).await,
        Verb::Members { groups } | Verb::Describe { groups, members: true, .. } => {
            members(cluster, groups, format).await
        }
        Verb::Describe { groups, deliveries: true, .. } => {
            share_group::deliveries(cluster, groups, format).await
        }
        Verb::Describe { groups, .. } => describe(cluster, groups, format).await,
        Verb::Lag { groups } => lag_by_topic(cluster, groups, format).await,
        Verb::Delete { groups } => delete(cluster, groups).await,
        Verb::DeleteOffsets { group, topic } => delete_offsets(cluster, group, topic).await,
        Verb::ResetOffsets {
            group,
            topic,
            to_earliest,
            to_latest: _,
            to_offset,
            to_datetime,
            shift_by,
            execute,
        } => {
            let to = match (to_earliest, to_offset, to_datetime, shift_by) {
                (true, ..) => To::Time(EARLIEST),
                (_, Some(offset), ..) => To::Offset(offset),
                (_, _, Some(ms), _) => To::Time(ms),
                (_, _, _, Some(by)) => To::Shifted(by),
                _ => To::Time(LATEST),
            };
            reset(cluster, group, topic, to, execute, format).await
        }
    }
}

/// The groups in these states, or all groups, each with the id of its coordinator.
async fn all_groups(
    cluster: &mut Cluster,
    states: Vec<String>,
) -> Result<Vec<(ListedGroup, i32)>, String> {
    let mut found = Vec::new();
    for node in cluster.nodes().to_vec() {
        let request = ListGroupsRequest { states_filter: states.clone(), types_filter: Vec::new() };
        let response: ListGroupsResponse = cluster.ask_at(&node.address, &request).await?;
        if response.error_code != 0 {
            return Err(refused(&node.address, response.error_code, None));
        }
        found.extend(response.groups.into_iter().map(|group| (group, node.id)));
    }
    found.sort_by(|(a, _), (b, _)| a.group_id.cmp(&b.group_id));
    Ok(found)
}

async fn list_groups(
    cluster: &mut Cluster,
    states: Vec<String>,
    format: Format,
) -> Result<(), String> {
    let mut view = View::new(&["GROUP", "TYPE", "PROTOCOL", "STATE", "COORDINATOR"]);
    for (group, node) in all_groups(cluster, states).await? {
        view.row(vec![
            json!(group.group_id),
            // Brokers from before KIP-848 know one type, and do not name it.
            json!(if group.group_type.is_empty() { "classic" } else { &group.group_type }),
            json!(group.protocol_type),
            json!(group.group_state),
            json!(node),
        ]);
    }
    view.show(format);
    Ok(())
}

/// A group of any protocol.
struct Shown {
    state: String,
    /// That of the group, and that of its target assignment; classic groups tell none.
    epochs: Option<[i32; 2]>,
    /// Members share partitions, and what is done is known record by record.
    is_share: bool,
    members: Vec<ShownMember>,
}

struct ShownMember {
    member_id: String,
    instance_id: Option<String>,
    client_id: String,
    client_host: String,
    /// Only members of groups of the consumer protocol are in epochs, and have a target.
    epoch: Option<i32>,
    /// Only ordinary consumers say what they have.
    assigned: Option<Assigned>,
    target: Option<Assigned>,
    /// Members of streams groups have tasks, and are to have some.
    tasks: Option<[Vec<String>; 2]>,
}

/// Partitions by topic.
type Assigned = BTreeMap<String, Vec<i32>>;

async fn described(cluster: &mut Cluster, group: &str) -> Result<Shown, String> {
    let address = cluster.coordinator_of(group).await?;
    if cluster.speaks(ApiKey::ConsumerGroupDescribe).await? {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![group.to_owned()],
            ..Default::default()
        };
        let response: ConsumerGroupDescribeResponse = cluster.ask_at(&address, &request).await?;
        let found = response.groups.into_iter().next();
        // Of the classic protocol, it is asked for by the older request.
        if let Some(found) = found.filter(|found| found.error_code == 0) {
            return Ok(of_consumer_protocol(found));
        }
    }
    if let Some(found) = share_group::described(cluster, &address, group).await? {
        return Ok(of_share_group(found));
    }
    if let Some(found) = streams_group::described(cluster, &address, group).await? {
        return Ok(of_streams_group(found));
    }
    let request = DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
    let response: DescribeGroupsResponse = cluster.ask_at(&address, &request).await?;
    let found = response.groups.into_iter().next();
    let found = found.ok_or("the broker returned no result for the group")?;
    if found.error_code != 0 {
        return Err(refused(group, found.error_code, found.error_message.as_deref()));
    }
    if found.group_state == "Dead" {
        return Err(refused(group, ErrorCode::GroupIdNotFound.code(), None));
    }
    let is_consumer = found.protocol_type == "consumer";
    let member = |member: DescribedGroupMember| ShownMember {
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
    Ok(Shown { state: found.group_state, epochs: None, is_share: false, members })
}

fn assigned(assignment: DescribedAssignment) -> Assigned {
    let topics = assignment.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_name, topic.partitions)).collect()
}

fn of_share_group(group: DescribedShareGroup) -> Shown {
    let member = |member: DescribedShareMember| ShownMember {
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
    Shown { state: group.group_state, epochs, is_share: true, members }
}

fn of_streams_group(group: DescribedStreamsGroup) -> Shown {
    let topology = group.topology.as_ref();
    let member = |member: DescribedStreamsMember| ShownMember {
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
    Shown { state: group.group_state, epochs, is_share: false, members }
}

fn of_consumer_protocol(group: DescribedConsumerGroup) -> Shown {
    let member = |member: DescribedConsumer| ShownMember {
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
    Shown { state: group.group_state, epochs, is_share: false, members }
}

/// Where a group is in each partition, and what it has left to do if the broker says that.
async fn position(
    cluster: &mut Cluster,
    group: &str,
    is_share: bool,
) -> Result<BTreeMap<Partition, ShareOffset>, String> {
    if is_share {
        return share_group::offsets(cluster, group).await;
    }
    let committed = committed(cluster, group).await?;
    let offset = |(partition, start)| (partition, ShareOffset { start, lag: None, counts: None });
    Ok(committed.into_iter().map(offset).collect())
}

async fn committed(cluster: &mut Cluster, group: &str) -> Result<BTreeMap<Partition, i64>, String> {
    let found = cluster.committed_offsets(group).await?;
    let topics = found.map_err(|error| refused(group, error.code(), None))?;
    let mut offsets = BTreeMap::new();
    for topic in topics {
        for partition in &topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            offsets.extend(partition.committed_offset.map(|offset| (key, offset)));
        }
    }
    Ok(offsets)
}

const OFFSET_COLUMNS: [&str; 9] = [
    "GROUP",
    "TOPIC",
    "PARTITION",
    "CURRENT-OFFSET",
    "LOG-END-OFFSET",
    "LAG",
    "CONSUMER-ID",
    "HOST",
    "CLIENT-ID",
];

/// The group, and its lag in each partition that has a committed offset or a consumer.
async fn lags(cluster: &mut Cluster, group: &str) -> Result<(Shown, Vec<PartitionLag>), String> {
    let shown = described(cluster, group).await?;
    let position = position(cluster, group, shown.is_share).await?;
    // Several members of a share group may have a partition. One of them is shown.
    let mut owners = BTreeMap::new();
    for (owner, member) in shown.members.iter().enumerate() {
        for (topic, indexes) in member.assigned.iter().flatten() {
            owners.extend(indexes.iter().map(|index| ((topic.clone(), *index), owner)));
        }
    }
    let mut partitions: Vec<Partition> = position.keys().chain(owners.keys()).cloned().collect();
    partitions.sort();
    partitions.dedup();
    let ends = list(cluster, &partitions, LATEST, false).await?;
    let starts = list(cluster, &partitions, EARLIEST, false).await?;
    let lag = |partition: Partition| {
        let (current, end) = (position.get(&partition), ends.get(&partition).copied());
        // Deleted records cannot be consumed, so they are no lag.
        let start = starts.get(&partition).copied().unwrap_or(0);
        let to_end = |(at, end): (&ShareOffset, i64)| (end - at.start.max(start)).max(0);
        let reported = current.and_then(|current| current.lag);
        PartitionLag {
            committed: current.map(|current| current.start),
            end,
            lag: reported.or_else(|| current.zip(end).map(to_end)),
            owner: owners.get(&partition).copied(),
            partition,
        }
    };
    let lags = partitions.into_iter().map(lag).collect();
    Ok((shown, lags))
}

async fn lag_by_topic(
    cluster: &mut Cluster,
    mut groups: Vec<String>,
    format: Format,
) -> Result<(), String> {
    if groups.is_empty() {
        let all = all_groups(cluster, Vec::new()).await?;
        groups = all.into_iter().map(|(group, _)| group.group_id).collect();
        groups.dedup();
    }
    let (mut view, mut failures) = (lag::view(), Vec::new());
    for group in groups {
        failures.extend(match lags(cluster, &group).await {
            Ok((shown, partitions)) => {
                let partitions = lag::with_unread(cluster, partitions).await?;
                lag::add_rows(&mut view, &group, &shown.state, &partitions)
            }
            Err(why) => vec![why],
        });
    }
    view.show(format);
    all_fine(failures)
}

async fn describe(
    cluster: &mut Cluster,
    groups: Vec<String>,
    format: Format,
) -> Result<(), String> {
    let mut view = View::new(&OFFSET_COLUMNS);
    let mut failures = Vec::new();
    for group in groups {
        let (shown, partitions) = match lags(cluster, &group).await {
            Ok(found) => found,
            Err(why) => {
                failures.push(why);
                continue;
            }
        };
        for PartitionLag { partition, committed, end, lag, owner } in partitions {
            let owner = owner.map(|index| &shown.members[index]);
            view.row(vec![
                json!(group),
                json!(partition.0),
                json!(partition.1),
                json!(committed),
                json!(end),
                json!(lag),
                json!(owner.map(|member| &member.member_id)),
                json!(owner.map(|member| &member.client_host)),
                json!(owner.map(|member| &member.client_id)),
            ]);
        }
        if format == Format::Table && shown.members.is_empty() {
            print_line(&format!("group {group} has no members ({})", shown.state));
        }
    }
    view.show(format);
    all_fine(failures)
}

async fn members(cluster: &mut Cluster, groups: Vec<String>, format: Format) -> Result<(), String> {
    let mut view = View::new(&[
        "GROUP",
        "STATE",
        "CONSUMER-ID",
        "INSTANCE-ID",
        "HOST",
        "CLIENT-ID",
        "ASSIGNMENT",
        "EPOCH",
        "TARGET",
        "TARGET-EPOCH",
        "GROUP-EPOCH",
    ]);
    let named = |assigned: &Option<Assigned>| {
        let of = |(topic, indexes): (&String, &Vec<i32>)| -> Vec<String> {
            indexes.iter().map(|index| format!("{topic}-{index}")).collect()
        };
        assigned.as_ref().map(|assigned| assigned.iter().flat_map(of).collect::<Vec<_>>())
    };
    let mut failures = Vec::new();
    for group in groups {
        let shown = match described(cluster, &group).await {
            Ok(shown) => shown,
            Err(why) => {
                failures.push(why);
                continue;
            }
        };
        for member in &shown.members {
            let has = member.tasks.as_ref().map(|[has, _]| has.clone());
            let is_to_have = member.tasks.as_ref().map(|[_, target]| target.clone());
            view.row(vec![
                json!(group),
                json!(shown.state),
                json!(member.member_id),
                json!(member.instance_id),
                json!(member.client_host),
                json!(member.client_id),
                json!(has.or_else(|| named(&member.assigned))),
                json!(member.epoch),
                json!(is_to_have.or_else(|| named(&member.target))),
                json!(shown.epochs.map(|[_, of_target]| of_target)),
                json!(shown.epochs.map(|[of_group, _]| of_group)),
            ]);
        }
    }
    view.show(format);
    all_fine(failures)
}

async fn delete(cluster: &mut Cluster, groups: Vec<String>) -> Result<(), String> {
    let mut failures = Vec::new();
    for group in groups {
        let address = cluster.coordinator_of(&group).await?;
        let request = DeleteGroupsRequest { groups_names: vec![group] };
        let response: DeleteGroupsResponse = cluster.ask_at(&address, &request).await?;
        for result in response.results {
            if result.error_code == 0 {
                print_line(&format!("{}: deleted", result.group_id));
            } else {
                failures.push(refused(&result.group_id, result.error_code, None));
            }
        }
    }
    all_fine(failures)
}

/// TOPIC or TOPIC:0,1 as partitions; without numbers all that the topic has.
async fn partitions_named(
    cluster: &mut Cluster,
    named: &[String],
) -> Result<Vec<Partition>, String> {
    let mut partitions = Vec::new();
    for text in named {
        let (topic, indexes) = match text.split_once(':') {
            Some((topic, indexes)) => (topic, Some(indexes)),
            None => (text.as_str(), None),
        };
        let metadata = cluster.metadata(Some(vec![topic.to_owned()])).await?;
        let found = metadata.topics.first().filter(|topic| topic.error_code == 0);
        let found = found.ok_or_else(|| format!("topic {topic} does not exist"))?;
        let all: Vec<i32> = found.partitions.iter().map(|p| p.partition_index).collect();
        let wanted = match indexes {
            None => all.clone(),
            Some(indexes) => indexes
                .split(',')
                .map(|index| index.parse().map_err(|_| format!("{text:?} is not TOPIC:0,1")))
                .collect::<Result<_, _>>()?,
        };
        for index in wanted {
            if !all.contains(&index) {
                return Err(format!("topic {topic} has no partition {index}"));
            }
            partitions.push((topic.to_owned(), index));
        }
    }
    partitions.sort();
    partitions.dedup();
    Ok(partitions)
}

async fn delete_offsets(
    cluster: &mut Cluster,
    group: String,
    topics: Vec<String>,
) -> Result<(), String> {
    let partitions = partitions_named(cluster, &topics).await?;
    if described(cluster, &group).await.is_ok_and(|shown| shown.is_share) {
        let mut topics: Vec<String> = partitions.into_iter().map(|(topic, _)| topic).collect();
        topics.dedup();
        let told = share_group::forget(cluster, &group, topics).await?;
        let forgotten = told.iter().filter_map(|told| told.as_ref().ok());
        forgotten.for_each(|topic| print_line(&format!("{topic}: offsets deleted")));
        return all_fine(told.into_iter().filter_map(Result::err).collect());
    }
    let mut by_topic: BTreeMap<String, Vec<OffsetDeletePartition>> = BTreeMap::new();
    for (topic, partition_index) in partitions {
        by_topic.entry(topic).or_default().push(OffsetDeletePartition { partition_index });
    }
    let topics =
        by_topic.into_iter().map(|(name, partitions)| OffsetDeleteTopic { name, partitions });
    let request = OffsetDeleteRequest { group_id: group.clone(), topics: topics.collect() };
    let address = cluster.coordinator_of(&group).await?;
    let response: OffsetDeleteResponse = cluster.ask_at(&address, &request).await?;
    if response.error_code != 0 {
        return Err(refused(&group, response.error_code, None));
    }
    let mut failures = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let what = format!("{}-{}", topic.name, partition.partition_index);
            if partition.error_code == 0 {
                print_line(&format!("{what}: offsets deleted"));
            } else {
                failures.push(refused(&what, partition.error_code, None));
            }
        }
    }
    all_fine(failures)
}

/// Where offsets are to go.
#[derive(Clone, Copy)]
enum To {
    Offset(i64),
    Shifted(i64),
    Time(i64),
}

async fn reset(
    cluster: &mut Cluster,
    group: String,
    topics: Vec<String>,
    to: To,
    execute: bool,
    format: Format,
) -> Result<(), String> {
    let is_share = described(cluster, &group).await.is_ok_and(|shown| shown.is_share);
    let before: BTreeMap<Partition, i64> = position(cluster, &group, is_share)
        .await?
        .into_iter()
        .map(|(partition, offset)| (partition, offset.start))
        .collect();
    let partitions = if topics.is_empty() {
        before.keys().cloned().collect()
    } else {
        partitions_named(cluster, &topics).await?
    };
    if partitions.is_empty() {
        return Err(format!("group {group} has no offsets; name topics with --topic"));
    }
    let starts = list(cluster, &partitions, EARLIEST, false).await?;
    let ends = list(cluster, &partitions, LATEST, false).await?;
    let found = match to {
        To::Time(time) => list(cluster, &partitions, time, false).await?,
        _ => BTreeMap::new(),
    };
    let mut view = View::new(&["GROUP", "TOPIC", "PARTITION", "CURRENT-OFFSET", "NEW-OFFSET"]);
    let mut by_topic: BTreeMap<String, Vec<(i32, i64)>> = BTreeMap::new();
    for partition in partitions {
        let what = || format!("{}-{}", partition.0, partition.1);
        let (Some(&start), Some(&end)) = (starts.get(&partition), ends.get(&partition)) else {
            return Err(format!("{}: the partition leader is unavailable", what()));
        };
        let now = before.get(&partition).copied();
        let new = match to {
            To::Offset(offset) => offset,
            To::Shifted(by) => now
                .ok_or_else(|| format!("{}: the group has no offset to shift", what()))?
                .saturating_add(by),
            // No record so late: the end.
            To::Time(_) => found.get(&partition).copied().filter(|o| *o >= 0).unwrap_or(end),
        };
        let new = new.clamp(start, end);
        view.row(vec![
            json!(group),
            json!(partition.0),
            json!(partition.1),
            json!(now),
            json!(new),
        ]);
        by_topic.entry(partition.0).or_default().push((partition.1, new));
    }
    match execute {
        true if is_share => share_group::begin_at(cluster, &group, by_topic).await?,
        true => commit(cluster, &group, by_topic).await?,
        false => {}
    }
    view.show(format);
    if !execute && format == Format::Table {
        print_line("nothing was changed; add --execute to reset the offsets");
    }
    Ok(())
}

async fn commit(
    cluster: &mut Cluster,
    group: &str,
    by_topic: BTreeMap<String, Vec<(i32, i64)>>,
) -> Result<(), String> {
    let partition = |(partition_index, committed_offset)| OffsetCommitPartition {
        partition_index,
        committed_offset,
        committed_metadata: Some(String::new()),
        ..Default::default()
    };
    let topics = by_topic.into_iter().map(|(name, partitions)| OffsetCommitTopic {
        name,
        partitions: partitions.into_iter().map(partition).collect(),
        ..Default::default()
    });
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: topics.collect(),
        ..Default::default()
    };
    let address = cluster.coordinator_of(group).await?;
    let response: OffsetCommitResponse = cluster.ask_at(&address, &request).await?;
    let failed = response.topics.iter().flat_map(|topic| &topic.partitions);
    match failed.into_iter().find(|partition| partition.error_code != 0) {
        None => Ok(()),
        Some(partition) => match ErrorCode::from_code(partition.error_code) {
            ErrorCode::UnknownMemberId | ErrorCode::RebalanceInProgress => Err(format!(
                "group {group} has members; stop them first, or they would overwrite the new \
                 offsets"
            )),
            error => Err(refused(group, error.code(), None)),
        },
    }
}
