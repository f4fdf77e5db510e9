//! Runs a suite against one deployment of Weir and one of Apache Kafka.

use crate::bench::comparison::drivers::{self, Drivers, Route};
use crate::bench::comparison::fairness::{self, Metric, Outcome, Phase, Window};
use crate::bench::comparison::headline;
use crate::bench::comparison::highest_rate::{self, Offer};
use crate::bench::comparison::loads::{DEFAULT, Driver, Load, Method, Pattern};
use crate::bench::comparison::rows::{Case, Comparison};
use crate::bench::comparison::suites::{Extent, Suite, WINDOW_MS};
use crate::bench::comparison::tuning::Tuning;
use crate::bench::deployment::{Deployment, Software};
use crate::bench::disks::Gp3Volume;
use crate::bench::saturation;
use crate::bench::spread::figure;
use crate::support::steps::{self, Done, top};
use std::time::Instant;

const SIDES: [Software; 2] = [Software::Weir, Software::Kafka];
const WEIR: usize = 0;
const KAFKA: usize = 1;
/// The length of a window that only tries producer settings.
const SEARCH_WINDOW_MS: u64 = 3000;
/// While the JVM compiles, the CPU per record falls so slowly that shorter windows would look stable.
const JIT_WINDOW_MS: u64 = 10_000;
/// The warm-up of the JVM has at most this many further windows while the CPU cost is not stable.
const JIT_EXTRA_WINDOWS_MAX: usize = 4;

/// Runs the selected loads. A load that fails is listed in the result, and the others still run.
pub(crate) fn run(suite: &Suite, extent: Extent<'_>) -> Result<Comparison, String> {
    suite.check(extent)?;
    let mut comparison = Comparison {
        title: suite.title.to_owned(),
        sides: SIDES.map(Software::name),
        notes: suite.notes(extent),
        ..Comparison::default()
    };
    if suite.has_baselines && extent.includes("startup") {
        let (name, load) = ("startup".to_owned(), "Empty broker".to_owned());
        comparison.add(&Case { name, load, ..Case::default() }, &startups(extent.rounds)?);
    }
    if extent.only == ["startup"] {
        return Ok(comparison);
    }
    let volume = suite.is_on_gp3.then(Gp3Volume::mount).transpose()?;
    let [weir, kafka] =
        SIDES.map(|software| Deployment::start_on(volume.as_ref(), software, suite.nodes));
    let (sides, drivers, started) = ([weir?, kafka?], Drivers::default(), Instant::now());
    let mut run = Run { suite, sides, extent, comparison, drivers, topics: 0, started };
    // The rate leaves CPU time to the compiler threads.
    let (rate, windows) = if suite.nodes == 1 { (50_000, 5) } else { (10_000, 8) };
    run.on_new_topic(&Load { rate: extent.scaled(rate), ..DEFAULT }, |run, load| {
        if volume.is_some() {
            // A new journal zeroes its space once, which would use up a slow disk in the rounds.
            run.window(WEIR, Driver::Loadgen, load, JIT_WINDOW_MS)?;
        }
        run.warm_up_jvm(load, Driver::Java, 2)?;
        run.warm_up_jvm(load, Driver::Loadgen, windows)
    })?;
    for load in suite.loads.iter().filter(|load| extent.includes(load.name)) {
        let measured = match load.method {
            Method::CommonRate => run.at_common_rate(load),
            Method::Unthrottled => run.on_new_topic(load, Run::unthrottled),
            Method::LowestLatency(rates) => {
                run.on_new_topic(load, |run, load| run.at_lowest_latency(load, rates))
            }
            Method::HighestRate => run.on_new_topic(load, Run::at_highest_rate),
        };
        if let Err(reason) = measured {
            let failure = format!("{} failed: {}", load.title, reason.replace('\n', " "));
            println!("{failure}");
            run.comparison.failures.push(failure);
        }
    }
    Ok(run.comparison)
}

fn startups(rounds: usize) -> Result<Outcome, String> {
    let mut outcome = Outcome { is_level: [true; 2], ..Outcome::default() };
    for side in (0..rounds).flat_map(fairness::order) {
        let (broker, busy) = saturation::watch(|| Deployment::start(SIDES[side], 1))?;
        let values =
            vec![(Metric::STARTUP, broker.startup_s), (Metric::MEMORY, broker.resident_mb()?)];
        outcome.windows[side].push(Window::sustained(busy, values));
    }
    Ok(outcome)
}

/// One round of the minimal relay, in CPU seconds per million records.
fn floor(rate: u64, duration_ms: u64) -> Result<f64, String> {
    let program = top().join("target/deployments/relay-floor").display().to_string();
    let args = ["-std=gnu23", "-O2", "-march=native", "-o", &program, "benches/relay_floor.c"];
    steps::output("cc", &args)?;
    steps::output("sync", &[])?;
    let text = steps::output(
        &program,
        &["target/deployments", &rate.to_string(), &duration_ms.to_string()],
    )?;
    text.parse().map_err(|_| format!("relay-floor printed {text}"))
}

/// A suite in progress.
struct Run<'a> {
    suite: &'a Suite,
    sides: [Deployment; 2],
    extent: Extent<'a>,
    comparison: Comparison,
    drivers: Drivers,
    /// The number of topics that were created. The loads use the last one.
    topics: usize,
    started: Instant,
}

impl Run<'_> {
    fn topic(&self) -> String {
        format!("load-{}", self.topics)
    }

    /// Creates a topic on both brokers for `body`. Emptying each topic afterwards limits the disk space
    /// of a suite.
    fn on_new_topic<T>(
        &mut self,
        load: &Load,
        body: impl FnOnce(&mut Self, &Load) -> Result<T, String>,
    ) -> Result<T, String> {
        self.topics += 1;
        let topic = self.topic();
        let created =
            self.sides.iter().zip(load.fsync.settings()).try_for_each(|(side, setting)| {
                side.create_topic(&topic, load.partitions, setting)?;
                if load.only_reads() { drivers::fill(side, &topic, load) } else { Ok(()) }
            });
        let measured = created.and_then(|()| body(self, load));
        let emptied = self.sides.iter().try_for_each(|side| side.empty_topic(&topic));
        measured.and_then(|measured| emptied.map(|()| measured))
    }

    /// Runs a window of loadgen and deletes its records, because they can be several gigabytes.
    fn separate_window(&mut self, side: usize, load: &Load, ms: u64) -> Result<Window, String> {
        let window = self.window(side, Driver::Loadgen, load, ms)?;
        self.sides[side].empty_topic(&self.topic()).map(|()| window)
    }

    /// The number and the length of the rounds of a load's first driver.
    fn rounds_of(&self, load: &Load) -> (usize, u64) {
        let is_long =
            headline::includes(self.suite.name, load) || load.method == Method::Unthrottled;
        self.extent.rounds_of(is_long)
    }

    fn window(
        &mut self,
        side: usize,
        driver: Driver,
        load: &Load,
        duration_ms: u64,
    ) -> Result<Window, String> {
        let route = Route { driver, brokers: &self.sides[side], topic: &self.topic() };
        let window = self.drivers.window(route, load, self.extent.shortened(duration_ms))?;
        let values = window.values.iter().take(3);
        let values = values.map(|(metric, value)| format!("{} {}; ", metric.name, figure(*value)));
        let Load { batch_bytes, linger_ms, producers, .. } = *load;
        let tuning = load.is_tuned().then_some(Tuning { batch_bytes, linger_ms, producers });
        let tuning = tuning.map(|tuning| format!(", {tuning}")).unwrap_or_default();
        let missed = match window.is_sustained {
            true => String::new(),
            false => format!("; rate missed, with {} records/s", figure(window.records_per_s)),
        };
        println!(
            "{:4} s  {}, {}, {}{tuning}: {}machine {:.0}% busy{missed}",
            self.started.elapsed().as_secs(),
            load.label(load.rate),
            driver.name(),
            SIDES[side].name(),
            values.collect::<String>(),
            100.0 * window.busy,
        );
        Ok(window)
    }

    /// Runs a load on Kafka until its JVMs, and that of the Java client, have compiled its code.
    fn warm_up_jvm(&mut self, load: &Load, driver: Driver, windows_min: usize) -> Done {
        let mut previous = None;
        for count in 1..=windows_min + JIT_EXTRA_WINDOWS_MAX {
            let cost = self.window(KAFKA, driver, load, JIT_WINDOW_MS)?.value(Metric::CPU);
            let is_level =
                previous.zip(cost).is_some_and(|(one, next)| fairness::is_level(one, next));
            if is_level && count >= windows_min || self.extent.is_trial {
                break;
            }
            previous = cost;
        }
        Ok(())
    }

    /// `tunings` are the settings of each side that had its own.
    fn add(
        &mut self,
        load: &Load,
        (driver, round_ms): (Driver, u64),
        outcome: &Outcome,
        tunings: [Option<Tuning>; 2],
    ) {
        let rate = if load.pattern == Pattern::Scheduled { outcome.rate } else { 0 };
        let case = Case {
            name: load.name.to_owned(),
            load: load.label(rate),
            driver: Some(driver.name().to_owned()),
            rate,
            round_ms,
        };
        self.comparison.add(&case, outcome);
        let had = |(side, tuning): (_, Option<_>)| Some(format!("{side:?} had {}", tuning?));
        let settings: Vec<String> = SIDES.into_iter().zip(tunings).filter_map(had).collect();
        if !settings.is_empty() {
            self.comparison.notes.push(format!("{}: {}.", case.load, settings.join(", and ")));
        }
    }

    /// Each driver starts at the rate that both brokers sustained with the previous one.
    fn at_common_rate(&mut self, load: &Load) -> Done {
        let mut rate = self.extent.scaled(load.rate);
        for &driver in load.drivers {
            let is_first = driver == load.drivers[0];
            let (rounds, round_ms) =
                if is_first { self.rounds_of(load) } else { self.extent.rounds_of(false) };
            let has_floor = self.suite.has_baselines && is_first && load.name == DEFAULT.name;
            let outcome = self.on_new_topic(&Load { rate, ..*load }, |run, load| {
                if is_first && load.has_own_code_path() {
                    run.warm_up_jvm(load, driver, 3)?;
                }
                fairness::measure(load.rate, rounds, |side, rate, phase| {
                    match (has_floor, side, phase) {
                        // A warm-up starts another rate, which has another floor.
                        (true, _, Phase::WarmUp) => run.comparison.floor.clear(),
                        (true, KAFKA, _) => run.comparison.floor.push(floor(rate, round_ms)?),
                        _ => {}
                    }
                    let duration_ms = if phase == Phase::Round { round_ms } else { WINDOW_MS };
                    run.window(side, driver, &Load { rate, ..*load }, duration_ms)
                })
            })?;
            rate = outcome.rate;
            self.add(load, (driver, round_ms), &outcome, [None; 2]);
        }
        Ok(())
    }

    fn unthrottled(&mut self, load: &Load) -> Done {
        let (rounds, round_ms) = self.rounds_of(load);
        let window = |side| self.separate_window(side, load, round_ms);
        let outcome = fairness::climb((0, rounds), &mut [true; 2], window)?;
        self.add(load, (Driver::Loadgen, round_ms), &outcome, [None; 2]);
        Ok(())
    }

    fn at_highest_rate(&mut self, load: &Load) -> Done {
        let (rounds, round_ms) = self.rounds_of(load);
        let (outcome, tunings) =
            highest_rate::measure(load.rate, rounds, |side, Offer { rate, tuning }, phase| {
                let duration_ms = if phase == Phase::Round { round_ms } else { SEARCH_WINDOW_MS };
                self.separate_window(side, &load.tuned(tuning, rate), duration_ms)
            })?;
        self.add(load, (Driver::Loadgen, round_ms), &outcome, tunings.map(Some));
        Ok(())
    }

    /// The search at each rate starts from the settings of the previous one. Its windows are no
    /// rounds, because the best of them owes some of its figure to luck.
    fn at_lowest_latency(&mut self, load: &Load, rates: &[u64]) -> Done {
        let (rounds, round_ms) = self.rounds_of(load);
        let (mut tunings, mut climbing) = ([Tuning::FOR_LATENCY; 2], [true; 2]);
        for &rate in rates {
            let (rate, mut used) = (self.extent.scaled(rate), [None; 2]);
            for side in [WEIR, KAFKA].into_iter().filter(|side| climbing[*side]) {
                tunings[side] = tunings[side].with_lowest_latency(|tuning| {
                    self.separate_window(side, &load.tuned(tuning, rate), SEARCH_WINDOW_MS)
                })?;
                used[side] = Some(tunings[side]);
            }
            let outcome = fairness::climb((rate, rounds), &mut climbing, |side| {
                self.separate_window(side, &load.tuned(tunings[side], rate), round_ms)
            })?;
            self.add(load, (Driver::Loadgen, round_ms), &outcome, used);
        }
        Ok(())
    }
}
