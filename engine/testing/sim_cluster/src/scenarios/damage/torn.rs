//! Leaves the start of an unacknowledged write on the disk of a crashed node.

use super::case::{BLOCK_BYTES, content};
use model::RecordBatch;
use runtime::simulated::Disk;
use std::path::{Path, PathBuf};

/// The segment that has the record with this value.
pub(super) fn segment_with(disk: &Disk, value: u64) -> PathBuf {
    let has_record = |path: &PathBuf| {
        path.extension() == Some("log".as_ref())
            && content(disk, path).windows(8).any(|bytes| bytes == value.to_be_bytes())
    };
    disk.files()
        .into_iter()
        .map(|(path, _)| path)
        .find(has_record)
        .expect("a segment has the record")
}

/// Appends two blocks of a further batch to a segment whose last batch is longer than that.
pub(super) fn tear_segment(disk: &Disk, path: &Path) {
    let (bytes, mut end, mut torn) = (content(disk, path), 0, Vec::new());
    while let Ok((batch, _)) = RecordBatch::split_first(&bytes[end..]) {
        end += batch.bytes().len();
        torn = [&(batch.last_offset().0 + 1).to_be_bytes(), &batch.bytes()[8..]].concat();
    }
    let torn = &torn[..2 * BLOCK_BYTES - end % BLOCK_BYTES];
    disk.lose_length(path, bytes.len().max(end + torn.len()) as u64);
    disk.scribble(path, end as u64, torn);
}

/// Appends the head of a further frame to the journal of shard 0, whose last frame is one block.
pub(super) fn tear_journal(disk: &Disk) {
    let mut heads = Vec::new();
    for path in (0..3).map(|file| PathBuf::from(format!("/a/journal/0.{file}"))) {
        for (block, bytes) in content(disk, &path).chunks(BLOCK_BYTES).enumerate() {
            if bytes.starts_with(b"WEIRJRNL") {
                heads.push((bytes[..64].to_vec(), path.clone(), block));
            }
        }
    }
    // A head starts with the journal's ID, the file's sequence and the frame's number, and then has
    // the CRC with which the preceding head ends.
    let (mut head, path, block) = heads.into_iter().max().expect("the journal has a frame");
    let number = u32::from_be_bytes([head[24], head[25], head[26], head[27]]);
    head[24..28].copy_from_slice(&(number + 1).to_be_bytes());
    head.copy_within(60..64, 28);
    disk.scribble(&path, ((block + 1) * BLOCK_BYTES) as u64, &head);
}
