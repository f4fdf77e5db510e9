//! The SVG elements of an experiment's charts.
#![expect(unused_qualifications, reason = "askama generates them for an enum")]

use crate::report::html::Html;
use askama::Template;

#[derive(Template)]
#[template(ext = "html")]
pub(super) enum Svg<'s> {
    #[template(
        source = r#"<text class="{{ class }}" x="{{ x|fmt("{:.1}") }}" y="{{ y|fmt("{:.1}") }}">{{ content }}</text>"#
    )]
    Text { class: &'s str, x: f64, y: f64, content: &'s str },
    #[template(
        source = r#"<text y="14"><tspan class="title">{{ title }}</tspan><tspan dx="8">{{ unit }}</tspan></text>"#
    )]
    Heading { title: &'s str, unit: &'s str },
    #[template(source = "<title>{{ text }}</title>")]
    Tooltip { text: &'s str },
    #[template(
        source = r#"<circle cx="{{ x|fmt("{:.1}") }}" cy="{{ y|fmt("{:.1}") }}" r="{{ radius }}"/>"#
    )]
    Circle { x: f64, y: f64, radius: u8 },
    #[template(
        source = r#"<rect x="{{ x|fmt("{:.1}") }}" y="{{ y }}" width="{{ width|fmt("{:.1}") }}" height="{{ height }}" fill-opacity="{{ opacity|fmt("{:.2}") }}"/>"#
    )]
    Rect { x: f64, y: f64, width: f64, height: f64, opacity: f64 },
    #[template(source = r#"<path class="{{ class }}" d="{{ commands }}"/>"#)]
    Path { class: &'s str, commands: &'s str },
    #[template(source = r#"<g class="{{ class }}">{{ content }}</g>"#)]
    Group { class: &'s str, content: Html },
    #[template(source = r#"<a class="{{ class }}" href="{{ url }}">{{ content }}</a>"#)]
    Link { class: &'s str, url: String, content: Html },
}

pub(super) fn text(class: &str, x: f64, y: f64, content: &str) -> Html {
    Html::of(Svg::Text { class, x, y, content })
}
