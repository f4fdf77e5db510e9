//! The raw measurements of a run, and the sums over all of its producers and consumers.

use crate::histogram::Latency;
use crate::options::args::Args;
use crate::run::broker_limits::BrokerLimits;
use crate::run::drain::Drain;
use crate::run::monitor::Monitor;
use crate::run::received::Received;
use crate::run::reread::Reread;
use crate::run::target::Target;
use crate::verdict::reason::IDLE_CONSUMERS;
use crate::verdict::result::{
    AgentClock, BacklogFound, ClusterFound, ColdReadsFound, CopiesFound, Environment, FaultFound,
};
use crate::verdict::watched_group::WatchedGroup;
use crate::workers::consumer::ConsumerOutcome;
use crate::workers::layout::Layout;
use crate::workers::producer::ProducerOutcome;
use crate::workers::progress::Window;
use std::collections::{BTreeMap, BTreeSet};

/// The reason why a run ended early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AbortReason {
    Interrupted,
    /// No broker responds any more.
    Unreachable(String),
    /// The cluster rejects all of the load.
    Refused(String),
}

/// All raw measurements of a run, from which its result is built.
pub(crate) struct Measurements<'r> {
    pub(crate) args: &'r Args,
    pub(crate) run: u64,
    pub(crate) seed: u64,
    pub(crate) target: &'r Target,
    pub(crate) started_unix_ms: i64,
    pub(crate) cluster: ClusterFound,
    pub(crate) topic_settings: BTreeMap<String, String>,
    pub(crate) backlog: Option<BacklogFound>,
    pub(crate) cold_reads: Option<ColdReadsFound>,
    pub(crate) watched_group: Option<WatchedGroup>,
    pub(crate) agents: Vec<AgentClock>,
    pub(crate) environment: Environment,
    pub(crate) window: Window,
    pub(crate) produced: Vec<ProducerOutcome>,
    pub(crate) consumed: Vec<ConsumerOutcome>,
    pub(crate) received: Received,
    pub(crate) drain: Drain,
    pub(crate) reread: Reread,
    pub(crate) monitor: Monitor<'r>,
    pub(crate) layout: &'r Layout,
    pub(crate) faults: Vec<FaultFound>,
    pub(crate) copies: Option<CopiesFound>,
    pub(crate) broker_limits: BrokerLimits,
    /// The reason why the run ended early, if it did.
    pub(crate) abort: Option<AbortReason>,
    /// One message for each agent or worker thread that was lost.
    pub(crate) lost_workers: Vec<String>,
}

pub(super) fn merge_producers(parts: &[ProducerOutcome]) -> ProducerOutcome {
    let mut total = ProducerOutcome::default();
    for part in parts {
        for (total, part) in [
            (&mut total.ack, &part.ack),
            (&mut total.service, &part.service),
            (&mut total.lateness, &part.lateness),
            (&mut total.held_back, &part.held_back),
            (&mut total.queue, &part.queue),
            (&mut total.warmup_ack, &part.warmup_ack),
            (&mut total.transactions.end, &part.transactions.end),
        ] {
            total.add(part);
        }
        for (total, part) in [
            (&mut total.sent, part.sent),
            (&mut total.sent_bytes, part.sent_bytes),
            (&mut total.acked, part.acked),
            (&mut total.failed, part.failed),
            (&mut total.unsent, part.unsent),
            (&mut total.acked_in_window, part.acked_in_window),
            (&mut total.acked_of_warmup, part.acked_of_warmup),
            (&mut total.sent_in_window, part.sent_in_window),
            (&mut total.skipped, part.skipped),
            (&mut total.batches, part.batches),
            (&mut total.batch_records, part.batch_records),
            (&mut total.batch_bytes, part.batch_bytes),
            (&mut total.raw_bytes, part.raw_bytes),
            (&mut total.requests, part.requests),
            (&mut total.retries, part.retries),
            (&mut total.transactions.committed, part.transactions.committed),
            (&mut total.transactions.aborted, part.transactions.aborted),
            (&mut total.transactions.failed, part.transactions.failed),
        ] {
            *total += part;
        }
        total.racks.add(&part.racks);
        total.delivery_delay_ns = total.delivery_delay_ns.max(part.delivery_delay_ns);
        total.pace.add(&part.pace);
        total.thread.add(&part.thread);
        total.throttle.add(&part.throttle);
        for (kind, count) in &part.errors {
            *total.errors.entry(kind.clone()).or_default() += count;
        }
    }
    total
}

/// The merged outcomes of all consumers.
pub(super) struct Consumed {
    pub(super) e2e: Latency,
    pub(super) warmup_e2e: Latency,
    pub(super) total: ConsumerOutcome,
    /// The longest pause of each consumer, in nanoseconds.
    pub(super) pauses_ns: Vec<u64>,
    /// By group, the most records that one of its consumers processed during the measurement.
    pub(super) busiest: BTreeMap<usize, u64>,
    /// The group and the number of each consumer that got no partition.
    idle: BTreeSet<(usize, usize)>,
}

impl Consumed {
    /// The note that names the consumers without a partition, if there were any.
    pub(super) fn idle_note(&self, args: &Args) -> Option<String> {
        const NAMED_MAX: usize = 3;
        let name = |(group, number): &(usize, usize)| format!("consumer {number} of group {group}");
        let named: Vec<String> = self.idle.iter().take(NAMED_MAX).map(name).collect();
        let more = if self.idle.len() > NAMED_MAX { " and others" } else { "" };
        let split = if args.topics > 1 && !args.split_topics { ", set --split-topics" } else { "" };
        (!named.is_empty()).then(|| {
            format!(
                "{} of {} {IDLE_CONSUMERS} ({}{more}); raise --partitions{split} or lower --consumers",
                self.idle.len(),
                args.member_count(),
                named.join(", ")
            )
        })
    }
}

pub(super) fn merge_consumers(parts: Vec<ConsumerOutcome>) -> Consumed {
    let mut all = Consumed {
        e2e: Latency::default(),
        warmup_e2e: Latency::default(),
        total: ConsumerOutcome::default(),
        pauses_ns: Vec::new(),
        busiest: BTreeMap::new(),
        idle: BTreeSet::new(),
    };
    for part in parts {
        if part.consumed_in_window > 0 || part.pause_ns > 0 {
            all.pauses_ns.push(part.pause_ns);
        }
        let busiest = all.busiest.entry(part.group).or_default();
        *busiest = part.consumed_in_window.max(*busiest);
        all.idle.extend((part.had_partitions == Some(false)).then_some((part.group, part.number)));
        all.e2e.add(&part.e2e);
        all.warmup_e2e.add(&part.warmup_e2e);
        let total = &mut all.total;
        for (total, part) in [
            (&mut total.consumed, part.consumed),
            (&mut total.consumed_in_window, part.consumed_in_window),
            (&mut total.before_plan, part.before_plan),
            (&mut total.duplicates, part.duplicates),
            (&mut total.out_of_order, part.out_of_order),
            (&mut total.corrupt, part.corrupt),
            (&mut total.foreign, part.foreign),
            (&mut total.fetches, part.fetches),
            (&mut total.rebalances, part.rebalances),
            (&mut total.resets, part.resets),
        ] {
            *total += part;
        }
        for (kind, count) in part.errors {
            *total.errors.entry(kind).or_default() += count;
        }
        total.throttle.add(&part.throttle);
        total.thread.add(&part.thread);
        total.racks.add(&part.racks);
        total.anomalies.extend(part.anomalies);
    }
    all
}
