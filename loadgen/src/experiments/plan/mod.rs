//! `loadgen plan`: the brokers, partitions and monthly cost that a workload needs.
//!
//! In: a forecast, a broker size, and measurements from runs, a stored plan.json or Prometheus.
//! Out: a plan whose first screen has the recommendation, the cost, the confidence and all
//! warnings. Never: fits the CPU model to its validation runs, or ignores an option.

mod applicability;
mod args;
mod bucket_replication;
mod cheapest;
mod costs;
mod cpu;
mod estimate;
mod format;
mod instances;
mod measure;
mod measured;
mod production;
mod report;
mod runner;
mod scale_model;
mod scaling;
mod sizing;
mod tiering;

use crate::exit::{ExitStatus, Failure};
use crate::numbers::thousands;
use crate::report::output::Output;
use crate::session::Session;
use applicability::StoredFlags;
pub(crate) use args::PlanArgs;
use cpu::CpuModel;
use format::{duration, quantity};
use measured::{Measured, best_step};
use model::text::redacted;
use runtime::clock;
use sizing::{CONFIDENCE, Planner};

/// The largest broker count that a plan may recommend. A larger result indicates a mistake in the
/// inputs.
const BROKERS_MAX: f64 = 1e6;

/// Applies or refuses every option, and reads the stored plan if there is one.
fn prepare(args: &mut PlanArgs) -> Result<(Option<Measured>, StoredFlags), String> {
    applicability::check_inputs(args)?;
    production::check(args)?;
    let Some(path) = &args.from else {
        applicability::for_measuring(args)?;
        return Ok((None, StoredFlags::default()));
    };
    let (measured, flags) = Measured::read(path)?;
    let stored = StoredFlags(flags);
    applicability::for_stored(args, &measured, &stored)?;
    Ok((Some(measured), stored))
}

pub(crate) async fn run(mut args: PlanArgs, session: Session) -> Result<ExitStatus, Failure> {
    let (measured, stored) = prepare(&mut args).map_err(Failure::usage)?;
    // Query Prometheus before measuring, so that a wrong label selector fails early.
    let production = production::query(&args, clock::unix_ms() / 1000).await;
    let production = production.map_err(Failure::unreachable)?;
    let output = Output::create(args.run.output.as_deref(), "plan")?;
    let mut measured = match measured {
        Some(measured) => measured,
        None => {
            measure::measure(&args, &session, &output).await.inspect_err(|_| output.abandon())?
        }
    };
    if let Some(production) = production {
        production.apply(&mut args, &mut measured, &stored);
    }
    write_plan(&args, &measured, &output).inspect_err(|_| output.abandon())
}

fn write_plan(
    args: &PlanArgs,
    measured: &Measured,
    output: &Output,
) -> Result<ExitStatus, Failure> {
    let knee = best_step(&measured.steps, args.objective_ms());
    let knee = knee.ok_or_else(|| measure::no_rate_meets(args, &measured.steps))?;
    let planner = Planner { args, measured, model: &CpuModel::of(measured), knee, tier: None };
    let sizing = planner.size(CONFIDENCE);
    if !(1.0..=BROKERS_MAX).contains(&sizing.brokers) {
        return Err(Failure::usage(format!(
            "the load needs more than a million brokers for its {}; check --target-rate, --growth \
             and the units of the --node options",
            sizing.binding
        )));
    }
    report::write(planner, sizing, output)
}

/// Refuses the options that [`run`] would refuse, for `--dry-run`.
pub(crate) fn check(args: &PlanArgs) -> Result<(), Failure> {
    prepare(&mut args.clone()).map(drop).map_err(Failure::usage)
}

/// Describes the runs of a plan, for `--dry-run`.
pub(crate) fn outline(args: &PlanArgs) -> String {
    let mut args = args.clone();
    let mut lines = match prepare(&mut args) {
        Err(why) => vec![("refused", why)],
        Ok((Some(measured), _)) => {
            vec![("runs", format!("none; --from has measurements of {}", measured.software()))]
        }
        Ok((None, _)) => outline_of_runs(&args),
    };
    if let Some(url) = &args.prometheus {
        let window = duration(args.prometheus_window);
        lines.push(("prometheus", format!("4 queries over {window} at {}", redacted(url))));
    }
    lines.push(("inputs", args.asked().join(" ")));
    lines.iter().map(|(name, text)| format!("{name:<11} {text}\n")).collect()
}

fn outline_of_runs(args: &PlanArgs) -> Vec<(&'static str, String)> {
    let (run, embedded) = (&args.run, runner::topology(args, None));
    let cluster = run.bootstrap_server.as_deref().map_or_else(
        || {
            let brokers = quantity(f64::from(embedded.brokers), "embedded broker");
            format!("{brokers}, replication factor {}", embedded.replication_factor)
        },
        |servers| format!("{}, after up to {} warm-up runs", redacted(servers), args.warmup_runs),
    );
    let (usual, most) = measure::run_count();
    let run_s = (run.warmup.longest() + run.duration).as_secs_f64();
    let limit = args.max_rate.map_or("no limit (see --max-rate)".to_owned(), |rate| {
        format!("a limit of {} records/s", thousands(rate))
    });
    let rates = format!(
        "from {} records/s, doubled until end-to-end p99 exceeds {}, with {limit}",
        thousands(measure::first_rate(args)),
        args.objective
    );
    let minutes = (usual as f64 * (run_s + 2.0) / 60.0).ceil();
    vec![
        ("cluster", cluster),
        ("runs", format!("about {usual} and at most {most}, of {} each", duration(run_s))),
        (
            "purpose",
            "latency ladder, CPU model, validation, replication, one partition, recommended shape"
                .to_owned(),
        ),
        ("rates", rates),
        ("time", format!("about {}", quantity(minutes, "minute"))),
    ]
}
