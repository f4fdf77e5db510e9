//! The tables of runs in the index, and the explanation of runs that lost records.

use super::folders::Run;
use crate::numbers::{counted, figure, thousands};
use crate::report::experiment::caveats;
use crate::report::experiment::measures::Measure;
use crate::report::html::{self, Html};
use crate::report::summary;
use crate::verdict::result::Gate;
use askama::Template;
use std::collections::BTreeSet;

/// A table of runs with more rows than this gets a filter box.
const UNFILTERED_ROWS_MAX: usize = 10;
/// The columns after the name of a run.
const COLUMNS: [&str; 5] =
    ["result", "records/s", "produce p99 ms", "end-to-end p99 ms", "broker CPU s/million"];

pub(super) fn section(runs: &[&Run]) -> Html {
    #[derive(Template)]
    #[template(path = "site/runs.html")]
    struct Section {
        losses: Html,
        has_filter: bool,
        table: Html,
    }
    if runs.is_empty() {
        return Html::default();
    }
    let (losses, table) = (losses(runs.iter().copied()), table(runs.iter().copied()));
    Html::of(Section { losses, has_filter: runs.len() > UNFILTERED_ROWS_MAX, table })
}

pub(super) fn table<'r>(runs: impl Iterator<Item = &'r Run>) -> Html {
    #[derive(Template)]
    #[template(path = "site/run_table.html")]
    struct Table<'t> {
        rows: Vec<Row<'t>>,
    }
    Html::of(Table { rows: runs.map(row).collect() })
}

struct Row<'r> {
    run: &'r Run,
    facts: String,
    cells: [String; 5],
}

fn row(run: &Run) -> Row<'_> {
    let result = &run.result;
    let commit = result.commit.as_deref().unwrap_or("unknown");
    let facts = [
        Some(summary::cluster(result)),
        Some(summary::load_line(result)),
        summary::faults_in_brief(result),
        Some(format!("{} UTC, commit {commit}", html::date_of(result.started_unix_ms))),
    ];
    let facts = facts.into_iter().flatten().collect::<Vec<_>>().join("; ");
    let verdict = match result.verification.lost {
        lost if lost > 0 && !result.faults.is_empty() => {
            format!("{} lost after an injected fault", thousands(lost as f64))
        }
        _ => caveats::verdict(result),
    };
    let broker = result.resources.broker.as_ref();
    let cells = [
        verdict,
        Measure::Acknowledged.show(result),
        Measure::Produce("p99").show(result),
        Measure::EndToEnd("p99").show(result),
        figure(broker.and_then(|used| used.cpu_s_per_million_records)),
    ];
    Row { run, facts, cells }
}

/// Explains the runs that lost records, if there are any.
pub(super) fn losses<'r>(runs: impl IntoIterator<Item = &'r Run>) -> Html {
    #[derive(Template)]
    #[template(path = "site/injected_loss.html")]
    struct InjectedLoss {
        runs: String,
        settings: String,
    }
    let results = runs.into_iter().map(|run| &run.result);
    let (unprovoked, after_fault): (Vec<_>, Vec<_>) = results
        .filter(|result| result.verification.lost > 0)
        .partition(|result| result.faults.is_empty());
    let mut out = Html::default();
    if !unprovoked.is_empty() {
        let count = counted(unprovoked.len() as f64, "run");
        out += html::verdict(
            Gate::Failure,
            &format!("{count} lost records without an injected fault."),
        );
    }
    if !after_fault.is_empty() {
        let settings = after_fault.iter().map(|result| {
            let level = result.topic_settings.get("weir.durability");
            let level = level.map(|level| format!(" and weir.durability={level}"));
            format!("acks={}{}", result.option("acks"), level.unwrap_or_default())
        });
        let settings: Vec<String> = settings.collect::<BTreeSet<_>>().into_iter().collect();
        let runs = counted(after_fault.len() as f64, "run");
        out += Html::of(InjectedLoss { runs, settings: settings.join("; ") });
    }
    out
}
