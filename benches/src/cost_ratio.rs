//! Compares the costs of brokers that run in this process.
//!
//! The CPU time of the same work differs between CPUs, and can double within a second on a shared
//! host. The compared brokers therefore all run with `PINNED`, and alternate in short steps.

use std::collections::BTreeSet;
use std::path::PathBuf;

/// The setting that puts the first shard of every broker on the same CPU. By default, only a broker
/// with one shard per CPU pins its threads.
pub(crate) const PINNED: (&str, &str) = ("weir.pin.threads", "true");

/// The `/proc` directories of the threads that run the event loops of some brokers. The workers for
/// file I/O are left out, because they start and exit at any time.
pub(crate) struct BrokerThreads(BTreeSet<PathBuf>);

impl BrokerThreads {
    /// Calls `start`, and returns its result with the threads that it started.
    pub(crate) fn started_by<T>(start: impl FnOnce() -> T) -> (T, Self) {
        let before = Self::all();
        let started = start();
        let threads = &Self::all().0 - &before.0;
        assert!(!threads.is_empty(), "the broker's threads have known names");
        (started, Self(threads))
    }

    fn all() -> Self {
        let is_event_loop = |thread: &PathBuf| {
            let name = std::fs::read_to_string(thread.join("comm")).unwrap_or_default();
            ["broker", "weir-shard", "weir-controller"].iter().any(|known| name.starts_with(known))
        };
        let threads = std::fs::read_dir("/proc/self/task").expect("Linux").flatten();
        Self(threads.map(|thread| thread.path()).filter(is_event_loop).collect())
    }

    pub(crate) fn cpu_ns(&self) -> u64 {
        self.sum("schedstat", "")
    }

    pub(crate) fn wake_ups(&self) -> u64 {
        self.sum("status", "\nvoluntary_ctxt_switches:")
    }

    /// Sums the number that follows `label` in each thread's `/proc` file `file`.
    fn sum(&self, file: &str, label: &str) -> u64 {
        let of = |thread: &PathBuf| {
            let text = std::fs::read_to_string(thread.join(file)).ok()?;
            text.split_once(label)?.1.split_whitespace().next()?.parse::<u64>().ok()
        };
        self.0.iter().filter_map(of).sum()
    }
}

/// Returns the lowest cost of any round, because other work on the machine can only add to it.
pub(crate) fn lowest(rounds: &[u64]) -> f64 {
    rounds.iter().copied().fold(u64::MAX, u64::min) as f64
}

/// Returns the cost in `rounds` relative to that in `base`: the ratio of their lowest values, or
/// the median of the round-by-round ratios, whichever is lower. Noise seldom raises both, whereas a
/// real cost does.
pub(crate) fn ratio(rounds: &[u64], base: &[u64]) -> f64 {
    let pairs = rounds.iter().zip(base);
    let mut ratios: Vec<f64> =
        pairs.map(|(one, base)| *one as f64 / (*base).max(1) as f64).collect();
    ratios.sort_by(f64::total_cmp);
    ratios[ratios.len() / 2].min(lowest(rounds) / lowest(base))
}
