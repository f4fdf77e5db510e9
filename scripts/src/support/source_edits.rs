//! Replaces source text in a copy of the checkout, for mutants and for deliberate slowdowns.

use crate::check::mutant_switches::{body_around, with_switches};
use crate::support::steps::{Done, top};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::Command;

/// A text replacement in one source file, read from a TOML list.
pub(crate) struct Edit {
    pub(crate) name: String,
    file: String,
    from: String,
    to: String,
    list: &'static str,
    /// The whole TOML entry, including keys that are specific to the list.
    entry: toml::Table,
}

/// Reads the source text replacements in the `[[key]]` tables of the TOML file `list`.
pub(crate) fn read(list: &'static str, key: &str) -> Result<Vec<Edit>, String> {
    let text =
        std::fs::read_to_string(top().join(list)).map_err(|error| format!("{list}: {error}"))?;
    let table: toml::Table = text.parse().map_err(|error| format!("{list}: {error}"))?;
    let entries = table.get(key).and_then(toml::Value::as_array);
    let entries = entries.ok_or_else(|| format!("{list}: no [[{key}]]"))?;
    let edit = |entry: &toml::Value| {
        let entry = entry.as_table()?.clone();
        let text = |key: &str| entry.get(key)?.as_str().map(str::to_owned);
        let (name, file) = (text("name")?, text("file")?);
        Some(Edit { name, file, from: text("from")?, to: text("to")?, list, entry })
    };
    entries.iter().map(edit).collect::<Option<_>>().ok_or(format!("{list}: a key is missing"))
}

/// Reports the edits of a list whose source text does not occur exactly once.
pub(crate) fn stale(list: &'static str, key: &str) -> Result<Vec<String>, String> {
    Ok(read(list, key)?.iter().filter_map(|edit| edit.original(&top()).err()).collect())
}

/// Applies edits to a copy of the checkout, each behind its runtime switch. `copy_checkout` reverts
/// them.
pub(crate) fn apply_switched<'e>(edits: impl Iterator<Item = &'e Edit>, copy: &Path) -> Done {
    let mut files: BTreeMap<&str, Vec<&Edit>> = BTreeMap::new();
    edits.for_each(|edit| files.entry(&edit.file).or_default().push(edit));
    for edits in files.values() {
        let switch = |edit: &&'e Edit| (&*edit.name, &*edit.from, &*edit.to);
        let switches: Vec<_> = edits.iter().map(switch).collect();
        edits[0].write(copy, &with_switches(&edits[0].original(copy)?, &switches))?;
    }
    Ok(())
}

impl Edit {
    /// Whether this edit lies in a function body that can be duplicated, so that `apply_switched`
    /// can compile the edit in and enable it at run time.
    pub(crate) fn can_be_switched(&self) -> bool {
        self.original(&top()).is_ok_and(|code| body_around(&code, &self.from).is_some())
    }

    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.entry.get(key)?.as_str()
    }

    pub(crate) fn texts(&self, key: &str) -> Vec<&str> {
        let list = self.entry.get(key).and_then(toml::Value::as_array);
        list.into_iter().flatten().filter_map(toml::Value::as_str).collect()
    }

    pub(crate) fn number(&self, key: &str) -> Option<i64> {
        self.entry.get(key)?.as_integer()
    }

    /// Returns the content of the edit's file, or an error if the source text does not occur
    /// exactly once.
    fn original(&self, root: &Path) -> Result<String, String> {
        let Self { name, file, list, .. } = self;
        let text = std::fs::read_to_string(root.join(file))
            .map_err(|error| format!("{list}: {name}: {file}: {error}"))?;
        match text.matches(&self.from).count() {
            1 => Ok(text),
            count => Err(format!("{list}: {name}: {file} holds its text {count} times, not once")),
        }
    }

    /// Applies the replacement in a copy of the checkout.
    pub(crate) fn apply(&self, copy: &Path) -> Done {
        self.write(copy, &self.original(copy)?.replace(&self.from, &self.to))
    }

    fn write(&self, copy: &Path, text: &str) -> Done {
        let written = std::fs::write(copy.join(&self.file), text);
        written.map_err(|error| format!("{}: {error}", self.file))
    }
}

/// Copies the current content of all files that git tracks to a directory under `target`, and
/// returns its path.
pub(crate) fn copy_checkout(directory: &str) -> Result<PathBuf, String> {
    let to = top().join("target").join(directory).join("checkout");
    let listed = Command::new("git").arg("ls-files").current_dir(top()).output();
    let listed = listed.map_err(|error| format!("git: {error}"))?;
    for name in String::from_utf8_lossy(&listed.stdout).lines() {
        let (source, target) = (top().join(name), to.join(name));
        let Ok(bytes) = std::fs::read(&source) else { continue };
        // Skip unchanged files, so that they keep their modification time and cargo rebuilds
        // little.
        if std::fs::read(&target).is_ok_and(|before| before == bytes) {
            continue;
        }
        let created = std::fs::create_dir_all(target.parent().unwrap_or(&to));
        created
            .and_then(|()| std::fs::write(&target, bytes))
            .map_err(|e| format!("{name}: {e}"))?;
    }
    remove_others(&to, &to)?;
    Ok(to)
}

/// Removes files that are no longer in the checkout. Otherwise, a moved file would exist twice in
/// the copy.
fn remove_others(copy: &Path, directory: &Path) -> Result<(), String> {
    let reported = |error: std::io::Error| format!("{}: {error}", directory.display());
    for entry in std::fs::read_dir(directory).map_err(reported)? {
        let path = entry.map_err(reported)?.path();
        let is_kept = path.strip_prefix(copy).is_ok_and(|name| top().join(name).is_file());
        if path.is_dir() {
            remove_others(copy, &path)?;
        } else if !is_kept {
            std::fs::remove_file(&path).map_err(reported)?;
        }
    }
    Ok(())
}
