//! Reads the throttle rates under which moves run, to find the moves that could never catch up.

use super::observation::Observation;
use super::planner_input::position;
use super::throttles::Throttles;
use crate::cluster::reassignments::without;
use crate::cluster::throttle::RATES;
use crate::config::{self, Kind};
use balancer::{Budget, Plan, Throttle};
use client::Cluster;
use std::collections::BTreeSet;

pub(super) const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// Sets each broker's throttle to the rates that it has now.
async fn read(
    cluster: &mut Cluster,
    seen: &Observation,
    model: &mut balancer::Cluster,
) -> Result<(), String> {
    for broker in model.brokers.iter_mut().filter(|one| seen.disks.contains_key(&one.id)) {
        let id = broker.id;
        let entries = config::entries(cluster, Kind::Broker, &id.to_string(), false).await?;
        let rate = |name: &str| {
            let entry = entries.iter().find(|one| one.name == name);
            let Some(text) =
                entry.and_then(|one| one.value.as_deref()).filter(|text| !text.is_empty())
            else {
                return Ok(None);
            };
            let rate = text
                .trim()
                .parse::<u64>()
                .map_err(|_| format!("broker {id} reports {name}={text:?}"));
            rate.map(|rate| i64::try_from(rate).ok().filter(|rate| *rate < i64::MAX))
        };
        broker.throttle = Throttle {
            leader: rate(RATES[0])?,
            follower: rate(RATES[1])?,
            directories: rate(DIRECTORY_RATE)?,
        };
    }
    Ok(())
}

/// Whether a plan moves a partition that is being written. No throttle can stall any other plan.
pub(super) fn can_stall(model: &balancer::Cluster, plan: &Plan) -> bool {
    let mut moved = plan
        .changes
        .iter()
        .map(|one| one.partition)
        .chain(plan.directory_moves.iter().map(|one| one.partition));
    moved.any(|at| model.partitions[at].recent_rate > 0)
}

/// Sets each broker's throttle to what new moves would get: an operator's rate, or else `rate`.
/// Without `rate`, reassignments are not throttled.
pub(super) async fn apply(
    cluster: &mut Cluster,
    seen: &Observation,
    model: &mut balancer::Cluster,
    rate: Option<u64>,
) -> Result<(), String> {
    let own = rate.map(|rate| i64::try_from(rate).unwrap_or(i64::MAX));
    if own.is_none() && model.brokers.iter().all(|one| one.directories.len() < 2) {
        return Ok(());
    }
    let throttles = Throttles::read(cluster).await?;
    read(cluster, seen, model).await?;
    for broker in &mut model.brokers {
        for (side, limit) in
            [&mut broker.throttle.leader, &mut broker.throttle.follower].into_iter().enumerate()
        {
            let theirs =
                limit.filter(|rate| !throttles.is_own_rate(side, rate.unsigned_abs(), broker.id));
            *limit = own.map(|own| theirs.unwrap_or(own));
        }
    }
    Ok(())
}

/// The positions of the moving partitions whose writes use up their throttles.
pub(super) async fn stalled(
    cluster: &mut Cluster,
    seen: &Observation,
    model: &balancer::Cluster,
) -> Result<BTreeSet<usize>, String> {
    let written = |(topic, index): &(String, i32)| {
        position(&model.partitions, topic, *index)
            .filter(|at| model.partitions[*at].recent_rate > 0)
    };
    let between = Vec::from_iter(
        seen.active_moves().filter_map(|(id, [_, adding, _])| Some((written(id)?, id, adding))),
    );
    let within = Vec::from_iter(
        seen.future_replicas().filter_map(|one| Some((written(&one.id)?, one.broker))),
    );
    let (mut stalled, mut budget) = (BTreeSet::new(), Budget::default());
    if between.is_empty() && within.is_empty() {
        return Ok(stalled);
    }
    let mut limited = balancer::Cluster { brokers: model.brokers.clone(), ..Default::default() };
    read(cluster, seen, &mut limited).await?;
    let throttles = Throttles::read(cluster).await?;
    for (at, id, adding) in between {
        let replicas = seen.partitions[id].isr_nodes.clone();
        let mut lagging = without(adding, &replicas);
        lagging.retain(|broker| throttles.is_throttled(id, *broker));
        let one = balancer::Partition { replicas, ..model.partitions[at].clone() };
        stalled.extend((!budget.admit(&limited, &one, &lagging)).then_some(at));
    }
    for (at, id) in within {
        let limit = limited
            .brokers
            .iter()
            .find(|one| one.id == id)
            .and_then(|one| one.throttle.directories);
        stalled.extend(limit.filter(|rate| *rate <= model.partitions[at].recent_rate).map(|_| at));
    }
    Ok(stalled)
}
