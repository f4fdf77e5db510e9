//! Elects one active watcher. All watchers join one group, and only the group's leader moves
//! replicas. The group has no offsets, so the coordinator forgets it once it is empty.

use super::heartbeat::is_denial;
use crate::failures::format_error;
use client::{Cluster, Membership};
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use wire::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, HeartbeatResponse, JoinGroupProtocol,
    JoinGroupResponse, LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};

pub(super) const GROUP: &str = "weir-balancer";
const SESSION_MS: i32 = 15_000;
/// The time for which a heartbeat entitles the leader to act. The session outlasts it, so that a
/// request that has just been sent arrives before another watcher can take over.
const LEASE: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A coordinator that moves causes a few failures, which are not worth a log line.
const QUIET_FAILURES: u32 = 3;

pub(super) struct Lease {
    member: RefCell<Membership>,
    coordinator: RefCell<Option<String>>,
    held_until: Cell<Option<Nanos>>,
    /// Why this watcher does not hold the lease.
    obstacle: RefCell<String>,
    /// The attempts to join that have failed since the last heartbeat.
    failures: Cell<u32>,
    /// Whether the ACLs have denied the last attempt.
    is_denied: Cell<bool>,
}

fn joining() -> String {
    format!("joining the group {GROUP}, which elects the active watcher")
}

impl Lease {
    pub(super) fn new() -> Self {
        Self {
            member: RefCell::new(Membership::new(GROUP.to_owned())),
            coordinator: RefCell::default(),
            held_until: Cell::default(),
            obstacle: RefCell::new(joining()),
            failures: Cell::default(),
            is_denied: Cell::default(),
        }
    }

    /// # Errors
    /// The reason why this watcher must not act now.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_held = self.held_until.get().is_some_and(|until| clock::now() < until);
        if is_held { Ok(()) } else { Err(self.obstacle.borrow().clone()) }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failures.get() > QUIET_FAILURES
    }

    pub(super) fn is_denied(&self) -> bool {
        self.is_denied.get()
    }

    /// Stays in the group until it is cancelled.
    pub(super) async fn hold(&self, cluster: &mut Cluster) {
        loop {
            let outcome = self.join_and_stay(cluster).await;
            self.held_until.set(None);
            if let Err(why) = outcome {
                self.is_denied.set(is_denial(&why));
                self.failures.set(self.failures.get().saturating_add(1));
                if self.is_failing() {
                    self.obstacle.replace(format!(
                    "paused: cannot join the group {GROUP}, which elects the active watcher: {why}"
                ));
                }
                timer::sleep(HEARTBEAT_INTERVAL).await;
            }
        }
    }

    /// Returns whether the member must join again.
    fn must_rejoin(&self, code: i16) -> Result<bool, String> {
        let error = ErrorCode::from_code(code);
        let must = error == ErrorCode::MemberIdRequired
            || self.member.borrow_mut().must_rejoin_after(error);
        if must || code == 0 { Ok(must) } else { Err(format_error(GROUP, code, None)) }
    }

    /// Takes part in one generation of the group.
    async fn join_and_stay(&self, cluster: &mut Cluster) -> Result<(), String> {
        cluster.metadata(Some(Vec::new())).await?;
        let address = cluster.coordinator_of(GROUP).await?;
        self.coordinator.replace(Some(address.clone()));
        let mut join = self.member.borrow().join_request(&[], &[], (SESSION_MS, SESSION_MS));
        GROUP.clone_into(&mut join.protocol_type);
        join.protocols = vec![JoinGroupProtocol { name: GROUP.to_owned(), metadata: Vec::new() }];
        let joined: JoinGroupResponse = cluster.request_at(&address, &join).await?;
        self.member.borrow_mut().on_joined(&joined);
        if self.must_rejoin(joined.error_code)? {
            return Ok(());
        }
        let sync = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            protocol_type: Some(GROUP.to_owned()),
            protocol_name: Some(GROUP.to_owned()),
            ..Default::default()
        };
        let synced: SyncGroupResponse = cluster.request_at(&address, &sync).await?;
        let (mut code, is_leader) = (synced.error_code, joined.leader == joined.member_id);
        self.obstacle.replace(match is_leader {
            true => joining(),
            false => format!("standing by: another watcher is active, and this one takes over if it stops; see `weir group describe {GROUP}`"),
        });
        while !self.must_rejoin(code)? {
            let (sent_at, request) = (clock::now(), self.member.borrow().heartbeat_request());
            code = cluster.request_at::<_, HeartbeatResponse>(&address, &request).await?.error_code;
            if code == 0 {
                self.failures.set(0);
                self.is_denied.set(false);
                self.held_until.set(is_leader.then(|| sent_at + LEASE));
                timer::sleep(HEARTBEAT_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Lets another watcher take over at once. After a failure, it does when the session expires.
    pub(super) async fn leave(&self, cluster: &mut Cluster) {
        let Some(address) = self.coordinator.take() else { return };
        let request = self.member.borrow_mut().leave_request();
        let leave = cluster.request_at::<_, LeaveGroupResponse>(&address, &request);
        client::within(HEARTBEAT_INTERVAL, leave).await;
    }
}

/// Whether a watcher is known to run. A principal that cannot describe its group sees none.
pub(super) async fn is_watched(cluster: &mut Cluster) -> bool {
    let describe = async {
        let address = cluster.coordinator_of(GROUP).await.ok()?;
        let request =
            DescribeGroupsRequest { groups: vec![GROUP.to_owned()], ..Default::default() };
        cluster.request_at::<_, DescribeGroupsResponse>(&address, &request).await.ok()
    };
    let response = client::within(HEARTBEAT_INTERVAL, describe).await.flatten();
    response.is_some_and(|response| response.groups.iter().any(|group| !group.members.is_empty()))
}
