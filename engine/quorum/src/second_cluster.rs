//! Keeps a voter whose disk was replaced from serving a second cluster.
//!
//! A controller that names no other one founds a cluster on an empty directory, because a first start
//! needs no set-up. The voters of its former cluster keep sending it Raft requests. It stops once the
//! sender's quorum confirms that it lists this node ID at this address with another directory.

use crate::discovery::probe;
use crate::error::QuorumError;
use crate::files::LOG_DIR;
use crate::node::{Node, Settings, now_ms};
use crate::voters::{VoterAt, address_of};
use model::DirectoryId;
use runtime::fs;
use std::path::PathBuf;
use wire::messages::ControllerListener;

/// The file that holds the former cluster's ID, so that a restart does not serve again.
const NAME: &str = "former-cluster";
/// The controller calls a sender back at most once in this time.
const CALL_INTERVAL_MS: u64 = 250;

fn path_of(settings: &Settings) -> PathBuf {
    settings.dir.join(LOG_DIR).join(NAME)
}

fn refusal(settings: &Settings, former: &str) -> String {
    format!(
        "this node founded a new cluster on an empty directory, but it is a voter of cluster \
         {former}; list that cluster's controllers in controller.quorum.bootstrap.servers, and \
         start with empty directories; keep the present ones if clients have written to them. To \
         run the new cluster instead, remove this voter from the old one and delete {}",
        path_of(settings).display()
    )
}

/// Fails if an earlier run has found that this directory belongs to a second cluster.
pub(crate) async fn check(settings: &Settings) -> Result<(), QuorumError> {
    let Ok(former) = fs::read(&path_of(settings)).await else { return Ok(()) };
    Err(QuorumError::Configuration(refusal(settings, String::from_utf8_lossy(&former).trim())))
}

/// Whether this voter would found a second cluster if it restarted on an empty directory.
pub(crate) async fn is_at_risk(node: &Node) -> bool {
    let voters = node.voters().1;
    let is_voter = voters.iter().any(|voter| voter.id == node.settings.node_id);
    voters.len() > 1
        && is_voter
        && node.settings.is_sole
        && !(node.settings.names_others_now)().await
}

/// The addressee of a Raft request, and the addresses of its sender.
pub(crate) struct Claim<'a> {
    pub(crate) cluster_id: Option<&'a String>,
    pub(crate) voter: (i32, DirectoryId),
    pub(crate) sender: &'a [ControllerListener],
}

/// Whether a request is for an earlier disk of this node, which is the only voter of its own cluster.
/// The controller stops if the sender's quorum confirms that.
pub(crate) async fn is_for_former_disk(node: &Node, claim: Claim<'_>) -> bool {
    let (me, own, (id, directory)) = (node.me(), node.cluster_id(), claim.voter);
    let Some(former) = claim.cluster_id.filter(|_| node.settings.is_sole && !own.is_empty()) else {
        return false;
    };
    let is_other_disk =
        |it: DirectoryId| it != me.directory_id && (it != DirectoryId::ZERO || *former != own);
    if id != me.id || !is_other_disk(directory) || !node.peers().is_empty() {
        return false;
    }
    if node.called_back_ms.get().is_some_and(|ms| now_ms() < ms + CALL_INTERVAL_MS) {
        return true;
    }
    node.called_back_ms.set(Some(now_ms()));
    let on_own_listener = claim.sender.iter().find(|it| it.name == node.listener_name(0));
    let Some(at) = on_own_listener.or(claim.sender.first()) else { return true };
    let Some(found) = probe(&node.settings, &address_of(&at.host, at.port)).await else {
        return true;
    };
    let is_me = |it: &VoterAt| {
        it.id == me.id && it.address() == me.address() && is_other_disk(it.directory_id)
    };
    if found.cluster_id == *former && found.voters.len() > 1 && found.voters.iter().any(is_me) {
        // Without the file, the next request stops the node again.
        let _ = fs::replace(&path_of(&node.settings), former.as_bytes()).await;
        node.fail(refusal(&node.settings, former));
    }
    true
}
