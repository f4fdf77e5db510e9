//! Lints Python files with ruff and type-checks those outside test directories with mypy.
//!
//! Files that `.ruff.toml` excludes are older than these checks and are left alone.

use crate::check::report::Report;
use crate::support::steps::{self, Done, top};
use crate::tools::python::{MYPY, Python, RUFF};

const CONFIG: &str = ".ruff.toml";
const RUFF_ARGS: &str = "-m ruff check --no-cache";
const MYPY_ARGS: &str = "-m mypy --strict --ignore-missing-imports --cache-dir=target/mypy";

/// Installs the tools that have files to check.
pub(crate) fn install() -> Done {
    checks()?.iter().try_for_each(|(tool, _)| tool.interpreter().map(drop))
}

pub(crate) fn run(report: &mut Report) -> Done {
    for (tool, args) in checks()? {
        match tool.interpreter() {
            Ok(python) => {
                steps::run(&python, &args.iter().map(String::as_str).collect::<Vec<_>>())?
            }
            Err(why) => report.skip(format!("{}: {why}", args[1])),
        }
    }
    Ok(())
}

/// Each tool that has files to check, with its arguments.
fn checks() -> Result<Vec<(Python, Vec<String>)>, String> {
    let all = steps::files_ending(&top(), "py");
    let all: Vec<&str> =
        all.iter().filter_map(|path| path.strip_prefix(top()).ok()?.to_str()).collect();
    let files = not_excluded(&all, &steps::read(&top().join(CONFIG))?)?;
    let is_test = |file: &&str| file.contains("/tests/") || file.starts_with("engine/testing/");
    let sources = files.iter().copied().filter(|file| !is_test(file)).collect();
    let checks = [(RUFF, RUFF_ARGS, files), (MYPY, MYPY_ARGS, sources)].into_iter();
    let with_files = checks.filter(|(_, _, files)| !files.is_empty());
    Ok(with_files
        .map(|(tool, args, files)| {
            (tool, args.split(' ').chain(files).map(str::to_owned).collect())
        })
        .collect())
}

fn not_excluded<'f>(files: &[&'f str], config: &str) -> Result<Vec<&'f str>, String> {
    let config: toml::Table = config.parse().map_err(|error| format!("{CONFIG}: {error}"))?;
    let excluded = config.get("extend-exclude").and_then(toml::Value::as_array);
    let is_excluded = |file: &str| excluded.into_iter().flatten().any(|v| v.as_str() == Some(file));
    Ok(files.iter().copied().filter(|file| !is_excluded(file)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn python_file_is_linted_even_if_another_file_in_its_directory_is_excluded() {
        let linted = not_excluded(&["a/old.py", "a/new.py"], "extend-exclude = [\"a/old.py\"]");
        assert_eq!(linted, Ok(vec!["a/new.py"]));
    }
}
