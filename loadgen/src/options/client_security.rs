//! Reads the settings of the clients, from a properties file or an OpenMessaging driver.

use crate::options::omb::{self, DRIVER};
use crate::options::properties::{Pairs, Translation, pairs_of, translate};
use crate::redaction::property_name;
use client::{CommandConfig, is_security_setting, parse_client_file};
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

/// The flags for the properties of a `--command-config` file other than its security settings. The
/// bootstrap servers are left out, so that only an option directs a load at a cluster.
pub(super) fn flags(config: &CommandConfig) -> Result<Translation, String> {
    let source = config.path.to_string_lossy();
    if config.unused.is_empty() || source.starts_with(DRIVER) {
        return Ok(Translation::default());
    }
    let mut pairs = pairs(&source)?;
    let unnamed = config.unused.iter().filter(|label| pairs.iter().all(|(name, _)| name != *label));
    let notes: Vec<_> =
        unnamed.map(|label| format!("ignoring {label}, which is no setting")).collect();
    pairs.retain(|(name, _)| config.unused.contains(name) && name != "bootstrap.servers");
    let (unknown, pairs): (Pairs, Pairs) =
        pairs.into_iter().partition(|(name, _)| is_security_setting(name));
    let mut translation = translate(&pairs)?;
    let note = |(name, _): (String, String)| {
        format!("ignoring {}, because loadgen's client has no such setting", property_name(&name))
    };
    translation.notes.extend(unknown.into_iter().map(note).chain(notes));
    Ok(translation)
}

/// The value parser of `--command-config`.
pub(super) fn parse(source: &str) -> Result<CommandConfig, String> {
    if source.starts_with(DRIVER) { of_pairs(source, pairs(source)?) } else { source.parse() }
}
