//! Collects TLS records in memory that a socket can send.

use runtime::buffer::{ChunkWriter, SharedBytes};
use std::io::{self, IoSlice, Write};

/// The allocator reuses pieces of this size. It would map a larger one for each send, and the page
/// faults cost more than the encryption.
const PIECE_BYTES_MAX: usize = 56 * 1024;

/// The bytes that a TLS session has written, in order.
#[derive(Default)]
pub(crate) struct Encrypted {
    pub(crate) pieces: Vec<SharedBytes>,
}

impl Write for Encrypted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        let bytes = records.iter().map(|record| record.len()).sum::<usize>().min(PIECE_BYTES_MAX);
        if bytes > 0 {
            let mut piece = ChunkWriter::with_capacity(bytes);
            for record in records {
                piece.append_cached(&record[..record.len().min(bytes - piece.filled())]);
            }
            self.pieces.push(piece.share(0..bytes));
        }
        Ok(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
