//! Tracks the logs that may have lost their ends, from the evidence to the first leadership.
//!
//! New records reuse the lost offsets, so `coordinators::rewinds` moves the groups back. A
//! transaction may have lost its marker, so `coordinators::lost_markers` asks for its outcome.

use crate::partitions::doubts::DoubtLevel;
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use crate::shard::shared_losses::State;
use config::logging::warning_of;
use model::TopicId;
use runtime::clock;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::losses::Loss;
use storage::directory::notes::{self, LOSSES};
use storage::tools::repair::{GAPS_FILE, TRUNCATED_FILE};
use storage::{Log, Recovered};

/// The time after a clean election within which most open transactions end by themselves.
const INHERITED_DOUBT_DELAY: Duration = Duration::from_secs(5);
/// The backoff after a failed write of the file.
const RETRY: Duration = Duration::from_secs(1);

impl Shard {
    /// Writes the file if it is outdated. Returns whether it is current.
    pub(crate) async fn store_losses(self: &Rc<Self>) -> bool {
        let store = async |first: Rc<Self>| {
            let turn = first.membership.losses_turns.take(());
            turn.wait().await;
            let image = first.image();
            let changed = |it: &mut State| {
                // Shard 0 learns of a topic first, so an unknown one is deleted.
                let is_kept = |id: &TopicId| image.by_id.contains_key(id);
                it.current.unsynced.retain(is_kept);
                it.announced.retain(is_kept);
                (it.stored.as_ref() != Some(&it.current)).then(|| it.current.clone())
            };
            let Some(current) = first.node.losses.lock(changed) else { return true };
            let online = first.node.dirs.iter().filter(|dir| !dir.health.is_offline());
            let (text, mut is_stored) = (current.to_string(), false);
            for dir in online {
                match notes::put(&[&dir.path], LOSSES, &text).await {
                    Ok(()) => is_stored = true,
                    Err(error) => warning_of!(None, "Failed to write a file.", error = error),
                }
            }
            first.node.losses.lock(|state| {
                state.announced.extend(current.unsynced.iter().filter(|_| is_stored));
                state.stored = is_stored.then_some(current);
            });
            is_stored
        };
        self.call(0, store).await
    }

    /// See `Host::announce_unsynced`.
    pub(crate) fn announce_unsynced(&self, topic: TopicId) -> bool {
        let (is_announced, is_new) = self
            .node
            .losses
            .lock(|state| (state.announced.contains(&topic), state.current.unsynced.insert(topic)));
        if is_new {
            let shard = self.rc();
            runtime::spawn(async move {
                while !shard.store_losses().await && !shard.is_stopping() {
                    runtime::timer::sleep(RETRY).await;
                }
            });
        }
        is_announced
    }

    /// Notes what the recovery of a log or a repair has removed, before its evidence is gone.
    pub(super) async fn note_recovered(self: &Rc<Self>, log: &Log, recovered: &Recovered) {
        let [is_truncated, has_gaps] = log.has_side_files([TRUNCATED_FILE, GAPS_FILE]);
        let evidence = [
            (is_truncated || recovered.doubtful.is_some(), Loss::Any),
            (has_gaps, Loss::Inner),
            (recovered.left_batches_behind, Loss::Unsynced),
        ];
        if evidence.iter().all(|(is_found, _)| !is_found) {
            return;
        }
        for (_, loss) in evidence.into_iter().filter(|(is_found, _)| *is_found) {
            self.node.losses.suspect(log.id(), loss);
        }
        self.store_losses().await;
    }

    /// Notes where a new leader's log ends if it may have lost records, and doubts its open
    /// transactions at least at `level`.
    pub(super) fn on_leading(self: &Rc<Self>, hosted: &HostedPartition, level: DoubtLevel) {
        let has_groups =
            self.image().by_id.get(&hosted.id.topic_id).is_some_and(|it| !it.is_internal());
        hosted.awaits_rewind.set(false);
        let loss = self.node.losses.with(|losses| {
            let lost = losses.ends.get_mut(&hosted.id)?;
            if std::mem::take(&mut lost.is_new) && lost.loss != Loss::Inner {
                let end = hosted.log.log_end();
                lost.end = Some(lost.end.map_or(end, |earlier| earlier.min(end)));
                lost.rewound.clear();
            }
            hosted.awaits_rewind.set(has_groups && lost.end.is_some());
            Some(lost.loss)
        });
        if loss.is_some() {
            let (shard, wake) =
                (Rc::clone(self), async |it: Rc<Self>| it.membership.changed.notify());
            runtime::spawn(async move { shard.call(0, wake).await });
        }
        let level =
            if loss.is_some_and(|it| it != Loss::Unsynced) { DoubtLevel::Likely } else { level };
        if hosted.producers.doubts.raise(&hosted.producers.borrow(), level) {
            let is_urgent = level != DoubtLevel::Inherited;
            let delay = if is_urgent { Duration::ZERO } else { INHERITED_DOUBT_DELAY };
            self.membership.doubting.borrow_mut().insert(hosted.id, clock::now() + delay);
            self.membership.changed.notify();
        }
    }

    /// Describes the transactions of this shard's leaders that wait for an operator.
    pub(crate) fn undecided_transactions(&self) -> Vec<String> {
        let mut found = Vec::new();
        self.visit_hosted(|hosted| {
            let doubts = hosted.producers.doubts.all().into_iter();
            let undecided =
                doubts.filter(|it| it.is_undecided() && hosted.check_writable().is_ok());
            found.extend(undecided.map(|it| {
                format!("{} at offset {} (producer {})", hosted.name, it.first, it.producer.id.0)
            }));
        });
        found
    }
}
