//! A shard's part in tiered storage: which replicas may start from the bucket, and reopening them.

use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::remote_log::Stall;
use crate::shard::shard::Shard;
use metadata::image::TopicImage;
use model::{LeaderEpoch, Offset, TopicPartition};
use remote_storage::failure::Failure;
use runtime::clock;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::log_manager::Opened;
use storage::{Recovered, StorageError};

/// A replica that the health check names.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StalledReplica {
    pub(crate) name: String,
    pub(crate) why: String,
    /// Whether clients wait too.
    pub(crate) is_offline: bool,
}

impl Shard {
    /// Whether this broker tiers the partition's topic.
    pub(crate) fn is_tiered(&self, id: TopicPartition) -> bool {
        self.node.tiers()
            && self.image().by_id.get(&id.topic_id).is_some_and(|topic| topic.tiering.is_enabled)
    }

    /// Ends a round of maintenance whose settings have changed while it waited for the object store
    /// or for another broker. A round calls this before it removes records.
    pub(crate) fn check_cleanup_settings(&self, topic: &TopicImage) -> Result<(), Failure> {
        let rules = |topic: &TopicImage| (topic.retention, topic.tiering, topic.compaction);
        let current = self.image().by_id.get(&topic.id).map(|current| rules(current));
        if current == Some(rules(topic)) { Ok(()) } else { Err(Failure::Ended) }
    }

    /// Whether this is the unfenced broker with the lowest id, or a standalone broker. That broker
    /// does the tiered storage work that is needed only once per cluster.
    pub(crate) fn is_first_broker(&self) -> bool {
        let image = self.image();
        let first = image.brokers.iter().find(|(_, broker)| !broker.is_fenced).map(|(id, _)| *id);
        !self.node.is_in_cluster() || first == Some(self.node.id())
    }

    /// Whether another broker leads the partition in this leader epoch, and this replica is in
    /// neither the ISR nor the ELR, so that no election relies on it.
    pub(crate) fn is_spare_replica(&self, id: TopicPartition, epoch: LeaderEpoch) -> bool {
        let (image, me) = (self.image(), self.node.id());
        let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
        placed.is_some_and(|placed| {
            let is_led = placed.leader != me && image.brokers.contains_key(&placed.leader);
            let is_counted = placed.in_sync.contains(&me) || placed.eligible.contains(&me);
            placed.leader_epoch == epoch && is_led && !is_counted
        })
    }

    /// Whether tiering is off, and this replica still depends on the bucket.
    pub(crate) fn lacks_local_records(&self, hosted: &HostedPartition) -> bool {
        hosted.log_start() < hosted.log.log_start() && !self.is_tiered(hosted.id)
    }

    /// Whether a follower must not fetch yet, because it has not compared its log with the bucket
    /// in this leader epoch. An empty follower may start from the bucket instead of fetching the
    /// whole log. One that lacks local records after tiering was disabled may have to replicate
    /// from scratch.
    pub(crate) fn awaits_bootstrap(&self, hosted: &HostedPartition, epoch: LeaderEpoch) -> bool {
        hosted.tier.has_store
            && hosted.tier.compared_in.get() != Some(epoch)
            && (hosted.log.log_end() == Offset::ZERO && self.is_tiered(hosted.id)
                || self.lacks_local_records(hosted))
            && self.is_spare_replica(hosted.id, epoch)
    }

    /// The replicas that wait for the bucket or cannot tier.
    pub(crate) fn tiering_stalls(&self) -> Vec<StalledReplica> {
        let (image, mut stalls) = (self.image(), Vec::new());
        let timeout = Duration::from_millis(self.node.config.transactions.timeout_ms_max as u64);
        let reason = |hosted: &HostedPartition| {
            let (status, failure) =
                (hosted.tier.status.get(), hosted.tier.failure.borrow().clone());
            let hangs =
                status.stall? == Stall::Transaction && clock::now() > status.due_since? + timeout;
            let topic = image.by_id.get(&hosted.id.topic_id)?;
            let placed = topic.placed(hosted.id.partition.0)?;
            let is_offline =
                placed.leader == self.node.id() && hosted.must_reconcile(topic, placed);
            let why = match failure {
                _ if is_offline => format!(
                    "the leader may lack uploaded records, and serves no client until it has read the bucket{}",
                    failure.map(|error| format!(": {error}")).unwrap_or_default()
                ),
                None if hangs => {
                    "a transaction hangs; see `weir transaction producers TOPIC --open`".into()
                }
                failure => failure?,
            };
            Some(StalledReplica { name: hosted.name.to_string(), why, is_offline })
        };
        self.visit_hosted(|hosted| stalls.extend(reason(hosted)));
        stalls
    }

    /// Takes a partition out of service while `work` changes its log, and then serves it again.
    pub(crate) async fn reopen<T>(
        self: &Rc<Self>,
        hosted: &HostedPartition,
        work: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        self.change_hosted(hosted.id).remove(&hosted.id);
        hosted.detach_log(&**self).await;
        let (result, log) = (work.await, Rc::clone(&hosted.log));
        self.serve_opened(vec![Opened { id: hosted.id, log, recovered: Recovered::default() }])
            .await;
        result
    }
}
