//! The admin commands. They use only the Kafka protocol, so they work with any Kafka cluster.
//!
//! In: flags. Out: a table or JSON on standard output. Never: broker internals.

mod acl;
mod cluster;
mod config;
mod failures;
mod flags;
mod group;
mod offsets;
mod share_group;
mod streams_group;
mod topic;
mod transaction;
mod user;
mod view;

use crate::admin::view::Format;
use clap::{Args, FromArgMatches, Subcommand};
use client::{Cluster, CommandConfig, Settings};
use model::text::{Secrets, printable};
use runtime::{Io, Runtime};
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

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
}

/// The connection and output options that all admin commands share.
#[derive(Args, Clone, Debug)]
pub(crate) struct Where {
    /// Bootstrap brokers to connect to
    #[arg(
        long,
        short = 'b',
        global = true,
        env = "WEIR_BOOTSTRAP_SERVER",
        value_name = "HOST:PORT[,...]",
        default_value = "127.0.0.1:9092"
    )]
    bootstrap_server: String,
    /// Kafka client properties file with security.protocol, TLS (ssl.*) and SASL (sasl.*) settings
    #[arg(long, global = true, env = "WEIR_COMMAND_CONFIG", value_name = "FILE")]
    command_config: Option<CommandConfig>,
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
        command.mut_subcommand(name, |verb| keeping_about(verb, Where::augment_args))
    })
}

/// Runs the verb if it is one of these.
pub(crate) fn run(matches: &clap::ArgMatches) -> Option<ExitCode> {
    let admin = Admin::from_arg_matches(matches).ok()?;
    let (_, below) = matches.subcommand()?;
    let place = Where::from_arg_matches(below).ok()?;
    let runtime = match Runtime::new(Io::Epoll) {
        Ok(runtime) => runtime,
        Err(error) => return Some(failed(&error.to_string())),
    };
    let done = runtime.block_on(async {
        let mut settings = Settings::plaintext("weir-admin");
        if let Some(config) = &place.command_config {
            settings.security = Arc::clone(&config.security);
        }
        let mut cluster = Cluster::open(&place.bootstrap_server, &settings).await?;
        let cluster = &mut cluster;
        match admin {
            Admin::Topic(verb) => topic::run(cluster, verb, place.format).await,
            Admin::Group(verb) => group::run(cluster, verb, place.format).await,
            Admin::Config(verb) => config::run(cluster, verb, place.format).await,
            Admin::Transaction(verb) => transaction::run(cluster, verb, place.format).await,
            Admin::Cluster(verb) => cluster::run(cluster, verb, place.format).await,
            Admin::User(verb) => user::run(cluster, verb, place.format).await,
            Admin::Acl(verb) => acl::run(cluster, verb, place.format).await,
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
