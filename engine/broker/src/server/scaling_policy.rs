//! Decides how many shards are active, from the utilization of each. It does no I/O.

/// A shard above this utilization is saturated.
const SATURATED: f64 = 0.85;
/// A doubling has spread a shard's load if both of the resulting shards have this utilization.
const SPREAD_MIN: f64 = 0.2;
/// Shards are merged only if each remaining one would stay below this utilization.
const MERGED_MAX: f64 = 0.6;
/// The number of active shards grows once the samples with a saturated shard outnumber those
/// without one by this number.
const SAMPLES_TO_GROW: u32 = 4;
/// The initial number of consecutive samples that must show a low enough load before the number of
/// active shards shrinks. If the load returns within `SAMPLES_TO_SHRINK_MAX` samples afterwards,
/// the required number grows to twice the length of that quiet period.
const SAMPLES_TO_SHRINK: u32 = 40;
const SAMPLES_TO_SHRINK_MAX: u32 = 2400;

/// The lower bound for the share of a core that counts as available to a shard. If a thread gets
/// less, more threads would not help.
const AVAILABLE_MIN: f64 = 0.25;

/// Computes a shard's utilization: the time in which it ran, as a share of the time in which it did
/// not wait for a CPU. `running` and `waiting` are shares of the sample interval. Waiting for a CPU
/// counts as neither work nor idleness.
pub(crate) fn utilization(running: f64, waiting: f64) -> f64 {
    running / (1.0 - waiting).max(AVAILABLE_MIN)
}

/// The number of active shards doubles from `min` up to `max`, and shrinks by the same steps.
pub(crate) struct ScalingPolicy {
    min: usize,
    max: usize,
    saturated: u32,
    underused: u32,
    samples_to_shrink: u32,
    samples_since_shrinking: u32,
}

impl ScalingPolicy {
    pub(crate) fn new(min: usize, max: usize) -> Self {
        let (samples_to_shrink, samples_since_shrinking) = (SAMPLES_TO_SHRINK, u32::MAX);
        Self { min, max, saturated: 0, underused: 0, samples_to_shrink, samples_since_shrinking }
    }

    /// Takes one utilization sample of each active shard. Returns the new number of active shards,
    /// if it is to change.
    pub(crate) fn on_sample(&mut self, utilization: &[f64]) -> Option<usize> {
        let active = utilization.len();
        self.samples_since_shrinking = self.samples_since_shrinking.saturating_add(1);
        self.saturated = match active < self.max && self.would_growth_help(utilization) {
            true => self.saturated + 1,
            false => self.saturated.saturating_sub(1),
        };
        let steps = std::iter::successors(Some(self.min), |step| Some(step * 2));
        let fewer = steps.take_while(|step| *step < active).last();
        let fewer = fewer.filter(|fewer| merged_peak(utilization, *fewer) < MERGED_MAX);
        self.underused = if fewer.is_some() { self.underused + 1 } else { 0 };
        if self.saturated >= SAMPLES_TO_GROW {
            self.on_growth();
            return Some((2 * active).min(self.max));
        }
        let fewer = fewer.filter(|_| self.underused >= self.samples_to_shrink)?;
        (self.underused, self.samples_since_shrinking) = (0, 0);
        Some(fewer)
    }

    /// Whether a shard is saturated by a load that more shards are likely to spread.
    ///
    /// A doubling divides each shard's partitions between it and one new shard, its sibling. If the
    /// sibling of a saturated shard is nearly idle, the last doubling did not spread that load, as
    /// when one partition causes it. Another one would only add journals and their fsyncs.
    fn would_growth_help(&self, utilization: &[f64]) -> bool {
        let active = utilization.len();
        let has_spread = |shard: usize| utilization[(shard + active / 2) % active] >= SPREAD_MIN;
        let mut saturated = (0..active).filter(|shard| utilization[*shard] > SATURATED);
        saturated.any(|shard| active <= self.min || has_spread(shard))
    }

    fn on_growth(&mut self) {
        match std::mem::replace(&mut self.samples_since_shrinking, u32::MAX) {
            u32::MAX => {}
            since if since < SAMPLES_TO_SHRINK_MAX => {
                self.samples_to_shrink =
                    (2 * (self.samples_to_shrink + since)).min(SAMPLES_TO_SHRINK_MAX);
            }
            _ => self.samples_to_shrink = SAMPLES_TO_SHRINK,
        }
        self.saturated = 0;
    }
}

/// The highest utilization if the same work were placed on `fewer` shards.
fn merged_peak(utilization: &[f64], fewer: usize) -> f64 {
    let merged = (0..fewer).map(|first| utilization[first..].iter().step_by(fewer).sum());
    merged.fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the scaling policy under `load`, which is given in cores and spreads evenly over the
    /// shards. Returns each change as the sample's number and the new number of active shards.
    fn changes(min: usize, max: usize, load: impl Iterator<Item = f64>) -> Vec<(usize, usize)> {
        let (mut policy, mut active) = (ScalingPolicy::new(min, max), min);
        let decide = |(sample, cores): (usize, f64)| {
            active = policy.on_sample(&vec![(cores / active as f64).min(1.0); active])?;
            Some((sample + 1, active))
        };
        load.enumerate().filter_map(decide).collect()
    }

    fn steady(cores: f64, samples: usize) -> impl Iterator<Item = f64> + Clone {
        std::iter::repeat_n(cores, samples)
    }

    #[test]
    fn number_of_active_shards_follows_the_load_and_not_the_number_of_cores() {
        assert_eq!(changes(1, 128, steady(0.8, 1000)), []);
        assert_eq!(changes(1, 128, steady(3.0, 1000)), [(4, 2), (8, 4)]);
        let up_and_down = steady(99.0, 20).chain(steady(0.1, 1000));
        assert_eq!(
            changes(3, 14, up_and_down),
            [(4, 6), (8, 12), (12, 14), (60, 12), (100, 6), (140, 3)]
        );
    }

    /// The number of active shards after each phase of a load. A phase has the partitions that each
    /// saturate a shard, and a further load in cores that spreads evenly.
    fn active_after(min: usize, phases: &[(&[usize], f64)]) -> Vec<usize> {
        let (mut policy, mut active) = (ScalingPolicy::new(min, 128), min);
        let run = |(hot, cores): &(&[usize], f64)| {
            for _ in 0..1000 {
                let mut utilization = vec![(cores / active as f64).min(1.0); active];
                hot.iter().for_each(|partition| utilization[partition % active] = 1.0);
                active = policy.on_sample(&utilization).unwrap_or(active);
            }
            active
        };
        phases.iter().map(run).collect()
    }

    #[test]
    fn growth_stops_after_a_doubling_that_does_not_spread_the_load() {
        for partition in 0..8 {
            assert_eq!(active_after(1, &[(&[partition], 0.0), (&[partition], 0.3)]), [2, 2]);
            assert_eq!(active_after(3, &[(&[partition], 0.3)]), [6]);
        }
        assert_eq!(active_after(1, &[(&[4, 5, 6, 7], 0.0)]), [8]);
    }

    #[test]
    fn growth_resumes_when_a_load_that_spreads_joins_a_saturated_partition() {
        assert_eq!(active_after(1, &[(&[5], 0.0), (&[5], 1.5), (&[], 0.1)]), [2, 8, 1]);
    }

    #[test]
    fn short_load_bursts_keep_the_active_shard_count_and_periodic_bursts_stop_changing_it() {
        let bursts = |hot, cold| steady(1.5, hot).chain(steady(0.1, cold)).cycle().take(10_000);
        assert_eq!(changes(1, 32, bursts(3, 4)), []);
        let periodic = changes(1, 32, bursts(8, 100));
        assert!(periodic.len() <= 5 && periodic.last().unwrap().1 == 2, "{periodic:?}");
        for period_s in [20, 60, 300] {
            let periodic = changes(1, 32, bursts(16, 4 * period_s - 16));
            assert_eq!(
                Vec::from_iter(periodic.iter().map(|change| change.1)),
                [2, 1, 2],
                "every {period_s} s"
            );
        }
    }

    #[test]
    fn time_that_a_shard_waits_for_a_cpu_does_not_count_as_work_in_its_utilization() {
        assert!(utilization(0.06, 0.94) < MERGED_MAX && utilization(0.3, 0.3) < MERGED_MAX);
        assert!(utilization(0.5, 0.5) > SATURATED && utilization(0.9, 0.0) > SATURATED);
    }
}
