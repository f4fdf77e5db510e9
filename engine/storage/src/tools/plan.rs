//! Turns the examination of a log into the edits that repair it.

use crate::StorageError;
use crate::journal::replay::PartitionNotes;
use crate::log::examination::{Examination, SegmentScan};
use crate::log::scanner::{Corruption, Piece, head_at};
use crate::log::segment::LogSegment;
use crate::log::side_files::{self, PRODUCERS_FILE};
use crate::log::source::Window;
use crate::log::verifier::Head;
use crate::tools::gap::{MARKER_BYTES, ReadSnapshot, Remains, Transactions};
use model::{BatchFilter, Offset, RecordBatch};
use runtime::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// If the journal is lost, it is unknown how many records it had. A repair skips this many offsets,
/// so that it reuses none that a consumer has seen.
pub(super) const SKIPPED_OFFSETS: i64 = 10_000_000;

/// The reason for an edit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    /// The records are corrupt or missing.
    Lost,
    /// A header is corrupt outside the CRC, and the records are intact.
    Header,
    /// The corrupt records are deleted, and harm no read.
    Deleted,
    /// The producer sent records that no consumer can decode.
    Undecodable,
    /// A lost journal may have had records from the first of these offsets on.
    UnknownEnd,
}

/// Bytes that replace a part of a segment.
pub(super) struct Edit {
    pub(super) defect: Defect,
    pub(super) offsets: Range<Offset>,
    pub(super) positions: Range<u32>,
    pub(super) with: Vec<u8>,
}

/// A segment as it should be: its file and `patches` up to `end`, with the edits.
pub(super) struct SegmentPlan {
    pub(super) segment: LogSegment,
    pub(super) patches: Vec<Window>,
    pub(super) end: u32,
    pub(super) edits: Vec<Edit>,
}

/// The findings in one partition, and their repair.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) dir: PathBuf,
    /// Whether that directory is lost.
    pub(super) is_missing: bool,
    pub(super) notes: PartitionNotes,
    pub(super) segments: Vec<SegmentPlan>,
    /// The log start offset and the log end offset after the repair.
    pub(super) offsets: Range<Offset>,
    /// The number of bytes at the end that recovery would move to the quarantine.
    pub(super) doubtful_bytes: usize,
    /// The corrupt files that the broker can rebuild.
    pub(super) corrupt_files: Vec<PathBuf>,
    pub(super) transactions: Transactions,
    pub(super) intact_bytes: u64,
    scratch: Vec<u8>,
}

impl Plan {
    /// Reads every batch of the partition in `dir`.
    pub(super) async fn of(
        dir: &Path,
        notes: &PartitionNotes,
        read_snapshot: ReadSnapshot,
        transactions: Transactions,
    ) -> Result<Self, StorageError> {
        let log = Examination::of(dir, notes).await?;
        let mut plan =
            Self { dir: dir.to_owned(), notes: log.notes.clone(), transactions, ..Self::default() };
        plan.is_missing = fs::list(dir).is_err();
        plan.corrupt_files.extend(side_files::corrupt(dir).await.iter().map(|name| dir.join(name)));
        let snapshot = fs::read(&dir.join(PRODUCERS_FILE)).await.unwrap_or_default();
        plan.transactions.snapshot = read_snapshot(&snapshot);
        for number in 0..log.segments.len() {
            let (mut scan, mut edits) = (log.scan(number).await?, Vec::new());
            while let Some(piece) = scan.next().await? {
                edits.extend(match piece {
                    Piece::Intact(at) => plan.on_intact(&mut scan, at, log.log_start).await?,
                    Piece::Corrupt(found, head) => {
                        Some(plan.on_corrupt(&mut scan, found, head).await?)
                    }
                });
            }
            let (end, mut end_offset) = (scan.scanner.position, scan.scanner.offsets.start);
            let is_active = number + 1 == log.segments.len();
            if is_active && notes.corruption.is_some() {
                let offsets = end_offset..end_offset.max(log.log_start).plus(SKIPPED_OFFSETS);
                let with = plan.transactions.fill(&offsets, &Remains::Unknown, &scan.scanner);
                end_offset = offsets.end;
                edits.push(Edit { defect: Defect::UnknownEnd, offsets, positions: end..end, with });
            }
            plan.corrupt_files
                .extend(scan.has_corrupt_index().then(|| scan.segment.index_path(dir)));
            plan.doubtful_bytes += scan.doubtful.map_or(0, |range| range.len());
            plan.offsets = log.log_start..end_offset;
            let segment = LogSegment {
                compacted: scan.segment.compacted,
                ..LogSegment::new(scan.segment.base)
            };
            // Offsets after the end of a sealed file get a file of their own, as they may have had.
            let is_whole = !is_active && end > 0 && segment.compacted.is_none();
            let missing = edits.pop_if(|edit| is_whole && edit.positions.is_empty());
            plan.segments.push(SegmentPlan { segment, patches: scan.source.patches, end, edits });
            plan.segments.extend(missing.map(|edit| SegmentPlan {
                segment: LogSegment::new(edit.offsets.start),
                patches: Vec::new(),
                end: 0,
                edits: vec![Edit { positions: 0..0, ..edit }],
            }));
        }
        plan.scratch = Vec::new();
        Ok(plan)
    }

    async fn on_intact(
        &mut self,
        scan: &mut SegmentScan<'_>,
        positions: Range<u32>,
        log_start: Offset,
    ) -> Result<Option<Edit>, StorageError> {
        let bytes = scan.source.read(positions.clone()).await?;
        let Ok((batch, _)) = RecordBatch::split_first(&bytes) else { return Ok(None) };
        self.intact_bytes += bytes.len() as u64;
        self.transactions.on_batch(batch);
        let offsets = batch.base_offset()..batch.last_offset().plus(1);
        Ok((offsets.end > log_start && !batch.is_readable(&mut self.scratch)).then(|| {
            // The empty batch preserves the producer's sequence numbers.
            let with = BatchFilter::default().emptied(batch).bytes().to_vec();
            Edit { defect: Defect::Undecodable, offsets, positions, with }
        }))
    }

    async fn on_corrupt(
        &mut self,
        scan: &mut SegmentScan<'_>,
        Corruption { offsets, positions, .. }: Corruption,
        corrected: Option<Head>,
    ) -> Result<Edit, StorageError> {
        if let Some(Head(head)) = corrected {
            let header = positions.start..positions.start + head.len() as u32;
            let bytes = [&head[..], &scan.source.read(header.end..positions.end).await?].concat();
            RecordBatch::split_first(&bytes)
                .into_iter()
                .for_each(|(it, _)| self.transactions.on_batch(it));
            return Ok(Edit {
                defect: Defect::Header,
                offsets,
                positions: header,
                with: head.into(),
            });
        }
        let head = head_at(&mut scan.source, positions.start).await?;
        let has_all_offsets = (head.base()..head.end()) == offsets;
        let is_one_batch = head.bytes() as usize == positions.len() || has_all_offsets;
        let start =
            scan.source.read(positions.start..positions.start + MARKER_BYTES as u32).await?;
        let remains = match head.bytes() as usize {
            MARKER_BYTES if start.len() == MARKER_BYTES => Remains::Bytes(start),
            bytes if is_one_batch && bytes != MARKER_BYTES => Remains::Records,
            _ => Remains::Unknown,
        };
        let defect = match scan.is_harmless(&offsets, &positions).await? {
            true => Defect::Deleted,
            false => Defect::Lost,
        };
        let with = self.transactions.fill(&offsets, &remains, &scan.scanner);
        Ok(Edit { defect, offsets, positions, with })
    }

    /// Reads the log again, and visits its batches, with `None` in place of the corrupt ones.
    pub(super) async fn visit(
        &self,
        notes: &PartitionNotes,
        mut visit: impl FnMut(Option<RecordBatch<'_>>),
    ) -> Result<(), StorageError> {
        let log = Examination::of(&self.dir, notes).await?;
        for number in 0..log.segments.len() {
            let mut scan = log.scan(number).await?;
            while let Some(piece) = scan.next().await? {
                match piece {
                    Piece::Intact(at) => {
                        let bytes = scan.source.read(at).await?;
                        visit(RecordBatch::split_first(&bytes).ok().map(|(batch, _)| batch));
                    }
                    Piece::Corrupt(..) => visit(None),
                }
            }
        }
        Ok(())
    }

    /// All edits in the order of the log, each with its segment.
    pub(super) fn edits(&self) -> impl Iterator<Item = (&SegmentPlan, &Edit)> {
        self.segments.iter().flat_map(|plan| plan.edits.iter().map(move |edit| (plan, edit)))
    }

    /// The edits that repair corruption.
    pub(super) fn corruptions(&self) -> impl Iterator<Item = (&SegmentPlan, &Edit)> {
        self.edits()
            .filter(|(_, edit)| ![Defect::Deleted, Defect::Undecodable].contains(&edit.defect))
    }

    /// The offset after the last records that become a gap.
    pub(super) fn end_of_gaps(&self) -> Option<Offset> {
        let is_gap = |edit: &&Edit| edit.defect != Defect::Header && !edit.with.is_empty();
        self.corruptions().map(|(_, edit)| edit).filter(is_gap).map(|edit| edit.offsets.end).max()
    }

    pub(super) fn is_corrupt(&self) -> bool {
        self.is_missing || self.corruptions().next().is_some()
    }

    /// Whether there is anything to report.
    pub(super) fn has_findings(&self) -> bool {
        let has_defect = self.edits().any(|(_, edit)| edit.defect != Defect::Deleted);
        self.is_missing || self.doubtful_bytes > 0 || has_defect
    }

    pub(super) fn keep_undecodable(&mut self) {
        for plan in &mut self.segments {
            plan.edits.retain(|edit| edit.defect != Defect::Undecodable);
        }
    }

    /// The segment, position and offset at which `--truncate` ends the log. Missing first segments
    /// leave a gap instead, because truncating there would keep nothing.
    pub(super) fn truncation_point(&self) -> Option<(Offset, u32, Offset)> {
        let present = self.segments.iter().find(|plan| plan.end > 0).map(|plan| plan.segment.base);
        let is_after_start = |(plan, _): &(&SegmentPlan, _)| Some(plan.segment.base) >= present;
        let (SegmentPlan { segment, .. }, edit) = self.corruptions().find(is_after_start)?;
        Some(match segment.compacted {
            // The name of a compacted segment fixes its end offset, so nothing of it stays.
            Some(_) => (segment.base, 0, segment.base),
            None => (segment.base, edit.positions.start, edit.offsets.start),
        })
    }

    /// Changes the plan to end the log at the first corruption. Returns the segments to remove.
    pub(super) fn truncate(&mut self) -> Vec<LogSegment> {
        let Some((base, position, offset)) = self.truncation_point() else { return Vec::new() };
        let kept = self.segments.partition_point(|plan| plan.segment.base <= base);
        let mut removed = Vec::from_iter(self.segments.drain(kept..).map(|plan| plan.segment));
        let last = self.segments.last_mut().expect("the corrupt segment is kept");
        if last.segment.compacted.is_some() {
            removed.insert(0, std::mem::replace(&mut last.segment, LogSegment::new(base)));
        }
        last.edits.retain(|edit| edit.positions.start < position);
        let (offsets, positions) = (offset..offset, position..last.end);
        last.edits.push(Edit { defect: Defect::Lost, offsets, positions, with: Vec::new() });
        self.offsets = self.offsets.start.min(offset)..offset;
        self.transactions = Transactions::default();
        removed
    }
}
