//! The CPU model: broker CPU time as a sum of costs per record, byte and request.
//!
//! The costs are fitted by non-negative least squares to runs that vary these quantities
//! independently. Requests do not grow in step with records, because a request carries whatever
//! arrived during a linger or a round trip. The model therefore fits the records per request as a
//! linear function of the rate, and predicts the request rate from that.

use super::measured::{Measured, Observed, mean};
use crate::statistics::{nnls, quantile};
use runtime::random::Random;

/// The terms of the model, in the order of [`Observed::work`].
pub(super) const TERMS: [&str; 6] =
    ["records in", "MB in", "produce requests", "fetch requests", "MB out", "fixed cost"];
/// Invalid runs are left out of the fit if at least this many valid ones remain.
const FITTED_RUNS_MIN: usize = 8;
const RESAMPLES: usize = 200;

/// A steady load on a cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) records_per_s: f64,
    pub(super) wire_bytes: f64,
    pub(super) fanout: f64,
    pub(super) replicas: f64,
    pub(super) producers: f64,
    /// The number of consumers in each consumer group.
    pub(super) consumers: f64,
}

impl Load {
    /// The measured workload at a rate.
    pub(super) fn measured(measured: &Measured, records_per_s: f64) -> Self {
        Self {
            records_per_s,
            wire_bytes: measured.shape.wire_bytes,
            fanout: measured.shape.groups,
            replicas: f64::from(measured.cluster.replication_factor),
            producers: measured.fleet().producers,
            consumers: measured.fleet().consumers,
        }
    }

    pub(super) fn mb_per_s(&self) -> f64 {
        self.records_per_s * self.wire_bytes / 1e6
    }

    /// The rate, in records of the measured size per second, that has at least as many records and
    /// as many bytes per second as this load.
    pub(super) fn equivalent_rate(&self, measured_wire_bytes: f64) -> f64 {
        self.records_per_s * (self.wire_bytes / measured_wire_bytes).max(1.0)
    }
}

/// Records per request as a linear function of the rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batching {
    pub(super) base: f64,
    pub(super) per_rate: f64,
}

impl Batching {
    /// Fits the records per request to measured pairs of records/s and requests/s, minimizing the
    /// relative error. With too few pairs, it uses the constant `fallback`.
    fn fit(points: impl Iterator<Item = (f64, f64)>, fallback: f64) -> Self {
        let points = points.filter(|(records, requests)| *records > 0.0 && *requests > 0.0);
        let rows: Vec<Vec<f64>> =
            points.map(|(records, requests)| vec![requests / records, requests]).collect();
        match nnls(&rows, &vec![1.0; rows.len()])[..] {
            [base, per_rate] if rows.len() > 1 && base + per_rate > 0.0 => Self { base, per_rate },
            _ => Self { base: fallback, per_rate: 0.0 },
        }
    }

    fn requests_per_s(&self, rate: f64) -> f64 {
        rate / (self.base + self.per_rate * rate).max(1e-9)
    }
}

/// The fitted model of the measured cluster.
pub(super) struct CpuModel {
    /// CPU seconds per unit of each of [`TERMS`].
    pub(super) costs_s: Vec<f64>,
    pub(super) produce: Batching,
    pub(super) fetch: Batching,
    /// The model assumes that batching stops improving at this rate, the highest that was checked.
    pub(super) reference_rate: f64,
    /// The CPU time of each additional replica, as a share of the first one's.
    pub(super) replica_share: f64,
    measured: Load,
}

fn dot(costs_s: &[f64], work: &[f64]) -> f64 {
    costs_s.iter().zip(work).map(|(cost_s, quantity)| cost_s * quantity).sum()
}

/// Fits the CPU seconds per unit of each term of the model to the runs. Each run is weighted by its
/// relative error, so that light loads fit as well as heavy ones.
fn fit_costs(runs: &[&Observed]) -> Vec<f64> {
    let row = |run: &&Observed| run.work().map(|quantity| quantity / run.cores.max(1e-3)).to_vec();
    let rows: Vec<Vec<f64>> = runs.iter().map(row).collect();
    nnls(&rows, &vec![1.0; rows.len()])
}

fn fitted_runs(measured: &Measured) -> Vec<&Observed> {
    let has_enough = measured.runs.len() - measured.invalid_runs() >= FITTED_RUNS_MIN;
    measured.runs.iter().filter(|run| run.is_valid || !has_enough).collect()
}

impl CpuModel {
    /// Fits the CPU model to the measured runs. From the runs that validate the model, it uses only
    /// their rate, never their CPU time.
    pub(super) fn of(measured: &Measured) -> Self {
        let (runs, shape) = (fitted_runs(measured), &measured.shape);
        let baseline = || runs.iter().filter(|run| run.is_baseline());
        // If no CPU time was measured, assume a cost per MB in and out, which --calibrate scales.
        let costs_s =
            if measured.has_cpu() { fit_costs(&runs) } else { vec![0.0, 1.0, 0.0, 0.0, 1.0, 0.0] };
        let factor = measured.anchor * measured.calibration.unwrap_or(1.0);
        let groups = shape.groups.max(1.0);
        let validated_rate = measured.checked.as_ref().map_or(0.0, |checked| checked.rate);
        Self {
            costs_s: costs_s.iter().map(|cost_s| cost_s * factor).collect(),
            produce: Batching::fit(
                baseline().map(|run| (run.records, run.requests)),
                shape.records_per_request,
            ),
            fetch: Batching::fit(
                baseline().map(|run| (run.records, run.fetches / groups)),
                groups / shape.fetches_per_record.max(1e-9),
            ),
            reference_rate: validated_rate.max(measured.highest_fitted_rate()),
            replica_share: shape.replica_cpu_share.unwrap_or(1.0),
            measured: Load::measured(measured, 0.0),
        }
    }

    /// Returns the factor that scales the model's prediction to the CPU time observed in the runs
    /// of the unchanged workload at the highest fitted rate.
    pub(super) fn anchor(&self, measured: &Measured) -> f64 {
        let mut runs = fitted_runs(measured);
        runs.retain(|run| run.is_baseline() && run.records > 0.75 * measured.highest_fitted_rate());
        let predicted = mean(&runs, |run| self.cores(&Load::measured(measured, run.records)));
        let observed = mean(&runs, |run| run.cores);
        if predicted > 0.0 && observed > 0.0 { observed / predicted } else { 1.0 }
    }

    /// Returns the amount per second of each of the model's [`TERMS`] for a load. A load above
    /// `reference_rate`, the highest rate that was checked, counts as several independent loads at
    /// that rate, because more traffic comes from more producers. So does a load with more clients
    /// than were measured, because each client fills its own requests.
    pub(super) fn work(&self, load: &Load) -> [f64; 6] {
        let rate = load.equivalent_rate(self.measured.wire_bytes);
        let parts = (rate / self.reference_rate).max(1.0);
        let requests = |batching: &Batching, clients: f64| {
            let parts = parts.max(clients);
            (parts * batching.requests_per_s(rate / parts)).min(load.records_per_s)
        };
        let (records, mb) = (load.records_per_s, load.mb_per_s());
        let fetches = requests(&self.fetch, load.consumers / self.measured.consumers) * load.fanout;
        let produces = requests(&self.produce, load.producers / self.measured.producers);
        [records, mb, produces, fetches, mb * load.fanout, parts]
    }

    /// The CPU time at this replication factor relative to that at the measured one.
    pub(super) fn replication_ratio(&self, replicas: f64) -> f64 {
        let cost = |replicas: f64| 1.0 + self.replica_share * (replicas - 1.0);
        cost(replicas) / cost(self.measured.replicas)
    }

    pub(super) fn cores(&self, load: &Load) -> f64 {
        dot(&self.costs_s, &self.work(load)) * self.replication_ratio(load.replicas)
    }

    /// The fitted cores of a run, from its observed requests.
    pub(super) fn fitted_cores(&self, run: &Observed) -> f64 {
        dot(&self.costs_s, &run.work())
    }

    /// The 90% interval of a prediction, from refitting resampled runs and from the residuals.
    pub(super) fn interval(&self, measured: &Measured, load: &Load) -> (f64, f64) {
        let (runs, work) = (fitted_runs(measured), self.work(load));
        let mut random = Random::new(5);
        let resample = |_| {
            let pick = |_| runs[random.below(runs.len() as u64) as usize];
            let drawn: Vec<&Observed> = runs.iter().map(pick).collect();
            dot(&fit_costs(&drawn), &work) * measured.anchor
        };
        let predictions: Vec<f64> = (0..RESAMPLES).map(resample).collect();
        let error = |run: &&Observed| (self.fitted_cores(run) / run.cores.max(1e-3) - 1.0).abs();
        let errors: Vec<f64> = runs.iter().map(error).collect();
        let margin = self.cores(load) * quantile(&errors, 0.5) * 1.5;
        ((quantile(&predictions, 0.05) - margin).max(0.0), quantile(&predictions, 0.95) + margin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::plan::measured::Shape;

    /// A broker with known costs, and two producers that linger for `linger_s`.
    fn observed(name: &str, records: f64, size: f64, groups: f64, linger_s: f64) -> Observed {
        let requests = records / (1.0 + records / 2.0 * linger_s);
        let mut run = Observed {
            name: name.to_owned(),
            is_valid: true,
            records,
            bytes: records * size,
            requests,
            fetches: requests * groups,
            bytes_out: records * size * groups,
            ..Observed::default()
        };
        run.cores = dot(&[5e-7, 7e-4, 1e-4, 7e-5, 2e-4, 0.05], &run.work());
        run
    }

    #[test]
    fn cpu_model_predicts_sublinear_cost_within_2_percent_at_three_times_the_fitted_rate() {
        let mut runs =
            Vec::from([8e3, 16e3, 32e3].map(|rate| observed("baseline", rate, 1e3, 1.0, 1e-3)));
        for (size, groups, linger_s) in [
            (1e3, 0.0, 1e-3),
            (1e3, 2.0, 1e-3),
            (1e2, 1.0, 1e-3),
            (1e3, 1.0, 4e-3),
            (4e3, 0.0, 1e-3),
        ] {
            runs.push(observed("variant", 32e3, size, groups, linger_s));
        }
        let shape = Shape { wire_bytes: 1e3, groups: 1.0, ..Shape::default() };
        let measured = Measured { runs, shape, anchor: 1.0, ..Measured::default() };
        let model = CpuModel { reference_rate: 1e5, ..CpuModel::of(&measured) };
        let at = |rate| model.cores(&Load::measured(&measured, rate));
        assert!((at(1e5) / observed("", 1e5, 1e3, 1.0, 1e-3).cores - 1.0).abs() < 0.02);
        assert!(at(1e5) < 1.5 * at(32e3));
        assert!((at(1e6) / at(1e5) - 10.0).abs() < 1e-6);
    }
}
