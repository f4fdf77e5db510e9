//! Checks before a run that the partition leaders are reachable at their advertised addresses.

use crate::exit::Failure;
use crate::workers::layout::Layout;
use crate::workers::leaders::KnownLeaders;
use client::{Connection, Settings, within};
use runtime::{clock, timer};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The time that a cluster has to replace a leader that has just failed. It exceeds Kafka's default
/// `broker.session.timeout.ms`.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(12);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_millis(250);

/// Returns the run's partition layout once every leader accepts a connection, and refreshes the
/// leaders until then. `may_fail_over` is false for topics with one replica, whose leaders cannot
/// change.
pub(crate) async fn with_reachable_leaders(
    layout: Layout,
    servers: &str,
    settings: &Settings,
    may_fail_over: bool,
) -> Result<Layout, Failure> {
    let mut current = layout.clone();
    let known = KnownLeaders::new(servers, settings.clone(), &Arc::new(layout));
    let until = clock::now() + FAILOVER_TIMEOUT;
    loop {
        let leaders: BTreeSet<&String> = current.leaders.iter().collect();
        let failure = RefCell::new(None);
        let connect = async |address: &&String| {
            let opened = within(CONNECT_TIMEOUT, Connection::open(address, settings)).await;
            if let Some(why) = opened
                .map_or(Some("it did not respond".to_owned()), |one| one.err().map(String::from))
            {
                failure.replace(Some(((*address).clone(), why)));
            }
        };
        runtime::all(leaders.iter().map(&connect).collect()).await;
        let Some((address, why)) = failure.into_inner() else { return Ok(current) };
        if !may_fail_over || clock::now() >= until {
            return Err(Failure::unreachable(format!(
                "the bootstrap server responds, but a partition leader is unreachable at its \
                 advertised address {address} ({why}); set the broker's advertised.listeners to an \
                 address that this machine can reach, or start that broker"
            )));
        }
        timer::sleep(BACKOFF).await;
        known.refresh().await;
        current.leaders.clone_from(&known.by_slot());
    }
}
