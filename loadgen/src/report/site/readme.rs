//! Renders a result's README.md inside the index, because a browser shows that file as raw text.
//!
//! Only headings, paragraphs, lists, tables and code are recognized. Everything else stays text,
//! and a link keeps only its label.

use crate::report::charts::escape;
use crate::report::html;

/// Renders the first paragraph of a README as HTML.
pub(super) fn summary(markdown: &str) -> String {
    blocks(markdown).into_iter().find(|block| block.starts_with("<p>")).unwrap_or_default()
}

/// Renders a whole README as HTML, in a collapsed `<details>` element with this label.
pub(super) fn details(label: &str, markdown: &str) -> String {
    format!("<details><summary>{label}</summary>{}</details>", blocks(markdown).concat())
}

#[derive(Clone, Copy, PartialEq)]
enum LineKind {
    Blank,
    Fence,
    Heading,
    TableRow,
    ListItem,
    Text,
}

fn kind_of(line: &str) -> LineKind {
    match line.trim() {
        "" => LineKind::Blank,
        line if line.starts_with("```") => LineKind::Fence,
        line if line.starts_with('#') => LineKind::Heading,
        line if line.starts_with('|') => LineKind::TableRow,
        line if line.starts_with("* ") || line.starts_with("- ") => LineKind::ListItem,
        _ => LineKind::Text,
    }
}

/// The HTML of each block, without the title, which repeats the folder's name.
fn blocks(markdown: &str) -> Vec<String> {
    let mut lines = markdown.lines().peekable();
    lines.next_if(|line| line.starts_with("# "));
    let mut blocks = Vec::new();
    while let Some(first) = lines.next() {
        let mut block = |continues: &dyn Fn(LineKind) -> bool| -> Vec<&str> {
            let rest = std::iter::from_fn(|| lines.next_if(|line| continues(kind_of(line))));
            std::iter::once(first).chain(rest).collect()
        };
        blocks.push(match kind_of(first) {
            LineKind::Blank => continue,
            LineKind::Heading => {
                format!("<h4>{}</h4>", inline(first.trim_start_matches(['#', ' '])))
            }
            LineKind::TableRow => table(&block(&|kind| kind == LineKind::TableRow)),
            LineKind::ListItem => {
                list(&block(&|kind| matches!(kind, LineKind::ListItem | LineKind::Text)))
            }
            LineKind::Text => {
                format!("<p>{}</p>", inline(&block(&|kind| kind == LineKind::Text).join(" ")))
            }
            LineKind::Fence => {
                let code = block(&|kind| kind != LineKind::Fence)[1..].join("\n");
                lines.next();
                format!("<pre>{}</pre>", escape(&code))
            }
        });
    }
    blocks
}

fn list(lines: &[&str]) -> String {
    let items = lines.chunk_by(|_, next| kind_of(next) == LineKind::Text);
    let item = |lines: &[&str]| format!("<li>{}</li>", inline(&lines.join(" ").trim_start()[2..]));
    format!("<ul>{}</ul>", items.map(item).collect::<String>())
}

fn table(lines: &[&str]) -> String {
    let cells = |line: &&str| -> Vec<String> {
        // A line contains no `\n`, so that character can stand in for an escaped `|`.
        let line = line.trim().replace("\\|", "\n");
        let cells = line[1..].strip_suffix('|').unwrap_or(&line[1..]).split('|');
        let plain = |cell: &str| cell.trim().replace('\n', "|").replace("**", "").replace('`', "");
        cells.map(|cell| without_links(&plain(cell))).collect()
    };
    let is_rule = |line: &str| line.chars().all(|character| "|-: ".contains(character));
    let rows: Vec<_> = lines[1..].iter().filter(|line| !is_rule(line)).map(cells).collect();
    html::table(&cells(&lines[0]).iter().map(String::as_str).collect::<Vec<_>>(), &rows)
}

/// Renders the code spans and bold text of Markdown as HTML, and reduces links to their labels.
pub(super) fn inline(text: &str) -> String {
    let bold = |text: &str| alternate(&without_links(text), "**", "b", &escape);
    alternate(text, "`", "code", &bold)
}

/// Puts the parts between pairs of `mark` into an element, and passes the others to `outside`.
fn alternate(text: &str, mark: &str, element: &str, outside: &dyn Fn(&str) -> String) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, opened)) = rest.split_once(mark)
        && let Some((inside, after)) = opened.split_once(mark)
    {
        out += &format!("{}<{element}>{}</{element}>", outside(before), escape(inside));
        rest = after;
    }
    out + &outside(rest)
}

fn without_links(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((head, tail)) = rest.split_once("](")
        && let Some((before, label)) = head.rsplit_once('[')
        && let Some((_, after)) = tail.split_once(')')
    {
        out.extend([before, label]);
        rest = after;
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_blocks_render_as_html_and_embedded_html_is_escaped() {
        let text = "# title\r\n\r\nOne `<i>`\r\n**two** [a](javascript:b) <b> `\r\n\r\n```\r\n# <x>\r\n\r\n```\r\n\
                    * item\r\n  more\r\n- next\r\n\r\n| a | b |\r\n|---|--:|\r\n| 1 \\| 2 | <s> |\r\n|\r\n```";
        let blocks = blocks(text);
        assert_eq!(summary(text), "<p>One <code>&lt;i&gt;</code> <b>two</b> a &lt;b&gt; `</p>");
        assert_eq!(blocks[1], "<pre># &lt;x&gt;\n</pre>");
        assert_eq!(blocks[2], "<ul><li>item   more</li><li>next</li></ul>");
        assert!(blocks[3].contains("<tbody><tr><td>1 | 2</td><td>&lt;s&gt;</td></tr></tbody>"));
    }
}
