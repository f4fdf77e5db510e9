//! DescribeGroups 0-6: v3 authorized operations, v4 static members, v5 flexible, v6 an error for
//! unknown groups (KIP-1043).

use crate::api::context::Groups;
use crate::api::groups::described::{GroupDescription, describe_each};
use crate::coordinators::state_log::StepContext;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use coordinator::GroupCoordinator;
use wire::WireError;
use wire::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeGroupsResponse, WireError> {
    let body = read::<DescribeGroupsRequest>(request)?;
    let (version, authorizer) = (request.version, groups.authorizer(request));
    let show = move |c: &GroupCoordinator, id: &str, _: StepContext<'_>| c.describe(version, id);
    let groups = describe_each(
        groups,
        &authorizer,
        body.groups,
        body.include_authorized_operations,
        size,
        show,
    );
    Ok(DescribeGroupsResponse { groups: groups.await?, ..Default::default() })
}

impl GroupDescription for DescribedGroup {
    const ALLOWS_EMPTY_ID: bool = true;

    fn head(&mut self) -> (&mut i16, &mut String, &mut i32) {
        (&mut self.error_code, &mut self.group_id, &mut self.authorized_operations)
    }

    /// The members' subscriptions and assignments are opaque bytes.
    fn topics(&self) -> impl Iterator<Item = &String> {
        std::iter::empty()
    }

    fn bytes(&self) -> usize {
        let member = |member: &DescribedGroupMember| {
            let texts = member.member_id.len() + member.client_id.len() + member.client_host.len();
            40 + texts + member.member_metadata.len() + member.member_assignment.len()
        };
        self.members.iter().map(member).sum()
    }
}
