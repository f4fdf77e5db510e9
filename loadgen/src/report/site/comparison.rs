//! Draws a `comparison.json` as bar charts: two systems, measured in several rounds per load.
//!
//! The first system is the one under evaluation. Every figure in which it is worse is as visible
//! as the main metric, so a reader cannot see its advantages without its disadvantages.

use super::readme;
use super::standing::{Spread, Standing};
use crate::numbers::{counted, thousands};
use crate::report::experiment::document::distinct;
use crate::report::html::{self, Html};
use crate::verdict::result::Gate;
use askama::Template;
use serde::Deserialize;
use std::fmt::Write as _;

/// The metric whose charts are always visible.
const MAIN_METRIC: &str = "Broker CPU";

#[derive(Default, Deserialize)]
pub(super) struct Comparison {
    pub(super) title: String,
    sides: [String; 2],
    /// The cells of a table for the top of the page. The first row is the header.
    #[serde(default)]
    summary: Vec<Vec<String>>,
    #[serde(default)]
    version: Option<String>,
    commit: Option<String>,
    #[serde(default)]
    sources: Option<String>,
    machine: Option<String>,
    command: Option<String>,
    #[serde(default)]
    notes: Vec<String>,
    /// One message for each load that has no rows because it failed.
    #[serde(default)]
    failures: Vec<String>,
    rows: Vec<Row>,
}

/// One metric under one load.
#[derive(Deserialize)]
struct Row {
    load: String,
    driver: Option<String>,
    metric: String,
    unit: String,
    lower_is_better: bool,
    /// False if the sides did different work, for example because one missed the rate.
    comparable: bool,
    /// The reason why the sides are not comparable.
    #[serde(default)]
    caveat: Option<String>,
    /// The value of each round, per side. A round without a value is null.
    values: [Vec<Option<f64>>; 2],
}

impl Row {
    fn spreads(&self) -> [Option<Spread>; 2] {
        self.values.each_ref().map(|rounds| {
            let values: Vec<f64> = rounds.iter().flatten().copied().collect();
            (!values.is_empty()).then(|| Spread::of(&values))
        })
    }

    fn standing(&self) -> Standing {
        match self.comparable {
            true => Standing::of(self.spreads(), self.lower_is_better),
            false => Standing::NotComparable,
        }
    }

    /// Says in words whether the system `subject` is better or worse in this metric, with the ratio
    /// of the medians.
    fn conclusion(&self, subject: &str) -> String {
        let [Some(first), Some(second)] = self.spreads() else {
            return "Not comparable: a side has no value".to_owned();
        };
        let (low, high) = (first.median.min(second.median), first.median.max(second.median));
        let direction = if first.median < second.median { "lower" } else { "higher" };
        let ratio = match high / low {
            _ if low == high => "equal".to_owned(),
            _ if low <= 0.0 => direction.to_owned(),
            ratio if ratio < 10.0 => format!("{ratio:.2}× {direction}"),
            ratio => format!("{ratio:.0}× {direction}"),
        };
        let has_one_round = self.values.iter().any(|side| side.iter().flatten().count() == 1);
        let rounds = if has_one_round { ", in one round" } else { "" };
        match self.standing() {
            Standing::Better => format!("{subject} is better: {ratio}{rounds}"),
            Standing::Worse => format!("{subject} is worse: {ratio}{rounds}"),
            Standing::Unclear => format!("No clear difference; {subject}'s median is {ratio}"),
            Standing::NotComparable => {
                format!("Not comparable: {}", self.caveat.as_deref().unwrap_or("see the notes"))
            }
        }
    }

    /// Draws one bar per compared system for its median, with a whisker from its lowest round to
    /// its highest.
    fn chart(&self, sides: &[String; 2]) -> Html {
        #[derive(Template)]
        #[template(path = "site/bars.html")]
        struct Bars<'b> {
            row: &'b Row,
            class: &'static str,
            /// The name of each system, and its bar if it has a value.
            bars: Vec<(&'b String, Option<Bar>)>,
            conclusion: String,
        }
        let class = match self.standing() {
            Standing::Better => "good",
            Standing::Worse => "bad",
            Standing::Unclear | Standing::NotComparable => "neutral",
        };
        let spreads = self.spreads();
        let scale = spreads.iter().flatten().map(|side| side.max).fold(f64::MIN_POSITIVE, f64::max);
        let percent = |value: f64| (value / scale * 100.0).clamp(0.0, 100.0);
        let bar = |Spread { min, median, max }| Bar {
            width: percent(median),
            whisker: (percent(min), percent(max) - percent(min)),
            median: number(median),
            range: format!("{}–{}", number(min), number(max)),
        };
        let bars = sides.iter().zip(spreads.map(|spread| spread.map(bar))).collect();
        Html::of(Bars { row: self, class, bars, conclusion: self.conclusion(&sides[0]) })
    }
}

/// The median and the range of one system. The lengths are percentages of the chart's width.
struct Bar {
    width: f64,
    /// The left edge and the width.
    whisker: (f64, f64),
    median: String,
    range: String,
}

/// A number with about three significant digits.
fn number(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 || size == 0.0 => thousands(value),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// The bars of all figures. Each group of figures has its tally and its charts.
#[derive(Template)]
#[template(path = "site/figures.html")]
struct Figures<'f> {
    comparison: &'f Comparison,
    count: String,
    tally: String,
    main: Option<(String, Html)>,
    worse: Option<(String, Html)>,
    metrics: Vec<(&'f str, (String, Html))>,
    notes: Vec<Html>,
}

impl Comparison {
    pub(super) fn failures(&self) -> Html {
        self.failures.iter().map(|why| html::verdict(Gate::Failure, why)).collect()
    }

    pub(super) fn html(&self) -> Html {
        let group = |is_member: &dyn Fn(&Row) -> bool| {
            let rows: Vec<&Row> = self.rows.iter().filter(|row| is_member(row)).collect();
            let charts = rows.iter().map(|row| row.chart(&self.sides)).collect();
            (!rows.is_empty()).then(|| (tally(&rows), charts))
        };
        let metrics = distinct(self.rows.iter().map(|row| &*row.metric)).into_iter();
        let others = metrics.filter(|metric| *metric != MAIN_METRIC);
        Html::of(Figures {
            comparison: self,
            count: counted(self.rows.len() as f64, "figure"),
            tally: tally(&Vec::from_iter(&self.rows)),
            main: group(&|row| row.metric == MAIN_METRIC),
            worse: group(&|row| row.metric != MAIN_METRIC && row.standing() == Standing::Worse),
            metrics: others
                .filter_map(|one| Some((one, group(&|row| row.metric == one)?)))
                .collect(),
            notes: self.notes.iter().map(|note| readme::inline(note)).collect(),
        })
    }

    /// Names the code and the machine, and the command if `has_command` is set.
    fn origin(&self, has_command: bool) -> Html {
        #[derive(Template)]
        #[template(ext = "html", source = r#"<p class="lead">{{ text }}</p>"#)]
        struct Origin {
            text: String,
        }
        let facts = [
            ("Command", self.command.as_ref().filter(|_| has_command)),
            ("Version", self.version.as_ref()),
            ("Commit", self.commit.as_ref()),
            ("Sources", self.sources.as_ref()),
            ("Machine", self.machine.as_ref()),
        ];
        let given =
            facts.into_iter().filter_map(|(name, value)| Some(format!("{name}: {}. ", value?)));
        Html::of(Origin { text: given.collect() })
    }
}

/// The summaries of all comparisons. Those with the same header share one table.
pub(super) fn summary(comparisons: &[&Comparison]) -> Html {
    #[derive(Template)]
    #[template(ext = "html", source = r#"<div class="summary">{{ table }}</div>"#)]
    struct Summary {
        table: Html,
    }
    let table = |head: &Vec<String>| {
        let own = || comparisons.iter().filter(|one| one.summary.first() == Some(head));
        let rows = Vec::from_iter(own().flat_map(|one| one.summary[1..].to_vec()));
        let table = html::table(&Vec::from_iter(head.iter().map(String::as_str)), &rows);
        let failures: Html = own().map(|one| one.failures()).collect();
        let origins: Html = distinct(own().map(|one| one.origin(false))).into_iter().collect();
        Html::of(Summary { table }) + failures + origins
    };
    distinct(comparisons.iter().filter_map(|one| one.summary.first()))
        .into_iter()
        .map(table)
        .collect()
}

/// One sentence for each pair of systems, which counts the figures of all their comparisons.
pub(super) fn tallies(comparisons: &[&Comparison]) -> Vec<String> {
    let sentence = |sides: &[String; 2]| {
        let own = || comparisons.iter().filter(|one| one.sides == *sides);
        let rows: Vec<&Row> = own().flat_map(|one| &one.rows).collect();
        let failed = match own().map(|one| one.failures.len()).sum() {
            0usize => String::new(),
            count => format!(" {} failed.", counted(count as f64, "load")),
        };
        let ([first, second], figures) = (sides, counted(rows.len() as f64, "figure"));
        format!("{first} against {second}, {figures}: {}.{failed}", tally(&rows))
    };
    distinct(comparisons.iter().map(|one| &one.sides)).into_iter().map(sentence).collect()
}

/// Says in how many rows the first system is better, worse, not clearly different or not
/// comparable. The counts of better and worse rows appear even if they are zero.
fn tally(rows: &[&Row]) -> String {
    let count = |standing| rows.iter().filter(|row| row.standing() == standing).count();
    let mut out =
        format!("better in {}, worse in {}", count(Standing::Better), count(Standing::Worse));
    for (standing, words) in
        [(Standing::Unclear, "no clear difference"), (Standing::NotComparable, "not comparable")]
    {
        if count(standing) > 0 {
            let _ = write!(out, ", {words} in {}", count(standing));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn row(metric: &str, lower_is_better: bool, values: &Value) -> Row {
        let row = json!({"load": "small", "driver": null, "metric": metric, "unit": "ms",
            "lower_is_better": lower_is_better, "comparable": true, "values": values});
        serde_json::from_value(row).unwrap()
    }

    #[test]
    fn a_system_is_better_or_worse_only_if_the_ranges_of_the_rounds_do_not_overlap() {
        let standing = |lower, values: Value| row("p99", lower, &values).standing();
        assert_eq!(standing(true, json!([[1, 2], [3, null, 4]])), Standing::Better);
        assert_eq!(standing(false, json!([[1, 2], [3, 4]])), Standing::Worse);
        assert_eq!(standing(true, json!([[1, 3], [3, 9]])), Standing::Unclear);
        assert_eq!(standing(true, json!([[1], []])), Standing::NotComparable);
        let excluded = Row { comparable: false, ..row("p99", true, &json!([[1], [9]])) };
        assert!(!excluded.conclusion("Weir").contains('×'));
    }

    #[test]
    fn summaries_with_one_header_share_a_table_that_names_each_origin_once() {
        let of = |(header, figure, commit): (&str, &str, &str)| Comparison {
            summary: vec![vec![header.to_owned()], vec![figure.to_owned()]],
            commit: Some(commit.to_owned()),
            ..Comparison::default()
        };
        let all =
            [("A", "f1", "c1"), ("B", "f2", "c2"), ("A", "f3", "c1"), ("A", "f4", "c3")].map(of);
        let html = summary(&Vec::from_iter(&all));
        let places =
            ["f1", "f3", "f4", "c1", "c3", "f2", "c2"].map(|text| html.find(text).unwrap());
        assert!(places.is_sorted(), "{html}");
        assert_eq!(["<table", "c1"].map(|text| html.matches(text).count()), [2, 1]);
    }

    #[test]
    fn a_metric_in_which_weir_is_worse_is_shown_outside_the_collapsed_html_sections() {
        let comparison = Comparison {
            sides: ["Weir", "Kafka"].map(str::to_owned),
            rows: vec![
                row(MAIN_METRIC, true, &json!([[1, 1], [2, 2]])),
                row("p99", true, &json!([[6, 6], [2, 2]])),
                row("errors", true, &json!([[0], [0]])),
            ],
            ..Comparison::default()
        };
        let html = comparison.html();
        let visible = html.split("<details>").next().unwrap();
        assert!(visible.contains("Weir is better: 2.00× lower"), "{html}");
        assert!(visible.contains("Weir is worse: 3.00× higher"), "{html}");
        assert!(!html.contains("NaN"), "{html}");
    }
}
