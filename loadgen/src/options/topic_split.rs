//! `--split-topics`: which topics each producer and each consumer uses.

use crate::options::args::Args;
use std::ops::Range;

/// A division of a run's topics into parts of consecutive topics. Clients take the parts in turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicSplit {
    topics: usize,
    pub(crate) parts: usize,
}

impl TopicSplit {
    /// The indexes of the topics that the producer or consumer with this number uses.
    pub(crate) fn topics_of(self, client: usize) -> Range<usize> {
        let part = client % self.parts;
        part * self.topics / self.parts..(part + 1) * self.topics / self.parts
    }
}

impl Args {
    /// All producers have the same rate, so each part has the same numbers of topics and producers.
    pub(crate) fn producer_split(&self) -> TopicSplit {
        let (topics, producers) = (self.topics as usize, self.producer_count());
        let most = if self.split_topics { topics.min(producers) } else { 1 };
        let parts = (1..=most).rfind(|parts| topics % parts == 0 && producers % parts == 0);
        TopicSplit { topics, parts: parts.unwrap_or(1) }
    }

    /// Each part has its own consumer groups. With `--scale-consumers`, the first consumer is alone
    /// at times and must read all topics.
    pub(crate) fn consumer_split(&self) -> TopicSplit {
        let (topics, is_split) = (self.topics as usize, self.split_topics && !self.scale_consumers);
        TopicSplit {
            topics,
            parts: if is_split { self.consumer_count().clamp(1, topics) } else { 1 },
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::options::flags::parse_run;

    #[test]
    fn every_topic_gets_the_same_rate_and_one_group_with_any_number_of_clients() {
        for clients in 1..=13 {
            let line = format!("--split-topics --topics 6 --producers {clients}");
            let args = parse_run(line.split(' ').map(Into::into)).unwrap();
            let (producers, consumers) = (args.producer_split(), args.consumer_split());
            let mut rates = [0; 6];
            for topics in (0..clients).map(|number| producers.topics_of(number)) {
                assert_eq!(topics.len() == 1, clients % 6 == 0, "{line}");
                topics.clone().for_each(|topic| rates[topic] += 6 / topics.len());
            }
            assert_eq!(rates, [clients; 6]);
            assert!(
                (0..clients.min(6)).flat_map(|one| consumers.topics_of(one)).eq(0..6),
                "{line}"
            );
        }
    }
}
