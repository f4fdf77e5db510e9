//! The metadata log as a Raft observer replicates it (KIP-595). Committed batches are applied. The
//! others are buffered and may be truncated.

use crate::cluster::Cluster;
use crate::features::KRAFT_VERSION;
use model::RecordBatch;
use std::collections::VecDeque;
use wire::control_records::KRaftVersion;
use wire::metadata_records::MetadataRecord;

/// A fetched batch that is not known to be committed.
struct UncommittedBatch {
    /// The offset after the batch's last record.
    end: i64,
    epoch: i32,
    bytes: Vec<u8>,
}

/// A Raft observer's view of the metadata log. Records are applied only after they are committed.
#[derive(Default)]
pub struct MetadataLog {
    cluster: Cluster,
    /// The offset after the last applied record, and that record's epoch.
    applied: (i64, i32),
    uncommitted: VecDeque<UncommittedBatch>,
}

impl MetadataLog {
    /// The metadata that results from the committed records.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The offset after the last applied record.
    #[must_use]
    pub fn applied(&self) -> i64 {
        self.applied.0
    }

    /// The epoch of the last applied record.
    #[must_use]
    pub fn applied_epoch(&self) -> i32 {
        self.applied.1
    }

    /// The next fetch offset and the last fetched epoch. Both are 0 for an empty log.
    #[must_use]
    pub fn end(&self) -> (i64, i32) {
        self.uncommitted.back().map_or(self.applied, |last| (last.end, last.epoch))
    }

    /// Buffers fetched batches, which must start at `end`. An incomplete last batch is ignored.
    ///
    /// # Errors
    /// A batch is corrupt or does not continue the log.
    pub fn append(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        while let Ok((batch, rest)) = RecordBatch::split_first(bytes) {
            let (end, _) = self.end();
            let (base, last) = (batch.base_offset().0, batch.last_offset().0);
            if !batch.crc_matches() || last < base {
                return Err(format!("the fetched metadata batch at offset {base} is corrupt"));
            }
            if base != end {
                return Err(format!(
                    "the fetched metadata starts at offset {base}, but offset {end} was requested"
                ));
            }
            let epoch = batch.leader_epoch().0;
            let bytes_of = bytes[..bytes.len() - rest.len()].to_vec();
            self.uncommitted.push_back(UncommittedBatch { end: last + 1, epoch, bytes: bytes_of });
            bytes = rest;
        }
        Ok(())
    }

    /// Handles a diverging epoch: discards the batches with a higher epoch, or that end after
    /// `end`.
    ///
    /// # Errors
    /// Applied records diverge too, which means that the controllers have lost committed metadata.
    pub fn truncate(&mut self, epoch: i32, end: i64) -> Result<(), String> {
        while self.uncommitted.back().is_some_and(|last| last.end > end || last.epoch > epoch) {
            self.uncommitted.pop_back();
        }
        self.check_applied(epoch, end)
    }

    /// Checks that a log with this last epoch and end offset can contain all applied records.
    fn check_applied(&self, epoch: i32, end: i64) -> Result<(), String> {
        if end < self.applied.0 || epoch < self.applied.1 {
            let applied = self.applied.0;
            return Err(format!(
                "the controllers lost metadata from offset {end}, although it was committed up to \
                 {applied}"
            ));
        }
        Ok(())
    }

    /// Applies the batches below the high watermark. Returns whether they contain anything but
    /// no-op records and control records that brokers ignore.
    ///
    /// # Errors
    /// A record is unknown or inconsistent. The resulting metadata must not be used to serve
    /// requests.
    pub fn commit(&mut self, high_watermark: i64) -> Result<bool, String> {
        let mut changed = false;
        while self.uncommitted.front().is_some_and(|next| next.end <= high_watermark) {
            let next = self.uncommitted.pop_front().expect("the loop condition found a batch");
            changed |= apply(&mut self.cluster, &next.bytes)?;
            assert!(self.applied.0 < next.end, "the applied offset increases");
            self.applied = (next.end, next.epoch);
        }
        Ok(changed)
    }

    /// As `commit`, and also returns the topics that these records delete.
    ///
    /// # Errors
    /// As `commit`.
    pub fn commit_noting_deletions(
        &mut self,
        high_watermark: i64,
    ) -> Result<(bool, Vec<model::TopicId>), String> {
        self.cluster.removed_topics = Some(Vec::new());
        let changed = self.commit(high_watermark)?;
        Ok((changed, self.cluster.removed_topics.take().unwrap_or_default()))
    }

    /// Replaces the metadata and all buffered batches with a snapshot. On an error, nothing
    /// changes.
    ///
    /// # Errors
    /// The snapshot is truncated, corrupt or older than the applied records, or fails as in
    /// `commit`.
    pub fn load(&mut self, snapshot: &[u8], end: i64, epoch: i32) -> Result<(), String> {
        const HEADER: i16 = 3;
        const FOOTER: i16 = 4;
        self.check_applied(epoch, end)?;
        let (mut cluster, mut kinds, mut rest) = (Cluster::default(), Vec::new(), snapshot);
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            if !batch.crc_matches() {
                return Err(format!("the fetched metadata snapshot at offset {end} is corrupt"));
            }
            kinds.extend(control_kinds(batch)?);
            apply(&mut cluster, &rest[..rest.len() - behind.len()])?;
            rest = behind;
        }
        let is_whole =
            rest.is_empty() && kinds.first() == Some(&HEADER) && kinds.last() == Some(&FOOTER);
        if !is_whole {
            return Err(format!("the fetched metadata snapshot at offset {end} is truncated"));
        }
        (self.cluster, self.applied) = (cluster, (end, epoch));
        self.uncommitted.clear();
        Ok(())
    }
}

/// The record types of a control batch. The list is empty for other batches.
fn control_kinds(batch: RecordBatch<'_>) -> Result<Vec<i16>, String> {
    let mut kinds = Vec::new();
    if batch.is_control() {
        for record in records(batch)? {
            let kind = record.0.get(2..4).and_then(|bytes| bytes.try_into().ok());
            kinds.push(i16::from_be_bytes(kind.ok_or("a metadata control record has no type")?));
        }
    }
    Ok(kinds)
}

/// The key and value of each record in a batch.
///
/// # Errors
/// The batch cannot be decoded.
pub fn records(batch: RecordBatch<'_>) -> Result<Vec<(Vec<u8>, Vec<u8>)>, String> {
    let unreadable =
        || format!("the metadata batch at offset {} cannot be read", batch.base_offset());
    let mut scratch = Vec::new();
    let records = batch.records(&mut scratch).map_err(|_| unreadable())?;
    let read = records.map(|record| {
        let record = record.map_err(|_| unreadable())?;
        Ok((record.key.unwrap_or_default().to_vec(), record.value.unwrap_or_default().to_vec()))
    });
    read.collect()
}

/// Applies one batch. Returns whether it may have changed the metadata.
fn apply(cluster: &mut Cluster, bytes: &[u8]) -> Result<bool, String> {
    let Ok((batch, _)) = RecordBatch::split_first(bytes) else {
        unreachable!("the bytes are a complete batch")
    };
    let mut changed = false;
    for (key, value) in if batch.is_control() { records(batch)? } else { Vec::new() } {
        let reported = KRaftVersion::read_from(&key, &value);
        if let Some(reported) = reported
            .map_err(|error| format!("the {KRAFT_VERSION} record cannot be read: {error}"))?
        {
            cluster.features.insert(KRAFT_VERSION.to_owned(), reported.k_raft_version);
            changed = true;
        }
    }
    for record in records_of(batch)? {
        changed |= !matches!(record, MetadataRecord::NoOpRecord(_));
        cluster.apply(record)?;
    }
    Ok(changed)
}

/// Decodes the metadata records of a batch. A control batch has none.
///
/// # Errors
/// The batch cannot be decoded, or has an unknown record.
pub fn records_of(batch: RecordBatch<'_>) -> Result<Vec<MetadataRecord>, String> {
    if batch.is_control() {
        return Ok(Vec::new());
    }
    let read = |(_, value): (Vec<u8>, Vec<u8>)| {
        MetadataRecord::decode(&value).map_err(|error| {
            format!(
                "{error}: the cluster's metadata.version is newer than this release supports; \
                 upgrade Weir, or remove the broker from the cluster"
            )
        })
    };
    records(batch)?.into_iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::record_batch::stored_prefix;
    use model::{BatchBuilder, Compression, LeaderEpoch, Offset};
    use wire::metadata_records::{NoOpRecord, TopicRecord};

    fn batch(base: i64, epoch: i32, names: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        for name in names {
            let topic_id = model::TopicId([name.len() as u8; 16]);
            let record = TopicRecord { name: (*name).to_owned(), topic_id };
            builder.push(0, None, Some(&MetadataRecord::TopicRecord(record).encode()), &[]);
        }
        if names.is_empty() {
            let nothing = MetadataRecord::NoOpRecord(NoOpRecord {}).encode();
            builder.push(0, None, Some(&nothing), &[]);
        }
        placed(builder.finish(Compression::None), base, epoch)
    }

    fn placed(bytes: &[u8], base: i64, epoch: i32) -> Vec<u8> {
        let (batch, _) = RecordBatch::split_first(bytes).unwrap();
        let mut out = bytes.to_vec();
        out[..16].copy_from_slice(&stored_prefix(batch, Offset(base), LeaderEpoch(epoch)));
        out
    }

    #[test]
    fn only_committed_batches_are_applied_and_the_rest_can_be_truncated() {
        let mut log = MetadataLog::default();
        assert_eq!(log.end(), (0, 0));
        log.append(&[batch(0, 1, &["a", "bb"]), batch(2, 1, &["ccc"])].concat()).unwrap();
        assert!(log.cluster().topics.is_empty());
        assert_eq!(log.commit(2), Ok(true));
        assert_eq!((log.cluster().topics.len(), log.applied(), log.end()), (2, 2, (3, 1)));
        assert!(log.append(&batch(5, 1, &["x"])).is_err(), "a gap");
        log.truncate(1, 2).unwrap();
        assert!(log.truncate(1, 1).is_err());
        log.append(&batch(2, 2, &[])).unwrap();
        assert_eq!((log.commit(3), log.end()), (Ok(false), (3, 2)), "a no-op is not a change");
        let mut corrupt = batch(3, 2, &["dddd"]);
        *corrupt.last_mut().unwrap() ^= 1;
        assert!(log.append(&corrupt).is_err());
    }

    #[test]
    fn truncated_snapshot_is_rejected_and_changes_nothing() {
        let control = |kind, base| {
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.set_control();
            builder.push(0, Some(&[0, 0, 0, kind]), Some(&[0; 3]), &[]);
            placed(builder.finish(Compression::None), base, 1)
        };
        let whole = [control(3, 0), batch(1, 1, &["a"]), control(4, 2)].concat();
        let mut log = MetadataLog::default();
        for bytes in 0..whole.len() {
            assert!(log.load(&whole[..bytes], 9, 1).unwrap_err().contains("is truncated"));
            assert_eq!((log.applied(), log.cluster().topics.len()), (0, 0));
        }
        log.load(&whole, 9, 1).unwrap();
        assert_eq!((log.applied(), log.cluster().topics.len()), (9, 1));
        assert!(log.load(&whole, 8, 2).unwrap_err().contains("lost metadata from offset 8,"));
    }
}
