//! The command line of `weir`.

use crate::{admin, recovery, serve, tools};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use clap_complete::Shell;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use storage::tools::repair::GivenUp;

fn command() -> Command {
    let completion = Command::new("completion")
        .about("Print a script that completes weir's commands in a shell")
        .arg(Arg::new("shell").required(true).value_parser(clap::value_parser!(Shell)));
    let command = Command::new("weir")
        .version(crate::VERSION)
        .about("A Kafka-compatible broker: one thread per core, on io_uring or epoll")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(serve::command())
        .subcommand(inspect_command())
        .subcommand(repair_command())
        .subcommands(recovery::commands())
        .subcommand(completion);
    admin::augment(command)
}

fn inspect_command() -> Command {
    Command::new("inspect")
        .about("Print files of a data directory in words, and find damage in them")
        .arg(
            Arg::new("details")
                .long("details")
                .action(ArgAction::SetTrue)
                .help("Every batch, frame and entry"),
        )
        .arg(
            Arg::new("files")
                .value_name("FILE")
                .required(true)
                .num_args(1..)
                .value_parser(clap::value_parser!(PathBuf))
                .help("Segments (.log), indexes (.idx), journals, superblocks, catalogs, epochs"),
        )
}

fn repair_command() -> Command {
    Command::new("repair")
                .about("Look for damage in data directories; cut off what is lost, if told to")
                .long_about(
                    "Reads every batch and every journal of stopped brokers' data directories and tells what is \
                     damaged: which file, where, and what a cut would keep. Also tells which whole batches hold \
                     records that no reader gets past. Changes nothing unless --cut or --empty-unreadable \
                     is given. What goes is copied to DIR/quarantine first. Exit code 3: damage is left.",
                )
                .arg(
                    Arg::new("partition")
                        .long("partition")
                        .value_name("TOPIC-N")
                        .action(ArgAction::Append)
                        .help("Only these partitions; all damaged ones otherwise"),
                )
                .arg(
                    Arg::new("cut")
                        .long("cut")
                        .action(ArgAction::SetTrue)
                        .help("Cut each damaged partition in front of its damage: later records are lost"),
                )
                .arg(
                    Arg::new("empty-unreadable")
                        .long("empty-unreadable")
                        .action(ArgAction::SetTrue)
                        .conflicts_with("cut")
                        .help("Take the records out of batches that cannot be read; offsets stay as they are"),
                )
                .arg(
                    Arg::new("dirs")
                        .value_name("DIR")
                        .required(true)
                        .num_args(1..)
                        .value_parser(clap::value_parser!(PathBuf))
                        .help("Data directories (log.dirs)"),
                )
}

/// Runs the program with these arguments. Exit codes: 0 done or stopped as asked, 1 could not start
/// or go on, or the cluster refused, 2 wrong usage or settings, 3 damage found (`inspect`, `repair`).
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    run(args.into_iter().collect())
}

fn run(args: Vec<OsString>) -> ExitCode {
    let is_serve = args.get(1).is_some_and(|command| command == "serve");
    let matches = match command().try_get_matches_from(serve::with_kafka_flags(args)) {
        Ok(matches) => matches,
        Err(mut error) => {
            if is_serve {
                hide_stray_value(&mut error);
            }
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()) * 2);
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
            let give_up = if args.get_flag("cut") {
                Some(GivenUp::FromDamage)
            } else {
                args.get_flag("empty-unreadable").then_some(GivenUp::Unreadable)
            };
            tools::repair(&dirs, &only, give_up)
        }
        (name @ ("decide-alone" | "rejoin" | "promote"), args) => recovery::run(name, args),
        ("completion", args) => {
            let shell: Shell = *args.get_one("shell").expect("clap requires it");
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command(), "weir", &mut script);
            let _ = std::io::stdout().write_all(&script);
            ExitCode::SUCCESS
        }
        ("serve", args) => serve::run(args),
        _ => admin::run(&matches).unwrap_or(ExitCode::from(2)),
    }
}

/// An unexpected argument that is not a flag is often the rest of an unquoted secret.
fn hide_stray_value(error: &mut clap::Error) {
    let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let is_flag = argument.starts_with('-') && !argument.starts_with("---");
    if error.kind() == ErrorKind::UnknownArgument && !is_flag {
        let advice = "[hidden]: quote values that contain spaces, and name a file with --config";
        error.insert(ContextKind::InvalidArg, ContextValue::String(advice.to_owned()));
        error.remove(ContextKind::Suggested);
    }
}
