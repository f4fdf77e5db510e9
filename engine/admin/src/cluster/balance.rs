//! The `weir cluster balance` command, which spreads replicas evenly over the unfenced brokers and
//! can drain selected brokers.

use super::known::{all_partitions, print_note, quorum, registered};
use super::{elections, reassign, throttle};
use crate::units;
use crate::view::print_line;
use clap::Args;
use client::Cluster;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::DescribeClusterBroker;

#[derive(Args)]
pub(crate) struct Balance {
    /// Brokers to drain of all replicas, for decommissioning
    #[arg(long, value_delimiter = ',', value_name = "ID[,...]")]
    without: Vec<i32>,
    /// New replication factor (default: unchanged)
    #[arg(long)]
    replication_factor: Option<usize>,
    /// Run the reassignment and wait for it; without this flag the command is a dry run
    #[arg(long)]
    execute: bool,
    /// Limit reassignment traffic from and to each broker to this rate, such as 50MB
    #[arg(long, value_name = "BYTES/S", value_parser = units::rate)]
    throttle: Option<u64>,
}

/// Returns the brokers that may hold replicas after the reassignment.
fn target_brokers(
    brokers: &[DescribeClusterBroker],
    without: &[i32],
    shadows: &[i32],
) -> Result<Vec<i32>, String> {
    if let Some(id) = without.iter().find(|id| brokers.iter().all(|one| one.broker_id != **id)) {
        return Err(format!("broker {id} does not exist"));
    }
    // A fenced broker may only be restarting. Draining it by accident would force all its data to
    // be replicated again.
    let is_missed = |one: &&DescribeClusterBroker| {
        one.is_fenced && !without.contains(&one.broker_id) && !shadows.contains(&one.broker_id)
    };
    if let Some(away) = brokers.iter().find(is_missed) {
        let id = away.broker_id;
        return Err(format!("broker {id} is fenced; start it, or drain it with --without {id}"));
    }
    let serves = brokers.iter().filter(|one| !one.is_fenced && !without.contains(&one.broker_id));
    Ok(serves.map(|one| one.broker_id).collect())
}

/// Returns the number of replicas on each broker.
async fn replica_counts(cluster: &mut Cluster) -> Result<BTreeMap<i32, usize>, String> {
    let mut counts = BTreeMap::new();
    for one in all_partitions(cluster, Vec::new()).await?.into_values() {
        one.replica_nodes.into_iter().for_each(|id| *counts.entry(id).or_default() += 1);
    }
    Ok(counts)
}

/// Returns the fenced brokers whose replicas are all shadow replicas that a reassignment is adding.
async fn shadows(
    cluster: &mut Cluster,
    brokers: &[DescribeClusterBroker],
) -> Result<Vec<i32>, String> {
    let copied = reassign::shadow_replicas(cluster, brokers).await?;
    let copies = |id: i32| copied.values().filter(|shadows| shadows.contains(&id)).count();
    let all = replica_counts(cluster).await?.into_iter();
    Ok(all.filter(|(id, count)| copies(*id) == *count).map(|(id, _)| id).collect())
}

pub(super) async fn run(cluster: &mut Cluster, args: Balance) -> Result<(), String> {
    let (_, brokers) = registered(cluster).await?;
    let ids = target_brokers(&brokers, &args.without, &shadows(cluster, &brokers).await?)?;
    let plan = reassign::generate_plan(cluster, &ids, Vec::new(), args.replication_factor).await?;
    if !args.execute {
        print_line(&match reassign::ongoing_targets(cluster, &brokers).await?.len() {
            _ if !plan.is_empty() => "add --execute to start the reassignment".to_owned(),
            0 => "no partition needs to move".to_owned(),
            moving => format!("{moving} partitions are being reassigned; --execute waits for them"),
        });
        return Ok(());
    }
    // An interrupted run may have left reassignments in progress, and their throttles.
    let mut moves = reassign::ongoing_targets(cluster, &brokers).await?;
    let planned: BTreeSet<_> = plan.iter().map(|new| (&new.topic, new.partition)).collect();
    moves.retain(|one| !planned.contains(&(&one.topic, one.partition)));
    moves.extend(plan);
    let mut elected = Ok(());
    if !moves.is_empty() {
        reassign::execute(cluster, &moves.clone().into(), None, args.throttle).await?;
        reassign::finish_plan(cluster, &moves).await?;
        elected = elections::elect(cluster, Vec::new(), false).await;
    }
    if args.throttle.is_some() {
        let left = throttle::topics_throttled_by_plans(cluster).await?;
        if !left.is_empty() {
            print_note(&format!(
                "removing the throttles of earlier reassignments that have finished: {}",
                left.join(", ")
            ));
        }
        reassign::end_throttle(cluster, left.iter()).await?;
    }
    let counts = replica_counts(cluster).await?;
    for broker in brokers.iter().map(|one| one.broker_id) {
        print_line(&format!("broker {broker}: {} replicas", counts.get(&broker).unwrap_or(&0)));
    }
    if let Some((id, left)) = counts.iter().find(|(id, _)| args.without.contains(id)) {
        return Err(format!(
            "broker {id} still has {left} replicas and cannot be removed; `weir cluster reassign \
             verify` lists the reassignments to it, and `cancel` stops them"
        ));
    }
    let voters = quorum(cluster).await?.map_or(Vec::new(), |quorum| quorum.current_voters);
    for id in args.without.iter().filter(|id| voters.iter().any(|one| one.replica_id == **id)) {
        print_note(&format!(
            "controller {id} is still a voter; run `weir cluster remove-controller {id}` before \
             you decommission it"
        ));
    }
    elected.map_err(|why| {
        format!("the replicas have moved, but run `weir cluster elect-leaders` again: {why}")
    })
}
