//! Pauses tiering while the store or a broker's log directories have gone back in time.
//!
//! The checkpoint shows an older copy of a whole store or volume. A head that contradicts its
//! leader's log stops only that partition. Only while the checkpoint or the broker's record of it is
//! missing, the heads are the evidence for the whole store: the broker then waits until every leader
//! has tried to read its head, and any contradiction pauses it.

use crate::partitions::hosted_partition::Role;
use crate::remote_storage::identity::directories;
use crate::shard::shard::Shard;
use config::logging::{info, warning, warning_of};
use model::TopicPartition;
use object_store::ErrorKind;
use remote_storage::checkpoint::{Checkpoint, Seen};
use remote_storage::failure::Failure;
use runtime::timer;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage::directory::notes;

/// The file in each log directory with the two numbers of `Seen` and the cluster id.
const NOTE: &str = "remote-checkpoint";
/// The broker reads the checkpoint after this many task intervals, and writes it at most as often.
const INTERVALS: u32 = 2;
/// A starting broker tries again after this time, until it has a verdict.
const STARTUP_POLL: Duration = Duration::from_millis(250);

#[derive(Default)]
struct Watch {
    seen: Option<Seen>,
    /// Whether this process has raised the sequence number, which outdates earlier backups.
    has_advanced: bool,
    /// This broker's last upload is newer than this sequence number, so a broker must raise it.
    outdated: Option<u64>,
    /// What the heads were last read for: the number of repairs, a pause, and a lost checkpoint.
    occasion: Option<(u64, bool, bool)>,
    /// Whether all leaders have tried to read their heads since `occasion` changed.
    is_compared: bool,
    /// Whether the checkpoint and this broker's record of it both exist.
    has_checkpoint: bool,
    logged: Option<String>,
}

/// Runs on shard 0.
pub(super) async fn watch(shard: Rc<Shard>) {
    let (pause, interval) = (&shard.node.remote.pause, shard.node.config.remote.task_interval);
    let mut watch = Watch { seen: read_note(&shard).await, ..Watch::default() };
    while !shard.is_stopping() {
        match Box::pin(watch.round(&shard)).await {
            Ok(()) | Err(Failure::Ended | Failure::Foreign(_)) => {}
            Err(fenced @ Failure::Fenced(_)) => _ = pause.findings().fenced.replace(fenced),
            Err(Failure::Store(error)) if error.kind == ErrorKind::Conflict => {}
            // The partitions report this failure as their own.
            Err(failure) if watch.occasion.is_none() && watch.logged.is_none() => {
                pause.findings().verdict = Some(Err(failure));
            }
            Err(failure) => warning_of!(
                None,
                "Failed to check whether the object store has gone back in time; retrying.",
                error = failure
            ),
        }
        let pause = match pause.findings().verdict {
            None => STARTUP_POLL.min(interval),
            Some(Ok(())) if watch.has_advanced => interval * INTERVALS,
            Some(_) => interval,
        };
        timer::sleep(pause).await;
    }
}

async fn read_note(shard: &Shard) -> Option<Seen> {
    let parse = |text: String| {
        let (numbers, _) =
            text.split_once('\n').filter(|(_, id)| *id == shard.node.cluster_id())?;
        let (stored, attempted) = numbers.split_once(' ')?;
        Some(Seen { stored: stored.parse().ok()?, attempted: attempted.parse().ok()? })
    };
    let mut latest = None;
    for dir in directories(shard) {
        latest = latest.max(notes::noted(&[dir], NOTE).await.ok().flatten().and_then(parse));
    }
    latest
}

/// Whether every leader of a tiered partition has tried to read its head in this comparison.
async fn have_leaders_compared(shard: &Rc<Shard>) -> bool {
    let on_shard = |owner: Rc<Shard>| async move {
        let comparison = owner.node.remote.pause.comparison.load(Relaxed);
        owner.all_hosted().iter().all(|hosted| {
            let is_open = !hosted.is_closing() && !hosted.log.is_offline();
            let leads = hosted.role() == Role::Leader && hosted.tier.start().is_some() && is_open;
            !leads || hosted.tier.head_read_in.get() == (comparison, hosted.leader.borrow().epoch())
        })
    };
    for to in 0..shard.mailbox.shards() {
        if !shard.call(to, on_shard).await {
            return false;
        }
    }
    true
}

/// Makes the checkpoint list the gaps and the deletions of the partitions that this broker leads.
fn update_gaps(shard: &Shard, checkpoint: &mut Checkpoint, is_compared: bool) {
    let (image, mut findings) = (shard.image(), shard.node.remote.pause.findings());
    let leads = |id: TopicPartition| {
        Some(image.by_id.get(&id.topic_id)?.placed(id.partition.0)?.leader == shard.node.id())
    };
    findings.conflicts.retain(|id, _| leads(*id) == Some(true));
    findings.starts.retain(|id, _| leads(*id) == Some(true));
    if checkpoint.expected.is_some() {
        checkpoint.starts.extend(findings.starts.iter().map(|(id, at)| (id.to_string(), at.0)));
    }
    if is_compared {
        checkpoint.gaps.retain(|id, _| TopicPartition::parse(id).and_then(leads) == Some(false));
    }
    for (id, conflict) in &findings.conflicts {
        let evicted = conflict.evicted.as_ref().map(|range| (range.start.0, range.end.0));
        checkpoint.gaps.extend(evicted.map(|evicted| (id.to_string(), evicted)));
    }
}

/// Why tiering must pause, with the remedy.
fn cause_of(shard: &Shard, checkpoint: &Checkpoint, has_checkpoint: bool) -> Option<String> {
    let store = shard.node.remote.location();
    if let Some(broker) = checkpoint.stale_brokers.first() {
        let wait = match shard.node.is_in_cluster() {
            true => "unless another broker with current ones starts, stop the cluster and",
            false => "stop the broker, and start it with its current ones or",
        };
        return Some(format!(
            "the log directories of broker {broker} are older than {store}, as those from a backup \
             are; {wait} run `weir remote restore`"
        ));
    }
    if checkpoint.expected.is_some() {
        return Some(format!(
            "{store} is an older copy of the store that this cluster has used; correct \
             weir.remote.storage.url, or add the missing objects and run `weir remote repair`"
        ));
    }
    if has_checkpoint {
        return None;
    }
    let own = shard.node.remote.pause.findings().conflicts.values().next().cloned();
    own.map(|conflict| conflict.message).or((checkpoint.sequence == 0
        && !checkpoint.gaps.is_empty())
    .then(|| format!("{store} lacks records that a leader has evicted; run `weir remote repair`")))
}

impl Watch {
    async fn round(&mut self, shard: &Rc<Shard>) -> Result<(), Failure> {
        let (remote, me) = (&shard.node.remote, shard.node.id());
        shard.node.metadata_as_of_ms().ok_or(Failure::Ended)?;
        let archive = shard.remote.despite_pause().await?;
        if remote.pause.has_uploaded.swap(false, Relaxed) {
            self.outdated = Some(u64::MAX);
        }
        let (stored, version) = Checkpoint::read(&archive).await?;
        self.outdated =
            self.outdated.filter(|at| *at >= stored.sequence).and(Some(stored.sequence));
        remote.pause.findings().fenced = None;
        self.has_checkpoint = stored.sequence > 0 && self.seen.is_some();
        let mut next = stored.clone();
        next.compare(me, self.seen, self.occasion.is_none());
        let cause = match next.stale_brokers.contains(&me.0) {
            true => cause_of(shard, &next, true),
            false => self.compare_heads(shard, &mut next).await,
        };
        let is_current = cause.is_none() && (self.has_checkpoint || self.is_compared);
        self.conclude(shard, cause);
        // A clone's write would make the original's log directories look like a backup.
        let is_due =
            (self.outdated.is_some() || !self.has_advanced) && remote.is_sole.load(Relaxed);
        if is_current && is_due {
            next.advance(me, self.seen);
            self.record(shard, Seen { stored: stored.sequence, attempted: next.sequence }).await?;
        }
        if next != stored {
            next.write(&archive, version.as_ref()).await?;
        }
        if is_current && next.sequence > 0 {
            self.has_advanced |= is_due;
            self.record(shard, Seen { stored: next.sequence, attempted: next.sequence }).await?;
        }
        Ok(())
    }

    /// Collects the leaders' findings, and asks them for new ones if the store may have changed.
    /// Returns why tiering must pause.
    async fn compare_heads(&mut self, shard: &Rc<Shard>, next: &mut Checkpoint) -> Option<String> {
        if self.occasion.is_some() && !(self.is_compared && next.gaps.is_empty()) {
            self.is_compared = have_leaders_compared(shard).await;
        }
        update_gaps(shard, next, self.is_compared);
        let cause = cause_of(shard, next, self.has_checkpoint);
        let is_lost = next.sequence == 0 && self.seen.is_some_and(|seen| seen.stored > 0);
        let occasion = (next.repairs, cause.is_some(), is_lost);
        if self.occasion.replace(occasion) != Some(occasion) {
            shard.node.remote.pause.comparison.fetch_add(1, Relaxed);
            self.is_compared = have_leaders_compared(shard).await;
        }
        cause
    }

    /// Sets the verdict, and logs a change of it.
    fn conclude(&mut self, shard: &Shard, cause: Option<String>) {
        let verdict = &mut shard.node.remote.pause.findings().verdict;
        match &cause {
            Some(why) => *verdict = Some(Err(Failure::Foreign(why.clone()))),
            None if self.has_checkpoint || self.is_compared => *verdict = Some(Ok(())),
            None => return,
        }
        match &cause {
            _ if cause == self.logged => {}
            Some(why) => {
                warning!("Tiered storage is paused, and all records stay local.", error = why)
            }
            None => info!("The object store matches the logs, so tiered storage resumes."),
        }
        self.logged = cause;
    }

    async fn record(&mut self, shard: &Shard, new: Seen) -> Result<(), Failure> {
        let old = self.seen.unwrap_or_default();
        let (stored, attempted) = (old.stored.max(new.stored), old.attempted.max(new.attempted));
        if self.seen != Some(Seen { stored, attempted }) {
            // The fixed width lets the file be overwritten on a full disk.
            let text = format!("{stored:020} {attempted:020}\n{}", shard.node.cluster_id());
            notes::put(&directories(shard), NOTE, &text).await?;
            self.seen = Some(Seen { stored, attempted });
        }
        Ok(())
    }
}
