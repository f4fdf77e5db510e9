//! Collects settings from a properties file, a TOML file, the environment, flags and `--override`.
//!
//! This module knows only the syntax of each form. Its errors never quote a value.

use crate::file_encoding;
use crate::values::{Entry, SYNONYMS, canonical};
use properties::text_file;
use std::path::Path;

/// A `server.properties` without `listeners` listens on every interface, as in Kafka.
const KAFKA_LISTENERS: &str = "PLAINTEXT://:9092";

/// The unvalidated settings for one start of a node, collected from the config file, the
/// environment and the flags. A later entry overrides an earlier one.
#[derive(Default)]
pub struct Sources {
    pub(super) entries: Vec<Entry>,
    pub(super) file: Option<String>,
    /// The index in `entries` of the `listeners` value that is added implicitly for a properties
    /// file, so that it gets Kafka's default listener.
    implied_listeners: Option<usize>,
    /// The indexes in `entries` of the settings from environment variables. The config file's
    /// settings come before them, and those of flags after.
    pub(super) of_environment: std::ops::Range<usize>,
    /// The limit of the default number of shards where no CPU quota applies.
    pub(super) default_shards_max: Option<usize>,
    /// Whether `weir.metrics.listen` comes from the defaults of the container image.
    pub(super) has_default_metrics_port: bool,
    /// What the node logs about its sources once it starts.
    pub(super) warnings: Vec<String>,
}

impl Sources {
    /// Adds the value of a flag.
    pub fn set(&mut self, name: &str, value: &str) {
        self.push(name, value, String::new());
    }

    /// Returns the last value of a setting.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.entries.iter().rfind(|entry| entry.name == name).map(|entry| entry.value.as_str())
    }

    /// Adds the argument of `--override`.
    ///
    /// # Errors
    /// The argument has no `=`.
    pub fn add_override(&mut self, text: &str) -> Result<(), String> {
        let (name, value) = text.split_once('=').ok_or("--override expects NAME=VALUE")?;
        self.push(name.trim(), value, "--override: ".to_owned());
        Ok(())
    }

    /// Adds the content of a configuration file.
    ///
    /// # Errors
    /// The file is malformed.
    pub fn add_file(&mut self, path: &str, bytes: &[u8]) -> Result<(), String> {
        self.file = Some(path.to_owned());
        let text = &*text_file::decode_lossy(bytes);
        let table = text.parse::<toml::Table>();
        let is_toml = match Path::new(path).extension().and_then(|extension| extension.to_str()) {
            Some("toml") => true,
            // As properties, the quotes would become parts of the values, such as of `log.dirs`.
            Some("properties") if table.is_ok() && looks_like_toml(text) => {
                return Err(format!(
                    "{path}: the file has the quotes or tables of TOML; remove them, or give it a \
                     name that ends in .toml"
                ));
            }
            Some("properties") => false,
            _ => table.is_ok() || looks_like_toml(text),
        };
        if !is_toml {
            let entries =
                text_file::decode_properties(bytes).and_then(|text| properties::parse(&text));
            self.implied_listeners = Some(self.entries.len());
            self.set("listeners", KAFKA_LISTENERS);
            for mut entry in entries.map_err(|why| format!("{path}: {why}"))? {
                let origin = format!("{path}:{}: ", entry.line);
                let warnings = file_encoding::reconcile(&mut entry);
                self.warnings.extend(warnings.iter().map(|warning| format!("{origin}{warning}")));
                self.push(&entry.name, &entry.value, origin);
            }
            return Ok(());
        }
        text_file::decode_verbatim(bytes).map_err(|why| format!("{path}: {why}"))?;
        let table = table.map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            format!(
                "{path}:{line}: this is not valid TOML; quote names and values, as in \
                 \"log.dirs\" = \"/data\", or give a Kafka file a name that ends in .properties"
            )
        })?;
        self.add_table(path, "", &table)
    }

    fn add_table(&mut self, path: &str, prefix: &str, table: &toml::Table) -> Result<(), String> {
        for (key, value) in table {
            let name = format!("{prefix}{key}");
            let text = match value {
                toml::Value::Table(table) => {
                    self.add_table(path, &format!("{name}."), table)?;
                    continue;
                }
                toml::Value::Array(items) => {
                    let items: Option<Vec<String>> = items.iter().map(scalar).collect();
                    items.map(|items| items.join(if name == "super.users" { ";" } else { "," }))
                }
                other => scalar(other),
            };
            let text = text.ok_or_else(|| {
                format!(
                    "{path}: {name}: expected a string, a number, a boolean or an array of them"
                )
            })?;
            self.push(&name, &text, format!("{path}: "));
        }
        Ok(())
    }

    /// The canonical name and the value of each collected setting, except the default `listeners`
    /// value that is added implicitly for a properties file.
    fn explicit(&self) -> impl Iterator<Item = (String, &str)> {
        let entries = self.entries.iter().enumerate();
        let entries = entries.filter(|(at, _)| Some(*at) != self.implied_listeners);
        entries.map(|(_, entry)| {
            let name = canonical(&entry.name);
            let main = SYNONYMS.iter().find(|row| row.0 == name).map(|row| row.1.to_owned());
            (main.unwrap_or(name), entry.value.trim())
        })
    }

    /// The canonical names of the settings that were given.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.explicit().map(|(name, _)| name)
    }

    /// The last value of a setting under any of its names, unless that value is empty.
    pub(super) fn given(&self, name: &str) -> Option<&str> {
        let last = self.explicit().filter(|(one, _)| one == name).last();
        last.map(|(_, value)| value).filter(|value| !value.is_empty())
    }

    /// Adds a value unless the setting was given. `origin` names its source in messages.
    pub(super) fn fill(&mut self, name: &str, value: &str, origin: &str) {
        if !self.names().any(|one| one == name) {
            self.push(name, value, format!("{origin}: "));
        }
    }

    /// Adds a value that overrides the entries before index `from`. It does nothing if an entry at
    /// or after that index, which has higher precedence, already sets the setting.
    pub(super) fn replace_before(&mut self, from: usize, name: &str, value: &str, origin: &str) {
        if !self.entries[from..].iter().any(|entry| canonical(&entry.name) == name) {
            self.push(name, value, format!("{origin}: "));
        }
    }

    pub(super) fn push(&mut self, name: &str, value: &str, origin: String) {
        self.entries.push(Entry { name: name.to_owned(), value: value.to_owned(), origin });
    }
}

/// Whether a config file appears to be TOML, because it has a table header, or a name or value that
/// starts with a quote or a bracket. A properties file has no table headers, and would keep quotes
/// as part of a value.
fn looks_like_toml(text: &str) -> bool {
    let text = text.replace("\\\r\n", "").replace("\\\n", "");
    text.lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'))
        .any(|line| line.splitn(2, '=').any(|side| side.trim_start().starts_with(['"', '\'', '['])))
}

fn scalar(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(flag.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        _ => None,
    }
}
