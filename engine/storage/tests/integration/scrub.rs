//! Tests that the scrubber, which checks stored batches for corruption, finds every flipped bit,
//! and reports nothing false when the log changes during the check.

use crate::space::{append, batch, flush_all, partition, simulate, start};
use model::{LogSettings, Offset, RecordBatch};
use runtime::file::File;
use runtime::fs;
use runtime::random::Random;
use runtime::simulated::Disk;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use storage::{Log, Refilled, Scrub};

const SETTINGS: LogSettings = LogSettings { segment_bytes: 700_000, segment_ms: i64::MAX };

async fn log_of(sizes: impl IntoIterator<Item = usize>) -> Rc<Log> {
    let log = Log::create(&start(false).await.0, partition(0), SETTINGS).unwrap();
    for bytes in sizes {
        append(&log, &batch(&vec![bytes as u8; bytes]));
        flush_all(&log, true).await;
    }
    log
}

fn first_segment(extension: &str) -> PathBuf {
    format!("/d/partitions/{}/{:020}.{extension}", partition(0), 0).into()
}

/// Checks the whole log with the scrubber. Returns the corrupt offset ranges, and the number of
/// index files that it replaced.
async fn scrub(log: &Log) -> (Vec<Range<i64>>, usize) {
    let (mut pass, mut found) = (Scrub::new(Offset::ZERO..Offset(i64::MAX)), (Vec::new(), 0));
    while pass.next_offset().is_some() {
        let step = log.scrub(&mut pass).await.unwrap();
        found.0.extend(step.corruptions.iter().map(|one| one.offsets.start.0..one.offsets.end.0));
        found.1 += usize::from(step.replaced_index.is_some());
    }
    found
}

#[test]
fn every_flipped_bit_of_a_batch_is_found_with_its_offset() {
    let disk = Disk::default();
    simulate(&disk, async {
        let log = log_of([20_000, 20_000, 30, 20_000, 20_000, 300_000, 30]).await;
        assert_eq!(scrub(&log).await, (Vec::new(), 0));
        let size = |bytes| batch(&vec![0; bytes]).len() as u64;
        let last = log.size_bytes() - size(30);
        for (offset, position) in [(2, 2 * size(20_000)), (6, last)] {
            for (at, bit) in (0..size(30)).flat_map(|at| [0, 7].map(|bit| (position + at, bit))) {
                disk.flip_bit(&first_segment("log"), at, bit);
                let (found, _) = scrub(&log).await;
                assert!(found.len() == 1 && found[0].start == offset, "byte {at}: {found:?}");
                disk.flip_bit(&first_segment("log"), at, bit);
            }
        }
        // Corrupt two batches, one of which spans two scrub steps. Each must be reported.
        disk.flip_bit(&first_segment("log"), 100, 0);
        disk.flip_bit(&first_segment("log"), last - 1, 0);
        assert_eq!(scrub(&log).await.0, [0..1, 5..6]);
    });
}

#[test]
fn corruption_found_by_the_scrubber_is_repaired_by_overwriting_it_with_intact_batches() {
    let disk = Disk::default();
    simulate(&disk, async {
        let log = log_of([80_000; 10]).await;
        let original = fs::read(&first_segment("log")).await.unwrap();
        disk.flip_bit(&first_segment("log"), 150_000, 3);
        let step = log.scrub(&mut Scrub::new(Offset::ZERO..Offset(9))).await.unwrap();
        assert!(log.mark_for_repair(&step.corruptions[0]));
        assert_eq!(log.corrupt_from().await.unwrap(), Some(Offset(1)));
        let (_, from_second) = RecordBatch::split_first(&original).unwrap();
        assert!(matches!(log.refill(from_second).await.unwrap(), Refilled::Bytes(1..)));
        assert_eq!(scrub(&log).await, (Vec::new(), 0));
    });
}

#[test]
fn scrubber_rewrites_a_corrupt_index_and_reports_missing_or_unreadable_segment_bytes() {
    let disk = Disk::default();
    simulate(&disk, async {
        let log = log_of([100_000; 10]).await;
        let index = fs::read(&first_segment("idx")).await.unwrap();
        disk.flip_bit(&first_segment("idx"), 30, 1);
        assert_eq!(scrub(&log).await, (Vec::new(), 1));
        assert_eq!(fs::read(&first_segment("idx")).await.unwrap(), index);
        disk.make_unreadable(&first_segment("log"), 256 * 1024);
        assert_eq!(scrub(&log).await.0, [Range { start: 2, end: 3 }]);
        fs::remove_file(&first_segment("log")).unwrap();
        assert_eq!(scrub(&log).await.0, [Range { start: 0, end: 6 }]);
        log.delete_below(Offset(6)).await.unwrap();
        assert_eq!(scrub(&log).await, (Vec::new(), 0));
    });
}

#[test]
fn scrubber_reports_no_corruption_if_the_log_is_truncated_deleted_or_appended_meanwhile() {
    for seed in 0..45 {
        simulate(&Disk::default(), async {
            let mut random = Random::new(seed);
            let log = log_of((0..30).map(|n| 1 + n * 7_000)).await;
            let all = Offset::ZERO..Offset(i64::MAX);
            let mut pass = if seed < 30 { Scrub::new(all) } else { Scrub::of_segment_ends() };
            while let Some(at) = pass.next_offset() {
                let step = log.scrub(&mut pass).await.unwrap();
                assert!(step.corruptions.is_empty() && step.replaced_index.is_none(), "{step:?}");
                let near = at.plus(random.below(4) as i64).clamp(log.log_start(), log.log_end());
                match random.below(4) {
                    0 => _ = log.truncate(near).await.unwrap(),
                    1 => log.delete_below(near).await.unwrap(),
                    _ => {}
                }
                for _ in 0..random.below(12) {
                    append(&log, &batch(&vec![1; 1 + random.below(150_000) as usize]));
                    flush_all(&log, true).await;
                }
            }
        });
    }
}

/// Returns the corrupt offset ranges at the ends of the closed segments, and the bytes read.
async fn scrub_ends(log: &Log) -> (Vec<Range<i64>>, usize) {
    let (mut pass, mut found) = (Scrub::of_segment_ends(), (Vec::new(), 0));
    while pass.next_offset().is_some() {
        let step = log.scrub(&mut pass).await.unwrap();
        found.0.extend(step.corruptions.iter().map(|one| one.offsets.start.0..one.offsets.end.0));
        found.1 += step.bytes;
    }
    found
}

#[test]
fn check_of_segment_ends_reads_little_and_finds_a_short_or_missing_segment() {
    for (bytes, per_segment) in [(100_000, 6), (9_000, 77)] {
        simulate(&Disk::default(), async {
            let log = log_of(vec![bytes; 3 * per_segment as usize + 1]).await;
            let (found, read) = scrub_ends(&log).await;
            assert!(found.is_empty() && (1..3 * 40 * 1024).contains(&read), "{found:?}, {read}");
            let file = File::create(&first_segment("log"), false).await.unwrap();
            file.set_len(per_segment as u64 * batch(&vec![0; bytes]).len() as u64 - 1).unwrap();
            let last = per_segment - 1..per_segment;
            assert_eq!(scrub_ends(&log).await.0, std::slice::from_ref(&last));
            fs::remove_file(&first_segment("idx")).unwrap();
            assert_eq!(scrub_ends(&log).await.0, [last]);
            fs::remove_file(&first_segment("log")).unwrap();
            assert_eq!(scrub_ends(&log).await.0, [Range { start: 0, end: per_segment }]);
        });
    }
}
