//! Replaces a replica or a shadow that may have missed a tombstone with a new copy of its source.
//!
//! The new copy is built beside the old one, which may become the only copy at any time and so stays
//! until the new one is complete. The old one appends nothing meanwhile, and so joins no ISR.

use crate::cluster::peers;
use crate::error::BrokerError;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::replication::source::FetcherId;
use crate::replication::source_view::View;
use crate::shard::shard::Shard;
use client::{Connection, Settings, start_offsets, within};
use config::logging::{error, info, warning};
use model::{BatchBuilder, ErrorCode, LeaderEpoch, Offset, RecordBatch, TopicName, TopicRef};
use partition::{FetchMode, GAP_MAX};
use runtime::buffer::SharedBytes;
use runtime::{clock, timer};
use std::rc::Rc;
use std::time::Duration;
use storage::directory::replacement::StagedLog;
use storage::{Log, StorageError};
use wire::ApiKey;
use wire::fetch::{self, BY_ID, FINAL_EPOCH, FetchLimits, FetchPartition, FetchPosition, Replica};
use wire::header::{finish_frame, read_response_header};

const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 4 * 1024 * 1024,
    partition_max_bytes: 4 * 1024 * 1024,
    read_committed: false,
};
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(120);
/// The backoff after a failed fetch, and after a failed write of the copy.
const FETCH_BACKOFF: Duration = Duration::from_millis(500);
const WRITE_BACKOFF: Duration = Duration::from_secs(30);

pub(super) struct Rebuild {
    pub(super) shard: Rc<Shard>,
    pub(super) view: Rc<View>,
    pub(super) hosted: Rc<HostedPartition>,
    pub(super) topic: TopicName,
    /// The leader from which the whole copy must come, because each replica compacts on its own.
    pub(super) source: (FetcherId, Option<LeaderEpoch>),
    pub(super) settings: Settings,
    pub(super) mode: FetchMode,
    /// The leader's last known high watermark. A replica's fetch from there would count as in sync.
    pub(super) high_watermark: Offset,
}

/// Why a copy has not advanced.
enum Setback {
    /// The source may respond later.
    Fetch(BrokerError),
    /// The copy cannot continue the source's log.
    Outdated,
    Write(StorageError),
}

impl<T: Into<BrokerError>> From<T> for Setback {
    fn from(error: T) -> Self {
        Self::Fetch(error.into())
    }
}

impl Rebuild {
    pub(super) async fn run(mut self) {
        let turn = self.view.rebuilds.take(());
        turn.wait().await;
        if self.is_wanted() {
            warning!(
                "The source may have removed tombstones that this copy has not fetched, so the \
                 partition is copied again. The old copy stays until then.",
                partition = self.hosted.name
            );
            if let Err(error) = Box::pin(self.rebuild()).await {
                error!(
                    "Failed to copy the partition again; free disk space for a second copy of it.",
                    partition = self.hosted.name,
                    error = error
                );
                drop(turn);
                timer::sleep(WRITE_BACKOFF).await;
            }
            self.shard.logs.sweep();
        }
        self.hosted.is_rebuilding.set(false);
        self.shard.hosted_changes.note(self.hosted.id);
        self.view.request_refresh();
    }

    /// Whether the old copy still follows the same leader.
    fn is_wanted(&self) -> bool {
        let (hosted, source) = (&self.hosted, self.view.source.borrow());
        let led = source.partitions.get(&hosted.id).map(|it| (it.fetcher(), it.leader_epoch));
        led == Some(self.source)
            && hosted.role() != Role::Leader
            && !hosted.is_closing()
            && !self.shard.is_stopping()
    }

    async fn rebuild(&mut self) -> Result<(), StorageError> {
        let Some(topic) = self.shard.image().by_id.get(&self.hosted.id.topic_id).cloned() else {
            return Ok(());
        };
        let staged = self.shard.logs.stage(&self.hosted.log, topic.log)?;
        let start = loop {
            match self.copy(&staged).await {
                Ok(start) => break start,
                Err(Setback::Write(error)) => return Err(error),
                Err(Setback::Fetch(why)) if self.is_wanted() => {
                    self.hosted.warn_limited(&config::logging::event!(
                        "Failed to fetch records for the new copy; retrying.",
                        error = why
                    ));
                    self.view.request_refresh();
                    timer::sleep(FETCH_BACKOFF).await;
                }
                Err(_) => return Ok(()),
            }
        };
        let current_ms = clock::unix_ms();
        staged.log.close().await?;
        let (name, end) = (self.hosted.name.clone(), staged.log.log_end());
        if self.is_wanted()
            && self.shard.replace_replica(&self.hosted, staged, start, current_ms).await?
        {
            info!("Replaced the partition with its new copy.", partition = name, offset = end);
        }
        Ok(())
    }

    /// Fetches until the copy has caught up. Returns the source's log start offset.
    async fn copy(&mut self, staged: &StagedLog) -> Result<Offset, Setback> {
        let address = self.view.source.borrow().address_for(self.source.0).cloned();
        let mut connection =
            Connection::open(&address.ok_or(Setback::Outdated)?, &self.settings).await?;
        self.verify(&mut connection).await?;
        let (log, index) = (&staged.log, self.hosted.id.partition.0);
        let mut from = log.log_end();
        while self.is_wanted() && from < self.high_watermark {
            if let Some(renewal) = connection.renew_session() {
                renewal.await?;
            }
            let (frame, version) = self.fetch(&mut connection, from).await?;
            let (mut got, malformed) = (None, |_| ErrorCode::UnknownServerError);
            let (_, body) =
                read_response_header(&frame, ApiKey::Fetch, version).map_err(malformed)?;
            fetch::read_response(body, version, |part| got = Some(part)).map_err(malformed)?;
            let Some(part) = got else {
                // Kafka sends an empty response to a client that is over its quota.
                timer::sleep(FETCH_BACKOFF).await;
                continue;
            };
            match part.error {
                ErrorCode::None => staged.check_space().map_err(Setback::Write)?,
                ErrorCode::OffsetOutOfRange if log.log_end() == Offset::ZERO => {
                    let starts = start_offsets(&mut connection, &self.topic, &[index]).await?;
                    let start = starts.get(&index).copied().map(Offset).filter(|it| *it > from);
                    from = start.ok_or(Setback::Outdated)?;
                    continue;
                }
                ErrorCode::OffsetOutOfRange => return Err(Setback::Outdated),
                error => return Err(error.into()),
            }
            let (target, high_watermark) = (self.high_watermark, Offset(part.high_watermark));
            append(log, part.records, high_watermark)?;
            log.flush(false).await.map_err(Setback::Write)?;
            (from, self.high_watermark) = (from.max(log.log_end()), target.max(high_watermark));
            if log.log_end() >= target {
                self.verify(&mut connection).await?;
                return Ok(Offset(part.log_start_offset));
            }
        }
        Err(Setback::Outdated)
    }

    /// Checks that the connection leads to the source cluster, and that a shadow's topic has not
    /// been created again there.
    async fn verify(&self, connection: &mut Connection) -> Result<(), Setback> {
        let (cluster_id, names) = match self.mode {
            FetchMode::Replica => (self.shard.node.cluster_id().to_owned(), Vec::new()),
            FetchMode::Client => (self.view.source.borrow().cluster_id.clone(), vec![&self.topic]),
        };
        let ids = peers::topic_ids(connection, &cluster_id, &names).await?;
        let is_same = names.is_empty() || ids.contains(&self.hosted.id.topic_id);
        if is_same { Ok(()) } else { Err(Setback::Outdated) }
    }

    /// Returns the response frame and its version.
    async fn fetch(
        &self,
        connection: &mut Connection,
        from: Offset,
    ) -> Result<(SharedBytes, i16), Setback> {
        let (id, node) = (self.hosted.id, &self.shard.node);
        let version = connection.version(ApiKey::Fetch, ApiKey::Fetch.api().version_max)?;
        let topic =
            if version >= BY_ID { TopicRef::Id(id.topic_id) } else { TopicRef::Name(&self.topic) };
        let position = FetchPosition { partition: id.partition.0, offset: from.0 };
        let part = FetchPartition {
            current_leader_epoch: self.source.1,
            ..FetchPartition::of_consumer(topic, position, LIMITS.partition_max_bytes)
        };
        let replica = (self.mode == FetchMode::Replica).then(|| Replica {
            id: node.id().0,
            epoch: node.broker_epoch(),
            session_id: 0,
            session_epoch: FINAL_EPOCH,
            forgotten: &[],
            offers_download: false,
        });
        let mut frame = Vec::new();
        connection.begin(&mut frame, ApiKey::Fetch, version);
        fetch::put_partitions_request(&mut frame, version, LIMITS, replica, [part].into_iter());
        finish_frame(&mut frame, 0, 0);
        let sent = connection.socket.send(&mut vec![SharedBytes::copy_of(&frame)]).await;
        sent.map_err(|_| ErrorCode::BrokerNotAvailable)?;
        let response = within(RECEIVE_TIMEOUT, connection.receive()).await;
        Ok((response.ok_or(ErrorCode::RequestTimedOut)??, version))
    }
}

/// Appends the committed batches of a response, with filler for the missing offsets.
fn append(log: &Log, mut records: &[u8], high_watermark: Offset) -> Result<(), Setback> {
    let mut builder = BatchBuilder::default();
    while let Ok((batch, rest)) = RecordBatch::split_first(records)
        && batch.last_offset() < high_watermark
    {
        records = rest;
        let (base, end, epoch) =
            (batch.base_offset(), batch.last_offset().plus(1), batch.leader_epoch());
        if batch.last_offset_delta() < 0 || !batch.crc_matches() {
            return Err(ErrorCode::CorruptMessage.into());
        }
        // The source may have merged empty batches since the last response.
        let is_whole = base >= log.log_end();
        if !is_whole && end > log.log_end() && batch.record_count() > 0 {
            return Err(Setback::Outdated);
        }
        while log.log_end() < if is_whole { base } else { end } {
            let missing = if is_whole { base } else { end }.since(log.log_end());
            let bytes = builder.gap(missing.min(GAP_MAX) as i32);
            let (filler, _) = RecordBatch::split_first(bytes).expect("a whole batch");
            log.append(filler, log.log_end(), epoch).map_err(Setback::Write)?;
        }
        if is_whole {
            log.append(batch, base, epoch).map_err(Setback::Write)?;
        }
    }
    Ok(())
}
