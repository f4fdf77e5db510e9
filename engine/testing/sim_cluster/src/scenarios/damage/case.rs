//! The cells of the damage matrix, and the effect of each fault on a disk.

use model::{RecordBatch, TopicId};
use runtime::random::Random;
use runtime::simulated::{Disk, SavedFile};
use std::path::{Path, PathBuf};
use storage::directory::catalog::Catalog;

pub(super) const BLOCK_BYTES: usize = 4096;

/// A kind of file. A segment belongs to the topic that the variant names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    FirstSegment(&'static str),
    AnySegment(&'static str),
    LastSegment(&'static str),
    /// An index, or another small file of a partition.
    PartitionFile,
    Journal,
    /// A superblock, a catalog, or another small file of a log directory.
    DirectoryFile,
    /// A file of the controller. A standalone broker has none, and loses a partition's directory.
    Metadata,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    FlippedBit,
    ZeroedBlock,
    Truncation,
    Deletion,
    OlderVersion,
    Unreadable,
    FullDisk,
    /// One of two volumes is not mounted, and the broker finds an empty directory.
    Unmounted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    Running,
    Stopped,
    /// All nodes crash right after an acknowledgement.
    Crash,
}

/// One cell of the matrix.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) nodes: i32,
    pub(super) target: Target,
    pub(super) fault: Fault,
    pub(super) moment: Moment,
}

impl Case {
    /// Consecutive seeds visit every cell once, in an order that spreads a few seeds over all rows.
    pub(super) fn of(seed: u64) -> Self {
        use Fault::{Deletion, FlippedBit, OlderVersion, Truncation, Unreadable, ZeroedBlock};
        use Target::{AnySegment, DirectoryFile, FirstSegment, Journal, LastSegment};
        let targets = [
            FirstSegment("plain"),
            AnySegment("plain"),
            LastSegment("plain"),
            AnySegment("compacted"),
            AnySegment("transactional"),
            AnySegment("__consumer_offsets"),
            AnySegment("__transaction_state"),
            Target::PartitionFile,
            Journal,
            DirectoryFile,
            Target::Metadata,
        ];
        let faults = [FlippedBit, ZeroedBlock, Truncation, Deletion, OlderVersion, Unreadable];
        let mut rows = targets.map(|target| faults.map(|fault| (target, fault))).concat();
        rows.extend([(DirectoryFile, Fault::FullDisk), (DirectoryFile, Fault::Unmounted)]);
        let cells = 6 * rows.len();
        let cell = (seed % cells as u64) as usize * 61 % cells;
        let (target, fault) = rows[cell / 6];
        let moment = match cell % 3 {
            0 if fault != Fault::Unmounted => Moment::Running,
            0 | 1 => Moment::Stopped,
            _ => Moment::Crash,
        };
        Self { nodes: [1, 3][cell % 2], target, fault, moment }
    }
}

/// The content of a file, which is empty if the file is missing.
pub(super) fn content(disk: &Disk, path: &Path) -> Vec<u8> {
    disk.copy_of(path).bytes()
}

/// The ID of a topic, according to a node's catalog.
pub(super) fn topic_id(disk: &Disk, name: &str) -> TopicId {
    let catalog = Catalog::decode(&content(disk, Path::new("/a/catalog.0")));
    let topics = catalog.expect("the catalog is intact").topics;
    topics.iter().find(|topic| &*topic.name == name).expect("it was created").id
}

/// What a fault did to a file.
#[derive(Default)]
pub(super) struct Damage {
    pub(super) path: PathBuf,
    /// The position of the affected block.
    pub(super) block: u64,
    /// The batches that the file no longer has. They are found without the broker's code.
    pub(super) batches: Vec<Vec<u8>>,
}

impl Damage {
    /// Applies a fault at a random nonzero byte of a file, or right after the last copy of `near`.
    pub(super) fn inflict(
        (disk, path): (&Disk, &Path),
        fault: Fault,
        (older, near): (&SavedFile, Option<u64>),
        random: &mut Random,
    ) -> Self {
        let before = content(disk, path);
        let batch_at = |at: usize| {
            let (batch, _) = RecordBatch::split_first(&before[at..]).ok()?;
            batch.crc_matches().then(|| at..at + batch.bytes().len())
        };
        let used = Vec::from_iter((0..before.len()).filter(|at| before[*at] != 0));
        let batches = Vec::from_iter(used.iter().filter_map(|at| batch_at(at.checked_sub(16)?)));
        let mut any = |count: usize| random.below(count.max(1) as u64) as usize;
        let near = near.and_then(|value| before.windows(8).rposition(|b| b == value.to_be_bytes()));
        let at = match (near, batches.get(any(2 * batches.len()))) {
            (Some(at), _) => at + 8,
            // No CRC covers the first 17 bytes of a batch.
            (None, Some(batch)) => batch.start + any(27),
            (None, None) => used.get(any(used.len())).copied().unwrap_or(0),
        };
        let block = at / BLOCK_BYTES * BLOCK_BYTES;
        println!("{fault:?} at byte {at} of {} in {}", before.len(), path.display());
        match fault {
            Fault::FlippedBit => disk.flip_bit(path, at as u64, any(8) as u8),
            Fault::ZeroedBlock => disk.scribble(path, block as u64, &[0; BLOCK_BYTES]),
            Fault::Truncation => disk.truncate(path, at as u64),
            Fault::Deletion => disk.lose(path),
            Fault::OlderVersion => disk.restore(path, older),
            Fault::Unreadable => disk.make_unreadable(path, block as u64),
            Fault::FullDisk | Fault::Unmounted => unreachable!("the fault concerns no single file"),
        }
        let after = content(disk, path);
        // The head of a journal frame says where its batches belong, so they are lost with it.
        let is_in_head = path.starts_with("/a/journal") && !batches.iter().any(|b| b.contains(&at));
        let loses_block = fault == Fault::Unreadable || is_in_head;
        let lost = batches.into_iter().filter(|batch| {
            after.get(batch.clone()) != before.get(batch.clone())
                || loses_block && batch.start < block + BLOCK_BYTES && block < batch.end
        });
        let batches = lost.map(|batch| before[batch].to_vec()).collect();
        Self { path: path.to_owned(), block: block as u64, batches }
    }

    /// Whether the fault hit the batch of the record or offset commit with this value.
    pub(super) fn has_hit(&self, value: u64) -> bool {
        self.batches.iter().any(|batch| batch.windows(8).any(|b| b == value.to_be_bytes()))
    }
}
