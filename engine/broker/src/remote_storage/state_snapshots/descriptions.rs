//! Describes each tiered topic in its own directory of the bucket, so that a restore finds the topic
//! although the metadata snapshot is older or lost. `__consumer_offsets` gets a description too,
//! because its id leads to the snapshots of group offsets.

use crate::remote_storage::state_snapshots::capture;
use crate::shard::shard::Shard;
use metadata::image::TopicImage;
use metadata::topic_settings::OFFSETS_TOPIC;
use model::TopicId;
use remote_storage::concurrent::for_each;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::{self as format, Header, Stamp, TopicEntry, content_of};
use remote_storage::snapshot_slot::{VERIFY_INTERVAL, digest};
use runtime::Slice;
use runtime::clock::{self, Nanos};
use std::collections::BTreeMap;

const CONCURRENCY: usize = 16;
/// One call verifies at most this many descriptions, so that the next snapshot does not wait long.
const TOPICS_PER_CALL: usize = 256;

/// The digest of each description that this broker has verified, and when that expires.
#[derive(Default)]
pub(super) struct Descriptions(BTreeMap<TopicId, (u128, Nanos)>);

fn is_described(topic: &TopicImage) -> bool {
    topic.tiering.is_enabled || topic.tiering.deletes_on_disable || topic.name == OFFSETS_TOPIC
}

impl Descriptions {
    /// Writes the descriptions that are missing or differ. Returns whether none remain.
    pub(super) async fn update(
        &mut self,
        shard: &Shard,
        archive: &Archive,
    ) -> Result<bool, Failure> {
        let (image, now, mut slice) = (shard.image(), clock::now(), Slice::begin());
        let stamp = Stamp { generation: archive.generation, ..capture::stamp_of(shard, &image) };
        let (defaults, mut due) = (capture::defaults(shard, &image), Vec::new());
        self.0.retain(|_, (_, until)| now < *until);
        for topic in image.by_name.values().filter(|topic| is_described(topic)) {
            let content = content_of(TopicEntry::of(topic).description(&defaults));
            if self.0.get(&topic.id).is_none_or(|(known, _)| *known != digest(&content)) {
                due.push((topic.id, content));
            }
            slice.yield_if_over().await;
        }
        let write = async |(id, content): (TopicId, Vec<u8>)| {
            let key = archive.layout.description(id);
            let (bytes, version) = archive.bucket.get(&key).await?.unzip();
            let stored = bytes.as_ref().and_then(|bytes| format::decode(bytes).ok());
            if stored.is_none_or(|(header, stored)| stored != content && header.stamp <= stamp) {
                let header = Header { stamp, sequence: 0, taken_ms: clock::unix_ms() };
                archive
                    .bucket
                    .swap(&key, &format::encode(header, &content), version.as_ref())
                    .await?;
            }
            Ok((id, (digest(&content), now + VERIFY_INTERVAL)))
        };
        let is_complete = due.len() <= TOPICS_PER_CALL;
        // One description that keeps failing must not hold back the others.
        let attempt = async |one| Ok(write(one).await);
        let results = for_each(due.into_iter().take(TOPICS_PER_CALL), CONCURRENCY, attempt).await?;
        self.0.extend(results.iter().flatten().copied());
        results.into_iter().find_map(Result::err).map_or(Ok(is_complete), Err)
    }
}
