//! Removes each safety rule in a copy of the checkout, and requires a simulation or test to fail.
//! Most mutants share one build and are enabled one at a time.

use crate::check::mutant_switches::SWITCH;
use crate::support::source_edits::{self, Edit, copy_checkout};
use crate::support::steps::rust_files;
use crate::support::steps::{Done, top};
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};
use testkit::Command;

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

/// The name of the test that runs the seeds of a simulation.
pub(crate) fn main_test(simulation: &str) -> String {
    match simulation {
        "loadgen" => "calibrate::simulation::figures_and_verdicts_match_the_ledger".to_owned(),
        _ => format!("{simulation}::{simulation}_guarantees_hold"),
    }
}

const LIST: &str = "engine/testing/sim/mutants.toml";

/// The expected time of one mutant's rebuild and run. A time budget is divided by it to choose the
/// size of the random sample of mutants.
const TIME_PER_MUTANT: Duration = Duration::from_secs(20);

/// The place where mutants are compiled: a copy of the checkout and its cargo target directory.
struct MutantBuild {
    copy: PathBuf,
    target: PathBuf,
    /// The name of the enabled mutant, or empty for none.
    switched: String,
}

/// Runs the mutants of the simulation `only`, or those whose name contains one of the texts between
/// the `|` of `only`, each with at most `runs` seeds. `update` writes the seed that caught each
/// mutant into the list. With a `budget` and no `only`, a random sample of all mutants runs.
pub(crate) fn run(only: &str, runs: u64, update: bool, budget: Option<Duration>) -> Done {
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
    run_chosen(chosen, runs, update, budget.map(|budget| Instant::now() + budget))
}

/// Scales down the number of seeds for simulations whose runs are slower.
fn seeds_of(simulation: &str, runs: u64) -> u64 {
    match simulation {
        "compaction" | "disks" => runs.div_ceil(10),
        rig if BROKER_SIMULATIONS.contains(&rig) => runs.div_ceil(4),
        _ => runs,
    }
}

fn run_chosen(chosen: Vec<Mutant>, runs: u64, update: bool, deadline: Option<Instant>) -> Done {
    let text =
        std::fs::read_to_string(top().join(LIST)).map_err(|error| format!("{LIST}: {error}"))?;
    // Use a separate target directory. In a shared one, cargo could mistake a mutant's artifacts
    // for those of the real checkout.
    let target = top().join("target/mutants/target");
    let mut place =
        MutantBuild { copy: copy_checkout("mutants")?, target, switched: String::new() };
    let (switched, alone): (Vec<_>, Vec<_>) =
        chosen.iter().partition(|mutant| mutant.edit.can_be_switched());
    source_edits::apply_switched(switched.iter().map(|mutant| &mutant.edit), &place.copy)?;
    let is_asked =
        |simulation: &str| chosen.iter().any(|m| m.by.is_none() && m.simulation == simulation);
    for simulation in SIMULATIONS.into_iter().filter(|simulation| is_asked(simulation)) {
        if place.test(simulation, seeds_of(simulation, runs.min(50)), None)?.is_some() {
            return Err(format!("the simulation {simulation} fails without any mutant"));
        }
    }
    let (mut missed, mut listed) = (Vec::new(), text);
    for (number, mutant) in switched.iter().chain(&alone).enumerate() {
        let (name, start) = (&mutant.edit.name, Instant::now());
        if deadline.is_some_and(|deadline| start >= deadline) {
            println!("    skipped: {} mutants: the time budget ran out", chosen.len() - number);
            break;
        }
        if number < switched.len() {
            place.switched.clone_from(name);
        } else {
            mutant.edit.apply(&copy_checkout("mutants")?)?;
        }
        // Try the recorded seed first, because it usually still catches the mutant.
        let by_tests = match &mutant.by {
            Some(package) => place.fails(package).map_err(|error| format!("{name}: {error}"))?,
            None => false,
        };
        let simulation = &mutant.simulation;
        let known = mutant.seed.filter(|_| mutant.by.is_none());
        let caught = match known.map_or(Ok(None), |seed| place.test(simulation, 1, Some(seed))) {
            Ok(None) if mutant.by.is_none() => {
                place.test(simulation, seeds_of(simulation, runs), None)
            }
            caught => caught,
        };
        let seconds = start.elapsed().as_secs_f64();
        match caught.map_err(|error| format!("{name}: {error}"))? {
            Some(seed) => {
                println!("    caught by seed {seed:>4} in {seconds:>5.1} s: {name}");
                listed = with_seed(&listed, name, seed);
            }
            None if by_tests => {
                println!("    caught by tests in {seconds:>5.1} s: {name}");
            }
            None => {
                println!("    MISSED by {runs} seeds, {seconds:>5.1} s: {name}");
                missed.push(name.clone());
            }
        }
    }
    if update {
        std::fs::write(top().join(LIST), listed).map_err(|error| format!("{LIST}: {error}"))?;
    }
    if missed.is_empty() { Ok(()) } else { Err(format!("missed: {}", missed.join("; "))) }
}

/// Reports the mutants whose source text does not occur exactly once.
pub(crate) fn stale() -> Result<Vec<String>, String> {
    let mut complaints = source_edits::stale(LIST, "mutant")?;
    let source = |path| std::fs::read_to_string(path).unwrap_or_default();
    let sources: String = rust_files(&top()).into_iter().map(source).collect();
    let names = sources.split("fn ").chain(sources.split("mod "));
    let names: Vec<_> = names.filter_map(|rest| rest.split(['(', ';', ' ']).next()).collect();
    for Mutant { by, edit, .. } in read()? {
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

fn with_seed(text: &str, name: &str, seed: i64) -> String {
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

impl MutantBuild {
    fn cargo(&self, args: &[&str]) -> Command {
        let mut cargo = Command::new("cargo");
        cargo.args(["test", "--quiet", "-p"]).args(args).current_dir(&self.copy);
        cargo
            .env("CARGO_TARGET_DIR", &self.target)
            .env(SWITCH, &self.switched)
            .stdin(Stdio::null());
        cargo
    }

    /// Whether a package's tests fail. `package` may be followed by a test selection, such as
    /// `--test name`.
    fn fails(&self, package: &str) -> Result<bool, String> {
        let mut args: Vec<&str> = package.split_whitespace().collect();
        args.extend((!args.contains(&"--")).then_some("--"));
        args.push("--include-ignored");
        let output = self.cargo(&args).output().map_err(|error| format!("cargo: {error}"))?;
        // A test that lacks a tool fails with any mutant or none.
        let printed = String::from_utf8_lossy(&output.stdout);
        let unavailable = printed.matches(testkit::UNAVAILABLE).count();
        if unavailable > 0 && unavailable == printed.matches(" panicked at ").count() {
            return Err(format!("its tests cannot run on this machine:\n{printed}"));
        }
        // A build error does not count as a test failure, but a test that aborts does.
        let reported = String::from_utf8_lossy(&output.stderr);
        match output.status.success() || reported.contains("test failed, to rerun") {
            true => Ok(!output.status.success()),
            false => Err(format!("does not build:\n{reported}")),
        }
    }

    /// Runs a simulation and returns the first failing seed, if any.
    fn test(&self, simulation: &str, runs: u64, seed: Option<i64>) -> Result<Option<i64>, String> {
        let (target, main) =
            ([package_of(simulation), "--test", "integration"], main_test(simulation));
        let build = self.cargo(&[&target[..], &["--no-run"]].concat()).output();
        let build = build.map_err(|error| format!("cargo: {error}"))?;
        if !build.status.success() {
            return Err(format!("does not build:\n{}", String::from_utf8_lossy(&build.stderr)));
        }
        let mut command = self.cargo(&[&target[..], &["--", &main, "--include-ignored"]].concat());
        command.env("WEIR_RUNS", runs.to_string());
        if let Some(seed) = seed {
            command.env("WEIR_SEED", seed.to_string());
        }
        let output = command.output().map_err(|error| format!("cargo: {error}"))?;
        if output.status.success() {
            return Ok(None);
        }
        let reported =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        let seed = reported
            .lines()
            .find_map(|line| line.split_once("seed ")?.1.split_once(" failed")?.0.parse().ok());
        seed.map(Some).ok_or(format!("failed without naming a seed:\n{reported}"))
    }
}
