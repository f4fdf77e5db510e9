//! Keeps the invalid end of a journal or segment before recovery discards it. Such bytes are
//! *doubtful*: they are usually a torn write, but corruption of an acknowledged write looks the same.

use crate::StorageError;
use crate::directory::doubts::{self, Doubt};
use crate::directory::durable::{create_dir, sync_dir};
use crate::log::source::{Source, write_next};
use model::crc32c;
use model::limits::DISK_BLOCK_BYTES;
use runtime::file::File;
use runtime::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The subdirectory of a log directory that holds removed data.
pub(crate) const QUARANTINE: &str = "quarantine";
const EXTENSION: &str = ".doubtful";

/// Doubtful bytes that recovery has removed from a file.
#[derive(Clone, Debug)]
pub struct Quarantined {
    file: PathBuf,
    positions: Range<u32>,
    /// The copy, unless the disk could not take it.
    pub copy: Result<PathBuf, StorageError>,
}

impl Quarantined {
    /// The log line that reports these bytes.
    #[must_use]
    pub fn event(&self) -> String {
        model::log_event!(
            "Moved the invalid end of a file to the quarantine. It is a torn write, or a corrupt one \
             whose records may have been acknowledged.",
            path = self.file.display(),
            position = self.positions.start,
            bytes = self.positions.len(),
            quarantine = match &self.copy {
                Ok(copy) => copy.display().to_string(),
                Err(error) => format!("the copy failed: {error}"),
            }
        )
    }
}

/// Records the doubt durably, and copies the doubtful bytes.
/// A failed copy is only reported, because a broker must also start on a full disk.
pub(crate) async fn keep(
    data_dir: &Path,
    doubt: Doubt,
    source: &mut Source,
    positions: Range<u32>,
) -> Result<Quarantined, StorageError> {
    assert!(!positions.is_empty(), "doubtful bytes exist");
    doubts::record(data_dir, &[doubt]).await?;
    // The same bytes get the same name if the start is repeated.
    let first = source.read(positions.start..positions.start + DISK_BLOCK_BYTES as u32).await?;
    let file = source.path.clone();
    let name = file.strip_prefix(data_dir).unwrap_or(&file).to_string_lossy().replace('/', "-");
    let name = format!("{name}-{}-{:08x}{EXTENSION}", positions.start, crc32c::checksum(&first));
    let to = data_dir.join(QUARANTINE).join(name);
    let copied = async {
        create_dir(&data_dir.join(QUARANTINE)).await?;
        copy(source, positions.clone(), &to).await
    };
    let copy = copied.await.map(|()| to);
    Ok(Quarantined { file, positions, copy })
}

/// Durably copies bytes to a new file. A failure leaves no file.
pub(crate) async fn copy(
    source: &mut Source,
    mut range: Range<u32>,
    to: &Path,
) -> Result<(), StorageError> {
    let copied = async {
        let file =
            File::create_empty(to).await.map_err(|error| StorageError::of(to, "open", &error))?;
        let mut position = 0;
        while let Some(piece) = source.next(&mut range).await? {
            write_next((&file, to), &mut position, &piece).await?;
        }
        file.sync(false).await.map_err(|error| StorageError::of(to, "fsync", &error))?;
        sync_dir(to.parent().expect("the file is in the quarantine")).await
    };
    copied.await.inspect_err(|_| drop(fs::remove_file(to)))
}

/// The size of the doubtful bytes that a log directory's quarantine holds.
#[must_use]
pub fn doubtful_bytes(data_dir: &Path) -> u64 {
    let dir = data_dir.join(QUARANTINE);
    let names = fs::list(&dir).unwrap_or_default().into_iter();
    let files = names.filter(|name| name.ends_with(EXTENSION));
    files
        .flat_map(|name| Source::open(&dir.join(name), false))
        .map(|file| u64::from(file.end))
        .sum()
}
