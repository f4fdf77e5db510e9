//! Renders a comparison as tables.

use crate::bench::comparison::fairness::Metric;
use crate::bench::comparison::loads::DEFAULT;
use crate::bench::comparison::rows::{Comparison, Row};
use crate::bench::spread::{Spread, figure};

/// The cells of a table. The first row is the header.
pub(crate) type Cells = Vec<Vec<String>>;

pub(crate) fn markdown(cells: &Cells) -> String {
    let mut lines: Vec<String> =
        cells.iter().map(|row| format!("| {} |", row.join(" | "))).collect();
    lines.insert(1, "|---".repeat(cells[0].len()) + "|");
    lines.join("\n")
}

pub(super) fn values(row: &Row, has_ranges: bool) -> [String; 2] {
    row.spreads().map(|spread| match spread {
        Some(spread) if has_ranges => spread.to_string(),
        Some(spread) => figure(spread.median),
        None => "none".to_owned(),
    })
}

/// The table of one metric, with its rounds and the machine's load.
fn of_metric(comparison: &Comparison, metric: &str) -> String {
    let rows: Vec<&Row> = comparison.rows.iter().filter(|row| row.metric == metric).collect();
    let title = format!("{metric}, {}", rows.first().map_or("", |row| &row.unit));
    let [weir, kafka] = &comparison.sides;
    let header = [&*title, "Driver", weir, kafka, "Weir is", "Rounds", "Machine busy, at most"];
    let of_row = |row: &Row| {
        let (case, [weir, kafka]) = (row.case.clone(), values(row, true));
        let rounds = match (row.values[0].len().max(row.values[1].len()), case.round_ms) {
            (count, 0) => count.to_string(),
            (count, round_ms) => format!("{count} of {} s", round_ms as f64 / 1e3),
        };
        let busy = row.machine_busy.each_ref().map(|rounds| match rounds[..] {
            [] => "none".to_owned(),
            _ => format!("{:.0}%", 100.0 * Spread::of(rounds).max),
        });
        let driver = case.driver.unwrap_or_else(|| "none".to_owned());
        [case.load, driver, weir, kafka, row.verdict(), rounds, busy.join(" and ")]
    };
    let cells = std::iter::once(header.map(str::to_owned)).chain(rows.into_iter().map(of_row));
    markdown(&cells.map(Vec::from).collect())
}

/// A sentence that compares the CPU time of both brokers with the floor, if that was measured.
fn floor(comparison: &Comparison) -> Option<String> {
    let row = *comparison.rows_of(DEFAULT.name, Metric::CPU).first()?;
    let floor = (!comparison.floor.is_empty()).then(|| Spread::of(&comparison.floor))?;
    let [weir, kafka] = row.spreads().map(|side| Some(side?.median / floor.median));
    Some(format!(
        "At {} records/s, the floor was {floor} CPU seconds per million records. Weir used {:.1} \
         times as much, and Kafka {:.1} times.",
        figure(row.case.rate as f64),
        weir?,
        kafka?
    ))
}

/// The notes, and the table of every metric.
pub(crate) fn report(comparison: &Comparison) -> String {
    let notes =
        [&comparison.failures[..], &comparison.notes, floor(comparison).as_slice()].concat();
    let mut text = format!("- {}", notes.join("\n- "));
    let mut metrics: Vec<&str> = comparison.rows.iter().map(|row| &*row.metric).collect();
    metrics.sort_unstable();
    metrics.dedup();
    for metric in metrics {
        text += &format!("\n\n## {metric}\n\n{}", of_metric(comparison, metric));
    }
    text
}
