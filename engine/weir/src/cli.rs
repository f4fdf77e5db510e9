//! Defines the `weir` command line and dispatches to its subcommands.

use crate::{doctor, node_label, recovery, remote, tools};
use admin::output;
use clap::{Arg, ArgAction, Command};
use clap_complete::Shell;
use launcher::{serve, usage};
use model::text::Secrets;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use storage::tools::repair::Mode;

/// The definition of all commands and flags, which is also the source of the CLI reference.
#[must_use]
pub fn command() -> Command {
    let completion = Command::new("completion").about("Print a shell completion script").arg(
        Arg::new("shell")
            .help("Shell to generate the script for")
            .required(true)
            .value_parser(clap::value_parser!(Shell)),
    );
    let man = Command::new("man").about("Write the man pages").arg(
        Arg::new("dir")
            .value_name("DIR")
            .help("Directory for the pages")
            .required(true)
            .value_parser(clap::value_parser!(PathBuf)),
    );
    let command = Command::new("weir")
        .version(launcher::VERSION)
        .about("A Kafka-compatible broker: one thread per core, on io_uring or epoll")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(serve::command())
        .subcommand(doctor::command())
        .subcommand(admin::ui::command())
        .subcommand(inspect_command())
        .subcommand(repair_command())
        .subcommands(recovery::commands())
        .subcommand(remote::command())
        .subcommand(node_label::command())
        .subcommand(completion)
        .subcommand(man)
        .subcommand(Command::new("version").about("Print the version and the commit"));
    admin::augment(command)
}

fn inspect_command() -> Command {
    Command::new("inspect")
        .about("Decode files of a log directory and check them for corruption")
        .arg(
            Arg::new("details")
                .long("details")
                .action(ArgAction::SetTrue)
                .help("Print every batch, journal frame and index entry"),
        )
        .arg(
            Arg::new("files")
                .value_name("FILE")
                .required(true)
                .num_args(1..)
                .value_parser(clap::value_parser!(PathBuf))
                .help(
                    "Segment (.log), index (.idx), journal, superblock, catalog or leader epoch \
                     files",
                ),
        )
}

fn repair_command() -> Command {
    Command::new("repair")
        .about(
            "Check the log directories of a stopped broker for corruption, and optionally \
                     repair it",
        )
        .long_about(
            "Reads every batch and journal in the log directories of a stopped broker. \
                     Reports the file, position and offsets of any corruption, and intact batches \
                     whose records consumers cannot parse. Changes nothing without --execute, \
                     --truncate or --empty-unreadable. The original files stay in DIR/quarantine. \
                     Exits with code 3 if corruption remains.",
        )
        .arg(
            Arg::new("execute")
                .long("execute")
                .action(ArgAction::SetTrue)
                .conflicts_with_all(["truncate", "empty-unreadable"])
                .help("Replace corrupt batches with a gap; all other records keep their offsets"),
        )
        .arg(
            Arg::new("abort-undecided")
                .long("abort-undecided")
                .action(ArgAction::SetTrue)
                .requires("execute")
                .help("Also repair a partition in which the outcome of a transaction is lost"),
        )
        .arg(
            Arg::new("partition")
                .long("partition")
                .value_name("TOPIC-N")
                .action(ArgAction::Append)
                .help(
                    "Repair only this partition; may be repeated (default: all corrupt \
                             partitions)",
                ),
        )
        .arg(Arg::new("truncate").long("truncate").action(ArgAction::SetTrue).help(
            "Truncate each corrupt partition before its first corrupt batch; \
                             later records are lost, and their offsets are reused",
        ))
        .arg(
            Arg::new("empty-unreadable")
                .long("empty-unreadable")
                .action(ArgAction::SetTrue)
                .conflicts_with("truncate")
                .help(
                    "Remove the records from batches that cannot be parsed; offsets do \
                             not change",
                ),
        )
        .arg(
            Arg::new("dirs")
                .value_name("DIR")
                .required(true)
                .num_args(1..)
                .value_parser(clap::value_parser!(PathBuf))
                .help("The broker's log directories (log.dirs)"),
        )
}

/// Runs the program with these arguments and returns its exit code:
/// - 0: success, or a requested shutdown.
/// - 1: the node could not start or continue, or the cluster rejected a request.
/// - 2: invalid usage or settings.
/// - 3: corruption was found (`inspect`, `repair`, `remote check`).
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    output::exit_code(run(args.into_iter().collect()))
}

fn run(args: Vec<OsString>) -> ExitCode {
    if args.len() == 2 && args[1] == admin::WORKER_ARGUMENT {
        return admin::run_worker();
    }
    let with_secrets = ["serve", "doctor", "remote", "user"];
    let takes_secrets = args.iter().skip(1).any(|word| with_secrets.iter().any(|one| word == one))
        || admin::count_properties(&args) > 0;
    let secrets = Secrets::of(&args);
    let matches = match command().try_get_matches_from(serve::with_kafka_flags(args)) {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() => return usage::report(error, &secrets, takes_secrets),
        Err(help) => {
            output::check(help.print());
            return ExitCode::SUCCESS;
        }
    };
    match matches.subcommand().expect("clap requires one") {
        ("inspect", args) => {
            let files: Vec<PathBuf> =
                args.get_many("files").into_iter().flatten().cloned().collect();
            tools::inspect(&files, args.get_flag("details"))
        }
        ("repair", args) => {
            let dirs: Vec<PathBuf> = args.get_many("dirs").into_iter().flatten().cloned().collect();
            let only: Vec<String> =
                args.get_many("partition").into_iter().flatten().cloned().collect();
            let flags = [
                ("execute", Mode::Execute),
                ("truncate", Mode::Truncate),
                ("empty-unreadable", Mode::EmptyUnreadable),
            ];
            let chosen = flags.into_iter().find(|(flag, _)| args.get_flag(flag));
            let mode = chosen.map_or(Mode::Check, |(_, mode)| mode);
            tools::repair(&dirs, &only, mode, args.get_flag("abort-undecided"))
        }
        (name @ ("recover-quorum" | "rejoin" | "promote"), args) => recovery::run(name, args),
        ("node-label", args) => node_label::run(args),
        ("completion", args) => {
            let shell: Shell = *args.get_one("shell").expect("clap requires it");
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command(), "weir", &mut script);
            output::write(&script);
            ExitCode::SUCCESS
        }
        ("man", args) => {
            let dir: &PathBuf = args.get_one("dir").expect("clap requires it");
            launcher::man::write(command(), dir)
                .map_or_else(|why| admin::failed(&why), |()| ExitCode::SUCCESS)
        }
        ("version", _) => {
            output::write(format!("weir {}\n", launcher::VERSION).as_bytes());
            ExitCode::SUCCESS
        }
        ("serve", args) => serve::run(args),
        ("doctor", args) => doctor::run(args),
        ("remote", args) => remote::run(args),
        ("ui", args) => admin::ui::run(args),
        _ => admin::run(&matches).unwrap_or(ExitCode::from(2)),
    }
}
