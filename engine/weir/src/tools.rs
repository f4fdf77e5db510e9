//! `weir inspect` and `weir repair`, which decode, check and repair the data directories of stopped
//! nodes.

use model::{DirectoryId, TopicId, TopicName, TopicPartition};
use runtime::{Io, Runtime};
use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use storage::directory::catalog::Catalog;
use storage::directory::data_dir::DataDir;
use storage::tools::repair::{Discard, Examined, examine, quarantine_kept, repair_partitions};
use storage::{LeftTails, StorageError};

const EXIT_CORRUPT: u8 = 3;

/// Prints one line, with control characters escaped.
macro_rules! say {
    ($($arg:tt)*) => {
        admin::output::write(format!("{}\n", model::text::printable(&format!($($arg)*))).as_bytes());
    };
}
pub(crate) use say;

pub(crate) fn print_error(what: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "weir: {}", model::text::printable(&what.to_string()));
}

pub(crate) fn on_runtime<T>(body: impl Future<Output = T>) -> Option<T> {
    match Runtime::new(Io::Epoll) {
        Ok(runtime) => Some(runtime.block_on(body).expect("only a simulated runtime stops")),
        Err(error) => {
            print_error(error);
            None
        }
    }
}

/// Decodes and prints storage files, and reports any corruption in them.
pub(crate) fn inspect(files: &[PathBuf], details: bool) -> ExitCode {
    let inspected = on_runtime(async {
        let mut worst = 0;
        for file in files {
            if file.is_dir() {
                print_error(format!(
                    "{0}: the path is a directory; specify files such as {0}/superblock.0 or \
                     {0}/partitions/*/*.log, or check the whole directory with `weir repair`",
                    file.display()
                ));
                worst = worst.max(1);
                continue;
            }
            match storage::tools::inspect::inspect(file, details).await {
                Ok(inspected) => {
                    let mut lines = inspected.text.lines();
                    say!("{}: {}", file.display(), lines.next().unwrap_or_default());
                    for line in lines {
                        say!("{line}");
                    }
                    for damage in &inspected.defects {
                        say!("  CORRUPT: {damage}");
                        worst = worst.max(EXIT_CORRUPT);
                    }
                }
                Err(error) => {
                    print_error(error);
                    worst = worst.max(1);
                }
            }
        }
        worst
    });
    ExitCode::from(inspected.unwrap_or(1))
}

/// Checks log directories for corruption. With `discard`, it truncates corrupt partitions or
/// empties unreadable batches.
pub(crate) fn repair(dirs: &[PathBuf], only: &[String], discard: Option<Discard>) -> ExitCode {
    let repaired = on_runtime(async {
        let paths: Vec<&Path> = dirs.iter().map(PathBuf::as_path).collect();
        let names = names_of(&paths).await?;
        let mut left = false;
        let mut seen = Vec::new();
        for dir in dirs {
            left |= repair_dir(dir, &names, only, discard, &mut seen).await?;
        }
        if let Some(unknown) = only.iter().find(|name| !seen.contains(*name)) {
            say!("{unknown}: no corruption found");
        }
        Ok::<_, StorageError>(left)
    });
    match repaired {
        Some(Ok(false)) => ExitCode::SUCCESS,
        Some(Ok(true)) => ExitCode::from(EXIT_CORRUPT),
        Some(Err(error)) => {
            print_error(error);
            ExitCode::FAILURE
        }
        None => ExitCode::FAILURE,
    }
}

async fn names_of(dirs: &[&Path]) -> Result<BTreeMap<TopicId, TopicName>, StorageError> {
    let catalog = Catalog::load(dirs).await?;
    Ok(catalog.topics.into_iter().map(|topic| (topic.id, topic.name)).collect())
}

async fn repair_dir(
    dir: &Path,
    names: &BTreeMap<TopicId, TopicName>,
    only: &[String],
    discard: Option<Discard>,
    seen: &mut Vec<String>,
) -> Result<bool, StorageError> {
    let (_lock, superblock) = DataDir::hold(dir).await?;
    let (examined, found) = examine(dir, &superblock.journals).await?;
    print_summary(dir, &examined, superblock.clean);
    let name_of = |id: TopicPartition| match names.get(&id.topic_id) {
        Some(name) => format!("{name}-{}", id.partition),
        None => id.to_string(),
    };
    let in_memory = left_in_memory(dir, superblock.directory_id).await;
    let is_chosen = |name: &String| only.is_empty() || only.contains(name);
    let mut chosen = BTreeMap::new();
    let mut left = false;
    for finding in &examined.findings {
        let name = name_of(finding.partition);
        say!("{name}: {}", finding.what);
        say!(
            "  intact below offset {}; acknowledged as durable below {}",
            finding.keeps_below,
            finding.known_below
        );
        if discard == Some(Discard::FromCorruption) && is_chosen(&name) {
            chosen.insert(finding.partition, Discard::FromCorruption);
            save_memory(dir, &in_memory, finding.partition).await?;
        } else {
            left = true;
        }
        seen.push(name);
    }
    let is_corrupt = |partition| examined.findings.iter().any(|found| found.partition == partition);
    for found in &examined.unreadable {
        let name = name_of(found.partition);
        say!(
            "{name}: no corruption, but {} batches hold records that cannot be read because their \
             producers sent them malformed; the first is at offset {}. Skip them with `weir group \
             reset-offsets`, or remove their records with --empty-unreadable",
            found.batches,
            found.first
        );
        if discard == Some(Discard::Unreadable) && is_chosen(&name) {
            if is_corrupt(found.partition) {
                say!("  skipped: the partition is also corrupt; run --truncate first");
            } else if !in_memory.of(found.partition).is_empty() || is_hidden(dir, &in_memory) {
                // Emptying batches shortens the segment, leaving a gap before the cached records.
                say!(
                    "  the tail cache may hold records of the partition, so nothing was removed; \
                     start and stop the broker, then repair as the broker's user"
                );
                left = true;
            } else {
                chosen.insert(found.partition, Discard::Unreadable);
            }
        }
        seen.push(name);
    }
    if !chosen.is_empty() {
        for kept in repair_partitions(dir, &chosen, &found).await? {
            say!("  the original data is in {}", kept.display());
        }
        print_changes(&examined, &chosen, name_of);
    } else if left && discard.is_none() {
        say!("nothing was changed; restore the files from a backup, or run with --truncate");
    }
    Ok(left)
}

fn print_summary(dir: &Path, examined: &Examined, is_clean: bool) {
    say!(
        "{}: {} partitions, {} segments, {} bytes of batches read; {}",
        dir.display(),
        examined.partitions,
        examined.segments,
        examined.bytes,
        if is_clean { "stopped cleanly" } else { "not stopped cleanly" }
    );
}

/// Finds and reports the records that a killed broker left only in the shared-memory tail cache.
async fn left_in_memory(dir: &Path, id: DirectoryId) -> LeftTails {
    let left = LeftTails::find(&[(dir.to_owned(), id)], None).await;
    if left.bytes() > 0 {
        say!(
            "  {} bytes are in the shared-memory tail cache; the next startup recovers the \
             records that continue a partition's log",
            left.bytes()
        );
    }
    if left.corrupt_slabs > 0 {
        say!(
            "  {} slabs of the tail cache are corrupt, and their records are lost",
            left.corrupt_slabs
        );
    }
    if is_hidden(dir, &left) {
        say!(
            "  the tail cache belongs to the broker's user and was not checked; repair as that \
             user to include it"
        );
    }
    left
}

/// Whether the broker ran as another user and left a tail cache that this user cannot read.
#[allow(clippy::disallowed_methods)]
fn is_hidden(dir: &Path, left: &LeftTails) -> bool {
    let user = |path: &Path| std::fs::metadata(path).ok().map(|file| file.uid());
    let broker = user(&dir.join("memory"));
    let is_brokers = |(path, _): &(PathBuf, _)| user(path) == broker;
    broker != user(Path::new("/proc/self")) && left.unusable.iter().any(is_brokers)
}

/// Copies the cached tail of a partition to quarantine before the partition is truncated, and
/// reports the path.
async fn save_memory(dir: &Path, left: &LeftTails, id: TopicPartition) -> Result<(), StorageError> {
    let slabs = left.of(id);
    if !slabs.is_empty() {
        let to = quarantine_kept(dir, id, &slabs).await?;
        say!(
            "  the newest records are in the tail cache; the next startup restores them if the \
             cache has every record after the truncation point, and discards them otherwise; a \
             copy is in {}",
            to.display()
        );
    }
    Ok(())
}

/// Prints what the repair changed in each chosen partition.
fn print_changes(
    examined: &Examined,
    chosen: &BTreeMap<TopicPartition, Discard>,
    name_of: impl Fn(TopicPartition) -> String,
) {
    for finding in &examined.findings {
        if chosen.contains_key(&finding.partition) {
            say!("{}: truncated at offset {}", name_of(finding.partition), finding.keeps_below);
        }
    }
    for found in &examined.unreadable {
        if chosen.get(&found.partition) == Some(&Discard::Unreadable) {
            say!("{}: {} batches are empty now", name_of(found.partition), found.batches);
        }
    }
}
