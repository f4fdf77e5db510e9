//! The suites of loads that compare Weir with Apache Kafka, and the length of their rounds.

use crate::bench::comparison::fairness::ROUNDS_MIN;
use crate::bench::comparison::loads::{self, Load};
use crate::support::steps::Done;

/// A row of the README needs at least this number of rounds, of at least this length.
pub(crate) const HEADLINE_ROUNDS: (usize, u64) = (5, 15_000);
pub(crate) const WINDOW_MS: u64 = 5000;
/// A trial run, which only checks the benchmark procedure, divides rates and record counts by this
/// number.
const TRIAL_DIVISOR: u64 = 20;
const TRIAL_WINDOW_MS: u64 = 500;
pub(crate) const RATES: [u64; 8] = [2000, 5000, 10_000, 20_000, 50_000, 100_000, 200_000, 400_000];

/// How a suite measures its loads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// Each load runs at a rate that both brokers sustain.
    CommonRate,
    /// As `CommonRate`, in long rounds, and with the startup and the CPU floor.
    Headline,
    /// As `CommonRate`, in long rounds, and each broker then runs at its highest sustained rate.
    HighestRate,
    /// As `CommonRate`, in long rounds, with the data on a modelled gp3 volume.
    OnGp3,
    /// Each load runs at all `RATES`, until it overloads the broker.
    RisingRate,
}

impl Method {
    pub(crate) fn has_long_rounds(self) -> bool {
        matches!(self, Self::Headline | Self::HighestRate | Self::OnGp3)
    }
}

pub(crate) struct Suite {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) method: Method,
    pub(crate) nodes: usize,
    pub(crate) loads: &'static [Load],
}

const ONE_NODE: Suite = Suite {
    name: "loads",
    title: "Other loads on one node",
    method: Method::CommonRate,
    nodes: 1,
    loads: loads::OTHERS,
};

pub(crate) const SUITES: &[Suite] = &[
    Suite {
        name: "kafka",
        title: "Weir and Apache Kafka on one node",
        method: Method::Headline,
        loads: loads::HEADLINE,
        ..ONE_NODE
    },
    Suite {
        name: "producers",
        title: "The highest sustained rate and the tail latency, with several producers",
        method: Method::HighestRate,
        loads: &[loads::EIGHT_PRODUCERS_WITH_FSYNC, loads::EIGHT_PRODUCERS_WITHOUT_FSYNC],
        ..ONE_NODE
    },
    Suite {
        name: "gp3",
        title: "One node on a modelled gp3 volume",
        method: Method::OnGp3,
        loads: &[loads::EIGHT_PRODUCERS_WITH_FSYNC, loads::EIGHT_PRODUCERS],
        ..ONE_NODE
    },
    Suite {
        name: "rates",
        title: "Latency against rate",
        method: Method::RisingRate,
        loads: &[loads::WITH_FSYNC, loads::WITHOUT_FSYNC],
        ..ONE_NODE
    },
    Suite {
        name: "synchronous",
        title: "A synchronous producer and transactions",
        loads: loads::WAITING_PRODUCERS,
        ..ONE_NODE
    },
    ONE_NODE,
    Suite {
        name: "replicas",
        title: "Three nodes at replication factor 3",
        nodes: 3,
        loads: loads::ON_THREE_NODES,
        ..ONE_NODE
    },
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
            true => (self.rounds.max(HEADLINE_ROUNDS.0), HEADLINE_ROUNDS.1),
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
        names.extend((self.method == Method::Headline).then_some("startup"));
        match extent.only.iter().find(|only| !names.contains(&only.as_str())) {
            Some(only) => Err(format!("--only {only} is not one of {}", names.join(", "))),
            None => Ok(()),
        }
    }

    pub(crate) fn notes(&self, extent: Extent<'_>) -> Vec<String> {
        let general = [
            (extent.is_trial, "This is a trial at low rates. Its figures mean nothing."),
            (true, "By default, Weir acknowledges after fsync, and Kafka from the page cache."),
            (
                self.method == Method::HighestRate,
                "For the highest sustained rate, each broker gets the number of producers that \
                 serves it best. loadgen shares the cores, so both brokers would sustain more on a \
                 machine of their own.",
            ),
            (
                self.method == Method::OnGp3,
                "The disk is a model of a gp3 volume with 1 ms of latency, 3,000 IOPS and 125 MiB/s, \
                 under XFS. It has no jitter, and its process shares the cores.",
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
        assert!(SUITES[0].check(extent).unwrap_err().contains("--only tls"));
    }
}
