//! Arranges the charts of an experiment in one SVG file, which a Markdown page can embed.

use super::charts::{self, Axis};
use super::point::Point;
use std::fmt::Write as _;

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

/// The image has no links, so it stays complete without the reports of the runs.
pub(crate) fn svg(axes: &[Axis<'_>], points: &[Point]) -> String {
    let (mut body, mut right) = (String::new(), WIDTH);
    let (mut x, mut y, mut bottom) = (MARGIN, MARGIN, MARGIN);
    for chart in charts::draw(axes, points, false) {
        let (width, height) = chart.shown();
        if x > MARGIN && x + width > WIDTH {
            (x, y) = (MARGIN, bottom);
        }
        let place =
            format!("x=\"{x:.0}\" y=\"{y:.0}\" width=\"{width:.0}\" height=\"{height:.0}\"");
        let _ = writeln!(body, "{}", chart.element(&place));
        (right, bottom) = (right.max(x + width + MARGIN), bottom.max(y + height + MARGIN));
        x += width + 1.5 * MARGIN;
    }
    for (class, words) in charts::legend(axes, points) {
        let key = format!("x=\"{MARGIN}\" y=\"{:.0}\" width=\"10\" height=\"10\"", bottom - 9.0);
        body.extend(class.map(|class| format!("<rect class=\"{class}\" {key}/>")));
        body += &charts::text("start", class.map_or(MARGIN, |_| 2.0 * MARGIN), bottom, &words);
        bottom += LEGEND_LINE;
    }
    // A label is the user's text, and XML has no escape for these characters.
    body.retain(|c| c == '\n' || c >= ' ' && !matches!(c, '\u{fffe}' | '\u{ffff}'));
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{right:.0}\" height=\"{bottom:.0}\" \
         viewBox=\"0 0 {right:.0} {bottom:.0}\"><style>{STYLE}</style>\
         <rect width=\"100%\" height=\"100%\" rx=\"6\" fill=\"#fff\"/>\n{body}</svg>\n"
    )
}
