//! Describes a file of a log directory as text, and reports its defects, for `weir inspect`.

use crate::StorageError;
use crate::directory::catalog::Catalog;
use crate::directory::producer_checkpoint;
use crate::directory::superblock::Superblock;
use crate::journal::frame::EntryKind;
use crate::journal::known::KnownJournal;
use crate::journal::replay::{PartitionNotes, replay};
use crate::journal::scan::scan;
use crate::log::examination::{Examination, SegmentScan};
use crate::log::index::SegmentIndex;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::left_tails::{KeptSlab, is_label};
use crate::log::retention::decode_start;
use crate::log::scanner::{Corruption, Piece};
use crate::log::segment::LogSegment;
use crate::log::segment_files::parse_stem;
use crate::log::side_files::{self, checked};
use model::text::printable;
use model::{Compression, RecordBatch, TopicPartition};
use runtime::fs;
use runtime::left_memory::OrphanedMemory;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

/// The description of one file.
#[derive(Debug, Default)]
pub struct Inspected {
    /// The description, in several lines.
    pub text: String,
    /// The defects that were found, if any.
    pub defects: Vec<String>,
}

macro_rules! say {
    ($out:expr, $($arg:tt)*) => {
        writeln!($out.text, "{}", printable(&format!($($arg)*))).expect("a string takes text")
    };
}

/// Reads and describes one file. With `details`, it lists every batch, frame and entry.
///
/// # Errors
/// The file is unreadable, or is not one of a log directory's file types.
pub async fn inspect(path: &Path, details: bool) -> Result<Inspected, StorageError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut out = Inspected::default();
    if let Some((base, compacted)) = name.strip_suffix(".log").and_then(parse_stem) {
        segment(path, LogSegment { compacted, ..LogSegment::new(base) }, details, &mut out).await?;
        return Ok(out);
    }
    if name.starts_with(runtime::lasting::NAME) {
        tail_cache(path, details, &mut out)?;
        return Ok(out);
    }
    let bytes = fs::read(path).await.map_err(|error| StorageError::of(path, "read", &error))?;
    match bytes.get(..8) {
        Some(b"WEIRSUPR") => superblock(&bytes, &mut out),
        Some(b"WEIRCATL") => catalog(&bytes, details, &mut out),
        Some(b"WEIRIDX1") => index(&bytes, details, &mut out),
        Some(b"WEIREPOC") => epochs(&bytes, &mut out),
        Some(b"WEIRPROD") => producers(&bytes, &mut out),
        Some(b"WEIRCLND") => cleaned(&bytes, &mut out),
        Some(b"WEIRSTRT") => start(&bytes, &mut out),
        _ if name == producer_checkpoint::NAME => checkpoint(&bytes, details, &mut out),
        _ if name.ends_with(".idx")
            || side_files::ALL.contains(&&*name) && checked(&bytes).is_none()
            || name.starts_with("catalog")
            || name.starts_with("superblock") =>
        {
            out.defects.push("the file header is not valid for this file type".to_owned());
        }
        _ if path.parent().is_some_and(|dir| dir.ends_with("journal")) => {
            journal(&bytes, details, &mut out);
        }
        Some(b"WEIRJRNL") => journal(&bytes, details, &mut out),
        _ => {
            return Err(StorageError::Unusable(format!(
                "{}: the file is not a segment, index, journal, superblock, catalog or leader \
                 epoch file",
                path.display()
            )));
        }
    }
    Ok(out)
}

/// Formats a time in ISO 8601, in UTC.
#[must_use]
pub fn time_of(unix_ms: i64) -> String {
    if unix_ms < 0 {
        return "none".to_owned();
    }
    model::calendar::format_rfc3339(unix_ms)
}

/// Places a segment in its log, whose other files show what it must hold. Returns its number there.
async fn locate(path: &Path, segment: LogSegment) -> Result<(Examination, usize), StorageError> {
    let path = std::path::absolute(path).map_err(|error| StorageError::of(path, "open", &error))?;
    let dir = path.parent().expect("a file is in a directory");
    let id = dir.file_name().and_then(|name| TopicPartition::parse(name.to_str()?));
    let data_dir = dir.parent().filter(|root| root.ends_with("partitions")).and_then(Path::parent);
    if let Some((id, data_dir)) = id.zip(data_dir) {
        let mut log = Examination::of(dir, &PartitionNotes::default()).await?;
        if let Some(number) = log.segments.iter().position(|one| one.log_path(dir) == path) {
            if number + 1 == log.segments.len() {
                let synced = replay(data_dir).await.ok().and_then(|it| it.notes_of(id).synced);
                (log.notes.synced, log.notes.was_closed) = (synced, true);
            }
            return Ok((log, number));
        }
    }
    Ok((Examination::of_file(dir, segment), 0))
}

fn describe(batch: RecordBatch<'_>, position: u32, codec: &str) -> String {
    format!(
        "  at {position}: offsets {}..={}, {} records, {} bytes, {codec}, epoch {}, producer {}, \
         max timestamp {}\n",
        batch.base_offset(),
        batch.last_offset(),
        batch.record_count(),
        batch.bytes().len(),
        batch.leader_epoch(),
        batch.producer_id(),
        time_of(batch.max_timestamp())
    )
}

async fn segment(
    path: &Path,
    segment: LogSegment,
    details: bool,
    out: &mut Inspected,
) -> Result<(), StorageError> {
    let opened = runtime::file::File::open(path, runtime::file::OpenOptions::default());
    opened.map_err(|error| StorageError::of(path, "open", &error))?;
    let (base, kind) = (segment.base, segment.compacted.map_or("segment", |_| "compacted segment"));
    let (log, number) = locate(path, segment).await?;
    let mut scan = log.scan(number).await?;
    let (mut batches, mut records, mut bytes, mut last) = (0u64, 0u64, 0, base);
    let (mut first_ms, mut last_ms) = (i64::MAX, i64::MIN);
    let mut codecs: BTreeMap<&str, u64> = BTreeMap::new();
    let (mut epochs, mut lines) = (Vec::new(), String::new());
    while let Some(piece) = scan.next().await? {
        let positions = match piece {
            Piece::Intact(positions) => positions,
            Piece::Corrupt(Corruption { offsets, positions, .. }, _) => {
                let (at, first, last) = (positions.start, offsets.start, offsets.end.0 - 1);
                let what = if positions.is_empty() { "missing" } else { "corrupt" };
                out.defects.push(format!(
                    "byte {at} (offset {first}): offsets {first} to {last} are {what}; see `weir repair`"
                ));
                continue;
            }
        };
        let read = scan.source.read(positions.clone()).await?;
        let Ok((batch, _)) = RecordBatch::split_first(&read) else { continue };
        (batches, bytes, last) = (batches + 1, bytes + read.len(), batch.last_offset());
        records += u64::from(batch.record_count().unsigned_abs());
        first_ms = first_ms.min(batch.base_timestamp());
        last_ms = last_ms.max(batch.max_timestamp());
        let codec = batch.compression().map_or("unknown", Compression::name);
        *codecs.entry(codec).or_default() += 1;
        if epochs.last() != Some(&batch.leader_epoch().0) {
            epochs.push(batch.leader_epoch().0);
        }
        lines.extend(details.then(|| describe(batch, positions.start, codec)));
    }
    say!(out, "{kind} with base offset {base}: {batches} batches, {records} records");
    if batches > 0 {
        let codecs: Vec<_> = codecs.iter().map(|(name, n)| format!("{n} {name}")).collect();
        say!(out, "  offsets {base} to {last}, {bytes} bytes");
        say!(out, "  timestamps {} to {}", time_of(first_ms), time_of(last_ms));
        say!(out, "  batches: {}; leader epochs {epochs:?}", codecs.join(", "));
    }
    out.text.push_str(&lines);
    describe_end(&scan, out);
    Ok(())
}

/// Describes the bytes after the last batch of a segment, and its index.
fn describe_end(scan: &SegmentScan<'_>, out: &mut Inspected) {
    let (end, offset) = (scan.scanner.position, scan.scanner.offsets.start);
    match &scan.doubtful {
        Some(rest) => out.defects.push(format!(
            "byte {end} (offset {offset}): {} bytes are a torn or corrupt write; startup restores \
             them from the journal, or moves them to the quarantine",
            rest.len()
        )),
        None if scan.source.end > end => {
            say!(out, "  then {} bytes of preallocated space", scan.source.end - end)
        }
        None => {}
    }
    if scan.has_corrupt_index() {
        out.defects.push(format!(
            "the index {} does not match the segment; remove the index, and the broker rebuilds it",
            scan.source.path.with_extension("idx").display()
        ));
    } else if out.defects.is_empty() && !scan.scanner.index.entries().is_empty() {
        say!(out, "  the index matches the segment");
    }
}

fn producers(bytes: &[u8], out: &mut Inspected) {
    let number = |body: &[u8]| {
        let end = i64::from_be_bytes(body.get(8..16)?.try_into().ok()?);
        Some((end, u32::from_be_bytes(body.get(16..20)?.try_into().ok()?)))
    };
    match checked(bytes).and_then(number) {
        Some((end, known)) => say!(out, "producers known at offset {end}: {known}"),
        None => out.defects.push(
            "the producer snapshot is corrupt; the broker reads the whole log at its next startup"
                .to_owned(),
        ),
    }
}

fn checkpoint(bytes: &[u8], details: bool, out: &mut Inspected) {
    let Some(entries) = producer_checkpoint::decode(bytes) else {
        let defect = "the producer checkpoint is corrupt; the broker reads more of each log at its \
                      next startup";
        return out.defects.push(defect.to_owned());
    };
    say!(out, "producer checkpoint of {} partitions", entries.len());
    for (id, entry) in entries.iter().filter(|_| details) {
        say!(out, "  {id}: producer state at offset {}", entry.bookmark.at.offset);
    }
}

fn cleaned(bytes: &[u8], out: &mut Inspected) {
    let offset = |body: &[u8]| Some(i64::from_be_bytes(body.get(8..16)?.try_into().ok()?));
    match checked(bytes).and_then(offset) {
        Some(offset) => say!(out, "compacted up to offset {offset}"),
        None => out.defects.push(
            "the compaction checkpoint is corrupt; the broker compacts the whole log again"
                .to_owned(),
        ),
    }
}

fn superblock(bytes: &[u8], out: &mut Inspected) {
    match Superblock::decode(bytes) {
        Err(why) => out.defects.push(why),
        Ok(superblock) => {
            say!(
                out,
                "superblock of format version {}, generation {}",
                superblock.format_version,
                superblock.generation
            );
            say!(out, "  of superblock.0 and superblock.1, the higher generation is current");
            say!(out, "  cluster {}, node {}", superblock.cluster_id, superblock.node_id);
            say!(out, "  directory {}", superblock.directory_id);
            say!(out, "  journal version {}", superblock.versions.journal);
            say!(
                out,
                "  started {} times (the leader epoch of the last startup)",
                superblock.incarnation
            );
            say!(
                out,
                "  {}",
                if superblock.clean { "stopped cleanly" } else { "in use, or not stopped cleanly" }
            );
            for journal in &superblock.journals.journals {
                let KnownJournal { shard, id, sequence } = journal;
                say!(out, "  journal {id:016x} of shard {shard} started file {sequence}");
            }
        }
    }
}

fn catalog(bytes: &[u8], details: bool, out: &mut Inspected) {
    let Some(catalog) = Catalog::decode(bytes) else {
        out.defects.push("the checksum does not match".to_owned());
        return;
    };
    say!(
        out,
        "catalog, generation {}: {} topics, {} directories, {} deleted topics",
        catalog.generation,
        catalog.topics.len(),
        catalog.directories.len(),
        catalog.deleted.len()
    );
    for topic in &catalog.topics {
        say!(out, "  {} ({}), {} partitions", topic.name, topic.id, topic.partitions);
        for (name, value) in topic.settings.iter().filter(|_| details) {
            say!(out, "    {name}={value}");
        }
    }
}

fn index(bytes: &[u8], details: bool, out: &mut Inspected) {
    let Some(index) = SegmentIndex::decode(bytes, u64::MAX) else {
        out.defects.push(
            "the checksum or lengths do not match; remove the file, and the broker rebuilds it"
                .into(),
        );
        return;
    };
    say!(
        out,
        "index of {} entries; largest timestamp {}",
        index.entries().len(),
        time_of(index.max_timestamp())
    );
    for entry in index.entries().iter().filter(|_| details) {
        say!(
            out,
            "  offset +{} at byte {}, max earlier timestamp {}",
            entry.relative_offset,
            entry.position,
            time_of(entry.max_timestamp_before)
        );
    }
}

fn start(bytes: &[u8], out: &mut Inspected) {
    match decode_start(bytes) {
        Some(offset) => say!(out, "log start offset {offset}"),
        None => out.defects.push("the checksum does not match".to_owned()),
    }
}

fn epochs(bytes: &[u8], out: &mut Inspected) {
    let Some(epochs) = LeaderEpochs::decode(bytes) else {
        out.defects.push(
            "the checksum does not match; remove the file, and the broker rebuilds it".into(),
        );
        return;
    };
    say!(out, "leader epochs");
    for (epoch, start) in epochs.starts() {
        say!(out, "  epoch {epoch} from offset {start}");
    }
}

fn tail_cache(path: &Path, details: bool, out: &mut Inspected) -> Result<(), StorageError> {
    let corrupt = std::cell::Cell::new(0);
    let is_whole = |label: &_| {
        corrupt.set(corrupt.get() + usize::from(!is_label(label)));
        is_label(label)
    };
    let read =
        OrphanedMemory::open(path).and_then(|memory| Ok((memory.chunks(is_whole)?, memory.owner)));
    let (chunks, owner) = read.map_err(|error| StorageError::of(path, "read", &error))?;
    if corrupt.get() > 0 {
        out.defects.push(format!(
            "the descriptors of {} slabs are corrupt; recovery skips these slabs",
            corrupt.get()
        ));
    }
    let slabs: Vec<_> = chunks.iter().filter_map(KeptSlab::of).collect();
    let bytes: usize = slabs.iter().map(|(.., slab)| slab.bytes.len()).sum();
    say!(out, "shared-memory tail cache of the broker at {}", owner.display());
    say!(out, "  {bytes} bytes in {} slabs, which may also be in their segments", slabs.len());
    for (_, partition, slab) in slabs.iter().filter(|_| details) {
        let KeptSlab { segment, position, bytes } = slab;
        say!(out, "  {partition}: {} bytes at {position} of segment {segment}", bytes.len());
    }
    Ok(())
}

fn journal(bytes: &[u8], details: bool, out: &mut Inspected) {
    let found = scan(bytes);
    if found.frames.is_empty() {
        say!(out, "journal file without frames, {} bytes", bytes.len());
        return;
    }
    let entries = || found.frames.iter().flat_map(|(_, frame)| &frame.entries);
    let count = |kind| entries().filter(|(entry, _)| entry.kind == kind).count();
    say!(
        out,
        "journal {:016x}, file {}: {} frames up to byte {} of {}",
        found.journal,
        found.sequence,
        found.frames.len(),
        found.end,
        bytes.len()
    );
    say!(
        out,
        "  {} appends, {} synced, {} log starts{}",
        count(EntryKind::Append),
        count(EntryKind::Synced),
        count(EntryKind::LogStart),
        if count(EntryKind::PreviousDone) > 0 { "; older files are obsolete" } else { "" }
    );
    for at in &found.corrupt {
        out.defects
            .push(format!("a frame at byte {at} is unreadable, and later frames are intact"));
    }
    if found.doubtful.as_ref().is_some_and(|frame| frame.start == found.end) {
        out.defects.push(format!("the last frame, at byte {}, is torn or corrupt", found.end));
    }
    let last = found.frames.len() - 1;
    for (number, (at, frame)) in found.frames.iter().enumerate() {
        if details {
            say!(out, "  frame {} at byte {at}, {} bytes", frame.id.number, frame.bytes);
        }
        for (index, (entry, data)) in frame.entries.iter().enumerate() {
            if details {
                say!(
                    out,
                    "    {:?} {} segment {} byte {} offset {} to {}, {} bytes",
                    entry.kind,
                    entry.partition,
                    entry.at.segment,
                    entry.at.position,
                    entry.at.offset,
                    entry.end,
                    entry.len
                );
            }
            if !frame.is_intact(index, &bytes[*at..*at + frame.bytes]) {
                let torn = if number == last { " (torn, if no later file follows)" } else { "" };
                out.defects.push(format!(
                    "the data of {} at byte {} is corrupt{torn}",
                    entry.partition,
                    at + data
                ));
            }
        }
    }
}
