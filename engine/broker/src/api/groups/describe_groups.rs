//! DescribeGroups 0-6: v3 authorized operations, v4 static members, v5 flexible, v6 an error for
//! unknown groups (KIP-1043).

use crate::api::authorizer::operations_if_requested;
use crate::api::context::Groups;
use crate::metadata::named::distinct;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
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
    let mut described_groups = Vec::new();
    for id in distinct(body.groups).await {
        let group = id.clone();
        let step = groups.step(&id, move |_, c, _| c.describe(version, &group));
        let refused =
            |error_code| DescribedGroup { error_code, group_id: id.clone(), ..Default::default() };
        let may = authorizer.group(Operation::Describe, &id);
        let described = match step.await {
            _ if may.is_err() => refused(may.unwrap_err().code()),
            Ok(shown) => DescribedGroup {
                authorized_operations: operations_if_requested(
                    body.include_authorized_operations && shown.error_code == 0,
                    || authorizer.group_operations(&id),
                ),
                ..shown
            },
            Err(error) => refused(error.code()),
        };
        size.add(bytes_of(&described)).await?;
        described_groups.push(described);
    }
    Ok(DescribeGroupsResponse { groups: described_groups, ..Default::default() })
}

/// The approximate size of a group in the response.
fn bytes_of(group: &DescribedGroup) -> usize {
    let member = |member: &DescribedGroupMember| {
        let texts = member.member_id.len() + member.client_id.len() + member.client_host.len();
        40 + texts + member.member_metadata.len() + member.member_assignment.len()
    };
    100 + group.group_id.len() + group.members.iter().map(member).sum::<usize>()
}
