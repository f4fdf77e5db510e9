//! Maintains a controller's own membership: it finds the leader, advertises its address, and
//! becomes a voter again after a disk replacement.

use crate::discovery::{locate_voters, settings};
use crate::election_state::fresh_id;
use crate::error::QuorumError;
use crate::node::{Node, ServedListener, now_ms};
use crate::peers::send_vote;
use crate::requests::decide;
use crate::voter_changes;
use crate::voters::VoterAt;
use client::ErrorKind;
use client::{Connection, within};
use metadata::features::FEATURES;
use model::{DirectoryId, ErrorCode, TopicId};
use raft::{NodeId, VoteRequest as Vote};
use runtime::timer;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ControllerRegistrationRequest,
    ControllerRegistrationResponse, KRaftLevels, RegisteredFeature, RegisteredListener,
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a leader query, after which the next controller is tried.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of a request that the quorum must commit.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_INTERVAL_MS: u64 = 30_000;

/// Queries the other controllers whenever no leader is known, until this controller stops. A leader
/// announces itself only to voters, so observers and removed voters depend on this.
pub(crate) async fn discover_leader(node: Rc<Node>) {
    let timeout = Duration::from_millis(node.settings.fetch_timeout_ms / 4).max(POLL_INTERVAL);
    let (mut taken_since, mut led_at) = (None, now_ms());
    while !node.is_stopping() {
        timer::sleep(timeout).await;
        if node.leader().0 >= 0 {
            (taken_since, led_at) = (None, now_ms());
            continue;
        }
        if now_ms() > led_at + node.settings.fetch_timeout_ms {
            // An election that takes this long may be sending its requests to old addresses.
            led_at = now_ms();
            locate_voters(&node).await;
        }
        let own = node.me().address();
        let mut all: Vec<String> = node.peers().iter().map(VoterAt::address).collect();
        all.extend(node.settings.servers.iter().filter(|server| **server != own).cloned());
        all.sort();
        all.dedup();
        let mut is_taken = false;
        for server in all {
            if node.leader().0 < 0 && !node.is_stopping() {
                let reported = within(QUERY_TIMEOUT, query_leader(&node, &server)).await;
                is_taken |= reported.is_some_and(|reported| reported == Ok(node.me().id));
            }
        }
        taken_since = is_taken.then(|| taken_since.unwrap_or(now_ms()));
        // Wait before warning: peers may still be reporting this node's own earlier leadership.
        if taken_since.is_some_and(|since| now_ms() > since + 4 * node.settings.fetch_timeout_ms) {
            taken_since = Some(now_ms() + LOG_INTERVAL_MS);
            node.warn(&format!(
                "The active controller has the same id; choose another id for this \
                 controller. node.id={}",
                node.me().id
            ));
        }
    }
}

/// Queries `server` with a pre-vote, and returns the leader id that it reports, or -1.
async fn query_leader(node: &Node, server: &str) -> Result<i32, QuorumError> {
    let mut connection = Connection::open(server, &settings(node)).await?;
    let (candidate, epoch) = (node.me().key(), node.leader().1);
    let request = Vote { candidate, epoch, log: node.synced.get(), is_pre_vote: true };
    let response = send_vote(node, &mut connection, (-1, DirectoryId::ZERO), &request).await?;
    // The responder's id is unknown. Use -1, so that no follower is marked as having acknowledged
    // the epoch.
    node.with_raft(|voter, now| {
        voter.on_peer_epoch(NodeId(-1), response.epoch, response.leader, now)
    });
    Ok(response.leader.map_or(-1, |leader| leader.0))
}

/// Keeps this controller's registration and voter entry up to date, until it stops.
pub(crate) async fn maintain(node: Rc<Node>) {
    let (mut tell_at, mut registered_in) = (0, -1);
    let incarnation_id = fresh_id();
    let timeout = Duration::from_millis(node.settings.fetch_timeout_ms / 2).max(POLL_INTERVAL);
    let mut pause = POLL_INTERVAL;
    while !node.is_stopping() {
        timer::sleep(std::mem::replace(&mut pause, POLL_INTERVAL)).await;
        let (leader, epoch) = node.leader();
        if leader >= 0 && registered_in != epoch {
            match register(&node, incarnation_id).await {
                Ok(()) => registered_in = epoch,
                Err(_) => pause = timeout,
            }
        }
        let ((at, voters), me) = (node.voters(), node.me());
        // Do not act on a voter set that is uncommitted or may be outdated.
        let is_behind = node.leader().0 != me.id && node.is_behind.get();
        if node.leader().0 < 0 || node.high_watermark() < at || is_behind {
            continue;
        }
        let known = voters.iter().find(|voter| voter.id == me.id);
        if known.is_none_or(|known| known.key().matches(&me.key())) {
            node.handle.status.has_caught_up.store(true, Ordering::Relaxed);
        }
        let kept = match known {
            Some(known) if *known == me => {
                remember(&node, voters);
                continue;
            }
            Some(known) if known.key().matches(&me.key()) => {
                // A leader of release 0.3.0 or earlier records only one of several listeners.
                pause = if me.listeners.is_empty() { pause } else { timeout };
                update_address(&node, me).await
            }
            Some(_) => replace_former(&node, me, voters).await,
            None if !node.settings.auto_join && !replaces_former_voter(&node, &me) => {
                Err(QuorumError::Configuration(format!(
                    "controller {} is an observer; to make it a voter, run \
                 `weir cluster add-controller {}`",
                    me.id,
                    me.address()
                )))
            }
            None => request_add_voter(&node, me).await,
        };
        if let Err(why) = kept {
            pause = timeout;
            if now_ms() >= tell_at {
                tell_at = now_ms() + LOG_INTERVAL_MS;
                node.info(&format!("Voter registration is incomplete: {why}."));
            }
        }
    }
}

/// Whether this node was a voter before its disk was replaced, and so should become one again. This
/// holds if `controller.json` lists its node id with another directory id, and the latest voter
/// with that node id in the metadata log does not have the current directory id.
fn replaces_former_voter(node: &Node, me: &VoterAt) -> bool {
    let is_former = |voter: &VoterAt| voter.id == me.id && voter.directory_id != me.directory_id;
    // This disk may have become a voter and been removed after `controller.json` was written.
    let was_added = node.log.borrow().last_voter_directory_of(me.id) == Some(me.directory_id);
    node.identity.borrow().voters.iter().any(is_former) && !was_added
}

/// Requests that this node replace the voter that has its node id and the directory id of its
/// previous disk. The leader removes the old voter first and may fail before it adds the new one,
/// so the old voter set is persisted beforehand as evidence that this node should be a voter.
async fn replace_former(node: &Node, me: VoterAt, voters: Vec<VoterAt>) -> Result<(), QuorumError> {
    remember(node, voters);
    node.until_saved().await.map_err(|_| {
        QuorumError::Interrupted("this controller stopped before it became a voter".to_owned())
    })?;
    request_add_voter(node, me).await
}

/// Stores the voter set in `controller.json`, so that the node still knows that it was a voter if
/// it is dropped from the voter set or loses its metadata log.
fn remember(node: &Node, voters: Vec<VoterAt>) {
    let mut identity = node.identity.borrow_mut();
    if identity.voters != voters {
        identity.voters = voters;
        // Force a write of the state file.
        node.saved.set(None);
        drop(identity);
        node.changed.notify();
    }
}

/// Registers this controller's endpoint and supported features with the active controller
/// (KIP-919).
async fn register(node: &Rc<Node>, incarnation_id: TopicId) -> Result<(), QuorumError> {
    let me = node.me();
    let listener = |ServedListener { at, security, .. }: &ServedListener| RegisteredListener {
        name: at.name.clone(),
        host: at.host.clone(),
        port: at.port,
        security_protocol: security.protocol.number(),
    };
    let feature = |(name, low, high): &(&str, i16, i16)| RegisteredFeature {
        name: (*name).to_owned(),
        min_supported_version: *low,
        max_supported_version: *high,
    };
    let request = ControllerRegistrationRequest {
        controller_id: me.id,
        incarnation_id,
        zk_migration_ready: false,
        listeners: node.settings.listeners.iter().map(listener).collect(),
        features: FEATURES.iter().map(feature).collect(),
    };
    let response: ControllerRegistrationResponse = match node.leader().0 == me.id {
        true => decide(node, &request).await,
        false => connect(node).await?.request(&request).await?,
    };
    refused(response.error_code, response.error_message, "this controller is not registered")
}

async fn connect(node: &Node) -> Result<Connection, QuorumError> {
    let (leader, _) = node.leader();
    let peer = node
        .peer(leader)
        .ok_or_else(|| QuorumError::Interrupted("no other controller is active".to_owned()))?;
    let settings = client::Settings { request_timeout: Some(CHANGE_TIMEOUT), ..settings(node) };
    Ok(Connection::open(&peer.address(), &settings).await?)
}

async fn update_address(node: &Rc<Node>, me: VoterAt) -> Result<(), QuorumError> {
    let (leader, current_leader_epoch) = node.leader();
    if leader == me.id {
        return voter_changes::move_to(node, me)
            .await
            .map_err(|(code, why)| ErrorKind::Broker(code).with(why).into());
    }
    let request = UpdateRaftVoterRequest {
        cluster_id: Some(node.cluster_id()),
        current_leader_epoch,
        voter_id: me.id,
        voter_directory_id: me.directory_id,
        listeners: node.endpoints(),
        k_raft_version_feature: KRaftLevels { max_supported_version: 1, ..Default::default() },
    };
    let response: UpdateRaftVoterResponse = connect(node).await?.request(&request).await?;
    refused(response.error_code, None, "the quorum did not accept this controller's new address")
}

async fn request_add_voter(node: &Node, me: VoterAt) -> Result<(), QuorumError> {
    let request = AddRaftVoterRequest {
        cluster_id: Some(node.cluster_id()),
        timeout_ms: CHANGE_TIMEOUT.as_millis() as i32,
        voter_id: me.id,
        voter_directory_id: me.directory_id,
        listeners: node.endpoints(),
        ..Default::default()
    };
    let response: AddRaftVoterResponse = connect(node).await?.request(&request).await?;
    refused(
        response.error_code,
        response.error_message,
        "this controller cannot become a voter yet",
    )
}

fn refused(error: i16, why: Option<String>, what: &str) -> Result<(), QuorumError> {
    match ErrorCode::from_code(error) {
        ErrorCode::None => Ok(()),
        error => Err(ErrorKind::Broker(error)
            .with(why.unwrap_or_else(|| error.name()))
            .context(what)
            .into()),
    }
}
