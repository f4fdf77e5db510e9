//! Groups of the classic protocol, in which one member, the group leader, computes the assignment.
//!
//! In: JoinGroup, SyncGroup, Heartbeat, LeaveGroup, time. Out: immediate or delayed responses, and
//! the group's record. Never: the content of member metadata, except for consumer subscriptions.

pub(crate) mod group;
pub(crate) mod membership;
mod rebalance;
pub(crate) mod refusals;
