//! Manages the free space of the log directories: the space that is reserved for deletions on a
//! full disk, and the space that logs have preallocated.

use crate::shard::shard::Shard;
use config::logging::warning;
use runtime::turns::Turns;
use runtime::{Slice, fs, timer};
use std::rc::Rc;
use std::time::Duration;
use storage::{Log, LogDir};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Once in this number of disk space checks, logs that have become idle release their preallocated
/// space.
const CHECKS_PER_AGING: u32 = 12;
/// A flush waits this long for other shards to release space. They do not respond once they stop.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes a flush that finds the disk full release the preallocated space of all shards.
pub(crate) fn set_reclaimers(shard: &Rc<Shard>) {
    let turns = Rc::<Turns<usize>>::default();
    for (number, home) in shard.log_dirs().iter().enumerate() {
        let (shard, turns) = (Rc::downgrade(shard), Rc::clone(&turns));
        home.set_space_reclaimer(Rc::new(move || {
            let (shard, turn) = (shard.upgrade(), turns.take(number));
            Box::pin(async move {
                turn.wait().await;
                let Some(shard) = shard.filter(|shard| !shard.is_stopping()) else { return };
                timer::within(RELEASE_TIMEOUT, release_everywhere(&shard, number)).await;
            })
        }));
    }
}

async fn release_everywhere(shard: &Rc<Shard>, number: usize) {
    // Directories on volumes of one size may share a file system. A needless release is harmless.
    let holds = |home: &Rc<LogDir>| {
        !home.health().is_offline() && home.reserve().preallocation().bytes() > 0
    };
    let full = &shard.log_dirs()[number];
    let total = |home: &LogDir| fs::space(home.path()).map(|(total, _)| total).ok();
    for (number, home) in shard.log_dirs().iter().enumerate() {
        for to in 0..shard.mailbox.shards() {
            if holds(home) && total(home) == total(full) {
                shard.call(to, move |shard| async move { release_in(&shard, number).await }).await;
            }
        }
    }
}

async fn release_in(shard: &Shard, number: usize) {
    release(shard, |log| shard.logs.dir_index_of(log) == number).await;
}

async fn release(shard: &Shard, is_chosen: impl Fn(&Log) -> bool) {
    // A strong reference would keep a log that is visited later from moving to another shard.
    let logs: Vec<_> = shard.all_logs().iter().map(Rc::downgrade).collect();
    let mut slice = Slice::begin();
    for log in logs {
        if let Some(log) = log.upgrade().filter(|log| is_chosen(log)) {
            log.release_preallocated().await;
        }
        slice.yield_if_over().await;
    }
}

/// Reserves space in each log directory for deletions on a full disk, and fits its limit on
/// preallocated space to the free space. It runs on shard 0.
pub(crate) async fn check_directories(shard: &Shard) {
    for home in shard.log_dirs().iter().filter(|home| !home.health().is_offline()) {
        if let Err(error) = home.reserve().take().await {
            warning!("Failed to reserve space for deletions on a full disk.", error = error);
        }
        if let Ok((total, free)) = fs::space(home.path()) {
            let bytes = |signed: i64| u64::try_from(signed).unwrap_or(0);
            home.reserve().preallocation().fit_to(bytes(total), bytes(free));
        }
        if !shard.node.is_in_cluster() {
            // In a cluster, `directories` checks a full disk for space, and informs the controller.
            home.reserve().look_for_space();
        }
    }
}

/// Periodically checks the free space of the log directories, and releases excess or idle
/// preallocated space, until the shard stops.
pub(crate) async fn look_after(shard: Rc<Shard>) {
    for check in (1..=CHECKS_PER_AGING).cycle() {
        timer::sleep(CHECK_INTERVAL).await;
        if shard.is_stopping() {
            return;
        }
        if shard.id() == 0 {
            check_directories(&shard).await;
        }
        for (number, home) in shard.log_dirs().iter().enumerate() {
            if home.reserve().preallocation().is_over_limit() {
                release_in(&shard, number).await;
            }
        }
        if check == CHECKS_PER_AGING {
            release(&shard, Log::age_preallocation).await;
        }
    }
}
