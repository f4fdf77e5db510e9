//! Loads a controller's state at startup. Corrupt state is set aside if the quorum can continue
//! without it.
//!
//! A voter that lost records or its vote must not vote under its old identity. It takes a new
//! directory id, replicates the log, and replaces its old voter entry (`voter_registration`).

use crate::discovery::{self, Found};
use crate::election_state::{self, NodeIdentity, Read};
use crate::error::QuorumError;
use crate::files::Files;
use crate::log::Log;
use crate::node::{Handle, Settings, now_ms};
use crate::voters::VoterAt;
use runtime::timer;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

const RETRY: Duration = Duration::from_millis(100);
const TELL_EVERY_MS: u64 = 10_000;

/// `None`: the controller is to stop.
///
/// # Errors
/// The disk's, or damage where no other controller has a copy.
pub(crate) async fn open(
    settings: &Settings,
    handle: &Handle,
) -> Result<Option<(NodeIdentity, Files, Log)>, QuorumError> {
    let read = election_state::read(&settings.dir, settings.node_id).await?;
    let known = if let Read::Known(known) = &read { Some(known) } else { None };
    let (mut files, log, damage) =
        Files::open(&settings.dir, known.map_or(0, |known| known.synced_to)).await?;
    let (known, why) = match (read, damage) {
        (Read::Known(known), None) => return Ok(Some((known, files, log))),
        (Read::Nothing, None) => {
            let identity = NodeIdentity::new(settings.node_id);
            // Others are to know this disk again.
            election_state::write(&settings.dir, &identity).await?;
            return Ok(Some((identity, files, log)));
        }
        (Read::Known(known), Some(why)) => (Some(known), why),
        (Read::Damaged(why, _), _) => (None, why),
        (Read::Nothing, Some(why)) => {
            return Err(QuorumError::Configuration(format!(
                "{why}; these files were not written by a Weir controller and are unchanged; use \
                 an empty metadata.log.dir"
            )));
        }
    };
    let others = others(settings, known.as_ref(), &log);
    if others.is_empty() {
        return Err(QuorumError::Corrupt(format!(
            "{why}; no other controller has a replica, and nothing was changed; `weir \
             recover-quorum {}` reports what can be recovered",
            settings.dir.display()
        )));
    }
    let own = known.map(|known| known.cluster_id).or_else(|| settings.member_of.clone());
    let Some(found) = until_others_decide(settings, handle, others, own, &why).await else {
        return Ok(None);
    };
    (settings.tell)(
        true,
        &format!(
            "The metadata log is unusable and will be replicated from the other controllers; replace \
         this disk. error={why:?}"
        ),
    );
    let mut identity = NodeIdentity::new(settings.node_id);
    (identity.cluster_id, identity.voters) = found.joined_by(settings.node_id);
    // First: with what is left of the log it must never start as who it was.
    election_state::write(&settings.dir, &identity).await?;
    files.clear().await?;
    Ok(Some((identity, files, Log::default())))
}

/// Where other controllers are, if any of them votes.
fn others(settings: &Settings, known: Option<&NodeIdentity>, log: &Log) -> BTreeSet<String> {
    let said = log.voters_at(i64::MAX).map(|(_, voters)| voters);
    let voters = known.map(|known| &known.voters[..]).or(said).unwrap_or_default();
    let others = voters.iter().filter(|voter| voter.id != settings.node_id);
    let mut all: BTreeSet<String> = others.map(VoterAt::address).collect();
    if voters.is_empty() || !all.is_empty() {
        all.extend(settings.servers.iter().cloned());
    }
    all.retain(|address| *address != format!("{}:{}", settings.host, settings.port));
    all
}

/// Waits until another controller is active: it has all that is committed. Until then what is whole here may be needed.
async fn until_others_decide(
    settings: &Settings,
    handle: &Handle,
    mut others: BTreeSet<String>,
    cluster_id: Option<String>,
    why: &str,
) -> Option<Found> {
    let mut tell_at = now_ms() + TELL_EVERY_MS;
    while !handle.stop.load(Ordering::Relaxed) {
        for server in others.clone() {
            let found = discovery::ask(settings, &server).await;
            let is_own = |found: &Found| cluster_id.iter().all(|own| *own == found.cluster_id);
            let Some(found) = found.filter(is_own) else { continue };
            // By its own word: a follower may name one that is gone.
            if found.active_as.is_some_and(|id| id != settings.node_id) {
                return Some(found);
            }
            let more = found.voters.iter().filter(|voter| voter.id != settings.node_id);
            others.extend(more.map(VoterAt::address));
        }
        if now_ms() >= tell_at {
            tell_at = now_ms() + TELL_EVERY_MS;
            let text = format!(
                "The metadata log is unusable and will be replicated once the other controllers \
                 elect a leader; if they cannot, see `weir recover-quorum`. voters=\"{others:?}\" \
                 error={why:?}"
            );
            (settings.tell)(true, &text);
        }
        timer::sleep(RETRY).await;
    }
    None
}
