//! Holds back what a plan copies (KIP-73): two rates of brokers, and whose replicas they hold for.

use super::known::{all_partitions, registered, tell};
use super::spread::Placed;
use crate::config::{self, Kind};
use client::Cluster;
use model::limits::STRING_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};

const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Holds back what is copied because of the plan, beside what is held back already. `before`: who has it now.
///
/// # Errors
/// The cluster's.
pub(super) async fn begin<'p>(
    cluster: &mut Cluster,
    before: &'p [Placed],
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
    let held = held_of(cluster, topics.keys().map(|topic| (*topic).to_owned()).collect()).await?;
    let change = |(topic, lists): (&'p str, [BTreeSet<String>; 2])| {
        let both = REPLICAS.into_iter().zip(lists).zip(&held).map(|((name, list), held)| {
            let before = held.get(topic).map_or("", String::as_str);
            let value = with(before, list);
            if value == "*" && before != value {
                tell(&format!(
                    "{topic}: too many replicas move to list them, so the command sets {name}=*; \
                     if it is interrupted, unset that value after the reassignment"
                ));
            }
            config::set(name, &value)
        });
        (topic, both.collect())
    };
    config::alter_topics(cluster, topics.into_iter().map(change).collect()).await
}

/// For each of `REPLICAS`: those of these topics that have such a list, and the list.
async fn held_of(
    cluster: &mut Cluster,
    topics: BTreeSet<String>,
) -> Result<[BTreeMap<String, String>; 2], String> {
    let mut held = [BTreeMap::new(), BTreeMap::new()];
    for (lists, name) in held.iter_mut().zip(REPLICAS) {
        *lists = config::of_topics(cluster, topics.clone(), name).await?;
        lists.retain(|_, list| !list.trim().is_empty());
    }
    Ok(held)
}

/// A list of replicas with more of them. `*` are all, and stands for a list that is too long for a setting.
fn with(list: &str, mut more: BTreeSet<String>) -> String {
    if list.trim() == "*" {
        return list.to_owned();
    }
    let before = list.split(',').map(str::trim).filter(|one| !one.is_empty());
    more.extend(before.map(str::to_owned));
    let list = more.into_iter().collect::<Vec<_>>().join(",");
    if list.len() > STRING_BYTES_MAX { "*".to_owned() } else { list }
}

async fn live(cluster: &mut Cluster) -> Result<BTreeSet<i32>, String> {
    let (_, brokers) = registered(cluster).await?;
    Ok(brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id).collect())
}

/// The topics of which single replicas are held back, as a plan has them be. `*` may be somebody's own wish.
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
    let held = held_of(cluster, all).await?;
    let held: BTreeSet<&String> = held.iter().flat_map(BTreeMap::keys).collect();
    let (ending, elsewhere): (Vec<_>, Vec<_>) =
        held.into_iter().partition(|topic| topics.contains(*topic));
    let ends = ending.into_iter().map(|topic| (topic.as_str(), REPLICAS.map(config::unset).into()));
    config::alter_topics(cluster, ends.collect()).await?;
    if !elsewhere.is_empty() {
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

    #[test]
    fn more_replicas_than_a_setting_can_name_are_all_of_the_topic() {
        let of = |count: i32| with("", (0..count).map(|n| format!("{}:1", 1_000 + n)).collect());
        assert_eq!(of(4_681).len(), STRING_BYTES_MAX - 1);
        assert_eq!(of(4_682), "*");
    }
}
