//! The temporary directories of tests, which need no engine crate.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use tempfile::{Builder, TempDir};

/// Creates an empty directory under `parent`. Other users can enter it, because some tests start a
/// program as another user.
///
/// # Panics
/// The directory cannot be created.
#[must_use]
pub fn temp_dir_in(parent: &Path) -> TempDir {
    let mut builder = Builder::new();
    builder.prefix("weir-test-").permissions(Permissions::from_mode(0o755));
    let created = std::fs::create_dir_all(parent).and_then(|()| builder.tempdir_in(parent));
    created.unwrap_or_else(|error| {
        panic!("cannot create a directory in {}: {error}", parent.display())
    })
}

/// As [`temp_dir_in`], in the system's directory for temporary files.
#[must_use]
pub fn temp_dir() -> TempDir {
    temp_dir_in(&std::env::temp_dir())
}
