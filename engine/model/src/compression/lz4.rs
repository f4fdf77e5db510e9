//! The LZ4 frame format.
//!
//! The library's frame decoder clears a whole block for each frame, and accepts frames at which
//! Java's consumer fails: those with linked blocks or without an end mark. This module therefore
//! reads the frame itself, and passes the blocks to the library.

use super::chunks::{CompressionError, INFALLIBLE, write_yielding};
use crate::limits::DECOMPRESSED_BYTES_MAX;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use std::cell::Cell;
use std::mem;
use twox_hash::XxHash32;

const MAGIC: u32 = 0x184d_2204;
/// Version 1 with independent blocks. The three flags below may be set in addition.
const PLAIN_FLAGS: u8 = 0x60;
const HAS_BLOCK_CHECKSUMS: u8 = 0x10;
const HAS_CONTENT_SIZE: u8 = 0x08;
const HAS_CONTENT_CHECKSUM: u8 = 0x04;
/// The bit of a block's size that marks it as uncompressed.
const IS_STORED: u32 = 1 << 31;
/// A byte of a block yields at most this many bytes.
const EXPANSION_MAX: usize = 255;

thread_local! {
    static ENCODER: Cell<Option<Box<FrameEncoder<Vec<u8>>>>> = const { Cell::new(None) };
    /// Room for one decompressed block, which has at most 4 MiB.
    static BLOCK: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

pub(super) async fn compress(input: &[u8], out: &mut Vec<u8>, yield_now: &mut impl AsyncFnMut()) {
    let new = || {
        let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
        Box::new(FrameEncoder::with_frame_info(frame, Vec::new()))
    };
    // An encoder writes the header of an empty frame only if that is its first.
    let mut encoder = ENCODER.take().filter(|_| !input.is_empty()).unwrap_or_else(new);
    mem::swap(encoder.get_mut(), out);
    write_yielding(&mut encoder, input, yield_now).await;
    encoder.try_finish().expect(INFALLIBLE);
    mem::swap(encoder.get_mut(), out);
    ENCODER.set(Some(encoder));
}

pub(super) async fn decompress(
    mut input: &[u8],
    out: &mut Vec<u8>,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<(), CompressionError> {
    let frame = Frame::read(&mut input).ok_or(CompressionError::Malformed)?;
    let before = out.len();
    let mut content = XxHash32::with_seed(0);
    loop {
        let size = take_u32(&mut input).ok_or(CompressionError::Malformed)?;
        if size == 0 {
            break;
        }
        let start = out.len();
        frame.read_block(size, &mut input, out).ok_or(CompressionError::Malformed)?;
        if out.len() - before > DECOMPRESSED_BYTES_MAX {
            return Err(CompressionError::TooLarge);
        }
        if frame.has(HAS_CONTENT_CHECKSUM) {
            std::hash::Hasher::write(&mut content, &out[start..]);
        }
        yield_now().await;
    }
    let is_whole = frame.content_bytes.is_none_or(|bytes| bytes == (out.len() - before) as u64)
        && (!frame.has(HAS_CONTENT_CHECKSUM) || take_u32(&mut input) == Some(content.finish_32()));
    if is_whole && input.is_empty() { Ok(()) } else { Err(CompressionError::Malformed) }
}

/// The header of a frame.
struct Frame {
    flags: u8,
    block_bytes_max: usize,
    content_bytes: Option<u64>,
}

impl Frame {
    fn read(input: &mut &[u8]) -> Option<Self> {
        take_u32(input).filter(|magic| *magic == MAGIC)?;
        let descriptor = *input;
        let [flags, sizes] = take(input)?;
        let optional = HAS_BLOCK_CHECKSUMS | HAS_CONTENT_SIZE | HAS_CONTENT_CHECKSUM;
        if flags & !optional != PLAIN_FLAGS || !matches!(sizes, 0x40 | 0x50 | 0x60 | 0x70) {
            return None;
        }
        let content_bytes = match flags & HAS_CONTENT_SIZE {
            0 => None,
            _ => Some(u64::from_le_bytes(take(input)?)),
        };
        let checksum = XxHash32::oneshot(0, &descriptor[..descriptor.len() - input.len()]);
        let block_bytes_max = 1 << (8 + 2 * (sizes >> 4));
        let frame = Self { flags, block_bytes_max, content_bytes };
        (take(input)? == [(checksum >> 8) as u8]).then_some(frame)
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    fn read_block(&self, size: u32, input: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
        let block = input.split_off(..(size & !IS_STORED) as usize)?;
        if block.len() > self.block_bytes_max
            || self.has(HAS_BLOCK_CHECKSUMS) && take_u32(input)? != XxHash32::oneshot(0, block)
        {
            return None;
        }
        if size & IS_STORED != 0 {
            out.extend_from_slice(block);
            return Some(());
        }
        let room = self.block_bytes_max.min(block.len() * EXPANSION_MAX);
        let mut plain = BLOCK.take();
        plain.resize(room.max(plain.len()), 0);
        let bytes = lz4_flex::block::decompress_into(block, &mut plain[..room]).ok()?;
        out.extend_from_slice(&plain[..bytes]);
        BLOCK.set(plain);
        Some(())
    }
}

fn take<const BYTES: usize>(input: &mut &[u8]) -> Option<[u8; BYTES]> {
    input.split_off(..BYTES)?.try_into().ok()
}

fn take_u32(input: &mut &[u8]) -> Option<u32> {
    take(input).map(u32::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Compression;
    use lz4_flex::frame::BlockMode;
    use std::io::Write;

    fn frame_of(text: &[u8], frame: FrameInfo) -> Vec<u8> {
        let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn every_option_of_a_frame_is_read_and_every_checksum_is_verified() {
        let noise = (0..80_000u32).map(|i| XxHash32::oneshot(i, b"") as u8);
        let text: Vec<u8> = noise.chain(std::iter::repeat_n(0, 300_000)).collect();
        for options in 0..16 {
            let size = if options & 8 == 0 { BlockSize::Max64KB } else { BlockSize::Max4MB };
            let frame = FrameInfo::new()
                .block_size(size)
                .block_checksums(options & 1 != 0)
                .content_checksum(options & 2 != 0)
                .content_size((options & 4 != 0).then_some(text.len() as u64));
            let (mut packed, mut out) = (frame_of(&text, frame), Vec::new());
            Compression::Lz4.decompress(&packed, &mut out).unwrap();
            assert!(out == text, "options {options}");
            packed[1000] ^= 1;
            let result = Compression::Lz4.decompress(&packed, &mut out);
            assert_eq!(result.is_err(), options & 3 != 0, "options {options}");
        }
    }

    #[test]
    fn frames_that_some_consumer_cannot_read_are_malformed() {
        let linked = frame_of(b"text", FrameInfo::new().block_mode(BlockMode::Linked));
        let two = frame_of(b"text", FrameInfo::new()).repeat(2);
        for packed in [linked, two] {
            assert!(Compression::Lz4.decompress(&packed, &mut Vec::new()).is_err());
        }
    }
}
