//! Three nodes with 10,000 idle replicas each: what they cost, and what they add to the cost of a few busy partitions.

use crate::measure::{loadgen_result, number};
use crate::replicas::start;
use crate::started::{Server, empty_home};
use crate::steps::{Done, free_address, top, works};
use crate::versus::cpu_s;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

const LOAD: &str = "--rate 200 --partitions 3 --replication-factor 3 --acks all --consumers 0 --warmup 2s --duration 10s";
const PARTITIONS: &str = "10000";
/// Two roll calls of each follower fall into it.
const WATCHED: Duration = Duration::from_secs(15);

pub(crate) fn run() -> Done {
    let (home, weir) = (empty_home()?, top().join("target/release/weir"));
    let addresses = (0..6).map(|_| free_address()).collect::<Result<Vec<_>, _>>()?;
    let (brokers, controllers) = addresses.split_at(3);
    let node = |at: usize| {
        let dir = home.join(at.to_string());
        std::fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
        let mut node = Command::new(&weir);
        node.args(["serve", "--process.roles=broker,controller", "--default.replication.factor=3"])
            .arg(format!("--node.id={at}"))
            .arg(format!("--controller.quorum.bootstrap.servers={}", controllers.join(",")))
            .arg(format!("--listeners={},CONTROLLER://{}", brokers[at], controllers[at]))
            .arg(format!("--log.dirs={}/data", dir.display()));
        start(&mut node, &dir, &controllers[at])
    };
    let nodes = (0..3).map(node).collect::<Result<Vec<Server>, _>>()?;
    let (weir, servers) = (weir.display().to_string(), brokers.join(","));
    let does = |what: &[&str]| match works(&weir, what) {
        true => Ok(()),
        false => Err(format!("weir {} failed; see {}", what.join(" "), home.display())),
    };
    // Each answers once it is a member.
    brokers.iter().try_for_each(|broker| does(&["topic", "list", "-b", broker]))?;
    let cpu = || nodes.iter().map(|node| cpu_s(node.0.id())).sum::<Result<f64, String>>();
    let tell = |idle: &str| {
        let before = cpu()?;
        sleep(WATCHED);
        let rested = cpu()?;
        let result =
            loadgen_result(LOAD, &servers, nodes[0].0.id(), &home.join(format!("beside-{idle}")))?;
        println!(
            "figure: beside {idle} idle replicas a node takes {:.2} % of a core at rest, and {:.0} MB; the load takes {:.1} \
             CPU s of all three, produce p50 {:.1} ms",
            (rested - before) / 3.0 / WATCHED.as_secs_f64() * 100.0,
            number(&result, "/resources/broker/resident_peak_bytes")? / 1e6,
            cpu()? - rested,
            number(&result, "/latency/produce/p50_ms")?
        );
        Ok::<_, String>(())
    };
    println!("{LOAD}");
    tell("0")?;
    does(&["topic", "create", "idle", "--partitions", PARTITIONS, "-b", &servers])?;
    sleep(WATCHED);
    does(&["cluster", "restart-check", "0", "--wait", "-b", &servers])?;
    tell(PARTITIONS)
}
