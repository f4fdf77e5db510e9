//! Carries out a DeleteRecords request on the shard that owns its partitions. A tiered partition
//! first uploads the records that a restore may need.

use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::awaited_upload::{UPLOAD_TIMEOUT, upload_below};
use crate::remote_storage::purged_input;
use crate::shard::lists::overlap;
use crate::shard::shard::Shard;
use model::{ErrorCode, Offset, TopicPartition};
use runtime::clock::{self, Nanos};
use std::ops::Range;
use std::rc::Rc;

/// The number of a request's deletions that run at once on a shard, and share the journal's fsync.
const CONCURRENT_DELETIONS: usize = 256;
/// A deletion may open files to seal a segment or to save the producer state, so the deletions are
/// also limited to this fraction of the shard's open files.
const OPEN_FILES_DIVISOR: usize = 16;

/// The deletion of a partition's oldest records.
#[derive(Clone, Copy)]
pub(crate) struct Deletion {
    /// The new log start offset, or `None` for the high watermark.
    pub(crate) below: Option<Offset>,
    /// Whether the topic's `cleanup.policy` lacks `delete`.
    pub(crate) only_compacts: bool,
}

impl Deletion {
    /// A deletion in a compacted topic would change the latest value of a key. It is allowed only
    /// for records that a tiered partition has lost, because consumers cannot get past those.
    fn check_policy(self, replica: Option<Rc<HostedPartition>>) -> Result<(), ErrorCode> {
        let lost_below = replica.map_or(Offset::ZERO, |hosted| hosted.tier.lost_below.get());
        let is_lost = self.below.is_some_and(|below| (1..=lost_below.0).contains(&below.0));
        if self.only_compacts && !is_lost { Err(ErrorCode::PolicyViolation) } else { Ok(()) }
    }
}

/// Deletes records on the leaders, and wakes the followers. Returns the deleted offsets of each
/// partition, which end at its new log start offset.
pub(crate) async fn delete(
    owner: Rc<Shard>,
    deletions: Vec<(TopicPartition, Deletion)>,
) -> Vec<Result<Range<Offset>, ErrorCode>> {
    let started = clock::now();
    // All uploads start before the first wait, because they share one timeout.
    let check = async |(id, deletion): (TopicPartition, Deletion)| {
        deletion.check_policy(owner.replica(id))?;
        upload(&owner, id, deletion, started).await;
        Ok((id, deletion))
    };
    let delete = async |checked: Result<(TopicPartition, Deletion), ErrorCode>| {
        let (id, deletion) = checked?;
        upload(&owner, id, deletion, started + UPLOAD_TIMEOUT).await;
        let hosted = owner.hosted(id).ok_or_else(|| owner.unavailable_error(id))?;
        hosted.check_writable()?;
        let before = hosted.log_start();
        let start = hosted.delete_records(deletion.below).await?;
        hosted.wake_followers(&*owner);
        hosted.notify_consumers(&*owner);
        Ok(before..start)
    };
    let files = owner.node.open_files.of_log_dir / owner.mailbox.shards();
    let limit = (files / OPEN_FILES_DIVISOR).clamp(1, CONCURRENT_DELETIONS);
    overlap(overlap(deletions, limit, check).await, limit, delete).await
}

/// Starts uploading a tiered partition's records that are about to be deleted, if a restore may
/// need them. Waits for the upload until the time `until`.
async fn upload(owner: &Rc<Shard>, id: TopicPartition, deletion: Deletion, until: Nanos) {
    if let Some(hosted) = owner.hosted(id).filter(|_| purged_input::is_kept(owner, id)) {
        upload_below(owner, &hosted, deletion.below, until).await;
    }
}
