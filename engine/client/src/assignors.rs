//! The partition assignors that a member runs when it leads a classic consumer group.

use std::collections::{BTreeMap, BTreeSet};

/// Kafka's names of the supported assignors, in order of preference.
pub(crate) const ASSIGNORS: [&str; 2] = ["range", ROUND_ROBIN];
const ROUND_ROBIN: &str = "roundrobin";

/// The assigned partitions of each topic.
pub(crate) type Assignment = BTreeMap<String, Vec<i32>>;

/// One assignment for each subscription. Every partition of a subscribed topic goes to exactly one
/// of its subscribers, whichever client library that member uses.
pub(crate) fn assign(
    assignor: &str,
    subscriptions: &[Vec<String>],
    partition_counts: &BTreeMap<String, usize>,
) -> Vec<Assignment> {
    let mut assignments = vec![Assignment::new(); subscriptions.len()];
    let subscriptions = Vec::from_iter(subscriptions.iter().map(BTreeSet::from_iter));
    let mut turn = 0;
    for (topic, &count) in partition_counts {
        let subscribers: Vec<usize> =
            (0..subscriptions.len()).filter(|at| subscriptions[*at].contains(topic)).collect();
        if subscribers.is_empty() {
            continue;
        }
        let (each, extra) = (count / subscribers.len(), count % subscribers.len());
        for partition in 0..count {
            let rank = match partition.checked_sub(extra * (each + 1)) {
                _ if assignor == ROUND_ROBIN => (turn + partition) % subscribers.len(),
                Some(behind_larger_ranges) => extra + behind_larger_ranges / each,
                None => partition / (each + 1),
            };
            assignments[subscribers[rank]].entry(topic.clone()).or_default().push(partition as i32);
        }
        turn += count;
    }
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_receive_only_the_topics_that_they_subscribe_to() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let subscriptions = [names(&["a"]), names(&["a", "b"]), names(&["b", "missing"])];
        let counts = BTreeMap::from([("a".to_owned(), 5), ("b".to_owned(), 1)]);
        let assigned = |assignor| format!("{:?}", assign(assignor, &subscriptions, &counts));
        assert_eq!(assigned("range"), r#"[{"a": [0, 1, 2]}, {"a": [3, 4], "b": [0]}, {}]"#);
        assert_eq!(assigned("roundrobin"), r#"[{"a": [0, 2, 4]}, {"a": [1, 3]}, {"b": [0]}]"#);
    }
}
