//! The metadata log on disk, in the layout that Apache Kafka's tools read:
//! `__cluster_metadata-0/<offset>.log`, and a snapshot `<offset>-<epoch>.checkpoint` if the log
//! starts after offset 0.

use crate::corruption;
use crate::error::{QuorumError, file_error};
use crate::log::{Log, Snapshot};
use crate::reserve;
use model::RecordBatch;
use raft::LogEnd;
use runtime::buffer::ChunkWriter;
use runtime::file::{File, OpenOptions};
use runtime::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The name of the log's directory within the metadata directory.
pub(crate) const LOG_DIR: &str = "__cluster_metadata-0";
const WRITES: OpenOptions = OpenOptions { create: true, write: true, direct: false };

/// The open files of the metadata log. A lock keeps other processes out of the directory.
pub(crate) struct Files {
    dir: PathBuf,
    file: File,
    /// The base offset in the log file's name.
    base: i64,
    bytes: usize,
    /// The lock file, which stays open to hold the lock.
    _lock: File,
}

/// Creates a directory durably. It fsyncs the parent and the grandparent, because the parent may be
/// new too.
async fn create_dir_durably(dir: &Path) -> Result<(), QuorumError> {
    fs::create_dir_all(dir).map_err(|error| file_error(dir, "mkdir", &error))?;
    for above in dir.ancestors().skip(1).take(2).filter(|above| !above.as_os_str().is_empty()) {
        fs::sync_dir(above).await.map_err(|error| file_error(above, "sync", &error))?;
    }
    Ok(())
}

fn log_path(dir: &Path, base: i64) -> PathBuf {
    dir.join(format!("{base:020}.log"))
}

fn snapshot_path(dir: &Path, end: LogEnd) -> PathBuf {
    dir.join(format!("{:020}-{:010}.checkpoint", end.offset, end.epoch))
}

/// Parses the offset and epoch from a snapshot's file name.
fn snapshot_end(name: &str) -> Option<LogEnd> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some(LogEnd { epoch: epoch.parse().ok()?, offset: offset.parse().ok()? })
}

impl Files {
    /// Loads the log. A torn final write stays in the file until the next `write`.
    ///
    /// The third value describes any corruption, including a log that ends before `synced_to`. The
    /// quorum may depend on the lost records, so in that case no file is changed and the returned
    /// log is the valid prefix.
    ///
    /// # Errors
    /// A disk operation failed, or another process holds the lock.
    pub(crate) async fn open(
        dir: &Path,
        synced_to: i64,
    ) -> Result<(Self, Log, Option<String>), QuorumError> {
        let dir = dir.join(LOG_DIR);
        create_dir_durably(&dir).await?;
        let lock_path = dir.join("lock");
        let lock =
            File::open(&lock_path, WRITES).map_err(|e| file_error(&lock_path, "open", &e))?;
        if !lock.try_lock().map_err(|error| file_error(&lock_path, "lock", &error))? {
            return Err(QuorumError::Configuration(format!(
                "{}: another process holds the lock; stop that process first",
                dir.display()
            )));
        }
        let (base, snapshot) = read_newest_snapshot(&dir).await?;
        let path = log_path(&dir, base);
        let file = File::open(&path, WRITES).map_err(|error| file_error(&path, "open", &error))?;
        let content = read(&path).await?;
        let bytes = content.as_ref().map_or(0, Vec::len);
        let files = Self { dir, file, base, bytes, _lock: lock };
        let (log, corruption) = decode(&path, snapshot, content, synced_to);
        if corruption.is_some() {
            return Ok((files, log, corruption));
        }
        // A killed process may have left a write without an fsync, and the whole log is treated as
        // durable from here on.
        files.file.sync(false).await.map_err(|error| file_error(&path, "sync", &error))?;
        files.delete_stale_files()?;
        Ok((files, log, None))
    }

    /// Loads the log as `open` does, but without a lock or a write.
    ///
    /// # Errors
    /// A disk operation failed.
    pub(crate) async fn examine(
        dir: &Path,
        synced_to: i64,
    ) -> Result<(Log, Option<String>), QuorumError> {
        let dir = dir.join(LOG_DIR);
        let (base, snapshot) =
            if dir.exists() { read_newest_snapshot(&dir).await? } else { (0, Ok(None)) };
        let path = log_path(&dir, base);
        let content = if path.exists() { read(&path).await? } else { Ok(Vec::new()) };
        Ok(decode(&path, snapshot, content, synced_to))
    }

    /// Replaces the log and its snapshot with an empty log.
    ///
    /// # Errors
    /// A disk operation failed.
    pub(crate) async fn clear(&mut self) -> Result<(), QuorumError> {
        let path = log_path(&self.dir, 0);
        fs::replace(&path, &[]).await.map_err(|error| file_error(&path, "write", &error))?;
        self.file = File::open(&path, WRITES).map_err(|error| file_error(&path, "open", &error))?;
        (self.base, self.bytes) = (0, 0);
        self.delete_stale_files()?;
        // Make the deletions durable: at startup, a leftover log with a higher base offset would
        // take precedence.
        fs::sync_dir(&self.dir).await.map_err(|error| file_error(&self.dir, "sync", &error))
    }

    async fn truncate(&mut self, bytes: usize) -> Result<(), QuorumError> {
        if self.bytes > bytes {
            let path = log_path(&self.dir, self.base);
            self.file.set_len(bytes as u64).map_err(|e| file_error(&path, "truncate", &e))?;
            self.file.sync(false).await.map_err(|error| file_error(&path, "sync", &error))?;
            self.bytes = bytes;
        }
        Ok(())
    }

    /// Deletes superseded logs and snapshots, and their unfinished temporary files.
    fn delete_stale_files(&self) -> Result<(), QuorumError> {
        let names = fs::list(&self.dir).map_err(|error| file_error(&self.dir, "list", &error))?;
        for name in names {
            // Leave other temporary files alone, because their writes may be in progress.
            let (name_then, is_unfinished) =
                name.strip_suffix(".tmp").map_or((&name[..], false), |then| (then, true));
            let base = name_then.strip_suffix(".log").and_then(|base| base.parse::<i64>().ok());
            let base = base.or(snapshot_end(name_then).map(|end| end.offset));
            let is_old = base.is_some_and(|base| base != self.base || is_unfinished);
            if is_old {
                let path = self.dir.join(&name);
                fs::remove_file(&path).map_err(|error| file_error(&path, "remove", &error))?;
            }
        }
        Ok(())
    }

    /// The byte position from which the in-memory metadata log must be written to its file, given
    /// the log's start offset `begin` and its number of `unchanged` bytes.
    pub(crate) fn first_unwritten_byte(&self, begin: i64, unchanged: usize) -> usize {
        if begin == self.base { unchanged.min(self.bytes) } else { 0 }
    }

    /// Whether the log file starts at offset `begin` and has a length of exactly `bytes`.
    pub(crate) fn has(&self, begin: i64, bytes: usize) -> bool {
        begin == self.base && bytes == self.bytes
    }

    /// Replaces the log's content from position `from` with `new`, and fsyncs it. A new snapshot
    /// replaces the files.
    ///
    /// # Errors
    /// A disk operation failed, and it is unknown how much was written. After a transient error,
    /// the same call can be repeated.
    pub(crate) async fn write(
        &mut self,
        snapshot: Option<&Snapshot>,
        from: usize,
        new: &[u8],
    ) -> Result<(), QuorumError> {
        let begin = snapshot.map_or(0, |snapshot| snapshot.end.offset);
        if begin != self.base {
            return self
                .replace(snapshot.expect("a log that starts after offset 0 has a snapshot"), new)
                .await;
        }
        self.truncate(from).await?;
        if !new.is_empty() {
            let path = log_path(&self.dir, self.base);
            let append = async || {
                let mut writer = ChunkWriter::with_capacity(new.len());
                writer.append(new);
                let mut pieces = vec![writer.disk_range(0..new.len())];
                self.file.write_at(&mut pieces, from as u64, true).await
            };
            let written = reserve::write(&self.dir, append).await;
            written.map_err(|error| file_error(&path, "write", &error))?;
            self.bytes = from + new.len();
        }
        Ok(())
    }

    /// Rewrites each file that differs from what was written to it, and returns their paths.
    ///
    /// # Errors
    /// A disk operation failed. After a transient error, the files are unchanged.
    pub(crate) async fn scrub(
        &mut self,
        snapshot: Option<&Snapshot>,
        bytes: &[u8],
    ) -> Result<Vec<PathBuf>, QuorumError> {
        assert_eq!(bytes.len(), self.bytes, "the disk has all of the log");
        let snapshot = snapshot.map(|one| (snapshot_path(&self.dir, one.end), &one.bytes[..]));
        let (log, mut repaired) = (log_path(&self.dir, self.base), Vec::new());
        for (path, bytes) in snapshot.into_iter().chain([(log.clone(), bytes)]) {
            match holds(&path, bytes).await {
                Ok(true) => continue,
                Err(error) if fs::is_transient(&error) => {
                    return Err(file_error(&path, "read", &error));
                }
                _ => {}
            }
            let replaced = fs::replace(&path, bytes).await;
            if path == log {
                // The path may name the new file even if the replacement failed, so reopen it for
                // later appends.
                let reopened = File::open(&path, WRITES).map_err(|e| file_error(&path, "open", &e));
                self.file = reopened.map_err(QuorumError::into_fatal)?;
                let synced =
                    fs::sync_dir(&self.dir).await.map_err(|e| file_error(&path, "sync", &e));
                synced.map_err(QuorumError::into_fatal)?;
            }
            replaced.map_err(|error| file_error(&path, "write", &error))?;
            repaired.push(path);
        }
        Ok(repaired)
    }

    /// Replaces the log with a snapshot and the batches after it. For crash safety, each file is
    /// complete before it gets its name, and the old files are deleted last.
    async fn replace(&mut self, snapshot: &Snapshot, bytes: &[u8]) -> Result<(), QuorumError> {
        let path = snapshot_path(&self.dir, snapshot.end);
        let put =
            reserve::write(&self.dir, async || fs::replace(&path, &snapshot.bytes).await).await;
        put.map_err(|error| file_error(&path, "write", &error))?;
        let path = log_path(&self.dir, snapshot.end.offset);
        let put = reserve::write(&self.dir, async || fs::replace(&path, bytes).await).await;
        put.map_err(|error| file_error(&path, "write", &error))?;
        self.file = File::open(&path, WRITES).map_err(|error| file_error(&path, "open", &error))?;
        (self.base, self.bytes) = (snapshot.end.offset, bytes.len());
        self.delete_stale_files()
    }
}

/// The snapshot with which a log starts, if it has one. The error reports corruption.
type Start = Result<Option<Rc<Snapshot>>, String>;

/// Returns the base offset of the newest log file, and its snapshot.
async fn read_newest_snapshot(dir: &Path) -> Result<(i64, Start), QuorumError> {
    let names = fs::list(dir).map_err(|error| file_error(dir, "list", &error))?;
    let bases = names.iter().filter_map(|name| name.strip_suffix(".log")?.parse::<i64>().ok());
    let base = bases.max().unwrap_or(0);
    let ends = names.iter().filter_map(|name| snapshot_end(name));
    let snapshot = match ends.filter(|end| end.offset == base && base > 0).max() {
        Some(end) => read_snapshot(dir, end).await?.map(|read| Some(Rc::new(read))),
        None if base > 0 => Err(format!(
            "{}: the log starts at offset {base}, and the snapshot of the earlier records is \
                 missing",
            dir.display()
        )),
        None => Ok(None),
    };
    Ok((base, snapshot))
}

/// Returns the valid prefix of the log file at `path`, and a description of any corruption.
fn decode(
    path: &Path,
    snapshot: Start,
    content: Result<Vec<u8>, String>,
    synced_to: i64,
) -> (Log, Option<String>) {
    let (mut log, bytes) = match (content, snapshot) {
        (Ok(bytes), Ok(snapshot)) => (Log::from_snapshot(snapshot), bytes),
        (Err(why), _) | (_, Err(why)) => return (Log::default(), Some(why)),
    };
    let taken = log.append(&bytes[..corruption::valid_epoch_prefix_len(&bytes, log.start())]);
    log.mark_unchanged();
    let (whole, offset) = (log.bytes().len(), log.end().offset);
    if offset < synced_to || whole < bytes.len() && !corruption::is_torn(&bytes, whole, offset) {
        let why = taken.err().map_or("no complete batch follows".to_owned(), String::from);
        let why = format!("{}: corrupt at offset {offset}, byte {whole}: {why}", path.display());
        return (log, Some(why));
    }
    (log, None)
}

/// Whether a file has exactly these bytes. It bypasses the page cache, which would hide a bad disk.
async fn holds(path: &Path, bytes: &[u8]) -> io::Result<bool> {
    const PIECE_BYTES: usize = 256 * 1024;
    let file = File::open(path, OpenOptions { direct: true, ..OpenOptions::default() })?;
    for (number, piece) in bytes.chunks(PIECE_BYTES).enumerate() {
        let (into, at) = (ChunkWriter::with_capacity(PIECE_BYTES), (number * PIECE_BYTES) as u64);
        let (read, into) = file.read_at(into, at, PIECE_BYTES).await;
        if read? != piece.len() || into.bytes() != piece {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads a file. The inner error reports an unreadable block, which counts as corruption.
async fn read(path: &Path) -> Result<Result<Vec<u8>, String>, QuorumError> {
    match fs::read(path).await {
        Err(error) if fs::is_unreadable(&error) => Ok(Err(format!("{}: {error}", path.display()))),
        read => read.map(Ok).map_err(|error| file_error(path, "read", &error)),
    }
}

/// Reads and verifies a snapshot. The inner error reports corruption.
async fn read_snapshot(dir: &Path, end: LogEnd) -> Result<Result<Snapshot, String>, QuorumError> {
    let path = snapshot_path(dir, end);
    let bytes = match read(&path).await? {
        Ok(bytes) => bytes,
        Err(why) => return Ok(Err(why)),
    };
    let read = check_snapshot(&bytes).and_then(|()| Ok(Snapshot::new(end, bytes)?));
    Ok(read.map_err(|why| format!("{}: {why}", path.display())))
}

/// Verifies a snapshot's checksums, and that it ends with a control batch.
///
/// # Errors
/// The snapshot is corrupt or truncated.
pub(crate) fn check_snapshot(mut bytes: &[u8]) -> Result<(), String> {
    let mut ends = false;
    while let Ok((batch, rest)) = RecordBatch::split_first(bytes) {
        if !batch.crc_matches() {
            return Err("the snapshot is corrupt".to_owned());
        }
        ends = batch.is_control();
        bytes = rest;
    }
    if ends && bytes.is_empty() { Ok(()) } else { Err("the snapshot is truncated".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};

    #[test]
    fn cleanup_deletes_only_the_logs_own_temporary_files() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let (files, ..) = Files::open(Path::new("/m"), 0).await.unwrap();
            for (name, stays) in [("state.tmp", true), ("0.log.tmp", false)] {
                fs::replace(&files.dir.join(name), b"x").await.unwrap();
                assert!(files.delete_stale_files().is_ok());
                assert_eq!(fs::read(&files.dir.join(name)).await.is_ok(), stays, "{name}");
            }
        };
        machine.block_on(body).unwrap();
    }
}
