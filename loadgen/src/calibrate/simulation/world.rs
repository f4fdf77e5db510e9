//! Runs loadgen's commands in the simulator, against stub clusters.

use super::catalog::Catalog;
use super::ledger::{Ledger, nanos};
use super::scenario::{Cluster, Scenario};
use super::stub::Stub;
use crate::commands::{self, Invocation};
use crate::exit::{ExitStatus, Failure};
use crate::options::args::Args;
use crate::report::ending::Ending;
use crate::run::execute;
use crate::run::target::Target;
use crate::session::Session;
use crate::verdict::gate::Verdict;
use runtime::fs::TemporaryDir;
use runtime::simulated::{Disk, Link};
use runtime::world::{MachineNumber, World};
use serde_json::Value;
use std::cell::RefCell;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// No command takes this long in simulated time.
const COMMAND_MAX: Duration = Duration::from_secs(3600);

/// What a command left behind.
pub(super) struct Ended {
    pub(super) exit_code: i32,
    /// The result of each run, with the stub's ledger of that run.
    pub(super) runs: Vec<(Value, Ledger)>,
    /// The topics and groups that the first cluster has at the end.
    pub(super) catalog: Catalog,
    dir: TemporaryDir,
}

impl Ended {
    pub(super) fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join("out").join(name)).unwrap()
    }

    pub(super) fn file(&self, name: &str) -> Value {
        read(&self.dir.path().join("out").join(name))
    }
}

fn read(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

fn host(number: usize) -> IpAddr {
    [192, 0, 2, number as u8].into()
}

/// The bootstrap server of the cluster with this index.
pub(super) fn server(cluster: usize) -> String {
    format!("{}:9092", host(10 + cluster))
}

async fn dispatch(line: String) -> ExitStatus {
    // The space keeps a quoted argument from being read as a flag.
    let words = line.split_whitespace().map(|word| word.replace('\'', " ").into());
    let (invocation, parsed) = Invocation::start(words.collect());
    let ended = match parsed {
        Ok(cli) if cli.command.is_none() && cli.run.junit.is_none() => measure(&cli.run).await,
        Ok(cli) => commands::run(cli, Session::default()).await,
        Err(refusal) => Err(refusal),
    };
    invocation.end(ended)
}

/// Performs a single run without its reports, which take longer than the simulation.
async fn measure(run: &Args) -> Result<Ending, Failure> {
    let dir = run.output.clone().unwrap();
    let (result, _) = execute::measure(run, &Target::of(run)?, &Session::default(), &dir).await?;
    std::fs::write(dir.join("result.json"), serde_json::to_vec(&result).unwrap()).unwrap();
    Ok(Verdict::of_run(&result).into())
}

/// Starts the scenario's agents. Returns their machines, and the flags that use them.
fn start_agents(world: &mut World, count: usize, dir: &Path) -> (Vec<MachineNumber>, String) {
    let secret = dir.join("secret");
    std::fs::write(&secret, "0123456789abcdef".repeat(4)).unwrap();
    let (secret, mut machines, mut addresses) = (secret.display(), Vec::new(), Vec::new());
    for number in 2..2 + count {
        let (machine, address) =
            (world.add_machine(host(number), Disk::default()), format!("{}:9400", host(number)));
        let line = format!("loadgen agent --listen {address} --secret {secret}");
        world
            .start(machine, move || async { panic!("an agent ended: {:?}", dispatch(line).await) });
        machines.push(machine);
        addresses.push(address);
    }
    world.run_for(Duration::from_millis(10));
    let flags = format!("--agents {} --agents-secret {secret}", addresses.join(","));
    (machines, if count == 0 { String::new() } else { flags })
}

/// Runs `loadgen COMMAND` with the scenario's flags against one stub for each of `clusters`.
pub(super) fn simulate(
    seed: u64,
    command: &str,
    scenario: &Scenario,
    clusters: &[Cluster],
) -> Ended {
    let mut line = format!("{command} {}", scenario.flags());
    if !line.contains("--num-records") {
        line += &format!(" --duration {}ms", (scenario.duration * 1e3).round());
    }
    simulate_line(seed, &line, scenario, clusters)
}

/// Runs `loadgen COMMAND` without the scenario's flags. `OUT` stands for the output directory.
#[expect(clippy::disallowed_methods, reason = "a command needs the stack of a main thread")]
pub(super) fn simulate_line(
    seed: u64,
    command: &str,
    scenario: &Scenario,
    clusters: &[Cluster],
) -> Ended {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        let thread = thread.spawn_scoped(scope, || run_world(seed, command, scenario, clusters));
        thread.unwrap().join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn run_world(seed: u64, command: &str, scenario: &Scenario, clusters: &[Cluster]) -> Ended {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "loadgen-simulation").unwrap();
    let (mut world, out) = (World::new(seed), dir.path().join("out"));
    std::fs::create_dir(&out).unwrap();
    let (mut machines, agents) = start_agents(&mut world, scenario.agents, dir.path());
    let main = world.add_machine(host(1), Disk::default());
    machines.push(main);
    let (mut all, mut stubs) = (machines.clone(), Vec::new());
    for (number, cluster) in clusters.iter().enumerate() {
        let stub = Stub::new(host(10 + number), cluster.clone(), scenario.partitions);
        all.push(world.add_machine(host(10 + number), Disk::default()));
        let brokers = (0..cluster.brokers).map(|broker| Rc::clone(&stub).listen(broker)).collect();
        let metrics = Rc::clone(&stub).serve_metrics();
        world.start(all[all.len() - 1], move || async {
            runtime::both(runtime::all(brokers), metrics).await;
        });
        stubs.push(stub);
    }
    let link =
        Link { delay: (Duration::from_micros(1), Duration::from_micros(5)), ..Link::default() };
    for (from, to) in all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to))) {
        world.set_link(from, to, link);
    }
    world.run_for(Duration::from_millis(10));
    let line =
        format!("loadgen {command} {agents} --output OUT").replace("OUT", out.to_str().unwrap());
    let ended = Rc::new(RefCell::new(None));
    let result = Rc::clone(&ended);
    world.start(main, move || async move { _ = result.replace(Some(dispatch(line).await)) });
    run_with_pauses(&mut world, scenario, &stubs, &machines, &|| ended.borrow().is_some());
    let exit_code = ended.take().expect("the command ends") as i32;
    // With `acks=0`, requests can still be on their way.
    machines.iter().for_each(|machine| world.kill(*machine));
    world.run_for(Duration::from_secs(60));
    let mut ledgers: Vec<Ledger> = stubs.iter().flat_map(|stub| stub.ledgers.take()).collect();
    let mut dirs: Vec<_> =
        std::fs::read_dir(&out).unwrap().map(|one| one.unwrap().path()).collect();
    dirs.sort();
    let results = dirs.iter().chain([&out]).map(|dir| dir.join("result.json"));
    let mut with_ledger = |result: Value| {
        let at = ledgers.iter().position(|ledger| result["run"] == ledger.run);
        // The ledger of a topic that the user named has another name.
        (result, at.map(|at| ledgers.remove(at)).unwrap_or_default())
    };
    let runs = results.filter(|path| path.exists()).map(|path| with_ledger(read(&path))).collect();
    Ended { exit_code, runs, catalog: stubs[0].catalog.take(), dir }
}

/// Runs the world until `has_ended`, and suspends loadgen's machines during each run's pauses.
fn run_with_pauses(
    world: &mut World,
    scenario: &Scenario,
    stubs: &[Rc<Stub>],
    machines: &[MachineNumber],
    has_ended: &dyn Fn() -> bool,
) {
    let limit = world.now() + COMMAND_MAX;
    let next_pause = |stub: &Rc<Stub>| {
        let (pause, done) = (scenario.pause?, stub.ledger().pauses.len() as f64);
        let after = pause.from + done * pause.every;
        (after < scenario.warmup + scenario.duration).then_some(nanos(stub.start()? + after))
    };
    while !has_ended() && world.now() < limit {
        let soon = world.now() + Duration::from_millis(100);
        let due = stubs.iter().filter_map(|stub| Some((next_pause(stub)?, stub)));
        let due = due.filter(|(at, _)| *at <= soon).min_by_key(|(at, _)| *at);
        world.run_until(due.map_or(soon, |(at, _)| at), |_| has_ended());
        if let Some(((_, stub), pause)) = due.zip(scenario.pause) {
            let length = Duration::from_secs_f64(pause.length);
            machines.iter().for_each(|machine| world.pause(*machine, length));
            let now = world.now().0 as f64 / 1e9;
            stub.ledger().pauses.push((now, now + pause.length));
        }
    }
}
