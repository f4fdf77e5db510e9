//! Reads files that may be pipes. A second read of a pipe would block or find it empty, so the
//! process keeps its content. The lock is never held during I/O.
#![allow(clippy::disallowed_types)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

static CONTENTS: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// Returns the current content of a regular file. For a pipe, a device or an inherited file
/// descriptor, it returns what the first call read.
///
/// # Errors
/// The file cannot be read.
pub fn read_file_or_pipe(path: impl AsRef<Path>) -> std::io::Result<Vec<u8>> {
    let path = path.as_ref();
    let contents = || CONTENTS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(bytes) = contents().get(path) {
        return Ok(bytes.clone());
    }
    let is_descriptor = path.starts_with("/dev/stdin") || path.starts_with("/dev/fd");
    let is_read_once = is_descriptor || !std::fs::metadata(path)?.is_file();
    let bytes = std::fs::read(path)?;
    if is_read_once {
        contents().insert(path.to_owned(), bytes.clone());
    }
    Ok(bytes)
}
