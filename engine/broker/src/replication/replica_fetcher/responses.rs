//! Appends the records of a fetch response, and waits until they are durable.

use super::ReplicaFetcher;
use super::UnsyncedAppend;
use super::forget_lags;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::replication::session::{FetchTarget, SessionPartition};
use client::ClientError;
use config::logging::event;
use model::{
    BatchBuilder, ErrorCode, LeaderEpoch, Offset, PartitionIndex, RecordBatch, TopicId,
    TopicPartition, TopicRef,
};
use partition::{BatchAction, FetchMode, GAP_MAX, Position};
use runtime::Slice;
use runtime::clock::{self};
use runtime::timer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::fetch::{EpochEnd, Fetched};

/// Raises the log start offset to the source's, but not above the local high watermark.
async fn follow_log_start(hosted: &HostedPartition, start: Offset) {
    let start = start.min(hosted.leader.borrow().high_watermark());
    if start > hosted.log_start() {
        let _ = hosted.delete_records(Some(start)).await;
    }
}

pub(super) fn partition_of(
    part: &Fetched<'_>,
    names: &BTreeMap<&str, TopicId>,
) -> Option<TopicPartition> {
    let topic_id = match part.topic {
        TopicRef::Id(id) => id,
        TopicRef::Name(name) => *names.get(name)?,
    };
    Some(TopicPartition { topic_id, partition: PartitionIndex(part.partition) })
}

impl ReplicaFetcher {
    /// Processes each partition of a fetch response.
    pub(super) async fn process_response(
        &mut self,
        got: &[Fetched<'_>],
        names: &BTreeMap<&str, TopicId>,
    ) -> Result<(), ClientError> {
        let is_replica = self.mode == FetchMode::Replica;
        let has_records = got.iter().any(|part| !part.records.is_empty());
        self.quiet = if has_records { 0 } else { self.quiet.saturating_add(1) };
        if !is_replica && got.is_empty() {
            // Kafka sends an empty response to a client that is over its quota.
            forget_lags(&self.shard, &self.view, self.id);
        }
        let (mut slice, long_at) = (Slice::begin(), clock::now() + Duration::from_millis(100));
        for part in got {
            let requested =
                partition_of(part, names).and_then(|id| self.session.partitions.get(&id)).cloned();
            let Some(requested @ SessionPartition { at, .. }) = requested.as_deref() else {
                continue;
            };
            self.session.touched.insert(at.id);
            let Some(one) = &requested.target().filter(|_| !self.excludes(at.id)) else {
                continue;
            };
            if !self.is_unchanged(one, *at) {
                continue;
            }
            let now = one.position();
            let parts = part.diverging.filter(|_| is_replica && part.error == ErrorCode::None);
            if let Some(EpochEnd { epoch, end_offset }) = parts {
                let epoch_end = (LeaderEpoch(epoch), Offset(end_offset));
                self.correct_log(
                    one,
                    self.follower.on_diverging(now, epoch_end, |of| one.end_of(of)),
                )
                .await;
                slice.yield_if_over().await;
                continue;
            }
            match part.error {
                ErrorCode::None if RecordBatch::is_of_old_format(part.records) => {
                    self.on_error(one, ErrorCode::UnsupportedForMessageFormat);
                }
                ErrorCode::None if !self.may_continue(one, part).await => self.back_off(one.id),
                ErrorCode::None => {
                    let taken = self.append_fetched(one, part).await;
                    self.note_currency(one, now.end, part);
                    self.on_appended(one, part);
                    self.unsynced.extend(taken);
                    self.set_aside_if_lagging(one);
                }
                // Recreating a replica takes several fsyncs. After 100 ms the rest are postponed,
                // so that they do not delay the in-sync partitions.
                ErrorCode::OffsetOutOfRange if is_replica && clock::now() >= long_at => {
                    self.back_off(one.id)
                }
                ErrorCode::OffsetOutOfRange => self.on_out_of_range(one).await?,
                ErrorCode::OffsetMovedToTieredStorage if is_replica && self.is_main() => {
                    self.on_moved(one);
                }
                error => self.on_error(one, error),
            }
            slice.yield_if_over().await;
        }
        Ok(())
    }

    /// Whether the replica still follows this source from the position `at`, so that a response which
    /// continues from there applies.
    fn is_unchanged(&self, one: &FetchTarget, at: Position) -> bool {
        let is_following = one.hosted.role() != Role::Leader && !one.hosted.is_closing();
        let now = one.position();
        is_following && self.follower.is_response_current(at, now, self.is_still_led(one))
    }

    fn is_still_led(&self, one: &FetchTarget) -> bool {
        let source = self.view.source.borrow();
        let led = source.partitions.get(&one.id);
        led.is_some_and(|led| led.fetcher() == self.id && led.leader_epoch == one.leader_epoch)
    }

    /// Records whether the replica still lags the high watermark, and charges the records to the
    /// follower throttle.
    fn on_appended(&mut self, one: &FetchTarget, part: &Fetched<'_>) {
        self.follower.on_response_appended(one.position(), Offset(part.high_watermark));
        if self.lane.is_consumer() {
            self.lane.on_copied(one.id, one.hosted.log.log_end(), Offset(part.high_watermark));
            if part.records.is_empty() {
                // The leader's read from remote storage has timed out, or has to wait for a quota.
                self.back_off(one.id);
            }
        }
        let throttle = &self.shard.node.throttles.follower;
        if throttle.is_on() && self.is_subject_to_throttle(one.id) {
            throttle.charge(part.records.len(), clock::now());
        }
    }

    /// Waits for the fsync of the previous response's records, so that at most one response is ever
    /// unsynced.
    pub(super) async fn until_durable(&mut self) {
        let all = std::mem::take(&mut self.unsynced);
        self.until_all_durable(all).await;
    }

    pub(super) async fn until_all_durable(&mut self, appends: Vec<UnsyncedAppend>) {
        for UnsyncedAppend { id, hosted, end, failures, start } in appends {
            // A partition that moved to another shard or was truncated was fsynced first.
            let Some(hosted) = hosted.upgrade() else { continue };
            if hosted.until_durable(end, failures).await.is_err() {
                // The disk is full or has failed, which the partition logs itself.
                self.back_off(id);
            } else if start > hosted.log_start() {
                // The flush task must first advance the high watermark, which limits the deletion.
                timer::next_turn().await;
                follow_log_start(&hosted, start).await;
            }
        }
    }

    /// Appends one partition's fetched batches, and applies the leader's high watermark and log
    /// start offset. Returns the append if the log has grown.
    pub(super) async fn append_fetched(
        &mut self,
        one: &FetchTarget,
        part: &Fetched<'_>,
    ) -> Option<UnsyncedAppend> {
        let hosted = &one.hosted;
        let (before, failures) = (hosted.log.log_end(), hosted.failures());
        let is_replica = self.mode == FetchMode::Replica;
        let mut rest = part.records;
        // After a jump to the source's log start offset, the first batch may begin below that
        // offset. The log is therefore filled up to it only if the source has no committed records.
        if let Some(begins) = self.follower.on_records(one.id)
            && rest.is_empty()
        {
            let latest = hosted.log.latest_epoch().unwrap_or(LeaderEpoch(0));
            if begins.0 < part.high_watermark || self.fill(hosted, begins, latest).is_err() {
                self.back_off(one.id);
                return None;
            }
        }
        let mut slice = Slice::begin();
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            self.yield_between_batches(one, &mut slice).await?;
            rest = behind;
            let (base, epoch) = (batch.base_offset(), batch.leader_epoch());
            let taken =
                match self.follower.on_batch(one.position(), batch, Offset(part.high_watermark)) {
                    BatchAction::Known => Ok(()),
                    BatchAction::Damaged => {
                        hosted.warn_limited(&event!("Fetched a corrupt batch.", offset = base));
                        Err(ErrorCode::CorruptMessage)
                    }
                    BatchAction::Later => Err(ErrorCode::FencedLeaderEpoch),
                    BatchAction::Fill(to) => self.fill(hosted, to, epoch),
                    BatchAction::After(action) => {
                        self.correct_log(one, action).await;
                        return None;
                    }
                    BatchAction::Append => {
                        let filled = self.fill(hosted, base, epoch);
                        filled.and_then(|()| hosted.append_as_follower(&self.shard, batch, epoch))
                    }
                };
            if taken.is_err() {
                self.back_off(one.id);
                break;
            }
        }
        let end = hosted.log.log_end();
        if end > before {
            self.last = Some(one.id);
        }
        if is_replica {
            hosted.on_leaders_high_watermark(&*self.shard, Offset(part.high_watermark));
        } else {
            self.shard.node.shadow.copied(end.since(before), part.records.len() - rest.len());
        }
        // New records are not durable yet, so the lag stays at least 1 until the next response.
        let lag = (part.high_watermark - end.0).max(i64::from(end > before));
        self.view.on_lag(&self.shard, one.id, lag);
        let start = Offset(part.log_start_offset);
        follow_log_start(hosted, start).await;
        (end > before).then(|| UnsyncedAppend {
            id: one.id,
            hosted: Rc::downgrade(hosted),
            end,
            failures,
            start,
        })
    }

    /// Yields if the time slice is over, because a response through the bucket may have hundreds of
    /// megabytes for one partition. Returns `None` if the rest of its records no longer applies.
    async fn yield_between_batches(&mut self, one: &FetchTarget, slice: &mut Slice) -> Option<()> {
        if self.bucket.is_bucket() && slice.is_over() {
            let at = one.position();
            timer::next_turn().await;
            if !self.is_unchanged(one, at) {
                self.back_off(one.id);
                return None;
            }
            *slice = Slice::begin();
        }
        Some(())
    }

    /// Appends empty batches up to `to`, for offsets at which the source has no records.
    fn fill(
        &self,
        hosted: &Rc<HostedPartition>,
        to: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), ErrorCode> {
        let mut builder = BatchBuilder::default();
        loop {
            let missing = to.since(hosted.log.log_end());
            if missing <= 0 {
                return Ok(());
            }
            let bytes = builder.gap(missing.min(GAP_MAX) as i32);
            let (batch, _) = RecordBatch::split_first(bytes).expect("a whole batch");
            hosted.append_as_follower(&self.shard, batch, epoch)?;
        }
    }
}
