//! DescribeAcls 1-3: v2 flexible. As in Kafka, a broker without an authorizer returns
//! SECURITY_DISABLED.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use metadata::authorization::NO_AUTHORIZER;
use metadata::security_changes::describe_acls;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{AclDescription, DescribeAclsRequest, DescribeAclsResponse};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeAclsResponse, WireError> {
    let body = read::<DescribeAclsRequest>(request)?;
    if topics.node().config.authorizer.is_none() {
        return Ok(DescribeAclsResponse {
            error_code: ErrorCode::SecurityDisabled.code(),
            error_message: Some(NO_AUTHORIZER.to_owned()),
            ..Default::default()
        });
    }
    let response = describe_acls(&topics.image().secured, &body);
    let bytes = |acl: &AclDescription| 20 + acl.principal.len() + acl.host.len();
    for resource in &response.resources {
        size.add(resource.resource_name.len() + resource.acls.iter().map(bytes).sum::<usize>())
            .await?;
    }
    Ok(response)
}
