//! Finds the offset at which a restore ends a partition for a given restore point (the time up to
//! which transactions are kept), and rewrites the objects there.
//!
//! Transaction markers arrive in nearly the order of their decisions. The partition ends after the
//! last commit from before the restore point, and the few later commits below that offset become
//! aborts.

use crate::builder::{ObjectBuilder, header_crc};
use crate::cut::CLOCK_SKEW_MS_MAX;
use crate::failure::Failure;
use crate::objects::Archive;
use crate::{Entry, Head, Writer};
use model::{BatchBuilder, Marker, Offset, ProducerId, RecordBatch, TopicPartition};
use partition::{Aborted, Producers};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The effect of a restore to a given time on one partition: the offset at which it ends, and the
/// commits that become aborts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutPoint {
    /// Every transaction below this offset keeps its outcome, in a restore to this time or to any
    /// later one.
    pub settled_end: Offset,
    /// The offset after the last record that the restore keeps.
    pub end: Offset,
    /// The transactions below `end` that were committed after the restore point, and that the
    /// restore therefore aborts.
    pub reverted: Vec<Aborted>,
    /// The number of transactions that are open at `end`.
    pub open: usize,
}

/// The state of a scan over a partition's batches, in offset order, for the offset at which a
/// restore to the time `cut_ms` ends the partition.
struct Search {
    cut_ms: i64,
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The result so far. It is `None` until the scan meets a commit from after the restore point.
    point: Option<CutPoint>,
    /// The producers whose markers the scan must still see. It is set at the first commit that is
    /// well after the restore point, because only the transactions that are open then can have been
    /// committed before the restore point.
    awaited: Option<BTreeSet<ProducerId>>,
}

fn open_transactions(producers: &Producers) -> BTreeMap<ProducerId, Offset> {
    producers.iter().filter_map(|one| Some((one.producer.id, one.open_since?))).collect()
}

impl Search {
    /// Applies the next batch to the search for the restored partition's end offset. Returns
    /// whether later batches can still change the result.
    fn visit(&mut self, batch: RecordBatch<'_>) -> bool {
        let Some(producer) = batch.producer().filter(|_| batch.is_transactional()) else {
            return true;
        };
        let (producer, at, ms) = (producer.id, batch.base_offset(), batch.max_timestamp());
        if !batch.is_control() {
            self.open.entry(producer).or_insert(at);
            return true;
        }
        let Some(marker) = Marker::read(batch) else { return true };
        let (open_before, first_open) = (self.open.len(), self.open.values().min().copied());
        match self.open.remove(&producer).filter(|_| marker.commit) {
            Some(first) if ms > self.cut_ms => {
                let settled_end = first_open.unwrap_or(first);
                let new =
                    || CutPoint { settled_end, end: at, reverted: Vec::new(), open: open_before };
                self.point.get_or_insert_with(new).reverted.push(Aborted {
                    producer,
                    first,
                    last: at,
                });
                if ms > self.cut_ms.saturating_add(2 * CLOCK_SKEW_MS_MAX) {
                    self.awaited.get_or_insert_with(|| self.open.keys().copied().collect());
                }
            }
            Some(_) => {
                if let Some(point) = &mut self.point {
                    (point.end, point.open) = (at.plus(1), self.open.len());
                }
            }
            None => {}
        }
        self.awaited.as_mut().is_none_or(|awaited| {
            awaited.remove(&producer);
            !awaited.is_empty()
        })
    }
}

impl Archive {
    /// Reads the producer state at the start of the data object with this index in `head` (the
    /// partition's manifest). The state is empty for the first object.
    async fn producers_before(
        &self,
        id: TopicPartition,
        head: &Head,
        index: usize,
    ) -> Result<Producers, Failure> {
        match index.checked_sub(1) {
            Some(before) => self.producers(id, &head.entries[before]).await,
            None => Ok(Producers::default()),
        }
    }

    /// Finds where a restore to the time `cut_ms` ends a partition. Returns `None` if the objects
    /// in `head` (the partition's manifest) have no transaction that was committed after that time.
    /// Only objects with a later timestamp and a transactional producer are downloaded.
    pub async fn cut_point(
        &self,
        id: TopicPartition,
        head: &Head,
        cut_ms: i64,
    ) -> Result<Option<CutPoint>, Failure> {
        let mut search = Search { cut_ms, open: BTreeMap::new(), point: None, awaited: None };
        for (index, entry) in head.entries.iter().enumerate() {
            if search.point.is_none() {
                let has_markers = |all: Producers| all.iter().any(|one| one.coordinator_epoch >= 0);
                if entry.max_timestamp <= cut_ms || !has_markers(self.producers(id, entry).await?) {
                    continue;
                }
                search.open = open_transactions(&self.producers_before(id, head, index).await?);
                // A restore or an unclean leader may have aborted some of these open transactions
                // without a marker in the bucket.
                search.open.retain(|_, first| head.aborted.iter().all(|one| one.first != *first));
            }
            self.scan(id, entry, |batch| search.visit(batch)).await?;
            if search.awaited.as_ref().is_some_and(BTreeSet::is_empty) {
                break;
            }
        }
        if let Some(CutPoint { end, reverted, .. }) = &mut search.point {
            reverted.retain(|one| one.last < *end);
        }
        Ok(search.point)
    }

    /// The offset below which no restore to the time `cut_ms` or later aborts a committed
    /// transaction.
    pub async fn settled_end(
        &self,
        id: TopicPartition,
        head: &Head,
        cut_ms: i64,
    ) -> Result<Offset, Failure> {
        if let Some(point) = self.cut_point(id, head, cut_ms).await? {
            return Ok(point.settled_end);
        }
        let open = open_transactions(&self.producers_before(id, head, head.entries.len()).await?);
        Ok(open.into_values().fold(head.end, Offset::min))
    }

    /// Ends a partition at `point` for a restore. Uploads rewritten copies of the objects that
    /// change, and returns a head object (the partition's manifest) that ends there.
    pub async fn cut_at(
        &self,
        id: TopicPartition,
        before: &Head,
        point: &CutPoint,
        writer: Writer,
    ) -> Result<Head, Failure> {
        let mut head = before.clone();
        head.truncate(point.reverted.first().map_or(point.end, |first| first.last));
        if point.end <= before.start {
            return Ok(head);
        }
        let kept = head.entries.len();
        let mut producers = self.producers_before(id, before, kept).await?;
        for source in before.entries[kept..].iter().take_while(|entry| entry.base() < point.end) {
            let (entry, crc) = self.rewrite(id, source, point, (&mut producers, writer)).await?;
            head.entries.push(entry);
            (head.end, head.last_header_crc) = (entry.end, crc);
        }
        head.epochs =
            before.epochs.iter().copied().filter(|(_, start)| *start < head.end).collect();
        let aborted = before.aborted.iter().chain(&point.reverted);
        head.aborted = aborted.copied().filter(|one| one.first < head.end).collect();
        (head.cleaned_to, head.horizon_ms) = (before.cleaned_to.min(head.end), before.horizon_ms);
        Ok(head)
    }

    /// Uploads a copy of the object `source` that ends no later than `point.end`, and in which the
    /// commit markers of `point.reverted` are abort markers. Returns the new object's manifest
    /// entry, and the CRC of its last batch's header.
    async fn rewrite(
        &self,
        id: TopicPartition,
        source: &Entry,
        point: &CutPoint,
        (producers, writer): (&mut Producers, Writer),
    ) -> Result<(Entry, u32), Failure> {
        let mut out = ObjectBuilder::new(source.base(), usize::MAX, Arc::default());
        let (mut markers, mut crc) = (BatchBuilder::default(), 0);
        let copy = |batch: RecordBatch<'_>| {
            let at = batch.base_offset();
            let is_reverted = point.reverted.iter().any(|one| one.last == at);
            match Marker::read(batch).filter(|_| is_reverted) {
                Some(marker) => {
                    let abort =
                        Marker { commit: false, ..marker }.put(&mut markers, batch.max_timestamp());
                    out.fill_to(at, batch.leader_epoch());
                    out.push_new(abort.bytes(), batch.leader_epoch());
                    producers.on_batch(abort, at, source.written_ms);
                }
                None if at < point.end => {
                    out.push(batch);
                    producers.on_batch(batch, at, source.written_ms);
                    crc = header_crc(batch);
                }
                None => out.fill_to(point.end, batch.leader_epoch()),
            }
            producers.on_written(Offset(i64::MAX));
            out.end() < point.end
        };
        let mut aborted = self.scan(id, source, copy).await?.aborted;
        let end = out.end();
        aborted.extend(point.reverted.iter().filter(|one| one.last >= source.base()));
        aborted.retain(|one| one.first < end);
        producers.on_high_watermark(end);
        producers.on_log_start(end);
        let object = out.finish(writer, producers, aborted, source.written_ms);
        self.bucket.put(&self.layout.object(id, object.entry.name), &object.body).await?;
        Ok((object.entry, crc))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Compression, Producer};

    /// Finds where a restore to the time 100 ms ends a log in which `N` is a record of producer N,
    /// and `N@MS` is its commit marker with the timestamp MS. Returns the fields of the `CutPoint`.
    fn point_of(log: &str) -> Option<(i64, i64, Vec<i64>, usize)> {
        let mut search = Search { cut_ms: 100, open: BTreeMap::new(), point: None, awaited: None };
        let mut builder = BatchBuilder::default();
        for (word, offset) in log.split(' ').zip(0_i64..) {
            let producer = Producer { id: ProducerId(word[..1].parse().unwrap()), epoch: 0 };
            let mut bytes = match word.split_once('@') {
                Some((_, ms)) => {
                    let marker = Marker { producer, commit: true, coordinator_epoch: 0 };
                    marker.put(&mut builder, ms.parse().unwrap()).bytes().to_vec()
                }
                None => {
                    builder.begin(0);
                    builder.set_producer(producer, 0, true);
                    builder.push(0, None, None, &[]);
                    builder.finish(Compression::None).to_vec()
                }
            };
            bytes[..8].copy_from_slice(&offset.to_be_bytes());
            if !search.visit(RecordBatch::split_first(&bytes).unwrap().0) {
                break;
            }
        }
        let CutPoint { settled_end, end, reverted, open } = search.point?;
        let reverted = reverted.iter().map(|one| one.last.0).filter(|at| *at < end.0).collect();
        Some((settled_end.0, end.0, reverted, open))
    }

    #[test]
    fn restored_partition_ends_after_the_last_commit_that_precedes_the_restore_point() {
        assert_eq!(point_of("1 1@99 1 1@100 2"), None);
        assert_eq!(point_of("1 1@99 1 1@101 1 1@102"), Some((2, 3, vec![], 1)));
        assert_eq!(point_of("2 1 1@101 1 2@100 1@102"), Some((0, 5, vec![2], 1)));
        assert_eq!(point_of("2 1 1@9000 1 1@9001 2@90 2 2@9002"), Some((0, 6, vec![2, 4], 0)));
    }
}
