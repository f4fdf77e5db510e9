//! Reads and writes the objects of one cluster, and verifies everything that it reads.

use crate::failure::Failure;
use crate::{
    Chunk, Entry, Fenced, Footer, Head, Identity, Layout, ObjectName, Owner, PartitionKey, Writer,
};
use model::{Offset, RecordBatch, TopicPartition};
use object_store::{Bucket, Version};
use partition::Producers;
use runtime::buffer::SharedBytes;
use runtime::{Slice, clock};
use std::collections::BTreeMap;
use std::rc::Rc;

/// A scan downloads this many chunks with one request.
const SCAN_CHUNKS: usize = 4;

/// A cluster's directory in the bucket, as one thread uses it.
pub struct Archive {
    /// This thread's client of the store.
    pub bucket: Rc<Bucket>,
    /// The keys of the cluster's directory.
    pub layout: Layout,
    /// The number of restores from the bucket that preceded this cluster.
    pub generation: u32,
    /// Another cluster owns the directory, so this one may only read.
    pub is_fenced: bool,
    /// In a restore rehearsal: the store of the source cluster, which has the objects from before
    /// the restore. It is only read.
    pub source: Option<Rc<Bucket>>,
}

/// A head object (the partition's manifest) as it was last read from or written to the store, with
/// its version. If the object is missing, it is `Head::absent` without a version.
#[derive(Clone)]
pub struct StoredHead {
    /// The decoded manifest of the partition.
    pub head: Rc<Head>,
    /// The object's version in the store, which the next compare-and-swap must name.
    pub version: Option<Version>,
}

/// The size of each data object in a partition's directory.
pub struct Listing(pub BTreeMap<ObjectName, u64>);

impl Listing {
    /// Whether the object exists with the size that its entry records.
    #[must_use]
    pub fn has(&self, entry: &Entry) -> bool {
        self.0.get(&entry.name) == Some(&entry.object_bytes())
    }

    /// The name and the size of each object that the head does not list.
    pub fn orphans(&self, head: &Head) -> impl Iterator<Item = (ObjectName, u64)> {
        self.0.iter().map(|(name, size)| (*name, *size)).filter(|(name, _)| !head.names(*name))
    }
}

/// Reads the `owner` object, which says which cluster may write, from the bucket directory of a
/// cluster id.
pub async fn read_owner(
    bucket: &Bucket,
    cluster_id: &str,
) -> Result<Option<(Owner, Version)>, Failure> {
    let key = Layout::of(cluster_id).owner();
    let Some((bytes, version)) = bucket.get(&key).await? else { return Ok(None) };
    Ok(Some((Owner::decode(&bytes).ok_or(Failure::Corrupt(key))?, version)))
}

impl Archive {
    /// Creates the directory of a cluster, unless it exists.
    pub async fn create(bucket: Rc<Bucket>, cluster_id: &str) -> Result<Self, Failure> {
        if let Some(archive) = Self::open(Rc::clone(&bucket), cluster_id).await? {
            return Ok(archive);
        }
        let (layout, id) = (Layout::of(cluster_id), || cluster_id.to_owned());
        let owner = Owner { home: id(), cluster_id: id(), generation: 0 };
        match bucket.swap(&layout.owner(), &owner.encode(), None).await {
            Ok(_) => Ok(Self { bucket, layout, generation: 0, is_fenced: false, source: None }),
            // Another broker may have created the `owner` object meanwhile.
            Err(error) => Ok(Self::open(bucket, cluster_id).await?.ok_or(error)?),
        }
    }

    /// Finds the directory of a cluster. Returns `None` if it has no `owner`.
    pub async fn open(bucket: Rc<Bucket>, cluster_id: &str) -> Result<Option<Self>, Failure> {
        let Some((own, _)) = read_owner(&bucket, cluster_id).await? else { return Ok(None) };
        let current = match own.home == cluster_id {
            true => Some(own.clone()),
            false => read_owner(&bucket, &own.home).await?.map(|(owner, _)| owner),
        };
        // An owner from before this cluster's restore shows an older store, and no successor.
        let is_fenced = current.is_none_or(|current| {
            current.cluster_id != cluster_id && current.generation >= own.generation
        });
        let (layout, generation) = (Layout::of(&own.home), own.generation);
        Ok(Some(Self { bucket, layout, generation, is_fenced, source: None }))
    }

    /// Reads the identity object, whose random id identifies the cluster's directory in the bucket.
    /// Directories of data format 6 may have none yet.
    pub async fn identity(&self) -> Result<Option<Identity>, Failure> {
        let key = self.layout.identity();
        let Some((bytes, _)) = self.bucket.get(&key).await? else { return Ok(None) };
        Ok(Some(Identity::decode(&bytes).ok_or(Failure::Corrupt(key))?))
    }

    fn bucket_of(&self, name: ObjectName) -> &Bucket {
        self.source.as_ref().filter(|_| name.generation < self.generation).unwrap_or(&self.bucket)
    }

    /// Reads a partition's head object (its manifest) from the bucket.
    pub async fn head(&self, id: TopicPartition) -> Result<StoredHead, Failure> {
        let key = self.layout.head(id);
        let Some((bytes, version)) = self.bucket.get(&key).await? else {
            return Ok(StoredHead { head: Rc::new(Head::absent()), version: None });
        };
        let head = Head::decode(&bytes).ok_or(Failure::Corrupt(key))?;
        Ok(StoredHead { head: Rc::new(head), version: Some(version) })
    }

    /// Lists a partition's data objects.
    pub async fn listing(&self, id: TopicPartition) -> Result<Listing, Failure> {
        let listed = self.bucket.list(&self.layout.partition_prefix(id)).await?;
        let objects = listed.iter().filter_map(|object| match self.layout.parse(&object.key)? {
            (_, PartitionKey::Object(name)) => Some((name, object.bytes)),
            (_, PartitionKey::Head) => None,
        });
        Ok(Listing(objects.collect()))
    }

    /// Replaces the head object (the partition's manifest) `before` with `next` by
    /// compare-and-swap, in the name of `writer`. A leader takes over the manifest with a swap that
    /// changes nothing else. After an error the swap may still take effect, until a later one has
    /// succeeded.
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
        let sequence = before.head.next_sequence(clock::unix_ms());
        let head = Head { writer, sequence, ..next };
        if !head.is_consistent() {
            return Err(Failure::Local(
                "the objects of the new head are not contiguous".to_owned(),
            ));
        }
        let (key, bytes) = (self.layout.head(id), head.encode());
        let version = self.bucket.swap(&key, &bytes, before.version.as_ref()).await?;
        Ok(StoredHead { head: Rc::new(head), version: Some(version) })
    }

    pub(crate) async fn range(
        &self,
        (key, name): (&str, ObjectName),
        from: u64,
        bytes: u32,
    ) -> Result<SharedBytes, Failure> {
        let parts = self.bucket_of(name).get_parts(key, from, &[bytes as usize]).await?;
        parts.into_iter().next().ok_or_else(|| Failure::Corrupt(key.to_owned()))
    }

    /// Reads the footer of an object.
    pub async fn footer(&self, id: TopicPartition, entry: &Entry) -> Result<Footer, Failure> {
        let key = self.layout.object(id, entry.name);
        let from = entry.data_bytes + u64::from(entry.snapshot_bytes);
        let bytes = self.range((&key, entry.name), from, entry.footer_bytes).await?;
        Footer::decode(&bytes, entry).ok_or(Failure::Corrupt(key))
    }

    /// Reads a whole object with one request. Returns its footer, and the bytes of its chunks.
    pub async fn whole(
        &self,
        id: TopicPartition,
        entry: &Entry,
    ) -> Result<(Footer, SharedBytes), Failure> {
        let key = self.layout.object(id, entry.name);
        let lengths =
            [entry.data_bytes as usize, entry.snapshot_bytes as usize, entry.footer_bytes as usize];
        let parts = self.bucket_of(entry.name).get_parts(&key, 0, &lengths).await?;
        let [data, _, footer] = &parts[..] else { return Err(Failure::Corrupt(key)) };
        let is_intact =
            |chunk: &Chunk| chunk.matches(&data[chunk.position as usize..][..chunk.bytes as usize]);
        let footer = Footer::decode(footer, entry).filter(|it| it.chunks.iter().all(is_intact));
        Ok((footer.ok_or(Failure::Corrupt(key))?, data.clone()))
    }

    /// Visits the batches of an object in order, until `visit` returns false. Returns the footer.
    pub async fn scan(
        &self,
        id: TopicPartition,
        entry: &Entry,
        mut visit: impl FnMut(RecordBatch<'_>) -> bool,
    ) -> Result<Footer, Failure> {
        let footer = self.footer(id, entry).await?;
        for chunks in footer.chunks.chunks(SCAN_CHUNKS) {
            let parts = self.covering_chunks(id, entry, chunks).await?;
            if !parts.iter().flat_map(|part| Chunk::batches(part)).all(&mut visit) {
                break;
            }
        }
        Ok(footer)
    }

    /// Downloads consecutive chunks, and checks that their batches cover their offsets.
    pub async fn covering_chunks(
        &self,
        id: TopicPartition,
        entry: &Entry,
        chunks: &[Chunk],
    ) -> Result<Vec<SharedBytes>, Failure> {
        let corrupt = || Failure::Corrupt(self.layout.object(id, entry.name));
        let checked = |(chunk, bytes): (&Chunk, Result<SharedBytes, Failure>)| {
            Some(bytes?).filter(|bytes| chunk.is_covered_by(bytes)).ok_or_else(corrupt)
        };
        chunks.iter().zip(self.chunks(id, entry, chunks).await?).map(checked).collect()
    }

    /// Reads the producer state as of an object's end.
    pub async fn producers(&self, id: TopicPartition, entry: &Entry) -> Result<Producers, Failure> {
        let key = self.layout.object(id, entry.name);
        let bytes = self.range((&key, entry.name), entry.data_bytes, entry.snapshot_bytes).await?;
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
        let parts =
            self.bucket_of(entry.name).get_parts_reusing(&key, first.position, &lengths).await?;
        let (mut verified, mut slice) = (Vec::new(), Slice::begin());
        for (chunk, bytes) in chunks.iter().zip(parts) {
            let is_intact = chunk.matches(&bytes);
            verified.push(is_intact.then_some(bytes).ok_or_else(|| Failure::Corrupt(key.clone())));
            slice.yield_if_over().await;
        }
        Ok(verified)
    }
}
