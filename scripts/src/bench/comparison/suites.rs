//! Runs the loads of `bench kafka` and `bench replicas` against one deployment of each software.

use crate::bench::comparison::drivers::{self, Driver, Drivers, MEMORY, Route};
use crate::bench::comparison::fairness::{self, Metric, Outcome, ROUNDS_MIN, Window};
use crate::bench::comparison::loads::{self, Load, READ_RECORDS, Read};
use crate::bench::comparison::one_core;
use crate::bench::comparison::table::{Comparison, Row};
use crate::bench::deployment::{Deployment, Software};
use crate::bench::spread::{figure, thousands};
use crate::support::server_process::PARTITIONS;
use crate::support::steps::Done;
use std::time::Instant;

const SIDES: [Software; 2] = [Software::Weir, Software::Kafka];
const STARTUP: Metric = Metric { name: "Startup time", unit: "s" };
const HIGHEST_RATE: Metric = Metric { name: "Highest sustained rate", unit: "records/s" };
const WINDOW_MS: u64 = 4000;
const JIT_WINDOW_MS: u64 = 10_000;
/// The number of load intervals by which the warm-up of Kafka's JIT compiler may exceed its minimum
/// (`Suite::jit_windows`) while the CPU cost is not yet stable.
const JIT_EXTRA_WINDOWS_MAX: usize = 4;
/// A trial run, which only checks the benchmark procedure, divides rates and record counts by this
/// number.
const TRIAL_DIVISOR: u64 = 50;
const TRIAL_WINDOW_MS: u64 = 500;

pub(crate) struct Suite {
    title: &'static str,
    nodes: usize,
    loads: &'static [Load],
    reads: &'static [Read],
    /// The minimum number of load intervals (`JIT_WINDOW_MS` each) for which Kafka runs before any
    /// measurement, so that its JIT compiler has finished.
    jit_windows: usize,
    durability: &'static str,
}

pub(crate) const ONE_NODE: Suite = Suite {
    title: "Weir and Apache Kafka on one node",
    nodes: 1,
    loads: loads::ON_ONE_NODE,
    reads: loads::READS,
    jit_windows: 5,
    durability: "Both brokers have their default durability, which is not equal. Weir acknowledges \
                 after fsync, so a record survives a power failure. Kafka acknowledges from the \
                 page cache, so a record survives only a process crash.",
};
pub(crate) const THREE_NODES: Suite = Suite {
    title: "Weir and Apache Kafka on three nodes at replication factor 3",
    nodes: 3,
    loads: loads::ON_THREE_NODES,
    reads: &[],
    jit_windows: 8,
    durability: "Both clusters have their default durability, which is not equal. Weir \
                 acknowledges after fsync, and Kafka once the ISR has the record in its page \
                 caches. CPU, memory and disk writes are sums over the three nodes.",
};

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
    fn includes(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    fn scaled(&self, count: u64) -> u64 {
        if self.is_trial { count / TRIAL_DIVISOR } else { count }
    }

    fn window_ms(&self) -> u64 {
        if self.is_trial { TRIAL_WINDOW_MS } else { WINDOW_MS }
    }
}

impl Suite {
    fn check(&self, extent: Extent<'_>) -> Done {
        if extent.rounds < ROUNDS_MIN {
            return Err(format!("a comparison needs --rounds {ROUNDS_MIN} or more"));
        }
        let mut names: Vec<&str> = self.loads.iter().map(|load| load.name).collect();
        names.extend(self.reads.iter().map(|read| read.name));
        names.extend(["startup", "one-core"].into_iter().filter(|_| self.nodes == 1));
        match extent.only.iter().find(|only| !names.contains(&only.as_str())) {
            Some(only) => Err(format!("--only {only} is not one of {}", names.join(", "))),
            None => Ok(()),
        }
    }

    /// Runs the selected loads against Weir and Kafka, and returns the comparison. A load that
    /// fails is listed in the result, and the other loads still run.
    pub(crate) fn run(&self, extent: Extent<'_>) -> Result<Comparison, String> {
        self.check(extent)?;
        let mut comparison = Comparison {
            title: self.title.to_owned(),
            sides: SIDES.map(Software::name),
            notes: self.notes(extent),
            ..Comparison::default()
        };
        let sides = self.start(extent, &mut comparison)?;
        let mut run =
            Run { sides, extent, comparison, drivers: Drivers::default(), started: Instant::now() };
        if extent.only != ["startup"] {
            let warmed = self.warm_up_jvm(&run.sides[1], &mut run.drivers, extent.is_trial);
            match warmed {
                Ok(note) => run.comparison.notes.push(note),
                Err(reason) => run.fail("The JVM warm-up", &reason),
            }
        }
        for load in self.loads.iter().filter(|load| extent.includes(load.name)) {
            run.load(load);
        }
        let reads: Vec<&Read> = self.reads.iter().filter(|one| extent.includes(one.name)).collect();
        if !reads.is_empty() {
            run.reads(&reads);
        }
        if self.nodes == 1
            && extent.includes("one-core")
            && let Err(reason) = run.one_core()
        {
            run.fail("The search on one core", &reason);
        }
        Ok(run.comparison)
    }

    fn notes(&self, extent: Extent<'_>) -> Vec<String> {
        let mut notes = vec![
            self.durability.to_owned(),
            format!(
                "Unless stated otherwise, a load has one producer with `acks=all` and without \
                 idempotence, one consumer and {PARTITIONS} partitions. Kafka has a 1 GB heap per node and the JVM flags of \
                 its start script."
            ),
            format!(
                "A figure is the median of {} interleaved rounds, with the minimum and maximum. A \
                 round at a fixed rate lasts {} s.",
                extent.rounds,
                extent.window_ms() as f64 / 1e3
            ),
        ];
        let loads = self.loads.iter().filter(|load| extent.includes(load.name));
        notes.extend(loads.map(Load::description));
        if self.reads.iter().any(|read| extent.includes(read.name)) {
            notes.push(format!(
                "Reread and catch-up: a consumer reads {} records of 1 KiB as fast as possible. \
                 Before each catch-up, the broker's segments are evicted from the page cache. Weir \
                 still serves the newest records from its tail cache, which holds 128 MiB here.",
                thousands(extent.scaled(READ_RECORDS))
            ));
        }
        if extent.is_trial {
            notes.insert(0, "This is a trial at low rates. Its figures mean nothing.".to_owned());
        }
        notes
    }

    /// Starts Weir and Kafka. If the startup of a single node is being measured, it starts them
    /// once per round and records the startup time and memory.
    fn start(
        &self,
        extent: Extent<'_>,
        comparison: &mut Comparison,
    ) -> Result<[Deployment; 2], String> {
        let is_measured = self.nodes == 1 && extent.includes("startup");
        let mut sides = [None, None];
        let (mut times_s, mut memory_mb) = ([vec![], vec![]], [vec![], vec![]]);
        for round in 0..if is_measured { extent.rounds } else { 1 } {
            sides = [None, None];
            for side in fairness::order(round) {
                let brokers = Deployment::start(SIDES[side], self.nodes)?;
                println!("{} started in {:.2} s", brokers.software.name(), brokers.startup_s);
                times_s[side].push(brokers.startup_s);
                memory_mb[side].push(brokers.resident_mb()?);
                sides[side] = Some(brokers);
            }
        }
        if is_measured {
            let rows = [(STARTUP, times_s), (MEMORY, memory_mb)].map(|(metric, values)| Row {
                load: "Empty broker".to_owned(),
                driver: None,
                metric,
                is_comparable: true,
                is_level: true,
                values,
            });
            comparison.rows.extend(rows);
        }
        Ok(sides.map(|side| side.expect("every round starts both sides")))
    }

    /// Runs the first load on Kafka until its JVMs have compiled the request path, and returns a
    /// sentence about the warm-up for the report. The CPU per record falls so slowly that short
    /// measurement windows would look stable too early. The load runs at half its rate, to leave
    /// CPU time to the JIT compiler threads.
    pub(crate) fn warm_up_jvm(
        &self,
        brokers: &Deployment,
        drivers: &mut Drivers,
        is_trial: bool,
    ) -> Result<String, String> {
        let (windows_min, window_ms, divisor) = match is_trial {
            true => (1, TRIAL_WINDOW_MS, TRIAL_DIVISOR),
            false => (self.jit_windows, JIT_WINDOW_MS, 2),
        };
        let load = Load { rate: self.loads[0].rate / divisor, ..self.loads[0] };
        let topic = "jvm-warm-up";
        brokers.create_topic(topic)?;
        let mut costs: Vec<f64> = Vec::new();
        let mut run = |driver| {
            let window = drivers.window(Route { driver, brokers, topic }, &load, window_ms)?;
            let cost = window.cpu_s_per_million;
            println!("JVM warm-up, {}: {} CPU s per million", driver.name(), figure(cost));
            Ok::<f64, String>(cost)
        };
        // The Java client needs a warm-up as well.
        for _ in 0..2 {
            run(Driver::Java)?;
        }
        while costs.len() < windows_min + JIT_EXTRA_WINDOWS_MAX {
            costs.push(run(Driver::Loadgen)?);
            let is_level = matches!(costs[..], [.., one, next] if fairness::is_level(one, next));
            if is_level && costs.len() >= windows_min {
                break;
            }
        }
        brokers.delete_topic(topic)?;
        let seconds = (costs.len() as u64 + 2) * window_ms / 1000;
        Ok(format!("Kafka ran under load for {seconds} s before the first load's own warm-up."))
    }
}

/// A suite in progress.
struct Run<'a> {
    sides: [Deployment; 2],
    extent: Extent<'a>,
    comparison: Comparison,
    drivers: Drivers,
    started: Instant,
}

impl Run<'_> {
    fn fail(&mut self, subject: &str, reason: &str) {
        let failure = format!("{subject} failed: {}", reason.replace('\n', " "));
        println!("{failure}");
        self.comparison.failures.push(failure);
    }

    fn measure(
        &mut self,
        (title, driver, topic): (&str, Driver, &str),
        rate: u64,
        run: impl Fn(&mut Drivers, Route<'_>, u64) -> Result<Window, String>,
    ) -> Result<Outcome, String> {
        fairness::measure(rate, self.extent.rounds, |side, rate| {
            let brokers = &self.sides[side];
            let window = run(&mut self.drivers, Route { driver, brokers, topic }, rate)?;
            println!(
                "{:4} s  {title}, {}, {rate}, {}: {} CPU s per million{}",
                self.started.elapsed().as_secs(),
                driver.name(),
                brokers.software.name(),
                figure(window.cpu_s_per_million),
                if window.is_sustained { "" } else { ", rate missed" }
            );
            Ok(window)
        })
    }

    /// Deletes the topic on both Weir and Kafka. Doing so after each load limits the disk space of
    /// a run.
    fn delete(&mut self, topic: &str) {
        let errors = self.sides.each_ref().map(|side| side.delete_topic(topic).err());
        for reason in errors.into_iter().flatten() {
            println!("Topic {topic} was not deleted: {reason}");
        }
    }

    fn load(&mut self, load: &Load) {
        let (mut rate, window_ms) = (self.extent.scaled(load.rate), self.extent.window_ms());
        for driver in
            [Driver::Loadgen].into_iter().chain(load.runs_in_java().then_some(Driver::Java))
        {
            let topic = format!("{}-{driver:?}", load.name).to_lowercase();
            let created = self
                .sides
                .iter()
                .try_for_each(|side| side.create_partitions(&topic, load.partitions));
            let outcome = created.and_then(|()| {
                self.measure((load.title, driver, &topic), rate, |drivers, route, rate| {
                    drivers.window(route, &Load { rate, ..*load }, window_ms)
                })
            });
            match outcome {
                Ok(outcome) => {
                    // The Java client needs more CPU than loadgen, so it cannot reach a higher
                    // rate.
                    rate = outcome.rate;
                    let label = format!("{}, {} records/s", load.title, thousands(rate));
                    self.comparison.add(&label, driver.name(), &outcome);
                }
                Err(reason) => self.fail(&format!("{} ({})", load.title, driver.name()), &reason),
            }
            self.delete(&topic);
        }
    }

    fn one_core(&mut self) -> Done {
        self.sides.iter().try_for_each(one_core::confine)?;
        let mut values = [Vec::new(), Vec::new()];
        for side in (0..self.extent.rounds).flat_map(fairness::order) {
            let rate = one_core::highest_rate(&self.sides[side], self.extent.is_trial)?;
            println!("One core, {}: {rate:.0} records/s", SIDES[side].name());
            values[side].push(rate);
        }
        self.comparison.notes.push(format!(
            "One core: the broker and loadgen each have one core, and `loadgen search` finds the \
             highest rate of the default load with `{}`, to within 25%. It gives 0 if it confirms \
             no rate.",
            one_core::OBJECTIVE
        ));
        let (load, driver) = ("One core".to_owned(), Some(Driver::Loadgen.name()));
        let (is_comparable, is_level) = (true, true);
        self.comparison.rows.push(Row {
            load,
            driver,
            metric: HIGHEST_RATE,
            is_comparable,
            is_level,
            values,
        });
        Ok(())
    }

    fn reads(&mut self, reads: &[&Read]) {
        let (topic, records) = ("backlog", self.extent.scaled(READ_RECORDS));
        let filled = self.sides.iter().try_for_each(|side| {
            side.create_topic(topic).and_then(|()| drivers::fill(side, topic, records))
        });
        if let Err(reason) = filled {
            return self.fail("Writing the records for the read loads", &reason);
        }
        for read in reads {
            for driver in [Driver::Loadgen, Driver::Java] {
                let case = (read.title, driver, topic);
                match self.measure(case, records, |all, route, _| all.read(route, read, records)) {
                    Ok(outcome) => self.comparison.add(read.title, driver.name(), &outcome),
                    Err(why) => self.fail(&format!("{} ({})", read.title, driver.name()), &why),
                }
            }
        }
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
        assert!(THREE_NODES.check(extent).unwrap_err().contains("--only tls"));
    }
}
