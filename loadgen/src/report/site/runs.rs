//! The tables of runs in the index, and the explanation of runs that lost records.

use super::folders::Run;
use super::readme;
use crate::numbers::{counted, figure, thousands};
use crate::report::charts::escape;
use crate::report::experiment::caveats;
use crate::report::experiment::measures::Measure;
use crate::report::{html, summary};
use std::collections::BTreeSet;

/// A table of runs with more rows than this gets a filter box.
const UNFILTERED_ROWS_MAX: usize = 10;
/// The HTML and script of the filter box, which shows only the rows that contain every word typed
/// into it.
const FILTER: &str = "<p><label>Filter <input id=\"find\" placeholder=\"acks=1 fine\"></label></p>\
    <script>document.getElementById('find').addEventListener('input',e=>{\
    const words=e.target.value.toLowerCase().split(/\\s+/);\
    for(const row of document.querySelectorAll('#runs .runs>table>tbody>tr'))\
    row.hidden=!words.every(word=>row.textContent.toLowerCase().includes(word))})</script>";
const HEAD: [&str; 6] =
    ["run", "result", "records/s", "produce p99 ms", "end-to-end p99 ms", "broker CPU s/million"];

pub(super) fn section(runs: &[&Run]) -> String {
    if runs.is_empty() {
        return String::new();
    }
    let filter = if runs.len() > UNFILTERED_ROWS_MAX { FILTER } else { "" };
    let (losses, table) = (losses(runs.iter().copied()), table(runs.iter().copied()));
    format!("{losses}{filter}<div id=\"runs\">{table}</div>")
}

pub(super) fn table<'r>(runs: impl Iterator<Item = &'r Run>) -> String {
    let head = HEAD.map(|name| format!("<th scope=\"col\">{name}</th>")).concat();
    let rows: String = runs.map(row).collect();
    format!(
        "<div class=\"scroll runs\"><table><thead><tr>{head}</tr></thead><tbody>{rows}</tbody>\
         </table></div>"
    )
}

fn row(Run { folder, result }: &Run) -> String {
    let commit = result.commit.as_deref().unwrap_or("unknown");
    let facts = [
        Some(summary::cluster(result)),
        Some(summary::load_line(result)),
        summary::faults_in_brief(result),
        Some(format!("{} UTC, commit {commit}", html::date_of(result.started_unix_ms))),
    ];
    let facts = escape(&facts.into_iter().flatten().collect::<Vec<_>>().join("; "));
    let verdict = match result.verification.lost {
        lost if lost > 0 && !result.faults.is_empty() => {
            format!("{} lost after an injected fault", thousands(lost as f64))
        }
        _ => caveats::verdict(result),
    };
    let broker = result.resources.broker.as_ref();
    let cells = [
        escape(&verdict),
        escape(&Measure::Acknowledged.show(result)),
        escape(&Measure::Produce("p99").show(result)),
        escape(&Measure::EndToEnd("p99").show(result)),
        figure(broker.and_then(|used| used.cpu_s_per_million_records)),
    ];
    format!(
        "<tr id=\"{}\"><td>{}<small>{facts}</small>{}</td><td>{}</td></tr>",
        escape(&result.run),
        folder.link(),
        folder.readme.as_deref().map(readme::summary).unwrap_or_default(),
        cells.join("</td><td>")
    )
}

/// Explains the runs that lost records, if there are any.
pub(super) fn losses<'r>(runs: impl IntoIterator<Item = &'r Run>) -> String {
    let results = runs.into_iter().map(|run| &run.result);
    let (unprovoked, after_fault): (Vec<_>, Vec<_>) = results
        .filter(|result| result.verification.lost > 0)
        .partition(|result| result.faults.is_empty());
    let mut out = String::new();
    if !unprovoked.is_empty() {
        let count = counted(unprovoked.len() as f64, "run");
        out += &html::verdict(false, &format!("{count} lost records without an injected fault."));
    }
    if !after_fault.is_empty() {
        let settings = after_fault.iter().map(|result| {
            let level = result.topic_settings.get("weir.durability");
            let level = level.map(|level| format!(" and weir.durability={level}"));
            format!("acks={}{}", result.option("acks"), level.unwrap_or_default())
        });
        let settings: Vec<String> = settings.collect::<BTreeSet<_>>().into_iter().collect();
        out += &format!(
            "<p class=\"verdict neutral\">{} lost records after a fault that loadgen injected to \
             measure such loss. The settings were: {}. The loss is a defect only if these settings \
             promise to survive that fault.</p>",
            counted(after_fault.len() as f64, "run"),
            escape(&settings.join("; "))
        );
    }
    out
}
