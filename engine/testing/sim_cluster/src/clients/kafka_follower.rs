//! A model of an Apache Kafka follower. It backs off for a second after any error, truncates to the
//! diverging epoch that the leader reports, and lists the leader's start and end offsets after
//! OFFSET_OUT_OF_RANGE. It never leads. Its partition has a producer that also deletes records.
//!
//! While it is in the ISR, it must have all acknowledged records, and the leader must never make it
//! truncate them.

use crate::clients::leaders::{Leaders, address_of};
use crate::clients::peer::{Peer, one_record};
use crate::models::controller::FOLLOWER;
use crate::models::controller_node::{Node, now_ms};
use crate::shared::Shared;
use metadata::image::PartitionImage;
use model::{DirectoryId, ErrorCode, LeaderEpoch, RecordBatch, TopicId, TopicRef};
use runtime::{spawn, timer};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{self, EpochEnd, FINAL_EPOCH, FetchLimits, FetchPartition, Replica};
use wire::header::read_response_header;
use wire::messages::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic,
};

const TOPIC: &str = "followed";
const VERSION: i16 = 17;
/// The ListOffsets version that the modelled follower sends. Kafka's follower does not negotiate
/// it, but derives it from the newest `metadata.version` that Weir advertises.
const LIST_OFFSETS_VERSION: i16 = 11;
/// `replica.fetch.backoff.ms`.
const BACK_OFF: Duration = Duration::from_secs(1);
pub(crate) const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 100,
    min_bytes: 1,
    max_bytes: 1 << 20,
    partition_max_bytes: 1 << 20,
    read_committed: false,
};

struct Follower {
    shared: Rc<Shared>,
    node: Node,
    broker_epoch: i64,
    start: Cell<i64>,
    /// The end offset and leader epoch of each batch.
    batches: RefCell<Vec<(i64, LeaderEpoch)>>,
    /// The end of the records that were acknowledged while this follower was in the ISR.
    acknowledged_end: Cell<i64>,
}

/// Registers the modelled Kafka follower with the controller, and replicates until the simulation
/// ends. It also starts a producer, which counts in `Shared::senders` so that the simulation waits
/// for it.
pub(crate) async fn run(shared: Rc<Shared>, node: Node) {
    let (broker_id, log_dirs) = (FOLLOWER.0, vec![DirectoryId([9; 16])]);
    let request = BrokerRegistrationRequest { broker_id, log_dirs, ..Default::default() };
    let broker_epoch = node.controller.borrow_mut().register(&request, now_ms()).broker_epoch;
    node.controller.borrow_mut().create_on(&[1, 2, broker_id], TOPIC, 1, 3, 2);
    let (start, batches, vouched) = Default::default();
    let me =
        Rc::new(Follower { shared, node, broker_epoch, start, batches, acknowledged_end: vouched });
    spawn(Rc::clone(&me).write_and_delete());
    spawn(Rc::clone(&me).follow());
    let current_metadata_offset = broker_epoch;
    let beat = BrokerHeartbeatRequest {
        broker_id,
        broker_epoch,
        current_metadata_offset,
        ..Default::default()
    };
    loop {
        me.node.controller.borrow_mut().heartbeat(&beat, now_ms());
        timer::sleep(Duration::from_millis(80)).await;
    }
}

impl Follower {
    fn partition_state(&self) -> (TopicId, PartitionImage) {
        let controller = self.node.controller.borrow();
        let mut topics = controller.cluster.topics.iter();
        let (id, topic) = topics.find(|(_, one)| one.name == TOPIC).expect("the topic exists");
        (*id, topic.partitions.get(0).expect("the partition exists").clone())
    }

    fn end(&self) -> i64 {
        self.batches.borrow().last().map_or(self.start.get(), |(end, _)| *end)
    }

    async fn write_and_delete(self: Rc<Self>) {
        let (shared, mut leaders) = (&self.shared, Leaders::new(&self.shared));
        while shared.in_fault_phase() {
            shared.keep_pace(10).await;
            let Some(offset) = leaders.produce(TOPIC, 0, -1, &one_record(0)).await else {
                continue;
            };
            if self.partition_state().1.in_sync.contains(&FOLLOWER) {
                assert!(
                    offset < self.end(),
                    "{offset} is acknowledged, but an ISR member lacks it"
                );
                self.acknowledged_end.set(offset + 1);
            }
            if shared.one_in(10) {
                leaders.delete_records(TOPIC, offset).await;
            }
        }
        shared.senders.set(shared.senders.get() - 1);
    }

    async fn follow(self: Rc<Self>) {
        loop {
            let (id, placed) = self.partition_state();
            let mut peer =
                Peer::at(&self.shared, (address_of(placed.leader.0.max(1)), 9092).into());
            while self.partition_state().1.leader_epoch == placed.leader_epoch {
                if self.fetch(&mut peer, id, placed.leader_epoch).await.is_none() {
                    timer::sleep(BACK_OFF).await;
                }
            }
        }
    }

    async fn fetch(&self, peer: &mut Peer, id: TopicId, epoch: LeaderEpoch) -> Option<()> {
        let requested = FetchPartition {
            topic: TopicRef::Id(id),
            partition: 0,
            current_leader_epoch: Some(epoch),
            fetch_offset: self.end(),
            last_fetched_epoch: self.batches.borrow().last().map(|(_, epoch)| *epoch),
            log_start_offset: self.start.get(),
            partition_max_bytes: LIMITS.partition_max_bytes,
        };
        let replica = Replica {
            id: FOLLOWER.0,
            epoch: self.broker_epoch,
            session_id: 0,
            session_epoch: FINAL_EPOCH,
            forgotten: &[],
            offers_download: false,
        };
        let put = |out: &mut Vec<u8>| {
            fetch::put_partitions_request(
                out,
                VERSION,
                LIMITS,
                Some(replica),
                [requested].into_iter(),
            );
        };
        let frame = peer.exchange(ApiKey::Fetch, VERSION, put).await?;
        let (_, body) = read_response_header(&frame, ApiKey::Fetch, VERSION).expect("well formed");
        let mut got = None;
        fetch::read_response(body, VERSION, |part| got = Some(part)).expect("well formed");
        let got = got?;
        match (got.error, got.diverging) {
            (ErrorCode::None, Some(EpochEnd { epoch, end_offset })) => {
                self.batches.borrow_mut().retain(|(end, of)| *end <= end_offset && of.0 <= epoch);
                let is_kept = self.acknowledged_end.get() <= self.end().max(got.log_start_offset);
                assert!(is_kept, "truncated to {}, below what was acknowledged", self.end());
            }
            (ErrorCode::None, None) => {
                let mut rest = got.records;
                while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
                    assert!(batch.crc_matches() && batch.base_offset().0 == self.end());
                    self.batches
                        .borrow_mut()
                        .push((batch.last_offset().0 + 1, batch.leader_epoch()));
                    rest = behind;
                }
            }
            (ErrorCode::OffsetOutOfRange, _) => {
                let end = list_offset(peer, epoch, -1).await?;
                assert!(
                    self.end() <= end,
                    "after clean elections the leader's log ends at only {end}"
                );
                let start = list_offset(peer, epoch, -2).await?;
                if self.end() < start {
                    self.batches.borrow_mut().clear();
                    self.start.set(start);
                    self.shared.count(|outcome| outcome.out_of_range += 1);
                }
            }
            _ => return None,
        }
        Some(())
    }
}

/// Requests the leader's log end offset (-1) or log start offset (-2).
async fn list_offset(peer: &mut Peer, epoch: LeaderEpoch, timestamp: i64) -> Option<i64> {
    let current_leader_epoch = Some(epoch);
    let partitions =
        vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch, timestamp }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions }];
    let request = ListOffsetsRequest { replica_id: FOLLOWER.0, topics, ..Default::default() };
    let response: ListOffsetsResponse = peer.request(&request, LIST_OFFSETS_VERSION).await?;
    let response = &response.topics[0].partitions[0];
    assert_ne!(
        response.error_code,
        ErrorCode::OffsetNotAvailable.code(),
        "only consumers get this error"
    );
    (response.error_code == 0).then_some(response.offset)
}
