//! Appends the records of a fetch response, and waits until they are durable.

use super::ReplicaFetcher;
use super::Taken;
use super::forget_lags;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::replication::session::{Asked, Wanted};
use client::ClientError;
use config::logging::event;
use model::{
    BatchBuilder, ErrorCode, LeaderEpoch, Offset, PartitionIndex, RecordBatch, TopicId,
    TopicPartition, TopicRef,
};
use partition::{GAP_MAX, Manner, Take};
use runtime::Slice;
use runtime::clock::{self};
use runtime::timer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::fetch::{EpochEnd, Fetched};

/// What the source does not keep the copy does not, either.
async fn begin_at(hosted: &HostedPartition, start: Offset) {
    let start = start.min(hosted.leader.borrow().high_watermark());
    if start > hosted.log_start() {
        let _ = hosted.delete_records(Some(start)).await;
    }
}

impl ReplicaFetcher {
    /// Does what an answer says of each partition.
    pub(super) async fn take_all(
        &mut self,
        got: &[Fetched<'_>],
        names: &BTreeMap<&str, TopicId>,
    ) -> Result<(), ClientError> {
        let is_replica = self.manner == Manner::Replica;
        let has_records = got.iter().any(|part| !part.records.is_empty());
        self.quiet = if has_records { 0 } else { self.quiet.saturating_add(1) };
        if !is_replica && got.is_empty() {
            // So Apache Kafka answers a client that is over its quota.
            forget_lags(&self.shard, &self.view, self.broker);
        }
        self.until_durable().await;
        let (mut slice, long_at) = (Slice::begin(), clock::now() + Duration::from_millis(100));
        for part in got {
            let topic_id = match part.topic {
                TopicRef::Id(id) => Some(id),
                TopicRef::Name(name) => names.get(name).copied(),
            };
            let id = topic_id.map(|topic_id| TopicPartition {
                topic_id,
                partition: PartitionIndex(part.partition),
            });
            let asked = id.and_then(|id| self.session.asked.get(&id)).cloned();
            let Some(asked @ Asked { at, .. }) = asked.as_deref() else { continue };
            self.session.touched.insert(at.id);
            let Some(one) = &asked.wanted() else { continue };
            let is_copy = one.hosted.role() != Role::Leads && !one.hosted.is_closing();
            let now = one.position();
            if !is_copy || !self.follower.is_answer_for(*at, now, self.is_still_led(one)) {
                continue;
            }
            let parts = part.diverging.filter(|_| is_replica && part.error == ErrorCode::None);
            if let Some(EpochEnd { epoch, end_offset }) = parts {
                let told = (LeaderEpoch(epoch), Offset(end_offset));
                self.mend(one, self.follower.on_diverging(now, told, |of| one.end_of(of))).await;
                slice.rest().await;
                continue;
            }
            match part.error {
                ErrorCode::None if RecordBatch::is_of_old_format(part.records) => {
                    self.on_error(one, ErrorCode::UnsupportedForMessageFormat);
                }
                ErrorCode::None => {
                    let taken = self.take(one, part).await;
                    self.on_copied(one, part);
                    self.taken.extend(taken);
                }
                // To begin anew takes syncs: partitions that are in sync do not wait for many.
                ErrorCode::OffsetOutOfRange if is_replica && clock::now() >= long_at => {
                    self.rest(one.id)
                }
                ErrorCode::OffsetOutOfRange => self.go_where_it_begins(one).await?,
                ErrorCode::OffsetMovedToTieredStorage if is_replica && !self.lane.is_consumer() => {
                    self.on_moved(one);
                }
                error => self.on_error(one, error),
            }
            slice.rest().await;
        }
        Ok(())
    }

    fn is_still_led(&self, one: &Wanted) -> bool {
        let source = self.view.source.borrow();
        let led = source.partitions.get(&one.id);
        led.is_some_and(|led| led.leader == self.broker && led.leader_epoch == one.leader_epoch)
    }

    /// Notes whether it is still behind what is committed, and what it cost to get here.
    fn on_copied(&mut self, one: &Wanted, part: &Fetched<'_>) {
        self.follower.on_copied(one.position(), Offset(part.high_watermark));
        if self.lane.is_consumer() {
            self.lane.on_copied(one.id, one.hosted.log.log_end(), Offset(part.high_watermark));
            if part.records.is_empty() {
                // The leader's read from remote storage has timed out, or has to wait for a quota.
                self.rest(one.id);
            }
        }
        let throttle = &self.shard.node.throttles.taken;
        if throttle.is_on() && self.is_making_up(one.id) {
            throttle.on_copied(part.records.len(), clock::now());
        }
    }

    /// Waits for what was taken last: no more than that is ever not durable.
    pub(super) async fn until_durable(&mut self) {
        for Taken { id, hosted, end, failures, start } in std::mem::take(&mut self.taken) {
            // A partition that was handed over or truncated was fsynced first.
            let Some(hosted) = hosted.upgrade() else { continue };
            if hosted.until_durable(end, failures).await.is_err() {
                // The disk is full or failed: the log tells.
                self.rest(id);
            } else if start > hosted.log_start() {
                // Whoever flushes moves the HighWatermark.
                timer::next_turn().await;
                begin_at(&hosted, start).await;
            }
        }
    }

    /// Appends what came.
    pub(super) async fn take(&mut self, one: &Wanted, part: &Fetched<'_>) -> Option<Taken> {
        let hosted = &one.hosted;
        let (before, failures) = (hosted.log.log_end(), hosted.failures());
        let is_replica = self.manner == Manner::Replica;
        let mut rest = part.records;
        // The first batch that is left may begin before the first record that is: only if there is none, the copy goes on
        // right there.
        if let Some(begins) = self.follower.on_records(one.id)
            && rest.is_empty()
        {
            let latest = hosted.log.latest_epoch().unwrap_or(LeaderEpoch(0));
            if begins.0 < part.high_watermark || self.fill(hosted, begins, latest).is_err() {
                self.rest(one.id);
                return None;
            }
        }
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            rest = behind;
            let (base, epoch) = (batch.base_offset(), batch.leader_epoch());
            let taken =
                match self.follower.on_batch(one.position(), batch, Offset(part.high_watermark)) {
                    Take::Known => Ok(()),
                    Take::Damaged => {
                        hosted.complain(&event!("Fetched a corrupt batch.", offset = base));
                        Err(ErrorCode::CorruptMessage)
                    }
                    Take::Later => Err(ErrorCode::FencedLeaderEpoch),
                    Take::Fill(to) => self.fill(hosted, to, epoch),
                    Take::After(mend) => {
                        self.mend(one, mend).await;
                        return None;
                    }
                    Take::Append => {
                        let filled = self.fill(hosted, base, epoch);
                        filled.and_then(|()| hosted.append_copied(&self.shard, batch, epoch))
                    }
                };
            if taken.is_err() {
                self.rest(one.id);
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
        // What has just come is not durable yet: the next answer says that nothing is lacking.
        let lacks = (part.high_watermark - end.0).max(i64::from(end > before));
        self.view.on_lag(&self.shard, one.id, lacks);
        let start = Offset(part.log_start_offset);
        begin_at(hosted, start).await;
        (end > before).then(|| Taken {
            id: one.id,
            hosted: Rc::downgrade(hosted),
            end,
            failures,
            start,
        })
    }

    /// Brings the copy's end to an offset where nothing is left before it at the source.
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
            hosted.append_copied(&self.shard, batch, epoch)?;
        }
    }
}
