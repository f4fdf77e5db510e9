//! ShareGroupDescribe 1 (KIP-932).

use crate::api::context::Groups;
use crate::api::groups::described::{GroupDescription, describe_each};
use crate::coordinators::state_log::StepContext;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use coordinator::GroupCoordinator;
use wire::WireError;
use wire::messages::{
    DescribedShareGroup, DescribedShareMember, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<ShareGroupDescribeResponse, WireError> {
    let ShareGroupDescribeRequest { group_ids, include_authorized_operations } = read(request)?;
    let show = |c: &GroupCoordinator, id: &str, here: StepContext<'_>| {
        c.describe_share_group(id, &here.topics())
    };
    let authorizer = groups.authorizer(request);
    let groups =
        describe_each(groups, &authorizer, group_ids, include_authorized_operations, size, show);
    Ok(ShareGroupDescribeResponse { groups: groups.await?, ..Default::default() })
}

impl GroupDescription for DescribedShareGroup {
    fn head(&mut self) -> (&mut i16, &mut String, &mut i32) {
        (&mut self.error_code, &mut self.group_id, &mut self.authorized_operations)
    }

    fn topics(&self) -> impl Iterator<Item = &String> {
        let assigned = self.members.iter().flat_map(|one| &one.assignment.topic_partitions);
        assigned.map(|topic| &topic.topic_name)
    }

    fn bytes(&self) -> usize {
        let member = |member: &DescribedShareMember| {
            let topics = member.subscribed_topic_names.iter().map(|name| 2 + name.len());
            let assigned = member.assignment.topic_partitions.iter();
            let assigned = assigned.map(|t| 24 + t.topic_name.len() + 4 * t.partitions.len());
            let texts = member.member_id.len() + member.client_id.len() + member.client_host.len();
            60 + texts + topics.sum::<usize>() + assigned.sum::<usize>()
        };
        self.members.iter().map(member).sum::<usize>()
    }
}
