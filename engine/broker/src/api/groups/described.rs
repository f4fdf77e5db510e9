//! The common logic of the APIs that describe groups.

use crate::api::authorizer::{Authorizer, operations_if_requested};
use crate::api::context::Groups;
use crate::coordinators::state_log::StepContext;
use crate::metadata::named::distinct;
use crate::shard::response::{Allowance, ResponseSize};
use auth::acl::Operation;
use coordinator::GroupCoordinator;
use model::ErrorCode;
use runtime::Slice;
use wire::WireError;

/// The size of a group's entry in a response, without the group's ID and state.
const ENTRY_BYTES: usize = 100;

/// A group's entry in one of the describe responses.
pub(crate) trait GroupDescription: Default + Send + 'static {
    /// The entry's error code, group ID and authorized operations.
    fn head(&mut self) -> (&mut i16, &mut String, &mut i32);
    /// The approximate size of the group's state in the response.
    fn bytes(&self) -> usize;
    /// The topics that the entry reveals, each of which requires the Describe permission.
    fn topics(&self) -> impl Iterator<Item = &String>;
    /// Whether the API accepts the empty group ID.
    const ALLOWS_EMPTY_ID: bool = false;
}

/// Describes each distinct group, in request order.
pub(crate) async fn describe_each<G: GroupDescription>(
    groups: Groups<'_>,
    authorizer: &Authorizer,
    ids: Vec<String>,
    wants_operations: bool,
    size: &mut ResponseSize,
    show: impl Fn(&GroupCoordinator, &str, StepContext<'_>) -> G + Copy + Send + 'static,
) -> Result<Vec<G>, WireError> {
    let ids = distinct(ids).await;
    let mut checked = Vec::with_capacity(ids.len());
    for id in &ids {
        size.add(ENTRY_BYTES + id.len()).await?;
        let is_valid = G::ALLOWS_EMPTY_ID || !id.is_empty();
        let may = authorizer.group(Operation::Describe, id);
        checked.push(may.and(is_valid.then_some(id).ok_or(ErrorCode::InvalidGroupId)));
    }
    let describe = async |allowance: Allowance| {
        let wanted = checked.iter().map(|id| id.map(|id| (id.clone(), ()))).collect();
        let found = groups.step_each(wanted, move |here, coordinator, id, ()| {
            // A box keeps the list small on its way from the shards.
            allowance.spend(|| Box::new(show(coordinator, &id, here)), |group| group.bytes())
        });
        found.await
    };
    let found = size.add_built(describe).await?;
    let (mut shown, mut slice) = (Vec::with_capacity(ids.len()), Slice::begin());
    for (id, found) in ids.into_iter().zip(found) {
        let found = found.and_then(|it| authorizer.describe_topics(it.topics()).map(|()| *it));
        let mut group = found.unwrap_or_else(|error| {
            let mut group = G::default();
            *group.head().0 = error.code();
            group
        });
        let (error_code, group_id, operations) = group.head();
        *operations = operations_if_requested(wants_operations && *error_code == 0, || {
            authorizer.group_operations(&id)
        });
        *group_id = id;
        shown.push(group);
        slice.yield_if_over().await;
    }
    Ok(shown)
}
