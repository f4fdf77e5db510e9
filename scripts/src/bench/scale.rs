//! Checks that Weir reaches the size limits that the manual states.

use crate::bench::measure::{proc_field, with_weir};
use crate::bench::weir_cluster::ThreeNodeCluster;
use crate::support::steps::{self, Done, program};
use std::time::{Duration, Instant};

const TOPICS: usize = 10;
const PARTITIONS_PER_TOPIC: usize = 10_000;
const PARTITIONS: usize = TOPICS * PARTITIONS_PER_TOPIC;
/// Columns of `weir cluster brokers`.
const LEADERS: usize = 4;
const REPLICAS: usize = 5;
const OUT_OF_SYNC: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(400);
/// The controller logs this reason when it fences a broker whose heartbeats are late.
const FALSE_FENCING: &str = "its session timed out";

pub(crate) fn limits() -> Done {
    let flags = [
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
        "--offsets.topic.num.partitions=1",
        "--transaction.state.log.num.partitions=1",
    ];
    with_weir(&flags, |address, pid, _| {
        let args = ["limits", "--bootstrap-server", address, "--broker-pid", &pid.to_string()];
        steps::run(&program("benches").to_string_lossy(), &args)
    })
}

/// Three nodes create, fail over, restart and delete 100,000 partitions with three replicas each.
pub(crate) fn cluster() -> Done {
    let mut three = ThreeNodeCluster::start()?;
    let step =
        |three: &mut ThreeNodeCluster, name: &str, act: &dyn Fn(&mut ThreeNodeCluster) -> Done| {
            let began = Instant::now();
            act(three)?;
            let resident = proc_field(three.nodes[0].0.id(), "status", "VmRSS:")? / 1000.0;
            println!("{name}: {:.1} s; node 0 has {resident:.0} MB", began.elapsed().as_secs_f64());
            Ok::<_, String>(())
        };
    let each = |three: &ThreeNodeCluster, verb: &str, flags: &str| {
        (0..TOPICS).try_for_each(|number| {
            three.weir(&format!("topic {verb} wide-{number} --timeout 10m{flags}")).map(drop)
        })
    };
    step(&mut three, "create", &|three| {
        each(three, "create", &format!(" --partitions {PARTITIONS_PER_TOPIC}"))?;
        until_replicated(three)
    })?;
    step(&mut three, "fail over after kill -9", &|three| {
        drop(three.nodes.pop());
        until(three, "the new leaders", |three| {
            Ok(column(three, LEADERS)?[..2].iter().sum::<usize>() == PARTITIONS)
        })
    })?;
    step(&mut three, "restart and rejoin", &|three| {
        three.start_last_again()?;
        until_replicated(three)
    })?;
    step(&mut three, "delete", &|three| {
        each(three, "delete", "")?;
        let left = |id: usize| {
            std::fs::read_dir(three.home.join(format!("{id}/data/partitions")))
                .map_or(0, Iterator::count)
        };
        until(three, "the removal", |_| Ok((0..3).all(|id| left(id) == 0)))
    })?;
    // Ignore the fencing of the killed broker 2: if it was the active controller, it timed out.
    let is_false = |line: &&str| line.contains(FALSE_FENCING) && !line.contains("broker=2");
    match three.logs().lines().find(is_false) {
        Some(line) => Err(format!("a running broker was fenced: {line}")),
        None => Ok(()),
    }
}

fn until(
    three: &ThreeNodeCluster,
    what: &str,
    is_done: impl Fn(&ThreeNodeCluster) -> Result<bool, String>,
) -> Done {
    let began = Instant::now();
    while is_done(three) != Ok(true) {
        if began.elapsed() > TIMEOUT {
            return Err(format!("timed out waiting for {what}; see {}", three.home.display()));
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(())
}

/// A column of `weir cluster brokers`, by broker id.
fn column(three: &ThreeNodeCluster, index: usize) -> Result<Vec<usize>, String> {
    let table = three.weir("cluster brokers")?;
    let cell = |row: &str| row.split_whitespace().nth(index)?.parse().ok();
    Some(Vec::from_iter(table.lines().filter_map(cell)))
        .filter(|cells| cells.len() == 3)
        .ok_or(table.clone())
}

fn until_replicated(three: &ThreeNodeCluster) -> Done {
    until(three, "complete ISRs", |three| {
        Ok(column(three, REPLICAS)? == [PARTITIONS; 3] && column(three, OUT_OF_SYNC)? == [0; 3])
    })
}
