//! Reads the bytes of a segment file that may be missing, short or partly unreadable.

use crate::StorageError;
use crate::directory::log_dir::{LARGE_READ_BYTES, LogDir, WINDOW_BYTES};
use crate::log::log::block_floor;
use model::limits::DISK_BLOCK_BYTES;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::file::{File, OpenOptions};
use runtime::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Bytes of a segment, with their position.
pub(crate) type Window = (u32, SharedBytes);

/// A segment file, and bytes from elsewhere that belong in it.
#[derive(Default)]
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    /// The file, unless it is missing.
    pub(crate) file: Option<File>,
    /// Bytes from this position on are not read.
    pub(crate) end: u32,
    pub(crate) patches: Vec<Window>,
    /// The result of the last read.
    pub(crate) window: Option<Window>,
    pub(crate) bytes_read: usize,
    /// The byte that stands for a missing or unreadable one.
    pub(crate) filler: u8,
    /// Whether a read has failed.
    pub(crate) has_failed: bool,
    /// The directory whose pool has the buffers, in a running broker.
    pub(crate) home: Option<Rc<LogDir>>,
}

impl Source {
    /// Opens a file for reading. A missing file is empty, but a lack of permissions is an error.
    pub(crate) fn open(path: &Path, direct: bool) -> Result<Self, StorageError> {
        let missing = Self { path: path.to_owned(), ..Self::default() };
        let opened = File::open(path, OpenOptions { direct, ..OpenOptions::default() });
        match opened.and_then(|file| Ok((file.len()?, file))) {
            Ok((len, file)) => {
                Ok(Self { file: Some(file), end: len.min(i32::MAX as u64) as u32, ..missing })
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(missing),
            Err(error) => Err(StorageError::of(path, "open", &error)),
        }
    }

    /// Reads `bytes` in place of the file's own from now on.
    pub(crate) fn patch(&mut self, position: u32, bytes: SharedBytes) {
        self.end = self.end.max(position.saturating_add(bytes.len() as u32));
        self.patches.push((position, bytes));
        self.window = None;
    }

    /// Whether the byte at `position` is available without a read.
    pub(crate) fn has_read(&self, position: u32) -> bool {
        let has = |(from, bytes): &Window| (*from..from + bytes.len() as u32).contains(&position);
        self.window.as_ref().is_some_and(has)
    }

    /// Returns the next bytes of `range` and advances its start, until it or the segment ends.
    pub(crate) async fn next(
        &mut self,
        range: &mut Range<u32>,
    ) -> Result<Option<SharedBytes>, StorageError> {
        if range.start >= range.end.min(self.end) {
            return Ok(None);
        }
        if !self.has_read(range.start) {
            self.window = None;
            self.window = Some(self.read_window(block_floor(range.start)).await?);
        }
        let (from, bytes) = self.window.as_ref().expect("the position was read");
        let piece = bytes
            .slice((range.start - from) as usize..bytes.len().min((range.end - from) as usize));
        assert!(!piece.is_empty(), "each call makes progress");
        range.start += piece.len() as u32;
        Ok(Some(piece))
    }

    /// The bytes of `range`, as far as the segment has them.
    pub(crate) async fn read(&mut self, mut range: Range<u32>) -> Result<Vec<u8>, StorageError> {
        let mut all = Vec::new();
        while let Some(piece) = self.next(&mut range).await? {
            all.extend_from_slice(&piece);
        }
        Ok(all)
    }

    /// The position after the last nonzero byte from `from` on.
    pub(crate) async fn used_end(&mut self, from: u32) -> Result<u32, StorageError> {
        let (mut rest, mut end) = (from..self.end, from);
        while let Some(piece) = self.next(&mut rest).await? {
            let zeroes = piece.iter().rev().position(|byte| *byte != 0);
            end = zeroes.map_or(end, |zeroes| rest.start - zeroes as u32);
        }
        Ok(end)
    }

    async fn read_window(&mut self, from: u32) -> Result<Window, StorageError> {
        assert!(from < self.end, "the window starts in the segment");
        let len = LARGE_READ_BYTES.min((self.end - from) as usize);
        self.bytes_read += len;
        let read = self.read_file(from, len).await?;
        if let Some(whole) = read.clone().filter(|all| all.len() == len && self.patches.is_empty())
        {
            return Ok((from, whole));
        }
        let mut pieces = Vec::from_iter(read.map(|bytes| (from, bytes)));
        if pieces.is_empty() {
            self.has_failed = true;
            for at in (from..from + len as u32).step_by(DISK_BLOCK_BYTES) {
                pieces.extend(self.read_file(at, DISK_BLOCK_BYTES).await?.map(|block| (at, block)));
            }
        }
        let mut bytes = vec![self.filler; len];
        for (at, piece) in pieces.iter().chain(&self.patches) {
            let piece = piece.get(from.saturating_sub(*at) as usize..).unwrap_or_default();
            let target = bytes.get_mut(at.saturating_sub(from) as usize..).unwrap_or_default();
            let common = piece.len().min(target.len());
            target[..common].copy_from_slice(&piece[..common]);
        }
        Ok((from, SharedBytes::copy_of(&bytes)))
    }

    /// Returns `None` if the file is missing, or the disk cannot read these bytes.
    async fn read_file(&self, from: u32, len: usize) -> Result<Option<SharedBytes>, StorageError> {
        assert_eq!(from, block_floor(from), "a direct read starts at a block");
        let Some(file) = &self.file else { return Ok(None) };
        let blocks = len.next_multiple_of(DISK_BLOCK_BYTES);
        let pool = self.home.as_ref().filter(|_| len > DISK_BLOCK_BYTES);
        let pooled = pool.and_then(|home| home.windows.borrow_mut().take());
        let new = || ChunkWriter::with_capacity(pool.map_or(blocks, |_| WINDOW_BYTES));
        let (read, buffer) = file.read_at(pooled.unwrap_or_else(new), from.into(), blocks).await;
        let bytes = buffer.share(0..buffer.filled().min(len));
        if let Some(home) =
            pool.filter(|home| home.windows.borrow().spare() < home.windows_kept.get())
        {
            home.windows.borrow_mut().retire(buffer);
        }
        match read {
            Ok(_) => Ok(Some(bytes)),
            Err(error) if fs::is_unreadable(&error) => Ok(None),
            Err(error) => Err(StorageError::of(&self.path, "read", &error)),
        }
    }
}

/// Writes bytes at `position` of a file that does not use direct I/O, and advances the position.
pub(crate) async fn write_next(
    (file, path): (&File, &Path),
    position: &mut u64,
    bytes: &[u8],
) -> Result<(), StorageError> {
    assert!(!bytes.is_empty(), "a write has bytes");
    let mut writer = ChunkWriter::with_capacity(bytes.len());
    writer.append(bytes);
    let written =
        file.write_at(&mut vec![writer.disk_range(0..bytes.len())], *position, false).await;
    *position += bytes.len() as u64;
    written.map_err(|error| StorageError::of(path, "write", &error))
}
