//! Has every broker that serves take its part of all partitions, or has some give up theirs.

use super::known::{all_partitions, quorum, registered, tell};
use super::{elections, reassign, throttle};
use crate::admin::view::print_line;
use clap::Args;
use client::Cluster;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::DescribeClusterBroker;

#[derive(Args)]
pub(crate) struct Balance {
    /// Brokers that are to have nothing, so that they may go
    #[arg(long, value_delimiter = ',', value_name = "ID[,...]")]
    without: Vec<i32>,
    /// How many replicas each partition is to have; as many as now unless given
    #[arg(long)]
    replication_factor: Option<usize>,
    /// Do it, and wait until it is done; else only what would change is told
    #[arg(long)]
    execute: bool,
    /// Copy no more than this from and to each broker
    #[arg(long, value_name = "BYTES/S", value_parser = clap::value_parser!(u64).range(1..))]
    throttle: Option<u64>,
}

/// The brokers that are to have all.
fn takers(
    brokers: &[DescribeClusterBroker],
    without: &[i32],
    shadows: &[i32],
) -> Result<Vec<i32>, String> {
    if let Some(id) = without.iter().find(|id| brokers.iter().all(|one| one.broker_id != **id)) {
        return Err(format!("there is no broker {id}"));
    }
    // Who is only restarted would have to copy all that it has.
    let is_missed = |one: &&DescribeClusterBroker| {
        one.is_fenced && !without.contains(&one.broker_id) && !shadows.contains(&one.broker_id)
    };
    if let Some(away) = brokers.iter().find(is_missed) {
        let id = away.broker_id;
        return Err(format!("broker {id} is away: start it, or empty it with --without {id}"));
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
            _ if !plan.is_empty() => "--execute does it".to_owned(),
            0 => "nothing is to be done".to_owned(),
            moving => format!("{moving} partitions are on their way: --execute waits for them"),
        });
        return Ok(());
    }
    // A run that was interrupted has left moves, and their throttle.
    let mut moves = reassign::under_way(cluster, &brokers).await?;
    let planned: BTreeSet<_> = plan.iter().map(|new| (&new.topic, new.partition)).collect();
    moves.retain(|one| !planned.contains(&(&one.topic, one.partition)));
    moves.extend(plan);
    if !moves.is_empty() {
        reassign::execute(cluster, &moves, None, asked.throttle).await?;
        reassign::until_done(cluster, &moves).await?;
        if let Err(why) = elections::elect(cluster, Vec::new(), false).await {
            tell(&format!("not all are led by their first replica: {why}"));
        }
    }
    if asked.throttle.is_some() {
        let left = throttle::of_plans(cluster).await?;
        if !left.is_empty() {
            tell(&format!(
                "throttles of earlier moves end where nothing moves any more: {}",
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
            "broker {id} has {left} replicas still, and may not go: `weir cluster reassign verify` shows what is being copied to it, and `cancel` ends that"
        ));
    }
    let voters = quorum(cluster).await?.map_or(Vec::new(), |quorum| quorum.current_voters);
    for id in asked.without.iter().filter(|id| voters.iter().any(|one| one.replica_id == **id)) {
        tell(&format!(
            "controller {id} votes still: weir cluster remove-controller {id}, before it goes for good"
        ));
    }
    Ok(())
}
