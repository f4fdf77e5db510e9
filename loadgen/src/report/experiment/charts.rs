//! Bars, curves and heat maps of an experiment's points. Each mark links to a run's histogram.

use super::caveats::{self, Caveat};
use super::measures::{Measure, Reading};
use super::point::{Point, Run, main_lag, main_latency, size_measures};
use super::svg::{Svg, text};
use crate::report::html::Html;
use crate::terminal;
use askama::Template;
use model::text::printable;
use std::collections::BTreeSet;
use std::fmt::Write as _;

/// The width of a chart, of which three fit side by side.
const WIDTH: f64 = 384.0;
/// A chart of up to this width is scaled down to `WIDTH`, so that it keeps its place in the row.
const SHRUNK_WIDTH_MAX: f64 = 480.0;
/// The height of a chart's title.
const TOP: f64 = 26.0;
const CHARACTER_WIDTH: f64 = 7.0;
const LABEL_WIDTH_MAX: f64 = 140.0;
/// The width of a numbered value in the legend.
const KEY_WIDTH_MAX: f64 = 600.0;
const ROW_HEIGHT: f64 = 34.0;
/// Curves and heat maps are logarithmic if their values span more than this factor.
const LINEAR_SPAN_MAX: f64 = 50.0;

/// A varied setting and its values.
#[derive(Clone, Copy)]
pub(crate) struct Axis<'a> {
    pub(crate) name: &'a str,
    pub(crate) values: &'a [String],
}

/// The chart of one figure.
pub(super) struct Chart {
    pub(super) kind: &'static str,
    pub(super) title: String,
    pub(super) size: (f64, f64),
    pub(super) body: Html,
}

impl Chart {
    /// The width and the height at which the chart is shown.
    pub(super) fn shown(&self) -> (f64, f64) {
        let (width, height) = self.size;
        if width <= SHRUNK_WIDTH_MAX { (WIDTH, height * WIDTH / width) } else { self.size }
    }
}

/// The charts and their legend as HTML, with throughput, latency and lag in the first row.
pub(crate) fn all(axes: &[Axis<'_>], points: &[Point]) -> Html {
    #[derive(Template)]
    #[template(path = "experiment/charts.html")]
    struct Charts {
        legend: Vec<(Option<&'static str>, String)>,
        charts: Vec<Chart>,
    }
    Html::of(Charts { legend: legend(axes, points), charts: draw(axes, points, true) })
}

/// Draws one chart for each figure. `points` has every combination of the values of `axes`, and the
/// last axis changes fastest.
pub(super) fn draw(axes: &[Axis<'_>], points: &[Point], has_links: bool) -> Vec<Chart> {
    use Measure::{Acknowledged, BrokerCpu, CompressionRatio, Consumed, EndToEnd};
    use Measure::{LoadgenCpu, MaxLag, Produce};
    let first = [Acknowledged, main_latency(points), main_lag(points)];
    let mut others = size_measures(points);
    others.extend(points.iter().any(|point| point.failure().is_some()).then_some(Consumed));
    others.extend([EndToEnd("p50"), EndToEnd("p99"), Produce("p99"), MaxLag, BrokerCpu]);
    // The clients compress and decompress, so their CPU time is the cost of a codec.
    others.extend(others.contains(&CompressionRatio).then_some(LoadgenCpu));
    others.retain(|of| !first.contains(of) && points.iter().any(|one| one.median(*of).is_some()));
    let labels: Vec<_> = axes.iter().map(|axis| labels(axis.values)).collect();
    let axes = axes.iter().zip(&labels).map(|(axis, values)| Axis { name: axis.name, values });
    let axes: Vec<_> = axes.collect();
    let varied = varied(&axes);
    let draw = |measure| {
        let plot = Plot { measure, points, has_links };
        match varied[..] {
            [] => plot.bars(axes[0]),
            [axis] if is_rising(axis.values) => plot.curve(axis),
            [axis] => plot.bars(axis),
            [rows, columns, ref panels @ ..] => plot.heat_maps(rows, columns, panels),
        }
    };
    first.into_iter().chain(others).map(draw).collect()
}

/// Whether shortening would make two of the values alike.
fn needs_numbers(values: &[String]) -> bool {
    let short = values.iter().map(|value| fit(&printable(value), LABEL_WIDTH_MAX));
    short.collect::<BTreeSet<_>>().len() < values.len()
}

/// The values as printable text, with the numbers of the legend if they need them.
fn labels(values: &[String]) -> Vec<String> {
    let labels = values.iter().map(|value| printable(value).into_owned());
    if !needs_numbers(values) {
        return labels.collect();
    }
    labels.zip(1..).map(|(label, number)| format!("{label} ({number})")).collect()
}

fn varied<'a>(axes: &[Axis<'a>]) -> Vec<Axis<'a>> {
    axes.iter().copied().filter(|axis| axis.values.len() > 1).collect()
}

/// Whether the values are at least three numbers in ascending order, which a curve can connect.
fn is_rising(values: &[String]) -> bool {
    // Rates in records and in bytes cannot share an axis.
    let in_one_unit = |is_count: bool| -> Option<Vec<f64>> {
        let amounts = values.iter().map(|text| model::size_text::Amount::parse(text));
        amounts.map(|one| Some(one.filter(|one| one.is_count() == is_count)?.value)).collect()
    };
    let numbers = in_one_unit(true).or_else(|| in_one_unit(false));
    numbers.is_some_and(|numbers| numbers.len() > 2 && numbers.is_sorted())
}

/// The CSS class of a mark, and the sign after its value for readers who cannot see the colour.
fn style(is_valid: bool, failure: Option<Caveat>) -> (&'static str, &'static str) {
    match (is_valid, failure) {
        (_, Some(Caveat::VerificationFailed)) => ("lost", " !!"),
        (false, _) => ("void", " ?"),
        (true, Some(_)) => ("failed", " !"),
        (true, None) => ("passed", ""),
    }
}

/// The entries of the legend, each with the CSS class of its colour if it has one.
pub(super) fn legend(axes: &[Axis<'_>], points: &[Point]) -> Vec<(Option<&'static str>, String)> {
    let runs = || points.iter().flat_map(|point| &point.runs);
    let valid = points.iter().filter(|point| point.is_valid());
    let mut failures: Vec<_> = valid.filter_map(Point::failure).map(Caveat::label).collect();
    failures.sort_unstable();
    failures.dedup();
    let lost = Caveat::VerificationFailed.label();
    failures.retain(|label| *label != lost);
    let has_loss = runs().any(|run| run.result.has_failed_verification());
    let has_void = runs().any(|run| !run.is_counted);
    let has_dots = points.iter().any(|point| point.runs.len() > 1);
    let entries = [
        (varied(axes).len() > 1, None, "A stronger colour is a higher value."),
        (has_loss, Some("lost"), &format!("!! {lost}")),
        (!failures.is_empty(), Some("failed"), &format!("! {}", failures.join(", or "))),
        (has_void, Some("void"), "? invalid or not counted"),
        (has_dots, None, "Values are medians, and small dots are single runs."),
    ];
    let shown = entries.into_iter().filter(|(applies, ..)| *applies);
    let keys = axes.iter().filter(|axis| needs_numbers(axis.values)).flat_map(|axis| {
        axis.values.iter().zip(1..).map(|(value, number)| {
            let value = printable(value);
            (None, format!("({number}) {}={}", axis.name, fit(&value, KEY_WIDTH_MAX)))
        })
    });
    shown.map(|(_, class, words)| (class, words.to_owned())).chain(keys).collect()
}

/// An estimate of a label's width, because the reader's browser chooses the font.
fn text_width(label: &str) -> f64 {
    let share = |character: char| match character {
        'M' | 'W' | 'm' | 'w' | '@' | '%' | '…' => 1.7,
        'A'..='Z' => 1.3,
        _ => terminal::width_of(character) as f64,
    };
    label.chars().map(share).sum::<f64>() * CHARACTER_WIDTH
}

/// Shortens a label to a width. It keeps the end, where values such as `KEY=VALUE` differ.
fn fit(label: &str, width: f64) -> String {
    if text_width(label) <= width {
        return label.to_owned();
    }
    let ends = label.char_indices().rev().map(|(at, _)| format!("…{}", &label[at..]));
    ends.take_while(|end| text_width(end) <= width).last().unwrap_or_default()
}

fn width_of(labels: impl IntoIterator<Item = impl AsRef<str>>) -> f64 {
    let widths = labels.into_iter().map(|label| text_width(label.as_ref()));
    widths.fold(0.0, f64::max).ceil().min(LABEL_WIDTH_MAX)
}

/// Maps values to the range from 0 to 1. A linear scale starts at 0, so that noise looks small.
struct Scale {
    highest: f64,
    /// The start of a logarithmic scale.
    log_from: Option<f64>,
}

impl Scale {
    fn at(&self, value: f64) -> f64 {
        let share = match self.log_from {
            Some(from) => (value / from).ln() / (self.highest / from).ln(),
            None => value / self.highest,
        };
        share.clamp(0.0, 1.0)
    }
}

/// One figure of all points.
struct Plot<'p> {
    measure: Measure,
    points: &'p [Point],
    has_links: bool,
}

impl Plot<'_> {
    /// The scale of the valid points, which an invalid one must not flatten.
    fn scale(&self) -> Scale {
        let has_valid = self.points.iter().any(Point::is_valid);
        let points = self.points.iter().filter(|point| point.is_valid() == has_valid);
        let values = points.flat_map(|point| point.readings(self.measure)).map(|one| one.value);
        let values: Vec<f64> = values.filter(|value| *value > 0.0).collect();
        let highest = values.iter().copied().reduce(f64::max).unwrap_or(1.0);
        let lowest = values.iter().copied().fold(highest, f64::min);
        Scale { highest, log_from: (highest > lowest * LINEAR_SPAN_MAX).then_some(lowest / 2.0) }
    }

    fn share(&self, point: &Point, scale: &Scale) -> Option<f64> {
        point.median(self.measure).map(|reading| scale.at(reading.value))
    }

    fn value(&self, point: &Point) -> String {
        let (_, sign) = style(point.is_valid(), point.failure());
        match point.median(self.measure) {
            _ if point.runs.is_empty() => "not run".to_owned(),
            None => "unknown".to_owned(),
            Some(reading) => reading.brief().replace(">=", "≥").replace("<=", "≤") + sign,
        }
    }

    /// The width that every value needs.
    fn value_width(&self) -> f64 {
        width_of(self.points.iter().map(|point| self.value(point))) + 8.0
    }

    fn tooltip(&self, name: &str, reading: Option<Reading>, caveats: &str) -> Html {
        let value = reading.map_or("unknown".to_owned(), |one| self.measure.phrase(one));
        Html::of(Svg::Tooltip { text: format!("{name}: {value}\n{caveats}").trim_end() })
    }

    /// Wraps the shapes of a point in the link to its typical run.
    fn link(&self, point: &Point, shapes: Html) -> Html {
        let Some(run) = point.typical_run(self.measure) else {
            return Html::of(Svg::Group { class: "void", content: shapes });
        };
        let reading = point.median(self.measure);
        let (class, _) = style(point.is_valid() && reading.is_some(), point.failure());
        let title = self.tooltip(&point.name, reading, &point.caveat_labels());
        self.mark(class, run, title + shapes)
    }

    fn mark(&self, class: &str, run: &Run, content: Html) -> Html {
        Html::of(match self.has_links {
            true => Svg::Link { class, url: run.histogram_url(), content },
            false => Svg::Group { class, content },
        })
    }

    /// One dot for each run of a repeated point, at the position that `place` gives its value.
    fn dots(&self, point: &Point, place: impl Fn(f64) -> (f64, f64)) -> Html {
        let mut out = Html::default();
        for (name, run) in point.named_runs().filter(|_| point.runs.len() > 1) {
            let Some(reading) = self.measure.of(&run.result) else { continue };
            let failure = Caveat::all_of(&run.result).into_iter().find(|one| one.is_failure());
            let ((class, _), (x, y)) = (style(run.is_counted, failure), place(reading.value));
            let title = self.tooltip(&name, Some(reading), &caveats::verdict(&run.result));
            out += self.mark(class, run, title + Html::of(Svg::Circle { x, y, radius: 3 }));
        }
        out
    }

    fn chart(&self, kind: &'static str, size: (f64, f64), scale: &Scale, body: Html) -> Chart {
        let (title, unit) = self.measure.title_and_unit();
        let log = if scale.log_from.is_some() { ", log scale" } else { "" };
        let body = Html::of(Svg::Heading { title: &title, unit: &format!("{unit}{log}") }) + body;
        Chart { kind, title, size, body }
    }

    fn bars(&self, axis: Axis<'_>) -> Chart {
        let scale = Scale { log_from: None, ..self.scale() };
        let left = width_of(axis.values) + 10.0;
        let span = WIDTH - left - self.value_width() - 6.0;
        let mut body = text("start", 0.0, TOP + 8.0, axis.name);
        let mut y = if axis.name.is_empty() { TOP } else { TOP + 16.0 };
        for (label, point) in axis.values.iter().zip(self.points) {
            let length = self.share(point, &scale).map_or(0.0, |share| (share * span).max(1.0));
            let bar = Html::of(Svg::Rect { x: left, y, width: length, height: 22.0, opacity: 1.0 });
            let value = text("value", left + length + 6.0, y + 15.0, &self.value(point));
            body += text("end", left - 8.0, y + 15.0, &fit(label, LABEL_WIDTH_MAX));
            body += self.link(point, bar + value);
            body += self.dots(point, |value| (left + scale.at(value) * span, y + 25.0));
            y += ROW_HEIGHT + 4.0;
        }
        self.chart("bars", (WIDTH, y), &scale, body)
    }

    /// Draws the values at even distances, because sweeps usually multiply a setting in each step.
    fn curve(&self, axis: Axis<'_>) -> Chart {
        let (scale, count, bottom) = (self.scale(), self.points.len() as f64, 176.0);
        let step = (WIDTH / count).max(self.value_width()).max(width_of(axis.values) + 8.0);
        let height = |share: f64| bottom - share * (bottom - TOP - 22.0);
        let (mut path, mut marks, mut is_connected) = (String::new(), Html::default(), false);
        for (at, (label, point)) in axis.values.iter().zip(self.points).enumerate() {
            let share = self.share(point, &scale);
            let (x, y) = ((at as f64 + 0.5) * step, height(share.unwrap_or(0.0)));
            let is_on_curve = share.is_some() && point.is_valid();
            let command = if is_connected && is_on_curve { 'L' } else { 'M' };
            let _ = write!(path, "{command}{x:.1} {y:.1}");
            is_connected = is_on_curve;
            let mut shapes = text("value middle", x, y - 11.0, &self.value(point));
            shapes += share.map(|_| Html::of(Svg::Circle { x, y, radius: 5 })).unwrap_or_default();
            marks += text("middle", x, bottom + 18.0, label);
            marks += self.dots(point, |value| (x + 10.0, height(scale.at(value))));
            marks += self.link(point, shapes);
        }
        let width = step * count;
        let body =
            Html::of(Svg::Path { class: "grid", commands: &format!("M0 {bottom}H{width:.0}") })
                + Html::of(Svg::Path { class: "line", commands: &path })
                + marks
                + text("middle", width / 2.0, bottom + 34.0, axis.name);
        self.chart("curve", (width, bottom + 40.0), &scale, body)
    }

    /// Draws one heat map for each combination of the values of `panels`, all on one scale.
    fn heat_maps(&self, rows: Axis<'_>, columns: Axis<'_>, panels: &[Axis<'_>]) -> Chart {
        let (scale, count) = (self.scale(), columns.values.len());
        let left = width_of(rows.values).max(width_of([rows.name])) + 8.0;
        let needed = self.value_width().max(width_of(columns.values) + 4.0);
        let step = ((WIDTH - left) / count as f64).max(needed);
        let width = left + step * count as f64;
        let headings = panels.iter().fold(vec![String::new()], |headings, axis| {
            let pairs =
                headings.iter().flat_map(|start| axis.values.iter().map(move |v| (start, v)));
            pairs.map(|(start, value)| format!("{start}{}={value}\n", axis.name)).collect()
        });
        let (mut body, mut y) = (Html::default(), TOP);
        for (panel, heading) in headings.iter().enumerate() {
            for line in heading.lines() {
                body += text("value", 0.0, y + 10.0, &fit(line, width));
                y += 16.0;
            }
            body += text("middle", (left + width) / 2.0, y + 8.0, columns.name);
            body += text("end", left - 8.0, y + 24.0, &fit(rows.name, LABEL_WIDTH_MAX));
            for (column, label) in columns.values.iter().enumerate() {
                let x = left + (column as f64 + 0.5) * step;
                body += text("middle", x, y + 24.0, &fit(label, step));
            }
            y += 30.0;
            for (row, label) in rows.values.iter().enumerate() {
                body += text("end", left - 8.0, y + 20.0, &fit(label, LABEL_WIDTH_MAX));
                for column in 0..count {
                    let point = &self.points[(row * count + column) * headings.len() + panel];
                    body += self.cell(point, &scale, (left + column as f64 * step, y), step - 2.0);
                }
                y += ROW_HEIGHT;
            }
            y += 6.0;
        }
        self.chart("heat-map", (width, y), &scale, body)
    }

    fn cell(&self, point: &Point, scale: &Scale, (x, y): (f64, f64), width: f64) -> Html {
        let share = self.share(point, scale).filter(|_| point.is_valid()).unwrap_or(0.0);
        let (height, opacity) = (ROW_HEIGHT - 2.0, 0.08 + 0.57 * share);
        let shapes = Html::of(Svg::Rect { x, y, width, height, opacity })
            + text("value middle", x + width / 2.0, y + 20.0, &self.value(point));
        let place = |value| (x + 4.0 + scale.at(value) * (width - 8.0), y + 28.0);
        self.link(point, shapes) + self.dots(point, place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::result::RunResult;

    #[test]
    fn label_of_wide_characters_keeps_fewer_of_them() {
        let kept = ["0", "W", "語"].map(|one| fit(&one.repeat(40), 140.0).matches(one).count());
        assert_eq!(kept, [18, 10, 9]);
    }

    #[test]
    fn loss_and_overload_have_different_marks() {
        let point = |change: fn(&mut RunResult)| {
            let mut result = RunResult::example();
            change(&mut result);
            Point { name: String::new(), runs: vec![Run::new(String::new(), result)] }
        };
        let points = [
            point(|run| run.exit_code = 3),
            point(|run| run.lag.groups[0].trend = "growing".into()),
        ];
        let page = all(&[Axis { name: "x", values: &["a".into(), "b".into()] }], &points);
        for part in
            ["<a class=\"lost", " !!<", "!! failed verification<", ">! consumers fell behind<"]
        {
            assert!(page.contains(part), "{part}: {page}");
        }
    }
}
