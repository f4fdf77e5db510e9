//! Persists the in-memory metadata log and the Raft election state.

use crate::election_state;
use crate::error::QuorumError;
use crate::files::Files;
use crate::node::Node;
use crate::{reserve, snapshots};
use raft::Voter;
use runtime::clock;
use runtime::timer;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How far the log is known to be whole is noted so often.
const NOTE_EVERY: Duration = Duration::from_secs(60);

/// Whether there is space again is looked at so often.
const LOOK_FOR_SPACE_EVERY: Duration = Duration::from_secs(1);

/// Whether something that a full disk has refused is to be tried again, after a while.
///
/// # Errors
/// The disk refused it for another reason: nothing is known of what was written.
async fn once_there_is_space(node: &Node, error: QuorumError) -> Result<(), QuorumError> {
    if !error.is_retriable() {
        return Err(error);
    }
    node.warn(&format!(
        "The controller is waiting for free disk space. error={:?}",
        error.to_string()
    ));
    timer::sleep(LOOK_FOR_SPACE_EVERY).await;
    Ok(())
}

/// Writes the log until the controller ends, and gives it a snapshot when it has grown.
pub(crate) async fn write_log(node: Rc<Node>, mut files: Files) {
    // The start has read and verified the files.
    let next_scrub = || node.settings.scrub_interval.map(|interval| clock::now() + interval);
    let mut scrub_at = next_scrub();
    loop {
        let due = || {
            let mut log = node.log.borrow_mut();
            let begin = log.begin().offset;
            let from = files.lacks_from(begin, log.same());
            if files.has(begin, from) && from == log.bytes().len() {
                return node.is_stopping().then_some(None);
            }
            log.note_same();
            Some(Some((log.snapshot.clone(), from, log.bytes()[from..].to_vec(), log.end())))
        };
        let Some(due) = timer::before(scrub_at, node.changed.until(due)).await else {
            if let Err(why) = scrub(&node, &mut files).await {
                return node.fail(why);
            }
            scrub_at = next_scrub();
            continue;
        };
        let Some((snapshot, from, new, end)) = due else { return };
        // The same again after a refusal: what of it was written is known to nobody.
        while let Err(error) = files.write(snapshot.as_deref(), from, &new).await {
            match once_there_is_space(&node, error).await {
                Ok(()) if node.is_stopping() => return,
                Ok(()) => {}
                Err(why) => return node.fail(why),
            }
        }
        // What was cut off meanwhile is not there.
        if node.log.borrow().same() < from + new.len() {
            continue;
        }
        node.synced.set(end);
        node.vote(|voter, _| voter.on_log(end));
        node.changed.notify();
        if let Err(why) = snapshots::make_if_due(&node) {
            return node.fail(why);
        }
    }
}

/// Repairs the files from the log in memory, which was verified when it was read or received.
async fn scrub(node: &Node, files: &mut Files) -> Result<(), QuorumError> {
    let (snapshot, bytes) = {
        let log = node.log.borrow();
        if !files.has(log.begin().offset, log.same()) || log.same() != log.bytes().len() {
            return Ok(());
        }
        (log.snapshot.clone(), log.bytes().to_vec())
    };
    match files.scrub(snapshot.as_deref(), &bytes).await {
        Ok(repaired) => {
            for path in repaired {
                node.handle.status.scrub_repairs.fetch_add(1, Ordering::Relaxed);
                let path = path.display().to_string();
                node.warn(&format!(
                    "Rewrote a corrupt metadata file; check this disk. path={path:?}"
                ));
            }
        }
        Err(error) if error.is_retriable() => {
            node.warn(&format!("Failed to scrub the metadata log. error={:?}", error.to_string()));
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Keeps the voter's promises until the controller ends.
pub(crate) async fn keep_promises(node: Rc<Node>) {
    while !node.is_stopping() {
        reserve::fill(&node.settings.dir.join(crate::files::LOG_DIR)).await;
        let kept = || node.voter.borrow().as_ref().map(Voter::kept);
        let due = || (kept() != node.saved.get() || node.is_stopping()).then_some(());
        timer::before(Some(clock::now() + NOTE_EVERY), node.changed.until(due)).await;
        let Some(now) = kept() else { continue };
        let identity = {
            let mut identity = node.identity.borrow_mut();
            // What is not committed may yet be cut off. Just after a start nothing is known to be, and what was noted holds.
            let committed = node.high_watermark().max(identity.synced_to);
            let synced_to = node.synced.get().offset.min(committed);
            if node.saved.get() == Some(now) && identity.synced_to == synced_to {
                continue;
            }
            identity.keep(now);
            identity.synced_to = synced_to;
            identity.clone()
        };
        if let Err(error) = election_state::write(&node.settings.dir, &identity).await {
            match once_there_is_space(&node, error).await {
                Ok(()) => continue,
                Err(why) => return node.fail(why),
            }
        }
        // Voters that were noted during the write are still due.
        let is_all = node.identity.borrow().voters == identity.voters;
        node.saved.set(is_all.then_some(now));
        node.changed.notify();
    }
}
