//! Writes a state snapshot to its fixed key in the bucket, only by compare-and-swap.
//!
//! Each snapshot replaces its predecessor, so none accumulate. The writer first checks that the
//! stored state is not more recent, and the swap fails if the object has changed since, so a stale
//! broker cannot overwrite newer state.

use crate::failure::Failure;
use crate::snapshot_format::{self as format, Header, Stamp, Unreadable};
use crate::{Fenced, Layout};
use model::TopicPartition;
use object_store::{Bucket, Version};
use runtime::clock::{self, Nanos};
use siphasher::sip128::SipHasher13;
use std::time::Duration;

/// The writer reads the object again after this time, and so replaces a lost or corrupt one.
pub const VERIFY_INTERVAL: Duration = Duration::from_secs(3600);

/// The key of the snapshot of topics, settings, ACLs and quotas.
pub fn metadata_key(layout: &Layout) -> String {
    format!("{}metadata", layout.state_prefix())
}

/// The key of the snapshot of a partition of `__consumer_offsets`. It includes the topic id, so a
/// cluster that starts again with empty disks and the same cluster id writes to other keys.
pub fn offsets_key(layout: &Layout, id: TopicPartition) -> String {
    format!("{}offsets-{id}", layout.state_prefix())
}

/// Reads the header, the entries and the version of an object in the format of a snapshot.
pub async fn read_entries<T: serde::de::DeserializeOwned>(
    bucket: &Bucket,
    key: &str,
) -> Result<Option<(Header, Vec<T>, Version)>, Failure> {
    let Some((bytes, version)) = bucket.get(key).await? else { return Ok(None) };
    let read = format::decode(&bytes)
        .and_then(|(header, content)| Ok(Some((header, format::entries(content)?, version))));
    read.map_err(|_| Failure::Corrupt(key.to_owned()))
}

/// The header, digest and version of a snapshot object when this writer last read or wrote it.
struct Known {
    header: Header,
    /// The digest of the content, unless the object is missing or corrupt.
    digest: Option<u128>,
    version: Option<Version>,
    verified_at: Nanos,
}

/// The state of the writer of one snapshot object in the bucket.
#[derive(Default)]
pub struct Slot {
    known: Option<Known>,
    /// Whether the outcome of the last compare-and-swap is unknown. A failed swap may still take
    /// effect until a later one has succeeded.
    is_in_doubt: bool,
}

/// The hash by which a writer recognizes unchanged content.
pub fn digest(content: &[u8]) -> u128 {
    SipHasher13::new().hash(content).as_u128()
}

async fn read(bucket: &Bucket, key: &str) -> Result<Known, Failure> {
    let header = Header { stamp: Stamp::default(), sequence: 0, taken_ms: 0 };
    let absent = Known { header, digest: None, version: None, verified_at: clock::now() };
    let Some((bytes, version)) = bucket.get(key).await? else { return Ok(absent) };
    let version = Some(version);
    match format::decode(&bytes) {
        Ok((header, content)) => {
            Ok(Known { header, digest: Some(digest(content)), version, ..absent })
        }
        Err(Unreadable::Corrupt) => Ok(Known { version, ..absent }),
        Err(newer) => Err(Failure::Mismatch(format!("{key}: {newer}"))),
    }
}

impl Slot {
    /// Stores a snapshot, unless the object has the same content from the same epoch. After an
    /// error, the next call reads the object again.
    pub async fn write(
        &mut self,
        bucket: &Bucket,
        key: &str,
        (stamp, taken_ms): (Stamp, i64),
        content: &[u8],
    ) -> Result<(), Failure> {
        // The cached state counts only in its own epoch: another leader may have written since.
        let is_same_epoch =
            |known: &Known| Stamp { offset: stamp.offset, ..known.header.stamp } == stamp;
        let is_fresh = |known: &Known| clock::now() < known.verified_at + VERIFY_INTERVAL;
        let before = match self.known.take().filter(is_same_epoch).filter(is_fresh) {
            Some(known) => known,
            None => read(bucket, key).await?,
        };
        if before.header.stamp.generation > stamp.generation {
            return Err(Failure::Fenced(Fenced::Restored));
        }
        let digest = Some(digest(content));
        if before.digest == digest && is_same_epoch(&before) && !self.is_in_doubt {
            self.known = Some(before);
            return Ok(());
        }
        if before.header.stamp > stamp {
            return Err(Failure::Mismatch(format!(
                "{key} has more recent state than this broker; if the broker's directories are \
                 from a backup, run `weir remote restore`, or delete that object to keep them"
            )));
        }
        let header = Header { stamp, sequence: before.header.sequence.wrapping_add(1), taken_ms };
        self.is_in_doubt = true;
        let bytes = format::encode(header, content);
        let version = Some(bucket.swap(key, &bytes, before.version.as_ref()).await?);
        self.is_in_doubt = false;
        self.known = Some(Known { header, digest, version, verified_at: clock::now() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::{Store, StoreConfig};
    use runtime::fs::TemporaryDir;
    use runtime::{Io, Runtime};

    #[test]
    fn snapshot_is_not_replaced_by_unchanged_content_or_by_a_stale_writer() {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-slot").unwrap();
        let url = format!("file://{}", dir.path().display());
        let setting = |name: &str| (name == "weir.remote.storage.url").then(|| url.clone());
        let store = Store::new(StoreConfig::from_settings(&setting).unwrap().unwrap());
        let body = async {
            let bucket = Bucket::new(store);
            let write = async |slot: &mut Slot, (generation, epoch, offset), content: &str| {
                let stamp = Stamp { generation, is_cluster: true, epoch, offset };
                let result = slot.write(&bucket, "state", (stamp, 0), content.as_bytes()).await;
                let (bytes, _) = bucket.get("state").await.unwrap().unwrap();
                let (header, stored) = format::decode(&bytes).unwrap();
                (result.is_ok(), header.sequence, String::from_utf8(stored.to_vec()).unwrap())
            };
            let (old, new) = (&mut Slot::default(), &mut Slot::default());
            assert_eq!(write(old, (0, 1, 5), "a").await, (true, 1, "a".to_owned()));
            assert_eq!(write(old, (0, 1, 6), "a").await, (true, 1, "a".to_owned()));
            assert_eq!(write(new, (0, 2, 3), "b").await, (true, 2, "b".to_owned()));
            // The stale writer fails first on the object's version, then on its older epoch.
            for _ in 0..2 {
                assert_eq!(write(old, (0, 1, 9), "c").await, (false, 2, "b".to_owned()));
            }
            assert_eq!(write(new, (1, 0, 0), "b").await, (true, 3, "b".to_owned()));
            assert_eq!(write(old, (0, 7, 9), "c").await, (false, 3, "b".to_owned()));
        };
        Runtime::new(Io::Epoll).unwrap().block_on(body).unwrap();
    }
}
