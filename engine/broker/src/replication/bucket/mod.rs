//! Replication through the bucket, which spares the traffic between racks.
//!
//! The bucket is only a transport. The leader builds an ordinary fetch response, uploads it, and
//! sends a reference. The follower downloads and verifies those bytes, and then handles them like
//! any response that was slow to arrive. So an upload acknowledges nothing, no index can go stale
//! after a truncation, and after any failure the same records travel directly.
//!
//! `lane` chooses the partitions on the follower and `window` the size of its fetches, `leader` times
//! a fetch, `uploads` and `downloads` use the store, and `cleanup` deletes the objects.

pub(crate) mod cleanup;
pub(crate) mod downloads;
pub(crate) mod lane;
pub(crate) mod leader;
pub(crate) mod limits;
pub(crate) mod uploads;
pub(crate) mod window;
