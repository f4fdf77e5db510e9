//! Takes a directory of the bucket away from its cluster: the `owner`, the snapshots and the heads.
//!
//! Each of them gets the next generation by compare-and-swap, after which every write of the source
//! cluster to it fails, including one that is in flight.

use crate::partitions::remote_log;
use crate::remote_storage::restore::source::Source;
use crate::remote_storage::restore::survey::Extent;
use model::{LeaderEpoch, TopicPartition};
use object_store::ErrorKind;
use partition::{Aborted, Producers};
use remote_storage::failure::Failure;
use remote_storage::objects::{Archive, StoredHead, read_owner};
use remote_storage::snapshot_format::{Stamp, put_entry};
use remote_storage::snapshot_slot::Slot;
use remote_storage::{Head, Layout, Owner, Writer};
use runtime::{random, timer};
use serde::Serialize;
use std::rc::Rc;
use std::time::Duration;

const ATTEMPTS: u32 = 8;
/// The pause grows by this time with each attempt. Some stores allow one write of a key per second.
const BACKOFF: Duration = Duration::from_millis(150);

/// The directory, once the restored cluster owns it.
pub(super) struct Takeover {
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

impl Takeover {
    /// Raises the generation in the source's `owner`, and points the new cluster id to that directory.
    pub(super) async fn start(
        source: &Source,
        cluster_id: &str,
        epoch: LeaderEpoch,
    ) -> Result<Self, Failure> {
        let (bucket, layout) = (Rc::clone(&source.archive.bucket), source.archive.layout.clone());
        let (home, generation) =
            (source.owner.home.clone(), source.owner.generation.saturating_add(1));
        let owner = Owner { home, cluster_id: cluster_id.to_owned(), generation };
        let (bytes, alias) = (owner.encode(), Layout::of(cluster_id).owner());
        retry(async || match read_owner(&bucket, &owner.home).await? {
            // An earlier attempt has succeeded, and only its response was lost.
            Some((current, _)) if current == owner => Ok(()),
            Some((current, _)) if current != source.owner => Err(overtaken(&current.cluster_id)),
            _ => {
                bucket.swap(&layout.owner(), &bytes, Some(&source.version)).await?;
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
            archive: Archive { bucket, layout, generation, is_fenced: false },
            owner,
            writer,
        })
    }

    /// Replaces a snapshot with one that the restored cluster may overwrite, and the source may not.
    pub(super) async fn replace_snapshot(
        &self,
        key: &str,
        taken_ms: i64,
        entries: &[impl Serialize],
    ) -> Result<(), Failure> {
        let (mut content, mut slot) = (Vec::new(), Slot::default());
        entries.iter().for_each(|entry| put_entry(&mut content, entry));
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
            let mut head = Head::clone(&before.head);
            change(&mut head);
            self.archive.swap(id, &before, self.writer, head).await
        })
        .await
    }

    /// Claims a partition's head, or creates it, and lists the open transactions in it as aborted.
    pub(super) async fn claim(
        &self,
        id: TopicPartition,
    ) -> Result<(Rc<Head>, Extent, Producers), Failure> {
        let mut head = self.change_head(id, |head| head.local_start = head.end).await?.head;
        if head.last_epoch() >= Some(self.writer.epoch) {
            let key = self.archive.layout.head(id);
            return Err(Failure::Mismatch(format!(
                "{key} has got a higher leader epoch meanwhile"
            )));
        }
        let (extent, producers) = Extent::read(&self.archive, id, &head).await?;
        let open = remote_log::open_transactions(&producers, head.end);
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
