//! ListGroups 0-5: v3 flexible, v4 states (KIP-518), v5 types (KIP-848).

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use auth::acl::{Kind, Operation};
use wire::WireError;
use wire::messages::{ListGroupsRequest, ListGroupsResponse};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<ListGroupsResponse, WireError> {
    let body = read::<ListGroupsRequest>(request)?;
    let mut response = ListGroupsResponse::default();
    if !body.rewinds.is_empty() {
        match groups.authorizer(request).cluster(Operation::ClusterAction) {
            Ok(()) => response.rewound = Box::pin(groups.rewind(body.rewinds)).await,
            Err(error) => response.error_code = error.code(),
        }
        return Ok(response);
    }
    for listed in groups.step_all(move |_, coordinator, _| coordinator.list(&body)).await {
        match listed {
            Ok(groups) => {
                let bytes = groups.iter().map(|g| 40 + g.group_id.len() + g.protocol_type.len());
                size.add(bytes.sum()).await?;
                response.groups.extend(groups);
            }
            Err(error) => response.error_code = error.code(),
        }
    }
    let authorizer = groups.authorizer(request);
    if !authorizer.may_on_cluster(Operation::Describe) {
        response.groups.retain(|one| authorizer.may_describe(Kind::Group, &one.group_id));
    }
    response.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    Ok(response)
}
