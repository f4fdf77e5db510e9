//! Transactions that span tiered, compacted and plain topics, and the checks of what a fault must
//! leave alone:
//!
//! 1. A committed transaction is readable whole, apart from records that the fault destroyed, and
//!    no aborted record is served.
//! 2. A partition that the fault did not touch keeps serving and tiering. Local reads and writes
//!    need no object store, and health fails while a partition's tiering keeps failing.
//! 3. After a fault that destroyed nothing, everything recovers without an operator.

use crate::clients::leaders::{Leaders, health};
use crate::clients::patient::Patient;
use crate::protocol::Protocol;
use crate::shape::TopicSettings;
use crate::shared::Shared;
use client::within;
use model::{BatchBuilder, Compression, ErrorCode, Producer};
use runtime::clock;
use runtime::timer::sleep;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::list_offsets::EARLIEST_LOCAL;
use wire::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig,
    IncrementalConfigsResource,
};

pub(crate) type Settings = &'static [(&'static str, &'static str)];

/// The settings with which a topic evicts each segment as soon as the bucket has it.
pub(crate) const EVICTING: Settings = &[
    ("cleanup.policy", "delete"),
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
    SMALL_SEGMENTS,
];
pub(crate) const LARGE_SEGMENTS: Settings = &[("segment.bytes", "200000")];
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "2000");
const TOPICS: [(&str, Settings); 6] = [
    ("tiered", EVICTING),
    ("retained", &[("remote.storage.enable", "true"), SMALL_SEGMENTS]),
    ("compacted", &[("cleanup.policy", "compact"), SMALL_SEGMENTS]),
    ("plain", &[("segment.bytes", "1000000")]),
    ("idle", EVICTING),
    ("unrelated", LARGE_SEGMENTS),
];
/// Every transaction writes to these topics.
const SPANNED: [&str; 4] = ["tiered", "retained", "compacted", "plain"];
const RESOURCE_TOPIC: i8 = 2;
const RECORD_BYTES: usize = 600;

/// The topics that the simulation must create, each with one partition.
pub(crate) fn topics() -> [(&'static str, TopicSettings); 6] {
    let owned = |&(name, value): &(&'static str, &str)| (name, value.to_owned());
    TOPICS.map(|(topic, settings)| (topic, settings.iter().map(owned).collect()))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The record belongs to no transaction.
    Acknowledged,
    /// The record belongs to the open transaction of the producer with this index.
    Open(usize),
    Committed,
    Aborted,
}

#[derive(Debug)]
pub(crate) struct Record {
    topic: &'static str,
    /// A number that no other bytes on a disk equal.
    pub(crate) value: u64,
    offset: i64,
    state: State,
}

/// The clients, which survive every fault, and their acknowledged records.
pub(crate) struct Bystanders {
    shared: Rc<Shared>,
    leaders: Leaders,
    producers: Vec<Patient>,
    pub(crate) records: Vec<Record>,
}

/// A batch of `count` equal records, of which compaction keeps the last.
fn batch(value: u64, (count, bytes): (usize, usize), of: Option<(Producer, i32)>) -> Vec<u8> {
    let (mut builder, mut payload) = (BatchBuilder::default(), value.to_be_bytes().to_vec());
    payload.resize(bytes, b'x');
    let now = clock::unix_ms();
    builder.begin(now);
    of.into_iter().for_each(|(producer, sequence)| builder.set_producer(producer, sequence, true));
    for _ in 0..count {
        builder.push(now, Some(&payload[..8]), Some(&payload), &[]);
    }
    builder.finish(Compression::None).to_vec()
}

/// Retries until an attempt succeeds, and panics with `violation` after 15 seconds.
async fn until<T>(violation: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let mut why = "the leader does not serve it".to_owned();
    let attempts = async {
        loop {
            match attempt().await {
                Ok(result) => return result,
                Err(error) => why = error,
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    let result = within(Duration::from_secs(15), attempts).await;
    result.unwrap_or_else(|| panic!("{violation}: {why}"))
}

impl Bystanders {
    /// Writes the first transactions, and waits until the evicting topics depend on the bucket.
    pub(crate) async fn start(shared: Rc<Shared>) -> Self {
        let leaders = Leaders::new(&shared);
        let mut this = Self { shared, leaders, producers: Vec::new(), records: Vec::new() };
        let any = if this.shared.one_in(2) { Protocol::V1 } else { Protocol::V2 };
        for (index, protocol) in [Protocol::V1, Protocol::V2, any].into_iter().enumerate() {
            let name = format!("bystander-{index}");
            this.producers.push(Patient::new(&this.shared, protocol, &name).await);
        }
        this.open_transactions().await;
        this.end_transactions(this.shared.below(3) as usize).await.expect("no fault has occurred");
        this.check_tiering(&["tiered", "idle"]).await;
        this.disconnected()
    }

    /// Closes all connections, which cannot outlive a program on the clients' machine.
    pub(crate) fn disconnected(mut self) -> Self {
        self.leaders = Leaders::new(&self.shared);
        self.producers.iter_mut().for_each(|it| it.leaders = Leaders::new(&self.shared));
        self
    }

    fn next_value(&self) -> u64 {
        0x5a17_c0de_0000_0000 + self.shared.next_value()
    }

    /// Writes a batch of `count` records with one key, and returns the offset of the last.
    pub(crate) async fn write(&mut self, topic: &'static str, count: usize, bytes: usize) -> i64 {
        let value = self.next_value();
        let batch = batch(value, (count, bytes), None);
        let send = async || {
            let base = self.leaders.produce(topic, 0, -1, &batch).await;
            base.ok_or_else(|| "no write is acknowledged".to_owned())
        };
        let offset = until(&format!("{topic} is unavailable"), send).await + count as i64 - 1;
        self.records.push(Record { topic, value, offset, state: State::Acknowledged });
        offset
    }

    /// Writes a record in the transaction of the producer with this index.
    pub(crate) async fn write_in(&mut self, index: usize, topic: &'static str, bytes: usize) {
        let (value, producer) = (self.next_value(), &mut self.producers[index]);
        producer.add_partition((topic, 0)).await;
        let offset = producer.send_batch((topic, 0), |of| batch(value, (1, bytes), Some(of))).await;
        self.records.push(Record { topic, value, offset, state: State::Open(index) });
    }

    pub(crate) async fn open_transactions(&mut self) {
        for index in 0..self.producers.len() {
            for topic in SPANNED {
                self.write_in(index, topic, RECORD_BYTES).await;
            }
        }
    }

    /// Aborts the open transaction of one producer, and commits the others. A fenced producer's
    /// transaction counts as aborted, and its error is returned.
    pub(crate) async fn end_transactions(&mut self, aborting: usize) -> Result<(), ErrorCode> {
        let mut result = Ok(());
        for (index, producer) in self.producers.iter_mut().enumerate() {
            let is_open = |record: &Record| record.state == State::Open(index);
            if self.records.iter().any(is_open) {
                let ended = producer.end(index != aborting).await;
                let is_committed = index != aborting && ended.is_ok();
                for record in self.records.iter_mut().filter(|record| is_open(record)) {
                    record.state = if is_committed { State::Committed } else { State::Aborted };
                }
                result = result.and(ended);
            }
        }
        result
    }

    pub(crate) async fn configure(&mut self, topic: &str, settings: Settings) {
        let config = |&(name, value): &(&str, &str)| IncrementalConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        };
        let resources = vec![IncrementalConfigsResource {
            resource_type: RESOURCE_TOPIC,
            resource_name: topic.to_owned(),
            configs: settings.iter().map(config).collect(),
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let send = async || match self.leaders.any().request(&request, 1).await {
            Some(IncrementalAlterConfigsResponse { responses, .. })
                if responses[0].error_code == 0 =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        };
        until(&format!("{topic} refuses {settings:?}"), send).await;
        // The brokers apply the change after the response.
        sleep(Duration::from_millis(200)).await;
    }

    /// Compares what the leader serves with the acknowledged records. It reads the whole log with
    /// `read_committed`, or the local log with `read_uncommitted`.
    async fn compare(&mut self, topic: &str, is_local: bool) -> Result<(), String> {
        self.leaders.forget(topic, 0);
        let start =
            if is_local { self.leaders.list_offset(topic, 0, EARLIEST_LOCAL).await } else { 0 };
        let (mut position, end) = (start, self.leaders.end_of(topic, 0).await);
        let leader = self.leaders.of(topic, 0).await.ok_or("it has no leader")?;
        let mut served = BTreeMap::new();
        while position < end {
            let got = leader.fetch_within(topic, &[(0, position)], !is_local, 1 << 20, 200).await;
            let got = got.and_then(|mut got| got.pop()).ok_or("a fetch gets no response")?;
            if got.next == position {
                return Err(format!("it stops at offset {position} of {end}: {:?}", got.error));
            }
            served.extend(got.records);
            position = got.next;
        }
        for record in self.records.iter().filter(|it| it.topic == topic && it.offset >= start) {
            let is_served = served.get(&record.offset) == Some(&record.value);
            match record.state {
                State::Aborted => assert!(is_local || !is_served, "{record:?} is served"),
                _ => assert!(is_served, "an intact record is missing: {record:?}"),
            }
        }
        Ok(())
    }

    /// Checks the first property. No transaction may be open.
    pub(crate) async fn check_transactions(&mut self) {
        for topic in SPANNED {
            self.check_records(topic, false).await;
        }
    }

    async fn check_records(&mut self, topic: &str, is_local: bool) {
        until(&format!("{topic} is unreadable"), async || self.compare(topic, is_local).await)
            .await;
    }

    /// Checks that every topic accepts a write and serves its local log.
    pub(crate) async fn check_local_service(&mut self) {
        for (topic, _) in TOPICS {
            self.write(topic, 1, RECORD_BYTES).await;
            self.check_records(topic, true).await;
        }
    }

    /// Checks that the leaders of these evicting topics upload and evict a new record.
    pub(crate) async fn check_tiering(&mut self, topics: &[&'static str]) {
        for topic in topics {
            let offset = self.write(topic, 3, RECORD_BYTES).await;
            // The second batch rolls the segment.
            self.write(topic, 3, RECORD_BYTES).await;
            let is_evicted = async || {
                let start = self.leaders.list_offset(topic, 0, EARLIEST_LOCAL).await;
                (start > offset)
                    .then_some(())
                    .ok_or(format!("offsets {start} to {offset} stay local"))
            };
            until(&format!("{topic} has stopped tiering"), is_evicted).await;
        }
    }

    /// Checks that health reports the topic `idle`, whose uploads must be failing.
    pub(crate) async fn check_alarm(&mut self) {
        self.write("idle", 3, RECORD_BYTES).await;
        let fails = async || match health(self.shared.brokers.get()).await {
            Err(why) if why.contains("tiered-storage") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until("health does not report that tiering fails", fails).await;
    }

    /// Waits until no health check fails whose name contains `check`.
    pub(crate) async fn check_health(&self, check: &str) {
        let passes = async || match health(self.shared.brokers.get()).await {
            Err(why) if why.contains(check) => Err(why),
            _ => Ok(()),
        };
        until("health stays red", passes).await;
    }

    /// Checks that everything is tiered and readable, once `retained` and `compacted` evict too.
    pub(crate) async fn check_recovered(&mut self) {
        self.check_tiering(&["tiered", "idle", "retained", "compacted"]).await;
        for (topic, _) in TOPICS {
            self.check_records(topic, false).await;
        }
    }
}
