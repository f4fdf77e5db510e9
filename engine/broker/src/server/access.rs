//! Checks that this user can write a node's directories and the files in them. It changes nothing.
//!
//! A remedy changes the owner only of a directory that belongs to the node alone, and never of one
//! above it.

use config::Config;
use model::text::shell_quoted;
use runtime::volume::{Volume, user_id};
use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, DirEntry, FileType, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use storage::directory::data_dir::DataDir;
use storage::directory::notes;

/// The subdirectory that holds a controller's files.
const METADATA_LOG: &str = "__cluster_metadata-0";
/// A start examines at most this many files in each directory, so that a large one does not delay
/// it. `weir doctor` examines all of them.
pub(super) const EXAMINED_FILES_MAX: usize = 10_000;
/// The default of `log.segment.bytes`.
const DEFAULT_SEGMENT_BYTES: u64 = 1 << 30;

/// Why a node cannot write a directory. Each text has the form `CAUSE; REMEDY`.
#[derive(Debug)]
pub enum Unwritable {
    /// A start refuses the directory.
    Refused(String),
    /// The file system is read-only. One such log directory among others is a failed disk, which
    /// the broker takes offline.
    ReadOnly(String),
}

/// The log directories and the directory of the metadata log.
pub(super) fn directories(config: &Config) -> BTreeSet<&PathBuf> {
    config.data_dirs.iter().chain(config.controller.iter().map(|here| &here.dir)).collect()
}

fn is_log_dir(config: &Config, dir: &Path) -> bool {
    config.is_broker() && config.data_dirs.iter().any(|one| one == dir)
}

fn setting_of(config: &Config, dir: &Path) -> &'static str {
    match config.data_dirs.iter().any(|one| one == dir) {
        true => "--log.dirs",
        false => "--metadata.log.dir",
    }
}

/// Checks that this user can write or create a log directory or the metadata log's directory.
/// Returns its volume, or `None` if the disk does not report one.
///
/// # Errors
/// The path cannot be a directory, or this user cannot write it.
pub fn check_directory(config: &Config, dir: &Path) -> Result<Option<Volume>, Unwritable> {
    let (name, other) = (dir.display(), format!("choose another {}", setting_of(config, dir)));
    if let Some(obstacle) = obstacle(dir) {
        let why = format!("{name}: the directory cannot be created, because {obstacle} {other}");
        return Err(Unwritable::Refused(why));
    }
    let Some(volume) = Volume::of(dir) else { return Ok(None) };
    match volume.writable.as_ref().map_err(|error| (error.kind(), error)) {
        Err((ErrorKind::PermissionDenied, error)) => Err(Unwritable::Refused(format!(
            "{name}: cannot be written by user {}: {error}; {}",
            user_id(),
            remedy_for_directory(dir, &volume.existing, &other)
        ))),
        Err((ErrorKind::ReadOnlyFilesystem, _)) => Err(Unwritable::ReadOnly(format!(
            "{name}: cannot be written, because its file system is read-only; mount a writable \
             volume there, or {other}"
        ))),
        _ => Ok(Some(volume)),
    }
}

/// Describes the file or the dangling link in the path of a directory, and starts the remedy.
fn obstacle(dir: &Path) -> Option<String> {
    let nearest = dir.ancestors().find(|path| path.symlink_metadata().is_ok())?;
    let name = nearest.display();
    match fs::metadata(nearest) {
        Ok(found) if !found.is_dir() => Some(format!("{name} is a file;")),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Some(format!("{name} is a dangling link; mount or create its target, or"))
        }
        _ => None,
    }
}

/// The remedy for a directory that cannot be written. `existing` is its nearest visible ancestor.
fn remedy_for_directory(dir: &Path, existing: &Path, other: &str) -> String {
    let (user, error) = (user_id(), fs::metadata(dir).err().map(|error| error.kind()));
    match (error, is_dedicated(dir)) {
        (Some(ErrorKind::NotFound), _) => {
            format!("as root, run `install -d -o {user} {}`, or {other}", quoted(dir))
        }
        (Some(_), _) => format!("let user {user} enter {}, or {other}", existing.display()),
        (None, Ok(true)) => format!("{}, or {other}", take_over(dir)),
        (None, Ok(false)) if dir.join(METADATA_LOG).exists() => format!(
            "the directory also holds other files, so {other} that gives the node a directory of \
             its own, and move {METADATA_LOG} there"
        ),
        (None, Ok(false)) => format!(
            "the directory holds other files, so {other} that gives the node a directory of its own"
        ),
        (None, Err(_)) => {
            format!("{other}, or if the directory holds only this node's data, {}", take_over(dir))
        }
    }
}

/// Whether a directory is a log directory, or holds nothing but a metadata log.
fn is_dedicated(dir: &Path) -> io::Result<bool> {
    let names = runtime::fs::list(dir)?;
    let is_of_node =
        |name: &String| ["lost+found", "lock", "partitions", METADATA_LOG].contains(&name.as_str());
    Ok(names.iter().any(|name| name.starts_with("superblock.")) || names.iter().all(is_of_node))
}

fn take_over(path: &Path) -> String {
    let (user, path) = (user_id(), quoted(path));
    format!("as root, run `chown -R {user} {path} && chmod -R u+rwX {path}`")
}

/// A path for a command that may run in another directory. `chown -R` does not follow a link.
fn quoted(path: &Path) -> String {
    let absolute = path.canonicalize().or_else(|_| std::path::absolute(path));
    shell_quoted(&absolute.as_deref().unwrap_or(path).to_string_lossy())
}

/// Checks that this user can use the node's files in a directory, which a run as root leaves to
/// root. It examines at most `files_max` files, the shallowest first, and none of other programs.
///
/// # Errors
/// The first file that this user cannot use, with the remedy for all of them.
pub fn check_files(config: &Config, dir: &Path, files_max: usize) -> Result<(), String> {
    let (name, user) = (dir.display(), user_id());
    let is_unreadable = |path: &&Path| fs::read_dir(path).is_err_and(|error| is_denial(&error));
    if let Some(parent) = dir.parent().filter(is_unreadable) {
        return Err(format!(
            "{name}: user {user} cannot read {}, which a start syncs; let the user read it, or \
             choose another {}",
            parent.display(),
            setting_of(config, dir)
        ));
    }
    let is_unusable = |entry: &DirEntry, is_note: bool| {
        has_wrong_type(entry, |kind| !kind.is_file() && !kind.is_symlink())
            || is_denied(entry, !is_note)
    };
    let path = match find(dir, is_log_dir(config, dir), files_max, is_unusable) {
        None => return Ok(()),
        Some(path) if is_data_file(&path) && path.metadata().is_ok_and(|one| !one.is_file()) => {
            return Err(not_a_file(&path));
        }
        Some(path) => path,
    };
    let remedy = match path.ancestors().find(|one| one.parent() == Some(dir)) {
        Some(entry) if !is_dedicated(dir).unwrap_or(false) => take_over(entry),
        Some(_) => take_over(dir),
        None => {
            remedy_for_directory(dir, dir, &format!("choose another {}", setting_of(config, dir)))
        }
    };
    Err(format!("{name}: user {user} cannot read and write {}; {remedy}", path.display()))
}

/// Checks that no named pipe has the name of a data file, because opening it would block forever.
///
/// # Errors
/// The first such pipe, with the remedy.
pub fn check_no_pipes(config: &Config) -> Result<(), String> {
    let is_pipe = |entry: &DirEntry, _| has_wrong_type(entry, |kind| kind.is_fifo());
    let search = |dir: &PathBuf| find(dir, is_log_dir(config, dir), EXAMINED_FILES_MAX, is_pipe);
    let found = directories(config).into_iter().filter_map(search).find(|path| is_data_file(path));
    found.map_or(Ok(()), |path| Err(not_a_file(&path)))
}

fn not_a_file(path: &Path) -> String {
    format!("{} is not a regular file; restore the directory from a backup", path.display())
}

/// Whether the path has the name of a superblock, a catalog, a journal, a segment or an index.
fn is_data_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_numbered = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    match name.split_once('.') {
        Some(("superblock" | "catalog", "0" | "1")) => true,
        Some((number, "0" | "1" | "2" | "log" | "idx")) => {
            !number.is_empty() && is_numbered(number)
        }
        _ => false,
    }
}

fn has_wrong_type(entry: &DirEntry, is_wrong: fn(FileType) -> bool) -> bool {
    entry.file_type().is_ok_and(is_wrong) && is_data_file(&entry.path())
}

/// Returns the first of the node's entries for which `matches` holds, or the first directory that
/// this user cannot list. `matches` also learns whether the entry is a note.
fn find(
    top: &Path,
    is_log_dir: bool,
    mut files_left: usize,
    matches: impl Fn(&DirEntry, bool) -> bool,
) -> Option<PathBuf> {
    let mut dirs = VecDeque::from([top.to_owned()]);
    while let Some(dir) = dirs.pop_front() {
        // Other errors prove nothing, because a running node removes files.
        let entries = match fs::read_dir(&dir) {
            Err(error) if is_denial(&error) => return Some(dir),
            entries => entries.into_iter().flatten().flatten(),
        };
        for entry in entries {
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            // A note is replaced instead of written.
            let is_note = dir == top && is_log_dir && notes::ALL.contains(&name.as_str());
            let is_own = name == METADATA_LOG || is_log_dir && DataDir::is_own_file(&name);
            if dir == top && !is_own && !is_note {
                continue;
            }
            files_left = files_left.checked_sub(1)?;
            if matches(&entry, is_note) {
                return Some(path);
            }
            dirs.extend(entry.file_type().is_ok_and(|kind| kind.is_dir()).then_some(path));
        }
    }
    None
}

fn is_denied(entry: &DirEntry, writes: bool) -> bool {
    let (path, Ok(found)) = (&entry.path(), entry.metadata()) else { return false };
    let needed = if found.is_dir() { 0o700 } else { 0o600 };
    if found.uid() == user_id() && found.mode() & needed == needed {
        return false;
    }
    // Groups, ACLs and capabilities also grant access, so the kernel decides.
    let error = match found.is_dir() {
        true => Volume::of(path).and_then(|volume| volume.writable.err()),
        false if found.is_file() => OpenOptions::new().read(true).write(writes).open(path).err(),
        false => None,
    };
    error.as_ref().is_some_and(is_denial)
}

fn is_denial(error: &io::Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied
}

/// Checks that a broker may write a segment of the default size.
///
/// # Errors
/// The process has a lower limit on the size of a file. The text has the remedy.
pub fn check_file_size(config: &Config) -> Result<(), String> {
    match runtime::process::file_size_limit() {
        limit if config.is_broker() && limit < DEFAULT_SEGMENT_BYTES => Err(format!(
            "the file size limit is {limit} bytes, and a write beyond it takes a log directory \
             offline; remove the limit with `ulimit -f unlimited` (systemd: LimitFSIZE=infinity)"
        )),
        _ => Ok(()),
    }
}

/// Checks that no two entries of `log.dirs` lead to one directory.
///
/// # Errors
/// The two entries, and the remedy.
pub(super) fn check_distinct(config: &Config) -> Result<(), String> {
    let mut seen = std::collections::BTreeMap::new();
    for dir in config.data_dirs.iter().filter(|_| config.is_broker()) {
        if let Some(first) = dir.canonicalize().ok().and_then(|real| seen.insert(real, dir)) {
            let (first, dir) = (first.display(), dir.display());
            return Err(format!(
                "{dir} is the same directory as {first}; list it only once in log.dirs"
            ));
        }
    }
    Ok(())
}
