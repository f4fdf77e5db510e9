//! Reports the logs of the partitions without a leader, so that the controller can elect the longest.

use crate::shard::shard::Shard;
use metadata::image::{MetadataImage, NO_LEADER};
use model::{LeaderEpoch, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use wire::messages::{EpochStart, ReplicaLog};

/// These limits keep a heartbeat within the controller's frame size. Further logs follow once the
/// first have a leader.
const LOGS_MAX: usize = 20_000;
const EPOCHS_MAX: usize = 8;

/// The state of the reports in a broker's heartbeats.
pub(super) struct LogReports {
    /// The metadata that `outside_isr` follows from.
    image: Option<Arc<MetadataImage>>,
    outside_isr: BTreeSet<TopicPartition>,
    /// The broker has crashed, and some replica has not been in the ISR since.
    pub(super) has_crashed: bool,
}

impl LogReports {
    pub(super) fn new(has_crashed: bool) -> Self {
        Self { image: None, outside_isr: BTreeSet::new(), has_crashed }
    }

    /// Follows the metadata, which must have this broker's registration. Returns whether a
    /// partition without a leader has changed.
    pub(super) fn advance(&mut self, shard: &Shard) -> bool {
        let (image, me) = (shard.image(), shard.node.id());
        let changed = match self.image.replace(Arc::clone(&image)) {
            Some(before) => image.changed_partitions(&before),
            None => {
                let topics = image.by_id.values();
                topics
                    .flat_map(|topic| (0..topic.count()).filter_map(|at| topic.partition(at)))
                    .collect()
            }
        };
        let mut has_news = false;
        for id in changed {
            let placed =
                image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
            match placed.filter(|one| one.replicas.contains(&me) && !one.in_sync.contains(&me)) {
                Some(placed) => {
                    has_news |= placed.leader == NO_LEADER;
                    self.outside_isr.insert(id)
                }
                None => self.outside_isr.remove(&id),
            };
        }
        self.has_crashed &= !self.outside_isr.is_empty();
        has_news
    }

    pub(super) async fn collect(&self, shard: &Rc<Shard>) -> Vec<ReplicaLog> {
        let Some(image) = &self.image else { return Vec::new() };
        let mut by_shard: BTreeMap<usize, Vec<_>> = BTreeMap::new();
        let offline = self.outside_isr.iter().filter_map(|id| {
            let placed = image.by_id.get(&id.topic_id)?.placed(id.partition.0)?;
            (placed.leader == NO_LEADER && placed.replicas.len() > 1)
                .then_some((*id, placed.leader_epoch))
        });
        for (id, epoch) in offline.take(LOGS_MAX) {
            by_shard.entry(shard.owner_of(id)).or_default().push((id, epoch));
        }
        let mut logs = Vec::new();
        for (to, ids) in by_shard {
            let describe = async move |owner: Rc<Shard>| {
                Vec::from_iter(
                    ids.into_iter().filter_map(|(id, epoch)| describe(&owner, id, epoch)),
                )
            };
            logs.extend(shard.call(to, describe).await);
        }
        logs
    }
}

/// Returns `None` while the replica is being opened or handed to another shard.
fn describe(shard: &Shard, id: TopicPartition, epoch: LeaderEpoch) -> Option<ReplicaLog> {
    let (topic_id, partition_index) = (id.topic_id, id.partition.0);
    let log = ReplicaLog { topic_id, partition_index, leader_epoch: epoch.0, ..Default::default() };
    let Some(hosted) = shard.replica(id) else {
        return Some(ReplicaLog { end_offset: shard.logs.end_of_refused(id)?.0, ..log });
    };
    let starts = hosted.log.epoch_starts();
    let latest = starts[starts.len().saturating_sub(EPOCHS_MAX)..].iter();
    let epochs =
        latest.map(|(epoch, start)| EpochStart { epoch: epoch.0, offset: start.0 }).collect();
    Some(ReplicaLog {
        end_offset: hosted.log.log_end().0,
        epochs,
        is_online: !hosted.log.is_offline(),
        is_corrupt: hosted.log.is_corrupt() || hosted.tier.recorded.get().is_truncated,
        ..log
    })
}
