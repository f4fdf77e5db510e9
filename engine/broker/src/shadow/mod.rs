//! Shadow mode: a read-only broker that replicates all topics of another Kafka-compatible cluster.
//!
//! Batches keep their offsets and epochs. The shadow never changes the source, and never deletes a
//! topic because it has disappeared there.

mod access;
mod hidden_topics;
mod metadata_log;
pub(crate) mod promotion;
mod source;
mod topics;

use crate::error::BrokerError;
use crate::replication::replica_fetcher::ReplicaFetcher;
use crate::replication::source::FetcherId;
use crate::replication::source_view::{self, View};
use crate::shard::shard::Shard;
use client::{Cluster, Settings};
use config::logging::{info, warning};
use partition::FetchMode;
use runtime::clock::{self, Nanos};
use runtime::{spawn, timer};
use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// The interval at which the source's metadata is refreshed. A fetch error triggers an earlier
/// refresh.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between two refreshes.
const REFRESH_BACKOFF: Duration = Duration::from_millis(200);
/// The interval at which a persistent error is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Mirrors this shard's partitions until the broker stops. Shard 0 also mirrors the topics and
/// their settings.
pub(crate) async fn follow(shard: Rc<Shard>) {
    let Some(of) = &shard.node.config.shadow else { return };
    let settings = Settings {
        client_id: format!("weir-shadow-{}", shard.node.id().0),
        security: std::sync::Arc::clone(&of.security),
        ..Settings::default()
    };
    let (view, mut topics) = (Rc::new(View::default()), topics::Topics::default());
    let (mut cluster, mut log_at) = (None, Nanos(0));
    let mut access = access::AccessCopy::default();
    // Without complete source metadata the lag is unknown, which counts as at least one record.
    let is_blind = Cell::new(false);
    let set_blind =
        |now: bool| shard.node.shadow.lags_by(i64::from(now) - i64::from(is_blind.replace(now)));
    set_blind(true);
    while !shard.is_stopping() {
        let looks = refresh(&shard, &settings, &mut cluster, &mut topics, &mut access, &view);
        let looked = source_view::await_source(&shard, pin!(looks), || set_blind(true)).await;
        if let Err(why) = &looked {
            cluster = None;
            if shard.id() == 0 && clock::now() >= log_at {
                log_at = clock::now() + LOG_INTERVAL;
                warning!(
                    "The shadow cannot replicate from the source cluster; retrying.",
                    source = of.servers,
                    error = why
                );
            }
        }
        set_blind(!matches!(looked, Ok(true)));
        timer::sleep(REFRESH_BACKOFF).await;
        let is_stale = || view.is_stale.take().then_some(());
        timer::before(Some(clock::now() + REFRESH_INTERVAL), view.changed.until(is_stale)).await;
    }
}

/// Refreshes the source's metadata, and starts a fetcher for each new source broker. Returns false
/// if a topic's metadata or settings had an error.
async fn refresh(
    shard: &Rc<Shard>,
    settings: &Settings,
    cluster: &mut Option<Cluster>,
    topics: &mut topics::Topics,
    access: &mut access::AccessCopy,
    view: &Rc<View>,
) -> Result<bool, BrokerError> {
    let of = shard.node.config.shadow.as_ref().expect("the broker is a shadow");
    let cluster = match cluster {
        Some(cluster) => cluster,
        None => cluster.insert(Cluster::open(&of.servers, settings).await?),
    };
    let (source, is_all) = source::fetch_metadata(cluster).await?;
    if source.cluster_id == shard.node.own_cluster_id {
        return Err(BrokerError::Configuration(
            "weir.shadow.of points to this broker itself; set it to another cluster".to_owned(),
        ));
    }
    // The cluster ID must not change. If the source was lost and a new cluster has its address,
    // this shadow holds the only remaining data.
    let known = view.source.borrow().cluster_id.clone();
    if known.is_empty() {
        topics::check(shard, &source.cluster_id).await?;
    } else if known != source.cluster_id {
        return Err(BrokerError::Configuration(format!(
            "the source is now cluster {}, but this broker is a shadow of {known}",
            source.cluster_id
        )));
    }
    // ACLs come first, so that no topic is served without them.
    access.sync(shard, cluster, &source.cluster_id).await?;
    if shard.id() == 0 {
        topics.take_over(shard, cluster, &source).await?;
    }
    for (broker, address) in &source.brokers {
        let id = FetcherId { broker: *broker, number: 0 };
        if view.fetchers.borrow_mut().insert(id) {
            if shard.id() == 0 {
                info!(
                    "Started replicating from a source broker.",
                    source_broker = broker,
                    address = address
                );
            }
            spawn(ReplicaFetcher::run(
                Rc::clone(shard),
                Rc::clone(view),
                settings.clone(),
                id,
                FetchMode::Client,
            ));
        }
    }
    view.update(shard, source);
    Ok(is_all && topics.is_complete(shard))
}
