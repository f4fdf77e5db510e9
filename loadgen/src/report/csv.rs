//! CSV cells (RFC 4180) that a spreadsheet never evaluates as formulas.

use model::text::printable;

/// Encodes one cell. Text that starts like a formula gets a leading apostrophe; numbers do not.
pub(crate) fn cell(text: &str) -> String {
    let mut cell = printable(text).into_owned();
    let is_number = cell.parse::<f64>().is_ok_and(f64::is_finite);
    if !is_number && cell.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
    {
        cell.insert(0, '\'');
    }
    // Spreadsheets in some locales split cells at semicolons.
    if cell.contains([',', ';', '"']) { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
}

/// Encodes one row, including its line break.
pub(crate) fn row(cells: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    cells.into_iter().map(|text| cell(text.as_ref())).collect::<Vec<_>>().join(",") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_row_escapes_formulas_and_separators_and_leaves_numbers_unchanged() {
        assert_eq!(row(["-1", "-2.5e3", "a", ""]), "-1,-2.5e3,a,\n");
        assert_eq!(row(["=1+1", "-1+1", " @a", "-inf"]), "'=1+1,'-1+1,' @a,'-inf\n");
        assert_eq!(row(["\"q", "a,b", "\t=1\n"]), "\"\"\"q\",\"a,b\",\\t=1\\n\n");
    }
}
