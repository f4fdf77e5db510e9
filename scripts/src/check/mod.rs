//! `cargo xtask check` at its three levels: `--quick`, the default that every change must pass (the
//! gate), and `--long`.

mod documents;
mod failed_seeds;
pub(crate) mod fuzz;
mod gate;
pub(crate) mod javascript_lint;
mod jobs;
mod long;
pub(crate) mod mutant_switches;
mod mutant_verdicts;
pub(crate) mod mutants;
mod nextest;
pub(crate) mod python_lint;
mod report;
mod shared_build;
pub(crate) mod simulations;
pub(crate) mod soak;
pub(crate) mod structure;
mod test_plan;
pub(crate) mod tidy;
mod vocabulary;

use crate::support::steps::Done;
use clap::ValueEnum;
use long::Part;
pub(crate) use long::parse_budget;
use std::time::Duration;

/// The options of `cargo xtask check`.
#[derive(Clone, clap::Args)]
pub(crate) struct Options {
    /// Run only the lints, the unit tests and the process-level tests of the main requests
    #[arg(long, conflicts_with_all = ["long", "without_compat"])]
    quick: bool,
    /// Run the expensive proofs instead of the gate
    #[arg(long, conflicts_with = "without_compat")]
    long: bool,
    /// Start no step of the long check after this time, such as 30m or 2h; the build does not count
    #[arg(long, requires = "long", default_value = "30m", value_parser = parse_budget)]
    budget: Duration,
    /// Parts of the long check, separated by commas [default: all, or mutants with --mutants]
    #[arg(long, requires = "long", value_delimiter = ',')]
    parts: Vec<Part>,
    /// Run the mutants of this simulation, or those whose name contains this text (A|B for several)
    #[arg(long, requires = "long", value_name = "TEXT")]
    mutants: Option<String>,
    /// Leave the real clients out of the gate
    #[arg(long)]
    without_compat: bool,
}

impl Options {
    pub(crate) fn lints(&self) -> bool {
        !self.long
    }

    pub(crate) fn runs_all_tests(&self) -> bool {
        !self.quick
    }

    /// The other xtask subcommands that this check runs, with their arguments.
    pub(crate) fn verbs(&self) -> Vec<&'static [&'static str]> {
        match self.long {
            true => long::verbs(&self.chosen_parts(), long::is_available),
            false if self.quick => Vec::new(),
            false if self.without_compat => vec![gate::INSTRUCTIONS],
            false => [&gate::CLIENT_VERBS[..], &[gate::INSTRUCTIONS]].concat(),
        }
    }

    fn chosen_parts(&self) -> Vec<Part> {
        let mut parts = self.parts.clone();
        parts.extend(self.mutants.is_some().then_some(Part::Mutants));
        let is_chosen = |part: &Part| parts.is_empty() || parts.contains(part);
        Part::value_variants().iter().copied().filter(is_chosen).collect()
    }
}

/// The subcommands that the gate and the long check run on a machine that has every tool.
#[cfg(test)]
pub(crate) fn scheduled_verbs() -> Vec<&'static [&'static str]> {
    let long = long::verbs(Part::value_variants(), |_| true);
    [&gate::CLIENT_VERBS[..], &[gate::INSTRUCTIONS], &long].concat()
}

pub(crate) fn run(options: &Options) -> Done {
    let _ = std::fs::remove_dir_all(jobs::logs());
    if options.quick {
        return gate::run_quick();
    }
    if !options.long {
        return gate::run(options.without_compat);
    }
    long::run(&options.chosen_parts(), options.budget, options.mutants.as_deref())
}
