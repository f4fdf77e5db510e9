//! The rounds of a comparison as `comparison.json` stores them, and the verdict on each metric.

use crate::bench::comparison::fairness::{Metric, Outcome, Window};
use crate::bench::saturation;
use crate::bench::spread::{MEDIAN_MIN, Spread, Standing};
use serde::{Deserialize, Serialize};

/// One load, at one rate and with one driver.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Case {
    /// The name for `--only`.
    pub(crate) name: String,
    pub(crate) load: String,
    pub(crate) driver: Option<String>,
    /// The scheduled records per second, or 0 for a load without a schedule.
    pub(crate) rate: u64,
    pub(crate) round_ms: u64,
}

/// One metric of one case. Index 0 of each array is Weir.
#[derive(Deserialize, Serialize)]
pub(crate) struct Row {
    #[serde(flatten)]
    pub(crate) case: Case,
    pub(crate) metric: String,
    pub(crate) unit: String,
    lower_is_better: bool,
    pub(crate) comparable: bool,
    /// The reason why the row has no ratio.
    caveat: Option<String>,
    /// Whether the broker sustained the rate in every round.
    pub(crate) sustained: [bool; 2],
    /// The share of each round in which the machine's CPUs were not idle.
    pub(crate) machine_busy: [Vec<f64>; 2],
    pub(crate) values: [Vec<f64>; 2],
}

impl Row {
    fn new(case: &Case, metric: Metric, outcome: &Outcome) -> Self {
        let rounds = |of: &dyn Fn(&Window) -> Option<f64>| -> [Vec<f64>; 2] {
            let rounded = |value: f64| (value * 1e3).round() / 1e3;
            outcome.windows.each_ref().map(|side| side.iter().filter_map(of).map(rounded).collect())
        };
        let values = rounds(&|window| window.value(metric));
        let machine_busy = rounds(&|window| Some(window.busy));
        let sustained = [0, 1].map(|side| outcome.is_sustained(side));
        let caveat = if sustained != [true; 2] || metric.is_timed && outcome.repeated != [0; 2] {
            // The latency of a discarded round would have widened the range.
            Some("a broker missed the rate")
        } else if values.concat().len() < machine_busy.concat().len() {
            Some("a round has too few samples")
        } else {
            saturation::objection(&values, &machine_busy.concat()).filter(|_| metric.is_timed)
        };
        Self {
            case: case.clone(),
            metric: metric.name.to_owned(),
            unit: metric.unit.to_owned(),
            lower_is_better: ![Metric::THROUGHPUT, Metric::HIGHEST_RATE, Metric::DISK_SHARE]
                .contains(&metric),
            comparable: caveat.is_none(),
            caveat: caveat.map(str::to_owned),
            sustained,
            machine_busy,
            values,
        }
    }

    pub(crate) fn spreads(&self) -> [Option<Spread>; 2] {
        self.values.each_ref().map(|values| (!values.is_empty()).then(|| Spread::of(values)))
    }

    pub(crate) fn is_saturated(&self, side: usize) -> bool {
        self.machine_busy[side].iter().any(|share| *share >= saturation::SATURATED)
    }

    /// Completes the sentence "Weir is", with the ratio of the medians if one may be published.
    pub(crate) fn verdict(&self) -> String {
        let (None, [Some(weir), Some(kafka)]) = (&self.caveat, self.spreads()) else {
            return format!("not compared: {}", self.caveat.as_deref().unwrap_or("no rounds"));
        };
        let (low, high) = (weir.median.min(kafka.median), weir.median.max(kafka.median));
        let factor =
            if low < MEDIAN_MIN { String::new() } else { format!("{:.1} times ", high / low) };
        match Standing::of([Some(weir), Some(kafka)], self.lower_is_better) {
            Standing::Better => format!("{factor}better"),
            Standing::Worse => format!("**{factor}worse**"),
            Standing::Unclear | Standing::NotComparable => "not clearly different".to_owned(),
        }
    }
}

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Comparison {
    pub(crate) title: String,
    pub(crate) sides: [String; 2],
    /// Sentences about the setup, the loads, and what limits the validity of particular rows.
    pub(crate) notes: Vec<String>,
    /// One message for each load that failed and so has no rows.
    pub(crate) failures: Vec<String>,
    /// The CPU seconds per million records of `benches/relay_floor.c` at the rate of the default
    /// load, for each round.
    pub(crate) floor: Vec<f64>,
    pub(crate) rows: Vec<Row>,
}

impl Comparison {
    /// Adds a row for each metric of a case, and its caveats.
    pub(crate) fn add(&mut self, case: &Case, outcome: &Outcome) {
        let subject = format!("{} ({})", case.load, case.driver.as_deref().unwrap_or_default());
        for (side, name) in self.sides.iter().enumerate() {
            if !outcome.is_level[side] {
                let caveat = "did not become stable during the warm-up";
                self.notes.push(format!("{subject}: the CPU per record of {name} {caveat}."));
            }
            if let count @ 1.. = outcome.repeated[side] {
                let caveat = "of the rounds, which were repeated";
                self.notes.push(format!("{subject}: {name} missed the rate in {count} {caveat}."));
            }
        }
        let metrics = outcome.windows.iter().flatten().take(1).flat_map(|window| &window.values);
        self.rows.extend(metrics.map(|(metric, _)| Row::new(case, *metric, outcome)));
    }

    /// The rows of a metric under the load with this name, in the order of their measurement.
    pub(crate) fn rows_of(&self, name: &str, metric: Metric) -> Vec<&Row> {
        self.rows.iter().filter(|row| row.case.name == name && row.metric == metric.name).collect()
    }

    pub(crate) fn require_every_load(&self) -> Result<(), String> {
        if self.failures.is_empty() { Ok(()) } else { Err(self.failures.join("; ")) }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const LOW: [f64; 3] = [1.5, 2.0, 3.0];
    const HIGH: [f64; 3] = [4.0, 5.0, 6.0];

    pub(crate) fn outcome(metric: Metric, rounds: [&[f64]; 2]) -> Outcome {
        let window = |value: &f64| Window::sustained(0.79, vec![(metric, *value)]);
        Outcome {
            windows: rounds.map(|side| side.iter().map(window).collect()),
            ..Outcome::default()
        }
    }

    #[test]
    fn verdict_names_the_better_broker_only_if_the_ranges_do_not_overlap() {
        let verdict =
            |metric, rounds| Row::new(&Case::default(), metric, &outcome(metric, rounds)).verdict();
        assert_eq!(verdict(Metric::P50, [&LOW, &HIGH]), "2.5 times better");
        assert_eq!(verdict(Metric::CPU, [&HIGH, &LOW]), "**2.5 times worse**");
        assert_eq!(verdict(Metric::THROUGHPUT, [&HIGH, &LOW]), "2.5 times better");
        assert_eq!(verdict(Metric::CPU, [&LOW, &[2.5, 5.0, 6.0]]), "not clearly different");
        assert_eq!(verdict(Metric::CPU, [&HIGH, &[0.0; 3]]), "**worse**");
        assert_eq!(verdict(Metric::CPU, [&HIGH, &[]]), "not compared: a broker missed the rate");
    }

    #[test]
    fn one_doubtful_round_of_either_broker_withholds_the_latency_ratio() {
        let doubts: [(&str, bool, fn(&mut Outcome, usize, usize)); 5] = [
            ("saturated", true, |all, side, round| all.windows[side][round].busy = 0.8),
            ("twofold", true, |all, side, round| all.windows[side][round].values[0].1 = 79.5),
            ("missed", true, |all, side, _| all.repeated[side] = 1),
            ("missed", false, |all, side, round| all.windows[side][round].is_sustained = false),
            ("samples", false, |all, side, round| all.windows[side][round].values[0].1 = f64::NAN),
        ];
        for (reason, keeps_cpu_ratio, spoil) in doubts {
            for (side, round) in (0..6).map(|at| (at % 2, at / 2)) {
                let [latency, cpu] = [Metric::P99, Metric::CPU].map(|metric| {
                    let mut outcome = outcome(metric, [&LOW, &HIGH]);
                    spoil(&mut outcome, side, round);
                    Row::new(&Case::default(), metric, &outcome)
                });
                assert!(!latency.comparable && latency.verdict().contains(reason), "{reason}");
                assert_eq!(cpu.comparable, keeps_cpu_ratio, "{reason}");
            }
        }
    }
}
