//! Arranges the charts of an experiment in one SVG file, which a Markdown page can embed.

use super::charts::{self, Axis, Chart};
use super::point::Point;
use askama::Template;

/// The width of two charts, which fits the column of a rendered Markdown page.
const WIDTH: f64 = 824.0;
const MARGIN: f64 = 16.0;
const LEGEND_LINE: f64 = 18.0;
/// The colours are fixed and the background is opaque, so the image is legible on a dark page too.
const STYLE: &str = "\
svg{overflow:visible}text{font:12px Helvetica,Arial,sans-serif;fill:#5b6570}\
.title{font-size:14px;font-weight:600}.title,.value{fill:#1b1f24}\
.middle{text-anchor:middle}.end{text-anchor:end}circle{stroke:#fff;stroke-width:.7}\
.passed{fill:#0072b2}.failed{fill:#d55e00}.lost{fill:#c4269a}.void{fill:#9aa3ab}\
.grid{stroke:#d8dee4;fill:none}.line{stroke:#0072b2;stroke-opacity:.5;stroke-width:1.8;fill:none}";

#[derive(Template)]
#[template(path = "experiment/image.svg", escape = "html")]
struct Image {
    width: f64,
    height: f64,
    /// Each chart with its left and its top edge.
    charts: Vec<(Chart, f64, f64)>,
    /// The CSS class, the text and the baseline of each line of the legend.
    legend: Vec<(Option<&'static str>, String, f64)>,
}

/// The image has no links, so it stays complete without the reports of the runs.
pub(crate) fn svg(axes: &[Axis<'_>], points: &[Point]) -> String {
    let (mut charts, mut legend, mut right) = (Vec::new(), Vec::new(), WIDTH);
    let (mut x, mut y, mut bottom) = (MARGIN, MARGIN, MARGIN);
    for chart in charts::draw(axes, points, false) {
        let (width, height) = chart.shown();
        if x > MARGIN && x + width > WIDTH {
            (x, y) = (MARGIN, bottom);
        }
        charts.push((chart, x, y));
        (right, bottom) = (right.max(x + width + MARGIN), bottom.max(y + height + MARGIN));
        x += width + 1.5 * MARGIN;
    }
    for (class, words) in charts::legend(axes, points) {
        legend.push((class, words, bottom));
        bottom += LEGEND_LINE;
    }
    let mut image = Image { width: right, height: bottom, charts, legend }.to_string();
    // A label is the user's text, and XML has no escape for these characters.
    image.retain(|c| c == '\n' || c >= ' ' && !matches!(c, '\u{fffe}' | '\u{ffff}'));
    image
}
