//! `loadgen`: sends records to a Kafka-compatible cluster on a fixed schedule and reports the
//! results.
//!
//! Latency is measured from each record's scheduled send time, whatever delayed the record. Every
//! record has a sequence number, so loss, duplication and reordering are detected. A run in which
//! loadgen itself was the bottleneck is reported as invalid.
#![forbid(unsafe_code)]

mod calibrate;
mod cli;
mod exit;
mod experiments;
mod histogram;
mod load;
mod numbers;
mod options;
mod redaction;
mod report;
mod run;
mod secure_channel;
mod session;
mod short_help;
mod statistics;
mod terminal;
mod verdict;
mod workers;

use crate::calibrate::{selftest, sink};
use crate::cli::{Cli, Command};
use crate::exit::{ExitStatus, Failure};
use crate::experiments::{compare, durability, mix, plan, search, sweep};
use crate::run::{embedded, execute, kafka_perf, record};
use crate::session::on_runtime;
use crate::terminal::status;
use crate::workers::agent;
use std::process::ExitCode;

fn dispatch(cli: Cli) -> Result<ExitStatus, Failure> {
    let config = cli.run_args().and_then(|run| run.command_config.as_ref());
    if let Some(config) = config.filter(|config| !config.unused.is_empty()) {
        let mut names: Vec<_> =
            config.unused.iter().map(|name| redaction::property_name(name)).collect();
        names.dedup();
        let (path, names) = (config.path.display(), names.join(", "));
        status!(
            "loadgen: {path}: ignoring {names}; only security settings are read from this file, so \
             pass the others as flags"
        );
    }
    // Experiment subcommands other than `plan` handle `--dry-run` themselves.
    let outline = match &cli.command {
        None if cli.run.dry_run => {
            cli.run.check_dry_run().map_err(Failure::usage)?;
            Some(cli.run.outline())
        }
        Some(Command::Plan(args)) if args.run.dry_run => Some(plan::outline(args)?),
        _ => None,
    };
    if let Some(outline) = outline {
        terminal::print_lines(&outline);
        return Ok(ExitStatus::Success);
    }
    let choice = match cli.run_args() {
        Some(run) => run.io,
        None => options::io::from_environment().map_err(Failure::usage)?,
    };
    runtime::io_backend::choose(choice.unwrap_or_default());
    match cli.command {
        None => on_runtime(|session| execute::run(cli.run, session)),
        Some(Command::Search(args)) => on_runtime(|session| search::run(args, session)),
        Some(Command::Sweep(args)) => on_runtime(|session| sweep::run(args, session)),
        Some(Command::Compare(args)) => on_runtime(|session| compare::run(args, session)),
        Some(Command::Mix(args)) => on_runtime(|session| mix::run(args, session)),
        Some(Command::KafkaPerf(args)) => on_runtime(|session| kafka_perf::run(args, session)),
        Some(Command::Record(args)) => on_runtime(|session| record::run(args, session)),
        Some(Command::Durability(args)) => on_runtime(|session| durability::run(args, session)),
        Some(Command::Plan(args)) => on_runtime(|session| plan::run(*args, session)),
        Some(Command::Agent(args)) => on_runtime(|session| agent::serve(args, session)),
        Some(Command::Selftest(args)) => on_runtime(|session| selftest::run(args, session)),
        Some(Command::Report(args)) => report::regenerate(&args),
        Some(Command::Site(args)) => report::site::run(&args),
        Some(Command::Man { dir }) => launcher::man::write(cli::command(), &dir)
            .map(|()| ExitStatus::Success)
            .map_err(Failure::usage),
        Some(Command::Schema) => report::schema(),
        Some(Command::Completion { shell }) => {
            cli::complete(shell);
            Ok(ExitStatus::Success)
        }
    }
}

/// Runs the command, and reports an error that ends it in the file of `--junit` too.
fn dispatch_with_junit(cli: Cli) -> Result<ExitStatus, Failure> {
    let is_plan = matches!(cli.command, Some(Command::Plan(_)));
    let run = cli.run_args().filter(|run| !run.dry_run && !is_plan);
    let Some(path) = run.and_then(|run| run.junit.clone()) else { return dispatch(cli) };
    dispatch(cli).inspect_err(|failure| match report::junit::write_error(&path, failure) {
        Err(unwritten) if unwritten.message != failure.message => {
            status!("loadgen: {}", unwritten.message);
        }
        _ => {}
    })
}

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    launcher::process_list::mask_secrets();
    if let Some(code) = embedded::serve_if_requested().or_else(sink::serve_if_requested) {
        return code;
    }
    client::report_warnings_to(terminal::warn_once);
    let ended = cli::parse(std::env::args_os()).and_then(dispatch_with_junit);
    let ending = ended.unwrap_or_else(|failure| {
        let message = format!("loadgen: {}", redaction::message(failure.message.trim_end()));
        message.lines().for_each(terminal::print_status);
        failure.status
    });
    ExitCode::from(ending as u8)
}
