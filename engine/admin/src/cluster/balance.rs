//! Has every broker that serves take its part of all partitions, or has some give up theirs.

use super::known::{all_partitions, quorum, registered, tell};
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

/// The brokers that are to have all.
fn takers(
    brokers: &[DescribeClusterBroker],
    without: &[i32],
    shadows: &[i32],
) -> Result<Vec<i32>, String> {
    if let Some(id) = without.iter().find(|id| brokers.iter().all(|one| one.broker_id != **id)) {
        return Err(format!("broker {id} does not exist"));
    }
    // Who is only restarted would have to copy all that it has.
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

/// Replicas of each broker.
async fn counts(cluster: &mut Cluster) -> Result<BTreeMap<i32, usize>, String> {
    let mut counts = BTreeMap::new();
    for one in all_partitions(cluster, Vec::new()).await?.into_values() {
        one.replica_nodes.into_iter().for_each(|id| *counts.entry(id).or_default() += 1);
    }
    Ok(counts)
}

/// Brokers that are fenced and have nothing but what they were to copy.
async fn shadows(
    cluster: &mut Cluster,
    brokers: &[DescribeClusterBroker],
) -> Result<Vec<i32>, String> {
    let copied = reassign::to_shadows(cluster, brokers).await?;
    let copies = |id: i32| copied.values().filter(|shadows| shadows.contains(&id)).count();
    let all = counts(cluster).await?.into_iter();
    Ok(all.filter(|(id, count)| copies(*id) == *count).map(|(id, _)| id).collect())
}

pub(super) async fn run(cluster: &mut Cluster, asked: Balance) -> Result<(), String> {
    let (_, brokers) = registered(cluster).await?;
    let ids = takers(&brokers, &asked.without, &shadows(cluster, &brokers).await?)?;
    let plan = reassign::work_out(cluster, &ids, Vec::new(), asked.replication_factor).await?;
    if !asked.execute {
        print_line(&match reassign::under_way(cluster, &brokers).await?.len() {
            _ if !plan.is_empty() => "add --execute to start the reassignment".to_owned(),
            0 => "no partition needs to move".to_owned(),
            moving => format!("{moving} partitions are being reassigned; --execute waits for them"),
        });
        return Ok(());
    }
    // A run that was interrupted has left moves, and their throttle.
    let mut moves = reassign::under_way(cluster, &brokers).await?;
    let planned: BTreeSet<_> = plan.iter().map(|new| (&new.topic, new.partition)).collect();
    moves.retain(|one| !planned.contains(&(&one.topic, one.partition)));
    moves.extend(plan);
    let mut elected = Ok(());
    if !moves.is_empty() {
        reassign::execute(cluster, &moves, None, asked.throttle).await?;
        reassign::until_done(cluster, &moves).await?;
        elected = elections::elect(cluster, Vec::new(), false).await;
    }
    if asked.throttle.is_some() {
        let left = throttle::of_plans(cluster).await?;
        if !left.is_empty() {
            tell(&format!(
                "removing the throttles of earlier reassignments that have finished: {}",
                left.join(", ")
            ));
        }
        reassign::end_throttle(cluster, left.iter()).await?;
    }
    let counts = counts(cluster).await?;
    for broker in brokers.iter().map(|one| one.broker_id) {
        print_line(&format!("broker {broker}: {} replicas", counts.get(&broker).unwrap_or(&0)));
    }
    if let Some((id, left)) = counts.iter().find(|(id, _)| asked.without.contains(id)) {
        return Err(format!(
            "broker {id} still has {left} replicas and cannot be removed; `weir cluster reassign \
             verify` lists the reassignments to it, and `cancel` stops them"
        ));
    }
    let voters = quorum(cluster).await?.map_or(Vec::new(), |quorum| quorum.current_voters);
    for id in asked.without.iter().filter(|id| voters.iter().any(|one| one.replica_id == **id)) {
        tell(&format!(
            "controller {id} is still a voter; run `weir cluster remove-controller {id}` before \
             you decommission it"
        ));
    }
    elected.map_err(|why| {
        format!("the replicas have moved, but run `weir cluster elect-leaders` again: {why}")
    })
}
