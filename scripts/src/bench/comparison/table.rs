//! The result of a comparison, and its Markdown and JSON forms.

use crate::bench::comparison::fairness::{Metric, Outcome};
use crate::bench::spread::Spread;
use serde_json::{Value, json};
use std::fmt::Write as _;

pub(crate) const CPU: Metric = Metric { name: "Broker CPU", unit: "s per million records" };
/// Medians that differ by less than this factor count as equal.
const DIFFERENCE_MIN: f64 = 1.05;
/// The smallest median for which a ratio is computed. A smaller median is printed as zero in the
/// tables, so a ratio to it would be noise.
const MEDIAN_MIN: f64 = 0.005;

/// One metric of one load, for both compared brokers. Index 0 of `values` is Weir.
pub(crate) struct Row {
    pub(crate) load: String,
    pub(crate) driver: Option<&'static str>,
    pub(crate) metric: Metric,
    /// Whether both compared brokers sustained the target rate in every round.
    pub(crate) is_comparable: bool,
    pub(crate) is_level: bool,
    pub(crate) values: [Vec<f64>; 2],
}

impl Row {
    fn spreads(&self) -> [Spread; 2] {
        self.values.each_ref().map(|values| Spread::of(values))
    }

    /// The index of the broker with the better values (0 is Weir), or `None` if the difference is
    /// within the noise or a broker missed the target rate.
    fn better_side(&self) -> Option<usize> {
        let spreads = self.spreads();
        let better = usize::from(spreads[1].median < spreads[0].median);
        let differs = spreads[1 - better].median > spreads[better].median * DIFFERENCE_MIN
            && spreads[1 - better].median >= MEDIAN_MIN;
        let better = if self.metric.is_lower_better() { better } else { 1 - better };
        (self.is_comparable && differs && !spreads[0].overlaps(spreads[1])).then_some(better)
    }

    /// The higher median divided by the lower.
    fn factor(&self) -> Option<f64> {
        let [weir, other] = self.spreads().map(|spread| spread.median);
        (weir.min(other) >= MEDIAN_MIN).then(|| weir.max(other) / weir.min(other))
    }

    fn verdict(&self) -> String {
        let factor = self.factor().map_or(String::new(), |factor| format!("{factor:.1} times "));
        let verdict = match self.better_side() {
            _ if !self.is_comparable => return "not comparable: rate missed".to_owned(),
            Some(0) => format!("{factor}better"),
            Some(_) => format!("**{factor}worse**"),
            None => "no clear difference".to_owned(),
        };
        if self.is_level { verdict } else { format!("{verdict} (not level)") }
    }
}

#[derive(Default)]
pub(crate) struct Comparison {
    pub(crate) title: String,
    pub(crate) sides: [String; 2],
    /// Sentences for the report that describe the benchmark's setup and its loads.
    pub(crate) notes: Vec<String>,
    /// What limits the validity of particular rows.
    pub(crate) caveats: Vec<String>,
    /// One message for each load that failed and so has no result rows, with the reason.
    pub(crate) failures: Vec<String>,
    pub(crate) rows: Vec<Row>,
}

impl Comparison {
    /// Adds a row for each metric of a load, and its caveats.
    pub(crate) fn add(&mut self, load: &str, driver: &'static str, outcome: &Outcome) {
        for (side, name) in self.sides.iter().enumerate() {
            let repeated = outcome.repeated[side];
            let caveat = if !outcome.is_sustained(side) {
                format!("{name} did not sustain the rate, so the sides are not compared.")
            } else if !outcome.is_level[side] {
                format!("the CPU per record of {name} did not become level during the warm-up.")
            } else {
                String::new()
            };
            let repeats =
                format!("{name} missed the rate in {repeated} of the rounds, which were repeated.");
            let caveats = [(!caveat.is_empty(), caveat), (repeated > 0, repeats)];
            let caveats = caveats.into_iter().filter(|(applies, _)| *applies);
            self.caveats.extend(caveats.map(|(_, text)| format!("{load} ({driver}): {text}")));
        }
        let others = outcome.windows[0][0].others.iter().map(|(metric, _)| *metric);
        for (index, metric) in std::iter::once(CPU).chain(others).enumerate() {
            let values = outcome.windows.each_ref().map(|windows| {
                let values = windows.iter().map(|window| match index {
                    0 => window.cpu_s_per_million,
                    _ => window.others[index - 1].1,
                });
                values.collect::<Vec<f64>>()
            });
            if values.iter().flatten().all(|value| value.is_finite()) {
                self.rows.push(Row {
                    load: load.to_owned(),
                    driver: Some(driver),
                    metric,
                    is_comparable: outcome.is_sustained(0) && outcome.is_sustained(1),
                    is_level: outcome.is_level == [true; 2],
                    values,
                });
            }
        }
    }

    pub(crate) fn require_every_load(&self) -> Result<(), String> {
        if self.failures.is_empty() { Ok(()) } else { Err(self.failures.join("; ")) }
    }

    /// One sentence that says in how many cases Weir used less, and more, broker CPU per record
    /// than the other broker.
    pub(crate) fn summary(&self) -> String {
        let rows = || self.rows.iter().filter(|row| row.metric == CPU);
        let count = |side| rows().filter(|row| row.better_side() == Some(side)).count();
        format!(
            "Weir used less broker CPU per record than {} in {} of {} cases, and more in {}.",
            self.sides[1],
            count(0),
            rows().count(),
            count(1)
        )
    }

    /// The rows grouped by metric, with broker CPU per record first.
    fn by_metric(&self) -> Vec<(Metric, Vec<&Row>)> {
        let mut groups: Vec<(Metric, Vec<&Row>)> = Vec::new();
        for row in &self.rows {
            match groups.iter_mut().find(|(metric, _)| *metric == row.metric) {
                Some((_, rows)) => rows.push(row),
                None => groups.push((row.metric, vec![row])),
            }
        }
        groups.sort_by_key(|(metric, _)| *metric != CPU);
        groups
    }

    /// One report line for each metric in which the broker at index `side` (0 is Weir) is better
    /// under some load.
    fn advantages(&self, side: usize) -> Vec<String> {
        let mut lines = Vec::new();
        for (metric, rows) in self.by_metric() {
            let won: Vec<&Row> =
                rows.iter().copied().filter(|row| row.better_side() == Some(side)).collect();
            if won.is_empty() {
                continue;
            }
            let factors: Vec<f64> = won.iter().filter_map(|row| row.factor()).collect();
            let range = match (!factors.is_empty()).then(|| Spread::of(&factors)) {
                Some(Spread { min, max, .. }) if max - min < 0.05 => format!(", by {max:.1} times"),
                Some(Spread { min, max, .. }) => format!(", by {min:.1} to {max:.1} times"),
                None => String::new(),
            };
            let mut loads: Vec<&str> =
                won.iter().map(|row| row.load.split(", ").next().unwrap_or_default()).collect();
            loads.dedup();
            let (name, count, loads) = (metric.name, won.len(), loads.join(", "));
            lines.push(format!("{name} in {count} of {} cases{range} ({loads}).", rows.len()));
        }
        if lines.is_empty() {
            vec!["No metric shows a clear difference.".to_owned()]
        } else {
            lines
        }
    }

    /// The two lists of differences, for the README.
    pub(crate) fn overview(&self) -> String {
        let [better, worse] = [0, 1].map(|side| self.advantages(side).join("\n- "));
        format!(
            "On one node beside a warmed-up {}, which does not fsync before it acknowledges, Weir is **worse** in:\n\n- {worse}\n\nIt is **better** in:\n\n- {better}",
            self.sides[1]
        )
    }

    /// Renders the comparison with headings at the level of `heading`, such as `##`.
    pub(crate) fn markdown(&self, heading: &str) -> String {
        self.markdown_of(heading, |_| true)
    }

    /// As `markdown`, with tables only for the metrics that `has_table` selects.
    pub(crate) fn markdown_of(&self, heading: &str, has_table: fn(Metric) -> bool) -> String {
        let mut text = String::new();
        let list = |text: &mut String, title: &str, items: &[String]| {
            if !items.is_empty() {
                let _ = writeln!(text, "{heading} {title}\n\n- {}\n", items.join("\n- "));
            }
        };
        list(&mut text, "Loads that failed", &self.failures);
        list(&mut text, "Where Weir is worse", &self.advantages(1));
        list(&mut text, "Where Weir is better", &self.advantages(0));
        list(&mut text, "Setup", &self.notes);
        let [weir, other] = &self.sides;
        for (Metric { name, unit }, rows) in
            self.by_metric().into_iter().filter(|one| has_table(one.0))
        {
            let _ = writeln!(text, "{heading} {name} ({unit})\n");
            let _ = writeln!(text, "| Load | Driver | {weir} | {other} | {weir} is |");
            let _ = writeln!(text, "|---|---|---|---|---|");
            for row in rows {
                let ([ours, theirs], driver) = (row.spreads(), row.driver.unwrap_or("none"));
                let (load, verdict) = (&row.load, row.verdict());
                let _ = writeln!(text, "| {load} | {driver} | {ours} | {theirs} | {verdict} |");
            }
            text.push('\n');
        }
        list(&mut text, "Caveats", &self.caveats);
        text.trim_end().to_owned()
    }

    /// The content of `comparison.json`, from which `loadgen site` draws charts.
    pub(crate) fn json(&self, command: &str, commit: &str, machine: &str) -> Value {
        let rows = self.by_metric().into_iter().flat_map(|(_, rows)| rows).map(|row| {
            json!({
                "load": row.load, "driver": row.driver, "metric": row.metric.name,
                "unit": row.metric.unit, "lower_is_better": row.metric.is_lower_better(),
                "comparable": row.is_comparable,                "values": row.values,
            })
        });
        let notes = self.failures.iter().chain(&self.notes).chain(&self.caveats);
        json!({
            "format": "weir-comparison", "title": self.title, "sides": self.sides,
            "commit": commit, "machine": machine, "command": command,
            "notes": notes.map(|note| note.replace('`', "")).collect::<Vec<_>>(),
            "rows": rows.collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::comparison::fairness::Window;

    fn compared(costs: [[f64; 3]; 2], is_sustained: bool, is_level: bool) -> Comparison {
        let window =
            |cpu_s_per_million| Window { cpu_s_per_million, is_sustained, others: Vec::new() };
        let windows = costs.map(|side| side.map(window).to_vec());
        let outcome = Outcome { windows, is_level: [true, is_level], ..Outcome::default() };
        let mut comparison = Comparison::default();
        comparison.add("Default, 10 records/s", "loadgen", &outcome);
        comparison
    }

    #[test]
    fn verdict_gives_a_ratio_only_if_the_rate_was_sustained_and_ranges_do_not_overlap() {
        let (low, high) = ([1.0, 2.0, 3.0], [4.0, 5.0, 6.0]);
        let verdict = |costs, sustained, level| compared(costs, sustained, level).rows[0].verdict();
        assert_eq!(verdict([low, high], true, true), "2.5 times better");
        assert_eq!(verdict([high, low], true, true), "**2.5 times worse**");
        assert_eq!(verdict([low, high], true, false), "2.5 times better (not level)");
        assert_eq!(verdict([low, high], false, true), "not comparable: rate missed");
        assert_eq!(verdict([low, [2.5, 5.0, 6.0]], true, true), "no clear difference");
        assert_eq!(verdict([high, [0.0; 3]], true, true), "**worse**");
        assert_eq!(
            compared([low, high], false, true).json("", "", "")["rows"][0]["comparable"],
            false
        );
    }

    #[test]
    fn verdict_counts_a_higher_value_as_better_for_records_per_second() {
        let mut row = compared([[4.0; 3], [2.0; 3]], true, true).rows.remove(0);
        row.metric.unit = "records/s";
        assert_eq!(row.verdict(), "2.0 times better");
    }

    #[test]
    fn markdown_report_starts_with_the_metrics_in_which_weir_is_worse() {
        let text = compared([[4.0; 3], [2.0; 3]], true, true).markdown("#");
        let expected =
            "# Where Weir is worse\n\n- Broker CPU in 1 of 1 cases, by 2.0 times (Default).";
        assert!(text.starts_with(expected), "{text}");
    }
}
