//! Snappy blocks in the framing of Java's xerial library.

use super::chunks::{CompressionError, DECOMPRESS_CHUNK_BYTES, INFALLIBLE};
use crate::limits::DECOMPRESSED_BYTES_MAX;
use std::cell::Cell;

const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_HEADER_BYTES: usize = 16;
pub(super) const XERIAL_BLOCK_BYTES: usize = 32 * 1024;

thread_local! {
    static ENCODER: Cell<Option<Box<snap::raw::Encoder>>> = const { Cell::new(None) };
}

pub(super) async fn compress(input: &[u8], out: &mut Vec<u8>, yield_now: &mut impl AsyncFnMut()) {
    out.extend_from_slice(&XERIAL_MAGIC);
    out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1]);
    let mut encoder = ENCODER.take().unwrap_or_else(|| Box::new(snap::raw::Encoder::new()));
    for block in input.chunks(XERIAL_BLOCK_BYTES) {
        let start = out.len();
        out.resize(start + 4 + snap::raw::max_compress_len(block.len()), 0);
        let bytes = encoder.compress(block, &mut out[start + 4..]).expect(INFALLIBLE);
        out[start..start + 4].copy_from_slice(&(bytes as u32).to_be_bytes());
        out.truncate(start + 4 + bytes);
        yield_now().await;
    }
    ENCODER.set(Some(encoder));
}

/// Accepts both xerial frames, which Java and kafka-python write, and the single raw block that
/// some clients write.
pub(super) async fn decompress(
    input: &[u8],
    out: &mut Vec<u8>,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<(), CompressionError> {
    let before = out.len();
    let Some(mut left) = input.strip_prefix(&XERIAL_MAGIC) else {
        return decompress_block(input, before, out, yield_now).await;
    };
    left = left.get(XERIAL_HEADER_BYTES - 8..).ok_or(CompressionError::Malformed)?;
    while let Some((length, tail)) = left.split_first_chunk::<4>() {
        let bytes = u32::from_be_bytes(*length) as usize;
        let block = tail.get(..bytes).ok_or(CompressionError::Malformed)?;
        decompress_block(block, before, out, yield_now).await?;
        yield_now().await;
        left = &tail[bytes..];
    }
    if left.is_empty() { Ok(()) } else { Err(CompressionError::Malformed) }
}

async fn decompress_block(
    block: &[u8],
    before: usize,
    out: &mut Vec<u8>,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<(), CompressionError> {
    let bytes = snap::raw::decompress_len(block).map_err(|_| CompressionError::Malformed)?;
    let start = out.len();
    if start - before + bytes > DECOMPRESSED_BYTES_MAX {
        return Err(CompressionError::TooLarge);
    }
    // A snappy block expands less than 64-fold, because a 3-byte copy tag yields at most 64 bytes.
    // Reject a larger declared size before allocating for it.
    if bytes > block.len().saturating_mul(64) {
        return Err(CompressionError::Malformed);
    }
    if bytes > AT_ONCE_BYTES {
        out.reserve(bytes);
        return decompress_large_block(block, bytes, out, yield_now)
            .await
            .ok_or(CompressionError::Malformed);
    }
    out.resize(start + bytes, 0);
    snap::raw::Decoder::new()
        .decompress(block, &mut out[start..])
        .map_err(|_| CompressionError::Malformed)?;
    Ok(())
}

/// The largest decompressed size of a snappy block that the `snap` library handles. The library
/// cannot yield within a block, so this module decompresses larger ones itself. No known client
/// writes them by default.
pub(super) const AT_ONCE_BYTES: usize = 1024 * 1024;

/// Decompresses a raw block according to snappy's `format_description.txt`. The two low bits of
/// each tag select a literal or a back-reference.
async fn decompress_large_block(
    block: &[u8],
    bytes: usize,
    out: &mut Vec<u8>,
    yield_now: &mut impl AsyncFnMut(),
) -> Option<()> {
    let start = out.len();
    // Skip the varint that holds the length.
    let mut left = &block[block.iter().position(|byte| byte & 0x80 == 0)? + 1..];
    let mut yield_at = start + DECOMPRESS_CHUNK_BYTES;
    while let Some((&tag, tail)) = left.split_first() {
        let number = |bytes: usize| -> Option<(usize, &[u8])> {
            let (little, tail) = tail.split_at_checked(bytes)?;
            let number = little.iter().rev().fold(0, |n, byte| n << 8 | usize::from(*byte));
            Some((number, tail))
        };
        let high = usize::from(tag >> 2);
        if tag & 3 == 0 {
            let (length, tail) = if high < 60 { (high, tail) } else { number(high - 59)? };
            let (literal, tail) = tail.split_at_checked(length + 1)?;
            out.extend_from_slice(literal);
            left = tail;
        } else {
            let (length, (back, tail)) = match tag & 3 {
                1 => {
                    let (low, tail) = number(1)?;
                    (4 + (high & 7), (high >> 3 << 8 | low, tail))
                }
                2 => (high + 1, number(2)?),
                _ => (high + 1, number(4)?),
            };
            let from = out.len().checked_sub(back).filter(|from| back > 0 && *from >= start)?;
            if back >= length {
                out.extend_from_within(from..from + length);
            } else {
                // The source overlaps the output, so append byte by byte.
                (from..from + length).for_each(|at| out.push(out[at]));
            }
            left = tail;
        }
        if out.len() - start > bytes {
            return None;
        }
        if out.len() >= yield_at {
            yield_at = out.len() + DECOMPRESS_CHUNK_BYTES;
            yield_now().await;
        }
    }
    (out.len() - start == bytes).then_some(())
}
