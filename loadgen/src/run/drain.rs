//! Waits after the load until every group has processed its partitions up to the log end.

use crate::options::args::Acks;
use crate::run::log_ends::LogEnds;
use crate::workers::pool::Job;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// With `acks=0`, missing records count as lost once none has arrived for this long.
const UNACKNOWLEDGED_QUIET: Duration = Duration::from_secs(1);

/// How the wait for the consumers ended.
#[derive(Clone, Copy, Default)]
pub(crate) struct Drain {
    /// Whether every group reached the log end in time.
    pub(crate) is_complete: bool,
    /// Whether the cluster returned neither all log end offsets nor any record.
    pub(crate) is_unanswered: bool,
    /// The requests for log end offsets that failed.
    pub(crate) errors: u64,
}

/// Waits until the groups have processed every record, or until `limit`.
pub(super) async fn drain(job: &Job, limit: Nanos) -> Drain {
    if job.args.consumer_count() == 0 {
        return Drain { is_complete: true, ..Drain::default() };
    }
    let mut ends = LogEnds::new(&job.args, &job.layout, &job.servers);
    let before = job.progress.consumed.load(Relaxed);
    let is_complete = timer::before(Some(limit), until_drained(job, &mut ends)).await.is_some();
    let is_unanswered = ends.successes == 0 && job.progress.consumed.load(Relaxed) == before;
    Drain { is_complete, is_unanswered, errors: ends.errors }
}

async fn until_drained(job: &Job, ends: &mut LogEnds) {
    let (args, progress) = (&job.args, &job.progress);
    let mut last_change = (progress.consumed.load(Relaxed), clock::now());
    loop {
        let has_arrived = |ends: Vec<i64>| {
            let mut places = progress.places.iter().zip(ends.iter().cycle());
            places.all(|(place, end)| place.position.load(Relaxed) >= *end)
        };
        if ends.get().await.is_ok_and(has_arrived) {
            // Without acknowledgements, records may still be on their way to the log end.
            let consumed = progress.consumed.load(Relaxed);
            if consumed != last_change.0 {
                last_change = (consumed, clock::now());
            }
            if args.acks != Acks::None
                || consumed >= progress.acked.load(Relaxed) * u64::from(args.groups)
                || clock::now() >= last_change.1 + UNACKNOWLEDGED_QUIET
            {
                return;
            }
        }
        timer::sleep(POLL_INTERVAL).await;
    }
}
