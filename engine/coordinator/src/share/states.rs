//! The share coordinator: the delivery state of share-partitions, backed by `__share_group_state`.
//!
//! Each change writes the whole state of its share-partition as a ShareSnapshot. Loading therefore
//! needs only the latest record, which compaction or pruning keeps. Weir never writes ShareUpdate
//! deltas, but reads those that Apache Kafka wrote.

use super::state::{DeliveryBatch, SharePartitionKey, ShareState};
use super::state_records::{self, ShareStateRecord, snapshot};
use crate::log_record::LogRecord;
use crate::rewind::MovedBack;
use crate::step::{Now, Topics};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::ShortenedLog;

/// The maximum number of batches that `write` accepts in a request or in the merged state. The
/// state is one record, which is always written whole.
const BATCHES_MAX: usize = 10_000;

/// A state change from the partition's leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ShareStateUpdate {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// The new start offset. In `write`, -1 leaves it unchanged.
    pub start_offset: i64,
    pub completed: i32,
    pub batches: Vec<DeliveryBatch>,
}

impl ShareState {
    /// Merges an update into the state. The new batches overwrite the same offsets in existing
    /// batches, and offsets below the start offset are dropped.
    fn merge(&mut self, start_offset: i64, batches: &[DeliveryBatch]) {
        // The start offset never decreases, so a delayed write cannot cause completed records to be
        // redelivered.
        self.start_offset = self.start_offset.max(start_offset);
        let mut all: BTreeMap<i64, DeliveryBatch> =
            self.batches.drain(..).map(|batch| (batch.first_offset, batch)).collect();
        for batch in batches.iter().filter(|batch| batch.first_offset <= batch.last_offset) {
            let (first, last) = (batch.first_offset, batch.last_offset);
            let before = all.range(..first).next_back().into_iter();
            let met: Vec<i64> = before.chain(all.range(first..=last)).map(|(at, _)| *at).collect();
            for old in met.iter().filter_map(|at| all.remove(at)).collect::<Vec<_>>() {
                if old.first_offset < first {
                    let last_offset = old.last_offset.min(first - 1);
                    all.insert(old.first_offset, DeliveryBatch { last_offset, ..old });
                }
                if old.last_offset > last {
                    let first_offset = old.first_offset.max(last + 1);
                    all.insert(first_offset, DeliveryBatch { first_offset, ..old });
                }
            }
            all.insert(first, *batch);
        }
        self.batches = all.into_values().collect();
        self.batches.retain(|batch| batch.last_offset >= self.start_offset);
        if let Some(first) = self.batches.first_mut() {
            first.first_offset = first.first_offset.max(self.start_offset);
        }
    }
}

/// The share-partition states of one partition of `__share_group_state`.
#[derive(Debug, Default)]
pub struct ShareStates {
    states: BTreeMap<SharePartitionKey, ShareState>,
    records: Vec<LogRecord>,
    /// Set when replay meets a record of an unknown type. `snapshot_all` cannot rewrite such a
    /// record, so the log must not be pruned.
    has_unknown: bool,
}

impl ShareStates {
    /// Returns and clears the records to append, accumulated since the last call.
    pub fn take_records(&mut self) -> Vec<LogRecord> {
        std::mem::take(&mut self.records)
    }

    /// The number of share-partitions that have a state.
    #[must_use]
    pub fn count(&self) -> usize {
        self.states.len()
    }

    /// Applies a record read from the log.
    pub fn replay(&mut self, record: ShareStateRecord) {
        match record {
            ShareStateRecord::Snapshot { key, value: Some(state) } => {
                self.states.insert(key, state);
            }
            ShareStateRecord::Snapshot { key, value: None } => drop(self.states.remove(&key)),
            ShareStateRecord::Update { key, value: Some(update) } => {
                // Ignore an update that belongs to an older snapshot.
                let state = self.states.entry(key).or_default();
                if update.snapshot_epoch >= state.snapshot_epoch {
                    state.leader_epoch = update.leader_epoch;
                    state.completed = update.completed;
                    state.merge(update.start_offset, &update.batches);
                }
            }
            ShareStateRecord::Update { value: None, .. } => {}
            ShareStateRecord::Unknown => self.has_unknown = true,
        }
    }

    /// The state of a share-partition, if it has one.
    #[must_use]
    pub fn read(&self, key: &SharePartitionKey) -> Option<&ShareState> {
        self.states.get(key)
    }

    /// Reads the state on behalf of the partition leader in `leader_epoch`. A higher epoch is
    /// persisted, which fences the writes of earlier leaders.
    pub fn read_and_fence(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        leader_epoch: i32,
    ) -> Option<ShareState> {
        let state = self.states.get(key)?.clone();
        if leader_epoch > state.leader_epoch {
            self.store(now, key, ShareState { leader_epoch, ..state.clone() });
        }
        Some(state)
    }

    fn store(&mut self, now: Now, key: &SharePartitionKey, mut state: ShareState) {
        state.snapshot_epoch = state.snapshot_epoch.saturating_add(1);
        self.records.push(snapshot(key, &state, now.unix_ms));
        self.states.insert(key.clone(), state);
    }

    /// Writes a new snapshot of every state. Returns true if all earlier records are then
    /// redundant. If the log has unknown records, writes nothing and returns false.
    pub fn snapshot_all(&mut self, now: Now) -> bool {
        if self.has_unknown {
            return false;
        }
        for (key, state) in std::mem::take(&mut self.states) {
            self.store(now, &key, state);
        }
        true
    }

    /// Creates or resets a state. A `start_offset` of -1 leaves the choice to the partition leader.
    pub fn initialize(&mut self, now: Now, key: &SharePartitionKey, epoch: i32, start_offset: i64) {
        let known = self.states.get(key);
        // The state epoch never decreases. Apache Kafka's coordinator would use the highest epoch
        // in the log and reject every later write.
        let higher = known.map(|known| known.state_epoch).filter(|known| *known > epoch);
        let state = ShareState {
            snapshot_epoch: known.map_or(0, |known| known.snapshot_epoch),
            state_epoch: higher.map_or(epoch, |higher| higher.saturating_add(1)),
            leader_epoch: known.map_or(-1, |known| known.leader_epoch),
            start_offset,
            completed: 0,
            created_ms: now.unix_ms,
            batches: Vec::new(),
        };
        self.store(now, key, state);
    }

    /// Merges an update into the state and persists the result.
    ///
    /// # Errors
    /// `FencedStateEpoch` if the state has been reset, `FencedLeaderEpoch` if the partition has a
    /// newer leader, and `InvalidRequest` if there are too many batches.
    pub fn write(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        update: &ShareStateUpdate,
    ) -> Result<(), ErrorCode> {
        let mut state = self.admit(now, key, update)?;
        if update.batches.len() > BATCHES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        state.merge(update.start_offset, &update.batches);
        if state.batches.len() > BATCHES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        self.store(now, key, state);
        Ok(())
    }

    /// Replaces the start offset and all batches with those of the update, and persists the result.
    ///
    /// # Errors
    /// `FencedStateEpoch` or `FencedLeaderEpoch`, as for `write`.
    pub fn replace(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        update: ShareStateUpdate,
    ) -> Result<(), ErrorCode> {
        let state = self.admit(now, key, &update)?;
        let (start_offset, batches) = (update.start_offset, update.batches);
        self.store(now, key, ShareState { start_offset, batches, ..state });
        Ok(())
    }

    fn admit(
        &self,
        now: Now,
        key: &SharePartitionKey,
        update: &ShareStateUpdate,
    ) -> Result<ShareState, ErrorCode> {
        let new = || ShareState { created_ms: now.unix_ms, ..Default::default() };
        let state = self.states.get(key).cloned().unwrap_or_else(new);
        if update.state_epoch < state.state_epoch {
            return Err(ErrorCode::FencedStateEpoch);
        }
        if update.leader_epoch < state.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        let (state_epoch, leader_epoch) = (update.state_epoch, update.leader_epoch);
        Ok(ShareState { state_epoch, leader_epoch, completed: update.completed, ..state })
    }

    /// Deletes the state of a share-partition.
    pub fn delete(&mut self, key: &SharePartitionKey) {
        if self.states.remove(key).is_some() {
            self.records.push(state_records::tombstone(key));
        }
    }

    /// Forgets all progress from the end of each log on, and in partitions that their topic lacks.
    /// The new state epoch fences a leader that has read the state before.
    pub fn rewind(
        &mut self,
        now: Now,
        logs: &[ShortenedLog],
        topics: &dyn Topics,
    ) -> Vec<MovedBack> {
        let by_id = logs.iter().map(|log| ((log.topic_id, log.partition_index), log.end_offset));
        let ends = BTreeMap::from_iter(by_id);
        let rewound = |(key, state): (&SharePartitionKey, &ShareState)| {
            let topic = topics.name_of(key.topic)?;
            let is_missing = topics.find(topic).is_some_and(|(_, count)| key.partition >= count);
            let to = ends.get(&(key.topic, key.partition)).copied().or(is_missing.then_some(0))?;
            let ends = state.batches.iter().map(|batch| batch.last_offset + 1);
            let from = Some(ends.fold(state.start_offset, i64::max)).filter(|from| *from > to)?;
            let (group, topic) = (key.group.to_string(), topic.to_owned());
            Some((key.clone(), MovedBack { group, topic, partition: key.partition, from, to }))
        };
        let (keys, moved): (Vec<_>, Vec<_>) = self.states.iter().filter_map(rewound).unzip();
        for (key, MovedBack { to: end, .. }) in keys.iter().zip(&moved) {
            let mut state = self.states[key].clone();
            state.batches.retain(|batch| batch.first_offset < *end);
            state.batches.iter_mut().for_each(|it| it.last_offset = it.last_offset.min(end - 1));
            state.start_offset = state.start_offset.min(*end);
            (state.state_epoch, state.completed) = (state.state_epoch.saturating_add(1), -1);
            self.store(now, key, state);
        }
        moved
    }

    /// Deletes the states of topics that no longer exist.
    pub fn on_topics(&mut self, topics: &dyn Topics) {
        let gone = self.states.keys().filter(|key| topics.name_of(key.topic).is_none());
        for key in gone.cloned().collect::<Vec<_>>() {
            self.delete(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TopicId;

    const NOW: Now = Now { ms: 0, unix_ms: 1 };

    fn key() -> SharePartitionKey {
        SharePartitionKey { group: "g".into(), topic: TopicId([1; 16]), partition: 2 }
    }

    fn batch(first_offset: i64, last_offset: i64, delivery_state: i8) -> DeliveryBatch {
        DeliveryBatch { first_offset, last_offset, delivery_state, delivery_count: 1 }
    }

    fn update(start_offset: i64, batches: &[DeliveryBatch]) -> ShareStateUpdate {
        ShareStateUpdate { start_offset, batches: batches.to_vec(), ..Default::default() }
    }

    #[test]
    fn later_write_overrides_earlier_batches_per_offset() {
        let mut states = ShareStates::default();
        states.initialize(NOW, &key(), 0, 10);
        states.write(NOW, &key(), &update(-1, &[batch(10, 19, 0)])).unwrap();
        states.write(NOW, &key(), &update(-1, &[batch(12, 14, 2), batch(18, 22, 4)])).unwrap();
        let all = [batch(10, 11, 0), batch(12, 14, 2), batch(15, 17, 0), batch(18, 22, 4)];
        assert_eq!(states.read(&key()).unwrap().batches, all);
        states.write(NOW, &key(), &update(13, &[])).unwrap();
        states.write(NOW, &key(), &update(11, &[])).unwrap();
        let state = states.read(&key()).unwrap();
        assert_eq!((state.start_offset, state.batches[0]), (13, batch(13, 14, 2)));
        let many: Vec<_> = (0..=BATCHES_MAX as i64).map(|at| batch(30 + at, 30 + at, 2)).collect();
        for some in [&many[..], &many[1..]] {
            let refused = states.write(NOW, &key(), &update(-1, some));
            assert_eq!(refused, Err(ErrorCode::InvalidRequest));
        }
        // Replaying the log restores the same state.
        let mut replayed = ShareStates::default();
        for record in states.take_records() {
            let read = state_records::read(&record.key, record.value.as_deref());
            replayed.replay(read.unwrap());
        }
        assert_eq!(replayed.states, states.states);
        states.delete(&key());
        assert_eq!((states.count(), states.take_records()[0].value.clone()), (0, None));
    }

    #[test]
    fn log_with_unknown_records_cannot_be_pruned() {
        let mut states = ShareStates::default();
        assert!(states.snapshot_all(NOW));
        states.replay(ShareStateRecord::Unknown);
        assert!(!states.snapshot_all(NOW));
    }

    #[test]
    fn write_with_stale_leader_or_state_epoch_is_fenced() {
        let mut states = ShareStates::default();
        states.initialize(NOW, &key(), 3, 10);
        let by = |state_epoch, leader_epoch| ShareStateUpdate {
            state_epoch,
            leader_epoch,
            start_offset: 11,
            ..Default::default()
        };
        assert_eq!(states.write(NOW, &key(), &by(2, 5)), Err(ErrorCode::FencedStateEpoch));
        states.write(NOW, &key(), &by(3, 5)).unwrap();
        assert_eq!(states.write(NOW, &key(), &by(3, 4)), Err(ErrorCode::FencedLeaderEpoch));
        assert_eq!(states.replace(NOW, &key(), by(3, 4)), Err(ErrorCode::FencedLeaderEpoch));
        assert_eq!(states.read(&key()).unwrap().leader_epoch, 5);
        states.read_and_fence(NOW, &key(), 6).unwrap();
        assert_eq!(states.write(NOW, &key(), &by(3, 5)), Err(ErrorCode::FencedLeaderEpoch));
        states.initialize(NOW, &key(), 1, 0);
        assert_eq!(states.write(NOW, &key(), &by(3, 6)), Err(ErrorCode::FencedStateEpoch));
    }
}
