//! `loadgen sweep`: runs every combination of the given option values, in random order.

use crate::exit::{ExitStatus, Failure};
use crate::experiments::batch;
use crate::experiments::held::Held;
use crate::experiments::sweep_conclusion::Combination;
use crate::experiments::sweep_report::Sweep;
use crate::numbers::counted;
use crate::options::args::Args;
use crate::options::flags::{self, Variant};
use crate::options::{applicability, given};
use crate::report::ending::Ending;
use crate::report::experiment::charts::Axis;
use crate::report::experiment::point::{Point, Run};
use crate::report::output::Output;
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::session::Session;
use crate::verdict::gate::Verdict;
use clap::ArgAction;
use model::text::redacted;
use runtime::random::Random;
use std::str::FromStr;

/// A file name has at most 255 bytes, and that of a run also needs its number.
const NAME_BYTES_MAX: usize = 240;

/// Options of `loadgen sweep`.
#[derive(clap::Args, Debug)]
pub(crate) struct SweepArgs {
    /// An option and its values, such as partitions=1,3,6,12. Separate values that contain commas
    /// with ';'. Repeat the flag to run every combination
    #[arg(long, required = true, value_name = "OPTION=V,V,..", help_heading = "Sweep")]
    pub(crate) vary: Vec<Vary>,
    /// Number of runs per combination; the report shows medians
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100), help_heading = "Sweep")]
    pub(crate) repeat: u32,
    #[command(flatten)]
    pub(crate) run: Args,
}

/// One `--vary` argument: an option and its values.
#[derive(Clone, Debug)]
pub(crate) struct Vary {
    pub(crate) option: String,
    pub(crate) values: Vec<String>,
}

impl FromStr for Vary {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let usage = "expected OPTION=VALUE,VALUE,.. such as partitions=1,3,6";
        let (option, values) = text.split_once('=').ok_or(usage)?;
        let separator = if values.contains(';') { ';' } else { ',' };
        let values: Vec<String> =
            values.split(separator).map(|value| value.trim().to_owned()).collect();
        if option.is_empty() || values.iter().any(String::is_empty) {
            return Err(usage.to_owned());
        }
        Ok(Self { option: option.trim_start_matches("--").to_owned(), values })
    }
}

/// The values as reports and directory names show them. Redacted values are numbered to stay
/// distinct.
fn labels(vary: &[Vary]) -> Vec<Vary> {
    let mut labels = vary.to_vec();
    for (index, value) in labels.iter_mut().flat_map(|one| one.values.iter_mut().enumerate()) {
        let label = redacted(value);
        if label != *value {
            *value = format!("{label} ({})", index + 1);
        }
    }
    labels
}

/// Returns every combination as a list of (option, value) pairs.
fn combinations(vary: &[Vary]) -> Vec<Combination> {
    let mut all = vec![Vec::new()];
    for one in vary {
        let longer = |sofar: &Vec<(String, String)>| {
            let sofar = sofar.clone();
            one.values.iter().map(move |value| {
                let mut longer = sofar.clone();
                longer.push((one.option.clone(), value.clone()));
                longer
            })
        };
        all = all.iter().flat_map(longer).collect();
    }
    all
}

/// Returns the run options for each combination of the `--vary` values. An invalid value is
/// rejected here, before the first run starts.
fn variants(args: &SweepArgs) -> Result<Vec<Variant>, Failure> {
    let command = flags::command();
    let mut varied = Vec::new();
    for Vary { option, .. } in &args.vary {
        let single =
            given::find(&command, option).filter(|arg| matches!(arg.get_action(), ArgAction::Set));
        let Some(id) = single.map(clap::Arg::get_id) else { continue };
        if varied.contains(&id) {
            return Err(Failure::usage(format!(
                "--vary {option} is given twice; list all values in one flag"
            )));
        }
        varied.push(id);
    }
    let variant = |values: &Vec<(String, String)>| {
        let flags: Vec<_> =
            values.iter().map(|(name, value)| format!("--{name}={value}")).collect();
        Variant::of_flags(&args.run, &flags)
    };
    let variants: Vec<_> =
        combinations(&args.vary).iter().map(variant).collect::<Result<_, _>>()?;
    applicability::check_several(&args.run, &variants)?;
    Ok(variants)
}

/// A combination in the form `partitions=3 acks=1`.
fn name_of(values: &[(String, String)]) -> String {
    values.iter().map(|(option, value)| format!("{option}={value}")).collect::<Vec<_>>().join(" ")
}

/// The number of runs and their approximate duration.
fn summary(variants: &[Variant], repeat: u32) -> String {
    let seconds =
        |run: &Variant| (run.args.warmup.longest() + run.args.duration).as_secs_f64() + 2.0;
    let minutes = (variants.iter().map(seconds).sum::<f64>() * f64::from(repeat) / 60.0).ceil();
    let time = match variants.iter().any(|run| run.args.num_records.is_some()) {
        true => String::new(),
        false => format!(": about {}", counted(minutes, "minute")),
    };
    format!("{} combinations x {repeat}, in random order{time}", variants.len())
}

/// The name of an unused subdirectory for the next run of a combination.
fn directory(values: &Combination, points: &[Point]) -> String {
    let name: Vec<String> =
        values.iter().map(|(option, value)| format!("{option}-{value}")).collect();
    let name = name.join("_").replace(|c: char| !c.is_alphanumeric() && !"-_.".contains(c), "-");
    let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    // Values that differ only in punctuation, or after the limit, share a name.
    let runs = points.iter().flat_map(|point| &point.runs);
    let earlier =
        runs.filter(|run| run.directory.rsplit_once('_').is_some_and(|(own, _)| own == name));
    format!("{name}_{}", earlier.count() + 1)
}

/// Runs all combinations `repeat` times, in random order, and adds each run to its point. Each run
/// has its own embedded broker.
async fn run_all(
    SweepArgs { repeat, run: args, .. }: &SweepArgs,
    variants: &[Variant],
    combinations: &[Combination],
    points: &mut [Point],
    session: &Session,
    output: &Output,
) -> Result<(), Failure> {
    let mut order: Vec<usize> =
        (0..variants.len()).flat_map(|at| vec![at; *repeat as usize]).collect();
    let mut random = Random::new(args.seed.unwrap_or(1));
    for at in (1..order.len()).rev() {
        order.swap(at, random.below(at as u64 + 1) as usize);
    }
    for (number, &at) in (1..).zip(&order) {
        if session.is_interrupted() {
            break;
        }
        let directory = directory(&combinations[at], points);
        let dir = output.subdirectory(&directory)?;
        let target = Target::of(&variants[at].args)?;
        let result = execute(&variants[at].args, &target, session, &dir).await?;
        let (name, line) = (&points[at].name, batch::run_line(&result));
        batch::progress(args, &format!("{number:>3}/{} {name:<50} {line}", order.len()));
        points[at].runs.push(Run::new(directory, result));
    }
    Ok(())
}

pub(crate) async fn run(args: SweepArgs, session: Session) -> Result<Ending, Failure> {
    let mut variants = variants(&args)?;
    let held = Held::apply(&args.run, &mut variants).await?;
    let labels = labels(&args.vary);
    let combinations = combinations(&labels);
    let names = combinations.iter().map(|values| name_of(values));
    let summary = summary(&variants, args.repeat) + &held.outline();
    if args.run.dry_run {
        return batch::dry_run(&summary, names.zip(&variants));
    }
    let output = Output::create(args.run.output.as_deref(), "sweep")?;
    summary.lines().for_each(|line| batch::progress(&args.run, line));
    let mut points: Vec<Point> = names.map(|name| Point { name, runs: Vec::new() }).collect();
    let ended = run_all(&args, &variants, &combinations, &mut points, &session, &output).await;
    let runs = || points.iter().flat_map(|point| &point.runs);
    let has_loss = runs().any(|run| run.result.has_failed_verification());
    let ended = ended.map_err(|failure| failure.after_runs(has_loss));
    let verdict = match &ended {
        Err(failure) => Verdict::of_error(failure),
        Ok(()) if session.is_interrupted() => Verdict::interrupted(),
        Ok(()) => Verdict::worst(points.iter().flat_map(Point::verdicts))
            .unwrap_or_else(|| Verdict::new(ExitStatus::Success, "Every combination passed.")),
    };
    // A run that cannot start ends the sweep, but the finished runs keep their report.
    if ended.is_ok() || runs().next().is_some() {
        let sweep = Sweep {
            base: &args.run,
            repeat: args.repeat,
            held: &held,
            axes: labels
                .iter()
                .map(|one| Axis { name: &one.option, values: &one.values })
                .collect(),
            combinations: &combinations,
            points: &points,
        };
        sweep.write(&verdict, &output)?;
    }
    ended.inspect_err(|_| output.abandon())?;
    let named = points.iter().flat_map(|Point { name, runs }| {
        runs.iter().zip(1..).map(move |(run, number)| (format!("{name} run {number}"), &run.result))
    });
    Ok(Ending::of(verdict, named))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_value_gives_a_valid_directory_name() {
        let name = directory(&vec![("id".to_owned(), "é".repeat(300))], &[]);
        assert!(name.len() <= 255 && name.ends_with("é_1"), "{name}");
    }

    #[test]
    fn every_combination_is_generated_exactly_once() {
        let vary: Vec<Vary> = ["partitions=1,3", "--acks=0,1,all", "key=none;zipf:10,1.1"]
            .iter()
            .map(|text| text.parse().unwrap())
            .collect();
        let all = combinations(&vary);
        assert_eq!(all.len(), 12);
        let mut different = all.clone();
        different.sort();
        different.dedup();
        assert_eq!(different.len(), 12);
        assert_eq!(all[1][2], ("key".to_owned(), "zipf:10,1.1".to_owned()));
        for bad in ["partitions", "partitions=", "=1,2", "a=1,,2"] {
            assert!(bad.parse::<Vary>().is_err(), "{bad}");
        }
    }
}
