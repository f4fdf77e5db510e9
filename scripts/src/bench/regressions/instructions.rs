//! Compares the instructions of whole produce and fetch requests with those of the last release.
//! Both brokers are built and counted on this machine, so there is no stored baseline.

use super::source_tree::SourceTree;
use super::work_counts::{Counts, parse};
use crate::compat::operations::LAST_RELEASE;
use crate::support::steps::{self, Done, capture};
use crate::tools::debian;
use std::path::{Path, PathBuf};
use testkit::Command;

/// A load fails with this multiple of the release's instructions.
const RATIO_LIMIT: f64 = 1.05;

pub(crate) fn install_valgrind() -> Done {
    debian::in_ci(&[("valgrind --version", "valgrind")])
}

/// Fails if a load needs too many instructions, or if one of the brokers cannot be counted.
pub(crate) fn check() -> Done {
    let release = SourceTree::of_commit(LAST_RELEASE)?.broker()?;
    let checkout = broker_of_checkout()?;
    let before = count(&release)?;
    let mut found = compare(&before, &count(&checkout)?);
    if !found.is_empty() {
        // A regression repeats, and a disturbed count does not.
        found = compare(&before, &count(&checkout)?);
    }
    if found.is_empty() {
        return Ok(());
    }
    Err(format!(
        "more instructions than in the release {LAST_RELEASE}: {}. Compare the profiles in \
         target/regressions/profiles with callgrind_annotate",
        found.join("; ")
    ))
}

/// Returns the `weir` of the test build.
pub(super) fn broker_of_checkout() -> Result<PathBuf, String> {
    steps::build_programs(&["weir", "benches"])?;
    Ok(steps::target_dir()?.join("debug/weir"))
}

/// Returns the instructions that `broker` needs for one request of each load.
pub(super) fn count(broker: &Path) -> Result<Counts, String> {
    if !steps::works("valgrind", &["--version"]) {
        return Err("cannot count instructions; install valgrind".to_owned());
    }
    let target = steps::target_dir()?;
    let profiles = target.join("regressions/profiles").join(broker.file_name().unwrap_or_default());
    let mut driver = Command::new(target.join("debug/benches"));
    parse(&capture(driver.arg("instructions").arg(broker).arg(profiles))?.0)
}

/// Prints both counts, and describes each regression, starting with the name of its load.
pub(super) fn compare(before: &Counts, after: &Counts) -> Vec<String> {
    assert!(before.keys().eq(after.keys()), "both brokers ran the same loads");
    println!("    instructions per request: before, after");
    let regression = |((name, before), after): ((&String, &f64), &f64)| {
        let percent = (after / before - 1.0) * 100.0;
        println!("    {before:>10.0} {after:>10.0} {percent:>+7.2}%  {name}");
        (*after >= before * RATIO_LIMIT).then(|| format!("{name}: {percent:+.1}%"))
    };
    before.iter().zip(after.values()).filter_map(regression).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_fails_at_five_percent_more_even_if_another_improves() {
        let before = parse("a\t1000\nb\t1000\nc\t1000").unwrap();
        assert_eq!(compare(&before, &parse("a\t1049\nb\t1050\nc\t10").unwrap()), ["b: +5.0%"]);
    }
}
