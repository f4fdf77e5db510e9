//! Sends a range of a file from the page cache to a socket, and verifies the pages that it sends.
//!
//! A worker thread puts the pages into a pipe, which pins them. The event loop then verifies and
//! sends the pipe's content piece by piece, so it never waits for the disk.

use crate::descriptor::Pipe;
use crate::op::{Op, result_of};
use crate::page_cache::{FileRange, RangeCursor};
use crate::pipe::PIPE_BYTES;
use crate::socket::Socket;
use crate::submit::submit_on;
use crate::thread_core::with_core;
use crate::timer;
use std::io;
use std::pin::pin;
use std::time::Duration;

/// A socket that takes no bytes for this time loses its pipe, which other sends may need.
const PIPE_HOLD_MAX: Duration = Duration::from_millis(100);

impl Socket {
    /// Sends a range from the page cache. A piece that fails the range's check is not sent, so the
    /// peer never gets all of a corrupt range. Without a pipe, the pieces are copied.
    ///
    /// # Errors
    /// As `send` and [`FileRange::read`]. A part of the range may have been sent.
    pub async fn send_file(&self, range: &FileRange) -> io::Result<()> {
        let mut cursor = RangeCursor::new(range);
        let mut may_splice = cursor.file().descriptor().is_some();
        while cursor.until_next().await {
            match may_splice.then(|| with_core(|core| core.pipes.take())).flatten() {
                Some(pipe) => may_splice = self.splice(&mut cursor, pipe).await?,
                None => self.send(&mut vec![cursor.read_piece().await?]).await?,
            }
        }
        Ok(())
    }

    /// Fills the pipe once, and sends from it. Returns false if the file cannot be spliced.
    async fn splice(&self, cursor: &mut RangeCursor<'_>, into: Pipe) -> io::Result<bool> {
        let (file, position, len) = (cursor.file(), cursor.position, cursor.remaining_bytes());
        let fill = Op::Splice { fd: file.raw_fd(), into, position, len };
        let filling =
            cursor.paced(len.min(PIPE_BYTES as usize), submit_on(file.descriptor(), fill));
        let (result, Op::Splice { into: pipe, .. }) = filling.await else {
            unreachable!("a completion returns its operation")
        };
        let Ok(mut filled @ 1..) = result_of(result) else { return Ok(false) };
        cursor.check_revocation()?;
        // The number of bytes at the front of the pipe that may be sent.
        let mut ready = 0;
        while filled > 0 {
            if ready == 0 {
                let Some(piece) = next_piece(cursor, &pipe, filled) else { return Ok(false) };
                ready = piece?;
            }
            let moved = pipe.drain_into(self.raw_fd(), ready, ready < filled)?;
            with_core(|core| {
                core.backend.borrow().counters().inspect(|all| all.spliced_bytes.add(moved as u64));
            });
            (ready, filled) = (ready - moved, filled - moved);
            if ready == 0 {
                continue;
            }
            let mut writable = pin!(self.until_writable());
            if let Some(result) = timer::within(PIPE_HOLD_MAX, writable.as_mut()).await {
                result?;
                continue;
            }
            // A check cannot go back, so the bytes that it has seen wait in memory.
            let mut rest = Vec::new();
            match cursor.verifies() {
                true => rest.push(pipe.read(ready)?),
                false => cursor.position -= ready as u64,
            }
            drop(pipe);
            writable.await?;
            return self.send(&mut rest).await.map(|()| true);
        }
        with_core(|core| core.pipes.give_back(pipe));
        Ok(true)
    }
}

/// Moves the cursor past bytes at the front of a pipe that holds `filled`, and returns their number.
/// Returns `None` if the pipe cannot be inspected.
fn next_piece(
    cursor: &mut RangeCursor<'_>,
    pipe: &Pipe,
    filled: usize,
) -> Option<io::Result<usize>> {
    if !cursor.verifies() {
        cursor.position += filled as u64;
        return Some(Ok(filled));
    }
    with_core(|core| core.pipes.peek(pipe, |piece| cursor.verify(piece).map(|()| piece.len())))
}
