//! A scripted CPU utilization for the shards of simulated brokers, which is needed because
//! simulated work takes no time.

use broker::server::Utilization;
use runtime::clock::Nanos;
use std::time::Duration;

/// A scripted CPU utilization that alternates between saturation and idleness, so that partitions
/// and connections keep changing shards. The idle phases outlast the first two delays after which
/// the scaling policy reduces the number of active shards.
#[must_use]
pub fn alternating() -> Utilization {
    let at = |now: Nanos| f64::from(matches!(now.0 / 1_000_000 % 2_200, 0..120 | 700..820));
    Utilization::Scripted(at, Duration::from_millis(10))
}
