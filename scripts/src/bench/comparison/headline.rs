//! The rows of the README's table.

use crate::bench::comparison::fairness::Metric;
use crate::bench::comparison::loads::{self, Load};
use crate::bench::comparison::rows::{Comparison, Row};
use crate::bench::comparison::tables::{Cells, values};
use crate::support::steps::Done;

/// A row of the README needs at least this number of rounds, of at least this length.
pub(crate) const ROUNDS: (usize, u64) = (5, 15_000);

struct Headline {
    suite: &'static str,
    metric: Metric,
    load: Load,
    /// The words after the load.
    remark: &'static str,
}

const fn row(suite: &'static str, metric: Metric, load: Load, remark: &'static str) -> Headline {
    Headline { suite, metric, load, remark }
}

/// The rows are fixed here, so that no result decides which ones appear.
const HEADLINES: [Headline; 8] = [
    row("highest-rate", Metric::HIGHEST_RATE, loads::FASTEST_WITH_FSYNC, ", best settings"),
    row("highest-rate", Metric::HIGHEST_RATE, loads::FASTEST_WITHOUT_FSYNC, ", best settings"),
    row("kafka", Metric::CPU, loads::DEFAULT, ""),
    row("kafka", Metric::CPU, loads::CATCH_UP, ""),
    row("kafka", Metric::DISK_WRITES, loads::DEFAULT, ""),
    row("replicas", Metric::CPU, loads::REPLICATED, ", three replicas"),
    row("gp3", Metric::DISK_SHARE, loads::KEYED, ", default clients, **modelled gp3**"),
    row("gp3", Metric::P99, loads::ON_SLOW_DISK, ", best settings, **modelled gp3**"),
];

fn of_suite(suite: &str) -> impl Iterator<Item = &'static Headline> {
    HEADLINES.iter().filter(move |headline| headline.suite == suite)
}

/// Whether the README has a row of this load, which therefore needs long rounds.
pub(crate) fn includes(suite: &str, load: &Load) -> bool {
    of_suite(suite).any(|headline| headline.load.name == load.name)
}

impl Headline {
    /// The row of the load's first driver, which has the long rounds.
    fn row<'c>(&self, comparison: &'c Comparison) -> Result<&'c Row, String> {
        let Self { metric, load, .. } = self;
        let row = comparison.rows_of(load.name, *metric).first().copied();
        row.ok_or_else(|| format!("the load {} has no figure for {}", load.name, metric.name))
    }
}

pub(crate) fn require_long_rounds(suite: &str, comparison: &Comparison) -> Done {
    let (rounds, round_ms) = ROUNDS;
    for headline in of_suite(suite) {
        let row = headline.row(comparison)?;
        if row.case.round_ms < round_ms || row.values.iter().any(|side| side.len() < rounds) {
            return Err(format!("{} needs {rounds} rounds of {round_ms} ms", row.case.load));
        }
    }
    Ok(())
}

/// The header and the rows of a suite, or nothing if the README has no row of it.
pub(crate) fn cells(
    suite: &str,
    comparison: &Comparison,
    has_ranges: bool,
) -> Result<Cells, String> {
    let ([weir, kafka], mut cells) = (&comparison.sides, Cells::new());
    for headline in of_suite(suite) {
        let row = headline.row(comparison)?;
        let (name, [weir, kafka]) =
            (format!("{}, {}", row.metric, row.unit), values(row, has_ranges));
        cells.push(vec![name, row.case.load.clone() + headline.remark, weir, kafka, row.verdict()]);
    }
    let header = ["Figure", "Load", weir, kafka, "Weir is"].map(str::to_owned).to_vec();
    Ok(if cells.is_empty() { cells } else { [vec![header], cells].concat() })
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
            for Headline { metric, load, .. } in of_suite("gp3") {
                assert!(require_long_rounds("gp3", &comparison).is_err());
                let case = Case { name: load.name.to_owned(), round_ms, ..Case::default() };
                comparison.add(&case, &outcome(*metric, [&[1.0; 5], &vec![2.0; rounds]]));
            }
            assert_eq!(require_long_rounds("gp3", &comparison).is_ok(), is_enough);
        }
    }
}
