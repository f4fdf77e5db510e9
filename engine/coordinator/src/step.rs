//! The inputs of a coordinator call other than the request: the time, the client, the topic
//! metadata, and the ticket for a delayed response.

use model::TopicId;
use std::collections::BTreeMap;

/// The current time on the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic milliseconds, used for timeouts.
    pub ms: u64,
    /// Milliseconds since the Unix epoch, used in records.
    pub unix_ms: i64,
}

/// Identifies a request whose response may be delayed. The caller chooses the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The client that sent a request.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The client id from the request header.
    pub id: String,
    /// The client's address in Kafka's notation, such as `/127.0.0.1`.
    pub host: String,
}

/// The coordinator's view of the cluster metadata: topics, racks, group configs and authorization.
pub trait Topics {
    /// The id and partition count of a topic, if it exists.
    fn find(&self, name: &str) -> Option<(TopicId, i32)>;
    /// The name of the topic with this id, if it exists.
    fn name_of(&self, id: TopicId) -> Option<&str>;
    /// The names of all topics.
    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_>;

    /// The value of a numeric group config, if the group overrides it.
    fn group_config(&self, _group: &str, _setting: &str) -> Option<i64> {
        None
    }

    /// The racks that have a replica of the partition.
    fn racks_of(&self, _topic: TopicId, _partition: i32) -> Vec<&str> {
        Vec::new()
    }

    /// A predicate for whether the requesting client is authorized to describe a topic. `None`
    /// means that no check applies.
    fn describe_authorizer(&self) -> Option<&dyn Fn(&str) -> bool> {
        None
    }

    /// Whether the partition exists.
    fn has(&self, name: &str, partition: i32) -> bool {
        self.find(name).is_some_and(|(_, count)| (0..count).contains(&partition))
    }
}

/// A simple implementation for small sets of topics. `name_of` is a linear search.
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
