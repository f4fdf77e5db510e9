//! Writes the folders of `results/`, each with the command, commit and machine that produced it.

use crate::support::steps::{self, Done, program, top, works, write};
use serde_json::Value;
use std::path::{Path, PathBuf};
use testkit::Command;

/// Git pathspecs for everything that can change a measurement.
const SOURCES: [&str; 4] = [".", ":!results", ":!docs", ":!*.md"];

pub(crate) struct Store {
    /// The directory that contains `results/` and `docs/`: the checkout, or `target/results-trial`
    /// with `--trial`.
    pub(crate) root: PathBuf,
    pub(crate) commit: String,
    pub(crate) machine: String,
    pub(crate) rounds: usize,
    pub(crate) is_trial: bool,
}

impl Store {
    pub(crate) fn open(rounds: usize, is_trial: bool) -> Result<Self, String> {
        let root = if is_trial { top().join("target/results-trial") } else { top() };
        if is_trial {
            for page in ["docs/performance.md", "README.md"] {
                write(&root.join(page), &steps::read(&top().join(page))?)?;
            }
        } else {
            require_committed_sources()?;
        }
        Ok(Self { commit: commit(&root)?, machine: machine(), root, rounds, is_trial })
    }

    pub(crate) fn dir(&self, folder: &str) -> PathBuf {
        self.root.join("results").join(folder)
    }

    /// The command that repeats a scenario.
    pub(crate) fn command(&self, scenario: &str) -> String {
        let mut command = format!("cargo xtask results {scenario}");
        if self.rounds != ROUNDS_DEFAULT {
            command += &format!(" --rounds {}", self.rounds);
        }
        if self.is_trial { command + " --trial" } else { command }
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
        let (command, Self { commit, machine, .. }) = (self.command(scenario), self);
        let page = format!(
            "# {folder}\n\n{text}\n\n## Origin\n\n- Command: `{command}`\n- Commit: {commit}\n\
             - Machine: {machine}\n"
        );
        write(&self.dir(folder).join("README.md"), &page)?;
        prune(&self.dir(folder))
    }
}

pub(crate) const ROUNDS_DEFAULT: usize = 3;

/// The commit that the README of a stored result names.
pub(crate) fn commit_of_result(page: &str) -> Option<String> {
    page.lines().find_map(|line| line.strip_prefix("- Commit: ")).map(str::to_owned)
}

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

fn require_committed_sources() -> Done {
    if std::env::var_os(steps::BENCH_PROGRAMS).is_some() {
        let name = steps::BENCH_PROGRAMS;
        return Err(format!("published results need a build of HEAD; unset {name} or add --trial"));
    }
    let changes = steps::output("git", &[&["status", "--porcelain", "--"], &SOURCES[..]].concat())?;
    if changes.is_empty() {
        return Ok(());
    }
    Err(format!("the sources differ from HEAD; commit these files or add --trial:\n{changes}"))
}

/// Returns the commit to record with new results: HEAD, or the commit of a stored result if the
/// sources have not changed since then. Two benchmark runs therefore name the same commit if only
/// results or documentation were committed between them.
fn commit(root: &Path) -> Result<String, String> {
    let folders = std::fs::read_dir(root.join("results")).into_iter().flatten().flatten();
    let mut stored = folders
        .filter_map(|entry| commit_of_result(&steps::read(&entry.path().join("README.md")).ok()?));
    let has_same_sources = |commit: &String| {
        works("git", &["merge-base", "--is-ancestor", commit, "HEAD"])
            && works("git", &[&["diff", "--quiet", commit, "HEAD", "--"], &SOURCES[..]].concat())
    };
    stored
        .find(has_same_sources)
        .map_or_else(|| steps::output("git", &["rev-parse", "--short", "HEAD"]), Ok)
}

fn machine() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().trim_start_matches([' ', '\t', ':']).to_owned()
    };
    let cpuinfo = read("/proc/cpuinfo");
    let cores = cpuinfo.lines().filter(|line| line.starts_with("processor")).count();
    let is_virtual = field(&cpuinfo, "flags").split(' ').any(|flag| flag == "hypervisor");
    let memory_kib = field(&read("/proc/meminfo"), "MemTotal").replace(" kB", "").parse::<f64>();
    format!(
        "{cores} {}cores of {}, {:.0} GiB, Linux {}",
        if is_virtual { "virtual " } else { "" },
        field(&cpuinfo, "model name"),
        memory_kib.unwrap_or_default() / 1024.0 / 1024.0,
        read("/proc/sys/kernel/osrelease").split(['-', '\n']).next().unwrap_or_default()
    )
}
