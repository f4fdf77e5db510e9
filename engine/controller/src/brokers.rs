//! Broker liveness: heartbeats, fencing and controlled shutdown (KIP-631).

use crate::controller::{Controller, LogReports};
use crate::events::EventKind;
use crate::partition_change::Change;
use model::{ErrorCode, log_event};
use wire::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, ReplicaLog,
};
use wire::metadata_records::{
    BrokerRegistrationChangeRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord,
};

/// The size of a producer id block, as in Kafka.
const PRODUCER_ID_BLOCK_SIZE: i32 = 1000;

impl Controller {
    /// Records the logs in a heartbeat, and holds the elections that have waited for it.
    fn on_log_reports(&mut self, request: &BrokerHeartbeatRequest) {
        let BrokerHeartbeatRequest { broker_id, reports_logs, has_crashed, is_unsure, .. } =
            *request;
        let before = self.log_reports.remove(&broker_id);
        let timed = |log: &ReplicaLog| {
            let id = (log.topic_id, log.partition_index);
            let known = before.as_ref().and_then(|before| before.logs.get(&id));
            let known = known.filter(|(known, _)| known.leader_epoch == log.leader_epoch);
            (id, (log.clone(), known.map_or(self.now_ms, |(_, ms)| *ms)))
        };
        let since_ms = before.as_ref().map_or(self.now_ms, |before| before.since_ms);
        let logs = request.logs.iter().map(timed).collect();
        self.log_reports
            .insert(broker_id, LogReports { since_ms, reports_logs, has_crashed, is_unsure, logs });
        if before.is_none() {
            return self.change_partitions(|_, one| (one.leader < 0).then(Change::default));
        }
        for log in &request.logs {
            let topic = self.state.topics.get(&log.topic_id);
            let partition = topic.and_then(|topic| topic.partitions.get(&log.partition_index));
            let offline = partition.filter(|partition| partition.leader < 0);
            self.write(offline.and_then(|one| self.change_record(one, Change::default())));
        }
    }

    /// Checks that a request's broker epoch matches the broker's registration.
    pub(crate) fn check_epoch(&self, id: i32, epoch: i64) -> Result<(), ErrorCode> {
        match self.state.brokers.get(&id).is_some_and(|known| known.broker_epoch == epoch) {
            true => Ok(()),
            false => Err(ErrorCode::StaleBrokerEpoch),
        }
    }

    fn change_broker(&mut self, id: i32, change: BrokerRegistrationChangeRecord) {
        let broker_epoch = self.state.brokers[&id].broker_epoch;
        let record = BrokerRegistrationChangeRecord { broker_id: id, broker_epoch, ..change };
        self.write([MetadataRecord::BrokerRegistrationChangeRecord(record)]);
    }

    /// Removes a broker from every ISR, and elects other leaders for its partitions where possible.
    fn remove_from_isrs(&mut self, id: i32) {
        self.change_partitions(|_, partition| {
            let has = partition.isr.contains(&id) || partition.leader == id;
            has.then(|| Change::without(partition, id))
        });
    }

    fn fence(&mut self, id: i32, kind: EventKind, reason: &str) {
        self.events.push(kind, log_event!("Fenced a broker.", broker = id, reason = reason));
        self.change_broker(id, BrokerRegistrationChangeRecord { fenced: 1, ..Default::default() });
        self.remove_from_isrs(id);
    }

    /// Fences the brokers whose session has timed out.
    pub(crate) fn fence_timed_out(&mut self) {
        let has_timed_out = |id: &i32| {
            let until_ms = self.sessions.get(id).map_or(0, |received| received.until_ms);
            !self.state.brokers[id].fenced && self.now_ms >= until_ms
        };
        let timed_out: Vec<i32> =
            self.state.brokers.keys().copied().filter(has_timed_out).collect();
        for id in timed_out {
            self.fence(id, EventKind::Failure, "its session timed out");
        }
    }

    /// Handles BrokerHeartbeat: renews the session, and fences, unfences or shuts down the broker.
    pub fn heartbeat(&mut self, request: &BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
        let id = request.broker_id;
        if let Err(error) = self.check_epoch(id, request.broker_epoch) {
            return BrokerHeartbeatResponse { error_code: error.code(), ..Default::default() };
        }
        let received = self.sessions.entry(id).or_default();
        received.until_ms = self.now_ms + self.defaults.session_ms;
        received.presumed_alive_until_ms = self.now_ms + self.defaults.session_ms / 2;
        received.has_all_disks = request.offline_log_dirs.is_empty();
        received.is_full = request.is_full;
        received.metadata_offset = request.current_metadata_offset;
        self.on_directories_failed(id, &request.offline_log_dirs);
        self.on_log_reports(request);
        let known = self.state.brokers[&id].clone();
        if let Some(cordoned) = &request.cordoned_log_dirs {
            self.set_cordoned(
                id,
                !cordoned.is_empty() && known.log_dirs.iter().all(|dir| cordoned.contains(dir)),
            );
        }
        // Reaching its own registration record is enough, because the log end keeps advancing.
        let is_caught_up = request.current_metadata_offset >= known.broker_epoch;
        let mut should_shut_down = false;
        if request.want_shut_down {
            should_shut_down = known.fenced || self.advance_controlled_shutdown(id);
            if should_shut_down && !known.fenced {
                // Fencing lets the broker register again without waiting for its session to expire.
                self.fence(id, EventKind::Change, "its controlled shutdown is complete");
            }
        } else if !known.fenced && request.want_fence {
            self.fence(id, EventKind::Failure, "it requested to be fenced");
        } else if known.fenced && !request.want_fence && is_caught_up {
            let unfenced = BrokerRegistrationChangeRecord { fenced: -1, ..Default::default() };
            self.change_broker(id, unfenced);
            self.change_partitions(|_, one| {
                (one.leader < 0 && one.replicas.contains(&id)).then(Change::default)
            });
        }
        let is_fenced = self.state.brokers[&id].fenced;
        BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..Default::default() }
    }

    /// Fences a broker whose process has exited, without waiting for its session to expire.
    pub fn on_broker_exited(&mut self, id: i32, epoch: i64) {
        let is_known = self.check_epoch(id, epoch).is_ok();
        if is_known && !self.state.brokers[&id].fenced {
            self.fence(id, EventKind::Failure, "its process has exited");
        }
    }

    /// Starts or continues a controlled shutdown. Returns true once the broker leads no partition
    /// and all other active brokers have applied the leader changes.
    fn advance_controlled_shutdown(&mut self, id: i32) -> bool {
        if !self.state.brokers[&id].in_controlled_shutdown {
            let change =
                BrokerRegistrationChangeRecord { in_controlled_shutdown: 1, ..Default::default() };
            self.change_broker(id, change);
            self.remove_from_isrs(id);
        }
        let last = self.end() - 1;
        let leaves_at = *self.sessions.entry(id).or_default().shutdown_offset.get_or_insert(last);
        let leads = |one: &PartitionRecord| one.leader == id;
        let leads = self.state.topics.values().any(|topic| topic.partitions.values().any(leads));
        let mut others = self.sessions.iter().filter(|(other, _)| **other != id);
        let knows = |(other, received): (&i32, &crate::controller::BrokerSession)| {
            !self.is_active(*other) || received.metadata_offset >= leaves_at
        };
        !leads && others.all(knows)
    }

    /// Handles AllocateProducerIds by reserving the next block of ids.
    pub fn allocate_producer_ids(
        &mut self,
        request: &AllocateProducerIdsRequest,
    ) -> AllocateProducerIdsResponse {
        let (broker_id, broker_epoch) = (request.broker_id, request.broker_epoch);
        if let Err(error) = self.check_epoch(broker_id, broker_epoch) {
            return AllocateProducerIdsResponse { error_code: error.code(), ..Default::default() };
        }
        let producer_id_start = self.state.next_producer_id;
        let next_producer_id = producer_id_start + i64::from(PRODUCER_ID_BLOCK_SIZE);
        let record = ProducerIdsRecord { broker_id, broker_epoch, next_producer_id };
        self.write([MetadataRecord::ProducerIdsRecord(record)]);
        AllocateProducerIdsResponse {
            producer_id_start,
            producer_id_len: PRODUCER_ID_BLOCK_SIZE,
            ..Default::default()
        }
    }
}
