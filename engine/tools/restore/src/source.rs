//! Finds a cluster in the bucket, and lists its topics and partitions.

use crate::descriptions::Metadata;
use config::Config;
use metadata::remote_storage_settings::STORE_URL;
use model::limits::PARTITIONS_PER_TOPIC_MAX;
use model::{PartitionIndex, TopicId, TopicPartition};
use object_store::{Bucket, Store, Version};
use remote_storage::failure::Failure;
use remote_storage::holdings::Holdings;
use remote_storage::objects::{Archive, read_owner};
use remote_storage::snapshot_slot::metadata_key;
use remote_storage::{Layout, Owner};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The directory of a cluster in the bucket.
pub(super) struct Source {
    /// Access to the cluster's directory in the bucket. It is marked as fenced, so it cannot change
    /// a partition's manifest.
    pub(super) archive: Archive,
    /// The `owner` object of the bucket directory, which names the cluster that may write there.
    /// `version` is that object's version in the store.
    pub(super) owner: Owner,
    pub(super) version: Version,
    /// The offset ranges that the bucket should hold, by partition. Only the ranges of topics that
    /// are currently tiered are kept.
    pub(super) holdings: Holdings,
    pub(super) metadata: Metadata,
    /// The content of the `owner` object. It differs from `owner` if it is from before a restore.
    pub(super) stored_owner: Owner,
    /// The choice of `Inventory::allows_late`.
    pub(super) allows_late: bool,
}

/// The configured store, and its location for messages.
pub(super) fn open_bucket(config: &Config) -> Result<(Rc<Bucket>, String), String> {
    let unset = || format!("{STORE_URL} is not set; set it to s3://BUCKET/PREFIX or file:///DIR");
    let store = Store::new(config.remote.store.clone().ok_or_else(unset)?);
    let location = store.location();
    Ok((Bucket::new(store), location))
}

/// The `owner` objects of all clusters in the store.
async fn owners(bucket: &Bucket) -> Result<Vec<Owner>, Failure> {
    let is_key = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let mut owners = Vec::new();
    for directory in bucket.list_directories("").await? {
        let key = format!("{directory}/owner");
        if directory.bytes().all(is_key)
            && !directory.starts_with('.')
            && let Some((bytes, _)) = bucket.get(&key).await?
        {
            owners.push(Owner::decode(&bytes).ok_or(Failure::Corrupt(key))?);
        }
    }
    Ok(owners)
}

impl Source {
    /// Finds the directory that a cluster uses or has used. Without an id there must be only one.
    pub(super) async fn find(bucket: Rc<Bucket>, id: Option<&str>) -> Result<Self, Failure> {
        let named = match id {
            Some(id) => read_owner(&bucket, id).await?.map(|(owner, _)| owner),
            None => None,
        };
        let (home, known) = match named {
            Some(owner) => (owner.home.clone(), vec![owner]),
            None => {
                let all = owners(&bucket).await?;
                (Self::only_home(&bucket, &all, id).await?, all)
            }
        };
        let layout = Layout::of(&home);
        let missing = || Failure::Mismatch(format!("the object {} is missing", layout.owner()));
        let (stored_owner, version) = read_owner(&bucket, &home).await?.ok_or_else(missing)?;
        // A restore writes the owner in the directory with the data before the one under its own id.
        let later = known.into_iter().filter(|one| one.home == home).chain([stored_owner.clone()]);
        let owner = later.max_by_key(|one| one.generation).ok_or_else(missing)?;
        let archive =
            Archive { bucket, layout, generation: owner.generation, is_fenced: true, source: None };
        let mut holdings = Holdings::read(&archive).await?;
        let metadata = Box::pin(Metadata::read(&archive)).await?;
        if metadata.header.is_some() {
            let tiered = metadata.topics().filter(|(_, topic)| topic.is_tiered);
            let tiered = BTreeSet::from_iter(tiered.map(|(id, _)| id));
            holdings.ranges.retain(|id, _| tiered.contains(&id.topic_id));
        }
        Ok(Self { archive, owner, version, holdings, metadata, stored_owner, allows_late: false })
    }

    async fn only_home(
        bucket: &Bucket,
        owners: &[Owner],
        unknown_id: Option<&str>,
    ) -> Result<String, Failure> {
        let homes = Vec::from_iter(BTreeSet::from_iter(owners.iter().map(|one| one.home.clone())));
        let list = homes.join(", ");
        if homes.is_empty() || unknown_id.is_some() {
            for directory in bucket.list_directories("").await? {
                let layout = Layout::of(&directory);
                if unknown_id.is_none_or(|id| id == directory)
                    && bucket.get(&metadata_key(&layout)).await?.is_some()
                {
                    return Err(Failure::Corrupt(layout.owner()));
                }
            }
        }
        Err(Failure::Mismatch(match (&homes[..], unknown_id) {
            ([home], None) => return Ok(home.clone()),
            ([], _) => format!("the store has no Weir cluster; check {STORE_URL}"),
            (_, None) => {
                format!("the store has several clusters; pass --source-cluster with one of {list}")
            }
            (_, Some(id)) => {
                format!("the store has no cluster {id}; pass --source-cluster with one of {list}")
            }
        }))
    }

    /// The topics that have a key prefix in the bucket, or should have one because their records
    /// were uploaded.
    pub(super) async fn topics(&self) -> Result<BTreeSet<TopicId>, Failure> {
        let listed = self.archive.topics().await?.into_iter();
        Ok(listed.chain(self.holdings.partitions().map(|id| id.topic_id)).collect())
    }

    /// The partitions of a topic that have a key prefix in the bucket, or should have one because
    /// their records were uploaded.
    pub(super) async fn partitions(
        &self,
        topic_id: TopicId,
    ) -> Result<Vec<TopicPartition>, Failure> {
        let Archive { bucket, layout, .. } = &self.archive;
        let names = bucket.list_directories(&layout.topic_prefix(topic_id)).await?;
        let indexes = names.iter().filter_map(|name| name.parse().ok());
        let id = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        let expected = self.holdings.partitions().filter(|id| id.topic_id == topic_id);
        let indexes = indexes.chain(expected.map(|id| id.partition.0));
        let indexes: BTreeSet<i32> =
            indexes.filter(|index| (0..PARTITIONS_PER_TOPIC_MAX).contains(index)).collect();
        Ok(indexes.into_iter().map(id).collect())
    }
}
