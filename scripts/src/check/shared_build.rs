//! Checks that `weir` and `loadgen` share one build of the engine, and that the gate reuses the builds
//! of xtask and of `cargo test`.
//!
//! Cargo chooses the features of a crate for the packages that a command selects. If they differ for
//! one crate, it compiles that crate and all its dependents again.

use crate::check::test_plan::PACKAGES;
use crate::support::steps;
use std::collections::BTreeSet;

/// A complaint for each crate that two of the usual cargo commands need with different features.
pub(crate) fn complaints() -> Result<Vec<String>, String> {
    let tree = |selection: &str| {
        let line = format!("tree --locked --prefix=none {selection}");
        steps::output("cargo", &line.split(' ').chain(["--format={p} [{f}]"]).collect::<Vec<_>>())
    };
    let mut complaints = Vec::new();
    // A crate that macros use too is in the first tree twice, which can hide a difference.
    for edges in ["--edges=normal,build", "--edges=normal,no-proc-macro"] {
        let package = |name| tree(&format!("{edges} --package={name}"));
        let engine = only_crates_of(&package("launcher")?, &package("weir")?);
        complaints.extend(differences(("weir", &engine), ("loadgen", &package("loadgen")?)));
        let tests = tree(&format!("{edges},dev"))?;
        let all = tree(&format!("{edges},dev {}", PACKAGES.join(" ")))?;
        complaints.extend(differences(("xtask", &package("scripts")?), ("the gate", &all)));
        complaints.extend(differences(("cargo test", &tests), ("the gate", &all)));
    }
    Ok(complaints)
}

/// The lines of `tree` whose crates are in `part`, with any features.
fn only_crates_of(part: &str, tree: &str) -> String {
    let crates: BTreeSet<_> = part.lines().map(|line| line.split('[').next()).collect();
    let lines = tree.lines().filter(|line| crates.contains(&line.split('[').next()));
    lines.collect::<Vec<_>>().join("\n")
}

/// Compares two builds, each given by its name and its tree. The first must be a part of the second.
fn differences((small, part): (&str, &str), (large, whole): (&str, &str)) -> Vec<String> {
    let units = |tree: &str| -> BTreeSet<String> {
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let (part, whole) = (units(part), units(whole));
    let complaint = |unit: &String| {
        let package = unit.split('[').next().unwrap_or_default();
        let other = whole.iter().find(|other| other.starts_with(package));
        format!(
            "{small} builds {unit}, but {large} builds {}, so cargo compiles it twice; enable the \
             missing features with a features-of entry in Cargo.toml",
            other.map_or("nothing", |other| other)
        )
    };
    part.difference(&whole).map(complaint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crate_is_reported_only_if_weir_and_loadgen_build_it_with_different_features() {
        let weir = ("weir", "a v1 [std]\nb v1 []\na v1 [std] (*)");
        assert!(differences(weir, ("loadgen", "a v1 [std]\nb v1 [] (*)\nc v1 [std]")).is_empty());
        let found = differences(weir, ("loadgen", "a v1 [alloc,std]\nb v1 []"));
        assert!(matches!(&found[..], [one] if one.contains("loadgen builds a v1 [alloc,std]")));
        assert_eq!(only_crates_of("a v1 []", "c v1 []\na v1 [std]"), "a v1 [std]");
    }
}
