//! Resolves a reference on the follower to the response that the leader has built.

use super::limits::Limits;
use super::window::Window;
use crate::network::fetch_memory::{Fetcher, HeldFetch};
use crate::shard::shard::Shard;
use config::logging::warning;
use model::io_sizes::TRANSIT_RANGE_BYTES_MAX;
use object_store::Bucket;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::{clock, timer};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use wire::fetch_reference::{Extent, Reference};

/// The size field that starts a frame.
const SIZE_BYTES: usize = 4;
/// The largest frame that the size field can describe.
const FRAME_BYTES_MAX: usize = i32::MAX as usize;

/// Whether the follower offers to download its next response.
pub(crate) fn is_ready(shard: &Shard) -> bool {
    !shard.remote.transit.downloads.is_paused(clock::now())
}

/// What a bucket fetcher keeps from one download to the next.
pub(crate) struct Downloads {
    pub(crate) window: Window,
    /// The memory by which the current fetch may exceed a direct one.
    reserved: HeldFetch,
    /// Keeps the shard's connections open between downloads.
    bucket: Option<Rc<Bucket>>,
}

impl Downloads {
    pub(crate) fn new(shard: &Shard) -> Self {
        Self { window: Window::MIN, reserved: shard.node.download_memory.hold(), bucket: None }
    }

    /// Reserves the memory for the next fetch, and returns its limits for the response and for each
    /// partition. It never waits: without memory, the fetch is as large as a direct one.
    pub(crate) fn reserve(&self, shard: &Shard) -> (i32, i32) {
        let settings = &shard.node.config.fetch;
        let limit = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
        let direct = settings.replica_response_bytes_max as usize;
        self.reserved.set(0);
        let available = shard.node.download_memory.available(Fetcher::Follower);
        let response = limit(self.window.response.min(direct + available))
            .min(settings.explicit.replica_response_bytes_max.unwrap_or(i32::MAX));
        self.reserved.set_for(Fetcher::Follower, (response as usize).saturating_sub(direct));
        let partition = settings.explicit.replica_partition_bytes_max;
        (response, partition.unwrap_or(limit(self.window.partition)))
    }

    /// Returns the verified response without its size field, and the time of its upload and download.
    /// After a failure, it returns `None` and pauses the downloads, so that the next fetch gets the
    /// records directly.
    pub(crate) async fn resolve(
        &mut self,
        shard: &Shard,
        reference: &Reference,
    ) -> Option<(SharedBytes, Duration)> {
        let (limits, failures) = (Limits::of(&shard.node), &shard.remote.transit.downloads);
        let (started, uploaded) = (clock::now(), Duration::from_millis(reference.upload_ms.into()));
        let deadline = started + limits.round_trip.saturating_sub(uploaded);
        let too_slow =
            |limit: Duration| format!("an upload and its download took longer than {limit:?}");
        let download = async {
            let bucket = shard.remote.transit_bucket().map_err(|failure| failure.to_string())?;
            download(self.bucket.insert(bucket), &reference.extents).await
        };
        let downloaded = timer::before(Some(deadline), download).await;
        let downloaded = downloaded.unwrap_or_else(|| Err(too_slow(limits.round_trip)));
        let took = uploaded + Duration::from_nanos(clock::now().since(started));
        // The follower's own work says nothing about the store, so it has no time limit.
        let downloaded = match downloaded {
            Ok(pieces) => verify_and_join(pieces, reference).await,
            Err(why) => Err(why),
        };
        // A slow response is still used. If a smaller one cannot help, the next ones do not wait for
        // the store.
        let is_slow = took > limits.upload && !self.window.can_shrink();
        match downloaded
            .as_ref()
            .err()
            .cloned()
            .or_else(|| is_slow.then(|| too_slow(limits.upload)))
        {
            None => failures.on_success(),
            Some(why) if failures.on_failure(clock::now(), limits.pause()) => {
                warning!(
                    "A download of replicated records failed or was slow, so they travel directly until the store works.",
                    error = why
                );
            }
            Some(_) => {}
        }
        downloaded.ok().map(|frame| (frame.slice(SIZE_BYTES..frame.len()), took))
    }
}

/// Divides an extent evenly into the ranges of its requests, each with its key, position and length.
fn ranges(extent: &Extent) -> impl Iterator<Item = (&str, u64, usize)> {
    let (position, bytes) = (u64::from(extent.position), u64::from(extent.bytes));
    let count = bytes.div_ceil(TRANSIT_RANGE_BYTES_MAX as u64);
    let start = move |index: u64| position + bytes * index / count;
    (0..count)
        .map(move |index| (&*extent.key, start(index), (start(index + 1) - start(index)) as usize))
}

async fn download(bucket: &Bucket, extents: &[Extent]) -> Result<Vec<SharedBytes>, String> {
    let bytes: usize = extents.iter().map(|extent| extent.bytes as usize).sum();
    if !(SIZE_BYTES..=FRAME_BYTES_MAX).contains(&bytes) {
        return Err(format!("the leader refers to a response of {bytes} bytes"));
    }
    let ranges = Vec::from_iter(extents.iter().flat_map(ranges));
    let results = RefCell::new(vec![None; ranges.len()]);
    let get = async |(index, (key, position, bytes)): (usize, (&str, u64, usize))| {
        let parts = bucket.get_parts_reusing(key, position, &[bytes]).await;
        results.borrow_mut()[index] = Some(parts);
    };
    runtime::all(ranges.into_iter().enumerate().map(&get).collect()).await;
    let mut pieces = Vec::new();
    for parts in results.take().into_iter().flatten() {
        pieces.extend(parts.map_err(|error| error.to_string())?);
    }
    Ok(pieces)
}

async fn verify_and_join(
    pieces: Vec<SharedBytes>,
    Reference { checksum, extents, .. }: &Reference,
) -> Result<SharedBytes, String> {
    let bytes = pieces.iter().map(|piece| piece.len()).sum();
    if object_store::crc32c_of_pieces(&pieces).await != *checksum {
        return Err(format!("{} is corrupt, or is not the leader's object", extents[0].key));
    }
    if let [whole] = &pieces[..] {
        return Ok(whole.clone());
    }
    let mut whole = ChunkWriter::to_fill(bytes);
    // Each piece is freed once it is copied, so that the response is not in memory twice.
    for piece in pieces {
        whole.append(&piece);
        timer::next_turn().await;
    }
    Ok(whole.share(0..bytes))
}
