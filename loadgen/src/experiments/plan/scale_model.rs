//! Measures the recommended partitions and clients, scaled down to a rate that this cluster
//! carries.
//!
//! The size of batches, requests and disk writes follows from the rate of each partition and each
//! connection. A model that keeps those rates has the costs per record of the planned cluster.

use super::args::PlanArgs;
use super::cpu::{CpuModel, Load};
use super::measured::{Fleet, Measured, Observed, ScaleModel, best_step};
use super::runner::Runner;
use super::sizing::{CONFIDENCE, Planner, Sizing};
use crate::exit::Failure;
use crate::options::args::Args;
use std::collections::BTreeMap;

/// A scaled-down run is valid for a plan if the plan's partitions, producers and consumers, each
/// relative to its rate, are within this factor of those that the run modeled.
const COVERED_FACTOR: f64 = 2.0;
/// The maximum number of scaled-down runs of the recommended cluster. The costs that one run
/// measures can change the recommendation, which is then measured too.
const ROUNDS: usize = 2;
const PARTITIONS_MAX: f64 = 2000.0;
const CLIENTS_MAX: f64 = 200.0;

impl Planner<'_> {
    /// Returns the recommended partition and client counts, and the peak rate converted to records
    /// of the measured size per second.
    pub(super) fn fleet(&self, sizing: &Sizing) -> (Fleet, f64) {
        let (peak, measured) = (self.load(sizing.rates.peak), self.measured.fleet());
        let rate = peak.equivalent_rate(self.measured.shape.wire_bytes);
        let parts = (rate / self.model.reference_rate).max(1.0);
        let count = |given: Option<u32>, each: f64| given.map_or((each * parts).ceil(), f64::from);
        let partitions = self.partitions(sizing).0;
        let producers = count(self.args.target_producers, measured.producers);
        let consumers = count(self.args.consumer_parallelism, measured.consumers).min(partitions);
        (Fleet { partitions, producers, consumers }, rate)
    }

    /// Whether a scaled-down run was measured with about the same rate per partition, producer and
    /// consumer as this sizing has.
    pub(super) fn is_shape_measured(&self, sizing: &Sizing) -> bool {
        let (fleet, rate) = self.fleet(sizing);
        self.measured.scale_model.as_ref().is_some_and(|model| {
            let per_record = |fleet: Fleet, rate: f64| {
                [fleet.partitions, fleet.producers, fleet.consumers].map(|n| n.max(1.0) / rate)
            };
            let both = per_record(fleet, rate).into_iter();
            let mut ratios =
                both.zip(per_record(model.planned, model.planned_rate)).map(|(a, b)| a / b);
            ratios.all(|ratio| (1.0 / COVERED_FACTOR..=COVERED_FACTOR).contains(&ratio))
        })
    }
}

/// Scales the planned partition and client counts down to `share` of the planned rate. A producer
/// spreads its records over all brokers, so the number of producers follows the rate per broker.
fn scaled(planned: Fleet, share: f64, [measured_brokers, brokers]: [f64; 2]) -> Fleet {
    let part = |count: f64, share: f64, most: f64| (count * share.min(1.0)).ceil().clamp(1.0, most);
    Fleet {
        partitions: part(planned.partitions, share, PARTITIONS_MAX).max(measured_brokers),
        producers: part(planned.producers, share * brokers / measured_brokers, CLIENTS_MAX),
        consumers: part(planned.consumers, share, CLIENTS_MAX),
    }
}

/// The completed writes and the written sectors of each block device.
fn disk_writes() -> BTreeMap<String, [f64; 2]> {
    let device = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| fields.get(at)?.parse().ok();
        Some((fields.get(2)?.to_string(), [number(7)?, number(9)?]))
    };
    std::fs::read_to_string("/proc/diskstats")
        .unwrap_or_default()
        .lines()
        .filter_map(device)
        .collect()
}

fn mean_write_bytes(before: &BTreeMap<String, [f64; 2]>) -> Option<f64> {
    let since = |(name, now): (String, [f64; 2])| {
        before.get(&name).map(|before| [now[0] - before[0], now[1] - before[1]])
    };
    let busiest = disk_writes().into_iter().filter_map(since).max_by(|a, b| a[1].total_cmp(&b[1]));
    busiest.filter(|[writes, _]| *writes > 0.0).map(|[writes, sectors]| sectors * 512.0 / writes)
}

/// Runs a scaled-down version of the recommended partitions and clients at up to `rate_max` records
/// per second, and stores its CPU and disk costs in `measured`.
pub(super) async fn measure(
    runner: &Runner<'_>,
    args: &PlanArgs,
    measured: &mut Measured,
    rate_max: f64,
) -> Result<(), Failure> {
    for _ in 0..ROUNDS {
        let model = &CpuModel::of(measured);
        let Some(knee) = best_step(&measured.steps, args.objective_ms()) else { break };
        let planner = Planner { args, measured, model, knee, tier: None };
        let sizing = planner.size(CONFIDENCE);
        if planner.is_shape_measured(&sizing) {
            break;
        }
        let (planned, planned_rate) = planner.fleet(&sizing);
        let (rate, cluster) = (planned_rate.min(rate_max), &measured.cluster);
        let fleet =
            scaled(planned, rate / planned_rate, [f64::from(cluster.brokers), sizing.brokers]);
        let change = |run: &mut Args| {
            (run.topics, run.partitions) = (1, fleet.partitions as i32);
            run.producers = Some(fleet.producers as u32);
            run.consumers = Some(fleet.consumers as u32);
        };
        let (name, before) = ("recommended shape", disk_writes());
        let observed = Observed::of(name, &runner.run(name, rate, change).await?);
        let write_bytes = mean_write_bytes(&before).filter(|_| observed.disk_bytes > 0.0);
        let Load { producers, consumers, .. } = planner.load(0.0);
        let load = Load { producers, consumers, ..Load::measured(measured, planned_rate) };
        let factor = observed.cores * planned_rate / observed.records / model.cores(&load);
        let cpu_factor = Some(factor).filter(|factor| factor.is_normal()).unwrap_or(1.0);
        let stored_bytes = observed.bytes * f64::from(cluster.replication_factor);
        if observed.disk_bytes > 0.0 && stored_bytes > 0.0 {
            measured.shape.disk_bytes_per_byte = (observed.disk_bytes / stored_bytes).max(1.0);
        }
        measured.scale_model = Some(ScaleModel {
            planned,
            planned_rate,
            scaled: fleet,
            observed,
            cpu_factor,
            write_bytes,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scaled_down_run_keeps_the_planned_rate_per_partition_and_per_connection() {
        let planned = Fleet { partitions: 720.0, producers: 100.0, consumers: 360.0 };
        let tenth = Fleet { partitions: 72.0, producers: 25.0, consumers: 36.0 };
        assert_eq!(scaled(planned, 0.1, [4.0, 10.0]), tenth);
        assert_eq!(scaled(planned, 1.0, [4.0, 10.0]).producers, 100.0);
        assert_eq!(scaled(planned, 1e-6, [3.0, 9.0]).partitions, 3.0);
    }
}
