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

/// The interval at which the committed, fsynced offset (`synced_to`) is checkpointed.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// The interval between retries on a full disk.
const DISK_FULL_BACKOFF: Duration = Duration::from_secs(1);

/// Logs a transient disk error and sleeps, after which the caller retries.
///
/// # Errors
/// The error is not transient, so the state of the file is unknown.
async fn back_off_if_transient(node: &Node, error: QuorumError) -> Result<(), QuorumError> {
    if !error.is_retriable() {
        return Err(error);
    }
    node.warn(&format!(
        "The controller is waiting for free disk space. error={:?}",
        error.to_string()
    ));
    timer::sleep(DISK_FULL_BACKOFF).await;
    Ok(())
}

/// Writes and fsyncs log changes until the controller stops. It also scrubs the files and creates
/// snapshots when they are due.
pub(crate) async fn write_log(node: Rc<Node>, mut files: Files) {
    // Startup has verified the files, so the first scrub waits for a whole interval.
    let next_scrub = || node.settings.scrub_interval.map(|interval| clock::now() + interval);
    let mut scrub_at = next_scrub();
    loop {
        let due = || {
            let mut log = node.log.borrow_mut();
            let begin = log.start().offset;
            let from = files.first_unwritten_byte(begin, log.unchanged_bytes());
            if files.has(begin, from) && from == log.bytes().len() {
                return node.is_stopping().then_some(None);
            }
            log.mark_unchanged();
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
        // Repeat the whole write after a failure, because it is unknown how much of it reached the
        // disk.
        while let Err(error) = files.write(snapshot.as_deref(), from, &new).await {
            match back_off_if_transient(&node, error).await {
                Ok(()) if node.is_stopping() => return,
                Ok(()) => {}
                Err(why) => return node.fail(why),
            }
        }
        // The log was truncated or replaced during the write, so `end` must not be reported as
        // fsynced.
        if node.log.borrow().unchanged_bytes() < from + new.len() {
            continue;
        }
        node.synced.set(end);
        node.with_raft(|voter, _| voter.on_log(end));
        node.changed.notify();
        if let Err(why) = snapshots::create_if_due(&node) {
            return node.fail(why);
        }
    }
}

/// Repairs the files from the log in memory, which was verified when it was read or received.
async fn scrub(node: &Node, files: &mut Files) -> Result<(), QuorumError> {
    let (snapshot, bytes) = {
        let log = node.log.borrow();
        if !files.has(log.start().offset, log.unchanged_bytes())
            || log.unchanged_bytes() != log.bytes().len()
        {
            return Ok(());
        }
        (log.snapshot.clone(), log.bytes().to_vec())
    };
    match files.scrub(snapshot.as_deref(), &bytes).await {
        Ok(repaired) => repaired.iter().for_each(|path| report_rewrite(node, path)),
        Err(error) if error.is_retriable() => {
            node.warn(&format!("Failed to scrub the metadata log. error={:?}", error.to_string()));
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

fn report_rewrite(node: &Node, path: &std::path::Path) {
    node.handle.status.scrub_repairs.fetch_add(1, Ordering::Relaxed);
    let path = path.display().to_string();
    node.warn(&format!("Rewrote a corrupt metadata file; check this disk. path={path:?}"));
}

/// Persists the election state whenever it changes, and checkpoints `synced_to`, until the
/// controller stops. It also scrubs that file.
pub(crate) async fn persist_election_state(node: Rc<Node>) {
    let scrubs = node.settings.scrub_interval;
    let (mut written, mut checkpoint_at) = (None, clock::now() + CHECKPOINT_INTERVAL);
    while !node.is_stopping() {
        reserve::fill(&node.settings.dir.join(crate::files::LOG_DIR)).await;
        let kept = || node.voter.borrow().as_ref().map(Voter::election_state);
        let is_unsure = || node.voter.borrow().as_ref().is_some_and(Voter::is_unsure);
        let has_changed =
            || kept() != node.saved.get() || is_unsure() != node.identity.borrow().is_unsure;
        let due = || (has_changed() || node.is_stopping()).then_some(());
        let wake_at =
            scrubs.map_or(checkpoint_at, |interval| checkpoint_at.min(clock::now() + interval));
        let is_idle = timer::before(Some(wake_at), node.changed.until(due)).await.is_none();
        if let Some(written) = written.as_ref().filter(|_| is_idle && scrubs.is_some())
            && let Some(path) = election_state::find_corrupt(&node.settings.dir, written).await
            && election_state::write(&node.settings.dir, written).await.is_ok()
        {
            report_rewrite(&node, &path);
        }
        if is_idle && clock::now() < checkpoint_at {
            continue;
        }
        checkpoint_at = clock::now() + CHECKPOINT_INTERVAL;
        let has_changed = has_changed();
        let Some(now) = kept() else { continue };
        let identity = {
            let mut identity = node.identity.borrow_mut();
            // Checkpoint only committed offsets, because others may still be truncated. Just after
            // startup the high watermark is unknown, and the previous checkpoint still holds.
            let committed = node.high_watermark().max(identity.synced_to);
            let synced_to = node.synced.get().offset.min(committed);
            if !has_changed && identity.synced_to == synced_to {
                continue;
            }
            identity.set_election_state(now);
            (identity.synced_to, identity.is_unsure) = (synced_to, is_unsure());
            identity.clone()
        };
        if let Err(error) = election_state::write(&node.settings.dir, &identity).await {
            match back_off_if_transient(&node, error).await {
                Ok(()) => continue,
                Err(why) => return node.fail(why),
            }
        }
        // If the voter set changed during the write, another write is needed.
        let is_all = node.identity.borrow().voters == identity.voters;
        node.saved.set(is_all.then_some(now));
        written = Some(identity);
        node.changed.notify();
    }
}
