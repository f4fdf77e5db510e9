//! Renders a comparison as tables.

use crate::bench::comparison::fairness::Metric;
use crate::bench::comparison::loads::{CATCH_UP, DEFAULT, LIGHT, Load, WITH_FSYNC};
use crate::bench::comparison::loads::{
    EIGHT_PRODUCERS, EIGHT_PRODUCERS_WITH_FSYNC, EIGHT_PRODUCERS_WITHOUT_FSYNC,
};
use crate::bench::comparison::rows::{Comparison, Row};
use crate::bench::comparison::suites::HEADLINE_ROUNDS;
use crate::bench::spread::{Spread, figure};
use crate::support::steps::Done;

/// Rows of the README that come from one suite.
pub(crate) struct Headline {
    pub(crate) suite: &'static str,
    /// The words after the load in each row.
    remark: &'static str,
    rows: &'static [(Metric, Load)],
}

/// The rows of the README. They are fixed here, so that no result decides which ones appear.
pub(crate) const HEADLINES: [Headline; 3] = [
    Headline {
        suite: "producers",
        remark: ", several producers",
        rows: &[
            (Metric::HIGHEST_RATE, EIGHT_PRODUCERS_WITH_FSYNC),
            (Metric::HIGHEST_RATE, EIGHT_PRODUCERS_WITHOUT_FSYNC),
            (Metric::P99, EIGHT_PRODUCERS_WITH_FSYNC),
            (Metric::P99, EIGHT_PRODUCERS_WITHOUT_FSYNC),
        ],
    },
    Headline {
        suite: "gp3",
        remark: ", several producers, **modelled gp3 disk**",
        rows: &[(Metric::P99, EIGHT_PRODUCERS_WITH_FSYNC), (Metric::P99, EIGHT_PRODUCERS)],
    },
    Headline {
        suite: "kafka",
        remark: "",
        rows: &[
            (Metric::P50, LIGHT),
            (Metric::CPU, DEFAULT),
            (Metric::CPU, WITH_FSYNC),
            (Metric::CPU, CATCH_UP),
            (Metric::DISK_WRITES, DEFAULT),
            (Metric::MEMORY, DEFAULT),
        ],
    },
];

/// The cells of a table. The first row is the header.
pub(crate) type Cells = Vec<Vec<String>>;

pub(crate) fn markdown(cells: &Cells) -> String {
    let mut lines: Vec<String> =
        cells.iter().map(|row| format!("| {} |", row.join(" | "))).collect();
    lines.insert(1, "|---".repeat(cells[0].len()) + "|");
    lines.join("\n")
}

/// The row of a load's first driver, which has the long rounds.
pub(crate) fn long_row<'c>(
    comparison: &'c Comparison,
    metric: Metric,
    load: &Load,
) -> Result<&'c Row, String> {
    let row = comparison.rows_of(load.name, metric).first().copied();
    row.ok_or_else(|| format!("the load {} has no figure for {}", load.name, metric.name))
}

fn values(row: &Row, has_ranges: bool) -> [String; 2] {
    row.spreads().map(|spread| match spread {
        Some(spread) if has_ranges => spread.to_string(),
        Some(spread) => figure(spread.median),
        None => "none".to_owned(),
    })
}

impl Headline {
    pub(crate) fn require_long_rounds(&self, comparison: &Comparison) -> Done {
        let (rounds, round_ms) = HEADLINE_ROUNDS;
        for (metric, load) in self.rows {
            let row = long_row(comparison, *metric, load)?;
            if row.case.round_ms < round_ms || row.values.iter().any(|side| side.len() < rounds) {
                return Err(format!("{} needs {rounds} rounds of {round_ms} ms", row.case.load));
            }
        }
        Ok(())
    }

    pub(crate) fn cells(&self, comparison: &Comparison, has_ranges: bool) -> Result<Cells, String> {
        let [weir, kafka] = &comparison.sides;
        let mut cells =
            vec![["Figure", "Load", weir, kafka, "Weir is"].map(str::to_owned).to_vec()];
        for (metric, load) in self.rows {
            let row = long_row(comparison, *metric, load)?;
            let (name, [weir, kafka]) =
                (format!("{}, {}", row.metric, row.unit), values(row, has_ranges));
            cells.push(vec![name, row.case.load.clone() + self.remark, weir, kafka, row.verdict()]);
        }
        Ok(cells)
    }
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
    let row = long_row(comparison, Metric::CPU, &DEFAULT).ok()?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::comparison::rows::{Case, tests::outcome};

    #[test]
    fn headline_row_with_fewer_or_shorter_rounds_is_refused() {
        for (rounds, round_ms, is_enough) in
            [(5, 15_000, true), (4, 15_000, false), (5, 14_999, false)]
        {
            let mut comparison = Comparison::default();
            for &(metric, load) in HEADLINES[0].rows {
                assert!(HEADLINES[0].require_long_rounds(&comparison).is_err());
                let case = Case { name: load.name.to_owned(), round_ms, ..Case::default() };
                comparison.add(&case, &outcome(metric, [&[1.0; 5], &vec![2.0; rounds]]));
            }
            assert_eq!(HEADLINES[0].require_long_rounds(&comparison).is_ok(), is_enough);
        }
    }
}
