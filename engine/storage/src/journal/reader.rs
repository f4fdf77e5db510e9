//! Reads the frames of a journal file through a window, so that a larger file needs no more memory.

use crate::StorageError;
use crate::journal::frame::{EntryKind, FRAME_BYTES_MAX, Frame};
use crate::journal::scan::{Scan, Scanner, UNREADABLE, doubtful_frame};
use crate::log::source::Source;
use model::limits::DISK_BLOCK_BYTES;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::file::{File, OpenOptions};
use runtime::fs;
use std::path::Path;

const WINDOW_BYTES: usize = 3 * FRAME_BYTES_MAX;

/// An open journal file, and the state of one pass through it.
pub(super) struct Reader<'a> {
    path: &'a Path,
    file: File,
    pub(super) file_bytes: usize,
    pub(super) scanner: Scanner,
    /// The position and the bytes of the last read.
    window: Option<(usize, SharedBytes)>,
    /// The error of a read, for as long as no block of the file has been readable.
    readable: Option<Result<(), StorageError>>,
}

impl<'a> Reader<'a> {
    pub(super) fn open(path: &'a Path, direct: bool) -> Result<Self, StorageError> {
        let opened = File::open(path, OpenOptions { direct, ..OpenOptions::default() });
        let file = opened.map_err(|error| StorageError::of(path, "open", &error))?;
        let len = file.len().map_err(|error| StorageError::of(path, "stat", &error))?;
        let (file_bytes, scanner) = (len.min(u32::MAX.into()) as usize, Scanner::default());
        Ok(Self { path, file, file_bytes, scanner, window: None, readable: None })
    }

    /// Reads nothing after the frames that an earlier scan has found. A corrupt file is read whole,
    /// because its last block may be needed to identify it.
    pub(super) fn within(self, scan: &Scan) -> Self {
        let end = if scan.corrupt.is_empty() { scan.end } else { usize::MAX };
        Self { file_bytes: self.file_bytes.min(end), ..self }
    }

    /// Scans only the first frames: the snapshot, and the marks that directly follow it. The scan
    /// has no frames if the first is invalid or unreadable.
    pub(super) async fn skim(self) -> Result<Scan, StorageError> {
        // The last frame of a killed process may be visible without being durable. Recovery removes
        // files because of what it reads, so fsync first.
        let synced = self.file.sync(true).await;
        synced.map_err(|error| StorageError::of(self.path, "fdatasync", &error))?;
        let (mut scanner, mut is_in_snapshot) = (Scanner::default(), true);
        // A mark has a frame of one block.
        let bytes_max =
            |is_in_snapshot| if is_in_snapshot { FRAME_BYTES_MAX } else { DISK_BLOCK_BYTES };
        while let Some(bytes) = self.frame_at(scanner.position, bytes_max(is_in_snapshot)).await {
            if scanner.position == 0 {
                // The first step only identifies the file.
                scanner.step(&bytes);
            }
            let Some((at, frame)) = scanner.step(&bytes) else { break };
            let kinds = || frame.entries.iter().map(|(entry, _)| entry.kind);
            let continues = is_in_snapshot || kinds().any(EntryKind::is_of_journal);
            is_in_snapshot &= !kinds().any(|kind| kind == EntryKind::SnapshotWhole);
            scanner.scan.summarize((at, frame));
            if !continues {
                break;
            }
        }
        Ok(scanner.scan)
    }

    /// The bytes of the valid frame at a position, if there is one of at most `bytes_max`.
    async fn frame_at(&self, at: usize, bytes_max: usize) -> Option<SharedBytes> {
        let read = async |len: usize| {
            (at + len <= self.file_bytes).then_some(())?;
            let writer = ChunkWriter::with_capacity(len);
            let (read, writer) = self.file.read_at(writer, at as u64, len).await;
            (read.ok()? == len).then(|| writer.share(0..len))
        };
        let block = read(DISK_BLOCK_BYTES).await?;
        let len = Frame::claimed_bytes(&block).filter(|len| *len <= bytes_max)?;
        let bytes = if len == DISK_BLOCK_BYTES { block } else { read(len).await? };
        Frame::decode(&bytes).map(|_| bytes)
    }

    /// Scans the whole file, after `skim` has fsynced it. A file without a readable block is an
    /// error.
    pub(super) async fn summarize(mut self) -> Result<Scan, StorageError> {
        while let Some((at, frame, _)) = self.next().await? {
            self.scanner.scan.summarize((at, frame));
        }
        self.readable.take().transpose()?;
        let mut scan = std::mem::take(&mut self.scanner.scan);
        if let Some((at, last)) = scan.frames.last() {
            let bytes = self.bytes_at(*at, last.bytes + FRAME_BYTES_MAX).await?;
            scan.doubtful = doubtful_frame(&scan, &bytes);
        }
        Ok(scan)
    }

    /// The next frame, with its position and bytes.
    pub(super) async fn next(
        &mut self,
    ) -> Result<Option<(usize, Frame, SharedBytes)>, StorageError> {
        while self.scanner.position < self.file_bytes {
            let bytes = self.bytes_at(self.scanner.position, FRAME_BYTES_MAX).await?;
            if let Some((at, frame)) = self.scanner.step(&bytes) {
                return Ok(Some((at, frame, bytes)));
            }
        }
        Ok(None)
    }

    /// At least `least` bytes from the block at position `at` on, or the rest of the file.
    async fn bytes_at(&mut self, at: usize, least: usize) -> Result<SharedBytes, StorageError> {
        let rest = self.file_bytes - at;
        let window = self.window.as_ref();
        let held = window.filter(|(from, bytes)| (*from..from + bytes.len()).contains(&at));
        let held = held.map(|(from, bytes)| bytes.slice(at - from..bytes.len()));
        if let Some(held) = held.clone().filter(|held| held.len() >= least.min(rest)) {
            return Ok(held);
        }
        let len = rest.min(WINDOW_BYTES);
        let mut writer = ChunkWriter::to_fill(len);
        let kept = held.map_or(0, |held| writer.append(&held));
        self.window = None;
        // A direct read needs whole blocks, also at the end of a truncated file.
        let blocks = (len - kept).next_multiple_of(DISK_BLOCK_BYTES);
        let (read, mut writer) = self.file.read_at(writer, (at + kept) as u64, blocks).await;
        let mut readable = Ok(());
        if let Err(error) = read {
            let failure = StorageError::of(self.path, "read", &error);
            if !fs::is_unreadable(&error) {
                return Err(failure);
            }
            let mut source = Source { filler: UNREADABLE, ..Source::open(self.path, true)? };
            writer.append(&source.read((at + writer.filled()) as u32..(at + len) as u32).await?);
            if writer.bytes().iter().all(|byte| *byte == UNREADABLE) {
                readable = Err(failure);
            }
        }
        if !matches!(self.readable, Some(Ok(()))) {
            self.readable = Some(readable);
        }
        if writer.filled() < len {
            return Err(changed(self.path, at + writer.filled()));
        }
        Ok(self.window.insert((at, writer.share(0..len))).1.clone())
    }
}

/// The error for a file that does not match an earlier read of it.
pub(super) fn changed(path: &Path, position: usize) -> StorageError {
    let (path, position) = (path.to_owned(), position as u64);
    StorageError::Corrupt { path, position, what: "the file changed during recovery" }
}
