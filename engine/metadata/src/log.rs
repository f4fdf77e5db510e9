//! The metadata log of a cluster as an observer of its controllers has it (KIP-595): what is committed is applied, the rest
//! waits and may be taken back.

use crate::cluster::Cluster;
use crate::features::KRAFT_VERSION;
use model::RecordBatch;
use std::collections::VecDeque;
use wire::control_records::KRaftVersion;
use wire::metadata_records::MetadataRecord;

/// Batches that are not committed.
struct Waiting {
    /// Offset behind its last record.
    end: i64,
    epoch: i32,
    bytes: Vec<u8>,
}

/// A Raft observer's view of the metadata log. Records are applied only after they are committed.
#[derive(Default)]
pub struct MetadataLog {
    cluster: Cluster,
    /// Offset behind the last record that was applied, and its epoch.
    applied: (i64, i32),
    waiting: VecDeque<Waiting>,
}

impl MetadataLog {
    /// What the committed records say.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Offset behind the last record that was applied.
    #[must_use]
    pub fn applied(&self) -> i64 {
        self.applied.0
    }

    /// The epoch of that record.
    #[must_use]
    pub fn applied_epoch(&self) -> i32 {
        self.applied.1
    }

    /// From where on to fetch, and the epoch of the record before; of an empty log 0.
    #[must_use]
    pub fn end(&self) -> (i64, i32) {
        self.waiting.back().map_or(self.applied, |last| (last.end, last.epoch))
    }

    /// Takes what the leader has from `end` on: whole batches, and perhaps a part of one more.
    ///
    /// # Errors
    /// They are damaged, or do not follow.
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
            self.waiting.push_back(Waiting { end: last + 1, epoch, bytes: bytes_of });
            bytes = rest;
        }
        Ok(())
    }

    /// The leader's log parts from this one: of what is here it has at most this epoch, and nothing behind `end`.
    ///
    /// # Errors
    /// Something of it was committed: then it never was the log of this cluster.
    pub fn truncate(&mut self, epoch: i32, end: i64) -> Result<(), String> {
        while self.waiting.back().is_some_and(|last| last.end > end || last.epoch > epoch) {
            self.waiting.pop_back();
        }
        self.check_applied(epoch, end)
    }

    /// Whether a log that goes as far as this can have all that was applied.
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

    /// All below the HighWatermark is committed. Whether anything changed that brokers look at.
    ///
    /// # Errors
    /// A record is not known, or does not fit: nothing may be served by what the cluster is taken for now.
    pub fn commit(&mut self, high_watermark: i64) -> Result<bool, String> {
        let mut changed = false;
        while self.waiting.front().is_some_and(|next| next.end <= high_watermark) {
            let next = self.waiting.pop_front().expect("looked at above");
            changed |= apply(&mut self.cluster, &next.bytes)?;
            assert!(self.applied.0 < next.end, "metadata goes forward");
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

    /// Takes a snapshot's file in place of all records before its end.
    ///
    /// # Errors
    /// It is cut short, damaged or older than what was applied, or as `commit`.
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
        self.waiting.clear();
        Ok(())
    }
}

/// The kinds of the records of a control batch; of others none.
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

/// Keys and values of a batch.
///
/// # Errors
/// It cannot be read.
pub fn records(batch: RecordBatch<'_>) -> Result<Vec<(Vec<u8>, Vec<u8>)>, String> {
    let damaged = || format!("the metadata batch at offset {} cannot be read", batch.base_offset());
    let mut scratch = Vec::new();
    let records = batch.records(&mut scratch).map_err(|_| damaged())?;
    let read = records.map(|record| {
        let record = record.map_err(|_| damaged())?;
        Ok((record.key.unwrap_or_default().to_vec(), record.value.unwrap_or_default().to_vec()))
    });
    read.collect()
}

/// Applies a whole batch. Whether it says anything.
fn apply(cluster: &mut Cluster, bytes: &[u8]) -> Result<bool, String> {
    let Ok((batch, _)) = RecordBatch::split_first(bytes) else {
        unreachable!("it was split off before")
    };
    let mut changed = false;
    for (key, value) in if batch.is_control() { records(batch)? } else { Vec::new() } {
        let told = KRaftVersion::read_from(&key, &value);
        if let Some(told) =
            told.map_err(|error| format!("the {KRAFT_VERSION} record cannot be read: {error}"))?
        {
            cluster.features.insert(KRAFT_VERSION.to_owned(), told.k_raft_version);
            changed = true;
        }
    }
    for record in records_of(batch)? {
        changed |= !matches!(record, MetadataRecord::NoOpRecord(_));
        cluster.apply(record)?;
    }
    Ok(changed)
}

/// What a batch says of the cluster.
///
/// # Errors
/// It cannot be read, or has records that are not known.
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
    fn only_what_is_committed_counts_and_the_rest_may_be_taken_back() {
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
        assert_eq!((log.commit(3), log.end()), (Ok(false), (3, 2)), "nobody is woken for nothing");
        let mut damaged = batch(3, 2, &["dddd"]);
        *damaged.last_mut().unwrap() ^= 1;
        assert!(log.append(&damaged).is_err());
    }

    #[test]
    fn a_snapshot_that_is_cut_short_anywhere_changes_nothing() {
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
