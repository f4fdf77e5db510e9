//! Refuses arguments that are too long for a string of the Kafka protocol.
//!
//! A request would carry only their start, so the command would act on another name. The check
//! covers every text argument of every admin command, including those that are added later.

use clap::{ArgMatches, Command};
use model::limits::STRING_BYTES_MAX;

/// The arguments that no request carries as a string: record data, and local options.
const UNLIMITED: [&str; 7] = [
    "key",
    "header",
    "key_separator",
    "bootstrap_server",
    "command_property",
    "exclude_topics",
    "schema_registry",
];

/// Checks the arguments of the subcommand that `matches` selects.
pub(super) fn check(matches: &ArgMatches, define: fn() -> Command) -> Result<(), String> {
    let (mut matches, mut path) = (matches, Vec::new());
    while let Some((name, below)) = matches.subcommand() {
        path.push(name);
        matches = below;
    }
    let mut ids = matches.ids().map(clap::Id::as_str).filter(|id| !UNLIMITED.contains(id));
    let too_long = |id| Some((id, longest_bytes(matches, id).filter(|n| *n > STRING_BYTES_MAX)?));
    let Some((id, bytes)) = ids.find_map(too_long) else { return Ok(()) };
    let root = define();
    let command = path.iter().try_fold(&root, |command, name| command.find_subcommand(name));
    let argument = command.and_then(|command| command.get_arguments().find(|a| a.get_id() == id));
    let name = match argument.and_then(clap::Arg::get_long) {
        Some(long) => format!("--{long}"),
        None => format!("<{}>", id.to_uppercase()),
    };
    Err(format!(
        "a value of {name} has {bytes} bytes, but Kafka's protocol allows at most \
         {STRING_BYTES_MAX}; shorten it"
    ))
}

/// The length of the longest text of an argument. The parts of `NAME=VALUE` count separately.
fn longest_bytes(matches: &ArgMatches, id: &str) -> Option<usize> {
    let texts = values::<String>(matches, id).map(String::len);
    let pairs = values::<(String, String)>(matches, id).map(|(a, b)| a.len().max(b.len()));
    let levels = values::<(String, i16)>(matches, id).map(|(name, _)| name.len());
    texts.chain(pairs).chain(levels).max()
}

fn values<'m, T: Clone + Send + Sync + 'static>(
    matches: &'m ArgMatches,
    id: &str,
) -> impl Iterator<Item = &'m T> {
    matches.try_get_many(id).ok().flatten().into_iter().flatten()
}
