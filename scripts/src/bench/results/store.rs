//! Writes the folders of `results/`, each with its origin.

use crate::bench::results::origin::Origin;
use crate::support::steps::{self, Done, program, top, write};
use serde_json::Value;
use std::path::{Path, PathBuf};
use testkit::Command;

pub(crate) struct Store {
    /// The directory that contains `results/` and the README: the checkout, or `target/results-trial`
    /// with `--trial`.
    pub(crate) root: PathBuf,
    origin: Origin,
    pub(crate) rounds: usize,
    pub(crate) is_trial: bool,
    /// The capacity plans to measure. All are measured if it is empty.
    pub(crate) plans: Vec<String>,
}

impl Store {
    pub(crate) fn open(rounds: usize, is_trial: bool, plans: Vec<String>) -> Result<Self, String> {
        let root = if is_trial { top().join("target/results-trial") } else { top() };
        if is_trial {
            let copy = root.to_string_lossy();
            let _ = std::fs::remove_dir_all(&root);
            steps::output("mkdir", &["-p", &copy])?;
            steps::output(
                "cp",
                &["-R", "--parents", "README.md", "results", "benches/scenarios", &copy],
            )?;
        }
        Ok(Self { origin: Origin::of_commit(&top(), "HEAD")?, root, rounds, is_trial, plans })
    }

    pub(crate) fn dir(&self, folder: &str) -> PathBuf {
        self.root.join("results").join(folder)
    }

    pub(crate) fn origin(&self, scenario: &str) -> Origin {
        let mut command = format!("cargo xtask results {scenario}");
        if self.rounds != ROUNDS_DEFAULT {
            command += &format!(" --rounds {}", self.rounds);
        }
        let mut origin = self.origin.clone();
        origin.command = if self.is_trial { command + " --trial" } else { command };
        origin
    }

    /// Runs loadgen with its reports in the emptied `output`, which is relative to the root, and
    /// returns the JSON in its `file`. The report of an invalid or overloaded run is a result too.
    pub(crate) fn loadgen(&self, flags: &str, output: &str, file: &str) -> Result<Value, String> {
        println!("==> loadgen {flags}");
        let _ = std::fs::remove_dir_all(self.root.join(output));
        let status = Command::new(program("loadgen"))
            .args(flags.split_whitespace())
            .args(["--output", output])
            .current_dir(&self.root)
            .status()
            .map_err(|error| format!("loadgen: {error}"))?;
        let text = steps::read(&self.root.join(output).join(file))
            .map_err(|_| format!("loadgen wrote no {file} ({status})"))?;
        serde_json::from_str(&text).map_err(|error| format!("{file}: {error}"))
    }

    /// Completes a folder with its README, whose first paragraph must give the result.
    pub(crate) fn keep(&self, folder: &str, scenario: &str, text: &str) -> Done {
        let name = folder.rsplit('/').next().unwrap_or(folder);
        let page = format!("# {name}\n\n{text}\n\n{}\n", self.origin(scenario).sentence());
        write(&self.dir(folder).join("README.md"), &page)?;
        prune(&self.dir(folder))
    }
}

/// The folder of a component's measurement.
pub(crate) fn component(name: &str) -> String {
    format!("components/{name}")
}

/// The folders whose scenario is new or has changed, and can only be measured once its code is
/// merged. Any other missing folder is an error, so that no result can be dropped unnoticed.
const UNMEASURED: [&str; 5] =
    ["comparisons/rates", "comparisons/gp3", "plan-default", "plan-bucket", "plan-mixed"];

/// Whether the pages must show this folder of `results`.
pub(crate) fn is_expected(results: &Path, folder: &str) -> bool {
    !UNMEASURED.contains(&folder) || results.join(folder).exists()
}

pub(crate) const ROUNDS_DEFAULT: usize = 3;

/// Deletes the raw data of sub-runs, and makes paths into the checkout relative.
fn prune(dir: &Path) -> Done {
    let checkout = format!("{}/", top().display());
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            std::fs::remove_dir_all(&path)
                .map_err(|error| format!("{}: {error}", path.display()))?;
        } else if let Some(text) = steps::read(&path).ok().filter(|text| text.contains(&checkout)) {
            write(&path, &text.replace(&checkout, ""))?;
        }
    }
    Ok(())
}

#[test]
fn missing_folder_is_excused_only_if_it_is_listed_as_unmeasured() {
    let results = testkit::temp_dir();
    assert!(is_expected(results.path(), "comparisons/kafka"));
    for folder in UNMEASURED {
        assert!(!is_expected(results.path(), folder));
        std::fs::create_dir_all(results.path().join(folder)).unwrap();
        assert!(is_expected(results.path(), folder));
    }
}
