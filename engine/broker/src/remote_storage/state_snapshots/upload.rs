//! Decides when this broker uploads which snapshot.
//!
//! The unfenced broker with the lowest id uploads the metadata, and the leader of each partition of
//! `__consumer_offsets` uploads its offsets.

use crate::remote_storage::state_snapshots::capture::{self, Captured};
use crate::shard::shard::Shard;
use config::logging::warning_of;
use metadata::topic_settings::OFFSETS_TOPIC;
use model::{TopicId, TopicPartition};
use remote_storage::PartitionKey;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::{self as format, MetadataEntry, Stamp};
use remote_storage::snapshot_slot::{Slot, metadata_key, offsets_key};
use runtime::clock::{self, Nanos};
use runtime::{Slice, spawn, timer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The broker looks for changes of the metadata and of its leaderships this often.
const POLL: Duration = Duration::from_secs(1);
/// A failed upload is retried after this time, or after the snapshot interval if that is shorter.
const RETRY: Duration = Duration::from_secs(10);

/// Starts the uploads on shard 0 of a broker that has a store.
pub(crate) fn start(shard: &Rc<Shard>) {
    if shard.id() == 0 && shard.node.tiers() {
        spawn(upload_metadata(Rc::clone(shard)));
        spawn(upload_offsets(Rc::clone(shard)));
    }
}

fn report(failure: &Failure) {
    warning_of!(
        None,
        "Failed to upload a state snapshot, so a restore would use an older one; retrying.",
        error = failure
    );
}

async fn write(
    archive: &Archive,
    slot: &mut Slot,
    key: &str,
    captured: Captured,
) -> Result<(), Failure> {
    let stamp = Stamp { generation: archive.generation, ..captured.stamp };
    slot.write(&archive.bucket, key, (stamp, clock::unix_ms()), &captured.content).await
}

fn is_metadata_writer(shard: &Shard) -> bool {
    let image = shard.image();
    let first = image.brokers.iter().find(|(_, broker)| !broker.is_fenced).map(|(id, _)| *id);
    !shard.node.is_member() || first == Some(shard.node.id())
}

async fn upload_metadata(shard: Rc<Shard>) {
    let interval = shard.node.config.remote.snapshot_interval;
    // A weak reference identifies the last uploaded image without keeping it alive.
    let (mut slot, mut uploaded, mut due_at) = (None::<Slot>, Weak::new(), Nanos(0));
    while !shard.stopping.get() {
        let (image, mut pause) = (Arc::downgrade(&shard.image()), POLL.min(interval));
        if !is_metadata_writer(&shard) {
            (slot, due_at) = (None, Nanos(0));
        } else if clock::now() >= due_at || !image.ptr_eq(&uploaded) {
            let upload = async {
                let archive = shard.remote.archive().await?;
                if slot.is_none() {
                    check_same_cluster(&shard, &archive).await?;
                }
                let (key, captured) =
                    (metadata_key(&archive.layout), capture::metadata(&shard).await);
                write(&archive, slot.get_or_insert_default(), &key, captured).await
            };
            match Box::pin(upload).await {
                Ok(()) => (uploaded, due_at) = (image, clock::now() + interval),
                Err(failure) => {
                    report(&failure);
                    (pause, due_at) = (RETRY.min(interval), Nanos(0));
                }
            }
        }
        timer::sleep(pause).await;
    }
}

/// A cluster that has lost its disks can start again with its configured cluster id. It must not
/// replace the only description of the records in the bucket. Such a cluster has none of the
/// snapshot's topics.
async fn check_same_cluster(shard: &Shard, archive: &Archive) -> Result<(), Failure> {
    let (bucket, layout, key) = (&archive.bucket, &archive.layout, metadata_key(&archive.layout));
    let Some((bytes, _)) = bucket.get(&key).await? else { return Ok(()) };
    let Ok((_, content)) = format::decode(&bytes) else { return Ok(()) };
    let (mut tiered, mut slice) = (Vec::new(), Slice::begin());
    for line in content.split(|byte| *byte == b'\n') {
        if let Ok(MetadataEntry::Topic(topic)) = serde_json::from_slice(line)
            && let Some(id) = TopicId::parse(&topic.id)
        {
            if shard.image().by_id.contains_key(&id) {
                return Ok(());
            }
            tiered.extend(topic.is_tiered.then_some((id, topic.name)));
        }
        slice.rest().await;
    }
    for (id, name) in tiered {
        let listed = bucket.list(&layout.topic_prefix(id)).await?;
        let mut keys = listed.iter().filter_map(|object| layout.parse(&object.key));
        if keys.any(|(_, key)| matches!(key, PartitionKey::Object(_))) {
            return Err(Failure::Mismatch(format!(
                "the bucket has records of topic {name}, but this cluster has none of the topics \
                 in {key}; if it has lost its disks, stop it and run `weir remote restore`, or \
                 else delete that object"
            )));
        }
    }
    Ok(())
}

fn led_offsets_partitions(shard: &Shard) -> Vec<TopicPartition> {
    let image = shard.image();
    let Some(topic) = image.topic(OFFSETS_TOPIC) else { return Vec::new() };
    let led = (0..).zip(&topic.partitions).filter(|(_, placed)| placed.leader == shard.node.id());
    led.filter_map(|(index, _)| topic.partition(index)).collect()
}

async fn upload_offsets(shard: Rc<Shard>) {
    let interval = shard.node.config.remote.snapshot_interval;
    let mut slots: BTreeMap<TopicPartition, (Slot, Nanos)> = BTreeMap::new();
    while !shard.stopping.get() {
        let led = led_offsets_partitions(&shard);
        slots.retain(|id, _| led.binary_search(id).is_ok());
        for id in led {
            let (slot, due_at) = slots.entry(id).or_default();
            if clock::now() < *due_at || shard.stopping.get() {
                continue;
            }
            let result = Box::pin(upload_partition(&shard, id, slot)).await;
            let is_stored = result.inspect_err(report).unwrap_or(false);
            *due_at = clock::now() + if is_stored { interval } else { RETRY.min(interval) };
        }
        timer::sleep(POLL.min(interval)).await;
    }
}

/// Returns false if the coordinator is not available.
async fn upload_partition(
    shard: &Rc<Shard>,
    id: TopicPartition,
    slot: &mut Slot,
) -> Result<bool, Failure> {
    let archive = shard.remote.archive().await?;
    let captured = shard.call(shard.owner_of(id), move |owner| capture::offsets(owner, id)).await;
    let Some(captured) = captured else { return Ok(false) };
    write(&archive, slot, &offsets_key(&archive.layout, id), captured).await.map(|()| true)
}
