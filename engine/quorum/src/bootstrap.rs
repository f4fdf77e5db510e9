//! How a controller finds its cluster or bootstraps a new one.
//!
//! The node with the lowest id generates the cluster id, and only after all initial voters have
//! discovered the same voter set. This prevents two clusters from forming. A controller that joins
//! later is an observer until the log makes it a voter.

use crate::discovery::{Found, Survey, probe, survey};
use crate::election_state;
use crate::error::QuorumError;
use crate::files::LOG_DIR;
use crate::node::{Node, Settings, now_ms};
use crate::voters::{VoterAt, keys};
use raft::{ElectionState, Voter};
use runtime::{random, timer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const RETRY: Duration = Duration::from_millis(200);
const LOG_INTERVAL_MS: u64 = 10_000;
/// A new cluster waits this long for a service name to list more controllers.
const DNS_SETTLES_MS: u64 = 8_000;

/// Starts the node's Raft state machine. A node without a cluster id first joins or bootstraps a
/// cluster.
///
/// # Errors
/// The settings or the local data conflict with the cluster, or a disk operation failed.
pub(crate) async fn form(node: &Rc<Node>) -> Result<(), QuorumError> {
    if node.cluster_id().is_empty() {
        let Some((cluster_id, voters)) = find(node).await? else { return Ok(()) };
        check_id(&node.settings, &cluster_id)?;
        let mut identity = node.identity.borrow().clone();
        (identity.cluster_id, identity.voters) = (cluster_id, voters);
        // Persist the cluster id before peers learn it. Otherwise a restart could bootstrap a
        // different cluster from the one that they joined.
        election_state::write(&node.settings.dir, &identity).await?;
        node.identity.replace(identity);
    }
    check_id(&node.settings, &node.cluster_id())?;
    let log = node.log.borrow().end();
    let persisted = node.identity.borrow().election_state();
    // The log's last epoch can be higher than the persisted epoch.
    let epoch = persisted.epoch.max(log.epoch);
    let voted_for = persisted.voted_for.filter(|_| epoch == persisted.epoch);
    let settings = raft::Settings {
        me: node.me().key(),
        election_timeout_ms: node.settings.election_timeout_ms,
        fetch_timeout_ms: node.settings.fetch_timeout_ms,
    };
    let (voters, kept) = (keys(&node.voters().1), ElectionState { epoch, voted_for });
    let mut voter = Voter::new(settings, voters, kept, node.synced.get(), now_ms(), random::seed());
    if node.identity.borrow().is_unsure {
        voter.set_unsure(now_ms());
    }
    node.voter.replace(Some(voter));
    node.log_changed();
    warn_if_no_other_bootstrap_server(node);
    Ok(())
}

/// Applies the checks of `form` that need no other controller. `cluster_id` is the stored one.
pub(crate) fn check_alone(settings: &Settings, cluster_id: &str) -> Result<(), QuorumError> {
    let is_only_server = settings.servers.len() == 1 && settings.listed_id().is_some();
    match cluster_id {
        "" if settings.servers.is_empty() => new_cluster(settings, Vec::new()).map(drop),
        "" if is_only_server => check_voter_ids(settings, &[settings.node_id]),
        "" => Ok(()),
        id => check_id(settings, id),
    }
}

/// Checks that the controllers at the addresses of `controller.quorum.voters` have the listed ids.
fn check_voter_ids(settings: &Settings, found: &[i32]) -> Result<(), QuorumError> {
    match &settings.ids {
        Some(named) if !named.iter().all(|id| found.contains(id)) => {
            Err(QuorumError::Configuration(format!(
                "controller.quorum.voters lists {named:?}, but the discovered controllers are \
                 {found:?}; list each address with the node.id of its controller"
            )))
        }
        _ => Ok(()),
    }
}

fn check_id(settings: &Settings, id: &str) -> Result<(), QuorumError> {
    match &settings.required_cluster_id {
        Some(required) if required != id => Err(QuorumError::Configuration(format!(
            "the quorum belongs to cluster {id}, but weir.cluster.id (CLUSTER_ID) is {required}; \
             give all nodes the id {id}, or use empty directories"
        ))),
        _ => Ok(()),
    }
}

/// Discovers the cluster id and the voters. Returns `None` if the controller is stopping.
async fn find(node: &Rc<Node>) -> Result<Option<(String, Vec<VoterAt>)>, QuorumError> {
    if node.settings.servers.is_empty() {
        return new_cluster(&node.settings, vec![node.me()]).map(Some);
    }
    let mut tell_at = now_ms() + LOG_INTERVAL_MS;
    let settled_at = now_ms() + DNS_SETTLES_MS;
    // A service name that shows fewer controllers than a cluster is meant to have may not list all
    // of them yet.
    let expected = usize::try_from(node.settings.defaults.replication_factor).unwrap_or(0).max(2);
    while !node.is_stopping() {
        let Survey { found, missing, may_grow } = survey(node).await;
        // DescribeCluster returns the address of one listener.
        let me = VoterAt { listeners: BTreeMap::new(), ..node.me() };
        let is_self = |response: &Found| response.voters.first() == Some(&me);
        let is_partial = found.len() < expected || !found.iter().any(is_self);
        let is_complete = missing.is_empty() && !(may_grow && is_partial && now_ms() < settled_at);
        if let Some((cluster_id, voters)) = decide(node, &found, is_complete)? {
            let ids: Vec<String> = voters.iter().map(|one| one.id.to_string()).collect();
            node.info(&format!(
                "Found the controller quorum. cluster_id={cluster_id} voters={}",
                ids.join(",")
            ));
            return Ok(Some((cluster_id, voters)));
        }
        if now_ms() >= tell_at {
            tell_at = now_ms() + LOG_INTERVAL_MS;
            let who = match disagrees(node, &found) {
                _ if !missing.is_empty() => missing.join(", "),
                Some((id, theirs)) => format!(
                    "controller {id}, which discovered {theirs:?} instead of {:?}; all \
                     controllers need the same controller.quorum.bootstrap.servers",
                    node.initial_voters.borrow()
                ),
                None if !found.iter().any(is_self) => {
                    "the listed controllers, among which this one is missing".to_owned()
                }
                None => "the controller with the lowest node.id".to_owned(),
            };
            node.warn(&format!(
                "A new cluster bootstraps when all of its controllers are reachable; waiting for \
                 {who}."
            ));
        }
        timer::sleep(RETRY).await;
    }
    Ok(None)
}

/// Returns the id and the discovered voter ids of another controller whose initial voter set
/// differs from this node's.
fn disagrees<'f>(node: &Node, found: &'f [Found]) -> Option<(i32, &'f [i32])> {
    let mut all = found
        .iter()
        .filter_map(|reported| Some((reported.voters.first()?.id, &*reported.initial_voters)));
    all.find(|(id, theirs)| {
        *id != node.settings.node_id && **theirs != **node.initial_voters.borrow()
    })
}

/// Derives the cluster id and the voters from the discovery responses. Returns `None` if the node
/// must keep waiting.
fn decide(
    node: &Node,
    found: &[Found],
    is_complete: bool,
) -> Result<Option<(String, Vec<VoterAt>)>, QuorumError> {
    let me = node.me();
    let mut clusters = found.iter().filter(|reported| !reported.cluster_id.is_empty());
    let is_own =
        |reported: &&Found| node.settings.member_of.iter().all(|own| *own == reported.cluster_id);
    if let Some(cluster) = clusters.clone().find(is_own) {
        return Ok(Some(cluster.joined_by(me.id)));
    }
    if !is_complete {
        return Ok(None);
    }
    if let Some(other) = clusters.next() {
        return Err(QuorumError::Configuration(format!(
            "log.dirs has records of another cluster than the controllers' cluster {}; configure \
             the right controllers, or use an empty directory",
            other.cluster_id
        )));
    }
    let mut voters: Vec<VoterAt> =
        found.iter().flat_map(|reported| reported.voters.clone()).collect();
    voters.sort();
    let ids: Vec<i32> = voters.iter().map(|voter| voter.id).collect();
    if ids.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(QuorumError::Configuration(format!(
            "the controllers have node.id={ids:?}; each needs a unique id"
        )));
    }
    check_voter_ids(&node.settings, &ids)?;
    if !ids.contains(&me.id) {
        // Unless they wait for this controller, the listed ones bootstrap without it, and it joins.
        if found.iter().all(|reported| !reported.initial_voters.contains(&me.id)) {
            return Ok(None);
        }
        return Err(QuorumError::Configuration(format!(
            "the configured controllers {ids:?} do not include this one, node.id={}; add it to \
             the list",
            me.id
        )));
    }
    let is_first = ids[0] == me.id;
    node.initial_voters.replace(ids);
    (is_first && disagrees(node, found).is_none())
        .then(|| new_cluster(&node.settings, voters))
        .transpose()
}

/// Returns the id and voters of a new cluster. Fails if the local broker has data of an existing
/// cluster.
fn new_cluster(
    settings: &Settings,
    voters: Vec<VoterAt>,
) -> Result<(String, Vec<VoterAt>), QuorumError> {
    let Some(before) = &settings.member_of else {
        return Ok((settings.new_cluster_id.clone(), voters));
    };
    Err(QuorumError::Configuration(format!(
        "log.dirs has records of cluster {before}, and neither {} nor another controller has its \
         metadata; restore {LOG_DIR} in metadata.log.dir, or add a controller that has it to \
         controller.quorum.bootstrap.servers; nothing was changed",
        settings.dir.display()
    )))
}

/// Warns if the bootstrap servers include no other controller. After a disk replacement, this node
/// would bootstrap a second cluster.
fn warn_if_no_other_bootstrap_server(node: &Node) {
    let own = node.me().address();
    if node.voters().1.len() > 1 && node.settings.servers.iter().all(|server| *server == own) {
        node.warn(
            "The setting controller.quorum.bootstrap.servers lists none of the other controllers. \
             List all of them, or this node will bootstrap a separate cluster after a disk \
             replacement.",
        );
    }
}

/// While this controller has no leader or no peers, warns about bootstrap servers that belong to
/// another cluster. If all the others do at startup, the controller fails, because its directory
/// came from a different cluster.
pub(crate) async fn detect_cluster_id_mismatch(node: Rc<Node>) {
    let (servers, own) = (&node.settings.servers, node.cluster_id());
    let is_alone = || node.leader().0 < 0 || node.peers().is_empty();
    timer::sleep(Duration::from_millis(node.settings.fetch_timeout_ms)).await;
    let mut is_start = true;
    while !node.is_stopping() && servers.len() > 1 {
        let mut strangers = Vec::new();
        for server in servers.iter().filter(|_| is_alone()) {
            let of = probe(&node.settings, server).await.map(|found| found.cluster_id);
            let other = of.filter(|of| !of.is_empty() && *of != own);
            strangers.extend(other.map(|of| format!("{server} belongs to {of}")));
        }
        let why = format!(
            "{} belongs to cluster {own}, but {}; start this node with its own or empty \
             directories, or list the controllers of its cluster in \
             controller.quorum.bootstrap.servers",
            node.settings.dir.display(),
            strangers.join(", ")
        );
        match strangers.len() {
            0 => {}
            // A single cluster id mismatch may be the other node's fault, so it is only logged. The
            // bootstrap servers usually include this node too.
            many if is_start && many > 1 && many + 1 >= servers.len() && is_alone() => {
                return node.fail(why);
            }
            _ => node.warn(&format!("The cluster ids do not match: {why}.")),
        }
        is_start = false;
        timer::sleep(Duration::from_millis(LOG_INTERVAL_MS)).await;
    }
}
