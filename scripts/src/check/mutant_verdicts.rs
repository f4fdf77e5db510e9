//! Decides whether a mutant is caught: a trial must fail with the mutant, and pass without it.

use crate::check::jobs::{Finished, LONG_HANG_LIMIT, Status};
use crate::support::steps::Done;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// A trial with a mutant has hung after this multiple of its baseline's time, plus `HANG_MARGIN`.
const HANG_FACTOR: u32 = 5;
/// The margin exceeds `testkit::HANG_TIMEOUT`, so that a test can report its own timeout.
const HANG_MARGIN: Duration = Duration::from_secs(300);

/// What must catch a mutant.
#[derive(Clone, Copy)]
pub(crate) enum Detector<'m> {
    /// A package and its test arguments.
    Tests(&'m str),
    /// The `recorded` seed, or else one of the first `seeds`. The first `baseline_seeds` run
    /// together without a mutant.
    Simulation { simulation: &'m str, recorded: Option<u64>, baseline_seeds: u64, seeds: u64 },
}

/// One run of `cargo test`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trial<'m> {
    /// A package and its test arguments.
    Tests(&'m str),
    /// One seed of a simulation.
    Seed(&'m str, u64),
    /// This number of seeds of a simulation, starting at 0.
    Seeds(&'m str, u64),
}

impl fmt::Display for Trial<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tests(by) => write!(f, "`cargo test -p {by}`"),
            Self::Seed(simulation, seed) => write!(f, "seed {seed} of the {simulation} simulation"),
            Self::Seeds(simulation, count) => {
                write!(f, "the {simulation} simulation below seed {count}")
            }
        }
    }
}

/// Builds and runs trials.
pub(crate) trait Runner {
    /// Runs `trial` with the named mutant, or with none. A failed build is an error.
    fn run(
        &mut self,
        mutant: Option<&str>,
        trial: Trial<'_>,
        hang_limit: Duration,
    ) -> Result<Finished, String>;
}

/// How a mutant was caught.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Catch {
    Tests,
    Seed(u64),
    Hang,
}

/// Gives verdicts on mutants, and runs each baseline at most once. A baseline is a trial without
/// any mutant.
pub(crate) struct Checker<'m, R> {
    runner: R,
    /// The time of each baseline, or the reason why it cannot prove a catch.
    baselines: BTreeMap<Trial<'m>, Result<Duration, String>>,
}

impl<'m, R: Runner> Checker<'m, R> {
    pub(crate) fn new(runner: R) -> Self {
        Self { runner, baselines: BTreeMap::new() }
    }

    /// Runs the baselines of `detector` ahead of its verdict, which reports their failures.
    pub(crate) fn prepare(&mut self, detector: Detector<'m>) {
        let _ = match detector {
            Detector::Tests(by) => self.baseline(Trial::Tests(by)),
            Detector::Simulation { simulation, recorded, baseline_seeds, .. } => {
                self.baseline(Trial::Seeds(simulation, baseline_seeds)).and_then(|_| {
                    self.baseline_of_seed(simulation, recorded.unwrap_or(0), baseline_seeds)
                })
            }
        };
    }

    /// Returns how the mutant was caught, or why it does not count as caught.
    pub(crate) fn verdict(
        &mut self,
        mutant: &str,
        detector: Detector<'m>,
    ) -> Result<Catch, String> {
        let (simulation, recorded, baseline_seeds, seeds) = match detector {
            Detector::Tests(by) => {
                let trial = Trial::Tests(by);
                let expected = self.baseline(trial)?;
                return self.attempt(mutant, trial, expected)?.ok_or(format!("{trial} misses it"));
            }
            Detector::Simulation { simulation, recorded, baseline_seeds, seeds } => {
                (simulation, recorded, baseline_seeds, seeds)
            }
        };
        let baseline_time = self.baseline(Trial::Seeds(simulation, baseline_seeds))?;
        // Try the recorded seed first, because it usually still catches the mutant.
        if let Some(seed) = recorded {
            let expected = self.baseline_of_seed(simulation, seed, baseline_seeds)?;
            if let Some(catch) = self.attempt(mutant, Trial::Seed(simulation, seed), expected)? {
                return Ok(catch);
            }
        }
        let search = Trial::Seeds(simulation, seeds);
        let expected = baseline_time.mul_f64(seeds as f64 / baseline_seeds.max(1) as f64);
        let catch = self.attempt(mutant, search, expected)?.ok_or(format!("{search} misses it"))?;
        match catch {
            Catch::Seed(seed) => self.baseline_of_seed(simulation, seed, baseline_seeds)?,
            // A hang names no seed, so all of them must pass without the mutant.
            Catch::Hang | Catch::Tests => self.baseline(search)?,
        };
        Ok(catch)
    }

    fn baseline_of_seed(
        &mut self,
        simulation: &'m str,
        seed: u64,
        baseline_seeds: u64,
    ) -> Result<Duration, String> {
        self.baseline(match seed < baseline_seeds {
            true => Trial::Seeds(simulation, baseline_seeds),
            false => Trial::Seed(simulation, seed),
        })
    }

    fn baseline(&mut self, trial: Trial<'m>) -> Result<Duration, String> {
        let run = || {
            let ran = self.runner.run(None, trial, LONG_HANG_LIMIT)?;
            match &ran.status {
                Status::Passed if passed_tests(&ran.output) == 0 => {
                    Err(format!("{trial} runs no test"))
                }
                Status::Passed => Ok(ran.elapsed),
                // The other tests of the selection can still catch a mutant.
                _ if lacks_only_tools(&ran) => Ok(ran.elapsed),
                status => {
                    let why = status.failure().unwrap_or_default();
                    Err(format!("{trial} fails without any mutant: {why}\n{}", ran.tail()))
                }
            }
        };
        self.baselines.entry(trial).or_insert_with(run).clone()
    }

    /// Runs a trial with the mutant. Returns `None` if the trial passes.
    fn attempt(
        &mut self,
        mutant: &str,
        trial: Trial<'_>,
        expected: Duration,
    ) -> Result<Option<Catch>, String> {
        let ran = self.runner.run(Some(mutant), trial, expected * HANG_FACTOR + HANG_MARGIN)?;
        let unclear = |what: &str| format!("{trial} {what}\n{}", ran.tail());
        let catch = match (&ran.status, trial) {
            (Status::Passed, _) => return Ok(None),
            (Status::Hung(_), _) => Catch::Hang,
            _ if lacks_only_tools(&ran) => return Err(unclear("cannot run on this machine")),
            // Cargo also prints this for a test that aborts.
            (_, Trial::Tests(_)) if ran.output.contains("test failed, to rerun") => Catch::Tests,
            (_, Trial::Tests(_)) => return Err(unclear("failed outside of a test")),
            _ => Catch::Seed(
                failed_seed(&ran.output).ok_or_else(|| unclear("failed without naming a seed"))?,
            ),
        };
        Ok(Some(catch))
    }
}

/// Whether the trial ended, and all of its panics came from `testkit::unavailable`.
fn lacks_only_tools(ran: &Finished) -> bool {
    let count = |text| ran.output.matches(text).count();
    let unavailable = count(testkit::UNAVAILABLE);
    !matches!(ran.status, Status::Hung(_))
        && unavailable > 0
        && unavailable == count(" panicked at ")
}

fn passed_tests(output: &str) -> u64 {
    let count =
        |line: &str| line.strip_prefix("test result: ok. ")?.split(' ').next()?.parse::<u64>().ok();
    output.lines().filter_map(count).sum()
}

fn failed_seed(output: &str) -> Option<u64> {
    output
        .lines()
        .find_map(|line| line.split_once("seed ")?.1.split_once(" failed")?.0.parse().ok())
}

/// The verdicts of one run.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) caught: usize,
    /// The mutants that the time budget did not reach.
    pub(crate) not_started: usize,
    /// Each mutant that does not count as caught, with the first line of the reason.
    not_caught: Vec<String>,
}

impl Tally {
    /// Prints and counts a verdict.
    pub(crate) fn record(
        &mut self,
        mutant: &str,
        verdict: Result<Catch, String>,
        elapsed: Duration,
    ) {
        let seconds = elapsed.as_secs_f64();
        let by = match verdict {
            Ok(Catch::Tests) => "tests".to_owned(),
            Ok(Catch::Seed(seed)) => format!("seed {seed:>4}"),
            Ok(Catch::Hang) => "a hang".to_owned(),
            Err(why) => {
                println!("    NOT CAUGHT in {seconds:>5.1} s: {mutant}: {why}");
                let cause = why.lines().next().unwrap_or_default();
                return self.not_caught.push(format!("{mutant}: {cause}"));
            }
        };
        println!("    caught by {by} in {seconds:>5.1} s: {mutant}");
        self.caught += 1;
    }

    pub(crate) fn skip_reason(&self) -> Option<String> {
        (self.not_started > 0)
            .then(|| format!("{} mutants: the time budget ran out", self.not_started))
    }

    /// Fails if any mutant that has started was not caught.
    pub(crate) fn result(&self) -> Done {
        if self.not_caught.is_empty() {
            return Ok(());
        }
        let list = self.not_caught.join("\n    ");
        Err(format!(
            "these mutants were not caught; `cargo xtask mutants NAME` repeats one:\n    {list}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSES: &str = "test result: ok. 0 passed; 0 failed\ntest result: ok. 2 passed; 0 failed";
    const EMPTY: &str = "test result: ok. 0 passed; 0 failed; 9 filtered out";
    const FAILS: &str =
        "a panicked at b\nseed 70 failed\nerror: test failed, to rerun pass `--lib`";
    const HANGS: &str = "running 1 test";
    const TESTS: Detector<'_> = Detector::Tests("raft --lib");

    /// Returns the output that a function chooses, and records the baselines.
    struct Scripted<F>(F, Vec<String>);

    impl<F: Fn(Option<&str>, Trial<'_>) -> &'static str> Runner for Scripted<F> {
        fn run(
            &mut self,
            mutant: Option<&str>,
            trial: Trial<'_>,
            limit: Duration,
        ) -> Result<Finished, String> {
            self.1.extend(mutant.is_none().then(|| format!("{trial:?}")));
            let output = self.0(mutant, trial).to_owned();
            let status = match output.as_str() {
                PASSES | EMPTY => Status::Passed,
                HANGS => Status::Hung(limit),
                _ => Status::Failed("exit status: 101".to_owned()),
            };
            let (name, log, repeat) = Default::default();
            Ok(Finished { name, status, elapsed: Duration::from_secs(1), output, log, repeat })
        }
    }

    fn checker<F: Fn(Option<&str>, Trial<'_>) -> &'static str>(
        script: F,
    ) -> Checker<'static, Scripted<F>> {
        Checker::new(Scripted(script, Vec::new()))
    }

    fn verdict(without: &'static str, with: &'static str) -> Result<Catch, String> {
        checker(|mutant, _| mutant.map_or(without, |_| with)).verdict("m", TESTS)
    }

    fn simulation(recorded: Option<u64>) -> Detector<'static> {
        Detector::Simulation { simulation: "node", recorded, baseline_seeds: 50, seeds: 100 }
    }

    #[test]
    fn mutant_is_caught_only_if_its_tests_pass_without_it() {
        assert_eq!(verdict(PASSES, FAILS), Ok(Catch::Tests));
        assert_eq!(verdict(PASSES, HANGS), Ok(Catch::Hang));
        for (without, with, reason) in [
            (PASSES, PASSES, "misses it"),
            (FAILS, FAILS, "fails without any mutant"),
            (HANGS, HANGS, "fails without any mutant: hung"),
            (EMPTY, FAILS, "runs no test"),
            (PASSES, "error: no space left", "failed outside of a test"),
        ] {
            let why = verdict(without, with).unwrap_err();
            assert!(why.starts_with(&format!("`cargo test -p raft --lib` {reason}")), "{why}");
        }
    }

    #[test]
    fn test_that_lacks_a_tool_catches_nothing_but_the_others_can() {
        let lacks =
            format!("a panicked at b\n{}\ntest failed, to rerun", testkit::UNAVAILABLE).leak();
        assert!(verdict(lacks, lacks).unwrap_err().contains("cannot run on this machine"));
        assert_eq!(verdict(lacks, format!("{lacks}\n{FAILS}").leak()), Ok(Catch::Tests));
    }

    #[test]
    fn each_baseline_runs_once_and_a_seed_runs_alone_only_beyond_the_first_seeds() {
        let mut checker = checker(|mutant, _| mutant.map_or(PASSES, |_| FAILS));
        checker.prepare(TESTS);
        for detector in [TESTS, TESTS, simulation(Some(49)), simulation(Some(50)), simulation(None)]
        {
            assert!(checker.verdict("m", detector).is_ok());
        }
        let expected = r#"Tests("raft --lib") Seeds("node", 50) Seed("node", 50) Seed("node", 70)"#;
        assert_eq!(checker.runner.1.join(" "), expected);
    }

    #[test]
    fn seed_that_fails_without_the_mutant_catches_nothing() {
        let mut checker =
            checker(|_, trial| if trial == Trial::Seeds("node", 50) { PASSES } else { FAILS });
        for recorded in [Some(70), None] {
            let why = checker.verdict("m", simulation(recorded)).unwrap_err();
            assert!(why.starts_with("seed 70 of the node simulation fails without"), "{why}");
        }
    }

    #[test]
    fn missed_mutant_fails_even_if_the_budget_then_runs_out() {
        let mut tally = Tally { not_started: 3, ..Tally::default() };
        tally.record("first", verdict(PASSES, FAILS), Duration::ZERO);
        assert_eq!((tally.caught, tally.result()), (1, Ok(())));
        tally.record("second", verdict(PASSES, PASSES), Duration::ZERO);
        assert!(tally.result().unwrap_err().contains("second: `cargo test -p raft --lib` misses"));
    }
}
