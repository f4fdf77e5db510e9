//! Collects the licence texts of the third-party crates that are linked into the programs.

use crate::support::steps;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Crates that bundle a C library keep its licence this many directories below their own.
const DEPTH_MAX: usize = 2;

/// Lists every crate with its licence, followed by each distinct licence text and who uses it.
pub(crate) fn of_programs(programs: &[&str], platform: &str) -> Result<String, String> {
    let mut tree = vec!["tree", "--locked", "--edges=normal", "--prefix=none", "--format={p}"];
    tree.extend(programs.iter().flat_map(|program| ["-p", program]));
    let tree = steps::output("cargo", &tree)?;
    let linked: BTreeSet<Vec<&str>> =
        tree.lines().map(|l| l.split(' ').take(2).collect()).collect();
    let requested = ["metadata", "--locked", "--format-version=1", "--filter-platform", platform];
    let metadata: Value = serde_json::from_str(&steps::output("cargo", &requested)?)
        .map_err(|error| format!("cargo metadata: {error}"))?;
    let mut list = "Weir and loadgen contain these third-party components.\n\n".to_owned();
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let (name, version) = (field("name"), format!("v{}", field("version")));
        if package["source"].is_null() || !linked.contains(&vec![name, &version]) {
            continue;
        }
        let dir = Path::new(field("manifest_path")).parent().ok_or("a manifest has a directory")?;
        let files = licence_files(dir, 0);
        if files.is_empty() && field("license").is_empty() {
            return Err(format!("{name} {version} declares no licence"));
        }
        list += &format!("{name} {version}: {} {}\n", field("license"), field("repository"));
        for file in files {
            let text = std::fs::read(&file).map_err(|e| format!("{}: {e}", file.display()))?;
            let text = String::from_utf8_lossy(&text).trim().to_owned();
            users.entry(text).or_default().push(format!("{name} {version}"));
        }
    }
    for (text, users) in users {
        list += &format!("\n{}\nUsed by: {}\n\n{text}\n", "=".repeat(80), users.join(", "));
    }
    Ok(list)
}

fn licence_files(dir: &Path, depth: usize) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().to_uppercase());
        let prefixes = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE"];
        if path.is_dir() {
            found.extend(if depth < DEPTH_MAX {
                licence_files(&path, depth + 1)
            } else {
                Vec::new()
            });
        } else if prefixes.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS") {
            found.push(path);
        }
    }
    found.sort();
    found
}
