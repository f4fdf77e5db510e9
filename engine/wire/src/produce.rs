//! Path: hot. The codec for Produce versions 3 to 13, over borrowed bytes. Decoding neither
//! allocates nor copies.
//!
//! v5 adds the log start offset, v7 zstd, v8 record errors (KIP-467), v9 the flexible encoding, v10
//! leader hints (KIP-951), and v13 topic ids (KIP-516). v11 and v12 do not change the format
//! (KIP-890).

use crate::WireError;
use crate::leaders::{LeaderHint, LeaderHints};
use crate::message::TaggedFields;
use crate::primitives::{Reader, put_count, put_no_tags, put_string, put_topic};
use model::{ErrorCode, Offset, TopicRef};
use std::sync::Arc;

/// The first version that returns the current leader with an error (KIP-951).
const LEADER_HINTS_SINCE: i16 = 10;

/// A Produce request. Its partitions are decoded lazily during iteration.
#[derive(Clone, Copy)]
pub struct ProduceRequest<'a> {
    transactional_id: Option<&'a [u8]>,
    /// -1 waits for the ISR, 1 for the leader, and 0 gets no response. Any other value is a client
    /// error.
    pub acks: i16,
    /// How long the broker may wait for replicas.
    pub timeout_ms: i32,
    topics: Reader<'a>,
    version: i16,
}

/// One partition's records.
#[derive(Clone, Copy)]
pub struct ProducePartition<'a> {
    /// The topic, by name or, from v13, by id.
    pub topic: TopicRef<'a>,
    /// The partition index.
    pub partition: i32,
    /// The record batch, or `None` if the field is null.
    pub records: Option<&'a [u8]>,
}

impl<'a> ProduceRequest<'a> {
    /// The id of a transactional producer, decoded as in all other requests.
    #[must_use]
    pub fn transactional_id(&self) -> Option<std::borrow::Cow<'a, str>> {
        self.transactional_id.map(String::from_utf8_lossy)
    }

    /// Decodes the top-level fields and validates the rest once, so that later iteration cannot
    /// fail.
    ///
    /// # Errors
    /// Any part of the request is malformed.
    pub fn read(mut reader: Reader<'a>, version: i16) -> Result<Self, WireError> {
        let flexible = version >= 9;
        // This checks the length of the decoded id.
        { reader }.lossy_string(flexible)?;
        let transactional_id = reader.raw_string(flexible)?;
        let acks = reader.i16()?;
        let timeout_ms = reader.i32()?;
        let request = Self { transactional_id, acks, timeout_ms, topics: reader, version };
        let mut walk = request.walk()?;
        while walk.next_partition()?.is_some() {}
        Ok(request)
    }

    fn walk(&self) -> Result<Walk<'a>, WireError> {
        let (mut reader, version) = (self.topics, self.version);
        let topics_left = reader.count(version >= 9)?.unwrap_or(0);
        let topic = TopicRef::Name("");
        Ok(Walk { reader, version, topics_left, partitions_left: 0, topic, in_topic: false })
    }

    /// The partitions in request order.
    pub fn partitions(&self) -> impl Iterator<Item = ProducePartition<'a>> + use<'a> {
        let mut walk = self.walk().expect("validated when the message was decoded");
        std::iter::from_fn(move || {
            walk.next_partition().expect("validated when the message was decoded")
        })
    }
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
    fn next_partition(&mut self) -> Result<Option<ProducePartition<'a>>, WireError> {
        let flexible = self.version >= 9;
        while self.partitions_left == 0 {
            if std::mem::take(&mut self.in_topic) {
                self.reader.skip_tags(flexible)?;
            }
            if self.topics_left == 0 {
                return Ok(None);
            }
            self.topics_left -= 1;
            self.topic = topic_ref(&mut self.reader, self.version)?;
            self.partitions_left = self.reader.count(flexible)?.unwrap_or(0);
            self.in_topic = true;
        }
        self.partitions_left -= 1;
        let partition = self.reader.i32()?;
        let records = self.reader.byte_string(flexible)?;
        self.reader.skip_tags(flexible)?;
        Ok(Some(ProducePartition { topic: self.topic, partition, records }))
    }
}

fn topic_ref<'a>(reader: &mut Reader<'a>, version: i16) -> Result<TopicRef<'a>, WireError> {
    if version >= 13 {
        return reader.topic_id().map(TopicRef::Id);
    }
    Ok(TopicRef::Name(reader.name(version >= 9)?.ok_or(WireError::Null)?))
}

/// The result of appending one partition's batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceResult {
    /// The partition's error code.
    pub error: ErrorCode,
    /// The offset of the batch's first record, or -1 on an error.
    pub base_offset: i64,
    /// The broker's timestamp if the topic uses `LogAppendTime`, and otherwise -1.
    pub log_append_time: i64,
    /// The log start offset, or -1 if it is unknown.
    pub log_start_offset: i64,
    /// The error message, sent from v8 on.
    pub message: Option<&'static str>,
    /// The indexes in the batch of the records that caused the rejection, if known. Sent from v8 on
    /// (KIP-467).
    pub bad_records: Option<Arc<[i32]>>,
}

impl ProduceResult {
    /// An error result.
    #[must_use]
    pub fn refused(error: ErrorCode, message: Option<&'static str>) -> Self {
        Self {
            error,
            base_offset: -1,
            log_append_time: -1,
            log_start_offset: -1,
            message,
            bad_records: None,
        }
    }

    /// A successful append at `base_offset`. `log_append_time` is -1 unless the topic uses
    /// `LogAppendTime`.
    #[must_use]
    pub fn appended(base_offset: Offset, log_start: Offset, log_append_time: i64) -> Self {
        Self {
            error: ErrorCode::None,
            base_offset: base_offset.0,
            log_append_time,
            log_start_offset: log_start.0,
            message: None,
            bad_records: None,
        }
    }
}

/// Appends the response body. `results` yields one result per partition, in request order.
pub fn put_response<'a>(
    out: &mut Vec<u8>,
    version: i16,
    request: &ProduceRequest<'_>,
    results: impl IntoIterator<Item = ProduceResult>,
    mut leaders: LeaderHints<'a, impl Fn(TopicRef<'_>, i32) -> Option<LeaderHint<'a>>>,
) {
    let flexible = version >= 9;
    let mut results = results.into_iter();
    let mut walk = request.topics;
    let topics = walk.count(flexible).ok().flatten().unwrap_or(0);
    put_count(out, Some(topics), flexible);
    for _ in 0..topics {
        let topic = topic_ref(&mut walk, version).expect("validated when the message was decoded");
        put_topic(out, topic, flexible);
        let partitions = walk.count(flexible).ok().flatten().unwrap_or(0);
        put_count(out, Some(partitions), flexible);
        for _ in 0..partitions {
            let index = walk.i32().expect("validated when the message was decoded");
            walk.byte_string(flexible).and_then(|_| walk.skip_tags(flexible)).expect("walked");
            let result = results.next().expect("one result for each partition");
            out.extend_from_slice(&index.to_be_bytes());
            out.extend_from_slice(&result.error.code().to_be_bytes());
            out.extend_from_slice(&result.base_offset.to_be_bytes());
            out.extend_from_slice(&result.log_append_time.to_be_bytes());
            if version >= 5 {
                out.extend_from_slice(&result.log_start_offset.to_be_bytes());
            }
            if version >= 8 {
                let bad = result.bad_records.as_deref().unwrap_or_default();
                put_count(out, Some(bad.len()), flexible);
                for index in bad {
                    out.extend_from_slice(&index.to_be_bytes());
                    put_string(out, result.message, flexible);
                    put_no_tags(out, flexible);
                }
                put_string(out, result.message, flexible);
            }
            let mut fields = TaggedFields::default();
            if version >= LEADER_HINTS_SINCE {
                leaders.put(&mut fields, 0, result.error, (topic, index));
            }
            fields.finish(out, flexible);
        }
        walk.skip_tags(flexible).expect("validated when the message was decoded");
        put_no_tags(out, flexible);
    }
    out.extend_from_slice(&0i32.to_be_bytes());
    let mut fields = TaggedFields::default();
    leaders.put_nodes(&mut fields);
    fields.finish(out, flexible);
}

/// Client side: writes a request for one topic. `topic` must be a name or an id as the version
/// requires, and `partitions` yields each partition index with its batch.
pub fn put_request<'b>(
    out: &mut Vec<u8>,
    version: i16,
    acks: i16,
    timeout_ms: i32,
    topic: TopicRef<'_>,
    partitions: impl Iterator<Item = (i32, &'b [u8])> + Clone,
) {
    let parts = partitions.map(|(partition, batch)| (topic, partition, batch));
    put_topics_request(out, version, None, acks, timeout_ms, parts);
}

/// Client side: like `put_request`, in a transaction and with `acks=all`.
pub fn put_transactional_request<'b>(
    out: &mut Vec<u8>,
    version: i16,
    transactional_id: &str,
    timeout_ms: i32,
    topic: TopicRef<'_>,
    partitions: impl Iterator<Item = (i32, &'b [u8])> + Clone,
) {
    let parts = partitions.map(|(partition, batch)| (topic, partition, batch));
    put_topics_request(out, version, Some(transactional_id), -1, timeout_ms, parts);
}

/// Client side: like `put_request`, for several topics and with an optional transactional id.
/// Consecutive partitions of the same topic share one topic entry.
pub fn put_topics_request<'t, 'b>(
    out: &mut Vec<u8>,
    version: i16,
    transactional_id: Option<&str>,
    acks: i16,
    timeout_ms: i32,
    parts: impl Iterator<Item = (TopicRef<'t>, i32, &'b [u8])> + Clone,
) {
    let fields = (transactional_id, acks, timeout_ms);
    put_request_around(out, version, fields, parts, Vec::extend_from_slice);
}

/// Like [`put_topics_request`], but `put_batch` is called where each batch belongs, so that the
/// caller can send the batches without copying them into `out`.
pub fn put_request_around<'t, 'b>(
    out: &mut Vec<u8>,
    version: i16,
    (transactional_id, acks, timeout_ms): (Option<&str>, i16, i32),
    parts: impl Iterator<Item = (TopicRef<'t>, i32, &'b [u8])> + Clone,
    mut put_batch: impl FnMut(&mut Vec<u8>, &'b [u8]),
) {
    let flexible = version >= 9;
    put_string(out, transactional_id, flexible);
    out.extend_from_slice(&acks.to_be_bytes());
    out.extend_from_slice(&timeout_ms.to_be_bytes());
    let (mut topics, mut last) = (0, None);
    for (topic, ..) in parts.clone() {
        topics += usize::from(last.replace(topic) != Some(topic));
    }
    put_count(out, Some(topics), flexible);
    let mut rest = parts.peekable();
    while let Some((topic, ..)) = rest.peek().copied() {
        put_topic(out, topic, flexible);
        let same = rest.clone().take_while(|(other, ..)| *other == topic).count();
        put_count(out, Some(same), flexible);
        for (_, index, batch) in rest.by_ref().take(same) {
            out.extend_from_slice(&index.to_be_bytes());
            put_count(out, Some(batch.len()), flexible);
            put_batch(out, batch);
            put_no_tags(out, flexible);
        }
        put_no_tags(out, flexible);
    }
    put_no_tags(out, flexible);
}

/// Client side: visits the topic, partition, error code and base offset of each result, and returns
/// the throttle time in milliseconds.
///
/// # Errors
/// The response is malformed.
pub fn read_response<'a>(
    mut reader: Reader<'a>,
    version: i16,
    visit: impl FnMut(TopicRef<'a>, i32, ErrorCode, i64),
) -> Result<i32, WireError> {
    read_topics(&mut reader, version, visit)?;
    let throttle_time_ms = reader.i32()?;
    reader.skip_tags(version >= 9)?;
    Ok(throttle_time_ms)
}

/// Reads the part of a response that precedes its throttle time.
pub(crate) fn read_topics<'a>(
    reader: &mut Reader<'a>,
    version: i16,
    mut visit: impl FnMut(TopicRef<'a>, i32, ErrorCode, i64),
) -> Result<(), WireError> {
    let flexible = version >= 9;
    for _ in 0..reader.count(flexible)?.unwrap_or(0) {
        let topic = topic_ref(reader, version)?;
        for _ in 0..reader.count(flexible)?.unwrap_or(0) {
            let (index, error, base) = (reader.i32()?, reader.i16()?, reader.i64()?);
            reader.i64()?;
            if version >= 5 {
                reader.i64()?;
            }
            if version >= 8 {
                for _ in 0..reader.count(flexible)?.unwrap_or(0) {
                    reader.i32()?;
                    reader.string(flexible)?;
                    reader.skip_tags(flexible)?;
                }
                reader.string(flexible)?;
            }
            reader.skip_tags(flexible)?;
            visit(topic, index, ErrorCode::from_code(error), base);
        }
        reader.skip_tags(flexible)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages as theirs;
    use kafka_protocol::protocol::{Decodable, Encodable};
    use model::{BrokerId, LeaderEpoch};

    #[test]
    fn requests_and_responses_agree_with_an_independent_codec() {
        for version in 3..=13 {
            let mut ours = Vec::new();
            let batches = [(0, &b"first"[..]), (5, b"second"), (2, b"")];
            let id = TopicRef::Id(model::TopicId::from_random([7; 16]));
            let topic = if version >= 13 { id } else { TopicRef::Name("topic") };
            put_request(&mut ours, version, -1, 1500, topic, batches.into_iter());
            let request = theirs::ProduceRequest::decode(&mut &ours[..], version).unwrap();
            assert_eq!(request.timeout_ms, 1500);
            let mut bytes = Vec::new();
            request.encode(&mut bytes, version).unwrap();
            assert_eq!(bytes, ours, "v{version}");

            let request = ProduceRequest::read(Reader::new(&ours), version).unwrap();
            let seen: Vec<_> = request.partitions().map(|p| (p.partition, p.records)).collect();
            assert_eq!(seen, batches.map(|(i, b)| (i, Some(b))));
            assert_eq!((request.acks, request.transactional_id()), (-1, None));

            let results = [
                ProduceResult::appended(Offset(7), Offset(1), -1),
                ProduceResult {
                    bad_records: Some(Arc::new([3, 5])),
                    ..ProduceResult::refused(ErrorCode::CorruptMessage, Some("bad"))
                },
                ProduceResult::refused(ErrorCode::NotLeaderOrFollower, None),
            ];
            let mut ours = Vec::new();
            let leader = LeaderHint {
                id: BrokerId(9),
                epoch: LeaderEpoch(4),
                host: "nine",
                port: 9092,
                rack: None,
            };
            let leaders = LeaderHints::new(|_, partition| (partition == 2).then_some(leader));
            put_response(&mut ours, version, &request, results, leaders);
            let response = theirs::ProduceResponse::decode(&mut &ours[..], version).unwrap();
            let hint = &response.responses[0].partition_responses[2].current_leader;
            let nodes: Vec<_> =
                response.node_endpoints.iter().map(|n| (n.node_id.0, &*n.host, n.port)).collect();
            let expected =
                if version >= 10 { (9, 4, vec![(9, "nine", 9092)]) } else { (-1, -1, vec![]) };
            assert_eq!((hint.leader_id.0, hint.leader_epoch, nodes), expected, "v{version}");
            let mut bytes = Vec::new();
            response.encode(&mut bytes, version).unwrap();
            assert_eq!(bytes, ours, "v{version}");
            let mut seen = Vec::new();
            read_response(Reader::new(&ours), version, |_, p, e, o| seen.push((p, e, o))).unwrap();
            assert_eq!(
                seen,
                [
                    (0, ErrorCode::None, 7),
                    (5, ErrorCode::CorruptMessage, -1),
                    (2, ErrorCode::NotLeaderOrFollower, -1)
                ]
            );
        }
    }

    #[test]
    fn truncated_request_is_an_error_and_corrupt_request_never_panics() {
        let mut bytes = Vec::new();
        put_request(&mut bytes, 9, 1, 1, TopicRef::Name("t"), [(0, &b"records"[..])].into_iter());
        for cut in 0..bytes.len() {
            assert!(
                ProduceRequest::read(Reader::new(&bytes[..cut]), 9).is_err()
                    || cut + 1 == bytes.len()
            );
        }
        for at in 0..bytes.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                let mut corrupt = bytes.clone();
                corrupt[at] = value;
                if let Ok(request) = ProduceRequest::read(Reader::new(&corrupt), 9) {
                    let results =
                        request.partitions().map(|_| ProduceResult::refused(ErrorCode::None, None));
                    put_response(&mut Vec::new(), 9, &request, results, LeaderHints::none());
                }
            }
        }
    }

    #[test]
    fn consecutive_partitions_of_a_topic_share_one_topic_entry() {
        let (a, b) = (TopicRef::Name("a"), TopicRef::Name("b"));
        let parts = [(a, 0, &b"x"[..]), (a, 3, &b"y"[..]), (b, 0, &b"z"[..])];
        for version in [3, 8, 9, 12] {
            let mut bytes = Vec::new();
            put_topics_request(&mut bytes, version, None, 1, 1000, parts.into_iter());
            let request = theirs::ProduceRequest::decode(&mut &bytes[..], version).unwrap();
            assert_eq!(request.topic_data.len(), 2, "v{version}");
            let mut again = Vec::new();
            request.encode(&mut again, version).unwrap();
            assert_eq!(again, bytes, "v{version}");
            let request = ProduceRequest::read(Reader::new(&bytes), version).unwrap();
            let seen: Vec<_> =
                request.partitions().map(|p| (p.topic, p.partition, p.records.unwrap())).collect();
            assert_eq!(seen, parts, "v{version}");
        }
    }
}
