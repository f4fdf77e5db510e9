//! Reads partitions of one or several topics from any Kafka cluster, without a consumer group.
//!
//! Open a [`TopicReader`], find offsets with `offsets`, `seek` each partition, then call `poll`.

use crate::connection::Connection;
use crate::error::{ClientError, ErrorKind};
use crate::records::{ConsumedRecord, DECODED_BYTES_MAX, TransactionEvent, decode};
use crate::routes::{BACKOFF, PartitionKey, Routes};
use crate::settings::Settings;
use model::{ErrorCode, TopicRef};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition, Fetched};
use wire::list_offsets::{EARLIEST, LATEST};
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use wire::primitives::Reader;

/// The limits and the isolation level of a reader's fetches.
#[derive(Clone, Copy, Debug)]
pub struct ReadOptions {
    /// How long a broker waits for records before it responds without any.
    pub max_wait: Duration,
    /// The size limit of one broker's response. A larger first batch is still returned.
    pub max_bytes: i32,
    /// The size limit for each partition in a response.
    pub partition_max_bytes: i32,
    /// Whether to stop at the last stable offset and skip aborted transactions.
    pub read_committed: bool,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self {
            max_wait: Duration::from_millis(500),
            max_bytes: 8 * 1024 * 1024,
            partition_max_bytes: 1024 * 1024,
            read_committed: false,
        }
    }
}

/// A place in a partition whose offset can be looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark, or with `read_committed` the last stable offset.
    Latest,
    /// The first record at or after this time in ms since the Unix epoch, or else `Latest`.
    Time(i64),
}

/// The result of one fetch for one partition.
#[derive(Clone, Debug)]
pub struct PartitionRecords<P = i32> {
    /// The partition.
    pub partition: P,
    /// The records in offset order. Control records and aborted records are left out.
    pub records: Vec<ConsumedRecord>,
    /// The transactional batches and the markers up to `next_offset`, in offset order.
    pub transactions: Vec<TransactionEvent>,
    /// The reader's new position. It can advance even if `records` is empty.
    pub next_offset: i64,
    /// The offset of [`OffsetSpec::Latest`] at the time of the fetch, or -1 if out of range.
    pub end_offset: i64,
    /// The position is outside the log. The partition is unassigned until the next `seek`.
    pub is_out_of_range: bool,
}

struct Position {
    offset: i64,
    /// The time of the first failure since the last successful fetch.
    failing_since: Option<Nanos>,
    last_failure: Option<ClientError>,
}

/// The connection, the version of the request and the body of the response.
type FetchOutcome = Result<(Connection, i16, SharedBytes), ClientError>;

struct InFlight<P> {
    offsets: BTreeMap<P, i64>,
    response: Pin<Box<dyn Future<Output = FetchOutcome>>>,
}

/// A reader with at most one fetch in flight for each leader, so that an idle or slow broker does
/// not delay the others. It follows leader changes, and retries transient failures until
/// [`Settings::timeout`] has passed. Every method may be cancelled without losing records.
pub struct TopicReader<P = i32> {
    routes: Routes<P>,
    options: ReadOptions,
    positions: BTreeMap<P, Position>,
    in_flight: BTreeMap<String, InFlight<P>>,
    /// Rotates the order of partitions and brokers, so that a large backlog starves no partition.
    turn: usize,
}

impl TopicReader {
    /// Looks up the topic through HOST:PORT[,...]. No partition is assigned yet.
    ///
    /// # Errors
    /// No broker responds, the topic does not exist, or the ACLs deny access.
    pub async fn open(
        bootstrap: &str,
        settings: &Settings,
        topic: &str,
        options: ReadOptions,
    ) -> Result<Self, ClientError> {
        Self::open_topics(bootstrap, settings, &[topic.to_owned()], options).await
    }
}

impl TopicReader<(usize, i32)> {
    /// As `open`, for distinct topics that share the requests and the connections.
    ///
    /// # Errors
    /// As `open`.
    pub async fn open_all(
        bootstrap: &str,
        settings: &Settings,
        topics: &[String],
        options: ReadOptions,
    ) -> Result<Self, ClientError> {
        Self::open_topics(bootstrap, settings, topics, options).await
    }
}

impl<P: PartitionKey> TopicReader<P> {
    async fn open_topics(
        bootstrap: &str,
        settings: &Settings,
        topics: &[String],
        options: ReadOptions,
    ) -> Result<Self, ClientError> {
        let routes = Routes::open(bootstrap, settings, topics).await?;
        let (positions, in_flight) = (BTreeMap::new(), BTreeMap::new());
        Ok(Self { routes, options, positions, in_flight, turn: 0 })
    }

    /// All partitions of the topics, as of the last metadata.
    #[must_use]
    pub fn partitions(&self) -> Vec<P> {
        self.routes.partitions()
    }

    /// Whether a broker has throttled this client because of a quota.
    #[must_use]
    pub fn was_throttled(&self) -> bool {
        self.routes.was_throttled
    }

    /// Loads the metadata again, to discover added partitions.
    ///
    /// # Errors
    /// As `open`.
    pub async fn refresh(&mut self) -> Result<(), ClientError> {
        self.routes.refresh().await
    }

    /// Assigns a partition, or moves its position.
    pub fn seek(&mut self, partition: P, offset: i64) {
        let position = Position { offset, failing_since: None, last_failure: None };
        self.positions.insert(partition, position);
    }

    /// Stops reading a partition.
    pub fn unassign(&mut self, partition: P) {
        self.positions.remove(&partition);
    }

    /// The assigned partitions and the next offset of each.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<P, i64> {
        self.positions.iter().map(|(partition, position)| (*partition, position.offset)).collect()
    }

    /// Looks up an offset for each of these partitions.
    ///
    /// # Errors
    /// A partition does not exist, access is denied, or a leader is unavailable until the timeout.
    pub async fn offsets(
        &mut self,
        partitions: &[P],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<P, i64>, ClientError> {
        self.offsets_with(partitions, spec, self.options.read_committed).await
    }

    /// As `offsets`, with another isolation level than that of the fetches.
    ///
    /// # Errors
    /// As `offsets`.
    pub async fn offsets_with(
        &mut self,
        partitions: &[P],
        spec: OffsetSpec,
        read_committed: bool,
    ) -> Result<BTreeMap<P, i64>, ClientError> {
        partitions.iter().try_for_each(|partition| self.routes.check(*partition))?;
        let time = match spec {
            OffsetSpec::Earliest => {
                return self.list_offsets(partitions, EARLIEST, read_committed).await;
            }
            OffsetSpec::Latest => {
                return self.list_offsets(partitions, LATEST, read_committed).await;
            }
            OffsetSpec::Time(time) => time.max(0),
        };
        // The end is read first, so that a record appended between the lookups is not skipped.
        let mut offsets = self.list_offsets(partitions, LATEST, read_committed).await?;
        let found = self.list_offsets(partitions, time, read_committed).await?;
        offsets.extend(found.into_iter().filter(|(_, offset)| *offset >= 0));
        Ok(offsets)
    }

    /// Looks up the high watermark of each of these partitions, also with `read_committed`.
    ///
    /// # Errors
    /// As `offsets`.
    pub async fn high_watermarks(
        &mut self,
        partitions: &[P],
    ) -> Result<BTreeMap<P, i64>, ClientError> {
        self.offsets_with(partitions, OffsetSpec::Latest, false).await
    }

    async fn list_offsets(
        &mut self,
        partitions: &[P],
        timestamp: i64,
        read_committed: bool,
    ) -> Result<BTreeMap<P, i64>, ClientError> {
        let timeout = self.routes.settings.timeout();
        let (mut found, mut deadline) = (BTreeMap::new(), None);
        loop {
            let mut by_leader: BTreeMap<String, Vec<P>> = BTreeMap::new();
            let mut failure = None;
            for &partition in partitions.iter().filter(|index| !found.contains_key(*index)) {
                match self.routes.leader(partition) {
                    Some(leader) => by_leader.entry(leader.to_owned()).or_default().push(partition),
                    None => {
                        failure = Some(
                            ErrorKind::Unavailable
                                .with(format!("{} has no leader", self.name(partition))),
                        )
                    }
                }
            }
            for (leader, partitions) in by_leader {
                let listed = self
                    .list_at(leader, &partitions, timestamp, read_committed, &mut found)
                    .await?;
                failure = listed.or(failure);
            }
            let Some(failure) = failure else { return Ok(found) };
            if clock::now() >= *deadline.get_or_insert(clock::now() + timeout) {
                return Err(failure);
            }
            timer::sleep(BACKOFF).await;
            // If this fails, the next attempt reports the unreachable leader.
            let _ = self.routes.refresh().await;
        }
    }

    /// Adds one leader's offsets to `found`. Returns a transient failure as `Ok(Some(..))`.
    async fn list_at(
        &mut self,
        leader: String,
        partitions: &[P],
        timestamp: i64,
        read_committed: bool,
        found: &mut BTreeMap<P, i64>,
    ) -> Result<Option<ClientError>, ClientError> {
        let wanted = |partition: &P| ListOffsetsPartition {
            partition_index: partition.parts().1,
            timestamp,
            ..Default::default()
        };
        let topics = partitions.chunk_by(|a, b| a.parts().0 == b.parts().0).map(|of_topic| {
            let name = self.routes.topics[of_topic[0].parts().0].clone();
            ListOffsetsTopic { name, partitions: of_topic.iter().map(wanted).collect() }
        });
        let request = ListOffsetsRequest {
            isolation_level: i8::from(read_committed),
            topics: topics.collect(),
            timeout_ms: self.routes.settings.timeout_ms(),
            ..Default::default()
        };
        let mut connection = match self.routes.connect(&leader).await {
            Ok(connection) => connection,
            Err(why) => return Ok(Some(why)),
        };
        let response: ListOffsetsResponse = match connection.request(&request).await {
            Ok(response) => response,
            Err(why) => return Ok(Some(why.context(format_args!("broker {leader}")))),
        };
        let mut failure = ErrorKind::Malformed
            .with(format!("broker {leader} omitted a partition from its response"));
        let results = response
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
        for (topic, result) in results {
            let Some(partition) = self.routes.key(&topic.name, result.partition_index) else {
                continue;
            };
            let error = ErrorCode::from_code(result.error_code);
            if error == ErrorCode::None {
                found.insert(partition, result.offset);
                continue;
            }
            failure = connection.refusal("Describe", &self.name(partition), error);
            if !error.is_retriable() {
                return Err(failure);
            }
        }
        self.routes.release(leader, connection);
        Ok(partitions.iter().any(|index| !found.contains_key(index)).then_some(failure))
    }

    /// Returns the next response of any leader. The result is empty if nothing arrived within
    /// about `max_wait`, if the broker throttles the reader, or if a transient failure is being
    /// retried.
    ///
    /// # Errors
    /// Access is denied, a batch is corrupt, or a partition is unavailable until the timeout.
    pub async fn poll(&mut self) -> Result<Vec<PartitionRecords<P>>, ClientError> {
        self.find_missing_leaders().await?;
        self.turn = self.turn.wrapping_add(1);
        self.send_fetches();
        let until = clock::now() + self.options.max_wait + BACKOFF;
        let next = std::future::poll_fn(|context| {
            let mut fetches = Vec::from_iter(&mut self.in_flight);
            let first = self.turn % fetches.len().max(1);
            fetches.rotate_left(first);
            for (leader, fetch) in fetches {
                if let Poll::Ready(outcome) = fetch.response.as_mut().poll(context) {
                    return Poll::Ready((leader.clone(), outcome));
                }
            }
            Poll::Pending
        });
        match timer::before(Some(until), next).await {
            Some((leader, outcome)) => self.on_outcome(leader, outcome),
            None => Ok(Vec::new()),
        }
    }

    fn on_outcome(
        &mut self,
        leader: String,
        outcome: FetchOutcome,
    ) -> Result<Vec<PartitionRecords<P>>, ClientError> {
        let requested = self.in_flight.remove(&leader).expect("it was polled").offsets;
        match outcome {
            Ok((connection, version, body)) => {
                let results = self.on_response(&connection, &requested, version, &body);
                self.routes.release(leader, connection);
                results
            }
            Err(why) => {
                requested.keys().for_each(|partition| self.on_failure(*partition, &why));
                Ok(Vec::new())
            }
        }
    }

    async fn find_missing_leaders(&mut self) -> Result<(), ClientError> {
        let is_missing = |partition: &P| self.routes.leader(*partition).is_none();
        let missing: Vec<P> = self.positions.keys().copied().filter(is_missing).collect();
        let timeout = self.routes.settings.timeout();
        for &partition in &missing {
            let name = self.name(partition);
            let position = self.positions.get_mut(&partition).expect("listed above");
            if clock::now() >= *position.failing_since.get_or_insert_with(clock::now) + timeout {
                let why = position.last_failure.clone();
                let why = why.unwrap_or_else(|| ErrorKind::Unavailable.with("it has no leader"));
                return Err(why.context(format_args!("{name} was unavailable for {timeout:?}")));
            }
        }
        if !missing.is_empty()
            && self.routes.is_older_than(BACKOFF)
            && let Err(why) = self.routes.refresh().await
        {
            missing.iter().for_each(|partition| self.on_failure(*partition, &why));
        }
        Ok(())
    }

    fn send_fetches(&mut self) {
        let mut by_leader: BTreeMap<String, Vec<(P, i64)>> = BTreeMap::new();
        for (&partition, position) in &self.positions {
            let leader = self.routes.leader(partition);
            if let Some(leader) = leader.filter(|leader| !self.in_flight.contains_key(*leader)) {
                by_leader.entry(leader.to_owned()).or_default().push((partition, position.offset));
            }
        }
        for (leader, mut wanted) in by_leader {
            let first = self.turn % wanted.len();
            wanted.rotate_left(first);
            let offsets = wanted.iter().copied().collect();
            let connecting = self.routes.connect(&leader);
            let (topics, options) = (self.routes.topics.clone(), self.options);
            let limit = self.routes.settings.timeout() + options.max_wait;
            let response = Box::pin(async move {
                fetch_from(connecting.await?, &topics, &wanted, options, limit).await
            });
            self.in_flight.insert(leader, InFlight { offsets, response });
        }
    }

    fn on_response(
        &mut self,
        connection: &Connection,
        requested: &BTreeMap<P, i64>,
        version: i16,
        body: &[u8],
    ) -> Result<Vec<PartitionRecords<P>>, ClientError> {
        let mut parts = Vec::new();
        let error = fetch::read_response(Reader::new(body), version, |part| parts.push(part))
            .map_err(|error| {
                ErrorKind::Malformed.with(format!("malformed Fetch response: {error}"))
            })?;
        if error != ErrorCode::None {
            let topics = match &*self.routes.topics {
                [topic] => format!("topic {topic}"),
                topics => format!("{} topics", topics.len()),
            };
            let why = connection.refusal("Read", &topics, error);
            requested.keys().for_each(|partition| self.on_failure(*partition, &why));
            return if error.is_retriable() { Ok(Vec::new()) } else { Err(why) };
        }
        // The partitions take turns at the front of a request, so each gets to use the budget.
        let (mut results, mut budget) = (Vec::new(), DECODED_BYTES_MAX);
        for part in parts {
            let TopicRef::Name(topic) = part.topic else { continue };
            let Some(partition) = self.routes.key(topic, part.partition) else { continue };
            let position = self.positions.get(&partition).map(|position| position.offset);
            // A seek or another leader's response may have moved the position since the request.
            let is_current = |offset: &i64| requested.get(&partition) == Some(offset);
            let Some(offset) = position.filter(is_current) else { continue };
            if matches!(part.error, ErrorCode::None | ErrorCode::OffsetOutOfRange) {
                results.push(self.records_in(partition, part, offset, &mut budget)?);
                continue;
            }
            let why = connection.refusal("Read", &self.name(partition), part.error);
            if !part.error.is_retriable() {
                return Err(why);
            }
            self.on_failure(partition, &why);
        }
        for result in &results {
            match result.is_out_of_range {
                true => self.unassign(result.partition),
                false => self.seek(result.partition, result.next_offset),
            }
        }
        Ok(results)
    }

    fn records_in(
        &self,
        partition: P,
        part: Fetched<'_>,
        offset: i64,
        budget: &mut usize,
    ) -> Result<PartitionRecords<P>, ClientError> {
        let mut transactions = Vec::new();
        let decoded =
            decode(part.records, offset, part.aborted.collect(), budget, &mut transactions);
        let (records, next_offset) = decoded.map_err(|error| {
            let name = self.name(partition);
            ErrorKind::Malformed
                .with(format!("cannot read {name} at offset {offset}: {}", error.meaning()))
        })?;
        let is_out_of_range = part.error == ErrorCode::OffsetOutOfRange;
        let end_offset = match (is_out_of_range, self.options.read_committed) {
            (true, _) => -1,
            (false, true) => part.last_stable_offset,
            (false, false) => part.high_watermark,
        };
        Ok(PartitionRecords {
            partition,
            records,
            transactions,
            next_offset,
            end_offset,
            is_out_of_range,
        })
    }

    fn on_failure(&mut self, partition: P, why: &ClientError) {
        self.routes.forget_leader(partition);
        if let Some(position) = self.positions.get_mut(&partition) {
            position.failing_since.get_or_insert_with(clock::now);
            position.last_failure = Some(why.clone());
        }
    }

    fn name(&self, partition: P) -> String {
        let (topic, index) = partition.parts();
        format!("partition {}-{index}", self.routes.topics[topic])
    }
}

async fn fetch_from(
    mut connection: Connection,
    topics: &[String],
    wanted: &[(impl PartitionKey, i64)],
    options: ReadOptions,
    limit: Duration,
) -> FetchOutcome {
    let limits = FetchLimits {
        max_wait_ms: i32::try_from(options.max_wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: options.max_bytes,
        partition_max_bytes: options.partition_max_bytes,
        read_committed: options.read_committed,
    };
    let version = connection.version(ApiKey::Fetch, fetch::BY_ID - 1)?;
    let positions = wanted.iter().map(|&(key, offset)| {
        let (topic, partition) = key.parts();
        (TopicRef::Name(&topics[topic]), FetchPosition { partition, offset })
    });
    let encode = |out: &mut Vec<u8>| fetch::put_topics_request(out, version, limits, positions);
    connection.send(ApiKey::Fetch, version, encode).await?;
    let body = connection.response(ApiKey::Fetch, version, limit).await?;
    // `on_response` reports a malformed response.
    connection.throttle(fetch::throttle_time_ms(Reader::new(&body)).unwrap_or(0));
    Ok((connection, version, body))
}
