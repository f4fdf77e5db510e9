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
use wire::leaders::{LeaderNow, ToldLeaders};

/// From the id of one shard to that of the next.
const ID_STEP: i32 = 1_000;

/// A broker as it appears in responses to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AdvertisedBroker<'a> {
    pub(crate) id: i32,
    /// Where to connect to it.
    pub(crate) host: &'a str,
    pub(crate) port: u16,
    /// Where it stands.
    pub(crate) rack: Option<&'a str>,
    /// It leads nothing at the moment.
    pub(crate) is_fenced: bool,
}

/// The id of a shard that is told as a broker: the first has the node's own.
pub(crate) fn advertised_id(node: BrokerId, shard: usize) -> Option<i32> {
    node.0.checked_add(ID_STEP.checked_mul(i32::try_from(shard).ok()?)?)
}

impl Node {
    /// How many brokers clients are told of.
    fn told_as(&self) -> usize {
        self.listeners[0].advertised.len()
    }

    /// A shard of this node, whatever the cluster knows of it.
    pub(crate) fn told(&self, request: &Request, shard: usize) -> AdvertisedBroker<'_> {
        let at: &Endpoint = &self.listeners[usize::from(request.listener)].advertised[shard];
        let (host, port) = (&*at.host, at.port);
        AdvertisedBroker { id: self.advertised_id(shard), host, port, rack: None, is_fenced: false }
    }

    fn advertised_id(&self, shard: usize) -> i32 {
        advertised_id(self.id(), shard).expect("looked at before the start")
    }

    /// Those that whoever sent this is told of, by the names of its listener.
    pub(crate) fn advertised_brokers<'a>(
        &'a self,
        request: &Request,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = AdvertisedBroker<'a>> {
        let alone = if image.brokers.is_empty() { self.told_as() } else { 0 };
        let own = (0..alone).map(|shard| self.told(request, shard));
        let listener = &*self.listeners[usize::from(request.listener)].name;
        own.chain(image.brokers.iter().filter_map(|(id, broker)| {
            let (host, port) = broker.endpoints.get(listener)?;
            let (rack, is_fenced) = (broker.rack.as_deref(), broker.is_fenced);
            Some(AdvertisedBroker { id: id.0, host, port: *port, rack, is_fenced })
        }))
    }

    /// The one that leads this partition, if there is any.
    pub(crate) fn advertised_leader<'a>(
        &'a self,
        request: &Request,
        image: &'a MetadataImage,
        id: TopicPartition,
    ) -> Option<AdvertisedBroker<'a>> {
        if image.brokers.is_empty() {
            return Some(self.told(request, shard_of(id, self.told_as())));
        }
        let leader = image.by_id.get(&id.topic_id)?.placed(id.partition.0)?.leader;
        self.advertised_brokers(request, image).find(|told| told.id == leader.0 && !told.is_fenced)
    }

    /// Who leads a partition now, for clients that are refused because they believed in another leader.
    pub(crate) fn leaders_now<'a>(
        &'a self,
        request: &'a Request,
        image: &'a MetadataImage,
    ) -> ToldLeaders<'a, impl Fn(TopicRef<'_>, i32) -> Option<LeaderNow<'a>>> {
        ToldLeaders::new(move |topic, partition| {
            let (topic, id) = image.resolve(topic, partition).ok()?;
            let AdvertisedBroker { id, host, port, rack, .. } =
                self.advertised_leader(request, image, id)?;
            let epoch = topic.placed(partition)?.leader_epoch;
            Some(LeaderNow { id: BrokerId(id), epoch, host, port, rack })
        })
    }

    /// A broker that has a partition, as clients are told of it.
    pub(crate) fn advertised_id_of(&self, partition: TopicPartition, broker: BrokerId) -> i32 {
        let is_here = broker == self.id();
        if is_here { self.advertised_id(shard_of(partition, self.told_as())) } else { broker.0 }
    }

    /// Brokers that have a partition, as clients are told of them.
    pub(crate) fn advertised_ids(
        &self,
        partition: TopicPartition,
        brokers: &[BrokerId],
    ) -> Vec<i32> {
        brokers.iter().map(|broker| self.advertised_id_of(partition, *broker)).collect()
    }

    /// Whether this is the id of one of them.
    pub(crate) fn is_told_as(&self, id: &str) -> bool {
        (0..self.told_as()).any(|shard| self.advertised_id(shard).to_string() == id)
    }

    /// The shards that one of them speaks for when clients ask every broker for what it has.
    pub(crate) fn spoken_for(&self, own: usize) -> Range<usize> {
        match self.told_as() {
            1 => 0..self.stages.len(),
            _ => own..own + 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_has_an_id_of_its_own_or_none() {
        assert_eq!(
            [0, 1, 7].map(|shard| advertised_id(BrokerId(1), shard)),
            [1, 1001, 7001].map(Some)
        );
        assert_eq!(advertised_id(BrokerId(i32::MAX - 999), 0), Some(i32::MAX - 999));
        assert_eq!(advertised_id(BrokerId(i32::MAX - 999), 1), None);
    }
}
