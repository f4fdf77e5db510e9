//! The utilization that simulated brokers see, since simulated work takes no time.

use broker::server::Utilization;
use runtime::clock::Nanos;
use std::time::Duration;

/// Alternates between saturation and idleness, so that partitions and connections keep changing
/// shards. The idle phase is long enough for the policy's first two delays.
#[must_use]
pub fn alternating() -> Utilization {
    let at = |now: Nanos| if now.0 / 1_000_000 % 1_100 < 120 { 1.0 } else { 0.0 };
    Utilization::Scripted(at, Duration::from_millis(10))
}
