//! Reconciles a replica whose log diverges from its leader's, or ends outside of it (KIP-101,
//! KIP-595).

use super::ReplicaFetcher;
use crate::error::BrokerError;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::replicated::now_ms;
use crate::replication::checkpoint;
use crate::replication::resync;
use crate::replication::session::FetchTarget;
use client::ClientError;
use client::{end_offsets, start_offsets};
use config::logging::{Level, error, event, limited, warning};
use model::{ErrorCode, Offset, TopicName};
use partition::{Correction, FetchMode, Position, SkipAhead};
use runtime::Slice;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use wire::messages::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// Deletes a shadow's records and its producer state. Returns false after a disk error.
async fn delete_all_records(hosted: &HostedPartition) -> bool {
    if hosted.delete_records(None).await.is_err() {
        return false;
    }
    hosted.producers.borrow_mut().on_unread();
    hosted.save_producers_now().await.is_ok()
}

impl ReplicaFetcher {
    /// Compares leader epochs with the source, and truncates each log that diverges (KIP-101).
    pub(super) async fn validate_epochs(
        &mut self,
        wanted: &[FetchTarget],
    ) -> Result<(), ClientError> {
        let mut by_topic: BTreeMap<&TopicName, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
        let mut requested = Vec::new();
        for one in wanted {
            if let Some(latest) = self.follower.epoch_to_validate(one.position()) {
                requested.push(one);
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
        // The replica ID -1 denotes a consumer; -2 would denote a debugging tool.
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let response: OffsetForLeaderEpochResponse = self.connection.request(&request).await?;
        let verified = self.verify_source(&requested).await?;
        let by_name: BTreeMap<(&str, i32), &FetchTarget> =
            verified.into_iter().map(|one| ((&*one.topic, one.id.partition.0), one)).collect();
        let mut slice = Slice::begin();
        for topic in response.topics {
            for result in topic.partitions {
                if let Some(one) = by_name.get(&(&*topic.topic, result.partition)) {
                    self.compare(one, &result).await;
                }
                slice.yield_if_over().await;
            }
        }
        Ok(())
    }

    /// Compares the source's end offset for the shadow's last epoch with the local log.
    async fn compare(&mut self, one: &FetchTarget, result: &EpochEndOffset) {
        let error = ErrorCode::from_code(result.error_code);
        if error != ErrorCode::None {
            self.on_error(one, error);
            return;
        }
        let epoch_end = (result.leader_epoch, Offset(result.end_offset));
        if let Some(action) =
            self.follower.on_epoch_end(one.position(), epoch_end, |of| one.end_of(of))
        {
            self.correct_log(one, action).await;
        }
    }

    pub(super) async fn correct_log(&mut self, one: &FetchTarget, correction: Correction) {
        let (name, Position { start, end, .. }) = (one.name(), one.position());
        self.view.on_lag_unknown(&self.shard, one.id);
        let done = match correction {
            Correction::Cut(common) => self.truncate(one, common).await,
            Correction::Keep(common) => Err(BrokerError::Corrupt(format!(
                "the source has no records from offset {common} on, but the shadow has records up \
                 to {end} and keeps them; to replicate from scratch, give the broker an empty \
                 directory"
            ))),
            Correction::Recreate => {
                warning!(
                    "The leader has none of this replica's records; replicating from scratch.",
                    partition = name,
                    log_start_offset = start,
                    log_end_offset = end
                );
                let precondition =
                    resync::Precondition { epoch: one.leader_epoch, log_end_max: end };
                let renewed = resync::recreate(&self.shard, one.id, Some(precondition)).await;
                renewed.map_err(|why| why.context("the replica cannot be recreated"))
            }
            Correction::Rest => Ok(()),
        };
        if let Err(why) = &done {
            // The follower retries many times a second, for example while its disk is full.
            limited(Level::Error, module_path!(), "paused replication", None, || {
                event!("Replication of the partition is paused.", partition = name, error = why)
            });
        }
        self.follower.on_corrected(one.id, correction, done.is_err(), now_ms());
    }

    /// Truncates the log to `common`, where it diverges from the source. If that lowers a replica's
    /// high watermark, the checkpoint is rewritten before new records arrive.
    async fn truncate(&self, one: &FetchTarget, common: Offset) -> Result<(), BrokerError> {
        let (name, committed) = (one.name(), one.hosted.leader.borrow().high_watermark());
        if self.mode == FetchMode::Client {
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
        let truncated = self.shard.truncate(&one.hosted, common).await;
        if truncated.is_err() {
            // Corruption may have caused the failure. The corrupt records may exist on no other
            // replica, so `repair` takes over.
            let hosted = self.shard.replica(one.id).filter(|now| now.role() == Role::Follower);
            hosted.inspect(|hosted| hosted.producers.in_doubt.set(hosted.log.is_corrupt()));
        }
        if self.mode == FetchMode::Replica && common < committed {
            let noted = self.shard.call(0, async |shard| checkpoint::write(&shard).await).await;
            noted.unwrap_or_else(|why| {
                error!("Failed to checkpoint high watermarks.", partition = name, error = why)
            });
        }
        truncated
            .map(drop)
            .map_err(|why| BrokerError::from(why).context("the log cannot be truncated"))
    }

    /// Handles OFFSET_OUT_OF_RANGE. The local log end offset is below the source's log start
    /// offset, or beyond the source's log.
    pub(super) async fn on_out_of_range(&mut self, one: &FetchTarget) -> Result<(), ClientError> {
        let index = one.id.partition.0;
        let start = start_offsets(&mut self.connection, &one.topic, &[index]).await?;
        let start = start.get(&index).copied().map(Offset);
        // The start offset is checked first, because a new leader reports no end offset until its
        // followers have caught up.
        match self.follower.on_source_start(one.position(), start).zip(start) {
            Some((SkipAhead::Recreate, _)) => self.correct_log(one, Correction::Recreate).await,
            Some((SkipAhead::AfterDeleting, _)) if !delete_all_records(&one.hosted).await => {
                self.back_off(one.id)
            }
            Some((SkipAhead::AtOnce | SkipAhead::AfterDeleting, start)) => {
                self.follower.skip_to(one.id, start)
            }
            None => {
                let end = end_offsets(&mut self.connection, &one.topic, &[index]).await?;
                let end = end.get(&index).copied().map(Offset);
                if !self.verify_source(&[one]).await?.is_empty() {
                    self.correct_log(one, self.follower.on_source_end(one.position(), end)).await;
                }
            }
        }
        Ok(())
    }
}
