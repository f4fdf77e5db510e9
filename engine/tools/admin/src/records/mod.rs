//! `weir produce` and `weir consume`.
//!
//! In: flags, standard input, records. Out: records, standard output. Never: a silently lost
//! record.

mod consume;
pub(crate) mod decoding;
mod display;
mod flags;
mod input;
pub(crate) mod json;
mod printer;
mod produce;
mod restore_check;
mod source;
mod template;
mod topic_identity;
mod topic_lookup;
mod uncommitted;

use clap::Subcommand;
use client::Settings;

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// Write records to a topic, one for each line of standard input
    Produce(flags::ProduceFlags),
    /// Print the records of topics; without other flags, from their beginning to their current end
    Consume(flags::ConsumeFlags),
}

pub(super) async fn run(verb: Verb, bootstrap: &str, settings: Settings) -> Result<(), String> {
    let named = |client_id: &str| Settings { client_id: client_id.to_owned(), ..settings.clone() };
    match verb {
        Verb::Produce(flags) => produce::run(flags, bootstrap, &named("weir-produce")).await,
        Verb::Consume(flags) => consume::run(flags, bootstrap, &named("weir-consume")).await,
    }
}
