//! Renders the same rows as a table or as JSON.

use clap::ValueEnum;
use model::text::{is_unprintable, printable};
use serde_json::{Map, Value};
use std::io::Write;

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
        let key = |column: &str| column.to_lowercase().replace('-', "_");
        let object = |row: &Vec<Value>| {
            let pairs = self.columns.iter().zip(row).map(|(c, v)| (key(c), v.clone()));
            Value::Object(pairs.collect::<Map<_, _>>())
        };
        Value::Array(self.rows.iter().map(object).collect())
    }

    /// Formats the rows as a table with aligned columns. Numeric columns are right-aligned.
    pub fn table(&self) -> String {
        let shown: Vec<Vec<String>> =
            self.rows.iter().map(|row| row.iter().map(plain).collect()).collect();
        let width = |at: usize| {
            let cells = shown.iter().map(|row| row[at].chars().count());
            cells.chain([self.columns[at].len()]).max().unwrap_or(0)
        };
        let is_number = |at: usize| {
            !self.rows.is_empty()
                && self.rows.iter().all(|row| row[at].is_number() || row[at].is_null())
        };
        let line = |cells: &[String]| {
            let padded = cells.iter().enumerate().map(|(at, cell)| {
                let width = width(at);
                if is_number(at) { format!("{cell:>width$}") } else { format!("{cell:<width$}") }
            });
            padded.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
        };
        let head: Vec<String> = self.columns.iter().map(|column| (*column).to_owned()).collect();
        std::iter::once(line(&head)).chain(shown.iter().map(|row| line(row))).collect()
    }

    pub(crate) fn show(&self, format: Format) {
        match format {
            Format::Table => print(&self.table()),
            Format::Json => print_json(&self.json()),
        }
    }
}

fn plain(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => printable(text).into_owned(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(","),
        other => printable(&other.to_string()).into_owned(),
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
pub(crate) fn printable_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character != '\n' && is_unprintable(character) {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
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
        let json = printable_json(&view.json().to_string());
        assert!(json.is_ascii());
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), view.json());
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
