//! Tests that a log preallocates disk space in proportion to its writes, stays within the
//! directory's budget, and releases the space when records need it.

use crate::space::{append, batch, flush_all, partition, simulate, start};
use model::LogSettings;
use runtime::fs;
use runtime::simulated::Disk;
use std::path::Path;
use std::rc::Rc;
use storage::{Log, LogDir};

fn used_bytes() -> u64 {
    let (total, free) = fs::space(Path::new("/d")).unwrap();
    (total - free) as u64
}

async fn write(log: &Log, batches: usize, bytes: usize) {
    for _ in 0..batches {
        append(log, &batch(&vec![1; bytes]));
        flush_all(log, false).await;
    }
}

async fn logs(home: &Rc<LogDir>, count: i32, batches: usize, bytes: usize) -> Vec<Rc<Log>> {
    let mut logs = Vec::new();
    for number in 0..count {
        logs.push(Log::create(home, partition(number), LogSettings::default()).unwrap());
        write(&logs[number as usize], batches, bytes).await;
    }
    logs
}

#[test]
fn partitions_with_one_small_batch_use_only_a_few_disk_blocks_each() {
    simulate(&Disk::default(), async {
        let _logs = logs(&start(false).await.0, 500, 1, 1000).await;
        assert!(used_bytes() <= 500 * 25 * 1024, "{}", used_bytes());
    });
}

#[test]
fn new_busy_log_allocates_few_extents() {
    simulate(&Disk::default(), async {
        let logs = logs(&start(false).await.0, 1, 1, 50_000).await;
        let mut sizes = std::collections::BTreeSet::new();
        for _ in 0..40 {
            write(&logs[0], 1, 50_000).await;
            sizes.insert(used_bytes());
        }
        assert!(sizes.len() <= 3, "{sizes:?}");
    });
}

#[test]
fn busy_logs_together_preallocate_at_most_5_percent_of_the_volume_until_dropped() {
    simulate(&Disk::default(), async {
        let home = start(false).await.0;
        let budget = home.reserve().preallocation();
        budget.fit_to(20 << 20, 20 << 20);
        let logs = logs(&home, 10, 15, 100_000).await;
        let records: u64 = logs.iter().map(|log| log.size_bytes().next_multiple_of(4096)).sum();
        assert!((1..=1 << 20).contains(&budget.bytes()), "{}", budget.bytes());
        assert_eq!(used_bytes(), records + budget.bytes() + 12 * 4096, "12 directories");
        drop(logs);
        assert_eq!(budget.bytes(), 0);
    });
}

#[test]
fn preallocated_space_is_due_for_release_in_an_idle_log_but_not_in_a_busy_one() {
    simulate(&Disk::default(), async {
        let logs = logs(&start(false).await.0, 2, 20, 100_000).await;
        let mut is_excessive = [false; 2];
        for _ in 0..8 {
            write(&logs[1], 5, 100_000).await;
            is_excessive = [0, 1].map(|at| logs[at].age_preallocation() || is_excessive[at]);
        }
        assert_eq!(is_excessive, [true, false]);
    });
}

#[test]
fn write_to_a_full_disk_takes_the_preallocated_space_of_other_logs() {
    let disk = Disk::default();
    simulate(&disk, async {
        let home = start(false).await.0;
        let logs = logs(&home, 3, 20, 100_000).await;
        let weak: Vec<_> = logs.iter().map(Rc::downgrade).collect();
        home.set_space_reclaimer(Rc::new(move || {
            let logs: Vec<_> = weak.iter().filter_map(|log| log.upgrade()).collect();
            Box::pin(async move {
                for log in logs {
                    log.release_preallocated().await;
                }
            })
        }));
        let spare = home.reserve().preallocation().bytes() as usize;
        disk.set_capacity(Some(used_bytes()));
        write(&logs[0], spare / 10_100, 10_000).await;
        append(&logs[0], &batch(&[1; 50_000]));
        assert!(logs[0].flush(false).await.is_err_and(|error| error.is_full()));
        assert_eq!(home.reserve().preallocation().bytes(), 0);
        for log in &logs {
            log.close().await.ok();
            let mut read = Vec::new();
            let last = log.log_end().plus(-1);
            assert!(log.read_disk(last, 1, log.log_end(), &mut read).await.unwrap() > 10_000);
        }
    });
}
