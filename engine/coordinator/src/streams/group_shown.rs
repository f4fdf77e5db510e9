//! The StreamsGroupDescribe handler.

use super::group::StreamsGroup;
use super::member::{Progress, StreamsMember};
use super::tasks::{Role, target_to_wire, to_wire};
use crate::group::Kind;
use crate::group_coordinator::GroupCoordinator;
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTasks,
    DescribedTopology, KeyValue, Subtopology, TaskOffset, Topology,
};

impl GroupCoordinator {
    /// Describes a streams group, with its topology and members.
    #[must_use]
    pub fn describe_streams_group(&self, id: &str) -> DescribedStreamsGroup {
        let mut described = DescribedStreamsGroup::default();
        let Some(Kind::Streams(group)) = self.groups.get(id).map(|group| &group.kind) else {
            described.error_code = ErrorCode::GroupIdNotFound.code();
            let is_there = self.groups.contains_key(id);
            let why = if is_there { "is not a streams group" } else { "not found" };
            described.error_message = Some(format!("Group {id} {why}."));
            return described;
        };
        described.group_state = group.state().into();
        described.group_epoch = group.epoch;
        // An empty group has nothing to assign, so its assignment is never behind.
        described.assignment_epoch = match group.members.is_empty() {
            true => group.epoch,
            false => group.assignment_epoch,
        };
        described.topology = group.topology().map(topology);
        described.members = group.members.iter().map(|(id, one)| member(group, id, one)).collect();
        described
    }
}

fn topology(topology: &Topology) -> DescribedTopology {
    let one = |part: &Subtopology| DescribedSubtopology {
        subtopology_id: part.subtopology_id.clone(),
        source_topics: part.source_topics.clone(),
        repartition_sink_topics: part.repartition_sink_topics.clone(),
        state_changelog_topics: part.state_changelog_topics.clone(),
        repartition_source_topics: part.repartition_source_topics.clone(),
    };
    let subtopologies = topology.subtopologies.iter().map(one).collect();
    DescribedTopology { epoch: topology.epoch, subtopologies: Some(subtopologies) }
}

fn member(group: &StreamsGroup, member_id: &str, member: &StreamsMember) -> DescribedStreamsMember {
    let StreamsMember { metadata, current, progress, .. } = member;
    let tasks = |of: &dyn Fn(Role) -> Vec<wire::messages::TaskIds>| DescribedTasks {
        active_tasks: of(Role::Active),
        standby_tasks: of(Role::Standby),
        warmup_tasks: of(Role::Warmup),
    };
    let tag =
        |(key, value): (&String, &String)| KeyValue { key: key.clone(), value: value.clone() };
    let Progress { reached, ends, .. } = progress;
    DescribedStreamsMember {
        member_id: member_id.to_owned(),
        member_epoch: current.epoch,
        instance_id: metadata.instance_id.clone(),
        rack_id: metadata.rack_id.clone(),
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process_id.clone(),
        user_endpoint: metadata.user_endpoint.clone(),
        client_tags: metadata.client_tags.iter().map(tag).collect(),
        task_offsets: offsets(reached),
        task_end_offsets: offsets(ends),
        assignment: tasks(&|role| to_wire(&current.assigned, role)),
        target_assignment: tasks(&|role| target_to_wire(group.target_of(member_id), role)),
        is_classic: false,
    }
}

fn offsets(reported: &BTreeMap<(String, i32), i64>) -> Vec<TaskOffset> {
    let one = |((subtopology, partition), offset): (&(String, i32), &i64)| TaskOffset {
        subtopology_id: subtopology.clone(),
        partition: *partition,
        offset: *offset,
    };
    reported.iter().map(one).collect()
}
