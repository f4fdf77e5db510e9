//! The migration to data format 6: groups, transactional ids and share-partitions move to the
//! partitions that Kafka assigns to them.
//!
//! It runs during startup, before any coordinator loads its partition, on a node that leads all
//! partitions itself. `coordinator::relocation` decides what to write. A start that is killed or
//! fails repeats the migration.

use crate::error::BrokerError;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::log_walk::walk;
use crate::shard::shard::Shard;
use config::logging::{error, info, warning};
use coordinator::{
    CollectedNames, LogRecord, NameRecords, PlannedBatch, StateTopic, legacy_partition_of_name,
    partition_of_name, plan_move,
};
use metadata::topic_settings::{OFFSETS_TOPIC, SHARE_STATES_TOPIC, TRANSACTIONS_TOPIC};
use model::{
    BatchBuilder, Compression, Marker, PartitionIndex, RecordBatch, Topic, TopicPartition,
};
use runtime::clock;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use storage::StorageError;
use storage::directory::catalog::Catalog;
use storage::directory::data_dir::DataDir;

/// Transactional ids move first, because moving a pending offset updates the record of its
/// transaction.
const TOPICS: [(&str, StateTopic); 3] = [
    (TRANSACTIONS_TOPIC, StateTopic::Transactions),
    (OFFSETS_TOPIC, StateTopic::Offsets),
    (SHARE_STATES_TOPIC, StateTopic::ShareStates),
];

/// Batches to append, by partition index.
type Appends = BTreeMap<i32, Vec<PlannedBatch>>;

/// Moves groups, transactional ids and share-partitions to the partitions that Kafka assigns to
/// them, if the data format of the log directories requires it. `forms_cluster` says that this node
/// starts a new cluster with its existing topics.
///
/// A standalone broker starts even if the migration fails, so that an operator can free disk space.
/// The groups and ids that may not have moved have no coordinator until the next start.
///
/// # Errors
/// The node was to form a cluster and the migration failed, or a shadow cannot record its format.
pub(crate) async fn migrate(
    shard: &Rc<Shard>,
    catalog: &Catalog,
    dirs: &mut [DataDir],
    forms_cluster: bool,
) -> Result<(), BrokerError> {
    if shard.node.is_shadow() {
        // The source cluster may still map coordinator keys to partitions as before data format 6,
        // so the shadow is migrated when it is promoted.
        return set_keys_placed(shard, dirs, false).await;
    }
    if dirs.iter().all(|dir| dir.superblock().versions.keys_are_placed) {
        return Ok(());
    }
    if shard.node.is_in_cluster() && !forms_cluster {
        // In a cluster the leaders recover misplaced groups (`stranded_offsets`) in any format.
        // Format 6 lets the previous release open the directory. If recording it fails, the next
        // start tries again.
        if let Err(why) = set_keys_placed(shard, dirs, true).await {
            warning!("Failed to record data format 6.", error = why);
        }
        return Ok(());
    }
    let mut migration =
        Migration { shard, catalog, unmigrated: BTreeSet::new(), failure: None, can_write: true };
    for (name, kind) in TOPICS {
        if let Some(topic) = migration.topic(name) {
            migration.migrate_topic(topic, kind).await;
        }
    }
    let failure = match migration.failure {
        Some(failure) => Some(failure),
        None => set_keys_placed(shard, dirs, true).await.err().map(String::from),
    };
    let Some(failure) = failure else { return Ok(()) };
    let cause = format!("the migration to data format 6 is incomplete: {failure}");
    if forms_cluster {
        return Err(BrokerError::Configuration(format!(
            "{cause}; start the node without process.roles, fix the cause, and then form the cluster"
        )));
    }
    error!(
        "The data format migration is incomplete, but no data is lost. Groups and transactional \
         IDs in unmigrated partitions get COORDINATOR_NOT_AVAILABLE; fix the cause and restart \
         the broker to resume the migration.",
        partitions = migration.unmigrated.len(),
        error = cause
    );
    shard.node.unmigrated.get_or_init(|| migration.unmigrated);
    Ok(())
}

async fn set_keys_placed(
    shard: &Shard,
    dirs: &mut [DataDir],
    placed: bool,
) -> Result<(), BrokerError> {
    for (dir, shared) in dirs.iter_mut().zip(&shard.node.dirs) {
        if !shared.health.is_offline() {
            dir.set_keys_placed(placed).await?;
        }
    }
    Ok(())
}

struct Migration<'a> {
    shard: &'a Rc<Shard>,
    catalog: &'a Catalog,
    /// The partitions that may still hold groups, transactional ids or share-partitions that belong
    /// in another partition.
    unmigrated: BTreeSet<TopicPartition>,
    /// The first error.
    failure: Option<String>,
    /// False once an append has failed. Nothing more is appended then, because a failed append
    /// makes a coordinator load its partition.
    can_write: bool,
}

fn partition(topic: &Topic, index: i32) -> TopicPartition {
    TopicPartition { topic_id: topic.id, partition: PartitionIndex(index) }
}

impl<'a> Migration<'a> {
    fn topic(&self, name: &str) -> Option<&'a Topic> {
        self.catalog.topics.iter().find(|topic| &*topic.name == name)
    }

    async fn migrate_topic(&mut self, topic: &Topic, kind: StateTopic) {
        let count = topic.partitions;
        // The keys that must move, by target partition, each with its source partition.
        let mut misplaced: BTreeMap<i32, Vec<(i32, String, NameRecords)>> = BTreeMap::new();
        for source in 0..count {
            let is_misplaced =
                move |name: &str| legacy_partition_of_name(name, count) == Some(source);
            let Some(found) = self.read(topic, source, kind, is_misplaced).await else {
                self.unmigrated.insert(partition(topic, source));
                continue;
            };
            for (name, records) in found.into_live() {
                let target = partition_of_name(&name, count);
                misplaced.entry(target).or_default().push((source, name, records));
            }
        }
        if misplaced.is_empty() {
            return;
        }
        let are_enlisted = self.enlist(&mut misplaced).await;
        let (mut copies, mut tombstones, mut moved) = (Appends::new(), Appends::new(), 0);
        for (target, names) in misplaced {
            let wanted: BTreeSet<String> = names.iter().map(|(_, name, _)| name.clone()).collect();
            let mut there = self.read(topic, target, kind, move |name| wanted.contains(name)).await;
            for (source, name, records) in names {
                let may_move = are_enlisted || records.pending_producers().next().is_none();
                let Some(there) = there.as_mut().filter(|_| may_move) else {
                    self.unmigrated.insert(partition(topic, source));
                    continue;
                };
                let planned = plan_move(kind, &records, &there.take(&name), clock::unix_ms());
                moved += usize::from(!planned.tombstones.is_empty());
                copies.entry(target).or_default().extend(planned.copies);
                tombstones.entry(source).or_default().extend(planned.tombstones);
            }
        }
        let sources: Vec<_> = tombstones.keys().map(|source| partition(topic, *source)).collect();
        if self.append(topic, copies).await && self.append(topic, tombstones).await {
            info!(
                "Moved coordinator keys to the partitions that Kafka assigns to them.",
                topic = topic.name,
                keys = moved
            );
        } else {
            self.unmigrated.extend(sources);
        }
    }

    /// For each offset commit of an open transaction that must move, adds its new partition of
    /// `__consumer_offsets` to that transaction. Returns whether that succeeded.
    async fn enlist(
        &mut self,
        misplaced: &mut BTreeMap<i32, Vec<(i32, String, NameRecords)>>,
    ) -> bool {
        if misplaced
            .values()
            .flatten()
            .all(|(.., group)| group.pending_producers().next().is_none())
        {
            return true;
        }
        let Some(topic) = self.topic(TRANSACTIONS_TOPIC) else { return true };
        let mut transactions = Vec::new();
        for index in 0..topic.partitions {
            transactions.extend(self.read(topic, index, StateTopic::Transactions, |_| true).await);
        }
        if self.failure.is_some() {
            return false;
        }
        let mut appends = Appends::new();
        for (target, groups) in misplaced {
            for (.., group) in groups {
                for producer in group.pending_producers().collect::<BTreeSet<_>>() {
                    let mut is_known = false;
                    for (index, ids) in (0..).zip(&mut transactions) {
                        let batch = ids.add_to_transaction(producer, (OFFSETS_TOPIC, *target));
                        is_known |= batch.is_some();
                        appends.entry(index).or_default().extend(batch);
                    }
                    if !is_known {
                        group.abort_pending(producer);
                    }
                }
            }
        }
        self.append(topic, appends).await
    }

    /// Collects a partition's records of the groups, transactional ids or share-partitions that
    /// `is_wanted` selects by name. Returns `None` if the partition cannot be read.
    async fn read(
        &mut self,
        topic: &Topic,
        index: i32,
        kind: StateTopic,
        is_wanted: impl Fn(&str) -> bool + Send + 'static,
    ) -> Option<CollectedNames> {
        let id = partition(topic, index);
        let on_owner = move |owner: Rc<Shard>| async move {
            let hosted = owner
                .replica(id)
                .ok_or_else(|| BrokerError::Unavailable("the partition is offline".to_owned()))?;
            collect(&hosted, kind, is_wanted).await.map_err(BrokerError::from)
        };
        let collected = self.shard.call(self.shard.owner_of(id), on_owner).await;
        if let Err(why) = &collected {
            self.failure.get_or_insert(format!("{}-{index}: {why}", topic.name));
        }
        collected.ok()
    }

    /// Appends the batches, and returns whether all of them are durable.
    async fn append(&mut self, topic: &Topic, appends: Appends) -> bool {
        for (index, batches) in appends {
            if !self.can_write || batches.is_empty() {
                continue;
            }
            let id = partition(topic, index);
            let on_owner = move |owner| async move { append_durably(&owner, id, &batches).await };
            if self.shard.call(self.shard.owner_of(id), on_owner).await.is_none() {
                self.can_write = false;
                let why = "the append failed because the disk is full or has failed";
                self.failure.get_or_insert(format!("{}-{index}: {why}", topic.name));
            }
        }
        self.can_write
    }
}

async fn collect(
    hosted: &HostedPartition,
    kind: StateTopic,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<CollectedNames, StorageError> {
    hosted.until_written().await?;
    let (start, end) = (hosted.log.log_start(), hosted.log.log_end());
    let (mut names, mut scratch) = (CollectedNames::default(), Vec::new());
    let visit = |batch: RecordBatch<'_>| {
        if batch.is_control() {
            Marker::read(batch).into_iter().for_each(|marker| names.on_marker(marker));
            return Ok(());
        }
        let base = batch.base_offset();
        let corrupt = |_| StorageError::Unusable(format!("the batch at offset {base} is corrupt"));
        let producer = batch.producer().filter(|_| batch.is_transactional());
        for record in batch.records(&mut scratch).map_err(corrupt)? {
            let record = record.map_err(corrupt)?;
            let key = record.key.unwrap_or_default();
            let Some(name) = kind.name_of(key).filter(|name| is_wanted(name)) else { continue };
            if base.plus(i64::from(record.offset_delta)) >= start {
                let timestamp = batch.base_timestamp().saturating_add(record.timestamp_delta);
                let record =
                    LogRecord { key: key.to_vec(), value: record.value.map(<[u8]>::to_vec) };
                names.on_record(&name, (timestamp, record), producer);
            }
        }
        Ok(())
    };
    walk(&hosted.log, start, end, visit).await?;
    Ok(names)
}

async fn append_durably(
    shard: &Rc<Shard>,
    id: TopicPartition,
    batches: &[PlannedBatch],
) -> Option<()> {
    let hosted = shard.replica(id)?;
    let (mut builder, failures) = (BatchBuilder::default(), hosted.failures());
    for PlannedBatch { producer, records } in batches {
        builder.begin(records.first()?.0);
        if let Some(producer) = producer {
            builder.set_producer(*producer, -1, true);
        }
        for (timestamp, record) in records {
            builder.push(*timestamp, Some(&record.key), record.value.as_deref(), &[]);
        }
        let bytes = builder.finish(Compression::None);
        let (batch, _) = RecordBatch::split_first(bytes).expect("the builder wrote a whole batch");
        if hosted.role() == Role::Leader {
            hosted.append_own(shard, batch).ok()?;
        } else {
            // The node forms a cluster and leads nothing yet. The cluster's first leader epoch is
            // higher than this one.
            let epoch =
                hosted.log.latest_epoch().map_or(shard.node.epoch, |at| at.max(shard.node.epoch));
            hosted.append_as_follower(shard, batch, epoch).ok()?;
        }
    }
    hosted.until_durable(hosted.log.log_end(), failures).await.ok()
}
