//! Runs a replica fetcher for each broker that leads partitions which this shard follows.

use crate::cluster::controllers;
use crate::replication::replica_fetcher::ReplicaFetcher;
use crate::replication::source::{Source, SourcePartition, SourceTopic};
use crate::replication::source_view::View;
use crate::shard::shard::Shard;
use metadata::image::MetadataImage;
use partition::Manner;
use runtime::spawn;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// Copies, for ever, from whoever leads.
pub(crate) async fn follow(shard: Rc<Shard>) {
    let view = Rc::new(View::default());
    let mut seen: Option<Arc<MetadataImage>> = None;
    loop {
        let (image, placement) = (shard.image(), shard.routes.version());
        let source = source_of(&shard, &image);
        let leaders: Vec<i32> = source.brokers.keys().copied().collect();
        view.see(&shard, source);
        for leader in leaders {
            if view.copied.borrow_mut().insert(leader) {
                let (shard, view) = (Rc::clone(&shard), Rc::clone(&view));
                let member = shard.node.config.member.as_ref().expect("only members copy");
                let settings = controllers::settings_by(&shard, &member.to_brokers);
                spawn(ReplicaFetcher::run(shard, view, settings, leader, Manner::Replica));
            }
        }
        seen.replace(image);
        let is_new = || {
            let now = shard.image();
            let is_same = seen.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, &now));
            (!is_same || placement != shard.routes.version()).then_some(())
        };
        shard.membership.changed.until(is_new).await;
    }
}

/// Who leads what this shard is to follow. Brokers that lead nothing of it are not among them.
fn source_of(shard: &Shard, image: &MetadataImage) -> Source {
    let member = shard.node.config.member.as_ref().expect("only members follow");
    let mut source = Source::default();
    for topic in image.by_id.values() {
        let mut partitions = BTreeMap::new();
        for id in shard.own(topic) {
            let Some(placed) = topic.placed(id.partition.0) else { continue };
            let Some(leader) = image.brokers.get(&placed.leader) else { continue };
            let Some((host, port)) = leader.endpoints.get(&member.listener) else { continue };
            if placed.leader == shard.node.id() {
                continue;
            }
            source.brokers.entry(placed.leader.0).or_insert_with(|| format!("{host}:{port}"));
            let (leader, leader_epoch) = (placed.leader.0, Some(placed.leader_epoch));
            partitions.insert(id.partition.0, SourcePartition { leader, leader_epoch });
        }
        if !partitions.is_empty() {
            source.topics.insert(topic.id, SourceTopic { name: topic.name.clone(), partitions });
        }
    }
    source
}
