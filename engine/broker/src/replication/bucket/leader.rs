//! The leader's handling of a fetch whose follower offers to download the response.
//!
//! The fetch counts as the follower's acknowledgement at once, and a new high watermark or an error
//! is returned at once. Only its records wait, for the next upload. All followers
//! are then read at the same moment, so that their responses share one object.

use super::limits::Limits;
use super::uploads;
use crate::fetch::replica_sessions::is_full_scan;
use crate::network::fetch_memory::Fetcher;
use crate::network::request::Request;
use crate::shard::response::Outcome;
use crate::shard::shard::Shard;
use runtime::clock::{self, Nanos};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use wire::fetch::FetchRequest;
use wire::fetch_reference::{Reference, ThroughBucket};
use wire::{ApiKey, header};

/// The time of the next upload, unless this leader sends all responses directly for now.
///
/// The first fetch after an upload sets that time for all. It is one interval after the last
/// upload, or soon if that has passed. With a fixed schedule, followers that need a little more than
/// an interval would wait for two. While the leader has much to send, it is always soon.
pub(crate) fn next_upload(shard: &Shard, now: Nanos) -> Option<Nanos> {
    let (limits, transit) = (Limits::of(&shard.node), &shard.node.remote.transit);
    let soon = now + limits.interval.min(limits.period()) / 8;
    let is_hurried = now < Nanos(transit.hurried_until.load(Relaxed));
    let next = |last: u64| match Nanos(last) {
        pending if pending > now && (pending <= soon || !is_hurried) => pending,
        _ if is_hurried => soon,
        last => (last + limits.interval).max(now + limits.interval / 8),
    };
    transit.is_open.load(Relaxed).then(|| {
        let last = transit.upload_at.try_update(Relaxed, Relaxed, |last| Some(next(last).0));
        next(last.unwrap_or_else(|last| last))
    })
}

/// The fetch as it is served now: without records until the upload, and then without a wait.
pub(crate) fn paced(
    fetch: FetchRequest<'_>,
    upload_at: Option<Nanos>,
    received_at: Nanos,
) -> FetchRequest<'_> {
    let mut paced = fetch;
    (paced.through_bucket, paced.max_wait_ms) = match upload_at {
        None => (ThroughBucket::No, fetch.max_wait_ms),
        Some(at) if clock::now() >= at => (ThroughBucket::Allowed, 0),
        Some(at) => {
            paced.min_bytes = 1;
            (ThroughBucket::Later, at.since(received_at).div_ceil(1_000_000) as i32)
        }
    };
    paced
}

/// Whether a fetch that was served without records must now be read again. A full scan is answered
/// as it is, because only its response tells the session which partitions are busy.
pub(crate) fn is_upload_due(fetch: &FetchRequest<'_>, upload_at: Option<Nanos>) -> bool {
    fetch.through_bucket == ThroughBucket::Later
        && !is_full_scan(fetch)
        && upload_at.is_some_and(|at| clock::now() >= at)
}

/// Replaces a response with a reference to it, if `may_upload` and the upload succeeds in time.
pub(crate) async fn deliver(
    shard: &Rc<Shard>,
    request: &Request,
    outcome: Outcome,
    may_upload: bool,
) -> Outcome {
    let (bytes, limits) = (outcome.memory_bytes(), Limits::of(&shard.node));
    shard.node.remote.transit.offered_bytes.fetch_add(bytes as u64, Relaxed);
    // The second bound keeps responses without records out of the bucket.
    let is_worthwhile = bytes >= limits.download_bytes_min().max(128);
    let Outcome::Records { pieces: frame, files, .. } = &outcome else { return outcome };
    if !may_upload || !is_worthwhile || !files.is_empty() {
        return outcome;
    }
    let held = shard.node.fetch_memory.hold();
    held.set_for(Fetcher::Follower, bytes);
    let (shared, started) = (frame.clone(), clock::now());
    let upload = shard.call(0, move |first| async move { uploads::join(&first, shared).await });
    let (extents, checksum) = runtime::both(upload, object_store::crc32c_of_pieces(frame)).await;
    let Some(extents) = extents else { return outcome };
    let upload_ms = u16::try_from(clock::now().since(started) / 1_000_000).unwrap_or(u16::MAX);
    Outcome::Respond(vec![shard.buffers.encode_head(|out| {
        header::begin_response(out, ApiKey::Fetch, request.version, request.correlation_id);
        Reference { checksum, upload_ms, extents }.put_response(out);
        header::finish_frame(out, 0, 0);
    })])
}
