//! The figures that experiments read from a run, each with the range that it proves for the cluster.

use crate::numbers::{rounded, thousands};
use crate::verdict::result::{LatencyFound, OwnLimit, RunResult};

/// The factor between a reading and an unknown end of its range. It is finite, so that ratios and
/// ranks exist.
const UNBOUNDED: f64 = 1e6;

/// How a figure relates to the cluster's true value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Exact,
    AtLeast,
    AtMost,
    /// The figure is a median of lower and upper bounds.
    Mixed,
}

impl Bound {
    pub(crate) fn mark(self) -> &'static str {
        match self {
            Self::Exact => "",
            Self::AtLeast => ">=",
            Self::AtMost => "<=",
            Self::Mixed => "~",
        }
    }

    /// The bound of the median of these readings.
    pub(crate) fn of_median(readings: &[Reading]) -> Self {
        let bounds = readings.iter().map(|one| one.bound).filter(|bound| *bound != Self::Exact);
        bounds.reduce(|a, b| if a == b { a } else { Self::Mixed }).unwrap_or(Self::Exact)
    }
}

/// A measured value. The cluster's true value lies between `lowest` and `highest`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) value: f64,
    pub(crate) lowest: f64,
    pub(crate) highest: f64,
    pub(crate) bound: Bound,
    /// loadgen's own delay within a latency, or 0 for any other figure.
    pub(crate) own_ms: f64,
}

impl Reading {
    fn exact(value: f64) -> Self {
        Self { value, lowest: value, highest: value, bound: Bound::Exact, own_ms: 0.0 }
    }

    fn at_least(self, applies: bool) -> Self {
        let highest = self.value.max(1.0) * UNBOUNDED;
        if applies { Self { highest, bound: Bound::AtLeast, ..self } } else { self }
    }

    fn at_most(self, applies: bool, excess: f64) -> Self {
        let lowest = self.lowest_without(excess);
        if applies { Self { lowest, bound: Bound::AtMost, ..self } } else { self }
    }

    /// The lowest possible value if loadgen may have caused `excess` of the measured one.
    pub(crate) fn lowest_without(self, excess: f64) -> f64 {
        self.lowest.min(self.value - excess).max(self.value / UNBOUNDED)
    }

    /// The mark and the value, rounded for a sentence or a chart.
    pub(crate) fn brief(self) -> String {
        format!("{}{}", self.bound.mark(), rounded(self.value))
    }
}

/// A figure that an experiment reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    Acknowledged,
    Consumed,
    Megabytes,
    ScheduleMet,
    /// A latency percentile by its name, such as `p99`.
    Produce(&'static str),
    EndToEnd(&'static str),
    MaxLag,
    /// The maximum lag of `--watch-group`.
    WatchedLag,
    CompressionRatio,
    BrokerCpu,
    BrokerCpuPerGb,
    LoadgenCpu,
}

impl Measure {
    pub(crate) fn title_and_unit(self) -> (String, &'static str) {
        let (title, unit) = match self {
            Self::Acknowledged => ("Throughput", "records/s"),
            Self::Consumed => ("Consumed per group", "records/s"),
            Self::Megabytes => ("Throughput in bytes", "MB/s"),
            Self::ScheduleMet => ("Schedule met", ""),
            Self::Produce(name) => return (format!("Produce {name} latency"), "ms"),
            Self::EndToEnd(name) => return (format!("End-to-end {name} latency"), "ms"),
            Self::MaxLag => ("Maximum lag", "records"),
            Self::WatchedLag => ("Maximum lag of the watched group", "records"),
            Self::CompressionRatio => ("Compression ratio", ""),
            Self::BrokerCpu => ("Broker CPU", "s per million records"),
            Self::BrokerCpuPerGb => ("Broker CPU", "s/GB"),
            Self::LoadgenCpu => ("loadgen CPU", "s per million records"),
        };
        (title.to_owned(), unit)
    }

    pub(crate) fn more_is_better(self) -> bool {
        use Measure::{Acknowledged, CompressionRatio, Consumed, Megabytes, ScheduleMet};
        matches!(self, Acknowledged | Consumed | Megabytes | ScheduleMet | CompressionRatio)
    }

    /// The figure of a run, if the run measured it.
    pub(crate) fn of(self, run: &RunResult) -> Option<Reading> {
        // A run without a target rate stays valid if loadgen's CPU limits it, but the cluster may
        // then be better than the figures.
        let [by_producers, by_consumers] = [OwnLimit::ProducerCpu, OwnLimit::ConsumerCpu]
            .map(|limit| run.own_limit == Some(limit) && run.is_result());
        let by_either = by_producers || by_consumers;
        let (latency, broker) = (&run.latency, run.resources.broker.as_ref());
        let delays = [&latency.generator_lateness, &latency.consumer_lateness];
        let exact = Reading::exact;
        Some(match self {
            Self::Acknowledged => exact(run.throughput.acknowledged_per_s).at_least(by_producers),
            Self::Consumed => exact(run.consumed_per_group_s()?).at_least(by_either),
            Self::Megabytes => exact(run.mb_per_s()).at_least(by_producers),
            Self::ScheduleMet => exact(run.schedule_met()?),
            Self::Produce(name) => percentile(&latency.produce, name, &delays[..1], by_producers)?,
            Self::EndToEnd(name) => percentile(&latency.end_to_end, name, &delays, by_either)?,
            Self::MaxLag => exact(run.max_lag()? as f64).at_most(by_consumers, f64::MAX),
            Self::WatchedLag => {
                let group = run.watched_group.as_ref()?;
                exact(group.max_records? as f64).at_least(group.gap.is_some())
            }
            Self::CompressionRatio => exact(run.batches.compression_ratio),
            // A broker that loadgen cannot saturate spreads its fixed costs over fewer records.
            Self::BrokerCpu => {
                exact(broker?.cpu_s_per_million_records?).at_most(by_producers, f64::MAX)
            }
            Self::BrokerCpuPerGb => exact(broker?.cpu_s_per_gb?).at_most(by_producers, f64::MAX),
            Self::LoadgenCpu => exact(run.resources.loadgen.cpu_s_per_million_records?),
        })
    }

    /// A reading of this figure as a sentence shows it, with its mark and its unit.
    pub(crate) fn phrase(self, reading: Reading) -> String {
        match self.title_and_unit().1 {
            "" => reading.brief(),
            "records" if reading.value == 1.0 => format!("{} record", reading.brief()),
            unit => format!("{} {unit}", reading.brief()),
        }
    }

    /// A reading of this figure as a table shows it, with its mark.
    pub(crate) fn cell(self, reading: Option<Reading>) -> String {
        let Some(Reading { value, bound, .. }) = reading else { return "-".to_owned() };
        format!("{}{}", bound.mark(), self.digits(value))
    }

    /// The figure of a run as a table shows it.
    pub(crate) fn show(self, run: &RunResult) -> String {
        self.cell(self.of(run))
    }

    /// A value of this figure with the precision of a table.
    pub(crate) fn digits(self, value: f64) -> String {
        match self {
            Self::Acknowledged | Self::Consumed | Self::MaxLag | Self::WatchedLag => {
                thousands(value)
            }
            Self::Megabytes => format!("{value:.1}"),
            Self::ScheduleMet => format!("{:.1}", value * 100.0),
            Self::CompressionRatio => format!("{value:.2}"),
            _ => format!("{value:.3}"),
        }
    }
}

/// The percentile `name` of a latency that includes loadgen's own `delays`.
fn percentile(
    latency: &LatencyFound,
    name: &str,
    delays: &[&LatencyFound],
    is_saturated: bool,
) -> Option<Reading> {
    let of = |found: &LatencyFound| found.named().find(|(other, _)| *other == name)?.1;
    let own_ms = delays.iter().map(|delay| of(delay).unwrap_or(delay.max_ms)).sum();
    let value = of(latency)?;
    let reading = Reading { own_ms, ..Reading::exact(value) }
        .at_most(latency.is_spoiled(name), own_ms)
        .at_most(is_saturated, value)
        .at_least(latency.at_least_from_ms.is_some_and(|from| value >= from));
    Some(reading)
}
