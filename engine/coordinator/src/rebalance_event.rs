//! The start of a rebalance and its reason, which the coordinator returns for the operator's log.

/// The start of a rebalance of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebalanceEvent {
    /// The group ID.
    pub group: String,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
    /// The generation or group epoch that the rebalance leads to.
    pub epoch: i32,
    /// The change that started the rebalance.
    pub reason: &'static str,
    /// The member that caused it, or the first of several.
    pub member: Option<String>,
    /// The reason that a classic member gave in its request (KIP-800).
    pub client_reason: Option<String>,
}

/// The reason of a rebalance, and the member that caused it.
pub(crate) type Cause<'a> = (&'static str, Option<&'a str>);

pub(crate) const JOINED: &str = "a member joined";
pub(crate) const LEFT: &str = "a member left";
pub(crate) const SESSION_EXPIRED: &str = "a member's session timed out";
pub(crate) const REVOCATION_EXPIRED: &str = "a member exceeded its rebalance timeout";
pub(crate) const SYNC_EXPIRED: &str = "a member did not send SyncGroup in time";
pub(crate) const SUBSCRIPTION_CHANGED: &str = "a member changed its subscription";
pub(crate) const LEADER_REJOINED: &str = "the group leader rejoined";
pub(crate) const STATIC_MEMBER_REJOINED: &str = "a static member rejoined";
pub(crate) const TOPICS_CHANGED: &str = "the subscribed topics or their partitions changed";
pub(crate) const RECORDS_LOST: &str = "a subscribed partition may have lost its last records";
pub(crate) const ACLS_CHANGED: &str = "the topics that a member may describe changed";
pub(crate) const DOWNGRADED: &str = "the group returned to the classic protocol";
pub(crate) const TOPOLOGY_CHANGED: &str = "a member changed the topology or its process";
pub(crate) const STANDBYS_CHANGED: &str = "the number of standby replicas changed";
pub(crate) const WARMED_UP: &str = "a warm-up task caught up";

/// The reason for removing a member that has missed either its session or its rebalance deadline.
pub(crate) fn timeout_reason(expires_at_ms: u64, now_ms: u64) -> &'static str {
    if expires_at_ms <= now_ms { SESSION_EXPIRED } else { REVOCATION_EXPIRED }
}

impl RebalanceEvent {
    pub(crate) fn new(group_type: &'static str, group: &str, epoch: i32, cause: Cause<'_>) -> Self {
        let (reason, member) = (cause.0, cause.1.map(str::to_owned));
        Self { group: group.to_owned(), group_type, epoch, reason, member, client_reason: None }
    }
}
