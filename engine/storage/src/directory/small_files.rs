//! Verifies the superblocks, catalogs and notes of a log directory, and restores them from memory.

use crate::directory::catalog::Catalog;
use crate::directory::notes::{CLUSTER_ID, COPY_OF, INITIAL_USERS_CREATED, MEMBER_OF};
use crate::directory::superblock::Superblock;
use runtime::fs;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(crate) const SUPERBLOCKS: [&str; 2] = ["superblock.0", "superblock.1"];
pub(crate) const CATALOGS: [&str; 2] = ["catalog.0", "catalog.1"];
/// The notes that do not change while the broker runs. They have no checksum.
const NOTES: [&str; 4] = [MEMBER_OF, CLUSTER_ID, COPY_OF, INITIAL_USERS_CREATED];

/// The generation of a superblock or a catalog, if the bytes are an intact one.
pub(crate) fn generation_of(bytes: &[u8]) -> Option<u64> {
    let superblock = Superblock::decode(bytes).ok().map(|read| read.generation);
    superblock.or_else(|| Catalog::decode(bytes).map(|read| read.generation))
}

/// Whether a file is missing, unreadable, or rejected by `is_intact`. Other errors prove nothing.
pub(crate) async fn is_corrupt(path: &Path, is_intact: impl FnOnce(Vec<u8>) -> bool) -> bool {
    match fs::read_uncached(path).await {
        Ok(bytes) => !is_intact(bytes),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound || fs::is_unreadable(&error),
    }
}

/// The content with which a running broker has last seen its superblocks and notes.
#[derive(Default)]
pub struct KnownFiles(BTreeMap<PathBuf, Vec<u8>>);

impl KnownFiles {
    /// Remembers the files that it has not seen yet. Startup has verified or written them.
    pub async fn remember(&mut self, dir: &Path) {
        for path in SUPERBLOCKS.iter().chain(&NOTES).map(|name| dir.join(name)) {
            if let Ok(bytes) = fs::read(&path).await {
                self.0.entry(path).or_insert(bytes);
            }
        }
    }

    /// Rewrites the files of a directory that have changed, and returns each with the result.
    pub async fn scrub(&mut self, dir: &Path) -> Vec<(PathBuf, std::io::Result<()>)> {
        self.remember(dir).await;
        let mut corrupt = Vec::new();
        for (path, known) in self.0.iter_mut().filter(|(path, _)| path.parent() == Some(dir)) {
            let is_current = |found: Vec<u8>| {
                if generation_of(&found) > generation_of(known) {
                    known.clone_from(&found);
                }
                found.trim_ascii() == known.trim_ascii()
            };
            if is_corrupt(path, is_current).await {
                corrupt.push((path.clone(), fs::replace(path, known).await));
            }
        }
        corrupt
    }
}
