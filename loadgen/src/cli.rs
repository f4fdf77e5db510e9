//! The command line: the options of a single run, or a subcommand with its own options.

use crate::exit::Failure;
use crate::options::args::Args;
use crate::options::{applicability, given, scenario};
use clap::{Args as _, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;
use std::ffi::OsString;
use std::io::Write as _;

/// Load generator for Kafka-compatible clusters. It produces records on a fixed schedule (open
/// loop), consumes and verifies them, and measures latency from the scheduled send time.
///
/// Exit codes: 0 success; 1 usage error; 2 objective (--assert) missed; 3 records lost, duplicated,
/// reordered or corrupt; 4 invalid run (the generator was the bottleneck, or the rate was not
/// reached); 5 cluster unreachable or rejecting the load; 6 regression found by compare; 7
/// objective inconclusive; 8 failure of loadgen or an agent; 130 interrupted.
#[derive(Parser, Debug)]
#[command(
    name = "loadgen",
    version = weir::VERSION,
    max_term_width = 110,
    args_override_self = true,
    args_conflicts_with_subcommands = true,
    subcommand_precedence_over_arg = true
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) run: Args,
}

/// The subcommands. Without one, loadgen performs a single run.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Find the highest rate that meets an objective
    Search(crate::experiments::search::SearchArgs),
    /// Measure every combination of the given option values
    Sweep(crate::experiments::sweep::SweepArgs),
    /// Compare two configurations in interleaved runs, with confidence intervals
    Compare(crate::experiments::compare::CompareArgs),
    /// Run several workloads on one cluster concurrently and evaluate each separately
    Mix(crate::experiments::mix::MixArgs),
    /// Measure throughput, latency and data loss after kill -9 or power loss for each acks and
    /// durability setting. --acks, --key and --topic-config weir.durability select single values
    Durability(crate::experiments::durability::DurabilityArgs),
    /// Create a capacity plan from measurements on this machine, and validate its prediction
    Plan(Box<crate::experiments::plan::PlanArgs>),
    /// Record a topic's timing, record sizes and key distribution for --replay
    Record(crate::run::record::RecordArgs),
    /// Emulate Kafka's performance tools, with the same arguments and output
    KafkaPerf(crate::options::kafka_perf::KafkaPerfArgs),
    /// Regenerate a run's reports from its result.json, or overlay several runs
    Report(crate::report::ReportArgs),
    /// Generate an index page with trends for a directory of results
    Site(crate::report::site::SiteArgs),
    /// Generate load on behalf of a coordinating loadgen (--agents)
    Agent(crate::workers::agent::AgentArgs),
    /// Measure loadgen's own speed and accuracy against a stub broker
    Selftest(crate::calibrate::selftest::SelftestArgs),
    /// Print the JSON schema of result.json
    Schema,
    /// Print a shell completion script
    Completion {
        /// The shell to generate completions for
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Write the man pages
    Man {
        /// The directory for the pages
        dir: std::path::PathBuf,
    },
}

/// The subcommands that perform several runs, each with an example. They accept every run option,
/// but only `loadgen --help` lists those options.
const MULTI_RUN_COMMANDS: [(&str, &str); 6] = [
    ("search", "loadgen search --partitions 12 --assert 'e2e.p99<=10ms'"),
    ("sweep", "loadgen sweep --vary partitions=1,3,12 --vary acks=1,all --rate 20k"),
    ("compare", "loadgen compare '--linger-ms 0' '--linger-ms 5' --rate 20k"),
    (
        "mix",
        "loadgen mix --load '--rate 5k' --load '--rate 50MB --record-size 10k' --partitions 12",
    ),
    ("durability", "loadgen durability --duration 5s"),
    (
        "plan",
        "loadgen plan --target-rate 40k..50k..80k --retention 24h\n         loadgen plan --from loadgen-results/*-plan*/plan.json --retention 72h",
    ),
];

/// Builds the command definition. The help of each subcommand shows only its own options.
pub(crate) fn command() -> clap::Command {
    let run = Args::augment_args(clap::Command::new("run"));
    let of_run: Vec<clap::Id> = run.get_arguments().map(|arg| arg.get_id().clone()).collect();
    MULTI_RUN_COMMANDS.iter().fold(Cli::command(), |command, (name, example)| {
        command.mut_subcommand(name, |verb| {
            let hide = |arg: clap::Arg| if of_run.contains(arg.get_id()) { arg.hide(true) } else { arg };
            verb.mut_args(hide).after_help(format!(
                "This command also accepts the run options that it can apply; see loadgen --help.\n\nExample: {example}"
            ))
        })
    })
}

/// Writes the completion script for `shell` to standard output.
pub(crate) fn complete(shell: Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "loadgen", &mut script);
    let _ = std::io::stdout().write_all(&script);
}

/// Parses the command line. Options from a scenario or workload file are inserted before the flags.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, Failure> {
    let args: Vec<OsString> = args.into_iter().collect();
    let words: Vec<String> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let command = command();
    let expanded = scenario::expand(args, &command).map_err(Failure::usage)?;
    let matched = command.clone().try_get_matches_from(&expanded.line);
    let matched = matched.inspect(|matches| given::record(&command, matches, &words));
    let cli = matched.and_then(|matches| Cli::from_arg_matches(&matches)).map_err(|error| {
        if !error.use_stderr() {
            let _ = error.print();
            std::process::exit(0);
        }
        expanded.failure(&command, &error)
    })?;
    match &cli.command {
        None => {
            cli.run.check().map_err(Failure::usage)?;
            applicability::check_single(&cli.run)?;
        }
        Some(Command::Plan(args)) => args.run.check().map_err(Failure::usage)?,
        // Other subcommands validate each run's options later, since a run may add missing ones.
        Some(_) => {}
    }
    Ok(cli)
}

impl Cli {
    /// The run options, or `None` if the subcommand has none.
    pub(crate) fn run_args(&self) -> Option<&Args> {
        match &self.command {
            None => Some(&self.run),
            Some(Command::Search(args)) => Some(&args.run),
            Some(Command::Sweep(args)) => Some(&args.run),
            Some(Command::Compare(args)) => Some(&args.run),
            Some(Command::Mix(args)) => Some(&args.run),
            Some(Command::Durability(args)) => Some(&args.run),
            Some(Command::Plan(args)) => Some(&args.run),
            Some(_) => None,
        }
    }
}

#[cfg(test)]
use testkit::reference_page;

#[test]
fn loadgen_cli_reference_page_matches_the_command_line_definition() {
    let text = reference_page::commands(&command(), &|_| true);
    let text = text.replace(crate::options::args::VARIABLE_PREFIX, "");
    reference_page::check("loadgen-cli", "The loadgen command", &text);
}
