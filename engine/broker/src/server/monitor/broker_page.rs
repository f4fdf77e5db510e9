//! The broker's part of `/metrics`: requests, traffic, partitions and shards.

use crate::coordinators::transactions::TransactionLog;
use crate::network::connection_limits::Scope;
use crate::observe::metrics::{label, put_header, put_metric};
use crate::observe::topic_traffic::{Counts, TrafficTotals};
use crate::observe::{request_counts, stages};
use crate::remote_storage::metrics::{self as remote_metrics, TierFigures};
use crate::server::monitor::directory_page;
use crate::server::monitor::shard_link::ShardLink;
use crate::server::monitor::status::Status;
use crate::shard::node::Node;
use crate::shard::shard::Shard;
use client::isr;
use coordinator::TransactionCoordinator;
use metadata::image::{MetadataImage, NO_LEADER, PartitionImage};
use model::{BrokerId, TopicId};
use runtime::clock;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// The figures that only a shard's own thread can read.
struct ShardFigures {
    image: Arc<MetadataImage>,
    active_shards: usize,
    traffic: Vec<(TopicId, Counts)>,
    unavailable: usize,
    replica_bytes: u64,
    follower_lag: i64,
    oldest_transaction_ms: Option<i64>,
    tier: TierFigures,
}

/// The latest figures of each shard, and the traffic that they have reported so far.
pub(super) struct BrokerPage {
    link: Rc<ShardLink>,
    shards: RefCell<Vec<Option<ShardFigures>>>,
    traffic: RefCell<TrafficTotals>,
    /// The text of the partition counts, and the metadata image that they were counted in.
    partition_counts: RefCell<(String, Weak<MetadataImage>)>,
}

fn figures_of(shard: &Shard) -> ShardFigures {
    let logs = shard.coordinators::<TransactionLog>();
    let loaded = logs.iter().filter(|log| log.is_loaded());
    let mut figures = ShardFigures {
        image: shard.image(),
        tier: TierFigures::default(),
        active_shards: shard.routes.active_shards(),
        traffic: shard.traffic.drain(),
        unavailable: shard.logs.refusals().len(),
        replica_bytes: 0,
        follower_lag: 0,
        oldest_transaction_ms: loaded
            .filter_map(|log| log.peek(TransactionCoordinator::oldest_start_ms))
            .min(),
    };
    // Running totals would cost every append, so a scrape visits each replica once.
    let is_in_cluster = shard.node.is_in_cluster();
    shard.visit_hosted(|hosted| {
        figures.unavailable += usize::from(hosted.log.is_offline());
        figures.tier.add(hosted);
        if is_in_cluster {
            figures.replica_bytes += hosted.log.size_bytes();
        }
        figures.follower_lag = figures.follower_lag.max(hosted.follower_lag());
    });
    figures
}

impl BrokerPage {
    pub(super) fn new(link: Rc<ShardLink>) -> Self {
        let shards = RefCell::new((0..link.shards()).map(|_| None).collect());
        Self { link, shards, traffic: RefCell::default(), partition_counts: RefCell::default() }
    }

    pub(super) async fn refresh(self: Rc<Self>) {
        let page = &*self;
        let refresh_one = |to: usize| async move {
            let figures = page.link.call(to, |shard| async move { figures_of(&shard) }).await;
            page.traffic.borrow_mut().add(&figures.image, &figures.traffic);
            page.shards.borrow_mut()[to] = Some(figures);
        };
        runtime::all((0..self.link.shards()).map(refresh_one).collect()).await;
    }

    pub(super) fn put(&self, status: &Status, node: &Node, out: &mut String) {
        put_metric(out, "weir_broker_fenced", u8::from(Status::is_fenced(node)));
        put_metric(out, "weir_metadata_age_seconds", status.metadata_age(node).as_secs_f64());
        put_metric(out, "weir_metadata_stale", u8::from(status.is_stale(node)));
        put_connections(node, out);
        directory_page::put(node, out);
        request_counts::put_counts(&node.requests, out);
        node.apis.put(out);
        node.security.put(out);
        node.quota_meters.put(out);
        self.traffic.borrow().put(out);
        self.put_shard_figures(node, out);
        node.cluster.put(out);
        node.scrub.put(node.config.scrub_interval, out);
        node.dead_letters.put(out);
        if node.is_shadow() {
            node.shadow.put(out);
        }
        stages::put_histograms(&node.stages, out);
        put_header(out, "weir_shard_busy_seconds_total");
        for (shard, pulse) in status.pulses.iter().enumerate() {
            let busy_s = pulse.busy.get().map_or(0.0, |busy| busy.total().as_secs_f64());
            let _ = writeln!(out, "weir_shard_busy_seconds_total{{shard=\"{shard}\"}} {busy_s}");
        }
    }

    /// Writes the metrics that the shards have reported. They are absent until the broker serves,
    /// because it knows no partition leaders before that.
    fn put_shard_figures(&self, node: &Node, out: &mut String) {
        let shards = self.shards.borrow();
        let all = || shards.iter().flatten();
        let Some(first) = all().next() else { return };
        node.scaling.put(shards.len(), first.active_shards, out);
        remote_metrics::put(node, &all().map(|one| &one.tier).collect::<Vec<_>>(), out);
        let (counts, counted_in) = &mut *self.partition_counts.borrow_mut();
        if counted_in.as_ptr() != Arc::as_ptr(&first.image) {
            counts.clear();
            put_partitions(&first.image, node.id(), counts);
            *counted_in = Arc::downgrade(&first.image);
        }
        out.push_str(counts);
        let unavailable: usize = all().map(|one| one.unavailable).sum();
        put_metric(out, "weir_partitions_refused", unavailable);
        if node.is_in_cluster() {
            put_metric(out, "weir_replica_bytes", all().map(|one| one.replica_bytes).sum::<u64>());
        } else {
            put_metric(out, "weir_cluster_partitions_offline", unavailable);
        }
        let lag = all().map(|one| one.follower_lag).max().unwrap_or(0);
        put_metric(out, "weir_replica_lag_records_max", lag);
        let oldest_ms = all().filter_map(|one| one.oldest_transaction_ms).min();
        let age_ms = oldest_ms.map_or(0, |at| clock::unix_ms().saturating_sub(at).max(0));
        put_metric(out, "weir_transaction_oldest_seconds", age_ms as f64 / 1000.0);
    }
}

fn put_connections(node: &Node, out: &mut String) {
    put_metric(out, "weir_connections", node.open_files.connections());
    put_metric(out, "weir_connections_max", node.open_files.connections_max());
    put_header(out, "weir_listener_connections");
    for (at, listener) in node.listeners.iter().enumerate() {
        let (name, open) = (label(&listener.name), node.peers.open(Scope::Listener(at)));
        let _ = writeln!(out, "weir_listener_connections{{listener=\"{name}\"}} {open}");
    }
}

/// Writes the counts of this broker's partitions, such as the led and the under-replicated ones.
fn put_partitions(image: &MetadataImage, me: BrokerId, out: &mut String) {
    let topics = image.by_id.values();
    let all = topics.flat_map(|topic| topic.partitions.iter().map(|one| (topic.in_sync_min, one)));
    let here: Vec<_> = all.filter(|(_, one)| one.replicas.contains(&me)).collect();
    let led = |is_counted: &dyn Fn(usize, &PartitionImage) -> bool| {
        here.iter().filter(|(min, one)| one.leader == me && is_counted(*min, one)).count()
    };
    let fsyncs = |id: &BrokerId| {
        *id == me || image.brokers.get(id).is_some_and(|broker| broker.reports_durable_offsets)
    };
    let rack = |id: &BrokerId| image.brokers.get(id)?.rack.as_deref();
    // While only some brokers have a rack, the balancer repairs nothing either.
    let unfenced = image.brokers.values().filter(|one| !one.is_fenced);
    let racks: Option<BTreeSet<&str>> = unfenced.map(|one| one.rack.as_deref()).collect();
    let violates_racks = |one: &PartitionImage| {
        let used = || one.replicas.iter().map(rack).collect::<BTreeSet<_>>().len();
        racks.as_ref().is_some_and(|racks| used() < racks.len().min(one.replicas.len()))
    };
    for (name, count) in [
        ("weir_partitions", here.len()),
        ("weir_partitions_led", led(&|_, _| true)),
        (
            "weir_partitions_under_replicated",
            led(&|_, one| isr::is_under_replicated(&one.replicas, &one.in_sync)),
        ),
        (
            "weir_partitions_under_min_in_sync",
            led(&|min, one| isr::is_under_min(min, &one.replicas, &one.in_sync)),
        ),
        (
            "weir_partitions_at_min_in_sync",
            led(&|min, one| one.in_sync.len() == isr::effective_min(min, &one.replicas)),
        ),
        ("weir_partitions_with_unsynced_copies", led(&|_, one| !one.in_sync.iter().all(fsyncs))),
        ("weir_partitions_rack_violations", led(&|_, one| violates_racks(one))),
        (
            "weir_partitions_leaderless",
            here.iter().filter(|(_, one)| one.leader == NO_LEADER).count(),
        ),
    ] {
        put_metric(out, name, count);
    }
}
