//! Tests a log through its public API, mostly on the simulated runtime: lookups, corruption, memory
//! budgets and the cost of the journal.
use model::limits::DISK_BLOCK_BYTES;
use model::record_batch::{BatchBuilder, stored_prefix};
use model::{
    Compression, DirectoryId, LeaderEpoch, LogSettings, Marker, Offset, PartitionIndex, Producer,
    ProducerId, RecordBatch, Retention, TopicId, TopicPartition,
};
use runtime::budget::Budget;
use runtime::file::{File, OpenOptions};
use runtime::random::Random;
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, timer};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::tools::inspect::inspect;
use storage::{
    CompactionPlan, Journal, LeftTails, Log, LogDir, Read, StorageError, TailCache, replay,
};

const SETTINGS: LogSettings = LogSettings { segment_bytes: 400_000, segment_ms: i64::MAX };

fn partition(number: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(number) }
}

fn batch(random: &mut Random) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(random.below(1_000_000) as i64);
    for _ in 0..=random.below(5) {
        let mut value = vec![0; random.below(3_000) as usize];
        random.fill(&mut value);
        builder.push(random.below(1_000_000) as i64, None, Some(&value), &[]);
    }
    builder.finish(Compression::None).to_vec()
}

/// Opens the directory as a start does: the journals are replayed, and no log is open yet.
async fn start(cache: &Rc<TailCache>) -> (Rc<LogDir>, storage::Replay) {
    let data = Path::new("/d");
    runtime::fs::create_dir_all(&data.join("partitions")).unwrap();
    let found = replay(data).await.unwrap();
    let journal = Journal::new(data, 0, 1 << 20, true, found.start_of(0));
    (LogDir::new(data, true, cache, Some(journal), Arc::default()), found)
}

async fn reopened(home: &Rc<LogDir>, found: &storage::Replay) -> Result<Rc<Log>, StorageError> {
    let notes = found.partitions.get(&partition(0)).cloned().unwrap_or_default();
    let (log, _) = Log::open(home, partition(0), SETTINGS, &notes).await?;
    home.sync_recovered().await?;
    home.journal().unwrap().begin().await?;
    Ok(log)
}

async fn append(log: &Log, bytes: &[u8]) {
    let view = RecordBatch::validate_produced(bytes, 1 << 21).unwrap();
    log.append(view, log.log_end(), LeaderEpoch(1)).unwrap();
}

fn simulate<T>(disk: &Disk, body: impl Future<Output = T>) -> T {
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
    machine.block_on(body).unwrap()
}

async fn read(log: &Log, offset: Offset, end: Offset) -> Result<Vec<u8>, StorageError> {
    let mut out = Vec::new();
    if log.read_cached(offset, 1, end, &mut out) == Read::Miss {
        log.read_disk(offset, 1, end, &mut out).await?;
    }
    Ok(out.iter().flat_map(|piece| piece.to_vec()).collect())
}

async fn filled(cache: &Rc<TailCache>, batches: u64) -> (Rc<Log>, Vec<i64>) {
    let (home, found) = start(cache).await;
    let log = reopened(&home, &found).await.unwrap();
    let (mut random, mut times) = (Random::new(3), Vec::new());
    for number in 0..batches {
        let mut builder = BatchBuilder::default();
        builder.begin(number as i64 * 100);
        for record in 0..3 {
            let mut value = vec![0; 1000];
            random.fill(&mut value);
            let time = number as i64 * 100 + record * 10;
            builder.push(time, None, Some(&value), &[]);
            times.push(time);
        }
        let codec = Compression::ALL[number as usize % 5];
        append(&log, builder.finish(codec)).await;
        if number % 7 == 0 {
            log.flush(number % 2 == 0).await.unwrap();
        }
    }
    while log.is_dirty(true) {
        log.flush(true).await.unwrap();
    }
    (log, times)
}

#[test]
fn lookups_by_offset_and_timestamp_are_exact_across_segments_and_the_journal() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (log, times) = filled(&TailCache::new(600_000), 500).await;
        let (end, unpacked) = (log.log_end(), Budget::new(usize::MAX));
        for (offset, &time) in times.iter().enumerate().step_by(13).chain([(1499, &times[1499])]) {
            for (timestamp, expected) in
                [(time, offset), (time - 1, offset), (time + 1, offset + 1)]
            {
                let found = log.find_timestamp(timestamp, end, &unpacked).await.unwrap();
                assert_eq!(
                    found.map(|f| f.offset.0 as usize),
                    (expected < times.len()).then_some(expected)
                );
            }
            let offset = Offset(offset as i64);
            let bytes = read(&log, offset, end).await.unwrap();
            let (batch, rest) = RecordBatch::split_first(&bytes).unwrap();
            assert!(rest.is_empty(), "a read of one byte returns one whole batch");
            assert!(batch.base_offset() <= offset && offset <= batch.last_offset());
        }
        assert_eq!(log.find_timestamp(i64::MAX, end, &unpacked).await.unwrap(), None);
        assert_eq!(log.max_timestamp().await.unwrap(), *times.last().unwrap());
        // After a deletion inside a batch, only the remaining records are found.
        log.delete_below(Offset(700)).await.unwrap();
        assert_eq!(
            log.find_timestamp(0, end, &Budget::new(usize::MAX)).await.unwrap().unwrap().offset,
            Offset(700)
        );
        assert_eq!(log.log_start(), Offset(700));
    });
}

/// The CRC does not cover a batch's base offset. If corruption lowers it, a consumer would skip
/// records. Nor does it cover the leader epoch, from which a follower decides where to truncate.
#[test]
fn batch_with_a_wrong_base_offset_or_leader_epoch_is_reported_as_corrupt_not_skipped() {
    let disk = Disk::default();
    simulate(&disk, async { filled(&TailCache::new(0), 20).await.0.log_end() });
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "log");
    let segment = disk.files().into_iter().map(|(path, _)| path).find(is_segment).unwrap();
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        let log = reopened(&home, &found).await.unwrap();
        let end = log.log_end();
        let first = read(&log, Offset(0), end).await.unwrap();
        // The batch with offsets 3 to 5 claims 2 to 4, and then epoch 0 instead of 1.
        for position in [7, 15].map(|in_header| first.len() as u64 + in_header) {
            disk.flip_bit(&segment, position, 0);
            let refused = read(&log, Offset(5), end).await.unwrap_err();
            assert!(matches!(refused, StorageError::Corrupt { .. }), "{refused}");
            assert_eq!(read(&log, Offset(0), end).await.unwrap(), first);
            disk.flip_bit(&segment, position, 0);
            assert!(!read(&log, Offset(5), end).await.unwrap().is_empty());
        }
    });
}

#[test]
fn timestamp_lookup_reports_a_corrupt_batch_instead_of_a_wrong_offset() {
    let disk = Disk::default();
    simulate(&disk, async { filled(&TailCache::new(0), 20).await.0.log_end() });
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "log");
    let segment = disk.files().into_iter().map(|(path, _)| path).find(is_segment).unwrap();
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        let log = reopened(&home, &found).await.unwrap();
        let unpacked = Budget::new(usize::MAX);
        let look_up = async || log.find_timestamp(10, log.log_end(), &unpacked).await;
        // These are in the base offset, the length, the magic and both timestamps of the header.
        for position in [7, 8, 16, 34, 42] {
            assert_eq!(look_up().await.unwrap().unwrap().offset, Offset(1));
            disk.flip_bit(&segment, position, 4);
            let found = look_up().await;
            assert!(matches!(found, Err(StorageError::Corrupt { .. })), "{position}: {found:?}");
            disk.flip_bit(&segment, position, 4);
        }
    });
}

/// A deletion of records is acknowledged once the journal has its new log start offset. If that
/// journal frame is corrupt, recovery must not mistake it for a torn write.
#[test]
fn corrupt_log_start_entry_at_the_end_of_the_journal_is_reported() {
    let disk = Disk::default();
    let (path, position) = simulate(&disk, async {
        let (log, _) = filled(&TailCache::new(0), 20).await;
        timer::sleep(Duration::from_secs(1)).await;
        log.delete_below(Offset(7)).await.unwrap();
        let is_journal = |path: &Path| path.parent().is_some_and(|dir| dir.ends_with("journal"));
        let mut writes = disk.recent_writes().into_iter();
        let (path, position, _) = writes.rfind(|(path, ..)| is_journal(path)).unwrap();
        timer::sleep(Duration::from_secs(1)).await;
        (path, position)
    });
    let is_corrupt = || {
        simulate(&disk, async {
            let (_, found) = start(&TailCache::new(0)).await;
            found.partitions[&partition(0)].corruption.is_some()
        })
    };
    assert!(!is_corrupt());
    disk.flip_bit(&path, position + 70, 0);
    assert!(is_corrupt());
}

/// A power loss may undo the growth of a file, but keep the bytes written to the block in which it
/// now ends.
#[test]
fn stale_bytes_past_the_end_of_a_file_do_not_reappear_after_a_power_loss() {
    let small = |offset: i64| {
        let mut builder = BatchBuilder::default();
        builder.begin(1_000);
        builder.push(1_000, None, Some(b"small"), &[]);
        let created = builder.finish(Compression::None).to_vec();
        let view = RecordBatch::validate_produced(&created, 1 << 20).unwrap();
        let prefix = stored_prefix(view, Offset(offset), LeaderEpoch(1));
        [&prefix[..], &created[prefix.len()..]].concat()
    };
    let disk = Disk::default();
    let log_end = || {
        simulate(&disk, async {
            let (home, found) = start(&TailCache::new(0)).await;
            home.set_unclean(true);
            reopened(&home, &found).await.unwrap().log_end()
        })
    };
    let path = simulate(&disk, async {
        let (home, _) = start(&TailCache::new(0)).await;
        let dir = home.partition_path(partition(0));
        runtime::fs::create_dir_all(&dir).unwrap();
        let path = dir.join("00000000000000000000.log");
        runtime::fs::replace(&path, &[small(0), small(1)].concat()).await.unwrap();
        path
    });
    disk.lose_length(&path, small(0).len() as u64);
    assert_eq!(log_end(), Offset(1));
    // A later write extends the file, but its data is lost.
    disk.lose_length(&path, DISK_BLOCK_BYTES as u64);
    assert_eq!(log_end(), Offset(1));
}

/// Builds a segment from batches given as (seed, epoch, offsets skipped before it). Returns how
/// many of them recovery accepts.
fn taken(batches: &[(u64, i32, i64)]) -> usize {
    let disk = Disk::default();
    simulate(&disk, async {
        let (mut bytes, mut offset, mut ends) = (Vec::new(), Offset::ZERO, vec![Offset::ZERO]);
        for (seed, epoch, skipped) in batches {
            let created = batch(&mut Random::new(*seed));
            let view = RecordBatch::validate_produced(&created, 1 << 20).unwrap();
            offset = offset.plus(*skipped);
            let prefix = stored_prefix(view, offset, LeaderEpoch(*epoch));
            bytes.extend_from_slice(&prefix);
            bytes.extend_from_slice(&created[prefix.len()..]);
            offset = offset.plus(i64::from(view.record_count()));
            ends.push(offset);
        }
        let (home, found) = start(&TailCache::new(0)).await;
        let dir = home.partition_path(partition(0));
        runtime::fs::create_dir_all(&dir).unwrap();
        runtime::fs::replace(&dir.join("00000000000000000000.log"), &bytes).await.unwrap();
        let log = reopened(&home, &found).await.unwrap();
        ends.iter().position(|end| *end == log.log_end()).expect("a batch's end")
    })
}

/// With arbitrary bytes in a segment, recovery accepts a possibly empty prefix, all of which is
/// readable. `inspect` handles the file too.
#[test]
fn arbitrary_segment_is_opened_without_panic() {
    let rounds = std::env::var("WEIR_RUNS").ok().and_then(|n| n.parse().ok()).unwrap_or(400);
    let mut random = Random::new(21);
    let mut taken = 0;
    for round in 0..rounds {
        let (mut bytes, mut offset) = (Vec::new(), Offset::ZERO);
        for seed in 0..4 {
            let created = batch(&mut Random::new(seed));
            let view = RecordBatch::validate_produced(&created, 1 << 20).unwrap();
            bytes.extend_from_slice(&stored_prefix(view, offset, LeaderEpoch(1)));
            bytes.extend_from_slice(&created[16..]);
            offset = offset.plus(i64::from(view.record_count()));
        }
        for _ in 0..=random.below(4) {
            let at = random.below(bytes.len() as u64) as usize;
            // Prefer the header, which has the counts and lengths.
            let at = if random.one_in(2) { at % 61 } else { at };
            match random.below(4) {
                0 => bytes[at] ^= 1 << random.below(8),
                1 => random.fill(&mut bytes[at..]),
                2 => bytes[at] = 0xff,
                _ => bytes.truncate(at.max(1)),
            }
        }
        let disk = Disk::default();
        taken += simulate(&disk, async {
            let (home, found) = start(&TailCache::new(0)).await;
            let dir = home.partition_path(partition(0));
            runtime::fs::create_dir_all(&dir).unwrap();
            let path = dir.join("00000000000000000000.log");
            runtime::fs::replace(&path, &bytes).await.unwrap();
            inspect(&path, true).await.unwrap();
            let log = reopened(&home, &found).await.unwrap();
            let end = log.log_end();
            assert!(end <= offset, "round {round}");
            for offset in 0..end.0 {
                assert!(!read(&log, Offset(offset), end).await.unwrap().is_empty());
            }
            end.0
        });
    }
    assert!(taken > rounds, "some segments have a valid prefix: {taken}");
}

#[test]
fn recovery_accepts_a_batch_only_with_the_next_offset_and_no_lower_epoch() {
    assert_eq!(taken(&[(1, 5, 0), (2, 5, 0), (3, 6, 0)]), 3);
    // Stale bytes that an earlier start left after the log end have a lower epoch than their
    // predecessor.
    assert_eq!(taken(&[(1, 5, 0), (2, 5, 0), (3, 3, 0)]), 2);
    assert_eq!(taken(&[(1, 5, 0), (2, 5, 4), (3, 5, 0)]), 1);
}

/// Recovery learns a leader epoch from records that were only written or journaled before a crash.
/// Later starts, which do not scan those records, must still know it.
#[test]
fn recovered_leader_epoch_is_known_to_later_starts() {
    for durable in [false, true] {
        let disk = Disk::default();
        let one = batch(&mut Random::new(5));
        let grown = async |epoch: Option<i32>, closes: bool| {
            let (home, found) = start(&TailCache::new(600_000)).await;
            let log = reopened(&home, &found).await.unwrap();
            if let Some(epoch) = epoch {
                let view = RecordBatch::validate_produced(&one, 1 << 21).unwrap();
                log.append(view, log.log_end(), LeaderEpoch(epoch)).unwrap();
                log.flush(durable).await.unwrap();
            }
            if closes {
                log.close().await.unwrap();
                home.journal().unwrap().close().await.unwrap();
            }
            let last = Offset(log.log_end().0 - 1);
            (log.epoch_of(Offset(0)), log.epoch_of(last), last)
        };
        simulate(&disk, grown(Some(1), true));
        disk.kill();
        let (.., last) = simulate(&disk, grown(Some(2), false));
        for _ in 0..3 {
            disk.kill();
            let found = simulate(&disk, grown(None, false));
            assert_eq!(found, (Some(LeaderEpoch(1)), Some(LeaderEpoch(2)), last), "{durable}");
        }
    }
}

/// A record is only in shared memory when a full disk rejects later appends and the shared memory
/// is used up. It must still survive a process crash.
#[test]
fn record_in_shared_memory_survives_a_full_disk_and_a_process_crash() {
    let disk = Disk::default();
    let (data, memory) = (Path::new("/d"), Path::new("/memory"));
    let created = batch(&mut Random::new(7));
    let kept = simulate(&disk, async {
        runtime::fs::create_dir_all(&data.join("partitions")).unwrap();
        let home = LogDir::new(
            data,
            true,
            &TailCache::lasting(0, memory, data, None).unwrap(),
            None,
            Arc::default(),
        );
        let opened = async |number| {
            let notes = storage::PartitionNotes::default();
            let settings = LogSettings { segment_bytes: 100 << 20, ..SETTINGS };
            Log::open(&home, partition(number), settings, &notes).await.unwrap().0
        };
        let (log, other) = (opened(0).await, opened(1).await);
        append(&log, &created).await;
        assert!(!log.mark_written_in_shared_memory(), "the segment has no allocated space yet");
        log.flush(false).await.unwrap();
        append(&log, &created).await;
        assert!(log.mark_written_in_shared_memory());
        let kept = log.log_end();
        assert_eq!(log.flushed().written, kept);
        for _ in 0..200 {
            append(&other, &created).await;
        }
        disk.set_capacity(Some(1));
        for _ in 0..(4 << 20) / created.len() {
            append(&log, &created).await;
        }
        assert!(log.flush(false).await.is_err(), "there is no space");
        assert_eq!(log.log_end(), kept);
        kept
    });
    disk.kill();
    disk.set_capacity(None);
    simulate(&disk, async {
        let left =
            LeftTails::find(&[(data.to_owned(), DirectoryId::default())], Some(memory)).await;
        let home = LogDir::new(data, true, &TailCache::new(0), None, Arc::default());
        let notes = storage::PartitionNotes { kept: left.of(partition(0)), ..Default::default() };
        let (log, _) = Log::open(&home, partition(0), SETTINGS, &notes).await.unwrap();
        assert_eq!(log.log_end(), kept);
    });
}

#[test]
fn segment_shorter_than_its_synced_length_is_refused_and_left_unchanged() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (log, _) = filled(&TailCache::new(600_000), 60).await;
        log.close().await.unwrap();
        log.home().journal().unwrap().close().await.unwrap();
    });
    disk.kill();
    let segment =
        Path::new("/d/partitions").join(partition(0).to_string()).join("00000000000000000000.log");
    simulate(&disk, async {
        let options = OpenOptions { write: true, ..OpenOptions::default() };
        File::open(&segment, options).unwrap().set_len(20_000).unwrap();
    });
    for _ in 0..2 {
        simulate(&disk, async {
            let (home, found) = start(&TailCache::new(0)).await;
            let notes = found.partitions.get(&partition(0)).cloned().unwrap_or_default();
            let refused = Log::open(&home, partition(0), SETTINGS, &notes).await.err();
            let refused = refused.expect("refused").to_string();
            assert!(refused.contains("shorter than its fsynced length"), "{refused}");
            let journal = home.journal().unwrap();
            journal.carry(partition(0), notes.carried(partition(0)));
            journal.begin().await.unwrap();
        });
        disk.kill();
        assert_eq!(disk.files().iter().find(|(path, _)| *path == segment).unwrap().1, 20_000);
    }
}

/// `inspect` describes each intact file of a directory, and reports it as corrupt after a bit flip.
#[test]
fn inspect_describes_each_file_and_reports_corruption() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (log, _) = filled(&TailCache::new(600_000), 200).await;
        log.close().await.unwrap();
        log.home().journal().unwrap().close().await.unwrap();
    });
    disk.kill();
    let name_of = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
    let look = |path: &Path| {
        simulate(&disk, async {
            inspect(path, true).await.map(|found| (found.text, found.defects))
        })
    };
    let mut kinds = std::collections::BTreeSet::new();
    for (path, len) in disk.files() {
        let name = name_of(&path);
        let (text, damage) = look(&path).unwrap();
        assert!(damage.is_empty(), "{name}: {damage:?}");
        let (word, at) = match name.rsplit('.').next().unwrap() {
            "log" => ("segment with base offset", len / 2),
            "idx" => ("index of", 30),
            "epochs" => ("epoch 1 from offset 0", 9),
            // In a journal file, corrupt the first frame, if there is one.
            _ if text.contains("without frames") => continue,
            _ => ("journal ", 40),
        };
        assert!(text.contains(word), "{name}: {text}");
        disk.flip_bit(&path, at, 2);
        let is_reported = look(&path)
            .is_ok_and(|(text, damage)| !damage.is_empty() || text.contains("without frames"));
        assert!(is_reported, "{name}: the flipped bit is noticed");
        disk.flip_bit(&path, at, 2);
        kinds.insert(word);
    }
    assert_eq!(kinds.len(), 4, "{kinds:?}");
}

#[test]
fn retention_deletes_the_oldest_segments_by_size_and_by_age() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (log, times) = filled(&TailCache::new(600_000), 500).await;
        let (end, now) = (log.log_end(), runtime::clock::unix_ms());
        let retain = |age_ms, bytes, now| log.retain(Retention { age_ms, bytes }, now, end);
        assert_eq!(retain(None, None, now).await.unwrap(), None);
        assert_eq!(retain(Some(3_600_000), None, 3_599_000).await.unwrap(), None);
        let kept = retain(None, Some(700_000), now)
            .await
            .unwrap()
            .expect("retention by size deletes a segment");
        assert!(log.size_bytes() >= 700_000 && log.size_bytes() < 1_200_000 && kept < end);
        assert_eq!(
            log.find_timestamp(0, end, &Budget::new(usize::MAX)).await.unwrap().unwrap().offset,
            log.log_start()
        );
        // Only the timestamps count, although all records were written just now.
        let later = 3_601_000 + times.last().unwrap();
        assert_eq!(retain(Some(3_600_000), None, later).await.unwrap(), Some(end));
        assert_eq!((log.log_start(), log.size_bytes()), (end, 0));
        append(&log, &batch(&mut Random::new(5))).await;
        log.flush(true).await.unwrap();
        assert!(!read(&log, end, log.log_end()).await.unwrap().is_empty());
    });
}

/// The segments are cached, so compaction never waits for a read and must yield explicitly. This
/// uses the real runtime, because simulated time does not pass during computation.
#[test]
fn compaction_of_cached_segments_regularly_yields_to_other_tasks() {
    let dir = runtime::fs::TemporaryDir::new(&std::env::temp_dir(), "weir-turns").unwrap();
    let path = dir.path().to_owned();
    let body = async move {
        runtime::fs::create_dir_all(&path.join("partitions")).unwrap();
        let home = LogDir::new(&path, true, &TailCache::new(64 << 20), None, Arc::default());
        let log = Log::create(&home, partition(0), SETTINGS).unwrap();
        let mut random = Random::new(3);
        for _ in 0..500 {
            append(&log, &batch(&mut random)).await;
        }
        while log.is_dirty(true) {
            log.flush(true).await.unwrap();
        }
        // Count compaction's yield points since another task last ran, and the highest such count.
        let (since, done) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        let (taken, ended) = (Rc::clone(&since), Rc::clone(&done));
        runtime::spawn(async move {
            while !ended.get() {
                timer::next_turn().await;
                taken.set(0);
            }
        });
        let (slices, longest) = (Cell::new(0), Cell::new(0));
        let rest = || {
            slices.set(slices.get() + 1);
            since.set(since.get() + 1);
            longest.set(longest.get().max(since.get()));
            Duration::ZERO
        };
        let plan = CompactionPlan {
            below: log.log_end(),
            now_ms: 0,
            min_lag_ms: 0,
            delete_retention_ms: 0,
            grace_ms: 0,
            map_bytes: 1 << 20,
            last_batches: BTreeMap::new(),
            aborted: Default::default(),
            is_cancelled: &|| false,
            pause: &rest,
        };
        let read = log.size_bytes();
        let compacted = log.compact(&plan, async |_: &[Offset]| Ok(())).await.unwrap();
        done.set(true);
        assert!(compacted.bytes_before > read / 2, "{} of {read}", compacted.bytes_before);
        assert!(slices.get() > 20 && longest.get() <= 2, "{} of {}", longest.get(), slices.get());
    };
    Runtime::new(Io::Host).unwrap().block_on(body).unwrap();
}

/// Compacts all closed segments, with a `delete.retention.ms` of 10.
pub(crate) async fn compact_at(log: &Log, now_ms: i64) {
    let plan = CompactionPlan {
        below: log.log_end(),
        now_ms,
        min_lag_ms: 0,
        delete_retention_ms: 10,
        grace_ms: 0,
        map_bytes: 1 << 20,
        last_batches: BTreeMap::new(),
        aborted: Default::default(),
        is_cancelled: &|| false,
        pause: &|| Duration::ZERO,
    };
    assert!(!log.compact(&plan, async |_: &[Offset]| Ok(())).await.unwrap().stopped);
}

#[test]
fn marker_in_a_rewritten_segment_does_not_expire_while_a_kept_segment_has_its_records() {
    simulate(&Disk::default(), async {
        let (home, found) = start(&TailCache::new(0)).await;
        let log = reopened(&home, &found).await.unwrap();
        let (producer, mut builder) =
            (Producer { id: ProducerId(1), epoch: 0 }, BatchBuilder::default());
        builder.begin(0);
        builder.set_producer(producer, 0, true);
        builder.push(0, Some(b"a"), Some(&vec![7; SETTINGS.segment_bytes as usize - 100]), &[]);
        append(&log, builder.finish(Compression::None)).await;
        let marker = Marker { producer, commit: true, coordinator_epoch: 0 };
        log.append(marker.put(&mut builder, 0), log.log_end(), LeaderEpoch(1)).unwrap();
        for _ in 0..3 {
            builder.begin(0);
            builder.push(0, Some(b"b"), Some(&vec![7; 150_000]), &[]);
            append(&log, builder.finish(Compression::None)).await;
        }
        while log.is_dirty(true) {
            log.flush(true).await.unwrap();
        }
        compact_at(&log, 0).await;
        let bytes = read(&log, Offset(1), log.log_end()).await.unwrap();
        let (kept, _) = RecordBatch::split_first(&bytes).unwrap();
        assert!(kept.is_control() && kept.delete_horizon().is_none());
    });
}

#[test]
fn compaction_rewrites_only_the_segments_that_it_changes_or_merges() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        let log = reopened(&home, &found).await.unwrap();
        // Appends records by key and value size, compacts, and lists each segment's base offset
        // with the number of its rewrites. A size of 0 is a tombstone.
        let compact = async |records: &[(u8, usize)], now_ms| {
            for &(key, bytes) in records {
                let (mut builder, value) = (BatchBuilder::default(), vec![7; bytes]);
                builder.begin(0);
                builder.push(0, Some(&[key]), (bytes > 0).then_some(&value[..]), &[]);
                append(&log, builder.finish(Compression::None)).await;
                while log.is_dirty(true) {
                    log.flush(true).await.unwrap();
                }
            }
            compact_at(&log, now_ms).await;
            let segment = |(path, _): (PathBuf, u64)| {
                let stem = path.file_name()?.to_str()?.strip_suffix(".log")?;
                let mut numbers = stem.split('-').map(|number| number.parse::<i64>().unwrap());
                Some((numbers.next()?, numbers.nth(1).unwrap_or(0)))
            };
            disk.files().into_iter().filter_map(segment).collect::<Vec<_>>()
        };
        let large = |key| (key, 300_000);
        let first = [large(0), large(1), large(2), (9, 0), large(3)];
        let with_horizon = [(0, 0), (1, 0), (2, 1), (4, 0)];
        assert_eq!(compact(&first, 0).await, with_horizon);
        assert_eq!(compact(&[], 9).await, with_horizon);
        let without_tombstone = [(0, 0), (1, 0), (2, 2), (4, 0)];
        assert_eq!(compact(&[], 10).await, without_tombstone);
        assert_eq!(compact(&[], 11).await, without_tombstone);
        let second = [(1, 1), large(4)];
        assert_eq!(compact(&second, 12).await, [(0, 0), (1, 1), (2, 2), (4, 0), (6, 0)]);
        assert_eq!(compact(&[], 13).await, [(0, 0), (1, 1), (2, 2), (4, 0), (6, 0)]);
        let third = [(0, 1), large(5)];
        assert_eq!(compact(&third, 14).await, [(0, 2), (2, 2), (4, 0), (6, 0), (8, 0)]);
    });
}

#[test]
fn failed_write_takes_the_directory_offline() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (log, _) = filled(&TailCache::new(600_000), 60).await;
        disk.set_failing(Some(5));
        append(&log, &batch(&mut Random::new(1))).await;
        let error = log.flush(true).await.unwrap_err();
        assert!(error.to_string().contains("failed"), "{error}");
        assert!(log.is_offline() && log.home().health().is_offline());
        disk.set_failing(None);
        // The write is never retried, because the kernel may have dropped the pages that it could
        // not write.
        assert!(matches!(log.flush(true).await, Err(StorageError::Offline)));
    });
}

/// If durable bytes are corrupt, the log does not open, names the location and changes nothing,
/// until the operator acts. Bad bytes after the durable offset are a torn write, and the log opens.
#[test]
fn corrupt_durable_data_is_refused_and_a_torn_tail_is_truncated() {
    let path = Path::new("/d/partitions").join(partition(0).to_string());
    let segment = path.join("00000000000000000000.log");
    let disk = Disk::default();
    let end = simulate(&disk, async {
        let (home, found) = start(&TailCache::new(600_000)).await;
        let log = reopened(&home, &found).await.unwrap();
        for number in 0..20 {
            append(&log, &batch(&mut Random::new(number))).await;
            log.flush(true).await.unwrap();
        }
        timer::sleep(Duration::from_millis(100)).await;
        log.log_end()
    });
    disk.kill();
    // The last batch is only in the journal so far, so the error names the journal.
    let (journal, newest) = (Path::new("/d/journal/0.1"), batch(&mut Random::new(19)));
    let find = |path| disk.copy_of(path).bytes().windows(40).position(|it| it == &newest[21..61]);
    assert_eq!(find(&segment), None);
    let at = find(journal).unwrap() as u64;
    disk.flip_bit(journal, at, 3);
    for _ in 0..2 {
        simulate(&disk, async {
            let (home, found) = start(&TailCache::new(0)).await;
            let error = reopened(&home, &found).await.err().expect("refused");
            assert!(error.to_string().contains("/d/journal/0.1: corrupt at byte"), "{error}");
        });
        disk.kill();
    }
    disk.flip_bit(journal, at, 3);
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        let log = reopened(&home, &found).await.unwrap();
        assert_eq!(log.log_end(), end);
        append(&log, &batch(&mut Random::new(99))).await;
        // This batch is not fsynced, so it may be lost to a torn write.
        log.flush(false).await.unwrap();
    });
    disk.kill();
    let len = disk.files().iter().find(|(path, _)| *path == segment).unwrap().1;
    let last = (0..len).rev().find(|at| disk.byte_at(&segment, *at) != Some(0)).unwrap();
    disk.flip_bit(&segment, last, 0);
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        let log = reopened(&home, &found).await.unwrap();
        assert_eq!(log.log_end(), end, "only the torn tail is truncated");
    });
    disk.kill();
    disk.flip_bit(&segment, last / 2, 1);
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        // Recovery does not read synced bytes, so a later read reports the corruption.
        let log = reopened(&home, &found).await.unwrap();
        let mut reported = 0;
        for offset in 0..end.0 {
            match read(&log, Offset(offset), end).await {
                Err(StorageError::Corrupt { path, .. }) => {
                    assert_eq!(path, segment);
                    reported += 1;
                }
                other => assert!(!other.unwrap().is_empty()),
            }
        }
        assert!(reported > 0 && reported < end.0, "{reported}");
    });
}

#[test]
fn log_that_ends_below_its_durable_offset_is_refused() {
    let disk = Disk::default();
    let end = simulate(&disk, async { filled(&TailCache::new(600_000), 30).await.0.log_end() });
    disk.kill();
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        let mut notes = found.partitions[&partition(0)].clone();
        notes.missed_below = Some(end.plus(1));
        let open = Log::open(&home, partition(0), SETTINGS, &notes);
        let refused = open.await.err().expect("refused");
        assert!(matches!(refused, StorageError::Corrupt { .. }), "{refused}");
        // The log stays offline, because the new journal records the durable offset again.
        let carried = notes.carried(partition(0));
        assert!(carried.iter().any(|known| known.entry.at.offset == end.plus(1)));
        notes.missed_below = Some(end);
        assert_eq!(
            Log::open(&home, partition(0), SETTINGS, &notes).await.unwrap().0.log_end(),
            end
        );
    });
}

#[test]
fn tail_cache_stays_within_its_budget_under_sustained_appends() {
    let disk = Disk::default();
    simulate(&disk, async {
        let cache = TailCache::new(8 * 128 * 1024);
        let (home, _) = start(&cache).await;
        let mut logs = Vec::new();
        for number in 0..3 {
            logs.push(Log::create(&home, partition(number), SETTINGS).unwrap());
        }
        home.journal().unwrap().begin().await.unwrap();
        let mut random = Random::new(11);
        for _ in 0..3_000 {
            let log = &logs[random.below(3) as usize];
            append(log, &batch(&mut random)).await;
            while log.is_dirty(true) {
                log.flush(true).await.unwrap();
            }
        }
        // Only an append that needs several slabs at once exceeds the budget.
        assert!(cache.bytes_made() <= 16 * 128 * 1024, "{} bytes", cache.bytes_made());
        drop(logs);
        timer::sleep(Duration::from_secs(1)).await;
        assert!(cache.bytes_made() <= 8 * 128 * 1024, "{} bytes", cache.bytes_made());
    });
}

/// Small durable appends to many partitions share journal writes.
#[test]
fn thousand_small_durable_flushes_take_few_journal_frames() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (home, _) = start(&TailCache::new(64 << 20)).await;
        let logs: Vec<_> =
            (0..1024).map(|n| Log::create(&home, partition(n), SETTINGS).unwrap()).collect();
        home.journal().unwrap().begin().await.unwrap();
        let journal = home.journal().unwrap();
        for round in 0..3 {
            let before = journal.frames();
            let left = Rc::new(Cell::new(logs.len()));
            let done = Rc::new(runtime::notify::Notify::default());
            for log in &logs {
                append(log, &batch(&mut Random::new(round))).await;
                let (log, left, done) = (Rc::clone(log), Rc::clone(&left), Rc::clone(&done));
                runtime::spawn(async move {
                    let flushed = log.flush(true).await.unwrap();
                    assert_eq!(flushed.durable, log.log_end());
                    left.set(left.get() - 1);
                    done.notify();
                });
            }
            done.until(|| (left.get() == 0).then_some(())).await;
            let frames = journal.frames() - before;
            // The first round is a warm-up, in which each log may also create its files.
            assert!(round == 0 || frames <= 64, "{frames} frames for 1024 syncs");
        }
    });
}

#[test]
fn corrupt_base_offset_in_a_compacted_segment_is_never_served() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (home, found) = start(&TailCache::new(0)).await;
        let (log, mut builder) = (reopened(&home, &found).await.unwrap(), BatchBuilder::default());
        // Compaction keeps every fourth batch.
        for number in 0..100 {
            builder.begin(0);
            builder.push(
                0,
                Some(&[if number % 4 == 0 { number } else { 1 }]),
                Some(&[7; 5_000]),
                &[],
            );
            append(&log, builder.finish(Compression::None)).await;
            while log.is_dirty(true) {
                log.flush(true).await.unwrap();
            }
        }
        compact_at(&log, 0).await;
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "log");
        let path = disk.files().into_iter().map(|(path, _)| path).find(is_segment).unwrap();
        let intact = runtime::fs::read(&path).await.unwrap();
        let batch_bytes = RecordBatch::total_bytes(&intact).unwrap();
        // The offset moves into a gap, or past later batches. Batch 16 is after the last index entry.
        for (batch, bit) in [(1, 1), (2, 32), (6, 2), (9, 1), (13, 8), (16, 8)] {
            let (position, mut served, mut offset) =
                (batch * batch_bytes + 7, Vec::new(), Offset(0));
            disk.scribble(&path, position as u64, &[intact[position] ^ bit]);
            while let Ok(bytes) = read(&log, offset, log.log_end()).await {
                offset = RecordBatch::split_first(&bytes).unwrap().0.last_offset().plus(1);
                served.extend(bytes);
                assert!(intact.starts_with(&served), "batch {batch}");
            }
            assert!(served.len() + 7 * batch_bytes > position && log.is_corrupt(), "batch {batch}");
            disk.scribble(&path, position as u64, &[intact[position]]);
        }
    });
}
