//! Shows a folder's chart.svg as an image, in which a browser runs no script.
//!
//! The image of a sweep has two columns of charts, which are too wide for a phone. Each chart is
//! therefore a view of its own into the file, and the views wrap like text.

use crate::report::html::Html;
use askama::Template;

/// The space above and beside a chart, into which its labels may extend.
const PADDING: f64 = 10.0;
/// An estimate of the width of a character in the legend, and the space around its lines.
const CHARACTER_WIDTH: f64 = 7.0;
const LEGEND_MARGIN: f64 = 48.0;

/// A rectangle of the image.
#[derive(Clone, Copy)]
struct View {
    x: f64,
    y: f64,
    width: f64,
    height: f64,
}

pub(super) fn html(url: &str, svg: &str, title: &str) -> Html {
    #[derive(Template)]
    #[template(path = "site/image.html")]
    struct Image<'i> {
        url: &'i str,
        title: &'i str,
        views: Vec<View>,
    }
    Html::of(Image { url, title, views: views(svg).unwrap_or_default() })
}

/// The charts and the legend of an image that `experiment::image` arranged, or `None` for any other.
fn views(svg: &str) -> Option<Vec<View>> {
    let number = |tag: &str, name: &str| -> Option<f64> {
        tag.split_once(&format!(" {name}=\""))?.1.split_once('"')?.0.parse().ok()
    };
    let mut tags = svg.split("<svg").skip(1).map(|rest| rest.split('>').next().unwrap_or(rest));
    let whole = tags.next()?;
    let chart = |tag| {
        let [x, y, width, height] = ["x", "y", "width", "height"].map(|name| number(tag, name));
        let (width, height) = (width? + 2.0 * PADDING, height? + PADDING);
        Some(View { x: x? - PADDING, y: y? - PADDING, width, height })
    };
    let mut views: Vec<View> = tags.map(chart).collect::<Option<_>>()?;
    let y = views.iter().map(|view| view.y + view.height).reduce(f64::max)?;
    let legend = svg.rsplit("</svg>").nth(1)?.split("</text>");
    let longest = legend.filter_map(|line| Some(line.rsplit_once('>')?.1.chars().count())).max();
    if let Some(characters) = longest {
        let View { x, width, .. } = views[0];
        let width = width.max(characters as f64 * CHARACTER_WIDTH + LEGEND_MARGIN);
        views.push(View { x, y, width, height: number(whole, "height")? - y });
    }
    Some(views)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::experiment::charts::Axis;
    use crate::report::experiment::image;
    use crate::report::experiment::point::{Point, Run};
    use crate::verdict::result::RunResult;

    #[test]
    fn each_chart_of_a_sweep_and_its_legend_has_a_view_that_fits_a_phone() {
        let run = || Run::new(String::new(), RunResult::example());
        let points = [(); 2].map(|()| Point { name: String::new(), runs: vec![run(), run()] });
        let svg = image::svg(&[Axis { name: "x", values: &["a".into(), "b".into()] }], &points);
        let found = views(&svg).unwrap();
        assert_eq!(found.len(), svg.matches("role=\"group\"").count() + 1);
        assert!(found.iter().all(|view| view.width < 450.0 && view.height > 0.0));
        assert!(views("<svg width=\"820\" height=\"188\"><text>a</text></svg>").is_none());
    }
}
