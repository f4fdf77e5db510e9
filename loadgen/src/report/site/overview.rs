//! The few sentences at the top of the index: what the comparisons, the plans and the headline run
//! found, and what else the page holds.

use super::comparison;
use super::folders::{Inventory, Run};
use super::standing::{Spread, Standing};
use crate::numbers::counted;
use crate::report::experiment::caveats;
use crate::report::experiment::measures::Measure;
use crate::report::summary;
use serde_json::Value;

/// `headline` is the run that the page shows in detail, with the title of its section.
pub(super) fn lines(inventory: &Inventory, headline: Option<(&str, &Run)>) -> Vec<String> {
    let comparisons: Vec<_> = inventory.comparisons.iter().map(|(_, one)| one).collect();
    let mut lines = comparison::tallies(&comparisons);
    lines.extend(of_plans(inventory));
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

/// Counts the plans in which Weir's bill is lower or higher than Kafka's.
fn of_plans(inventory: &Inventory) -> Option<String> {
    let standing = |plan: &Value| {
        let bill = |software: &str| {
            let mut designs = [&plan["recommended"], &plan["peer"]].into_iter();
            let design = designs.find(|design| design["software"] == software)?;
            Some(Spread::of(&[design["per_month"].as_f64()?]))
        };
        Standing::of([bill("Weir"), bill("Kafka")], true)
    };
    let count =
        |wanted| inventory.plans.iter().filter(|(_, plan)| standing(plan) == wanted).count();
    let [less, more, same] = [Standing::Better, Standing::Worse, Standing::Unclear].map(count);
    (less + more + same > 0).then(|| {
        format!(
            "Weir costs less than Kafka in {}, more in {more}, and the same within 5% in {same}.",
            counted(less as f64, "capacity plan")
        )
    })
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
