//! Serves the controller's APIs on a standalone broker. A broker in a cluster forwards them
//! instead.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::{Outcome, ResponseSize, read};
use controller::requests::{ControllerRequest, RequestHandler, dispatch};
use metadata::authorization::NO_AUTHORIZER;
use model::ErrorCode;
use wire::{ApiKey, WireError};

/// The upper limit of the memory that is reserved in advance for an admin response, whose size is
/// estimated as a multiple of the request's size.
const RESPONSE_ESTIMATE_MAX: usize = 16 * 1024 * 1024;

struct Incoming<'a> {
    topics: Topics<'a>,
    request: &'a Request,
}

impl RequestHandler for Incoming<'_> {
    type Output = Result<Outcome, WireError>;

    async fn handle<R: ControllerRequest>(self) -> Self::Output {
        let Self { topics, request } = self;
        let (mut body, to) = (read::<R>(request)?, request.response_to());
        let changes_acls = matches!(R::KEY, ApiKey::CreateAcls | ApiKey::DeleteAcls);
        if changes_acls && topics.node().config.authorizer.is_none() {
            return Ok(topics
                .respond(to, &body.rejected(ErrorCode::SecurityDisabled, Some(NO_AUTHORIZER))));
        }
        let withheld = topics.authorizer(request).withhold(&topics.image(), &mut body);
        let mut response = topics.decide(body, request).await;
        if let Some(withheld) = withheld {
            R::put_back(&mut response, withheld);
        }
        Ok(topics.respond(to, &response))
    }
}

/// Serves an admin request with the standalone broker's built-in controller. If the API needs an
/// ACL on the cluster, the caller has already checked it.
pub(crate) async fn handle(
    topics: Topics<'_>,
    key: ApiKey,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<Outcome, WireError> {
    // CreateTopics returns every setting of each topic, and the other APIs at most an error
    // message.
    let factor = if key == ApiKey::CreateTopics { 100 } else { 16 };
    size.add((request.payload.len() * factor).min(RESPONSE_ESTIMATE_MAX)).await?;
    dispatch(key, Incoming { topics, request }).await.ok_or(WireError::UnknownApi(key as i16))?
}
