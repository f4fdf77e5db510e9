//! The earlier offsets of a group in one partition.
//!
//! An application writes its output and then commits. The commit can reach the bucket long before
//! the output does, so a restore uses the last offset from before the *settled time*, up to which
//! the bucket has the records of every tiered partition.

use crate::snapshot_format::{CommittedOffset, TimedOffset};

/// The time of an offset that needs no earlier one: a transaction has committed it together with its
/// output, or a restore has chosen it.
pub const ALWAYS_SETTLED: i64 = i64::MIN;
/// A longer history is thinned out, which only makes a restore return further.
const VERSIONS_MAX: usize = 16;

/// Adds the current offset to its history, and drops what no restore can need.
pub fn advance(history: &mut Vec<TimedOffset>, current: TimedOffset, settled_ms: i64) {
    // An idle consumer commits the same offset again.
    let same = history.pop_if(|(_, last)| last.offset == current.1.offset);
    history.push((same.map_or(current.0, |(ms, _)| ms.min(current.0)), current.1));
    history.drain(..history.iter().rposition(|(ms, _)| *ms <= settled_ms).unwrap_or(0));
    if history.len() > VERSIONS_MAX {
        let span = |at: &usize| history[at + 1].0.saturating_sub(history[at - 1].0);
        let closest = (1..history.len() - 1).min_by_key(span);
        history.remove(closest.expect("the history has inner entries"));
    }
}

/// The offset from which a restored group continues. Returns `None` if the group's first offset is
/// later than `settled_ms`.
#[must_use]
pub fn settled(history: &[TimedOffset], settled_ms: i64) -> Option<&CommittedOffset> {
    let from = history.iter().rposition(|(ms, _)| *ms <= settled_ms)?;
    // An operator may have reset the group to an earlier offset since.
    history[from..].iter().map(|(_, one)| one).min_by_key(|one| one.offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64, offset: i64) -> TimedOffset {
        (ms, CommittedOffset { partition: 0, offset, leader_epoch: None, metadata: String::new() })
    }

    #[test]
    fn a_restore_never_gets_an_offset_that_was_committed_after_the_settled_time() {
        let mut history = Vec::new();
        for ms in 1..=1000 {
            advance(&mut history, at(ms, ms * 10), ms / 300 * 300);
            assert!(history.len() <= VERSIONS_MAX);
            for settled_ms in (ms / 300 * 300).max(1)..=ms {
                let offset = settled(&history, settled_ms).unwrap().offset;
                assert!((settled_ms * 10 - 500..=settled_ms * 10).contains(&offset), "{ms}");
            }
        }
        assert_eq!(settled(&history, 0), None);
        let before = history.clone();
        advance(&mut history, at(2000, 10_000), 900);
        assert_eq!(history, before, "an idle group does not change its snapshot");
        advance(&mut history, at(3000, 7), 900);
        assert_eq!(settled(&history, 1000).unwrap().offset, 7);
        advance(&mut history, at(ALWAYS_SETTLED, 99), 900);
        assert_eq!(history, [at(ALWAYS_SETTLED, 99)]);
    }
}
