//! Loads a controller's state at startup. Corrupt state is set aside if the quorum can continue
//! without it.
//!
//! A voter that lost records or its vote must not vote under its old identity. It takes a new
//! directory id, replicates the log, and replaces its old voter entry (`voter_registration`).

use crate::bootstrap;
use crate::discovery::{self, Found};
use crate::election_state::{self, NodeIdentity, Read};
use crate::error::QuorumError;
use crate::files::Files;
use crate::log::Log;
use crate::node::{Handle, Settings, now_ms};
use crate::voters::VoterAt;
use metadata::security::SecurityMetadata;
use model::text::shell_quoted;
use runtime::timer;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

const RETRY: Duration = Duration::from_millis(100);
const LOG_INTERVAL_MS: u64 = 10_000;

/// Loads the identity and the log. Returns `None` if the controller is stopped while it waits for
/// the quorum.
///
/// # Errors
/// A disk operation failed, the files belong to another node, or they are corrupt and no other
/// controller has a replica.
pub(crate) async fn open(
    settings: &Settings,
    handle: &Handle,
) -> Result<Option<(NodeIdentity, Files, Log)>, QuorumError> {
    let read = election_state::read(&settings.dir, settings.node_id).await?;
    let known = if let Read::Known(known) = &read { Some(known) } else { None };
    let (mut files, log, corruption) =
        Files::open(&settings.dir, known.map_or(0, |known| known.synced_to)).await?;
    let (known, why) = match (read, corruption) {
        (Read::Known(mut known), None) => {
            if !files.has(log.start().offset, log.bytes().len()) {
                note_doubt(settings, &mut known, log.end().offset).await?;
            }
            return Ok(Some((known, files, log)));
        }
        (Read::Missing, None) => {
            let identity = NodeIdentity::new(settings.node_id);
            // Persist the directory id first, so that peers recognize this disk after a restart.
            election_state::write(&settings.dir, &identity).await?;
            return Ok(Some((identity, files, log)));
        }
        (Read::Known(known), Some(why)) => (Some(known), why),
        (Read::Corrupt(why, _), _) => (None, why),
        (Read::Missing, Some(why)) => return Err(of_another_program(&why)),
    };
    let others = replicas(settings, known.as_ref(), &log, &why)?;
    let own = known.map(|known| known.cluster_id).or_else(|| settings.member_of.clone());
    let Some(found) = wait_for_active_controller(settings, handle, others, own, &why).await else {
        return Ok(None);
    };
    (settings.log_line)(
        true,
        &format!(
            "The metadata log is unusable and will be replicated from the other controllers; replace \
         this disk. error={why:?}"
        ),
    );
    let mut identity = NodeIdentity::new(settings.node_id);
    (identity.cluster_id, identity.voters) = found.joined_by(settings.node_id);
    // Write the new identity before clearing the log. The node must never start under its old
    // identity with records missing.
    election_state::write(&settings.dir, &identity).await?;
    files.clear().await?;
    Ok(Some((identity, files, Log::default())))
}

/// What a start would find in the metadata log's directory.
#[derive(Default)]
pub struct Examined {
    /// The ACLs and users in the metadata log.
    pub secured: SecurityMetadata,
    /// The id of the controller's cluster, or an empty text before it has one.
    pub cluster_id: String,
    /// The corruption because of which the start would replicate the log from other controllers.
    pub corruption: Option<String>,
}

/// Applies the checks of a start that need no other controller, without a lock or a write.
///
/// # Errors
/// The reason for which the controller would fail.
pub async fn examine(settings: &Settings) -> Result<Examined, QuorumError> {
    crate::second_cluster::check(settings).await?;
    let read = election_state::read(&settings.dir, settings.node_id).await?;
    let known = if let Read::Known(known) = &read { Some(known) } else { None };
    let (log, corruption) =
        Files::examine(&settings.dir, known.map_or(0, |known| known.synced_to)).await?;
    let why = match (&read, corruption) {
        (Read::Missing, Some(why)) => return Err(of_another_program(&why)),
        (Read::Corrupt(why, _), _) => why.clone(),
        (Read::Known(_), Some(why)) => why,
        (_, None) => {
            bootstrap::check_alone(settings, known.map_or("", |known| &known.cluster_id))?;
            let secured = SecurityMetadata::clone(&log.state_at(i64::MAX)?.secured);
            let cluster_id = known.map(|known| known.cluster_id.clone()).unwrap_or_default();
            return Ok(Examined { secured, cluster_id, corruption: None });
        }
    };
    replicas(settings, known, &log, &why)?;
    Ok(Examined { corruption: Some(why), ..Examined::default() })
}

fn of_another_program(why: &str) -> QuorumError {
    QuorumError::Configuration(format!(
        "{why}; these files were not written by a Weir controller and are unchanged; use an empty \
         metadata.log.dir"
    ))
}

/// The controllers from which a corrupt log can be replicated. There is at least one.
fn replicas(
    settings: &Settings,
    known: Option<&NodeIdentity>,
    log: &Log,
    why: &str,
) -> Result<BTreeSet<String>, QuorumError> {
    let others = other_controllers(settings, known, log);
    if others.is_empty() {
        return Err(QuorumError::Corrupt(format!(
            "{why}; no other controller has a replica, and nothing was changed; `weir \
             recover-quorum {}` reports what can be recovered",
            shell_quoted(&settings.dir.to_string_lossy())
        )));
    }
    Ok(others)
}

/// Records that the log ends in an invalid write, before that write is truncated.
async fn note_doubt(
    settings: &Settings,
    identity: &mut NodeIdentity,
    offset: i64,
) -> Result<(), QuorumError> {
    let text = format!(
        "The metadata log ends in a torn or corrupt write; this controller votes only for the \
         longest log until it has caught up. offset={offset}"
    );
    (settings.log_line)(true, &text);
    identity.is_unsure = true;
    // A full disk must not keep the controller from starting.
    election_state::write(&settings.dir, identity).await.or_else(|error| {
        match error.is_retriable() {
            true => Ok(()),
            false => Err(error),
        }
    })
}

/// The addresses of the other controllers. The set is empty if this node is known to be the only
/// voter.
fn other_controllers(
    settings: &Settings,
    known: Option<&NodeIdentity>,
    log: &Log,
) -> BTreeSet<String> {
    let reported = log.voters_at(i64::MAX).map(|(_, voters)| voters);
    let voters = known.map(|known| &known.voters[..]).or(reported).unwrap_or_default();
    let others = voters.iter().filter(|voter| voter.id != settings.node_id);
    let own = &settings.listeners[0].at;
    let address = |voter: &VoterAt| voter.clone().on_listener(&own.name).address();
    let mut all: BTreeSet<String> = others.map(address).collect();
    if voters.is_empty() || !all.is_empty() {
        all.extend(settings.servers.iter().cloned());
    }
    all.retain(|address| *address != format!("{}:{}", own.host, own.port));
    all
}

/// Waits until another controller is active, which proves that it has all committed records. Until
/// then, the valid part of the local log may be needed for recovery.
async fn wait_for_active_controller(
    settings: &Settings,
    handle: &Handle,
    mut others: BTreeSet<String>,
    cluster_id: Option<String>,
    why: &str,
) -> Option<Found> {
    let mut tell_at = now_ms() + LOG_INTERVAL_MS;
    while !handle.stop.load(Ordering::Relaxed) {
        for server in others.clone() {
            let found = discovery::probe(settings, &server).await;
            let is_own = |found: &Found| cluster_id.iter().all(|own| *own == found.cluster_id);
            let Some(found) = found.filter(is_own) else { continue };
            // Trust only the leader's own response, because a follower may name a leader that has
            // failed.
            if found.active_as.is_some_and(|id| id != settings.node_id) {
                return Some(found);
            }
            let more = found.voters.iter().filter(|voter| voter.id != settings.node_id);
            others.extend(more.map(VoterAt::address));
        }
        if now_ms() >= tell_at {
            tell_at = now_ms() + LOG_INTERVAL_MS;
            let text = format!(
                "The metadata log is unusable and will be replicated once the other controllers \
                 elect a leader; if they cannot, see `weir recover-quorum`. voters=\"{others:?}\" \
                 error={why:?}"
            );
            (settings.log_line)(true, &text);
        }
        timer::sleep(RETRY).await;
    }
    None
}
