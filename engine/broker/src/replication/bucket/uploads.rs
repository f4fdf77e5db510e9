//! Uploads the responses of one interval as a shared object, and decides whether the leader uses
//! the store at all. Everything here runs on shard 0.

use super::limits::{Limits, large_upload_bytes};
use crate::shard::shard::Shard;
use crate::shard::transit::{Destination, Upload};
use config::logging::warning;
use model::io_sizes::TRANSIT_OBJECT_BYTES_MAX;
use object_store::Bucket;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use runtime::buffer::SharedBytes;
use runtime::{clock, spawn, timer};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use wire::fetch_reference::Extent;

/// The traffic that keeps the uploads open is saved up for at most this number of looks, which
/// bridges the pauses of a throttled reassignment.
const CREDIT_LOOKS_MAX: usize = 20;

/// Adds a response to the next upload. Returns its place, or `None` if it must travel directly.
pub(super) async fn join(shard: &Rc<Shard>, frame: Vec<SharedBytes>) -> Option<Vec<Extent>> {
    let start = || {
        spawn(finish(Rc::clone(shard)));
        Rc::<Upload>::default()
    };
    let upload = Rc::clone(shard.remote.transit.gathering.borrow_mut().get_or_insert_with(start));
    let index = upload.frames.borrow().len();
    upload.frames.borrow_mut().push(frame);
    upload.ended.until(|| upload.places.get().map(|all| Some(all.as_ref()?[index].clone()))).await
}

/// Ends the waits for the interval until the followers of the current upload are back, which takes
/// them a round trip and an fsync. A load then never waits with more than a response can hold.
pub(crate) fn hurry(shard: &Shard) {
    let until = clock::now() + 2 * Limits::of(&shard.node).round_trip;
    shard.node.remote.transit.hurried_until.fetch_max(until.0, Relaxed);
}

async fn finish(shard: Rc<Shard>) {
    let (limits, transit) = (Limits::of(&shard.node), &shard.remote.transit);
    timer::sleep(limits.gathering()).await;
    let upload = transit.gathering.take().expect("only this task ends the gathering");
    let (frames, destination) = (upload.frames.take(), transit.destination.borrow().clone());
    let bytes: usize = frames.iter().flatten().map(|piece| piece.len()).sum();
    if bytes >= large_upload_bytes(&shard.node) {
        hurry(&shard);
    }
    let mut places = None;
    if let Some(Destination { archive, bucket }) =
        destination.filter(|_| bytes >= limits.bytes_min / 2)
    {
        let object_bytes = bytes.div_ceil(bytes.div_ceil(TRANSIT_OBJECT_BYTES_MAX));
        let (objects, extents) = pack(&frames, object_bytes, || new_key(&shard, &archive));
        if put_all(&shard, &bucket, &objects).await {
            transit.uploads.on_success();
            places = Some(extents);
        }
    }
    upload.places.get_or_init(|| places);
    upload.ended.notify();
}

/// A key that no process uses twice.
fn new_key(shard: &Shard, archive: &Archive) -> String {
    let (node, objects) = (&shard.node, &shard.remote.transit.objects);
    let number = objects.replace(objects.get() + 1);
    archive.layout.transit(node.id().0, clock::unix_ms(), (node.remote.token(), number))
}

type Object = (String, Vec<SharedBytes>);

/// Lays the frames end to end into objects of this size, without copying. Also returns the place of
/// each frame.
fn pack(
    frames: &[Vec<SharedBytes>],
    object_bytes: usize,
    mut new_key: impl FnMut() -> String,
) -> (Vec<Object>, Vec<Vec<Extent>>) {
    let (mut objects, mut places, mut filled) = (Vec::<Object>::new(), Vec::new(), object_bytes);
    for frame in frames {
        let mut extents: Vec<Extent> = Vec::new();
        for mut rest in frame.iter().cloned() {
            while !rest.is_empty() {
                if filled == object_bytes {
                    objects.push((new_key(), Vec::new()));
                    filled = 0;
                }
                let (key, body) = objects.last_mut().expect("an object is being filled");
                let taken = rest.len().min(object_bytes - filled);
                match extents.last_mut().filter(|_| filled > 0) {
                    Some(last) => last.bytes += taken as u32,
                    None => extents.push(Extent {
                        key: key.clone(),
                        position: filled as u32,
                        bytes: taken as u32,
                    }),
                }
                body.push(rest.slice(0..taken));
                (rest, filled) = (rest.slice(taken..rest.len()), filled + taken);
            }
        }
        places.push(extents);
    }
    (objects, places)
}

/// Returns whether all objects were stored in time.
async fn put_all(shard: &Shard, bucket: &Bucket, objects: &[Object]) -> bool {
    let (limit, failure) = (Limits::of(&shard.node).upload, std::cell::RefCell::new(None));
    let put = async |(key, body): &Object| {
        if let Err(error) = bucket.put(key, body).await {
            failure.replace(Some(error.to_string()));
        }
    };
    let all = runtime::all(objects.iter().map(&put).collect());
    let failure = match timer::before(Some(clock::now() + limit), all).await {
        Some(()) => failure.take(),
        None => Some(format!("the upload took longer than {limit:?}")),
    };
    failure.inspect(|why| on_failure(shard, why)).is_none()
}

fn on_failure(shard: &Shard, why: &str) {
    shard.node.remote.transit.is_open.store(false, Relaxed);
    shard.remote.transit.destination.take();
    if shard.remote.transit.uploads.on_failure(clock::now(), Limits::of(&shard.node).pause()) {
        warning!(
            "An upload for followers failed, so records travel directly until the store works.",
            error = why
        );
    }
}

/// Opens the uploads while there is enough traffic and the store works. No fetch waits for this
/// task: it alone checks the store's identity, and tries a store that has failed.
pub(crate) async fn supervise(shard: Rc<Shard>) {
    let (limits, node, transit) =
        (Limits::of(&shard.node), &shard.node.remote.transit, &shard.remote.transit);
    let (mut credit, look) = (0, 2 * limits.period());
    while !shard.is_stopping() {
        timer::sleep(look).await;
        let offered = node.offered_bytes.swap(0, Relaxed) as f64;
        let per_interval = (offered * limits.interval.div_duration_f64(look)).ceil() as usize;
        // Once open, half the traffic is enough, because the added latency slows some producers.
        let needed = if credit > 0 { limits.bytes_min / 2 } else { limits.bytes_min };
        let needed = needed.max(1);
        credit = (credit + per_interval).saturating_sub(needed).min(CREDIT_LOOKS_MAX * needed);
        if credit == 0 || transit.uploads.is_paused(clock::now()) {
            node.is_open.store(false, Relaxed);
            // This closes the connections, of which a peak may have left hundreds.
            transit.destination.take();
            continue;
        }
        let destination = match open(&shard).await {
            Ok(destination) => destination,
            Err(failure) => {
                on_failure(&shard, &failure.to_string());
                continue;
            }
        };
        let is_proven = transit.destination.borrow().is_some();
        let probe = || [(new_key(&shard, &destination.archive), vec![SharedBytes::copy_of(&[0])])];
        if is_proven || put_all(&shard, &destination.bucket, &probe()).await {
            transit.destination.replace(Some(destination));
            node.is_open.store(true, Relaxed);
        }
    }
}

async fn open(shard: &Shard) -> Result<Destination, Failure> {
    let (archive, bucket) = (shard.remote.despite_pause().await?, shard.remote.transit_bucket()?);
    bucket.set_anchor(archive.layout.identity());
    Ok(Destination { archive, bucket })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extents_resolve_to_their_frames_for_every_object_size() {
        let frames = [&["ab", "", "cde"][..], &["f"], &["ghijklm", "no"]];
        let frames = frames.map(|frame| {
            Vec::from_iter(frame.iter().map(|piece| SharedBytes::copy_of(piece.as_bytes())))
        });
        let joined =
            |pieces: &[SharedBytes]| Vec::from_iter(pieces.iter().flat_map(|piece| piece.to_vec()));
        for size in 1..=16 {
            let mut numbers = 0..;
            let (objects, places) = pack(&frames, size, || numbers.next().unwrap().to_string());
            assert_eq!(objects.len(), 15_usize.div_ceil(size));
            let read = |extent: &Extent| {
                let body = joined(&objects[extent.key.parse::<usize>().unwrap()].1);
                body[extent.position as usize..][..extent.bytes as usize].to_vec()
            };
            for (frame, extents) in frames.iter().zip(places) {
                assert_eq!(Vec::from_iter(extents.iter().flat_map(read)), joined(frame));
            }
        }
    }
}
