//! Uploads records at once for a request that is about to delete them. `purged_input` has the
//! reason.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::remote_storage::maintenance;
use crate::shard::shard::Shard;
use model::Offset;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::rc::Rc;
use std::time::Duration;

/// One request waits this long for all its uploads, so that a slow store cannot prevent a deletion.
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
