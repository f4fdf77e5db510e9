//! Waits after the load until every group has processed the records of the run.

use crate::options::args::{Acks, GroupProtocol};
use crate::run::log_ends::{End, LogEnds, acknowledged_ends};
use crate::workers::pool::Job;
use crate::workers::producer::ProducerOutcome;
use runtime::clock::Nanos;
use runtime::{race, timer};
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// If records are missing at the end, the drain requests the end offsets again after this time.
const SECOND_CHECK: Duration = Duration::from_secs(1);

/// How the wait for the consumers ended.
#[derive(Default)]
pub(crate) struct Drain {
    /// Whether every group passed the last record of the run in time.
    pub(crate) is_complete: bool,
    /// Whether the cluster returned neither all log end offsets nor any record.
    pub(crate) is_unanswered: bool,
    /// The requests for log end offsets that failed.
    pub(crate) errors: u64,
    /// The last known end of each partition. It is empty if no request succeeded.
    pub(super) ends: Vec<End>,
}

/// Waits until the groups have processed every record, or until `limit`.
pub(super) async fn drain(job: &Job, produced: &[ProducerOutcome], limit: Nanos) -> Drain {
    let (args, progress) = (&job.args, &job.progress);
    if args.consumer_count() == 0 {
        return Drain { is_complete: true, ..Drain::default() };
    }
    let (mut source, ends) = (LogEnds::new(args, &job.layout, &job.servers), RefCell::default());
    let (acknowledged, before) =
        (acknowledged_ends(job, produced), progress.consumed.load(Relaxed));
    let rounds = async {
        let mut previous = None;
        loop {
            race(
                follow(&mut source, &acknowledged, &ends),
                until_arrived(job, &acknowledged, &ends),
            )
            .await;
            let consumed = progress.consumed.load(Relaxed);
            let is_unbounded =
                args.acks == Acks::None && ends.borrow().iter().any(|end| end.log_end.is_none());
            if consumed >= progress.acked.load(Relaxed) * u64::from(args.groups)
                || previous.replace(consumed).is_some_and(|then| then == consumed || !is_unbounded)
                || runtime::clock::now() + 2 * SECOND_CHECK > limit
            {
                return;
            }
            timer::sleep(SECOND_CHECK).await;
            source.leaders.refresh().await;
            ends.take();
        }
    };
    let is_complete = timer::before(Some(limit), rounds).await.is_some();
    let is_unanswered = source.successes == 0 && progress.consumed.load(Relaxed) == before;
    Drain { is_complete, is_unanswered, errors: source.errors, ends: ends.take() }
}

/// Keeps `ends` current. A truncation lowers a target, but other producers cannot raise it.
async fn follow(source: &mut LogEnds, acknowledged: &[i64], ends: &RefCell<Vec<End>>) {
    loop {
        if let Ok(mut current) = source.get(acknowledged).await {
            for (current, earlier) in current.iter_mut().zip(ends.take()) {
                current.target = current.target.min(earlier.target);
            }
            ends.replace(current);
        }
        timer::sleep(REFRESH_INTERVAL).await;
    }
}

async fn until_arrived(job: &Job, acknowledged: &[i64], ends: &RefCell<Vec<End>>) {
    // A share group never receives the markers and the aborted records at the end of a log.
    let stops_early =
        job.args.group_protocol == GroupProtocol::Share && job.args.acks != Acks::None;
    let has_arrived = |ends: &[End]| {
        let mut places = job.progress.places.iter().zip(ends.iter().zip(acknowledged).cycle());
        !ends.is_empty()
            && places.all(|(place, (end, acknowledged))| {
                let position = place.position.load(Relaxed).max(end.start);
                position >= end.target || stops_early && position >= *acknowledged
            })
    };
    while !has_arrived(&ends.borrow()) {
        timer::sleep(POLL_INTERVAL).await;
    }
}
