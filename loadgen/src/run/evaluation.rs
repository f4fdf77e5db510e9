//! Builds a run's result from the workers' measurements, and decides whether the run is valid.

use crate::exit::ExitStatus;
use crate::histogram::Latency;
use crate::options::args::{Acks, Args, Isolation, OffsetReset};
use crate::run::environment;
use crate::run::lag::LagSampler;
use crate::run::monitor::{Monitor, UsageSpan};
use crate::run::outages;
use crate::run::target::Target;
use crate::verdict::result::{
    AgentClock, Anomaly, BacklogFound, Batches, ClusterFound, CopiesFound, Environment, FORMAT,
    FORMAT_VERSION, FaultFound, Lag, Latencies, LatencyFound, Pauses, ProcessUsed, Resources,
    RunResult, Throughput, TransactionsFound, Verification,
};
use crate::workers::consumer::ConsumerOutcome;
use crate::workers::layout::Layout;
use crate::workers::producer::{ProducerOutcome, SlotNumbers};
use crate::workers::progress::Window;
use crate::workers::reread::Kept;
use crate::workers::verifier::{Seen, Span, joined, length, shared};
use std::collections::BTreeMap;

/// Share of the planned records that must be acknowledged within the window.
const ACHIEVED_MIN: f64 = 0.99;
/// Share of CPU time the hypervisor may keep.
const STOLEN_MAX: f64 = 0.02;
/// Below this measured time the edges weigh too much: what was acknowledged at all counts then.
const SHORT_S: f64 = 2.0;
/// A fault that begins so much behind its time is told of.
const FAULT_LATE_S: f64 = 0.25;
/// The generator's own p99 delay, as a share of the produce p99: from the first on it is told, from the second on nothing
/// can be said of the cluster.
const OWN_DELAY_TOLD: f64 = 0.1;
const OWN_DELAY_MAX: f64 = 0.5;
/// What the warm-up left over is much from this share of what was planned on, and this time of it.
const UNSETTLED_SHARE: f64 = 0.02;
const UNSETTLED_S: f64 = 0.25;
/// Share of the end-to-end p50 from which the clocks' error is much.
const CLOCK_ERROR_MAX: f64 = 0.1;

/// The reason why a run ended early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AbortReason {
    Interrupted,
    /// No broker answers any more.
    Gone(String),
    /// The cluster takes nothing of the load.
    Refused(String),
}

/// The outcome of rereading all partitions after the load.
pub(crate) enum ReadAgain {
    NotAsked,
    /// A topic is, or does not tell: what is missing there may have been replaced.
    Compacted,
    Failed(String),
    Done(Kept),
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
    pub(crate) agents: Vec<AgentClock>,
    pub(crate) environment: Environment,
    pub(crate) window: Window,
    pub(crate) produced: Vec<ProducerOutcome>,
    pub(crate) consumed: Vec<ConsumerOutcome>,
    pub(crate) drained: Option<f64>,
    pub(crate) again: ReadAgain,
    pub(crate) sampler: &'r LagSampler,
    pub(crate) monitor: Monitor<'r>,
    pub(crate) layout: &'r Layout,
    pub(crate) faults: Vec<FaultFound>,
    pub(crate) copies: Option<CopiesFound>,
    /// What ended it before its time.
    pub(crate) cut: Option<AbortReason>,
    /// Load machines that went away, and why.
    pub(crate) lost: Vec<String>,
}

fn merge_producers(parts: &[ProducerOutcome]) -> ProducerOutcome {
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
        for (kind, count) in &part.errors {
            *total.errors.entry(kind.clone()).or_default() += count;
        }
    }
    total
}

/// The merged outcomes of all consumers, with the sequence numbers seen per group, producer and
/// partition.
struct Consumed {
    e2e: Latency,
    warmup_e2e: Latency,
    total: ConsumerOutcome,
    seen: BTreeMap<(usize, usize, u32), Seen>,
    redelivered: u64,
    /// The longest pause of each consumer.
    pauses_ns: Vec<u64>,
}

fn merge_consumers(parts: Vec<ConsumerOutcome>) -> Consumed {
    let mut all = Consumed {
        e2e: Latency::default(),
        warmup_e2e: Latency::default(),
        total: ConsumerOutcome::default(),
        seen: BTreeMap::new(),
        redelivered: 0,
        pauses_ns: Vec::new(),
    };
    for part in parts {
        if part.consumed_in_window > 0 || part.pause_ns > 0 {
            all.pauses_ns.push(part.pause_ns);
        }
        all.e2e.add(&part.e2e);
        all.warmup_e2e.add(&part.warmup_e2e);
        let total = &mut all.total;
        for (total, part) in [
            (&mut total.consumed, part.consumed),
            (&mut total.consumed_in_window, part.consumed_in_window),
            (&mut total.bytes_in_window, part.bytes_in_window),
            (&mut total.before_plan, part.before_plan),
            (&mut total.duplicates, part.duplicates),
            (&mut total.out_of_order, part.out_of_order),
            (&mut total.corrupt, part.corrupt),
            (&mut total.foreign, part.foreign),
            (&mut total.fetches, part.fetches),
            (&mut total.rebalances, part.rebalances),
        ] {
            *total += part;
        }
        for (kind, count) in part.errors {
            *total.errors.entry(kind).or_default() += count;
        }
        total.anomalies.extend(part.anomalies);
        // What the members of a group saw, one after the other, must be everything.
        for (key, session) in part.sessions {
            all.redelivered += all.seen.entry(key).or_default().join(&session);
        }
    }
    all
}

/// Whether a producer's retries excuse nothing: it is idempotent, and has given up no batch, after which it counts anew.
fn is_exact(args: &Args, producer: &ProducerOutcome) -> bool {
    let has_failed = producer.sequences.iter().any(|numbers| !numbers.failed.is_empty());
    args.is_idempotent() && !has_failed
}

/// Of what failed or was aborted nothing was promised.
fn excused(numbers: &SlotNumbers) -> Vec<Span> {
    joined(numbers.failed.iter().chain(&numbers.aborted).copied().collect())
}

/// Counts in what a producer's slot has lost; `group`: whose members never got it.
fn count_lost(
    found: &Measurements<'_>,
    (group, slot, producer): (Option<usize>, usize, u32),
    spans: &[Span],
    verification: &mut Verification,
) {
    let (topic, partition) = found.layout.place(slot);
    verification.lost += length(spans);
    verification.anomalies.extend(spans.iter().map(|(first, behind)| Anomaly {
        kind: "lost".to_owned(),
        group,
        topic: topic.to_owned(),
        partition,
        offset: None,
        producer: Some(producer),
        sequence: Some(*first),
        records: behind - first,
    }));
}

/// Counts in what was acknowledged and is not there in the end; returns it by slot and producer, for slots that lack something.
fn count_gone(
    found: &Measurements<'_>,
    verification: &mut Verification,
) -> BTreeMap<usize, BTreeMap<u32, Vec<Span>>> {
    let mut all: BTreeMap<usize, BTreeMap<_, _>> = BTreeMap::new();
    let ReadAgain::Done(kept) = &found.again else { return all };
    verification.read_again = true;
    for producer in &found.produced {
        for (slot, numbers) in producer.sequences.iter().enumerate() {
            let number = producer.number as u32;
            let gone = kept.gone(slot, number, numbers.sent, &excused(numbers));
            if !gone.is_empty() {
                count_lost(found, (None, slot, number), &gone, verification);
                all.entry(slot).or_default().insert(number, gone);
            }
        }
    }
    all
}

/// What each group should have seen against what it saw.
fn verify(found: &Measurements<'_>, consumed: &mut Consumed) -> Verification {
    let args = found.args;
    consumed.pauses_ns.sort_unstable();
    let pause_ms = |ns: Option<&u64>| ns.map_or(0.0, |ns| *ns as f64 / 1e6);
    let pauses = Pauses {
        median_ms: pause_ms(consumed.pauses_ns.get(consumed.pauses_ns.len() / 2)),
        longest_ms: pause_ms(consumed.pauses_ns.last()),
    };
    let mut verification = Verification {
        pauses,
        damaged: consumed.total.corrupt,
        redelivered: consumed.redelivered,
        assignments: consumed.total.rebalances,
        foreign: consumed.total.foreign,
        complete: args.consumer_count() > 0
            && found.drained.is_some()
            && found.cut.is_none()
            && found.lost.is_empty(),
        anomalies: std::mem::take(&mut consumed.total.anomalies),
        ..Verification::default()
    };
    let gone = count_gone(found, &mut verification);
    let empty = Seen::default();
    let (mut by_retry, mut late_by_retry) = (0, 0);
    let groups = if args.consumer_count() == 0 { 0 } else { args.groups as usize };
    for group in 0..groups {
        // Who begins at the end has not seen what was before.
        let partial = args.is_late(group) && args.auto_offset_reset == OffsetReset::Latest;
        for producer in &found.produced {
            let is_exact = is_exact(args, producer);
            for (slot, numbers) in producer.sequences.iter().enumerate() {
                let key = (group, slot, producer.number as u32);
                let seen = consumed.seen.get(&key).unwrap_or(&empty);
                let SlotNumbers { sent, failed, unsure, aborted, .. } = numbers;
                let (failed, unsure) = (joined(failed.clone()), joined(unsure.clone()));
                // A copy that a retry made, and an order that it changed, are not the broker's.
                let tried = joined(failed.iter().chain(&unsure).copied().collect());
                if !is_exact {
                    by_retry += shared(&seen.repeated, &tried);
                    // Batches behind a repeated one may overtake it while several requests are in flight.
                    late_by_retry += if numbers.retries > 0 { length(&seen.late) } else { 0 };
                }
                if partial || !verification.complete {
                    continue;
                }
                let (unseen, missing) =
                    (seen.lost(*sent, &[]), seen.lost(*sent, &excused(numbers)));
                verification.unsure_stored += length(&failed) - shared(&failed, &unseen);
                if args.isolation_level == Isolation::ReadCommitted {
                    verification.aborted_read += length(aborted) - shared(aborted, &unseen);
                }
                let Some(gone) = gone.get(&slot) else {
                    count_lost(found, (Some(group), slot, key.2), &missing, &mut verification);
                    continue;
                };
                // A log that was cut gives its offsets again, and a consumer is beyond them.
                let gone = gone.get(&key.2).map_or(0, |gone| shared(&missing, gone));
                verification.passed_over += length(&missing) - gone;
            }
        }
    }
    verification.complete &= !matches!(found.again, ReadAgain::Failed(_));
    verification.repeated_by_retry = by_retry;
    verification.duplicated = consumed.total.duplicates.saturating_sub(by_retry);
    verification.reordered_by_retry = late_by_retry;
    verification.out_of_order = consumed.total.out_of_order.saturating_sub(late_by_retry);
    verification
}

/// The longest time without an acknowledgement after each fault, of any one partition, and when the rate was back.
fn outages(found: &mut Measurements<'_>) {
    let stalls = found.produced.iter().flat_map(|producer| &producer.stalls);
    outages::charge(&mut found.faults, &stalls.copied().collect::<Vec<_>>());
    let Some(plan) = found.args.plan() else { return };
    let end = found.window.seconds();
    let acked: Vec<(f64, u64)> =
        found.monitor.acked_at.iter().copied().filter(|(at, _)| *at <= end).collect();
    for fault in &mut found.faults {
        fault.recovered_after_s = outages::recovery(fault, &acked, |at| plan.rate_at(at));
    }
}

/// How many records got how far.
fn throughput(
    found: &Measurements<'_>,
    produced: &ProducerOutcome,
    consumed: &Consumed,
) -> Throughput {
    let seconds = found.window.seconds();
    let offered = produced.sent + produced.unsent;
    // What the warm-up left over is no merit of the measured time.
    let goodput = match found.args.plan() {
        Some(_) => produced.acked_in_window.min(offered),
        None => produced.acked_in_window,
    };
    let record_bytes = match produced.sent {
        0 => produced.raw_bytes as f64 / produced.batch_records.max(1) as f64,
        sent => produced.sent_bytes as f64 / sent as f64,
    };
    Throughput {
        offered_records: offered,
        sent_records: produced.sent,
        acknowledged_records: produced.acked,
        consumed_records: consumed.total.consumed,
        acknowledged_per_s: goodput as f64 / seconds,
        queue_growth_per_s: offered.saturating_sub(goodput) as f64 / seconds,
        consumed_per_s: consumed.total.consumed_in_window as f64 / seconds,
        record_bytes,
        schedule_met: goodput as f64 / offered.max(1) as f64,
    }
}

fn latencies(produced: &ProducerOutcome, consumed: &Consumed) -> Latencies {
    Latencies {
        produce: LatencyFound::of(&produced.ack),
        end_to_end: LatencyFound::of(&consumed.e2e),
        service: LatencyFound::of(&produced.service),
        client_queue: LatencyFound::of(&produced.queue),
        held_back: LatencyFound::of(&produced.held_back),
        generator_lateness: LatencyFound::of(&produced.lateness),
        warmup_produce: LatencyFound::of(&produced.warmup_ack),
        warmup_end_to_end: LatencyFound::of(&consumed.warmup_e2e),
    }
}

fn lag(found: &Measurements<'_>) -> Lag {
    let sampler = found.sampler;
    Lag {
        interval_s: found.args.lag_interval.as_secs_f64(),
        samples: sampler.samples.len() as u64,
        samples_measured: sampler.samples.iter().filter(|one| found.window.contains(one.at)).count()
            as u64,
        errors: sampler.errors,
        groups: sampler.groups(found.window.start(), found.window.end()),
        drain_s: found.drained,
        worst: sampler.worst(),
        end_records: sampler.last().map_or(0, |sample| sample.behind.iter().sum()),
    }
}

fn batches(produced: &ProducerOutcome, consumed: &Consumed) -> Batches {
    Batches {
        count: produced.batches,
        records: produced.batch_records,
        bytes: produced.batch_bytes,
        requests: produced.requests,
        fetches: consumed.total.fetches,
        compression_ratio: produced.raw_bytes as f64 / produced.batch_bytes.max(1) as f64,
        retries: produced.retries,
    }
}

/// What the measured time cost, by itself and by what was acknowledged in it.
fn resources(found: &Measurements<'_>, produced: &ProducerOutcome, record_bytes: f64) -> Resources {
    let per = |cpu_s: f64, of: f64| (of > 0.0).then(|| cpu_s / of);
    let acked = produced.acked_in_window as f64;
    let used = |span: &UsageSpan| ProcessUsed {
        cpu_s: span.cpu_s(),
        user_s: span.user_s,
        system_s: span.system_s,
        cpu_s_per_gb: per(span.cpu_s(), acked * record_bytes / 1e9),
        cpu_s_per_million_records: per(span.cpu_s(), acked / 1e6),
        resident_peak_bytes: span.resident_peak_bytes,
        disk_write_bytes: span.disk_write_bytes,
    };
    Resources { broker: found.monitor.broker.as_ref().map(used), loadgen: used(&found.monitor.own) }
}

fn transactions(produced: &ProducerOutcome) -> TransactionsFound {
    let ended = &produced.transactions;
    TransactionsFound {
        committed: ended.committed,
        aborted: ended.aborted,
        failed: ended.failed,
        end: LatencyFound::of(&ended.end),
    }
}

pub(crate) fn judge(mut found: Measurements<'_>) -> RunResult {
    let args = found.args;
    outages(&mut found);
    let produced = merge_producers(&found.produced);
    let mut consumed = merge_consumers(std::mem::take(&mut found.consumed));
    let verification = verify(&found, &mut consumed);
    let throughput = throughput(&found, &produced, &consumed);
    let mut acked = vec![0; found.layout.slots()];
    for producer in &found.produced {
        producer.sequences.iter().enumerate().for_each(|(slot, n)| acked[slot] += n.acked);
    }
    let mut errors = produced.errors.clone();
    for (kind, count) in &consumed.total.errors {
        *errors.entry(kind.clone()).or_default() += count;
    }
    let value = serde_json::to_value(args).expect("options become values");
    let options = value.as_object().cloned().unwrap_or_default().into_iter().collect();
    let met = throughput.schedule_met;
    let (invalid, notes) = doubts(&found, &produced, &consumed, &verification, met);
    let mut result = RunResult {
        format: FORMAT.to_owned(),
        format_version: FORMAT_VERSION,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: environment::commit(),
        command: environment::command(),
        options,
        run: format!("{:012x}", found.run),
        seed: found.seed,
        started_unix_ms: found.started_unix_ms,
        broker: found.target.servers().to_owned(),
        embedded: found.target.is_embedded(),
        cluster: found.cluster.clone(),
        topic_settings: found.topic_settings.clone(),
        agents: found.agents.clone(),
        open_loop: args.plan().is_some(),
        latency_origin: "planned send time".to_owned(),
        environment: found.environment.clone(),
        measured_s: found.window.seconds(),
        latency: latencies(&produced, &consumed),
        lag: lag(&found),
        batches: batches(&produced, &consumed),
        failed_records: produced.failed,
        unsent_records: produced.unsent,
        errors,
        resources: resources(&found, &produced, throughput.record_bytes),
        throughput,
        broker_stages: std::mem::take(&mut found.monitor.broker_stages),
        faults: found.faults.clone(),
        copies: found.copies.take(),
        transactions: args.is_transactional().then(|| transactions(&produced)),
        backlog: found.backlog.take(),
        partitions: found.sampler.partitions(&acked),
        series: std::mem::take(&mut found.monitor.samples),
        heat: std::mem::take(&mut found.monitor.heat),
        verification,
        objectives: Vec::new(),
        bottleneck: None,
        invalid,
        notes,
        verdict: String::new(),
        exit_code: 0,
    };
    result.bottleneck = bottleneck(&found, &produced, met);
    result.objectives = args.assert.iter().map(|objective| objective.judge(&result)).collect();
    let ending = ending(&found, &result);
    result.exit_code = ending as i32;
    result.verdict = match (&found.cut, ending) {
        (Some(AbortReason::Refused(_)), ExitStatus::Unreachable) => {
            "THE CLUSTER REFUSES THE LOAD".to_owned()
        }
        _ => ending.verdict().to_owned(),
    };
    result.redacted()
}

/// Who could not keep up, if someone could not.
fn bottleneck(found: &Measurements<'_>, produced: &ProducerOutcome, met: f64) -> Option<String> {
    if late_beyond(produced, OWN_DELAY_MAX).is_some() && found.args.plan().is_some() {
        return Some("generator".to_owned());
    }
    let reached = reached(found, produced, met);
    (found.args.plan().is_some() && reached < ACHIEVED_MIN && found.cut.is_none())
        .then(|| "cluster".to_owned())
}

fn reached(found: &Measurements<'_>, produced: &ProducerOutcome, met: f64) -> f64 {
    let short = found.window.seconds() < SHORT_S || found.args.num_records.is_some();
    if short {
        produced.acked as f64 / (produced.sent + produced.unsent).max(1) as f64
    } else {
        met
    }
}

/// The generator's own p99 delay and the produce p99 that it is part of, if it is more than a share of that.
fn late_beyond(produced: &ProducerOutcome, share: f64) -> Option<(f64, f64)> {
    let late = produced.lateness.percentile_ms(99.0).unwrap_or(0.0);
    let whole = produced.ack.percentile_ms(99.0).unwrap_or(0.0);
    (late > (whole * share).max(1.0)).then_some((late, whole))
}

/// Records that the warm-up left over, if they are so many that what was measured is their time as well.
fn unsettled(found: &Measurements<'_>, produced: &ProducerOutcome) -> Option<u64> {
    let offered = (produced.sent + produced.unsent) as f64;
    let drained = produced.acked_in_window as f64 - offered;
    let much = (offered * UNSETTLED_SHARE).max(offered / found.window.seconds() * UNSETTLED_S);
    let long = found.window.seconds() >= SHORT_S && found.args.num_records.is_none();
    (produced.skipped > 0 || long && drained > much)
        .then_some(produced.skipped + produced.acked_of_warmup)
}

/// A run says nothing of trouble that it has not had.
fn faults_not_made(found: &Measurements<'_>) -> Vec<String> {
    let why = |fault: &FaultFound| {
        let is_late = fault.began_s > found.window.seconds();
        let why = fault
            .error
            .as_deref()
            .or(is_late.then_some("the measurement ended before the fault was due"));
        why.map(|why| format!("fault {}: {why}", fault.fault))
    };
    let left = found.args.fault.len() - found.faults.len();
    let left = (left > 0 && found.cut.is_none()).then(|| {
        format!(
            "{left} faults were not injected because the load ended first; use a longer --duration"
        )
    });
    found.faults.iter().filter_map(why).chain(left).collect()
}

/// A fault waits until the broker of the one before serves again, and until it is known whom it meets.
fn faults_made_late(found: &Measurements<'_>) -> Vec<String> {
    let mut due: Vec<f64> = found.args.fault.iter().map(|fault| fault.at().as_secs_f64()).collect();
    due.sort_by(f64::total_cmp);
    let late = found.faults.iter().zip(due).map(|(fault, at)| (fault, fault.began_s - at));
    let told = |(fault, late_s): (&FaultFound, f64)| {
        format!("fault {} started {late_s:.1} s late", fault.fault)
    };
    late.filter(|(_, late_s)| *late_s > FAULT_LATE_S).map(told).collect()
}

/// Where loss may have gone unseen.
fn doubts_of_loss(found: &Measurements<'_>, invalid: &mut Vec<String>, notes: &mut Vec<String>) {
    if found.cut.is_some() {
        return;
    }
    if found.args.consumer_count() > 0 && found.drained.is_none() {
        invalid.push(
            "consumers did not catch up within --drain-timeout, so loss is unknown".to_owned(),
        );
    }
    match &found.again {
        ReadAgain::Failed(why) => {
            invalid.push(format!("the partitions could not be reread, so loss is unknown: {why}"));
        }
        ReadAgain::Compacted => notes.push(
            "the final reread was skipped because a topic is compacted or its cleanup.policy is \
             unknown; records lost after they were consumed are not counted"
                .to_owned(),
        ),
        ReadAgain::Done(kept) if !kept.trimmed.is_empty() => notes.push(format!(
            "{} partitions deleted their oldest records before the final reread; these records are \
             not counted as lost",
            kept.trimmed.len()
        )),
        ReadAgain::Done(_) | ReadAgain::NotAsked => {}
    }
}

/// Why the run does not count, and what to keep in mind.
fn doubts(
    found: &Measurements<'_>,
    produced: &ProducerOutcome,
    consumed: &Consumed,
    verification: &Verification,
    met: f64,
) -> (Vec<String>, Vec<String>) {
    let args = found.args;
    let (mut invalid, mut notes) = (Vec::new(), found.monitor.notes.clone());
    let planned = args.plan().is_some();
    match &found.cut {
        Some(AbortReason::Gone(why)) => {
            invalid.push(format!("the run was aborted because the cluster is unreachable: {why}"))
        }
        Some(AbortReason::Refused(why)) => {
            invalid.push(format!("the cluster rejected the load: {why}"))
        }
        Some(AbortReason::Interrupted) | None => {}
    }
    if planned && found.cut.is_none() {
        if let Some((late, whole)) = late_beyond(produced, OWN_DELAY_MAX) {
            invalid.push(format!(
                "the generator was the bottleneck: its p99 scheduling delay is {late:.3} ms of a \
                 produce p99 of {whole:.3} ms"
            ));
        } else if let Some((late, whole)) = late_beyond(produced, OWN_DELAY_TOLD) {
            notes.push(format!(
                "latencies include generator delay: the produce p99 of {whole:.3} ms overstates the \
                 cluster's latency by up to {late:.3} ms"
            ));
        }
        if let Some(records) = unsettled(found, produced) {
            invalid.push(format!(
                "no steady state: {records} warm-up records were pending when the measurement \
                 started; use a longer --warmup"
            ));
        }
        let reached = reached(found, produced, met);
        if reached < ACHIEVED_MIN {
            let held = if produced.held_back.count() > 0 {
                "; the producer buffers were full, so the cluster was the bottleneck"
            } else {
                ""
            };
            invalid.push(format!(
                "the rate was not reached: {:.1} % of the scheduled records were acknowledged during \
                 the measurement{held}",
                reached * 100.0
            ));
        }
    }
    for why in &found.lost {
        invalid.push(format!("{why}; the results exclude its records"));
    }
    if produced.ack.clamped() + consumed.e2e.clamped() > 0 {
        invalid.push("latencies above one hour were recorded as one hour".to_owned());
    }
    if produced.sent == 0 && found.cut.is_none() {
        invalid.push("no record was sent during the measurement".to_owned());
    }
    notes.extend(notes_on_timing(found, consumed));
    notes.extend(notes_on_records(args, produced, verification));
    invalid.extend(faults_not_made(found));
    notes.extend(faults_made_late(found));
    doubts_of_loss(found, &mut invalid, &mut notes);
    let missing = found.monitor.missing().chain(found.sampler.missing());
    notes.extend(missing.map(|why| format!("the result is incomplete: {why}")));
    (invalid, notes)
}

/// Caveats about clocks, the machine and the way that latency was measured.
fn notes_on_timing(found: &Measurements<'_>, consumed: &Consumed) -> Vec<String> {
    let (args, mut notes) = (found.args, Vec::new());
    for clock in &found.agents {
        let uncertain = 2.0 * clock.clock_error_ms;
        let p50 = consumed.e2e.percentile_ms(50.0).unwrap_or(f64::INFINITY);
        let much = if uncertain > p50 * CLOCK_ERROR_MAX {
            ", which is LARGE relative to the p50"
        } else {
            ""
        };
        notes.push(format!(
            "{}: the clock error is at most {:.3} ms; end-to-end latency between agents is accurate \
             to {uncertain:.3} ms{much}; lag uses positions that are up to 100 ms old",
            clock.address, clock.clock_error_ms
        ));
    }
    if consumed.total.before_plan > 0 {
        notes.push(format!(
            "{} records had a negative latency because of clock skew; it was recorded as 0",
            consumed.total.before_plan
        ));
    }
    if found.monitor.stolen > STOLEN_MAX {
        notes.push(format!(
            "CPU steal time was {:.1} %, which is included in the latencies",
            found.monitor.stolen * 100.0
        ));
    }
    if args.plan().is_none() {
        notes.push(
            "the rate was unthrottled (CLOSED LOOP), so latencies do not represent response times"
                .to_owned(),
        );
    }
    if args.without_timing {
        notes.push("latency was not measured (--without-timing)".to_owned());
    }
    if found.target.is_embedded() {
        notes.push(
            "the broker and loadgen share this machine and use loopback; compare CPU seconds rather \
             than peak rates"
                .to_owned(),
        );
    }
    notes
}

/// What is not known of the records, or is not the cluster's doing.
fn notes_on_records(
    args: &Args,
    produced: &ProducerOutcome,
    verification: &Verification,
) -> Vec<String> {
    let mut notes = Vec::new();
    if produced.ack.open() > 0 {
        notes.push(format!(
            "{} records were never acknowledged; their latencies are lower bounds (>=)",
            produced.ack.open()
        ));
    }
    if verification.repeated_by_retry + verification.reordered_by_retry > 0 {
        notes.push(format!(
            "retries without idempotence duplicated {} records and reordered {}; this is not a \
             broker error",
            verification.repeated_by_retry, verification.reordered_by_retry
        ));
    }
    if args.acks == Acks::None {
        notes.push(
            "with acks=0, the broker does not confirm that it received the records".to_owned(),
        );
    }
    notes
}

fn ending(found: &Measurements<'_>, result: &RunResult) -> ExitStatus {
    let verified = &result.verification;
    let broken = verified.lost
        + verified.duplicated
        + verified.out_of_order
        + verified.damaged
        + verified.aborted_read
        > 0;
    let outcome = |name: &str| result.objectives.iter().any(|o| o.outcome == name);
    // At the end no broker told where its partitions end: it is gone.
    let gone = found.sampler.errors > 0
        && found.sampler.last().is_none_or(|last| last.at < found.window.end())
        && !result.invalid.is_empty();
    if found.cut == Some(AbortReason::Interrupted) {
        ExitStatus::Interrupted
    } else if found.args.consumer_count() > 0 && broken {
        ExitStatus::RecordsLostOrRepeated
    } else if !found.lost.is_empty() {
        ExitStatus::OwnFailure
    } else if gone || found.cut.is_some() {
        ExitStatus::Unreachable
    } else if !result.invalid.is_empty() {
        ExitStatus::Invalid
    } else if outcome("FAIL") {
        ExitStatus::ObjectiveMissed
    } else if outcome("INCONCLUSIVE") {
        ExitStatus::Inconclusive
    } else {
        ExitStatus::Fine
    }
}
