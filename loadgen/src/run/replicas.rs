//! Tracks leader changes and ISR sizes of the run's partitions during fault injection.

use crate::options::args::Args;
use crate::verdict::result::CopiesFound;
use crate::workers::layout::Layout;
use client::{Cluster, Connection, Settings};
use model::LeaderEpoch;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use wire::messages::{
    MetadataPartition, MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataTopic,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const BROKERS_POLLED: usize = 3;

/// Polls metadata to count leader changes and to find the smallest ISR.
pub(crate) struct ReplicaMonitor<'l> {
    layout: &'l Layout,
    /// The highest leader epoch seen for each partition.
    epochs: RefCell<Vec<Option<LeaderEpoch>>>,
    found: RefCell<Option<CopiesFound>>,
    seen_at: Cell<Nanos>,
}

impl<'l> ReplicaMonitor<'l> {
    pub(crate) fn of(layout: &'l Layout) -> Self {
        let epochs = RefCell::new(vec![None; layout.slots()]);
        Self { layout, epochs, found: RefCell::default(), seen_at: Cell::default() }
    }

    /// Polls metadata while `watching` is set, unless the run has no faults. It polls several
    /// brokers, because the one that a fault affects does not respond or returns stale metadata.
    pub(crate) async fn watch(&self, args: &Args, servers: &str, watching: &Cell<bool>) {
        if args.fault.is_empty() {
            return;
        }
        let settings = args.client();
        let look = async {
            let cluster = loop {
                match Cluster::open(servers, &settings).await {
                    Ok(cluster) => break cluster,
                    Err(_) => timer::sleep(POLL_INTERVAL).await,
                }
            };
            let some = cluster.nodes().iter().take(BROKERS_POLLED);
            runtime::all(some.map(|node| self.poll_broker(&node.address, &settings)).collect())
                .await;
        };
        let over = async {
            while watching.get() {
                timer::sleep(POLL_INTERVAL).await;
            }
        };
        runtime::race(look, over).await;
        if let Some(found) = self.found.borrow_mut().as_mut() {
            found.unseen_s = clock::now().since(self.seen_at.get()) as f64 / 1e9;
        }
    }

    /// Polls one broker until the future is dropped.
    async fn poll_broker(&self, address: &str, settings: &Settings) {
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let topics = self.layout.topics.iter().map(topic).collect();
        let request = MetadataRequest { topics: Some(topics), ..Default::default() };
        loop {
            if let Ok(mut connection) = Connection::open(address, settings).await {
                while let Ok(response) = connection.request::<_, MetadataResponse>(&request).await {
                    response.topics.iter().for_each(|topic| self.observe_topic(topic));
                    timer::sleep(POLL_INTERVAL).await;
                }
            }
            timer::sleep(POLL_INTERVAL).await;
        }
    }

    fn observe_topic(&self, topic: &MetadataTopic) {
        let name = topic.name.as_deref().unwrap_or_default();
        for one in &topic.partitions {
            if let Some(slot) = self.layout.slot_of(name, one.partition_index) {
                self.observe_partition(slot, one);
            }
        }
    }

    fn observe_partition(&self, slot: usize, one: &MetadataPartition) {
        let mut found = self.found.borrow_mut();
        let copies = one.replica_nodes.len();
        self.seen_at.set(clock::now());
        let found =
            found.get_or_insert(CopiesFound { in_sync_min: copies, ..CopiesFound::default() });
        found.copies = found.copies.max(copies);
        found.in_sync_min = found.in_sync_min.min(one.isr_nodes.len());
        let Some(epoch) = one.leader_epoch else { return };
        let known = &mut self.epochs.borrow_mut()[slot];
        // An isolated broker may return an older leader epoch.
        let risen = known.map_or(0, |known| epoch.0.saturating_sub(known.0));
        if risen >= 0 {
            found.elections += u64::from(risen > 0);
            *known = Some(epoch);
        }
    }

    pub(crate) fn found(self) -> Option<CopiesFound> {
        self.found.into_inner()
    }
}
