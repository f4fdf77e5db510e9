//! Broker liveness: heartbeats, fencing and controlled shutdown (KIP-631).

use crate::controller::Controller;
use crate::events::EventKind;
use crate::partition_change::Change;
use model::{ErrorCode, log_event};
use wire::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse,
};
use wire::metadata_records::{
    BrokerRegistrationChangeRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord,
};

/// Producer ids that a broker gets at a time, as in Kafka.
const IDS_AT_A_TIME: i32 = 1000;

impl Controller {
    /// Whether the broker of a request is the one that is registered.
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

    /// Has others lead what a broker leads, as far as there are others.
    fn take_from(&mut self, id: i32) {
        self.change_partitions(|_, partition| {
            let has = partition.isr.contains(&id) || partition.leader == id;
            has.then(|| Change::without(partition, id))
        });
    }

    fn fence(&mut self, id: i32, kind: EventKind, reason: &str) {
        self.events.push(kind, log_event!("Fenced a broker.", broker = id, reason = reason));
        self.change_broker(id, BrokerRegistrationChangeRecord { fenced: 1, ..Default::default() });
        self.take_from(id);
    }

    /// Fences who was silent for too long.
    pub(crate) fn fence_silent(&mut self) {
        let is_silent = |id: &i32| {
            let until_ms = self.heard.get(id).map_or(0, |heard| heard.until_ms);
            !self.state.brokers[id].fenced && self.now_ms >= until_ms
        };
        let silent: Vec<i32> = self.state.brokers.keys().copied().filter(is_silent).collect();
        for id in silent {
            self.fence(id, EventKind::Failure, "its session timed out");
        }
    }

    /// A broker says that it lives.
    pub fn heartbeat(&mut self, asked: &BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
        let id = asked.broker_id;
        if let Err(error) = self.check_epoch(id, asked.broker_epoch) {
            return BrokerHeartbeatResponse { error_code: error.code(), ..Default::default() };
        }
        let heard = self.heard.entry(id).or_default();
        heard.until_ms = self.now_ms + self.defaults.session_ms;
        heard.lives_until_ms = self.now_ms + self.defaults.session_ms / 2;
        heard.has_all_disks = asked.offline_log_dirs.is_empty();
        heard.metadata_offset = asked.current_metadata_offset;
        self.lose_directories(id, &asked.offline_log_dirs);
        let known = self.state.brokers[&id].clone();
        // All that was there when it registered is enough: the end would always be ahead.
        let is_caught_up = asked.current_metadata_offset >= known.broker_epoch;
        let mut should_shut_down = false;
        if asked.want_shut_down {
            should_shut_down = known.fenced || self.lets_go(id);
            if should_shut_down && !known.fenced {
                // It need not wait for its session's end when it comes back.
                self.fence(id, EventKind::Change, "its controlled shutdown is complete");
            }
        } else if !known.fenced && asked.want_fence {
            self.fence(id, EventKind::Failure, "it requested to be fenced");
        } else if known.fenced && !asked.want_fence && is_caught_up {
            let unfenced = BrokerRegistrationChangeRecord { fenced: -1, ..Default::default() };
            self.change_broker(id, unfenced);
            self.change_partitions(|_, one| {
                (one.leader < 0 && one.replicas.contains(&id)).then(Change::default)
            });
        }
        let is_fenced = self.state.brokers[&id].fenced;
        BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..Default::default() }
    }

    /// A broker's process has ended: its session need not run out.
    pub fn lose(&mut self, id: i32, epoch: i64) {
        let is_known = self.check_epoch(id, epoch).is_ok();
        if is_known && !self.state.brokers[&id].fenced {
            self.fence(id, EventKind::Failure, "its process has exited");
        }
    }

    /// Whether a broker that wants to stop may: it leads nothing, and all others know who does.
    fn lets_go(&mut self, id: i32) -> bool {
        if !self.state.brokers[&id].in_controlled_shutdown {
            let change =
                BrokerRegistrationChangeRecord { in_controlled_shutdown: 1, ..Default::default() };
            self.change_broker(id, change);
            self.take_from(id);
        }
        let last = self.end() - 1;
        let leaves_at = *self.heard.entry(id).or_default().leaves_at.get_or_insert(last);
        let leads = |one: &PartitionRecord| one.leader == id;
        let leads = self.state.topics.values().any(|topic| topic.partitions.values().any(leads));
        let mut others = self.heard.iter().filter(|(other, _)| **other != id);
        let knows = |(other, heard): (&i32, &crate::controller::Heard)| {
            !self.is_active(*other) || heard.metadata_offset >= leaves_at
        };
        !leads && others.all(knows)
    }

    /// A broker needs producer ids of its own.
    pub fn allocate_producer_ids(
        &mut self,
        asked: &AllocateProducerIdsRequest,
    ) -> AllocateProducerIdsResponse {
        let (broker_id, broker_epoch) = (asked.broker_id, asked.broker_epoch);
        if let Err(error) = self.check_epoch(broker_id, broker_epoch) {
            return AllocateProducerIdsResponse { error_code: error.code(), ..Default::default() };
        }
        let producer_id_start = self.state.next_producer_id;
        let next_producer_id = producer_id_start + i64::from(IDS_AT_A_TIME);
        let record = ProducerIdsRecord { broker_id, broker_epoch, next_producer_id };
        self.write([MetadataRecord::ProducerIdsRecord(record)]);
        AllocateProducerIdsResponse {
            producer_id_start,
            producer_id_len: IDS_AT_A_TIME,
            ..Default::default()
        }
    }
}
