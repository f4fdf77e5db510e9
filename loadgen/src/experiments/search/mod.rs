//! `loadgen search`: finds the highest rate at which a cluster meets an objective.
//!
//! The search doubles the rate until a trial fails, bisects, and then confirms the highest passing
//! rate several times. The result is an interval. A trial in which the generator was the bottleneck
//! is reported as inconclusive.

mod trial;

use crate::exit::{ExitStatus, Failure};
use crate::experiments::batch;
use crate::load::schedule::Profile;
use crate::load::{Rate, number, seconds};
use crate::numbers::{counted, records, thousands};
use crate::options::args::Args;
use crate::options::flags::Variant;
use crate::options::{applicability, given};
use crate::redaction;
use crate::report::charts::{Chart, Line, Scale, lines};
use crate::report::output::{Output, pretty};
use crate::report::{html, markdown};
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::session::Session;
use crate::verdict::result::RunResult;
use model::text::printable;
use std::time::Duration;
use trial::Trial;
pub(crate) use trial::{TrialOutcome, evaluate_trial};

/// The objective that applies if the user sets none.
const DEFAULT_OBJECTIVE: &str = "e2e.p99<=25ms";
/// The minimum number of consumer lag samples in each trial.
const LAG_SAMPLES: u32 = 20;
/// The lowest rate that the search tries, in records per second.
const RATE_MIN: f64 = 10.0;
/// The maximum number of attempts at a rate whose trials are invalid.
const ATTEMPTS_MAX: u32 = 3;

/// Options of `loadgen search`.
#[derive(clap::Args, Debug)]
pub(crate) struct SearchArgs {
    /// Initial rate in records per second
    #[arg(long, default_value = "10k", value_parser = rate, help_heading = "Search")]
    from: f64,
    /// Highest rate to try
    #[arg(long, default_value = "100M", value_parser = rate, help_heading = "Search")]
    max: f64,
    /// Stop when the passing and failing rates are within this percentage
    #[arg(long, default_value = "5%", value_parser = percent, help_heading = "Search")]
    tolerance: f64,
    /// Number of confirmation runs that the final rate must pass
    #[arg(long, default_value_t = 3, help_heading = "Search")]
    confirm: u32,
    /// Duration of each confirmation run [default: same as --duration]
    #[arg(long, value_parser = duration, help_heading = "Search")]
    confirm_duration: Option<f64>,
    #[command(flatten)]
    pub(crate) run: Args,
}

impl SearchArgs {
    /// The options of a trial at this rate.
    fn trial(&self, rate: f64, confirms: bool) -> Args {
        let mut run = self.run.clone();
        run.rate = Rate::Records(rate);
        if let Some(seconds) = self.confirm_duration.filter(|_| confirms) {
            run.duration = Duration::from_secs_f64(seconds);
        }
        if run.assert.is_empty() && run.consumer_count() > 0 {
            run.assert.push(DEFAULT_OBJECTIVE.parse().expect("an objective"));
        }
        (run.quiet, run.dry_run, run.metrics_listen) = (true, false, None);
        // Do not replay a recording, and sample the lag often enough to show its peak.
        run.replay = None;
        run.lag_interval = run.lag_interval.min(run.duration / LAG_SAMPLES);
        run
    }

    /// Checks that the trials can apply the options, and returns the first trial.
    fn check(&self) -> Result<Variant, Failure> {
        let run = &self.run;
        let has_confirmations = self.confirm > 0 && run.num_records.is_none();
        let lag_is_sparse =
            given::is_typed("lag-interval") && run.lag_interval > run.duration / LAG_SAMPLES;
        let conflicts = [
            (
                run.rate_profile != Profile::Constant,
                "search requires a constant rate; omit --rate-profile",
            ),
            (given::is_typed("from") && self.from > self.max, "--from must not exceed --max"),
            (
                run.without_timing && run.assert.is_empty() && run.consumer_count() > 0,
                "the default objective limits a latency; omit --without-timing or set --assert",
            ),
            (
                run.num_records.is_some() && !run.warmup.longest().is_zero(),
                "at higher rates the warm-up would use up --num-records; set --warmup 0s or use --duration",
            ),
        ];
        if let Some((_, why)) = conflicts.iter().find(|(applies, _)| *applies) {
            return Err(Failure::usage(*why));
        }
        applicability::unused(run, "replay", "search needs a constant rate; sweep --replay-speed");
        if self.confirm_duration.is_some() && !has_confirmations {
            let why = "there is no timed confirmation with --confirm 0 or --num-records";
            applicability::ignored("confirm-duration", why);
        }
        if lag_is_sparse {
            applicability::ignored("lag-interval", "a trial samples the lag at least 20 times");
        }
        applicability::unused(run, "rate", "search chooses the rates; set --from and --max");
        let [first, confirmation] =
            [false, true].map(|confirms| self.trial(self.from.min(self.max), confirms));
        first.check().and_then(|()| confirmation.check()).map_err(Failure::usage)?;
        let first = Variant::from(first);
        applicability::check_several(run, std::slice::from_ref(&first))?;
        Ok(first)
    }
}

fn rate(text: &str) -> Result<f64, String> {
    number(text).filter(|rate| *rate >= 1.0).ok_or_else(|| "expected records per second".to_owned())
}

fn percent(text: &str) -> Result<f64, String> {
    let value = number(text.strip_suffix('%').unwrap_or(text)).map(|percent| percent / 100.0);
    value
        .filter(|share| (0.001..=1.0).contains(share))
        .ok_or_else(|| "expected a percentage".to_owned())
}

fn duration(text: &str) -> Result<f64, String> {
    seconds(text)
        .ok()
        .filter(|s| *s > 0.0)
        .ok_or_else(|| "expected a duration, such as 30s".to_owned())
}

/// The state of the search. It performs no I/O, so tests need no cluster.
#[derive(Debug)]
struct Search {
    passes: Vec<f64>,
    /// The lowest rate that failed or could not be offered, with its outcome.
    failed: Option<(f64, TrialOutcome)>,
    tolerance: f64,
    max: f64,
    from: f64,
}

/// Rounds a rate, so that the reported rate equals the offered rate.
fn round(rate: f64) -> f64 {
    let step = if rate >= 10_000.0 { 100.0 } else { 1.0 };
    (rate / step).round() * step
}

impl Search {
    fn new(from: f64, max: f64, tolerance: f64) -> Self {
        Self { passes: Vec::new(), failed: None, tolerance, max, from: from.min(max) }
    }

    /// The highest passing rate below the lowest failed rate.
    fn passed(&self) -> Option<f64> {
        let limit = self.failed.map_or(f64::INFINITY, |(failed, _)| failed);
        self.passes.iter().copied().filter(|rate| *rate < limit).reduce(f64::max)
    }

    /// The next rate to try, or `None` if the search has finished.
    fn rate(&self) -> Option<f64> {
        match (self.passed(), self.failed) {
            (None, None) => Some(self.from),
            (Some(passed), None) if passed >= self.max => None,
            (Some(passed), None) => Some(round(passed * 2.0).min(self.max)),
            (None, Some((failed, _))) if failed <= RATE_MIN => None,
            // A lower rate would be just as inconclusive: the machine is too busy or too slow for a
            // measurement.
            (None, Some((_, TrialOutcome::Invalid | TrialOutcome::TooFew))) => None,
            (None, Some((failed, _))) => Some(round(failed / 2.0).max(RATE_MIN)),
            (Some(passed), Some((failed, _))) => {
                // Bisect at the geometric mean.
                let middle = round((passed * failed).sqrt());
                let narrow = failed / passed <= 1.0 + self.tolerance;
                (!narrow && passed < middle && middle < failed).then_some(middle)
            }
        }
    }

    fn record_outcome(&mut self, rate: f64, outcome: TrialOutcome) {
        if outcome == TrialOutcome::Pass {
            self.passes.push(rate);
            // If a rate passes above a failed rate, one of the two results is noise. The
            // confirmation runs decide.
            self.failed = self.failed.filter(|(failed, _)| *failed > rate);
        } else if self.failed.is_none_or(|(failed, _)| rate < failed) {
            self.failed = Some((rate, outcome));
        }
    }
}

struct TrialRunner<'s> {
    args: &'s SearchArgs,
    session: &'s Session,
    output: &'s Output,
    trials: Vec<Trial>,
    /// The result of each trial.
    results: Vec<RunResult>,
}

impl TrialRunner<'_> {
    /// Runs trials at `rate` until one is valid, at most `ATTEMPTS_MAX` times.
    async fn trial_with_retries(
        &mut self,
        rate: f64,
        phase: &'static str,
    ) -> Result<TrialOutcome, Failure> {
        let mut outcome = TrialOutcome::Invalid;
        for _ in 0..ATTEMPTS_MAX {
            outcome = self.trial(rate, phase).await?;
            if outcome != TrialOutcome::Invalid || self.session.is_interrupted() {
                break;
            }
        }
        Ok(outcome)
    }

    async fn trial(&mut self, rate: f64, phase: &'static str) -> Result<TrialOutcome, Failure> {
        let run = self.args.trial(rate, phase == "confirm");
        let number = self.trials.len() + 1;
        let dir = self.output.subdirectory(&format!("trial-{number:02}"))?;
        // Each trial starts its own embedded broker, so that no state carries over.
        let target = Target::of(&run)?;
        let result = execute(&run, &target, self.session, &dir).await?;
        let (reported, why) = match self.session.is_interrupted() {
            true => (TrialOutcome::Invalid, "interrupted".to_owned()),
            false => evaluate_trial(&result),
        };
        let trial = Trial {
            number,
            phase,
            rate,
            said: reported,
            why,
            achieved_per_s: result.throughput.acknowledged_per_s,
            produce_p99_ms: result.latency.produce.p99_ms,
            end_to_end_p99_ms: result.latency.end_to_end.p99_ms,
            max_lag_records: result.max_lag(),
            broker_cpu_s_per_million_records: result
                .resources
                .broker
                .as_ref()
                .and_then(|used| used.cpu_s_per_million_records),
        };
        let ms = |value: Option<f64>| value.map_or("-".to_owned(), |ms| format!("{ms:.2}"));
        let line = format!(
            "{phase:<8} {:>12}/s  {reported:?}  p99 ms: produce {}, e2e {}  lag {}  {}",
            thousands(rate),
            ms(trial.produce_p99_ms),
            ms(trial.end_to_end_p99_ms),
            records(trial.max_lag_records),
            trial.why
        );
        batch::progress(&self.args.run, &line);
        self.trials.push(trial);
        self.results.push(result);
        Ok(reported)
    }
}

pub(crate) async fn run(args: SearchArgs, session: Session) -> Result<ExitStatus, Failure> {
    let first = args.check()?;
    if args.run.dry_run {
        let summary = format!(
            "The search doubles the rate from {} up to {} records/s, bisects to within {}%, and \
             confirms the result {} times. The number of trials depends on the cluster.",
            thousands(args.from.min(args.max)),
            thousands(args.max),
            (args.tolerance * 1e4).round() / 100.0,
            args.confirm
        );
        return batch::dry_run(&summary, [("first trial".to_owned(), &first)]);
    }
    let output = Output::create(args.run.output.as_deref(), "search")?;
    let mut search = Search::new(args.from, args.max, args.tolerance);
    let mut searching = TrialRunner {
        args: &args,
        session: &session,
        output: &output,
        trials: Vec::new(),
        results: Vec::new(),
    };
    let looked = find_confirmed_rate(&mut searching, &mut search).await;
    // Write the report even if an error ended the search.
    let confirmed = looked.as_ref().ok().copied().flatten();
    report(&args, &searching, &search, confirmed, &output)?;
    // Trials above the confirmed rate fail by design, so only the deciding trial is a test result.
    let mut trials = searching.trials.iter().zip(&searching.results);
    let deciding = trials.rfind(|(trial, _)| confirmed.is_none_or(|rate| trial.rate == rate));
    let named = deciding.map(|(trial, result)| (format!("{} records/s", trial.rate), result));
    batch::write_junit(&args.run, named)?;
    looked?;
    let too_few = searching.trials.iter().any(|trial| trial.said == TrialOutcome::TooFew);
    let nothing = searching.trials.iter().all(|trial| trial.said == TrialOutcome::Invalid);
    Ok(match confirmed {
        _ if session.is_interrupted() => ExitStatus::Interrupted,
        _ if searching.results.iter().any(RunResult::has_failed_verification) => {
            ExitStatus::RecordsLostOrRepeated
        }
        Some(_) => ExitStatus::Success,
        None if too_few || nothing => ExitStatus::Inconclusive,
        None => ExitStatus::ObjectiveMissed,
    })
}

/// Runs trials that double or halve the rate, then bisect, and then repeat the highest passing
/// rate. Returns the rate that passed all of these confirmation runs, if any.
async fn find_confirmed_rate(
    searching: &mut TrialRunner<'_>,
    search: &mut Search,
) -> Result<Option<f64>, Failure> {
    let (confirm, session) = (searching.args.confirm, searching.session);
    loop {
        while let Some(rate) = search.rate() {
            let both = search.passed().is_some() && search.failed.is_some();
            let phase = if both { "bisect" } else { "bracket" };
            let outcome = searching.trial_with_retries(rate, phase).await?;
            if session.is_interrupted() {
                return Ok(None);
            }
            search.record_outcome(rate, outcome);
        }
        let Some(rate) = search.passed() else { return Ok(None) };
        let mut passes = 0;
        while passes < confirm {
            let outcome = searching.trial_with_retries(rate, "confirm").await?;
            if session.is_interrupted() {
                return Ok(None);
            }
            if outcome != TrialOutcome::Pass {
                // Continue the search below the rate that failed confirmation.
                search.record_outcome(rate, outcome);
                break;
            }
            passes += 1;
        }
        if passes >= confirm {
            return Ok(Some(rate));
        }
    }
}

fn report(
    args: &SearchArgs,
    searching: &TrialRunner<'_>,
    search: &Search,
    confirmed: Option<f64>,
    output: &Output,
) -> Result<(), Failure> {
    let trials = &searching.trials;
    let objectives: Vec<String> =
        args.trial(args.from, false).assert.iter().map(ToString::to_string).collect();
    let goal =
        if objectives.is_empty() { "the offered rate".to_owned() } else { objectives.join(", ") };
    let above = search.failed.map(|(rate, reported)| match reported {
        TrialOutcome::Invalid | TrialOutcome::TooFew => {
            format!("{}/s was inconclusive, so the cluster may sustain more", thousands(rate))
        }
        _ => format!("{}/s failed", thousands(rate)),
    });
    let headline = match confirmed {
        Some(rate) => format!(
            "{} records/s sustained ({} passed); {}",
            thousands(rate),
            counted(f64::from(args.confirm), "confirmation"),
            above.clone().unwrap_or_else(|| "no higher rate was tried".to_owned())
        ),
        None => {
            let best = search.passed().map_or("none passed".to_owned(), |rate| {
                format!("{} records/s passed", thousands(rate))
            });
            let why = trials.last().map(|trial| trial.why.as_str()).unwrap_or_default();
            format!("no rate was confirmed under {goal}; {best}; last trial: {why}")
        }
    };
    let headline =
        match searching.results.iter().filter(|run| run.has_failed_verification()).count() {
            0 => headline,
            count => {
                format!("RECORDS WERE LOST, DUPLICATED OR CORRUPT in {count} trials; {headline}")
            }
        };
    let lowest_fail = trials
        .iter()
        .filter(|t| t.said == TrialOutcome::Fail)
        .map(|t| t.rate)
        .fold(f64::INFINITY, f64::min);
    let mixed = trials.iter().any(|t| t.said == TrialOutcome::Pass && t.rate > lowest_fail);
    let note = if mixed {
        " The measurements are noisy: a rate passed although a lower one failed."
    } else {
        ""
    };
    let (head, rows) = trial_table(trials);
    let mut chart =
        Chart::new("Latency by offered rate", "records/s offered (log)", "p99 ms (log)");
    (chart.x_scale, chart.y_scale) = (Scale::Log, Scale::Log);
    let points = |reported: TrialOutcome| -> Vec<(f64, f64)> {
        let matching = trials.iter().filter(|t| t.said == reported);
        matching.filter_map(|t| Some((t.rate, t.end_to_end_p99_ms.or(t.produce_p99_ms)?))).collect()
    };
    let drawn = [
        Line::new("passed", points(TrialOutcome::Pass)).dots(),
        Line::new("failed", points(TrialOutcome::Fail)).dots(),
        Line::new("inconclusive", points(TrialOutcome::Invalid)).dots().hollow(),
    ];
    let shares: Vec<(&str, String)> = confirmed.map_or_else(Vec::new, |rate| {
        vec![
            ("records/s sustained", thousands(rate)),
            ("recommended rate (80 %)", thousands(rate * 0.8)),
            ("half of the sustained rate", thousands(rate * 0.5)),
        ]
    });
    let load = searching.results.last().map(crate::report::text::load_line).unwrap_or_default();
    let body = format!(
        "<h1>loadgen search</h1><p class=\"lead\">objective: {}; lag not growing; no data loss</p><p \
         class=\"lead\">load: {}</p>{}{}{}{}<p>Each trial's measurements are in a subdirectory. \
         Rates between the confirmed rate and the failed rate were not tested.</p>",
        crate::report::charts::escape(&goal),
        crate::report::charts::escape(&load),
        html::verdict(confirmed.is_some(), &format!("{headline}.{note}")),
        html::cards(&shares),
        lines(&chart, &drawn),
        html::table(&head, &rows)
    );
    let json = serde_json::json!({
        "format": "weir-loadgen-search", "format_version": 1,
        "command": crate::run::environment::command(),
        "commit": crate::run::environment::commit(),
        "objectives": objectives,
        "confirmed_rate": confirmed,
        "lowest_failed_rate": search.failed.map(|(rate, _)| rate),
        "bounded_by_generator": search.failed.is_some_and(|(_, reported)| reported == TrialOutcome::Invalid),
        "noisy": mixed,
        "options": redaction::options(&args.run),
        "trials": trials,
    });
    output.write("search.json", &pretty(&json))?;
    output.write("report.html", &html::page("loadgen search", &body))?;
    let summary = format!("{headline}.{note}");
    let (lead, table) = (markdown::escape(&summary), markdown::table(&head, &rows));
    output.write("report.md", &format!("### loadgen search\n\n{lead}\n\n{table}"))?;
    crate::report::output::show(&format!("{}\n", printable(&summary)), output.dir());
    Ok(())
}

/// The column headings, and one row for each trial.
fn trial_table(trials: &[Trial]) -> ([&'static str; 9], Vec<Vec<String>>) {
    let head = [
        "trial",
        "phase",
        "rate",
        "result",
        "acked/s",
        "produce p99 ms",
        "e2e p99 ms",
        "lag",
        "reason",
    ];
    let ms = |value: Option<f64>| value.map_or("-".to_owned(), |ms| format!("{ms:.3}"));
    let rows: Vec<Vec<String>> = trials
        .iter()
        .map(|t| {
            vec![
                t.number.to_string(),
                t.phase.to_owned(),
                thousands(t.rate),
                format!("{:?}", t.said),
                thousands(t.achieved_per_s),
                ms(t.produce_p99_ms),
                ms(t.end_to_end_p99_ms),
                records(t.max_lag_records),
                t.why.clone(),
            ]
        })
        .collect();
    (head, rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a search against a simulated cluster and generator with known limits.
    fn find(limit: f64, generator: f64, from: f64) -> (Search, u32) {
        let mut search = Search::new(from, 1e7, 0.05);
        let mut trials = 0;
        while let Some(rate) = search.rate() {
            let reported = match rate {
                rate if rate > generator => TrialOutcome::Invalid,
                rate if rate > limit => TrialOutcome::Fail,
                _ => TrialOutcome::Pass,
            };
            search.record_outcome(rate, reported);
            trials += 1;
            assert!(trials < 60);
        }
        (search, trials)
    }

    #[test]
    fn rate_search_ends_with_passing_and_failing_rates_within_5_percent_of_the_cluster_limit() {
        for (limit, from) in [(73_000.0, 10_000.0), (900.0, 10_000.0), (2_500_000.0, 1_000.0)] {
            let (search, trials) = find(limit, f64::INFINITY, from);
            let (passed, (failed, reported)) = (search.passed().unwrap(), search.failed.unwrap());
            assert!(passed <= limit && limit < failed && failed / passed <= 1.05, "{search:?}");
            assert_eq!(reported, TrialOutcome::Fail);
            assert!(trials <= 20, "{trials}");
        }
    }

    #[test]
    fn failed_confirmation_continues_the_search_at_a_lower_rate() {
        let (mut search, _) = find(73_000.0, f64::INFINITY, 10_000.0);
        let passed = search.passed().unwrap();
        search.record_outcome(passed, TrialOutcome::Fail);
        let lower = search.passed().unwrap();
        assert!(lower < passed && search.failed.unwrap().0 == passed);
        assert!(search.rate().is_none_or(|rate| lower < rate && rate < passed));
    }

    #[test]
    fn search_distinguishes_generator_limit_cluster_limit_and_max_rate() {
        let (search, _) = find(1e9, 50_000.0, 10_000.0);
        assert_eq!(search.failed.unwrap().1, TrialOutcome::Invalid);
        let (search, _) = find(5.0, f64::INFINITY, 10_000.0);
        assert_eq!(search.passed(), None);
        let (search, _) = find(1e9, f64::INFINITY, 10_000.0);
        assert_eq!((search.passed(), search.failed), (Some(1e7), None));
    }
}
