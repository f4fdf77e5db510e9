//! The reader of a download from the bucket, which decides how long the download may wait.
//!
//! A fetch can belong to another shard, and a consumer sends many of them for one download. So no
//! fetch owns a download. The download wakes its partition's fetches, and ends unless one of them
//! requests its offset again.

use crate::shard::shard::Shard;
use model::{Offset, TopicPartition};
use remote_storage::failure::Failure;
use runtime::{clock, timer};
use std::time::Duration;

/// A waiting download looks for its readers at this interval.
const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
pub(super) enum Reader {
    /// A task that awaits the download, and cancels it by dropping it.
    Task,
    /// The fetches of this offset.
    Fetch(Offset),
    /// No reader yet: the download reads ahead, in a window of this many chunks.
    Ahead(usize),
}

impl Reader {
    pub(super) fn window(self) -> usize {
        if let Self::Ahead(window) = self { window } else { 1 }
    }

    /// Whether no fetch has requested an offset in the last interval.
    pub(super) fn has_left(shard: &Shard, id: TopicPartition, offset: Offset) -> bool {
        let requested_at = shard.remote.requested.borrow().get(&(id, offset)).copied().flatten();
        requested_at.is_none_or(|at| clock::now() >= at + INTERVAL)
    }

    /// Waits for `resource`, and fails with `Failure::Ended` once the download has no reader.
    pub(super) async fn wait(
        self,
        shard: &Shard,
        id: TopicPartition,
        resource: impl Future<Output = ()>,
    ) -> Result<(), Failure> {
        let (mut resource, mut unanswered) = (std::pin::pin!(resource), None);
        while timer::within(INTERVAL, resource.as_mut()).await.is_none() {
            match self {
                Self::Ahead(_) => return Err(Failure::Ended),
                Self::Fetch(offset) if Self::has_left(shard, id, offset) => {
                    let requested_at = shard.remote.requested.borrow().get(&(id, offset)).copied();
                    if unanswered.replace(requested_at) == Some(requested_at) {
                        return Err(Failure::Ended);
                    }
                    shard.replica(id).inspect(|hosted| hosted.wake_all(shard));
                }
                Self::Fetch(_) | Self::Task => {}
            }
        }
        Ok(())
    }
}
