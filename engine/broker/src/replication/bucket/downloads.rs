//! Resolves a reference on the follower to the response that the leader has built.

use super::limits::{FRAME_BYTES_MAX, Limits};
use crate::shard::shard::Shard;
use config::logging::warning;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::{clock, timer};
use std::cell::RefCell;
use std::time::Duration;
use wire::fetch_reference::{Extent, Reference};

/// The size field that starts a frame.
const SIZE_BYTES: usize = 4;

/// Whether the follower offers to download its next response.
pub(crate) fn is_ready(shard: &Shard) -> bool {
    !shard.remote.transit.downloads.is_paused(clock::now())
}

/// Returns the verified response without its size field. After a failure, it returns `None` and
/// pauses the downloads, so that the next fetch gets the records directly.
pub(crate) async fn resolve(shard: &Shard, reference: &Reference) -> Option<SharedBytes> {
    let (limits, failures) = (Limits::of(&shard.node), &shard.remote.transit.downloads);
    let (started, uploaded) = (clock::now(), Duration::from_millis(reference.upload_ms.into()));
    let deadline = started + limits.round_trip.saturating_sub(uploaded);
    let too_slow =
        |limit: Duration| format!("an upload and its download took longer than {limit:?}");
    let downloaded = timer::before(Some(deadline), download(shard, reference)).await;
    let downloaded = downloaded.unwrap_or_else(|| Err(too_slow(limits.round_trip)));
    let is_slow = clock::now() > started + limits.upload.saturating_sub(uploaded);
    // A slow response is still used, but the next ones do not wait for the store.
    match downloaded.as_ref().err().cloned().or_else(|| is_slow.then(|| too_slow(limits.upload))) {
        None => failures.on_success(),
        Some(why) if failures.on_failure(clock::now(), limits.pause()) => {
            warning!(
                "A download of replicated records failed or was slow, so they travel directly until the store works.",
                error = why
            );
        }
        Some(_) => {}
    }
    downloaded.ok().map(|frame| frame.slice(SIZE_BYTES..frame.len()))
}

async fn download(
    shard: &Shard,
    Reference { checksum, extents, .. }: &Reference,
) -> Result<SharedBytes, String> {
    let bucket = shard.remote.bucket().map_err(|failure| failure.to_string())?;
    let bytes: usize = extents.iter().map(|extent| extent.bytes as usize).sum();
    if !(SIZE_BYTES..=FRAME_BYTES_MAX).contains(&bytes) {
        return Err(format!("the leader refers to a response of {bytes} bytes"));
    }
    let results = RefCell::new(vec![None; extents.len()]);
    let get = async |(index, extent): (usize, &Extent)| {
        let lengths = [extent.bytes as usize];
        let parts = bucket.get_parts_reusing(&extent.key, extent.position.into(), &lengths).await;
        results.borrow_mut()[index] = Some(parts);
    };
    runtime::all(extents.iter().enumerate().map(&get).collect()).await;
    let mut pieces = Vec::new();
    for parts in results.take().into_iter().flatten() {
        pieces.extend(parts.map_err(|error| error.to_string())?);
    }
    if object_store::crc32c_of_pieces(&pieces).await != *checksum {
        return Err(format!("{} is corrupt, or is not the leader's object", extents[0].key));
    }
    if let [whole] = &pieces[..] {
        return Ok(whole.clone());
    }
    let mut whole = ChunkWriter::with_capacity(bytes);
    for piece in &pieces {
        whole.append(piece);
        timer::next_turn().await;
    }
    Ok(whole.share(0..bytes))
}
