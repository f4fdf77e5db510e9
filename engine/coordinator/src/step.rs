//! What a step is told besides its request: the time, who asks, and by what name its answer may come later.

use model::TopicId;
use std::collections::BTreeMap;

/// What time it is, on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Milliseconds of a clock that never jumps: for timeouts.
    pub ms: u64,
    /// Milliseconds since the Unix epoch: for what is stored.
    pub unix_ms: i64,
}

/// Names a request whose answer may come later. Chosen by who asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// Who asks.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The client id in its request's header.
    pub id: String,
    /// Its address, as Kafka shows it: `/127.0.0.1`.
    pub host: String,
}

/// Which topics there are, and what is set on groups.
pub trait Topics {
    /// A topic's id, and how many partitions it has.
    fn find(&self, name: &str) -> Option<(TopicId, i32)>;
    /// The name of a topic.
    fn name_of(&self, id: TopicId) -> Option<&str>;
    /// All names.
    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_>;

    /// A number that is set on a group by itself, if it is.
    fn set_on_group(&self, _group: &str, _setting: &str) -> Option<i64> {
        None
    }

    /// The racks in which a partition has replicas.
    fn racks_of(&self, _topic: TopicId, _partition: i32) -> Vec<&str> {
        Vec::new()
    }

    /// Says of each name whether who asks may know of that topic; `None`: of all.
    fn sight(&self) -> Option<&dyn Fn(&str) -> bool> {
        None
    }

    /// Whether there is such a partition.
    fn has(&self, name: &str, partition: i32) -> bool {
        self.find(name).is_some_and(|(_, count)| (0..count).contains(&partition))
    }
}

/// For whoever has only a few.
impl Topics for BTreeMap<String, (TopicId, i32)> {
    fn find(&self, name: &str) -> Option<(TopicId, i32)> {
        self.get(name).copied()
    }

    fn name_of(&self, id: TopicId) -> Option<&str> {
        self.iter().find(|(_, (known, _))| *known == id).map(|(name, _)| name.as_str())
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.keys().map(String::as_str))
    }
}
