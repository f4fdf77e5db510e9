//! The suites of loads that compare Weir with Apache Kafka, and the length of their rounds.

use crate::bench::comparison::fairness::ROUNDS_MIN;
use crate::bench::comparison::loads::{self, Load};
use crate::bench::comparison::{headline, tuning};
use crate::support::steps::Done;

pub(crate) const WINDOW_MS: u64 = 5000;
/// A trial run, which only checks the benchmark procedure, divides rates and record counts by this
/// number.
const TRIAL_DIVISOR: u64 = 20;
const TRIAL_WINDOW_MS: u64 = 500;

pub(crate) struct Suite {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) nodes: usize,
    /// Whether the data is on a modelled gp3 volume.
    pub(crate) is_on_gp3: bool,
    /// Whether the suite also measures the startup and the CPU floor.
    pub(crate) has_baselines: bool,
    pub(crate) loads: &'static [Load],
}

const ONE_NODE: Suite = Suite {
    name: "loads",
    title: "Other loads on one node",
    nodes: 1,
    is_on_gp3: false,
    has_baselines: false,
    loads: loads::OTHERS,
};

/// The suite of the README's chart.
pub(crate) const RATES: Suite = Suite {
    name: "rates",
    title: "Latency against throughput, with each broker's best settings",
    loads: &[loads::RISING_WITH_FSYNC, loads::RISING_WITHOUT_FSYNC],
    ..ONE_NODE
};

/// The README has the rows of the suites in this order.
pub(crate) const SUITES: &[Suite] = &[
    RATES,
    Suite {
        name: "highest-rate",
        title: "The highest sustained rate, with each broker's best settings",
        loads: &[loads::FASTEST_WITH_FSYNC, loads::FASTEST_WITHOUT_FSYNC],
        ..ONE_NODE
    },
    Suite {
        name: "replicas",
        title: "Three nodes at replication factor 3",
        nodes: 3,
        loads: loads::ON_THREE_NODES,
        ..ONE_NODE
    },
    Suite {
        name: "kafka",
        title: "Weir and Apache Kafka on one node",
        has_baselines: true,
        loads: loads::ON_ONE_NODE,
        ..ONE_NODE
    },
    Suite {
        name: "gp3",
        title: "One node on a modelled gp3 volume",
        is_on_gp3: true,
        loads: loads::ON_GP3,
        ..ONE_NODE
    },
    Suite {
        name: "synchronous",
        title: "A synchronous producer and transactions",
        loads: loads::WAITING_PRODUCERS,
        ..ONE_NODE
    },
    ONE_NODE,
];

/// How much of a suite to run.
#[derive(Clone, Copy)]
pub(crate) struct Extent<'a> {
    pub(crate) rounds: usize,
    /// The names of the loads to run. An empty list selects all.
    pub(crate) only: &'a [String],
    /// Whether this is a trial run, which checks the benchmark procedure at low rates. Its figures
    /// mean nothing.
    pub(crate) is_trial: bool,
}

impl Extent<'_> {
    pub(crate) fn includes(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    pub(crate) fn scaled(&self, count: u64) -> u64 {
        if self.is_trial { count / TRIAL_DIVISOR } else { count }
    }

    pub(crate) fn shortened(&self, window_ms: u64) -> u64 {
        if self.is_trial { TRIAL_WINDOW_MS } else { window_ms }
    }

    /// The number of rounds, and the length of each.
    pub(crate) fn rounds_of(&self, is_long: bool) -> (usize, u64) {
        match is_long && !self.is_trial {
            true => (self.rounds.max(headline::ROUNDS.0), headline::ROUNDS.1),
            false => (self.rounds, self.shortened(WINDOW_MS)),
        }
    }
}

impl Suite {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        SUITES.iter().find(|suite| suite.name == name)
    }

    pub(crate) fn check(&self, extent: Extent<'_>) -> Done {
        if extent.rounds < ROUNDS_MIN {
            return Err(format!("a comparison needs --rounds {ROUNDS_MIN} or more"));
        }
        let mut names: Vec<&str> = self.loads.iter().map(|load| load.name).collect();
        names.extend(self.has_baselines.then_some("startup"));
        match extent.only.iter().find(|only| !names.contains(&only.as_str())) {
            Some(only) => Err(format!("--only {only} is not one of {}", names.join(", "))),
            None => Ok(()),
        }
    }

    pub(crate) fn notes(&self, extent: Extent<'_>) -> Vec<String> {
        let tuned = format!(
            "Each broker gets its best combination of `batch.size` {:?}, `linger.ms` {:?} and {:?} \
             producers. loadgen shares the cores, so both brokers would sustain more on a machine of \
             their own.",
            tuning::BATCH_BYTES,
            tuning::LINGER_MS,
            tuning::PRODUCERS
        );
        let general = [
            (extent.is_trial, "This is a trial at low rates. Its figures mean nothing."),
            (true, "By default, Weir acknowledges after fsync, and Kafka from the page cache."),
            (self.loads.iter().any(Load::is_tuned), &tuned),
            (
                self.is_on_gp3,
                "The disk is a model of a gp3 volume with 1 ms of latency, 3,000 IOPS and 125 MiB/s, \
                 under XFS. It has no jitter, and its process shares the cores. The page cache holds at \
                 most 1 GiB of unwritten data for it, and is full before the share is measured.",
            ),
            (self.nodes > 1, "CPU, memory and disk writes are sums over the nodes."),
            (
                true,
                "Unless stated otherwise, a load has one producer with `acks=all` and without \
                 idempotence, one consumer and 12 partitions. Kafka has a 1 GB heap per node and \
                 the JVM flags of its start script.",
            ),
        ];
        let general = general.into_iter().filter(|note| note.0).map(|note| note.1.to_owned());
        let loads = self.loads.iter().filter(|load| extent.includes(load.name));
        let mut notes: Vec<String> = general.chain(loads.map(Load::description)).collect();
        notes.dedup();
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_few_rounds_and_unknown_loads_are_refused() {
        let extent = Extent { rounds: 3, only: &["tls".to_owned()], is_trial: false };
        assert_eq!(ONE_NODE.check(extent), Ok(()));
        assert!(ONE_NODE.check(Extent { rounds: 2, ..extent }).unwrap_err().contains("--rounds"));
        assert!(RATES.check(extent).unwrap_err().contains("--only tls"));
    }
}
