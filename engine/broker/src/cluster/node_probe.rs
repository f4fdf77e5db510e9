//! Tests new connections from this broker to the other nodes, for `weir cluster health` and
//! `restart-check`.

use crate::cluster::controllers::{self, settings_by};
use crate::shard::membership::TestedConnections;
use crate::shard::shard::Shard;
use client::{probe_node, within};
use config::ClusterConfig;
use runtime::blocking::on_thread;
use runtime::clock::{self, Nanos};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use wire::messages::NodeConnection;

/// The outcome for each unfenced broker and each controller. A test that succeeded less than
/// `age_max` ago is not repeated, and a new one ends within `limit`.
pub(crate) async fn connections(
    shard: &Shard,
    limit: Duration,
    age_max: Duration,
) -> Vec<NodeConnection> {
    let Some(member) = &shard.node.config.member else { return Vec::new() };
    let deadline = clock::now() + limit;
    // The broker would notice a changed file only within the next seconds.
    for (_, files) in shard.node.config.tls_files().into_iter().filter(|(_, one)| one.is_stale()) {
        let _ = on_thread("weir-reload", limit / 8, move || files.reload()).await;
    }
    let [of_brokers, of_controllers] = &shard.membership.tested_connections;
    let (brokers, controllers) = runtime::both(
        unless_recent(of_brokers, age_max, to_brokers(shard, member, deadline)),
        unless_recent(of_controllers, age_max, to_controllers(shard, member, deadline)),
    )
    .await;
    [brokers, controllers].concat()
}

async fn unless_recent(
    last: &TestedConnections,
    age_max: Duration,
    test: impl Future<Output = Vec<NodeConnection>>,
) -> Vec<NodeConnection> {
    let started = clock::now();
    if let Some((_, links)) = last.borrow().as_ref().filter(|(at, _)| started < *at + age_max) {
        return links.clone();
    }
    let links = test.await;
    last.replace(links.iter().all(|link| link.error.is_empty()).then(|| (started, links.clone())));
    links
}

fn time_until(deadline: Nanos) -> Duration {
    Duration::from_nanos(deadline.since(clock::now()))
}

async fn to_brokers(shard: &Shard, member: &ClusterConfig, deadline: Nanos) -> Vec<NodeConnection> {
    let (image, own, mut links) = (shard.image(), shard.node.id(), Vec::new());
    for (id, broker) in image.brokers.iter().filter(|(id, one)| **id != own && !one.is_fenced) {
        let mut link = NodeConnection { from_id: own.0, to_id: id.0, ..Default::default() };
        match broker.endpoints.get(&member.listener) {
            Some((host, port)) => link.address = format!("{host}:{port}"),
            None => {
                link.error = format!("it has no listener {}", member.listener);
                link.is_rejected = true;
            }
        }
        links.push(link);
    }
    let (settings, limit) = (settings_by(shard, &member.to_brokers), time_until(deadline));
    let test = async |link| drop(probe_node(link, &settings, limit, false).await);
    runtime::all(links.iter_mut().filter(|link| !link.is_rejected).map(&test).collect()).await;
    links
}

/// The broker with the lowest id also collects the outcomes of the nodes that are only controllers.
async fn to_controllers(
    shard: &Shard,
    member: &ClusterConfig,
    deadline: Nanos,
) -> Vec<NodeConnection> {
    let (image, own) = (shard.image(), shard.node.id());
    let from_controller = shard.node.config.controller.as_ref().is_some_and(|here| !here.is_sole);
    let is_first = image.brokers.iter().all(|(id, one)| *id >= own || one.is_fenced);
    let (settings, found) = (settings_by(shard, &member.to_controllers), RefCell::new(Vec::new()));
    let test = async |address: &String| {
        let (from_id, address) = (own.0, address.clone());
        let mut link = NodeConnection {
            from_id,
            from_controller,
            to_controller: true,
            address,
            ..Default::default()
        };
        let relayed = probe_node(&mut link, &settings, time_until(deadline), is_first).await;
        found.borrow_mut().push((link, relayed));
    };
    // The list of the last discovery is tested while the current one is fetched.
    let known = Arc::clone(&shard.membership.controllers.borrow());
    let listing = async {
        let listed = within(time_until(deadline), controllers::list(shard)).await.flatten();
        let new = listed.iter().flat_map(BTreeMap::keys).filter(|address| !known.contains(address));
        runtime::all(new.map(&test).collect()).await;
        listed
    };
    let (listed, ()) =
        runtime::both(listing, runtime::all(known.iter().map(&test).collect())).await;
    let mut links = Vec::new();
    for (link, relayed) in found.take() {
        let id = listed.as_ref().map_or(Some(-1), |ids| ids.get(&link.address).copied());
        let Some(to_id) = id else { continue };
        links.push(NodeConnection { to_id, ..link });
        links.extend(relayed);
    }
    links
}
