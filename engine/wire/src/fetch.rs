//! Path: hot. The codec for Fetch versions 4 to 18, over borrowed bytes. Records are sent alongside
//! the response buffer and are not copied into it.
//!
//! v5 adds the log start offset, v7 sessions (KIP-227), v9 leader epochs, v11 the rack, v12 the
//! flexible encoding, and v13 topic ids (KIP-516). v15 moves the replica id to a tagged field, v16
//! adds leader hints (KIP-951), and v17 and v18 add only tagged fields.

use crate::WireError;
use crate::fetch_reference::{self, ThroughBucket};
use crate::leaders::{LeaderHint, LeaderHints};
use crate::message::TaggedFields;
use crate::primitives::{Field, Reader, Version, put_count, put_no_tags, put_string, put_topic};
use model::varint::put_unsigned;
use model::{BrokerId, ErrorCode, LeaderEpoch, TopicId, TopicPartition, TopicRef};

/// The first version that identifies topics by id.
pub const BY_ID: i16 = 13;
/// The session epoch of a request that uses no fetch session or closes its session.
pub const FINAL_EPOCH: i32 = -1;

/// The session epoch that follows `epoch`. It wraps to 1 (KIP-227).
#[must_use]
pub fn next_session_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// A Fetch request. Its partitions are decoded lazily during iteration.
#[derive(Clone, Copy)]
pub struct FetchRequest<'a> {
    /// The broker id of the follower, or a negative value for a consumer.
    pub replica_id: i32,
    /// The follower's broker epoch (KIP-903), or -1 if it is not given.
    pub replica_epoch: i64,
    /// The maximum time to wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// The broker responds as soon as this number of bytes is available.
    pub min_bytes: i32,
    /// The size limit across all partitions. The first batch may exceed it (KIP-74).
    pub max_bytes: i32,
    /// 0 for `read_uncommitted`, 1 for `read_committed`.
    pub isolation_level: i8,
    /// The fetch session id, or 0 for none.
    pub session_id: i32,
    /// -1 for no session, 0 for a new session, and a positive value for an incremental fetch.
    pub session_epoch: i32,
    /// The consumer's rack (KIP-392), or an empty string if it is not given.
    pub rack_id: &'a str,
    /// Whether the response to a follower may travel through the bucket.
    pub through_bucket: ThroughBucket,
    /// The number of partitions that the request lists.
    pub partition_count: usize,
    topics: Reader<'a>,
    forgotten: Reader<'a>,
    /// The API version of the request.
    pub version: i16,
}

/// One partition of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchPartition<'a> {
    /// The topic.
    pub topic: TopicRef<'a>,
    /// The partition index.
    pub partition: i32,
    /// The leader epoch that the client knows, if it sends one (KIP-320).
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The first offset to fetch.
    pub fetch_offset: i64,
    /// The epoch of the last fetched record, if the client wants the leader to check for log
    /// divergence (KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The follower's log start offset, or -1 for a consumer.
    pub log_start_offset: i64,
    /// The size limit for this partition. The first batch may exceed it.
    pub partition_max_bytes: i32,
}

impl<'a> FetchPartition<'a> {
    /// A copy of this entry with a different topic reference.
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

    /// A consumer's entry, which has no leader epochs and no log start offset.
    #[must_use]
    pub fn of_consumer(
        topic: TopicRef<'a>,
        request: FetchPosition,
        partition_max_bytes: i32,
    ) -> Self {
        Self {
            topic,
            partition: request.partition,
            current_leader_epoch: None,
            fetch_offset: request.offset,
            last_fetched_epoch: None,
            log_start_offset: -1,
            partition_max_bytes,
        }
    }
}

impl<'a> FetchRequest<'a> {
    /// Decodes the top-level fields and validates the rest once, so that later iteration cannot
    /// fail.
    ///
    /// # Errors
    /// Any part of the request is malformed.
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
            through_bucket: ThroughBucket::No,
            partition_count: 0,
            topics: reader,
            forgotten: reader,
            version,
        };
        let mut walk = request.walk()?;
        while walk.next_partition()?.is_some() {
            request.partition_count += 1;
        }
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
                } else if tag == fetch_reference::TAG && request.replica_id >= 0 {
                    request.through_bucket = ThroughBucket::from_code(field.i8()?);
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

    /// Whether the request is from a consumer that supports fetching from followers (KIP-392).
    #[must_use]
    pub fn may_read_followers(&self) -> bool {
        self.replica_id < 0 && self.version >= 11
    }

    /// The partitions in request order.
    pub fn partitions(&self) -> impl Iterator<Item = FetchPartition<'a>> + use<'a> {
        self.walk().expect(WALKED)
    }

    /// Visits the partitions that the request removes from its fetch session.
    pub fn forgotten(&self, mut visit: impl FnMut(TopicRef<'a>, i32)) {
        const WALKED: &str = "validated when the message was decoded";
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

/// The tag of the follower's ReplicaState field, from v15 on.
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

impl<'a> Iterator for Walk<'a> {
    type Item = FetchPartition<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.next_partition().expect(WALKED)
    }
}

impl<'a> Walk<'a> {
    /// Reads topic headers until one has partitions. Returns false at the end of the list.
    fn next_topic(&mut self) -> Result<bool, WireError> {
        let (version, flexible) = (self.version, self.version >= 12);
        let reader = &mut self.reader;
        while self.partitions_left == 0 {
            if std::mem::take(&mut self.in_topic) {
                reader.skip_tags(flexible)?;
            }
            if self.topics_left == 0 {
                return Ok(false);
            }
            self.topics_left -= 1;
            self.topic = topic_ref(reader, version)?;
            self.partitions_left = reader.count(flexible)?.unwrap_or(0);
            self.in_topic = true;
        }
        Ok(true)
    }

    /// A fetch walks its partitions several times. Inlining lets each walk skip the fields that it
    /// does not use.
    #[inline(always)]
    fn next_partition(&mut self) -> Result<Option<FetchPartition<'a>>, WireError> {
        if self.partitions_left == 0 && !self.next_topic()? {
            return Ok(None);
        }
        self.partitions_left -= 1;
        let (mut reader, version) = (self.reader, self.version);
        let epoch = |epoch: i32| (epoch != -1).then_some(LeaderEpoch(epoch));
        let partition = reader.i32()?;
        let current_leader_epoch = if version >= 9 { epoch(reader.i32()?) } else { None };
        let fetch_offset = reader.i64()?;
        let last_fetched_epoch = if version >= 12 { epoch(reader.i32()?) } else { None };
        let log_start_offset = if version >= 5 { reader.i64()? } else { -1 };
        let partition_max_bytes = reader.i32()?;
        self.reader = reader;
        self.reader.skip_tags(version >= 12)?;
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

/// The result for one partition in a Fetch response. Its `records_bytes` bytes of records are sent
/// separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchResult {
    /// The partition's error code.
    pub error: ErrorCode,
    /// The high watermark, or -1 if it is unknown.
    pub high_watermark: i64,
    /// The last stable offset, which bounds `read_committed` consumers (KIP-98), or -1 if it is
    /// unknown.
    pub last_stable_offset: i64,
    /// The log start offset, or -1 if it is unknown.
    pub log_start_offset: i64,
    /// The point at which the client's log diverges from the leader's. If it is set, there are no
    /// records.
    pub diverging: Option<EpochEnd>,
    /// The replica from which the consumer should fetch instead (KIP-392). If it is set, there are
    /// no records.
    pub preferred_read_replica: Option<BrokerId>,
    /// The size of the records in bytes.
    pub records_bytes: usize,
}

/// A leader epoch and its exclusive end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The leader epoch, or -1 for none.
    pub epoch: i32,
    /// The offset after the epoch's last record, or -1 if there is no epoch.
    pub end_offset: i64,
}

impl FetchResult {
    /// Whether the result may carry records: it has no error, divergence or preferred read replica.
    #[must_use]
    pub fn may_have_records(&self) -> bool {
        let is_elsewhere = self.diverging.is_some() || self.preferred_read_replica.is_some();
        self.error == ErrorCode::None && !is_elsewhere
    }

    /// An error result without offsets or records.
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

/// An aborted transaction that overlaps the returned records. The consumer filters out its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer id of the transaction.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
}

/// The top-level fields of a Fetch response.
#[derive(Clone, Copy)]
pub struct FetchHead<'s> {
    /// The top-level error code. With an error, the response has no partitions.
    pub error: ErrorCode,
    /// The fetch session id for the next request, or 0 for none.
    pub session_id: i32,
    /// For each partition in request order, whether the response includes it. `None` includes all.
    pub included: Option<&'s [bool]>,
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

/// Appends the response body without its records.
///
/// `results` yields one result per partition in request order. For each included partition,
/// `mark_records` receives the position in `out` at which its records must be inserted. `aborted`
/// returns a partition's aborted transactions by its index in the request.
pub fn put_response<'a>(
    out: &mut Vec<u8>,
    version: i16,
    request: &FetchRequest<'_>,
    head: FetchHead<'_>,
    results: impl IntoIterator<Item = FetchResult>,
    aborted: impl Fn(usize) -> &'a [AbortedTransaction],
    mut leaders: LeaderHints<'a, impl Fn(TopicRef<'_>, i32) -> Option<LeaderHint<'a>>>,
    mut mark_records: impl FnMut(usize),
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
    let count_included = |from: usize, count: usize| match head.included {
        Some(reported) => reported[from..from + count].iter().filter(|reported| **reported).count(),
        None => count,
    };
    let topics_included = match head.included {
        None => topics,
        Some(_) => count_included_topics(&walk, version, topics, count_included),
    };
    put_count(out, Some(topics_included), flexible);
    let mut index = 0;
    for _ in 0..topics {
        // Read the topic header directly, so that the walk continues at its partitions.
        let topic = topic_ref(&mut walk.reader, version).expect(WALKED);
        let partitions = walk.reader.count(flexible).expect(WALKED).unwrap_or(0);
        let partitions_included = count_included(index, partitions);
        if partitions_included > 0 || head.included.is_none() {
            put_topic(out, topic, flexible);
            put_count(out, Some(partitions_included), flexible);
        }
        walk.partitions_left = partitions;
        for _ in 0..partitions {
            let requested = walk.next_partition().ok().flatten().expect(WALKED);
            let result = results.next().expect("one result for each partition");
            index += 1;
            if head.included.is_some_and(|reported| !reported[index - 1]) {
                continue;
            }
            // As in Kafka, the list is null for `read_uncommitted`.
            let aborted = (request.isolation_level == 1).then(|| aborted(index - 1));
            put_result(out, version, requested.partition, result, aborted);
            mark_records(out.len());
            let mut fields = TaggedFields::default();
            if let Some(parts) = result.diverging {
                fields.put(0, |out| put_epoch_end(out, parts));
            }
            if version >= LEADER_HINTS_SINCE {
                leaders.put(&mut fields, 1, result.error, (topic, requested.partition));
            }
            fields.finish(out, flexible);
        }
        walk.reader.skip_tags(flexible).expect(WALKED);
        if partitions_included > 0 || head.included.is_none() {
            put_no_tags(out, flexible);
        }
    }
    let mut fields = TaggedFields::default();
    leaders.put_nodes(&mut fields);
    fields.finish(out, flexible);
}

/// The first version that returns the current leader with an error (KIP-951).
const LEADER_HINTS_SINCE: i16 = 16;
const WALKED: &str = "validated when the message was decoded";

fn put_epoch_end(out: &mut Vec<u8>, EpochEnd { epoch, end_offset }: EpochEnd) {
    out.extend_from_slice(&epoch.to_be_bytes());
    out.extend_from_slice(&end_offset.to_be_bytes());
    put_no_tags(out, true);
}

/// Counts the topics that have at least one included partition. `count_included` counts the
/// included partitions in a range, given its first index and length.
fn count_included_topics(
    walk: &Walk<'_>,
    version: i16,
    topics: usize,
    count_included: impl Fn(usize, usize) -> usize,
) -> usize {
    let flexible = version >= 12;
    let (mut reader, mut index, mut included) = (walk.reader, 0, 0);
    for _ in 0..topics {
        topic_ref(&mut reader, version).expect(WALKED);
        let count = reader.count(flexible).expect(WALKED).unwrap_or(0);
        included += usize::from(count_included(index, count) > 0);
        index += count;
        let mut topic = Walk { reader, partitions_left: count, ..*walk };
        for _ in 0..count {
            topic.next_partition().expect(WALKED);
        }
        reader = topic.reader;
        reader.skip_tags(flexible).expect(WALKED);
    }
    included
}

#[inline]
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

/// Writes the body of the full request that is equivalent to an incremental one, with the limits of
/// `request` and the partitions of the session.
pub fn put_full_request<'p>(
    out: &mut Vec<u8>,
    version: i16,
    request: &FetchRequest<'_>,
    partitions: impl Iterator<Item = FetchPartition<'p>> + Clone,
) {
    put_any_request(out, version, request, partitions, &[]);
}

fn put_forgotten(out: &mut Vec<u8>, version: i16, forgotten: &[TopicPartition]) {
    assert!(version >= BY_ID || forgotten.is_empty(), "forgotten partitions require topic ids");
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
    // Consecutive partitions of the same topic share one topic entry.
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
        for requested in rest.by_ref().take(same) {
            out.extend_from_slice(&requested.partition.to_be_bytes());
            if version >= 9 {
                requested.current_leader_epoch.write(out, Version { number: version, flexible });
            }
            out.extend_from_slice(&requested.fetch_offset.to_be_bytes());
            if version >= 12 {
                let encoding = Version { number: version, flexible };
                requested.last_fetched_epoch.write(out, encoding);
            }
            if version >= 5 {
                out.extend_from_slice(&requested.log_start_offset.to_be_bytes());
            }
            out.extend_from_slice(&requested.partition_max_bytes.to_be_bytes());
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
        put_replica_tags(out, request);
    } else {
        put_no_tags(out, flexible);
    }
}

fn put_replica_tags(out: &mut Vec<u8>, request: &FetchRequest<'_>) {
    let has_offer = request.through_bucket != ThroughBucket::No;
    out.extend_from_slice(&[1 + u8::from(has_offer), REPLICA_STATE as u8, 13]);
    out.extend_from_slice(&request.replica_id.to_be_bytes());
    out.extend_from_slice(&request.replica_epoch.to_be_bytes());
    out.push(0);
    if has_offer {
        put_unsigned(out, fetch_reference::TAG.into());
        out.extend_from_slice(&[1, request.through_bucket as u8]);
    }
}

/// Client side: a partition and the offset to fetch from.
#[derive(Clone, Copy, Debug)]
pub struct FetchPosition {
    /// The partition index.
    pub partition: i32,
    /// The first offset to fetch.
    pub offset: i64,
}

/// Client side: the limits and isolation level of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// The maximum time to wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// The broker responds as soon as this number of bytes is available.
    pub min_bytes: i32,
    /// The size limit across all partitions.
    pub max_bytes: i32,
    /// The size limit for each partition.
    pub partition_max_bytes: i32,
    /// Whether to use the `read_committed` isolation level.
    pub read_committed: bool,
}

/// Client side: writes a sessionless request for one topic (v4 to v18).
pub fn put_request(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    topic: &str,
    topic_id: TopicId,
    partitions: &[FetchPosition],
) {
    let topic = if version >= 13 { TopicRef::Id(topic_id) } else { TopicRef::Name(topic) };
    put_topics_request(out, version, limits, partitions.iter().map(|request| (topic, *request)));
}

/// Client side: like `put_request`, for several topics. Consecutive partitions of the same topic
/// share one topic entry.
pub fn put_topics_request<'t>(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    partitions: impl Iterator<Item = (TopicRef<'t>, FetchPosition)> + Clone,
) {
    put_rack_request(out, version, limits, "", partitions);
}

/// Client side: like `put_topics_request`, for a consumer with this `client.rack`.
pub fn put_rack_request<'t>(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    rack_id: &str,
    partitions: impl Iterator<Item = (TopicRef<'t>, FetchPosition)> + Clone,
) {
    let bytes_max = limits.partition_max_bytes;
    let requested =
        partitions.map(|(topic, ask)| FetchPartition::of_consumer(topic, ask, bytes_max));
    let request = FetchRequest { rack_id, ..sessionless(version, limits) };
    put_any_request(out, version, &request, requested, &[]);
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
        through_bucket: ThroughBucket::No,
        partition_count: 0,
        topics: Reader::new(&[]),
        forgotten: Reader::new(&[]),
        version,
    }
}

/// Client side: the identity and fetch session of a follower.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'f> {
    /// The follower's `node.id`.
    pub id: i32,
    /// The follower's broker epoch (KIP-903).
    pub epoch: i64,
    /// The fetch session id, or 0 for none.
    pub session_id: i32,
    /// The fetch session epoch, as in `FetchRequest`.
    pub session_epoch: i32,
    /// The partitions to remove from the session. It must be empty in versions before `BY_ID`.
    pub forgotten: &'f [TopicPartition],
    /// Whether the follower offers to download the response from the bucket.
    pub offers_download: bool,
}

/// Client side: like `put_topics_request`, with per-partition epochs and size limits, and
/// optionally as a follower.
pub fn put_partitions_request<'t>(
    out: &mut Vec<u8>,
    version: i16,
    limits: FetchLimits,
    replica: Option<Replica<'_>>,
    partitions: impl Iterator<Item = FetchPartition<'t>> + Clone,
) {
    let mut request = sessionless(version, limits);
    if let Some(replica) = replica {
        (request.replica_id, request.replica_epoch) = (replica.id, replica.epoch);
        (request.session_id, request.session_epoch) = (replica.session_id, replica.session_epoch);
        request.through_bucket = ThroughBucket::from_code(replica.offers_download.into());
    }
    put_any_request(out, version, &request, partitions, replica.map_or(&[], |one| one.forgotten));
}

/// Client side: one partition of a Fetch response.
#[derive(Clone, Copy, Debug)]
pub struct Fetched<'a> {
    /// The topic.
    pub topic: TopicRef<'a>,
    /// The partition index.
    pub partition: i32,
    /// The partition's error code.
    pub error: ErrorCode,
    /// The high watermark.
    pub high_watermark: i64,
    /// The last stable offset, which bounds `read_committed` consumers.
    pub last_stable_offset: i64,
    /// The log start offset, or -1 before v5.
    pub log_start_offset: i64,
    /// The aborted transactions that overlap the records. It is empty for `read_uncommitted`.
    pub aborted: AbortedTransactions<'a>,
    /// The point at which the client's log diverges from the leader's.
    pub diverging: Option<EpochEnd>,
    /// The broker from which a consumer should fetch instead (KIP-392).
    pub preferred_replica: Option<i32>,
    /// The record batches. The last one may be incomplete.
    pub records: &'a [u8],
}

/// The aborted transactions of one partition, decoded lazily during iteration.
#[derive(Clone, Copy, Debug)]
pub struct AbortedTransactions<'a> {
    reader: Reader<'a>,
    left: usize,
    flexible: bool,
}

impl Iterator for AbortedTransactions<'_> {
    type Item = AbortedTransaction;

    fn next(&mut self) -> Option<AbortedTransaction> {
        const WALKED: &str = "validated when the message was decoded";
        self.left = self.left.checked_sub(1)?;
        let producer_id = self.reader.i64().expect(WALKED);
        let first_offset = self.reader.i64().expect(WALKED);
        self.reader.skip_tags(self.flexible).expect(WALKED);
        Some(AbortedTransaction { producer_id, first_offset })
    }
}

/// Client side: the fetch session id of a response, or 0 for none.
///
/// # Errors
/// The response is malformed.
pub fn read_session_id(mut reader: Reader<'_>, version: i16) -> Result<i32, WireError> {
    if version < 7 {
        return Ok(0);
    }
    reader.i32()?;
    reader.i16()?;
    reader.i32()
}

/// Client side: the throttle time of a response, in milliseconds.
///
/// # Errors
/// The response is malformed.
pub fn throttle_time_ms(mut reader: Reader<'_>) -> Result<i32, WireError> {
    reader.i32()
}

/// Client side: visits the partitions of a response, and returns the top-level error code.
///
/// # Errors
/// The response is malformed.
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
mod tests;
