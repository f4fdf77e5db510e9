//! Decides which options of a single loadgen run `loadgen plan` applies, ignores with a warning, or
//! rejects.

use super::args::PlanArgs;
use super::measured::Measured;
use crate::load::Rate;
use crate::load::schedule::Profile;
use crate::options::applicability::ignored;
use crate::options::args::Args;
use crate::options::given::is_given;
use crate::redaction;
use clap::Args as _;
use std::mem::{replace, take};

/// Partitions of the measured topics, unless `--partitions` is set.
const MEASURED_PARTITIONS: i32 = 12;
/// The first of the rising rates that `loadgen plan` measures, in records per second, if `--rate`
/// is `max`.
const FIRST_RATE: f64 = 10_000.0;
/// The run options that do not affect a measurement, so that they also apply when `--from` reuses
/// stored measurements.
const ALWAYS_APPLIED: [&str; 7] =
    ["scenario", "workload", "driver", "output", "tag", "dry-run", "quiet"];
/// The run options that change the planned workload when `--from` reuses stored measurements, each
/// with the option of `loadgen plan` that sets the same input.
const WHAT_IF: [(&str, &str); 6] = [
    ("producers", "target-producers"),
    ("record-size", "target-record-size"),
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
        let names = if name == "copies" { &["copies", "replicas"][..] } else { &[name] };
        let is_flag = |word: &str| {
            let flag = word.split('=').next().and_then(|flag| flag.strip_prefix("--"));
            flag.is_some_and(|flag| names.contains(&flag))
        };
        let is_typed = || std::env::args_os().any(|word| is_flag(&word.to_string_lossy()));
        is_given(name) && (!self.0.iter().any(|flag| is_flag(flag)) || is_typed())
    }
}

/// Checks the options of `loadgen plan` without `--from`, drops the run options that its
/// measurements cannot use, and derives the plan's defaults from the rest.
pub(super) fn for_measuring(args: &mut PlanArgs) -> Result<(), String> {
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
        ("replay", run.replay.take().is_some(), steady),
        ("num-records", run.num_records.take().is_some(), steady),
        ("fault", !take(&mut run.fault).is_empty(), steady),
        ("backlog", take(&mut run.backlog) > 0.0, steady),
        ("cold-backlog", take(&mut run.cold_backlog) > 0.0, steady),
        ("late-groups", take(&mut run.late_groups) > 0, steady),
        ("scale-consumers", take(&mut run.scale_consumers), steady),
        ("junit", run.junit.take().is_some(), "plan exceeds the objectives on purpose"),
        ("metrics-listen", run.metrics_listen.take().is_some(), short),
        ("full-screen", take(&mut run.full_screen), short),
    ];
    dropped.iter().filter(|(_, is_set, _)| *is_set).for_each(|(name, _, why)| ignored(name, why));
    if run.rate == Rate::Max {
        run.rate = Rate::Records(FIRST_RATE);
    }
    args.target_producers = args.target_producers.or(run.producers);
    args.has_local_producers = run.rack_aware_partitioner;
    if run.replication_factor > 0 && !is_given("copies") {
        args.replicas = f64::from(run.replication_factor);
    }
    args.consumer_parallelism = args.consumer_parallelism.or(run.consumers);
    if !is_given("partitions") {
        args.run.partitions = MEASURED_PARTITIONS;
    }
    Ok(())
}

/// With `--from`, applies the run options in `WHAT_IF`, such as `--producers`, to the planned
/// workload. Warns that the run options that would need a new measurement are ignored, unless the
/// stored measurement used the same value.
pub(super) fn for_stored(
    args: &mut PlanArgs,
    measured: &Measured,
    stored: &StoredFlags,
) -> Result<(), String> {
    let command = Args::augment_args(clap::Command::new("run"));
    let options = redaction::options(&args.run);
    let is_applied = |name: &str| {
        ALWAYS_APPLIED.contains(&name)
            || WHAT_IF.iter().any(|(what_if, _)| *what_if == name)
            || options.get(name).is_some_and(|value| measured.options.get(name) == Some(value))
    };
    let names = command.get_arguments().filter_map(clap::Arg::get_long);
    for name in names.filter(|name| is_given(name) && !is_applied(name)) {
        let remedy = match name {
            "rate" => "set the planned rate with --target-rate",
            "brokers" => "use --cluster-brokers to see what a cluster of that size carries",
            _ => "omit --from to measure again",
        };
        ignored(name, &format!("--from uses stored measurements; {remedy}"));
    }
    let conflicts = |(run, own): &(&str, &str)| is_given(run) && stored.is_set_now(own);
    if let Some((run, own)) = WHAT_IF.into_iter().find(conflicts) {
        return Err(format!("with --from, --{run} and --{own} set the same input; omit one"));
    }
    apply_what_if(args, measured);
    Ok(())
}

fn apply_what_if(args: &mut PlanArgs, measured: &Measured) {
    let run = &args.run;
    if is_given("record-size") {
        args.target_record_size = Some((run.record_size.mean() + measured.key_bytes()).max(1.0));
    }
    if is_given("groups") {
        args.read_fanout = Some(f64::from(run.groups));
    }
    if let Some(consumers) = run.consumers {
        args.consumer_parallelism = Some(consumers);
        if consumers == 0 {
            args.read_fanout = Some(0.0);
        }
    }
    args.target_producers = run.producers.or(args.target_producers);
    if is_given("partitions") {
        args.target_partitions = Some(run.partitions.unsigned_abs());
    }
    if run.replication_factor > 0 {
        args.replicas = f64::from(run.replication_factor);
    }
}

fn check_tiering(args: &PlanArgs) -> Result<(), String> {
    let tiering = &args.tiering;
    let Some(local_retention) = tiering.local_retention else { return Ok(()) };
    if local_retention > args.retention {
        return Err("--local-retention exceeds --retention; set a shorter one".to_owned());
    }
    let prices =
        [tiering.price_store_gb_month, tiering.price_million_puts, tiering.price_million_gets];
    if args.currency != "USD" && prices.contains(&None) {
        return Err("--currency with --local-retention requires --price-store-gb-month, \
                    --price-million-puts and --price-million-gets, because the assumed prices \
                    are in USD"
            .to_owned());
    }
    Ok(())
}

/// Checks the inputs that apply with and without `--from`.
pub(super) fn check_inputs(args: &PlanArgs) -> Result<(), String> {
    let prices = [args.price_core_hour, args.price_disk_gb_month, args.price_cross_zone_gb];
    if args.currency != "USD" && prices.contains(&None) {
        return Err("--currency requires --price-core-hour, --price-disk-gb-month and \
                    --price-cross-zone-gb, because the assumed prices are in USD"
            .to_owned());
    }
    check_tiering(args)?;
    let other = args.instances.as_ref().filter(|catalog| catalog.currency != args.currency);
    if let Some(catalog) = other.filter(|_| args.zones > 1) {
        return Err(format!(
            "--instances has prices in {}, but cross-zone traffic is priced in {}; set --currency",
            catalog.currency, args.currency
        ));
    }
    Ok(())
}
