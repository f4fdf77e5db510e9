//! The utilization that simulated brokers see, since simulated work takes no time.

use broker::server::Utilization;
use runtime::clock::Nanos;
use std::time::Duration;

/// Alternates between saturation and idleness, so that partitions and connections keep changing
/// shards. The idle phases are long enough for the policy's first two delays.
#[must_use]
pub fn alternating() -> Utilization {
    let at = |now: Nanos| f64::from(matches!(now.0 / 1_000_000 % 2_200, 0..120 | 700..820));
    Utilization::Scripted(at, Duration::from_millis(10))
}
