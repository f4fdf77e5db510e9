//! What the codecs share: their error, and reading and writing in chunks between yields.

use crate::limits::DECOMPRESSED_BYTES_MAX;
use std::io::{Read, Write};

/// The reason why decompression failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionError {
    /// The input is not valid for the codec.
    Malformed,
    /// The output would exceed `limits::DECOMPRESSED_BYTES_MAX`.
    TooLarge,
}

pub(super) const INFALLIBLE: &str = "writing to memory does not fail";
/// A thread does not keep a context whose buffers have grown beyond this size.
pub(super) const KEPT_BYTES_MAX: usize = 8 << 20;
/// The input size that is compressed between yields. Gzip takes half a millisecond for it.
pub(super) const COMPRESS_CHUNK_BYTES: usize = 16 * 1024;
/// The output size that is decompressed between yields.
pub(super) const DECOMPRESS_CHUNK_BYTES: usize = 128 * 1024;

pub(super) async fn write_yielding(
    out: &mut impl Write,
    input: &[u8],
    yield_now: &mut impl AsyncFnMut(),
) {
    for part in input.chunks(COMPRESS_CHUNK_BYTES) {
        out.write_all(part).expect(INFALLIBLE);
        yield_now().await;
    }
}

/// Reads to the end. The output began at the position `before` of `out`.
pub(super) async fn read_yielding(
    mut reader: impl Read,
    before: usize,
    out: &mut Vec<u8>,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<(), CompressionError> {
    loop {
        let part = (&mut reader).take(DECOMPRESS_CHUNK_BYTES as u64).read_to_end(out);
        let bytes = part.map_err(|_| CompressionError::Malformed)?;
        if out.len() - before > DECOMPRESSED_BYTES_MAX {
            return Err(CompressionError::TooLarge);
        }
        if bytes < DECOMPRESS_CHUNK_BYTES {
            return Ok(());
        }
        yield_now().await;
    }
}
