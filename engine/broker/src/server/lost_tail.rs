//! Reports which records may be lost when the shared-memory tail cache of a crashed broker no
//! longer exists.

use crate::shard::shard::Shard;
use config::logging::warning;
use metadata::topic_settings::is_internal;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use storage::LeftTails;
use storage::directory::catalog::Catalog;

/// One log line lists at most this many partitions.
const PARTITIONS_PER_LINE: usize = 500;

/// Logs the end offset of each partition if the crashed process's shared-memory tail cache is lost.
/// If this process has no working shared-memory tail cache, it records that in the log directories.
pub(crate) async fn report(shard: &Rc<Shard>, catalog: &Catalog, left: &LeftTails) {
    let node = &shard.node;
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
