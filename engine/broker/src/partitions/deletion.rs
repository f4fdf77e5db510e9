//! Deletes a partition's oldest records: for DeleteRecords, for retention, or only from the local
//! disk.

use crate::partitions::hosted_partition::HostedPartition;
use config::logging::{info, warning};
use model::{ErrorCode, Offset, Retention};
use runtime::clock;
use storage::StorageError;
use storage::directory::reserve::with_reserve;

impl HostedPartition {
    /// Deletes the records below `offset`, or all that consumers may see. Returns the new log start
    /// offset.
    pub(crate) async fn delete_records(&self, offset: Option<Offset>) -> Result<Offset, ErrorCode> {
        let high_watermark = self.leader.borrow().high_watermark();
        let start = offset.unwrap_or(high_watermark);
        if start < Offset::ZERO || start > high_watermark {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if self.log.is_offline() || self.closing.get() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if let Err(failure) = self.delete_below(start).await {
            warning!(
                "Failed to delete records.",
                partition = self.name,
                before_offset = start,
                error = failure
            );
            return Err(ErrorCode::KafkaStorageError);
        }
        let mut leader = self.leader.borrow_mut();
        leader.on_log_start(self.log_start());
        self.producers.borrow_mut().on_log_start(leader.log_start());
        Ok(leader.log_start())
    }

    /// Raises the log start offset. The leader removes the objects below it from the bucket later.
    async fn delete_below(&self, start: Offset) -> Result<(), StorageError> {
        let _turn = self.tier.lock().await;
        if self.tier.start().is_some_and(|recorded| recorded < start) {
            // After a power failure, the log must not end below its recorded start.
            self.sync_soon(start);
            self.until_durable(start, self.failures()).await.map_err(|_| StorageError::Offline)?;
            if start > self.log.log_start() {
                self.save_producers_below(start).await?;
            }
            self.tier.store_start(&self.log, start).await?;
        }
        self.delete_local(start).await
    }

    async fn save_producers_below(&self, start: Offset) -> Result<(), StorageError> {
        if self.producers.is_stale_at(start) {
            with_reserve(self.log.home().reserve(), async || self.save_producers_now().await)
                .await?;
        }
        Ok(())
    }

    async fn delete_local(&self, start: Offset) -> Result<(), StorageError> {
        self.save_producers_below(start).await?;
        self.log.delete_below(start).await
    }

    /// Durably records the log start offset in the partition's local file `remote`, unless that
    /// file already exists.
    pub(crate) async fn record_start(&self) -> Result<(), StorageError> {
        let _turn = self.tier.lock().await;
        let recorded = self.tier.recorded.get();
        if recorded.start.is_none() || recorded.is_start_missing {
            self.tier.store_start(&self.log, self.log_start()).await?;
        }
        Ok(())
    }

    /// Deletes the local records below `end`, which the bucket has. The log start offset stays, so
    /// that neither followers nor consumers notice.
    pub(crate) async fn evict(&self, end: Offset) -> Result<(), StorageError> {
        let _turn = self.tier.lock().await;
        if self.log.is_offline() || self.closing.get() {
            return Err(StorageError::Offline);
        }
        if self.tier.start().is_none() {
            self.tier.store_start(&self.log, self.log.log_start()).await?;
        }
        self.delete_local(end).await?;
        self.producers.borrow_mut().on_log_start(self.log.log_start());
        Ok(())
    }

    /// Deletes the records that exceed the retention limits, but none from the last stable offset
    /// on.
    pub(crate) async fn retain(&self, mut retention: Retention) {
        if self.log_start() < self.log.log_start() {
            // Older records in the bucket may have later timestamps, so they expire first.
            retention.age_ms = None;
        }
        let below = self.last_stable_offset();
        let chosen = match self.log.retained(retention, clock::unix_ms(), below).await {
            Ok(Some(start)) => self.delete_below(start).await.map(|()| Some(start)),
            other => other,
        };
        match chosen {
            Ok(Some(start)) => {
                self.leader.borrow_mut().on_log_start(start);
                self.producers.borrow_mut().on_log_start(start);
                info!(
                    "Retention deleted records.",
                    partition = self.name,
                    log_start_offset = start
                );
            }
            Ok(None) => {}
            Err(failure) => {
                warning!("Failed to apply retention.", partition = self.name, error = failure)
            }
        }
    }
}
