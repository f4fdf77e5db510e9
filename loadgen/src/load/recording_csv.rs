//! Reads the CSV text of a recording, also after a spreadsheet has saved it.
//!
//! The header decides the separator and the order of the columns. A cell that has two readings, or
//! that a spreadsheet has rounded, is an error.

use crate::terminal::warn_once;
use csv::{ReaderBuilder, StringRecord, Trim};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The characters besides the comma and the period that locales put between groups of digits.
const DIGIT_SPACERS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// The columns of a recording.
pub(super) const COLUMNS: [&str; 4] = ["at_ms", "key", "key_bytes", "value_bytes"];

/// The recorded properties of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recorded {
    /// The record's timestamp in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// The hash and the length of the key.
    pub(crate) key: Option<(u64, u32)>,
    /// The size of the value, or `None` for a tombstone.
    pub(crate) value_bytes: Option<u32>,
}

/// The header and the rows below it.
struct Table<'t> {
    /// The text from the header on, and the number of lines above it.
    text: &'t str,
    lines_above: u64,
    separator: u8,
    header: StringRecord,
    /// The position of each of `COLUMNS` in a row.
    positions: [usize; 4],
}

/// Parses the records in the order of the file. An error names the line and the cause.
pub(super) fn parse(text: &str) -> Result<Vec<Recorded>, String> {
    let table = Table::find(text)?;
    // A mark that one number has twice separates thousands throughout the file.
    let repeats = |row: &StringRecord, mark: char| {
        table
            .positions
            .iter()
            .filter_map(|at| row.get(*at))
            .any(|cell| cell.matches(mark).count() > 1)
    };
    let grouping =
        table.rows().find_map(|row| [',', '.'].into_iter().find(|mark| repeats(&row, *mark)));
    let mut records = Vec::new();
    for row in table.rows() {
        let line = table.lines_above + row.position().map_or(0, csv::Position::line);
        records.push(table.record(&row, grouping).map_err(|why| format!("line {line}: {why}"))?);
    }
    Ok(records)
}

fn split(text: &str, separator: u8) -> impl Iterator<Item = StringRecord> {
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).trim(Trim::All).delimiter(separator);
    let rows = builder.from_reader(text.as_bytes()).into_records();
    rows.map(|row| row.expect("a flexible reader accepts all UTF-8 text"))
}

/// Whether a cell of the header names this column.
fn names(cell: &str, column: &str) -> bool {
    cell.trim_matches('"').replace([' ', '-'], "_").eq_ignore_ascii_case(column)
}

/// Whether a row above the header looks like a record rather than a title.
fn has_values(row: &StringRecord) -> bool {
    row.len() >= COLUMNS.len() && row[0].parse::<i64>().is_ok()
}

impl<'t> Table<'t> {
    /// Finds the header below any title, comment or `sep=` line.
    fn find(mut text: &'t str) -> Result<Self, String> {
        let mut why = "no line has the column names".to_owned();
        for (lines_above, line) in (0..).zip(text.split_inclusive('\n')) {
            // Skipping a line that looks like a record would silently change the load.
            if SEPARATORS.into_iter().flat_map(|one| split(line, one)).any(|row| has_values(&row)) {
                why = format!(
                    "line {} has values, but no line above it has the column names",
                    lines_above + 1
                );
                break;
            }
            for separator in SEPARATORS {
                let Some(header) = split(line, separator).next() else { continue };
                let count = |column: &str| header.iter().filter(|cell| names(cell, column)).count();
                if COLUMNS.iter().filter(|column| count(column) > 0).count() < 2 {
                    continue;
                }
                if let Some(column) = COLUMNS.iter().find(|column| count(column) != 1) {
                    return Err(format!(
                        "line {}: the header has {} columns named {column}; it needs one each of {}",
                        lines_above + 1,
                        count(column),
                        COLUMNS.join(", ")
                    ));
                }
                let positions = COLUMNS
                    .map(|column| header.iter().take_while(|cell| !names(cell, column)).count());
                return Ok(Self { text, lines_above, separator, header, positions });
            }
            text = &text[line.len()..];
        }
        Err(format!("{why} {}, which `loadgen record` writes", COLUMNS.join(",")))
    }

    /// The rows, without empty ones and without the headers of concatenated files.
    fn rows(&self) -> impl Iterator<Item = StringRecord> {
        split(self.text, self.separator).filter(|row| {
            let is_header = self
                .positions
                .iter()
                .zip(COLUMNS)
                .all(|(at, column)| row.get(*at).is_some_and(|cell| names(cell, column)));
            !is_header && row.iter().any(|cell| !cell.is_empty())
        })
    }

    fn record(&self, row: &StringRecord, grouping: Option<char>) -> Result<Recorded, String> {
        if row.iter().any(|cell| cell.contains('\n')) {
            return Err("a quoted cell continues on the next line; close the quote".to_owned());
        }
        let used = |row: &StringRecord| {
            (0..row.len()).rfind(|at| !row[*at].is_empty()).map_or(0, |at| at + 1)
        };
        let (cells, columns) = (row.len(), used(&self.header));
        // An unquoted comma in a number can also push an empty cell past the last column.
        let has_shifted =
            self.separator == b',' && cells > self.header.len() && has_split_number(row);
        if used(row) > columns || has_shifted {
            return Err(format!(
                "the row has {cells} cells and the header {columns}; write numbers without commas"
            ));
        }
        let [at_ms, key, key_bytes, value_bytes] = self.positions.map(|at| row.get(at));
        let (Some(at_ms), Some(key), Some(key_bytes), Some(value_bytes)) =
            (at_ms, key, key_bytes, value_bytes)
        else {
            return Err(format!(
                "the row has only {cells} of the header's {columns} cells; an empty cell also needs \
                 its separator"
            ));
        };
        let size = |column: &str, cell: &str| {
            let bytes = whole(column, cell, grouping)?;
            u32::try_from(bytes)
                .map_err(|_| format!("{column} {cell:?} is not a size from 0 to {}", u32::MAX))
        };
        let at_ms = whole("at_ms", at_ms, grouping)?;
        if key.is_empty() && size("key_bytes", key_bytes).is_ok_and(|bytes| bytes > 0) {
            warn_once("--replay: rows with an empty key have no key, whatever their key_bytes");
        }
        let key =
            if key.is_empty() { None } else { Some((hash(key)?, size("key_bytes", key_bytes)?)) };
        let value_bytes =
            if value_bytes.is_empty() { None } else { Some(size("value_bytes", value_bytes)?) };
        Ok(Recorded { at_ms, key, value_bytes })
    }
}

/// Whether two adjacent cells may be the parts of one number.
fn has_split_number(row: &StringRecord) -> bool {
    let is_number = |cell: &str| cell.parse::<u64>().is_ok();
    row.iter().zip(row.iter().skip(1)).any(|(left, right)| is_number(left) && is_number(right))
}

/// Parses the hexadecimal hash of a key, without the marks that keep it text in a spreadsheet.
fn hash(cell: &str) -> Result<u64, String> {
    let digits = cell.trim_start_matches(['=', '\'']).trim_matches('"');
    u64::from_str_radix(digits, 16).map_err(|_| {
        format!(
            "key {cell:?} is not a hash of up to 16 hexadecimal digits; if a spreadsheet turned it \
             into a number, import the column as text"
        )
    })
}

/// Parses a whole number that may have groups of digits or a fraction of zeros. `grouping` is the
/// comma or the period, if the file is known to separate thousands with it.
fn whole(column: &str, cell: &str, grouping: Option<char>) -> Result<i64, String> {
    if let Ok(number) = cell.parse::<i64>() {
        return Ok(number);
    }
    let wrong = |why: &str| format!("{column} {cell:?} {why}");
    if cell.is_empty() {
        return Err(format!("{column} is empty"));
    }
    if cell.contains(['e', 'E']) && cell.replace(',', ".").parse::<f64>().is_ok() {
        return scientific(&cell.replace(',', ".")).ok_or_else(|| {
            wrong(
                "has an exponent, so a spreadsheet may have rounded it; format the original column \
                 as a number without decimals, and save it again",
            )
        });
    }
    let is_decimal_mark = |mark: char| matches!(mark, ',' | '.') && Some(mark) != grouping;
    let (integer, fraction) = cell.rsplit_once(is_decimal_mark).unwrap_or((cell, ""));
    if grouping.is_none() && fraction.len() == 3 && (1..=3).contains(&integer.len()) {
        return Err(wrong(
            "is ambiguous, because its mark may separate thousands or decimals; write only digits",
        ));
    }
    let groups: Vec<&str> =
        integer.split(|mark| matches!(mark, ',' | '.') || DIGIT_SPACERS.contains(&mark)).collect();
    let is_grouped = groups[1..].iter().all(|group| group.len() == 3);
    let number = groups
        .concat()
        .parse()
        .ok()
        .filter(|_| is_grouped && fraction.bytes().all(|digit| digit == b'0'));
    number.ok_or_else(|| wrong("is not a whole number; write only digits"))
}

/// Parses a whole number with an exponent. Spreadsheets round numbers of twelve digits or more to
/// this form without being asked, so such a number needs a mantissa that reaches down to the ones.
fn scientific(text: &str) -> Option<i64> {
    let (mantissa, exponent) = text.split_once(['e', 'E'])?;
    let number = text.parse::<f64>().ok().filter(|number| number.fract() == 0.0)?;
    let decimals = mantissa.split_once('.').map_or(0, |(_, digits)| digits.len());
    let is_exact = decimals >= exponent.parse().ok()?;
    if number.abs() >= if is_exact { 1e15 } else { 1e11 } {
        return None;
    }
    if !is_exact {
        warn_once("--replay: numbers with an exponent are read as written, but may be rounded");
    }
    Some(number as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str =
        "at_ms,key,key_bytes,value_bytes\n1700000000000,00ab,3,1024\n1700000000005,,,\n";

    #[test]
    fn forms_that_spreadsheets_save_give_the_same_records() {
        let expected = parse(PLAIN).unwrap();
        let first =
            Recorded { at_ms: 1_700_000_000_000, key: Some((0xab, 3)), value_bytes: Some(1024) };
        assert_eq!((expected.len(), expected[0], expected[1].value_bytes), (2, first, None));
        for text in [
            PLAIN.replace(',', "\t"),
            PLAIN.replace("1024", "1.024E+03"),
            format!("sep=;\n{};;;\n\n", PLAIN.replace(',', ";")),
            format!("2026 orders,,,\n,,,\n{}", PLAIN.replace('\n', ",,\n")),
            PLAIN.replace(',', "\",\"").replace('\n', "\"\n\"").replace("at_ms", "\"At_MS") + "\"",
            PLAIN.replace(',', ", ").replace("1024", "1 024.0").replace("00ab", "'AB"),
            ";Value Bytes;key;key_bytes;at_ms;note\n0;1.024,00;ab;3,0;1.700.000.000.000;a\n\
             1;;;;1700000000005;\n"
                .to_owned(),
            PLAIN.replace("1024\n", "1024\nat_ms,key,key_bytes,value_bytes\n"),
        ] {
            assert_eq!(parse(&text).as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn cell_with_two_readings_or_lost_digits_is_an_error_with_its_line_and_cause() {
        for (row, cause) in [
            ("1.7E+12,,,5", "exponent"),
            ("1,1.23457E+15,3,5", "import the column as text"),
            ("1,,,1.000", "ambiguous"),
            ("1,,,\"1,024\"", "ambiguous"),
            ("1,,,1,024", "without commas"),
            ("1,500,ab,3,", "without commas"),
            ("1,,,\"10,5\"", "not a whole number"),
            ("1,,,-5", "not a size"),
            ("1,ab,,5", "key_bytes is empty"),
            ("1,ab,3", "only 3"),
            ("1,,,\"5\n2,,,5", "close the quote"),
            ("Total,,,5", "at_ms \"Total\""),
        ] {
            let why = parse(&format!("A title\n{PLAIN}{row}\n")).unwrap_err();
            assert!(why.starts_with("line 5: ") && why.contains(cause), "{row}: {why}");
        }
        assert!(parse(&format!("1,,,5\n{PLAIN}")).unwrap_err().contains("line 1 has values"));
        assert!(parse("at_ms,key,key,value_bytes").unwrap_err().contains("2 columns named key"));
    }
}
