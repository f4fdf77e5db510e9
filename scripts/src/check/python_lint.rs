//! Lints Python files with ruff and type-checks those outside test directories with mypy.
//!
//! Files that `.ruff.toml` excludes are older than these checks and are left alone.

use crate::check::report::Report;
use crate::support::python::install_python;
use crate::support::steps::{self, Done, top};

const CONFIG: &str = ".ruff.toml";
const TOOLS: [&str; 2] = ["ruff==0.17.8", "mypy==2.5.0"];

pub(crate) fn run(report: &mut Report) -> Done {
    let config = std::fs::read_to_string(top().join(CONFIG));
    let config = config.map_err(|error| format!("{CONFIG}: {error}"))?;
    let all = steps::files_ending(&top(), "py");
    let all: Vec<&str> =
        all.iter().filter_map(|path| path.strip_prefix(top()).ok()?.to_str()).collect();
    let files = not_excluded(&all, &config)?;
    if files.is_empty() {
        return Ok(());
    }
    let python = match install_python("python-lint", &TOOLS) {
        Ok(python) => python,
        Err(why) => {
            report.skip(format!("ruff and mypy: {why}"));
            return Ok(());
        }
    };
    steps::run(&python, &[&["-m", "ruff", "check", "--no-cache"], &files[..]].concat())?;
    let sources: Vec<&str> = files.into_iter().filter(|file| !file.contains("/tests/")).collect();
    if sources.is_empty() {
        return Ok(());
    }
    let mypy = ["-m", "mypy", "--strict", "--ignore-missing-imports", "--cache-dir=target/mypy"];
    steps::run(&python, &[&mypy, &sources[..]].concat())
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
    fn a_new_file_beside_old_ones_is_linted() {
        let linted = not_excluded(&["a/old.py", "a/new.py"], "extend-exclude = [\"a/old.py\"]");
        assert_eq!(linted, Ok(vec!["a/new.py"]));
    }
}
