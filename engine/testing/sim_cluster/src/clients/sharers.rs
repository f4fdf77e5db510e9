//! Members of a share group: what they have done with a record stays done, nothing is given too often, in the end every
//! record was given to somebody, and what they rejected is in the dead letter queue, and nothing that they accepted.

use crate::clients::peer::{Got, Peer};
use crate::shared::{PLAIN, Phase, Shared, TOPICS, is_for_now, tick};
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

/// A partition of the one topic, and an offset.
type Place = (i32, i64);

/// What the group's members know together.
#[derive(Default)]
pub(crate) struct Queue {
    /// Values that somebody was given.
    given: RefCell<BTreeMap<Place, u64>>,
    /// What is done with, since when its member knows, and what it said.
    done: RefCell<BTreeMap<Place, (u64, i8)>>,
    /// Up to where everything is done with, once it is.
    ends: RefCell<BTreeMap<i32, i64>>,
    /// Values in the dead letter queue.
    letters: RefCell<BTreeSet<u64>>,
}

impl Queue {
    /// Compares with what is in the topic.
    ///
    /// # Panics
    /// A record was never given, or another one was in its place.
    pub(crate) fn check(&self, finals: &[FinalRead]) {
        let (given, ends) = (self.given.borrow(), self.ends.borrow());
        for (partition, end) in &*ends {
            let name = crate::shared::name_of(PLAIN, *partition);
            let read = finals.iter().find(|read| read.partition == name).expect("all are read");
            for (offset, value) in read.records.iter().filter(|(offset, _)| offset < end) {
                let found = given.get(&(*partition, *offset));
                assert_eq!(found, Some(value), "{name} at {offset}: what its group was given");
            }
        }
        for (place, (_, said)) in &*self.done.borrow() {
            let is_there = self.letters.borrow().contains(&given[place]);
            assert_eq!(is_there, *said == REJECT, "{place:?} is a dead letter, as its member said");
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
    /// Partitions that the session has.
    fetched: Vec<i32>,
    /// To be said with the next fetch.
    said: Vec<(i32, AcknowledgementBatch)>,
}

/// Lets the group begin with what was there before it, and have a dead letter queue.
pub(crate) async fn begin_with_all(shared: &Rc<Shared>, peer: &mut Peer) {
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
        let answer: Option<IncrementalAlterConfigsResponse> = peer.ask(&request, 1).await;
        if answer.is_some_and(|answer| answer.responses[0].error_code == 0) {
            return;
        }
        shared.rest(20).await;
    }
}

/// Reads the dead letter queue, which is there once there was a letter.
pub(crate) async fn read_letters(shared: Rc<Shared>, queue: Rc<Queue>) {
    let (mut peer, mut position) = (Peer::new(&shared), 0);
    loop {
        let got = peer.fetch(DEAD_LETTERS, &[(0, position)], false, 1 << 20).await;
        match got.as_deref().and_then(<[Got]>::first) {
            Some(got) if got.error == ErrorCode::UnknownTopicOrPartition => return,
            Some(got) if got.error == ErrorCode::None => {
                queue.letters.borrow_mut().extend(got.records.iter().map(|(_, value)| *value));
                position = got.next;
                if position == got.high_watermark {
                    return;
                }
            }
            _ => shared.rest(20).await,
        }
    }
}

/// Works on records until all are done with.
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
        said: Vec::new(),
    };
    member.begin_anew();
    loop {
        let phase = member.shared.phase.get();
        if phase == Phase::Troubled && member.shared.one_in(40) {
            // Its process ends, and another begins.
            member.peer.close();
            member.begin_anew();
            member.shared.rest(100).await;
        }
        if member.beat().await.is_none() || member.fetch().await.is_none() {
            member.shared.rest(20).await;
        }
        if phase == Phase::Reading && member.all_is_done().await == Some(true) {
            return;
        }
        member.shared.rest(10).await;
    }
}

impl Member {
    fn begin_anew(&mut self) {
        self.id = format!("sharer-{}-{}", self.process, self.shared.next_value());
        (self.epoch, self.session_epoch) = (0, 0);
        self.assigned.clear();
    }

    async fn beat(&mut self) -> Option<()> {
        self.shared.does(self.process, "is in a share group");
        let joins = self.epoch == 0;
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: joins.then(|| vec![PLAIN.to_owned()]),
        };
        let answer: ShareGroupHeartbeatResponse = self.peer.ask(&request, 1).await?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            // Silent for too long, or its joining was never written down.
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => {
                self.epoch = 0;
                return None;
            }
            error => {
                assert!(is_for_now(error), "{error:?}");
                return None;
            }
        }
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            // There is one topic, or none.
            self.assigned.clear();
            for topic in assignment.topic_partitions {
                (self.topic, self.assigned) = (topic.topic_id, topic.partitions);
            }
        }
        Some(())
    }

    /// Partitions that are to be fetched from, and what is said of records, also of others.
    fn topics(&mut self, fetched: &[i32]) -> Vec<ShareFetchTopic> {
        let mut partitions: BTreeMap<i32, Vec<AcknowledgementBatch>> =
            fetched.iter().map(|index| (*index, Vec::new())).collect();
        for (index, batch) in std::mem::take(&mut self.said) {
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
            // What it was given before is not its own any more.
            self.said.clear();
            self.fetched.clear();
            if self.assigned.is_empty() {
                timer::sleep(Duration::from_millis(20)).await;
                return Some(());
            }
        }
        let said = self.said.clone();
        let assigned = self.assigned.clone();
        // Whoever is spoken of is fetched from once more, and forgotten with the next request.
        let is_spoken_of = |index: &i32| said.iter().any(|(partition, _)| partition == index);
        let gone: Vec<i32> = self
            .fetched
            .iter()
            .filter(|index| !assigned.contains(index) && !is_spoken_of(index))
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
        let Some(answer) = self.peer.ask::<_, ShareFetchResponse>(&request, 2).await else {
            // With its connection the session is over.
            self.session_epoch = 0;
            return None;
        };
        if answer.error_code != 0 {
            let error = ErrorCode::from_code(answer.error_code);
            assert!(is_for_now(error), "a share fetch is refused: {error:?}");
            self.session_epoch = 0;
            return None;
        }
        self.session_epoch += 1;
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            self.on_said(partition.partition_index, partition.acknowledge_error_code, &said);
            let error = ErrorCode::from_code(partition.error_code);
            // The state of the group may not be known yet.
            let may_be = error == ErrorCode::None || is_for_now(error);
            assert!(may_be || error == ErrorCode::GroupIdNotFound, "{error:?}");
            self.on_given(began, partition);
        }
        if !self.said.is_empty() && self.shared.one_in(3) {
            self.acknowledge().await?;
        }
        Some(())
    }

    /// What was said of a partition's records is safe, or does not count.
    fn on_said(&self, index: i32, error: i16, said: &[(i32, AcknowledgementBatch)]) {
        let mut done = self.queue.done.borrow_mut();
        for (_, batch) in said.iter().filter(|(partition, _)| *partition == index && error == 0) {
            if batch.acknowledge_types != [RELEASE] {
                for offset in batch.first_offset..=batch.last_offset {
                    done.insert((index, offset), (tick(), batch.acknowledge_types[0]));
                }
                self.shared.count(|outcome| outcome.shared += 1);
            }
        }
    }

    fn on_given(&mut self, began: u64, partition: &ShareFetchPartitionResponse) {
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
                    "{place:?} was done with, and is given to {}",
                    self.id
                );
                let value = values.get(&offset).unwrap_or_else(|| {
                    let told = &partition.acquired_records;
                    panic!("{place:?} has no record: {told:?} of {values:?}")
                });
                let before = self.queue.given.borrow_mut().insert(place, *value);
                assert!(before.is_none_or(|before| before == *value), "{place:?} is another");
            }
            let said = match self.shared.below(20) {
                // It keeps them, and says nothing.
                0 if self.shared.is_troubled() => continue,
                1 => RELEASE,
                2 => REJECT,
                _ => ACCEPT,
            };
            let batch = AcknowledgementBatch {
                first_offset: *first_offset,
                last_offset: *last_offset,
                acknowledge_types: vec![said],
            };
            self.said.push((index, batch));
        }
    }

    async fn acknowledge(&mut self) -> Option<()> {
        let said = self.said.clone();
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            topics: self.topics(&[]),
            ..Default::default()
        };
        let answer = self.peer.ask::<_, ShareAcknowledgeResponse>(&request, 2).await;
        let Some(answer) = answer.filter(|answer| answer.error_code == 0) else {
            self.session_epoch = 0;
            return None;
        };
        self.session_epoch += 1;
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            self.on_said(partition.partition_index, partition.error_code, &said);
        }
        Some(())
    }

    /// Whether nothing is left to be done, as the broker tells it.
    async fn all_is_done(&mut self) -> Option<bool> {
        let group = ShareOffsetsGroup { group_id: GROUP.to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group], with_counts: false };
        let answer: DescribeShareGroupOffsetsResponse = self.peer.ask(&request, 1).await?;
        let ends = crate::clients::sessions::ends_of(&mut self.peer, TOPICS[2]).await?;
        let partitions = &answer.groups.first()?.topics.first()?.partitions;
        let is_done = partitions.len() == ends.len() && partitions.iter().all(|p| p.lag == 0);
        if is_done {
            self.queue.ends.borrow_mut().extend(ends);
        }
        Some(is_done)
    }
}

/// Values by offset.
fn values_of(mut records: &[u8]) -> BTreeMap<i64, u64> {
    let (mut values, mut scratch) = (BTreeMap::new(), Vec::new());
    while let Ok((batch, rest)) = RecordBatch::split_first(records) {
        records = rest;
        assert!(batch.crc_matches(), "a batch comes as it was stored");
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
