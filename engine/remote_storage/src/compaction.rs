//! The decisions of compaction in the bucket: when a pass is due, and which objects it merges.

use crate::head::{Entry, Head};
use model::Offset;

/// A merged object spans at most this many offsets, as a segment does.
const OFFSETS_MAX: i64 = i32::MAX as i64;

/// The settings and facts that decide whether a partition is compacted.
#[derive(Clone, Copy, Debug)]
pub struct CompactionPolicy {
    /// The topic's `min.cleanable.dirty.ratio`.
    pub dirty_ratio_min: f64,
    /// The topic's `min.compaction.lag.ms`.
    pub lag_ms_min: i64,
    /// The topic's `max.compaction.lag.ms`.
    pub lag_ms_max: i64,
    /// The time for which tombstones and transaction markers are kept after their delete horizon,
    /// so that a replica outside the ISR can still fetch them.
    pub grace_ms: i64,
    /// The leader's local log start offset.
    pub local_start: Offset,
    /// The base offset of the leader's active segment. An object from this offset on is compacted
    /// only once it is older than `lag_ms_max`.
    pub active_base: Offset,
    /// A restore from the bucket may abort transactions from this offset on, so compaction must not
    /// let their records supersede earlier ones.
    pub settled_end: Offset,
}

impl Head {
    /// The first dirty offset: no compaction pass has collected the record keys from this offset
    /// on.
    #[must_use]
    pub fn dirty_start(&self) -> Offset {
        self.cleaned_to.max(self.start)
    }

    /// The offset up to which a compaction pass should collect record keys, or `None` if no pass is
    /// due. A pass that only removes expired tombstones and markers collects no keys.
    #[must_use]
    pub fn compaction_due(&self, policy: &CompactionPolicy, now_ms: i64) -> Option<Offset> {
        // The local log still serves values whose tombstones the next pass could remove.
        if policy.local_start < self.cleaned_to {
            return None;
        }
        let age_ms = |entry: &Entry| now_ms.saturating_sub(entry.written_ms);
        let is_late = |entry: &Entry| age_ms(entry) > policy.lag_ms_max;
        let is_cleanable = |entry: &&Entry| {
            let is_closed = entry.base() < policy.active_base.max(policy.local_start);
            let is_old = policy.lag_ms_min <= 0 || age_ms(entry) >= policy.lag_ms_min;
            is_old && (is_closed || is_late(entry)) && entry.end <= policy.settled_end
        };
        let from = self.dirty_start();
        let (clean, dirty) = self.entries.split_at(self.entries.partition_point(|e| e.end <= from));
        let dirty = &dirty[..dirty.iter().take_while(is_cleanable).count()];
        let bytes = |entries: &[Entry]| entries.iter().map(|e| e.data_bytes as f64).sum::<f64>();
        let ratio = bytes(dirty) / (bytes(dirty) + bytes(clean)).max(1.0);
        let is_due = ratio >= policy.dirty_ratio_min || dirty.iter().any(is_late);
        let has_expired = self.horizon_ms <= now_ms.saturating_sub(policy.grace_ms);
        dirty.last().filter(|_| is_due).map(|last| last.end).or(has_expired.then_some(from))
    }

    /// Whether compaction merges the object `next` into an output object that starts at `base` and
    /// has `bytes` so far. A dirty object usually shrinks, so it joins a small output even if both
    /// together exceed `object_bytes`.
    #[must_use]
    pub fn merges(&self, base: Offset, bytes: u64, next: &Entry, object_bytes: u64) -> bool {
        let is_dirty = next.base() >= self.cleaned_to;
        let fits = bytes + next.data_bytes <= object_bytes || is_dirty && bytes < object_bytes / 4;
        fits && next.end.since(base) <= OFFSETS_MAX
    }

    /// Whether a listed object is the result of compacting this orphan, alone or with others.
    #[must_use]
    pub fn has_compacted(&self, orphan: &Entry) -> bool {
        self.entry_at(orphan.base()).is_some_and(|listed| {
            let has_shrunk =
                listed.offsets() != orphan.offsets() || listed.data_bytes < orphan.data_bytes;
            let is_cleaned = listed.base() < self.cleaned_to && !listed.name.is_filler();
            is_cleaned && orphan.end <= listed.end && has_shrunk
        })
    }

    /// Lists a compacted object in place of the objects with the same offsets. If it does not cover
    /// them exactly, this head object (the partition's manifest) becomes inconsistent and cannot be
    /// stored.
    pub fn replace(&mut self, entry: Entry) {
        let first = self.entries.partition_point(|old| old.base() < entry.base());
        let end = self.entries.partition_point(|old| old.base() < entry.end);
        self.entries.splice(first..end.max(first), [entry]);
    }

    /// Drops the aborted transactions that end below `offset` from this head object (the
    /// partition's manifest), after a compaction pass has cleaned all objects below that offset.
    /// Their footers now list every aborted transaction that has records left. A transaction must
    /// not stay listed after its abort marker is removed, or consumers would skip the producer's
    /// later transactions.
    pub fn on_cleaned_below(&mut self, offset: Offset) {
        self.aborted.retain(|aborted| aborted.last >= offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::ObjectName;
    use model::{LeaderEpoch, ProducerId};
    use partition::Aborted;

    const POLICY: CompactionPolicy = CompactionPolicy {
        dirty_ratio_min: 0.5,
        lag_ms_min: 0,
        lag_ms_max: i64::MAX,
        grace_ms: 0,
        local_start: Offset(30),
        active_base: Offset(40),
        settled_end: Offset(40),
    };

    fn entry(base: i64, end: i64, data_bytes: u64) -> Entry {
        let name =
            ObjectName { generation: 0, epoch: LeaderEpoch(1), base: Offset(base), random: 0 };
        let (end, written_ms) = (Offset(end), end * 100);
        let (snapshot_bytes, footer_bytes, max_timestamp) = (0, 0, 0);
        Entry { name, end, data_bytes, snapshot_bytes, footer_bytes, max_timestamp, written_ms }
    }

    /// A partition's manifest that lists four objects with 10 offsets and 100 bytes each, written
    /// at the times 1,000 to 4,000 ms.
    fn head(cleaned_to: i64) -> Head {
        let mut head = Head { cleaned_to: Offset(cleaned_to), ..Head::absent() };
        for base in [0, 10, 20, 30] {
            head.append(entry(base, base + 10, 100), &[(LeaderEpoch(1), Offset::ZERO)], 0);
        }
        head
    }

    fn due(head: &Head, policy: CompactionPolicy) -> Option<i64> {
        head.compaction_due(&policy, 5_000).map(|offset| offset.0)
    }

    #[test]
    fn dirty_ratio_and_compaction_lags_decide_which_objects_are_due_for_compaction() {
        let lags = |lag_ms_min, lag_ms_max| CompactionPolicy { lag_ms_min, lag_ms_max, ..POLICY };
        assert_eq!(due(&head(20), POLICY), Some(40));
        assert_eq!(due(&head(30), POLICY), None);
        assert_eq!(due(&head(0), CompactionPolicy { settled_end: Offset(39), ..POLICY }), Some(30));
        assert_eq!(due(&head(30), lags(0, 1_000)), None);
        assert_eq!(due(&head(30), lags(0, 999)), Some(40));
        assert_eq!(due(&head(0), lags(2_000, i64::MAX)), Some(30));
        assert_eq!(due(&head(0), lags(2_001, i64::MAX)), Some(20));
        assert_eq!(due(&head(20), lags(2_000, i64::MAX)), None, "young objects are not dirty");
        assert_eq!(due(&Head::absent(), CompactionPolicy { dirty_ratio_min: 0.0, ..POLICY }), None);
    }

    #[test]
    fn objects_in_the_active_segment_are_compacted_only_after_the_max_compaction_lag() {
        let policy = CompactionPolicy { active_base: Offset(30), ..POLICY };
        assert_eq!(due(&head(0), policy), Some(30));
        assert_eq!(due(&head(0), CompactionPolicy { active_base: Offset(31), ..policy }), Some(40));
        assert_eq!(due(&head(0), CompactionPolicy { lag_ms_max: 999, ..policy }), Some(40));
    }

    #[test]
    fn expired_tombstones_trigger_compaction_only_after_the_grace_period_and_local_eviction() {
        let head = Head { horizon_ms: 4_000, ..head(30) };
        assert_eq!(due(&head, CompactionPolicy { grace_ms: 1_000, ..POLICY }), Some(30));
        assert_eq!(due(&head, CompactionPolicy { grace_ms: 1_001, ..POLICY }), None);
        assert_eq!(due(&head, CompactionPolicy { local_start: Offset(29), ..POLICY }), None);
    }

    #[test]
    fn objects_merge_within_the_limits_of_bytes_and_offsets() {
        let merges = |bytes, next: Entry| head(20).merges(Offset::ZERO, bytes, &next, 100);
        assert!(merges(40, entry(10, 20, 60)) && !merges(41, entry(10, 20, 60)));
        assert!(merges(24, entry(20, 30, 100)) && !merges(25, entry(20, 30, 100)));
        assert!(!merges(1, entry(10, 20, 100)), "a clean object does not shrink");
        assert!(merges(1, entry(10, OFFSETS_MAX, 1)) && !merges(1, entry(10, OFFSETS_MAX + 1, 1)));
    }

    #[test]
    fn manifest_stays_consistent_only_if_a_compacted_object_exactly_covers_the_replaced_ones() {
        for (base, end, entries) in
            [(0, 40, Some(1)), (10, 30, Some(3)), (10, 25, None), (15, 30, None), (30, 35, None)]
        {
            let mut head = head(0);
            head.replace(entry(base, end, 1));
            assert_eq!(
                head.is_consistent().then_some(head.entries.len()),
                entries,
                "{base}..{end}"
            );
        }
    }

    #[test]
    fn aborted_transaction_leaves_the_manifest_once_compaction_has_passed_its_marker() {
        let aborted = Aborted { producer: ProducerId(1), first: Offset(5), last: Offset(20) };
        let mut head = Head { aborted: vec![aborted], ..head(0) };
        head.on_cleaned_below(Offset(20));
        assert_eq!(head.aborted, [aborted]);
        head.on_cleaned_below(Offset(30));
        assert_eq!(head.aborted, []);
    }
}
