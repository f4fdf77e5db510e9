//! `loadgen plan`: the cheapest cluster that carries a workload, and its monthly bill.
//!
//! `traffic`, `disk_writes` and `usage` predict what a broker uses, `design` sizes a candidate, `bill` prices it and `search`
//! picks the winner, all without I/O. `topics` adds up the topics of a scenario, `peaks` their bursts, and
//! `storage` their retention.
//! `survey` and `validation` measure a cluster on request,
//! `standing` decides what their runs prove about a design, and `conclusion` gives the verdict.

mod applicability;
mod args;
mod bill;
mod catalog;
mod classes;
mod conclusion;
mod conditions;
mod counters;
mod currency;
#[cfg(test)]
mod currency_tests;
mod design;
mod disk_writes;
mod estimate;
mod evidence;
mod format;
mod measured;
mod misses;
mod msk;
mod offers;
mod peaks;
mod production;
mod report;
mod resource;
mod runner;
mod search;
mod settings;
#[cfg(test)]
mod simulation;
mod standing;
mod storage;
mod store_limits;
mod survey;
mod tested;
#[cfg(test)]
mod tests;
mod topics;
mod traffic;
mod units;
mod usage;
mod validation;
mod workload;

use crate::exit::{ExitStatus, Failure};
use crate::options::stored_plan;
use crate::report::ending::Ending;
use crate::report::output::Output;
use crate::session::Session;
use applicability::StoredFlags;
pub(crate) use args::PlanArgs;
use conclusion::Measurement;
use conditions::Software;
use evidence::{Evidence, MODEL_VERSION};
use format::{duration, quantity};
use misses::RUNS;
use model::text::redacted;
use offers::Offers;
use production::Production;
use runner::Runner;
use runtime::clock;
use workload::Workload;

/// What a plan knows before it measures.
struct Inputs {
    evidence: Evidence,
    stored: StoredFlags,
    offers: Offers,
}

/// Applies or refuses every option, and reads the stored plan if there is one.
fn prepare(args: &mut PlanArgs) -> Result<Inputs, String> {
    production::check(args)?;
    let (mut evidence, stored) = match &args.from {
        Some(path) => (Evidence::read(path)?, StoredFlags(stored_plan::flags(path)?)),
        None => Default::default(),
    };
    args.notes.append(&mut evidence.upgrade_notes);
    currency::settle(args, &stored, evidence.catalog.take())?;
    // The runs of a plan set their own rates.
    args.scale = std::mem::replace(&mut args.run.scale, 1.0);
    topics::apply(args, &mut evidence, &stored)?;
    applicability::apply(args, &evidence.measured, &stored)?;
    if evidence.model_version < MODEL_VERSION {
        refit(args, &mut evidence);
    }
    let offers = Offers::of(args)?;
    Ok(Inputs { evidence, stored, offers })
}

/// Derives the factors of a stored plan from its measurements again, for today's usage model.
fn refit(args: &PlanArgs, evidence: &mut Evidence) {
    for (software, found) in &mut evidence.validation {
        let is_embedded = evidence.measured.embedded && *software == Software::Weir;
        validation::refit(found, *software, args.store.upload_cpu, is_embedded);
    }
    let production = Production::of_stored(&evidence.measured);
    for (software, factor) in &mut evidence.production_cpu {
        *factor =
            production.as_ref().and_then(|one| one.cpu_factor(args, *software)).unwrap_or(*factor);
    }
}

/// Shows the plan of the shipped or stored costs, because the measurements take minutes. Returns the
/// planned peak in records per second.
fn show_prediction(
    args: &PlanArgs,
    inputs: &Inputs,
    production: Option<&Production>,
    output: &Output,
) -> Result<f64, Failure> {
    let (mut args, mut evidence) = (args.clone(), inputs.evidence.clone());
    let software = *args.software.get_or_insert(Software::Weir);
    production.inspect(|production| production.apply(&mut args, &mut evidence, &inputs.stored));
    let design = evidence.question(&args, &inputs.offers, software).best();
    if let Some(design) = design {
        report::write_prediction(&args, &evidence, design, &conclusion::before_runs(), output)?;
    }
    let workload = Workload::of(&args, None);
    Ok(workload.mean.records_per_s * workload.peaks().records)
}

pub(crate) async fn run(mut args: PlanArgs, session: Session) -> Result<Ending, Failure> {
    let inputs = prepare(&mut args).map_err(Failure::usage)?;
    // Query Prometheus before measuring, so that a wrong label selector fails early.
    let production = production::query(&args, clock::unix_ms() / 1000).await;
    let production = production.map_err(Failure::unreachable)?;
    if let Some(production) =
        production.as_ref().filter(|_| args.calibrate && !inputs.stored.is_set_now("software"))
    {
        args.software = Some(production.software);
    }
    let output = Output::create(args.run.output.as_deref(), "plan")?;
    Box::pin(plan(&mut args, inputs, production, &session, &output))
        .await
        .inspect_err(|_| output.abandon())
}

async fn plan(
    args: &mut PlanArgs,
    mut inputs: Inputs,
    production: Option<Production>,
    session: &Session,
    output: &Output,
) -> Result<Ending, Failure> {
    let runner = if args.validate { Some(Runner::new(args, session, output).await?) } else { None };
    if let Some(runner) = &runner {
        args.software.get_or_insert(runner.software);
        let peak = show_prediction(args, &inputs, production.as_ref(), output)?;
        let is_warmed = args.run.bootstrap_server.is_some() && args.warmup_runs > 0;
        let is_cold = is_warmed && !survey::warm_up(runner, args, peak).await?;
        if args.measure {
            inputs.evidence.measured = survey::limits(args, runner).await?;
        }
        inputs.evidence.measured.cluster.is_cold = is_cold;
    }
    let Inputs { mut evidence, stored, offers } = inputs;
    let software = *args.software.get_or_insert(Software::Weir);
    production.inspect(|production| production.apply(args, &mut evidence, &stored));
    if let Some(runner) = &runner {
        validation::validate(args, &offers, runner, &mut evidence).await?;
    }
    let measurement =
        runner.map(|one| Measurement { software: one.software, runs: one.into_runs() });
    let question = evidence.question(args, &offers, software);
    let Some(design) = question.best() else {
        let mut failure = Failure::usage(format!(
            "no design meets this workload: {}",
            question.explain_failure()
        ));
        if question.unreachable_objective_ms().is_some() {
            failure.status = ExitStatus::ObjectiveMissed;
            let lowest = evidence.measured.lowest_p99_ms();
            failure
                .message
                .extend(lowest.map(|ms| format!(" (the lowest measured p99 was {ms:.1} ms)")));
        }
        let mut runs = measurement.iter().flat_map(|all| &all.runs);
        return Err(failure.after_runs(runs.any(|(_, result)| result.has_failed_verification())));
    };
    let verdict = conclusion::of(args, &evidence, &design, measurement.as_ref());
    report::write(args, &evidence, design, &verdict, output)?;
    let runs = measurement.iter().flat_map(|all| &all.runs);
    Ok(Ending::of(verdict, runs.map(|(name, result)| (name.clone(), &**result))))
}

/// Checks the options and describes the runs of a plan, for `--dry-run`.
pub(crate) fn outline(args: &PlanArgs) -> Result<String, Failure> {
    let mut args = args.clone();
    prepare(&mut args).map_err(Failure::usage)?;
    let mut lines = vec![("runs", "none; add --validate to measure".to_owned())];
    if args.validate {
        let (run, embedded) = (&args.run, runner::topology(&args, None));
        let brokers = quantity(f64::from(embedded.brokers), "embedded broker");
        let cluster = match &run.bootstrap_server {
            Some(servers) => {
                format!("{}, after up to {} warm-up runs", redacted(servers), args.warmup_runs)
            }
            None => format!("{brokers}, replication factor {}", embedded.replication_factor),
        };
        let limits = if args.measure { "about 15 to find the cluster's limits, and " } else { "" };
        let each = duration((run.warmup.longest() + run.duration).as_secs_f64());
        lines = vec![
            ("answer", "printed first, from the shipped or stored costs".to_owned()),
            ("cluster", cluster),
            ("runs", format!("{limits}at least {RUNS} to validate, of {each} each")),
        ];
    }
    if let Some(url) = &args.prometheus {
        let window = duration(args.prometheus_window);
        lines.push(("prometheus", format!("queries over {window} at {}", redacted(url))));
    }
    lines.push(("inputs", args.asked().join(" ")));
    Ok(lines.iter().map(|(name, text)| format!("{name:<11} {text}\n")).collect())
}
