//! Decides which options of a single loadgen run `loadgen plan` applies, ignores with a warning, or
//! rejects.

use super::args::PlanArgs;
use super::estimate::{Estimate, TargetRate};
use super::measured::Measured;
use crate::load::schedule::Profile;
use crate::load::{Rate, Warmup};
use crate::options::applicability::ignored;
use crate::options::args::Args;
use crate::options::client_flags::CLIENT_OPTIONS;
use crate::options::given::{is_given, is_typed};
use crate::redaction;
use crate::terminal::status;
use clap::Args as _;
use std::mem::{replace, take};

/// Partitions of the measured topics, unless `--partitions` is set.
const MEASURED_PARTITIONS: i32 = 12;
/// The first of the rising rates that `loadgen plan` measures, in records per second, if `--rate`
/// is `max`.
const FIRST_RATE: f64 = 10_000.0;
/// The run options that apply without a measurement, beside `CLIENT_OPTIONS` and `WHAT_IF`.
const ALWAYS_APPLIED: [&str; 10] = [
    "scenario",
    "workload",
    "driver",
    "output",
    "tag",
    "dry-run",
    "quiet",
    "topics",
    "payload-delimiter",
    "rack-aware-partitioner",
];
/// The options that request a measurement by themselves.
const MEASURING: [&str; 10] = [
    "bootstrap-server",
    "rate",
    "max-rate",
    "duration",
    "warmup",
    "brokers",
    "data-dir",
    "broker-config",
    "assert",
    "topic",
];
/// The run options that change the planned workload, each with the option of `loadgen plan` that
/// sets the same input.
const WHAT_IF: [(&str, &str); 7] = [
    ("producers", "target-producers"),
    ("record-size", "target-record-size"),
    ("payload-file", "target-record-size"),
    ("groups", "read-fanout"),
    ("consumers", "consumer-parallelism"),
    ("partitions", "target-partitions"),
    ("replication-factor", "copies"),
];

/// The flags that `--from` read from a stored plan.json. An option that the user sets in this
/// invocation overrides them.
#[derive(Default)]
pub(super) struct StoredFlags(pub(super) Vec<String>);

impl StoredFlags {
    /// Whether the user set this option for this plan, rather than for the stored one.
    pub(super) fn is_set_now(&self, name: &str) -> bool {
        let is_stored = self.0.iter().any(|flag| flag.starts_with(&format!("--{name}=")));
        is_typed(name) || is_given(name) && !is_stored
    }
}

/// Drops the run options that a measurement cannot use.
fn for_measuring(args: &mut PlanArgs, plans_rate: bool) -> Result<(), String> {
    let run = &mut args.run;
    if run.consumer_count() == 0 || run.without_timing {
        let flag = if run.without_timing { "--without-timing" } else { "--consumers 0" };
        return Err(format!(
            "{flag} cannot be used with plan, because plan measures end-to-end latency; omit it"
        ));
    }
    let (steady, short) =
        ("plan measures steady loads of a fixed --duration", "plan consists of many short runs");
    let dropped = [
        ("rate", run.rate == Rate::Max, "plan needs a first rate, and starts at 10,000 records/s"),
        (
            "rate-profile",
            replace(&mut run.rate_profile, Profile::Constant) != Profile::Constant,
            steady,
        ),
        (
            "rate",
            !args.measure && is_typed("rate") && !plans_rate,
            "--validate runs the planned rate; limit it with --max-rate",
        ),
        ("warmup", matches!(run.warmup, Warmup::Auto), "plan needs a fixed warm-up, and uses 60 s"),
        (
            "client-rack",
            !args.measure && run.bootstrap_server.is_none() && is_given("client-rack"),
            "--validate gives embedded brokers one rack for each of --zones",
        ),
        ("replay", run.replay.take().is_some(), steady),
        ("num-records", run.num_records.take().is_some(), steady),
        ("fault", !take(&mut run.fault).is_empty(), steady),
        ("backlog", take(&mut run.backlog) > 0.0, steady),
        ("cold-backlog", take(&mut run.cold_backlog) > 0.0, steady),
        ("late-groups", take(&mut run.late_groups) > 0, steady),
        ("scale-consumers", take(&mut run.scale_consumers), steady),
        ("watch-group", run.watch_group.take().is_some(), "plan sizes brokers; use loadgen search"),
        ("junit", run.junit.take().is_some(), "plan exceeds the objectives on purpose"),
        ("metrics-listen", run.metrics_listen.take().is_some(), short),
        ("full-screen", take(&mut run.full_screen), short),
    ];
    dropped.iter().filter(|(_, is_set, _)| *is_set).for_each(|(name, _, why)| ignored(name, why));
    if run.rate == Rate::Max {
        run.rate = Rate::Records(FIRST_RATE);
    }
    // The counters of the machine are read at fixed times.
    run.warmup = Warmup::Fixed(run.warmup.longest());
    if !is_given("partitions") {
        args.run.partitions = MEASURED_PARTITIONS;
    }
    Ok(())
}

/// Warns of the run options that only a measurement applies, unless the stored one had their value.
fn warn_of_unused(args: &mut PlanArgs, measured: &Measured) {
    let (command, options) =
        (Args::augment_args(clap::Command::new("run")), redaction::options(&args.run));
    let is_min_isr = |setting: &String| setting.starts_with("min.insync.replicas=");
    let is_applied = |name: &str| {
        ALWAYS_APPLIED.contains(&name)
            || CLIENT_OPTIONS.contains(&name)
            || WHAT_IF.iter().any(|(what_if, _)| *what_if == name)
            || name == "topic-config" && args.run.topic_config.iter().all(is_min_isr)
            || options.get(name).is_some_and(|value| measured.options.get(name) == Some(value))
    };
    let names = command.get_arguments().filter_map(clap::Arg::get_long);
    for name in names.filter(|name| is_given(name) && !is_applied(name)) {
        let remedy = match name {
            "rate" => "set the planned rate with --target-rate",
            "brokers" => "fix the broker count with --target-brokers",
            _ => "add --validate to apply it",
        };
        ignored(name, &format!("this plan performs no run; {remedy}"));
        args.notes.push(format!("--{name} has no effect on this plan."));
    }
}

fn planned_partitions(run: &Args) -> u32 {
    run.partitions.unsigned_abs().saturating_mul(run.topics)
}

/// Plans the load of `--rate`, unless that is only the first rate of `--measure` or the planned rate
/// has another source. Returns whether it does.
fn apply_rate(args: &mut PlanArgs) -> bool {
    let has_source = is_given("target-rate") || args.from.is_some() || args.prometheus.is_some();
    let rate = args.run.records_per_s().filter(|_| is_given("rate") && args.run.rate != Rate::Max);
    let Some(rate) = rate.filter(|rate| *rate > 0.0 && !has_source && !args.measure) else {
        return false;
    };
    args.target_rate = TargetRate::Records(Estimate::exact(rate));
    true
}

fn apply_what_if(
    args: &mut PlanArgs,
    measured: &Measured,
    stored: &StoredFlags,
) -> Result<(), String> {
    let run = &args.run;
    for (name, own) in WHAT_IF.into_iter().filter(|(name, _)| is_given(name)) {
        match name {
            _ if stored.is_set_now(own) && args.from.is_some() => {
                return Err(format!(
                    "with --from, --{name} and --{own} set the same input; omit one"
                ));
            }
            // These describe the load with which the limits are measured.
            _ if args.measure && (stored.is_set_now(own) || name == "partitions") => {}
            _ if stored.is_set_now(own) => ignored(name, &format!("--{own} sets the same input")),
            "producers" => args.target_producers = run.producers,
            "record-size" | "payload-file" => {
                args.target_record_size = Some(run.record_bytes().max(1.0))
            }
            "groups" => args.read_fanout = Some(f64::from(run.groups)),
            "consumers" if run.consumers == Some(0) => args.read_fanout = Some(0.0),
            "consumers" => args.consumer_parallelism = run.consumers,
            "partitions" => args.target_partitions = Some(planned_partitions(run)),
            _ if run.replication_factor > 0 => {
                args.replicas = Some(f64::from(run.replication_factor))
            }
            _ => {}
        }
    }
    if !measured.runs.is_empty() {
        args.target_record_size.get_or_insert(measured.shape.record_bytes);
        args.read_fanout.get_or_insert(measured.shape.groups);
        args.software.get_or_insert(measured.software());
    }
    Ok(())
}

/// Decides whether the plan measures, and applies, warns of or refuses each run option.
pub(super) fn apply(
    args: &mut PlanArgs,
    measured: &Measured,
    stored: &StoredFlags,
) -> Result<(), String> {
    if args.store.local_retention.is_some_and(|local| local > args.retention) {
        return Err("--local-retention exceeds --retention; set a shorter one".to_owned());
    }
    if args.run.rack_aware_partitioner && args.rack_aware_producers == Some(false) {
        if stored.is_set_now("rack-aware-producers") && is_typed("rack-aware-partitioner") {
            return Err(
                "--rack-aware-partitioner contradicts --rack-aware-producers=false; omit one"
                    .to_owned(),
            );
        }
        args.run.rack_aware_partitioner = is_typed("rack-aware-partitioner");
        args.rack_aware_producers = Some(args.run.rack_aware_partitioner);
    }
    if args.rack_aware_producers == Some(true) && !args.run.partitioner().is_sticky() {
        return Err("--rack-aware-producers needs records without keys and a sticky --partitioner; set it to false".to_owned());
    }
    if args.run.rack_aware_partitioner && args.run.bootstrap_server.is_none() {
        args.run.client_rack.get_or_insert_with(|| "zone-0".to_owned());
    }
    args.run.check()?;
    let currency = stored.0.iter().find_map(|flag| flag.strip_prefix("--currency="));
    let has_prices = stored.0.iter().any(|flag| flag.starts_with("--price-"));
    if let Some(old) = currency.filter(|old| has_prices && *old != args.currency) {
        args.notes.push(format!(
            "The stored prices are in {old}, and are not converted. Set each one again."
        ));
    }
    let plans_rate = apply_rate(args);
    let external = args.run.bootstrap_server.as_ref().map(|_| MEASURING[0]);
    let cause = external.or(MEASURING.into_iter().find(|name| is_given(name)));
    if let Some(name) = cause.filter(|_| args.from.is_none() && !args.validate && !args.measure) {
        status!(
            "loadgen: --{name} describes a run, so measurements follow the prediction; use --target-rate and --target-brokers to only predict"
        );
        args.measure = true;
    }
    args.validate |= args.measure;
    apply_what_if(args, measured, stored)?;
    if plans_rate && is_typed("partitions") && args.target_partitions.is_none() {
        args.target_partitions = Some(planned_partitions(&args.run));
        args.has_measured_partitions = true;
    }
    if args.validate {
        return for_measuring(args, plans_rate);
    }
    warn_of_unused(args, measured);
    let unused = ["max-rate", "warmup-runs"].into_iter().find(|name| is_given(name));
    unused.map_or(Ok(()), |name| Err(format!("with --from, --{name} requires --validate")))
}
