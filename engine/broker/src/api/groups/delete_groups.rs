//! DeleteGroups 0-3: v2 flexible, v3 error messages.

use crate::api::context::{Elements, Groups, Shares, StatesOfGroup};
use crate::api::request_log::admin_change;
use crate::metadata::named::distinct;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use coordinator::GroupCoordinator;
use model::ErrorCode;
use runtime::Slice;
use wire::WireError;
use wire::messages::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};

pub(crate) async fn handle(
    groups: Groups<'_>,
    shares: Shares<'_>,
    request: &Request,
) -> Result<DeleteGroupsResponse, WireError> {
    let body = read::<DeleteGroupsRequest>(request)?;
    let (ids, authorizer) = (distinct(body.groups_names).await, groups.authorizer(request));
    let (mut wanted, mut slice) = (Vec::new(), Slice::begin());
    for id in &ids {
        wanted.push(authorizer.group(Operation::Delete, id).map(|()| (id.clone(), ())));
        slice.yield_if_over().await;
    }
    // A share group's state is deleted first, because only the group lists its share partitions.
    let states =
        groups.step_each(wanted, |_, coordinator, id, ()| match coordinator.share_states_of(&id) {
            Some((states, false)) => Ok(Some(states)),
            _ => delete(coordinator, &id).map(|()| None),
        });
    let states = states.await;
    let share_groups =
        ids.iter().zip(&states).filter_map(|(id, it)| Some((&**id, it.as_ref().ok()?.as_ref()?)));
    let mut deleted = delete_share_groups(groups, shares, share_groups.collect()).await.into_iter();
    let mut results = Vec::new();
    for (group_id, states) in ids.into_iter().zip(states) {
        let result = states.and_then(|it| it.and_then(|_| deleted.next()).unwrap_or(Ok(())));
        if result.is_ok() {
            admin_change(request, event!("Deleted a group.", group = group_id));
        }
        let error_code = result.err().unwrap_or(ErrorCode::None).code();
        results.push(DeletableGroupResult { group_id, error_code, ..Default::default() });
        slice.yield_if_over().await;
    }
    Ok(DeleteGroupsResponse { results, ..Default::default() })
}

/// Deletes the state of each empty share group, and then the group.
async fn delete_share_groups(
    groups: Groups<'_>,
    shares: Shares<'_>,
    empty: Vec<(&str, &StatesOfGroup)>,
) -> Elements<()> {
    let topics = empty.iter().flat_map(|(id, states)| {
        states.iter().map(|(topic, partitions)| (*id, *topic, &partitions[..]))
    });
    let mut results = shares.delete_states(&Vec::from_iter(topics)).await.into_iter();
    let without_state = empty.iter().map(|(id, states)| {
        let all = results.by_ref().take(states.len()).fold(Ok(()), Result::and);
        all.map(|()| ((*id).to_owned(), ()))
    });
    groups
        .step_each(without_state.collect(), |_, coordinator, id, ()| delete(coordinator, &id))
        .await
}

fn delete(coordinator: &mut GroupCoordinator, id: &str) -> Result<(), ErrorCode> {
    match coordinator.delete_group(id) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}
