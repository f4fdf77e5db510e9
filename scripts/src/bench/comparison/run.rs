//! Runs a suite against one deployment of Weir and one of Apache Kafka.

use crate::bench::comparison::drivers::{self, Drivers, Route};
use crate::bench::comparison::fairness::{self, Metric, Outcome, Phase, Window};
use crate::bench::comparison::highest_rate::{self, Offer};
use crate::bench::comparison::loads::{DEFAULT, Driver, Load, Pattern};
use crate::bench::comparison::rows::{Case, Comparison};
use crate::bench::comparison::suites::{Extent, Method, RATES, Suite, WINDOW_MS};
use crate::bench::deployment::{Deployment, Software};
use crate::bench::disks::Gp3Volume;
use crate::bench::saturation;
use crate::bench::spread::figure;
use crate::support::steps::{self, Done, top};
use std::time::Instant;

const SIDES: [Software; 2] = [Software::Weir, Software::Kafka];
const WEIR: usize = 0;
const KAFKA: usize = 1;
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
    if suite.method == Method::Headline && extent.includes("startup") {
        let (name, load) = ("startup".to_owned(), "Empty broker".to_owned());
        comparison.add(&Case { name, load, ..Case::default() }, &startups(extent.rounds)?);
    }
    if extent.only == ["startup"] {
        return Ok(comparison);
    }
    let volume = (suite.method == Method::OnGp3).then(Gp3Volume::mount).transpose()?;
    let [weir, kafka] =
        SIDES.map(|software| Deployment::start_on(volume.as_ref(), software, suite.nodes));
    let (sides, drivers, started) = ([weir?, kafka?], Drivers::default(), Instant::now());
    let mut run = Run { sides, extent, comparison, drivers, topics: 0, started };
    // The rate leaves CPU time to the compiler threads.
    let (rate, windows) = if suite.nodes == 1 { (50_000, 5) } else { (10_000, 8) };
    run.on_new_topic(&Load { rate: extent.scaled(rate), ..DEFAULT }, |run, load| {
        if volume.is_some() {
            // A new journal zeroes its space once, which would use up a slow disk in the rounds.
            run.window(WEIR, Driver::Loadgen, load, JIT_WINDOW_MS)?;
        }
        run.warm_up_jvm(load, Driver::Java, 2)?;
        run.warm_up_jvm(load, Driver::Loadgen, windows)
    });
    run.comparison.require_every_load()?;
    for load in suite.loads.iter().filter(|load| extent.includes(load.name)) {
        match suite.method {
            Method::RisingRate => run.at_rising_rate(load),
            method => run.at_common_rate(load, method),
        }
        if suite.method == Method::HighestRate {
            run.at_highest_rate(load);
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
        outcome.windows[side].push(Window { is_sustained: true, busy, values });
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

    /// Creates a topic on both brokers for `body`, and records a failure. Deleting each topic
    /// afterwards limits the disk space of a suite.
    fn on_new_topic(&mut self, load: &Load, body: impl FnOnce(&mut Self, &Load) -> Done) {
        self.topics += 1;
        let topic = self.topic();
        let created =
            self.sides.iter().zip(load.fsync.settings()).try_for_each(|(side, setting)| {
                side.create_topic(&topic, load.partitions, setting)?;
                if load.only_reads() { drivers::fill(side, &topic, load) } else { Ok(()) }
            });
        let measured = created.and_then(|()| body(self, load));
        let deleted = self.sides.iter().try_for_each(|side| side.delete_topic(&topic));
        if let Err(reason) = measured.and(deleted) {
            let failure =
                format!("{} failed: {}", load.label(load.rate), reason.replace('\n', " "));
            println!("{failure}");
            self.comparison.failures.push(failure);
        }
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
        println!(
            "{:4} s  {}, {}, {}: {}machine {:.0}% busy{}",
            self.started.elapsed().as_secs(),
            load.label(load.rate),
            driver.name(),
            SIDES[side].name(),
            values.collect::<String>(),
            100.0 * window.busy,
            if window.is_sustained { "" } else { "; rate missed" }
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

    fn add(&mut self, load: &Load, driver: Driver, round_ms: u64, outcome: &Outcome) {
        let case = Case {
            name: load.name.to_owned(),
            load: load.label(outcome.rate),
            driver: Some(driver.name().to_owned()),
            rate: if load.pattern == Pattern::Scheduled { outcome.rate } else { 0 },
            round_ms,
        };
        self.comparison.add(&case, outcome);
    }

    /// Each driver starts at the rate that both brokers sustained with the previous one.
    fn at_common_rate(&mut self, load: &Load, method: Method) {
        let mut rate = self.extent.scaled(load.rate);
        for &driver in load.drivers {
            let is_first = driver == load.drivers[0];
            let (rounds, round_ms) = self.extent.rounds_of(method.has_long_rounds() && is_first);
            let has_floor = method == Method::Headline && is_first && load.name == DEFAULT.name;
            self.on_new_topic(&Load { rate, ..*load }, |run, load| {
                if is_first && load.has_own_code_path() {
                    run.warm_up_jvm(load, driver, 3)?;
                }
                let outcome = fairness::measure(load.rate, rounds, |side, rate, phase| {
                    match (has_floor, side, phase) {
                        // A warm-up starts another rate, which has another floor.
                        (true, _, Phase::WarmUp) => run.comparison.floor.clear(),
                        (true, KAFKA, _) => run.comparison.floor.push(floor(rate, round_ms)?),
                        _ => {}
                    }
                    let duration_ms = if phase == Phase::Round { round_ms } else { WINDOW_MS };
                    run.window(side, driver, &Load { rate, ..*load }, duration_ms)
                })?;
                rate = outcome.rate;
                run.add(load, driver, round_ms, &outcome);
                Ok(())
            });
        }
    }

    /// Each window has its own topic, because it can write several gigabytes.
    fn at_highest_rate(&mut self, load: &Load) {
        let (rounds, round_ms) = self.extent.rounds_of(true);
        let start = Offer { rate: load.rate, producers: load.producers };
        let found =
            highest_rate::measure(start, rounds, |side, Offer { rate, producers }, phase| {
                let duration_ms = if phase == Phase::Round { round_ms } else { WINDOW_MS };
                let mut window = None;
                self.on_new_topic(&Load { rate, producers, ..*load }, |run, load| {
                    window = Some(run.window(side, Driver::Loadgen, load, duration_ms)?);
                    Ok(())
                });
                window.ok_or_else(|| "a window failed".to_owned())
            });
        let (name, title) = (load.name.to_owned(), load.title);
        match found {
            Ok((outcome, [weir, kafka])) => {
                let driver = Some(Driver::Loadgen.name().to_owned());
                let case = Case { name, load: title.to_owned(), driver, rate: 0, round_ms };
                self.comparison.add(&case, &outcome);
                self.comparison.notes.push(format!(
                    "{title}: at the highest rate, the number of producers was {weir} for Weir and \
                     {kafka} for Kafka."
                ));
            }
            Err(why) => {
                self.comparison.failures.push(format!("{title} has no highest rate: {why}"))
            }
        }
    }

    fn at_rising_rate(&mut self, load: &Load) {
        let ((rounds, round_ms), mut climbing) = (self.extent.rounds_of(false), [true; 2]);
        for rate in RATES.map(|rate| self.extent.scaled(rate)) {
            self.on_new_topic(&Load { rate, ..*load }, |run, load| {
                let window = |side, _, _| run.window(side, Driver::Loadgen, load, round_ms);
                let outcome = fairness::climb((rate, rounds), &mut climbing, window)?;
                run.add(load, Driver::Loadgen, round_ms, &outcome);
                Ok(())
            });
        }
    }
}
