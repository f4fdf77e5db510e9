//! Writes records to one topic of any Kafka cluster, and reports each record that fails.

use crate::connection::Connection;
use crate::error::{ClientError, ErrorKind};
use crate::partitioner::partition_of_key;
use crate::records::Header;
use crate::routes::{BACKOFF, Routes};
use crate::settings::Settings;
use model::ids::sequence_after;
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId, TopicRef};
use runtime::timer::within;
use runtime::{clock, random, timer};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, InitProducerIdRequest, InitProducerIdResponse,
};
use wire::primitives::Reader;
use wire::{ApiKey, produce};

/// The uncompressed size of a batch. It fits the default of `max.message.bytes`.
const BATCH_BYTES: usize = 1_000_000;
/// Records without a key move to the next partition after this many bytes.
const STICKY_BYTES: usize = 256 * 1024;
/// The most that a record or a header adds to the size of its key and value.
const FRAMING_BYTES: usize = 32;
/// A rejected batch is split until the rejected records are alone. That takes many requests, so
/// the writer stops when one call has found this number of them.
const REJECTIONS_MAX: usize = 100;
/// The metadata is loaded again at this age, to discover added partitions.
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);
/// The last version that names topics instead of using their ids.
const PRODUCE_BY_NAME: i16 = 12;

/// A record to write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// The partition. Without one, the key selects it.
    pub partition: Option<i32>,
    /// Milliseconds since the Unix epoch. It must not be negative.
    pub timestamp_ms: i64,
    /// The key, or null.
    pub key: Option<Vec<u8>>,
    /// The value, or null for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers in their order.
    pub headers: Vec<Header>,
}

impl NewRecord {
    /// An upper bound of the record's size in an uncompressed batch.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers =
            self.headers.iter().map(|(key, value)| FRAMING_BYTES + key.len() + size(value));
        FRAMING_BYTES + size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }
}

/// Which replicas must have a batch before the leader responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// The whole ISR. The writer is idempotent, so retries create no duplicates.
    All = -1,
    /// None: the leader sends no response.
    None = 0,
    /// The leader alone.
    Leader = 1,
}

/// The records of one call that were not acknowledged, by their index in that call.
#[derive(Debug, Default)]
pub struct WriteFailures {
    /// The records that were rejected for their own content, each with the reason.
    pub rejected: Vec<(usize, String)>,
    /// Why the writer stopped, if it did. It must not be used afterwards.
    pub stopped: Option<ClientError>,
    /// The records that were left when it stopped, in order. Some may have been written.
    pub unacknowledged: Vec<usize>,
}

/// The encoded form of the first `records` of a queue. A retry sends the same bytes.
struct Batch {
    bytes: Vec<u8>,
    records: usize,
    /// An earlier attempt may have been appended.
    is_retry: bool,
}

/// The records that wait for one partition. At most one batch is in flight, which keeps the order.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<usize>,
    batch: Option<Batch>,
    /// Limits the next batches while the writer searches for a rejected record.
    records_max: Option<usize>,
    /// The producer id in use for this partition, and the next sequence number.
    sequence: Option<(Producer, i32)>,
}

/// A producer for one topic. It follows leader changes, and retries transient failures until
/// [`Settings::timeout`] passes without progress.
pub struct TopicWriter {
    routes: Routes,
    acks: Acks,
    compression: Compression,
    is_idempotent: bool,
    producer: Option<Producer>,
    queues: BTreeMap<i32, Queue>,
    builder: BatchBuilder,
    /// The bytes of all records without a key, from a random start.
    keyless_bytes: usize,
}

impl TopicWriter {
    /// Looks up the topic through HOST:PORT[,...].
    ///
    /// # Errors
    /// No broker responds, the topic does not exist, or the ACLs deny access.
    pub async fn open(
        bootstrap: &str,
        settings: &Settings,
        topic: &str,
        acks: Acks,
        compression: Compression,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            routes: Routes::open(bootstrap, settings, &[topic.to_owned()]).await?,
            acks,
            compression,
            is_idempotent: acks == Acks::All,
            producer: None,
            queues: BTreeMap::new(),
            builder: BatchBuilder::default(),
            keyless_bytes: (random::seed() % 4096) as usize * STICKY_BYTES,
        })
    }

    /// Checks that the topic has this partition.
    ///
    /// # Errors
    /// The partition does not exist.
    pub fn check_partition(&self, partition: i32) -> Result<(), ClientError> {
        self.routes.check(partition)
    }

    /// The number of the topic's partitions, as of the last metadata.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.routes.partitions().len()
    }

    /// Whether a broker has throttled this client because of a quota.
    #[must_use]
    pub fn was_throttled(&self) -> bool {
        self.routes.was_throttled
    }

    /// Writes the records, in order within each partition, and waits for the acknowledgements.
    pub async fn write(&mut self, records: &[NewRecord]) -> WriteFailures {
        if self.routes.is_older_than(METADATA_AGE_MAX) {
            // If this fails, the known leaders may still be right.
            let _ = self.routes.refresh().await;
        }
        let mut failures = WriteFailures::default();
        self.enqueue(records, &mut failures);
        failures.stopped = self.drain(records, &mut failures.rejected).await.err();
        let left = self.queues.values_mut().flat_map(|queue| queue.waiting.drain(..));
        failures.unacknowledged = left.collect();
        failures.unacknowledged.sort_unstable();
        failures.rejected.sort();
        failures
    }

    fn enqueue(&mut self, records: &[NewRecord], failures: &mut WriteFailures) {
        let all = self.routes.partitions();
        let mut available = all.clone();
        available.retain(|partition| self.routes.leader(*partition).is_some());
        let available = if available.is_empty() { &all } else { &available };
        for (index, record) in records.iter().enumerate() {
            let partition = match (record.partition, &record.key) {
                (Some(partition), _) => partition,
                (None, Some(key)) => all[partition_of_key(key, all.len())],
                (None, None) => {
                    let turn = self.keyless_bytes / STICKY_BYTES;
                    self.keyless_bytes = self.keyless_bytes.wrapping_add(record.size_bytes());
                    available[turn % available.len()]
                }
            };
            match self.routes.check(partition) {
                Ok(()) => self.queues.entry(partition).or_default().waiting.push_back(index),
                Err(why) => failures.rejected.push((index, why.into())),
            }
        }
    }

    fn waiting(&self) -> usize {
        self.queues.values().map(|queue| queue.waiting.len()).sum()
    }

    async fn drain(
        &mut self,
        records: &[NewRecord],
        rejected: &mut Vec<(usize, String)>,
    ) -> Result<(), ClientError> {
        let timeout = self.routes.settings.timeout();
        let mut deadline = None;
        while let before @ 1.. = self.waiting() {
            if rejected.len() >= REJECTIONS_MAX {
                return Err(ErrorKind::InvalidInput.with("too many records were rejected"));
            }
            let transient = match self.init_producer().await? {
                None => self.send_batches(records, rejected).await?,
                failure => failure,
            };
            if self.waiting() < before {
                deadline = None;
            }
            if let Some(why) = transient {
                if clock::now() >= *deadline.get_or_insert(clock::now() + timeout) {
                    return Err(why.context(format_args!("timed out after {timeout:?}")));
                }
                timer::sleep(BACKOFF).await;
                // If this fails, the next attempt reports the unreachable leader.
                let _ = self.routes.refresh().await;
            }
        }
        Ok(())
    }

    /// Obtains a producer id if one is needed. Returns a transient failure as `Ok(Some(..))`.
    async fn init_producer(&mut self) -> Result<Option<ClientError>, ClientError> {
        if !self.is_idempotent || self.producer.is_some() {
            return Ok(None);
        }
        let mut queues = self.queues.iter().filter(|(_, queue)| !queue.waiting.is_empty());
        let Some(leader) = queues.find_map(|(partition, _)| self.routes.leader(*partition)) else {
            return Ok(Some(
                ErrorKind::Unavailable
                    .with(format!("a partition of topic {} has no leader", self.routes.topics[0])),
            ));
        };
        let leader = leader.to_owned();
        let connecting = self.routes.connect(&leader);
        let exchange = async {
            let mut connection = connecting.await?;
            let request = InitProducerIdRequest::default();
            let response: InitProducerIdResponse = connection.request(&request).await?;
            Ok::<_, ClientError>((connection, response))
        };
        let (connection, response) = match exchange.await {
            Ok(exchanged) => exchanged,
            Err(why) => return Ok(Some(why)),
        };
        self.routes.release(leader, connection);
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {
                let id = ProducerId(response.producer_id);
                self.producer = Some(Producer { id, epoch: response.producer_epoch });
            }
            // Kafka before 2.8 has a separate ACL for this. Produce reports a missing Write ACL.
            ErrorCode::ClusterAuthorizationFailed => self.is_idempotent = false,
            error => {
                let why = ClientError::from(error).context("cannot obtain a producer id");
                return if error.is_retriable() { Ok(Some(why)) } else { Err(why) };
            }
        }
        Ok(None)
    }

    /// Sends one batch of each partition, to all leaders at once. Returns a transient failure as
    /// `Ok(Some(..))`.
    async fn send_batches(
        &mut self,
        records: &[NewRecord],
        rejected: &mut Vec<(usize, String)>,
    ) -> Result<Option<ClientError>, ClientError> {
        let (topic, acks) = (self.routes.topics[0].clone(), self.acks);
        let mut outcome = Ok(None);
        let mut by_leader: BTreeMap<String, Vec<(i32, &[u8])>> = BTreeMap::new();
        for (&partition, queue) in self.queues.iter_mut().filter(|(_, q)| !q.waiting.is_empty()) {
            let Some(leader) = self.routes.leader(partition) else {
                outcome = Ok(Some(
                    ErrorKind::Unavailable
                        .with(format!("partition {topic}-{partition} has no leader")),
                ));
                continue;
            };
            queue.sequence = queue.sequence.or(self.producer.map(|producer| (producer, 0)));
            let batch = queue.next_batch(records, &mut self.builder, self.compression);
            by_leader.entry(leader.to_owned()).or_default().push((partition, batch));
        }
        let (responses, settings) = (RefCell::new(Vec::new()), self.routes.settings.clone());
        let requests = by_leader.into_iter().map(|(leader, batches)| {
            let connecting = self.routes.connect(&leader);
            let (responses, settings, topic) = (&responses, &settings, &topic);
            async move {
                let sent = async { send(connecting.await?, settings, topic, acks, &batches).await };
                let response = sent.await;
                responses.borrow_mut().push((leader, response));
            }
        });
        runtime::all(requests.collect()).await;
        for (leader, response) in responses.into_inner() {
            let (connection, errors) = match response {
                Ok(response) => response,
                Err(why) => {
                    outcome = outcome.and(Ok(Some(why)));
                    continue;
                }
            };
            for (partition, error) in errors {
                let name = format!("partition {topic}-{partition}");
                let describe = || connection.refusal("Write", &name, error);
                match self.on_result(partition, error, describe, rejected) {
                    Ok(None) => {}
                    failure => outcome = outcome.and(failure),
                }
            }
            self.routes.release(leader, connection);
        }
        for batch in self.queues.values_mut().filter_map(|queue| queue.batch.as_mut()) {
            batch.is_retry = true;
        }
        outcome
    }

    fn on_result(
        &mut self,
        partition: i32,
        error: ErrorCode,
        describe: impl Fn() -> ClientError,
        rejected: &mut Vec<(usize, String)>,
    ) -> Result<Option<ClientError>, ClientError> {
        let Some(queue) = self.queues.get_mut(&partition) else { return Ok(None) };
        let Some(batch) = queue.batch.take() else { return Ok(None) };
        match error {
            ErrorCode::None | ErrorCode::DuplicateSequenceNumber => {
                queue.waiting.drain(..batch.records);
                if let Some((_, next)) = &mut queue.sequence {
                    *next = sequence_after(*next, batch.records as i32);
                }
                queue.records_max = queue.records_max.and_then(|max| max.checked_mul(2));
            }
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp => {
                queue.records_max = Some(batch.records.div_ceil(2));
                if batch.records == 1 {
                    rejected
                        .extend(queue.waiting.pop_front().map(|index| (index, describe().into())));
                }
            }
            // The broker has expired the state of an idle producer, or the topic was recreated.
            ErrorCode::UnknownProducerId | ErrorCode::OutOfOrderSequenceNumber
                if !batch.is_retry =>
            {
                (queue.sequence, self.producer) = (None, None);
                return Ok(Some(describe()));
            }
            _ if error.is_retriable() && self.acks != Acks::None => {
                queue.batch = Some(batch);
                return Ok(Some(describe()));
            }
            _ => return Err(describe()),
        }
        Ok(None)
    }
}

impl Queue {
    fn next_batch(
        &mut self,
        records: &[NewRecord],
        builder: &mut BatchBuilder,
        compression: Compression,
    ) -> &[u8] {
        let batch = self.batch.get_or_insert_with(|| {
            builder.begin(records[self.waiting[0]].timestamp_ms);
            if let Some((producer, sequence)) = self.sequence {
                builder.set_producer(producer, sequence, false);
            }
            for &index in self.waiting.iter().take(self.records_max.unwrap_or(usize::MAX)) {
                let record = &records[index];
                if !builder.is_empty() && builder.len() + record.size_bytes() > BATCH_BYTES {
                    break;
                }
                let headers = record.headers.iter();
                let headers: Vec<_> =
                    headers.map(|(key, value)| (key.as_str(), value.as_deref())).collect();
                let (key, value) = (record.key.as_deref(), record.value.as_deref());
                builder.push(record.timestamp_ms, key, value, &headers);
            }
            let records = builder.record_count() as usize;
            Batch { bytes: builder.finish(compression).to_vec(), records, is_retry: false }
        });
        &batch.bytes
    }
}

/// Sends one Produce request, and returns the error code of each partition.
async fn send(
    mut connection: Connection,
    settings: &Settings,
    topic: &str,
    acks: Acks,
    batches: &[(i32, &[u8])],
) -> Result<(Connection, Vec<(i32, ErrorCode)>), ClientError> {
    connection.await_throttle_end().await;
    let version = connection.version(ApiKey::Produce, PRODUCE_BY_NAME)?;
    let timeout = settings.timeout();
    let encode = |out: &mut Vec<u8>| {
        let (topic, batches) = (TopicRef::Name(topic), batches.iter().copied());
        produce::put_request(out, version, acks as i16, settings.timeout_ms(), topic, batches);
    };
    let mut errors: BTreeMap<i32, ErrorCode> =
        batches.iter().map(|(partition, _)| (*partition, ErrorCode::NetworkException)).collect();
    if acks == Acks::None {
        // The first round trip detects a stale connection while a retry is still safe. The second
        // shows that the broker has read the batches: it closes the connection if it rejects one.
        round_trip(&mut connection).await?;
        let sent = within(timeout, connection.send(ApiKey::Produce, version, encode)).await;
        if sent == Some(Ok(())) && round_trip(&mut connection).await.is_ok() {
            errors.values_mut().for_each(|error| *error = ErrorCode::None);
        }
    } else {
        let sent = within(timeout, connection.send(ApiKey::Produce, version, encode)).await;
        sent.ok_or_else(|| {
            ErrorKind::TimedOut.with("the leader does not read the Produce request")
        })??;
        let body = connection.response(ApiKey::Produce, version, timeout).await?;
        let throttle_time_ms =
            produce::read_response(Reader::new(&body), version, |_, partition, error, _| {
                errors.entry(partition).and_modify(|known| *known = error);
            })
            .map_err(|error| {
                ErrorKind::Malformed.with(format!("malformed Produce response: {error}"))
            })?;
        connection.throttle(throttle_time_ms);
    }
    Ok((connection, errors.into_iter().collect()))
}

async fn round_trip(connection: &mut Connection) -> Result<(), ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: "weir".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    connection.request::<_, ApiVersionsResponse>(&request).await.map(drop)
}
