//! Finds at startup which logs may have lost their ends, as when the shared-memory tail cache of a
//! crashed broker no longer exists.

use crate::shard::shard::Shard;
use crate::shard::shared_losses::SharedLosses;
use config::logging::warning;
use metadata::topic_settings::is_internal;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use storage::LeftTails;
use storage::directory::catalog::Catalog;
use storage::directory::data_dir::DataDir;
use storage::directory::data_dirs::{Place, Recovery};
use storage::directory::losses::{Loss, Losses};
use storage::directory::notes::{self, LOSSES, PROMOTED};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// One log line lists at most this many partitions.
const PARTITIONS_PER_LINE: usize = 500;

/// Reads the file `losses`, and adds the logs that may have lost their ends since the last run. It
/// stores those at once, because the startup destroys the evidence.
pub(crate) async fn find(dirs: &[&DataDir], catalog: &Catalog, found: &Recovery) -> SharedLosses {
    let paths = Vec::from_iter(dirs.iter().map(|dir| dir.path()));
    let (stored, left) = (Losses::read(&paths).await, &found.left);
    let boot_id = runtime::fs::read(Path::new(BOOT_ID)).await.unwrap_or_default();
    let boot_id = String::from_utf8_lossy(&boot_id).trim().to_owned();
    let mut losses = stored.clone().unwrap_or_default();
    let has_rebooted = boot_id.is_empty() || losses.boot_id != boot_id;
    let has_crashed = dirs.iter().any(|dir| !dir.was_clean() && !dir.is_new());
    let is_tail_lost = left.is_lost || left.corrupt_slabs > 0;
    let is_promoted = notes::noted(&paths, PROMOTED).await.is_ok_and(|text| text.is_some());
    for id in catalog.ids() {
        let place = match found.places.get(&id) {
            Some(Place::In(number)) => found.replays.get(*number),
            _ => None,
        };
        // Without the file, any topic may have had unsynced records.
        let is_unsynced =
            stored.as_ref().map_or(is_tail_lost, |it| it.unsynced.contains(&id.topic_id));
        if is_promoted || place.is_some_and(|replay| !replay.quarantined.is_empty()) {
            losses.suspect(id, Loss::Any);
        } else if is_unsynced && has_crashed && (is_tail_lost || has_rebooted) {
            losses.suspect(id, Loss::Unsynced);
        }
    }
    if stored.as_ref().map_or(!losses.ends.is_empty(), |stored| stored.ends != losses.ends) {
        // After an error, the file is written again before the broker serves.
        let _ = notes::put(&paths, LOSSES, &losses.to_string()).await;
    }
    SharedLosses::new(Losses { boot_id, ..losses }, stored)
}

/// Logs the end offset of each partition if the crashed process's shared-memory tail cache is lost.
/// If this process has no working shared-memory tail cache, it records that in the log directories.
pub(crate) async fn report(shard: &Rc<Shard>, catalog: &Catalog, left: &LeftTails) {
    let node = &shard.node;
    // Recovery has fsynced all that it found.
    node.losses.with(|losses| losses.unsynced.clear());
    if node.memory_dir.is_none() || node.has_logged_memory_failure.load(Ordering::Relaxed) {
        for dir in &node.dirs {
            // If this write fails, the only effect is a needless warning after a crash.
            let _ = LeftTails::note_unused(&dir.path).await;
        }
    }
    if !left.is_lost {
        return;
    }
    // Coordinators wait for a sync, so internal topics have lost nothing.
    let topics = catalog.topics.iter().filter(|topic| !is_internal(&topic.name));
    let names: BTreeMap<_, _> = topics.map(|topic| (topic.id, &*topic.name)).collect();
    let mut ends = Vec::new();
    for to in 0..shard.mailbox.shards() {
        let read = |shard: Rc<Shard>| async move {
            shard.all_hosted().iter().map(|one| (one.id, one.log.log_end())).collect::<Vec<_>>()
        };
        let named = shard
            .call(to, read)
            .await
            .into_iter()
            .filter_map(|(id, end)| Some((*names.get(&id.topic_id)?, id.partition.0, end.0)));
        ends.extend(named);
    }
    ends.sort_unstable();
    warning!(
        "The broker did not shut down cleanly, and its shared-memory tail is gone (after a \
         reboot, a container restart or systemd's RemoveIPC=yes): records that it acknowledged \
         with acks=1 in its last second may be lost. Records acknowledged with acks=all are \
         intact unless their topic sets weir.durability=os or memory."
    );
    for part in ends.chunks(PARTITIONS_PER_LINE) {
        let listed: Vec<String> =
            part.iter().map(|(topic, index, end)| format!("{topic}-{index}@{end}")).collect();
        warning!(
            "Records with acks=1 from these offsets on may be lost.",
            partitions = listed.join(" ")
        );
    }
}
