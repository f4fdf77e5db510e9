//! Validates the member id, instance id and member epoch of a heartbeat in a consumer group
//! (KIP-848) or a streams group (KIP-1071).

use super::refused::{Refused, refuse};
use model::ErrorCode;
use std::collections::BTreeMap;

/// The member epoch in a request to join the group.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The member epoch in a request to leave the group.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The member epoch of a static member that leaves temporarily.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// How the sender of an accepted heartbeat relates to the group, with its member id.
pub(crate) enum Admission {
    Member(String),
    New(String),
    /// A static member rejoins and takes over the entry `old`. The two ids may be equal.
    Replaces {
        old: String,
        new: String,
    },
}

/// The identity that a heartbeat request states.
pub(crate) struct Sender<'a> {
    pub(crate) group_id: &'a str,
    pub(crate) member_id: String,
    pub(crate) epoch: i32,
    pub(crate) instance_id: Option<&'a str>,
}

/// The facts about an existing member that `admit` needs.
pub(crate) struct KnownMember {
    pub(crate) epoch: i32,
    /// Whether the member uses the classic protocol.
    pub(crate) is_classic: bool,
    /// Whether the member epoch and owned partitions in the request are valid for this member.
    pub(crate) is_accepted: bool,
}

/// Accepts or rejects the sender of a heartbeat. `holder` is the member that owns the request's
/// instance id, `known` looks up a member, and `size` is the current number of members.
pub(crate) fn admit(
    sender: Sender<'_>,
    holder: Option<&String>,
    known: &dyn Fn(&str) -> Option<KnownMember>,
    (size, size_max): (usize, usize),
) -> Result<Admission, Refused> {
    let Sender { group_id, member_id, epoch, instance_id } = sender;
    let joins = epoch == JOIN_EPOCH;
    if let Some(holder) = holder.filter(|holder| **holder != member_id) {
        let current = known(holder).expect("every instance id maps to a member");
        let instance = instance_id.expect("a holder implies an instance id");
        if !joins {
            let why = format!("instance {instance} now belongs to member {holder}");
            return refuse(ErrorCode::FencedInstanceId, why);
        }
        if !current.is_classic && current.epoch != STATIC_LEAVE_EPOCH {
            let why = format!("instance {instance} is still in use by member {holder}");
            return refuse(ErrorCode::UnreleasedInstanceId, why);
        }
        return Ok(Admission::Replaces { old: holder.clone(), new: member_id });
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
        return Ok(Admission::New(member_id));
    };
    if joins && known.epoch == STATIC_LEAVE_EPOCH {
        return Ok(Admission::Replaces { old: member_id.clone(), new: member_id });
    }
    // A member that rejoins with epoch 0 has released all its partitions, as a fenced member must,
    // and keeps its id.
    if !known.is_accepted && !joins {
        let why = format!(
            "the member epoch is {}, not {epoch}; the member must release its assignment and \
             rejoin",
            known.epoch
        );
        return refuse(ErrorCode::FencedMemberEpoch, why);
    }
    Ok(Admission::Member(member_id))
}

/// Updates `static_members` after a member's instance id was changed or removed. The map must never
/// point to a member that no longer exists.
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

/// Checks that the sender of a leave request is a member. `holder` is `None` if the request has no
/// instance id, and otherwise the result of looking that id up.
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
