//! Ranges of a segment that a socket sends from the page cache.
//!
//! The unit is a span, which is the batches between two known boundaries. Its bytes are read and
//! verified only when they are sent.

use crate::log::log::Log;
use crate::log::verifier::Verifier;
use model::Offset;
use runtime::page_cache::{FileRange, NewCheck};
use std::sync::Arc;

/// The smallest range that a fetch sends without a copy. Fewer bytes are cheaper to copy than to
/// hand to a worker thread.
const SPAN_BYTES_MIN: u32 = 64 * 1024;

/// The form in which a fetch can take records that are not in the tail cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// Verified bytes in memory.
    InMemory,
    /// A range of the segment where possible, which the send verifies.
    ZeroCopy,
    /// A range of the segment where possible, which nothing verifies.
    ZeroCopyUnverified,
}

/// The position in a segment at which a batch starts or the written batches end, and the offset there.
#[derive(Clone, Copy)]
pub(super) struct Boundary {
    pub(super) position: u32,
    pub(super) offset: Offset,
}

impl Log {
    /// Returns the batches between two boundaries as a range of their file, unless they must be
    /// copied. That is so after a failed send, because only a copy can serve the batches before a
    /// corruption and report it.
    pub(super) async fn lend(
        &self,
        index: usize,
        (from, to): (Boundary, Boundary),
        delivery: Delivery,
    ) -> Option<FileRange> {
        let bytes = to.position - from.position;
        if delivery == Delivery::InMemory
            || bytes < SPAN_BYTES_MIN
            || !self.is_span(index, from, to)
        {
            return None;
        }
        let epoch = self.state.borrow().epochs.epoch_of(from.offset)?;
        let file = self.cached_file(index).await.ok()?;
        let new_check: NewCheck = Arc::new(move || {
            let mut verifier = Verifier::new(from.offset..to.offset, bytes, epoch);
            Box::new(move |bytes| verifier.feed(bytes))
        });
        let new_check = (delivery != Delivery::ZeroCopyUnverified).then_some(new_check);
        let segment = &mut self.state.borrow_mut().segments[index];
        segment.page_cache_end = segment.page_cache_end.max(to.position);
        let positions = from.position.into()..to.position.into();
        file.lend(positions, new_check, &segment.sends, || self.home().loan())
    }

    /// Whether the batches between two boundaries are consecutive, have one leader epoch, and are in
    /// pages that no append rewrites.
    pub(super) fn is_span(&self, index: usize, from: Boundary, to: Boundary) -> bool {
        let state = self.state.borrow();
        let segment = &state.segments[index];
        // A response may have to omit empty batches, which only a copy can do.
        segment.index.as_ref().is_some_and(|known| !known.may_have_empty_batch)
            && segment.compacted.is_none()
            && segment.corrupt_at.is_none()
            && to.position <= state.stable_end(index)
            && state.epochs.epoch_of(to.offset.plus(-1)) == state.epochs.epoch_of(from.offset)
    }
}
