//! Tests journal replay with hand-built frames, on the simulated runtime.

use model::limits::DISK_BLOCK_BYTES;
use model::{Offset, PartitionIndex, TopicId, TopicPartition, crc32c};
use runtime::random::Random;
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime};
use std::path::Path;
use storage::journal::frame::{Entry, EntryKind, Frame, FrameId, LogPosition, encode_head};
use storage::journal::known::KnownJournals;
use storage::journal::scan::scan;
use storage::{Replay, replay_known};

const PARTITION: TopicPartition =
    TopicPartition { topic_id: TopicId([4; 16]), partition: PartitionIndex(0) };

/// A hand-built journal file, in which each frame has one append for the partition.
struct JournalFile {
    bytes: Vec<u8>,
    last: u32,
    starts: Vec<usize>,
}

fn file(sequence: u64, previous: u32, offsets: std::ops::Range<i64>, is_done: bool) -> JournalFile {
    marked_file(sequence, previous, offsets, is_done.then(Entry::previous_done))
}

/// Builds a journal file with one frame for each of `offsets`. The first frame also has the entry
/// `mark`.
fn marked_file(
    sequence: u64,
    mut previous: u32,
    offsets: std::ops::Range<i64>,
    mut mark: Option<Entry>,
) -> JournalFile {
    let mut created = JournalFile { bytes: Vec::new(), last: 0, starts: Vec::new() };
    for (number, offset) in offsets.enumerate() {
        let data = vec![offset as u8; 300];
        let at = LogPosition {
            segment: Offset(0),
            position: offset as u32 * 300,
            offset: Offset(offset),
        };
        let mut entries = vec![Entry {
            kind: EntryKind::Append,
            partition: PARTITION,
            at,
            end: Offset(offset + 1),
            len: 300,
            crc: crc32c::checksum(&data),
        }];
        entries.extend(mark.take());
        let mut head = Vec::new();
        let id = FrameId { journal: 9, sequence, number: number as u32, previous, file_bytes: 0 };
        previous = encode_head(id, &entries, &mut head);
        created.starts.push(created.bytes.len());
        created.bytes.extend_from_slice(&head);
        created.bytes.extend_from_slice(&data);
        created.bytes.resize(created.bytes.len().next_multiple_of(DISK_BLOCK_BYTES), 0);
    }
    created.last = previous;
    created
}

fn replayed(files: &[(u64, &[u8])]) -> Replay {
    replayed_with(&KnownJournals::default(), files)
}

fn replayed_with(known: &KnownJournals, files: &[(u64, &[u8])]) -> Replay {
    let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
    let found = machine.block_on(async {
        runtime::fs::create_dir_all(Path::new("/d/journal")).unwrap();
        for (sequence, bytes) in files {
            let path = storage::journal::known::journal_path(Path::new("/d"), 0, *sequence);
            runtime::fs::replace(&path, bytes).await.unwrap();
        }
        replay_known(Path::new("/d"), known).await.unwrap()
    });
    found.unwrap()
}

fn durable(found: &Replay) -> (i64, bool) {
    let notes = found.partitions.get(&PARTITION).cloned().unwrap_or_default();
    (notes.durable().0, notes.corruption.or(notes.corrupt_append).is_some())
}

#[test]
fn invalid_journal_frame_counts_as_a_torn_write_if_it_is_last_and_else_as_corruption() {
    let first = file(1, 0, 0..3, true);
    let second = file(2, first.last, 3..5, false);
    let read = |first: &[u8], second: &[u8]| durable(&replayed(&[(1, first), (2, second)]));
    assert_eq!(read(&first.bytes, &second.bytes), (5, false));
    let with = |created: &JournalFile, frame: usize, at: usize| {
        let mut bytes = created.bytes.clone();
        bytes[created.starts[frame] + at] ^= 1;
        bytes
    };
    // Flip a bit in the header, entry table and data of each frame. Only the very last frame counts
    // as torn, and loses its record.
    for at in [3, 70, 200] {
        for frame in 0..3 {
            assert!(read(&with(&first, frame, at), &second.bytes).1, "frame {frame}, byte {at}");
        }
        assert!(read(&first.bytes, &with(&second, 0, at)).1, "byte {at}");
        assert_eq!(read(&first.bytes, &with(&second, 1, at)), (4, false), "byte {at}");
    }
    // A file that is truncated at a frame boundary, and a missing predecessor.
    assert!(read(&first.bytes[..first.starts[2]], &second.bytes).1);
    assert!(durable(&replayed(&[(2, &second.bytes)])).1);
    // After `PreviousDone`, older files are ignored, even if they are corrupt.
    let second = file(2, first.last, 3..5, true);
    assert_eq!(read(&with(&first, 1, 3), &second.bytes), (5, false));
    assert_eq!(replayed(&[(2, &second.bytes)]).start_of(0).sequence, 3);
}

/// The snapshot of partition state that begins a journal file is corrupt, and a later frame marks
/// the older files as obsolete (`PreviousDone`). The older files are still replayed, and their
/// partitions are marked corrupt.
#[test]
fn older_journal_files_are_replayed_if_the_first_frame_of_the_newest_is_corrupt() {
    let first = file(1, 0, 0..3, true);
    let mut second = file(2, first.last, 3..5, false);
    let done = {
        let id =
            FrameId { journal: 9, sequence: 2, number: 2, previous: second.last, file_bytes: 0 };
        let mut head = Vec::new();
        encode_head(id, &[Entry::previous_done()], &mut head);
        head.resize(DISK_BLOCK_BYTES, 0);
        head
    };
    second.bytes.extend_from_slice(&done);
    let read = |second: &[u8]| durable(&replayed(&[(1, &first.bytes), (2, second)]));
    assert_eq!(read(&second.bytes), (5, false));
    let mut corrupt = second.bytes.clone();
    corrupt[70] ^= 1;
    // Only the older file still has the partition's first appends.
    let found = replayed(&[(1, &first.bytes), (2, &corrupt)]);
    let notes = &found.partitions[&PARTITION];
    assert!(notes.corruption.is_some());
    assert!(
        notes.appends.iter().any(|append| append.end == Offset(1)),
        "the first file is replayed"
    );
}

/// The broker crashed during startup while it wrote its first journal file. That file is ignored,
/// the older ones stay valid, and the next start overwrites it.
#[test]
fn journal_file_of_an_interrupted_broker_start_is_ignored_and_overwritten() {
    let first = file(1, 0, 0..3, true);
    let second = file(2, first.last, 3..5, false);
    let third = file(3, 0, 5..6, false);
    let found = replayed(&[(1, &first.bytes), (2, &second.bytes), (3, &third.bytes)]);
    assert_eq!((durable(&found), found.start_of(0).sequence), ((5, false), 6));
    let mut torn = second.bytes.clone();
    torn[second.starts[1] + 200] ^= 1;
    let found = replayed(&[(1, &first.bytes), (2, &torn), (3, &third.bytes)]);
    assert_eq!(durable(&found), (4, false));
}

#[test]
fn arbitrary_journal_bytes_are_scanned_without_panic_or_excess_memory() {
    let whole = file(1, 0, 0..6, true).bytes;
    let mut random = Random::new(11);
    for _ in 0..4_000 {
        let mut bytes = whole.clone();
        for _ in 0..=random.below(6) {
            let at = random.below(bytes.len() as u64) as usize;
            match random.below(3) {
                0 => bytes[at] = random.next_u64() as u8,
                1 => random.fill(&mut bytes[at..]),
                _ => bytes.truncate(at.max(1)),
            }
        }
        let found = scan(&bytes);
        assert!(found.frames.len() <= bytes.len() / DISK_BLOCK_BYTES + 1);
        let _ = Frame::decode(&bytes);
    }
}

/// The journal frame that marks the older files as obsolete after a broker start (`PreviousDone`)
/// is corrupt, and acknowledged records follow it. Recovery must report that, and not discard the
/// file as the leftover of an interrupted start.
#[test]
fn corrupt_journal_frame_that_marks_older_files_obsolete_is_reported_if_records_follow() {
    let first = file(1, 0, 0..3, true);
    let second = file(2, first.last, 3..5, false);
    let at = LogPosition { segment: Offset(0), position: 1500, offset: Offset(5) };
    let data = vec![5u8; 300];
    let note = Entry::note(EntryKind::Synced, PARTITION, at);
    let (kind, partition, end, crc) =
        (EntryKind::Append, PARTITION, Offset(6), crc32c::checksum(&data));
    let append = Entry { kind, partition, at, end, len: 300, crc };
    let (mut third, mut previous, mut starts) = (Vec::new(), 0, Vec::new());
    for (number, entry) in [note, Entry::previous_done(), append].into_iter().enumerate() {
        let mut head = Vec::new();
        let number = number as u32;
        let id = FrameId { journal: 9, sequence: 3, number, previous, file_bytes: 0 };
        previous = encode_head(id, &[entry], &mut head);
        starts.push(third.len());
        third.extend_from_slice(&head);
        third.extend_from_slice(&data[..entry.len as usize]);
        third.resize(third.len().next_multiple_of(DISK_BLOCK_BYTES), 0);
    }
    let read =
        |third: &[u8]| durable(&replayed(&[(1, &first.bytes), (2, &second.bytes), (3, third)]));
    assert_eq!(read(&third), (6, false));
    third[starts[1] + 70] ^= 1;
    assert!(read(&third).1, "a durable record follows, so the corruption is reported");
}

/// Broker start number 4 stopped using a shard's journal and crashed while it removed the files.
/// Start number 5 used that shard again, and crashed before all shards had written their new
/// journal files.
#[test]
fn leftovers_of_a_retired_journal_stay_ignored_if_a_start_that_reuses_its_shard_crashes() {
    let known = KnownJournals { start: 4, journals: Vec::new() };
    let leftover = file(4, 77, 3..5, false);
    assert_eq!(durable(&replayed_with(&known, &[(4, &leftover.bytes)])), (0, false));
    let at = LogPosition { offset: Offset(5), ..LogPosition::default() };
    let whole = Entry { kind: EntryKind::SnapshotWhole, at, ..Entry::previous_done() };
    let snapshot = marked_file(5, 0, 9..10, Some(whole));
    let found = replayed_with(&known, &[(4, &leftover.bytes), (5, &snapshot.bytes)]);
    assert_eq!((durable(&found), found.start_of(0).sequence), ((0, false), 8));
}
