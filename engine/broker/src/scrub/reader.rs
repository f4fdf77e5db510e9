//! Runs the steps of a scrub on the shards that own the partitions, at a limited rate.

use crate::shard::shard::Shard;
use config::logging::warning;
use model::TopicPartition;
use runtime::{clock, timer};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage::{Corruption, Scrub, ScrubStep};

/// A step of the scrubber counts as at least this many bytes against its rate limit, which limits
/// how fast it goes through small partitions.
const STEP_BYTES_MIN: usize = 4096;
/// While a shard gets requests, the pause after a step is at least this many times the step's time.
/// A busy disk or core makes a step slower, and so slows the scrubber down further.
const PAUSE_FACTOR: u64 = 4;
/// The number of attempts at one step of the scrubber. Retries are needed because a replica is
/// absent while it is created or truncated, and because file descriptors can run out.
const ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The result of one attempt to verify the next part of a replica's log.
enum Attempt {
    Done(ScrubStep),
    Retry,
    /// The replica is offline, which other metrics report, or is no longer on this broker.
    Skip,
}

/// Runs the scrubber's reads, and holds the state of their rate limit.
pub(super) struct Reader {
    shard: Rc<Shard>,
    /// For each shard, the number of requests that it had begun when the scrubber last read there.
    /// A change shows that the shard is serving clients.
    requests: Vec<u64>,
}

async fn attempt(owner: &Shard, id: TopicPartition, pass: &mut Scrub) -> Attempt {
    let Some(hosted) = owner.replica(id) else {
        let is_assigned = owner.image().by_id.get(&id.topic_id).is_some_and(|t| owner.has(t, id));
        let may_return = is_assigned && owner.logs.refusal(id).is_none();
        return if may_return { Attempt::Retry } else { Attempt::Skip };
    };
    match hosted.log.scrub(pass).await {
        Ok(step) => {
            if let Some(path) = &step.replaced_index {
                owner.node.scrub.corruptions.fetch_add(1, Relaxed);
                warning!(
                    "Replaced a corrupt index; check this disk.",
                    partition = hosted.name,
                    path = path.display()
                );
            }
            Attempt::Done(step)
        }
        Err(error) if error.is_transient() => Attempt::Retry,
        Err(_) => Attempt::Skip,
    }
}

impl Reader {
    pub(super) fn new(shard: &Rc<Shard>) -> Self {
        Self { shard: Rc::clone(shard), requests: vec![0; shard.mailbox.shards()] }
    }

    /// Verifies the next part of a replica's log, and then pauses for the rate limit. Returns the
    /// updated `pass` and the corruption found, or `None` if the replica cannot be read or the
    /// broker stops.
    pub(super) async fn step(
        &mut self,
        id: TopicPartition,
        mut pass: Scrub,
    ) -> Option<(Scrub, Vec<Corruption>)> {
        for _ in (0..ATTEMPTS).take_while(|_| !self.shard.is_stopping()) {
            let began = clock::now();
            let on_owner = move |owner: Rc<Shard>| async move {
                let attempt = attempt(&owner, id, &mut pass).await;
                (pass, attempt, owner.id(), owner.requests_begun.get())
            };
            let (returned, attempt, owner, requests) = self.shard.call_owner(id, on_owner).await;
            pass = returned;
            let step = match attempt {
                Attempt::Done(step) => step,
                Attempt::Skip => return None,
                Attempt::Retry => {
                    timer::sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            let node = &self.shard.node;
            node.scrub.bytes.fetch_add(step.bytes as u64, Relaxed);
            let bytes = step.bytes.max(STEP_BYTES_MIN) as u64;
            let by_rate_ns = bytes * 1_000_000_000 / node.config.scrub_bytes_per_s;
            let has_clients = std::mem::replace(&mut self.requests[owner], requests) != requests;
            let by_load_ns =
                clock::now().since(began) * (1 + PAUSE_FACTOR * u64::from(has_clients));
            timer::sleep_until(began + Duration::from_nanos(by_rate_ns.max(by_load_ns))).await;
            return Some((pass, step.corruptions));
        }
        None
    }
}
