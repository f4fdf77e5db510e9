//! The HTML page of a plan.

use super::section::Section;
use super::summary::Summary;
use crate::experiments::plan::costs::total;
use crate::experiments::plan::format::figure;
use crate::experiments::plan::sizing::{Planner, Sizing};
use crate::numbers::thousands;
use crate::report::charts::escape;
use crate::report::html;

/// On a phone, the summary is compact and a table's calculation moves below its row.
const STYLE: &str = "<style>\
.summary p{margin:.45em 0}.summary .verdict{margin:.5em 0;padding:.35em .7em}\
.summary ul{margin:.1em 0;padding-left:1.1em}.summary .caution{border-left:5px solid #e69f00}\
table.pairs td,table.pairs th,table.prose td:last-child,table.prose th:last-child{text-align:left}\
table.prose td:last-child{color:var(--soft);font-size:.9em}table.pairs td{overflow-wrap:anywhere}\
table.pairs td:first-child{overflow-wrap:normal}table.prose td:not(:last-child),table.figures td{white-space:nowrap}\
@media (max-width:520px){h1{font-size:1.2em}.summary,table{font-size:13px;line-height:1.35}\
.summary .cards{grid-template-columns:repeat(4,auto);gap:.3em;margin:.5em 0}\
.summary .cards div{padding:.3em .4em}.summary .cards b{font-size:1.1em}\
table.prose tr{display:flex;flex-wrap:wrap;border-bottom:1px solid var(--rule)}\
table.prose td,table.prose th{flex:1 1 0;border:0;padding:.2em .25em}\
table.prose td:not(:last-child){white-space:normal}table.prose td:first-child,table.prose th:first-child{flex-grow:1.4}\
table.prose td:last-child{flex:0 0 96%}table.prose th:last-child{display:none}}</style>";

pub(super) fn of(
    planner: &Planner<'_>,
    sizing: &Sizing,
    summary: &Summary,
    sections: &[Section],
) -> String {
    let line = |class: &str, label: &str, text: &str| {
        format!("<p class=\"{class}\"><b>{label}.</b> {}</p>", escape(text))
    };
    let per_month = format!("{} a month", planner.args.currency);
    let cards = html::cards(&[
        ("brokers", figure(sizing.brokers)),
        ("partitions", figure(planner.partitions(sizing).0)),
        (&per_month, thousands(total(&planner.costs(sizing)))),
        ("CPU model", if summary.is_validated { "validated" } else { "not validated" }.to_owned()),
    ]);
    let mut body =
        format!("{STYLE}<h1>{}</h1><div class=\"summary\">{cards}", escape(&summary.title));
    body += &line("", "Recommendation", &summary.recommendation);
    body += &line("", "Cost", &summary.cost);
    body += &line("", "Cheapest design", &summary.cheapest.0);
    body.extend(summary.tiering.iter().map(|tiering| line("", "Tiered storage", tiering)));
    let class = if summary.is_validated { "verdict good" } else { "verdict bad" };
    body += &line(class, "Confidence", &summary.confidence);
    if !summary.warnings.is_empty() {
        let item = |warning: &String| format!("<li>{}</li>", escape(warning));
        let items: String = summary.warnings.iter().map(item).collect();
        body += &format!("<div class=\"verdict caution\"><b>Warnings</b><ul>{items}</ul></div>");
    }
    body.extend(summary.capacity.iter().map(|capacity| line("", "Capacity", capacity)));
    body += &line("", "Workload", &format!("{}.", summary.workload));
    body += "</div>";
    body.extend(sections.iter().map(Section::html));
    html::page(&summary.title, &body)
}
