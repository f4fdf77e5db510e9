//! The part of a result that describes the user's own consumer group (`--watch-group`).

use crate::numbers::{counted, records, thousands};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The lag of a group: the log end offsets minus its committed offsets, summed over the partitions
/// of the run. An unknown figure is null.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct WatchedGroup {
    pub(crate) name: String,
    pub(crate) trend: LagTrend,
    /// Why the trend is unknown.
    pub(crate) cause: Option<String>,
    /// Why the lag is unknown for all or part of the measurement.
    pub(crate) gap: Option<String>,
    /// The lag before the run.
    pub(crate) start_records: Option<i64>,
    /// The highest sampled lag of the measurement. It is a lower bound if `gap` is set.
    pub(crate) max_records: Option<i64>,
    /// The offsets up to the end of the load that the group had not committed when the run ended.
    pub(crate) end_records: Option<i64>,
    /// The change per second of the lag that remains after the group's commits.
    pub(crate) growth_per_s: Option<f64>,
    /// The offsets per second by which the commits advanced in the same period.
    pub(crate) committed_per_s: Option<f64>,
    /// The median time between a consumer's commits.
    pub(crate) commit_interval_s: Option<f64>,
    /// Pairs of (second of the measurement, lag in records).
    pub(crate) points: Vec<(f64, f64)>,
}

/// How the lag developed during the measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LagTrend {
    Stable,
    Growing,
    Draining,
    #[default]
    Unknown,
}

impl WatchedGroup {
    /// A clause that says whether the group kept up.
    pub(crate) fn conclusion(&self) -> String {
        let name = &self.name;
        let Some((committed, growth)) = self.committed_per_s.zip(self.growth_per_s) else {
            let what = if self.max_records.is_some() { "lag trend" } else { "lag" };
            let cause = self.cause.as_deref().unwrap_or_default();
            return format!("group {name} has an unknown {what}: {cause}");
        };
        let (committed, produced) = (thousands(committed), thousands(committed + growth));
        match self.trend {
            LagTrend::Growing => {
                format!("group {name} fell behind, committing {committed} of {produced} records/s")
            }
            LagTrend::Draining => {
                format!("group {name} reduced a backlog, committing {committed} records/s")
            }
            _ => format!("group {name} kept up, committing {committed} records/s"),
        }
    }

    /// The highest lag for readers, with >= if it is a lower bound.
    pub(crate) fn max_text(&self) -> String {
        let mark = if self.gap.is_some() { ">=" } else { "" };
        self.max_records.map_or("unknown".to_owned(), |max| format!("{mark}{}", records(Some(max))))
    }
}

impl fmt::Display for WatchedGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The watched {}.", self.conclusion())?;
        if self.max_records.is_some() {
            let [start, end] = [self.start_records, self.end_records]
                .map(|lag| lag.map_or("unknown".to_owned(), |lag| counted(lag as f64, "record")));
            let max = self.max_text();
            write!(
                f,
                " Its lag peaked at {max}, and was {start} before the run and {end} after it."
            )?;
        }
        if let Some(seconds) = self.commit_interval_s {
            write!(f, " Its commits were {seconds:.1} s apart.")?;
        }
        match self.gap.as_ref().filter(|_| self.gap != self.cause) {
            Some(gap) => write!(f, " The lag was unknown for a time: {gap}."),
            None => Ok(()),
        }
    }
}
