//! Verifies the files other than segments, and rewrites corrupt ones from the broker's memory.

use crate::cluster::registration::dirs;
use crate::shard::shard::Shard;
use config::logging::{error, warning};
use model::TopicPartition;
use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use storage::directory::small_files::KnownFiles;
use storage::log::side_files::{CLEANED_FILE, PRODUCERS_FILE, REMOTE_FILE, START_FILE};

fn report(shard: &Shard, path: &Path, rewritten: Result<(), impl Display>) {
    shard.node.scrub.corruptions.fetch_add(1, Relaxed);
    match rewritten {
        Ok(()) => warning!("Rewrote a corrupt file; check this disk.", path = path.display()),
        Err(why) => error!("Cannot rewrite a corrupt file.", path = path.display(), error = why),
    }
}

/// Scrubs the superblocks, catalogs and notes. It runs on shard 0.
pub(super) async fn scrub_directories(shard: &Shard, known: &mut KnownFiles) {
    let turn = shard.catalogue().turns.take(());
    turn.wait().await;
    if shard.is_stopping() {
        return;
    }
    if let Some((path, rewritten)) = shard.catalogue().store.scrub(shard.log_dirs()).await {
        report(shard, &path, rewritten);
    }
    for dir in dirs(shard) {
        for (path, rewritten) in known.scrub(dir).await {
            report(shard, &path, rewritten);
        }
    }
}

/// Scrubs the small files of a partition, on the shard that owns it.
pub(super) async fn scrub_partition(shard: &Shard, id: TopicPartition) {
    let Some(hosted) = shard.replica(id).filter(|hosted| !hosted.log.is_offline()) else { return };
    let log = &hosted.log;
    for name in log.scrub_side_files().await {
        let rewritten = match name {
            PRODUCERS_FILE => hosted.save_producers_now().await,
            CLEANED_FILE => log.remove_side_file(name).await,
            START_FILE => log.rewrite_start().await,
            REMOTE_FILE => hosted.tier.rewrite_start(log).await,
            _ => log.rewrite_epochs().await,
        };
        report(shard, &log.home().partition_path(id).join(name), rewritten);
    }
}
