//! Renders a result's README.md inside the index, because a browser shows that file as raw text.
//!
//! No attribute comes from the Markdown: HTML stays text, and a link or an image keeps only its label.

use crate::report::html::{Html, NARROW_COLUMNS_MAX};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// Renders the first paragraph of a README as HTML.
pub(super) fn summary(markdown: &str) -> Html {
    Html::joined(
        blocks(markdown).into_iter().find(|block| block.starts_with("<p>")).unwrap_or_default(),
    )
}

/// Renders a whole README as HTML.
pub(super) fn whole(markdown: &str) -> Html {
    Html::joined(blocks(markdown).concat())
}

/// Renders the code spans and bold text of Markdown as HTML, and reduces links to their labels.
pub(super) fn inline(text: &str) -> Html {
    // One line that starts with a period is a paragraph, whatever follows.
    let html = summary(&format!(". {}", text.replace(['\r', '\n'], " ")));
    Html::joined(html["<p>.".len()..html.len() - "</p>".len()].trim_start().to_owned())
}

/// Repeats the headings of a wide table in its cells, where a phone shows them.
#[derive(Default)]
struct Labels {
    columns: usize,
    /// The HTML of each heading.
    headings: Vec<String>,
    /// The number of the table's cells that have ended, and the start of the open cell's content.
    cells: usize,
    content_at: usize,
}

impl Labels {
    fn after_start(&mut self, tag: &Tag<'_>, html: &mut String) {
        match tag {
            Tag::Table(columns) => *self = Self { columns: columns.len(), ..Self::default() },
            Tag::TableCell if self.cells < self.columns => self.content_at = html.len(),
            Tag::TableCell if self.columns > NARROW_COLUMNS_MAX => {
                let heading = &self.headings[self.cells % self.columns];
                html.extend(["<span class=\"label\">", heading, "</span>"]);
            }
            _ => {}
        }
    }

    fn before_end(&mut self, tag: TagEnd, html: &str) {
        if tag == TagEnd::TableCell {
            let is_heading = self.cells < self.columns;
            self.headings.extend(is_heading.then(|| html[self.content_at..].to_owned()));
            self.cells += 1;
        }
    }
}

/// The HTML of each block, without the title, which the index shows as a heading.
fn blocks(markdown: &str) -> Vec<String> {
    let (mut blocks, mut html, mut closers) = (Vec::new(), String::new(), Vec::new());
    let mut labels = Labels::default();
    for (event, range) in Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter() {
        match event {
            Event::Start(tag) => {
                let (opener, closer) = element(&tag, &markdown[range], closers.last().copied());
                html += &opener;
                closers.push(closer);
                labels.after_start(&tag, &mut html);
            }
            Event::End(tag) => {
                labels.before_end(tag, &html);
                html.truncate(html.strip_suffix('\n').unwrap_or(&html).len());
                html.extend(closers.pop());
            }
            Event::Code(code) => html += &format!("<code>{}</code>", Html::text(&code)),
            Event::Text(text) | Event::Html(text) | Event::InlineHtml(text) => {
                html += &Html::text(&text)
            }
            Event::SoftBreak | Event::HardBreak => {
                html.push(' ');
                html.extend(markdown[range.end..].chars().take_while(|next| *next == ' '));
            }
            Event::Rule => html += "<hr>",
            _ => {}
        }
        if closers.is_empty() {
            // CommonMark starts another list where the bullet changes, but the page shows one.
            if html.starts_with("<ul>")
                && let Some(list) = blocks.pop_if(|last: &mut String| last.ends_with("</ul>"))
            {
                html.replace_range(.."<ul>".len(), list.trim_end_matches("</ul>"));
            }
            blocks.push(std::mem::take(&mut html));
        }
    }
    blocks.into_iter().skip(usize::from(markdown.starts_with("# "))).collect()
}

/// The HTML before and after the content of an element, given its source and its parent's closer.
fn element(tag: &Tag<'_>, source: &str, parent: Option<&str>) -> (String, &'static str) {
    const HEAD_CLOSER: &str = "</tr></thead><tbody>";
    let (opener, closer) = match tag {
        Tag::Paragraph | Tag::HtmlBlock => ("<p>", "</p>"),
        Tag::Heading { .. } => ("<h4>", "</h4>"),
        Tag::BlockQuote(_) => ("<blockquote>", "</blockquote>"),
        Tag::CodeBlock(_) => ("<pre>", "</pre>"),
        Tag::List(Some(first)) => return (format!("<ol start=\"{first}\">"), "</ol>"),
        Tag::List(None) => ("<ul>", "</ul>"),
        Tag::Item => ("<li>", "</li>"),
        Tag::Table(columns) if columns.len() > NARROW_COLUMNS_MAX => {
            ("<div class=\"scroll\"><table class=\"wide\">", "</tbody></table></div>")
        }
        Tag::Table(_) => ("<div class=\"scroll\"><table>", "</tbody></table></div>"),
        Tag::TableHead => ("<thead><tr>", HEAD_CLOSER),
        Tag::TableRow => ("<tr>", "</tr>"),
        Tag::TableCell if parent == Some(HEAD_CLOSER) => ("<th scope=\"col\">", "</th>"),
        Tag::TableCell => ("<td>", "</td>"),
        // Reports do not escape these marks, which occur in names and patterns such as `a.*,b.*`.
        Tag::Emphasis if source.starts_with('*') => ("*", "*"),
        Tag::Emphasis => ("_", "_"),
        Tag::Strong if source.starts_with('_') => ("__", "__"),
        Tag::Strong => ("<b>", "</b>"),
        _ => ("", ""),
    };
    (opener.to_owned(), closer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_blocks_render_as_html_and_embedded_html_is_escaped() {
        let text = "# title\r\n\r\nOne `<i>`\r\n**two** [a](javascript:b) <b> `\r\n\r\n```\r\n# <x>\r\n\r\n```\r\n\
                    * item\r\n  more\r\n- next\r\n\r\n| a | b |\r\n|---|--:|\r\n| 1 \\| 2 | <s> |\r\n|\r\n```";
        let blocks = blocks(text);
        assert_eq!(
            &*summary(text),
            "<p>One <code>&#60;i&#62;</code> <b>two</b> a &#60;b&#62; `</p>"
        );
        assert_eq!(blocks[1], "<pre># &#60;x&#62;\n</pre>");
        assert_eq!(blocks[2], "<ul><li>item   more</li><li>next</li></ul>");
        assert!(blocks[3].contains("<tbody><tr><td>1 | 2</td><td>&#60;s&#62;</td></tr></tbody>"));
    }

    #[test]
    fn each_cell_of_a_wide_table_repeats_its_heading() {
        let table = whole("|a|b|c|d|<e>|\n|-|-|-|-|-|\n|1|2|\n|1|2|3|4|5|6|");
        assert!(
            table.contains(r#"<td><span class="label">&#60;e&#62;</span>5</td></tr>"#),
            "{table}"
        );
    }

    #[test]
    fn links_images_and_html_cannot_put_a_url_or_an_element_into_the_page() {
        for url in ["javascript:alert(1)", "data:text/html,x", "https://example.com/a.png"] {
            for text in ["[a](URL)", "![a](URL \"title\")", "[![a](URL)](URL)", "[a]\n\n[a]: URL"] {
                assert_eq!(blocks(&text.replace("URL", url)), ["<p>a</p>"], "{text} {url}");
            }
            assert_eq!(blocks(&format!("<{url}>")), [format!("<p>{url}</p>")]);
        }
        assert_eq!(
            &*summary("<script>\na\n</script>"),
            "<p>&#60;script&#62;\na\n&#60;/script&#62;</p>"
        );
        assert_eq!(&*summary("&#60;img src=\"a\">"), "<p>&#60;img src=&#34;a&#34;&#62;</p>");
        assert_eq!(blocks("```\"><i>\na\n```"), ["<pre>a</pre>"]);
    }

    #[test]
    fn text_that_a_report_escaped_renders_as_it_was_written() {
        for text in ["<b> & [a](b)", "a\\b `c` d|e", "*a* _b_ __c__ a.*,b.*", "p99<=5ms"] {
            assert_eq!(*inline(&crate::report::markdown::escape(text)), *Html::text(text));
        }
    }

    #[test]
    fn inline_text_never_becomes_a_block() {
        for text in ["", "# a", "1. a", "- a", "---", "[a]: b", "<div>", "```"] {
            assert_eq!(*inline(text), *Html::text(text));
        }
        assert_eq!(&*inline("**a**\n\n`b`"), "<b>a</b>  <code>b</code>");
    }
}
