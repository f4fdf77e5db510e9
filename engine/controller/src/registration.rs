//! Registration of brokers and controllers, and unregistration of brokers (KIP-631, KIP-919).

use crate::controller::{BrokerSession, Controller};
use crate::doubts::{Doubts, Loss};
use crate::partition_change::Change;
use metadata::features::METADATA_VERSION;
use model::{DirectoryId, ErrorCode};
use std::collections::BTreeSet;
use wire::messages::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, ControllerRegistrationRequest,
    ControllerRegistrationResponse, RegisteredFeature, RegisteredListener, UnregisterBrokerRequest,
    UnregisterBrokerResponse, UnregisterControllerResponse,
};
use wire::metadata_records::{
    Endpoint, LOST, MetadataRecord, RegisterBrokerRecord, RegisterControllerRecord,
    SupportedFeature, UnregisterBrokerRecord, UnregisterControllerRecord,
};

/// The lowest valid directory id. Lower ids are reserved.
const FIRST_ID: DirectoryId = DirectoryId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 100]);

/// The lowest `metadata.version` whose nodes can read an `UnregisterControllerRecord`.
const UNREGISTERS_CONTROLLERS_SINCE: i16 = 33;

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
    /// Handles ControllerRegistration. Apache Kafka's controllers learn each other's endpoints from
    /// these records.
    pub fn register_controller(
        &mut self,
        request: &ControllerRegistrationRequest,
    ) -> ControllerRegistrationResponse {
        let record = RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            zk_migration_ready: request.zk_migration_ready,
            end_points: endpoints(&request.listeners),
            features: features(&request.features),
        };
        if self.state.controllers.get(&request.controller_id) != Some(&record) {
            self.write([MetadataRecord::RegisterControllerRecord(record)]);
        }
        ControllerRegistrationResponse::default()
    }

    /// Handles BrokerRegistration. A new incarnation gets a new broker epoch and starts fenced.
    pub fn register(
        &mut self,
        request: &BrokerRegistrationRequest,
        cluster_id: &str,
    ) -> BrokerRegistrationResponse {
        if let Err(error) = self.check_registration(request, cluster_id) {
            return BrokerRegistrationResponse { error_code: error.code(), ..Default::default() };
        }
        let id = request.broker_id;
        let known = self.state.brokers.get(&id).cloned();
        let same = known.as_ref().filter(|known| known.incarnation_id == request.incarnation_id);
        let broker_epoch = same.map_or(self.end(), |same| same.broker_epoch);
        let record = RegisterBrokerRecord {
            broker_id: id,
            incarnation_id: request.incarnation_id,
            broker_epoch,
            end_points: endpoints(&request.listeners),
            features: features(&request.features),
            rack: request.rack.clone(),
            fenced: same.is_none_or(|same| same.fenced),
            log_dirs: request.log_dirs.clone(),
            ..Default::default()
        };
        self.write([MetadataRecord::RegisterBrokerRecord(record)]);
        if let Some(known) = known.filter(|known| known.incarnation_id != request.incarnation_id) {
            // A restarted broker leaves every ISR, so it never leads in one of its earlier epochs.
            // A replica stays eligible only if it has lost nothing, and its directory is still there.
            let doubts = Doubts::of(request, known.broker_epoch);
            // A replica in the directory `LOST` may only have been on a full disk.
            let has_same_dirs = known.log_dirs == request.log_dirs;
            self.log_reports.remove(&id);
            self.change_partitions(|me, partition| {
                let place = partition.replicas.iter().position(|replica| *replica == id)?;
                let is_there = me.holds(partition, id)
                    || has_same_dirs && partition.directories.get(place) == Some(&LOST);
                let loss = if is_there { doubts.loss_of(partition) } else { Loss::Anything };
                let (lost_on, is_unsure) =
                    ((loss > Loss::Nothing).then_some(id), loss == Loss::LastWrite);
                Some(Change { lost_on, is_unsure, ..Change::without(partition, id) })
            });
            self.doubts.insert(id, (broker_epoch, doubts));
        }
        self.sessions.insert(
            id,
            BrokerSession {
                until_ms: self.now_ms + self.defaults.session_ms,
                ..BrokerSession::default()
            },
        );
        BrokerRegistrationResponse { broker_epoch, ..Default::default() }
    }

    fn check_registration(
        &self,
        request: &BrokerRegistrationRequest,
        cluster_id: &str,
    ) -> Result<(), ErrorCode> {
        if request.cluster_id != cluster_id {
            return Err(ErrorCode::InconsistentClusterId);
        }
        let received = self.sessions.get(&request.broker_id);
        let is_heard =
            received.is_some_and(|received| self.now_ms < received.presumed_alive_until_ms);
        // The broker shares its process with the only controller, so its previous incarnation has
        // exited.
        let is_only_controller = self.state.controllers.keys().eq([&request.broker_id]);
        let has_moved =
            |known: &RegisterBrokerRecord| known.end_points != endpoints(&request.listeners);
        if let Some(known) = self.state.brokers.get(&request.broker_id)
            && known.incarnation_id != request.incarnation_id
            && !known.fenced
            // The same directories as a broker without recent heartbeats indicate a restart.
            // Otherwise this is another broker, or a clone of the disk.
            && (known.log_dirs != request.log_dirs
                || is_heard
                || !is_only_controller && has_moved(known) && self.now_ms < self.heartbeats_expected_by_ms)
        {
            return Err(ErrorCode::DuplicateBrokerRegistration);
        }
        let dirs: BTreeSet<_> = request.log_dirs.iter().collect();
        let others = self.state.brokers.values().filter(|one| one.broker_id != request.broker_id);
        let mut theirs = others.flat_map(|other| &other.log_dirs);
        let are_dirs = !dirs.is_empty()
            && dirs.len() == request.log_dirs.len()
            && dirs.iter().all(|id| **id >= FIRST_ID);
        if !are_dirs || theirs.any(|id| dirs.contains(id)) || request.is_migrating_zk_broker {
            return Err(ErrorCode::InvalidRegistration);
        }
        let can = |(name, level): (&String, &i16)| {
            let claimed = request.features.iter().find(|one| one.name == *name);
            claimed.is_some_and(|one| {
                (one.min_supported_version..=one.max_supported_version).contains(level)
            })
        };
        match self.state.features.iter().all(can) {
            true => Ok(()),
            false => Err(ErrorCode::UnsupportedVersion),
        }
    }

    /// Handles UnregisterController. `active` is the id of this controller.
    pub fn unregister_controller(
        &mut self,
        id: i32,
        active: Option<i32>,
    ) -> UnregisterControllerResponse {
        let level = self.state.features.get(METADATA_VERSION).copied().unwrap_or(0);
        let (error, why) = if !self.is_standalone && level < UNREGISTERS_CONTROLLERS_SINCE {
            let why = format!(
                "{METADATA_VERSION} is {level}; raise it to {UNREGISTERS_CONTROLLERS_SINCE} (4.4) first"
            );
            (ErrorCode::UnsupportedVersion, why)
        } else if active == Some(id) {
            (
                ErrorCode::InvalidRequest,
                format!("controller {id} is active, so it stays registered"),
            )
        } else if !self.state.controllers.contains_key(&id) {
            (ErrorCode::ControllerIdNotRegistered, format!("controller {id} is not registered"))
        } else {
            let record = UnregisterControllerRecord { controller_id: id };
            self.write([MetadataRecord::UnregisterControllerRecord(record)]);
            return UnregisterControllerResponse::default();
        };
        UnregisterControllerResponse {
            error_code: error.code(),
            error_message: Some(why),
            ..Default::default()
        }
    }

    /// Handles UnregisterBroker, which removes a broker permanently.
    pub fn unregister(&mut self, request: &UnregisterBrokerRequest) -> UnregisterBrokerResponse {
        let id = request.broker_id;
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
        self.sessions.remove(&id);
        self.log_reports.remove(&id);
        UnregisterBrokerResponse::default()
    }
}
