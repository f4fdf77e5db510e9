//! `loadgen sweep`: runs every combination of the given option values, in random order.

use crate::exit::{ExitStatus, Failure};
use crate::experiments::batch;
use crate::numbers::{counted, or_dash, thousands};
use crate::options::args::Args;
use crate::options::flags::{self, Variant};
use crate::options::{applicability, given};
use crate::redaction;
use crate::report::charts::{Chart, Line, lines};
use crate::report::output::{Output, pretty};
use crate::report::{csv, html, markdown};
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::session::Session;
use crate::statistics::median;
use crate::verdict::result::RunResult;
use clap::ArgAction;
use model::text::redacted;
use runtime::random::Random;
use std::str::FromStr;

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
fn combinations(vary: &[Vary]) -> Vec<Vec<(String, String)>> {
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

/// One combination of the varied option values, and the median figures of its runs.
#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct Point {
    pub(crate) values: Vec<(String, String)>,
    pub(crate) runs: usize,
    pub(crate) acknowledged_per_s: f64,
    /// The records per second that one group processed, on average over the groups.
    pub(crate) consumed_per_s: Option<f64>,
    pub(crate) mb_per_s: f64,
    pub(crate) schedule_met: f64,
    pub(crate) produce_p50_ms: Option<f64>,
    pub(crate) produce_p99_ms: Option<f64>,
    pub(crate) end_to_end_p50_ms: Option<f64>,
    pub(crate) end_to_end_p99_ms: Option<f64>,
    pub(crate) max_lag_records: Option<f64>,
    pub(crate) compression_ratio: f64,
    pub(crate) broker_cpu_s_per_million_records: Option<f64>,
    pub(crate) broker_cpu_s_per_gb: Option<f64>,
    pub(crate) loadgen_cpu_s_per_million_records: Option<f64>,
    /// Whether every run of the combination was invalid. The medians are reported anyway.
    pub(crate) is_invalid: bool,
    /// The verdict of the worst run.
    pub(crate) verdict: String,
    /// The verdict for readers, which names overload and throttling.
    #[serde(skip)]
    shown_verdict: String,
}

impl Point {
    /// Summarizes the runs of one combination of option values by their medians. It uses the runs
    /// that gave a result about the cluster, including overloaded ones, or all runs if there is no
    /// such run.
    fn of(values: Vec<(String, String)>, all: &[RunResult]) -> Self {
        let valid: Vec<RunResult> = all.iter().filter(|r| r.is_result()).cloned().collect();
        let is_invalid = all.iter().all(|run| !run.invalid.is_empty());
        let results = if valid.is_empty() { all } else { &valid };
        let middle =
            |of: &dyn Fn(&RunResult) -> f64| median(&results.iter().map(of).collect::<Vec<_>>());
        let some = |of: &dyn Fn(&RunResult) -> Option<f64>| {
            let found: Vec<f64> = results.iter().filter_map(of).collect();
            (!found.is_empty()).then(|| median(&found))
        };
        let badness = |run: &&RunResult| {
            (run.has_failed_verification(), run.exit_code, run.has_growing_lag())
        };
        let worst = results.iter().max_by_key(badness);
        Self {
            values,
            runs: results.len(),
            acknowledged_per_s: middle(&|r| r.throughput.acknowledged_per_s),
            consumed_per_s: some(&RunResult::consumed_per_group_s),
            mb_per_s: middle(&RunResult::mb_per_s),
            schedule_met: middle(&|r| r.throughput.schedule_met),
            produce_p50_ms: some(&|r| r.latency.produce.p50_ms),
            produce_p99_ms: some(&|r| r.latency.produce.p99_ms),
            end_to_end_p50_ms: some(&|r| r.latency.end_to_end.p50_ms),
            end_to_end_p99_ms: some(&|r| r.latency.end_to_end.p99_ms),
            max_lag_records: some(&|r| r.max_lag().map(|lag| lag as f64)),
            compression_ratio: middle(&|r| r.batches.compression_ratio),
            broker_cpu_s_per_million_records: some(&|r| {
                r.resources.broker.as_ref().and_then(|used| used.cpu_s_per_million_records)
            }),
            broker_cpu_s_per_gb: some(&|r| {
                r.resources.broker.as_ref().and_then(|used| used.cpu_s_per_gb)
            }),
            loadgen_cpu_s_per_million_records: some(&|r| {
                r.resources.loadgen.cpu_s_per_million_records
            }),
            is_invalid,
            verdict: worst.map(|result| result.verdict.clone()).unwrap_or_default(),
            shown_verdict: worst
                .map(crate::report::summary::verdict)
                .unwrap_or_default()
                .to_owned(),
        }
    }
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

/// Runs all combinations `repeat` times, in random order. Each run has its own embedded broker.
async fn runs_of(
    SweepArgs { vary, repeat, run: args }: &SweepArgs,
    variants: &[Variant],
    session: &Session,
    output: &Output,
) -> Result<Vec<(Vec<(String, String)>, Vec<RunResult>)>, Failure> {
    let mut order: Vec<usize> =
        (0..variants.len()).flat_map(|at| vec![at; *repeat as usize]).collect();
    let mut random = Random::new(args.seed.unwrap_or(1));
    for at in (1..order.len()).rev() {
        order.swap(at, random.below(at as u64 + 1) as usize);
    }
    batch::progress(args, &summary(variants, *repeat));
    let mut found: Vec<(Vec<(String, String)>, Vec<RunResult>)> =
        combinations(&labels(vary)).into_iter().map(|values| (values, Vec::new())).collect();
    for (done, at) in order.iter().enumerate() {
        if session.is_interrupted() {
            break;
        }
        let (values, results) = &mut found[*at];
        let name: Vec<String> = values.iter().map(|(o, v)| format!("{o}-{v}")).collect();
        let name: String = name
            .join("_")
            .chars()
            .map(|c| if c.is_alphanumeric() || "-_.".contains(c) { c } else { '-' })
            .collect();
        let dir = output.subdirectory(&format!("{name}_{}", results.len() + 1))?;
        let target = Target::of(&variants[*at].args)?;
        let result = execute(&variants[*at].args, &target, session, &dir).await?;
        let ms = |value: Option<f64>| value.map_or("-".to_owned(), |ms| format!("{ms:.2}"));
        let line = format!(
            "{:>3}/{} {:<50} {:>10}/s  p99 ms: produce {}, e2e {}  {}",
            done + 1,
            order.len(),
            name_of(values),
            thousands(result.throughput.acknowledged_per_s),
            ms(result.latency.produce.p99_ms),
            ms(result.latency.end_to_end.p99_ms),
            crate::report::summary::verdict(&result)
        );
        batch::progress(args, &line);
        results.push(result);
    }
    found.retain(|(_, results)| !results.is_empty());
    Ok(found)
}

pub(crate) async fn run(args: SweepArgs, session: Session) -> Result<ExitStatus, Failure> {
    let variants = variants(&args)?;
    if args.run.dry_run {
        let names = combinations(&labels(&args.vary)).into_iter().map(|values| name_of(&values));
        return batch::dry_run(&summary(&variants, args.repeat), names.zip(&variants));
    }
    let output = Output::create(args.run.output.as_deref(), "sweep")?;
    let found = runs_of(&args, &variants, &session, &output).await;
    let found = found.inspect_err(|_| output.abandon())?;
    let broken = found
        .iter()
        .flat_map(|(_, results)| results)
        .any(|r| ExitStatus::from_code(r.exit_code) == ExitStatus::RecordsLostOrRepeated);
    let load = found.first().map(|(_, results)| crate::report::text::load_line(&results[0]));
    let points: Vec<Point> =
        found.iter().map(|(values, results)| Point::of(values.clone(), results)).collect();
    report(&args, &points, &load.unwrap_or_default(), &output)?;
    let runs = found.iter().flat_map(|(values, results)| {
        let name = name_of(values);
        results.iter().zip(1..).map(move |(run, number)| (format!("{name} run {number}"), run))
    });
    batch::write_junit(&args.run, runs)?;
    Ok(match session.is_interrupted() {
        true => ExitStatus::Interrupted,
        false if broken => ExitStatus::RecordsLostOrRepeated,
        false => ExitStatus::Success,
    })
}

/// Formats a table as CSV. The columns after the first `text_columns` are numbers: they lose their
/// thousands separators, and a missing number is an empty cell.
fn csv_table(head: &[&str], rows: &[Vec<String>], text_columns: usize) -> String {
    let number = |cell: &String| if cell == "-" { String::new() } else { cell.replace(',', "") };
    let rows = rows.iter().map(|row| {
        let (texts, numbers) = row.split_at(text_columns);
        csv::row(texts.iter().cloned().chain(numbers.iter().map(number)))
    });
    std::iter::once(csv::row(head)).chain(rows).collect()
}

/// The table row of one combination of option values: those values, the verdict and the median
/// figures.
fn row(p: &Point) -> Vec<String> {
    let ms = |value: Option<f64>| value.map_or("-".to_owned(), |ms| format!("{ms:.3}"));
    let mut row: Vec<String> = p.values.iter().map(|(_, value)| value.clone()).collect();
    row.extend([
        p.verdict.clone(),
        thousands(p.acknowledged_per_s),
        format!("{:.1}", p.mb_per_s),
        format!("{:.1}", p.schedule_met * 100.0),
        ms(p.produce_p50_ms),
        ms(p.produce_p99_ms),
        ms(p.end_to_end_p50_ms),
        ms(p.end_to_end_p99_ms),
        or_dash(p.max_lag_records, thousands),
        format!("{:.2}", p.compression_ratio),
        ms(p.broker_cpu_s_per_million_records),
        ms(p.broker_cpu_s_per_gb),
        ms(p.loadgen_cpu_s_per_million_records),
        or_dash(p.consumed_per_s, thousands),
    ]);
    row
}

fn report(args: &SweepArgs, points: &[Point], load: &str, output: &Output) -> Result<(), Failure> {
    let mut head: Vec<&str> = args.vary.iter().map(|vary| vary.option.as_str()).collect();
    head.extend([
        "verdict",
        "acked/s",
        "MB/s",
        "met %",
        "produce p50",
        "produce p99",
        "e2e p50",
        "e2e p99",
        "max lag",
        "ratio",
        "broker CPU s/M",
        "broker CPU s/GB",
        "loadgen CPU s/M",
        "consumed/s per group",
    ]);
    let mut rows: Vec<Vec<String>> = points.iter().map(row).collect();
    output.write("sweep.csv", &csv_table(&head, &rows, args.vary.len() + 1))?;
    for (row, point) in rows.iter_mut().zip(points) {
        row[args.vary.len()].clone_from(&point.shown_verdict);
    }
    let json = serde_json::json!({
        "format": "weir-loadgen-sweep", "format_version": 1,
        "command": crate::run::environment::command(),
        "commit": crate::run::environment::commit(),
        "options": redaction::options(&args.run),
        "points": points,
    });
    output.write("sweep.json", &pretty(&json))?;
    let charts = draw(&labels(&args.vary), points);
    let body = format!(
        "<h1>loadgen sweep</h1><p class=\"lead\">{}</p><p class=\"lead\">{} combinations x {}, in \
         random order; embedded brokers start empty for each run. Values are medians, and latencies \
         are in ms.</p>{charts}{}",
        crate::report::charts::escape(load),
        points.len(),
        args.repeat,
        html::table(&head, &rows)
    );
    output.write("report.html", &html::page("loadgen sweep", &body))?;
    let text = format!(
        "### loadgen sweep\n\n{}\n\n{}",
        markdown::escape(load),
        markdown::table(&head, &rows)
    );
    output.write("report.md", &text)?;
    crate::report::output::show(&text, output.dir());
    Ok(())
}

/// Draws one chart per metric. The x axis is the first varied option, and each combination of the
/// other options is a line.
fn draw(vary: &[Vary], points: &[Point]) -> String {
    let place = |value: &str| vary[0].values.iter().position(|v| v == value).unwrap_or(0) as f64;
    let numeric = vary[0].values.iter().all(|value| crate::load::number(value).is_some());
    let x = |value: &str| {
        if numeric { crate::load::number(value).unwrap_or(0.0) } else { place(value) }
    };
    let axis = if numeric {
        vary[0].option.clone()
    } else {
        format!("{}: {}", vary[0].option, vary[0].values.join(", "))
    };
    let mut out = String::new();
    let figures: [(&str, &str, fn(&Point) -> Option<f64>); 4] = [
        ("Records acknowledged per second", "records/s", |p| Some(p.acknowledged_per_s)),
        ("End-to-end p99", "ms", |p| p.end_to_end_p99_ms),
        ("Produce p99", "ms", |p| p.produce_p99_ms),
        ("Broker CPU per million records", "s", |p| p.broker_cpu_s_per_million_records),
    ];
    for (title, unit, of) in figures {
        let mut drawn: Vec<Line> = Vec::new();
        let mut invalid = Vec::new();
        for point in points {
            let others: Vec<String> =
                point.values[1..].iter().map(|(o, v)| format!("{o}={v}")).collect();
            let name = if others.is_empty() { unit.to_owned() } else { others.join(" ") };
            let Some(value) = of(point) else { continue };
            let at = (x(&point.values[0].1), value);
            if point.is_invalid {
                invalid.push(at);
                continue;
            }
            match drawn.iter_mut().find(|line| line.name == name) {
                Some(line) => line.points.push(at),
                None => drawn.push(Line::new(name, vec![at])),
            }
        }
        drawn.iter_mut().for_each(|line| line.points.sort_by(|a, b| a.0.total_cmp(&b.0)));
        if !invalid.is_empty() {
            drawn.push(Line::new("invalid runs", invalid).dots().hollow());
        }
        if !drawn.is_empty() {
            out += &lines(&Chart::new(title, &axis, unit), &drawn);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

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
