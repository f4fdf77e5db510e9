//! Carries out the plans of a repair. After an interruption at any point, the next repair finds
//! what remains to be done, and a broker that starts meanwhile keeps those partitions offline.
//!
//! Edits move batches within their segment. So the journal's bytes go to the segments first, and a
//! new journal records only the offsets that each log must reach. Then one rename replaces each
//! segment, whose old file stays in the quarantine.

use crate::StorageError;
use crate::directory::data_dir::DataDir;
use crate::directory::doubts::{self, Doubt};
use crate::directory::durable::{create_dir, sync_dir};
use crate::directory::log_dir::LogDir;
use crate::directory::notes;
use crate::directory::producer_checkpoint;
use crate::directory::quarantine::{self, QUARANTINE};
use crate::journal::frame::LogPosition;
use crate::journal::journal::Journal;
use crate::journal::known::{JOURNAL_FILES, journal_path};
use crate::journal::replay::{PartitionNotes, Replay};
use crate::log::left_tails::KeptSlab;
use crate::log::log::Log;
use crate::log::open::{apply, finish_truncation, remove_obsolete};
use crate::log::segment::LogSegment;
use crate::log::segment_files::{SegmentFiles, UNFINISHED};
use crate::log::side_files::{CLEANED_FILE, PRODUCERS_FILE};
use crate::log::source::{Source, write_next};
use crate::log::tail_cache::TailCache;
use crate::tools::plan::{Plan, SegmentPlan};
use model::{LogSettings, TopicPartition};
use runtime::file::File;
use runtime::{clock, fs};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The size of the journal files that a repair writes. The broker later resizes them as configured.
const JOURNAL_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// A partition's plan, and the segments that a truncation removes from it.
pub(super) type Chosen = BTreeMap<TopicPartition, (Plan, Vec<LogSegment>)>;

/// Replaces all journals of a directory with one that has no positions in the chosen logs.
/// `others` are the partitions that keep their state.
pub(super) async fn replace_journals(
    data_dir: &Path,
    found: &mut Replay,
    chosen: &Chosen,
    others: impl Iterator<Item = TopicPartition>,
) -> Result<(), StorageError> {
    // The cluster must no longer assume that these replicas have all acknowledged data.
    doubts::record(data_dir, &Vec::from_iter(chosen.keys().copied().map(Doubt::Partition))).await?;
    found.quarantine(data_dir).await?;
    let journal = Journal::new(data_dir, 0, JOURNAL_FILE_BYTES, true, found.start_of(0));
    let home =
        LogDir::new(data_dir, true, &TailCache::new(0), Some(Rc::clone(&journal)), Arc::default());
    home.set_unclean(found.was_unclean);
    for (id, (Plan { dir, notes, segments, offsets, .. }, _)) in chosen {
        create_dir(dir).await?;
        let names = fs::list(dir).map_err(|error| StorageError::of(dir, "list", &error))?;
        let files = SegmentFiles::of(&names);
        let mut bases = files.bases.clone();
        remove_obsolete(dir, &files).await?;
        if let Some(place) = notes.pending_truncation {
            finish_truncation(&home, dir, &files, &mut bases, place).await?;
        }
        apply(&home, dir, notes, &mut bases).await?;
        let active = segments.last().expect("a log has a segment").segment.base;
        let required = PartitionNotes {
            synced: Some(LogPosition { segment: active, position: 0, offset: active }),
            log_start: Some(offsets.start),
            missed_below: Some(offsets.end),
            ..PartitionNotes::default()
        };
        journal.carry(*id, required.carried(*id));
    }
    let mut logs = Vec::new();
    for id in others {
        assert!(!chosen.contains_key(&id), "a partition is repaired or kept");
        let notes = found.notes_of(id);
        // Recovery never creates a partition.
        let opened = match fs::list(&home.partition_path(id)) {
            Ok(_) => Log::open(&home, id, LogSettings::default(), &notes).await,
            Err(_) => Err(StorageError::Missing),
        };
        match opened {
            Ok((log, _)) => logs.push(log),
            Err(error) if error.scope() != crate::ErrorScope::Partition => return Err(error),
            Err(_) => journal.carry(id, notes.carried(id)),
        }
    }
    home.needs_sync.set(true);
    home.sync_recovered().await?;
    journal.begin().await?;
    for log in &logs {
        log.close().await?;
    }
    journal.close().await?;
    let known = journal.known().expect("the journal has started");
    DataDir::record_repair(data_dir, vec![known]).await?;
    let all = found.shards.keys().flat_map(|shard| (0..JOURNAL_FILES).map(|file| (*shard, file)));
    // Of shard 0, only the file that the repair has not overwritten is left over.
    for (shard, file) in all.filter(|at| at.0 > 0 || at.1 == (known.sequence + 1) % JOURNAL_FILES) {
        let _ = fs::remove_file(&journal_path(data_dir, shard, file));
    }
    sync_dir(&data_dir.join("journal")).await
}

/// Durably removes a file, if it exists.
pub(super) async fn remove(path: &Path) -> Result<(), StorageError> {
    let name = path.file_name().expect("a file has a name").to_string_lossy();
    notes::remove(path.parent().expect("a file is in a directory"), &name).await
}

/// Rewrites and removes the segments of one partition. Returns its directory in the quarantine.
pub(super) async fn rewrite_partition(
    data_dir: &Path,
    id: TopicPartition,
    (plan, removed): &(Plan, Vec<LogSegment>),
) -> Result<PathBuf, StorageError> {
    let (dir, to) =
        (&plan.dir, data_dir.join(QUARANTINE).join(format!("{id}-{}", clock::unix_ms())));
    create_dir(&data_dir.join(QUARANTINE)).await?;
    create_dir(&to).await?;
    for KeptSlab { segment, position, bytes } in &plan.notes.kept {
        let path = to.join(format!("{:020}-{position}-{}.memory", segment.0, bytes.len()));
        fs::replace(&path, bytes)
            .await
            .map_err(|error| StorageError::of(&path, "write", &error))?;
    }
    remove(&dir.join(CLEANED_FILE)).await?;
    remove(&data_dir.join(producer_checkpoint::NAME)).await?;
    if plan.transactions.snapshot.is_none() {
        remove(&dir.join(PRODUCERS_FILE)).await?;
    }
    for segment in removed.iter().rev() {
        set_aside(dir, segment, &to).await?;
        remove(&segment.log_path(dir)).await?;
    }
    for one in plan.segments.iter().filter(|one| !one.edits.is_empty()) {
        let path = one.segment.log_path(dir);
        let unfinished = path.with_extension(format!("log.{UNFINISHED}"));
        let written = write_segment(one, &path, &unfinished).await;
        written.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
        set_aside(dir, &one.segment, &to).await?;
        fs::rename(&unfinished, &path)
            .map_err(|error| StorageError::of(&path, "rename", &error))?;
        sync_dir(dir).await?;
    }
    Ok(to)
}

/// Gives a segment's file a second name in the quarantine, and removes its index.
async fn set_aside(dir: &Path, segment: &LogSegment, to: &Path) -> Result<(), StorageError> {
    let (path, kept) = (segment.log_path(dir), segment.log_path(to));
    match fs::hard_link(&path, &kept) {
        Ok(()) => sync_dir(to).await?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        // An existing name may be a link to the segment itself, which a copy would overwrite.
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            return Err(StorageError::of(&kept, "link", &error));
        }
        Err(_) => quarantine::copy(&mut Source::open(&path, true)?, 0..u32::MAX, &kept).await?,
    }
    remove(&segment.index_path(dir)).await
}

async fn write_segment(plan: &SegmentPlan, from: &Path, to: &Path) -> Result<(), StorageError> {
    let mut source = Source::open(from, true)?;
    plan.patches.iter().for_each(|(position, bytes)| source.patch(*position, bytes.clone()));
    let file =
        File::create_empty(to).await.map_err(|error| StorageError::of(to, "open", &error))?;
    let edits = plan.edits.iter().map(|edit| (edit.positions.clone(), &edit.with[..]));
    let (mut read, mut written) = (0, 0);
    for (replaced, with) in edits.chain([(plan.end..plan.end, &[][..])]) {
        assert!(read <= replaced.start, "edits ascend");
        let mut intact = read..replaced.start;
        while let Some(piece) = source.next(&mut intact).await? {
            write_next((&file, to), &mut written, &piece).await?;
        }
        if !with.is_empty() {
            write_next((&file, to), &mut written, with).await?;
        }
        read = replaced.end;
    }
    file.sync(false).await.map_err(|error| StorageError::of(to, "fsync", &error))
}
