//! Uploads records at once for a DeleteRecords request that is about to delete them. A restore from
//! the bucket may move a consumer's offsets back, so that it needs those records again (see
//! `purged_input`).

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::remote_storage::maintenance;
use crate::shard::shard::Shard;
use model::Offset;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::rc::Rc;
use std::time::Duration;

/// A DeleteRecords request waits at most this long for the upload of all records that it deletes,
/// so that a slow object store cannot prevent a deletion.
pub(crate) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// Starts the upload of the records below an offset, and waits for it while it can succeed.
pub(crate) async fn upload_below(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    offset: Option<Offset>,
    until: Nanos,
) {
    let (tier, stable) = (&hosted.tier, hosted.last_stable_offset());
    let end = offset.map_or(stable, |offset| offset.min(stable));
    tier.awaited_end.set(tier.awaited_end.get().max(end));
    while tier.head().map_or(Offset::ZERO, |head| head.end).max(hosted.log_start()) < end
        && tier.status.get().stall.is_none()
        && hosted.role() == Role::Leader
    {
        maintenance::hurry(shard, hosted);
        if clock::now() >= until {
            return;
        }
        timer::sleep(POLL).await;
    }
}
