//! The state of replication through the bucket that belongs to a broker and to each shard. An
//! object *in transit* holds fetch responses on their way to followers.

use object_store::Bucket;
use remote_storage::objects::Archive;
use runtime::buffer::SharedBytes;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use wire::fetch_reference::Extent;

/// Each further failure doubles the pause, up to this number of times.
const DOUBLINGS_MAX: u32 = 6;
/// A lasting failure is logged again after this time.
const REMINDER: Duration = Duration::from_secs(300);

/// What all shards of a broker share.
#[derive(Default)]
pub(crate) struct TransitNode {
    /// Whether this leader uploads responses: the store works, and there is enough traffic.
    pub(crate) is_open: AtomicBool,
    /// When the next upload reads its records, or when the last one did, on the monotonic clock.
    pub(crate) upload_at: AtomicU64,
    /// Until this time on the monotonic clock, uploads do not wait for the interval.
    pub(crate) hurried_until: AtomicU64,
    /// The most uploads, and the most downloads, that a shard runs at once.
    pub(crate) connections: usize,
    /// The bytes of the responses that followers have offered to download since the last look.
    pub(crate) offered_bytes: AtomicU64,
    /// The records that this follower has got from other racks for topics with the setting.
    pub(crate) direct_bytes: AtomicU64,
    pub(crate) bucket_bytes: AtomicU64,
}

/// What belongs to one shard. Only shard 0 uploads.
#[derive(Default)]
pub(crate) struct Transit {
    /// The connections for objects in transit, which close when their last user ends.
    pub(super) bucket: RefCell<Weak<Bucket>>,
    /// Set while there is enough traffic and uploads succeed.
    pub(crate) destination: RefCell<Option<Destination>>,
    /// The upload that still accepts responses.
    pub(crate) gathering: RefCell<Option<Rc<Upload>>>,
    /// The number of objects that this process has named.
    pub(crate) objects: Cell<u64>,
    pub(crate) uploads: Failures,
    pub(crate) downloads: Failures,
}

/// The cluster's directory in the bucket, and the connections over which responses are uploaded to it.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) archive: Rc<Archive>,
    pub(crate) bucket: Rc<Bucket>,
}

/// The responses of one interval.
#[derive(Default)]
pub(crate) struct Upload {
    pub(crate) frames: RefCell<Vec<Vec<SharedBytes>>>,
    /// The place of each frame once the upload has ended, or `None` if they travel directly.
    pub(crate) places: OnceCell<Option<Vec<Vec<Extent>>>>,
    pub(crate) ended: Notify,
}

/// The recent failures of uploads or of downloads, which pause the use of the store.
#[derive(Default)]
pub(crate) struct Failures {
    in_a_row: Cell<u32>,
    paused_until: Cell<Nanos>,
    logged_at: Cell<Option<Nanos>>,
}

impl Failures {
    pub(crate) fn is_paused(&self, now: Nanos) -> bool {
        now < self.paused_until.get()
    }

    /// Starts a pause, and returns whether the failure is to be logged.
    pub(crate) fn on_failure(&self, now: Nanos, first_pause: Duration) -> bool {
        if !self.is_paused(now) {
            let doublings = self.in_a_row.replace((self.in_a_row.get() + 1).min(DOUBLINGS_MAX));
            self.paused_until.set(now + first_pause * (1 << doublings));
        }
        let is_due = self.logged_at.get().is_none_or(|at| now >= at + REMINDER);
        if is_due {
            self.logged_at.set(Some(now));
        }
        is_due
    }

    pub(crate) fn on_success(&self) {
        self.in_a_row.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_with_each_failure_up_to_a_limit_and_a_success_resets_it() {
        let (failures, mut now) = (Failures::default(), Nanos(0));
        let mut pause = || {
            failures.on_failure(now, Duration::from_nanos(1));
            failures.on_failure(now, Duration::from_nanos(1));
            let start = std::mem::replace(&mut now, failures.paused_until.get());
            now.since(start)
        };
        assert_eq!([(); 8].map(|()| pause()), [1, 2, 4, 8, 16, 32, 64, 64]);
        failures.on_success();
        assert_eq!(pause(), 1);
    }
}
