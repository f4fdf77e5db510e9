//! The leaders of one topic's partitions and the idle connections to them.

use crate::connection::Connection;
use crate::error::{ClientError, ErrorKind};
use crate::leaders::current_leaders;
use crate::settings::Settings;
use runtime::clock::{self, Nanos};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause between two attempts after a transient failure.
pub(crate) const BACKOFF: Duration = Duration::from_millis(200);

/// Routes requests to leaders. A connection leaves `idle` for the duration of a request and returns
/// only after a complete response, so a failed or cancelled request cannot affect the next one.
pub(crate) struct Routes {
    pub(crate) topic: String,
    pub(crate) settings: Settings,
    bootstrap: String,
    /// Every leader seen so far. They provide metadata when the bootstrap brokers are down.
    brokers: BTreeSet<String>,
    leaders: BTreeMap<i32, Option<String>>,
    idle: BTreeMap<String, Connection>,
    refreshed_at: Nanos,
    /// Whether any response has had a throttle time.
    pub(crate) was_throttled: bool,
}

impl Routes {
    pub(crate) async fn open(
        bootstrap: &str,
        settings: &Settings,
        topic: &str,
    ) -> Result<Self, ClientError> {
        let mut routes = Self {
            topic: topic.to_owned(),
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
        let topics = std::slice::from_ref(&self.topic);
        let found = current_leaders(&servers.join(","), &self.settings, topics).await;
        self.refreshed_at = clock::now();
        self.leaders = found?.into_iter().map(|((_, index), leader)| (index, leader)).collect();
        self.brokers.extend(self.leaders.values().flatten().cloned());
        Ok(())
    }

    /// Whether the last attempt to load metadata is at least this old.
    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        clock::now() >= self.refreshed_at + age
    }

    pub(crate) fn partitions(&self) -> Vec<i32> {
        self.leaders.keys().copied().collect()
    }

    pub(crate) fn leader(&self, partition: i32) -> Option<&str> {
        self.leaders.get(&partition)?.as_deref()
    }

    /// Marks the leader as unknown until the next refresh.
    pub(crate) fn forget_leader(&mut self, partition: i32) {
        self.leaders.entry(partition).and_modify(|leader| *leader = None);
    }

    /// Fails if the topic has no such partition.
    pub(crate) fn check(&self, partition: i32) -> Result<(), ClientError> {
        if self.leaders.contains_key(&partition) {
            return Ok(());
        }
        let (topic, last) = (&self.topic, self.leaders.len().saturating_sub(1));
        Err(ErrorKind::InvalidInput.with(format!(
            "topic {topic} has no partition {partition}; its partitions are 0 to {last}"
        )))
    }

    /// Takes the idle connection to a broker or opens one. The future does not borrow `self`.
    pub(crate) fn connect(
        &mut self,
        address: &str,
    ) -> impl Future<Output = Result<Connection, ClientError>> + use<> {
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
