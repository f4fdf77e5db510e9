//! Decides whether a run is valid, which side was the bottleneck, and which caveats apply.

use crate::load::emulation::Emulation;
use crate::options::args::{Acks, Args};
use crate::run::accounting::keeping_up::ACHIEVED_MIN;
use crate::run::accounting::waits::{BRIEF_STALL_S, SHORT_S};
use crate::run::limits::Limited;
use crate::run::measurements::{AbortReason, Consumed, Measurements};
use crate::verdict::assertions::Assertion;
use crate::verdict::not_verified::NotVerified;
use crate::verdict::reason::{Cause, Reason};
use crate::verdict::result::{FaultFound, Lag, Verification};
use crate::workers::producer::ProducerOutcome;

/// A consumer that spends this fraction of the measurement in `--consumer-delay` is slow on purpose.
const BUSY_ON_PURPOSE: f64 = 0.5;
/// After reading a backlog, groups get as long again, and this many seconds, for the remaining lag.
const CATCH_UP_S: f64 = 1.0;
/// CPU steal time above this fraction gets a note.
pub(crate) const STOLEN_MAX: f64 = 0.02;
/// A fault that starts more than this number of seconds after its scheduled time causes a note in
/// the report.
const FAULT_LATE_S: f64 = 0.25;
/// A p99 delay of the generator above this fraction of the produce p99 gets a note.
const OWN_DELAY_NOTE_SHARE: f64 = 0.1;
/// Pending warm-up records distort the measurement if they exceed both this fraction of the
/// scheduled records and this many seconds of load.
const UNSETTLED_SHARE: f64 = 0.02;
const UNSETTLED_S: f64 = 0.25;
/// A clock error above this fraction of the end-to-end p50 is flagged as large.
const CLOCK_ERROR_MAX: f64 = 0.1;

/// With `acks=0` and no consumers, the rate at which the leaders received the records, as a fraction
/// of the rate at which they were sent. Socket buffers can hold several seconds of a load.
pub(super) fn delivered_share(found: &Measurements<'_>, produced: &ProducerOutcome) -> f64 {
    let delay_s = produced.delivery_delay_ns as f64 / 1e9;
    let run_s = found.monitor.warmup_s + found.window.seconds();
    if delay_s > BRIEF_STALL_S { run_s / (run_s + delay_s) } else { 1.0 }
}

/// The fraction of the scheduled rate that was acknowledged.
pub(super) fn schedule_met(found: &Measurements<'_>, produced: &ProducerOutcome) -> f64 {
    let offered = produced.sent + produced.unsent;
    if offered == 0 && found.abort.is_none() {
        // No cluster can fall behind an empty schedule. The run is invalid for another reason.
        return 1.0;
    }
    let share = |records: u64| (records as f64 / offered.max(1) as f64).min(1.0);
    if found.args.plan().is_none() {
        return share(produced.acked_in_window);
    }
    let share = |records: u64| share(records).min(delivered_share(found, produced));
    let history = &found.monitor.accounting.history;
    let window = history.scheduled_part(found.window);
    let is_brief = window.seconds() < SHORT_S || found.args.num_records.is_some();
    if (is_brief || produced.acked == offered) && history.are_acknowledgements_level(window) {
        return share(produced.acked);
    }
    // A run with `--num-records` lasts until its last acknowledgement, but its schedule does not.
    match found.args.num_records {
        Some(_) => share(history.acknowledged_in(window)),
        None => share(produced.acked_in_window),
    }
}

/// The reason why the run did not carry its load to the consumers: the lag of a group grew, and no
/// option asked for that.
pub(super) fn consumers_behind(
    found: &Measurements<'_>,
    consumed: &Consumed,
    lag: &Lag,
    acknowledged_per_s: f64,
) -> Option<Reason> {
    let args = found.args;
    // A backlog explains a lag until the groups have read it.
    let backlog = found.backlog.as_ref().map(|one| one.read_from_s.zip(one.caught_up_s));
    let cold = found.cold_reads.as_ref().map(|one| one.read_from_s.zip(one.read_s));
    let is_unread = |read: Option<(f64, f64)>| {
        read.is_none_or(|(from_s, took_s)| {
            from_s + 2.0 * took_s + CATCH_UP_S > found.window.seconds()
        })
    };
    let pauses_groups = backlog.into_iter().chain(cold).any(is_unread) || args.scale_consumers;
    if args.plan().is_none() || found.abort.is_some() || pauses_groups {
        return None;
    }
    let is_on_purpose = |group: usize| {
        let records = consumed.busiest.get(&group).copied().unwrap_or(0);
        let busy_s = records as f64 * args.record_delay_ns(group) as f64 / 1e9;
        args.is_late(group) || busy_s >= BUSY_ON_PURPOSE * found.window.seconds()
    };
    let growing =
        lag.groups.iter().filter(|one| one.trend == "growing" && !is_on_purpose(one.group));
    let growths = growing.filter_map(|one| Some((one.group, one.growth_per_s?)));
    let (group, growth) = growths.max_by(|a, b| a.1.total_cmp(&b.1))?;
    Some(Cause::ConsumersBehind.with(format!(
        ": the lag of group {group} grew by {growth:.0} of the {acknowledged_per_s:.0} records/s \
         that were acknowledged"
    )))
}

pub(super) fn is_behind(found: &Measurements<'_>, met: f64) -> bool {
    found.args.plan().is_some() && met < ACHIEVED_MIN && found.abort.is_none()
}

/// Failed records invalidate a run, unless an objective says how many are acceptable.
fn has_failed_records(found: &Measurements<'_>, produced: &ProducerOutcome) -> bool {
    let has_objective = found.args.assert.iter().any(Assertion::limits_failures);
    produced.failed > 0 && found.abort.is_none() && !has_objective
}

/// The side that fell behind the schedule, if any: "generator" (loadgen itself) or "cluster".
pub(super) fn bottleneck(
    found: &Measurements<'_>,
    produced: &ProducerOutcome,
    limited: Option<&Limited>,
    met: f64,
    are_consumers_behind: bool,
) -> Option<String> {
    if limited.is_some_and(|limited| limited.invalidates) {
        return Some("generator".to_owned());
    }
    (is_behind(found, met) || has_failed_records(found, produced) || are_consumers_behind)
        .then(|| "cluster".to_owned())
}

/// The generator's p99 delay and the produce p99, if the delay exceeds both 1 ms and `share` of the
/// produce p99.
fn late_beyond(produced: &ProducerOutcome, share: f64) -> Option<(f64, f64)> {
    let late = produced.lateness.percentile_ms(99.0).unwrap_or(0.0);
    let whole = produced.ack.percentile_ms(99.0).unwrap_or(0.0);
    (late > (whole * share).max(1.0)).then_some((late, whole))
}

/// The number of pending warm-up records, if there were enough to distort the measurement.
fn unsettled(found: &Measurements<'_>, produced: &ProducerOutcome) -> Option<u64> {
    let offered = (produced.sent + produced.unsent) as f64;
    let drained = produced.acked_in_window as f64 - offered;
    let load_s = UNSETTLED_S + produced.pace.burst_period_s();
    let much = (offered * UNSETTLED_SHARE).max(offered / found.window.seconds() * load_s);
    let long = found.window.seconds() >= SHORT_S && found.args.num_records.is_none();
    // A falling rate also leaves fewer records in flight at the end than at the start.
    let had_queue =
        || found.monitor.accounting.history.initial_excess_s(found.window) > UNSETTLED_S;
    (produced.skipped > 0 || long && drained > much && had_queue())
        .then_some(produced.skipped + produced.acked_of_warmup)
}

/// Messages about faults that failed or were not injected in time. They make the run invalid,
/// because it did not measure the effect of these faults.
fn faults_not_injected(found: &Measurements<'_>) -> Vec<String> {
    let why = |fault: &FaultFound| {
        let is_late = fault.began_s > found.window.seconds();
        let why = fault
            .error
            .as_deref()
            .or(is_late.then_some("the measurement ended before the fault was due"));
        why.map(|why| format!("fault {}: {why}", fault.fault))
    };
    let left = found.args.fault.len() - found.faults.len();
    let left = (left > 0 && found.abort.is_none()).then(|| {
        format!(
            "{left} faults were not injected because the load ended first; use a longer --duration"
        )
    });
    found.faults.iter().filter_map(why).chain(left).collect()
}

/// Notes about faults that started late. A fault can be late because it waits until the previous
/// fault's broker has restarted and until its own target broker is known.
fn faults_injected_late(found: &Measurements<'_>) -> Vec<String> {
    let mut due: Vec<f64> = found.args.fault.iter().map(|fault| fault.at().as_secs_f64()).collect();
    due.sort_by(f64::total_cmp);
    let late = found.faults.iter().zip(due).map(|(fault, at)| (fault, fault.began_s - at));
    let reported = |(fault, late_s): (&FaultFound, f64)| {
        format!("fault {} started {late_s:.1} s late", fault.fault)
    };
    late.filter(|(_, late_s)| *late_s > FAULT_LATE_S).map(reported).collect()
}

/// Adds the reasons why data loss may have gone undetected.
fn check_loss_detection(
    found: &Measurements<'_>,
    verification: &Verification,
    invalid: &mut Vec<Reason>,
    notes: &mut Vec<String>,
) {
    if found.abort.is_some() {
        return;
    }
    if found.args.consumer_count() > 0 && !found.drain.is_complete {
        invalid.push(Cause::NotDrained.with(" within --drain-timeout, so loss is unknown"));
    }
    if let Some(why) = &found.reread.error {
        let message = format!("the partitions could not be reread, so loss is unknown: {why}");
        invalid.push(Cause::Other.with(message));
    }
    if verification.not_verified.contains_key(&NotVerified::Unconfirmed) {
        invalid.push(Cause::NotDrained.with(" with the records of acks=0, so loss is unknown"));
    }
    if let records @ 1.. = verification.undelivered {
        let message = format!("groups never received {records} records that the cluster stores");
        invalid.push(Cause::Other.with(message));
    }
    let reread = found.reread.partitions.values().filter(|_| verification.read_again);
    if let count @ 1.. = reread.filter(|stored| stored.removed(stored.absent) > 0).count() {
        notes.push(format!(
            "retention or compaction removed records from {count} partitions before the final \
             reread; these records are not counted as lost"
        ));
    }
}

/// The reason why the run is invalid if its backlog stayed smaller than `--backlog`: it did not
/// measure the requested catch-up.
fn backlog_not_reached(found: &Measurements<'_>) -> Option<String> {
    let backlog = found.backlog.as_ref().filter(|backlog| backlog.grew_s.is_none())?;
    found.abort.is_none().then(|| {
        format!(
            "the backlog reached only {:.1} of {:.1} MB, so no catch-up was measured; use a longer \
             --duration or a smaller --backlog",
            backlog.bytes / 1e6,
            backlog.wanted_bytes / 1e6
        )
    })
}

/// The reason why a run with `--cold-backlog` has no throughput of cold reads.
fn cold_reads_missed(found: &Measurements<'_>, verification: &Verification) -> Option<String> {
    let cold = found.cold_reads.as_ref().filter(|_| found.abort.is_none())?;
    let why = if verification.skipped > 0 {
        "retention deleted records of the backlog; raise retention.ms and retention.bytes"
            .to_owned()
    } else if cold.read_s.is_some() {
        return None;
    } else if cold.read_from_s.is_some() {
        "the consumers were still reading the backlog at the end; use a longer --duration"
            .to_owned()
    } else if let Some(error) = &cold.error {
        format!("the local log start offsets are unknown: {error}")
    } else {
        format!(
            "only {:.1} of {:.1} MB left the brokers' disks; use a longer --duration, or lower the \
             topic's local.retention.ms and segment.bytes",
            cold.bytes / 1e6,
            cold.wanted_bytes / 1e6
        )
    };
    Some(format!("no cold reads were measured, because {why}"))
}

/// The reason why a run of `kafka-perf e2e` is invalid if it stopped at a record that did not return.
fn round_trips_missed(found: &Measurements<'_>, consumed: &Consumed) -> Option<String> {
    let (args, count) = (found.args, consumed.e2e.count());
    let is_short = args.emulation == Some(Emulation::EndToEnd) && Some(count) < args.num_records;
    (is_short && found.abort.is_none()).then(|| {
        let timeout = args.drain_timeout;
        format!("the run ended early, because record {count} did not return within {timeout:?}")
    })
}

/// The ways in which a run departed from its schedule, with the cause before its consequence.
fn schedule_missed(
    found: &Measurements<'_>,
    produced: &ProducerOutcome,
    is_own_limit: bool,
    reached: f64,
) -> Vec<Reason> {
    let mut reasons = Vec::new();
    if reached < ACHIEVED_MIN {
        let held = if produced.held_back.count() > 0 && !is_own_limit {
            "; the producer buffers were full, so the cluster was the bottleneck"
        } else {
            ""
        };
        reasons.push(Cause::RateNotReached.with(format!(
            ": {:.1} % of the scheduled records were acknowledged during the measurement{held}",
            reached * 100.0
        )));
    }
    if let Some(records) = unsettled(found, produced) {
        // Under overload, a longer warm-up only lengthens the queue.
        let remedy = if reached < ACHIEVED_MIN { "a lower --rate" } else { "a longer --warmup" };
        reasons.push(Cause::NoSteadyState.with(format!(
            ": {records} warm-up records were pending when the measurement started; use {remedy}"
        )));
    }
    reasons
}

/// The reason why the run is invalid if the cluster ended it early.
fn aborted(found: &Measurements<'_>) -> Option<String> {
    match found.abort.as_ref()? {
        AbortReason::Unreachable(why) => {
            Some(format!("the run was aborted because the cluster is unreachable: {why}"))
        }
        AbortReason::Refused(why) => Some(format!("the cluster rejected the load: {why}")),
        AbortReason::Interrupted => None,
    }
}

/// The reasons why the run is invalid, and the caveats that apply to it.
pub(super) fn invalid_reasons_and_notes(
    found: &Measurements<'_>,
    produced: &ProducerOutcome,
    consumed: &Consumed,
    verification: &Verification,
    limited: Option<&Limited>,
    met: f64,
) -> (Vec<Reason>, Vec<String>) {
    let args = found.args;
    let (mut invalid, mut notes) = (Vec::new(), found.monitor.notes.clone());
    let planned = args.plan().is_some();
    let other = |message: String| Cause::Other.with(message);
    invalid.extend(aborted(found).map(other));
    let is_own_limit = limited.is_some_and(|limited| limited.invalidates);
    if let Some(Limited { why, .. }) = limited {
        let reason = Cause::OwnLimit.with(format!(": {why}"));
        if is_own_limit { invalid.push(reason) } else { notes.push(reason.to_string()) }
    }
    if planned && found.abort.is_none() {
        if let Some((late, whole)) =
            late_beyond(produced, OWN_DELAY_NOTE_SHARE).filter(|_| !is_own_limit)
        {
            notes.push(format!(
                "latencies include generator delay: the produce p99 of {whole:.3} ms overstates the \
                 cluster's latency by up to {late:.3} ms"
            ));
        }
        invalid.extend(schedule_missed(found, produced, is_own_limit, met));
    }
    if has_failed_records(found, produced) {
        let details = format!(": {} of {}", produced.failed, produced.sent);
        invalid.push(Cause::RecordsFailed.with(details));
    }
    for why in &found.lost_workers {
        invalid.push(other(format!("{why}; the results exclude its records")));
    }
    if produced.ack.clamped() + consumed.e2e.clamped() > 0 {
        invalid.push(Cause::Other.with("latencies above one hour were recorded as one hour"));
    }
    if produced.sent == 0 && found.abort.is_none() {
        invalid.push(Cause::NothingSent.with(" during the measurement"));
    }
    invalid.extend(round_trips_missed(found, consumed).map(other));
    notes.extend(consumed.idle_note(args));
    notes.extend(notes_on_timing(found, consumed));
    notes.extend(notes_on_records(args, produced, verification));
    invalid.extend(faults_not_injected(found).into_iter().map(other));
    invalid.extend(backlog_not_reached(found).map(other));
    invalid.extend(cold_reads_missed(found, verification).map(other));
    notes.extend(faults_injected_late(found));
    check_loss_detection(found, verification, &mut invalid, &mut notes);
    let missing = found.monitor.write_errors();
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
             to {uncertain:.3} ms{much}",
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

/// Caveats about records whose fate is unknown, or that the client itself duplicated.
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
    if args.producer_count() < args.producer_racks() {
        let note =
            "some racks have no producer, so their leaders received no records; raise --producers";
        notes.push(note.to_owned());
    }
    if args.acks == Acks::None {
        notes.push(
            "with acks=0, the broker does not confirm that it received the records".to_owned(),
        );
    }
    notes
}
