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
use crate::statistics::{bootstrap, holm, mann_whitney, median};
use crate::terminal::print_line;
use crate::terminal::status;
use crate::verdict::result::{LatencyFound, RunResult};
use model::text::redacted;

/// The minimum number of rounds for a verdict. With fewer rounds, the rank test cannot reach 5 %
/// after the correction for eight metrics.
const ROUNDS_MIN: u32 = 6;
/// The maximum number of attempted rounds per requested round.
const ATTEMPTS_PER_ROUND: u32 = 2;
const SIGNIFICANT: f64 = 0.05;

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

/// A metric on which the two sides are compared.
struct Metric {
    name: &'static str,
    of: fn(&RunResult) -> Option<f64>,
    more_is_better: bool,
}

/// Returns the latency percentile with this name, such as `p99`, or `None` if it mostly measures
/// loadgen's own delay.
fn reliable_percentile(latency: &LatencyFound, name: &str) -> Option<f64> {
    latency.named().find(|(other, _)| *other == name && !latency.is_spoiled(name))?.1
}

static METRICS: [Metric; 8] = [
    Metric {
        name: "acknowledged records/s",
        of: |r| Some(r.throughput.acknowledged_per_s),
        more_is_better: true,
    },
    Metric {
        name: "produce p50 ms",
        of: |r| reliable_percentile(&r.latency.produce, "p50"),
        more_is_better: false,
    },
    Metric {
        name: "produce p99 ms",
        of: |r| reliable_percentile(&r.latency.produce, "p99"),
        more_is_better: false,
    },
    Metric {
        name: "end-to-end p50 ms",
        of: |r| reliable_percentile(&r.latency.end_to_end, "p50"),
        more_is_better: false,
    },
    Metric {
        name: "end-to-end p99 ms",
        of: |r| reliable_percentile(&r.latency.end_to_end, "p99"),
        more_is_better: false,
    },
    Metric {
        name: "end-to-end p99.9 ms",
        of: |r| reliable_percentile(&r.latency.end_to_end, "p99.9"),
        more_is_better: false,
    },
    Metric {
        name: "broker CPU s/million",
        of: |r| r.resources.broker.as_ref().and_then(|used| used.cpu_s_per_million_records),
        more_is_better: false,
    },
    Metric {
        name: "loadgen CPU s/million",
        of: |r| r.resources.loadgen.cpu_s_per_million_records,
        more_is_better: false,
    },
];

/// The comparison of one metric.
#[derive(Clone, Debug, serde::Serialize)]
struct Compared {
    metric: String,
    a: f64,
    b: f64,
    /// The ratio B / A of the medians. `low` and `high` bound its 95 % confidence interval.
    ratio: f64,
    low: f64,
    high: f64,
    /// The ratio of A's odd runs to its even runs, which shows the effect of noise alone.
    noise: f64,
    p: f64,
    /// "B better", "B worse", "~" (no significant difference) or "too few rounds".
    verdict: String,
    regression: bool,
}

/// Compares one metric, given its value in each round and the corrected p-value.
fn compare(metric: &Metric, a: &[f64], b: &[f64], tolerance: f64, p: f64) -> Compared {
    let rounds: Vec<f64> = (0..a.len()).map(|round| round as f64).collect();
    let of = |values: &[f64], drawn: &[f64]| {
        median(&drawn.iter().map(|round| values[*round as usize]).collect::<Vec<_>>())
    };
    let (low, high) = bootstrap(&rounds, 1, |drawn| of(b, drawn) / of(a, drawn));
    let ratio = median(b) / median(a);
    let [odd, even] =
        [0, 1].map(|from| a.iter().copied().skip(from).step_by(2).collect::<Vec<_>>());
    let differs = p < SIGNIFICANT && (low > 1.0 || high < 1.0);
    let worse = if metric.more_is_better { ratio < 1.0 } else { ratio > 1.0 };
    let verdict = match (a.len() < ROUNDS_MIN as usize, differs) {
        (true, _) => "too few rounds",
        (false, false) => "~",
        (false, true) if worse => "B worse",
        (false, true) => "B better",
    };
    let beyond = if metric.more_is_better { high < 1.0 - tolerance } else { low > 1.0 + tolerance };
    Compared {
        metric: metric.name.to_owned(),
        a: median(a),
        b: median(b),
        ratio,
        low,
        high,
        noise: if even.is_empty() { 1.0 } else { median(&odd) / median(&even) },
        p,
        verdict: verdict.to_owned(),
        regression: differs && beyond && a.len() >= ROUNDS_MIN as usize,
    }
}

fn compare_all(a: &[RunResult], b: &[RunResult], tolerance: f64) -> Vec<Compared> {
    // A round counts for a metric if both of its runs measured that metric.
    let values = |metric: &'static Metric| {
        let of = |run| (metric.of)(run).filter(|value| *value > 0.0);
        let (a, b): (Vec<f64>, Vec<f64>) =
            a.iter().zip(b).filter_map(|(a, b)| of(a).zip(of(b))).unzip();
        (!a.is_empty()).then_some((metric, a, b))
    };
    let found: Vec<(&Metric, Vec<f64>, Vec<f64>)> = METRICS.iter().filter_map(values).collect();
    let raw: Vec<f64> = found.iter().map(|(_, a, b)| mann_whitney(a, b)).collect();
    let corrected = holm(&raw);
    found
        .iter()
        .zip(corrected)
        .map(|((metric, a, b), p)| compare(metric, a, b, tolerance, p))
        .collect()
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
    Ok(match tally.ending() {
        _ if session.is_interrupted() => ExitStatus::Interrupted,
        Some(ExitStatus::Inconclusive) | None if is_regression => ExitStatus::Regression,
        Some(ending) => ending,
        None if found[0].is_empty() => ExitStatus::Invalid,
        None if found[0].len() < args.rounds.min(ROUNDS_MIN) as usize => ExitStatus::Inconclusive,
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
            vec![
                c.metric.clone(),
                format!("{:.3}", c.a),
                format!("{:.3}", c.b),
                format!("{:.3}", c.ratio),
                format!("{:.3} to {:.3}", c.low, c.high),
                format!("{:.3}", c.noise),
                format!("{:.3}", c.p),
                format!("{}{}", c.verdict, if c.regression { " (regression)" } else { "" }),
            ]
        })
        .collect();
    let differ = differences(&found[0][0], &found[1][0]);
    let notes = [tally.findings(), notes(found, &differ, left_out)].concat();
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

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    fn noisy(random: &mut Random, level: f64) -> f64 {
        level * (0.95 + random.below(1000) as f64 / 10_000.0)
    }

    #[test]
    fn compare_detects_real_differences_and_ignores_noise() {
        let mut random = Random::new(3);
        let (mut false_claims, mut missed) = (0, 0);
        for _ in 0..200 {
            let draw = |random: &mut Random, level: f64| -> Vec<f64> {
                (0..8).map(|_| noisy(random, level)).collect()
            };
            let (a, same, slower) =
                (draw(&mut random, 10.0), draw(&mut random, 10.0), draw(&mut random, 12.0));
            let metric = &METRICS[2];
            let verdict = |b: &[f64]| compare(metric, &a, b, 0.1, mann_whitney(&a, b));
            false_claims += u32::from(verdict(&same).verdict != "~");
            let found = verdict(&slower);
            missed += u32::from(found.verdict != "B worse");
            assert!(found.low <= found.ratio && found.ratio <= found.high);
        }
        assert!(false_claims <= 14, "{false_claims} of 200 comparisons were false positives");
        assert!(missed <= 2, "{missed} of 200 differences of 20 % were missed");
    }

    #[test]
    fn few_rounds_give_no_verdict_and_lower_throughput_is_a_regression() {
        let few = compare(&METRICS[2], &[1.0; 5], &[9.0; 5], 0.1, 0.01);
        assert_eq!(few.verdict, "too few rounds");
        let (a, b) = ([10.0, 10.1, 10.2, 10.3, 10.4, 10.5], [8.0, 8.1, 8.2, 8.3, 8.4, 8.5]);
        let slower = compare(&METRICS[0], &a, &b, 0.1, mann_whitney(&a, &b));
        assert_eq!((slower.verdict.as_str(), slower.regression), ("B worse", true));
    }
}
