//! Paces a client's new connections to each broker that has rejected one for their rate.
//!
//! Amazon MSK admits 100 IAM connections a second on a broker, or four on a small one, and fails
//! the authentication of the others. It does not reveal the limit, so the client takes it from the
//! connections that were admitted in the second before a rejection. All threads of a client share
//! this state. No connection waits until a broker has rejected one.
#![allow(clippy::disallowed_types)]

use runtime::clock::{self, Nanos};
use runtime::{random, timer};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The period over which a broker counts connections, and so the backoff after a rejection.
const WINDOW: Duration = Duration::from_secs(1);
/// Each wait is longer by a random part of this time.
const JITTER: Duration = Duration::from_millis(100);
/// After a backoff, connections start at this share of the admitted rate.
const RESUMED_SHARE: f64 = 0.8;
/// The rate has doubled this long after the backoff. It grows with the fourth power of the time, so
/// it stays near the limit at first, and soon leaves an estimate that was too low.
const DOUBLED_AFTER_S: f64 = 5.0;

/// The pace of the connections to each broker, by HOST:PORT.
#[derive(Default)]
pub(crate) struct ConnectionPacer(Mutex<BTreeMap<String, BrokerPace>>);

#[derive(Default)]
struct BrokerPace {
    /// The times of the latest admissions, which span at most `WINDOW`.
    admissions: VecDeque<Nanos>,
    /// The estimated limit. It is 0 while the broker has admitted nothing near a rejection.
    admitted_per_s: usize,
    rejected_at: Option<Nanos>,
    next_turn_at: Nanos,
}

impl BrokerPace {
    /// Takes the turn to connect, or returns the time of the next one. A waiting connection
    /// reserves no turn, so one that is cancelled delays no other.
    fn take_turn(&mut self, now: Nanos) -> Result<(), Nanos> {
        let Some(rejected_at) = self.rejected_at else { return Ok(()) };
        if now < self.next_turn_at {
            return Err(self.next_turn_at);
        }
        if self.admitted_per_s > 0 {
            let resumed_s = now.since(rejected_at + WINDOW) as f64 / 1e9;
            let growth = 1.0 + (resumed_s / DOUBLED_AFTER_S).powi(4);
            let per_s = self.admitted_per_s as f64 * RESUMED_SHARE * growth;
            // A turn that passed during the jitter of the waiting connections is still available.
            let unused_from = Nanos(now.0.saturating_sub(JITTER.as_nanos() as u64));
            self.next_turn_at =
                self.next_turn_at.max(unused_from) + Duration::from_secs_f64(per_s.recip());
        }
        Ok(())
    }

    fn on_admitted(&mut self, now: Nanos) {
        while self.admissions.pop_front_if(|at| *at + WINDOW <= now).is_some() {}
        self.admissions.push_back(now);
        // The responses to a burst of connections arrive in any order.
        self.admitted_per_s = self.admitted_per_s.max(self.admissions.len());
    }

    fn on_rejected(&mut self, now: Nanos) {
        let admitted = self.admissions.iter().filter(|at| now < **at + WINDOW).count();
        // Other clients may have used up this window, so the estimate falls at most by half.
        self.admitted_per_s = admitted.max(self.admitted_per_s.div_ceil(2));
        (self.rejected_at, self.next_turn_at) = (Some(now), now + WINDOW);
    }
}

impl ConnectionPacer {
    fn brokers(&self) -> MutexGuard<'_, BTreeMap<String, BrokerPace>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the client may open a connection to this broker.
    pub(crate) async fn until_turn(&self, address: &str) {
        let take_turn = || self.brokers().get_mut(address)?.take_turn(clock::now()).err();
        while let Some(at) = take_turn() {
            let jitter = Duration::from_nanos(random::seed() % JITTER.as_nanos() as u64);
            timer::sleep_until(at + jitter).await;
        }
    }

    /// Records that a broker has authenticated a new connection.
    pub(crate) fn on_admitted(&self, address: &str) {
        self.brokers().entry(address.to_owned()).or_default().on_admitted(clock::now());
    }

    /// Records that a broker has rejected a connection for the rate. Returns whether it is the first.
    pub(crate) fn on_rejected(&self, address: &str) -> bool {
        let mut brokers = self.brokers();
        let broker = brokers.entry(address.to_owned()).or_default();
        let is_first = broker.rejected_at.is_none();
        broker.on_rejected(clock::now());
        is_first
    }

    /// When this broker last admitted a connection.
    pub(crate) fn admitted_at(&self, address: &str) -> Option<Nanos> {
        self.brokers().get(address)?.admissions.back().copied()
    }

    /// When a broker that limits connections last admitted or rejected one.
    pub(crate) fn limited_at(&self) -> Option<Nanos> {
        let latest =
            |broker: &BrokerPace| broker.admissions.back().copied().max(Some(broker.rejected_at?));
        self.brokers().values().filter_map(latest).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens connections to a broker with this limit, of which other clients have just taken
    /// `taken`. Returns the seconds that they need, and the number of rejections.
    fn open(connections: usize, limit_per_s: usize, taken: usize) -> (f64, usize) {
        let (mut pace, mut now, mut rejections) = (BrokerPace::default(), Nanos(0), 0);
        let mut admitted = vec![now; taken];
        while admitted.len() < taken + connections {
            let in_window = admitted.iter().filter(|at| now < **at + WINDOW).count();
            match pace.take_turn(now) {
                Err(at) => now = at,
                Ok(()) if in_window < limit_per_s => {
                    admitted.push(now);
                    pace.on_admitted(now);
                }
                Ok(()) => {
                    rejections += 1;
                    pace.on_rejected(now);
                }
            }
        }
        (now.0 as f64 / 1e9, rejections)
    }

    #[test]
    fn connections_do_not_wait_until_one_is_rejected() {
        assert_eq!(open(1000, 1000, 0), (0.0, 0));
    }

    #[test]
    fn paced_connections_use_most_of_the_limit_and_are_seldom_rejected() {
        for (limit_per_s, taken) in [(4, 0), (4, 4), (100, 0), (100, 100), (100, 98)] {
            let (seconds, rejections) = open(40 * limit_per_s, limit_per_s, taken);
            assert!(seconds < 70.0 && rejections < 20, "{limit_per_s}: {seconds} s, {rejections}");
        }
    }
}
