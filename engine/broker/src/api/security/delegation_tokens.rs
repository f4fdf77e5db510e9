//! The four delegation token APIs, which respond as Kafka does while tokens are disabled.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::{Outcome, read};
use wire::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest, TokenRequest,
};
use wire::{ApiKey, WireError};

pub(crate) fn handle(
    topics: Topics<'_>,
    key: ApiKey,
    request: &Request,
) -> Result<Outcome, WireError> {
    match key {
        ApiKey::CreateDelegationToken => reject::<CreateDelegationTokenRequest>(topics, request),
        ApiKey::RenewDelegationToken => reject::<RenewDelegationTokenRequest>(topics, request),
        ApiKey::ExpireDelegationToken => reject::<ExpireDelegationTokenRequest>(topics, request),
        _ => reject::<DescribeDelegationTokenRequest>(topics, request),
    }
}

fn reject<R: TokenRequest>(topics: Topics<'_>, request: &Request) -> Result<Outcome, WireError> {
    let response = read::<R>(request)?.disabled(&request.identity().principal);
    Ok(topics.respond(request.response_to(), &response))
}
