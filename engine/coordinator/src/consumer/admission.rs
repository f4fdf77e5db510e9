//! Who may come into a group whose coordinator assigns, and in whose place (KIP-848; KIP-1071 has the same rules).

use super::refused::{Refused, refuse};
use model::ErrorCode;
use std::collections::BTreeMap;

/// The epoch of who joins.
pub(crate) const JOINS: i32 = 0;
/// The epoch of who leaves.
pub(crate) const LEAVES: i32 = -1;
/// The epoch of a static member that will be back.
pub(crate) const LEAVES_FOR_NOW: i32 = -2;

/// Who a request is from.
pub(crate) enum Who {
    Member(String),
    New(String),
    /// A static member comes back under another id.
    Replaces {
        old: String,
        new: String,
    },
}

/// Who comes, as the request says it.
pub(crate) struct Comer<'a> {
    pub(crate) group_id: &'a str,
    pub(crate) member_id: String,
    pub(crate) epoch: i32,
    pub(crate) instance_id: Option<&'a str>,
}

/// What is known of a member.
pub(crate) struct Known {
    pub(crate) epoch: i32,
    /// It speaks the classic protocol.
    pub(crate) is_classic: bool,
    /// Whether it may come with the epoch and the partitions that the request tells.
    pub(crate) is_accepted: bool,
}

/// Who this is, if it may come. `holder` has its instance id; `known` looks up members, of which there are `size`.
pub(crate) fn admit(
    comer: Comer<'_>,
    holder: Option<&String>,
    known: &dyn Fn(&str) -> Option<Known>,
    (size, size_max): (usize, usize),
) -> Result<Who, Refused> {
    let Comer { group_id, member_id, epoch, instance_id } = comer;
    let joins = epoch == JOINS;
    if let Some(holder) = holder.filter(|holder| **holder != member_id) {
        let current = known(holder).expect("who holds an instance id is a member");
        let instance = instance_id.expect("it has a holder");
        if !joins {
            let why = format!("instance {instance} now belongs to member {holder}");
            return refuse(ErrorCode::FencedInstanceId, why);
        }
        if !current.is_classic && current.epoch != LEAVES_FOR_NOW {
            let why = format!("instance {instance} is still in use by member {holder}");
            return refuse(ErrorCode::UnreleasedInstanceId, why);
        }
        return Ok(Who::Replaces { old: holder.clone(), new: member_id });
    }
    let known = known(&member_id).filter(|_| instance_id.is_none() || holder.is_some());
    let Some(known) = known else {
        if !joins {
            let why = format!("{member_id} is not a member of group {group_id}; rejoin the group");
            return refuse(ErrorCode::UnknownMemberId, why);
        }
        if size >= size_max {
            let why = format!("the group has reached its limit of {size_max} members");
            return refuse(ErrorCode::GroupMaxSizeReached, why);
        }
        return Ok(Who::New(member_id));
    };
    if joins && known.epoch == LEAVES_FOR_NOW {
        return Ok(Who::Replaces { old: member_id.clone(), new: member_id });
    }
    // Who joins again has given up all it had, as it is told to when it is fenced, and keeps its id.
    if !known.is_accepted && !joins {
        let why = format!(
            "the member epoch is {}, not {epoch}; the member must release its assignment and \
             rejoin",
            known.epoch
        );
        return refuse(ErrorCode::FencedMemberEpoch, why);
    }
    Ok(Who::Member(member_id))
}

/// A member has another instance id than before, or none. An id whose holder is gone would be looked up in vain.
pub(crate) fn change_instance(
    static_members: &mut BTreeMap<String, String>,
    member_id: &str,
    before: Option<&String>,
    now: Option<&String>,
) {
    if let Some(before) =
        before.filter(|id| static_members.get(*id).is_some_and(|m| m == member_id))
    {
        static_members.remove(before);
    }
    if let Some(now) = now {
        static_members.insert(now.clone(), member_id.to_owned());
    }
}

/// Whether who leaves is a member; `holder` has the instance id that it names, if it names one.
pub(crate) fn check_leaving(
    group_id: &str,
    member_id: &str,
    holder: Option<Option<&String>>,
    is_member: bool,
) -> Result<(), Refused> {
    match holder {
        Some(Some(holder)) if holder != member_id => {
            let why = format!("the instance id now belongs to member {holder}");
            refuse(ErrorCode::FencedInstanceId, why)
        }
        Some(Some(_)) => Ok(()),
        None if is_member => Ok(()),
        _ => {
            let why = format!("{member_id} is not a member of group {group_id}");
            refuse(ErrorCode::UnknownMemberId, why)
        }
    }
}
