//! Plans the records that move a name from its legacy partition of an internal topic to Kafka's
//! partition.
//!
//! The caller makes a move's copies durable before it appends the move's tombstones. A move that a
//! crash interrupts can therefore be planned again from what the logs hold: copies keep their
//! timestamps, the target wins a tie, and a tombstone in the source is never copied.

use crate::log_record::LogRecord;
use crate::share::state_records::{self, ShareStateRecord};
use crate::transaction::{Transaction, TransactionState};
use crate::transaction_records::{read_transaction, transaction_record};
use model::{Marker, Producer, ProducerId};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use wire::primitives::Reader;

/// A batch holds at most this many offset records.
const OFFSETS_PER_BATCH: usize = 200;
/// The key types whose tombstone deletes a consumer, share or streams group. Kafka expects them
/// after the others.
const GROUP_EPOCH_KEYS: [i16; 3] = [3, 11, 17];

/// An internal topic whose records are placed by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateTopic {
    /// `__consumer_offsets`.
    Offsets,
    /// `__transaction_state`.
    Transactions,
    /// `__share_group_state`.
    ShareStates,
}

impl StateTopic {
    /// The name by which a record with this key is placed, or `None` if the key cannot be parsed.
    #[must_use]
    pub fn name_of(self, key: &[u8]) -> Option<String> {
        if self == Self::ShareStates {
            return match state_records::read(key, None).ok()? {
                ShareStateRecord::Snapshot { key, .. } | ShareStateRecord::Update { key, .. } => {
                    Some(key.to_string())
                }
                ShareStateRecord::Unknown => None,
            };
        }
        let mut reader = Reader::new(key);
        reader.i16().ok()?;
        reader.string(false).ok()?.map(str::to_owned)
    }

    /// Offsets are merged key by key. All other records of a name describe one state and move
    /// together.
    fn is_offset(self, key: &[u8]) -> bool {
        self == Self::Offsets && matches!(key_type(key), 0 | 1)
    }
}

fn key_type(key: &[u8]) -> i16 {
    key.first_chunk().map_or(-1, |bytes| i16::from_be_bytes(*bytes))
}

/// A record and its timestamp in milliseconds since the Unix epoch.
pub type TimedRecord = (i64, LogRecord);

/// Records that must be appended as one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedBatch {
    /// The producer whose open transaction the batch belongs to.
    pub producer: Option<Producer>,
    /// The records, at least one.
    pub records: Vec<TimedRecord>,
}

#[derive(Clone, Debug)]
struct Entry {
    /// The record's position among the collected records of its partition.
    sequence: u64,
    timestamp: i64,
    value: Option<Vec<u8>>,
}

impl Entry {
    fn record(&self, key: &[u8]) -> TimedRecord {
        (self.timestamp, LogRecord { key: key.to_vec(), value: self.value.clone() })
    }
}

/// The latest record of each key of one name in one partition.
#[derive(Clone, Debug, Default)]
pub struct NameRecords {
    committed: BTreeMap<Vec<u8>, Entry>,
    /// Offsets in open transactions.
    pending: BTreeMap<(ProducerId, Vec<u8>), (Producer, Entry)>,
}

impl NameRecords {
    fn live(&self) -> impl Iterator<Item = (&Vec<u8>, &Entry)> {
        self.committed.iter().filter(|(_, entry)| entry.value.is_some())
    }

    /// The producers that have offsets of this group in an open transaction.
    pub fn pending_producers(&self) -> impl Iterator<Item = ProducerId> {
        self.pending.keys().map(|(id, _)| *id)
    }

    /// Drops the pending offsets of a producer whose transaction no coordinator knows, since they
    /// can never commit.
    pub fn abort_pending(&mut self, producer: ProducerId) {
        self.pending.retain(|(id, _), _| *id != producer);
    }

    fn transaction(&self) -> Option<Transaction> {
        self.live().find_map(|(key, entry)| read_transaction(key, entry.value.as_deref()).ok()??.1)
    }
}

/// The records of selected names in one partition, collected in log order.
#[derive(Debug, Default)]
pub struct CollectedNames {
    names: BTreeMap<String, NameRecords>,
    in_transactions: BTreeMap<ProducerId, Vec<String>>,
    sequence: u64,
}

impl CollectedNames {
    /// Adds a record of `name`. `in_transaction` is its producer if its batch is transactional.
    pub fn on_record(&mut self, name: &str, record: TimedRecord, in_transaction: Option<Producer>) {
        let (timestamp, LogRecord { key, value }) = record;
        self.sequence += 1;
        let entry = Entry { sequence: self.sequence, timestamp, value };
        let records = self.names.entry(name.to_owned()).or_default();
        match in_transaction {
            Some(producer) => {
                self.in_transactions.entry(producer.id).or_default().push(name.to_owned());
                records.pending.insert((producer.id, key), (producer, entry));
            }
            None => {
                records.pending.retain(|(_, pending), _| *pending != key);
                records.committed.insert(key, entry);
            }
        }
    }

    /// Commits or aborts the pending offsets of the marker's producer.
    pub fn on_marker(&mut self, marker: Marker) {
        for name in self.in_transactions.remove(&marker.producer.id).unwrap_or_default() {
            let NameRecords { committed, pending } = self.names.entry(name).or_default();
            pending.retain(|(id, key), (_, entry)| {
                let is_latest = committed.get(key).is_none_or(|old| old.sequence < entry.sequence);
                if *id == marker.producer.id && marker.commit && is_latest {
                    committed.insert(key.clone(), entry.clone());
                }
                *id != marker.producer.id
            });
        }
    }

    /// Removes and returns the records of `name`.
    pub fn take(&mut self, name: &str) -> NameRecords {
        self.names.remove(name).unwrap_or_default()
    }

    /// The names that have not been deleted, with their records.
    pub fn into_live(self) -> impl Iterator<Item = (String, NameRecords)> {
        let is_live =
            |records: &NameRecords| records.live().next().is_some() || !records.pending.is_empty();
        self.names.into_iter().filter(move |(_, records)| is_live(records))
    }

    /// In a partition of `__transaction_state`, adds `partition` to the unfinished transaction of
    /// `producer`, so that the marker reaches offsets that move there. Returns `None` if this
    /// partition has no such transaction.
    pub fn add_to_transaction(
        &mut self,
        producer: ProducerId,
        partition: (&str, i32),
    ) -> Option<PlannedBatch> {
        self.names.iter_mut().find_map(|(id, records)| {
            let is_it = |found: &Transaction| found.producer.id == producer && is_open(found);
            let mut transaction = records.transaction().filter(is_it)?;
            transaction.partitions.insert((partition.0.to_owned(), partition.1));
            let LogRecord { key, value } = transaction_record(id, Some(&transaction));
            let entry = records.committed.get_mut(&key)?;
            entry.value = value;
            Some(PlannedBatch { producer: None, records: vec![entry.record(&key)] })
        })
    }
}

fn is_open(transaction: &Transaction) -> bool {
    transaction.state == TransactionState::Ongoing || transaction.state.is_ending()
}

/// The batches that move one name.
#[derive(Debug, Default)]
pub struct PlannedMove {
    /// These go to Kafka's partition first.
    pub copies: Vec<PlannedBatch>,
    /// These go to the legacy partition once the copies are durable.
    pub tombstones: Vec<PlannedBatch>,
}

/// Plans the move of one name. Where both partitions have records of it, the newer ones are kept.
#[must_use]
pub fn plan_move(
    topic: StateTopic,
    source: &NameRecords,
    target: &NameRecords,
    now_ms: i64,
) -> PlannedMove {
    let is_state = |key: &[u8]| !topic.is_offset(key);
    let source_wins = match (topic, source.transaction(), target.transaction()) {
        (StateTopic::Transactions, Some(old), Some(new)) => {
            // Producer ids only grow, and an open transaction must keep a coordinator that ends it.
            let wins = old.producer.id > new.producer.id && !is_open(&new);
            if !wins && old.producer.id != new.producer.id && is_open(&old) {
                // The coordinator of the legacy partition aborts it when it times out.
                return PlannedMove::default();
            }
            wins
        }
        (StateTopic::Transactions, ..) => true,
        _ => {
            let in_source = source.live().filter(|(key, _)| is_state(key));
            let in_target = target.committed.iter().filter(|(key, _)| is_state(key));
            in_source.map(|(_, entry)| entry.timestamp).max()
                > in_target.map(|(_, entry)| entry.timestamp).max()
        }
    };
    let mut copies = Vec::new();
    if source_wins {
        let is_stale = |key: &&Vec<u8>| {
            is_state(key) && source.committed.get(*key).is_none_or(|entry| entry.value.is_none())
        };
        let mut records = tombstones(target.live().map(|(key, _)| key).filter(is_stale), now_ms);
        let mut state: Vec<_> = source.live().filter(|(key, _)| is_state(key)).collect();
        state.sort_by_key(|(_, entry)| entry.sequence);
        records.extend(state.into_iter().map(|(key, entry)| entry.record(key)));
        copies.push(PlannedBatch { producer: None, records });
    }
    copies.extend(offset_copies(topic, source, target));

    let keys = source.live().map(|(key, _)| key).chain(source.pending.keys().map(|(_, key)| key));
    let (state, offsets): (Vec<_>, Vec<_>) = keys.partition(|key| is_state(key));
    let mut deleted = in_batches(&tombstones(offsets.into_iter(), now_ms));
    let records = tombstones(state.into_iter(), now_ms);
    deleted.extend((!records.is_empty()).then_some(PlannedBatch { producer: None, records }));
    PlannedMove { copies, tombstones: deleted }
}

/// Committed offsets come first, because a committed offset cancels the pending offsets before it.
fn offset_copies(
    topic: StateTopic,
    source: &NameRecords,
    target: &NameRecords,
) -> Vec<PlannedBatch> {
    let in_target = |key: &Vec<u8>| target.committed.get(key).map(|entry| entry.timestamp);
    let is_newer = |(key, entry): &(&Vec<u8>, &Entry)| {
        topic.is_offset(key) && Some(entry.timestamp) > in_target(key)
    };
    let committed: Vec<_> =
        source.live().filter(is_newer).map(|(key, at)| at.record(key)).collect();
    let from_source = source
        .pending
        .iter()
        .filter(|((_, key), (_, entry))| Some(entry.timestamp) >= in_target(key));
    let mut pending: Vec<_> = from_source.chain(&target.pending).collect();
    pending.sort_by_key(|(_, (_, entry))| (entry.timestamp, entry.sequence));
    let pending = pending.into_iter().map(|((_, key), (producer, entry))| PlannedBatch {
        producer: Some(*producer),
        records: vec![entry.record(key)],
    });
    in_batches(&committed).into_iter().chain(pending).collect()
}

fn in_batches(records: &[TimedRecord]) -> Vec<PlannedBatch> {
    let batch =
        |records: &[TimedRecord]| PlannedBatch { producer: None, records: records.to_vec() };
    records.chunks(OFFSETS_PER_BATCH).map(batch).collect()
}

/// Tombstones in the order in which Kafka deletes a group: assignments, then members, then the
/// group.
fn tombstones<'k>(keys: impl Iterator<Item = &'k Vec<u8>>, now_ms: i64) -> Vec<TimedRecord> {
    let mut keys: Vec<_> = keys.collect();
    keys.sort_by_key(|key| (GROUP_EPOCH_KEYS.contains(&key_type(key)), Reverse(key_type(key))));
    keys.into_iter().map(|key| (now_ms, LogRecord { key: key.clone(), value: None })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{
        OffsetCommitValue, StoredRecord, group_record, offset_record, read_record,
    };

    const NOW: i64 = 1000;
    const PRODUCER: Producer = Producer { id: ProducerId(7), epoch: 0 };

    type Log = Vec<PlannedBatch>;

    fn offset(timestamp: i64, partition: i32, offset: i64) -> PlannedBatch {
        let value = OffsetCommitValue {
            offset,
            leader_epoch: None,
            metadata: String::new(),
            commit_timestamp: timestamp,
            expire_timestamp: None,
            is_transactional: false,
            topic_id: None,
        };
        plain(timestamp, offset_record("g", "t", partition, Some(&value)))
    }

    fn plain(timestamp: i64, record: LogRecord) -> PlannedBatch {
        PlannedBatch { producer: None, records: vec![(timestamp, record)] }
    }

    fn transaction(id: i64, state: TransactionState) -> PlannedBatch {
        let mut value = Transaction::new(Producer { id: ProducerId(id), epoch: 0 }, 60_000, 1);
        value.state = state;
        plain(1, transaction_record("g", Some(&value)))
    }

    fn collect(log: &Log) -> CollectedNames {
        let mut names = CollectedNames::default();
        for batch in log {
            for record in &batch.records {
                names.on_record("g", record.clone(), batch.producer);
            }
        }
        names
    }

    /// Appends the first `steps` batches of a move, and returns how many batches the move has.
    fn run(topic: StateTopic, source: &mut Log, target: &mut Log, steps: usize) -> usize {
        let Some((_, from)) = collect(source).into_live().next() else { return 0 };
        let planned = plan_move(topic, &from, &collect(target).take("g"), NOW);
        let (copies, all) = (planned.copies.len(), planned.copies.len() + planned.tombstones.len());
        target.extend(planned.copies.into_iter().take(steps));
        source.extend(planned.tombstones.into_iter().take(steps.saturating_sub(copies)));
        all
    }

    fn offsets(mut names: CollectedNames) -> Vec<(i32, i64)> {
        let records = names.take("g");
        let of = |(key, entry): (&Vec<u8>, &Entry)| match read_record(key, entry.value.as_deref()) {
            Ok(StoredRecord::Offset { partition, value, .. }) => Some((partition, value?.offset)),
            _ => None,
        };
        records.live().filter_map(of).collect()
    }

    #[test]
    fn a_move_that_is_interrupted_after_any_batch_ends_in_the_same_state() {
        let pending = PlannedBatch { producer: Some(PRODUCER), ..offset(30, 0, 99) };
        let group = plain(5, group_record("g", Some(vec![1])));
        let mut source = vec![group, offset(10, 0, 4), offset(10, 1, 5), offset(10, 2, 6), pending];
        source.extend((3..500).map(|partition| offset(10, partition, 1)));
        // The target has a newer offset of partition 1, and the group has deleted its offset of
        // partition 2 there.
        let target = vec![offset(20, 1, 50), plain(20, offset_record("g", "t", 2, None))];
        let batches = run(StateTopic::Offsets, &mut source.clone(), &mut target.clone(), 0);
        for steps in 0..=batches {
            let (mut source, mut target) = (source.clone(), target.clone());
            run(StateTopic::Offsets, &mut source, &mut target, steps);
            run(StateTopic::Offsets, &mut source, &mut target, usize::MAX);
            assert_eq!(collect(&source).into_live().count(), 0, "after {steps} batches");
            assert_eq!(offsets(collect(&target))[..3], [(0, 4), (1, 50), (3, 1)]);
            assert_eq!(collect(&target).take("g").live().count(), 500, "the group and its offsets");
            let mut committed = collect(&target);
            committed.on_marker(Marker { producer: PRODUCER, commit: true, coordinator_epoch: 0 });
            assert_eq!(offsets(committed)[0], (0, 99), "after {steps} batches");
        }
    }

    #[test]
    fn an_open_transaction_always_keeps_a_coordinator() {
        use TransactionState::{Empty, Ongoing};
        let cases = [
            ((1, Ongoing), None, (None, 1)),
            ((1, Ongoing), Some((1, Ongoing)), (None, 1)),
            ((1, Empty), Some((2, Empty)), (None, 2)),
            ((2, Ongoing), Some((1, Empty)), (None, 2)),
            ((1, Ongoing), Some((2, Empty)), (Some(1), 2)),
            ((2, Ongoing), Some((1, Ongoing)), (Some(2), 1)),
        ];
        for (old, new, (left, placed)) in cases {
            let mut source = vec![transaction(old.0, old.1)];
            let mut target: Log = new.iter().map(|new| transaction(new.0, new.1)).collect();
            run(StateTopic::Transactions, &mut source, &mut target, usize::MAX);
            let id = |log: &Log| collect(log).take("g").transaction().map(|one| one.producer.id.0);
            assert_eq!((id(&source), id(&target)), (left, Some(placed)), "{old:?} and {new:?}");
        }
    }

    #[test]
    fn only_an_open_transaction_of_the_producer_gains_partitions() {
        let mut open = collect(&vec![transaction(7, TransactionState::Ongoing)]);
        assert_eq!(open.add_to_transaction(ProducerId(8), ("o", 1)), None);
        open.add_to_transaction(PRODUCER.id, ("o", 1)).unwrap();
        let second = open.add_to_transaction(PRODUCER.id, ("o", 2)).unwrap();
        let partitions = collect(&vec![second]).take("g").transaction().unwrap().partitions;
        assert_eq!(partitions, [("o".to_owned(), 1), ("o".to_owned(), 2)].into());
        let mut ended = collect(&vec![transaction(7, TransactionState::CompleteCommit)]);
        assert_eq!(ended.add_to_transaction(PRODUCER.id, ("o", 1)), None);
    }
}
