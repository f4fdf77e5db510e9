//! The latency tables of the text report.

use crate::histogram::PERCENTILES;
use crate::verdict::result::LatencyFound;

/// The width of a column, unless a value needs more.
const COLUMN_WIDTH_MIN: usize = 7;

/// A table of histograms, optionally with their numbers of samples. Each column widens with its
/// values, so two values never touch.
pub(super) fn latency_table(
    title: &str,
    rows: &[(&str, &LatencyFound)],
    has_counts: bool,
) -> Vec<String> {
    let names = PERCENTILES.iter().map(|(name, _)| *name).chain(["max"]);
    let head = [title].into_iter().chain(names).chain(has_counts.then_some("n"));
    let mut table: Vec<Vec<String>> = vec![head.map(str::to_owned).collect()];
    for (name, found) in rows {
        let values = found.named().map(|(_, ms)| found.show(ms));
        let count = has_counts.then(|| found.count.to_string());
        table.push([format!("  {name}")].into_iter().chain(values).chain(count).collect());
    }
    let longest = |column: usize| table.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let cell = |(column, text): (usize, &String)| match column {
        0 => format!("{text:<0$}", longest(0)),
        _ => format!("{text:>0$}", COLUMN_WIDTH_MIN.max(longest(column) + 1)),
    };
    table.iter().map(|row| row.iter().enumerate().map(cell).collect()).collect()
}
