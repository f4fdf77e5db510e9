//! Renders the same rows as a table or as JSON.

use clap::ValueEnum;
use model::text::{is_unprintable, printable};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::io::Write;
use unicode_width::UnicodeWidthStr;

/// The number of spaces between two columns.
const COLUMN_GAP: usize = 2;

/// How an answer is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
}

/// Rows under named columns. Each cell is a JSON value, which a table shows as plain text.
pub struct View {
    columns: Vec<&'static str>,
    rows: Vec<Vec<Value>>,
}

impl View {
    /// A view with these columns and no rows.
    pub fn new(columns: &[&'static str]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new() }
    }

    /// Adds a row with one cell for each column.
    pub fn row(&mut self, cells: Vec<Value>) {
        assert_eq!(cells.len(), self.columns.len(), "a cell for each column");
        self.rows.push(cells);
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the rows as an array of JSON objects.
    pub(crate) fn json(&self) -> Value {
        let key = |column: &&str| column.to_lowercase().replace('-', "_");
        let keys = Vec::from_iter(self.columns.iter().map(key));
        let object = |row: &Vec<Value>| {
            Value::Object(keys.iter().cloned().zip(row.iter().cloned()).collect::<Map<_, _>>())
        };
        Value::Array(self.rows.iter().map(object).collect())
    }

    /// Formats the rows as a table with aligned columns. Numeric columns are right-aligned.
    pub fn table(&self) -> String {
        let head = self.columns.iter().map(|column| Cow::Borrowed(*column));
        let cells = Vec::from_iter(head.chain(self.rows.iter().flatten().map(plain)));
        let lines = cells.chunks(self.columns.len().max(1));
        let layout = Vec::from_iter((0..self.columns.len()).map(|at| {
            let width = lines.clone().map(|line| width_of(&line[at])).max().unwrap_or(0);
            let is_number = |row: &Vec<Value>| row[at].is_number() || row[at].is_null();
            (width, !self.rows.is_empty() && self.rows.iter().all(is_number))
        }));
        let mut table = String::new();
        for line in lines {
            // Spaces are written only before a cell, so that one wide last cell pads no other line.
            let (start, mut spaces) = (table.len(), 0);
            for (cell, &(width, is_number)) in line.iter().zip(&layout) {
                let padding = width - width_of(cell);
                let (before, after) = if is_number { (padding, 0) } else { (0, padding) };
                table.extend(std::iter::repeat_n(' ', spaces + before));
                table.push_str(cell);
                spaces = after + COLUMN_GAP;
            }
            table.truncate(start + table[start..].trim_end().len());
            table.push('\n');
        }
        table
    }

    pub(crate) fn show(&self, format: Format) {
        match format {
            Format::Table => print(&self.table()),
            Format::Json => print_json(&self.json()),
        }
    }
}

/// The number of a terminal's columns that a cell takes.
fn width_of(cell: &str) -> usize {
    if cell.is_ascii() { cell.len() } else { cell.width() }
}

fn plain(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => printable(text),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(",").into(),
        other => printable(&other.to_string()).into_owned().into(),
    }
}

fn print(text: &str) {
    crate::output::write(text.as_bytes());
}

/// Prints one line, with control characters escaped.
pub(crate) fn print_line(line: &str) {
    print(&format!("{}\n", printable(line)));
}

/// Prints a fact that predicts no harm on standard error. A prediction of harm is a refusal, which
/// `Confirmation` prints.
pub fn remark(fact: &str) {
    let _ = writeln!(std::io::stderr(), "weir: note: {}", printable(fact));
}

/// Prints a JSON document.
pub fn print_json(value: &Value) {
    let text = serde_json::to_string_pretty(value).expect("a JSON value serializes");
    print_json_text(&format!("{text}\n"));
}

/// Prints a document that is already serialized.
pub(crate) fn print_json_text(json: &str) {
    print(&printable_json(json));
}

/// Escapes the control characters that JSON allows in strings. The parsed value is unchanged.
pub(crate) fn printable_json(json: &str) -> Cow<'_, str> {
    if json.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\n')) {
        return Cow::Borrowed(json);
    }
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character != '\n' && is_unprintable(character) {
            escaped.extend(json_escape(character).map(char::from));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// The form `\u009b` of an unprintable character. None of them needs more digits.
pub(crate) fn json_escape(character: char) -> [u8; 6] {
    let digit = |shift: u32| b"0123456789abcdef"[(u32::from(character) >> shift & 15) as usize];
    [b'\\', b'u', digit(12), digit(8), digit(4), digit(0)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_name_cannot_forge_a_row_and_json_keeps_it_exactly() {
        let mut view = View::new(&["GROUP"]);
        view.row(vec![json!("a\nb\u{9b}")]);
        assert_eq!(view.table(), "GROUP\na\\nb\\u{9b}\n");
        let json = printable_json(&view.json().to_string()).into_owned();
        assert!(json.is_ascii());
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), view.json());
    }

    /// Quadratic work would take hours here, and a format string cannot pad to this width.
    #[test]
    fn long_table_with_a_very_wide_last_cell_has_the_size_of_its_cells() {
        let mut view = View::new(&["ID", "PARTITIONS"]);
        view.row(vec![json!(0), json!("x".repeat(1 << 20))]);
        (0..100_000).for_each(|_| view.row(vec![json!(1), json!("")]));
        assert_eq!(view.table().len(), "ID  PARTITIONS\n 0  \n".len() + (1 << 20) + 100_000 * 3);
    }

    #[test]
    fn wide_and_combining_characters_are_padded_by_their_width() {
        let mut view = View::new(&["GROUP", "N"]);
        ["漢字漢", "e\u{301}"].into_iter().for_each(|id| view.row(vec![json!(id), json!(1)]));
        assert_eq!(view.table(), "GROUP   N\n漢字漢  1\ne\u{301}       1\n");
    }

    #[test]
    fn columns_line_up_and_json_keeps_types() {
        let mut view = View::new(&["TOPIC", "LOG-END-OFFSET"]);
        view.row(vec![json!("a-long-name"), json!(7)]);
        view.row(vec![json!("b"), Value::Null]);
        assert_eq!(
            view.table(),
            "TOPIC        LOG-END-OFFSET\na-long-name               7\nb                         -\n"
        );
        assert_eq!(view.json()[0], json!({"topic": "a-long-name", "log_end_offset": 7}));
    }
}
