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
    /// The topics of this producer. Its slots count from their first partition.
    pub(crate) layout: Arc<Layout>,
    /// The index of that partition in the run. A slot that the producer reports must include it.
    pub(crate) first_slot: usize,
    pub(crate) bootstrap: String,
    pub(crate) run: u64,
    pub(crate) seed: u64,
    pub(crate) number: usize,
    pub(crate) schedule: Schedule,
    /// The schema ID of the values, if a schema registry assigned one.
    pub(crate) schema_id: Option<u32>,
    /// The nanoseconds to add to this machine's clock to get the coordinating loadgen's clock. It
    /// is 0 except on an agent.
    pub(crate) clock_offset: i64,
    pub(crate) payloads: Arc<Payloads>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) intervals: Sender<Interval>,
}

/// A producer's counts and latency measurements.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct ProducerOutcome {
    pub(crate) number: usize,
    /// The latency from the scheduled send time to the acknowledgement, for records of the
    /// measurement. Records that failed or were never sent count as lower bounds.
    pub(crate) ack: Latency,
    /// The produce latencies since the last per-second report to the main thread. That report adds
    /// them to `ack`.
    pub(super) ack_interval: Latency,
    /// The time from sending a request to its response.
    pub(crate) service: Latency,
    /// The generator's own delay: from the scheduled send time until the record entered its batch.
    pub(crate) lateness: Latency,
    /// The delay from a record's scheduled send time until it entered its batch, while the buffers
    /// were full or the producer caught up afterwards. It is attributed to the cluster.
    pub(crate) held_back: Latency,
    /// The delays since the last per-second report, which adds them to `lateness` and `held_back`.
    pub(super) lateness_interval: Latency,
    pub(super) held_back_interval: Latency,
    /// The time from a batch's first record to its request, which includes linger and client-side
    /// queueing.
    pub(crate) queue: Latency,
    pub(crate) warmup_ack: Latency,
    /// The produce latencies of warm-up records since the last per-second report to the main
    /// thread. That report adds them to `warmup_ack`.
    pub(super) warmup_interval: Latency,
    /// The records scheduled during the measurement that entered a batch. `acked`, `failed` and
    /// `unsent` also count only records of the measurement.
    pub(crate) sent: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) acked: u64,
    pub(crate) failed: u64,
    pub(crate) unsent: u64,
    /// The records acknowledged during the measurement, whenever they were scheduled.
    /// `acked_of_warmup` counts those that were scheduled earlier.
    pub(crate) acked_in_window: u64,
    pub(crate) acked_of_warmup: u64,
    /// The records that were first sent in a request during the measurement, whenever they were
    /// scheduled.
    pub(crate) sent_in_window: u64,
    pub(crate) racks: RackTraffic,
    pub(crate) pace: Pace,
    pub(crate) thread: ThreadLoad,
    /// The warm-up records that were skipped because they were overdue when the measurement
    /// started.
    pub(crate) skipped: u64,
    pub(crate) batches: u64,
    pub(crate) batch_records: u64,
    pub(crate) batch_bytes: u64,
    /// The key and value bytes of all batches, before compression.
    pub(crate) raw_bytes: u64,
    pub(crate) requests: u64,
    /// The number of batch retries.
    pub(crate) retries: u64,
    pub(crate) throttle: Throttled,
    pub(crate) errors: BTreeMap<String, u64>,
    /// The error counts since the last per-second report to the main thread. `errors` includes
    /// them.
    pub(super) errors_interval: BTreeMap<String, u64>,
    /// With `acks=0`, the leaders that have not confirmed that they processed the last request.
    pub(crate) unconfirmed: u64,
    /// With `acks=0` and no consumers, the time for which requests kept arriving at the leaders
    /// after the last one was sent.
    pub(crate) delivery_delay_ns: u64,
    pub(crate) transactions: TransactionsEnded,
    /// The periods without acknowledgements. Recorded only in a run with faults.
    pub(crate) stalls: Vec<Stall>,
    /// For each partition, how many records were sent, and which sequence numbers failed, were
    /// retried or were aborted. It ends with the producer's last topic.
    pub(crate) sequences: Vec<SlotNumbers>,
}

impl ProducerOutcome {
    /// Counts an error that affected this number of records.
    pub(super) fn count(&mut self, why: String, records: u64) {
        *self.errors_interval.entry(why.clone()).or_default() += records;
        *self.errors.entry(why).or_default() += records;
    }
}

/// The outcomes of a producer's transactions.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct TransactionsEnded {
    pub(crate) committed: u64,
    /// The transactions aborted on purpose (`--abort-ratio`).
    pub(crate) aborted: u64,
    /// The transactions that were aborted because a batch failed, or whose outcome is unknown.
    pub(crate) failed: u64,
    /// The time from the last acknowledgement until the coordinator committed or aborted the
    /// transaction.
    pub(crate) end: Latency,
}

/// A producer's sequence numbers in one partition.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct SlotNumbers {
    pub(crate) sent: u64,
    /// The records that were never acknowledged.
    pub(crate) failed: Vec<Span>,
    /// The records that were retried although an earlier attempt may have been stored.
    pub(crate) unsure: Vec<Span>,
    /// The records in aborted transactions.
    pub(crate) aborted: Vec<Span>,
    /// The number of acknowledged records.
    pub(crate) acked: u64,
    /// The offset after the highest acknowledged record, or 0 with `acks=0`.
    pub(crate) end_offset: i64,
    /// The same for the records of committed transactions.
    pub(crate) committed_end_offset: i64,
    /// The number of retried batches, which later batches may have overtaken.
    pub(crate) retries: u64,
    /// Whether an idempotent producer continued in a new epoch, in which the leader cannot recognize
    /// a retry.
    pub(crate) has_new_epoch: bool,
}
