//! The configuration and the outcome of a producer.

use crate::histogram::Latency;
use crate::load::payload::Payloads;
use crate::load::schedule::Schedule;
use crate::options::args::Args;
use crate::verdict::result::RackTraffic;
use crate::workers::layout::Layout;
use crate::workers::pace::Pace;
use crate::workers::progress::{Interval, Progress};
use crate::workers::stalls::Stall;
use crate::workers::thread_load::ThreadLoad;
use crate::workers::throttle::Throttled;
use crate::workers::verifier::Span;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;

/// The configuration and shared state of one producer.
pub(crate) struct Producer {
    pub(crate) args: Arc<Args>,
    pub(crate) layout: Arc<Layout>,
    pub(crate) bootstrap: String,
    pub(crate) run: u64,
    pub(crate) seed: u64,
    pub(crate) number: usize,
    pub(crate) schedule: Schedule,
    /// Of what values are, if a registry gave one.
    pub(crate) schema_id: Option<u32>,
    /// Added to this machine's clock to get the run's.
    pub(crate) clock_offset: i64,
    pub(crate) payloads: Arc<Payloads>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) intervals: Sender<Interval>,
}

/// A producer's counts and latency measurements.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct ProducerOutcome {
    pub(crate) number: usize,
    /// From plan to acknowledgement, measured window only; what failed or was never sent counts as
    /// a lower bound.
    pub(crate) ack: Latency,
    /// The part of `ack` since the last interval was sent off.
    pub(super) ack_interval: Latency,
    /// From sending the request to its answer.
    pub(crate) service: Latency,
    /// From plan to hand-over: how late loadgen itself was.
    pub(crate) lateness: Latency,
    /// The same while buffers were full, or the time so lost was made up for: the cluster's doing.
    pub(crate) held_back: Latency,
    /// From hand-over of a batch's first record to its request: linger, and the queue of a client.
    pub(crate) queue: Latency,
    pub(crate) warmup_ack: Latency,
    /// The part of `warmup_ack` since the last interval was sent off.
    pub(super) warmup_interval: Latency,
    /// Records planned in the window that were handed over, acknowledged, failed, never sent.
    pub(crate) sent: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) acked: u64,
    pub(crate) failed: u64,
    pub(crate) unsent: u64,
    /// Acknowledged within the window, whenever planned; and of these, planned before it.
    pub(crate) acked_in_window: u64,
    pub(crate) acked_of_warmup: u64,
    /// Records that were put into their first request within the window, whenever scheduled.
    pub(crate) sent_in_window: u64,
    pub(crate) racks: RackTraffic,
    pub(crate) pace: Pace,
    pub(crate) thread: ThreadLoad,
    /// Planned in the warm-up and still not handed over when the window opened: given up then.
    pub(crate) skipped: u64,
    pub(crate) batches: u64,
    pub(crate) batch_records: u64,
    pub(crate) batch_bytes: u64,
    /// Of the records in batches, before compression.
    pub(crate) raw_bytes: u64,
    pub(crate) requests: u64,
    /// Batches that were sent again.
    pub(crate) retries: u64,
    pub(crate) throttle: Throttled,
    pub(crate) errors: BTreeMap<String, u64>,
    /// The part of `errors` since the last interval was sent off.
    pub(super) errors_interval: BTreeMap<String, u64>,
    pub(crate) transactions: TransactionsEnded,
    /// Only in a run with faults.
    pub(crate) stalls: Vec<Stall>,
    /// Per slot: what happened to its numbers.
    pub(crate) sequences: Vec<SlotNumbers>,
}

impl ProducerOutcome {
    /// Counts records that something happened to.
    pub(super) fn count(&mut self, why: String, records: u64) {
        *self.errors_interval.entry(why.clone()).or_default() += records;
        *self.errors.entry(why).or_default() += records;
    }
}

/// How the transactions of a producer ended.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct TransactionsEnded {
    pub(crate) committed: u64,
    /// As asked for.
    pub(crate) aborted: u64,
    /// Aborted because a batch failed, or ended in a way that nobody told.
    pub(crate) failed: u64,
    /// From when the last record was acknowledged to when the coordinator had ended it.
    pub(crate) end: Latency,
}

/// A producer's sequence numbers in one partition.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct SlotNumbers {
    pub(crate) sent: u64,
    /// Not acknowledged in the end.
    pub(crate) failed: Vec<Span>,
    /// Sent again though the first try may have been stored.
    pub(crate) unsure: Vec<Span>,
    /// In transactions that were aborted.
    pub(crate) aborted: Vec<Span>,
    /// How many were acknowledged.
    pub(crate) acked: u64,
    /// Batches that were sent again: others may have overtaken them.
    pub(crate) retries: u64,
}
