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
use metadata::changes::NewTopic;
use metadata::group_settings::dead_letter_queue;
use metadata::image::{NOBODY, TopicImage};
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
use share_partition::{DeadRecords, GivenUp};
use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::produce::ProducePartition;

/// Tries of a write before its records are let go, as many as Kafka has, and the first rest between them; each further
/// rest is twice as long.
const TRIES: u32 = 5;
const FIRST_REST: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 1024 * 1024;
/// Names and numbers of a letter's headers, beside the names of topic and group.
const OWN_HEADERS_BYTES: usize = 512;
const OWN_HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

/// Writes records of a partition to the group's dead letter queue, in order; returns once they are durable there.
///
/// # Errors
/// The queue cannot take them; one line.
pub(crate) async fn write(
    owner: &Rc<Shard>,
    hosted: &HostedPartition,
    group: &str,
    dead: &[DeadRecords],
) -> Result<(), BrokerError> {
    let Some((queue, copies)) = queue_of(owner, group, hosted.id).await? else { return Ok(()) };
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
            let is_done = match copies {
                true => letters.copy(hosted, &mut next, records).await,
                false => letters.leave_out(&mut next, records.last.plus(1), records).await,
            };
            if is_done {
                break;
            }
            letters.send().await?;
        }
    }
    letters.send().await
}

/// The topic of a group's queue, and whether it gets what the records had. `None`: what the group gives up here goes
/// nowhere.
async fn queue_of(
    owner: &Rc<Shard>,
    group: &str,
    source: TopicPartition,
) -> Result<Option<(Arc<TopicImage>, bool)>, BrokerError> {
    let config = &owner.node.config;
    let set = dead_letter_queue(owner.image().on_group(group), &config.set);
    let Some(queue) = set else { return Ok(None) };
    let (name, prefix) = (queue.topic, &config.dead_letters.prefix);
    if name.starts_with("__") || !name.starts_with(prefix) {
        return Err(BrokerError::Configuration(format!(
            "the dead letter topic {name} must start with {prefix} and must not be internal"
        )));
    }
    if owner.image().topic(&name).is_none() {
        if !config.dead_letters.creates_topics {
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
        // Another partition's letters may have made it meanwhile: only what is there then counts.
        for tries in 1..=TRIES {
            crate::metadata::topics::create(owner, vec![topic.clone()]).await;
            if tries == TRIES || owner.image().topic(&name).is_some() {
                break;
            }
            timer::sleep(FIRST_REST * (1 << (tries - 1))).await;
        }
    }
    let image = owner.image();
    let topic = image
        .topic(&name)
        .ok_or_else(|| BrokerError::Unavailable(format!("topic {name} could not be created")))?;
    // Who works on the queue itself and gives a letter up would get it again and again.
    if topic.id == source.topic_id {
        return Ok(None);
    }
    if topic.settings.get(TAKES_DEAD_LETTERS).is_none_or(|value| value != "true") {
        return Err(BrokerError::Configuration(format!(
            "{TAKES_DEAD_LETTERS} of topic {name} is not true"
        )));
    }
    Ok(Some((Arc::clone(topic), queue.copies)))
}

/// A writer that collects dead letters into batches for their topic.
struct Letters<'a> {
    owner: &'a Rc<Shard>,
    group: &'a str,
    /// Where the records were.
    source: String,
    partition: i32,
    queue: Arc<TopicImage>,
    builder: BatchBuilder,
    slice: Slice,
}

impl Letters<'_> {
    /// Letters that say where records were, and no more. Returns false when the batch is full.
    async fn leave_out(&mut self, next: &mut Offset, end: Offset, dead: &DeadRecords) -> bool {
        while *next < end {
            if !self.put(*next, dead, None).await {
                return false;
            }
            *next = next.plus(1);
        }
        true
    }

    /// Letters with what the records had. Of those that are gone, or cannot be read, they say where they were. Returns
    /// false when the batch is full.
    async fn copy(
        &mut self,
        hosted: &HostedPartition,
        next: &mut Offset,
        dead: &DeadRecords,
    ) -> bool {
        let _unpacked = self.owner.unpacked.take(DECOMPRESSED_BYTES_MAX).await;
        let (mut read_from, end) = (*next, dead.last.plus(1));
        while *next < end {
            let bytes = match read(self.owner, hosted, read_from).await {
                Ok(bytes) => bytes,
                Err(error) => {
                    hosted.complain(&event!(
                        "Failed to read records; their dead letters omit the content.",
                        error = error
                    ));
                    break;
                }
            };
            let (mut rest, before) = (&bytes[..], read_from);
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                rest = tail;
                let is_asked = batch.last_offset() >= *next && batch.base_offset() < end;
                if is_asked && !self.copy_batch(batch, next, dead).await {
                    return false;
                }
                read_from = read_from.max(batch.last_offset().plus(1));
            }
            if read_from == before || read_from >= end {
                break;
            }
        }
        self.leave_out(next, end, dead).await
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
            _ => rewriter.unpack(batch, &mut async || slice.rest().await).await,
        };
        let count = usize::try_from(batch.record_count()).unwrap_or(0);
        for record in Records::new(body.unwrap_or_default(), count).map_while(Result::ok) {
            let offset = batch.base_offset().plus(i64::from(record.offset_delta));
            if !(*next..=dead.last).contains(&offset) {
                continue;
            }
            let has_room = self.leave_out(next, offset, dead).await
                && self.put(offset, dead, Some(record)).await;
            if !has_room {
                return false;
            }
            *next = offset.plus(1);
        }
        true
    }

    /// Adds a letter; returns false if the batch has no room for it.
    async fn put(
        &mut self,
        offset: Offset,
        dead: &DeadRecords,
        record: Option<Record<'_>>,
    ) -> bool {
        let own = OWN_HEADERS_BYTES + self.source.len() + self.group.len();
        let bytes = |record: &Record<'_>| record.bytes().len() + own;
        // A letter that the queue takes says more than one that it refuses.
        let bytes_max = self.queue.rules.batch_bytes_max;
        let record = record.filter(|record| BATCH_HEADER_BYTES + bytes(record) <= bytes_max);
        let bytes = record.as_ref().map_or(own, bytes);
        if !self.builder.is_empty() && self.builder.len() + bytes > bytes_max {
            return false;
        }
        let why = match dead.why {
            GivenUp::Rejected => "Offset rejected by client.",
            GivenUp::TriedOften => "Offset delivery count exceeded the threshold.",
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
        self.slice.rest().await;
        true
    }

    /// Writes what there is, and begins anew.
    async fn send(&mut self) -> Result<(), BrokerError> {
        assert!(!self.builder.is_empty(), "dead letters cover at least one record");
        let count = self.builder.record_count();
        let batch = self.builder.finish(Compression::None).to_vec();
        self.builder.begin(clock::unix_ms());
        // As Kafka does it: those of a partition stay together.
        let to = self.queue.partition(self.partition % self.queue.count()).expect("in range");
        let (mut tries, mut rest) = (1, FIRST_REST);
        loop {
            let appended = match peers::leader_elsewhere(self.owner, to) {
                Some(NOBODY) => Err((ErrorCode::NotLeaderOrFollower, None)),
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
            timer::sleep(rest).await;
            (tries, rest) = (tries + 1, rest * 2);
        }
        self.owner.node.dead_letters.wrote(i64::from(count));
        Ok(())
    }
}

/// The batches from the one with this offset on.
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

/// Appends a batch as a producer's that waits for the disk, on the shard that owns the partition.
async fn append(
    owner: &Rc<Shard>,
    id: TopicPartition,
    batch: &[u8],
) -> Result<(), (ErrorCode, Option<&'static str>)> {
    let image = owner.image();
    let absent = || (owner.why_absent(id), None);
    let topic = image.by_id.get(&id.topic_id).ok_or_else(absent)?;
    let partition = id.partition.0;
    let asked =
        ProducePartition { topic: TopicRef::Id(id.topic_id), partition, records: Some(batch) };
    let (mut rewriter, mut slice) = (BatchRewriter::default(), Slice::begin());
    let mut rest = async || slice.rest().await;
    let version = wire::ApiKey::Produce.api().version_max;
    let batch = checked(topic, asked, Some(Acks::All), version, &mut rewriter, &mut rest).await;
    let batch = batch.map_err(|refused| (refused.error, refused.message))?;
    let hosted = owner.hosted(id).ok_or_else(absent)?;
    let failures = hosted.failures();
    let end = hosted.append_own(owner, batch).map_err(|error| (error, None))?;
    hosted.until_committed(end, failures).await.map_err(|error| (error, None))
}
