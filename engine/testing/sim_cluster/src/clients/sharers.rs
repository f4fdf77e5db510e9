//! Members of a share group. They check that an accepted or rejected record is not delivered again,
//! that the delivery limit holds, and that every record is eventually delivered. Rejected records
//! must be in the dead letter queue, and accepted ones must not.

use crate::clients::peer::{FetchedRecords, Peer};
use crate::shared::{PLAIN, Phase, Shared, TOPICS, is_transient_error, tick};
use model::{ErrorCode, RecordBatch, TopicId};
use runtime::timer;
use sim::history::FinalRead;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    AcknowledgementBatch, AcquiredRecords, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalConfigsResource,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchPartition,
    ShareFetchPartitionResponse, ShareFetchRequest, ShareFetchResponse, ShareFetchTopic,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, ShareOffsetsGroup, TopicIdPartitions,
};

pub(crate) const GROUP: &str = "sharers";
const RESOURCE_GROUP: i8 = 32;
/// `share.delivery.count.limit`.
const DELIVERIES_MAX: i16 = 5;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// The group's dead letter queue.
const DEAD_LETTERS: &str = "dlq.plain";

/// A partition of the group's only topic, and an offset.
type RecordPosition = (i32, i64);

/// The state that the group's members share for checking.
#[derive(Default)]
pub(crate) struct Queue {
    /// The values of the delivered records.
    delivered: RefCell<BTreeMap<RecordPosition, u64>>,
    /// The accepted and rejected records, each with the time of the confirmation and the
    /// acknowledgement type.
    done: RefCell<BTreeMap<RecordPosition, (u64, i8)>>,
    /// The end offset of each partition, set once the group has no lag.
    ends: RefCell<BTreeMap<i32, i64>>,
    /// The values in the dead letter queue.
    letters: RefCell<BTreeSet<u64>>,
}

impl Queue {
    /// Compares the deliveries with the final contents of the topic and the dead letter queue.
    ///
    /// # Panics
    /// A record was never delivered, was delivered with another value, or is wrongly in or missing
    /// from the dead letter queue.
    pub(crate) fn check(&self, finals: &[FinalRead]) {
        let (given, ends) = (self.delivered.borrow(), self.ends.borrow());
        for (partition, end) in &*ends {
            let name = crate::shared::name_of(PLAIN, *partition);
            let read = finals.iter().find(|read| read.partition == name).expect("all are read");
            for (offset, value) in read.records.iter().filter(|(offset, _)| offset < end) {
                let found = given.get(&(*partition, *offset));
                assert_eq!(found, Some(value), "{name} at {offset}: the delivered value differs");
            }
        }
        for (place, (_, reported)) in &*self.done.borrow() {
            let is_there = self.letters.borrow().contains(&given[place]);
            assert_eq!(
                is_there,
                *reported == REJECT,
                "{place:?} is a dead letter exactly if rejected"
            );
        }
    }
}

struct Member {
    shared: Rc<Shared>,
    queue: Rc<Queue>,
    peer: Peer,
    process: u64,
    id: String,
    epoch: i32,
    session_epoch: i32,
    topic: TopicId,
    assigned: Vec<i32>,
    /// The partitions in the share session.
    fetched: Vec<i32>,
    /// The acknowledgements to send with the next request.
    pending_acks: Vec<(i32, AcknowledgementBatch)>,
}

/// Configures the group to start at the earliest offset and to use a dead letter queue.
pub(crate) async fn configure_group(shared: &Rc<Shared>, peer: &mut Peer) {
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let configs = settings.map(|(name, value)| IncrementalConfig {
        name: name.to_owned(),
        config_operation: 0,
        value: Some(value.to_owned()),
    });
    let resource = IncrementalConfigsResource {
        resource_type: RESOURCE_GROUP,
        resource_name: GROUP.to_owned(),
        configs: configs.to_vec(),
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    loop {
        let response: Option<IncrementalAlterConfigsResponse> = peer.request(&request, 1).await;
        if response.is_some_and(|answer| answer.responses[0].error_code == 0) {
            return;
        }
        shared.sleep_up_to(20).await;
    }
}

/// Reads the dead letter queue, whose topic exists only after the first dead letter.
pub(crate) async fn read_letters(shared: Rc<Shared>, queue: Rc<Queue>) {
    let (mut peer, mut position) = (Peer::new(&shared), 0);
    loop {
        let got = peer.fetch(DEAD_LETTERS, &[(0, position)], false, 1 << 20).await;
        match got.as_deref().and_then(<[FetchedRecords]>::first) {
            Some(got) if got.error == ErrorCode::UnknownTopicOrPartition => return,
            Some(got) if got.error == ErrorCode::None => {
                queue.letters.borrow_mut().extend(got.records.iter().map(|(_, value)| *value));
                position = got.next;
                if position == got.high_watermark {
                    return;
                }
            }
            _ => shared.sleep_up_to(20).await,
        }
    }
}

/// Runs a member until the group has processed all records.
pub(crate) async fn work_on(shared: Rc<Shared>, queue: Rc<Queue>, process: u64) {
    let peer = Peer::new(&shared);
    let mut member = Member {
        shared,
        queue,
        peer,
        process,
        id: String::new(),
        epoch: 0,
        session_epoch: 0,
        topic: TopicId::ZERO,
        assigned: Vec::new(),
        fetched: Vec::new(),
        pending_acks: Vec::new(),
    };
    member.restart();
    loop {
        let phase = member.shared.phase.get();
        if phase == Phase::Faults && member.shared.one_in(40) {
            // Simulate a restart of the client process.
            member.peer.close();
            member.restart();
            member.shared.sleep_up_to(100).await;
        }
        if member.heartbeat().await.is_none() || member.fetch().await.is_none() {
            member.shared.sleep_up_to(20).await;
        }
        if phase == Phase::Reading && member.all_is_done().await == Some(true) {
            return;
        }
        member.shared.sleep_up_to(10).await;
    }
}

impl Member {
    fn restart(&mut self) {
        self.id = format!("sharer-{}-{}", self.process, self.shared.next_value());
        (self.epoch, self.session_epoch) = (0, 0);
        self.assigned.clear();
    }

    async fn heartbeat(&mut self) -> Option<()> {
        self.shared.set_activity(self.process, "is in a share group");
        let joins = self.epoch == 0;
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: joins.then(|| vec![PLAIN.to_owned()]),
        };
        let response: ShareGroupHeartbeatResponse = self.peer.request(&request, 1).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            // The session timed out, or the join was never persisted.
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => {
                self.epoch = 0;
                return None;
            }
            error => {
                assert!(is_transient_error(error), "{error:?}");
                return None;
            }
        }
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            // The assignment has at most one topic.
            self.assigned.clear();
            for topic in assignment.topic_partitions {
                (self.topic, self.assigned) = (topic.topic_id, topic.partitions);
            }
        }
        Some(())
    }

    /// The partitions to list in a ShareFetch or ShareAcknowledge request: those in `fetched`, and
    /// any with pending acknowledgements, which move into the request.
    fn topics(&mut self, fetched: &[i32]) -> Vec<ShareFetchTopic> {
        let mut partitions: BTreeMap<i32, Vec<AcknowledgementBatch>> =
            fetched.iter().map(|index| (*index, Vec::new())).collect();
        for (index, batch) in std::mem::take(&mut self.pending_acks) {
            partitions.entry(index).or_default().push(batch);
        }
        let partition = |(partition_index, acknowledgement_batches)| ShareFetchPartition {
            partition_index,
            acknowledgement_batches,
        };
        let partitions = partitions.into_iter().map(partition).collect();
        vec![ShareFetchTopic { topic_id: self.topic, partitions }]
    }

    async fn fetch(&mut self) -> Option<()> {
        if self.session_epoch == 0 {
            // A new session does not own the records that the old one acquired.
            self.pending_acks.clear();
            self.fetched.clear();
            if self.assigned.is_empty() {
                timer::sleep(Duration::from_millis(20)).await;
                return Some(());
            }
        }
        let reported = self.pending_acks.clone();
        let assigned = self.assigned.clone();
        // A partition with pending acknowledgements is fetched once more, and forgotten in the next
        // request.
        let has_acks = |index: &i32| reported.iter().any(|(partition, _)| partition == index);
        let gone: Vec<i32> = self
            .fetched
            .iter()
            .filter(|index| !assigned.contains(index) && !has_acks(index))
            .copied()
            .collect();
        let forgotten = TopicIdPartitions { topic_id: self.topic, partitions: gone };
        let request = ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: self.shared.below(60) as i32,
            max_bytes: 1 << (9 + self.shared.below(8)),
            max_records: 1 + self.shared.below(30) as i32,
            batch_size: 10,
            share_acquire_mode: i8::from(self.shared.one_in(2)),
            topics: self.topics(&assigned),
            forgotten_topics_data: vec![forgotten],
            ..Default::default()
        };
        self.fetched = request.topics[0].partitions.iter().map(|one| one.partition_index).collect();
        let began = tick();
        let Some(response) = self.peer.request::<_, ShareFetchResponse>(&request, 2).await else {
            // The session ends with its connection.
            self.session_epoch = 0;
            return None;
        };
        if response.error_code != 0 {
            let error = ErrorCode::from_code(response.error_code);
            assert!(is_transient_error(error), "a share fetch is refused: {error:?}");
            self.session_epoch = 0;
            return None;
        }
        self.session_epoch += 1;
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            self.on_acknowledged(
                partition.partition_index,
                partition.acknowledge_error_code,
                &reported,
            );
            let error = ErrorCode::from_code(partition.error_code);
            // The broker may not have loaded the group's state yet.
            let may_be = error == ErrorCode::None || is_transient_error(error);
            assert!(may_be || error == ErrorCode::GroupIdNotFound, "{error:?}");
            self.on_acquired(began, partition);
        }
        if !self.pending_acks.is_empty() && self.shared.one_in(3) {
            self.acknowledge().await?;
        }
        Some(())
    }

    /// Records a partition's acknowledgements as durable, unless the broker returned an error for
    /// them.
    fn on_acknowledged(&self, index: i32, error: i16, reported: &[(i32, AcknowledgementBatch)]) {
        let mut done = self.queue.done.borrow_mut();
        for (_, batch) in reported.iter().filter(|(partition, _)| *partition == index && error == 0)
        {
            if batch.acknowledge_types != [RELEASE] {
                for offset in batch.first_offset..=batch.last_offset {
                    done.insert((index, offset), (tick(), batch.acknowledge_types[0]));
                }
                self.shared.count(|outcome| outcome.shared += 1);
            }
        }
    }

    fn on_acquired(&mut self, began: u64, partition: &ShareFetchPartitionResponse) {
        let index = partition.partition_index;
        let values = values_of(&partition.records);
        for AcquiredRecords { first_offset, last_offset, delivery_count } in
            &partition.acquired_records
        {
            assert!((1..=DELIVERIES_MAX).contains(delivery_count), "{delivery_count} deliveries");
            for offset in *first_offset..=*last_offset {
                let place = (index, offset);
                let done = self.queue.done.borrow().get(&place).copied();
                assert!(
                    done.is_none_or(|(since, _)| since > began),
                    "{place:?} was acknowledged, but is redelivered to {}",
                    self.id
                );
                let value = values.get(&offset).unwrap_or_else(|| {
                    let acquired = &partition.acquired_records;
                    panic!("{place:?} has no record: {acquired:?} of {values:?}")
                });
                let before = self.queue.delivered.borrow_mut().insert(place, *value);
                assert!(
                    before.is_none_or(|before| before == *value),
                    "{place:?} changed its value"
                );
            }
            let reported = match self.shared.below(20) {
                // The member keeps the records without acknowledging them.
                0 if self.shared.in_fault_phase() => continue,
                1 => RELEASE,
                2 => REJECT,
                _ => ACCEPT,
            };
            let batch = AcknowledgementBatch {
                first_offset: *first_offset,
                last_offset: *last_offset,
                acknowledge_types: vec![reported],
            };
            self.pending_acks.push((index, batch));
        }
    }

    async fn acknowledge(&mut self) -> Option<()> {
        let reported = self.pending_acks.clone();
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            topics: self.topics(&[]),
            ..Default::default()
        };
        let response = self.peer.request::<_, ShareAcknowledgeResponse>(&request, 2).await;
        let Some(response) = response.filter(|response| response.error_code == 0) else {
            self.session_epoch = 0;
            return None;
        };
        self.session_epoch += 1;
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            self.on_acknowledged(partition.partition_index, partition.error_code, &reported);
        }
        Some(())
    }

    /// Whether the broker reports a lag of 0 for all partitions.
    async fn all_is_done(&mut self) -> Option<bool> {
        let group = ShareOffsetsGroup { group_id: GROUP.to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group], with_counts: false };
        let response: DescribeShareGroupOffsetsResponse = self.peer.request(&request, 1).await?;
        let ends = crate::clients::sessions::ends_of(&mut self.peer, TOPICS[2]).await?;
        let partitions = &response.groups.first()?.topics.first()?.partitions;
        let is_done = partitions.len() == ends.len() && partitions.iter().all(|p| p.lag == 0);
        if is_done {
            self.queue.ends.borrow_mut().extend(ends);
        }
        Some(is_done)
    }
}

/// Decodes the record values, by offset.
fn values_of(mut records: &[u8]) -> BTreeMap<i64, u64> {
    let (mut values, mut scratch) = (BTreeMap::new(), Vec::new());
    while let Ok((batch, rest)) = RecordBatch::split_first(records) {
        records = rest;
        assert!(batch.crc_matches(), "a fetched batch has a valid CRC");
        if batch.is_control() {
            continue;
        }
        for record in batch.records(&mut scratch).expect("as it was sent") {
            let record = record.expect("as it was sent");
            let offset = batch.base_offset().0 + i64::from(record.offset_delta);
            let value = record.value.and_then(|value| value.first_chunk());
            values.insert(offset, u64::from_be_bytes(*value.expect("8 bytes at least")));
        }
    }
    values
}
