//! Reconciles a replica whose log diverges from its leader's, or ends outside of it (KIP-101,
//! KIP-595).

use super::ReplicaFetcher;
use crate::error::BrokerError;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::replicated::now_ms;
use crate::replication::checkpoint;
use crate::replication::resync;
use crate::replication::session::Wanted;
use client::ClientError;
use client::{end_offsets, start_offsets};
use config::logging::{error, warning};
use model::{ErrorCode, Offset, TopicName};
use partition::{Jump, Manner, Mend, Position};
use runtime::Slice;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use wire::messages::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// Deletes a shadow's records, and what it knows of their producers. False: the disk refuses.
async fn forget_all(hosted: &HostedPartition) -> bool {
    if hosted.delete_records(None).await.is_err() {
        return false;
    }
    hosted.producers.borrow_mut().on_unread();
    hosted.save_producers_now().await.is_ok()
}

impl ReplicaFetcher {
    /// Makes sure that the source has what the copy has (KIP-101): where it does not, the copy's end goes.
    pub(super) async fn agree(&mut self, wanted: &[Wanted]) -> Result<(), ClientError> {
        let mut by_topic: BTreeMap<&TopicName, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
        let mut asked = Vec::new();
        for one in wanted {
            if let Some(latest) = self.follower.epoch_to_compare(one.position()) {
                asked.push(one);
                by_topic.entry(&one.topic).or_default().push(OffsetForLeaderPartition {
                    partition: one.id.partition.0,
                    current_leader_epoch: one.leader_epoch,
                    leader_epoch: Some(latest),
                });
            }
        }
        if by_topic.is_empty() {
            return Ok(());
        }
        let topic = |(topic, partitions): (&TopicName, _)| OffsetForLeaderTopic {
            topic: topic.to_string(),
            partitions,
        };
        let topics = by_topic.into_iter().map(topic).collect();
        // -1: a consumer; -2 would be a broker that tests.
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let answer: OffsetForLeaderEpochResponse = self.connection.ask(&request).await?;
        let asked = self.still_there(&asked).await?;
        let by_name: BTreeMap<(&str, i32), &Wanted> =
            asked.into_iter().map(|one| ((&*one.topic, one.id.partition.0), one)).collect();
        let mut slice = Slice::begin();
        for topic in answer.topics {
            for told in topic.partitions {
                if let Some(one) = by_name.get(&(&*topic.topic, told.partition)) {
                    self.compare(one, &told).await;
                }
                slice.rest().await;
            }
        }
        Ok(())
    }

    /// What the source says of the copy's last epoch.
    async fn compare(&mut self, one: &Wanted, told: &EpochEndOffset) {
        let error = ErrorCode::from_code(told.error_code);
        if error != ErrorCode::None {
            self.on_error(one, error);
            return;
        }
        let told = (told.leader_epoch, Offset(told.end_offset));
        if let Some(mend) = self.follower.on_epoch_end(one.position(), told, |of| one.end_of(of)) {
            self.mend(one, mend).await;
        }
    }

    pub(super) async fn mend(&mut self, one: &Wanted, mend: Mend) {
        let (name, Position { start, end, .. }) = (one.name(), one.position());
        self.view.on_lag_unknown(&self.shard, one.id);
        let done = match mend {
            Mend::Cut(common) => self.cut(one, common).await,
            Mend::Keep(common) => Err(BrokerError::Corrupt(format!(
                "the source has no records from offset {common} on, but the shadow has records up \
                 to {end} and keeps them; to replicate from scratch, give the broker an empty \
                 directory"
            ))),
            Mend::BeginAnew => {
                warning!(
                    "The leader has none of this replica's records; replicating from scratch.",
                    partition = name,
                    log_start_offset = start,
                    log_end_offset = end
                );
                let precondition =
                    resync::Precondition { epoch: one.leader_epoch, log_end_max: end };
                let renewed = resync::renew(&self.shard, one.id, Some(precondition)).await;
                renewed.map_err(|why| why.context("the replica cannot be recreated"))
            }
            Mend::Rest => Ok(()),
        };
        if let Err(why) = &done {
            error!("Replication of the partition is paused.", partition = name, error = why);
        }
        self.follower.on_mended(one.id, mend, done.is_err(), now_ms());
    }

    /// Gives up what the source does not have.
    async fn cut(&self, one: &Wanted, common: Offset) -> Result<(), BrokerError> {
        let (name, committed) = (one.name(), one.hosted.leader.borrow().high_watermark());
        if self.manner == Manner::Client {
            let lost = one.hosted.log.log_end().since(common);
            warning!(
                "The source's leader lost records; truncating the shadow to match.",
                partition = name,
                offset = common,
                records = lost
            );
        } else if common < committed {
            let lost = committed.since(common);
            error!(
                "Truncating committed records that the leader does not have. This is expected \
                 only after an unclean leader election.",
                partition = name,
                offset = common,
                records = lost
            );
            self.shard.node.cluster.given_up_records.fetch_add(lost as usize, Ordering::Relaxed);
        }
        let cut = self.shard.cut(&one.hosted, common).await;
        if cut.is_err() {
            // What has rotted there no other replica may have.
            let hosted = self.shard.replica(one.id).filter(|now| now.role() == Role::Follows);
            hosted.inspect(|hosted| hosted.producers.in_doubt.set(hosted.log.is_rotten()));
        }
        if self.manner == Manner::Replica && common < committed {
            let noted = self.shard.call(0, async |shard| checkpoint::note(&shard).await).await;
            noted.unwrap_or_else(|why| {
                error!("Failed to checkpoint high watermarks.", partition = name, error = why)
            });
        }
        cut.map(drop).map_err(|why| BrokerError::from(why).context("the log cannot be truncated"))
    }

    /// The copy's end is not in the source's log: it was deleted there meanwhile, or was never there.
    pub(super) async fn go_where_it_begins(&mut self, one: &Wanted) -> Result<(), ClientError> {
        let index = one.id.partition.0;
        let start = start_offsets(&mut self.connection, &one.topic, &[index]).await?;
        let start = start.get(&index).copied().map(Offset);
        // Before the end is asked for: a new leader tells none until its followers have made up.
        match self.follower.on_source_start(one.position(), start).zip(start) {
            Some((Jump::BeginAnew, _)) => self.mend(one, Mend::BeginAnew).await,
            Some((Jump::AfterDeleting, _)) if !forget_all(&one.hosted).await => self.rest(one.id),
            Some((Jump::AtOnce | Jump::AfterDeleting, start)) => {
                self.follower.jump_to(one.id, start)
            }
            None => {
                let end = end_offsets(&mut self.connection, &one.topic, &[index]).await?;
                let end = end.get(&index).copied().map(Offset);
                if !self.still_there(&[one]).await?.is_empty() {
                    self.mend(one, self.follower.on_source_end(one.position(), end)).await;
                }
            }
        }
        Ok(())
    }
}
