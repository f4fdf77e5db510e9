//! Measures and stores each published scenario other than the comparisons and the capacity plans.

use crate::bench::results::pages::update_readme;
use crate::bench::results::store::{Store, component};
use crate::bench::spread::{Spread, figure, thousands};
use crate::bench::{failover, restart};
use crate::support::steps::{self, Done};
use serde_json::Value;

/// The flags of the headline run.
const HEADLINE: &str = "--rate 100000 --partitions 12";
/// The default leaves many figures of Kafka above their level, which flatters Weir.
const FEATURES_WARM_UP: &str = "--warm-up=15";
const FAILOVER_KILLS: usize = 20;

fn number(json: &Value, pointer: &str) -> Result<f64, String> {
    let value = json.pointer(pointer).and_then(Value::as_f64);
    value.ok_or_else(|| format!("the result has no {pointer}"))
}

/// Stores the measurement of a component whose result is one paragraph.
fn keep_paragraph(store: &Store, name: &str, result: &str, details: &str) -> Done {
    store.keep(&component(name), name, format!("{result}\n\n{details}").trim_end())
}

pub(crate) fn headline(store: &Store) -> Done {
    let trial = "--rate 2000 --partitions 12 --warmup 1s --duration 2s";
    let flags = if store.is_trial { trial } else { HEADLINE };
    let run = store.loadgen(&format!("{flags} --quiet"), "results/default", "result.json")?;
    let latency = |name: &str| {
        let spoiled = run["latency"]["end_to_end"]["spoiled"].as_array();
        let is_bound = spoiled.is_some_and(|names| names.iter().any(|one| one == name));
        let ms = figure(number(&run, &format!("/latency/end_to_end/{name}_ms"))?);
        Ok::<_, String>(if is_bound { format!("at most {ms}") } else { ms })
    };
    let mut result = format!(
        "With `loadgen {flags}`, the broker acknowledged {} records/s of 1 KiB after fsync. \
         End-to-end latency was {} ms at p50 and {} ms at p99. The broker used {} CPU seconds per \
         million records, and {} records were lost.",
        figure(number(&run, "/throughput/acknowledged_per_s")?),
        latency("p50")?,
        latency("p99")?,
        figure(number(&run, "/resources/broker/cpu_s_per_million_records")?),
        run["verification"]["lost"],
    );
    for reason in run["invalid"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        result += &format!(" **loadgen marked the run as invalid: {reason}.**");
    }
    let report = steps::read(&store.dir("default").join("report.txt"))?;
    let summary = report[report.rfind("\nverdict: ").ok_or("report.txt has no verdict")?..].trim();
    update_readme(store, "default", &format!("```text\n{summary}\n```"))?;
    store.keep(
        "default",
        "default",
        &(result + "\n\nThe full report is [report.html](report.html)."),
    )
}

pub(crate) fn restart(store: &Store) -> Done {
    let records = if store.is_trial { 10_000 } else { restart::RECORDS };
    let Spread { median, min, max } = Spread::of(&restart::times_s(store.rounds, records)?);
    let result = format!(
        "After kill -9 with {} records of 1 KiB written with `acks=1`, the broker served its 12 \
         partitions {median:.2} s after its start (median of {} rounds, {min:.2} to {max:.2} s).",
        thousands(records),
        store.rounds
    );
    keep_paragraph(store, "restart", &result, "")
}

pub(crate) fn failover(store: &Store) -> Done {
    let result = failover::measure(1, if store.is_trial { 1 } else { FAILOVER_KILLS })?;
    keep_paragraph(store, "failover", &result, "")
}

pub(crate) fn selftest(store: &Store) -> Done {
    let flags = format!("selftest --rounds {}", if store.is_trial { 1 } else { store.rounds });
    let test = store.loadgen(&flags, "results/components/selftest", "selftest.json")?;
    let result = format!(
        "One producer thread of loadgen sent {:.1} million records/s of 100 bytes to a stub broker, \
         at {:.2} CPU seconds per million records. It reported a stall of 1 s as a p99 of {:.0} ms, \
         where the exact value is 960 ms.",
        number(&test, "/ceilings/0/records_per_s")? / 1e6,
        number(&test, "/ceilings/0/cpu_s_per_million_records")?,
        number(&test, "/stall/p99_ms")?
    );
    keep_paragraph(store, "selftest", &result, "The full report is [report.txt](report.txt).")
}

/// The output of `cargo xtask bench` with these arguments, without the lines of its steps.
fn output_of(args: &[&str]) -> Result<String, String> {
    let xtask = std::env::current_exe().map_err(|error| error.to_string())?;
    let output = steps::output(&xtask.to_string_lossy(), &[&["bench"], args].concat())?;
    let is_step_time = |line: &str| {
        let seconds = line.strip_prefix("    ").and_then(|rest| rest.strip_suffix(" s"));
        seconds.is_some_and(|seconds| seconds.parse::<f64>().is_ok())
    };
    let lines = output.lines().filter(|line| !line.starts_with("==>") && !is_step_time(line));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

/// Runs `cargo xtask bench NAME`, and stores its output. The page gets only its table.
pub(crate) fn printed(store: &Store, name: &str, introduction: &str) -> Done {
    let rounds = store.rounds.to_string();
    let trial = (store.is_trial && name == "tiered").then_some("--trial");
    let raw = output_of(&Vec::from_iter([name, "--rounds", &rounds].into_iter().chain(trial)))?;
    let table = raw.lines().filter(|line| line.starts_with('|')).collect::<Vec<_>>().join("\n");
    let page = format!("{introduction}\n\n{table}\n\n[output.txt](output.txt) has the raw output.");
    store.keep(&component(name), name, &page)?;
    steps::write(&store.dir(&component(name)).join("output.txt"), &(raw + "\n"))
}

/// Stores the report of `cargo xtask bench features`, which follows its lines of progress.
pub(crate) fn features(store: &Store) -> Done {
    let output =
        output_of(&["features", if store.is_trial { "--trial" } else { FEATURES_WARM_UP }])?;
    let (_, report) = output.split_once("\n\n").ok_or("bench features printed no report")?;
    let method = "[Benchmarks](../../../docs/internals/benchmarks.md#features) has the method.";
    store.keep(&component("features"), "features", &format!("{}\n{method}", report.trim()))
}
