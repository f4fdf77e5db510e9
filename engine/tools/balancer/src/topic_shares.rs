//! The bytes of each topic on each broker. Topics grow at different rates, so a broker that was
//! filled from one topic soon drifts from the mean, and one with a share of each does not.

use crate::cluster::Partition;

pub(crate) struct TopicShares {
    /// The number of each partition's topic.
    topics: Vec<usize>,
    /// By topic, the bytes that each open broker would hold in an even spread.
    fair: Vec<i64>,
    /// By topic and then by broker.
    held: Vec<Vec<i64>>,
}

impl TopicShares {
    pub(crate) fn new(partitions: &[Partition], brokers: usize, open: usize) -> Self {
        let (mut topics, mut fair) = (Vec::new(), Vec::new());
        for topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
            let bytes: i64 =
                topic.iter().map(|one| one.weight() * one.replication_factor as i64).sum();
            topics.extend(std::iter::repeat_n(fair.len(), topic.len()));
            fair.push(bytes / open.max(1) as i64);
        }
        Self { topics, held: vec![vec![0; brokers]; fair.len()], fair }
    }

    pub(crate) fn add(&mut self, partition: usize, broker: usize, bytes: i64) {
        self.held[self.topics[partition]][broker] += bytes;
    }

    /// Whether a replica of this size is the broker's first of its topic, or brings the broker closer
    /// to its share of that.
    pub(crate) fn lacks(&self, partition: usize, broker: usize, bytes: i64) -> bool {
        let topic = self.topics[partition];
        let held = self.held[topic][broker];
        held == 0 || held + bytes / 2 <= self.fair[topic]
    }
}
