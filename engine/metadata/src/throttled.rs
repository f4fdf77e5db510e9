//! The replicas to which replication throttles apply (KIP-73).

use model::BrokerId;
use std::collections::BTreeSet;

/// The throttled replicas of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// No replica is throttled.
    #[default]
    None,
    /// All replicas of the topic are throttled.
    All,
    /// The listed pairs of partition index and broker are throttled.
    These(BTreeSet<(i32, BrokerId)>),
}

impl ThrottledReplicas {
    /// Parses `leader.replication.throttled.replicas` or `follower.replication.throttled.replicas`.
    #[must_use]
    pub fn read(text: &str) -> Self {
        if text.trim() == "*" {
            return Self::All;
        }
        let pair = |pair: &str| {
            let (partition, broker) = pair.trim().split_once(':')?;
            Some((partition.parse().ok()?, BrokerId(broker.parse().ok()?)))
        };
        let these: BTreeSet<_> = text.split(',').filter_map(pair).collect();
        if these.is_empty() { Self::None } else { Self::These(these) }
    }

    /// Whether this broker's replica of the partition is throttled.
    #[must_use]
    pub fn has(&self, partition: i32, broker: BrokerId) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::These(these) => these.contains(&(partition, broker)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_replica_lists_parse_in_kafka_format() {
        assert_eq!(ThrottledReplicas::read(""), ThrottledReplicas::None);
        assert!(ThrottledReplicas::read("*").has(7, BrokerId(3)));
        let some = ThrottledReplicas::read("0:1, 0:2,3:1");
        let held = [(0, 1), (0, 2), (3, 1)].map(|(p, b)| some.has(p, BrokerId(b)));
        assert_eq!(held, [true; 3]);
        assert!(!some.has(1, BrokerId(1)) && !some.has(3, BrokerId(2)));
    }
}
