//! The parts that all HTML reports share. A page is one file that opens offline and prints.

use super::charts::escape;
use std::fmt::Write as _;

const STYLE: &str = "\
:root{color-scheme:light dark;--ink:#1b1f24;--soft:#5b6570;--rule:#d8dee4;--back:#fff;--tint:#f5f7f9}\
@media (prefers-color-scheme:dark){:root{--ink:#e6e9ec;--soft:#a3adb7;--rule:#39424c;--back:#14181d;--tint:#1f252c}svg .warmup{fill:#fff}svg path[stroke=\"#000000\"]{stroke:#fff}}\
body{font:15px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--back);max-width:860px;margin:2em auto;padding:0 1em}\
h1{font-size:1.5em;margin:0 0 .2em}h2{font-size:1.15em;margin:2em 0 .5em;border-bottom:1px solid var(--rule)}\
p.lead{color:var(--soft);margin:.2em 0}table{border-collapse:collapse;width:100%;margin:.6em 0;font-variant-numeric:tabular-nums}\
th,td{padding:.25em .6em;text-align:right;border-bottom:1px solid var(--rule)}th:first-child,td:first-child{text-align:left}\
th{font-weight:600;color:var(--soft)}.cards{display:grid;grid-template-columns:repeat(auto-fit,minmax(125px,1fr));gap:.7em;margin:1em 0}\
.cards div{background:var(--tint);border-radius:6px;padding:.6em .8em}.cards b{display:block;font-size:1.25em}.cards span{color:var(--soft);font-size:.85em}\
.good{border-left:5px solid #009e73}.bad{border-left:5px solid #d55e00}.neutral{border-left:5px solid var(--rule)}\
@media (min-width:600px){.figures .cards{grid-template-columns:repeat(3,1fr)}}h1,p,li{overflow-wrap:anywhere}.verdict{background:var(--tint);padding:.5em .9em;margin:1em 0}\
svg{width:100%;height:auto;display:block;margin:1em 0 0;break-inside:avoid}svg text{font:11px system-ui,sans-serif;fill:var(--soft)}\
svg .title{font-size:13px;font-weight:600;fill:var(--ink)}svg .grid{stroke:var(--rule);stroke-width:.7;fill:none}\
svg .line{fill:none;stroke-width:1.8;stroke-linejoin:round}svg .warmup{fill:#000;fill-opacity:.06}svg .fault{fill:#d55e00;fill-opacity:.15}\
svg .outage{fill:#cc79a7}.legend .warmup{background:#8884}.legend .fault{background:#d55e0040}.legend .outage{background:#cc79a7}\
.legend{margin:.1em 0 0;font-size:.85em;color:var(--soft)}.legend span{margin-right:1.2em;display:inline-block}\
.legend i{display:inline-block;width:.8em;height:.8em;border-radius:2px;margin-right:.35em;vertical-align:-1px}\
code,pre{font:13px/1.4 ui-monospace,monospace;background:var(--tint);border-radius:4px;padding:.1em .3em}pre{padding:.7em;overflow-x:auto;white-space:pre-wrap}\
details{margin:.6em 0}summary{cursor:pointer;color:var(--soft)}footer{margin:3em 0 1em;color:var(--soft);font-size:.85em}\
.scroll{overflow-x:auto}caption{text-align:left;color:var(--soft);font-size:.85em}details.data{font-size:.85em;margin:.1em 0 0}\
svg .at{fill:transparent;stroke:none}svg .at:hover{fill:var(--ink);fill-opacity:.4}\
@media (max-width:520px){body{margin:1em auto;padding:0 .6em}svg text{font-size:18px}svg .title{font-size:20px}\
h1{font-size:1.25em}th,td{padding:.25em .35em}.latency :is(th,td):is(:nth-child(3),:nth-child(4),:nth-child(7),:nth-child(9)){display:none}.latency{font-size:.9em}}\
@media print{:root{color-scheme:light;--ink:#000;--soft:#444;--rule:#ccc;--back:#fff;--tint:#f5f7f9}body{max-width:none;margin:0}h2{break-after:avoid}\
thead{display:table-header-group}tr{break-inside:avoid}details::details-content{content-visibility:visible;display:block}details.data{display:none}.scroll{overflow:visible}}";

/// Wraps `body` in a complete HTML page.
pub(crate) fn page(title: &str, body: &str) -> String {
    styled_page(title, "", body)
}

/// Wraps `body` in a complete HTML page with additional CSS.
pub(crate) fn styled_page(title: &str, style: &str, body: &str) -> String {
    format!(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width,initial-scale=1\"><title>{}</title><style>{STYLE}{style}</style></head><body>{body}</body></html>\n",
        escape(title)
    )
}

/// Renders a table with the column headings `head`.
pub(crate) fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut out = "<div class=\"scroll\"><table><thead><tr>".to_owned();
    head.iter().for_each(|cell| out += &format!("<th scope=\"col\">{}</th>", escape(cell)));
    out += "</tr></thead><tbody>";
    for row in rows {
        out += "<tr>";
        row.iter().for_each(|cell| out += &format!("<td>{}</td>", escape(cell)));
        out += "</tr>";
    }
    out + "</tbody></table></div>"
}

/// Renders a bulleted list.
pub(crate) fn list(items: &[String]) -> String {
    let items: String = items.iter().map(|item| format!("<li>{}</li>", escape(item))).collect();
    format!("<ul>{items}</ul>")
}

/// Renders the headline figures, given as (name, value).
pub(crate) fn cards(cards: &[(&str, String)]) -> String {
    let mut out = "<div class=\"cards\">".to_owned();
    for (name, value) in cards {
        let _ = write!(out, "<div><b>{}</b><span>{}</span></div>", escape(value), escape(name));
    }
    out + "</div>"
}

/// Renders a verdict in a box, which is green if `good`.
pub(crate) fn verdict(good: bool, text: &str) -> String {
    format!("<p class=\"verdict {}\">{}</p>", if good { "good" } else { "bad" }, escape(text))
}

/// Formats a timestamp as date and time in UTC.
pub(crate) fn date_of(unix_ms: i64) -> String {
    model::calendar::format_utc(unix_ms, "%Y-%m-%d %H:%M")
}
