//! The peak of a recorded load. A burst of large records raises the bytes far more than the records, and
//! a burst of small ones does the opposite, so each total has its own ratio to its mean.

use super::conditions::{Conditions, Software};
use super::traffic::{KnownBatches, Load};
use crate::options::loads::Part;
use serde::{Deserialize, Serialize};

/// The number of moments at which the rates of all loads are added up.
const SAMPLES: u32 = 240;

/// The rates of one load at evenly spaced moments, as multiples of its mean rate.
pub(super) struct Profile(Vec<f64>);

impl Profile {
    pub(super) fn of(part: &Part) -> Self {
        let (mean, plan) = (part.records_per_s(), part.args.plan());
        let plan = plan.filter(|_| mean > 0.0);
        let step_s = part.args.duration.as_secs_f64() / f64::from(SAMPLES);
        let at = |sample| {
            let seconds = (f64::from(sample) + 0.5) * step_s;
            plan.as_ref().map_or(0.0, |plan| plan.rate_at(seconds) / mean)
        };
        Self((0..SAMPLES).map(at).collect())
    }

    pub(super) fn peak_factor(&self) -> f64 {
        highest(self.0.iter().copied())
    }
}

/// The highest of these ratios to a mean, with two decimals. It is 1 if that mean is 0.
fn highest(ratios: impl Iterator<Item = f64>) -> f64 {
    (ratios.fold(1.0, f64::max) * 100.0).round() / 100.0
}

/// The highest value of each total of a load, as a multiple of its mean. The default has no peak.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Peaks {
    pub(super) records: f64,
    batches: f64,
    pub(super) bytes: f64,
    journaled_bytes: f64,
    pub(super) fetched_bytes: f64,
}

impl Peaks {
    /// The peaks of the sum of these mean loads.
    pub(super) fn of(loads: &[(Load, Profile)]) -> Self {
        let at = Conditions::local(Software::Kafka);
        let active = Vec::from_iter(loads.iter().filter(|(load, _)| load.records_per_s > 0.0));
        let peak = |total_of: &dyn Fn(&Load) -> f64| {
            let means = Vec::from_iter(active.iter().map(|(load, _)| total_of(load)));
            let mean: f64 = means.iter().sum();
            let total = |sample: usize| -> f64 {
                active.iter().zip(&means).map(|((_, rates), own)| own * rates.0[sample]).sum()
            };
            highest((0..SAMPLES as usize).map(|sample| total(sample) / mean))
        };
        let bytes = |load: &Load| load.records_per_s * load.record_bytes * load.compressed;
        Self {
            records: peak(&|load| load.records_per_s),
            batches: peak(&|load| load.traffic(&at).batches),
            bytes: peak(&bytes),
            journaled_bytes: peak(&|load| {
                bytes(load) * load.journaled_shares(&load.traffic(&at)).0
            }),
            fetched_bytes: peak(&|load| bytes(load) * load.fanout),
        }
    }

    /// The peaks of a load of which only the totals of records and bytes are known.
    pub(super) fn of_totals(records: f64, bytes: f64) -> Self {
        Self { records, batches: records, bytes, journaled_bytes: bytes, fetched_bytes: bytes }
    }

    pub(super) fn at_least(self, factor: f64) -> Self {
        Self {
            records: self.records.max(factor),
            batches: self.batches.max(factor),
            bytes: self.bytes.max(factor),
            journaled_bytes: self.journaled_bytes.max(factor),
            fetched_bytes: self.fetched_bytes.max(factor),
        }
    }

    /// The load that has all of these peaks at the same time.
    pub(super) fn applied_to(self, mean: Load) -> Load {
        let journaled = |share: f64| (share * (self.journaled_bytes / self.bytes)).min(1.0);
        Load {
            records_per_s: mean.records_per_s * self.records,
            record_bytes: mean.record_bytes * (self.bytes / self.records),
            fanout: mean.fanout * (self.fetched_bytes / self.bytes),
            batches: mean.batches.map(|known| KnownBatches {
                records: known.records * (self.records / self.batches),
                journaled: known.journaled.map(|(bytes, batches)| (journaled(bytes), batches)),
                ..known
            }),
            ..mean
        }
    }
}
