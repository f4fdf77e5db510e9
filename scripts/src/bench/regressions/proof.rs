//! Proves that each regression check passes unchanged code and detects deliberate slow-downs.

use super::source_tree::{SLOW_DOWNS, SourceTree};
use super::{instructions, step_times, work_counts};
use crate::support::source_edits;
use crate::support::steps::Done;

/// The regression checks, each with its own list in `SLOW_DOWNS`.
pub(crate) const CHECKS: [&str; 3] = ["counts", "instructions", "times"];

/// Reports the slow-downs whose source text does not occur exactly once.
pub(crate) fn stale() -> Result<Vec<String>, String> {
    let lists = CHECKS.iter().map(|check| source_edits::stale(SLOW_DOWNS, check));
    Ok(lists.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Proves the checks in `only`, or all of them if it is empty.
pub(crate) fn run(only: &[String], rounds: usize) -> Done {
    let is_chosen = |check: &&str| only.is_empty() || only.iter().any(|name| name == check);
    CHECKS.into_iter().filter(is_chosen).try_for_each(|check| prove(check, rounds))
}

/// The slowed build is compared with the checkout, because a gain since the last release would hide
/// a slow-down.
fn prove(check: &str, rounds: usize) -> Done {
    println!("==> bench --prove {check}");
    let slow_downs = source_edits::read(SLOW_DOWNS, check)?;
    let slowed = SourceTree::of_checkout(&format!("slowed-{check}"), &slow_downs)?;
    let (false_alarms, found) = match check {
        "counts" => (
            work_counts::regressions(&work_counts::program_of_checkout()?)?,
            work_counts::regressions(&slowed.benches()?)?,
        ),
        "instructions" => {
            let (unchanged, slowed) = (instructions::broker_of_checkout()?, slowed.broker()?);
            let before = instructions::count(&unchanged)?;
            (
                instructions::compare(&before, &instructions::count(&unchanged)?),
                instructions::compare(&before, &instructions::count(&slowed)?),
            )
        }
        _ => {
            let (unchanged, slowed) = (step_times::program_of_checkout()?, slowed.hot_steps()?);
            (
                step_times::regressions(&unchanged, &unchanged, rounds)?,
                step_times::regressions(&unchanged, &slowed, rounds)?,
            )
        }
    };
    let mut faults: Vec<_> = false_alarms.iter().map(|one| format!("false alarm: {one}")).collect();
    for slow_down in &slow_downs {
        let (name, places) = (&slow_down.name, slow_down.texts("noticed_in"));
        faults.extend(places.is_empty().then(|| format!("{name}: noticed_in lists nothing")));
        for place in places {
            match found.iter().find(|found| found.starts_with(&format!("{place}: "))) {
                Some(found) => println!("    detected: {name}\n        {found}"),
                None => faults.push(format!("missed in {place}: {name}")),
            }
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(faults.join("; ")) }
}
