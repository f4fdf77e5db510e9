//! `cargo xtask check` at its three levels: quick, the gate, and long.

mod documents;
mod gate;
mod jobs;
mod long;
pub(crate) mod mutant_switches;
pub(crate) mod mutants;
mod prerequisites;
mod python_lint;
mod report;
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
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run only the lints, the unit tests and the process-level tests of the main requests
    #[arg(long, conflicts_with_all = ["long", "without_compat"])]
    quick: bool,
    /// Run the expensive proofs instead of the gate
    #[arg(long, conflicts_with = "without_compat")]
    long: bool,
    /// Time that the long check may take after its build, such as 30m or 2h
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

pub(crate) fn run(options: Options) -> Done {
    let Options { quick, long, budget, mut parts, mutants, without_compat } = options;
    if quick {
        return gate::run_quick();
    }
    if !long {
        return gate::run(without_compat);
    }
    parts.extend(mutants.is_some().then_some(Part::Mutants));
    let is_chosen = |part: &Part| parts.is_empty() || parts.contains(part);
    let parts: Vec<Part> = Part::value_variants().iter().copied().filter(is_chosen).collect();
    long::run(&parts, budget, mutants.as_deref())
}
