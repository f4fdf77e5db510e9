//! Registration of brokers and controllers, and unregistration of brokers (KIP-631, KIP-919).

use crate::controller::{Controller, Heard};
use crate::partition_change::Change;
use model::{ErrorCode, TopicId};
use std::collections::BTreeSet;
use wire::messages::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, ControllerRegistrationRequest,
    ControllerRegistrationResponse, RegisteredFeature, RegisteredListener, UnregisterBrokerRequest,
    UnregisterBrokerResponse,
};
use wire::metadata_records::{
    Endpoint, MetadataRecord, RegisterBrokerRecord, RegisterControllerRecord, SupportedFeature,
    UnregisterBrokerRecord,
};

/// Ids below it mean something else than a directory.
const FIRST_ID: TopicId = TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 100]);

fn endpoints(listeners: &[RegisteredListener]) -> Vec<Endpoint> {
    let endpoint = |at: &RegisteredListener| Endpoint {
        name: at.name.clone(),
        host: at.host.clone(),
        port: at.port,
        security_protocol: at.security_protocol,
    };
    listeners.iter().map(endpoint).collect()
}

fn features(claimed: &[RegisteredFeature]) -> Vec<SupportedFeature> {
    let feature = |one: &RegisteredFeature| SupportedFeature {
        name: one.name.clone(),
        min_supported_version: one.min_supported_version,
        max_supported_version: one.max_supported_version,
    };
    claimed.iter().map(feature).collect()
}

impl Controller {
    /// A controller begins: those of Apache Kafka tell by this where all are.
    pub fn register_controller(
        &mut self,
        asked: &ControllerRegistrationRequest,
    ) -> ControllerRegistrationResponse {
        let record = RegisterControllerRecord {
            controller_id: asked.controller_id,
            incarnation_id: asked.incarnation_id,
            zk_migration_ready: asked.zk_migration_ready,
            end_points: endpoints(&asked.listeners),
            features: features(&asked.features),
        };
        if self.state.controllers.get(&asked.controller_id) != Some(&record) {
            self.write([MetadataRecord::RegisterControllerRecord(record)]);
        }
        ControllerRegistrationResponse::default()
    }

    /// A broker begins.
    pub fn register(
        &mut self,
        asked: &BrokerRegistrationRequest,
        cluster_id: &str,
    ) -> BrokerRegistrationResponse {
        if let Err(error) = self.check_registration(asked, cluster_id) {
            return BrokerRegistrationResponse { error_code: error.code(), ..Default::default() };
        }
        let id = asked.broker_id;
        let known = self.state.brokers.get(&id).cloned();
        let same = known.as_ref().filter(|known| known.incarnation_id == asked.incarnation_id);
        let broker_epoch = same.map_or(self.end(), |same| same.broker_epoch);
        let record = RegisterBrokerRecord {
            broker_id: id,
            incarnation_id: asked.incarnation_id,
            broker_epoch,
            end_points: endpoints(&asked.listeners),
            features: features(&asked.features),
            rack: asked.rack.clone(),
            fenced: same.is_none_or(|same| same.fenced),
            log_dirs: asked.log_dirs.clone(),
            ..Default::default()
        };
        self.write([MetadataRecord::RegisterBrokerRecord(record)]);
        if let Some(known) = known.filter(|known| known.incarnation_id != asked.incarnation_id) {
            // It leads in no epoch in which it did before, and counts as one that has what it had only if it says so.
            let is_clean = asked.previous_broker_epoch == known.broker_epoch;
            self.change_partitions(|me, partition| {
                let lost_on = (!is_clean || !me.holds(partition, id)).then_some(id);
                let has = partition.replicas.contains(&id);
                has.then(|| Change { lost_on, ..Change::without(partition, id) })
            });
        }
        self.heard.insert(
            id,
            Heard { until_ms: self.now_ms + self.defaults.session_ms, ..Heard::default() },
        );
        BrokerRegistrationResponse { broker_epoch, ..Default::default() }
    }

    fn check_registration(
        &self,
        asked: &BrokerRegistrationRequest,
        cluster_id: &str,
    ) -> Result<(), ErrorCode> {
        if asked.cluster_id != cluster_id {
            return Err(ErrorCode::InconsistentClusterId);
        }
        let heard = self.heard.get(&asked.broker_id);
        let is_heard = heard.is_some_and(|heard| self.now_ms < heard.lives_until_ms);
        // The only controller has just begun in the very process that asks.
        let is_beside = self.state.controllers.keys().eq([&asked.broker_id]);
        let has_moved =
            |known: &RegisterBrokerRecord| known.end_points != endpoints(&asked.listeners);
        if let Some(known) = self.state.brokers.get(&asked.broker_id)
            && known.incarnation_id != asked.incarnation_id
            && !known.fenced
            // With the directories of one that is silent it is that one, started again. Else it is another, or a copy of its disk.
            && (known.log_dirs != asked.log_dirs
                || is_heard
                || !is_beside && has_moved(known) && self.now_ms < self.hears_all_at_ms)
        {
            return Err(ErrorCode::DuplicateBrokerRegistration);
        }
        let dirs: BTreeSet<_> = asked.log_dirs.iter().collect();
        let others = self.state.brokers.values().filter(|one| one.broker_id != asked.broker_id);
        let mut theirs = others.flat_map(|other| &other.log_dirs);
        let are_dirs = !dirs.is_empty()
            && dirs.len() == asked.log_dirs.len()
            && dirs.iter().all(|id| **id >= FIRST_ID);
        if !are_dirs || theirs.any(|id| dirs.contains(id)) || asked.is_migrating_zk_broker {
            return Err(ErrorCode::InvalidRegistration);
        }
        let can = |(name, level): (&String, &i16)| {
            let claimed = asked.features.iter().find(|one| one.name == *name);
            claimed.is_some_and(|one| {
                (one.min_supported_version..=one.max_supported_version).contains(level)
            })
        };
        match self.state.features.iter().all(can) {
            true => Ok(()),
            false => Err(ErrorCode::UnsupportedVersion),
        }
    }

    /// A broker is gone for good.
    pub fn unregister(&mut self, asked: &UnregisterBrokerRequest) -> UnregisterBrokerResponse {
        let id = asked.broker_id;
        let Some(known) = self.state.brokers.get(&id) else {
            return UnregisterBrokerResponse {
                error_code: ErrorCode::BrokerIdNotRegistered.code(),
                error_message: Some(format!("broker {id} does not exist")),
                ..Default::default()
            };
        };
        if self.is_standalone {
            return UnregisterBrokerResponse {
                error_code: ErrorCode::InvalidRequest.code(),
                error_message: Some("a standalone broker cannot be unregistered".to_owned()),
                ..Default::default()
            };
        }
        let record = UnregisterBrokerRecord { broker_id: id, broker_epoch: known.broker_epoch };
        self.write([MetadataRecord::UnregisterBrokerRecord(record)]);
        self.change_partitions(|_, partition| {
            let has = partition.replicas.contains(&id);
            has.then(|| Change { lost_on: Some(id), ..Change::without(partition, id) })
        });
        self.heard.remove(&id);
        UnregisterBrokerResponse::default()
    }
}
