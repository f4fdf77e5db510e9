//! Counts connections per address and per listener, and limits their creation rate.
//!
//! Shards share this state behind a lock, which they take only when a connection opens or closes.
#![allow(clippy::disallowed_types)]

use config::Config;
use metadata::broker_settings::{CONNECTION_RATE, LISTENER_PREFIX, PER_IP, PER_IP_OVERRIDES};
use metadata::image::MetadataImage;
use model::address_limits::address_limits;
use runtime::clock::Nanos;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The scope of a connection limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Address(IpAddr),
    Listener(usize),
}

/// The open connections and the connection rates of all shards.
pub(crate) struct ConnectionLimits {
    broker_rate: Rate,
    listener_rates: Vec<Rate>,
    connections: Mutex<BTreeMap<Scope, usize>>,
}

/// One connection that counts against the limit of an address or a listener. Dropping it lowers the
/// count.
pub(crate) struct ConnectionPermit {
    peers: Arc<ConnectionLimits>,
    scope: Scope,
}

/// A limit on new connections per second.
#[derive(Default)]
struct Rate {
    /// When the next connection would start if all were evenly spaced at the limit.
    next: Mutex<Nanos>,
}

/// The connection limit of an address. A dynamic setting replaces the configured one.
pub(crate) fn address_limit(config: &Config, image: &MetadataImage, address: IpAddr) -> usize {
    let dynamic = |name| image.dynamic.get(name).map(|set| set.value.as_str());
    let is_address = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical() == address);
    let own = match dynamic(PER_IP_OVERRIDES).and_then(|list| address_limits(list).ok()) {
        Some(limits) => limits.into_iter().rfind(|(host, _)| is_address(host)).map(|(_, n)| n),
        None => config.per_ip_overrides.get(&address).copied(),
    };
    own.or_else(|| dynamic(PER_IP)?.trim().parse().ok()).unwrap_or(config.connections_per_ip_max)
}

impl Rate {
    /// Reserves the start time of a connection that arrives `now`. It starts at once unless the
    /// last second's quota is used up.
    fn begins_at(&self, per_second_max: usize, now: Nanos) -> Nanos {
        let distance = Duration::from_secs(1) / per_second_max as u32;
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        let in_order = if next.since(now) > 0 { *next } else { now };
        *next = in_order + distance;
        // This allows a burst of one second's connections.
        let ahead = Duration::from_secs(1).saturating_sub(distance).as_nanos() as u64;
        Nanos(in_order.0.saturating_sub(ahead)).max(now)
    }
}

impl ConnectionLimits {
    pub(crate) fn new(config: &Config) -> Arc<Self> {
        let listeners = config.listener_limits.iter();
        Arc::new(Self {
            broker_rate: Rate::default(),
            listener_rates: listeners.map(|_| Rate::default()).collect(),
            connections: Mutex::default(),
        })
    }

    /// When the rates of the broker and of its listener let a new connection start.
    pub(crate) fn begins_at(
        &self,
        config: &Config,
        image: &MetadataImage,
        listener: usize,
        now: Nanos,
    ) -> Nanos {
        let of_broker =
            image.dynamic_value(CONNECTION_RATE).unwrap_or(config.connections_per_s_max);
        let of_listener = listener_limit(config, image, listener, CONNECTION_RATE)
            .unwrap_or(config.listener_limits[listener].connections_per_s_max);
        self.broker_rate
            .begins_at(of_broker, now)
            .max(self.listener_rates[listener].begins_at(of_listener, now))
    }

    /// The number of open connections in a scope.
    pub(crate) fn open(&self, scope: Scope) -> usize {
        let connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.get(&scope).copied().unwrap_or(0)
    }

    /// Counts one more connection, unless the scope has reached `limit`.
    pub(crate) fn connect(
        self: &Arc<Self>,
        scope: Scope,
        limit: usize,
    ) -> Option<ConnectionPermit> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if connections.get(&scope).copied().unwrap_or(0) >= limit {
            return None;
        }
        *connections.entry(scope).or_default() += 1;
        Some(ConnectionPermit { peers: Arc::clone(self), scope })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let connections = self.peers.connections.lock();
        let mut connections = connections.unwrap_or_else(PoisonError::into_inner);
        if let Some(open) = connections.get_mut(&self.scope) {
            *open -= 1;
            if *open == 0 {
                connections.remove(&self.scope);
            }
        }
    }
}

/// The dynamic value of a limit for one listener.
pub(crate) fn listener_limit(
    config: &Config,
    image: &MetadataImage,
    listener: usize,
    setting: &str,
) -> Option<usize> {
    let listener = config.listeners[listener].name.to_ascii_lowercase();
    image.dynamic_value(&format!("{LISTENER_PREFIX}{listener}.{setting}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_rate_allows_a_burst_of_one_second() {
        let peers = Rate::default();
        let now = Nanos(5_000_000_000);
        let waits: Vec<u64> =
            (0..13).map(|_| peers.begins_at(10, now).since(now) / 1_000_000).collect();
        assert_eq!(waits, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 100, 200, 300]);
        // A second later, the three delayed connections have started and seven more are allowed.
        let later = now + Duration::from_secs(1);
        let waits: Vec<u64> =
            (0..8).map(|_| peers.begins_at(10, later).since(later) / 1_000_000).collect();
        assert_eq!(waits, [0, 0, 0, 0, 0, 0, 0, 100]);
        let unbounded = Rate::default();
        assert!((0..100_000).all(|_| unbounded.begins_at(i32::MAX as usize, now) == now));
    }

    #[test]
    fn per_address_connection_limit_is_enforced_and_closing_all_connections_clears_the_counts() {
        let peers = ConnectionLimits::new(&Config::from_pairs([]).unwrap());
        let address = Scope::Address([10, 0, 0, 1].into());
        assert!(peers.connect(Scope::Listener(1), 0).is_none());
        let (one, two) = (peers.connect(address, 2), peers.connect(address, 2));
        assert!(one.is_some() && two.is_some() && peers.connect(address, 2).is_none());
        assert!(peers.connect(Scope::Listener(0), 2).is_some());
        drop(one);
        assert!(peers.connect(address, 2).is_some());
        drop(two);
        assert!(peers.connections.lock().unwrap().is_empty());
    }
}
