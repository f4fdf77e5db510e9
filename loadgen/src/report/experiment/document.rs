//! The frame of a sweep's or a comparison's report, in HTML and Markdown: the conclusion, the
//! cluster and the load come first, and the figures and caveats of the runs come last.

use super::caveats;
use super::point::{FIGURES, Point, Run, main_latency};
use crate::exit::Failure;
use crate::report::html::{self, Html};
use crate::report::output::{Output, show};
use crate::report::{markdown, summary};
use crate::verdict::gate::Verdict;
use crate::verdict::result::RunResult;
use askama::Template;

const STYLE: &str = "\
body{max-width:1200px;margin-top:1.2em}.verdict{margin:.5em 0 .8em}.verdict h1{font-size:1.3em}.verdict p{margin:.1em 0}\
dl{display:grid;grid-template-columns:auto 1fr;gap:.1em 1em;margin:0 0 1em;font-size:.92em}dt{color:var(--soft)}dd{margin:0;overflow-wrap:anywhere}\
.charts{display:flex;flex-wrap:wrap;gap:0 24px;align-items:start}.charts>svg{max-width:100%;overflow:visible}.charts>div{flex:1 1 480px;min-width:0}\
.charts>svg text{font-size:12px}.charts>svg .title{font-size:14px}.charts>div text{font-size:15px}.charts>div .title{font-size:18px}\
svg .value{fill:var(--ink)}svg .middle{text-anchor:middle}svg .end{text-anchor:end}svg a:hover .value{text-decoration:underline}\
.passed{--mark:#0072b2}.failed{--mark:#d55e00}.lost{--mark:#c4269a}.void{--mark:#9aa3ab}:is(.passed,.failed,.lost,.void) :is(rect,circle){fill:var(--mark)}\
.legend i{background:var(--mark)}svg a circle{stroke:var(--back);stroke-width:.7}.curve .line{stroke:#0072b2;stroke-opacity:.5}\
.curve .value{stroke:var(--back);stroke-width:3;paint-order:stroke}\
table,li{font-size:.88em}th,td{padding:.25em .45em}th{vertical-align:bottom}\
.points :is(th,td):nth-child(-n+2){text-align:left;overflow-wrap:anywhere;min-width:9em}.points th:first-child{width:20%}";

const MARKS: &str = "Latencies are in ms, and lag is in records. >= marks a lower bound, <= an \
                     upper bound, ~ a median of both, and - an unknown value.";

/// What an experiment found.
#[derive(serde::Serialize)]
pub(crate) struct Conclusion {
    pub(crate) headline: String,
    pub(crate) details: Vec<String>,
}

pub(crate) struct Document<'d> {
    pub(crate) title: &'d str,
    pub(crate) verdict: &'d Verdict,
    pub(crate) conclusion: &'d Conclusion,
    /// The lines after the cluster and the load, as (name, text).
    pub(crate) facts: Vec<(&'static str, String)>,
    pub(crate) points: &'d [Point],
    /// Sentences about the method, which precede the notes of the runs.
    pub(crate) notes: Vec<String>,
}

impl Document<'_> {
    /// Writes report.html and report.md around these contents, and prints the latter.
    pub(crate) fn write(&self, html: Html, markdown: &str, output: &Output) -> Result<(), Failure> {
        output.write("report.html", &self.html(html))?;
        let text = self.markdown(markdown);
        output.write("report.md", &text)?;
        show(&text, output.dir());
        Ok(())
    }

    fn runs(&self) -> impl Iterator<Item = (String, &Run)> {
        self.points.iter().flat_map(Point::named_runs)
    }

    /// The verdict, without a reason that the headline already gives.
    fn verdict_line(&self) -> String {
        match self.verdict.reason() == self.conclusion.headline {
            true => format!("Verdict: {}.", self.verdict.label()),
            false => self.verdict.to_string(),
        }
    }

    fn all_facts(&self) -> Vec<(&'static str, String)> {
        all_facts(self.runs().map(|(_, run)| &run.result).collect(), &self.facts)
    }

    fn all_notes(&self) -> Vec<String> {
        let runs: Vec<_> = self.runs().map(|(name, run)| (name, &run.result)).collect();
        [self.notes.clone(), caveats::grouped_notes(&runs)].concat()
    }

    fn markdown(&self, contents: &str) -> String {
        let Conclusion { headline, details, .. } = self.conclusion;
        let facts = self.all_facts().into_iter().map(|(name, text)| format!("{name}: {text}"));
        format!(
            "### {}\n\n**{}**\n\n{}\n\n{}\n{}\n{contents}\n{MARKS}\n\n{}",
            self.title,
            markdown::escape(headline),
            markdown::escape(&self.verdict_line()),
            markdown::list(details),
            markdown::list(&facts.collect::<Vec<_>>()),
            markdown::list(&self.all_notes())
        )
    }

    fn html(&self, contents: Html) -> Html {
        let headline = &self.conclusion.headline;
        let mut figures = FIGURES.to_vec();
        figures.retain(|(of, ..)| self.points.iter().any(|point| point.median(*of).is_some()));
        let latency = main_latency(self.points);
        let rows = self.points.iter().filter_map(|point| {
            let cells = figures.iter().map(|(of, ..)| of.cell(point.median(*of)));
            Some((point, point.typical_run(latency)?, cells.collect()))
        });
        let runs = self.runs().map(|(name, run)| {
            (name, run, caveats::verdict(&run.result), html::list(&caveats::notes(&run.result)))
        });
        let body = Page {
            document: self,
            date: self.runs().map(|(_, run)| run.result.started_unix_ms).min().map(html::date_of),
            class: html::class_of(self.verdict.gate()),
            contents,
            columns: figures.iter().map(|(.., column)| *column).collect(),
            rows: rows.collect(),
            notes: html::list(&self.all_notes()),
            runs: runs.collect(),
        };
        html::page(&format!("{}: {headline}", self.title), STYLE, body)
    }
}

#[derive(Template)]
#[template(path = "experiment/page.html")]
struct Page<'p> {
    document: &'p Document<'p>,
    date: Option<String>,
    class: &'static str,
    contents: Html,
    columns: Vec<&'static str>,
    /// Each point with its typical run and its figures.
    rows: Vec<(&'p Point, &'p Run, Vec<String>)>,
    notes: Html,
    /// The name, the run, the verdict and the notes of each run.
    runs: Vec<(String, &'p Run, String, Html)>,
}

/// The cluster and the load of the runs, followed by those of the `others` facts that have a text.
pub(crate) fn all_facts(
    runs: Vec<&RunResult>,
    others: &[(&'static str, String)],
) -> Vec<(&'static str, String)> {
    let clusters = distinct(runs.iter().copied().map(cluster)).join("; ");
    let load = merged(&distinct(runs.into_iter().map(summary::load_line)));
    let facts = [("Cluster", clusters), ("Load", load)].into_iter().chain(others.iter().cloned());
    facts.filter(|(_, text)| !text.is_empty()).collect()
}

fn cluster(run: &RunResult) -> String {
    let place = if run.embedded { "embedded".to_owned() } else { format!("at {}", run.broker) };
    format!("{}, {place}", summary::cluster(run))
}

/// The items in their order, without repetitions.
pub(crate) fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}

/// Merges lists of comma-separated clauses into one that is true of each. Clauses that differ become
/// alternatives, or are omitted if the lists do not line up.
fn merged(lines: &[String]) -> String {
    let lists: Vec<Vec<&str>> = lines.iter().map(|line| line.split(", ").collect()).collect();
    let Some(first) = lists.first() else { return String::new() };
    let lines_up = lists.iter().all(|list| list.len() == first.len());
    let clause = |(at, own): (usize, &&str)| match lists.iter().all(|list| list.contains(own)) {
        true => Some((*own).to_owned()),
        false => lines_up.then(|| alternatives(&distinct(lists.iter().map(|list| list[at])))),
    };
    first.iter().enumerate().filter_map(clause).collect::<Vec<_>>().join(", ")
}

/// Joins clauses such as `1 consumer` and `3 consumers` to `1/3 consumers`.
fn alternatives(clauses: &[&str]) -> String {
    let words: Vec<Vec<&str>> = clauses.iter().map(|one| one.split(' ').collect()).collect();
    if words.iter().any(|own| own.len() != words[0].len()) {
        return clauses.join(" or ");
    }
    let word = |at: usize| {
        let all = distinct(words.iter().map(|own| own[at]));
        let has_no_plural = |word: &&str| !all.contains(&format!("{word}s").as_str());
        all.iter().copied().filter(has_no_plural).collect::<Vec<_>>()
    };
    let places: Vec<Vec<&str>> = (0..words[0].len()).map(word).collect();
    if places.iter().filter(|place| place.len() > 1).count() > 1 {
        return clauses.join(" or ");
    }
    places.iter().map(|place| place.join("/")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_load_never_presents_the_value_of_one_run_as_that_of_all() {
        let merge = |a: &str, b: &str| merged(&[a.to_owned(), b.to_owned()]);
        assert_eq!(merge("lz4, 1 consumer", "lz4, 3 consumers"), "lz4, 1/3 consumers");
        assert_eq!(merge("acks=1, keys fixed, lz4", "acks=0, lz4"), "lz4");
        assert_eq!(merge("5 records/s", "unlimited rate"), "5 records/s or unlimited rate");
    }
}
