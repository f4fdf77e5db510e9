//! Path: hot. Fetch 4 to 18 over borrowed bytes; records are sent beside the response, not copied.
//!
//! v5 log start offset, v7 sessions (KIP-227), v9 leader epochs, v11 rack,
//! v12 flexible, v13 topic ids (KIP-516), v15 replica id becomes a tag, v16 who leads now (KIP-951, tagged), v17 and v18
//! tags only.

use crate::WireError;
use crate::leaders::{LeaderNow, ToldLeaders};
use crate::message::TaggedFields;
use crate::primitives::{Field, Reader, Version, put_count, put_no_tags, put_string, put_topic};
use model::varint::put_unsigned;
use model::{BrokerId, ErrorCode, LeaderEpoch, TopicId, TopicPartition, TopicRef};

/// From that version on topics are named by id.
pub const BY_ID: i16 = 13;
/// The session epoch of a request that is in no session, or ends its own.
pub const FINAL_EPOCH: i32 = -1;

/// The session epoch of the request after one with `epoch` (KIP-227).
#[must_use]
pub fn next_session_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// A fetch request whose partitions are read as they are iterated.
#[derive(Clone, Copy)]
pub struct FetchRequest<'a> {
    /// The broker that copies what it asks for; below 0 for consumers.
    pub replica_id: i32,
    /// In which epoch it is registered (KIP-903); -1 if it does not say.
    pub replica_epoch: i64,
    /// Longest wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// Answer once this many bytes are there.
    pub min_bytes: i32,
    /// Most bytes of all partitions together (the first batch may exceed it, KIP-74).
    pub max_bytes: i32,
    /// 0 read_uncommitted, 1 read_committed.
    pub isolation_level: i8,
    /// The session asked for; 0 for none.
    pub session_id: i32,
    /// -1 no session, 0 new session, above 0 incremental.
    pub session_epoch: i32,
    /// Where the consumer stands (KIP-392); empty if it does not say.
    pub rack_id: &'a str,
    topics: Reader<'a>,
    forgotten: Reader<'a>,
    version: i16,
}

/// One partition asked for.
#[derive(Clone, Copy, Debug)]
pub struct FetchPartition<'a> {
    /// The topic.
    pub topic: TopicRef<'a>,
    /// The partition in it.
    pub partition: i32,
    /// What the consumer believes, if it says so (KIP-320).
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// First offset wanted.
    pub fetch_offset: i64,
    /// The epoch of the record before, if the reader wants to know whether it is the leader's, too (KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// First offset that a replica keeps; -1 for consumers.
    pub log_start_offset: i64,
    /// Most bytes of this partition (the first batch may exceed it).
    pub partition_max_bytes: i32,
}

impl<'a> FetchPartition<'a> {
    /// The same of a topic that is named so.
    #[must_use]
    pub fn of(self, topic: TopicRef<'_>) -> FetchPartition<'_> {
        FetchPartition {
            topic,
            partition: self.partition,
            current_leader_epoch: self.current_leader_epoch,
            fetch_offset: self.fetch_offset,
            last_fetched_epoch: self.last_fetched_epoch,
            log_start_offset: self.log_start_offset,
            partition_max_bytes: self.partition_max_bytes,
        }
    }

    /// What a consumer asks.
    #[must_use]
    pub fn of_consumer(topic: TopicRef<'a>, ask: FetchAsk, partition_max_bytes: i32) -> Self {
        Self {
            topic,
            partition: ask.partition,
            current_leader_epoch: None,
            fetch_offset: ask.offset,
            last_fetched_epoch: None,
            log_start_offset: -1,
            partition_max_bytes,
        }
    }
}

impl<'a> FetchRequest<'a> {
    /// Reads the head and walks the rest once, so that iterating cannot fail later.
    ///
    /// # Errors
    /// Malformed bytes anywhere in the request.
    pub fn read(mut reader: Reader<'a>, version: i16) -> Result<Self, WireError> {
        let replica_id = if version <= 14 { reader.i32()? } else { -1 };
        let (max_wait_ms, min_bytes, max_bytes) = (reader.i32()?, reader.i32()?, reader.i32()?);
        let isolation_level = reader.i8()?;
        let (mut session_id, mut session_epoch) = (0, -1);
        if version >= 7 {
            (session_id, session_epoch) = (reader.i32()?, reader.i32()?);
        }
        let mut request = Self {
            replica_id,
            replica_epoch: -1,
            max_wait_ms,
            min_bytes,
            max_bytes,
            isolation_level,
            session_id,
            session_epoch,
            rack_id: "",
            topics: reader,
            forgotten: reader,
            version,
        };
        let mut walk = request.walk()?;
        while walk.next_partition()?.is_some() {}
        let mut reader = walk.reader;
        request.forgotten = reader;
        let flexible = version >= 12;
        if version >= 7 {
            for _ in 0..reader.count(flexible)?.unwrap_or(0) {
                topic_ref(&mut reader, version)?;
                for _ in 0..reader.count(flexible)?.unwrap_or(0) {
                    reader.i32()?;
                }
                reader.skip_tags(flexible)?;
            }
        }
        if version >= 11 {
            request.rack_id = reader.name(flexible)?.unwrap_or_default();
        }
        if version >= 15 {
            reader.tags(true, |tag, field| {
                if tag == REPLICA_STATE {
                    (request.replica_id, request.replica_epoch) = (field.i32()?, field.i64()?);
                }
                Ok(())
            })?;
        } else {
            reader.skip_tags(flexible)?;
        }
        Ok(request)
    }

    fn walk(&self) -> Result<Walk<'a>, WireError> {
        let mut reader = self.topics;
        let topics_left = reader.count(self.version >= 12)?.unwrap_or(0);
        Ok(Walk {
            reader,
            version: self.version,
            topics_left,
            partitions_left: 0,
            topic: TopicRef::Name(""),
            in_topic: false,
        })
    }

    /// Whether whoever asks takes records from followers, too (KIP-392).
    #[must_use]
    pub fn may_read_followers(&self) -> bool {
        self.replica_id < 0 && self.version >= 11
    }

    /// The partitions in request order.
    pub fn partitions(&self) -> impl Iterator<Item = FetchPartition<'a>> + use<'a> {
        let mut walk = self.walk().expect("walked when read");
        std::iter::from_fn(move || walk.next_partition().expect("walked when read"))
    }

    /// Visits the partitions that leave the session.
    pub fn forgotten(&self, mut visit: impl FnMut(TopicRef<'a>, i32)) {
        const WALKED: &str = "walked when read";
        let (mut reader, flexible) = (self.forgotten, self.version >= 12);
        let topics = if self.version >= 7 { reader.count(flexible).expect(WALKED) } else { None };
        for _ in 0..topics.unwrap_or(0) {
            let topic = topic_ref(&mut reader, self.version).expect(WALKED);
            for _ in 0..reader.count(flexible).expect(WALKED).unwrap_or(0) {
                visit(topic, reader.i32().expect(WALKED));
            }
            reader.skip_tags(flexible).expect(WALKED);
        }
    }
}

/// The tag of who copies, from v15 on.
const REPLICA_STATE: u32 = 1;

fn topic_ref<'a>(reader: &mut Reader<'a>, version: i16) -> Result<TopicRef<'a>, WireError> {
    if version >= 13 {
        return reader.topic_id().map(TopicRef::Id);
    }
    Ok(TopicRef::Name(reader.name(version >= 12)?.ok_or(WireError::Null)?))
}

struct Walk<'a> {
    reader: Reader<'a>,
    version: i16,
    topics_left: usize,
    partitions_left: usize,
    topic: TopicRef<'a>,
    in_topic: bool,
}

impl<'a> Walk<'a> {
    fn next_partition(&mut self) -> Result<Option<FetchPartition<'a>>, WireError> {
        let (version, flexible) = (self.version, self.version >= 12);
        let reader = &mut self.reader;
        while self.partitions_left == 0 {
            if std::mem::take(&mut self.in_topic) {
                reader.skip_tags(flexible)?;
            }
            if self.topics_left == 0 {
                return Ok(None);
            }
            self.topics_left -= 1;
            self.topic = topic_ref(reader, version)?;
            self.partitions_left = reader.count(flexible)?.unwrap_or(0);
            self.in_topic = true;
        }
        self.partitions_left -= 1;
        let partition = reader.i32()?;
        let encoding = Version { number: version, flexible };
        let current_leader_epoch = if version >= 9 { Field::read(reader, encoding)? } else { None };
        let fetch_offset = reader.i64()?;
        let last_fetched_epoch = if version >= 12 { Field::read(reader, encoding)? } else { None };
        let log_start_offset = if version >= 5 { reader.i64()? } else { -1 };
        let partition_max_bytes = reader.i32()?;
        reader.skip_tags(flexible)?;
        Ok(Some(FetchPartition {
            topic: self.topic,
            partition,
            current_leader_epoch,
            fetch_offset,
            last_fetched_epoch,
            log_start_offset,
            partition_max_bytes,
        }))
    }
}

/// What one partition's part of the response says; its records follow as `records_bytes` bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchResult {
    /// None, or why there are no records.
    pub error: ErrorCode,
    /// First offset not yet visible; -1 if unknown.
    pub high_watermark: i64,
    /// First offset that readers of committed records may not see yet (KIP-98); -1 if unknown.
    pub last_stable_offset: i64,
    /// First offset kept; -1 if unknown.
    pub log_start_offset: i64,
    /// Where the reader's log parts from the leader's: then there are no records.
    pub diverging: Option<EpochEnd>,
    /// Who is nearer to the consumer and has the records (KIP-392): then there are none here.
    pub preferred_read_replica: Option<BrokerId>,
    /// Bytes of records.
    pub records_bytes: usize,
}

/// An epoch, and the offset behind its last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// -1: none.
    pub epoch: i32,
    /// -1 with no epoch.
    pub end_offset: i64,
}

impl FetchResult {
    /// Whether records may follow.
    #[must_use]
    pub fn may_have_records(&self) -> bool {
        let is_elsewhere = self.diverging.is_some() || self.preferred_read_replica.is_some();
        self.error == ErrorCode::None && !is_elsewhere
    }

    /// No records, because of `error`.
    #[must_use]
    pub fn refused(error: ErrorCode) -> Self {
        Self {
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging: None,
            preferred_read_replica: None,
            records_bytes: 0,
        }
    }
}

/// An aborted transaction that has records in what is sent: its reader leaves them out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Whose.
    pub producer_id: i64,
    /// Its first record.
    pub first_offset: i64,
}

/// What a response says of the fetch as a whole.
#[derive(Clone, Copy)]
pub struct FetchHead<'s> {
    /// None, or why there is nothing at all.
    pub error: ErrorCode,
    /// The session to go on with; 0: none.
    pub session_id: i32,
    /// Which partitions, in request order, are worth telling; `None`: all.
    pub told: Option<&'s [bool]>,
}

/// Appends the body of a response without any topic, which a consumer over its quota gets.
pub fn put_empty_response(out: &mut Vec<u8>, version: i16, session_id: i32) {
    out.extend_from_slice(&0i32.to_be_bytes());
    if version >= 7 {
        out.extend_from_slice(&ErrorCode::None.code().to_be_bytes());
        out.extend_from_slice(&session_id.to_be_bytes());
    }
    put_count(out, Some(0), version >= 12);
    put_no_tags(out, version >= 12);
}

/// Appends the response body. `results` gives one result for each partition in request order;
/// after the own bytes of each that is told `cut` gets the position in `out` where its records
/// belong. `aborted` gives each one's aborted transactions by its place in the request.
pub fn put_response<'a>(
    out: &mut Vec<u8>,
    version: i16,
    request: &FetchRequest<'_>,
    head: FetchHead<'_>,
    results: impl IntoIterator<Item = FetchResult>,
    aborted: impl Fn(usize) -> &'a [AbortedTransaction],
    mut leaders: ToldLeaders<'a, impl Fn(TopicRef<'_>, i32) -> Option<LeaderNow<'a>>>,
    mut cut: impl FnMut(usize),
) {
    let flexible = version >= 12;
    let mut results = results.into_iter();
    out.extend_from_slice(&0i32.to_be_bytes());
    if version >= 7 {
        out.extend_from_slice(&head.error.code().to_be_bytes());
        out.extend_from_slice(&head.session_id.to_be_bytes());
    }
    let mut walk = request.walk().expect(WALKED);
    let topics = if head.error == ErrorCode::None { walk.topics_left } else { 0 };
    let told = |from: usize, count: usize| match head.told {
        Some(told) => told[from..from + count].iter().filter(|told| **told).count(),
        None => count,
    };
    let topics_told = match head.told {
        None => topics,
        Some(_) => topics_told(&walk, version, topics, told),
    };
    put_count(out, Some(topics_told), flexible);
    let mut index = 0;
    for _ in 0..topics {
        // Position the walk at the next topic's head by reading it here.
        let topic = topic_ref(&mut walk.reader, version).expect(WALKED);
        let partitions = walk.reader.count(flexible).expect(WALKED).unwrap_or(0);
        let partitions_told = told(index, partitions);
        if partitions_told > 0 || head.told.is_none() {
            put_topic(out, topic, flexible);
            put_count(out, Some(partitions_told), flexible);
        }
        walk.partitions_left = partitions;
        for _ in 0..partitions {
            let asked = walk.next_partition().ok().flatten().expect(WALKED);
            let result = results.next().expect("one result for each partition");
            index += 1;
            if head.told.is_some_and(|told| !told[index - 1]) {
                continue;
            }
            // For read_uncommitted Kafka sends null.
            let aborted = (request.isolation_level == 1).then(|| aborted(index - 1));
            put_result(out, version, asked.partition, result, aborted);
            cut(out.len());
            let mut fields = TaggedFields::default();
            if let Some(parts) = result.diverging {
                fields.put(0, |out| put_epoch_end(out, parts));
            }
            if version >= TELLS_LEADERS {
                leaders.put(&mut fields, 1, result.error, (topic, asked.partition));
            }
            fields.finish(out, flexible);
        }
        walk.reader.skip_tags(flexible).expect(WALKED);
        if partitions_told > 0 || head.told.is_none() {
            put_no_tags(out, flexible);
        }
    }
    let mut fields = TaggedFields::default();
    leaders.put_nodes(&mut fields);
    fields.finish(out, flexible);
}

/// From that version on a refusal tells who leads.
const TELLS_LEADERS: i16 = 16;
const WALKED: &str = "walked when read";

fn put_epoch_end(out: &mut Vec<u8>, EpochEnd { epoch, end_offset }: EpochEnd) {
    out.extend_from_slice(&epoch.to_be_bytes());
    out.extend_from_slice(&end_offset.to_be_bytes());
    put_no_tags(out, true);
}

/// How many of the next topics have a partition that is told; `told` counts those from a place in the request on.
fn topics_told(
    walk: &Walk<'_>,
    version: i16,
    topics: usize,
    told: impl Fn(usize, usize) -> usize,
) -> usize {
    let flexible = version >= 12;
    let (mut reader, mut index, mut topics_told) = (walk.reader, 0, 0);
    for _ in 0..topics {
        topic_ref(&mut reader, version).expect(WALKED);
        let count = reader.count(flexible).expect(WALKED).unwrap_or(0);
        topics_told += usize::from(told(index, count) > 0);
        index += count;
        let mut topic = Walk { reader, partitions_left: count, ..*walk };
        for _ in 0..count {
            topic.next_partition().expect(WALKED);
        }
        reader = topic.reader;
        reader.skip_tags(flexible).expect(WALKED);
    }
    topics_told
}

fn put_result(
    out: &mut Vec<u8>,
    version: i16,
    partition: i32,
    result: FetchResult,
    aborted: Option<&[AbortedTransaction]>,
) {
    let flexible = version >= 12;
    out.extend_from_slice(&partition.to_be_bytes());
    out.extend_from_slice(&result.error.code().to_be_bytes());
    out.extend_from_slice(&result.high_watermark.to_be_bytes());
    out.extend_from_slice(&result.last_stable_offset.to_be_bytes());
    if version >= 5 {
        out.extend_from_slice(&result.log_start_offset.to_be_bytes());
    }
    put_count(out, aborted.map(<[_]>::len), flexible);
    for transaction in aborted.unwrap_or_default() {
        out.extend_from_slice(&transaction.producer_id.to_be_bytes());
        out.extend_from_slice(&transaction.first_offset.to_be_bytes());
        put_no_tags(out, flexible);
    }
    if version >= 11 {
        let preferred = result.preferred_read_replica.map_or(-1, |id| id.0);
        out.extend_from_slice(&preferred.to_be_bytes());
    }
    if flexible {
        put_unsigned(out, result.records_bytes as u64 + 1);
    } else {
        out.extend_from_slice(&(result.records_bytes as i32).to_be_bytes());
    }
}

/// Writes the body of the full request that an incremental one stands for: limits of `request`,
/// partitions of the session.
pub fn put_full_request<'p>(
    out: &mut Vec<u8>,
    version: i16,
    request: &FetchRequest<'_>,
    partitions: impl Iterator<Item = FetchPartition<'p>> + Clone,
) {
    put_any_request(out, version, request, partitions, &[]);
}

fn put_forgotten(out: &mut Vec<u8>, version: i16, forgotten: &[TopicPartition]) {
    assert!(version >= BY_ID || forgotten.is_empty(), "what is forgotten is named by id");
    let topics = || forgotten.chunk_by(|a, b| a.topic_id == b.topic_id);
    put_count(out, Some(topics().count()), version >= 12);
    for partitions in topics() {
        put_topic(out, TopicRef::Id(partitions[0].topic_id), true);
        put_count(out, Some(partitions.len()), true);
        partitions.iter().for_each(|id| out.extend_from_slice(&id.partition.0.to_be_bytes()));
        put_no_tags(out, true);
    }
}

fn put_any_request<'p>(
    out: &mut Vec<u8>,
    version: i16,
    request: &FetchRequest<'_>,
    partitions: impl Iterator<Item = FetchPartition<'p>> + Clone,
    forgotten: &[TopicPartition],
) {
    let flexible = version >= 12;
    if version <= 14 {
        out.extend_from_slice(&request.replica_id.to_be_bytes());
    }
    out.extend_from_slice(&request.max_wait_ms.to_be_bytes());
    out.extend_from_slice(&request.min_bytes.to_be_bytes());
    out.extend_from_slice(&request.max_bytes.to_be_bytes());
    out.push(request.isolation_level as u8);
    if version >= 7 {
        out.extend_from_slice(&request.session_id.to_be_bytes());
        out.extend_from_slice(&request.session_epoch.to_be_bytes());
    }
    // Neighbours of one topic share its head.
    let mut topics = 0;
    let mut last = None;
    for partition in partitions.clone() {
        if last.replace(partition.topic) != Some(partition.topic) {
            topics += 1;
        }
    }
    put_count(out, Some(topics), flexible);
    let mut rest = partitions.peekable();
    while let Some(first) = rest.peek().copied() {
        put_topic(out, first.topic, flexible);
        let same = rest.clone().take_while(|p| p.topic == first.topic).count();
        put_count(out, Some(same), flexible);
        for asked in rest.by_ref().take(same) {
            out.extend_from_slice(&asked.partition.to_be_bytes());
            if version >= 9 {
                asked.current_leader_epoch.write(out, Version { number: version, flexible });
            }
            out.extend_from_slice(&asked.fetch_offset.to_be_bytes());
            if version >= 12 {
                let encoding = Version { number: version, flexible };
                asked.last_fetched_epoch.write(out, encoding);
            }
            if version >= 5 {
                out.extend_from_slice(&asked.log_start_offset.to_be_bytes());
            }
            out.extend_from_slice(&asked.partition_max_bytes.to_be_bytes());
            put_no_tags(out, flexible);
        }
        put_no_tags(out, flexible);
    }
    if version >= 7 {
        put_forgotten(out, version, forgotten);
    }
    if version >= 11 {
        put_string(out, Some(request.rack_id), flexible);
    }
    if version >= 15 && request.replica_id >= 0 {
        out.extend_from_slice(&[1, REPLICA_STATE as u8, 13]);
        out.extend_from_slice(&request.replica_id.to_be_bytes());
        out.extend_from_slice(&request.replica_epoch.to_be_bytes());
        out.push(0);
    } else {
        put_no_tags(out, flexible);
    }
}

/// The client's side: one partition to ask for.
#[derive(Clone, Copy, Debug)]
pub struct FetchAsk {
    /// The partition.
    pub partition: i32,
    /// First offset wanted.
    pub offset: i64,
}

/// The client's side: limits of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// Longest wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// Answer once this many bytes are there.
    pub min_bytes: i32,
    /// Most bytes in all.
    pub max_bytes: i32,
    /// Most bytes of one partition.
    pub partition_max_bytes: i32,
    /// Only what is committed (isolation level 1).
    pub read_committed: bool,
}

/// The client's side: writes a sessionless request for one topic (v4 to v18).
pub fn put_request(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    topic: &str,
    topic_id: TopicId,
    partitions: &[FetchAsk],
) {
    let topic = if version >= 13 { TopicRef::Id(topic_id) } else { TopicRef::Name(topic) };
    put_topics_request(out, version, limits, partitions.iter().map(|ask| (topic, *ask)));
}

/// The client's side: as `put_request`, of several topics. Neighbours of one topic share its head.
pub fn put_topics_request<'t>(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    partitions: impl Iterator<Item = (TopicRef<'t>, FetchAsk)> + Clone,
) {
    put_rack_request(out, version, limits, "", partitions);
}

/// The client's side: as `put_topics_request`, for a consumer with this `client.rack`.
pub fn put_rack_request<'t>(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    rack_id: &str,
    partitions: impl Iterator<Item = (TopicRef<'t>, FetchAsk)> + Clone,
) {
    let bytes_max = limits.partition_max_bytes;
    let asked = partitions.map(|(topic, ask)| FetchPartition::of_consumer(topic, ask, bytes_max));
    let request = FetchRequest { rack_id, ..sessionless(version, limits) };
    put_any_request(out, version, &request, asked, &[]);
}

/// The fields of a consumer's request, without its partitions.
fn sessionless(version: i16, limits: FetchLimits) -> FetchRequest<'static> {
    FetchRequest {
        replica_id: -1,
        replica_epoch: -1,
        max_wait_ms: limits.max_wait_ms,
        min_bytes: limits.min_bytes,
        max_bytes: limits.max_bytes,
        isolation_level: i8::from(limits.read_committed),
        session_id: 0,
        session_epoch: FINAL_EPOCH,
        rack_id: "",
        topics: Reader::new(&[]),
        forgotten: Reader::new(&[]),
        version,
    }
}

/// The client's side: a broker that copies what it asks for, and its session.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'f> {
    /// Its `node.id`.
    pub id: i32,
    /// In which it is registered (KIP-903).
    pub epoch: i64,
    /// As in `FetchRequest`.
    pub session_id: i32,
    /// As in `FetchRequest`.
    pub session_epoch: i32,
    /// What leaves the session; from `BY_ID` on.
    pub forgotten: &'f [TopicPartition],
}

/// The client's side: as `put_topics_request`, of partitions each with an epoch and a bound of its own.
pub fn put_partitions_request<'t>(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    replica: Option<Replica<'_>>,
    partitions: impl Iterator<Item = FetchPartition<'t>> + Clone,
) {
    let none =
        Replica { id: -1, epoch: -1, session_id: 0, session_epoch: FINAL_EPOCH, forgotten: &[] };
    let Replica { id: replica_id, epoch: replica_epoch, session_id, session_epoch, forgotten } =
        replica.unwrap_or(none);
    let consumer = sessionless(version, limits);
    let request = FetchRequest { replica_id, replica_epoch, session_id, session_epoch, ..consumer };
    put_any_request(out, version, &request, partitions, forgotten);
}

/// The client's side: one partition's part of a response.
#[derive(Clone, Copy, Debug)]
pub struct Fetched<'a> {
    /// The topic.
    pub topic: TopicRef<'a>,
    /// The partition in it.
    pub partition: i32,
    /// None, or why there are no records.
    pub error: ErrorCode,
    /// First offset not yet visible.
    pub high_watermark: i64,
    /// First offset that readers of committed records may not see yet.
    pub last_stable_offset: i64,
    /// First offset kept; -1 if it is not told.
    pub log_start_offset: i64,
    /// Aborted transactions with records here, if only committed records were asked for.
    pub aborted: AbortedTransactions<'a>,
    /// Where the reader's log parts from the leader's.
    pub diverging: Option<EpochEnd>,
    /// The broker from which a consumer should fetch instead (KIP-392).
    pub preferred_replica: Option<i32>,
    /// Batches; the last may be cut.
    pub records: &'a [u8],
}

/// The aborted transactions of a response, read as they are iterated.
#[derive(Clone, Copy, Debug)]
pub struct AbortedTransactions<'a> {
    reader: Reader<'a>,
    left: usize,
    flexible: bool,
}

impl Iterator for AbortedTransactions<'_> {
    type Item = AbortedTransaction;

    fn next(&mut self) -> Option<AbortedTransaction> {
        const WALKED: &str = "walked when read";
        self.left = self.left.checked_sub(1)?;
        let producer_id = self.reader.i64().expect(WALKED);
        let first_offset = self.reader.i64().expect(WALKED);
        self.reader.skip_tags(self.flexible).expect(WALKED);
        Some(AbortedTransaction { producer_id, first_offset })
    }
}

/// The client's side: the session that a response says to go on with; 0: none.
///
/// # Errors
/// Malformed bytes.
pub fn read_session_id(mut reader: Reader<'_>, version: i16) -> Result<i32, WireError> {
    if version < 7 {
        return Ok(0);
    }
    reader.i32()?;
    reader.i16()?;
    reader.i32()
}

/// The client's side: the throttle time of a response, in milliseconds.
///
/// # Errors
/// Malformed bytes.
pub fn throttle_time_ms(mut reader: Reader<'_>) -> Result<i32, WireError> {
    reader.i32()
}

/// The client's side: visits the partitions of a response; returns the top-level error.
///
/// # Errors
/// Malformed bytes.
pub fn read_response<'a>(
    mut reader: Reader<'a>,
    version: i16,
    mut visit: impl FnMut(Fetched<'a>),
) -> Result<ErrorCode, WireError> {
    let flexible = version >= 12;
    reader.i32()?;
    let mut top_error = ErrorCode::None;
    if version >= 7 {
        top_error = ErrorCode::from_code(reader.i16()?);
        reader.i32()?;
    }
    for _ in 0..reader.count(flexible)?.unwrap_or(0) {
        let topic = topic_ref(&mut reader, version)?;
        for _ in 0..reader.count(flexible)?.unwrap_or(0) {
            let partition = reader.i32()?;
            let error = ErrorCode::from_code(reader.i16()?);
            let (high_watermark, last_stable_offset) = (reader.i64()?, reader.i64()?);
            let log_start_offset = if version >= 5 { reader.i64()? } else { -1 };
            let left = reader.count(flexible)?.unwrap_or(0);
            let aborted = AbortedTransactions { reader, left, flexible };
            for _ in 0..left {
                reader.i64()?;
                reader.i64()?;
                reader.skip_tags(flexible)?;
            }
            let preferred_replica = if version >= 11 { reader.i32()? } else { -1 };
            let records = reader.byte_string(flexible)?.unwrap_or_default();
            let mut diverging = None;
            reader.tags(flexible, |tag, field| {
                if tag == 0 {
                    let (epoch, end_offset) = (field.i32()?, field.i64()?);
                    diverging = Some(EpochEnd { epoch, end_offset });
                }
                Ok(())
            })?;
            visit(Fetched {
                topic,
                partition,
                error,
                high_watermark,
                last_stable_offset,
                log_start_offset,
                aborted,
                diverging,
                preferred_replica: (preferred_replica >= 0).then_some(preferred_replica),
                records,
            });
        }
        reader.skip_tags(flexible)?;
    }
    reader.skip_tags(flexible)?;
    Ok(top_error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages as theirs;
    use kafka_protocol::protocol::{Decodable, Encodable};

    const LEADER: LeaderNow<'_> = LeaderNow {
        id: BrokerId(9),
        epoch: LeaderEpoch(4),
        host: "nine",
        port: 9092,
        rack: Some("east"),
    };

    const WHOLE: FetchHead<'_> = FetchHead { error: ErrorCode::None, session_id: 0, told: None };
    const LIMITS: FetchLimits = FetchLimits {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1 << 20,
        partition_max_bytes: 9,
        read_committed: true,
    };

    #[test]
    fn requests_and_responses_agree_with_an_independent_codec() {
        let id = TopicId::from_random([3; 16]);
        for version in 4..=18 {
            let asks =
                [FetchAsk { partition: 3, offset: 70 }, FetchAsk { partition: 1, offset: 0 }];
            let mut ours = Vec::new();
            put_request(&mut ours, version, LIMITS, "topic", id, &asks);
            let request = theirs::FetchRequest::decode(&mut &ours[..], version).unwrap();
            let mut bytes = Vec::new();
            request.encode(&mut bytes, version).unwrap();
            assert_eq!(bytes, ours, "v{version}");

            let request = FetchRequest::read(Reader::new(&ours), version).unwrap();
            assert_eq!((request.replica_id, request.max_wait_ms, request.min_bytes), (-1, 500, 1));
            let seen: Vec<_> = request.partitions().collect();
            assert_eq!((seen[0].partition, seen[0].fetch_offset), (3, 70));
            let named = TopicRef::Name("topic");
            assert_eq!(seen[1].topic, if version >= 13 { TopicRef::Id(id) } else { named });

            let results = [
                FetchResult {
                    error: ErrorCode::None,
                    high_watermark: 9,
                    last_stable_offset: 7,
                    log_start_offset: 2,
                    diverging: None,
                    preferred_read_replica: Some(BrokerId(4)),
                    records_bytes: 5,
                },
                FetchResult::refused(ErrorCode::FencedLeaderEpoch),
            ];
            let (mut head, mut cuts) = (Vec::new(), Vec::new());
            let gone = [1, 2].map(|n| AbortedTransaction { producer_id: n, first_offset: n * 3 });
            let aborted = |index: usize| &gone[..2 - index * 2];
            let leaders = ToldLeaders::new(|_, partition| (partition == 1).then_some(LEADER));
            put_response(&mut head, version, &request, WHOLE, results, aborted, leaders, |at| {
                cuts.push(at);
            });
            assert_eq!(cuts.len(), 2);
            let ours = [&head[..cuts[0]], b"batch", &head[cuts[0]..]].concat();
            let response = theirs::FetchResponse::decode(&mut &ours[..], version).unwrap();
            let preferred = response.responses[0].partitions[0].preferred_read_replica;
            assert_eq!(preferred, if version >= 11 { 4 } else { -1 }, "v{version}");
            let told = &response.responses[0].partitions[1].current_leader;
            let nodes = response.node_endpoints.len();
            let expected = if version >= 16 { (9, 4, 1) } else { (-1, -1, 0) };
            assert_eq!((told.leader_id.0, told.leader_epoch, nodes), expected, "v{version}");
            let mut bytes = Vec::new();
            response.encode(&mut bytes, version).unwrap();
            assert_eq!(bytes, ours, "v{version}");
            let mut seen = Vec::new();
            read_response(Reader::new(&ours), version, |f| {
                let aborted: Vec<_> = f.aborted.collect();
                seen.push((f.partition, f.error, f.records, f.last_stable_offset, aborted));
            })
            .unwrap();
            assert_eq!(seen[0], (3, ErrorCode::None, &b"batch"[..], 7, gone.to_vec()));
            assert_eq!((seen[1].1, seen[1].4.len()), (ErrorCode::FencedLeaderEpoch, 0));
        }
    }

    #[test]
    fn replicas_say_who_they_are_and_are_told_where_logs_part() {
        let ask = FetchPartition {
            last_fetched_epoch: Some(LeaderEpoch(4)),
            log_start_offset: 6,
            ..FetchPartition::of_consumer(
                TopicRef::Id(TopicId([3; 16])),
                FetchAsk { partition: 3, offset: 70 },
                9,
            )
        };
        for version in 13..=18 {
            let mut ours = Vec::new();
            let one = std::iter::once(ask);
            let gone = [(1, 2), (1, 3), (4, 0)].map(|(topic, index)| TopicPartition {
                topic_id: TopicId([topic; 16]),
                partition: model::PartitionIndex(index),
            });
            let forgotten = if version >= BY_ID { &gone[..] } else { &[] };
            let replica = Replica { id: 5, epoch: 77, session_id: 8, session_epoch: 9, forgotten };
            put_partitions_request(&mut ours, version, LIMITS, Some(replica), one);
            let request = theirs::FetchRequest::decode(&mut &ours[..], version).unwrap();
            assert_eq!((request.session_id, request.session_epoch), (8, 9));
            let read = request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions);
            assert!(read.eq(forgotten.iter().map(|id| &id.partition.0)), "v{version}");
            let mut bytes = Vec::new();
            request.encode(&mut bytes, version).unwrap();
            assert_eq!(bytes, ours, "v{version}");
            let request = FetchRequest::read(Reader::new(&ours), version).unwrap();
            let epoch = if version >= 15 { 77 } else { -1 };
            assert_eq!((request.replica_id, request.replica_epoch), (5, epoch));
            let seen = request.partitions().next().unwrap();
            assert_eq!((seen.last_fetched_epoch, seen.log_start_offset), (Some(LeaderEpoch(4)), 6));
            let diverging = Some(EpochEnd { epoch: 3, end_offset: 50 });
            let result = FetchResult { diverging, ..FetchResult::refused(ErrorCode::None) };
            let mut ours = Vec::new();
            put_response(
                &mut ours,
                version,
                &request,
                WHOLE,
                [result],
                |_| &[],
                ToldLeaders::none(),
                |_| {},
            );
            let response = theirs::FetchResponse::decode(&mut &ours[..], version).unwrap();
            let mut bytes = Vec::new();
            response.encode(&mut bytes, version).unwrap();
            assert_eq!(bytes, ours, "v{version}");
            let mut seen = None;
            read_response(Reader::new(&ours), version, |f| seen = f.diverging).unwrap();
            assert_eq!(seen, diverging);
        }
    }

    #[test]
    fn damage_never_panics() {
        for version in [4, 11, 12, 15, 18] {
            let mut bytes = Vec::new();
            let asks = [FetchAsk { partition: 3, offset: 70 }];
            put_request(&mut bytes, version, LIMITS, "topic", TopicId::ZERO, &asks);
            for at in 0..bytes.len() {
                for value in [0, 1, 2, 0x7f, 0x80, 0xff] {
                    let mut damaged = bytes.clone();
                    damaged[at] = value;
                    let Ok(request) = FetchRequest::read(Reader::new(&damaged), version) else {
                        continue;
                    };
                    let results =
                        request.partitions().map(|_| FetchResult::refused(ErrorCode::None));
                    let out = &mut Vec::new();
                    put_response(
                        out,
                        version,
                        &request,
                        WHOLE,
                        results,
                        |_| &[],
                        ToldLeaders::none(),
                        |_| {},
                    );
                }
            }
        }
    }
}
