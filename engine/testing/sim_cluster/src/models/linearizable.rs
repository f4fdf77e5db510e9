//! Whether what operators were told of one topic fits one order of their calls, which keeps to the times (Herlihy and Wing,
//! 1990), by the search of Wing and Gong.

use std::collections::BTreeSet;

/// What a call came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    /// It has made the topic (true), or deleted it.
    Changed(bool),
    /// The topic is there, or is not; nothing was changed.
    Found(bool),
    /// It was to make or delete the topic, and may do so at any time from its start on, or never.
    Unknown(bool),
}

/// One call, and when it began and ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) told: Told,
}

impl Call {
    fn is_known(&self) -> bool {
        !matches!(self.told, Told::Unknown(_))
    }

    /// Whether the topic is there after it; `None`: it cannot have come now.
    fn after(&self, is_there: bool) -> Option<bool> {
        match self.told {
            Told::Changed(to) | Told::Unknown(to) => (to != is_there).then_some(to),
            Told::Found(found) => (found == is_there).then_some(found),
        }
    }
}

/// Whether the calls on one topic have a sequential order that respects their results and timing.
/// The topic does not exist initially.
pub(crate) fn is_linearizable(calls: &[Call]) -> bool {
    assert!(calls.len() < 64, "a bit for each");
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
    use super::Told::{Changed, Found, Unknown};
    use super::*;

    fn fits(calls: &[(u64, u64, Told)]) -> bool {
        let call = |&(start, end, told): &(u64, u64, Told)| Call { start, end, told };
        is_linearizable(&calls.iter().map(call).collect::<Vec<_>>())
    }

    #[test]
    fn calls_at_the_same_time_may_come_in_any_order_and_others_may_not() {
        assert!(fits(&[(0, 9, Changed(true)), (1, 2, Found(false)), (3, 4, Found(true))]));
        assert!(!fits(&[(0, 9, Changed(true)), (1, 2, Found(true)), (3, 4, Found(false))]));
        assert!(!fits(&[(0, 1, Changed(true)), (2, 3, Found(false))]), "an old state");
        assert!(!fits(&[(0, 5, Changed(true)), (0, 5, Changed(true))]), "made twice");
    }

    #[test]
    fn a_call_without_an_answer_counts_once_at_most_and_not_before_its_start() {
        assert!(fits(&[(0, 1, Unknown(true)), (2, 3, Found(false))]));
        assert!(fits(&[(0, 1, Unknown(true)), (2, 3, Found(false)), (4, 5, Found(true))]));
        assert!(!fits(&[(0, 1, Found(true)), (2, 3, Unknown(true))]));
        assert!(!fits(&[(0, 1, Unknown(true)), (2, 3, Changed(false)), (4, 5, Found(true))]));
    }
}
