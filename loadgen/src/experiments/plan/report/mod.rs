//! Writes a capacity plan to the terminal and as Markdown, HTML and JSON.

mod bucket_replication;
mod evidence;
mod json;
mod limits;
mod page;
mod section;
mod summary;
mod tables;
mod tiering;

use super::bucket_replication::BucketReplication;
use super::costs::total;
use super::sizing::{Planner, Sizing};
use crate::exit::{ExitStatus, Failure};
use crate::report::markdown;
use crate::report::output::{Output, pretty, show};
use model::text::printable;
use section::Section;
use summary::Summary;
use tiering::Comparison;

/// The terminal wraps its sentences at this column.
const TERMINAL_COLUMNS: usize = 100;

pub(super) fn write(
    planner: Planner<'_>,
    sizing: Sizing,
    output: &Output,
) -> Result<ExitStatus, Failure> {
    let (args, tiering) = (planner.args, Comparison::of(&planner));
    let (bucket, per_month) =
        (BucketReplication::of(&planner, &sizing), total(&planner.costs(&sizing)));
    let mut summary =
        Summary::of(&planner, &sizing, tiering.as_ref().map(|both| both.sentence(args)));
    summary.bucket = bucket.as_ref().map(|bucket| bucket.sentence(args, per_month));
    if bucket.is_none()
        && args.currency != "USD"
        && planner.measured.is_weir()
        && planner.remote_followers() > 0.0
    {
        summary.bucket = Some("Set --price-million-puts and --price-million-gets to price replication through the bucket in this currency.".to_owned());
    }
    let prices = args.tiering.price_million_puts.or(args.tiering.price_million_gets);
    if bucket.is_none() && args.store_latency.or(prices.filter(|_| tiering.is_none())).is_some() {
        summary.warnings.push("The options of replication through the bucket have no effect: it needs Weir, several zones and replicas, and both prices of requests in another currency than USD.".to_owned());
    }
    let mut sections = tables::all(&planner, &sizing);
    sections.splice(1..1, bucket.iter().flat_map(|bucket| bucket.sections(args, per_month)));
    // Put the tiered storage comparison right after the inputs, since it is part of the result.
    sections.splice(1..1, tiering.iter().flat_map(|both| both.sections(args)));
    sections.extend(evidence::all(&planner, &sizing));
    sections.retain(|section| !section.rows.is_empty());
    output.write("report.html", &page::of(&planner, &sizing, &summary, &sections))?;
    output.write("report.md", &as_markdown(&summary, &sections))?;
    let mut plan = json::of(&planner, &sizing, &summary);
    plan["tiering"] = tiering.map(|both| both.json(args)).unwrap_or_default();
    plan["bucket_replication"] =
        bucket.map(|bucket| bucket.json(args, per_month)).unwrap_or_default();
    output.write("plan.json", &pretty(&plan))?;
    show(&as_text(&summary, &sections), output.dir());
    Ok(if summary.is_unreliable { ExitStatus::Invalid } else { ExitStatus::Success })
}

fn as_markdown(summary: &Summary, sections: &[Section]) -> String {
    let mut text = format!("# {}\n\n", markdown::escape(&summary.title));
    for (label, sentence) in summary.lines() {
        text += &format!("- **{label}:** {}\n", markdown::escape(sentence));
    }
    sections.iter().fold(text, |text, section| text + "\n" + &section.markdown())
}

/// The summary and the tables that fit a terminal. The files have the calculations.
fn as_text(summary: &Summary, sections: &[Section]) -> String {
    let mut text = format!("{}\n\n", printable(&summary.title));
    for (label, sentence) in summary.lines() {
        let mut line = format!("{label:<15}");
        for word in printable(sentence).split(' ') {
            if line.chars().count() + word.chars().count() >= TERMINAL_COLUMNS {
                text += &(line + "\n");
                line = " ".repeat(15);
            }
            line = line + " " + word;
        }
        text += &(line + "\n");
    }
    let shown = sections.iter().filter(|section| section.terminal_columns > 0);
    shown.fold(text, |text, section| text + "\n" + &section.text())
}
