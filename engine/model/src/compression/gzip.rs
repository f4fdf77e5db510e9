//! Gzip (RFC 1952).

use super::chunks::{CompressionError, INFALLIBLE, KEPT_BYTES_MAX, read_yielding, write_yielding};
use flate2::bufread::GzDecoder;
use flate2::write::DeflateEncoder;
use std::cell::Cell;
use std::io::Cursor;
use std::mem;

/// The header of a member without a name or a time.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
const LEVEL: u32 = 6;

thread_local! {
    // The library cannot reset its gzip encoder, so `compress` frames a deflate stream.
    static ENCODER: Cell<Option<Box<DeflateEncoder<Vec<u8>>>>> = const { Cell::new(None) };
    // A decoder that outlives a call must own its input.
    static DECODER: Cell<Option<Box<GzDecoder<Cursor<Vec<u8>>>>>> = const { Cell::new(None) };
}

pub(super) async fn compress(input: &[u8], out: &mut Vec<u8>, yield_now: &mut impl AsyncFnMut()) {
    let new = || Box::new(DeflateEncoder::new(Vec::new(), flate2::Compression::new(LEVEL)));
    let mut encoder = ENCODER.take().unwrap_or_else(new);
    out.extend_from_slice(&HEADER);
    mem::swap(encoder.get_mut(), out);
    write_yielding(&mut encoder, input, yield_now).await;
    *out = encoder.reset(Vec::new()).expect(INFALLIBLE);
    ENCODER.set(Some(encoder));
    let mut crc = flate2::Crc::new();
    crc.update(input);
    out.extend_from_slice(&crc.sum().to_le_bytes());
    out.extend_from_slice(&crc.amount().to_le_bytes());
}

/// Accepts several members, as Java does.
pub(super) async fn decompress(
    input: &[u8],
    out: &mut Vec<u8>,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<(), CompressionError> {
    let mut decoder = DECODER.take().unwrap_or_else(|| Box::new(GzDecoder::new(Cursor::default())));
    let copy = decoder.get_mut();
    copy.set_position(0);
    input.clone_into(copy.get_mut());
    let before = out.len();
    loop {
        let rest = mem::take(decoder.get_mut());
        decoder.reset(rest);
        read_yielding(&mut decoder, before, out, yield_now).await?;
        if decoder.get_ref().position() == input.len() as u64 {
            break;
        }
        yield_now().await;
    }
    DECODER.set((input.len() <= KEPT_BYTES_MAX).then_some(decoder));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::Compression;
    use std::io::Read;

    #[test]
    fn the_library_reads_a_member_and_several_members_are_joined() {
        let (mut packed, mut out) = (Vec::new(), Vec::new());
        Compression::Gzip.compress(b"one ", &mut packed);
        Compression::Gzip.compress(b"two", &mut packed);
        flate2::read::MultiGzDecoder::new(&packed[..]).read_to_end(&mut out).unwrap();
        Compression::Gzip.decompress(&packed, &mut out).unwrap();
        assert_eq!(out, b"one twoone two");
    }
}
