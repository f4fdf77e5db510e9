//! `cargo xtask tidy`: checks the project's conventions that no compiler or linter knows.

use crate::bench::regressions;
use crate::check::mutants;
use crate::check::structure;
use crate::check::{documents, failed_seeds, shared_build, vocabulary};
use crate::support::steps::{Done, read, rust_files, top};
use std::fs;

/// The page that links to every other page of the manual.
const INDEX: &str = "docs/README.md";

/// The crates that each crate may depend on. Change docs/internals/architecture.md with this table.
const MAY_USE: &[(&str, &[&str])] = &[
    ("engine/model", &[]),
    ("engine/testing/transcript", &[]),
    ("engine/testing/testkit", &[]),
    ("engine/runtime", &[]),
    ("engine/wire", &["model"]),
    ("engine/properties", &[]),
    ("engine/tools/balancer", &[]),
    ("engine/auth", &[]),
    ("engine/transport", &["model", "runtime", "wire", "auth", "properties"]),
    ("engine/http", &["runtime", "transport", "properties"]),
    ("engine/aws", &["model", "runtime", "transport", "http", "properties"]),
    ("engine/storage", &["model", "runtime"]),
    ("engine/partition", &["model"]),
    (
        "engine/remote_storage",
        &["metadata", "model", "object_store", "partition", "runtime", "storage"],
    ),
    ("engine/share_partition", &["model"]),
    ("engine/metadata", &["model", "partition", "wire", "auth"]),
    ("engine/coordinator", &["model", "wire"]),
    ("engine/raft", &[]),
    ("engine/controller", &["model", "metadata", "wire", "auth"]),
    (
        "engine/client",
        &["model", "runtime", "wire", "auth", "transport", "http", "properties", "aws"],
    ),
    ("engine/object_store", &["aws", "model", "runtime", "transport", "http"]),
    (
        "engine/quorum",
        &[
            "model",
            "runtime",
            "wire",
            "auth",
            "transport",
            "client",
            "metadata",
            "raft",
            "controller",
        ],
    ),
    (
        "engine/broker",
        &[
            "model",
            "runtime",
            "wire",
            "auth",
            "transport",
            "client",
            "storage",
            "partition",
            "share_partition",
            "metadata",
            "coordinator",
            "quorum",
            "controller",
            "object_store",
            "http",
            "remote_storage",
            "config",
        ],
    ),
    ("engine/launcher", &["model", "runtime", "config", "broker"]),
    (
        "engine/tools/restore",
        &[
            "broker",
            "config",
            "coordinator",
            "metadata",
            "model",
            "object_store",
            "partition",
            "remote_storage",
            "runtime",
            "storage",
            "wire",
        ],
    ),
    ("engine/testing/fake_store", &["aws", "http", "object_store", "runtime", "transport"]),
    (
        "engine/weir",
        &[
            "launcher",
            "restore",
            "model",
            "runtime",
            "wire",
            "storage",
            "client",
            "quorum",
            "broker",
            "object_store",
            "http",
            "config",
            "admin",
        ],
    ),
    ("engine/testing/sim", &["model", "runtime", "storage", "partition", "coordinator", "wire"]),
    (
        "engine/testing/sim_cluster",
        &[
            "admin",
            "restore",
            "fake_store",
            "storage",
            "model",
            "runtime",
            "wire",
            "client",
            "metadata",
            "broker",
            "sim",
            "object_store",
            "remote_storage",
            "http",
            "config",
        ],
    ),
    (
        "engine/config",
        &[
            "http",
            "auth",
            "object_store",
            "client",
            "coordinator",
            "metadata",
            "model",
            "properties",
            "runtime",
            "storage",
            "transport",
        ],
    ),
    (
        "engine/tools/admin",
        &[
            "auth",
            "balancer",
            "client",
            "deserializer",
            "http",
            "model",
            "properties",
            "runtime",
            "wire",
        ],
    ),
    ("engine/tools/deserializer", &["http", "model", "runtime"]),
    (
        "loadgen",
        &["model", "runtime", "wire", "client", "http", "launcher", "properties", "config"],
    ),
    (
        "benches",
        &[
            "model",
            "runtime",
            "wire",
            "storage",
            "partition",
            "broker",
            "config",
            "fake_store",
            "testkit",
        ],
    ),
    ("scripts", &["testkit"]),
];

/// The folders of the crates whose messages only developers read.
const DEVELOPMENT_CRATES: [&str; 3] = ["engine/testing/", "benches", "scripts"];

/// The crates for which Cargo.toml enables debug assertions.
const DEBUG_ASSERTIONS: [&str; 3] = ["engine/controller/", "engine/runtime/", "engine/launcher/"];

/// The maximum length of a file in lines. `LONGER` lists the exceptions.
const LINES_MAX: usize = 1000;
const LONGER: &[(&str, usize)] = &[];

pub(crate) fn run() -> Done {
    let mut complaints = Vec::new();
    for (package, allowed) in MAY_USE {
        let manifest =
            fs::read_to_string(top().join(package).join("Cargo.toml")).unwrap_or_default();
        complaints.extend(forbidden_edges(package, &manifest, allowed));
        if !manifest.contains("\nbench = false\n") {
            complaints.push(format!(
                "{package}: set bench = false, because the test harness rejects criterion's flags"
            ));
        }
    }
    for path in rust_files(&top()) {
        let text =
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let name = path.strip_prefix(top()).unwrap_or(&path).display().to_string();
        complaints.extend(complaints_of(&name, &text));
        let words = vocabulary::in_comments_and_test_names(&text);
        complaints.extend(words.iter().map(|word| rejected_word(&name, word)));
        if is_product_source(&name) {
            let syntax = syn::parse_file(&text).map_err(|error| format!("{name}: {error}"))?;
            complaints.extend(
                vocabulary::in_source(&syntax).iter().map(|word| rejected_word(&name, word)),
            );
        }
    }
    complaints.extend(structure::complaints(MAY_USE.iter().map(|(package, _)| *package))?);
    complaints.extend(complaints_of_pages()?);
    complaints.extend(shared_build::complaints()?);
    complaints.extend(failed_seeds::complaints()?);
    complaints.extend(mutants::stale()?);
    complaints.extend(documents::stale_results());
    complaints.extend(regressions::proof::stale()?);
    for complaint in &complaints {
        println!("    {complaint}");
    }
    if complaints.is_empty() { Ok(()) } else { Err(format!("{} complaints", complaints.len())) }
}

fn forbidden_edges(package: &str, manifest: &str, allowed: &[&str]) -> Vec<String> {
    let packages = MAY_USE.iter().map(|(path, _)| path.rsplit('/').next().expect("not empty"));
    // Dev-dependencies are not restricted.
    let built = manifest.split("[dev-dependencies]").next().unwrap_or_default();
    let is_used = |name: &str| built.lines().any(|line| line.starts_with(&format!("{name}.")));
    packages
        .filter(|name| is_used(name) && !allowed.contains(name))
        .map(|name| {
            format!("{package} may not use {name}: see MAY_USE in scripts/src/check/tidy.rs")
        })
        .collect()
}

fn rejected_word(name: &str, word: &str) -> String {
    format!("{name}: replace {word:?}; see the glossary in CONTRIBUTING.md")
}

fn is_product_source(name: &str) -> bool {
    name.split_once("/src/").is_some_and(|(package, file)| {
        !DEVELOPMENT_CRATES.iter().any(|prefix| package.starts_with(prefix))
            && !file.contains("tests")
    })
}

fn complaints_of_pages() -> Result<Vec<String>, String> {
    let (sources, mut complaints) = (rust_files(&top()), Vec::new());
    let index = read(&top().join(INDEX))?;
    for path in documents::pages() {
        let name = path.strip_prefix(top()).unwrap_or(&path).display().to_string();
        let page = fs::read_to_string(&path).map_err(|error| format!("{name}: {error}"))?;
        let link = name.strip_prefix("docs/").map(|target| format!("]({target})"));
        if name != INDEX && link.is_some_and(|link| !index.contains(&link)) {
            complaints.push(format!("{name}: list this page in {INDEX}"));
        }
        let mut missing = documents::broken_links(&path, &page);
        missing.extend(documents::missing_sources(&page, &sources));
        complaints.extend(missing.iter().map(|target| format!("{name}: {target} does not exist")));
        complaints.extend(vocabulary::in_page(&page).iter().map(|word| rejected_word(&name, word)));
    }
    Ok(complaints)
}

fn complaints_of(name: &str, text: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    if !text.starts_with("//! ") {
        complaints.push(format!("{name}: the first line says what the file is, as `//! ...`"));
    }
    let lines = text.lines().count();
    let max = LONGER.iter().find(|(file, _)| *file == name).map_or(LINES_MAX, |(_, max)| *max);
    if lines > max {
        complaints.push(format!("{name}: {lines} lines, {max} at most; split it by noun"));
    }
    let leftovers =
        [concat!("FIX", "ME"), concat!("TO", "DO"), concat!("XX", "X"), concat!("db", "g!(")];
    for leftover in leftovers {
        if text.contains(leftover) {
            complaints.push(format!("{name}: a leftover {leftover}"));
        }
    }
    if text
        .lines()
        .any(|line| ["/// ```", "//! ```", "/// ```rust", "//! ```rust"].contains(&line.trim()))
        && !text.contains("```json")
        && !text.contains("```text")
    {
        complaints.push(format!("{name}: no check runs doc tests; write a test or an example"));
    }
    let is_enabled = DEBUG_ASSERTIONS.iter().any(|package| name.starts_with(package));
    if text.contains(concat!("debug_", "assert")) && !is_enabled {
        complaints
            .push(format!("{name}: no profile enables this crate's debug assertions; use assert"));
    }
    let unsafe_packages = ["engine/runtime/"];
    let block = concat!("unsafe", " {");
    if text.contains(block) && !unsafe_packages.iter().any(|package| name.starts_with(package)) {
        complaints.push(format!("{name}: unsafe code lives in engine/runtime only"));
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tidy_reports_forbidden_dependency_missing_header_long_file_and_unsafe_block() {
        let edge = forbidden_edges("engine/partition", "storage.workspace = true\n", &["model"]);
        assert_eq!(edge.len(), 1, "{edge:?}");
        assert_eq!(forbidden_edges("engine/wire", "model.workspace = true\n", &["model"]).len(), 0);
        assert_eq!(complaints_of("a.rs", "fn main() {}").len(), 1);
        let unchecked = concat!("//! x\nfn f() { debug_", "assert!(g()) }");
        assert_eq!(complaints_of("engine/broker/a.rs", unchecked).len(), 1);
        let long = format!("//! x\n{}", "\n".repeat(1001));
        assert_eq!(complaints_of("a.rs", &long).len(), 1);
        let hidden = format!("//! x\nfn f() {{ {} }} }}", concat!("unsafe", " { g()"));
        assert_eq!(complaints_of("engine/wire/a.rs", &hidden).len(), 1);
    }
}
