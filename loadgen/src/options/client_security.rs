//! Reads the security settings of the clients, from a properties file or an OpenMessaging driver.

use crate::options::omb::{self, DRIVER};
use crate::options::properties::{Pairs, pairs_of};
use client::{CommandConfig, parse_client_file};
use properties::Entry;

/// The settings that a value of `--command-config` names, with their placeholders resolved.
pub(crate) fn pairs(source: &str) -> Result<Pairs, String> {
    let pairs = match source.strip_prefix(DRIVER) {
        Some(path) => properties::text_file::read(path).and_then(|text| omb::security(&text)),
        None => {
            let bytes = properties::read_file_or_pipe(source).map_err(|error| error.to_string());
            bytes.and_then(|bytes| parse_client_file(&bytes)).and_then(pairs_of)
        }
    };
    pairs.map_err(|why| format!("{source}: {why}"))
}

pub(crate) fn of_pairs(source: &str, pairs: Pairs) -> Result<CommandConfig, String> {
    let entries =
        pairs.into_iter().zip(1..).map(|((name, value), line)| Entry { name, value, line });
    CommandConfig::of(source, entries.collect())
}

/// The value parser of `--command-config`.
pub(super) fn parse(source: &str) -> Result<CommandConfig, String> {
    if source.starts_with(DRIVER) { of_pairs(source, pairs(source)?) } else { source.parse() }
}
