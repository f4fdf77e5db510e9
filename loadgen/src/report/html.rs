//! The parts that all HTML reports share. A page is one file that opens offline and prints.
//!
//! The askama templates in `loadgen/templates` escape every value that is not `Html`.

use crate::verdict::gate::Verdict;
use crate::verdict::result::Gate;
use askama::Template;
use askama::filters::HtmlSafe;
use std::fmt;
use std::ops::{Add, AddAssign, Deref};

const STYLE: &str = "\
:root{color-scheme:light dark;--ink:#1b1f24;--soft:#5b6570;--rule:#d8dee4;--back:#fff;--tint:#f5f7f9;--heat:#0072b2}\
@media (prefers-color-scheme:dark){:root{--ink:#e6e9ec;--soft:#a3adb7;--rule:#39424c;--back:#14181d;--tint:#1f252c;--heat:#56b4e9}}\
body{font:15px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--back);max-width:860px;margin:2em auto;padding:0 1em}\
h1{font-size:1.5em;margin:0 0 .2em}h2{font-size:1.15em;margin:2em 0 .5em;border-bottom:1px solid var(--rule)}\
p.lead{color:var(--soft);margin:.2em 0}table{border-collapse:collapse;width:100%;margin:.6em 0;font-variant-numeric:tabular-nums}\
th,td{padding:.25em .6em;text-align:right;border-bottom:1px solid var(--rule)}th:first-child,td:first-child{text-align:left}\
th{font-weight:600;color:var(--soft)}.cards{display:grid;grid-template-columns:repeat(auto-fit,minmax(125px,1fr));gap:.7em;margin:1em 0}\
.cards div{background:var(--tint);border-radius:6px;padding:.6em .8em}.cards b{display:block;font-size:1.25em}.cards span{color:var(--soft);font-size:.85em}\
.good{border-left:5px solid #009e73}.bad{border-left:5px solid #d55e00}.inconclusive{border-left:5px solid #f0c400}.neutral{border-left:5px solid var(--rule)}\
@media (min-width:600px){.figures .cards{grid-template-columns:repeat(3,1fr)}}h1,p,li{overflow-wrap:anywhere}.verdict{background:var(--tint);padding:.5em .9em;margin:1em 0}\
svg{width:100%;height:auto;display:block;margin:1em 0 0;break-inside:avoid}svg text{font:11px system-ui,sans-serif;fill:var(--soft)}\
svg .title{font-size:13px;font-weight:600;fill:var(--ink)}svg .grid{stroke:var(--rule);stroke-width:.7;fill:none}\
svg .line{fill:none;stroke-width:1.8;stroke-linejoin:round}svg .unmeasured{fill:#888;fill-opacity:.2}svg .fault{fill:#d55e00;fill-opacity:.22}\
svg .outage{fill:#cc79a7}svg .heat{fill:var(--heat)}.plot{overflow:visible}.legend .unmeasured{background:#8885}.legend .fault{background:#d55e0040}.legend .outage{background:#cc79a7}\
.legend{margin:.1em 0 0;font-size:.85em;color:var(--soft)}.legend span{margin-right:1.2em;display:inline-block}\
.legend i{color:var(--ink);display:inline-block;width:.8em;height:.8em;border-radius:2px;margin-right:.35em;vertical-align:-1px}\
code,pre{font:13px/1.4 ui-monospace,monospace;background:var(--tint);border-radius:4px;padding:.1em .3em}pre{padding:.7em;overflow-x:auto;white-space:pre-wrap}\
details{margin:.6em 0}summary{cursor:pointer;color:var(--soft)}footer{margin:3em 0 1em;color:var(--soft);font-size:.85em}\
.scroll{overflow-x:auto;--cover:var(--back) 60%,transparent;--edge:#8889,transparent;background:\
linear-gradient(90deg,var(--cover)) 0/32px local no-repeat,linear-gradient(270deg,var(--cover)) 100%/32px local no-repeat,\
linear-gradient(90deg,var(--edge)) 0/14px no-repeat,linear-gradient(270deg,var(--edge)) 100%/14px no-repeat}\
.settings table{table-layout:fixed}.settings td{text-align:left;overflow-wrap:anywhere}.settings th:first-child{width:36%}\
body:has(>.scroll>.wide th:nth-child(10)){max-width:1200px}.label{display:none}a{color:light-dark(#0067a3,#56b4e9)}caption{text-align:left;color:var(--soft);font-size:.85em}details.data{font-size:.85em;margin:.1em 0 0}\
svg .at{fill:transparent;stroke:none}svg .at:hover{fill:var(--ink);fill-opacity:.4}\
@media (max-width:520px){body{margin:1em auto;padding:0 .6em}body svg.plot{margin:1.4em 0 .9em}\
body svg.plot text{font-size:22px}body svg.plot .title{font-size:23px}\
.plot .line{stroke-width:3}.data th{overflow-wrap:anywhere}.plot .below{translate:0 10px}.plot .axis.below{translate:0 22px}.plot :is(.title,.axis:not(.below)){translate:0 -6px}\
:not(.latency)>.scroll>:is(.wide,.prose){display:block;& thead{display:none}& tbody{display:block}\
& tr:not([hidden]){display:flex;flex-wrap:wrap;gap:.2em 1em;padding:.5em 0;border-bottom:1px solid var(--rule)}\
& td{min-width:28%;padding:0;border:0;text-align:left;overflow-wrap:anywhere}& td:first-child{font-weight:600}\
&.wide td:first-child,&.prose td:last-child{width:100%}& .label{display:block;font-size:.85em;font-weight:400;color:var(--soft)}}\
h1{font-size:1.25em}th,td{padding:.25em .35em}.latency :is(th,td):is(:nth-child(3),:nth-child(4),:nth-child(7),:nth-child(9)){display:none}.latency{font-size:.9em}}\
@media print{:root{color-scheme:light;--ink:#000;--soft:#444;--rule:#ccc;--back:#fff;--tint:#f5f7f9;--heat:#0072b2}body{max-width:none;margin:0}h2{break-after:avoid}\
thead{display:table-header-group}tr{break-inside:avoid}details::details-content{content-visibility:visible;display:block}details.data{display:none}.scroll{overflow:visible}}";

/// On a phone, a table with more columns than this shows each row as a block of labelled values.
pub(super) const NARROW_COLUMNS_MAX: usize = 4;

/// Markup in which all text is escaped.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Html(String);

impl Html {
    pub(crate) fn of(template: impl Template) -> Self {
        Self(template.render().expect("the templates only write to a string"))
    }

    pub(crate) fn text(text: &str) -> Self {
        #[derive(Template)]
        #[template(ext = "html", source = "{{ text }}")]
        struct Text<'t> {
            text: &'t str,
        }
        Self::of(Text { text })
    }

    /// Markup that its caller has joined from literal tags and `Html::text`.
    pub(super) fn joined(markup: String) -> Self {
        Self(markup)
    }
}

impl HtmlSafe for Html {}

impl fmt::Display for Html {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl Deref for Html {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Add for Html {
    type Output = Self;

    fn add(self, next: Self) -> Self {
        Self(self.0 + &next.0)
    }
}

impl AddAssign for Html {
    fn add_assign(&mut self, next: Self) {
        self.0 += &next.0;
    }
}

impl FromIterator<Self> for Html {
    fn from_iter<I: IntoIterator<Item = Self>>(parts: I) -> Self {
        parts.into_iter().fold(Self::default(), Add::add)
    }
}

/// Wraps `body` in a complete HTML page, with the additional CSS `style`.
pub(crate) fn page(title: &str, style: &'static str, body: impl Template) -> Html {
    #[derive(Template)]
    #[template(path = "page.html")]
    struct Page<'p> {
        title: &'p str,
        styles: [&'static str; 2],
        body: Html,
    }
    Html::of(Page { title, styles: [STYLE, style], body: Html::of(body) })
}

/// The page of an experiment that has one table.
#[derive(Template)]
#[template(path = "table_page.html")]
pub(crate) struct TablePage<'t> {
    pub(crate) heading: &'t str,
    pub(crate) lead: &'t str,
    pub(crate) banner: Html,
    pub(crate) table: Html,
    /// The paragraph below the table.
    pub(crate) explanation: &'t str,
    pub(crate) notes: Html,
    pub(crate) charts: Html,
}

/// Renders a table with the column headings `head`.
pub(crate) fn table(head: &[&str], rows: &[Vec<String>]) -> Html {
    #[derive(Template)]
    #[template(path = "table.html")]
    struct Table<'t> {
        head: &'t [&'t str],
        is_wide: bool,
        /// The label and the text of each cell.
        rows: Vec<Vec<(&'t str, &'t str)>>,
    }
    let is_wide = head.len() > NARROW_COLUMNS_MAX;
    let label = |column: usize, cell: &str| {
        head.get(column).copied().filter(|_| is_wide && !cell.is_empty()).unwrap_or_default()
    };
    let rows = rows.iter().map(|row| {
        row.iter().enumerate().map(|(column, cell)| (label(column, cell), cell.as_str())).collect()
    });
    Html::of(Table { head, is_wide, rows: rows.collect() })
}

/// Renders a bulleted list.
pub(crate) fn list(items: &[String]) -> Html {
    #[derive(Template)]
    #[template(
        ext = "html",
        source = "<ul>{% for item in items %}<li>{{ item }}</li>{% endfor %}</ul>"
    )]
    struct List<'l> {
        items: &'l [String],
    }
    Html::of(List { items })
}

/// Renders the headline figures, given as (name, value).
pub(crate) fn cards(cards: &[(&str, String)]) -> Html {
    #[derive(Template)]
    #[template(path = "cards.html")]
    struct Cards<'c> {
        cards: &'c [(&'c str, String)],
    }
    Html::of(Cards { cards })
}

/// The CSS class that gives a box the colour of a verdict.
pub(crate) fn class_of(gate: Gate) -> &'static str {
    match gate {
        Gate::Pass => "good",
        Gate::Failure => "bad",
        Gate::Inconclusive => "inconclusive",
    }
}

/// Renders a sentence in a box with the colour of a verdict.
pub(crate) fn verdict(gate: Gate, text: &str) -> Html {
    #[derive(Template)]
    #[template(ext = "html", source = r#"<p class="verdict {{ class }}">{{ text }}</p>"#)]
    struct Box<'b> {
        class: &'static str,
        text: &'b str,
    }
    Html::of(Box { class: class_of(gate), text })
}

/// Renders the verdict of a command, which is the first box of its page.
pub(crate) fn banner(of: &Verdict) -> Html {
    verdict(of.gate(), &of.to_string())
}

/// Formats a timestamp as date and time in UTC.
pub(crate) fn date_of(unix_ms: i64) -> String {
    model::calendar::format_utc(unix_ms, "%Y-%m-%d %H:%M")
}
