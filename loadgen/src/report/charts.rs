//! Line charts and heat maps as SVG without scripts, so that reports open offline and print.

use super::html::Html;
use askama::Template;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 260.0;
const LEFT: f64 = 64.0;
const RIGHT: f64 = 16.0;
const TOP: f64 = 26.0;
const BOTTOM: f64 = 40.0;
/// A logarithmic axis omits values below this fraction of its largest value.
const LOG_SHARE_MIN: f64 = 1e-6;
/// The maximum number of points in a chart line. A longer line is split into groups of consecutive
/// points, and only the highest point of each group is drawn.
const POINTS_MAX: usize = 600;

/// A palette that most colour-blind readers can distinguish (Okabe, Ito 2008). The colour of the
/// text replaces its black, which a dark page would hide.
const COLOURS: [&str; 8] =
    ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#7f7f7f", "currentColor"];

/// Invalid measurements are grey, so that none looks like a pass.
const INVALID_COLOUR: &str = "#7f7f7f";

/// The style sheet sets this colour for a light and a dark page.
const HEAT_COLOUR: &str = "var(--heat)";

/// One line of a chart.
pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) points: Vec<(f64, f64)>,
    pub(crate) dashed: bool,
    /// Whether the points are drawn without connecting lines.
    pub(crate) dots: bool,
    /// Whether the dots are unfilled, which marks invalid measurements.
    pub(crate) hollow: bool,
}

impl Line {
    pub(crate) fn new(name: impl Into<String>, points: Vec<(f64, f64)>) -> Self {
        Self { name: name.into(), points, dashed: false, dots: false, hollow: false }
    }

    pub(crate) fn dashed(mut self) -> Self {
        self.dashed = true;
        self
    }

    pub(crate) fn dots(mut self) -> Self {
        self.dots = true;
        self
    }

    pub(crate) fn hollow(mut self) -> Self {
        self.hollow = true;
        self
    }
}

/// The scale of an axis.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scale {
    Linear,
    /// Linear from exactly the lowest to the highest value, as used for time.
    Exact,
    Log,
    /// A percentile axis that is logarithmic in 100 minus the percentile, so that p90, p99 and
    /// p99.9 are equally spaced.
    Percentile,
}

/// A chart's title, axes and shaded ranges.
pub(crate) struct Chart<'c> {
    pub(crate) title: &'c str,
    pub(crate) x: &'c str,
    pub(crate) y: &'c str,
    pub(crate) x_scale: Scale,
    pub(crate) y_scale: Scale,
    /// A fixed x range, which aligns charts that are stacked vertically.
    pub(crate) x_range: Option<(f64, f64)>,
    /// Whether a value describes the whole interval that ends at its x. It is then drawn as a step,
    /// so that a peak of the warm-up does not slope into the measurement.
    pub(crate) has_steps: bool,
    /// The x ranges with a background colour, such as warm-up and faults, as (from, to, CSS class).
    pub(crate) shaded: Vec<(f64, f64, &'static str)>,
    /// The legend of the shaded ranges, as pairs of (CSS class, label).
    pub(crate) shade_labels: Vec<(&'static str, &'static str)>,
}

impl<'c> Chart<'c> {
    pub(crate) fn new(title: &'c str, x: &'c str, y: &'c str) -> Self {
        Self {
            title,
            x,
            y,
            x_scale: Scale::Linear,
            y_scale: Scale::Linear,
            x_range: None,
            has_steps: false,
            shaded: Vec::new(),
            shade_labels: Vec::new(),
        }
    }
}

impl Chart<'_> {
    fn x_axis(&self, values: impl Iterator<Item = f64>) -> Axis {
        let range = self.x_range.into_iter().flat_map(|(from, to)| [from, to]);
        Axis::of(values.chain(range), self.x_scale)
    }
}

/// The range and scale of one axis.
struct Axis {
    from: f64,
    to: f64,
    scale: Scale,
}

impl Axis {
    fn of(values: impl Iterator<Item = f64>, scale: Scale) -> Self {
        let values: Vec<f64> =
            values.filter(|v| v.is_finite() && (scale != Scale::Log || *v > 0.0)).collect();
        let low = values.iter().copied().fold(f64::INFINITY, f64::min);
        let high = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        if values.is_empty() {
            return Self { from: if scale == Scale::Log { 1.0 } else { 0.0 }, to: 10.0, scale };
        }
        match scale {
            Scale::Linear => {
                let from = if low > 0.0 { 0.0 } else { low };
                let step = nice_step((high - from).max(1e-9) / 5.0);
                let to = (high / step).ceil() * step;
                Self { from, to: if to > from { to } else { from + 1.0 }, scale }
            }
            Scale::Exact => {
                Self { from: low, to: if high > low { high } else { low + 1.0 }, scale }
            }
            Scale::Log => {
                // Limit the range, because nanoseconds on an axis that reaches seconds carry no
                // information.
                let from = 10f64.powf(low.max(high * LOG_SHARE_MIN).log10().floor());
                Self { from, to: 10f64.powf(high.log10().ceil()).max(from * 10.0), scale }
            }
            Scale::Percentile => Self { from: 0.0, to: high.min(99.9999), scale },
        }
    }

    /// The position of a value on the axis, from 0 to 1.
    fn at(&self, value: f64) -> f64 {
        let share = match self.scale {
            Scale::Linear | Scale::Exact => (value - self.from) / (self.to - self.from),
            Scale::Log => (value.max(self.from) / self.from).ln() / (self.to / self.from).ln(),
            Scale::Percentile => nines(value) / nines(self.to).max(0.1),
        };
        share.clamp(0.0, 1.0)
    }

    fn ticks(&self) -> Vec<(f64, String)> {
        match self.scale {
            Scale::Linear | Scale::Exact => {
                let step = nice_step((self.to - self.from) / 5.0);
                let first = (self.from / step).ceil() as i64;
                let last = (self.to / step).floor() as i64;
                (first..=last).map(|n| n as f64 * step).map(|value| (value, short(value))).collect()
            }
            Scale::Log => {
                let decades = self.from.log10().floor() as i32..=self.to.log10().ceil() as i32;
                let within = |factors: &[f64]| -> Vec<(f64, String)> {
                    let all = decades
                        .clone()
                        .flat_map(|n| factors.iter().map(move |by| by * 10f64.powi(n)));
                    let range = self.from * (1.0 - 1e-9)..=self.to * (1.0 + 1e-9);
                    all.filter(|value| range.contains(value))
                        .map(|value| (value, short(value)))
                        .collect()
                };
                Some(within(&[1.0]))
                    .filter(|ticks| ticks.len() > 1)
                    .unwrap_or_else(|| within(&[1.0, 2.0, 3.0, 5.0, 7.0]))
            }
            Scale::Percentile => [50.0, 90.0, 99.0, 99.9, 99.99, 99.999]
                .into_iter()
                .filter(|value| *value <= self.to + 1e-9)
                .map(|value| (value, format!("p{value}")))
                .collect(),
        }
    }
}

/// The number of nines in a percentile: 1 for 90, 2 for 99.
fn nines(percentile: f64) -> f64 {
    -(1.0 - (percentile / 100.0).min(0.999_999_9)).log10()
}

fn nice_step(rough: f64) -> f64 {
    let power = 10f64.powf(rough.abs().max(1e-12).log10().floor());
    let share = rough / power;
    let nice = if share <= 1.0 {
        1.0
    } else if share <= 2.0 {
        2.0
    } else if share <= 5.0 {
        5.0
    } else {
        10.0
    };
    nice * power
}

/// Formats a tick label compactly, with the suffix k, M or G.
fn short(value: f64) -> String {
    let magnitude = value.abs();
    let (scaled, unit) = match magnitude {
        m if m >= 1e9 => (value / 1e9, "G"),
        m if m >= 1e6 => (value / 1e6, "M"),
        m if m >= 1e4 => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let text = format!("{scaled:.6}");
    let text =
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{unit}")
}

fn thin(points: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let each = points.len().div_ceil(POINTS_MAX).max(1);
    let largest = |stretch: &[(f64, f64)]| {
        stretch.iter().copied().max_by(|a, b| a.1.total_cmp(&b.1)).expect("not empty")
    };
    points.chunks(each).map(largest).collect()
}

/// An entry of the legend: a colour and its meaning.
type Key<'k> = (&'static str, &'k str);

/// A chart's axes, shaded ranges and legend around its `marks`.
#[derive(Template)]
#[template(path = "chart/frame.html")]
struct Frame<'f> {
    chart: &'f Chart<'f>,
    /// The CSS class, the left edge, the width and the height of each shaded range.
    shades: Vec<(&'static str, f64, f64, f64)>,
    /// The position and the label of each tick.
    x_ticks: Vec<(f64, String)>,
    y_ticks: Vec<(f64, String)>,
    marks: Html,
    keys: Vec<Key<'f>>,
    /// The CSS class and the label of each kind of shaded range that the chart shows.
    shade_keys: Vec<(&'static str, &'static str)>,
}

fn frame(chart: &Chart<'_>, x: &Axis, y: &Axis, marks: Html, keys: Vec<Key<'_>>) -> Html {
    let shades = chart.shaded.iter().map(|&(from, to, class)| {
        // An outage overlaps its fault, so it is a strip along the top edge.
        let height = if class == "outage" { 6.0 } else { HEIGHT - BOTTOM - TOP };
        (class, px(x, from), px(x, to) - px(x, from), height)
    });
    let ticks = |axis: &Axis, place: fn(&Axis, f64) -> f64| {
        axis.ticks().into_iter().map(|(value, label)| (place(axis, value), label)).collect()
    };
    let is_shown = |(class, _): &(&str, &str)| {
        chart.shaded.iter().any(|(from, to, shown)| shown == class && to > from)
    };
    Html::of(Frame {
        chart,
        shades: shades.filter(|(_, _, width, _)| *width > 0.0).collect(),
        x_ticks: ticks(x, px),
        y_ticks: ticks(y, py),
        marks,
        keys,
        shade_keys: chart.shade_labels.iter().copied().filter(is_shown).collect(),
    })
}

fn px(axis: &Axis, value: f64) -> f64 {
    LEFT + axis.at(value) * (WIDTH - LEFT - RIGHT)
}

fn py(axis: &Axis, value: f64) -> f64 {
    HEIGHT - BOTTOM - axis.at(value) * (HEIGHT - TOP - BOTTOM)
}

/// Draws lines in one chart, followed by its legend and data table.
pub(crate) fn lines(chart: &Chart<'_>, lines: &[Line]) -> Html {
    #[derive(Template)]
    #[template(path = "chart/line.html")]
    struct Drawn<'d> {
        line: &'d Line,
        colour: &'static str,
        has_steps: bool,
        /// The position of each point, and its value in words.
        points: Vec<(f64, f64, String)>,
    }
    let all = || lines.iter().flat_map(|line| &line.points);
    let x = chart.x_axis(all().map(|point| point.0));
    let y = Axis::of(all().map(|point| point.1), chart.y_scale);
    let colours = lines.iter().zip(COLOURS.into_iter().cycle());
    let colours =
        colours.map(|(line, colour)| (line, if line.hollow { INVALID_COLOUR } else { colour }));
    let marks = colours.clone().map(|(line, colour)| {
        let finite = thin(&line.points).into_iter().filter(|p| p.0.is_finite() && p.1.is_finite());
        let point = |(at, value)| {
            (px(&x, at), py(&y, value), format!("{} at {}", precise(value), precise(at)))
        };
        Html::of(Drawn {
            line,
            colour,
            has_steps: chart.has_steps,
            points: finite.map(point).collect(),
        })
    });
    let keys = colours.map(|(line, colour)| (colour, &*line.name));
    frame(chart, &x, &y, marks.collect(), keys.collect()) + data(chart, lines)
}

/// Renders the chart's data as a table, for screen readers and for exact values.
fn data(chart: &Chart<'_>, lines: &[Line]) -> Html {
    #[derive(Template)]
    #[template(path = "chart/data.html")]
    struct Data<'d> {
        chart: &'d Chart<'d>,
        lines: &'d [Line],
        rows: Vec<(String, Vec<String>)>,
    }
    let mut places: Vec<f64> =
        lines.iter().flat_map(|line| thin(&line.points)).map(|p| p.0).collect();
    places.sort_by(f64::total_cmp);
    places.dedup();
    let row = |place: f64| {
        let is_percentile = matches!(chart.x_scale, Scale::Percentile);
        let label =
            if is_percentile { ((place * 1e6).round() / 1e6).to_string() } else { precise(place) };
        let found = lines.iter().map(|line| line.points.iter().find(|point| point.0 == place));
        (label, found.map(|found| found.map_or(String::new(), |point| precise(point.1))).collect())
    };
    Html::of(Data { chart, lines, rows: places.into_iter().map(row).collect() })
}

/// Formats a number with fewer decimals the larger it is.
fn precise(value: f64) -> String {
    let decimals = match value.abs() {
        size if size >= 1000.0 || value.fract() == 0.0 => 0,
        size if size >= 10.0 => 1,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

#[derive(Template)]
#[template(path = "chart/heat_cell.html")]
struct HeatCell {
    x: f64,
    y: f64,
    width: f64,
    height: f64,
    opacity: f64,
    title: String,
}

/// Draws a heat map of latency over time. A cell's opacity grows with the logarithm of its count.
pub(crate) fn heat(chart: &Chart<'_>, edges: &[f64], columns: &[(f64, Vec<u64>)]) -> Html {
    let used = |column: &(f64, Vec<u64>)| {
        let first = column.1.iter().position(|count| *count > 0)?;
        let last = column.1.iter().rposition(|count| *count > 0)?;
        Some((first, last))
    };
    let spans: Vec<(usize, usize)> = columns.iter().filter_map(used).collect();
    let Some(low) = spans.iter().map(|span| span.0).min() else { return Html::default() };
    let high = spans.iter().map(|span| span.1).max().unwrap_or(low);
    let edge = |at: usize| edges[at.min(edges.len() - 1)];
    let y = Axis {
        from: edge(low.saturating_sub(1)),
        to: edge(high).max(edge(low) * 1.5),
        scale: Scale::Log,
    };
    let own = (columns[0].0 - 1.0, columns[columns.len() - 1].0);
    let (from, to) = chart.x_range.unwrap_or(own);
    let x = Axis { from, to, scale: Scale::Linear };
    let most = columns.iter().flat_map(|column| &column.1).copied().max().unwrap_or(1) as f64;
    let mut cells = Vec::new();
    // In a long run, adjacent samples share a column.
    let each = columns.len().div_ceil(240).max(1);
    for group in columns.chunks(each) {
        let from = group[0].0 - 1.0;
        let to = group[group.len() - 1].0;
        for bucket in low..=high {
            let count: u64 = group.iter().map(|column| column.1[bucket]).sum();
            if count == 0 {
                continue;
            }
            let strength = (1.0 + count as f64).ln() / (1.0 + most * each as f64).ln();
            let (top, bottom) = (py(&y, edge(bucket)), py(&y, edge(bucket.saturating_sub(1))));
            cells.push(HeatCell {
                x: px(&x, from),
                y: top,
                width: (px(&x, to) - px(&x, from)).max(0.5),
                height: (bottom - top).max(0.5),
                opacity: 0.08 + 0.92 * strength,
                title: format!("{to:.0} s, up to {:.3} ms: {count}", edge(bucket)),
            });
        }
    }
    let key = (HEAT_COLOUR, "a stronger colour is more records");
    frame(chart, &x, &y, cells.into_iter().map(Html::of).collect(), vec![key])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axes_hold_every_value_and_have_readable_ticks() {
        let axis = Axis::of([3.0, 97.0].into_iter(), Scale::Linear);
        assert_eq!((axis.from, axis.to), (0.0, 100.0));
        assert_eq!(axis.ticks().last().unwrap().1, "100");
        let time = Axis::of([-1.0, 6.5].into_iter(), Scale::Exact);
        assert_eq!((time.from, time.to), (-1.0, 6.5));
        let log = Axis::of([0.3, 45.0].into_iter(), Scale::Log);
        assert_eq!(
            log.ticks().iter().map(|t| t.1.as_str()).collect::<Vec<_>>(),
            ["0.1", "1", "10", "100"]
        );
        assert!((log.at(100.0) - 1.0).abs() < 1e-9 && log.at(0.1).abs() < 1e-9);
        let p = Axis::of([0.0, 99.99].into_iter(), Scale::Percentile);
        assert!((p.at(90.0) * 2.0 - p.at(99.0)).abs() < 1e-9);
        assert_eq!(
            (short(1_500_000.0), short(0.05), short(-20_000.0)),
            ("1.5M".into(), "0.05".into(), "-20k".into())
        );
    }

    #[test]
    fn step_holds_its_value_over_the_interval_before_its_point() {
        let chart = Chart { has_steps: true, x_range: Some((0.0, 2.0)), ..Chart::new("", "", "") };
        let svg = lines(&chart, &[Line::new("", vec![(1.0, 10.0), (2.0, 0.0)])]);
        assert!(svg.contains(r#"d="M64 26.0H404.0V220.0H744.0""#), "{svg}");
    }

    #[test]
    fn data_table_tells_high_percentiles_apart() {
        let chart = Chart { x_scale: Scale::Percentile, ..Chart::new("", "", "") };
        let table = data(&chart, &[Line::new("", vec![(99.96, 1.0), (99.999, 2.0)])]);
        assert!(table.contains(">99.96<") && table.contains(">99.999<"), "{table}");
    }

    #[test]
    fn a_logarithmic_axis_has_ticks_only_within_its_range() {
        let ticks = |from, to| -> Vec<f64> {
            Axis { from, to, scale: Scale::Log }.ticks().iter().map(|tick| tick.0).collect()
        };
        assert_eq!(ticks(0.5, 37.5), [1.0, 10.0]);
        assert_eq!(ticks(1.2, 6.0), [2.0, 3.0, 5.0]);
    }

    #[test]
    fn downsampling_a_line_keeps_its_peak_and_chart_labels_are_html_escaped() {
        let mut points: Vec<(f64, f64)> = (0..10_000).map(|n| (f64::from(n), 1.0)).collect();
        points[7_777].1 = 99.0;
        assert!(thin(&points).len() <= POINTS_MAX && thin(&points).iter().any(|p| p.1 == 99.0));
        let chart = Chart::new("<a & b>", "s", "ms");
        let svg = lines(&chart, &[Line::new("<x>", points)]);
        assert!(
            svg.contains("&#60;a &#38; b&#62;")
                && svg.contains("&#60;x&#62;")
                && !svg.contains("<x>")
        );
        let single = lines(&chart, &[Line::new("", vec![(1.0, 1.0)])]);
        assert!(single.contains(r#"r="4""#), "a line of one point is a dot: {single}");
        // An empty chart must still render.
        assert!(lines(&chart, &[Line::new("", vec![])]).contains("</svg>"));
        assert!(heat(&chart, &[1.0], &[]).is_empty());
    }
}
