//! The brokers that this node advertises: itself, or one per shard (`weir.shards.as.brokers`).
//!
//! Clients send requests to a partition's leader. If that is the owning shard, no request crosses
//! cores.

use crate::network::request::Request;
use crate::shard::node::Node;
use crate::shard::placement::shard_of;
use config::listeners::Endpoint;
use metadata::image::MetadataImage;
use model::{BrokerId, TopicPartition, TopicRef};
use std::ops::Range;
use wire::leaders::{LeaderHint, LeaderHints};

/// The difference between the advertised IDs of two consecutive shards.
const ID_STEP: i32 = 1_000;

/// A broker as it appears in responses to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AdvertisedBroker<'a> {
    pub(crate) id: i32,
    /// The advertised host.
    pub(crate) host: &'a str,
    pub(crate) port: u16,
    /// The broker's rack.
    pub(crate) rack: Option<&'a str>,
    /// Whether the broker is fenced, and so leads no partition.
    pub(crate) is_fenced: bool,
}

/// The broker ID under which a shard is advertised. Shard 0 has the node's own ID.
pub(crate) fn advertised_id(node: BrokerId, shard: usize) -> Option<i32> {
    node.0.checked_add(ID_STEP.checked_mul(i32::try_from(shard).ok()?)?)
}

impl Node {
    /// The number of brokers that this node advertises.
    fn advertised_count(&self) -> usize {
        self.listeners[0].advertised.len()
    }

    /// A shard of this node as a broker on the request's listener, regardless of the cluster
    /// metadata.
    pub(crate) fn advertised_shard(&self, request: &Request, shard: usize) -> AdvertisedBroker<'_> {
        let at: &Endpoint = &self.listeners[usize::from(request.listener)].advertised[shard];
        let (host, port) = (&*at.host, at.port);
        AdvertisedBroker { id: self.advertised_id(shard), host, port, rack: None, is_fenced: false }
    }

    fn advertised_id(&self, shard: usize) -> i32 {
        advertised_id(self.id(), shard).expect("startup has validated the advertised IDs")
    }

    /// All brokers that have an endpoint on the request's listener.
    pub(crate) fn advertised_brokers<'a>(
        &'a self,
        request: &Request,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = AdvertisedBroker<'a>> {
        let alone = if image.brokers.is_empty() { self.advertised_count() } else { 0 };
        let own = (0..alone).map(|shard| self.advertised_shard(request, shard));
        let listener = &*self.listeners[usize::from(request.listener)].name;
        own.chain(image.brokers.iter().filter_map(|(id, broker)| {
            let (host, port) = broker.endpoints.get(listener)?;
            let (rack, is_fenced) = (broker.rack.as_deref(), broker.is_fenced);
            Some(AdvertisedBroker { id: id.0, host, port: *port, rack, is_fenced })
        }))
    }

    /// The IDs of the registered brokers that have no endpoint on the request's listener.
    pub(crate) fn brokers_without_listener(
        &self,
        request: &Request,
        image: &MetadataImage,
    ) -> Vec<i32> {
        let listener = &*self.listeners[usize::from(request.listener)].name;
        let without = image.brokers.iter().filter(|(_, one)| !one.endpoints.contains_key(listener));
        without.map(|(id, _)| id.0).collect()
    }

    /// The partition's leader, if it is unfenced and has an endpoint on the request's listener.
    pub(crate) fn advertised_leader<'a>(
        &'a self,
        request: &Request,
        image: &'a MetadataImage,
        id: TopicPartition,
    ) -> Option<AdvertisedBroker<'a>> {
        if image.brokers.is_empty() {
            return Some(self.advertised_shard(request, shard_of(id, self.advertised_count())));
        }
        let leader = image.by_id.get(&id.topic_id)?.placed(id.partition.0)?.leader;
        self.advertised_brokers(request, image)
            .find(|broker| broker.id == leader.0 && !broker.is_fenced)
    }

    /// A lookup of current leaders, for responses to clients whose leader is outdated (KIP-951).
    pub(crate) fn leaders_now<'a>(
        &'a self,
        request: &'a Request,
        image: &'a MetadataImage,
    ) -> LeaderHints<'a, impl Fn(TopicRef<'_>, i32) -> Option<LeaderHint<'a>>> {
        LeaderHints::new(move |topic, partition| {
            let (topic, id) = image.resolve(topic, partition).ok()?;
            let AdvertisedBroker { id, host, port, rack, .. } =
                self.advertised_leader(request, image, id)?;
            let epoch = topic.placed(partition)?.leader_epoch;
            Some(LeaderHint { id: BrokerId(id), epoch, host, port, rack })
        })
    }

    /// The ID under which a partition's replica on `broker` is advertised.
    pub(crate) fn advertised_id_of(&self, partition: TopicPartition, broker: BrokerId) -> i32 {
        let is_here = broker == self.id();
        if is_here {
            self.advertised_id(shard_of(partition, self.advertised_count()))
        } else {
            broker.0
        }
    }

    /// The IDs under which a partition's replicas on `brokers` are advertised.
    pub(crate) fn advertised_ids(
        &self,
        partition: TopicPartition,
        brokers: &[BrokerId],
    ) -> Vec<i32> {
        brokers.iter().map(|broker| self.advertised_id_of(partition, *broker)).collect()
    }

    /// Whether this node advertises this broker ID.
    pub(crate) fn advertises_id(&self, id: &str) -> bool {
        (0..self.advertised_count()).any(|shard| self.advertised_id(shard).to_string() == id)
    }

    /// The shards that a request on shard `own` covers when clients query every broker, as with
    /// ListGroups. If shards are advertised as brokers, each covers only itself.
    pub(crate) fn represented_shards(&self, own: usize) -> Range<usize> {
        match self.advertised_count() {
            1 => 0..self.stages.len(),
            _ => own..own + 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_shard_ids_are_distinct_and_do_not_overflow() {
        assert_eq!(
            [0, 1, 7].map(|shard| advertised_id(BrokerId(1), shard)),
            [1, 1001, 7001].map(Some)
        );
        assert_eq!(advertised_id(BrokerId(i32::MAX - 999), 0), Some(i32::MAX - 999));
        assert_eq!(advertised_id(BrokerId(i32::MAX - 999), 1), None);
    }
}
