//! The four compression codecs of Kafka's record batches, in the framing that its clients use.
//!
//! Creating a codec's context costs more than a small batch does, so each thread keeps one of each
//! kind. A call takes the context and puts it back at its end. A call that starts while another one
//! has yielded therefore creates its own, and a failed or cancelled call leaves none behind.

mod chunks;
mod gzip;
mod lz4;
mod snappy;
mod zstandard;

pub use chunks::CompressionError;

use crate::rest::at_once;

/// How the records of a batch are compressed: bits 0 to 2 of its attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Compression {
    /// No compression.
    #[default]
    None = 0,
    /// RFC 1952.
    Gzip = 1,
    /// Raw snappy blocks in the framing of Java's xerial library.
    Snappy = 2,
    /// The LZ4 frame format.
    Lz4 = 3,
    /// RFC 8878 (KIP-110). It requires Produce v7 and Fetch v10 or later.
    Zstd = 4,
}

impl Compression {
    /// All codecs, in the order of their numbers.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec with this number in a batch's attributes.
    #[must_use]
    pub fn from_bits(bits: u16) -> Option<Self> {
        Self::ALL.get(usize::from(bits)).copied()
    }

    /// Kafka's name of the codec.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["none", "gzip", "snappy", "lz4", "zstd"][self as usize]
    }

    /// The codec with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// Appends the compressed form of `input` to `out`.
    pub fn compress(self, input: &[u8], out: &mut Vec<u8>) {
        at_once(self.compress_yielding(input, out, &mut async || ()));
    }

    /// Like `compress`, but calls `yield_now` between chunks.
    pub async fn compress_yielding(
        self,
        input: &[u8],
        out: &mut Vec<u8>,
        yield_now: &mut impl AsyncFnMut(),
    ) {
        match self {
            Self::None => out.extend_from_slice(input),
            Self::Gzip => gzip::compress(input, out, yield_now).await,
            Self::Snappy => snappy::compress(input, out, yield_now).await,
            Self::Lz4 => lz4::compress(input, out, yield_now).await,
            Self::Zstd => zstandard::compress(input, out, yield_now).await,
        }
    }

    /// Appends the decompressed form of `input` to `out`, which grows by at most
    /// `DECOMPRESSED_BYTES_MAX`.
    ///
    /// # Errors
    /// The input is malformed, or the output exceeds the limit.
    pub fn decompress(self, input: &[u8], out: &mut Vec<u8>) -> Result<(), CompressionError> {
        at_once(self.decompress_yielding(input, out, &mut async || ()))
    }

    /// Like `decompress`, but calls `yield_now` between chunks.
    ///
    /// # Errors
    /// As for `decompress`.
    pub async fn decompress_yielding(
        self,
        input: &[u8],
        out: &mut Vec<u8>,
        yield_now: &mut impl AsyncFnMut(),
    ) -> Result<(), CompressionError> {
        match self {
            Self::None => {
                out.extend_from_slice(input);
                Ok(())
            }
            Self::Gzip => gzip::decompress(input, out, yield_now).await,
            Self::Snappy => snappy::decompress(input, out, yield_now).await,
            Self::Lz4 => lz4::decompress(input, out, yield_now).await,
            Self::Zstd => zstandard::decompress(input, out, yield_now).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::chunks::DECOMPRESS_CHUNK_BYTES;
    use super::*;
    use crate::limits::DECOMPRESSED_BYTES_MAX;

    #[test]
    fn every_codec_round_trips() {
        let text: Vec<u8> = (0..100_000u32).flat_map(|i| (i / 7).to_le_bytes()).collect();
        for codec in Compression::ALL {
            for input in [&b""[..], b"a", &text] {
                let (mut packed, mut out) = (Vec::new(), b"kept".to_vec());
                codec.compress(input, &mut packed);
                codec.decompress(&packed, &mut out).unwrap();
                assert_eq!(&out[4..], input, "{}", codec.name());
            }
            assert_eq!(Compression::from_name(codec.name()), Some(codec));
        }
    }

    /// Also checks that compression and decompression yield often enough to keep each chunk of work
    /// short.
    #[test]
    fn codecs_that_yield_between_chunks_produce_the_same_output_as_blocking_ones() {
        let text: Vec<u8> = (0..800_000u32).flat_map(|i| (i / 7).to_le_bytes()).collect();
        for codec in &Compression::ALL[1..] {
            let (mut packed, mut sliced, mut out) = (Vec::new(), Vec::new(), b"kept".to_vec());
            let mut backoffs = 0;
            codec.compress(&text, &mut packed);
            at_once(codec.compress_yielding(&text, &mut sliced, &mut async || backoffs += 1));
            assert_eq!(packed, sliced, "{}", codec.name());
            assert!(
                backoffs >= text.len() / snappy::XERIAL_BLOCK_BYTES,
                "{}: {backoffs}",
                codec.name()
            );
            backoffs = 0;
            let mut rest = async || backoffs += 1;
            at_once(codec.decompress_yielding(&packed, &mut out, &mut rest)).unwrap();
            assert_eq!(&out[4..], text);
            assert!(
                backoffs >= text.len() / DECOMPRESS_CHUNK_BYTES,
                "{}: {backoffs}",
                codec.name()
            );
        }
    }

    #[test]
    fn large_raw_snappy_blocks_decompress_as_in_the_library() {
        let mut state = 1u64;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize
        };
        for round in 0..40 {
            // Runs, repeats at near and far distances, noise.
            let mut text: Vec<u8> = Vec::new();
            while text.len() <= snappy::AT_ONCE_BYTES {
                let length = 1 + random() % 90_000;
                match (random() % 3, text.len()) {
                    (0, have) if have > 0 => {
                        let back = 1 + random() % have.min(70_000);
                        (0..length).for_each(|_| text.push(text[text.len() - back]));
                    }
                    (1, _) => text.resize(text.len() + length, random() as u8),
                    _ => text.extend((0..length).map(|_| random() as u8)),
                }
            }
            let mut packed = snap::raw::Encoder::new().compress_vec(&text).unwrap();
            let mut out = Vec::new();
            Compression::Snappy.decompress(&packed, &mut out).unwrap();
            assert!(out == text, "round {round}");
            // Both decoders agree on corrupt input.
            for _ in 0..20 {
                let at = random() % packed.len();
                packed[at] ^= 1 << (random() % 8);
                if random() % 4 == 0 {
                    packed.truncate(at.max(8));
                }
                let library = snap::raw::Decoder::new().decompress_vec(&packed);
                out.clear();
                let ours = Compression::Snappy.decompress(&packed, &mut out);
                let lies = snap::raw::decompress_len(&packed)
                    .is_ok_and(|bytes| bytes > packed.len() * 64 || bytes > DECOMPRESSED_BYTES_MAX);
                if !lies {
                    assert_eq!(ours.is_ok(), library.is_ok(), "round {round}");
                    assert!(library.map_or(true, |library| library == out), "round {round}");
                }
            }
        }
    }

    #[test]
    fn raw_snappy_without_framing_is_read() {
        let packed = snap::raw::Encoder::new().compress_vec(b"hello hello hello").unwrap();
        let mut out = Vec::new();
        Compression::Snappy.decompress(&packed, &mut out).unwrap();
        assert_eq!(out, b"hello hello hello");
    }

    #[test]
    fn garbage_and_truncated_input_are_errors() {
        let mut packed = Vec::new();
        for codec in &Compression::ALL[1..] {
            assert!(codec.decompress(b"\x99\x99\x99 not packed", &mut Vec::new()).is_err());
            packed.clear();
            codec.compress(&[7; 5000], &mut packed);
            let cut = &packed[..packed.len() / 2];
            assert!(codec.decompress(cut, &mut Vec::new()).is_err(), "{}", codec.name());
        }
    }

    #[test]
    fn a_reused_context_keeps_nothing_of_its_earlier_input() {
        let text: Vec<u8> = (0..60_000u32).flat_map(|i| (i / 7).to_le_bytes()).collect();
        for codec in Compression::ALL {
            let pack = |input: &[u8]| {
                let mut packed = Vec::new();
                codec.compress(input, &mut packed);
                packed
            };
            for input in [&text[..], b"", &text[..90], &text[5..70_000], b""] {
                let packed = pack(input);
                assert!(packed == pack(input), "{}", codec.name());
                // A failure in the middle of a stream does not affect the next call.
                let _ = codec.decompress(&packed[..packed.len() / 2], &mut Vec::new());
                let mut out = Vec::new();
                codec.decompress(&packed, &mut out).unwrap();
                assert!(out == input, "{}", codec.name());
            }
        }
    }

    #[test]
    fn a_stream_that_lacks_its_last_bytes_is_malformed() {
        for codec in &Compression::ALL[1..] {
            let mut packed = Vec::new();
            codec.compress(&[7; 5000], &mut packed);
            for missing in 1..=8 {
                let result = codec.decompress(&packed[..packed.len() - missing], &mut Vec::new());
                assert_eq!(result, Err(CompressionError::Malformed), "{}", codec.name());
            }
        }
    }

    #[test]
    fn decompression_bomb_is_rejected() {
        let mut packed = Vec::new();
        Compression::Zstd.compress(&vec![0; DECOMPRESSED_BYTES_MAX + 1], &mut packed);
        let result = Compression::Zstd.decompress(&packed, &mut Vec::new());
        assert_eq!(result, Err(CompressionError::TooLarge));
        // A 6-byte snappy block that claims 60 MiB.
        let lie = [0x80, 0x80, 0x80, 0x1e, 0, 0];
        assert!(Compression::Snappy.decompress(&lie, &mut Vec::new()).is_err());
    }
}
