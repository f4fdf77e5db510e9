//! StreamsGroupDescribe 0-1 (KIP-1071): v1 adds the assignor and topology descriptions (KIP-1331).

use crate::api::context::Groups;
use crate::api::groups::described::{GroupDescription, describe_each};
use crate::coordinators::state_log::StepContext;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use coordinator::GroupCoordinator;
use wire::WireError;
use wire::messages::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTasks,
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<StreamsGroupDescribeResponse, WireError> {
    let StreamsGroupDescribeRequest {
        group_ids,
        include_authorized_operations,
        include_topology_description,
    } = read(request)?;
    let show = |c: &GroupCoordinator, id: &str, _: StepContext<'_>| c.describe_streams_group(id);
    let authorizer = groups.authorizer(request);
    let groups =
        describe_each(groups, &authorizer, group_ids, include_authorized_operations, size, show);
    let mut groups: Vec<DescribedStreamsGroup> = groups.await?;
    for group in groups.iter_mut().filter(|group| group.error_code == 0) {
        group.assignor_name = Some("sticky".to_owned());
        group.topology_description_status = i8::from(include_topology_description);
    }
    Ok(StreamsGroupDescribeResponse { groups, ..Default::default() })
}

impl GroupDescription for DescribedStreamsGroup {
    fn head(&mut self) -> (&mut i16, &mut String, &mut i32) {
        (&mut self.error_code, &mut self.group_id, &mut self.authorized_operations)
    }

    fn topics(&self) -> impl Iterator<Item = &String> {
        let parts = self.topology.iter().flat_map(|topology| &topology.subtopologies).flatten();
        parts.flat_map(DescribedSubtopology::topics)
    }

    fn bytes(&self) -> usize {
        let tasks = |tasks: &DescribedTasks| -> usize {
            let by_role = [&tasks.active_tasks, &tasks.standby_tasks, &tasks.warmup_tasks];
            let each = by_role.into_iter().flatten();
            each.map(|of| 8 + of.subtopology_id.len() + 4 * of.partitions.len()).sum()
        };
        let member = |member: &DescribedStreamsMember| {
            let texts = member.member_id.len() + member.client_id.len() + member.client_host.len();
            let offsets = member.task_offsets.len() + member.task_end_offsets.len();
            150 + texts
                + 30 * offsets
                + tasks(&member.assignment)
                + tasks(&member.target_assignment)
        };
        let subtopologies = self.topology.iter().flat_map(|topology| topology.subtopologies.iter());
        let names = |part: &DescribedSubtopology| {
            let internal =
                part.state_changelog_topics.iter().chain(&part.repartition_source_topics);
            let internal = internal.map(|topic| 200 + topic.name.len()).sum::<usize>();
            let read = part.source_topics.iter().chain(&part.repartition_sink_topics);
            50 + internal + read.map(|name| 4 + name.len()).sum::<usize>()
        };
        let topology = subtopologies.flatten().map(names).sum::<usize>();
        topology + self.members.iter().map(member).sum::<usize>()
    }
}
