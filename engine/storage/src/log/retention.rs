//! Retention: deletes the oldest records by age, by size, or for DeleteRecords.
//!
//! The new log start offset is durable before any file is removed. Recovery therefore never misses
//! a segment that it expects, and deleted records never return.

use crate::StorageError;
use crate::directory::reserve::with_reserve;
use crate::directory::upgrade::Written;
use crate::journal::journal::Journaled;
use crate::log::log::Log;
use crate::log::read::Reading;
use crate::log::segment::LogSegment;
use crate::log::side_files::START_FILE;
use model::{Offset, Retention, crc32c};
use runtime::fs;

const START_MAGIC: &[u8; 8] = b"WEIRSTRT";

pub(super) fn encode_start(start: Offset) -> Vec<u8> {
    let mut out = START_MAGIC.to_vec();
    out.extend_from_slice(&start.0.to_be_bytes());
    let crc = crc32c::checksum(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out
}

/// Decodes the `start` file. Accepts arbitrary bytes.
pub(crate) fn decode_start(bytes: &[u8]) -> Option<Offset> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    let start = i64::from_be_bytes(body.strip_prefix(START_MAGIC)?.try_into().ok()?);
    (u32::from_be_bytes(*crc) == crc32c::checksum(body) && start >= 0).then_some(Offset(start))
}

/// A guard for a deletion in progress. It excludes truncation and other changes of the log start
/// offset.
struct Deleting<'a>(&'a Log);

impl<'a> Deleting<'a> {
    async fn begin(log: &'a Log) -> Self {
        log.idle
            .until(|| (log.truncations.get() == 0 && log.deletes.get() == 0).then_some(()))
            .await;
        log.deletes.set(log.deletes.get() + 1);
        Self(log)
    }
}

impl Drop for Deleting<'_> {
    fn drop(&mut self) {
        assert!(self.0.deletes.get() > 0, "the count of deletions is positive");
        self.0.deletes.set(self.0.deletes.get() - 1);
        self.0.idle.notify();
    }
}

impl Log {
    /// Deletes the whole segments below offset `below` that exceed `retention`. Returns the new log
    /// start offset if it moved.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn retain(
        &self,
        retention: Retention,
        now_ms: i64,
        below: Offset,
    ) -> Result<Option<Offset>, StorageError> {
        let Some(start) = self.retained(retention, now_ms, below).await? else { return Ok(None) };
        self.delete_below(start).await?;
        Ok(Some(start))
    }

    /// The log start offset that `retain` would set, or `None` if it would not move.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn retained(
        &self,
        retention: Retention,
        now_ms: i64,
        below: Offset,
    ) -> Result<Option<Offset>, StorageError> {
        if self.is_offline() {
            return Ok(None);
        }
        let reading = Reading::begin(self).await;
        let mut left = self.size_bytes();
        let mut start = self.log_start();
        for index in 0.. {
            let (segment, end) = {
                let state = self.state.borrow();
                let Some(segment) = state.segments.get(index) else { break };
                let next = state.segments.get(index + 1).map(|next| next.base);
                (u64::from(segment.end), next)
            };
            let end = end.unwrap_or_else(|| self.log_end());
            if segment == 0 || end > below {
                break;
            }
            // The active segment may have grown meanwhile.
            left = left.saturating_sub(segment);
            // As in Kafka, a segment is deleted if the remaining segments still reach
            // `retention.bytes`. Only a limit of 0 deletes the active segment.
            let too_many = retention.bytes.is_some_and(|bytes| left >= bytes);
            if !too_many && !self.is_expired(index, retention, now_ms).await? {
                break;
            }
            start = end;
        }
        drop(reading);
        assert!(start <= below.max(self.log_start()), "retention stays below its limit offset");
        Ok((start > self.log_start()).then_some(start))
    }

    /// Whether a segment is older than `retention.ms`. As in Kafka, its records give its age, so
    /// that a replica that was copied later expires with the others.
    async fn is_expired(
        &self,
        index: usize,
        retention: Retention,
        now_ms: i64,
    ) -> Result<bool, StorageError> {
        assert!(self.state.borrow().readers > 0, "the segment keeps its index during the check");
        if retention.age_ms.is_none() {
            return Ok(false);
        }
        let max_timestamp = self.segment_max_timestamp(index).await?;
        let is_old = |ms| retention.is_expired(ms, || self.last_write_ms(index), now_ms);
        let extended = self.home().upgrade.borrow().as_ref().and_then(|upgrade| {
            let state = self.state.borrow();
            let segment = &state.segments[index];
            let written = match segment.compacted {
                None => Written::Appended(self.last_write_ms(index)),
                Some(_) => Written::Copied(
                    fs::modified_ms(&segment.log_path(&self.dir())).unwrap_or(i64::MAX),
                ),
            };
            upgrade.retained_since(self.id, segment.base, written)
        });
        Ok(is_old(max_timestamp) && extended.is_none_or(is_old))
    }

    /// Whether a tiered object of this log is older than `retention.ms`.
    #[must_use]
    pub fn is_object_expired(
        &self,
        retention: Retention,
        max_timestamp: i64,
        written_ms: i64,
        now_ms: i64,
    ) -> bool {
        let is_old = |ms| retention.is_expired(ms, || written_ms, now_ms);
        // Objects do not follow the bounds of segments, so each counts as a copy of the first one.
        let extended = self.home().upgrade.borrow().as_ref().and_then(|upgrade| {
            upgrade.retained_since(self.id, Offset::ZERO, Written::Copied(written_ms))
        });
        is_old(max_timestamp) && extended.is_none_or(is_old)
    }

    /// The time of a segment's last write, in milliseconds since the Unix epoch.
    pub(crate) fn last_write_ms(&self, index: usize) -> i64 {
        let (appended, path, compacted) = {
            let state = self.state.borrow();
            let segment = &state.segments[index];
            let compacted = segment.compacted.is_some();
            (segment.appended_ms, segment.log_path(&self.dir()), compacted)
        };
        // The modification time of a compacted file says nothing about its records.
        let found =
            || if compacted { i64::MIN } else { fs::modified_ms(&path).unwrap_or(i64::MAX) };
        appended.unwrap_or_else(found)
    }

    /// Deletes the records below `start`, which must be committed. Space is freed in whole
    /// segments.
    ///
    /// # Errors
    /// An I/O error. Or some of these records are not written yet, in which case nothing is
    /// deleted.
    pub async fn delete_below(&self, start: Offset) -> Result<(), StorageError> {
        let _deleting = Deleting::begin(self).await;
        if start > self.flushed().written {
            return Err(StorageError::Unusable(format!(
                "{}: cannot delete records: the durable log ends before offset {start}, or was \
                 truncated meanwhile",
                self.dir().display()
            )));
        }
        if start <= self.log_start() {
            return Ok(());
        }
        let home = self.home();
        if start == self.log_end() {
            with_reserve(home.reserve(), async || self.roll().await).await?;
        }
        with_reserve(home.reserve(), async || self.persist_log_start(start).await).await?;
        // New reads now stay at or above `start`. `begin_removing` waits for those in progress.
        {
            let mut state = self.state.borrow_mut();
            state.log_start = state.log_start.max(start);
        }
        self.begin_removing().await;
        let removed = self.remove_segments();
        {
            let mut state = self.state.borrow_mut();
            assert!(state.removing > 0 && state.readers == 0, "removing excludes reading");
            state.removing -= 1;
            state.check();
            let first = state.segments.first().expect("a log has a segment").base;
            assert!(
                first <= state.log_start,
                "the first segment starts at or before the log start offset"
            );
        }
        let mut result = Ok(());
        for segment in removed {
            let paths = [segment.index_path(&self.dir()), segment.log_path(&self.dir())];
            for path in paths {
                match fs::remove_large_file(&path).await {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                        result = Err(StorageError::of(&path, "unlink", &error));
                    }
                    _ => {}
                }
            }
            segment.retire_slabs(&self.home().cache);
        }
        self.end_flush(result)
    }

    /// Waits for the disk reads in progress, and takes the flush lock. New reads wait until the
    /// caller decrements `removing` and calls `end_flush`.
    pub(crate) async fn begin_removing(&self) {
        // Wait for the readers first, because they may be slow and flushes can continue meanwhile.
        self.state.borrow_mut().removing += 1;
        self.idle.until(|| (self.state.borrow().readers == 0).then_some(())).await;
        self.begin_flush().await;
        assert_eq!(self.state.borrow().readers, 0, "no read starts while segments are removed");
    }

    /// Rolls and seals the active segment, so that all of it can be deleted.
    async fn roll(&self) -> Result<(), StorageError> {
        self.begin_flush().await;
        {
            let mut state = self.state.borrow_mut();
            let log_end = state.log_end;
            let active = state.segments.last().expect("a log has a segment");
            assert!(active.end == 0 || active.base < log_end, "a segment with bytes has records");
            if active.end > 0 {
                state.segments.push(LogSegment::new(log_end));
            }
        }
        let mut result = Ok(());
        while result.is_ok() {
            let sealed = {
                let state = self.state.borrow();
                state.positions.written().segment + 1 == state.segments.len()
            };
            if sealed {
                break;
            }
            result = self.flush_segment(true).await;
        }
        self.end_flush(result)
    }

    async fn persist_log_start(&self, start: Offset) -> Result<(), StorageError> {
        let Some(journal) = &self.home().journal else { return self.store_start(start).await };
        match journal.append(self.log_start_entry(start), &mut Vec::new()).await {
            Journaled::Durable => Ok(()),
            Journaled::NoRoom => self.store_start(start).await,
            Journaled::Failed(error) => Err(error),
        }
    }

    /// Whether the segment files alone imply the log start offset.
    pub(crate) fn segments_imply_start(&self) -> bool {
        let state = self.state.borrow();
        let is_empty = state.segments.iter().all(|segment| segment.end == 0);
        let first = state.segments.first().map_or(Offset::ZERO, |first| first.base);
        state.log_start == Offset::ZERO || !is_empty && state.log_start == first
    }

    /// Durably writes the log start offset to the `start` file, for when no journal can record it.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn store_start(&self, start: Offset) -> Result<(), StorageError> {
        self.store_side_file(START_FILE, &encode_start(start)).await
    }

    /// Writes the `start` file again, after it was found corrupt.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn rewrite_start(&self) -> Result<(), StorageError> {
        let _deleting = Deleting::begin(self).await;
        self.store_start(self.log_start()).await
    }

    /// Removes the segments below the log start offset from the list, and returns them.
    fn remove_segments(&self) -> Vec<LogSegment> {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let next_bases = state.segments.iter().skip(1).map(|segment| segment.base);
        let count = next_bases.take_while(|base| *base <= state.log_start).count();
        let count =
            count.min(state.positions.written().segment).min(state.positions.synced().segment);
        assert!(state.flushing && state.readers == 0, "no flush or read uses the segments");
        state.positions.on_segments_removed(count);
        let removed = state.segments.drain(..count).collect();
        self.count_slabs(state);
        removed
    }
}
