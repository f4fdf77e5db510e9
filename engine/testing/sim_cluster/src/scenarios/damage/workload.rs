//! The topics of the damage matrix, and the clients that write and read them.

use crate::clients::leaders::{GROUP_KEY, Leaders, address_of};
use crate::clients::peer::Peer;
use crate::shared::Shared;
use model::{BatchBuilder, Compression, ErrorCode, Producer};
use std::collections::BTreeMap;
use std::rc::Rc;
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};

pub(super) const TOPICS: [&str; 4] = ["plain", "compacted", "transactional", "empty"];
const GROUPS: [&str; 2] = ["billing", "shipping"];

/// An acknowledged record, or an offset commit whose offset is the value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    /// The topic or the group.
    pub(super) place: &'static str,
    pub(super) offset: i64,
    /// A number that no other bytes on a disk equal.
    pub(super) value: u64,
    /// A later record with the same key may replace this one.
    pub(super) key: Option<u8>,
    /// The offset of the transaction's marker, and whether it commits.
    pub(super) marker: Option<(i64, bool)>,
}

/// The offset of each value that `read_committed` consumers get. A committed offset has 0.
pub(super) type Served = BTreeMap<u64, i64>;

/// As a committed offset the value is negative, so that no lost end of a log moves it back.
fn next_value(shared: &Shared) -> u64 {
    0xda17_c0de_0000_0000 + shared.next_value()
}

fn batch(value: u64, bytes: usize, key: Option<u8>, of: Option<(Producer, i32)>) -> Vec<u8> {
    let (mut builder, mut payload) = (BatchBuilder::default(), value.to_be_bytes().to_vec());
    payload.resize(bytes, b'x');
    builder.begin(0);
    of.into_iter().for_each(|(producer, sequence)| builder.set_producer(producer, sequence, true));
    builder.push(0, key.as_ref().map(std::slice::from_ref), Some(&payload), &[]);
    builder.finish(Compression::None).to_vec()
}

pub(super) async fn create_topics(shared: &Shared, leaders: &mut Leaders) {
    let min_isr = (1 + shared.below(2) as i32).min(shared.brokers.get()).to_string();
    println!("min.insync.replicas={min_isr}");
    for name in TOPICS {
        let configs = [
            ("cleanup.policy", if name == "compacted" { "compact" } else { "delete" }),
            ("segment.bytes", if name == "plain" { "14000" } else { "6000" }),
            ("min.insync.replicas", &min_isr),
        ];
        let config = |(name, value): (&str, &str)| CreatableTopicConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        // Each node leads one partition without records, which has one follower.
        let (partitions, replicas) = if name == "empty" { (3, 2) } else { (1, 3) };
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: Some(partitions),
            replication_factor: Some(shared.brokers.get().min(replicas) as i16),
            configs: configs.map(config).into(),
            ..Default::default()
        };
        create_topic(shared, leaders, topic).await;
    }
}

pub(super) async fn create_topic(shared: &Shared, leaders: &mut Leaders, topic: CreatableTopic) {
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let exists = |response: CreateTopicsResponse| {
        [0, ErrorCode::TopicAlreadyExists.code()].contains(&response.topics[0].error_code)
    };
    while !leaders.any().request(&request, 5).await.is_some_and(exists) {
        shared.sleep_up_to(200).await;
    }
}

/// Sends one record of about this size, once.
pub(super) async fn try_to_write(
    shared: &Shared,
    leaders: &mut Leaders,
    place: &'static str,
    bytes: usize,
) -> Option<Written> {
    let (value, key) = (next_value(shared), (place == "compacted").then(|| shared.below(12) as u8));
    let offset = leaders.produce(place, 0, -1, &batch(value, bytes, key, None)).await?;
    Some(Written { place, offset, value, key, marker: None })
}

/// Writes `rounds` times to every topic but the empty one, and commits offsets.
pub(super) async fn write(shared: &Shared, leaders: &mut Leaders, rounds: usize) -> Vec<Written> {
    let (mut written, mut producer) = (Vec::new(), None);
    while producer.is_none() {
        producer = leaders.init("t").await;
    }
    for round in 0..rounds {
        let (place, current) = ("transactional", producer.expect("the producer is not fenced"));
        let commits = !shared.one_in(3);
        for sequence in 0..2 {
            let value = next_value(shared);
            let batch = batch(value, 600, None, Some((current, sequence)));
            let offset = leaders.send_batch_in("t", (place, 0), &batch, 1).await;
            let offset = offset.expect("the transaction is open");
            let marker = Some((offset + 2 - i64::from(sequence), commits));
            written.push(Written { place, offset, value, key: None, marker });
        }
        producer = leaders.end("t", current, commits, 1).await;
        for place in ["plain", "compacted"].repeat(4) {
            let before = written.len();
            while written.len() == before {
                let bytes = 300 + shared.below(1200) as usize;
                written.extend(try_to_write(shared, leaders, place, bytes).await);
                shared.sleep_up_to(5).await;
            }
        }
        let (place, value) = (GROUPS[round % 2], next_value(shared));
        let mut commit = async || {
            let coordinator = leaders.coordinator_of(GROUP_KEY, place).await?;
            coordinator.commit((place, "", -1), ("plain", 0), value as i64, 7).await
        };
        while commit().await.is_none() {
            shared.sleep_up_to(50).await;
        }
        written.push(Written { place, offset: 0, value, key: Some(0), marker: None });
    }
    written
}

/// Reads everything once, from the leaders, or from the replicas of one broker.
pub(super) async fn read(
    shared: &Rc<Shared>,
    leaders: &mut Leaders,
    broker: Option<i32>,
) -> Result<Served, String> {
    let mut served = Served::new();
    let mut replica = broker.map(|id| Peer::at(shared, (address_of(id), 9092).into()));
    let partitions = TOPICS.map(|topic| (topic, 0)).into_iter().chain([("empty", 1), ("empty", 2)]);
    for (topic, partition) in partitions {
        let peer = match replica.as_mut().filter(|_| topic != "empty") {
            Some(replica) => replica,
            None => leaders.of(topic, partition).await.ok_or(format!("{topic} has no leader"))?,
        };
        let (mut position, mut end) = (0, 1);
        while position < end {
            let got = peer.fetch_within(topic, &[(partition, position)], true, 1 << 20, 0).await;
            let got = got.and_then(|mut got| got.pop()).ok_or(format!("{topic}: no response"))?;
            if got.error != ErrorCode::None || got.next == position && position < got.high_watermark
            {
                return Err(format!("{topic} stops at offset {position}: {:?}", got.error));
            }
            served.extend(got.records.iter().map(|(offset, value)| (*value, *offset)));
            (position, end) = (got.next, got.high_watermark);
        }
    }
    for group in GROUPS {
        let coordinator = leaders.coordinator_of(GROUP_KEY, group).await.ok_or("no coordinator")?;
        match coordinator.committed(group, "plain", 0).await {
            Some((ErrorCode::None, offset)) => served.insert(offset as u64, 0),
            other => return Err(format!("the offsets of {group} are unavailable: {other:?}")),
        };
    }
    Ok(served)
}
