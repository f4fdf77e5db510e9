//! Draws the two charts that Markdown pages embed, as SVG files with two panels each.

use crate::bench::comparison::fairness::Metric;
use crate::bench::comparison::loads::{LIGHT, WITH_FSYNC, WITHOUT_FSYNC};
use crate::bench::comparison::rows::{Comparison, Row};
use crate::bench::comparison::tables::long_row;
use crate::bench::spread::{Spread, figure};

const WIDTH: f64 = 820.0;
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
    (WITH_FSYNC.name, 0, SOLID, "Weir with fsync (default)"),
    (WITHOUT_FSYNC.name, 0, DASHED, "Weir without fsync"),
    (WITH_FSYNC.name, 1, SOLID, "Kafka with fsync"),
    (WITHOUT_FSYNC.name, 1, DASHED, "Kafka without fsync (default)"),
];

type Point = (f64, f64);

fn text((x, y): Point, style: &str, words: &str) -> String {
    format!("<text x='{x:.0}' y='{y:.0}' {style}>{words}</text>\n")
}

fn line((x, y): Point, (to_x, to_y): Point, colour: &str, style: &str) -> String {
    format!("<path d='M{x:.1} {y:.1}L{to_x:.1} {to_y:.1}' stroke='{colour}' {style}/>\n")
}

/// The background is opaque, so that the chart is legible on a dark page too.
fn document(height: f64, body: &str) -> String {
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
         viewBox='0 0 {WIDTH} {height}' font-family='Helvetica,Arial,sans-serif' font-size='13' \
         fill='{INK}'>\n<rect width='100%' height='100%' rx='6' fill='#fff'/>\n{body}</svg>\n"
    )
}

/// Bars of the CPU time and the median latency, for each choice of durability.
pub(crate) fn durability(comparison: &Comparison) -> Result<String, String> {
    const BAR: &str = "stroke-width='14'";
    let mut body = String::new();
    for (left, metric) in [(230.0, Metric::CPU), (530.0, Metric::P50)] {
        let rows =
            [LIGHT, WITH_FSYNC, WITHOUT_FSYNC].map(|load| long_row(comparison, metric, &load));
        let rows = rows.into_iter().collect::<Result<Vec<&Row>, _>>()?;
        let drawn = rows.iter().filter(|row| row.comparable).flat_map(|row| row.values.concat());
        let scale = 240.0 / drawn.fold(f64::MIN_POSITIVE, f64::max);
        body += &text((left, 20.0), TITLE, &format!("{}, {}", metric.name, metric.unit));
        for (row, top) in rows.into_iter().zip([40.0, 82.0, 124.0]) {
            if metric == Metric::CPU {
                let (title, rate) = row.case.load.split_once(", ").unwrap_or_default();
                let remark = if row.case.name == LIGHT.name { ": only Weir fsyncs" } else { "" };
                body += &text((12.0, top + 5.0), TITLE, &format!("{title}{remark}"));
                body += &text((12.0, top + 20.0), "", &format!("{rate} of 1 KiB"));
            }
            for ((spread, colour), y) in
                row.spreads().into_iter().zip(COLOURS).zip([top, top + 16.0])
            {
                let Some(spread @ Spread { median, min, max }) = spread else { continue };
                // Two bars would show the ratio that the tables withhold.
                if !row.comparable {
                    body += &text(
                        (left, y + 4.0),
                        &format!("fill='{colour}'"),
                        &format!("{spread}, not compared"),
                    );
                    continue;
                }
                body += &line((left, y), (left + scale * median, y), colour, BAR);
                body += &line((left + scale * min, y), (left + scale * max, y), INK, "");
                body += &text((left + scale * max + 6.0, y + 4.0), "", &figure(median));
            }
        }
    }
    for ((name, colour), x) in comparison.sides.iter().zip(COLOURS).zip([12.0, 72.0]) {
        body += &(line((x, 170.0), (x + 14.0, 170.0), colour, BAR)
            + &text((x + 19.0, 174.0), "", name));
    }
    body += &text((260.0, 174.0), "", "Shorter is better. Lines show the range of the rounds.");
    Ok(document(188.0, &body))
}

/// Maps the values between two bounds to the coordinates between two others, logarithmically.
fn log_axis((low, high): (f64, f64), (from, to): (f64, f64)) -> impl Fn(f64) -> f64 {
    move |value| from + (to - from) * (value / low).ln() / (high / low).ln()
}

/// The rows in which a broker sustained the rate, each with that broker's rounds.
fn curve<'c>(
    comparison: &'c Comparison,
    metric: Metric,
    load: &str,
    side: usize,
) -> Vec<(&'c Row, Spread)> {
    let rows = comparison.rows_of(load, metric).into_iter().filter(|row| row.sustained[side]);
    rows.filter_map(|row| Some((row, row.spreads()[side]?))).collect()
}

/// Lines of the p50 and the p99 against the rate, on the same logarithmic axes.
pub(crate) fn latency_against_rate(comparison: &Comparison) -> Result<String, String> {
    let panels = [(50.0, Metric::P50), (460.0, Metric::P99)].map(|(left, metric)| {
        (left, metric, CURVES.map(|(load, side, ..)| curve(comparison, metric, load, side)))
    });
    let points = || panels.iter().flat_map(|panel| &panel.2).flatten();
    let rates: std::collections::BTreeSet<u64> = points().map(|(row, _)| row.case.rate).collect();
    let (first, last) = rates.first().zip(rates.last()).ok_or("no broker sustained any rate")?;
    let all = Spread::of(&points().flat_map(|(_, own)| [own.min, own.max]).collect::<Vec<_>>());
    let (low, high) = (all.min / 1.3, all.max * 1.3);
    let (y, mut body) = (log_axis((low, high), (270.0, 34.0)), String::new());
    for (left, metric, curves) in &panels {
        let x = log_axis((*first as f64 / 1.2, *last as f64 * 1.2), (*left, left + 345.0));
        body += &text((*left, 20.0), TITLE, &format!("{}, {}", metric.name, metric.unit));
        let ticks = (0..6)
            .flat_map(|power| [1, 3].map(|digit| f64::from(digit * 10_i32.pow(power)) / 10.0));
        for tick in ticks.filter(|tick| (low..high).contains(tick)) {
            body += &line((*left, y(tick)), (left + 345.0, y(tick)), GRID, "");
            body += &text((left - 6.0, y(tick) + 4.0), "text-anchor='end'", &tick.to_string());
        }
        for rate in rates.iter().map(|rate| *rate as f64) {
            body += &line((x(rate), y(low)), (x(rate), y(high)), GRID, "");
            body += &text((x(rate), 286.0), CENTRED, &(rate / 1e3).to_string());
        }
        body += &text((left + 172.0, 304.0), CENTRED, "Thousand records/s of 1 KiB");
        for (points, (_, side, style, _)) in curves.iter().zip(CURVES) {
            let at = |(row, spread): &(&Row, Spread)| (x(row.case.rate as f64), y(spread.median));
            let colour = COLOURS[side];
            body.extend(
                points.windows(2).map(|pair| line(at(&pair[0]), at(&pair[1]), colour, style)),
            );
            for point @ (row, spread) in points {
                let ((cx, cy), fill) =
                    (at(point), if row.is_saturated(side) { "#fff" } else { colour });
                body += &line((cx, y(spread.min)), (cx, y(spread.max)), colour, "");
                body += &format!(
                    "<circle cx='{cx:.1}' cy='{cy:.1}' r='4' fill='{fill}' stroke='{colour}'/>\n"
                );
            }
        }
    }
    for ((_, side, style, name), x) in CURVES.into_iter().zip([50.0, 250.0, 420.0, 580.0]) {
        body += &(line((x, 328.0), (x + 24.0, 328.0), COLOURS[side], style)
            + &text((x + 30.0, 332.0), "", name));
    }
    let key = "Each point is a sustained rate, with the range of its rounds. At a hollow point, the machine was saturated.";
    Ok(document(366.0, &(body + &text((50.0, 354.0), "", key))))
}
