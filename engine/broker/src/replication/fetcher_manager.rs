//! Runs `num.replica.fetchers` replica fetchers for each broker that leads partitions which this shard follows.

use crate::cluster::controllers;
use crate::replication::replica_fetcher::ReplicaFetcher;
use crate::replication::source::{FetcherId, Source, SourcePartition};
use crate::replication::source_view::View;
use crate::shard::partition_watch::PartitionWatch;
use crate::shard::shard::Shard;
use metadata::image::MetadataImage;
use model::{BrokerId, TopicPartition};
use partition::FetchMode;
use runtime::{Slice, spawn};
use std::rc::Rc;
use std::sync::Arc;

/// Starts the replica fetchers for each leader that this shard follows, and updates the fetchers' list
/// of partitions when the metadata changes or a partition moves between shards.
pub(crate) async fn follow(shard: Rc<Shard>) {
    let member = shard.node.config.member.as_ref().expect("only members follow");
    let (view, mut watch) = (Rc::new(View::default()), PartitionWatch::default());
    let (mut source, mut per_leader) = (Source::default(), 0);
    loop {
        let (image, placement) =
            (Arc::clone(&shard.membership.applied.borrow()), shard.routes.version());
        let changed = watch.advance(&shard, &image);
        let is_resized = per_leader != shard.replica_fetchers(&image);
        if is_resized {
            (source, per_leader) = (Source::default(), shard.replica_fetchers(&image));
        }
        let ids = changed.filter(|_| !is_resized).unwrap_or_else(|| {
            let own = image.by_id.values().flat_map(|topic| shard.own(topic));
            own.chain(source.partitions.keys().copied()).collect()
        });
        let mut slice = Slice::begin();
        for id in ids {
            assign(&mut source, id, followed(&shard, &image, id), per_leader);
            slice.yield_if_over().await;
        }
        source.fetchers.retain(|_, count| *count > 0);
        let address = |id: &i32| {
            let (host, port) =
                image.brokers.get(&BrokerId(*id))?.endpoints.get(&member.listener)?;
            Some((*id, format!("{host}:{port}")))
        };
        source.brokers = source.fetchers.keys().map(|id| &id.broker).filter_map(address).collect();
        view.update(&shard, source.clone());
        for &id in source.fetchers.keys().filter(|id| source.address_for(**id).is_some()) {
            if view.fetchers.borrow_mut().insert(id) {
                let (shard, view) = (Rc::clone(&shard), Rc::clone(&view));
                let settings = controllers::settings_by(&shard, &member.to_brokers);
                spawn(ReplicaFetcher::run(shard, view, settings, id, FetchMode::Replica));
            }
        }
        let is_new = || {
            let is_same = Arc::ptr_eq(&image, &shard.membership.applied.borrow());
            (!is_same || placement != shard.routes.version()).then_some(())
        };
        shard.membership.changed.until(is_new).await;
    }
}

/// Records a partition's leadership. While its leader stays, so does its fetcher. Otherwise it goes to
/// the new leader's fetcher that has the fewest partitions.
fn assign(source: &mut Source, id: TopicPartition, new: Option<SourcePartition>, per_leader: u8) {
    let old = source.partitions.get(&id).cloned();
    let new = new.map(|new| {
        let count =
            |number: &u8| source.fetchers.get(&FetcherId { broker: new.leader, number: *number });
        let kept =
            old.as_ref().filter(|old| old.leader == new.leader).map(|old| old.fetcher_number);
        let least = || (0..per_leader).min_by_key(|number| count(number).copied().unwrap_or(0));
        SourcePartition { fetcher_number: kept.or_else(least).unwrap_or(0), ..new }
    });
    if old == new {
        return;
    }
    if let Some(old) = source.partitions.remove(&id) {
        source.fetchers.entry(old.fetcher()).and_modify(|count| *count -= 1);
    }
    if let Some(new) = new {
        *source.fetchers.entry(new.fetcher()).or_default() += 1;
        source.partitions.insert(id, new);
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
        fetcher_number: 0,
    })
}
