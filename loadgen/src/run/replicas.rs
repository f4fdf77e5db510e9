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

const LOOK_EVERY: Duration = Duration::from_millis(200);
const BROKERS_ASKED: usize = 3;

/// Polls metadata to count leader changes and to find the smallest ISR.
pub(crate) struct ReplicaMonitor<'l> {
    layout: &'l Layout,
    /// Of each slot, the latest epoch of its leader.
    epochs: RefCell<Vec<Option<LeaderEpoch>>>,
    found: RefCell<Option<CopiesFound>>,
    seen_at: Cell<Nanos>,
}

impl<'l> ReplicaMonitor<'l> {
    pub(crate) fn of(layout: &'l Layout) -> Self {
        let epochs = RefCell::new(vec![None; layout.slots()]);
        Self { layout, epochs, found: RefCell::default(), seen_at: Cell::default() }
    }

    /// Looks while `watching`, by several brokers: the one that a fault meets is silent, or tells how it was. Where no fault
    /// is asked for there is nothing to see.
    pub(crate) async fn watch(&self, args: &Args, servers: &str, watching: &Cell<bool>) {
        if args.fault.is_empty() {
            return;
        }
        let settings = args.client();
        let look = async {
            let cluster = loop {
                match Cluster::open(servers, &settings).await {
                    Ok(cluster) => break cluster,
                    Err(_) => timer::sleep(LOOK_EVERY).await,
                }
            };
            let some = cluster.nodes().iter().take(BROKERS_ASKED);
            runtime::all(some.map(|node| self.watch_by(&node.address, &settings)).collect()).await;
        };
        let over = async {
            while watching.get() {
                timer::sleep(LOOK_EVERY).await;
            }
        };
        runtime::race(look, over).await;
        if let Some(found) = self.found.borrow_mut().as_mut() {
            found.unseen_s = clock::now().since(self.seen_at.get()) as f64 / 1e9;
        }
    }

    /// Asks one broker, for ever.
    async fn watch_by(&self, address: &str, settings: &Settings) {
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let topics = self.layout.topics.iter().map(topic).collect();
        let request = MetadataRequest { topics: Some(topics), ..Default::default() };
        loop {
            if let Ok(mut connection) = Connection::open(address, settings).await {
                while let Ok(told) = connection.ask::<_, MetadataResponse>(&request).await {
                    told.topics.iter().for_each(|topic| self.see(topic));
                    timer::sleep(LOOK_EVERY).await;
                }
            }
            timer::sleep(LOOK_EVERY).await;
        }
    }

    fn see(&self, topic: &MetadataTopic) {
        let name = topic.name.as_deref().unwrap_or_default();
        for one in &topic.partitions {
            if let Some(slot) = self.layout.slot_of(name, one.partition_index) {
                self.see_one(slot, one);
            }
        }
    }

    fn see_one(&self, slot: usize, one: &MetadataPartition) {
        let mut found = self.found.borrow_mut();
        let copies = one.replica_nodes.len();
        self.seen_at.set(clock::now());
        let found =
            found.get_or_insert(CopiesFound { in_sync_min: copies, ..CopiesFound::default() });
        found.copies = found.copies.max(copies);
        found.in_sync_min = found.in_sync_min.min(one.isr_nodes.len());
        let Some(epoch) = one.leader_epoch else { return };
        let known = &mut self.epochs.borrow_mut()[slot];
        // Who was cut off may tell an older one.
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
