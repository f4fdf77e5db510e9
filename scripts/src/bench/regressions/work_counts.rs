//! Compares the broker's allocations, I/O operations and wake-ups with the committed baseline. They
//! depend on neither compiler flags nor the machine, so they come from the test build.

use crate::support::steps::{self, Done, capture, top};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::Command;

const BASELINE: &str = "benches/baseline.toml";
const UPDATE: &str = "cargo xtask bench --update";

/// Measured counts by name.
pub(super) type Counts = BTreeMap<String, f64>;

/// Returns how far a count may exceed the baseline, as a fraction of the baseline plus an absolute
/// amount.
fn tolerance(name: &str) -> (f64, f64) {
    let what = name.rsplit(": ").next().unwrap_or(name);
    match what {
        "allocations" => (0.02, 0.5),
        // These counts depend on timing, because completions that arrive together are reaped
        // together.
        "enters" | "wake-ups" => (0.5, 0.5),
        // The kernel may evict a few pages, and the program's own code is read from disk too.
        "KB copied from files" | "KB read from disk" => (0.06, 20.0),
        _ => (0.06, 0.5),
    }
}

/// Fails if a count exceeds its baseline by more than its tolerance.
pub(crate) fn check() -> Done {
    let worse = regressions(&program_of_checkout()?)?;
    if worse.is_empty() {
        return Ok(());
    }
    Err(format!(
        "more work than {BASELINE} says: {}. If it is worth that, run {UPDATE} and say why in the \
         commit",
        worse.join("; ")
    ))
}

/// Returns the program `benches` of the test build.
pub(super) fn program_of_checkout() -> Result<PathBuf, String> {
    steps::build_programs(&["benches"])?;
    Ok(steps::target_dir()?.join("debug/benches"))
}

/// Describes each regression of a build of `benches`, starting with the name of the count.
pub(super) fn regressions(program: &Path) -> Result<Vec<String>, String> {
    Ok(compare(&committed()?, &measure(program)?))
}

fn committed() -> Result<Counts, String> {
    toml::from_str(&steps::read(&top().join(BASELINE))?)
        .map_err(|error| format!("{BASELINE}: {error}"))
}

/// Rewrites the baseline, and prints the old and new counts.
pub(crate) fn update() -> Done {
    let measured = measure(&program_of_checkout()?)?;
    compare(&committed().unwrap_or_default(), &measured);
    let mut text = format!(
        "# The broker's work per 1,000 records of each scripted load. `{UPDATE}` writes it, and\n\
         # `cargo xtask bench --counts` fails if a count grew beyond its tolerance.\n\n"
    );
    text.extend(measured.iter().map(|(name, count)| format!("{name:?} = {count:.3}\n")));
    steps::write(&top().join(BASELINE), &text)
}

/// Prints the baseline and measured counts, and returns a description of each regression.
fn compare(committed: &Counts, measured: &Counts) -> Vec<String> {
    println!("    work per 1,000 records: committed, now");
    for (name, now) in measured {
        let Some(before) = committed.get(name) else {
            println!("    {:>12} {now:>12.2}  {name}", "new");
            continue;
        };
        let verdict = match now - before {
            more if more > allowed(name, *before) => "WORSE",
            more if -more > allowed(name, *before) => "better",
            _ => "",
        };
        println!("    {before:>12.2} {now:>12.2}  {name} {verdict}");
    }
    worse(committed, measured)
}

/// Returns the amount by which a count may differ from its baseline.
fn allowed(name: &str, committed: f64) -> f64 {
    let (share, more) = tolerance(name);
    share * committed + more
}

/// Returns a description of each regression, starting with the name of the count.
fn worse(committed: &Counts, measured: &Counts) -> Vec<String> {
    let complaint = |(name, now): (&String, &f64)| match committed.get(name) {
        None => Some(format!("{name} is not in the baseline")),
        Some(before) if now - before > allowed(name, *before) => {
            Some(format!("{name}: {before:.2} became {now:.2}"))
        }
        Some(_) => None,
    };
    let mut worse: Vec<String> = measured.iter().filter_map(complaint).collect();
    for name in committed.keys().filter(|name| !measured.contains_key(*name)) {
        worse.push(format!("{name} is not measured any more"));
    }
    worse
}

/// Runs `benches counts` and returns the broker's counts for each scripted load.
fn measure(program: &Path) -> Result<Counts, String> {
    // The system's temporary directory may be in memory, and one load must read from a disk.
    let output =
        capture(Command::new(program).arg("counts").env("TMPDIR", steps::target_dir()?))?.0;
    let mut counts = parse(&output)?;
    if output.contains("I/O back end: epoll") {
        println!("    skipped: counts of system calls and wake-ups: their baseline is io_uring's");
        let of_ring = |name: &str| name.ends_with(": enters") || name.ends_with(": wake-ups");
        counts.extend(committed()?.into_iter().filter(|(name, _)| of_ring(name)));
    }
    Ok(counts)
}

/// Reads the lines that have a name, a tab and a count.
pub(super) fn parse(output: &str) -> Result<Counts, String> {
    let mut counts = Counts::new();
    for (name, count) in output.lines().filter_map(|line| line.split_once('\t')) {
        counts.insert(name.to_owned(), count.parse().map_err(|_| format!("not a count: {count}"))?);
    }
    if counts.is_empty() { Err("nothing was counted".into()) } else { Ok(counts) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(pairs: &[(&str, f64)]) -> Counts {
        pairs.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    #[test]
    fn compare_reports_only_counts_beyond_tolerance() {
        let committed =
            counts(&[("load: hops", 1000.0), ("load: syncs", 10.0), ("load: enters", 40.0)]);
        let chance =
            counts(&[("load: hops", 1060.0), ("load: syncs", 10.4), ("load: enters", 46.0)]);
        assert_eq!(compare(&committed, &chance), Vec::<String>::new());
        let less = counts(&[("load: hops", 500.0), ("load: syncs", 1.0), ("load: enters", 4.0)]);
        assert_eq!(compare(&committed, &less), Vec::<String>::new());
        for (name, count) in [("load: hops", 1061.0), ("load: syncs", 11.2), ("load: enters", 62.0)]
        {
            let mut worse = chance.clone();
            worse.insert(name.to_owned(), count);
            let reported = compare(&committed, &worse);
            assert!(reported.len() == 1 && reported[0].starts_with(name), "{reported:?}");
        }
        let mut gone = chance.clone();
        gone.remove("load: hops");
        assert_eq!(compare(&committed, &gone).len(), 1);
        gone.insert("new step".to_owned(), 1.0);
        assert_eq!(compare(&committed, &gone).len(), 2);
    }
}
