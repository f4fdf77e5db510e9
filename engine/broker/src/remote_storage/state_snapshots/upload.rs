//! Decides when this broker uploads which snapshot.
//!
//! The unfenced broker with the lowest id uploads the metadata and the topics' descriptions, and the
//! leader of each partition of `__consumer_offsets` uploads its offsets.

use crate::remote_storage::state_snapshots::capture::{self, Captured};
use crate::remote_storage::state_snapshots::commits::Commits;
use crate::remote_storage::state_snapshots::descriptions::Descriptions;
use crate::remote_storage::state_snapshots::positions::{self, Histories};
use crate::remote_storage::state_snapshots::progress;
use crate::shard::shard::Shard;
use config::logging::warning_of;
use metadata::topic_settings::OFFSETS_TOPIC;
use model::TopicPartition;
use remote_storage::failure::{Failure, unless_lost};
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::Stamp;
use remote_storage::snapshot_slot::{Slot, metadata_key, offsets_key, read_entries};
use runtime::clock::{self, Nanos};
use runtime::{spawn, timer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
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
        spawn(progress::publish_periodically(Rc::clone(shard)));
    }
}

fn report(failure: &Failure) {
    if !matches!(failure, Failure::Foreign(_) | Failure::Ended) {
        warning_of!(
            None,
            "Failed to upload a state snapshot, so a restore would use an older one; retrying.",
            error = failure
        );
    }
}

/// Keeps the time since which uploads fail, for the metrics.
fn note_failing(since_ms: &AtomicI64, is_failing: bool) {
    if is_failing != (since_ms.load(Relaxed) != 0) {
        since_ms.store(if is_failing { clock::unix_ms() } else { 0 }, Relaxed);
    }
}

/// Whether the store may have been repaired or replaced since the last call, so that the snapshots
/// must be read again.
fn may_have_changed(shard: &Shard, comparison: &mut u64) -> bool {
    let current = shard.node.remote.pause.comparison.load(Relaxed);
    std::mem::replace(comparison, current).max(1) < current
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

async fn upload_metadata(shard: Rc<Shard>) {
    let interval = shard.node.config.remote.snapshot_interval;
    // A weak reference identifies the last uploaded image without keeping it alive.
    let (mut slot, mut uploaded, mut due_at) =
        (None::<(Slot, Descriptions)>, Weak::new(), Nanos(0));
    let mut comparison = 0;
    while !shard.is_stopping() {
        let (image, mut pause) = (Arc::downgrade(&shard.image()), POLL.min(interval));
        if may_have_changed(&shard, &mut comparison) {
            (slot, due_at) = (None, Nanos(0));
        }
        if !shard.is_first_broker() {
            (slot, due_at) = (None, Nanos(0));
        } else if clock::now() >= due_at || !image.ptr_eq(&uploaded) {
            let upload = async {
                let archive = shard.remote.exclusive().await?;
                let (key, captured) =
                    (metadata_key(&archive.layout), capture::metadata(&shard).await);
                let (slot, descriptions) = slot.get_or_insert_default();
                write(&archive, slot, &key, captured).await?;
                shard.node.remote.pause.has_uploaded.fetch_or(!image.ptr_eq(&uploaded), Relaxed);
                descriptions.update(&shard, &archive).await
            };
            match Box::pin(upload).await {
                Ok(true) => (uploaded, due_at) = (image, clock::now() + interval),
                Ok(false) => (uploaded, due_at) = (image, clock::now()),
                Err(failure) => {
                    report(&failure);
                    (pause, due_at) = (RETRY.min(interval), Nanos(0));
                }
            }
        }
        note_failing(
            &shard.node.remote.snapshots_fail_since_ms[0],
            shard.is_first_broker() && due_at == Nanos(0),
        );
        timer::sleep(pause).await;
    }
}

fn led_offsets_partitions(shard: &Shard) -> Vec<TopicPartition> {
    let image = shard.image();
    let Some(topic) = image.topic(OFFSETS_TOPIC) else { return Vec::new() };
    let led =
        (0..).zip(topic.partitions.iter()).filter(|(_, placed)| placed.leader == shard.node.id());
    led.filter_map(|(index, _)| topic.partition(index)).collect()
}

/// The state of the snapshot and commit history uploads for one partition of `__consumer_offsets`.
#[derive(Default)]
struct Offsets {
    slot: Slot,
    due_at: Nanos,
    commits: Commits,
    /// The histories of the offsets, once they were read from the bucket.
    histories: Option<Histories>,
    has_failed: bool,
}

async fn upload_offsets(shard: Rc<Shard>) {
    let config = &shard.node.config.remote;
    let mut all: BTreeMap<TopicPartition, Offsets> = BTreeMap::new();
    let mut comparison = 0;
    while !shard.is_stopping() {
        if may_have_changed(&shard, &mut comparison) {
            all.clear();
        }
        let led = led_offsets_partitions(&shard);
        all.retain(|id, _| led.binary_search(id).is_ok());
        shard.remote.stored_commits.borrow_mut().retain(|id, _| all.contains_key(id));
        for id in led.into_iter().take_while(|_| !shard.is_stopping()) {
            let offsets = all.entry(id).or_default();
            let is_due = clock::now() >= offsets.due_at;
            if offsets.has_failed && !is_due {
                continue;
            }
            let result = Box::pin(upload_partition(&shard, id, offsets, is_due)).await;
            offsets.has_failed = !result.inspect_err(report).unwrap_or(false);
            if offsets.has_failed {
                offsets.due_at = clock::now() + RETRY.min(config.cut_interval());
            } else if is_due {
                offsets.due_at = clock::now() + config.snapshot_interval;
            }
        }
        note_failing(
            &shard.node.remote.snapshots_fail_since_ms[1],
            all.values().any(|one| one.has_failed),
        );
        timer::sleep(POLL.min(config.snapshot_interval).min(config.cut_interval())).await;
    }
}

/// Uploads the history of transactional offset commits for one partition of `__consumer_offsets`,
/// and its snapshot of offsets if that is due. Returns false if the group coordinator is not
/// available.
async fn upload_partition(
    shard: &Rc<Shard>,
    id: TopicPartition,
    offsets: &mut Offsets,
    is_due: bool,
) -> Result<bool, Failure> {
    if !is_due {
        return offsets.commits.upload(shard, id, false).await;
    }
    let archive = shard.remote.exclusive().await?;
    let key = offsets_key(&archive.layout, id);
    let before = match offsets.histories.take() {
        Some(histories) => histories,
        None => match unless_lost(read_entries(&archive.bucket, &key).await)?.flatten() {
            Some((header, entries, _)) => positions::histories_of(&header, entries),
            None => Histories::new(),
        },
    };
    let capture = move |owner| positions::capture(owner, id, before);
    let Some((captured, after)) = shard.call(shard.owner_of(id), capture).await else {
        return Ok(false);
    };
    offsets.histories = Some(after);
    // Upload the history first: a restore can roll back only the offset commits that it lists.
    if !offsets.commits.upload(shard, id, true).await? {
        return Ok(false);
    }
    write(&archive, &mut offsets.slot, &key, captured).await.map(|()| true)
}
