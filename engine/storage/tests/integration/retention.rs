//! Retention and segment rolls follow the timestamps of records, not the time of the local write.

use crate::space::{append, flush_all, partition, simulate, start};
use model::record_batch::BatchBuilder;
use model::{Compression, LogSettings, Offset, Retention};
use runtime::clock;
use runtime::simulated::Disk;
use storage::{Log, PartitionNotes};

const HOUR_MS: i64 = 3_600_000;
const HOURLY: LogSettings = LogSettings { segment_bytes: 1 << 30, segment_ms: HOUR_MS };

fn batch_at(timestamp: i64, bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(timestamp);
    builder.push(timestamp, None, Some(&vec![7; bytes]), &[]);
    builder.finish(Compression::None).to_vec()
}

#[test]
fn replica_that_was_just_copied_deletes_its_expired_records() {
    simulate(&Disk::default(), async {
        let (home, now) = (start(false).await.0, clock::unix_ms());
        let log = Log::create(&home, partition(0), HOURLY).unwrap();
        for age_hours in [10, 8, 6, 4, 2] {
            append(&log, &batch_at(now - age_hours * HOUR_MS, 10));
        }
        flush_all(&log, true).await;
        let retention = Retention { age_ms: Some(5 * HOUR_MS), bytes: None };
        assert_eq!(log.retain(retention, now, log.log_end()).await.unwrap(), Some(Offset(3)));
    });
}

#[test]
fn records_without_timestamps_expire_by_the_time_of_their_write() {
    simulate(&Disk::default(), async {
        let (home, now) = (start(false).await.0, clock::unix_ms());
        let log = Log::create(&home, partition(0), HOURLY).unwrap();
        append(&log, &batch_at(-1, 10));
        flush_all(&log, true).await;
        let retention = Retention { age_ms: Some(HOUR_MS), bytes: None };
        for (at, start) in [(now, None), (now + 2 * HOUR_MS, Some(Offset(1)))] {
            assert_eq!(log.retain(retention, at, log.log_end()).await.unwrap(), start);
        }
    });
}

#[test]
fn restart_does_not_postpone_the_roll_of_the_active_segment() {
    for bytes in [10, 10_000] {
        simulate(&Disk::default(), async {
            let (home, now) = (start(false).await.0, clock::unix_ms());
            let log = Log::create(&home, partition(0), HOURLY).unwrap();
            append(&log, &batch_at(now - 2 * HOUR_MS, bytes));
            log.close().await.unwrap();
            drop(log);
            let notes = PartitionNotes::default();
            let (log, _) = Log::open(&home, partition(0), HOURLY, &notes).await.unwrap();
            append(&log, &batch_at(now, bytes));
            assert_eq!(log.active_segment_base(), Offset(1));
        });
    }
}
