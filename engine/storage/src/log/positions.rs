//! The positions up to which a log's bytes have reached shared memory, the journal and the segments.

use model::Offset;

/// A position in the log: byte `position` of the segment with index `segment`, where `offset` is
/// the next offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reached {
    pub(super) segment: usize,
    pub(super) position: u32,
    pub(super) offset: Offset,
}

/// How far each kind of write has come. `synced` is never beyond `written`.
pub(super) struct WritePositions {
    written: Reached,
    synced: Reached,
    journaled: Reached,
    kept: Reached,
}

impl WritePositions {
    /// The positions of a log whose segments are fsynced up to its end, as after recovery or a
    /// truncation.
    pub(super) fn at(end: Reached) -> Self {
        Self { written: end, synced: end, journaled: end, kept: end }
    }

    /// The position up to which the segment files are written.
    pub(super) fn written(&self) -> Reached {
        self.written
    }

    /// The position up to which the segment files are fsynced.
    pub(super) fn synced(&self) -> Reached {
        self.synced
    }

    /// The position up to which the journal holds bytes that the segments may lack. It matters only
    /// while it is beyond `synced`, and is then in the same segment as `written`.
    pub(super) fn journaled(&self) -> Reached {
        self.journaled
    }

    /// The position up to which shared memory holds bytes that the disk may lack. It matters only
    /// while it is beyond `written`, and is then in the same segment.
    pub(super) fn kept(&self) -> Reached {
        self.kept
    }

    /// The position up to which the log survives a power loss, in fsynced segments or in the
    /// journal.
    pub(super) fn durable(&self) -> Reached {
        if self.journaled.offset > self.synced.offset { self.journaled } else { self.synced }
    }

    /// The position up to which the log is written to a segment or to the journal.
    pub(super) fn on_disk(&self) -> Reached {
        let durable = self.durable();
        if durable.offset > self.written.offset { durable } else { self.written }
    }

    /// The position up to which the log survives a process crash, on disk or in shared memory.
    pub(super) fn safe(&self) -> Reached {
        let on_disk = self.on_disk();
        if self.kept.offset > on_disk.offset { self.kept } else { on_disk }
    }

    /// Whether any records that count as written are only in shared memory, and not yet on disk.
    pub(super) fn has_memory_only_bytes(&self) -> bool {
        self.kept.offset > self.on_disk().offset
    }

    pub(super) fn on_written(&mut self, to: Reached) {
        self.written = to;
    }

    pub(super) fn on_synced(&mut self, to: Reached) {
        self.synced = to;
    }

    pub(super) fn on_journaled(&mut self, to: Reached) {
        self.journaled = to;
    }

    pub(super) fn on_kept(&mut self, to: Reached) {
        self.kept = to;
    }

    /// Renumbers the segments after retention or compaction has removed `count` earlier ones. A
    /// position that no longer matters may have been in one of those.
    pub(super) fn on_segments_removed(&mut self, count: usize) {
        for reached in [&mut self.written, &mut self.synced, &mut self.journaled, &mut self.kept] {
            reached.segment = reached.segment.saturating_sub(count);
        }
    }

    /// Asserts that no fsync is ahead of the writes.
    pub(super) fn check(&self) {
        let Self { written, synced, .. } = self;
        assert!(synced.offset <= written.offset, "the synced offset is at most the written offset");
        assert!(
            (synced.segment, synced.position) <= (written.segment, written.position),
            "the synced position is at most the written position"
        );
    }
}
