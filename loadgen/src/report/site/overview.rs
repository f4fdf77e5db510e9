//! The few sentences at the top of the index: what the comparisons and the headline run found, and
//! what else the page holds.

use super::comparison;
use super::folders::{Inventory, Run};
use crate::numbers::counted;
use crate::report::experiment::caveats;
use crate::report::experiment::measures::Measure;
use crate::report::summary;

/// `headline` is the run that the page shows in detail, with the title of its section.
pub(super) fn lines(inventory: &Inventory, headline: Option<(&str, &Run)>) -> Vec<String> {
    let comparisons: Vec<_> = inventory.comparisons.iter().map(|(_, one)| one).collect();
    let mut lines = comparison::tallies(&comparisons);
    lines.extend(headline.map(|(title, run)| of_run(title, run)));
    let counts = [
        (inventory.sweeps.len(), "sweep"),
        (inventory.plans.len(), "capacity plan"),
        (inventory.runs.len().saturating_sub(1), "other run"),
        (inventory.others.len(), "other result"),
        (inventory.unreadable.len(), "unreadable file"),
    ];
    let present = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = present.map(|(count, what)| counted(count as f64, what)).collect();
    lines.extend(counts.split_last().map(|(last, first)| match first {
        [] => format!("This page lists {last}."),
        _ => format!("This page lists {} and {last}.", first.join(", ")),
    }));
    lines
}

fn of_run(title: &str, Run { result, .. }: &Run) -> String {
    let phrase = |measure: Measure| measure.of(result).map(|reading| measure.phrase(reading));
    let latency = phrase(Measure::EndToEnd("p99"));
    format!(
        "The {} ({}) reached {}{}. Its result: {}.",
        title.to_lowercase(),
        summary::cluster(result),
        phrase(Measure::Acknowledged).unwrap_or_default(),
        latency.map(|ms| format!(", at an end-to-end p99 of {ms}")).unwrap_or_default(),
        caveats::verdict(result)
    )
}
