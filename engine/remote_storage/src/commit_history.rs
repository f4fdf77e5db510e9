//! The offsets that transactions have committed in a partition of `__consumer_offsets`, over time.
//!
//! A restore from the bucket drops the transactions that were decided after a certain time (the
//! restore point), so it needs the offsets as of that time. This history keeps one version of an
//! offset for each short period, and lists the times for which it has therefore lost the state.

use crate::snapshot_format::CommittedOffset;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// A group, a topic name and a partition index.
pub type OffsetKey = (String, String, i32);

/// A committed offset, and the id that its topic had at the time of the commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The topic id, unless the record has none.
    pub topic_id: Option<String>,
    /// The offset.
    pub offset: CommittedOffset,
}

/// The committed offset of one group in one partition, valid from the time `since_ms` on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Version {
    since_ms: i64,
    /// `None` if the offset was deleted.
    commit: Option<Commit>,
    /// No stored history has this version, so no cut can rest on it.
    #[serde(skip)]
    is_unstored: bool,
}

/// The successive committed offsets of one group in one partition, in the order of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Versions {
    /// Whether a transaction has committed the key. Any other key has only its latest version.
    is_transactional: bool,
    all: Vec<Version>,
}

/// The offset commits of a transaction that is still open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pending {
    /// The log offset of its first record.
    first: i64,
    commits: Vec<(OffsetKey, Commit)>,
}

/// One line of a `CommitHistory` (transactional offset commits over time) as it is stored in the
/// bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry(Line);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Next(i64),
    Unknown(Range<i64>),
    Key(OffsetKey, Versions),
    Pending(i64, Pending),
}

/// The offsets that groups have committed over time in one partition of `__consumer_offsets`, from
/// its batches below the log offset `next`.
#[derive(Clone, Debug, Default)]
pub struct CommitHistory {
    /// The log offset of the first batch that is not applied.
    pub next: i64,
    /// Whether an offset that transactions commit has changed since this history was last stored in
    /// the bucket.
    pub is_dirty: bool,
    keys: BTreeMap<OffsetKey, Versions>,
    /// The offset commits of each open transaction, by producer id.
    pending: BTreeMap<i64, Pending>,
    /// The times for which the offsets are not known.
    unknown: Vec<Range<i64>>,
}

impl CommitHistory {
    /// Rebuilds a history of offset commits from the lines that were stored in the bucket.
    #[must_use]
    pub fn of(entries: Vec<HistoryEntry>) -> Self {
        let mut history = Self::default();
        for HistoryEntry(line) in entries {
            match line {
                Line::Next(next) => history.next = next,
                Line::Unknown(times) => history.unknown.push(times),
                Line::Key(key, versions) => _ = history.keys.insert(key, versions),
                Line::Pending(producer, pending) => _ = history.pending.insert(producer, pending),
            }
        }
        history
    }

    /// An empty history that must be stored, in place of one that is corrupt or belongs to another
    /// log.
    #[must_use]
    pub fn replacement() -> Self {
        Self { is_dirty: true, ..Self::default() }
    }

    /// Returns this history as lines to store in the bucket. The offset versions in these lines are
    /// never merged with later commits, even if the write seems to fail.
    pub fn entries_to_store(&mut self) -> impl Iterator<Item = HistoryEntry> + '_ {
        let versions = self.keys.values_mut().flat_map(|versions| &mut versions.all);
        versions.for_each(|version| version.is_unstored = false);
        let unknown = self.unknown.iter().cloned().map(Line::Unknown);
        let keys = self.keys.iter().map(|(key, all)| Line::Key(key.clone(), all.clone()));
        let pending = self.pending.iter().map(|(id, one)| Line::Pending(*id, one.clone()));
        [Line::Next(self.next)]
            .into_iter()
            .chain(unknown)
            .chain(keys)
            .chain(pending)
            .map(HistoryEntry)
    }

    /// Applies an offset commit, or an offset deletion, outside any transaction. It overrides the
    /// commits of open transactions for the same group and partition.
    pub fn on_plain(&mut self, key: OffsetKey, commit: Option<Commit>, at_ms: i64, period_ms: i64) {
        self.drop_pending(&key, i64::MAX);
        match (self.keys.get(&key).is_some_and(|versions| versions.is_transactional), commit) {
            (true, commit) => self.add(key, commit, at_ms, period_ms),
            (false, None) => _ = self.keys.remove(&key),
            (false, commit) => {
                let all = vec![Version { since_ms: i64::MIN, commit, is_unstored: false }];
                self.keys.insert(key, Versions { is_transactional: false, all });
            }
        }
    }

    /// Applies a commit in a producer's transaction, whose record has this log offset.
    pub fn on_transactional(&mut self, producer: i64, at: i64, key: OffsetKey, commit: Commit) {
        let new = || Pending { first: at, commits: Vec::new() };
        let commits = &mut self.pending.entry(producer).or_insert_with(new).commits;
        commits.retain(|(other, _)| *other != key);
        commits.push((key, commit));
    }

    /// Applies a producer's transaction marker: a commit at `committed_ms`, or an abort if that is
    /// `None`. Returns the log offset of the transaction's first record, if it has any.
    pub fn on_marker(
        &mut self,
        producer: i64,
        committed_ms: Option<i64>,
        period_ms: i64,
    ) -> Option<i64> {
        let Pending { first, commits } = self.pending.remove(&producer)?;
        if let Some(at_ms) = committed_ms {
            for (key, commit) in commits {
                self.drop_pending(&key, first);
                self.add(key, Some(commit), at_ms, period_ms);
            }
        }
        Some(first)
    }

    /// Removes the commits of `key` from the open transactions that began before the log offset
    /// `began_before`. As in the group coordinator, the later record of a key wins, whichever
    /// transaction commits last.
    fn drop_pending(&mut self, key: &OffsetKey, began_before: i64) {
        for pending in self.pending.values_mut().filter(|pending| pending.first < began_before) {
            pending.commits.retain(|(other, _)| other != key);
        }
    }

    fn add(&mut self, key: OffsetKey, commit: Option<Commit>, at_ms: i64, period_ms: i64) {
        let versions = self.keys.entry(key).or_default();
        let is_merged = |last: &mut Version| {
            last.is_unstored && last.since_ms.div_euclid(period_ms) == at_ms.div_euclid(period_ms)
        };
        let merged = versions.all.pop_if(is_merged);
        versions.all.push(Version { since_ms: at_ms, commit, is_unstored: true });
        (versions.is_transactional, self.is_dirty) = (true, true);
        if let Some(merged) = merged {
            self.lose(merged.since_ms.min(at_ms)..merged.since_ms.max(at_ms));
        }
    }

    /// Notes that the offsets are unknown for these times.
    pub fn lose(&mut self, times: Range<i64>) {
        if times.is_empty() {
            return;
        }
        self.is_dirty = true;
        match self
            .unknown
            .last_mut()
            .filter(|last| last.start <= times.end && times.start <= last.end)
        {
            Some(last) => *last = last.start.min(times.start)..last.end.max(times.end),
            None => self.unknown.push(times),
        }
    }

    /// Drops the offset versions and unknown time ranges that are not needed to restore the offsets
    /// as of `cut_ms` or any later time.
    pub fn prune(&mut self, cut_ms: i64) {
        self.unknown.retain(|times| times.end > cut_ms);
        self.keys.retain(|_, Versions { all, .. }| {
            all.drain(..all.iter().rposition(|one| one.since_ms <= cut_ms).unwrap_or(0));
            all.iter().any(|one| one.commit.is_some() || one.since_ms > cut_ms)
        });
    }

    /// The time ranges for which the committed offsets are not known, so that they cannot serve as
    /// a restore point.
    #[must_use]
    pub fn unknown(&self) -> &[Range<i64>] {
        &self.unknown
    }

    /// Every kept offset commit, with its time, of the keys (group, topic and partition) that a
    /// transaction has committed.
    pub fn commits(&self) -> impl Iterator<Item = (&OffsetKey, i64, &Commit)> {
        self.transactional().flat_map(|(key, all)| {
            all.iter().filter_map(move |one| Some((key, one.since_ms, one.commit.as_ref()?)))
        })
    }

    /// The committed offset at the time `ms` of each key (group, topic and partition) that a
    /// transaction has committed.
    pub fn as_of(&self, ms: i64) -> impl Iterator<Item = (&OffsetKey, Option<&Commit>)> {
        self.transactional().map(move |(key, all)| {
            (key, all.iter().rfind(|one| one.since_ms <= ms).and_then(|one| one.commit.as_ref()))
        })
    }

    fn transactional(&self) -> impl Iterator<Item = (&OffsetKey, &[Version])> {
        let keys = self.keys.iter().filter(|(_, versions)| versions.is_transactional);
        keys.map(|(key, versions)| (key, &versions.all[..]))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use runtime::random::Random;

    pub(crate) fn key(partition: i32) -> OffsetKey {
        ("g".to_owned(), "in".to_owned(), partition)
    }

    pub(crate) fn commit(offset: i64) -> Commit {
        let (leader_epoch, metadata) = (None, String::new());
        let offset = CommittedOffset { partition: 0, offset, leader_epoch, metadata };
        Commit { topic_id: None, offset }
    }

    #[test]
    fn history_returns_the_true_committed_offsets_for_every_time_not_listed_as_unknown() {
        for seed in 0..200 {
            let (mut random, mut history) = (Random::new(seed), CommitHistory::default());
            let (mut truth, mut known) = (vec![[Some(-1), None]], 0);
            history.on_plain(key(0), Some(commit(-1)), 0, 16);
            for ms in 1..200 {
                let (mut state, index) = (truth[ms as usize - 1], random.below(2) as usize);
                if ms <= 2 || random.one_in(3) {
                    let index = if ms <= 2 { ms as usize - 1 } else { index };
                    let commits = ms <= 2 || !random.one_in(4);
                    history.on_transactional(7, ms, key(index as i32), commit(ms));
                    history.on_marker(7, commits.then_some(ms), 16);
                    state[index] = if commits { Some(ms) } else { state[index] };
                } else if random.one_in(20) {
                    history.on_plain(key(index as i32), None, ms, 16);
                    state[index] = None;
                } else if random.one_in(30) {
                    history = CommitHistory::of(history.entries_to_store().collect());
                }
                truth.push(state);
            }
            let cut = random.below(50) as i64;
            history.prune(cut);
            for ms in (cut..200).filter(|ms| history.unknown().iter().all(|u| !u.contains(ms))) {
                let mut found = [None; 2];
                for (key, commit) in history.as_of(ms) {
                    found[key.2 as usize] = commit.map(|commit| commit.offset.offset);
                }
                assert_eq!(found, truth[ms as usize], "seed {seed} at {ms}");
                known += 1;
            }
            assert!(known >= 9, "each period has a known time");
        }
    }
}
