//! A temporary directory that needs no engine crate.

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};

/// An empty directory with a random name. Dropping it removes the directory and its contents.
#[derive(Debug)]
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates a directory under `parent`.
    ///
    /// # Panics
    /// The directory cannot be created.
    #[must_use]
    pub fn under(parent: &Path) -> Self {
        let path = parent.join(format!("weir-test-{:016x}", RandomState::new().hash_one(0)));
        let created = std::fs::create_dir_all(parent).and_then(|()| std::fs::create_dir(&path));
        created.unwrap_or_else(|error| panic!("cannot create {}: {error}", path.display()));
        Self(path)
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Default for TempDir {
    fn default() -> Self {
        Self::under(&std::env::temp_dir())
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
