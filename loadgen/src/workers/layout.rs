//! Numbers all partitions of a run's topics consecutively. Such a number is called a slot.

use crate::workers::batch_sizing::MessageLimit;
use crate::workers::racks::Racks;
use client::TopicView;
use std::collections::BTreeMap;
use std::ops::Range;

/// Maps between topic partitions and slots. A slot is a partition's index among all partitions of
/// the run's topics.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Layout {
    pub(crate) topics: Vec<String>,
    /// The HOST:PORT of each partition's leader at the start of the run.
    pub(crate) leaders: Vec<String>,
    /// For each topic, the index of its first partition among all partitions of the run, followed
    /// by the total number of partitions.
    first: Vec<usize>,
    topic_of: Vec<usize>,
    /// The index of each name in `topics`. An older coordinator omits it, and its request must
    /// still reach the agent's version check.
    #[serde(default)]
    numbers: BTreeMap<String, usize>,
    pub(crate) racks: Racks,
    #[serde(default)]
    pub(crate) message_limit: MessageLimit,
}

impl Layout {
    pub(crate) fn new(views: Vec<TopicView>) -> Self {
        let mut layout = Self { first: vec![0], ..Self::default() };
        for (number, view) in views.into_iter().enumerate() {
            layout.topic_of.resize(layout.topic_of.len() + view.leaders.len(), number);
            layout.leaders.extend(view.leaders);
            layout.first.push(layout.leaders.len());
            layout.numbers.insert(view.name.clone(), number);
            layout.topics.push(view.name);
        }
        layout
    }

    /// The layout of these topics alone, whose slots start at 0 again.
    pub(crate) fn part(&self, topics: Range<usize>) -> Self {
        let view = |topic: usize| TopicView {
            name: self.topics[topic].clone(),
            leaders: self.leaders[self.first[topic]..self.first[topic + 1]].to_vec(),
        };
        let racks = self.racks.part(self.first[topics.start]..self.first[topics.end]);
        Self { racks, message_limit: self.message_limit, ..Self::new(topics.map(view).collect()) }
    }

    pub(crate) fn slots(&self) -> usize {
        self.leaders.len()
    }

    /// The index of a topic's first partition among all partitions of the run, and the topic's
    /// partition count.
    pub(crate) fn span_of(&self, topic: usize) -> (usize, usize) {
        (self.first[topic], self.first[topic + 1] - self.first[topic])
    }

    /// The topic name and partition number for `slot`, an index among all partitions of the run.
    pub(crate) fn place(&self, slot: usize) -> (&str, i32) {
        let topic = self.topic_of[slot];
        (&self.topics[topic], (slot - self.first[topic]) as i32)
    }

    pub(crate) fn is(&self, slot: usize, topic: &str, partition: i32) -> bool {
        self.place(slot) == (topic, partition)
    }

    pub(crate) fn slot_of(&self, topic: &str, partition: i32) -> Option<usize> {
        let (first, partitions) = self.span_of(*self.numbers.get(topic)?);
        let within = usize::try_from(partition).ok().filter(|at| *at < partitions)?;
        Some(first + within)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_wide_partition_indexes_map_one_to_one_to_topic_partitions() {
        let view = |name: &str, count: usize| TopicView {
            name: name.to_owned(),
            leaders: vec!["a:1".to_owned(); count],
        };
        let layout = Layout::new(vec![view("x", 3), view("y", 2)]);
        assert_eq!(layout.slots(), 5);
        for slot in 0..5 {
            let (topic, partition) = layout.place(slot);
            assert_eq!(layout.slot_of(topic, partition), Some(slot));
        }
        assert_eq!(layout.place(4), ("y", 1));
        assert_eq!(layout.part(1..2).place(1), ("y", 1));
        assert_eq!((layout.slot_of("y", 2), layout.slot_of("z", 0)), (None, None));
    }
}
