//! The Java system properties that a Kafka installation sets in `KAFKA_OPTS` and similar variables.

use crate::parser::parse;
use crate::text_file::{decode_lossy, decode_properties};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

/// The system property that names a JAAS file. Weir also accepts it as a setting.
pub const JAAS_FILE: &str = "java.security.auth.login.config";
const SECURITY_FILE: &str = "java.security.properties";
const INCLUDE_DEPTH_MAX: usize = 16;
/// The variables whose options reach Kafka's JVM. A later one takes precedence.
const VARIABLES: [&str; 10] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// The system properties, and the security properties of the file that they name.
#[derive(Default)]
pub struct JvmOptions {
    system: BTreeMap<String, String>,
    security: BTreeMap<String, String>,
    /// The files that the options name but that do not exist, and so impose no restriction.
    pub missing_files: Vec<String>,
}

/// Splits at white space outside quotes, and removes the quotes. A lone quote is ordinary text.
fn words(mut text: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    while let Some(first) = text.chars().next() {
        text = &text[first.len_utf8()..];
        let starts_value = words.last().is_some_and(|word| word.is_empty() || word.ends_with('='));
        let quoted = text.split_once(first).filter(|_| starts_value && "\"'".contains(first));
        match (quoted, words.last_mut()) {
            (Some((inside, rest)), Some(word)) => (*word, text) = (word.clone() + inside, rest),
            (_, Some(word)) if !first.is_ascii_whitespace() => word.push(first),
            _ => words.push(String::new()),
        }
    }
    words
}

impl JvmOptions {
    /// Reads the variables of this process, and the files that they name.
    ///
    /// # Errors
    /// Such a file exists and cannot be read.
    pub fn of_environment() -> Result<Self, String> {
        let mut options = Self::default();
        Self::variables().try_for_each(|text| options.add(&text))?;
        options.with_security_file()
    }

    /// As `of_environment`, for the value of one variable.
    ///
    /// # Errors
    /// As `of_environment`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut options = Self::default();
        options.add(text)?;
        options.with_security_file()
    }

    fn variables() -> impl Iterator<Item = String> {
        let values = VARIABLES.into_iter().filter_map(std::env::var_os);
        values.map(|value| value.to_string_lossy().into_owned())
    }

    fn read(&mut self, path: &str) -> Result<Vec<u8>, String> {
        match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.missing_files.push(path.to_owned());
                Ok(Vec::new())
            }
            read => read.map_err(|error| {
                format!("the JVM options name the file {path}, which cannot be read: {error}")
            }),
        }
    }

    fn add(&mut self, text: &str) -> Result<(), String> {
        for word in words(text) {
            let expanded = match word.strip_prefix('@').or(word.strip_prefix("-XX:VMOptionsFile="))
            {
                Some(path) => {
                    let text = decode_lossy(&self.read(path)?).into_owned();
                    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
                    lines.flat_map(words).collect()
                }
                None => vec![word],
            };
            for option in expanded.iter().filter_map(|word| word.strip_prefix("-D")) {
                let (name, value) = option.split_once('=').unwrap_or((option, ""));
                self.system.insert(name.to_owned(), value.to_owned());
            }
        }
        Ok(())
    }

    fn with_security_file(mut self) -> Result<Self, String> {
        let Some(location) = self.system.get(SECURITY_FILE).cloned() else { return Ok(self) };
        let path = location.trim_start_matches('=').trim_start_matches("file:");
        self.add_security_file(Path::new(path), 0).map(|()| self)
    }

    fn add_security_file(&mut self, path: &Path, depth: usize) -> Result<(), String> {
        let failed = |why: String| format!("-D{SECURITY_FILE}={}: {why}", path.display());
        if depth > INCLUDE_DEPTH_MAX {
            return Err(failed("the file includes itself; remove that include".to_owned()));
        }
        let entries =
            decode_properties(&self.read(&path.to_string_lossy())?).and_then(|text| parse(&text));
        for entry in entries.map_err(failed)? {
            match entry.name.as_str() {
                "include" if entry.value.contains("${") => {
                    return Err(failed("an include has a variable; write its path".to_owned()));
                }
                "include" => {
                    self.add_security_file(&path.with_file_name(entry.value.trim()), depth + 1)?
                }
                _ => drop(self.security.insert(entry.name, entry.value)),
            }
        }
        Ok(())
    }

    /// The value of a system property.
    #[must_use]
    pub fn system(&self, name: &str) -> Option<&str> {
        self.system.get(name).map(String::as_str)
    }

    /// The values of a security property. Java ignores one that is given with `-D`, but the
    /// operator who wrote it there meant it as a restriction.
    pub fn security(&self, name: &str) -> impl Iterator<Item = &str> {
        self.security.get(name).map(|value| value.trim()).into_iter().chain(self.system(name))
    }
}

/// Returns the value of a system property. `JvmOptions::of_environment` reports unreadable files.
#[must_use]
pub fn system_property(name: &str) -> Option<String> {
    let mut options = JvmOptions::default();
    JvmOptions::variables().for_each(|text| drop(options.add(&text)));
    options.system.remove(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_group_words_and_the_last_value_wins() {
        let text = "-Da=1 -Xmx1g\n'-Db=x y' -Dc=\"p, q\" -Dd=it's -Da=2 -De @/nonexistent";
        let options = JvmOptions::parse(text).unwrap();
        let values = ["a", "b", "c", "d", "e"].map(|name| options.system(name).unwrap());
        assert_eq!(values, ["2", "x y", "p, q", "it's", ""]);
        assert!(JvmOptions::parse("-Djava.security.properties==/").is_err());
    }
}
