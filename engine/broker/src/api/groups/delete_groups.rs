//! DeleteGroups 0-3: v2 flexible, v3 error messages.

use crate::api::context::{Groups, Shares};
use crate::api::request_log::admin_change;
use crate::metadata::named::distinct;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use wire::WireError;
use wire::messages::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};

pub(crate) async fn handle(
    groups: Groups<'_>,
    shares: Shares<'_>,
    request: &Request,
) -> Result<DeleteGroupsResponse, WireError> {
    let body = read::<DeleteGroupsRequest>(request)?;
    let mut results = Vec::new();
    let authorizer = groups.authorizer(request);
    for group_id in distinct(body.groups_names).await {
        if let Err(error) = authorizer.group(Operation::Delete, &group_id) {
            results.push(DeletableGroupResult {
                group_id,
                error_code: error.code(),
                ..Default::default()
            });
            continue;
        }
        // A share group's state is deleted first, because only the group lists its share
        // partitions.
        if shares.check_empty(&group_id).await.is_ok()
            && let Err(error) = shares.delete_state(&group_id, None).await
        {
            results.push(DeletableGroupResult {
                group_id,
                error_code: error.code(),
                ..Default::default()
            });
            continue;
        }
        let group = group_id.clone();
        let deleted = groups.step(&group_id, move |_, c, _| c.delete_group(&group)).await;
        let error_code = deleted.unwrap_or_else(|error| error).code();
        if error_code == 0 {
            admin_change(request, event!("Deleted a group.", group = group_id));
        }
        results.push(DeletableGroupResult { group_id, error_code, ..Default::default() });
    }
    Ok(DeleteGroupsResponse { results, ..Default::default() })
}
