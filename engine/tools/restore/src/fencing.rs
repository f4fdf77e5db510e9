//! Transfers a directory of the bucket from the source cluster to the restored cluster: the `owner`
//! object, the snapshots and each partition's head object (its manifest).
//!
//! Each of these objects gets the next ownership generation (a counter that each restore raises) by
//! compare-and-swap. Every write of the source cluster to the object then fails, including one that
//! is in flight. A rehearsal of a restore writes the same objects to a store of its own instead.

use crate::cut::Cut;
use crate::source::Source;
use crate::survey::Extent;
use broker::offline;
use model::{LeaderEpoch, TopicId, TopicPartition};
use object_store::{Bucket, ErrorKind};
use partition::{Aborted, Producers};
use remote_storage::cut::StoredCut;
use remote_storage::failure::Failure;
use remote_storage::objects::{Archive, StoredHead, read_owner};
use remote_storage::snapshot_format::{Stamp, content_of};
use remote_storage::snapshot_slot::Slot;
use remote_storage::{Head, Identity, Layout, Owner, Writer};
use runtime::{clock, random, timer};
use serde::Serialize;
use std::rc::Rc;
use std::time::Duration;

const ATTEMPTS: u32 = 8;
/// The pause before a retry grows by this time with each attempt. Some stores allow one write of a
/// key per second.
const BACKOFF: Duration = Duration::from_millis(150);

/// The source cluster's directory in the bucket, once the restored cluster owns it.
pub(super) struct Takeover<'a> {
    source: &'a Source,
    pub(super) archive: Archive,
    owner: Owner,
    writer: Writer,
}

/// Repeats a read and its conditional write while they meet a conflict or an unavailable store.
async fn retry<T>(mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    for number in 1..ATTEMPTS {
        match attempt().await {
            Err(Failure::Store(error)) if error.kind != ErrorKind::Denied => {
                timer::sleep(BACKOFF * number).await;
            }
            result => return result,
        }
    }
    attempt().await
}

fn overtaken(by: &str) -> Failure {
    Failure::Mismatch(format!(
        "another restore has taken the bucket over for cluster {by}; use that cluster, or run this \
         restore again to fence it"
    ))
}

impl<'a> Takeover<'a> {
    /// Takes over the source cluster's directory in the bucket: raises the ownership generation in
    /// its `owner` object, which fences that cluster, and points the new cluster id to the
    /// directory. If `rehearsal` is given, all writes go to that store instead.
    pub(super) async fn start(
        source: &'a Source,
        (cluster_id, epoch): (&str, LeaderEpoch),
        rehearsal: Option<Rc<Bucket>>,
    ) -> Result<Self, Failure> {
        let read_only = rehearsal.as_ref().map(|_| Rc::clone(&source.archive.bucket));
        let version = rehearsal.is_none().then_some(&source.version);
        let bucket = rehearsal.unwrap_or_else(|| Rc::clone(&source.archive.bucket));
        let layout = source.archive.layout.clone();
        let (home, generation) =
            (source.owner.home.clone(), source.owner.generation.saturating_add(1));
        let owner = Owner { home, cluster_id: cluster_id.to_owned(), generation };
        let (bytes, alias) = (owner.encode(), Layout::of(cluster_id).owner());
        retry(async || match read_owner(&bucket, &owner.home).await? {
            // An earlier attempt has succeeded, and only its response was lost.
            Some((current, _)) if current == owner => Ok(()),
            Some((current, _)) if current != source.stored_owner => {
                Err(overtaken(&current.cluster_id))
            }
            _ => {
                bucket.swap(&layout.owner(), &bytes, version).await?;
                Ok(())
            }
        })
        .await?;
        retry(async || {
            let version = bucket.get(&alias).await?.map(|(_, version)| version);
            Ok(bucket.swap(&alias, &bytes, version.as_ref()).await?)
        })
        .await?;
        let writer = Writer { generation, epoch, token: random::seed() };
        Ok(Self {
            source,
            archive: Archive { bucket, layout, generation, is_fenced: false, source: read_only },
            owner,
            writer,
        })
    }

    /// Returns the store id, the random id in the bucket directory's `identity` object. The object
    /// is created if it is missing.
    pub(super) async fn identity(&self) -> Result<TopicId, Failure> {
        retry(async || match self.archive.identity().await? {
            Some(identity) => Ok(identity.id),
            None => Ok(self.archive.create_identity(Identity::random_id()).await?.id),
        })
        .await
    }

    /// Stores the restore point (the time as of which transactions are restored) in the bucket, so
    /// that the source cluster cannot compact past it and a repeated restore finds it. Returns
    /// false if the source cluster has stored a later time meanwhile.
    pub(super) async fn store_cut(&self, cut: &Cut) -> Result<bool, Failure> {
        retry(async || {
            let mut stored = StoredCut::read_to_replace(&self.archive).await?;
            stored.settled_ms = cut.settled_ms.or(stored.settled_ms);
            if cut.ms.is_some() && stored.ms > cut.ms {
                return Ok(false);
            }
            let ms = cut.ms.unwrap_or_else(|| clock::unix_ms().max(stored.ms.unwrap_or(0)));
            stored.replace(&self.archive, ms, false).await.map(|()| true)
        })
        .await
    }

    /// Replaces a snapshot with one that the restored cluster may overwrite, and the source may
    /// not.
    pub(super) async fn replace_snapshot(
        &self,
        key: &str,
        taken_ms: i64,
        entries: &[impl Serialize],
    ) -> Result<(), Failure> {
        let (content, mut slot) = (content_of(entries), Slot::default());
        let stamp = Stamp { generation: self.owner.generation, ..Stamp::default() };
        retry(async || slot.write(&self.archive.bucket, key, (stamp, taken_ms), &content).await)
            .await
    }

    async fn change_head(
        &self,
        id: TopicPartition,
        change: impl Fn(&mut Head),
    ) -> Result<StoredHead, Failure> {
        retry(async || {
            let before = self.archive.head(id).await?;
            let mut head = match before.version.is_none() && self.archive.source.is_some() {
                true => Head::clone(&*self.source.archive.head(id).await?.head),
                false => Head::clone(&before.head),
            };
            change(&mut head);
            self.archive.swap(id, &before, self.writer, head).await
        })
        .await
    }

    /// Makes this restore the writer of a partition's head object (its manifest in the bucket), and
    /// creates the object if it is missing. Then ends the manifest at the restore point, and lists
    /// the transactions that are still open there as aborted. `rebuilt` replaces the head from
    /// which it was derived.
    pub(super) async fn claim(
        &self,
        id: TopicPartition,
        rebuilt: Option<&Head>,
        cut: &Cut,
    ) -> Result<(Rc<Head>, Extent, Producers), Failure> {
        let attach = |head: &mut Head| {
            if let Some(rebuilt) = rebuilt.filter(|rebuilt| rebuilt.sequence == head.sequence) {
                head.clone_from(rebuilt);
            }
            head.local_start = head.end;
        };
        let mut head = self.change_head(id, attach).await?.head;
        if head.last_epoch() >= Some(self.writer.epoch) {
            let key = self.archive.layout.head(id);
            return Err(Failure::Mismatch(format!(
                "{key} has got a higher leader epoch meanwhile"
            )));
        }
        let (mut extent, mut producers) = Extent::read(&self.archive, id, &head).await?;
        if let Some(point) = cut.point(&self.archive, (id, &head), &mut extent).await? {
            let shorter =
                retry(async || self.archive.cut_at(id, &head, &point, self.writer).await).await?;
            let replace =
                |head: &mut Head| *head = Head { local_start: shorter.end, ..shorter.clone() };
            head = self.change_head(id, replace).await?.head;
            let after_cut = extent.after_cut;
            (extent, producers) = Extent::read(&self.archive, id, &head).await?;
            extent.after_cut = after_cut;
        }
        let open = offline::open_transactions(&producers, head.end);
        let open: Vec<Aborted> = open.into_iter().map(|(_, aborted)| aborted).collect();
        if open.iter().any(|aborted| !head.aborted.contains(aborted)) {
            let abort = |head: &mut Head| {
                head.aborted.retain(|known| open.iter().all(|one| one.first != known.first));
                head.aborted.extend(&open);
            };
            head = self.change_head(id, abort).await?.head;
        }
        Ok((head, extent, producers))
    }

    /// Checks that no other restore has started meanwhile.
    pub(super) async fn confirm(&self) -> Result<(), Failure> {
        match read_owner(&self.archive.bucket, &self.owner.home).await? {
            Some((current, _)) if current != self.owner => Err(overtaken(&current.cluster_id)),
            _ => Ok(()),
        }
    }
}
