//! Removes each safety rule in a copy of the checkout, and requires a simulation or test to fail.
//! Most mutants share one build and are enabled one at a time.

use crate::check::jobs::{BUILD_HANG_LIMIT, Finished, Job};
use crate::check::mutant_switches::SWITCH;
use crate::check::mutant_verdicts::{Catch, Checker, Detector, Runner, Tally, Trial};
use crate::check::vocabulary;
use crate::support::source_edits::{self, Edit, copy_checkout};
use crate::support::steps::{self, Done, rust_files, top};
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The simulations. Each is a test in the package that `package_of` returns.
pub(crate) const SIMULATIONS: [&str; 12] = [
    "storage",
    "node",
    "groups",
    "consumers",
    "compaction",
    "disks",
    "cluster",
    "replicated",
    "quorum",
    "tiered",
    "bucket",
    "damage",
];
/// The simulations that run whole brokers.
const BROKER_SIMULATIONS: [&str; 6] =
    ["cluster", "replicated", "quorum", "tiered", "bucket", "damage"];

/// Returns the package of a simulation. Whole-broker simulations have a separate crate, so that the
/// others do not wait for the broker to compile.
pub(crate) fn package_of(simulation: &str) -> &'static str {
    if BROKER_SIMULATIONS.contains(&simulation) { "sim_cluster" } else { "sim" }
}

struct Mutant {
    edit: Edit,
    /// The seed that last caught this mutant.
    seed: Option<i64>,
    /// The simulation that must catch the mutant. The default is `storage`.
    simulation: String,
    /// The package and test arguments that catch the mutant, if no simulation reaches its code.
    by: Option<String>,
}

impl Mutant {
    fn detector(&self, runs: u64) -> Detector<'_> {
        let simulation = &self.simulation;
        let seeds = |runs| seeds_of(simulation, runs);
        let (baseline_seeds, seeds) = (seeds(runs.min(BASELINE_RUNS)), seeds(runs));
        let recorded = self.seed.and_then(|seed| u64::try_from(seed).ok());
        let simulation = Detector::Simulation { simulation, recorded, baseline_seeds, seeds };
        self.by.as_deref().map_or(simulation, Detector::Tests)
    }
}

/// The name of the test that runs the seeds of a simulation.
pub(crate) fn main_test(simulation: &str) -> String {
    match simulation {
        "loadgen" => "calibrate::simulation::figures_and_verdicts_match_the_ledger".to_owned(),
        _ => format!("{simulation}::{simulation}_guarantees_hold"),
    }
}

const LIST: &str = "engine/testing/sim/mutants.toml";

/// The default for the most seeds that are tried for each mutant.
pub(crate) const RUNS: u64 = 1000;
/// The most seeds that a simulation runs without a mutant.
const BASELINE_RUNS: u64 = 50;
/// The expected time of one mutant's rebuild, baseline and run. A time budget is divided by it to
/// choose the size of the random sample of mutants.
const TIME_PER_MUTANT: Duration = Duration::from_secs(30);

/// The place where mutants are compiled: a copy of the checkout and its cargo target directory.
struct MutantBuild<'m> {
    copy: PathBuf,
    target: PathBuf,
    /// The mutants that have no switch. Each is applied to the source in turn.
    alone: &'m [&'m Mutant],
    /// The one of `alone` that the source contains.
    applied: Option<&'m str>,
}

/// Runs `check` as a subcommand.
pub(crate) fn run(only: &str, runs: u64, update: bool, budget: Option<Duration>) -> Done {
    let tally = check(only, runs, update, budget)?;
    tally.skip_reason().into_iter().for_each(|reason| println!("    skipped: {reason}"));
    tally.result()
}

/// Runs the mutants of the simulation `only`, or those whose name contains one of the texts between
/// the `|` of `only`, each with at most `runs` seeds. `update` writes the seed that caught each
/// mutant into the list. With a `budget` and no `only`, a random sample of all mutants runs.
pub(crate) fn check(
    only: &str,
    runs: u64,
    update: bool,
    budget: Option<Duration>,
) -> Result<Tally, String> {
    let is_meant = |mutant: &Mutant| {
        only.split('|').any(|only| mutant.simulation == only || mutant.edit.name.contains(only))
    };
    let mut chosen: Vec<Mutant> = read()?.into_iter().filter(is_meant).collect();
    if chosen.is_empty() {
        return Err(format!("no mutant in {LIST} matches {only:?}"));
    }
    if let Some(budget) = budget.filter(|_| only.is_empty()) {
        let (random, all) = (RandomState::new(), chosen.len());
        chosen.sort_by_cached_key(|mutant| random.hash_one(&mutant.edit.name));
        chosen.truncate(budget.as_secs().div_ceil(TIME_PER_MUTANT.as_secs()) as usize);
        println!("    a random sample of {} of {all} mutants", chosen.len());
    }
    run_chosen(&chosen, runs, update, budget.map(|budget| Instant::now() + budget))
}

/// Scales down the number of seeds for simulations whose runs are slower.
fn seeds_of(simulation: &str, runs: u64) -> u64 {
    match simulation {
        "compaction" | "disks" => runs.div_ceil(10),
        _ if BROKER_SIMULATIONS.contains(&simulation) => runs.div_ceil(4),
        _ => runs,
    }
}

fn run_chosen(
    chosen: &[Mutant],
    runs: u64,
    update: bool,
    deadline: Option<Instant>,
) -> Result<Tally, String> {
    let (switched, alone): (Vec<_>, Vec<_>) =
        chosen.iter().partition(|mutant| mutant.edit.can_be_switched());
    // Use a separate target directory. In a shared one, cargo could mistake a mutant's artifacts
    // for those of the real checkout.
    let (copy, target) = (copy_checkout("mutants")?, top().join("target/mutants/target"));
    source_edits::apply_switched(switched.iter().map(|mutant| &mutant.edit), &copy)?;
    let mut checker = Checker::new(MutantBuild { copy, target, alone: &alone, applied: None });
    let has_time = || deadline.is_none_or(|deadline| Instant::now() < deadline);
    let (mut tally, mut listed) = (Tally::default(), steps::read(&top().join(LIST))?);
    for (number, mutant) in switched.iter().chain(&alone).enumerate() {
        if !has_time() {
            tally.not_started = chosen.len() - number;
            break;
        }
        if number == switched.len() {
            // The source has no enabled mutant yet, so these baselines need no further build.
            let due = alone.iter().take_while(|_| has_time());
            due.for_each(|mutant| checker.prepare(mutant.detector(runs)));
        }
        let (name, start) = (&mutant.edit.name, Instant::now());
        let verdict = checker.verdict(name, mutant.detector(runs));
        if let Ok(Catch::Seed(seed)) = verdict {
            listed = with_seed(&listed, name, seed);
        }
        tally.record(name, verdict, start.elapsed());
    }
    if update {
        steps::write(&top().join(LIST), &listed)?;
    }
    Ok(tally)
}

/// Reports the mutants whose source text does not occur exactly once.
pub(crate) fn stale() -> Result<Vec<String>, String> {
    let mut complaints = source_edits::stale(LIST, "mutant")?;
    let source = |path| std::fs::read_to_string(path).unwrap_or_default();
    let sources: String = rust_files(&top()).into_iter().map(source).collect();
    let names = sources.split("fn ").chain(sources.split("mod "));
    let names: Vec<_> = names.filter_map(|rest| rest.split(['(', ';', ' ']).next()).collect();
    for Mutant { by, edit, .. } in read()? {
        for word in vocabulary::in_mutant_name(&edit.name) {
            complaints.push(format!("{LIST}: {}: the glossary replaces {word:?}", edit.name));
        }
        // A filter that matches no test would let the mutant pass for undetected.
        let words = by.iter().flat_map(|by| by.split_whitespace().skip(2));
        for filter in words.filter_map(|word| word.rsplit("::").next()) {
            if filter.contains('_') && !names.iter().any(|name| name.contains(filter)) {
                complaints.push(format!("{LIST}: {}: no test matches {filter}", edit.name));
            }
        }
    }
    Ok(complaints)
}

fn read() -> Result<Vec<Mutant>, String> {
    let mutant = |edit: Edit| Mutant {
        seed: edit.number("seed"),
        simulation: edit.text("simulation").unwrap_or("storage").to_owned(),
        by: edit.text("by").map(str::to_owned),
        edit,
    };
    Ok(source_edits::read(LIST, "mutant")?.into_iter().map(mutant).collect())
}

fn with_seed(text: &str, name: &str, seed: u64) -> String {
    let mut out = String::new();
    let mut inside = false;
    for line in text.lines() {
        if line.starts_with("[[mutant]]") {
            inside = false;
        }
        if inside && line.starts_with("seed = ") {
            continue;
        }
        out.push_str(line);
        out.push('\n');
        if line.starts_with("name = ") && line.contains(name) {
            inside = true;
            out.push_str(&format!("seed = {seed}\n"));
        }
    }
    out
}

impl MutantBuild<'_> {
    /// Leaves `mutant` in the source if it has no switch, and removes the previous such mutant.
    fn select_source(&mut self, mutant: Option<&str>) -> Done {
        let mut edits = self.alone.iter().map(|alone| &alone.edit);
        let wanted = edits.find(|edit| Some(&*edit.name) == mutant);
        let name = wanted.map(|edit| &*edit.name);
        if self.applied != name {
            let copy = copy_checkout("mutants")?;
            self.applied = None;
            wanted.map_or(Ok(()), |edit| edit.apply(&copy))?;
            self.applied = name;
        }
        Ok(())
    }

    fn cargo_test(&self, name: &str, args: &str) -> Job {
        let args = format!("test --quiet -p {args}");
        let job = Job::new(name, "cargo", &args.split_whitespace().collect::<Vec<_>>());
        // Each mutant changes one line, so an incremental build saves most of the time.
        let job = job.env("CARGO_INCREMENTAL", 1).env("CARGO_PROFILE_DEV_CODEGEN_UNITS", 8);
        job.in_dir(&self.copy).env("CARGO_TARGET_DIR", self.target.display())
    }
}

impl Runner for MutantBuild<'_> {
    fn run(
        &mut self,
        mutant: Option<&str>,
        trial: Trial<'_>,
        hang_limit: Duration,
    ) -> Result<Finished, String> {
        self.select_source(mutant)?;
        let (selection, seeds) = match trial {
            Trial::Tests(by) => (by.to_owned(), None),
            Trial::Seed(simulation, seed) => (selection_of(simulation), Some(("WEIR_SEED", seed))),
            Trial::Seeds(simulation, runs) => (selection_of(simulation), Some(("WEIR_RUNS", runs))),
        };
        let (targets, filters) = selection.split_once(" -- ").unwrap_or((&selection, ""));
        let name = format!("mutant {} {trial}", mutant.unwrap_or("none"));
        // The build is a separate command, so that neither its errors nor its time count as a catch.
        let build = self.cargo_test(&name, &format!("{targets} --no-run"));
        let built = build.hang_limit(BUILD_HANG_LIMIT).run_quietly();
        if let Some(why) = built.status.failure() {
            return Err(format!("the build failed: {why}\n{}", built.tail()));
        }
        let job = self.cargo_test(&name, &format!("{targets} -- {filters} --include-ignored"));
        let job = seeds.into_iter().fold(job, |job, (name, value)| job.env(name, value));
        Ok(job.env(SWITCH, mutant.unwrap_or_default()).hang_limit(hang_limit).run_quietly())
    }
}

/// The package and the test arguments of a simulation.
fn selection_of(simulation: &str) -> String {
    format!("{} --test integration -- {}", package_of(simulation), main_test(simulation))
}
