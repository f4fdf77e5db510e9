//! The first screen of every report: the cluster, the load, the verdict and the findings behind it.

use crate::load::emulation::{BareValues, Emulation};
use crate::numbers::{counted, or_dash, rounded, thousands};
use crate::options::args::default_producers;
use crate::verdict::error_codes::has_storage_error;
use crate::verdict::reason::Cause;
use crate::verdict::result::{FaultFound, Objective, Product, RunResult, ThrottleFound};

/// Metadata is polled five times in this period, so a longer gap means that no broker responded.
const METADATA_GAP_S: f64 = 1.0;

/// A sentence about the run, such as a failure or throttling, that a report shows before its
/// figures.
pub(crate) struct Finding {
    pub(crate) text: String,
    /// Whether it describes a failure rather than a circumstance of the run.
    pub(crate) is_failure: bool,
}

/// The broker software and its version, as far as they are known.
pub(crate) fn software(result: &RunResult) -> String {
    let cluster = &result.cluster;
    let version = cluster.version.as_deref().unwrap_or("(version unknown)");
    match cluster.product {
        Some(Product::Weir) => format!("Weir {version}"),
        Some(Product::ApacheKafka) => format!("Apache Kafka {version}"),
        None if result.embedded => format!("Weir {}", result.version),
        // Earlier releases wrote "Kafka" for every cluster with a metadata.version, Weir included.
        Some(Product::Unknown) | None => "Unidentified Kafka-compatible cluster".to_owned(),
    }
}

/// The software, the number of brokers and the replication factor.
pub(crate) fn cluster(result: &RunResult) -> String {
    let brokers = match result.cluster.brokers {
        0 => String::new(),
        count => format!(", {}", counted(count as f64, "broker")),
    };
    let factor = (result.cluster.replication_factor)
        .or(result.copies.map(|observed| observed.copies))
        .or((result.cluster.brokers == 1).then_some(1));
    let factor = factor.map_or("unknown".to_owned(), |factor| factor.to_string());
    format!("{}{brokers}, replication factor {factor}", software(result))
}

/// The offered rate, such as "100,000 records/s".
pub(crate) fn rate(result: &RunResult) -> String {
    let planned: Option<f64> = result.loads.iter().map(|load| load.planned_per_s).sum();
    let scale = result.option("scale").parse().ok().filter(|by: &f64| *by != 1.0);
    match (result.loads.len(), scale) {
        (0, None) => unscaled_rate(result),
        (0, Some(by)) => format!("{} times {by}", unscaled_rate(result)),
        (loads, _) => format!(
            "{} in {}{}",
            planned.map_or("unlimited rate".to_owned(), |rate| format!(
                "{} records/s",
                thousands(rate)
            )),
            counted(loads as f64, "topic"),
            scale.map(|by| format!(" at {} times the scenario", rounded(by))).unwrap_or_default()
        ),
    }
}

fn unscaled_rate(result: &RunResult) -> String {
    let (rate, replay) = (result.option("rate"), result.option("replay"));
    match result.option("rate-profile").as_str() {
        _ if replay != "default" => {
            format!("replay of {replay} at {}x speed", result.option("replay-speed"))
        }
        _ if !result.open_loop => "unlimited rate".to_owned(),
        "constant" | "default" => match (rate.parse::<u64>(), rate.strip_suffix('B')) {
            (Ok(records), _) => format!("{} records/s", thousands(records as f64)),
            (_, Some(bytes)) => format!("{bytes} B/s"),
            _ => format!("{rate} records/s"),
        },
        profile => profile.to_owned(),
    }
}

/// Describes the workload in one line.
pub(crate) fn load_line(result: &RunResult) -> String {
    let option = |name: &str| result.option(name);
    if !result.loads.is_empty() {
        let [partitions, groups] =
            [(result.partitions.len(), "active partition"), (result.lag.groups.len(), "group")]
                .map(|(count, what)| counted(count as f64, what));
        return format!("{}, {partitions}, acks={}, {groups}", rate(result), option("acks"));
    }
    let count = |name: &str, what: &str| counted(option(name).parse().unwrap_or(1.0), what);
    let keys =
        if option("key") == "none" { String::new() } else { format!(", keys {}", option("key")) };
    let (arrivals, records) = match option("replay").as_str() {
        "default" => (
            format!(", {} arrivals", option("arrivals")),
            match option("payload-file").as_str() {
                "default" => format!("{} B records{keys}", record_size(result)),
                path if option("payload-format") == "json" => format!("records of {path}"),
                path => format!("values of {path}{keys}"),
            },
        ),
        _ => (String::new(), "recorded sizes and keys".to_owned()),
    };
    format!(
        "{}{arrivals}, {} x {}, acks={}, {records}{}, {}, {}, {}",
        rate(result),
        count("topics", "topic"),
        count("partitions", "partition"),
        option("acks"),
        uncommon_options(result),
        match option("batch-records").as_str() {
            "default" =>
                format!("linger {} ms, batch {} B", option("linger-ms"), option("batch-size")),
            records => {
                format!(
                    "batches of {} records",
                    records.parse().map_or(records.to_owned(), rounded)
                )
            }
        },
        match option("compression-type").as_str() {
            "none" => "uncompressed".to_owned(),
            // Only a result of loadgen 0.4.0 has this option.
            codec if option("batch-sizing") == "uncompressed" =>
                format!("{codec} (batch size before compression)"),
            codec => codec.to_owned(),
        },
        match client_counts(result).map(|clients| clients as f64) {
            [producers, 0.0] => format!("{}, no consumers", counted(producers, "producer")),
            [producers, consumers] => format!(
                "{}, {} of {}",
                counted(producers, "producer"),
                count("groups", "group"),
                counted(consumers, "consumer")
            ),
        },
    )
}

/// The configured size of the values. Those of `kafka-perf` can be smaller than `--record-size`.
fn record_size(result: &RunResult) -> String {
    match result.option("emulation").parse() {
        Ok(Emulation::Producer(BareValues::Sized(bytes))) => bytes.to_string(),
        Ok(Emulation::Producer(_)) => format!("{:.0}", result.throughput.record_bytes),
        _ => result.option("record-size"),
    }
}

/// The number of producers, and that of the consumers in each group. The options hold them only if
/// the user set them.
pub(super) fn client_counts(result: &RunResult) -> [usize; 2] {
    let count = |name: &str| result.option(name).parse::<usize>().ok();
    let racks = match result.option("rack-aware-partitioner").as_str() {
        "true" => result.option("client-rack").split(',').count(),
        _ => 1,
    };
    let default = default_producers(result.environment.cores, result.partitions.len(), racks);
    let producers = count("producers").unwrap_or(default);
    [producers, count("consumers").unwrap_or(producers)]
}

/// The produced records per second, and whether they were "acknowledged" or, with acks=0, "sent".
pub(super) fn produced_per_s(result: &RunResult) -> (&'static str, f64) {
    match result.throughput.sent_per_s.filter(|_| result.option("acks") == "0") {
        Some(per_s) => ("sent", per_s),
        None => ("acknowledged", result.throughput.acknowledged_per_s),
    }
}

/// The records and bytes per batch, the batches per request and the compression ratio.
pub(super) fn batch_averages(result: &RunResult) -> [String; 4] {
    let batches = &result.batches;
    let mean = |sum: u64, count: u64, decimals: usize| {
        or_dash((count > 0).then(|| sum as f64 / count as f64), |mean| format!("{mean:.decimals$}"))
    };
    [
        mean(batches.records, batches.count, 1),
        mean(batches.bytes, batches.count, 0),
        mean(batches.count, batches.requests, 1),
        or_dash((batches.count > 0).then_some(batches.compression_ratio), |by| format!("{by:.2}")),
    ]
}

/// The longest and the median consumer pause. A pause needs a received record to be measured.
pub(super) fn pauses_ms(result: &RunResult) -> [String; 2] {
    let pauses = result.verification.pauses;
    [pauses.longest_ms, pauses.median_ms]
        .map(|ms| or_dash((pauses.longest_ms > 0.0).then_some(ms), |ms| format!("{ms:.0}")))
}

/// The lost records, or `None` if no loss was found but some records were not read.
pub(super) fn lost(result: &RunResult) -> Option<u64> {
    let found = &result.verification;
    (found.complete || found.lost > 0).then_some(found.lost)
}

/// Describes the less common options, such as headers and transactions, which the one-line workload
/// description mentions only if they are set.
fn uncommon_options(result: &RunResult) -> String {
    let set = |name: &str| {
        let value = result.option(name);
        (!["default", "0", "0.0", "0s", "random"].contains(&value.as_str())).then_some(value)
    };
    let mut out = String::new();
    let mut add = |text: Option<String>| out.extend(text.map(|text| format!(", {text}")));
    add((result.option("split-topics") == "true")
        .then(|| "clients and groups split by topic".into()));
    let generated = set("payload").filter(|_| set("payload-file").is_none());
    add(generated.map(|payload| format!("payload {payload}")));
    add(set("headers").map(|count| format!("{count} headers")));
    add(set("tombstones").map(|share| format!("tombstone ratio {share}")));
    add(set("transaction-duration-ms").map(|ms| format!("transactions of {ms} ms")));
    add(set("abort-share").map(|share| format!("abort ratio {share}")));
    add(set("reconnect-every").map(|every| format!("reconnecting every {every}")));
    out
}

/// The cluster, the rate, the faults and the verdict in one line.
pub(crate) fn title(result: &RunResult) -> String {
    let faults = faults_in_brief(result).map(|faults| format!("; {faults}")).unwrap_or_default();
    format!("{}; {}{faults}: {}", cluster(result), rate(result), result.headline())
}

/// The injected faults and the longest outage, if there were faults.
pub(crate) fn faults_in_brief(result: &RunResult) -> Option<String> {
    let faults = match &result.faults[..] {
        [] => return None,
        [fault] => format!("fault {}", fault.fault),
        several => format!("{} faults", several.len()),
    };
    let outages = result
        .faults
        .iter()
        .filter_map(|fault| fault.outage_s.map(|(from, to)| (to - from, fault.outage_is_open)));
    Some(match outages.max_by(|a, b| a.0.total_cmp(&b.0)) {
        None => faults,
        Some((seconds, is_open)) => {
            let longest = if result.faults.len() > 1 { "longest " } else { "" };
            let at_least = if is_open { "at least " } else { "" };
            format!("{faults}, {longest}outage {at_least}{seconds:.2} s")
        }
    })
}

/// The sentences about the run that a report shows before its figures, with failures first.
pub(crate) fn findings(result: &RunResult) -> Vec<Finding> {
    let errors = result.measurement_errors().map(|why| format!("INVALID: {why}"));
    let failures = (verification_failure(result).into_iter())
        .chain(errors)
        .chain(shortfall(result))
        .chain(undelivered(result))
        .chain(undrained(result))
        .map(|text| Finding { text, is_failure: true });
    let circumstances = (throttling("produce", result.throttle.produce).into_iter())
        .chain(throttling("fetch", result.throttle.fetch))
        .chain(quota_limit(result))
        .chain(result.watched_group.iter().map(ToString::to_string))
        .chain(slow_consumers(result))
        .chain(idle_consumers(result))
        .chain(own_limit(result))
        .chain(generator_delay_finding(result))
        .chain(racks(result))
        .chain(not_verified(result))
        .chain(skipped(result))
        .chain(backlog(result))
        .chain(cold_reads(result))
        .chain(unidentified(result))
        .map(|text| Finding { text, is_failure: false });
    failures.chain(circumstances).collect()
}

/// The counts that fail verification, and whether a fault preceded them.
pub(crate) fn verification_failure(result: &RunResult) -> Option<String> {
    let verified = &result.verification;
    let counts = [
        (verified.lost, "lost"),
        (verified.duplicated, "duplicated"),
        (verified.out_of_order, "out of order"),
        (verified.damaged, "corrupt"),
        (verified.aborted_read, "read from aborted transactions"),
    ];
    let counts: Vec<String> = (counts.iter().filter(|(count, _)| *count > 0))
        .map(|(count, what)| format!("{} {what}", counted(*count as f64, "record")))
        .collect();
    let cause = match result.faults.len() {
        0 => "loadgen injected no fault.".to_owned(),
        count => format!(
            "loadgen injected {} into this run, with acks={}.",
            counted(count as f64, "fault"),
            result.option("acks")
        ),
    };
    (!counts.is_empty()).then(|| format!("Verification found {}. {cause}", counts.join(", ")))
}

fn shortfall(result: &RunResult) -> Option<String> {
    if !result.cluster_fell_behind() {
        return None;
    }
    let throughput = &result.throughput;
    let advice = if result.is_limited_by_quota() {
        String::new()
    } else if result.failed_records > 0 {
        format!(" {} failed; see the errors.", counted(result.failed_records as f64, "record"))
    } else if result.faults.is_empty() && !has_storage_error(&result.error_codes) {
        let flag = if result.loads.is_empty() { "--rate" } else { "--scale" };
        format!(" Lower {flag}, or run loadgen search to find the highest sustainable rate.")
    } else {
        String::new()
    };
    if result.reason(Cause::RateNotReached).is_none() {
        let is_given = !advice.is_empty() && !result.only_consumers_fell_behind();
        return is_given.then(|| advice.trim_start().to_owned());
    }
    let offered_per_s = match result.option("num-records").as_str() {
        "default" => throughput.offered_records as f64 / result.measured_s,
        // Such a run lasts longer than its schedule.
        _ => throughput.queue_growth_per_s / (1.0 - throughput.schedule_met),
    };
    Some(format!(
        "The cluster acknowledged {} of the {} records/s offered ({:.1} %), so the latencies include \
         a growing queue.{advice}",
        thousands(throughput.acknowledged_per_s),
        thousands(offered_per_s),
        throughput.schedule_met * 100.0,
    ))
}

/// The finding that loss is unverified because consumers did not catch up within `--drain-timeout`,
/// if overload or a quota explains their lag.
fn undrained(result: &RunResult) -> Option<String> {
    let reason = result.reason(Cause::NotDrained)?;
    let is_explained = !result.measurement_errors().any(|error| error == reason);
    let text = "Consumers did not catch up within --drain-timeout, so loss is unknown.";
    is_explained.then(|| text.to_owned())
}

/// The finding that the lag grew although no option asked for that, which fails the run.
fn undelivered(result: &RunResult) -> Option<String> {
    let reason = result.reason(Cause::ConsumersBehind).filter(|_| result.cluster_fell_behind())?;
    Some(format!(
        "The {reason}. If more --consumers or a larger --max-partition-fetch-bytes do not help, the \
         cluster or the network is the limit."
    ))
}

/// Whether the lag grew for a reason other than the cluster: the run has slow or late consumers, or
/// no target rate.
fn has_slow_consumers(result: &RunResult) -> bool {
    result.has_growing_lag() && result.reason(Cause::ConsumersBehind).is_none()
}

pub(super) fn slow_consumers(result: &RunResult) -> Option<String> {
    if !result.loads.is_empty() {
        let growing = result.lag.groups.iter().filter(|group| group.is_growing());
        let names = Vec::from_iter(growing.map(|group| group.label())).join(", ");
        return has_slow_consumers(result).then(|| {
            format!("These groups fell behind, so the end-to-end latencies include a growing lag: {names}.")
        });
    }
    let acknowledged = result.throughput.acknowledged_per_s;
    let growth = result.lag.groups.iter().filter_map(|group| group.growth_per_s).reduce(f64::max);
    // Results of earlier releases have only the rate of all groups together.
    let slowest = growth.map(|growth| (acknowledged - growth).max(0.0));
    let slowest =
        slowest.or(result.consumed_per_group_s()).filter(|_| has_slow_consumers(result))?;
    Some(format!(
        "The consumers fell behind: a group read {} of {} records/s, so the end-to-end latencies \
         include a growing lag.",
        thousands(slowest),
        thousands(acknowledged)
    ))
}

fn throttling(api: &str, throttle: ThrottleFound) -> Option<String> {
    (throttle.responses > 0).then(|| {
        format!(
            "The cluster throttled {} for {:.1} s, summed over connections, and at most {} ms at a time; the latencies \
             include this time.",
            counted(throttle.responses as f64, &format!("{api} request")),
            throttle.total_ms as f64 / 1e3,
            thousands(throttle.max_ms as f64)
        )
    })
}

fn quota_limit(result: &RunResult) -> Option<String> {
    let text = "A quota limited this run, not the cluster's capacity. Raise the quota of this user \
                or client ID to measure the capacity.";
    result.is_limited_by_quota().then(|| text.to_owned())
}

/// The finding that loadgen itself limited the throughput of an unthrottled run. The run stays
/// valid, because it had no schedule to keep.
fn own_limit(result: &RunResult) -> Option<String> {
    if result.own_limit.is_none() || result.reason(Cause::OwnLimit).is_some() {
        return None;
    }
    // `result.json` stores the explanation only in a note.
    let start = Cause::OwnLimit.to_string();
    let why = result.notes.iter().find_map(|note| note.strip_prefix(&start))?;
    Some(format!("loadgen limited this run, so the cluster may be faster{why}."))
}

fn generator_delay_finding(result: &RunResult) -> Option<String> {
    let latency = &result.latency;
    let lists = [("produce", &latency.produce), ("end-to-end", &latency.end_to_end)].into_iter();
    let lists = lists.filter(|(_, found)| !found.spoiled.is_empty() && result.is_result());
    let lists: Vec<_> =
        lists.map(|(name, found)| format!("{name} {}", found.spoiled.join(", "))).collect();
    (!lists.is_empty()).then(|| {
        format!(
            "loadgen's own delay is more than half of these latencies, so they are upper bounds \
             (<=): {}.",
            lists.join("; ")
        )
    })
}

fn racks(result: &RunResult) -> Option<String> {
    let racks = result.racks?;
    let mb = |bytes: u64| format!("{:.1}", bytes as f64 / 1e6);
    let fetched = match racks.fetch_bytes {
        0 => "fetches not measured".to_owned(),
        all => format!("{} of {} MB fetched", mb(racks.fetch_cross_rack_bytes), mb(all)),
    };
    Some(format!(
        "This traffic crossed racks: {} of {} MB produced, {fetched}, and {} MB of replication.",
        mb(racks.produce_cross_rack_bytes),
        mb(racks.produce_bytes),
        mb(racks.replication_cross_rack_bytes)
    ))
}

/// One sentence for each cause for which a run with consumers left records unverified.
pub(crate) fn not_verified(result: &RunResult) -> impl Iterator<Item = String> {
    let causes = result.verification.not_verified.iter().filter(|_| !result.lag.groups.is_empty());
    causes.map(|(cause, records)| {
        let (verb, records) =
            (if *records == 1 { "was" } else { "were" }, counted(*records as f64, "record"));
        format!("{records} {verb} not verified, because {}.", cause.explanation())
    })
}

/// What follows the counts of the verification if they do not cover every record.
pub(super) fn verification_caveat(result: &RunResult, incomplete: &str) -> String {
    match result.verification.not_verified.values().sum::<u64>() {
        _ if !result.verification.complete => format!(" ({incomplete})"),
        0 => String::new(),
        records => format!(" ({} not verified)", thousands(records as f64)),
    }
}

fn skipped(result: &RunResult) -> Option<String> {
    let verified = &result.verification;
    let effect = match verified.skipped {
        0 => ", which retention does not explain.".to_owned(),
        records => format!(
            " and skipped {} that retention had deleted. Skipped records do not count as lost.",
            counted(records as f64, "record")
        ),
    };
    let times = counted(verified.offset_resets as f64, "time");
    (verified.offset_resets > 0)
        .then(|| format!("Consumers reset their offset {times} after OFFSET_OUT_OF_RANGE{effect}"))
}

/// The counts of lost, duplicated, reordered and corrupt records, if any record was checked.
pub(crate) fn verification_counts(result: &RunResult) -> String {
    let found = &result.verification;
    if result.lag.groups.is_empty() {
        return "not verified".to_owned();
    }
    let caveat = verification_caveat(result, "not all read");
    let lost = or_dash(lost(result), |lost| lost.to_string());
    format!("{lost} / {} / {} / {}{caveat}", found.duplicated, found.out_of_order, found.damaged)
}

fn idle_consumers(result: &RunResult) -> Option<String> {
    let note =
        result.notes.iter().find(|note| note.contains(crate::verdict::reason::IDLE_CONSUMERS))?;
    Some(format!("{note}."))
}

/// Describes how fast the `--backlog` grew and how fast the groups caught up. Returns `None` if the
/// backlog never reached the requested size, which invalidates the run.
fn backlog(result: &RunResult) -> Option<String> {
    let backlog = result.backlog.as_ref()?;
    let growth = format!(
        "A backlog of {} ({:.1} MB) accumulated in {:.1} s.",
        counted(backlog.records as f64, "record"),
        backlog.bytes / 1e6,
        backlog.grew_s?
    );
    Some(match backlog.caught_up_s.zip(backlog.read_per_s) {
        Some((seconds, per_s)) => format!(
            "{growth} All groups caught up {seconds:.1} s later, reading {} records/s under load.",
            thousands(per_s)
        ),
        None => format!("{growth} The groups had NOT CAUGHT UP when the measurement ended."),
    })
}

/// The outcome of `--cold-backlog`. A run that did not finish reading is invalid instead.
pub(crate) fn cold_reads(result: &RunResult) -> Option<String> {
    let cold = result.cold_reads.as_ref().filter(|_| result.verification.skipped == 0)?;
    Some(format!(
        "Cold reads reached {:.1} MB/s: from second {:.1}, consumers read {:.1} MB that had left \
         the brokers' disks in {:.2} s.",
        cold.bytes_per_s? / 1e6,
        cold.read_from_s?,
        cold.bytes / 1e6,
        cold.read_s?
    ))
}

fn unidentified(result: &RunResult) -> Option<String> {
    let cluster = &result.cluster;
    let why = cluster.identification.as_ref().filter(|_| cluster.product == Some(Product::Unknown));
    why.map(|why| format!("loadgen could not identify the cluster's software, because {why}."))
}

/// An objective with its outcome and the measured value.
pub(crate) fn objective_line(objective: &Objective) -> String {
    format!("{}: {} (measured {})", objective.objective, objective.outcome, measured(objective))
}

pub(crate) fn measured(objective: &Objective) -> String {
    match objective.found {
        None => "no data".to_owned(),
        Some(value) if value.fract() == 0.0 => thousands(value),
        Some(value) => format!("{value:.3}"),
    }
}

/// The effect of each fault, followed by the leader changes and the smallest ISR.
pub(crate) fn fault_lines(result: &RunResult) -> Vec<String> {
    let has_acks = result.option("acks") != "0";
    let faults = result.faults.iter().map(|fault| fault_line(fault, has_acks));
    let replicas = result.copies.map(|seen| {
        let line = format!(
            "leaders changed {}; the smallest ISR had {} of {}",
            counted(seen.elections as f64, "time"),
            seen.in_sync_min,
            counted(seen.copies as f64, "replica")
        );
        match seen.unseen_s > METADATA_GAP_S {
            true => format!("{line}; metadata was unavailable for the last {:.1} s", seen.unseen_s),
            false => line,
        }
    });
    faults.chain(replicas).collect()
}

/// The lines about faults at the top of a report: one line per fault, or a single summary line if
/// there are many faults.
pub(crate) fn first_fault_lines(result: &RunResult) -> Vec<String> {
    match faults_in_brief(result).filter(|_| has_many_faults(result)) {
        Some(brief) => vec![format!("{brief}; each fault is listed below")],
        None => fault_lines(result),
    }
}

/// Whether a line per fault would push the figures off the first screen.
pub(crate) fn has_many_faults(result: &RunResult) -> bool {
    result.faults.len() > 4
}

fn fault_line(fault: &FaultFound, has_acks: bool) -> String {
    let at_least = if fault.outage_is_open { "at least " } else { "" };
    let outage = match fault.outage_s {
        None if has_acks => "no outage".to_owned(),
        None => "outages cannot be measured with acks=0".to_owned(),
        Some((from, to)) => {
            let what = if has_acks { "no acknowledgement" } else { "nothing could be sent" };
            format!("{what} for {at_least}{:.3} s (from {from:.3} to {to:.3} s)", to - from)
        }
    };
    let recovery = match fault.recovered_after_s {
        Some(seconds) => format!("throughput recovered to 95 % after {seconds:.3} s"),
        None => "throughput recovery was not observed".to_owned(),
    };
    let broker = fault.broker.map_or(String::new(), |id| format!(" on broker {id}"));
    format!(
        "fault {}{broker} at {:.3} to {:.3} s: {outage}; {recovery}",
        fault.fault, fault.began_s, fault.ended_s
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(result: &RunResult) -> String {
        findings(result).into_iter().map(|finding| finding.text + "\n").collect()
    }

    #[test]
    fn the_title_names_the_cluster_the_load_and_the_outage() {
        let mut result = RunResult::example();
        let fault = "kill@2s+1s".to_owned();
        result.faults.push(FaultFound { fault, outage_s: Some((2.0, 2.5)), ..Default::default() });
        assert_eq!(
            title(&result),
            "Weir 1.2.3, 3 brokers, replication factor 3; 1,000 records/s; fault kill@2s+1s, \
             outage 0.50 s: fine"
        );
    }

    #[test]
    fn load_line_names_the_numbers_of_clients_also_if_they_are_defaults() {
        let mut result = RunResult::example();
        (result.environment.cores, result.partitions) = (2, vec![Default::default(); 3]);
        assert!(load_line(&result).ends_with("2 producers, 1 group of 2 consumers"));
        result.options.extend([("producers".into(), 1.into()), ("consumers".into(), 0.into())]);
        assert!(load_line(&result).ends_with("1 producer, no consumers"));
    }

    #[test]
    fn old_result_json_parses_and_its_guessed_kafka_version_is_shown_as_unidentified() {
        let mut json = serde_json::to_value(RunResult::example()).unwrap();
        json["cluster"] =
            serde_json::json!({"brokers": 3, "software": "Kafka 4.2", "features": {}});
        let fields = json.as_object_mut().unwrap();
        fields.retain(|name, _| !["outcome", "throttle"].contains(&name.as_str()));
        let counts = json["verification"].as_object_mut().unwrap();
        counts.retain(|name, _| !["skipped", "offset_resets"].contains(&name.as_str()));
        assert_eq!(
            cluster(&serde_json::from_value(json).unwrap()),
            "Unidentified Kafka-compatible cluster, 3 brokers, replication factor unknown"
        );
    }

    #[test]
    fn overloaded_and_throttled_runs_get_different_advice_and_overload_is_not_invalid() {
        let mut result = RunResult::example();
        (result.exit_code, result.bottleneck) = (4, Some("cluster".to_owned()));
        result.invalid = vec![Cause::RateNotReached.with(""), Cause::NotDrained.with("")];
        let overloaded = texts(&result);
        assert!(overloaded.contains("Lower --rate") && overloaded.contains("loss is unknown"));
        assert!(!overloaded.contains("INVALID") && !overloaded.contains("quota"), "{overloaded}");
        result.throttle.produce = ThrottleFound { responses: 9, total_ms: 4000, max_ms: 600 };
        let throttled = texts(&result);
        assert!(throttled.contains("A quota limited") && throttled.contains("9 produce requests"));
        assert!(!throttled.contains("Lower --rate"), "{throttled}");
    }

    #[test]
    fn run_on_a_full_disk_is_not_advised_to_lower_its_rate() {
        let mut result = RunResult::example();
        (result.exit_code, result.bottleneck) = (4, Some("cluster".to_owned()));
        result.invalid = vec![Cause::RateNotReached.with("")];
        result.error_codes.insert("produce_retry.KAFKA_STORAGE_ERROR".to_owned(), 1);
        let text = texts(&result);
        assert!(text.contains("records/s offered") && !text.contains("Lower --rate"), "{text}");
    }
}
