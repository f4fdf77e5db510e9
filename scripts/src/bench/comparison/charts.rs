//! Draws the README's chart of the p99 latency against the throughput, as an SVG file.

use crate::bench::comparison::fairness::Metric;
use crate::bench::comparison::loads::{RISING_WITH_FSYNC, RISING_WITHOUT_FSYNC};
use crate::bench::comparison::rows::{Comparison, Row};
use crate::bench::spread::{Spread, thousands};

const WIDTH: f64 = 820.0;
const HEIGHT: f64 = 380.0;
/// The left and right edge of the plot, and its bottom and top.
const PLOT_X: (f64, f64) = (56.0, 800.0);
const PLOT_Y: (f64, f64) = (282.0, 34.0);
/// The colours of Weir and of Kafka, which most colour-blind readers can distinguish.
const COLOURS: [&str; 2] = ["#0072b2", "#d55e00"];
const INK: &str = "#1b1f24";
const GRID: &str = "#d8dee4";
const TITLE: &str = "font-weight='600'";
const CENTRED: &str = "text-anchor='middle'";
const DASHED: &str = "stroke-width='2' stroke-dasharray='5 4'";
const SOLID: &str = "stroke-width='2'";
/// The lines of the latency chart: the load, the broker, the style and the legend.
const CURVES: [(&str, usize, &str, &str); 4] = [
    (RISING_WITH_FSYNC.name, 0, SOLID, "Weir with fsync (default)"),
    (RISING_WITHOUT_FSYNC.name, 0, DASHED, "Weir without fsync"),
    (RISING_WITH_FSYNC.name, 1, SOLID, "Kafka with fsync"),
    (RISING_WITHOUT_FSYNC.name, 1, DASHED, "Kafka without fsync (default)"),
];

type Point = (f64, f64);

fn text((x, y): Point, style: &str, words: &str) -> String {
    format!("<text x='{x:.0}' y='{y:.0}' {style}>{words}</text>\n")
}

fn line((x, y): Point, (to_x, to_y): Point, colour: &str, style: &str) -> String {
    format!("<path d='M{x:.1} {y:.1}L{to_x:.1} {to_y:.1}' stroke='{colour}' {style}/>\n")
}

/// The background is opaque, so that the chart is legible on a dark page too.
fn document(body: &str) -> String {
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{HEIGHT}' \
         viewBox='0 0 {WIDTH} {HEIGHT}' font-family='Helvetica,Arial,sans-serif' font-size='13' \
         fill='{INK}'>\n<rect width='100%' height='100%' rx='6' fill='#fff'/>\n{body}</svg>\n"
    )
}

/// Maps the values between two bounds to the coordinates between two others, logarithmically.
fn log_axis((low, high): (f64, f64), (from, to): (f64, f64)) -> impl Fn(f64) -> f64 {
    move |value| from + (to - from) * (value / low).ln() / (high / low).ln()
}

/// The rows in which a broker sustained the rate, each with that broker's rounds.
fn curve<'c>(comparison: &'c Comparison, load: &str, side: usize) -> Vec<(&'c Row, Spread)> {
    let rows = comparison.rows_of(load, Metric::P99).into_iter().filter(|row| row.sustained[side]);
    rows.filter_map(|row| Some((row, row.spreads()[side]?))).collect()
}

/// Lines of the p99 against the rate, on logarithmic axes.
pub(crate) fn latency_against_rate(comparison: &Comparison) -> Result<String, String> {
    let curves = CURVES.map(|(load, side, ..)| curve(comparison, load, side));
    let points = || curves.iter().flatten();
    let rates: std::collections::BTreeSet<u64> = points().map(|(row, _)| row.case.rate).collect();
    let (first, last) = rates.first().zip(rates.last()).ok_or("no broker sustained any rate")?;
    let all = Spread::of(&points().flat_map(|(_, own)| [own.min, own.max]).collect::<Vec<_>>());
    let (low, high, (left, right)) = (all.min / 1.3, all.max * 1.3, PLOT_X);
    let x = log_axis((*first as f64 / 1.15, *last as f64 * 1.15), PLOT_X);
    let y = log_axis((low, high), PLOT_Y);
    let title =
        "End-to-end latency p99 in ms, with each broker's best producer settings at each rate";
    let mut body = text((left, 20.0), TITLE, title);
    let ticks =
        (0..6).flat_map(|power| [1, 3].map(|digit| f64::from(digit * 10_i32.pow(power)) / 10.0));
    for tick in ticks.filter(|tick| (low..high).contains(tick)) {
        body += &line((left, y(tick)), (right, y(tick)), GRID, "");
        body += &text((left - 6.0, y(tick) + 4.0), "text-anchor='end'", &tick.to_string());
    }
    for &rate in &rates {
        body += &line((x(rate as f64), y(low)), (x(rate as f64), y(high)), GRID, "");
        body += &text((x(rate as f64), 298.0), CENTRED, &thousands(rate));
    }
    body += &text((left.midpoint(right), 317.0), CENTRED, "Throughput, records/s of 1 KiB");
    for (index, (points, (_, side, style, _))) in curves.iter().zip(CURVES).enumerate() {
        // The shift keeps the ranges of one rate apart.
        let shift = 5.0 * (index as f64 - 1.5);
        let at = |(row, own): &(&Row, Spread)| (x(row.case.rate as f64) + shift, y(own.median));
        let colour = COLOURS[side];
        body.extend(points.windows(2).map(|pair| line(at(&pair[0]), at(&pair[1]), colour, style)));
        for point @ (row, spread) in points {
            let ((cx, cy), fill) =
                (at(point), if row.is_saturated(side) { "#fff" } else { colour });
            body += &line((cx, y(spread.min)), (cx, y(spread.max)), colour, "");
            body += &format!(
                "<circle cx='{cx:.1}' cy='{cy:.1}' r='4' fill='{fill}' stroke='{colour}'/>\n"
            );
        }
    }
    for ((_, side, style, name), x) in CURVES.into_iter().zip([left, 256.0, 426.0, 586.0]) {
        body += &(line((x, 340.0), (x + 24.0, 340.0), COLOURS[side], style)
            + &text((x + 30.0, 344.0), "", name));
    }
    let key = "A point is a sustained rate, with the range of its rounds. At a hollow point, the clients and the broker saturated the cores.";
    Ok(document(&(body + &text((left, 367.0), "", key))))
}
