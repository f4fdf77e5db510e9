//! A leader's exclusive access to its partition's head object (the manifest in the bucket).
//!
//! The leader can read the head object at any time. Before its first change it claims the object,
//! by writing itself into it as the writer. After any failed compare-and-swap it claims the object
//! again, because the failed write may still take effect until a later one has succeeded.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::remote_log::LeaderState;
use crate::remote_storage::{agreement, reads};
use crate::shard::shard::Shard;
use config::logging::warning;
use metadata::image::TopicImage;
use remote_storage::builder::NewObject;
use remote_storage::failure::Failure;
use remote_storage::objects::{Archive, StoredHead};
use remote_storage::{Entry, Head, Writer};
use runtime::{clock, timer};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The minimum time between two writes of a partition's manifest, because some object stores allow
/// only one write of a key per second.
const SWAP_INTERVAL: Duration = Duration::from_secs(1);
/// An upload that waits for memory or for the throttle checks this often.
const WAIT: Duration = Duration::from_millis(20);

/// The context in which a partition's leader runs one round of tiered storage maintenance:
/// retention, uploads, compaction and deletion.
pub(super) struct Leadership<'a> {
    pub(super) shard: &'a Rc<Shard>,
    pub(super) hosted: &'a Rc<HostedPartition>,
    /// The topic as it was when the round began.
    pub(super) topic: &'a TopicImage,
    pub(super) archive: Rc<Archive>,
    pub(super) state: &'a mut LeaderState,
}

/// A permit to hold one object in memory for an upload. Dropping it lets another upload start.
pub(super) struct UploadPermit(Rc<Shard>);

impl Drop for UploadPermit {
    fn drop(&mut self) {
        self.0.node.remote.uploads.fetch_sub(1, Relaxed);
    }
}

impl Leadership<'_> {
    pub(super) fn writer(&self) -> Writer {
        let (generation, epoch) = (self.archive.generation, self.state.epoch);
        Writer { generation, epoch, token: self.shard.node.remote.token() }
    }

    /// Fails once this broker no longer leads in the epoch in which the round began.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let Self { shard, hosted, .. } = self;
        let leads =
            hosted.role() == Role::Leader && hosted.leader.borrow().epoch() == self.state.epoch;
        let is_open = !hosted.is_closing() && !hosted.log.is_offline() && !shard.is_stopping();
        if leads && is_open { Ok(()) } else { Err(Failure::Ended) }
    }

    /// Whether this process may remove records from the bucket. That requires it to be the only
    /// process that runs as this broker, so that a clone of the broker deletes nothing.
    pub(super) fn may_delete(&self) -> bool {
        self.shard.node.remote.is_sole.load(Relaxed)
    }

    /// The version of the head object (the partition's manifest in the bucket) that was last read
    /// or written. It can differ after `claim`.
    pub(super) fn head(&self) -> Rc<Head> {
        let stored = self.state.stored.as_ref();
        stored.map_or_else(|| Rc::new(Head::absent()), |stored| Rc::clone(&stored.head))
    }

    fn set(&mut self, stored: StoredHead) {
        reads::see(self.shard, self.hosted, &stored.head);
        let bytes = stored.head.entries.iter().map(Entry::object_bytes).sum();
        self.hosted.tier.report(|status| status.stored_bytes = bytes);
        self.state.stored = Some(stored);
    }

    /// Reads the head object (the partition's manifest in the bucket), and checks it against the
    /// local log. A leader whose records differ must not become the object's writer, because that
    /// would also fence the leader that has the correct records.
    pub(super) async fn read(&mut self) -> Result<(), Failure> {
        (self.state.stored, self.state.is_claimed) = (None, false);
        let stored = self.archive.head(self.hosted.id).await?;
        self.check()?;
        stored.head.admits(self.writer()).map_err(Failure::Fenced)?;
        // Records below the manifest's start offset were deleted by an earlier leader.
        let (head, hosted) = (&stored.head, self.hosted);
        let (local_start, is_start_missing) =
            (hosted.log.log_start(), hosted.tier.recorded.get().is_start_missing);
        let is_new = is_start_missing && head.entries.is_empty() && {
            let listing = self.archive.listing(hosted.id).await?;
            listing.0.keys().all(|name| name.base < head.start)
        };
        let deleted = if is_new { local_start } else { head.start.min(local_start) };
        if is_start_missing && deleted < local_start {
            warning!(
                "The file `remote` is missing; the log start offset is taken from the bucket.",
                partition = hosted.name,
                log_start_offset = deleted
            );
        }
        if deleted > hosted.log_start() {
            hosted.delete_records(Some(deleted)).await.map_err(|_| Failure::Ended)?;
        }
        if is_start_missing {
            hosted.record_start().await?;
        }
        agreement::check(self.shard, hosted, head).await?;
        if !hosted.has_followers() {
            hosted.tier.note_upload(&hosted.log, head.end.min(hosted.log.flushed().durable)).await;
        }
        // A repair or an older head may list objects again that await their deletion.
        self.state.retired.retain(|(_, name)| !head.names(*name));
        self.set(stored);
        Ok(())
    }

    /// Reads the head again, and keeps the claim if it is unchanged. Otherwise it ends the round,
    /// because a compaction pass depends on the earlier head.
    pub(super) async fn refresh(&mut self) -> Result<(), Failure> {
        let (before, was_claimed) = (self.state.stored.take(), self.state.is_claimed);
        self.read().await?;
        if before.is_some_and(|before| before.head != self.head()) {
            return Err(Failure::Ended);
        }
        self.state.is_claimed = was_claimed;
        Ok(())
    }

    /// Records this leader as the writer in the head object (the partition's manifest in the
    /// bucket), which fences earlier leaders. Writes nothing if this leader is the writer already.
    pub(super) async fn claim(&mut self) -> Result<(), Failure> {
        if self.state.is_claimed {
            return self.check();
        }
        self.read().await?;
        if self.head().sequence == 0 {
            // The partition's manifest may be missing because the whole store location was emptied.
            self.shard.remote.writable(clock::now()).await?;
        }
        self.hosted.record_start().await?;
        self.swap(Head::clone(&self.head())).await
    }

    /// Replaces the head object (the partition's manifest in the bucket), which this leader must
    /// have claimed. The data objects that it no longer lists are deleted after a delay.
    pub(super) async fn commit(&mut self, next: Head) -> Result<(), Failure> {
        assert!(self.state.is_claimed, "a leader claims the head before it changes it");
        let before = self.head();
        self.swap(next).await?;
        let (head, due) = (self.head(), clock::now() + self.shard.node.config.remote.delete_delay);
        let names = before.entries.iter().map(|entry| entry.name);
        self.state
            .retired
            .extend(names.filter(|name| head.is_garbage(*name)).map(|name| (due, name)));
        if self.state.orphans_end.take_if(|end| *end <= head.end).is_some() {
            self.sweep_soon();
        }
        Ok(())
    }

    async fn swap(&mut self, next: Head) -> Result<(), Failure> {
        let interval = SWAP_INTERVAL.min(self.shard.node.config.remote.task_interval);
        if let Some(at) = self.state.swapped_at {
            timer::sleep_until(at + interval).await;
        }
        self.check()?;
        let before = self.state.stored.take().ok_or(Failure::Ended)?;
        self.state.is_claimed = false;
        // Raise `local_start` past the compacted records, because they are evicted at once.
        let next = Head { local_start: self.hosted.log.log_start().max(next.cleaned_to), ..next };
        let swapped = self.archive.swap(self.hosted.id, &before, self.writer(), next).await;
        self.state.swapped_at = Some(clock::now());
        self.set(swapped.inspect_err(|_| self.shard.remote.doubt())?);
        self.state.is_claimed = true;
        Ok(())
    }

    /// Waits until the broker's limits on memory and upload rate allow one more object.
    pub(super) async fn permit(&self) -> Result<UploadPermit, Failure> {
        let (remote, most) = (&self.shard.node.remote, self.shard.node.config.remote.uploads_max);
        let add = |count| (count < most).then_some(count + 1);
        while remote.copy_throttle.is_spent(clock::now())
            || remote.uploads.try_update(Relaxed, Relaxed, add).is_err()
        {
            timer::sleep(WAIT).await;
            self.check()?;
        }
        Ok(UploadPermit(Rc::clone(self.shard)))
    }

    /// Uploads a data object. It becomes part of the log only once `commit` lists it in the
    /// partition's manifest in the bucket.
    pub(super) async fn put_object(&mut self, object: NewObject) -> Result<Entry, Failure> {
        assert!(self.state.is_claimed, "a leader claims the head before it uploads");
        self.check()?;
        let NewObject { entry, body } = object;
        self.shard.node.remote.copy_throttle.charge(entry.object_bytes() as usize, clock::now());
        self.archive
            .bucket
            .put(&self.archive.layout.object(self.hosted.id, entry.name), &body)
            .await?;
        Ok(entry)
    }

    /// Schedules a search for orphaned objects, because a failure may have left objects that the
    /// partition's manifest in the bucket does not list.
    pub(super) fn sweep_soon(&mut self) {
        let at = clock::now() + self.shard.node.config.remote.delete_delay;
        self.state.sweep_at = self.state.sweep_at.min(at);
    }
}
