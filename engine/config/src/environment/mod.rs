//! Reads settings from the environment variables of Kafka's container images.
//!
//! `Environment::add_settings` adds the variables that name a setting. The other variables, such as
//! the names of secret files, depend on the listeners, so `Environment::add_defaults`
//! translates them after the flags are known. No error quotes a value.

mod bitnami;
mod image;
mod leftovers;
mod listener_view;
mod names;
mod secret_files;
mod security_words;
#[cfg(test)]
mod tests;
mod variables;

pub use image::mounted_config_file;
pub use variables::Environment;

use crate::sources::Sources;
use crate::standalone::STANDALONE;
use crate::values::{OF_LISTENER, SYNONYMS};
use listener_view::ListenerView;
use names::Meaning;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use variables::{ALLOW_PLAINTEXT, LOG_LEVEL, translate};

const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";

impl Environment {
    /// Sorts the environment variables into those that name a broker setting, those that Kafka's
    /// container images translate into settings, and those to ignore.
    ///
    /// # Errors
    /// A variable is malformed or unsupported.
    pub fn read(variables: impl Iterator<Item = (OsString, OsString)>) -> Result<Self, String> {
        let (settings, own, unknown_security) = Default::default();
        let mut found =
            Self { settings, own, unknown_security, is_bitnami: false, root: "/".into() };
        for (name, value) in variables {
            let name = name.to_string_lossy();
            if !names::is_relevant(&name) {
                continue;
            }
            // Hide the rest of the name: after a typo such as `NAME: VALUE=`, it holds a secret.
            let is_invalid = |one: char| !one.is_ascii_alphanumeric() && !"_.-".contains(one);
            if let Some((start, _)) = name.split_once(is_invalid) {
                return Err(format!("{start}... is not a valid variable name; write NAME=VALUE"));
            }
            let value = value.into_string();
            found.add(&name, &value.map_err(|_| format!("{name}: the value must be UTF-8"))?)?;
        }
        Ok(found)
    }

    fn add(&mut self, variable: &str, value: &str) -> Result<(), String> {
        // An environment file from Windows leaves a carriage return on each value.
        let value = properties::trim(value);
        self.is_bitnami |= variable.starts_with("KAFKA_CFG_")
            || bitnami::is_own(variable)
            || [ALLOW_PLAINTEXT, "KAFKA_ENABLE_KRAFT"].contains(&variable);
        let previous = match names::meaning(variable, value) {
            Meaning::Nothing => None,
            Meaning::Refused(remedy) => return Err(format!("{variable} {remedy}")),
            Meaning::Own => self.own.insert(variable.to_owned(), value.to_owned()),
            Meaning::Setting(name) => {
                self.settings.insert(variable.into(), (value.into(), name)).map(|(value, _)| value)
            }
            Meaning::UnknownSecurity(name) => {
                self.unknown_security.insert(variable.into(), (value.into(), name));
                None
            }
            Meaning::FileOf(target) => {
                return self.add(target, &secret_files::read(variable, Path::new(value))?);
            }
        };
        match previous.is_some_and(|previous| previous != value) {
            true => Err(format!("{variable} and {variable}_FILE differ; remove one")),
            false => Ok(()),
        }
    }

    /// Adds the broker settings that environment variables name. They override the settings that
    /// `sources` already has.
    ///
    /// # Errors
    /// Two variables contradict each other, or a security setting is for an unknown listener.
    pub fn add_settings(&self, sources: &mut Sources) -> Result<(), String> {
        let (of_listeners, general): (Vec<_>, Vec<_>) =
            self.settings.iter().partition(|(_, (_, name))| name.starts_with(OF_LISTENER));
        let start = sources.entries.len();
        let mut seen: BTreeMap<String, (&str, &str)> = BTreeMap::new();
        for (variable, (value, name)) in general.into_iter().chain(of_listeners) {
            let name = match name.starts_with(OF_LISTENER) {
                true => names::of_listener(name, &ListenerView::of(sources))
                    .map_err(|why| format!("{variable}: {why}"))?,
                false => name.clone(),
            };
            if let Some((other, _)) = seen.get(&name).filter(|(_, before)| before != value) {
                let (obeyed, warning) =
                    leftovers::resolve_conflict(self, &name, [other, variable])?;
                sources.warnings.push(warning);
                if obeyed != variable {
                    continue;
                }
            }
            sources.push(&name, value, format!("{variable}: "));
            seen.insert(name, (variable, value));
        }
        // Variables have no order in which one could override its synonym. The other order gets
        // its warning when the settings are read.
        for (synonym, name, _) in SYNONYMS {
            if let (Some(ignored), Some(obeyed)) = (seen.get(synonym), seen.get(name))
                && ignored.0 < obeyed.0
                && ignored.1 != obeyed.1
            {
                sources
                    .warnings
                    .push(format!("{} has no effect, because {} is set.", ignored.0, obeyed.0));
            }
        }
        sources.of_environment = start..sources.entries.len();
        Ok(())
    }

    /// Fills in the settings that the images derive from other variables. With `is_image`, this
    /// includes the defaults of Weir's image.
    ///
    /// # Errors
    /// A variable cannot be obeyed.
    pub fn add_defaults(&self, sources: &mut Sources, is_image: bool) -> Result<(), String> {
        self.check_zookeeper(sources)?;
        if let Some(level) = self.own.get(LOG_LEVEL) {
            let level = if level.eq_ignore_ascii_case("OFF") { "error" } else { level };
            translate(sources, "weir.log.level", level, LOG_LEVEL);
        }
        if let Some(advertised) = sources.given("advertised.listeners") {
            let listeners = image::on_all_addresses(advertised);
            sources.fill("listeners", &listeners, "advertised.listeners");
        }
        if is_image {
            image::check_init_scripts(&self.path(image::INIT_SCRIPTS))?;
            image::add_defaults(sources, self.is_bitnami);
        }
        let listeners = ListenerView::of(sources);
        secret_files::add(self, &listeners, sources)?;
        if self.is_bitnami {
            bitnami::add(self, &listeners, sources)?;
        }
        leftovers::check_unknown(self, &listeners, sources)?;
        bitnami::check_plaintext(self, &listeners)
    }

    /// Fails if `zookeeper.connect` is set and the settings suggest more than one broker. Weir does
    /// not use ZooKeeper, so brokers that share one would each become a separate cluster.
    fn check_zookeeper(&self, sources: &Sources) -> Result<(), String> {
        let is_true = |name| sources.given(name).is_some_and(|is| is.eq_ignore_ascii_case("true"));
        if sources.given("zookeeper.connect").is_none()
            || sources.given("process.roles").is_some()
            || is_true(STANDALONE)
        {
            return Ok(());
        }
        // Bitnami's default replication factor is 1, so only the broker ID hints at other brokers.
        let id = sources.given("node.id").and_then(|id| id.parse::<i32>().ok());
        let is_alone = match sources.given(OFFSETS_FACTOR) {
            Some(factor) => factor == "1",
            None => self.is_bitnami && !matches!(id, Some(2..1000)),
        };
        if is_alone {
            return Ok(());
        }
        Err("Weir does not use ZooKeeper, so brokers that share KAFKA_ZOOKEEPER_CONNECT would be \
             separate clusters; for one broker set KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1, and \
             for several set KAFKA_PROCESS_ROLES and KAFKA_CONTROLLER_QUORUM_VOTERS"
            .to_owned())
    }
}
