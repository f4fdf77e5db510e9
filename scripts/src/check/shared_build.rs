//! Checks that `weir` and `loadgen` can share one build of the engine.
//!
//! Cargo chooses the features of a crate for each package that it installs. If they differ for one
//! crate, it compiles that crate and all its dependents again.

use crate::support::steps;
use std::collections::BTreeSet;

/// A complaint for each crate of `weir` that `loadgen` needs with other features.
pub(crate) fn complaints() -> Result<Vec<String>, String> {
    let tree = |package| {
        let tree =
            ["tree", "--locked", "--edges=normal,build", "--prefix=none", "--format={p} [{f}]"];
        steps::output("cargo", &[&tree[..], &["--package", package]].concat())
    };
    Ok(differences(&tree("weir")?, &tree("loadgen")?))
}

fn differences(weir: &str, loadgen: &str) -> Vec<String> {
    let units = |tree: &str| -> BTreeSet<String> {
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let (weir, loadgen) = (units(weir), units(loadgen));
    let complaint = |unit: &String| {
        let package = unit.split('[').next().unwrap_or_default();
        let other = loadgen
            .iter()
            .find(|other| other.starts_with(package))
            .map_or("nothing", |other| other);
        format!(
            "weir builds {unit}, but loadgen builds {other}, so an installation compiles the engine \
             twice; enable the missing features with a features-of entry in Cargo.toml"
        )
    };
    weir.difference(&loadgen).map(complaint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crate_is_reported_only_if_weir_and_loadgen_build_it_with_different_features() {
        let weir = "a v1 [std]\nb v1 []\na v1 [std] (*)";
        assert!(differences(weir, "a v1 [std]\nb v1 [] (*)\nc v1 [std]").is_empty());
        let found = differences(weir, "a v1 [alloc,std]\nb v1 []");
        assert!(matches!(&found[..], [one] if one.contains("loadgen builds a v1 [alloc,std]")));
    }
}
