//! Checks that the operators' calls on one topic are linearizable (Herlihy and Wing, 1990), using
//! the search algorithm of Wing and Gong.

use std::collections::BTreeSet;

/// The result of an admin client's call to create, delete or look up a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallResult {
    /// The call created the topic (`true`) or deleted it.
    Changed(bool),
    /// The call found that the topic exists (`true`) or does not, and changed nothing.
    Found(bool),
    /// A create (`true`) or delete without a definite result. It may take effect at any time after
    /// its start, or never.
    Unknown(bool),
}

/// An admin client's call to create, delete or look up a topic, with its start and end times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) result: CallResult,
}

impl Call {
    fn is_known(&self) -> bool {
        !matches!(self.result, CallResult::Unknown(_))
    }

    /// Whether the topic exists after this call, or `None` if the call cannot take effect in this
    /// state.
    fn after(&self, is_there: bool) -> Option<bool> {
        match self.result {
            CallResult::Changed(to) | CallResult::Unknown(to) => (to != is_there).then_some(to),
            CallResult::Found(found) => (found == is_there).then_some(found),
        }
    }
}

/// Whether the calls on one topic have a sequential order that respects their results and timing.
/// The topic does not exist initially.
pub(crate) fn is_linearizable(calls: &[Call]) -> bool {
    assert!(calls.len() < 64, "each call needs one bit of a u64");
    let (mut tried, mut open) = (BTreeSet::new(), vec![(0u64, false)]);
    while let Some((done, is_there)) = open.pop() {
        let left = || calls.iter().enumerate().filter(|(number, _)| done & 1 << number == 0);
        let ends = left().filter(|(_, call)| call.is_known()).map(|(_, call)| call.end);
        let Some(first_end) = ends.min() else { return true };
        for (number, call) in left().filter(|(_, call)| call.start <= first_end) {
            let next = call.after(is_there).map(|after| (done | 1 << number, after));
            open.extend(next.filter(|next| tried.insert(*next)));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::CallResult::{Changed, Found, Unknown};
    use super::*;

    fn fits(calls: &[(u64, u64, CallResult)]) -> bool {
        let call = |&(start, end, reported): &(u64, u64, CallResult)| Call {
            start,
            end,
            result: reported,
        };
        is_linearizable(&calls.iter().map(call).collect::<Vec<_>>())
    }

    #[test]
    fn linearizability_check_allows_reordering_only_of_concurrent_calls() {
        assert!(fits(&[(0, 9, Changed(true)), (1, 2, Found(false)), (3, 4, Found(true))]));
        assert!(!fits(&[(0, 9, Changed(true)), (1, 2, Found(true)), (3, 4, Found(false))]));
        assert!(!fits(&[(0, 1, Changed(true)), (2, 3, Found(false))]), "a stale read");
        assert!(!fits(&[(0, 5, Changed(true)), (0, 5, Changed(true))]), "created twice");
    }

    #[test]
    fn call_without_response_takes_effect_at_most_once_after_its_start() {
        assert!(fits(&[(0, 1, Unknown(true)), (2, 3, Found(false))]));
        assert!(fits(&[(0, 1, Unknown(true)), (2, 3, Found(false)), (4, 5, Found(true))]));
        assert!(!fits(&[(0, 1, Found(true)), (2, 3, Unknown(true))]));
        assert!(!fits(&[(0, 1, Unknown(true)), (2, 3, Changed(false)), (4, 5, Found(true))]));
    }
}
