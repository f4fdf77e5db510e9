//! The leaders of some topics' partitions and the idle connections to them.

use crate::connection::Connection;
use crate::error::{ClientError, ErrorKind};
use crate::leaders::current_leaders;
use crate::settings::Settings;
use runtime::clock::{self, Nanos};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The pause between two attempts after a transient failure.
pub(crate) const BACKOFF: Duration = Duration::from_millis(200);

/// Identifies a partition: by its index for one topic, and for several topics by the position of its
/// topic and its index.
pub trait PartitionKey: Copy + Ord + 'static {
    /// The key of a partition of the topic at this position.
    fn new(topic: usize, index: i32) -> Self;

    /// The position of the topic, and the partition index.
    fn parts(self) -> (usize, i32);
}

impl PartitionKey for i32 {
    fn new(_: usize, index: i32) -> Self {
        index
    }

    fn parts(self) -> (usize, i32) {
        (0, self)
    }
}

impl PartitionKey for (usize, i32) {
    fn new(topic: usize, index: i32) -> Self {
        (topic, index)
    }

    fn parts(self) -> (usize, i32) {
        self
    }
}

/// Routes requests to leaders. A connection leaves `idle` for the duration of a request and returns
/// only after a complete response, so a failed or cancelled request cannot affect the next one.
pub(crate) struct Routes<P = i32> {
    pub(crate) topics: Rc<[String]>,
    /// The position of each name in `topics`.
    positions: BTreeMap<String, usize>,
    pub(crate) settings: Settings,
    bootstrap: String,
    /// Every leader seen so far. They provide metadata when the bootstrap brokers are down.
    brokers: BTreeSet<String>,
    leaders: BTreeMap<P, Option<String>>,
    idle: BTreeMap<String, Connection>,
    refreshed_at: Nanos,
    /// Whether any response has had a throttle time.
    pub(crate) was_throttled: bool,
}

impl<P: PartitionKey> Routes<P> {
    pub(crate) async fn open(
        bootstrap: &str,
        settings: &Settings,
        topics: &[String],
    ) -> Result<Self, ClientError> {
        let mut routes = Self {
            topics: topics.into(),
            positions: topics.iter().cloned().zip(0..).collect(),
            settings: settings.clone(),
            bootstrap: bootstrap.to_owned(),
            brokers: BTreeSet::new(),
            leaders: BTreeMap::new(),
            idle: BTreeMap::new(),
            refreshed_at: clock::now(),
            was_throttled: false,
        };
        routes.refresh().await?;
        Ok(routes)
    }

    pub(crate) async fn refresh(&mut self) -> Result<(), ClientError> {
        let servers: Vec<&str> =
            [&self.bootstrap].into_iter().chain(&self.brokers).map(String::as_str).collect();
        let found = self.look_up(&servers.join(",")).await;
        self.refreshed_at = clock::now();
        self.leaders = found?;
        self.brokers.extend(self.leaders.values().flatten().cloned());
        Ok(())
    }

    /// The first brokers to respond may not know a new topic yet, so the topics that they omit are
    /// requested again. That fails if no broker knows any of them.
    async fn look_up(&self, servers: &str) -> Result<BTreeMap<P, Option<String>>, ClientError> {
        let (mut leaders, mut missing) = (BTreeMap::new(), self.positions.clone());
        while !missing.is_empty() {
            let names = Vec::from_iter(missing.keys().cloned());
            for ((at, index), leader) in current_leaders(servers, &self.settings, &names).await? {
                leaders.insert(P::new(self.positions[&names[at]], index), leader);
                missing.remove(&names[at]);
            }
        }
        Ok(leaders)
    }

    /// The key of a partition in a response, unless its topic is unknown.
    pub(crate) fn key(&self, topic: &str, index: i32) -> Option<P> {
        Some(P::new(*self.positions.get(topic)?, index))
    }

    /// Whether the last attempt to load metadata is at least this old.
    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        clock::now() >= self.refreshed_at + age
    }

    pub(crate) fn partitions(&self) -> Vec<P> {
        self.leaders.keys().copied().collect()
    }

    pub(crate) fn leader(&self, partition: P) -> Option<&str> {
        self.leaders.get(&partition)?.as_deref()
    }

    /// Marks the leader as unknown until the next refresh.
    pub(crate) fn forget_leader(&mut self, partition: P) {
        self.leaders.entry(partition).and_modify(|leader| *leader = None);
    }

    /// Fails if the topic has no such partition.
    pub(crate) fn check(&self, partition: P) -> Result<(), ClientError> {
        if self.leaders.contains_key(&partition) {
            return Ok(());
        }
        let (at, partition) = partition.parts();
        let last = self.leaders.range(..=P::new(at, i32::MAX)).next_back();
        let (topic, last) = (&self.topics[at], last.map_or(0, |(key, _)| key.parts().1));
        Err(ErrorKind::InvalidInput.with(format!(
            "topic {topic} has no partition {partition}; its partitions are 0 to {last}"
        )))
    }

    /// Takes the idle connection to a broker or opens one. The future does not borrow `self`.
    pub(crate) fn connect(
        &mut self,
        address: &str,
    ) -> impl Future<Output = Result<Connection, ClientError>> + use<P> {
        let idle = self.idle.remove(address).filter(|idle| !idle.is_due_for_renewal());
        let (address, settings) = (address.to_owned(), self.settings.clone());
        async move {
            match idle {
                Some(connection) => Ok(connection),
                None => Connection::open(&address, &settings).await.map_err(|why| {
                    why.followed_by("; the cluster advertises this address for a partition leader")
                }),
            }
        }
    }

    /// Returns a connection that has no request in flight.
    pub(crate) fn release(&mut self, address: String, connection: Connection) {
        self.was_throttled |= connection.is_throttled();
        self.idle.insert(address, connection);
    }
}
