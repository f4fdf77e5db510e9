//! Reads and writes the objects of one cluster, and verifies everything that it reads.

use crate::failure::Failure;
use crate::{Chunk, Entry, Fenced, Footer, Head, Layout, Owner, Writer};
use model::{Offset, TopicPartition};
use object_store::{Bucket, Version};
use partition::Producers;
use runtime::Slice;
use runtime::buffer::SharedBytes;
use std::rc::Rc;

/// A cluster's directory in the bucket, as one thread uses it.
pub struct Archive {
    /// This thread's client of the store.
    pub bucket: Rc<Bucket>,
    /// The keys of the cluster's directory.
    pub layout: Layout,
    /// The number of restores before this cluster.
    pub generation: u32,
    /// Another cluster owns the directory, so this one may only read.
    pub is_fenced: bool,
}

/// A head as the store had it. Without a version it is `Head::absent`.
#[derive(Clone)]
pub struct StoredHead {
    /// The decoded head.
    pub head: Rc<Head>,
    /// The version that the next swap must name.
    pub version: Option<Version>,
}

/// Reads the `owner` in the directory of a cluster id.
pub async fn read_owner(
    bucket: &Bucket,
    cluster_id: &str,
) -> Result<Option<(Owner, Version)>, Failure> {
    let key = Layout::of(cluster_id).owner();
    let Some((bytes, version)) = bucket.get(&key).await? else { return Ok(None) };
    Ok(Some((Owner::decode(&bytes).ok_or(Failure::Corrupt(key))?, version)))
}

impl Archive {
    /// Finds the directory of a cluster, and creates its `owner` on first use.
    pub async fn open(bucket: Rc<Bucket>, cluster_id: &str) -> Result<Self, Failure> {
        let own = match read_owner(&bucket, cluster_id).await? {
            Some((owner, _)) => owner,
            None => {
                let id = || cluster_id.to_owned();
                let new = Owner { home: id(), cluster_id: id(), generation: 0 };
                match bucket.swap(&Layout::of(cluster_id).owner(), &new.encode(), None).await {
                    Ok(_) => new,
                    // Another shard or broker may have been first.
                    Err(error) => read_owner(&bucket, cluster_id).await?.ok_or(error)?.0,
                }
            }
        };
        let current = match own.home == cluster_id {
            true => Some(own.clone()),
            false => read_owner(&bucket, &own.home).await?.map(|(owner, _)| owner),
        };
        let is_fenced = current.is_none_or(|current| current.cluster_id != cluster_id);
        Ok(Self { bucket, layout: Layout::of(&own.home), generation: own.generation, is_fenced })
    }

    /// Reads a partition's head.
    pub async fn head(&self, id: TopicPartition) -> Result<StoredHead, Failure> {
        let key = self.layout.head(id);
        let Some((bytes, version)) = self.bucket.get(&key).await? else {
            return Ok(StoredHead { head: Rc::new(Head::absent()), version: None });
        };
        let head = Head::decode(&bytes).ok_or(Failure::Corrupt(key))?;
        Ok(StoredHead { head: Rc::new(head), version: Some(version) })
    }

    /// Replaces the head `before` with `next`, in the name of `writer`. A claim is a swap without any
    /// other change. After an error the swap may still take effect, until a later one has succeeded.
    pub async fn swap(
        &self,
        id: TopicPartition,
        before: &StoredHead,
        writer: Writer,
        next: Head,
    ) -> Result<StoredHead, Failure> {
        if self.is_fenced {
            return Err(Failure::Fenced(Fenced::Restored));
        }
        before.head.admits(writer).map_err(Failure::Fenced)?;
        let head = Head { writer, sequence: before.head.sequence + 1, ..next };
        if !head.is_consistent() {
            return Err(Failure::Local(
                "the objects of the new head are not contiguous".to_owned(),
            ));
        }
        let (key, bytes) = (self.layout.head(id), head.encode());
        let version = self.bucket.swap(&key, &bytes, before.version.as_ref()).await?;
        Ok(StoredHead { head: Rc::new(head), version: Some(version) })
    }

    async fn range(&self, key: &str, from: u64, bytes: u32) -> Result<SharedBytes, Failure> {
        let parts = self.bucket.get_parts(key, from, &[bytes as usize]).await?;
        parts.into_iter().next().ok_or_else(|| Failure::Corrupt(key.to_owned()))
    }

    /// Reads the footer of an object.
    pub async fn footer(&self, id: TopicPartition, entry: &Entry) -> Result<Footer, Failure> {
        let key = self.layout.object(id, entry.name);
        let from = entry.data_bytes + u64::from(entry.snapshot_bytes);
        let bytes = self.range(&key, from, entry.footer_bytes).await?;
        Footer::decode(&bytes, entry).ok_or(Failure::Corrupt(key))
    }

    /// Reads the producer state as of an object's end.
    pub async fn producers(&self, id: TopicPartition, entry: &Entry) -> Result<Producers, Failure> {
        let key = self.layout.object(id, entry.name);
        let bytes = self.range(&key, entry.data_bytes, entry.snapshot_bytes).await?;
        let is_at_end = |(_, end): &(Producers, Offset)| *end == entry.end;
        Ok(Producers::decode(&bytes).filter(is_at_end).ok_or(Failure::Corrupt(key))?.0)
    }

    /// Downloads consecutive chunks with one request. A corrupt chunk does not spoil the others.
    pub async fn chunks(
        &self,
        id: TopicPartition,
        entry: &Entry,
        chunks: &[Chunk],
    ) -> Result<Vec<Result<SharedBytes, Failure>>, Failure> {
        let Some(first) = chunks.first() else { return Ok(Vec::new()) };
        let key = self.layout.object(id, entry.name);
        let lengths: Vec<usize> = chunks.iter().map(|chunk| chunk.bytes as usize).collect();
        let parts = self.bucket.get_parts_reusing(&key, first.position, &lengths).await?;
        let (mut verified, mut slice) = (Vec::new(), Slice::begin());
        for (chunk, bytes) in chunks.iter().zip(parts) {
            let is_intact = chunk.matches(&bytes);
            verified.push(is_intact.then_some(bytes).ok_or_else(|| Failure::Corrupt(key.clone())));
            slice.rest().await;
        }
        Ok(verified)
    }
}
