//! The admin commands. They use only the Kafka protocol, so they work with any Kafka cluster.
//!
//! In: flags. Out: a table or JSON on standard output. Never: broker internals.

mod acl;
mod bootstrap;
mod cluster;
mod config;
mod connection;
mod failures;
mod flags;
mod group;
mod offsets;
mod profiles;
mod share_group;
mod streams_group;
mod topic;
mod transaction;
mod units;
mod user;
mod view;

pub(crate) use connection::Where;

use crate::admin::view::Format;
use clap::{Args, FromArgMatches, Subcommand};
use client::Cluster;
use model::text::{Secrets, printable};
use runtime::{Io, Runtime};
use std::io::Write;
use std::process::ExitCode;

#[derive(Subcommand)]
enum Admin {
    /// Create, list, describe, alter and delete topics
    #[command(subcommand)]
    Topic(topic::Verb),
    /// List, describe and delete groups; show lag; reset and delete offsets
    #[command(subcommand)]
    Group(group::Verb),
    /// Show and change the configuration of topics, brokers and groups
    #[command(subcommand)]
    Config(config::Verb),
    /// List, describe and abort transactions; list producers
    #[command(subcommand)]
    Transaction(transaction::Verb),
    /// Show cluster health, reassign partitions, elect leaders and manage the controller quorum
    #[command(subcommand)]
    Cluster(cluster::Verb),
    /// Manage SCRAM users and their passwords
    #[command(subcommand)]
    User(user::Verb),
    /// List, add and remove ACLs
    #[command(subcommand)]
    Acl(acl::Verb),
    /// Save the connection options of a cluster under a name, for --profile
    #[command(subcommand)]
    Profile(profiles::Verb),
}

#[derive(Args, Clone, Copy, Debug)]
struct OutputFlags {
    /// Output format
    #[arg(long, global = true, value_enum, default_value = "table")]
    format: Format,
}

/// The verbs' own subcommands, for `weir`'s command line.
pub(crate) fn augment(command: clap::Command) -> clap::Command {
    // Arguments that are added bring a description of their own, which is not the command's.
    let keeping_about = |command: clap::Command, add: fn(clap::Command) -> clap::Command| {
        let about = command.get_about().cloned().unwrap_or_default();
        add(command).about(about).long_about(None::<&'static str>)
    };
    let command = keeping_about(command, Admin::augment_subcommands);
    let names = ["topic", "group", "config", "transaction", "cluster", "user", "acl"];
    names.into_iter().fold(command, |command, name| {
        command.mut_subcommand(name, |verb| {
            keeping_about(keeping_about(verb, Where::augment_args), OutputFlags::augment_args)
        })
    })
}

/// Runs the verb if it is one of these.
pub(crate) fn run(matches: &clap::ArgMatches) -> Option<ExitCode> {
    let admin = Admin::from_arg_matches(matches).ok()?;
    if let Admin::Profile(verb) = admin {
        return Some(profiles::run(verb).map_or_else(|why| failed(&why), |()| ExitCode::SUCCESS));
    }
    let (_, below) = matches.subcommand()?;
    let place = Where::from_arg_matches(below).ok()?;
    let OutputFlags { format } = OutputFlags::from_arg_matches(below).ok()?;
    let runtime = match Runtime::new(Io::Epoll) {
        Ok(runtime) => runtime,
        Err(error) => return Some(failed(&error.to_string())),
    };
    let done = runtime.block_on(async {
        let (bootstrap, settings) = place.resolve()?;
        let mut cluster = Cluster::open(&bootstrap, &settings).await?;
        let cluster = &mut cluster;
        match admin {
            Admin::Topic(verb) => topic::run(cluster, verb, format).await,
            Admin::Group(verb) => group::run(cluster, verb, format).await,
            Admin::Config(verb) => config::run(cluster, verb, format).await,
            Admin::Transaction(verb) => transaction::run(cluster, verb, format).await,
            Admin::Cluster(verb) => cluster::run(cluster, verb, format).await,
            Admin::User(verb) => user::run(cluster, verb, format).await,
            Admin::Acl(verb) => acl::run(cluster, verb, format).await,
            Admin::Profile(_) => unreachable!("it needs no cluster"),
        }
    });
    Some(match done.expect("only the twin stops") {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => failed(&why),
    })
}

fn failed(why: &str) -> ExitCode {
    // A broker may quote the value of a setting that it rejects.
    let secrets = Secrets::of(std::env::args_os().chain(std::env::var_os("WEIR_BOOTSTRAP_SERVER")));
    for failure in failures::split(why) {
        let _ = writeln!(std::io::stderr(), "weir: {}", printable(&secrets.redact(failure)));
    }
    ExitCode::FAILURE
}
