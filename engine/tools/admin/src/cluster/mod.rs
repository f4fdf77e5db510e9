//! `weir cluster`: cluster health, quorum membership, reassignments and leader elections.

pub(crate) mod balance;
mod balance_checks;
pub(crate) mod check;
mod cluster_ids;
mod controllers;
mod directories;
pub(crate) mod disk_checks;
mod elections;
mod evidence;
mod free_space;
pub(crate) mod health;
mod hidden_topics;
mod interruptions;
pub(crate) mod known;
mod node_connections;
mod plan_dirs;
mod plan_file;
pub(crate) mod probe;
mod progress;
mod reassign;
mod reassignments;
mod restart;
mod throttle;

use self::evidence::{Evidence, sentences};
use self::known::under_min_isr;
use self::known::{all_partitions, out_of_sync_replicas, partitions_of, quorum, registered};
use super::failures::{format_error, join_failures};
use super::sizes;
use super::view::{Format, View, print_line, remark};
use clap::{Args, Subcommand};
use client::Cluster;
use serde_json::{Value, json};
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataPartition, UnregisterBrokerRequest,
    UnregisterBrokerResponse,
};

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// Check the controller, the brokers, their disks and all partitions; exits with code 1 if a
    /// check fails or is incomplete
    Health,
    /// Show the cluster id, controllers, feature levels and partition health
    Describe,
    /// List brokers with their leader and replica counts
    Brokers,
    /// List the controller quorum: the leader, voters, observers and their lag
    Controllers,
    /// Add a running controller to the quorum as a voter
    AddController {
        /// HOST:PORT of the controller's listener
        address: String,
    },
    /// Remove a voter from the controller quorum
    RemoveController {
        /// The controller's node.id
        node: i32,
    },
    /// List partitions with their leader, replicas and ISR
    Partitions {
        /// Topic names (default: all topics)
        topics: Vec<String>,
        #[command(flatten)]
        only: Only,
    },
    /// Balance the brokers by rack, free space, bytes, traffic, leaders and replicas, or drain
    /// brokers
    Balance(balance::Balance),
    /// Reassign partitions to other brokers
    #[command(subcommand)]
    Reassign(reassign::Verb),
    /// List each broker's log directories with their usage, future replicas and free space
    Directories,
    /// Move partitions between the log directories of a running broker
    Move(directories::Move),
    /// Check that a node is safe to restart: every partition stays writable and the quorum keeps
    /// its majority; exits with code 1 otherwise
    RestartCheck(restart::RestartCheck),
    /// Unregister a decommissioned broker
    Unregister {
        /// The broker's node.id
        broker: i32,
    },
    /// Run a preferred leader election, or an unclean one with --unclean
    ElectLeaders {
        /// Topic names (default: all topics)
        #[arg(group = "scope")]
        topics: Vec<String>,
        /// Elect an out-of-sync replica if no ISR member is available; this can LOSE records
        #[arg(long, requires = "scope")]
        unclean: bool,
        /// Cover every topic, including the internal topics of groups and transactions
        #[arg(long, group = "scope")]
        all_topics: bool,
    },
}

/// The mutually exclusive filters of `weir cluster partitions`.
#[derive(Args, Clone, Copy)]
#[group(multiple = false)]
pub(crate) struct Only {
    /// Show only partitions with a replica outside the ISR
    #[arg(long)]
    under_replicated: bool,
    /// Show only partitions below min.insync.replicas, which reject acks=all
    #[arg(long)]
    under_min_isr: bool,
    /// Show only partitions without a leader
    #[arg(long)]
    offline: bool,
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    let is_listing = matches!(
        verb,
        Verb::Describe
            | Verb::Brokers
            | Verb::Controllers
            | Verb::Partitions { .. }
            | Verb::Directories
            | Verb::Reassign(reassign::Verb::Verify { wait: false, .. })
    );
    if !is_listing {
        return dispatch(cluster, verb, format).await;
    }
    let (address, settings) = (cluster.any_address().await?, cluster.settings().clone());
    let (listed, current) =
        runtime::both(dispatch(cluster, verb, format), probe::check_current(&address, &settings))
            .await;
    join_failures(listed.err().into_iter().chain(current.err()).collect())
}

async fn dispatch(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::Health => health::run(cluster, format).await,
        Verb::Describe => describe(cluster, format).await,
        Verb::Brokers => brokers(cluster, format).await,
        Verb::Controllers => controllers::list(cluster, format).await,
        Verb::AddController { address } => controllers::add(cluster, &address).await,
        Verb::RemoveController { node } => controllers::remove(cluster, node).await,
        Verb::Partitions { topics, only } => partitions(cluster, topics, only, format).await,
        Verb::Balance(requested) => balance::run(cluster, requested, format).await,
        Verb::Reassign(verb) => reassign::run(cluster, verb, format).await,
        Verb::Directories => directories::list(cluster, format).await,
        Verb::Move(requested) => requested.run(cluster).await,
        Verb::RestartCheck(requested) => requested.run(cluster, format).await,
        Verb::Unregister { broker } => unregister(cluster, broker).await,
        Verb::ElectLeaders { topics, unclean, .. } => {
            elections::elect(cluster, topics, unclean).await
        }
    }
}

async fn describe(cluster: &mut Cluster, format: Format) -> Result<(), String> {
    let (id, brokers) = registered(cluster).await?;
    let all = all_partitions(cluster, Vec::new()).await?;
    let under_min_isr = under_min_isr(cluster, &all).await?.len();
    let count = |is: &dyn Fn(&MetadataPartition) -> bool| all.values().filter(|p| is(p)).count();
    let request = ApiVersionsRequest {
        client_software_name: "weir-admin".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let versions: ApiVersionsResponse = cluster.request(&request).await?;
    let features: Vec<String> = versions
        .features
        .iter()
        .filter(|one| one.level > 0)
        .map(|one| format!("{}={}", one.name, one.level))
        .collect();
    let mut view = View::new(&["NAME", "VALUE"]);
    let mut add_row = |name: &str, value: Value| view.row(vec![json!(name), value]);
    add_row("cluster id", json!(id));
    add_row("brokers", json!(brokers.iter().filter(|broker| !broker.is_fenced).count()));
    add_row("fenced brokers", json!(brokers.iter().filter(|broker| broker.is_fenced).count()));
    let controllers = quorum(cluster).await;
    if controllers.is_err() {
        add_row("active controller", json!("none responds; the other rows may be stale"));
    }
    if let Ok(Some(quorum)) = &controllers {
        let voters: Vec<i32> = quorum.current_voters.iter().map(|one| one.replica_id).collect();
        add_row("active controller", json!(quorum.leader_id));
        add_row("controllers", json!(voters));
    }
    add_row("features", json!(features));
    add_row("partitions", json!(all.len()));
    add_row("partitions without leader", json!(count(&|one| one.leader_id < 0)));
    add_row("partitions under min.insync.replicas", json!(under_min_isr));
    add_row(
        "under-replicated partitions",
        json!(count(&|one| !out_of_sync_replicas(one).is_empty())),
    );
    let is_elsewhere = |one: &MetadataPartition| {
        one.leader_id >= 0 && one.replica_nodes.first() != Some(&one.leader_id)
    };
    add_row("non-preferred leaders", json!(count(&is_elsewhere)));
    view.show(format);
    controllers.map(drop)
}

async fn brokers(cluster: &mut Cluster, format: Format) -> Result<(), String> {
    let (_, brokers) = registered(cluster).await?;
    let all = all_partitions(cluster, Vec::new()).await?;
    let (sizes, failures) = sizes::by_broker(cluster).await;
    let columns =
        ["BROKER", "ADDRESS", "RACK", "STATE", "LEADERS", "REPLICAS", "OUT-OF-SYNC", "BYTES"];
    let mut view = View::new(&columns);
    for broker in brokers {
        let id = broker.broker_id;
        let count =
            |is: &dyn Fn(&MetadataPartition) -> bool| all.values().filter(|p| is(p)).count();
        let bytes = sizes.get(&id).map(|sizes| sizes.values().sum::<i64>());
        view.row(vec![
            json!(id),
            json!(format!("{}:{}", broker.host, broker.port)),
            json!(broker.rack),
            json!(if broker.is_fenced { "fenced" } else { "unfenced" }),
            json!(count(&|one| one.leader_id == id)),
            json!(count(&|one| one.replica_nodes.contains(&id))),
            json!(count(&|one| out_of_sync_replicas(one).contains(&id))),
            json!(bytes),
        ]);
    }
    view.show(format);
    if let Some((topic, _)) =
        sizes.values().flat_map(|one| one.keys()).find(|id| !all.contains_key(id))
    {
        remark(&format!(
            "the counts omit topics that are new or hidden by the ACLs, such as {topic}"
        ));
    }
    join_failures(failures)
}

async fn partitions(
    cluster: &mut Cluster,
    topics: Vec<String>,
    only: Only,
    format: Format,
) -> Result<(), String> {
    let is_filtered = only.offline || only.under_replicated || only.under_min_isr;
    let mut metadata = cluster.metadata((!topics.is_empty()).then(|| topics.clone())).await?;
    let failed = metadata.topics.extract_if(.., |topic| topic.error_code != 0);
    let mut failures = Vec::from_iter(
        failed.map(|it| format_error(&it.name.unwrap_or_default(), it.error_code, None)),
    );
    if metadata.topics.is_empty() && !failures.is_empty() {
        return join_failures(failures);
    }
    let (mut all, mut gaps) = (partitions_of(metadata)?, Vec::new());
    if is_filtered && topics.is_empty() {
        let evidence = Evidence::gather(cluster).await?;
        gaps = match evidence.check_permissions(|_| true) {
            Ok(()) => sentences(evidence.gaps(None)),
            Err(why) => vec![why],
        };
        all = evidence.partitions;
    } else if is_filtered {
        disk_checks::remove_offline_replicas(
            &disk_checks::describe_all(cluster, false).await,
            &mut all,
        );
    }
    if only.under_min_isr {
        let few = under_min_isr(cluster, &all).await?;
        all.retain(|id, _| few.contains(id));
    }
    let is_shown = |one: &MetadataPartition| {
        (!only.under_replicated || !out_of_sync_replicas(one).is_empty())
            && (!only.offline || one.leader_id < 0)
    };
    let mut view = View::new(&["TOPIC", "PARTITION", "LEADER", "REPLICAS", "ISR", "OUT-OF-SYNC"]);
    for ((topic, index), one) in all.iter().filter(|(_, one)| is_shown(one)) {
        view.row(vec![
            json!(topic),
            json!(index),
            json!((one.leader_id >= 0).then_some(one.leader_id)),
            json!(one.replica_nodes),
            json!(one.isr_nodes),
            json!(out_of_sync_replicas(one)),
        ]);
    }
    view.show(format);
    failures.extend(gaps.iter().map(|why| format!("the list may be incomplete: {why}")));
    join_failures(failures)
}

async fn unregister(cluster: &mut Cluster, broker_id: i32) -> Result<(), String> {
    let (_, brokers) = registered(cluster).await?;
    if brokers.iter().any(|broker| broker.broker_id == broker_id && !broker.is_fenced) {
        return Err(format!(
            "broker {broker_id} is running; reassign its partitions and stop it first"
        ));
    }
    let evidence = Evidence::gather(cluster).await?;
    let has = evidence.replicas_on(broker_id);
    if has > 0 {
        return Err(format!(
            "{has} partitions are assigned to broker {broker_id}; move them first (weir cluster \
             reassign plan)"
        ));
    }
    evidence.check_drained(&[broker_id])?;
    let request = UnregisterBrokerRequest { broker_id };
    let response: UnregisterBrokerResponse = cluster.request_controller(&request).await?;
    if response.error_code != 0 {
        let what = format!("broker {broker_id}");
        return Err(format_error(&what, response.error_code, response.error_message.as_deref()));
    }
    print_line(&format!("broker {broker_id} is unregistered"));
    Ok(())
}
