//! Deletes the objects in transit once their followers have had time to download them.
//!
//! The names carry the time of the upload, so a listing is all that is needed, also after a crash
//! or an upload that landed late. An object that is deleted too early, as with a wrong clock, only
//! makes its records travel directly.

use super::limits::Limits;
use crate::shard::shard::Shard;
use crate::shard::transit::Failures;
use config::logging::warning;
use remote_storage::failure::Failure;
use runtime::{clock, timer};
use std::rc::Rc;
use std::time::Duration;

/// A broker also deletes the objects of the others, which may be gone, in one of this number of
/// rounds. It leaves them this number of times as long as its own.
const OTHERS_EVERY: u32 = 4;

/// Runs on shard 0. It lists after a start, because an earlier process may have left objects. It then
/// sends no request while no topic has the setting and nothing is left over.
pub(crate) async fn run(shard: Rc<Shard>) {
    let age = 6 * Limits::of(&shard.node).delay_max();
    let (mut may_be_left, mut named, failures) = (true, 0, Failures::default());
    for round in 0_u64.. {
        timer::sleep(age).await;
        if shard.is_stopping() {
            return;
        }
        let has_uploaded =
            std::mem::replace(&mut named, shard.remote.transit.objects.get()) < named;
        let of_all = round.is_multiple_of(OTHERS_EVERY.into());
        let is_in_use =
            || shard.image().by_id.values().any(|topic| topic.replicates_through_bucket);
        may_be_left |= has_uploaded || of_all && is_in_use();
        if !may_be_left {
            continue;
        }
        match sweep(&shard, age, of_all).await {
            Ok(is_empty) => may_be_left = !(is_empty && of_all),
            Err(Failure::Foreign(_) | Failure::Fenced(_) | Failure::Ended) => {}
            Err(failure) if failures.on_failure(clock::now(), Duration::ZERO) => warning!(
                "Failed to delete the objects that carried records to followers; check that the broker may list and delete objects.",
                error = failure
            ),
            Err(_) => {}
        }
    }
}

/// Returns whether the listing was empty.
async fn sweep(shard: &Shard, age: Duration, of_all: bool) -> Result<bool, Failure> {
    let (archive, me) = (shard.remote.despite_pause().await?, shard.node.id().0);
    let listed =
        archive.bucket.list(&archive.layout.transit_prefix((!of_all).then_some(me))).await?;
    let is_used_up = |key: &String| {
        archive.layout.parse_transit(key).is_some_and(|(broker, unix_ms)| {
            let age = if broker == me { age } else { OTHERS_EVERY * age };
            u128::from(clock::unix_ms().abs_diff(unix_ms)) >= age.as_millis()
        })
    };
    let keys: Vec<String> =
        listed.iter().map(|object| object.key.clone()).filter(is_used_up).collect();
    archive.bucket.delete(&keys).await?;
    Ok(listed.is_empty())
}
