//! Groups that a request names, each once, as its coordinator shows it.

use crate::api::authorizer::{Authorizer, if_asked};
use crate::api::context::Groups;
use crate::coordinators::state_log::Here;
use crate::metadata::named::each_once;
use crate::shard::response::ResponseSize;
use auth::acl::Operation;
use coordinator::GroupCoordinator;
use model::ErrorCode;
use wire::WireError;

/// A group as one of the APIs shows it.
pub(crate) trait ShownGroup: Default + Send + 'static {
    /// Its error, its id, and what the caller may do.
    fn head(&mut self) -> (&mut i16, &mut String, &mut i32);
    /// What it takes in the answer, about.
    fn bytes(&self) -> usize;
    /// The topics that it tells of.
    fn topics(&self) -> impl Iterator<Item = &String>;
}

/// All of them, in the order asked for.
pub(crate) async fn describe_each<G: ShownGroup>(
    groups: Groups<'_>,
    authorizer: &Authorizer,
    ids: Vec<String>,
    wants_operations: bool,
    size: &mut ResponseSize,
    show: fn(&GroupCoordinator, &str, Here<'_>) -> G,
) -> Result<Vec<G>, WireError> {
    let mut shown = Vec::new();
    for id in each_once(ids).await {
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
                authorizer.see_topics(group.topics()).map(|()| group).unwrap_or_else(refused)
            }
            Err(error) => refused(error),
        };
        let (error_code, group_id, operations) = group.head();
        *operations = if_asked(wants_operations && *error_code == 0, || authorizer.to_group(&id));
        *group_id = id;
        size.add(group.bytes()).await?;
        shown.push(group);
    }
    Ok(shown)
}
