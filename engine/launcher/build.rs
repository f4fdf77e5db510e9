//! Embeds the commit that the programs are built from, for `--version` and for loadgen's results.
#![expect(clippy::disallowed_types, reason = "the child process needs the user's environment")]

use std::path::{Path, PathBuf};
use std::process::Command;

const SHORT: usize = 7;
/// `git archive` replaces the placeholder in this file with the commit (see `.gitattributes`).
const ARCHIVED: &str = include_str!("archived-commit.txt");

fn main() {
    println!("cargo::rerun-if-changed=archived-commit.txt");
    let top = Path::new("../..");
    let found = [from_files(top), from_git(top), Some(ARCHIVED.to_owned())];
    let is_hash = |text: &str| text.len() >= SHORT && text.bytes().all(|b| b.is_ascii_hexdigit());
    let commit = found.iter().flatten().map(|text| text.trim()).find(|text| is_hash(text));
    println!("cargo::rustc-env=WEIR_COMMIT={}", commit.map_or("unknown", |hash| &hash[..SHORT]));
}

/// Reads a file, and has cargo run this script again when it changes.
fn read_watched(path: &Path) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    println!("cargo::rerun-if-changed={}", path.display());
    Some(text.trim().to_owned())
}

/// Returns the current commit by reading the files in `.git` directly, because `cargo install
/// --git` works on machines that have no git.
fn from_files(top: &Path) -> Option<String> {
    let mut own: PathBuf = top.join(".git");
    if own.is_file() {
        own = top.join(read_watched(&own)?.strip_prefix("gitdir: ")?);
    }
    // Watches the reflog: of the existing files, only it changes with a commit on a packed branch.
    read_watched(&own.join("logs/HEAD"));
    let head = read_watched(&own.join("HEAD"))?;
    let Some(name) = head.strip_prefix("ref: ") else { return Some(head) };
    let common = read_watched(&own.join("commondir")).map_or(own.clone(), |dir| own.join(dir));
    read_watched(&common.join(name)).or_else(|| {
        let packed = read_watched(&common.join("packed-refs"))?;
        packed.lines().find_map(|line| Some(line.strip_suffix(name)?.strip_suffix(' ')?.to_owned()))
    })
}

/// Returns the current commit from `git rev-parse HEAD`, which covers the repository formats that
/// `from_files` cannot read.
fn from_git(top: &Path) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.arg("--git-dir").arg(top.join(".git")).args(["rev-parse", "HEAD"]).output();
    String::from_utf8(output.ok()?.stdout).ok()
}
