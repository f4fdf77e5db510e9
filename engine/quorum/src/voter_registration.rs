//! Maintains a controller's own membership: it finds the leader, advertises its address, and
//! becomes a voter again after a disk replacement.

use crate::discovery::{locate_voters, settings};
use crate::election_state::fresh_id;
use crate::error::QuorumError;
use crate::node::{Node, now_ms};
use crate::peers::vote_of;
use crate::requests::decide;
use crate::voter_changes;
use crate::voters::VoterAt;
use client::ErrorKind;
use client::{Connection, within};
use metadata::features::FEATURES;
use model::{ErrorCode, TopicId};
use raft::{NodeId, VoteRequest as Vote};
use runtime::timer;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ControllerListener, ControllerRegistrationRequest,
    ControllerRegistrationResponse, KRaftLevels, RegisteredFeature, RegisteredListener,
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// One that is asked who leads answers soon, or the next one is asked.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// A change that others have to agree on takes longer.
const CHANGES_WITHIN: Duration = Duration::from_secs(5);
const TELL_EVERY_MS: u64 = 30_000;

/// Asks around who leads while nobody says so, until this controller ends. Voters are told; others, and those whom the voters
/// do not know any more, are not.
pub(crate) async fn look_for_leader(node: Rc<Node>) {
    let patience = Duration::from_millis(node.settings.fetch_timeout_ms / 4).max(LOOK_EVERY);
    let (mut taken_since, mut led_at) = (None, now_ms());
    while !node.is_stopping() {
        timer::sleep(patience).await;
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
                let told = within(ANSWERS_WITHIN, ask_who_leads(&node, &server)).await;
                is_taken |= told.is_some_and(|told| told == Ok(node.me().id));
            }
        }
        taken_since = is_taken.then(|| taken_since.unwrap_or(now_ms()));
        // Others may take some time to notice that it was this one, and leads no more.
        if taken_since.is_some_and(|since| now_ms() > since + 4 * node.settings.fetch_timeout_ms) {
            taken_since = Some(now_ms() + TELL_EVERY_MS);
            node.warn(&format!(
                "The active controller has the same id; choose another id for this \
                 controller. node.id={}",
                node.me().id
            ));
        }
    }
}

/// Returns the id of who leads, by what is told there; -1: nobody.
async fn ask_who_leads(node: &Node, server: &str) -> Result<i32, QuorumError> {
    let mut connection = Connection::open(server, &settings(node)).await?;
    let (candidate, epoch) = (node.me().key(), node.leader().1);
    let asked = Vote { candidate, epoch, log: node.synced.get(), is_pre_vote: true };
    let told = vote_of(node, &mut connection, (-1, TopicId::ZERO), &asked).await?;
    // Whoever it was: it is not this node's leader that it tells of.
    node.vote(|voter, now| voter.on_told(NodeId(-1), told.epoch, told.leader, now));
    Ok(told.leader.map_or(-1, |leader| leader.0))
}

/// Keeps what the log says of this controller true, until it ends.
pub(crate) async fn keep(node: Rc<Node>) {
    let (mut tell_at, mut registered_in) = (0, -1);
    let incarnation_id = fresh_id();
    let patience = Duration::from_millis(node.settings.fetch_timeout_ms / 2).max(LOOK_EVERY);
    let mut pause = LOOK_EVERY;
    while !node.is_stopping() {
        timer::sleep(std::mem::replace(&mut pause, LOOK_EVERY)).await;
        let (leader, epoch) = node.leader();
        if leader >= 0 && registered_in != epoch {
            match register(&node, incarnation_id).await {
                Ok(()) => registered_in = epoch,
                Err(_) => pause = patience,
            }
        }
        let ((at, voters), me) = (node.voters(), node.me());
        // It may be taken back, or be long past.
        let is_behind = node.leader().0 != me.id && node.is_behind.get();
        if node.leader().0 < 0 || node.high_watermark() < at || is_behind {
            continue;
        }
        let known = voters.iter().find(|voter| voter.id == me.id);
        if known.is_none_or(|known| known.key().is(&me.key())) {
            node.handle.status.has_caught_up.store(true, Ordering::Relaxed);
        }
        let kept = match known {
            Some(known) if *known == me => {
                remember(&node, voters);
                continue;
            }
            Some(known) if known.key().is(&me.key()) => say_where(&node, me).await,
            Some(_) => replace_former(&node, me, voters).await,
            None if !node.settings.joins && !is_owed_a_vote(&node, &me) => {
                Err(QuorumError::Configuration(format!(
                    "controller {} is an observer; to make it a voter, run \
                 `weir cluster add-controller {}`",
                    me.id,
                    me.address()
                )))
            }
            None => ask_for_place(&node, me).await,
        };
        if let Err(why) = kept {
            pause = patience;
            if now_ms() >= tell_at {
                tell_at = now_ms() + TELL_EVERY_MS;
                node.info(&format!("Voter registration is incomplete: {why}."));
            }
        }
    }
}

/// Whether the node's last vote was that of another disk, as far as this disk has seen it.
fn is_owed_a_vote(node: &Node, me: &VoterAt) -> bool {
    let is_former = |voter: &VoterAt| voter.id == me.id && voter.directory_id != me.directory_id;
    // It may have got the vote and lost it again since it has looked.
    let is_paid = node.log.borrow().last_vote_of(me.id) == Some(me.directory_id);
    node.identity.borrow().voters.iter().any(is_former) && !is_paid
}

/// The former disk's vote is taken first, and the change may end there: then only this disk knows that the place is its own.
async fn replace_former(node: &Node, me: VoterAt, voters: Vec<VoterAt>) -> Result<(), QuorumError> {
    remember(node, voters);
    node.until_saved().await.map_err(|_| {
        QuorumError::Interrupted("this controller stopped before it became a voter".to_owned())
    })?;
    ask_for_place(node, me).await
}

/// Whoever has a vote and loses it with the next disk is to know.
fn remember(node: &Node, voters: Vec<VoterAt>) {
    let mut identity = node.identity.borrow_mut();
    if identity.voters != voters {
        identity.voters = voters;
        // It is to be written with the next promise, which is due now.
        node.saved.set(None);
        drop(identity);
        node.changed.notify();
    }
}

/// Tells the active controller where this one is, and what it can do (KIP-919).
async fn register(node: &Rc<Node>, incarnation_id: TopicId) -> Result<(), QuorumError> {
    let me = node.me();
    let listener = RegisteredListener {
        name: node.settings.listener.clone(),
        host: me.host,
        port: me.port,
        security_protocol: node.settings.listener_security.protocol.number(),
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
        listeners: vec![listener],
        features: FEATURES.iter().map(feature).collect(),
    };
    let told: ControllerRegistrationResponse = match node.leader().0 == me.id {
        true => decide(node, &request).await,
        false => connect(node).await?.ask(&request).await?,
    };
    refused(told.error_code, told.error_message, "this controller is not registered")
}

async fn connect(node: &Node) -> Result<Connection, QuorumError> {
    let (leader, _) = node.leader();
    let peer = node
        .peer(leader)
        .ok_or_else(|| QuorumError::Interrupted("no other controller is active".to_owned()))?;
    let settings = client::Settings { answer_within: Some(CHANGES_WITHIN), ..settings(node) };
    Ok(Connection::open(&peer.address(), &settings).await?)
}

fn listener(node: &Node, me: &VoterAt) -> Vec<ControllerListener> {
    let (name, host) = (node.settings.listener.clone(), me.host.clone());
    vec![ControllerListener { name, host, port: me.port }]
}

async fn say_where(node: &Rc<Node>, me: VoterAt) -> Result<(), QuorumError> {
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
        listeners: listener(node, &me),
        k_raft_version_feature: KRaftLevels { max_supported_version: 1, ..Default::default() },
    };
    let told: UpdateRaftVoterResponse = connect(node).await?.ask(&request).await?;
    refused(told.error_code, None, "the quorum did not accept this controller's new address")
}

async fn ask_for_place(node: &Node, me: VoterAt) -> Result<(), QuorumError> {
    let request = AddRaftVoterRequest {
        cluster_id: Some(node.cluster_id()),
        timeout_ms: CHANGES_WITHIN.as_millis() as i32,
        voter_id: me.id,
        voter_directory_id: me.directory_id,
        listeners: listener(node, &me),
    };
    let told: AddRaftVoterResponse = connect(node).await?.ask(&request).await?;
    refused(told.error_code, told.error_message, "this controller cannot become a voter yet")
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
