//! One configuration of an experiment, with the medians and the caveats of its runs.

use super::caveats::{self, Caveat};
use super::measures::{Bound, Measure, Reading};
use crate::statistics::median;
use crate::verdict::gate::Verdict;
use crate::verdict::result::RunResult;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The figures of a point, as (measure, JSON field, column). CSV files keep this order.
pub(crate) const FIGURES: [(Measure, &str, &str); 14] = [
    (Measure::Acknowledged, "acknowledged_per_s", "acked/s"),
    (Measure::Megabytes, "mb_per_s", "MB/s"),
    (Measure::ScheduleMet, "schedule_met", "met %"),
    (Measure::Produce("p50"), "produce_p50_ms", "produce p50"),
    (Measure::Produce("p99"), "produce_p99_ms", "produce p99"),
    (Measure::EndToEnd("p50"), "end_to_end_p50_ms", "e2e p50"),
    (Measure::EndToEnd("p99"), "end_to_end_p99_ms", "e2e p99"),
    (Measure::MaxLag, "max_lag_records", "max lag"),
    (Measure::CompressionRatio, "compression_ratio", "ratio"),
    (Measure::BrokerCpu, "broker_cpu_s_per_million_records", "broker CPU s/M"),
    (Measure::BrokerCpuPerGb, "broker_cpu_s_per_gb", "broker CPU s/GB"),
    (Measure::LoadgenCpu, "loadgen_cpu_s_per_million_records", "loadgen CPU s/M"),
    (Measure::Consumed, "consumed_per_s", "consumed/s per group"),
    (Measure::WatchedLag, "watched_max_lag_records", "watched lag"),
];

/// A finished run of an experiment.
pub(crate) struct Run {
    /// The subdirectory with the run's own reports. Its name needs no escapes in a URL.
    pub(crate) directory: String,
    pub(crate) result: RunResult,
    /// Whether the medians include the run.
    pub(crate) is_counted: bool,
}

impl Run {
    pub(crate) fn new(directory: String, result: RunResult) -> Self {
        Self { directory, is_counted: result.is_result(), result }
    }

    pub(crate) fn histogram_url(&self) -> String {
        format!("{}/report.html#histogram", self.directory)
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "directory": self.directory, "outcome": self.result.outcome(),
            "caveats": Caveat::all_of(&self.result), "notes": caveats::notes(&self.result),
            "bounds": bounds(|measure| measure.of(&self.result)),
        })
    }
}

/// The marks of the figures that are not exact, by their JSON fields.
fn bounds(read: impl Fn(Measure) -> Option<Reading>) -> BTreeMap<&'static str, &'static str> {
    let marks = FIGURES.iter().filter_map(|(of, field, _)| Some((*field, read(*of)?.bound.mark())));
    marks.filter(|(_, mark)| !mark.is_empty()).collect()
}

/// A combination of a sweep, or a side of a comparison. It has no runs if the experiment ended early.
pub(crate) struct Point {
    pub(crate) name: String,
    pub(crate) runs: Vec<Run>,
}

impl Point {
    pub(crate) fn is_valid(&self) -> bool {
        self.runs.iter().any(|run| run.is_counted)
    }

    /// The runs behind the figures: those that count, or all if none does.
    pub(crate) fn counted(&self) -> impl Iterator<Item = &Run> {
        let is_valid = self.is_valid();
        self.runs.iter().filter(move |run| run.is_counted == is_valid)
    }

    pub(crate) fn readings(&self, measure: Measure) -> Vec<Reading> {
        self.counted().filter_map(|run| measure.of(&run.result)).collect()
    }

    /// The median of a figure, with a range that covers all its runs.
    pub(crate) fn median(&self, measure: Measure) -> Option<Reading> {
        let all = self.readings(measure);
        let middle = |of: fn(&Reading) -> f64| median(&all.iter().map(of).collect::<Vec<_>>());
        Some(Reading {
            lowest: all.iter().map(|one| one.lowest).reduce(f64::min)?,
            highest: all.iter().map(|one| one.highest).reduce(f64::max)?,
            value: middle(|one| one.value),
            own_ms: middle(|one| one.own_ms),
            bound: Bound::of_median(&all),
        })
    }

    /// The run that is nearest to the median of a figure.
    pub(crate) fn typical_run(&self, measure: Measure) -> Option<&Run> {
        let middle = self.median(measure);
        let distance = |run: &Run| {
            let pair = measure.of(&run.result).zip(middle);
            pair.map_or(f64::MAX, |(own, middle)| (own.value - middle.value).abs())
        };
        self.counted().min_by(|a, b| distance(a).total_cmp(&distance(b)))
    }

    /// The verdicts of the runs behind the figures, and of any other run that has or may have lost
    /// records.
    pub(crate) fn verdicts(&self) -> impl Iterator<Item = Verdict> {
        let is_valid = self.is_valid();
        let deciding = (self.named_runs()).filter(move |(_, run)| {
            run.is_counted == is_valid
                || run.result.has_failed_verification()
                || run.result.may_have_lost_records()
        });
        deciding.map(|(name, run)| Verdict::of_run(&run.result).named(&name))
    }

    /// The most severe failure among the runs behind the figures.
    pub(crate) fn failure(&self) -> Option<Caveat> {
        let all = self.counted().flat_map(|run| Caveat::all_of(&run.result));
        all.min().filter(|caveat| caveat.is_failure())
    }

    /// The number of runs with each caveat, including the runs that do not count.
    pub(crate) fn caveats(&self) -> BTreeMap<Caveat, usize> {
        let mut counts = BTreeMap::new();
        for caveat in self.runs.iter().flat_map(|run| Caveat::all_of(&run.result)) {
            *counts.entry(caveat).or_default() += 1;
        }
        counts
    }

    pub(crate) fn caveat_labels(&self) -> String {
        let label = |(caveat, count): (Caveat, usize)| match self.runs.len() {
            runs if runs == count => caveat.label().to_owned(),
            runs => format!("{} in {count} of {runs} runs", caveat.label()),
        };
        self.caveats().into_iter().map(label).collect::<Vec<_>>().join(", ")
    }

    /// Each run with the name by which reports refer to it.
    pub(crate) fn named_runs(&self) -> impl Iterator<Item = (String, &Run)> {
        self.runs.iter().zip(1..).map(|(run, number)| match self.runs.len() {
            1 => (self.name.clone(), run),
            _ => (format!("{} run {number}", self.name), run),
        })
    }

    pub(crate) fn json(&self) -> Value {
        let field = |(measure, name, _): (Measure, &str, &str)| {
            (name.to_owned(), json!(self.median(measure).map(|reading| reading.value)))
        };
        let mut json = Value::Object(Map::from_iter(FIGURES.map(field)));
        json["runs"] = self.counted().count().into();
        json["bounds"] = json!(bounds(|measure| self.median(measure)));
        json["caveats"] = json!(self.caveats().keys().collect::<Vec<_>>());
        json["run_reports"] = self.runs.iter().map(Run::json).collect();
        json
    }
}

/// The latency that represents these points: the most telling of those that most points have.
pub(crate) fn main_latency(points: &[Point]) -> Measure {
    use Measure::{EndToEnd, Produce};
    let missing = |of: &Measure| {
        points.iter().filter(|point| point.is_valid() && point.median(*of).is_none()).count()
    };
    let all = [EndToEnd("p99"), EndToEnd("p50"), Produce("p99"), Produce("p50")];
    all.into_iter().min_by_key(missing).expect("the list is not empty")
}

/// The lag that represents these points: that of the user's own group if a run watched one.
pub(crate) fn main_lag(points: &[Point]) -> Measure {
    let mut runs = points.iter().flat_map(|point| &point.runs);
    if runs.any(|run| run.result.watched_group.is_some()) {
        Measure::WatchedLag
    } else {
        Measure::MaxLag
    }
}

/// The figures that matter only if the record sizes differ or a run uses compression.
pub(crate) fn size_measures(points: &[Point]) -> Vec<Measure> {
    let runs = || points.iter().flat_map(|point| &point.runs).map(|run| &run.result);
    let sizes: Vec<String> = runs().map(|run| run.option("record-size")).collect();
    let is_compressed =
        runs().any(|run| !["none", "default"].contains(&&*run.option("compression-type")));
    let bytes = sizes.iter().any(|size| *size != sizes[0]).then_some(Measure::Megabytes);
    bytes.into_iter().chain(is_compressed.then_some(Measure::CompressionRatio)).collect()
}
