//! ConsumerGroupDescribe 0-1 (KIP-848): v1 each member's protocol type (KIP-1099).

use crate::api::context::Groups;
use crate::api::groups::described::{GroupDescription, describe_each};
use crate::coordinators::state_log::StepContext;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use coordinator::GroupCoordinator;
use wire::WireError;
use wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedAssignment,
    DescribedConsumer, DescribedConsumerGroup,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<ConsumerGroupDescribeResponse, WireError> {
    let ConsumerGroupDescribeRequest { group_ids, include_authorized_operations } = read(request)?;
    let show = |c: &GroupCoordinator, id: &str, here: StepContext<'_>| {
        c.describe_consumer_group(id, &here.topics())
    };
    let authorizer = groups.authorizer(request);
    let groups =
        describe_each(groups, &authorizer, group_ids, include_authorized_operations, size, show);
    Ok(ConsumerGroupDescribeResponse { groups: groups.await?, ..Default::default() })
}

impl GroupDescription for DescribedConsumerGroup {
    fn head(&mut self) -> (&mut i16, &mut String, &mut i32) {
        (&mut self.error_code, &mut self.group_id, &mut self.authorized_operations)
    }

    fn topics(&self) -> impl Iterator<Item = &String> {
        let assigned =
            self.members.iter().flat_map(|one| [&one.assignment, &one.target_assignment]);
        assigned.flat_map(|all| &all.topic_partitions).map(|topic| &topic.topic_name)
    }

    fn bytes(&self) -> usize {
        let assignment = |assignment: &DescribedAssignment| {
            let topics = assignment.topic_partitions.iter();
            topics
                .map(|topic| 24 + topic.topic_name.len() + 4 * topic.partitions.len())
                .sum::<usize>()
        };
        let member = |member: &DescribedConsumer| {
            let topics = member.subscribed_topic_names.iter().map(|name| 2 + name.len());
            let texts = member.member_id.len() + member.client_id.len() + member.client_host.len();
            let assigned = assignment(&member.assignment) + assignment(&member.target_assignment);
            60 + texts + topics.sum::<usize>() + assigned
        };
        self.members.iter().map(member).sum::<usize>()
    }
}
