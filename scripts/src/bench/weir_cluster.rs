//! The settings of the three combined Weir nodes that benchmarks use.

use crate::bench::measure::admin;
use crate::support::server_process::empty_home;
use crate::support::steps::{Done, program};
use testkit::{Broker, Cluster, try_eventually};

/// Starts nodes 0 to 2 with these additional flags, in which `{id}` stands for the node's ID. Their
/// logs and data remain in `target/bench`.
pub(crate) fn start_three(flags: &[String]) -> Result<Cluster, String> {
    let home = empty_home()?;
    let mut cluster = Cluster::new(0..3, |id| {
        Broker::in_directory(program("weir"), &home.join(id.to_string()))
            .args(["--default.replication.factor=3"])
            .args(flags.iter().map(|flag| flag.replace("{id}", &id.to_string())))
    });
    start_stopped(&mut cluster)?;
    Ok(cluster)
}

/// Starts the nodes that do not run, and returns when all brokers are unfenced.
pub(crate) fn start_stopped(cluster: &mut Cluster) -> Done {
    cluster.try_start()?;
    try_eventually("all brokers are unfenced", || {
        let brokers = admin(&cluster.bootstrap_servers(), "cluster brokers")?;
        (brokers.matches("unfenced").count() == cluster.nodes.len()).then_some(()).ok_or(brokers)
    })
}
