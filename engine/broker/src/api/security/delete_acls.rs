//! DeleteAcls 1-3: v2 flexible.

use super::describe_acls::NO_AUTHORIZER;
use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use metadata::security_changes::delete_acls;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DeleteAclsResponse, WireError> {
    let asked = read::<DeleteAclsRequest>(request)?;
    let count = asked.filters.len();
    size.add(count * 50).await?;
    let deleted = match topics.node().config.guard {
        Some(_) => topics.secure(move |known| delete_acls(known, &asked)).await,
        None => Err((ErrorCode::SecurityDisabled, NO_AUTHORIZER.to_owned())),
    };
    Ok(deleted.unwrap_or_else(|(error, why)| {
        let refused = DeleteAclsFilterResult {
            error_code: error.code(),
            error_message: Some(why),
            matching_acls: Vec::new(),
        };
        DeleteAclsResponse { filter_results: vec![refused; count], ..Default::default() }
    }))
}
