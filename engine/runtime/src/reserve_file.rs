//! A file that holds disk space for the small writes that must succeed on a full disk.
//!
//! Other writers take any space that becomes free. The file therefore lends only as much as a write
//! needs, and takes it back right afterwards. Its length is its only state, and changes only under
//! the file's lock, so tasks and threads can share it.

use crate::file::{BLOCK_BYTES, File, OpenOptions};
use crate::{fs, timer};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NAME: &str = "reserve";
const FIRST_LOAN_BYTES: u64 = 16 * 1024;
/// Each time that a write fails again for lack of space, the reserve file releases this many times
/// more bytes than for the previous attempt.
const LOAN_GROWTH: u64 = 4;
/// btrfs frees an extent only as a whole, so a range is allocated as this many extents there.
const BTRFS_EXTENTS: u64 = 64;
const LOCK_RETRY: Duration = Duration::from_millis(1);

/// The file `reserve` of a directory.
#[derive(Debug, Default)]
pub struct ReserveFile {
    path: PathBuf,
}

fn whole_blocks_in(bytes: u64) -> u64 {
    bytes / BLOCK_BYTES as u64 * BLOCK_BYTES as u64
}

/// Allocates a range such that truncating a part of it frees space.
async fn allocate(file: &File, from: u64, bytes: u64) -> io::Result<()> {
    let extents = if file.is_on_btrfs() { BTRFS_EXTENTS } else { 1 };
    let extent_bytes = (bytes / extents).max(1).next_multiple_of(BLOCK_BYTES as u64);
    for done in (0..bytes).step_by(extent_bytes as usize) {
        file.allocate(from + done, extent_bytes.min(bytes - done)).await?;
    }
    Ok(())
}

/// Grows a file towards `bytes` by all the space that is free.
///
/// btrfs frees the old blocks of an overwrite only after the loan for it has ended, and does not
/// report them as free. Without this, other writers would get them, and each loan would be a loss.
async fn reclaim(file: &File, bytes: u64) -> io::Result<bool> {
    const BLOCK: u64 = BLOCK_BYTES as u64;
    let (mut step, step_max) = (BLOCK, whole_blocks_in(bytes / BTRFS_EXTENTS).max(BLOCK));
    loop {
        let len = file.len()?;
        if len >= bytes {
            return Ok(true);
        }
        step = match file.allocate(len, step.min(bytes - len)).await {
            Ok(()) => (2 * step).min(step_max),
            Err(error) if !fs::is_full(&error) => return Err(error),
            Err(_) if step == BLOCK => return Ok(false),
            Err(_) => BLOCK,
        };
    }
}

impl ReserveFile {
    /// Refers to the file in `dir` that reserves disk space. The file need not exist yet.
    #[must_use]
    pub fn in_dir(dir: &Path) -> Self {
        Self { path: dir.join(NAME) }
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The bytes that the file holds now.
    ///
    /// # Errors
    /// As open(2) and fstat(2).
    pub fn bytes(&self) -> io::Result<u64> {
        File::open(&self.path, OpenOptions::default())?.len()
    }

    /// The total and the free bytes of the file system.
    ///
    /// # Errors
    /// As statvfs(3).
    pub fn space(&self) -> io::Result<(u64, u64)> {
        let (total, free) = fs::space(self.path.parent().unwrap_or(Path::new(".")))?;
        Ok((u64::try_from(total).unwrap_or(0), u64::try_from(free).unwrap_or(0)))
    }

    /// Opens and locks the file. A truncation during an allocation would leave a hole, which counts
    /// in the length but holds no space.
    async fn open(&self) -> io::Result<(File, u64)> {
        let file = File::open(&self.path, OpenOptions { write: true, ..OpenOptions::default() })?;
        while !file.try_lock()? {
            timer::sleep(LOCK_RETRY).await;
        }
        file.len().map(|len| (file, len))
    }

    /// Grows the file to `bytes` if twice the missing space is free, or on btrfs by as much as is
    /// free. Returns whether it has that size.
    ///
    /// # Errors
    /// As open(2) and fallocate(2).
    pub async fn fill(&self, bytes: u64) -> io::Result<bool> {
        let (_locked, len) = match self.open().await {
            Ok((file, _)) if file.is_on_btrfs() => return reclaim(&file, bytes).await,
            Ok((file, len)) => (Some(file), len),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (None, 0),
            Err(error) => return Err(error),
        };
        if len >= bytes || self.space()?.1 < 2 * (bytes - len) {
            return Ok(len >= bytes);
        }
        allocate(&File::create(&self.path, false).await?, 0, bytes).await.map(|()| true)
    }

    /// Runs `work`. While it fails for lack of disk space, this shrinks the reserve file by growing
    /// amounts and runs it again, and afterwards takes the space back. The file is not shrunk below
    /// `kept_bytes`.
    ///
    /// # Errors
    /// The last error of `work`.
    pub async fn lend<T, E>(
        &self,
        kept_bytes: impl Fn() -> u64,
        is_full: impl Fn(&E) -> bool,
        mut work: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let (mut lent, mut loan) = (0, FIRST_LOAN_BYTES);
        loop {
            let result = work().await;
            let released = match result.as_ref().is_err_and(&is_full) {
                true => Box::pin(self.release(loan, kept_bytes())).await.unwrap_or(0),
                false => 0,
            };
            if released == 0 {
                if lent > 0 {
                    // If the reserve file cannot grow back now, the next `fill` restores it.
                    let _ = Box::pin(self.take_back(lent)).await;
                }
                return result;
            }
            (lent, loan) = (lent + released, loan.saturating_mul(LOAN_GROWTH));
        }
    }

    async fn release(&self, bytes: u64, kept_bytes: u64) -> io::Result<u64> {
        let (file, len) = self.open().await?;
        let rest = whole_blocks_in(len.saturating_sub(bytes).max(kept_bytes)).min(len);
        if rest < len {
            file.set_len(rest)?;
            // Journaling file systems reuse the truncated blocks only after an fsync.
            let _ = file.sync(false).await;
        }
        Ok(len - rest)
    }

    async fn take_back(&self, lent: u64) -> io::Result<()> {
        let (file, len) = self.open().await?;
        // btrfs does not report its last free megabyte.
        let bytes = if file.is_on_btrfs() { lent } else { lent.min(self.space()?.1) };
        allocate(&file, len, whole_blocks_in(bytes)).await
    }
}
