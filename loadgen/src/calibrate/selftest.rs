//! `loadgen selftest`: measures the generator's maximum rate on this machine and the CPU cost of
//! latency measurement, and checks that a stall of known length is reported correctly.

use crate::calibrate::accuracy;
use crate::calibrate::sink::{Sink, Stall};
use crate::exit::Failure;
use crate::numbers::thousands;
use crate::options::flags::parse_run;
use crate::report::output::{Output, pretty};
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::session::Session;
use crate::statistics::median;
use crate::verdict::gate::Verdict;
use crate::verdict::result::RunResult;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

/// The injected stall: 1 s of a 4 s run at a constant rate.
const STALL: Stall = Stall { at: Duration::from_millis(1500), duration: Duration::from_secs(1) };
const STALL_FLAGS: &str = "--rate 5000 --duration 4s --warmup 0s --partitions 4 --producers 1 \
                           --consumers 0 --acks 1 --linger-ms 1 --record-size 100";
/// The accepted ranges of p90 and p99. The stall gives a quarter of the records a latency between 0
/// and 1 s.
const STALL_P90_MS: (f64, f64) = (500.0, 750.0);
const STALL_P99_MS: (f64, f64) = (880.0, 1150.0);
const CEILING_FLAGS: &str = "--rate max --duration 4s --warmup 1s --partitions 12 --producers 1 \
                             --consumers 0 --acks 1 --linger-ms 20 --batch-size 131072";

/// `loadgen selftest`.
#[derive(clap::Args, Debug)]
pub(crate) struct SelftestArgs {
    /// Number of runs per measurement; the report shows medians. 0 runs only the stall test
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(0..=50))]
    rounds: u32,
    /// Instead, check every figure against a link with a known bandwidth, delay, stall and loss,
    /// alone and with agents. It takes about three minutes, or less for the one case that is named
    #[arg(long, value_name = "CASE", num_args = 0..=1, default_missing_value = "", conflicts_with = "rounds")]
    accuracy: Option<String>,
    /// Directory for the results
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

/// The median rate and CPU cost of the runs with one record size.
#[derive(Clone, Copy, Debug, serde::Serialize)]
struct Ceiling {
    record_bytes: u32,
    timed: bool,
    records_per_s: f64,
    cpu_s_per_million_records: f64,
    /// The records per second that one fully used core generates.
    records_per_core_s: f64,
}

async fn against_sink(
    flags: &str,
    stall: Option<Stall>,
    session: &Session,
    output: &Output,
    name: &str,
) -> Result<RunResult, Failure> {
    let fixed = ["--quiet", "--topic=sink", "--keep-topic"];
    let mut run = parse_run(flags.split_whitespace().chain(fixed).map(Into::into))?;
    let sink = Sink::start(run.partitions, stall).map_err(Failure::unreachable)?;
    run.bootstrap_server = Some(sink.address().to_owned());
    run.broker_pid = Some(sink.pid().into());
    let dir = output.subdirectory(name)?;
    let target = Target::of(&run)?;
    execute(&run, &target, session, &dir).await
}

/// Computes the medians for each configuration that has at least one run.
fn ceilings_of(measured: &[(u32, bool, Vec<RunResult>)]) -> Vec<Ceiling> {
    measured
        .iter()
        .filter(|(.., results)| !results.is_empty())
        .map(|(record_bytes, timed, results)| {
            let of = |value: fn(&RunResult) -> f64| {
                median(&results.iter().map(value).collect::<Vec<_>>())
            };
            let cost =
                of(|r| r.resources.loadgen.cpu_s_per_million_records.unwrap_or(f64::INFINITY));
            Ceiling {
                record_bytes: *record_bytes,
                timed: *timed,
                records_per_s: of(|r| r.throughput.acknowledged_per_s),
                cpu_s_per_million_records: cost,
                records_per_core_s: 1e6 / cost.max(1e-9),
            }
        })
        .collect()
}

pub(crate) async fn run(args: SelftestArgs, session: Session) -> Result<Verdict, Failure> {
    let output = Output::create(args.output.as_deref(), "selftest")?;
    match &args.accuracy {
        Some(only) => {
            accuracy::run(only, &session, &output).await.inspect_err(|_| output.abandon())
        }
        None => speed(&args, session, &output).await,
    }
}

async fn speed(args: &SelftestArgs, session: Session, output: &Output) -> Result<Verdict, Failure> {
    let mut ceilings: Vec<(u32, bool, Vec<RunResult>)> =
        vec![(100, true, vec![]), (100, false, vec![]), (1024, true, vec![])];
    for round in 0..args.rounds {
        for (bytes, timed, results) in &mut ceilings {
            if session.is_interrupted() {
                return Ok(Verdict::interrupted());
            }
            let timing = if *timed { "" } else { "--without-timing" };
            let flags = format!("{CEILING_FLAGS} --record-size {bytes} {timing}");
            let name =
                format!("{bytes}-{}-{}", if *timed { "timed" } else { "untimed" }, round + 1);
            results.push(against_sink(&flags, None, &session, output, &name).await?);
        }
    }
    let ceilings = ceilings_of(&ceilings);
    let stalled = against_sink(STALL_FLAGS, Some(STALL), &session, output, "stall").await?;
    if session.is_interrupted() {
        return Ok(Verdict::interrupted());
    }
    let (p90, p99) = (stalled.latency.produce.p90_ms, stalled.latency.produce.p99_ms);
    let within = |found: Option<f64>, (low, high): (f64, f64)| {
        found.is_some_and(|ms| low <= ms && ms <= high)
    };
    let is_accurate = within(p90, STALL_P90_MS) && within(p99, STALL_P99_MS);
    let measuring = match &ceilings[..] {
        [timed, untimed, ..] => {
            Some(timed.cpu_s_per_million_records / untimed.cpu_s_per_million_records - 1.0)
        }
        _ => None,
    };
    let mut text = String::new();
    for ceiling in ceilings.iter().filter(|ceiling| ceiling.timed) {
        text += &format!(
            "{:>5} B records: one producer thread offered {} records/s at {:.3} CPU s per million, \
             or {} records/s per core\n",
            ceiling.record_bytes,
            thousands(ceiling.records_per_s),
            ceiling.cpu_s_per_million_records,
            thousands(ceiling.records_per_core_s)
        );
    }
    text.extend(measuring.map(|share| {
        format!(
            "latency measurement uses {:.1} % of the generator's CPU with 100 B records\n",
            share * 100.0
        )
    }));
    let ms = |value: Option<f64>| value.map_or("-".to_owned(), |ms| format!("{ms:.0}"));
    text += &format!(
        "1 s stall in a 4 s run: produce p90 {} ms (expected 600), p99 {} ms (expected 960), max \
         {:.0} ms: {}\n",
        ms(p90),
        ms(p99),
        stalled.latency.produce.max_ms,
        if is_accurate { "measured correctly" } else { "MEASURED INCORRECTLY" }
    );
    let json = serde_json::json!({
        "format": "weir-loadgen-selftest", "format_version": 1,
        "commit": crate::run::environment::commit(),
        "ceilings": ceilings, "measuring_share": measuring,
        "stall": { "p90_ms": p90, "p99_ms": p99, "max_ms": stalled.latency.produce.max_ms, "honest": is_accurate },
    });
    let verdict = accuracy::verdict(is_accurate);
    output.write("selftest.json", &pretty(&verdict.add_to(json)))?;
    output.write("report.txt", &text)?;
    let _ = std::io::stdout().write_all(text.as_bytes());
    Ok(verdict)
}
