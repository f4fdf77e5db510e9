//! Runs a replica fetcher for each broker that leads partitions which this shard follows.

use crate::cluster::controllers;
use crate::replication::replica_fetcher::ReplicaFetcher;
use crate::replication::source::{Source, SourcePartition};
use crate::replication::source_view::View;
use crate::shard::partition_watch::PartitionWatch;
use crate::shard::shard::Shard;
use metadata::image::MetadataImage;
use model::{BrokerId, TopicPartition};
use partition::FetchMode;
use runtime::{Slice, spawn};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// Starts a replica fetcher for each leader that this shard follows, and updates the fetchers' list
/// of partitions when the metadata changes or a partition moves between shards.
pub(crate) async fn follow(shard: Rc<Shard>) {
    let member = shard.node.config.member.as_ref().expect("only members follow");
    let (view, mut watch) = (Rc::new(View::default()), PartitionWatch::default());
    // The number of followed partitions of each leader.
    let (mut source, mut counts) = (Source::default(), BTreeMap::<i32, usize>::new());
    loop {
        let (image, placement) =
            (Arc::clone(&shard.membership.applied.borrow()), shard.routes.version());
        let ids = watch.advance(&shard, &image).unwrap_or_else(|| {
            let own = image.by_id.values().flat_map(|topic| shard.own(topic));
            own.chain(source.partitions.keys().copied()).collect()
        });
        let mut slice = Slice::begin();
        for id in ids {
            let followed = followed(&shard, &image, id);
            if source.partitions.get(&id) != followed.as_ref() {
                if let Some(old) = source.partitions.remove(&id) {
                    counts.entry(old.leader).and_modify(|count| *count -= 1);
                }
                if let Some(new) = followed {
                    *counts.entry(new.leader).or_default() += 1;
                    source.partitions.insert(id, new);
                }
            }
            slice.yield_if_over().await;
        }
        counts.retain(|_, count| *count > 0);
        let address = |id: &i32| {
            let (host, port) =
                image.brokers.get(&BrokerId(*id))?.endpoints.get(&member.listener)?;
            Some((*id, format!("{host}:{port}")))
        };
        source.brokers = counts.keys().filter_map(address).collect();
        view.update(&shard, source.clone());
        for &leader in source.brokers.keys() {
            if view.fetchers.borrow_mut().insert(leader) {
                let (shard, view) = (Rc::clone(&shard), Rc::clone(&view));
                let settings = controllers::settings_by(&shard, &member.to_brokers);
                spawn(ReplicaFetcher::run(shard, view, settings, leader, FetchMode::Replica));
            }
        }
        let is_new = || {
            let is_same = Arc::ptr_eq(&image, &shard.membership.applied.borrow());
            (!is_same || placement != shard.routes.version()).then_some(())
        };
        shard.membership.changed.until(is_new).await;
    }
}

/// The leadership of a partition, if this shard is to follow it.
fn followed(shard: &Shard, image: &MetadataImage, id: TopicPartition) -> Option<SourcePartition> {
    let topic = image.by_id.get(&id.topic_id).filter(|topic| shard.has(topic, id))?;
    let placed = topic.placed(id.partition.0)?;
    let is_led_elsewhere =
        placed.leader != shard.node.id() && image.brokers.contains_key(&placed.leader);
    is_led_elsewhere.then(|| SourcePartition {
        topic: topic.name.clone(),
        leader: placed.leader.0,
        leader_epoch: Some(placed.leader_epoch),
    })
}
