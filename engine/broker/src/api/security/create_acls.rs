//! CreateAcls 1-3: v2 flexible.

use super::describe_acls::NO_AUTHORIZER;
use crate::api::context::Topics;
use crate::metadata::topics::fresh_id_of_rule;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use metadata::security_changes::create_acls;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<CreateAclsResponse, WireError> {
    let asked = read::<CreateAclsRequest>(request)?;
    let count = asked.creations.len();
    size.add(count * 50).await?;
    let created = match topics.node().config.guard {
        Some(_) => topics.secure(move |known| create_acls(known, &asked, fresh_id_of_rule)).await,
        None => Err((ErrorCode::SecurityDisabled, NO_AUTHORIZER.to_owned())),
    };
    Ok(created.unwrap_or_else(|(error, why)| {
        let refused = AclCreationResult { error_code: error.code(), error_message: Some(why) };
        CreateAclsResponse { results: vec![refused; count], ..Default::default() }
    }))
}
