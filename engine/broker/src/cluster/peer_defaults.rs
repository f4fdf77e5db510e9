//! Learns the other brokers' static defaults of the settings that delete records.
//!
//! A broker is asked once for each of its registrations. The file `peer-defaults` keeps the values
//! while it is down. Those of a broker that was in the cluster before this one outlast its removal,
//! because its records stay, until this broker's own configuration changes.

use crate::cluster::peers;
use crate::cluster::registration::dirs;
use crate::shard::shard::Shard;
use crate::shard::shared_defaults::PeerDefaults;
use config::logging::warning;
use metadata::alterations::RESOURCE_BROKER;
use metadata::deletion_rules::{WEIR_VERSION, broker_names, defaults_of, keeping_more};
use metadata::effective_config::{SettingValues, Source};
use model::BrokerId;
use runtime::timer;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::notes::{self, PEER_DEFAULTS};
use wire::messages::{DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse};

/// The backoff after a broker has not responded.
const RETRY: Duration = Duration::from_millis(500);
const DESCRIBE_CONFIGS_VERSION: i16 = 4;

/// The content of the file.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Known {
    own: SettingValues,
    peers: BTreeMap<i32, Peer>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Peer {
    /// Whether it had registered before this broker when it was first asked.
    is_senior: bool,
    is_weir: bool,
    defaults: SettingValues,
}

/// The epochs of the registered brokers, and whether each is fenced.
fn registrations(shard: &Shard) -> BTreeMap<BrokerId, (i64, bool)> {
    shard.image().brokers.iter().map(|(id, one)| (*id, (one.epoch, one.is_fenced))).collect()
}

/// Runs on shard 0.
pub(crate) async fn follow(shard: Rc<Shard>) {
    let mut stored = Known::default();
    for dir in dirs(&shard) {
        let text = notes::noted(&[dir], PEER_DEFAULTS).await.ok().flatten();
        stored = text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or(stored);
    }
    let (me, own) = (shard.node.id(), defaults_of(&shard.node.config.set));
    let (mut known, mut asked) = (Known { own, ..stored.clone() }, BTreeMap::new());
    if known.own != stored.own {
        known.peers.retain(|id, _| shard.image().brokers.contains_key(&BrokerId(*id)));
    }
    while !shard.is_stopping() {
        let brokers = registrations(&shard);
        let is_senior = |epoch: i64| brokers.get(&me).is_none_or(|(own, _)| epoch < *own);
        let running = brokers.iter().filter(|(id, (_, is_fenced))| **id != me && !is_fenced);
        let running = Vec::from_iter(running.map(|(id, (epoch, _))| (*id, *epoch)));
        let responses = RefCell::new(Vec::new());
        let ask_one = async |(id, epoch): (BrokerId, i64)| {
            let defaults = ask(&shard, id).await;
            responses.borrow_mut().extend(defaults.map(|defaults| (id, epoch, defaults)));
        };
        let new = running.iter().copied().filter(|(id, epoch)| asked.get(id) != Some(epoch));
        runtime::all(new.map(&ask_one).collect()).await;
        for (id, epoch, (is_weir, defaults)) in responses.take() {
            let is_senior = known.peers.get(&id.0).map_or(is_senior(epoch), |it| it.is_senior);
            known.peers.insert(id.0, Peer { is_senior, is_weir, defaults });
            asked.insert(id, epoch);
        }
        known.peers.retain(|id, peer| peer.is_senior || brokers.contains_key(&BrokerId(*id)));
        let is_known =
            |(id, epoch): &(BrokerId, i64)| known.peers.contains_key(&id.0) || !is_senior(*epoch);
        publish(&shard, &known, running.iter().all(is_known));
        let text = serde_json::to_string(&known).expect("the keys are numbers and texts");
        if known != stored && notes::put(&dirs(&shard), PEER_DEFAULTS, &text).await.is_ok() {
            stored = known.clone();
        }
        let is_done = running.iter().all(|(id, epoch)| asked.get(id) == Some(epoch));
        let is_same = || {
            let image = shard.image();
            let now = image.brokers.iter().map(|(id, one)| (*id, (one.epoch, one.is_fenced)));
            now.eq(brokers.iter().map(|(id, state)| (*id, *state)))
        };
        let has_changed = shard.membership.changed.until(|| (!is_same()).then_some(()));
        timer::before((!is_done).then(|| runtime::clock::now() + RETRY), has_changed).await;
    }
}

/// Returns whether a broker is Weir, and its static defaults, if it responds. They are empty if it
/// refuses to show them.
async fn ask(shard: &Shard, id: BrokerId) -> Option<(bool, SettingValues)> {
    let resource = DescribeConfigsResource {
        resource_type: RESOURCE_BROKER,
        resource_name: id.to_string(),
        configuration_keys: Some(broker_names().map(str::to_owned).collect()),
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let response: DescribeConfigsResponse =
        peers::send(shard, id, &request, DESCRIBE_CONFIGS_VERSION).await.ok()?;
    let result = response.results.into_iter().next()?;
    if result.error_code != 0 {
        warning!(
            "Cannot compare this broker's default retention with another broker's; allow the \
             brokers' principal DescribeConfigs on the cluster.",
            broker = id
        );
        return Some((false, SettingValues::new()));
    }
    let is_weir = result.configs.iter().any(|entry| entry.name == WEIR_VERSION);
    let values = result.configs.into_iter().flat_map(|entry| {
        let synonyms = entry.synonyms.into_iter().map(|it| (it.source, it.name, it.value));
        synonyms.chain([(entry.config_source, entry.name, entry.value)])
    });
    let set = values.filter(|(source, ..)| *source == Source::Broker.code());
    Some((is_weir, defaults_of(&set.filter_map(|(_, name, value)| Some((name, value?))).collect())))
}

fn publish(shard: &Shard, known: &Known, is_complete: bool) {
    let (mut next, me) = (PeerDefaults { is_complete, ..PeerDefaults::default() }, shard.node.id());
    // A broker that has not responded may be Kafka, and may never respond.
    next.has_kafka = !is_complete;
    for (id, peer) in &known.peers {
        next.has_kafka |= !peer.is_weir && shard.image().brokers.contains_key(&BrokerId(*id));
        for (name, other) in &peer.defaults {
            let Some(own) = known.own.get(name) else { continue };
            if let Some(value) = keeping_more(name, next.values.get(name).unwrap_or(own), other) {
                next.values.insert(name.clone(), value);
                let text = format!("broker {me} has {name}={own}, and broker {id} has {other}");
                next.conflicts.insert(name.clone(), text);
            }
        }
    }
    let before = shard.node.conflicting_defaults(&shard.image());
    shard.node.peer_defaults.set(next);
    for conflict in shard.node.conflicting_defaults(&shard.image()) {
        if !before.contains(&conflict) {
            warning!(
                "A default of this broker would delete more than another broker's, so it deletes \
                 only what both would. Give all brokers the same value.",
                conflict = conflict
            );
        }
    }
}
