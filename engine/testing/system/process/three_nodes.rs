//! Starts a cluster of three combined nodes with a replicated topic. Node N is at index N - 1.

use crate::common::{BrokerExt, small_broker};
use crate::produce_consume::Running;
use testkit::{Cluster, eventually, free_address};
use wire::messages::{MetadataRequest, MetadataResponse};

/// Starts the nodes with these flags, and creates the topic `t` with a replica on each. In a flag,
/// `{id}` stands for the node's id.
pub(crate) fn three_nodes(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(1..=3, |id| {
        let flags = flags.iter().map(|flag| flag.replace("{id}", &id.to_string()));
        small_broker(&["--weir.shards=1", "--weir.metrics.listen", &free_address()]).args(flags)
    });
    cluster.start();
    let run = |command| Running::start(&cluster.bootstrap_servers(), command).finish(b"");
    eventually("three brokers have registered", || {
        run("topic create t -p 1 -r 3 -c min.insync.replicas=2 --if-not-exists").status.success()
    });
    // A broker that was still fenced is not in the first ISR, so a kill could leave no leader.
    eventually("every replica of t is in sync", || {
        let listing = run("cluster partitions t --under-replicated --format json");
        listing.status.success() && listing.stdout.trim_ascii() == b"[]"
    });
    for mut client in cluster.nodes.iter().map(BrokerExt::client) {
        eventually("every broker knows three unfenced brokers", || {
            client.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).brokers.len() == 3
        });
    }
    cluster
}
