//! Checks that Weir reaches the size limits that the manual states.

use crate::bench::measure::{admin, proc_field, start_weir};
use crate::bench::weir_cluster::{start_stopped, start_three};
use crate::support::steps::{self, Done, program};
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::{Broker, Cluster, try_eventually};

const TOPICS: usize = 10;
const PARTITIONS_PER_TOPIC: usize = 10_000;
const PARTITIONS: usize = TOPICS * PARTITIONS_PER_TOPIC;
/// Columns of `weir cluster brokers`.
const LEADERS: usize = 4;
const REPLICAS: usize = 5;
const OUT_OF_SYNC: usize = 6;
/// A step may take this many times `testkit::HANG_TIMEOUT`.
const STEP_TIMEOUTS: usize = 3;
/// The controller logs this reason when it fences a broker whose heartbeats are late.
const FALSE_FENCING: &str = "its session timed out";

pub(crate) fn limits() -> Done {
    let flags = [
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
        "--offsets.topic.num.partitions=1",
        "--transaction.state.log.num.partitions=1",
    ];
    let broker = start_weir(&flags)?;
    let pid = broker.pid().to_string();
    let args = ["limits", "--bootstrap-server", &broker.address, "--broker-pid", &pid];
    steps::run(&program("benches").to_string_lossy(), &args)
}

/// Three nodes create, fail over, restart and delete 100,000 partitions with three replicas each.
pub(crate) fn cluster() -> Done {
    let three = &mut start_three(&[])?;
    let servers = three.bootstrap_servers();
    let each = |verb: &str, flags: &str| {
        (0..TOPICS).try_for_each(|number| {
            admin(&servers, &format!("topic {verb} wide-{number} --timeout 10m{flags}")).map(drop)
        })
    };
    let create = |_: &mut Cluster| each("create", &format!(" --partitions {PARTITIONS_PER_TOPIC}"));
    step(three, "create", create, is_replicated)?;
    let kill = |three: &mut Cluster| {
        three.kill(2);
        Ok(())
    };
    step(three, "fail over after kill -9", kill, |three| {
        column(three, LEADERS).is_some_and(|leaders| leaders[0] + leaders[1] == PARTITIONS)
    })?;
    step(three, "restart and rejoin", start_stopped, is_replicated)?;
    let is_empty = |node: &Broker| {
        std::fs::read_dir(node.data().join("partitions")).map_or(0, Iterator::count) == 0
    };
    step(three, "delete", |_| each("delete", ""), |three| three.nodes.iter().all(is_empty))?;
    // Ignore the fencing of the killed broker 2: if it was the active controller, it timed out.
    let is_false = |line: &&str| line.contains(FALSE_FENCING) && !line.contains("broker=2");
    match three.nodes.iter().map(Broker::log).collect::<String>().lines().find(is_false) {
        Some(line) => Err(format!("a running broker was fenced: {line}")),
        None => Ok(()),
    }
}

/// Prints the time from the start of `act` until the cluster satisfies `is_done`.
fn step(
    three: &mut Cluster,
    name: &str,
    act: impl FnOnce(&mut Cluster) -> Done,
    is_done: impl Fn(&Cluster) -> bool,
) -> Done {
    let began = Instant::now();
    act(three)?;
    // A probe lists every partition, so frequent probes would slow the cluster down.
    let probe = || is_done(three).then_some(()).ok_or_else(|| sleep(Duration::from_secs(1)));
    if !(0..STEP_TIMEOUTS).any(|_| try_eventually(name, probe).is_ok()) {
        return Err(format!("the step {name:?} timed out; see the logs in target/bench"));
    }
    let resident = proc_field(three.nodes[0].pid(), "status", "VmRSS:")? / 1000.0;
    println!("{name}: {:.1} s; node 0 has {resident:.0} MB", began.elapsed().as_secs_f64());
    Ok(())
}

/// A column of `weir cluster brokers`, by broker id.
fn column(three: &Cluster, index: usize) -> Option<[usize; 3]> {
    let table = admin(&three.bootstrap_servers(), "cluster brokers").ok()?;
    let cell = |row: &str| row.split_whitespace().nth(index)?.parse().ok();
    Vec::from_iter(table.lines().filter_map(cell)).try_into().ok()
}

fn is_replicated(three: &Cluster) -> bool {
    column(three, REPLICAS) == Some([PARTITIONS; 3]) && column(three, OUT_OF_SYNC) == Some([0; 3])
}
