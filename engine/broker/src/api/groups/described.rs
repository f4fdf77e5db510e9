//! The common logic of ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe.

use crate::api::authorizer::{Authorizer, operations_if_requested};
use crate::api::context::Groups;
use crate::coordinators::state_log::StepContext;
use crate::metadata::named::distinct;
use crate::shard::response::ResponseSize;
use auth::acl::Operation;
use coordinator::GroupCoordinator;
use model::ErrorCode;
use wire::WireError;

/// A group's entry in one of the describe responses.
pub(crate) trait GroupDescription: Default + Send + 'static {
    /// The entry's error code, group ID and authorized operations.
    fn head(&mut self) -> (&mut i16, &mut String, &mut i32);
    /// The approximate size of the entry in the response.
    fn bytes(&self) -> usize;
    /// The topics that the entry reveals, each of which requires the Describe permission.
    fn topics(&self) -> impl Iterator<Item = &String>;
}

/// Describes each distinct group, in request order.
pub(crate) async fn describe_each<G: GroupDescription>(
    groups: Groups<'_>,
    authorizer: &Authorizer,
    ids: Vec<String>,
    wants_operations: bool,
    size: &mut ResponseSize,
    show: fn(&GroupCoordinator, &str, StepContext<'_>) -> G,
) -> Result<Vec<G>, WireError> {
    let mut shown = Vec::new();
    for id in distinct(ids).await {
        let name = id.clone();
        let step = groups.step(&id, move |here, coordinator, _| show(coordinator, &name, here));
        let refused = |error: ErrorCode| {
            let mut group = G::default();
            *group.head().0 = error.code();
            group
        };
        let may = authorizer.group(Operation::Describe, &id);
        let mut group = match step.await {
            _ if may.is_err() => refused(may.unwrap_err()),
            _ if id.is_empty() => refused(ErrorCode::InvalidGroupId),
            Ok(group) => {
                authorizer.describe_topics(group.topics()).map(|()| group).unwrap_or_else(refused)
            }
            Err(error) => refused(error),
        };
        let (error_code, group_id, operations) = group.head();
        *operations = operations_if_requested(wants_operations && *error_code == 0, || {
            authorizer.group_operations(&id)
        });
        *group_id = id;
        size.add(group.bytes()).await?;
        shown.push(group);
    }
    Ok(shown)
}
