//! Checks that a closed segment reaches the base offset of the next one, by reading only its end.
//!
//! File names do not show that a segment between two others is missing, or that a file was cut short.

use crate::StorageError;
use crate::log::index::{self, IndexEntry};
use crate::log::log::Log;
use crate::log::scanner::head_at;
use crate::log::source::Source;
use model::Offset;
use model::limits::{BATCH_HEADER_BYTES, INDEX_INTERVAL_BYTES};

impl Log {
    /// Follows the batch headers from the last index entry of a closed segment. Returns the offset
    /// up to which the segment needs no closer look, and the number of bytes read.
    ///
    /// It verifies no checksum, so only a scan from that offset proves a corruption.
    pub(super) async fn follow_to_end(
        &self,
        index: usize,
    ) -> Result<(Offset, usize), StorageError> {
        let (paths, base, end, has_gaps) = {
            let (state, dir) = (self.state.borrow(), self.dir());
            let (segment, next) = (&state.segments[index], &state.segments[index + 1]);
            let paths = (segment.index_path(&dir), segment.log_path(&dir));
            (paths, segment.base, next.base, segment.compacted.is_some())
        };
        let (home, _permit) = (self.home(), self.home().acquire_file_permit(self).await);
        let open = |path| match Source::open(path, home.direct) {
            Err(error) if error.is_transient() => Err(error),
            opened => Ok(opened.unwrap_or_default()),
        };
        let (entry, index_bytes) = {
            let mut file = open(&paths.0)?;
            let bytes = file.read(index::last_entry_in(file.end)).await?;
            (IndexEntry::decode(&bytes), file.bytes_read)
        };
        let (mut position, from) =
            entry.map_or((0, base), |it| (it.position, base.plus(it.relative_offset.into())));
        let mut source = open(&paths.1)?;
        // A batch that starts beyond this would have an entry of its own.
        let reach = position.saturating_add(INDEX_INTERVAL_BYTES + BATCH_HEADER_BYTES as u32);
        let (length, mut due) = (source.end, from);
        source.end = length.min(reach);
        while due < end {
            let head = head_at(&mut source, position).await?;
            if !head.fits(&(due..end), has_gaps, length.saturating_sub(position)) {
                break;
            }
            (position, due) = (position + head.bytes(), head.end());
        }
        let sound_below = match (from < end, due == end) {
            (true, true) => end,
            (true, false) => from,
            (false, _) => base,
        };
        Ok((sound_below, index_bytes + source.bytes_read))
    }
}
