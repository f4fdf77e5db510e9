//! DescribeUserScramCredentials 0 (KIP-554): lists the SCRAM mechanisms of each user.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use metadata::security_changes::describe_users;
use wire::WireError;
use wire::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeUserScramCredentialsResponse, WireError> {
    let body = read::<DescribeUserScramCredentialsRequest>(request)?;
    let named = body.users.iter().flatten().map(|user| 2 * user.name.len() + 80);
    size.add(named.sum()).await?;
    Ok(describe_users(&topics.image().secured, &body))
}
