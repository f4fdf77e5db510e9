//! A standalone broker with an object store, and a record of what the test wrote to its topic `t`.

use crate::common::{BrokerExt, Client, body, serve, temporary};
use model::{BatchBuilder, Compression, ErrorCode, RecordBatch, TopicId};
use runtime::fs::TemporaryDir;
use std::path::{Path, PathBuf};
use std::time::Instant;
use testkit::{Broker, HANG_TIMEOUT, eventually};
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition, Fetched};
pub(crate) use wire::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use wire::messages::*;

pub(crate) const BATCH_RECORDS: i64 = 10;
pub(crate) const VALUE_BYTES: usize = 200;
/// The configs of a tiered test topic. A segment holds three batches, and only the active segment
/// stays on the local disk.
pub(crate) const TIERED: &str =
    "remote.storage.enable=true segment.bytes=8192 local.retention.bytes=1";
/// Broker settings with short task intervals and small internal topics. Retention by time is off,
/// because some tests write records with timestamps from 1970.
const QUICK: &str = "log.retention.hours=-1 \
    remote.log.manager.task.interval.ms=50 log.retention.check.interval.ms=50 \
    offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 weir.shards=2 \
    share.coordinator.state.topic.num.partitions=1 weir.shards.active.min=2";
const SMALL_OBJECTS: &str = "weir.remote.object.bytes=16384 weir.remote.delete.delay.ms=0";

/// A record's offset and value.
pub(crate) type Record = (i64, Vec<u8>);

/// Splits `NAME=VALUE` pairs at spaces. A name without a value has `None`.
fn pairs(text: &str) -> impl Iterator<Item = (String, Option<String>)> {
    text.split_whitespace().map(|pair| match pair.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (pair.to_owned(), None),
    })
}

/// A stopped broker in `dir` with short intervals and these `NAME=VALUE` pairs.
pub(crate) fn command(dir: &Path, settings: &str) -> Broker {
    let pairs = QUICK.split_whitespace().chain(settings.split_whitespace());
    let args: Vec<&str> = pairs.flat_map(|pair| ["--override", pair]).collect();
    serve(&dir.join("data"), &args)
}

/// Returns the broker settings for an object store that is the subdirectory `bucket` of `dir`.
pub(crate) fn directory_store(dir: &Path) -> String {
    format!("weir.remote.storage.url=file://{}/bucket {SMALL_OBJECTS}", dir.display())
}

/// Returns the broker settings that use this fake S3 server as the object store.
pub(crate) fn fake_store(fake: &fake_store::FakeThread) -> String {
    let pairs = fake.settings("tests").into_iter().map(|(name, value)| format!("{name}={value} "));
    pairs.collect::<String>() + SMALL_OBJECTS
}

/// All files below a directory, sorted.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let below = |path: PathBuf| if path.is_dir() { files(&path) } else { vec![path] };
    let mut found: Vec<PathBuf> = entries.flat_map(below).collect();
    found.sort();
    found
}

pub(crate) struct TieredBroker {
    pub(crate) process: Broker,
    pub(crate) client: Client,
    /// The records that a read_committed consumer must get.
    pub(crate) written: Vec<Record>,
    pub(crate) dir: TemporaryDir,
}

impl TieredBroker {
    /// Starts a broker whose store is a directory, and creates the tiered topic.
    pub(crate) fn with_topic() -> Self {
        let mut broker = Self::start(directory_store);
        assert_eq!(broker.create("t", TIERED), Ok(()));
        broker
    }

    pub(crate) fn start(settings: impl FnOnce(&Path) -> String) -> Self {
        let dir = temporary();
        let process = command(dir.path(), &settings(dir.path())).start();
        Self { client: process.client(), process, written: Vec::new(), dir }
    }

    /// Kills the broker with SIGKILL, and starts it again.
    pub(crate) fn restart(&mut self, settings: impl FnOnce(&Path) -> String) {
        self.process.kill();
        self.process = command(self.dir.path(), &settings(self.dir.path())).start();
        self.client = self.process.client();
    }

    pub(crate) fn create(&mut self, topic: &str, settings: &str) -> Result<(), String> {
        let configs = pairs(settings).map(|(name, value)| CreatableTopicConfig { name, value });
        let topics = vec![CreatableTopic {
            name: topic.to_owned(),
            num_partitions: Some(1),
            configs: configs.collect(),
            ..Default::default()
        }];
        let request = CreateTopicsRequest { topics, ..Default::default() };
        let response: CreateTopicsResponse = self.client.call(&request, 7);
        verdict(response.topics[0].error_code, &response.topics[0].error_message)
    }

    /// Sets values on a resource, and removes the settings that are named without a value.
    pub(crate) fn alter_resource(&mut self, of: (i8, &str), changes: &str) -> Result<(), String> {
        let change = |(name, value): (String, Option<String>)| IncrementalConfig {
            name,
            config_operation: i8::from(value.is_none()),
            value,
        };
        let resources = vec![IncrementalConfigsResource {
            resource_type: of.0,
            resource_name: of.1.to_owned(),
            configs: pairs(changes).map(change).collect(),
        }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response: IncrementalAlterConfigsResponse = self.client.call(&request, 1);
        verdict(response.responses[0].error_code, &response.responses[0].error_message)
    }

    pub(crate) fn alter(&mut self, changes: &str) -> Result<(), String> {
        self.alter_resource((2, "t"), changes)
    }

    /// Replaces all settings of the topic with the legacy AlterConfigs request.
    pub(crate) fn replace_settings(&mut self, settings: &str) -> Result<(), String> {
        let configs = pairs(settings).map(|(name, value)| AlterableConfig { name, value });
        let (resource_name, configs) = ("t".to_owned(), configs.collect());
        let resources = vec![AlterConfigsResource { resource_type: 2, resource_name, configs }];
        let request = AlterConfigsRequest { resources, validate_only: false };
        let response: AlterConfigsResponse = self.client.call(&request, 2);
        verdict(response.responses[0].error_code, &response.responses[0].error_message)
    }

    /// Writes a batch whose records have consecutive timestamps, and returns its base offset.
    pub(crate) fn write_at(&mut self, timestamp: i64) -> i64 {
        let value = |index| format!("{:0VALUE_BYTES$}", self.written.len() as i64 + index);
        let values: Vec<Vec<u8>> = (0..BATCH_RECORDS).map(|index| value(index).into()).collect();
        let mut builder = BatchBuilder::default();
        builder.begin(timestamp);
        for (timestamp, value) in (timestamp..).zip(&values) {
            builder.push(timestamp, None, Some(value), &[]);
        }
        let (error, base) =
            self.client.produce("t", -1, builder.finish(Compression::None)).unwrap();
        assert_eq!(error, 0);
        self.written.extend((base..).zip(values));
        base
    }

    pub(crate) fn write(&mut self, batches: usize) {
        (0..batches).for_each(|_| _ = self.write_at(runtime::clock::unix_ms()));
    }

    pub(crate) fn written_from(&self, offset: i64) -> Vec<Record> {
        self.written.iter().filter(|(at, _)| *at >= offset).cloned().collect()
    }

    pub(crate) fn list_offset(&mut self, timestamp: i64) -> ListOffsetsPartitionResponse {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".to_owned(), partitions }];
        let request = ListOffsetsRequest { topics, timeout_ms: 50_000, ..Default::default() };
        let mut response: ListOffsetsResponse = self.client.call(&request, 11);
        response.topics.remove(0).partitions.remove(0)
    }

    #[track_caller]
    pub(crate) fn offset(&mut self, timestamp: i64) -> i64 {
        let found = self.list_offset(timestamp);
        assert_eq!(found.error_code, 0, "ListOffsets {timestamp}");
        found.offset
    }

    /// Waits until at most one segment's records are left on the local disk, and returns the local
    /// log start offset.
    #[track_caller]
    pub(crate) fn await_eviction(&mut self) -> i64 {
        let end = self.offset(LATEST);
        eventually("the eviction", || self.offset(EARLIEST_LOCAL) >= end - 4 * BATCH_RECORDS);
        self.offset(EARLIEST_LOCAL)
    }

    /// Sends one read_committed fetch.
    pub(crate) fn fetch(&mut self, offset: i64) -> Result<FetchedRecords, ErrorCode> {
        let limits = FetchLimits {
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 1 << 20,
            partition_max_bytes: 1 << 20,
            read_committed: true,
        };
        let frame = self.client.frame(ApiKey::Fetch, 12, |out| {
            let requested = [FetchPosition { partition: 0, offset }];
            fetch::put_request(out, 12, limits, "t", TopicId::ZERO, &requested);
        });
        self.client.send(&frame);
        let (payload, mut result) = (self.client.receive().unwrap(), None);
        let read = |part: Fetched<'_>| {
            result = Some(match part.error {
                ErrorCode::None => Ok(FetchedRecords::of(&part, offset)),
                error => Err(error),
            });
        };
        fetch::read_response(body(&payload, ApiKey::Fetch, 12), 12, read).unwrap();
        result.unwrap()
    }

    /// Reads up to the last stable offset as a read_committed consumer does.
    pub(crate) fn read(&mut self, mut offset: i64) -> Result<Vec<Record>, ErrorCode> {
        let (mut records, deadline) = (Vec::new(), Instant::now() + HANG_TIMEOUT);
        loop {
            assert!(Instant::now() < deadline, "the consumer is stuck at offset {offset}");
            let fetched = self.fetch(offset)?;
            records.extend(fetched.records);
            offset = fetched.next;
            if offset >= fetched.last_stable_offset {
                return Ok(records);
            }
        }
    }

    #[track_caller]
    pub(crate) fn assert_reads_from(&mut self, offset: i64) {
        let (read, written) = (self.read(offset).unwrap(), self.written_from(offset));
        let offsets = |records: &[Record]| Vec::from_iter(records.iter().map(|record| record.0));
        assert_eq!(offsets(&read), offsets(&written), "from offset {offset}");
        assert!(read == written, "the values from offset {offset} on differ");
    }

    /// The base offsets and files of the data objects, in the order of the offsets.
    pub(crate) fn objects(&self) -> Vec<(i64, PathBuf)> {
        let object = |path: PathBuf| {
            let name = path.file_name()?.to_str()?.strip_suffix(".data")?;
            Some((name.split('-').nth(2)?.parse().ok()?, path))
        };
        let all = files(&self.dir.path().join("bucket"));
        let mut objects: Vec<(i64, PathBuf)> = all.into_iter().filter_map(object).collect();
        objects.sort();
        objects
    }

    /// Returns the value of one series on the broker's metrics page, or 0 while the series is
    /// absent.
    pub(crate) fn metric(&self, series: &str) -> f64 {
        let page = self.process.metrics();
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.map_or(0.0, |value| value.parse().unwrap())
    }
}

/// Converts an error code to `Ok`, or to `Err` with the message for INVALID_CONFIG. Panics on any
/// other error, because the tests expect none.
fn verdict(error_code: i16, message: &Option<String>) -> Result<(), String> {
    match ErrorCode::from_code(error_code) {
        ErrorCode::None => Ok(()),
        ErrorCode::InvalidConfig => Err(message.clone().unwrap()),
        error => panic!("{error:?}: {message:?}"),
    }
}

/// The committed records of one fetch response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FetchedRecords {
    pub(crate) records: Vec<Record>,
    next: i64,
    last_stable_offset: i64,
}

impl FetchedRecords {
    fn of(part: &Fetched<'_>, offset: i64) -> Self {
        let mut aborted: Vec<_> = part.aborted.collect();
        let (mut records, mut hidden, mut scratch) = (Vec::new(), Vec::new(), Vec::new());
        let (mut rest, mut next) = (part.records, offset);
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            assert!(batch.crc_matches() && batch.base_offset().0 <= next, "at offset {next}");
            (rest, next) = (tail, batch.last_offset().0 + 1);
            let begun = aborted.extract_if(.., |aborted| aborted.first_offset < next);
            hidden.extend(begun.map(|aborted| aborted.producer_id));
            if batch.is_control() {
                hidden.retain(|id| *id != batch.producer_id());
            } else if !hidden.contains(&batch.producer_id()) {
                for record in batch.records(&mut scratch).unwrap().map(Result::unwrap) {
                    let at = batch.base_offset().0 + i64::from(record.offset_delta);
                    records.extend((at >= offset).then(|| (at, record.value.unwrap().to_vec())));
                }
            }
        }
        Self { records, next, last_stable_offset: part.last_stable_offset }
    }
}
