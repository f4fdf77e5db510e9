//! Holds back what a plan copies (KIP-73): two rates of brokers, and whose replicas they hold for.

use super::known::{all_partitions, registered};
use super::spread::Placed;
use crate::admin::config::{self, Kind};
use client::Cluster;
use std::collections::{BTreeMap, BTreeSet};

const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Holds back what is copied because of the plan, beside what is held back already. `before`: who has it now.
///
/// # Errors
/// The cluster's.
pub(super) async fn begin(
    cluster: &mut Cluster,
    before: &[Placed],
    plan: &[Placed],
    rate: u64,
) -> Result<(), String> {
    let mut brokers: BTreeSet<i32> = BTreeSet::new();
    let mut topics: BTreeMap<&str, [BTreeSet<String>; 2]> = BTreeMap::new();
    for (before, after) in before.iter().zip(plan) {
        let new: Vec<i32> =
            after.replicas.iter().filter(|id| !before.replicas.contains(id)).copied().collect();
        if new.is_empty() {
            continue;
        }
        let named = |id: &i32| format!("{}:{id}", before.partition);
        let [from, to] = topics.entry(&before.topic).or_default();
        from.extend(before.replicas.iter().map(named));
        to.extend(new.iter().map(named));
        brokers.extend(before.replicas.iter().chain(&new));
    }
    // One that is away copies nothing, and could not be told.
    for broker in live(cluster).await?.intersection(&brokers) {
        let rates = RATES.map(|name| config::set(name, &rate.to_string()));
        config::alter(cluster, Kind::Broker, &broker.to_string(), rates.into(), false).await?;
    }
    for (topic, lists) in topics {
        let set = config::own_settings(cluster, topic).await?;
        let changes = REPLICAS.into_iter().zip(lists).map(|(name, list)| {
            let value = with(set.get(name).map_or("", String::as_str), list);
            config::set(name, &value)
        });
        config::alter(cluster, Kind::Topic, topic, changes.collect(), false).await?;
    }
    Ok(())
}

/// A list of replicas with more of them. `*` are all.
fn with(list: &str, mut more: BTreeSet<String>) -> String {
    if list.trim() == "*" {
        return list.to_owned();
    }
    let before = list.split(',').map(str::trim).filter(|one| !one.is_empty());
    more.extend(before.map(str::to_owned));
    more.into_iter().collect::<Vec<_>>().join(",")
}

async fn live(cluster: &mut Cluster) -> Result<BTreeSet<i32>, String> {
    let (_, brokers) = registered(cluster).await?;
    Ok(brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id).collect())
}

/// The topics of which single replicas are held back, as a plan has them be. `*` is somebody's own wish.
///
/// # Errors
/// The cluster's.
pub(super) async fn of_plans(cluster: &mut Cluster) -> Result<Vec<String>, String> {
    let all = all_partitions(cluster, Vec::new()).await?.into_keys().map(|(topic, _)| topic);
    let lists = config::of_topics(cluster, all.collect(), REPLICAS[1]).await?.into_iter();
    Ok(lists
        .filter(|(_, list)| !["", "*"].contains(&list.trim()))
        .map(|(topic, _)| topic)
        .collect())
}

/// Nothing of these topics is held back any more, and brokers have no rate once that holds for none.
///
/// # Errors
/// The cluster's.
pub(super) async fn end(cluster: &mut Cluster, topics: &BTreeSet<String>) -> Result<(), String> {
    if topics.is_empty() {
        return Ok(());
    }
    let all: BTreeSet<String> =
        all_partitions(cluster, Vec::new()).await?.into_keys().map(|(topic, _)| topic).collect();
    let mut holds_elsewhere = false;
    for topic in all {
        let set = config::own_settings(cluster, &topic).await?;
        let held: Vec<&str> = REPLICAS.into_iter().filter(|name| set.contains_key(*name)).collect();
        if !topics.contains(&topic) {
            holds_elsewhere |= !held.is_empty();
        } else if !held.is_empty() {
            let ends = held.into_iter().map(config::unset).collect();
            config::alter(cluster, Kind::Topic, &topic, ends, false).await?;
        }
    }
    if holds_elsewhere {
        return Ok(());
    }
    for broker in live(cluster).await? {
        let id = broker.to_string();
        let set = config::set_on_broker(cluster, &id).await?;
        let ends: Vec<_> =
            RATES.into_iter().filter(|name| set.contains(*name)).map(config::unset).collect();
        if !ends.is_empty() {
            config::alter(cluster, Kind::Broker, &id, ends, false).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_plan_leaves_what_the_first_holds_back() {
        let more = |list: &[&str]| list.iter().map(|one| (*one).to_owned()).collect();
        assert_eq!(with("", more(&["0:1"])), "0:1");
        assert_eq!(with("0:1, 3:2", more(&["0:1", "1:2"])), "0:1,1:2,3:2");
        assert_eq!(with("*", more(&["0:1"])), "*");
    }
}
