//! Decides what becomes of the client properties that do not concern connections.
//!
//! A command obeys or refuses every property of `-X`, and every property of the file that would
//! change its result. The file may be shared with applications, so its other properties are only
//! named.

use crate::failures::join_failures;
use crate::view::remark;
use client::{CommandConfig, Overrides, connection_properties};
use std::collections::BTreeSet;

/// The properties that every command obeys.
pub(crate) const CLIENT_ID: &str = "client.id";
pub(crate) const REQUEST_TIMEOUT: &str = "request.timeout.ms";

/// A name within this edit distance of a supported one is a misspelling of it.
const MISSPELLING_DISTANCE_MAX: usize = 2;
/// Shorter names are that close to unrelated words.
const MISSPELLING_LENGTH_MIN: usize = 12;

/// The properties of the file and of `-X`.
#[derive(Default)]
pub(crate) struct ClientProperties {
    config: Option<CommandConfig>,
    overrides: Overrides,
}

impl ClientProperties {
    /// `interpreted` names the properties that the command goes on to obey or to refuse.
    ///
    /// # Errors
    /// A property of `-X` would have no effect, or one of the file is misspelled.
    pub(crate) fn new(
        config: CommandConfig,
        overrides: Overrides,
        interpreted: &[&str],
    ) -> Result<Self, String> {
        let common = connection_properties().chain([CLIENT_ID, REQUEST_TIMEOUT]);
        let mut supported: Vec<&str> = common.collect();
        supported.extend(interpreted);
        let is_interpreted = |name: &str| {
            [CLIENT_ID, REQUEST_TIMEOUT].contains(&name) || interpreted.contains(&name)
        };
        let ineffective =
            config.ineffective_overrides.iter().filter(|(name, _)| !is_interpreted(name));
        let mut failures = Vec::from_iter(ineffective.map(|(_, why)| format!("-X: {why}")));
        let path = config.path.display();
        let is_foreign = |name: &&str| !supported.contains(name) && !overrides.contains(name);
        let unused = Vec::from_iter(config.unused.iter().map(String::as_str).filter(is_foreign));
        let names =
            BTreeSet::from_iter(config.other_names().filter(is_foreign).chain(unused.clone()));
        for name in names {
            let typed = name.to_lowercase().replace(['_', '-'], ".");
            let is_meant = |known: &&&str| {
                let is_long = known.len() >= MISSPELLING_LENGTH_MIN;
                strsim::levenshtein(&typed, known)
                    <= if is_long { MISSPELLING_DISTANCE_MAX } else { 0 }
            };
            let meant = supported.iter().find(is_meant);
            failures.extend(
                meant.map(|meant| format!("{path}: {name} is unknown; did you mean {meant}?")),
            );
        }
        join_failures(failures)?;
        if !unused.is_empty() {
            remark(&format!("{path}: this command does not need {}", unused.join(", ")));
        }
        Ok(Self { config: Some(config), overrides })
    }

    /// The value of a property, unless it is empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.config.as_ref()?.property(name)
    }

    /// Whether the command line sets a property.
    pub(crate) fn is_override(&self, name: &str) -> bool {
        self.overrides.contains(name)
    }

    /// The value of a flag, or else of its property. `parse` accepts the values that `expected` names.
    ///
    /// # Errors
    /// The property applies and is invalid, or the command line sets both to different values.
    pub(crate) fn or_flag<T: PartialEq>(
        &self,
        flag: Option<T>,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let text = self.get(name).filter(|_| flag.is_none() || self.is_override(name));
        let Some(text) = text else { return Ok(flag) };
        match parse(text) {
            None => Err(self.refusal(name, &format!("expected {expected}"))),
            value if flag.is_some() && flag != value => {
                Err(self.refusal(name, "a flag has another value; remove one of them"))
            }
            value => Ok(value),
        }
    }

    /// Fails if a property has a value other than those that the command behaves like.
    ///
    /// # Errors
    /// The message has `why`.
    pub(crate) fn require(&self, name: &str, accepted: &[&str], why: &str) -> Result<(), String> {
        match self.get(name) {
            Some(value) if !accepted.iter().any(|one| one.eq_ignore_ascii_case(value)) => {
                Err(self.refusal(name, why))
            }
            _ => Ok(()),
        }
    }

    /// The error for a property that the command cannot obey.
    pub(crate) fn refusal(&self, name: &str, why: &str) -> String {
        match self.config.as_ref().filter(|_| !self.is_override(name)) {
            Some(CommandConfig { path, .. }) => {
                format!(
                    "{}: {name}: {why}; to leave the property out, add `-X {name}=`",
                    path.display()
                )
            }
            None => format!("-X: {name}: {why}"),
        }
    }
}
