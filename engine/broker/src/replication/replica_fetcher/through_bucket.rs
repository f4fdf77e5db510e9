//! The replica fetcher's part in replication through the bucket: it resolves references, and hands
//! partitions from one of a leader's two fetchers to the other.

use super::{Lanes, ReplicaFetcher};
use crate::replication::bucket::limits::Limits;
use crate::replication::bucket::window::Window;
use crate::replication::session::FetchTarget;
use metadata::image::MetadataImage;
use model::{BrokerId, PartitionIndex, TopicId, TopicPartition, TopicRef};
use runtime::buffer::SharedBytes;
use runtime::clock;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use wire::fetch::Fetched;
use wire::fetch_reference::{Reference, SINCE};
use wire::header::read_response_header;
use wire::{ApiKey, WireError};

/// How a response has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Direct,
    /// Its upload and its download took this time.
    Bucket(Duration),
}

impl ReplicaFetcher {
    /// The response that a frame is or refers to. Returns `None` if its download has failed.
    pub(super) async fn resolve(
        &mut self,
        frame: SharedBytes,
        version: i16,
    ) -> Result<Option<(SharedBytes, Path)>, WireError> {
        if self.bucket.is_bucket()
            && version >= SINCE
            && let Some(reference) =
                Reference::of_response(read_response_header(&frame, ApiKey::Fetch, version)?.1)?
        {
            let resolved = Box::pin(self.downloads.resolve(&self.shard, &reference)).await;
            return Ok(resolved.map(|(frame, took)| (frame, Path::Bucket(took))));
        }
        Ok(Some((frame, Path::Direct)))
    }

    /// Sizes the next fetch through the bucket by a response.
    pub(super) fn adjust_window(&mut self, got: &[Fetched<'_>], path: Path) {
        if !self.bucket.is_bucket() {
            return;
        }
        let sizes = got.iter().map(|part| part.records.len());
        let got = Window { response: sizes.clone().sum(), partition: sizes.max().unwrap_or(0) };
        let window = &mut self.downloads.window;
        match path {
            Path::Bucket(took) => *window = window.after(got, took, Limits::of(&self.shard.node)),
            // Its size may be the reason why the response's upload or download has failed.
            Path::Direct if got.response > 0 => *window = Window::MIN,
            Path::Direct => {}
        }
    }

    /// Whether the topic has the setting, and this fetcher's leader is in another rack.
    fn should_use_bucket(&self, image: &MetadataImage, topic: TopicId) -> bool {
        let rack = |id: BrokerId| image.brokers.get(&id)?.rack.as_deref();
        let racks = || rack(BrokerId(self.id.broker)).zip(rack(self.shard.node.id()));
        image.by_id.get(&topic).is_some_and(|topic| topic.replicates_through_bucket)
            && racks().is_some_and(|(theirs, ours)| theirs != ours)
    }

    /// Whether this is the main fetcher, and both brokers can replicate through the bucket.
    fn can_use_bucket(&self, image: &MetadataImage) -> bool {
        let leader = || image.brokers.get(&BrokerId(self.id.broker));
        self.shard.node.tiers()
            && self.is_main()
            && leader().is_some_and(|leader| leader.reports_durable_offsets)
    }

    /// Whether a backlog of this topic would go to the bucket fetcher.
    pub(super) fn copies_through_bucket(&self, topic: TopicId) -> bool {
        let image = self.shard.image();
        self.can_use_bucket(&image) && self.should_use_bucket(&image, topic)
    }

    /// Counts the records of a processed response. With enough traffic, it gives their partitions to
    /// the bucket fetcher, and leaves every error to the direct one.
    pub(super) fn divide_partitions(&mut self, got: &[Fetched<'_>], path: Path) {
        let (shard, image) = (Rc::clone(&self.shard), self.shard.image());
        let can_use_bucket = self.can_use_bucket(&image);
        for part in got {
            let TopicRef::Id(topic_id) = part.topic else { continue };
            let id = TopicPartition { topic_id, partition: PartitionIndex(part.partition) };
            let mut must_move = self.bucket.is_bucket() && self.follower.is_backing_off(id);
            if !part.records.is_empty() && self.should_use_bucket(&image, topic_id) {
                let (totals, bytes) = (&shard.node.remote.transit, part.records.len());
                let total =
                    if path == Path::Direct { &totals.direct_bytes } else { &totals.bucket_bytes };
                total.fetch_add(bytes as u64, Relaxed);
                let is_busy = self.bucket.on_records(bytes, clock::now(), Limits::of(&shard.node));
                must_move |= is_busy && can_use_bucket && !self.follower.is_backing_off(id);
            }
            if must_move && !self.excludes(id) && self.session.partitions.contains_key(&id) {
                self.hand_over(id);
            }
        }
    }

    /// Gives the direct fetcher the partitions that have no more use for the bucket.
    pub(super) fn review_partitions(&mut self) {
        if !self.bucket.is_bucket() {
            return;
        }
        let (image, source) = (self.shard.image(), Rc::clone(&self.view.source.borrow()));
        let may_stay = |id: TopicPartition| {
            self.should_use_bucket(&image, id.topic_id)
                && FetchTarget::of(&self.shard, &source, self.id, id).is_some()
        };
        for id in self.bucket.review(clock::now(), Limits::of(&self.shard.node), may_stay) {
            self.hand_over(id);
        }
    }

    fn hand_over(&mut self, id: TopicPartition) {
        // The replica may catch up meanwhile, so on its return it must fsync before it fetches.
        self.follower.release(id);
        self.session.touched.insert(id);
        if let Some(bucket) = self.bucket.hand_over(id) {
            self.spawn(Lanes { bucket, ..Lanes::default() });
        }
        if self.bucket.is_bucket() {
            self.view.changed.notify();
        }
    }
}
