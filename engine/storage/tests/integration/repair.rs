//! Tests that a repair keeps every intact batch after several faults, and that recovery reports the
//! records that it cannot vouch for.

use crate::log::compact_at;
use crate::space::{append, batch, flush_all, partition, simulate, start};
use model::record_batch::stored_prefix;
use model::{
    BatchBuilder, BrokerId, Compression, LeaderEpoch, LogSettings, Marker, Offset, Producer,
    ProducerId, RecordBatch, Retention,
};
use runtime::random::Random;
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use storage::directory::data_dir::DataDir;
use storage::directory::doubts::{self, Doubt};
use storage::tools::inspect::inspect;
use storage::tools::repair::{Mode, Repair};
use storage::{Log, StorageError};

const SETTINGS: LogSettings = LogSettings { segment_bytes: 40_000, segment_ms: i64::MAX };

async fn repair(mode: Mode) -> bool {
    repair_with(mode, true).await
}

async fn repair_with(mode: Mode, aborts_undecided: bool) -> bool {
    let repair = Repair {
        aborts_undecided,
        mode,
        only: &[],
        print: &|line| println!("repair: {line}"),
        is_hidden: &|_, _| false,
        read_snapshot: |_| None,
        read_state_record: |_, _| None,
    };
    repair.run(&["/d".into()]).await.unwrap()
}

fn segments(disk: &Disk) -> Vec<PathBuf> {
    let all = disk.files().into_iter().map(|(path, _)| path);
    all.filter(|path| path.starts_with("/d/partitions") && path.extension() == Some("log".as_ref()))
        .collect()
}

fn batches(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    while let Ok((batch, rest)) = RecordBatch::split_first(bytes) {
        all.push(batch.bytes().to_vec());
        bytes = rest;
    }
    all
}

/// Writes and closes a log, and returns its end offset. With `embeds`, each value is itself a valid
/// batch with a later offset.
async fn write_log(random: &mut Random, with_journal: bool, embeds: bool) -> Offset {
    let dir = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
    let (home, _) = start(with_journal).await;
    let log = Log::create(&home, partition(0), SETTINGS).unwrap();
    home.sync_names().await.unwrap();
    if let Some(journal) = home.journal() {
        journal.begin().await.unwrap();
    }
    for _ in 0..60 {
        let mut builder = BatchBuilder::default();
        builder.begin(1);
        for _ in 0..=random.below(4) {
            let mut value = batch(&vec![2; random.below(1500) as usize]);
            let inner = RecordBatch::split_first(&value).unwrap().0;
            let prefix = stored_prefix(inner, log.log_end().plus(6), LeaderEpoch(1));
            value[..16].copy_from_slice(&prefix);
            builder.push(1, None, Some(&value[if embeds { 0 } else { 20 }..]), &[]);
        }
        append(&log, builder.finish(Compression::None));
        flush_all(&log, true).await;
    }
    log.close().await.unwrap();
    if let Some(journal) = home.journal() {
        journal.close().await.unwrap();
    }
    dir.close_clean().await.unwrap();
    log.log_end()
}

async fn open_log() -> Result<Rc<Log>, StorageError> {
    let (home, found) = start(true).await;
    Ok(Log::open(&home, partition(0), SETTINGS, &found.notes_of(partition(0))).await?.0)
}

/// The batches with records that recovery and reads return, and the log end offset.
async fn read_log() -> Result<(Vec<Vec<u8>>, Offset), StorageError> {
    let log = open_log().await?;
    let (mut all, mut next) = (Vec::new(), Offset::ZERO);
    while next < log.log_end() {
        let mut out = Vec::new();
        log.read_disk(next, 1 << 20, log.log_end(), &mut out).await?;
        for bytes in out.iter().flat_map(|piece| batches(piece)) {
            let batch = RecordBatch::split_first(&bytes).unwrap().0;
            next = batch.last_offset().plus(1);
            all.extend((batch.record_count() > 0).then(|| bytes.clone()));
        }
    }
    Ok((all, next))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn repair_keeps_every_intact_batch_after_several_faults_and_a_power_cut() {
    for seed in 0..60 {
        let (disk, mut random, embeds) = (Disk::default(), Random::new(seed), seed % 3 == 0);
        let end = simulate(&disk, write_log(&mut random, true, embeds));
        let (mut written, mut intact) = (Vec::new(), Vec::new());
        for path in segments(&disk) {
            let before = disk.copy_of(&path).bytes();
            let all = batches(&before);
            let starts = Vec::from_iter((0..all.len()).map(|n| all[..n].concat().len()));
            // A batch in a value is recognized only by the intact batches that follow it.
            let count = if embeds { all.len() / 2 } else { all.len() };
            for _ in 0..random.below(if embeds { 2 } else { 4 }).min(count as u64) {
                let at = starts[random.below(count as u64) as usize] as u64;
                let (byte, bit) = (at + random.below(80), random.below(8) as u8);
                match random.below(if embeds { 4 } else { 7 }) {
                    _ if disk.byte_at(&path, byte).is_none() => {}
                    0..3 => disk.flip_bit(&path, byte, bit),
                    3 => disk.scribble(&path, at, &[0xff; 40]),
                    4 => disk.scribble(&path, at / 4096 * 4096, &[0; 4096]),
                    5 => disk.truncate(&path, byte),
                    _ => disk.lose(&path),
                }
            }
            let after = disk.copy_of(&path).bytes();
            let is_intact =
                |(batch, at): &(&Vec<u8>, usize)| after.get(*at..at + batch.len()) == Some(batch);
            intact.extend(all.iter().zip(starts).filter(is_intact).map(|(batch, _)| batch.clone()));
            written.extend(all);
            if !after.is_empty() {
                let defects = simulate(&disk, inspect(&path, false)).unwrap().defects;
                assert_eq!(defects.is_empty(), before == after, "seed {seed}: {defects:?}");
            }
        }
        assert_eq!(simulate(&disk, repair(Mode::Check)), intact != written, "seed {seed}");
        let interrupted = Simulation::new(disk.clone(), seed).stopping_at(40 + random.below(250));
        let _ = Runtime::new(Io::Simulated(interrupted)).unwrap().block_on(repair(Mode::Execute));
        disk.power_cut(seed);
        assert!(!simulate(&disk, repair(Mode::Execute)) && !simulate(&disk, repair(Mode::Check)));
        let (served, next) = simulate(&disk, read_log()).unwrap();
        assert_eq!(next, end, "seed {seed}");
        assert!(intact.iter().all(|batch| served.contains(batch)), "seed {seed}: a batch is lost");
        assert!(served.iter().all(|batch| written.contains(batch)), "seed {seed}: a batch is new");
    }
}

#[test]
fn corruption_in_a_closed_log_without_a_journal_is_no_torn_write() {
    let disk = Disk::default();
    let end = simulate(&disk, write_log(&mut Random::new(1), false, false));
    disk.flip_bit(&segments(&disk).pop().unwrap(), 100, 0);
    let opened = simulate(&disk, async {
        let notes = storage::PartitionNotes { was_closed: true, ..Default::default() };
        Log::open(&start(false).await.0, partition(0), SETTINGS, &notes).await.map(drop)
    });
    assert!(matches!(opened, Err(StorageError::Corrupt { .. })));
    assert!(!simulate(&disk, repair(Mode::Execute)));
    let (served, next) = simulate(&disk, read_log()).unwrap();
    assert_eq!((served.len(), next), (59, end));
}

#[test]
fn bytes_after_the_last_offset_of_a_sealed_segment_are_ignored() {
    for stray in [[b'Z'; 70], [0; 70]] {
        let disk = Disk::default();
        simulate(&disk, write_log(&mut Random::new(1), true, false));
        let (path, before) = (&segments(&disk)[0], simulate(&disk, read_log()).unwrap());
        let length = disk.copy_of(path).bytes().len() as u64;
        disk.lose_length(path, length + 70);
        disk.scribble(path, length, &stray);
        assert!(!simulate(&disk, repair(Mode::Check)));
        assert!(simulate(&disk, read_log()).unwrap() == before);
        simulate(&disk, async {
            let log = open_log().await.unwrap();
            let retention = Retention { age_ms: Some(1), bytes: None };
            let start = log.retained(retention, i64::MAX, log.log_end()).await.unwrap();
            assert_eq!(start, Some(log.log_end()));
        });
        simulate(&disk, async {
            let log = open_log().await.unwrap();
            log.home().journal().unwrap().begin().await.unwrap();
            compact_at(&log, 0).await;
        });
    }
}

/// A disk that crashed right after it acknowledged this many batches that bypass the journal.
fn crashed_after(count: usize) -> Disk {
    let disk = Disk::default();
    simulate(&disk, async {
        let (home, _) = start(true).await;
        let log = Log::create(&home, partition(0), LogSettings::default()).unwrap();
        home.journal().unwrap().begin().await.unwrap();
        for _ in 0..count {
            append(&log, &batch(&[7; 70_000]));
            flush_all(&log, true).await;
        }
    });
    disk.kill();
    disk
}

/// Seed 960064514 of the node simulation found this loss.
#[test]
fn segment_that_is_lost_right_after_its_first_fsync_is_reported() {
    let disk = crashed_after(1);
    disk.lose(&segments(&disk)[0]);
    assert!(matches!(simulate(&disk, read_log()), Err(StorageError::Corrupt { .. })));
}

#[test]
fn invalid_end_of_a_segment_is_quarantined_and_ends_the_claim_of_a_clean_shutdown() {
    let (disk, note) = (crashed_after(2), Path::new("/d/stopped-in-epoch"));
    simulate(&disk, runtime::fs::replace(note, b"7")).unwrap();
    disk.flip_bit(&segments(&disk)[0], 100_000, 0);
    let doubtful = batches(&disk.copy_of(&segments(&disk)[0]).bytes()).remove(1);
    assert_eq!(simulate(&disk, read_log()).unwrap().1, Offset(1));
    disk.power_cut(1);
    let (copy, _) =
        disk.files().into_iter().find(|(path, _)| path.starts_with("/d/quarantine")).unwrap();
    assert!(disk.copy_of(&copy).bytes().starts_with(&doubtful));
    assert!(disk.byte_at(note, 0).is_none());
    simulate(&disk, async {
        let (dir, topic) = (Path::new("/d"), Doubt::Topic(model::TopicId([9; 16])));
        assert!(matches!(doubts::read(dir).await.unwrap().1[..], [Doubt::LastWrite(_)]));
        for doubt in [Doubt::LastWrites, topic] {
            doubts::record(dir, &[doubt]).await.unwrap();
        }
        let (epoch, all) = doubts::read(dir).await.unwrap();
        assert!(epoch == 7 && all.contains(&Doubt::LastWrites) && all.contains(&topic));
        doubts::reset(&[dir], 8).await.unwrap();
        doubts::record(dir, &[topic]).await.unwrap();
        assert_eq!(doubts::read(dir).await, Some((8, vec![topic])));
        runtime::fs::remove_dir_all(&dir.join("doubts")).unwrap();
        assert_eq!(doubts::read(dir).await, None);
    });
}

#[test]
fn repair_changes_nothing_without_the_outcome_of_a_transaction() {
    let (disk, producer) = (Disk::default(), Producer { id: ProducerId(1), epoch: 0 });
    simulate(&disk, async {
        let dir = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
        let (home, mut builder) = (start(false).await.0, BatchBuilder::default());
        let log = Log::create(&home, partition(0), SETTINGS).unwrap();
        home.sync_names().await.unwrap();
        for sequence in 0..2 {
            builder.begin(1);
            builder.set_producer(producer, sequence, true);
            builder.push(1, None, Some(b"v"), &[]);
            append(&log, builder.finish(Compression::None));
            let marker = Marker { producer, commit: true, coordinator_epoch: 0 };
            log.append(marker.put(&mut builder, 2), log.log_end(), LeaderEpoch(1)).unwrap();
        }
        flush_all(&log, true).await;
        log.close().await.unwrap();
        dir.close_clean().await.unwrap();
    });
    let path = segments(&disk).remove(0);
    let all = batches(&disk.copy_of(&path).bytes());
    disk.scribble(&path, all[0].len() as u64, &vec![0xff; all[1].len()]);
    let corrupt = disk.copy_of(&path).bytes();
    assert!(simulate(&disk, repair_with(Mode::Execute, false)));
    assert_eq!(disk.copy_of(&path).bytes(), corrupt);
    assert!(!simulate(&disk, repair(Mode::Execute)));
}
