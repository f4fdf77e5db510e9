//! `loadgen compare A B`: tests whether two configurations differ, despite measurement noise.
//!
//! The unit of replication is a run, because the records of one run are correlated. Runs are
//! interleaved (A B B A), so that drift affects both sides equally. A round with a broken
//! measurement is repeated; overload and loss are results. The report shows the ratio of the
//! medians with a bootstrap interval. A difference is significant if the interval excludes 1 and a
//! rank test, corrected for multiple comparisons, agrees. A comparison of A with itself shows the
//! noise.

use crate::exit::{ExitStatus, Failure};
use crate::experiments::batch;
use crate::experiments::differences::{Compared, ROUNDS_MIN, SIGNIFICANT, UNKNOWN, compare_all};
use crate::experiments::tally::Tally;
use crate::numbers::figure;
use crate::options::applicability;
use crate::options::args::Args;
use crate::options::flags::Variant;
use crate::report::output::{Output, pretty};
use crate::report::{html, markdown, summary};
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::session::Session;
use crate::terminal::print_line;
use crate::terminal::status;
use crate::verdict::result::RunResult;
use model::text::redacted;

/// The maximum number of attempted rounds per requested round.
const ATTEMPTS_PER_ROUND: u32 = 2;

/// Options of `loadgen compare`.
#[derive(clap::Args, Debug)]
pub(crate) struct CompareArgs {
    /// Additional flags for A, in quotes, or a scenario file. Use '' for none
    #[arg(allow_hyphen_values = true)]
    a: String,
    /// Additional flags for B, in quotes, or a scenario file
    #[arg(allow_hyphen_values = true)]
    b: String,
    /// Number of interleaved runs of each side
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(2..=200), help_heading = "Comparison")]
    rounds: u32,
    /// Percentage by which B may be worse than A before it counts as a regression (exit code 6)
    #[arg(long, default_value_t = 10.0, value_parser = percentage, help_heading = "Comparison")]
    tolerance: f64,
    #[command(flatten)]
    pub(crate) run: Args,
}

fn percentage(text: &str) -> Result<f64, String> {
    let parsed = crate::load::number(text.strip_suffix('%').unwrap_or(text));
    parsed.ok_or_else(|| "expected a percentage of at least 0".to_owned())
}

pub(crate) async fn run(args: CompareArgs, session: Session) -> Result<ExitStatus, Failure> {
    let sides = [Variant::of_text(&args.run, &args.a)?, Variant::of_text(&args.run, &args.b)?];
    applicability::check_several(&args.run, &sides)?;
    if args.run.dry_run {
        let summary = format!(
            "The comparison runs each side {} times, interleaved, and repeats invalid rounds.",
            args.rounds
        );
        return batch::dry_run(&summary, ["A", "B"].map(str::to_owned).into_iter().zip(&sides));
    }
    let output = Output::create(args.run.output.as_deref(), "compare")?;
    if args.rounds < ROUNDS_MIN {
        status!(
            "{} rounds show only a tendency; a significant result requires at least {ROUNDS_MIN}",
            args.rounds
        );
    }
    let mut found: [Vec<RunResult>; 2] = [Vec::new(), Vec::new()];
    let (mut left_out, mut tally) = (0, Tally::default());
    for round in 0..(args.rounds * ATTEMPTS_PER_ROUND) as usize {
        if session.is_interrupted() || found[0].len() == args.rounds as usize {
            break;
        }
        let [mut a, mut b] = [None, None];
        for at in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let result = run_side(&args.run, &sides, at, round, &session, &output).await?;
            if !session.is_interrupted() {
                tally.count(at, &result);
            }
            *[&mut a, &mut b][at] = Some(result);
        }
        let pair = a.zip(b).filter(|_| !session.is_interrupted());
        match pair {
            Some((a, b)) if a.is_result() && b.is_result() => {
                found[0].push(a);
                found[1].push(b);
            }
            _ => left_out += 1,
        }
    }
    let runs = ["A", "B"].into_iter().zip(&found).flat_map(|(side, runs)| {
        runs.iter().zip(1..).map(move |(run, number)| (format!("{side} run {number}"), run))
    });
    batch::write_junit(&args.run, runs)?;
    let compared = compare_all(&found[0], &found[1], args.tolerance / 100.0);
    if found[0].is_empty() {
        tally.findings().iter().for_each(|finding| print_line(finding));
        let why = "no round had two valid runs; see the reports in ";
        print_line(&format!("{why}{}", output.dir().display()));
    } else {
        report(&args, &found, &compared, (left_out, tally), &output)?;
    }
    let is_regression = compared.iter().any(|line| line.regression);
    let is_unknown = compared.iter().any(|line| line.is_required && line.verdict == UNKNOWN);
    Ok(match tally.ending() {
        _ if session.is_interrupted() => ExitStatus::Interrupted,
        Some(ExitStatus::Inconclusive) | None if is_regression => ExitStatus::Regression,
        Some(ending) => ending,
        None if found[0].is_empty() => ExitStatus::Invalid,
        None if found[0].len() < args.rounds.min(ROUNDS_MIN) as usize => ExitStatus::Inconclusive,
        None if is_unknown => ExitStatus::Inconclusive,
        None => ExitStatus::Success,
    })
}

/// Performs one run of side `at` (0 for A, 1 for B).
async fn run_side(
    base: &Args,
    sides: &[Variant; 2],
    at: usize,
    round: usize,
    session: &Session,
    output: &Output,
) -> Result<RunResult, Failure> {
    let dir = output.subdirectory(&format!("{}-{:02}", ["a", "b"][at], round + 1))?;
    let target = Target::of(&sides[at].args)?;
    let result = execute(&sides[at].args, &target, session, &dir).await?;
    let line = format!(
        "round {:>2} {}: {:>10.0}/s  p99 ms: produce {}, e2e {}  {}",
        round + 1,
        ["A", "B"][at],
        result.throughput.acknowledged_per_s,
        figure(result.latency.produce.p99_ms),
        figure(result.latency.end_to_end.p99_ms),
        summary::verdict(&result)
    );
    batch::progress(base, &line);
    Ok(result)
}

/// Lists the options and topic settings in which the two sides differ.
fn differences(a: &RunResult, b: &RunResult) -> Vec<String> {
    let mut lines = Vec::new();
    for name in a.options.keys().filter(|name| *name != "seed") {
        if a.option(name) != b.option(name) {
            lines.push(format!("{name}: {} against {}", a.option(name), b.option(name)));
        }
    }
    for (name, value) in &a.topic_settings {
        let other = b.topic_settings.get(name).map_or("(unknown)", String::as_str);
        if other != value {
            lines.push(format!("topic setting {name}: {value} versus {other}"));
        }
    }
    lines
}

/// One sentence for each metric in which loadgen's own delay could hide a regression.
fn unknown(compared: &[Compared]) -> Vec<String> {
    let sentence = |line: &Compared| {
        format!(
            "loadgen's own delay could hide a regression in {}; give loadgen an idle machine or \
             --agents.",
            line.metric
        )
    };
    compared.iter().filter(|line| line.verdict == UNKNOWN).map(sentence).collect()
}

fn notes(found: &[Vec<RunResult>; 2], differ: &[String], left_out: usize) -> Vec<String> {
    let mut notes = vec![format!(
        "The comparison ran {} rounds, interleaved A B B A. A difference is significant if the \
         confidence interval excludes 1 and p < {SIGNIFICANT} after Holm's correction. A/A compares \
         A's odd and even runs to show the noise.",
        found[0].len()
    )];
    notes.push(if differ.is_empty() {
        "A and B have the same options and settings, so every difference is noise.".to_owned()
    } else {
        format!("A and B differ in: {}.", differ.join("; "))
    });
    let durable = |runs: &[RunResult]| {
        let setting = |name: &str| runs[0].topic_settings.get(name).cloned().unwrap_or_default();
        (
            runs[0].option("acks"),
            setting("flush.messages"),
            setting("flush.ms"),
            setting("weir.durability"),
        )
    };
    if durable(&found[0]) != durable(&found[1]) {
        notes.push(
            "A AND B HAVE DIFFERENT DURABILITY GUARANTEES, so they are not directly comparable."
                .to_owned(),
        );
    }
    if left_out > 0 {
        notes.push(format!(
            "{left_out} more rounds were excluded because of an invalid run; see their reports."
        ));
    }
    if found[0].len() < ROUNDS_MIN as usize {
        notes.push(format!(
            "A significant result requires at least {ROUNDS_MIN} valid rounds (--rounds)."
        ));
    }
    notes
}

fn report(
    args: &CompareArgs,
    found: &[Vec<RunResult>; 2],
    compared: &[Compared],
    (left_out, tally): (usize, Tally),
    output: &Output,
) -> Result<(), Failure> {
    let head = ["", "A", "B", "B/A", "95 %", "A/A", "p (Holm)", ""];
    let rows: Vec<Vec<String>> = compared
        .iter()
        .map(|c| {
            let [a, b] = c.upper_bounds.map(|is_bound| if is_bound { "<=" } else { "" });
            vec![
                c.metric.clone(),
                format!("{a}{:.3}", c.a),
                format!("{b}{:.3}", c.b),
                format!("{:.3}", c.ratio),
                format!("{:.3} to {:.3}", c.low, c.high),
                format!("{:.3}", c.noise),
                format!("{:.3}", c.p),
                format!("{}{}", c.verdict, if c.regression { " (regression)" } else { "" }),
            ]
        })
        .collect();
    let differ = differences(&found[0][0], &found[1][0]);
    let notes = [tally.findings(), unknown(compared), notes(found, &differ, left_out)].concat();
    let (a, b) = (redacted(&args.a), redacted(&args.b));
    let json = serde_json::json!({
        "format": "weir-loadgen-compare", "format_version": 1,
        "command": crate::run::environment::command(),
        "commit": crate::run::environment::commit(),
        "a": a, "b": b, "rounds": found[0].len(),
        "differences": differ, "rounds_left_out": left_out, "invalid_runs": tally.invalid_runs(),
        "runs": tally, "compared": compared,
    });
    output.write("compare.json", &pretty(&json))?;
    let items: String = notes
        .iter()
        .map(|note| format!("<li>{}</li>", crate::report::charts::escape(note)))
        .collect();
    let body = format!(
        "<h1>loadgen compare</h1><p class=\"lead\">A: <code>{}</code></p><p class=\"lead\">B: <code>{}</code></p>{}<ul>{items}</ul>",
        crate::report::charts::escape(&a),
        crate::report::charts::escape(&b),
        html::table(&head, &rows)
    );
    output.write("report.html", &html::page("loadgen compare", &body))?;
    let text = format!(
        "### loadgen compare\n\nA: {}, B: {}\n\n{}\n{}\n",
        markdown::code(&a),
        markdown::code(&b),
        markdown::table(&head, &rows),
        notes
            .iter()
            .map(|note| format!("- {}", markdown::escape(note)))
            .collect::<Vec<_>>()
            .join("\n")
    );
    output.write("report.md", &text)?;
    crate::report::output::show(&text, output.dir());
    Ok(())
}
