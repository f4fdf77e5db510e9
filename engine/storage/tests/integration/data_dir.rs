//! Tests that a log directory of each format version is read, upgraded or refused.

use model::BrokerId;
use model::crc32c;
use runtime::simulated::{Disk, Fault, Simulation, Verb};
use runtime::{Io, Runtime};
use std::path::Path;
use storage::directory::data_dir::DataDir;
use storage::directory::log_manager::{JournalStep, StepOutcome, begin_journals};
use storage::directory::superblock::{FORMAT_VERSION, JOURNAL_VERSION};
use storage::{KnownJournal, StorageError};

const VERSION_AT: usize = 8;

fn copies() -> [std::path::PathBuf; 2] {
    [0, 1].map(|copy| Path::new("/d").join(format!("superblock.{copy}")))
}

/// Rewrites these superblock copies as if a release with that format version had written them.
async fn set_version(copies: &[std::path::PathBuf], version: u32) {
    for copy in copies {
        let mut bytes = runtime::fs::read(copy).await.unwrap();
        if version < 4 {
            // Before version 4, a superblock had no list of journals and no padding.
            bytes.truncate(65);
        }
        bytes[VERSION_AT..VERSION_AT + 4].copy_from_slice(&version.to_be_bytes());
        let end = bytes.len() - 4;
        let crc = crc32c::checksum(&bytes[..end]);
        bytes[end..].copy_from_slice(&crc.to_be_bytes());
        runtime::fs::replace(copy, &bytes).await.unwrap();
    }
}

async fn formats() -> [u32; 2] {
    let mut formats = [0; 2];
    for (format, copy) in formats.iter_mut().zip(copies()) {
        let bytes = runtime::fs::read(&copy).await.unwrap();
        *format = u32::from_be_bytes(bytes[VERSION_AT..VERSION_AT + 4].try_into().unwrap());
    }
    formats
}

fn on_a_disk(body: impl Future<Output = ()> + 'static) {
    let simulation = Simulation::new(Disk::default(), 1);
    Runtime::new(Io::Simulated(simulation)).unwrap().block_on(body).unwrap();
}

#[test]
fn older_directory_is_read_and_both_superblocks_are_upgraded() {
    for version in 2..=5 {
        on_a_disk(async move {
            for _ in 0..2 {
                let dir = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
                dir.close_clean().await.unwrap();
            }
            let mut dir = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
            let journals = vec![KnownJournal { shard: 0, id: 7, sequence: 1 }];
            dir.record_journals(journals.clone()).await.unwrap();
            dir.close_clean().await.unwrap();
            set_version(&copies(), version).await;
            let mut opened = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
            assert!(opened.was_clean() && opened.superblock().incarnation == 4);
            // Versions before 4 list no journals.
            let named = if version < 4 { Vec::new() } else { journals };
            assert_eq!(opened.superblock().journals.journals, named, "of version {version}");
            assert_eq!(formats().await, [5, 5]);
            opened.mark_journal_version().await.unwrap();
            assert_eq!(formats().await, [7, 7], "format 6 would claim that the keys have moved");
            drop(opened);
            let mut opened = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
            assert!(!opened.superblock().versions.keys_are_placed);
            opened.set_keys_placed(true).await.unwrap();
            assert_eq!(formats().await, [6, 6]);
        });
    }
}

#[test]
fn unsupported_format_version_is_refused_even_if_the_other_superblock_is_readable() {
    on_a_disk(async {
        for _ in 0..2 {
            DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap().close_clean().await.unwrap();
        }
        for copy in copies() {
            set_version(std::slice::from_ref(&copy), FORMAT_VERSION + 1).await;
            let Err(StorageError::Unusable(why)) =
                DataDir::open(Path::new("/d"), BrokerId(1)).await
            else {
                panic!("a newer directory was opened");
            };
            assert!(why.contains(&format!("format version {}", FORMAT_VERSION + 1)), "{why}");
            set_version(&[copy], 6).await;
        }
        set_version(&copies(), 1).await;
        assert!(matches!(
            DataDir::open(Path::new("/d"), BrokerId(1)).await,
            Err(StorageError::Unusable(_))
        ));
    });
}

#[test]
fn directory_with_partitions_but_no_superblock_is_corrupt_not_new() {
    on_a_disk(async {
        let first =
            DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap().superblock().incarnation;
        for copy in copies() {
            runtime::fs::remove_file(&copy).unwrap();
            // One superblock file is enough. The count of broker starts skips one, because the lost
            // file may have been newer.
            let next =
                DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap().superblock().incarnation;
            assert!(next > first + 1, "{next}");
        }
        copies().iter().for_each(|copy| runtime::fs::remove_file(copy).unwrap());
        let id = model::TopicPartition {
            topic_id: model::TopicId([1; 16]),
            partition: model::PartitionIndex(0),
        };
        let partition = Path::new("/d/partitions").join(id.to_string());
        runtime::fs::create_dir_all(&partition).unwrap();
        let refused = DataDir::open(Path::new("/d"), BrokerId(1)).await.err().expect("refused");
        assert!(matches!(refused, StorageError::Corrupt { .. }), "{refused}");
        runtime::fs::remove_dir(&partition).unwrap();
        assert!(DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap().is_new());
    });
}

/// If writing the list of journals to the superblock fails, the list must not count as stored, or
/// the retry would skip the write.
#[test]
fn journal_list_is_written_again_after_a_failed_superblock_write() {
    for verb in [Verb::Write, Verb::Sync] {
        let disk = Disk::default();
        let simulation = Simulation::new(disk.clone(), 1);
        let body = async {
            let mut dir = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
            let journals = vec![KnownJournal { shard: 0, id: 7, sequence: 1 }];
            let path = "superblock".to_owned();
            disk.add_fault(Fault { verb, path, after: 0, times: 1, errno: 12 });
            assert!(dir.record_journals(journals.clone()).await.is_err(), "{verb:?}");
            assert_eq!(disk.clear_faults(), 1);
            dir.record_journals(journals.clone()).await.unwrap();
            drop(dir);
            let (_lock, superblock) = DataDir::hold(Path::new("/d")).await.unwrap();
            assert_eq!(superblock.journals.journals, journals, "{verb:?}");
        };
        Runtime::new(Io::Simulated(simulation)).unwrap().block_on(body).unwrap();
    }
}

#[test]
fn journal_of_a_format_5_directory_is_replaced_only_after_both_superblocks_are_upgraded() {
    on_a_disk(async {
        DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap().close_clean().await.unwrap();
        set_version(&copies(), 5).await;
        let mut dirs = [DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap()];
        let at_commit = std::cell::Cell::new([0; 2]);
        let on_shard = async |_, step| {
            if matches!(step, JournalStep::Commit(_)) {
                at_commit.set(formats().await);
            }
            vec![StepOutcome { done: true, ..StepOutcome::default() }]
        };
        begin_journals(&mut dirs, 1, on_shard, |_, error| panic!("{error}")).await;
        assert_eq!(at_commit.get(), [7, 7]);
    });
}

#[test]
fn directory_is_refused_if_either_superblock_file_has_a_newer_journal_version() {
    for copy in copies() {
        on_a_disk(async move {
            let mut dir = DataDir::open(Path::new("/d"), BrokerId(1)).await.unwrap();
            dir.set_keys_placed(false).await.unwrap();
            drop(dir);
            let mut bytes = runtime::fs::read(&copy).await.unwrap();
            assert_eq!(bytes[69..73], JOURNAL_VERSION.to_be_bytes());
            bytes[72] += 1;
            runtime::fs::replace(&copy, &bytes).await.unwrap();
            set_version(&[copy], FORMAT_VERSION).await;
            let refusal = DataDir::open(Path::new("/d"), BrokerId(1)).await.err().unwrap();
            assert!(refusal.to_string().contains("journal version 3"), "{refusal}");
        });
    }
}
