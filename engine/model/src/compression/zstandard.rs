//! Zstandard (RFC 8878).

use super::chunks::{
    COMPRESS_CHUNK_BYTES, CompressionError, INFALLIBLE, KEPT_BYTES_MAX, read_yielding,
};
use std::cell::Cell;
use zstd::stream::read::Decoder;
use zstd::zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd::zstd_safe::{CCtx, DCtx, InBuffer, OutBuffer, compress_bound};

thread_local! {
    // The library's defaults are Kafka's: level 3, and windows of up to 128 MiB.
    static ENCODER: Cell<Option<CCtx<'static>>> = const { Cell::new(None) };
    static DECODER: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

pub(super) async fn compress(input: &[u8], out: &mut Vec<u8>, yield_now: &mut impl AsyncFnMut()) {
    let mut context = ENCODER.take().unwrap_or_default();
    // The library sizes its tables by the input, so it clears little for a small batch.
    context.set_pledged_src_size(Some(input.len() as u64)).expect(INFALLIBLE);
    out.reserve(compress_bound(input.len()));
    let mut parts = input.chunks(COMPRESS_CHUNK_BYTES).peekable();
    loop {
        let part = &mut InBuffer::around(parts.next().unwrap_or_default());
        let is_last = parts.peek().is_none();
        let directive = match is_last {
            true => ZSTD_EndDirective::ZSTD_e_end,
            false => ZSTD_EndDirective::ZSTD_e_continue,
        };
        let start = out.len();
        let mut output = OutBuffer::around_pos(out, start);
        let unwritten = context.compress_stream2(&mut output, part, directive).expect(INFALLIBLE);
        assert!(part.pos() == part.src.len() && (unwritten == 0 || !is_last), "the output fits");
        yield_now().await;
        if is_last {
            break;
        }
    }
    ENCODER.set(Some(context));
}

pub(super) async fn decompress(
    input: &[u8],
    out: &mut Vec<u8>,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<(), CompressionError> {
    let mut context = DECODER.take().unwrap_or_default();
    read_yielding(Decoder::with_context(input, &mut context), out.len(), out, yield_now).await?;
    DECODER.set((context.sizeof() <= KEPT_BYTES_MAX).then_some(context));
    Ok(())
}
