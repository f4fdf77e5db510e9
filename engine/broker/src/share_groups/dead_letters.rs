//! Dead letter queues (KIP-1191): writes the records that a share group archives to a topic, with
//! their origin.
//!
//! The `share_partition` crate decides which records these are.

use crate::cluster::peers;
use crate::error::BrokerError;
use crate::partitions::batch_check::checked;
use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::lookup;
use crate::shard::shard::Shard;
use config::logging::event;
use metadata::broker_settings::{CREATES_DEAD_LETTER_TOPICS, DEAD_LETTER_PREFIX};
use metadata::changes::NewTopic;
use metadata::group_settings::dead_letter_queue;
use metadata::image::{NO_LEADER, TopicImage};
use metadata::topic_settings::TAKES_DEAD_LETTERS;
use model::limits::{BATCH_HEADER_BYTES, DECOMPRESSED_BYTES_MAX};
use model::record::Records;
use model::{
    BatchBuilder, BatchRewriter, Compression, ErrorCode, Offset, Record, RecordBatch, TopicName,
    TopicPartition, TopicRef,
};
use partition::Acks;
use remote_storage::failure::Failure;
use runtime::{Slice, clock, timer};
use share_partition::{DeadRecords, DiscardReason};
use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::produce::ProducePartition;

/// The number of write attempts before the records are dropped, as in Kafka, and the initial
/// backoff, which doubles each time.
const TRIES: u32 = 5;
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 1024 * 1024;
/// An upper bound on the size of the added headers, without the topic name and the group ID.
const OWN_HEADERS_BYTES: usize = 512;
const OWN_HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

/// Writes records to the group's dead letter queue in order, and returns once they are committed
/// there.
///
/// # Errors
/// One line that explains why the queue did not accept them.
pub(crate) async fn write(
    owner: &Rc<Shard>,
    hosted: &HostedPartition,
    group: &str,
    dead: &[DeadRecords],
) -> Result<(), BrokerError> {
    let Some((queue, copies_records)) = queue_of(owner, group, hosted.id).await? else {
        return Ok(());
    };
    let source = owner.image().by_id.get(&hosted.id.topic_id).map(|topic| topic.name.to_string());
    let mut builder = BatchBuilder::default();
    builder.begin(clock::unix_ms());
    let mut letters = Letters {
        owner,
        group,
        source: source.unwrap_or_default(),
        partition: hosted.id.partition.0,
        queue,
        builder,
        slice: Slice::begin(),
    };
    for records in dead {
        let mut next = records.first;
        loop {
            let is_done = match copies_records {
                true => letters.copy(hosted, &mut next, records).await,
                false => {
                    letters.put_without_content(&mut next, records.last.plus(1), records).await
                }
            };
            if is_done {
                break;
            }
            letters.send().await?;
        }
    }
    letters.send().await
}

/// The group's dead letter topic, and whether its records include the original content. Returns
/// `None` if this partition's records go to no dead letter queue.
async fn queue_of(
    owner: &Rc<Shard>,
    group: &str,
    source: TopicPartition,
) -> Result<Option<(Arc<TopicImage>, bool)>, BrokerError> {
    let config = &owner.node.config;
    let set = dead_letter_queue(owner.image().on_group(group), &config.set);
    let Some(queue) = set else { return Ok(None) };
    let prefix = owner.image().dynamic_value::<String>(DEAD_LETTER_PREFIX);
    let (name, prefix) = (queue.topic, prefix.as_ref().unwrap_or(&config.dead_letters.prefix));
    if name.starts_with("__") || !name.starts_with(prefix) {
        return Err(BrokerError::Configuration(format!(
            "the dead letter topic {name} must start with {prefix} and must not be internal"
        )));
    }
    if owner.image().topic(&name).is_none() {
        let creates = owner.image().dynamic_value(CREATES_DEAD_LETTER_TOPICS);
        if !creates.unwrap_or(config.dead_letters.creates_topics) {
            return Err(BrokerError::Configuration(format!(
                "there is no topic {name}, and errors.deadletterqueue.auto.create.topics.enable is false"
            )));
        }
        let settings = [(TAKES_DEAD_LETTERS, "true"), ("message.timestamp.type", "CreateTime")];
        let topic = NewTopic {
            name: TopicName::new(&name).ok_or_else(|| {
                BrokerError::Configuration("the dead letter topic's name is invalid".to_owned())
            })?,
            partitions: config.num_partitions,
            settings: settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        };
        // Another partition may create the topic concurrently, so only its existence afterwards
        // matters.
        for tries in 1..=TRIES {
            crate::metadata::topics::create(owner, vec![topic.clone()]).await;
            if tries == TRIES || owner.image().topic(&name).is_some() {
                break;
            }
            timer::sleep(INITIAL_BACKOFF * (1 << (tries - 1))).await;
        }
    }
    let image = owner.image();
    let topic = image
        .topic(&name)
        .ok_or_else(|| BrokerError::Unavailable(format!("topic {name} could not be created")))?;
    // Skip records of the dead letter topic itself. A group that consumes its own queue would
    // otherwise receive each rejected record again, endlessly.
    if topic.id == source.topic_id {
        return Ok(None);
    }
    if topic.settings.get(TAKES_DEAD_LETTERS).is_none_or(|value| value != "true") {
        return Err(BrokerError::Configuration(format!(
            "{TAKES_DEAD_LETTERS} of topic {name} is not true"
        )));
    }
    Ok(Some((Arc::clone(topic), queue.includes_record)))
}

/// A writer that collects dead letters into batches for their topic.
struct Letters<'a> {
    owner: &'a Rc<Shard>,
    group: &'a str,
    /// The topic and partition of the original records.
    source: String,
    partition: i32,
    queue: Arc<TopicImage>,
    builder: BatchBuilder,
    slice: Slice,
}

impl Letters<'_> {
    /// Adds dead letter records for the offsets from `next` up to `end`, with only the headers that
    /// name their origin. Returns false when the batch is full.
    async fn put_without_content(
        &mut self,
        next: &mut Offset,
        end: Offset,
        dead: &DeadRecords,
    ) -> bool {
        while *next < end {
            if !self.put(*next, dead, None).await {
                return false;
            }
            *next = next.plus(1);
        }
        true
    }

    /// Adds dead letter records that have the original key, value and headers. Records that are
    /// deleted or unreadable get only the headers that name their origin. Returns false when the
    /// batch is full.
    async fn copy(
        &mut self,
        hosted: &HostedPartition,
        next: &mut Offset,
        dead: &DeadRecords,
    ) -> bool {
        let _unpacked = self.owner.budgets.decompression.take(DECOMPRESSED_BYTES_MAX).await;
        let (mut read_from, end) = (*next, dead.last.plus(1));
        while *next < end {
            let bytes = match read(self.owner, hosted, read_from).await {
                Ok(bytes) => bytes,
                Err(error) => {
                    hosted.warn_limited(&event!(
                        "Failed to read records; their dead letters omit the content.",
                        error = error
                    ));
                    break;
                }
            };
            let (mut rest, before) = (&bytes[..], read_from);
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                rest = tail;
                let is_in_range = batch.last_offset() >= *next && batch.base_offset() < end;
                if is_in_range && !self.copy_batch(batch, next, dead).await {
                    return false;
                }
                read_from = read_from.max(batch.last_offset().plus(1));
            }
            if read_from == before || read_from >= end {
                break;
            }
        }
        self.put_without_content(next, end, dead).await
    }

    async fn copy_batch(
        &mut self,
        batch: RecordBatch<'_>,
        next: &mut Offset,
        dead: &DeadRecords,
    ) -> bool {
        let mut rewriter = BatchRewriter::default();
        let mut slice = Slice::begin();
        let body = match batch.compression() {
            Some(Compression::None) => Ok(batch.body()),
            _ => rewriter.decompress(batch, &mut async || slice.yield_if_over().await).await,
        };
        let count = usize::try_from(batch.record_count()).unwrap_or(0);
        for record in Records::new(body.unwrap_or_default(), count).map_while(Result::ok) {
            let offset = batch.base_offset().plus(i64::from(record.offset_delta));
            if !(*next..=dead.last).contains(&offset) {
                continue;
            }
            let has_room = self.put_without_content(next, offset, dead).await
                && self.put(offset, dead, Some(record)).await;
            if !has_room {
                return false;
            }
            *next = offset.plus(1);
        }
        true
    }

    /// Adds one record to the batch for the dead letter topic. Returns false if the batch has no
    /// room for it.
    async fn put(
        &mut self,
        offset: Offset,
        dead: &DeadRecords,
        record: Option<Record<'_>>,
    ) -> bool {
        let own = OWN_HEADERS_BYTES + self.source.len() + self.group.len();
        let bytes = |record: &Record<'_>| record.bytes().len() + own;
        // A record that would exceed the queue's batch size limit is written without its content.
        let bytes_max = self.queue.rules.batch_bytes_max;
        let record = record.filter(|record| BATCH_HEADER_BYTES + bytes(record) <= bytes_max);
        let bytes = record.as_ref().map_or(own, bytes);
        if !self.builder.is_empty() && self.builder.len() + bytes > bytes_max {
            return false;
        }
        let why = match dead.why {
            DiscardReason::Rejected => "Offset rejected by client.",
            DiscardReason::TriedOften => "Offset delivery count exceeded the threshold.",
        };
        let numbers =
            [self.partition.to_string(), offset.0.to_string(), dead.deliveries.to_string()];
        let [partition, offset, deliveries] = &numbers;
        let values = [&self.source, partition, offset, self.group, deliveries, why];
        let theirs = record.into_iter().flat_map(Record::headers).map_while(Result::ok);
        let theirs = theirs.map(|(name, value)| (String::from_utf8_lossy(name), value));
        let theirs: Vec<(Cow<'_, str>, _)> =
            theirs.filter(|(name, _)| !OWN_HEADERS.contains(&&**name)).collect();
        let ours = OWN_HEADERS.into_iter().zip(values.map(|value| Some(value.as_bytes())));
        let headers: Vec<_> =
            theirs.iter().map(|(name, value)| (&**name, *value)).chain(ours).collect();
        let (key, value) = record.map_or((None, None), |record| (record.key, record.value));
        self.builder.push(clock::unix_ms(), key, value, &headers);
        self.slice.yield_if_over().await;
        true
    }

    /// Writes the current batch, with retries, and starts a new one.
    async fn send(&mut self) -> Result<(), BrokerError> {
        assert!(!self.builder.is_empty(), "dead letters cover at least one record");
        let count = self.builder.record_count();
        let batch = self.builder.finish(Compression::None).to_vec();
        self.builder.begin(clock::unix_ms());
        // As in Kafka, one source partition's dead letters all go to the same target partition.
        let to = self.queue.partition(self.partition % self.queue.count()).expect("in range");
        let (mut tries, mut backoff) = (1, INITIAL_BACKOFF);
        loop {
            let appended = match peers::remote_leader(self.owner, to) {
                Some(NO_LEADER) => Err((ErrorCode::NotLeaderOrFollower, None)),
                Some(broker) => {
                    let sent = peers::produce(self.owner, broker, to, &batch).await;
                    sent.map_err(|error| (error, None))
                }
                None => {
                    let batch = batch.clone();
                    let append = async move |owner| append(&owner, to, &batch).await;
                    self.owner.call_owner(to, append).await
                }
            };
            let (error, why) = match appended {
                Ok(()) => break,
                Err(refused) => refused,
            };
            if !error.is_retriable() || tries == TRIES {
                let why = why.unwrap_or(error.meaning());
                return Err(BrokerError::Unavailable(format!("topic {}: {why}", self.queue.name)));
            }
            timer::sleep(backoff).await;
            (tries, backoff) = (tries + 1, backoff * 2);
        }
        self.owner.node.dead_letters.wrote(i64::from(count));
        Ok(())
    }
}

/// Reads batches, starting with the one that contains `from`.
async fn read(
    owner: &Rc<Shard>,
    hosted: &HostedPartition,
    from: Offset,
) -> Result<Vec<u8>, Failure> {
    let (mut pieces, end) = (Vec::new(), hosted.visible_end(false));
    lookup::read(owner, hosted, (from, end), READ_BYTES, &mut pieces).await?;
    let pieces: Vec<&[u8]> = pieces.iter().map(|piece| &piece[..]).collect();
    Ok(pieces.concat())
}

/// Validates and appends a batch with an fsync, and waits until it is committed. It must run on the
/// owning shard.
async fn append(
    owner: &Rc<Shard>,
    id: TopicPartition,
    batch: &[u8],
) -> Result<(), (ErrorCode, Option<&'static str>)> {
    let image = owner.image();
    let absent = || (owner.unavailable_error(id), None);
    let topic = image.by_id.get(&id.topic_id).ok_or_else(absent)?;
    let partition = id.partition.0;
    let produced =
        ProducePartition { topic: TopicRef::Id(id.topic_id), partition, records: Some(batch) };
    let (mut rewriter, mut slice) = (BatchRewriter::default(), Slice::begin());
    let mut rest = async || slice.yield_if_over().await;
    let version = wire::ApiKey::Produce.api().version_max;
    let batch = checked(topic, produced, Some(Acks::All), version, &mut rewriter, &mut rest).await;
    let batch = batch.map_err(|refused| (refused.error, refused.message))?;
    let hosted = owner.hosted(id).ok_or_else(absent)?;
    let failures = hosted.failures();
    let end = hosted.append_own(owner, batch).map_err(|error| (error, None))?;
    hosted.until_committed(end, failures).await.map_err(|error| (error, None))
}
