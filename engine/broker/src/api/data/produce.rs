//! Path: hot. Produce 3-13: v7 zstd, v8 record errors, v9 flexible, v13 topic ids.
//!
//! The shard that reads the request appends to the partitions that it owns. It passes the frame,
//! without a copy, to the shards that own the others, and each returns the results of its
//! partitions.

use crate::api::authorizer::Authorizer;
use crate::coordinators::transactions::{Target, verify};
use crate::fetch::pending_requests::Token;
use crate::network::request::Request;
use crate::observe::stages::Stage;
use crate::observe::topic_traffic::{Direction, Transfer};
use crate::partitions::batch_check::checked;
use crate::partitions::hosted_partition::{Host, HostedPartition};
use crate::quotas::client::{Stopwatch, spawn_for};
use crate::shard::placement::RoutedImage;
use crate::shard::response::Outcome;
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::{Message, Shard};
use crate::shard::verification::Verifications;
use auth::acl::Operation;
use coordinator::ClientVersion;
use metadata::image::{MetadataImage, TopicImage};
use model::limits::DECOMPRESSED_BYTES_MAX;
use model::{BatchRewriter, ErrorCode, RecordBatch, TopicPartition, try_at_once};
use partition::{AckRequirement, Acks};
use runtime::clock::Nanos;
use runtime::{Slice, clock, timer};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::produce::{ProducePartition, ProduceRequest, ProduceResult, put_response};
use wire::{ApiKey, WireError, header};

/// The maximum number of partitions in a request. Each takes about 90 bytes until the response is
/// sent.
const PARTITIONS_PER_PRODUCE_MAX: usize = 100_000;
/// The first version in which a write adds the partition to the transaction (KIP-890).
const JOINS_SINCE_VERSION: i16 = 12;
/// The first version whose clients understand TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_SINCE_VERSION: i16 = 11;

pub(crate) async fn handle(shard: &Rc<Shard>, request: &Request) -> Result<Outcome, WireError> {
    let began = clock::now();
    let produce = ProduceRequest::read(request.body(), request.version)?;
    let partitions = produce.partitions().count();
    if partitions > PARTITIONS_PER_PRODUCE_MAX {
        let why = format!(
            "the Produce request has {partitions} partitions, but the limit is \
             {PARTITIONS_PER_PRODUCE_MAX}"
        );
        return Ok(Outcome::Close(why));
    }
    // The connection has already waited for any move between shards, so its requests stay in order.
    let _route = shard.routes.enter(Traffic::Produce, Scope::of_produce(request)).await;
    let image = shard.image();
    let authorizer = Authorizer::of(request, || Arc::clone(&image));
    if let Err(error) = check_transactional(&authorizer, &produce) {
        let refused = ProduceResult::refused(error, None);
        return Ok(outcome(shard, request, &produce, std::iter::repeat_n(&refused, partitions)));
    }
    let turn = produce.transactional_id().map(|id| shard.turns.take(id.into_owned()));
    let verifications = match &turn {
        Some(turn) => {
            turn.wait().await;
            verify_all(shard, &authorizer, &produce, request.version).await
        }
        None => Verifications::default(),
    };
    let open = shard.requests.open(partitions);
    let all = shard.image();
    let topics = produce.partitions().map(|partition| partition.topic);
    let image =
        shard.routed(authorizer.authorized_image(Arc::clone(&all), Operation::Write, topics));
    let appends = clock::now();
    let appending = Appending {
        shard,
        request,
        produce: &produce,
        image: &image,
        token: open.token,
        verifications: &verifications,
        others: Cell::new(0),
        authorizer: Some((&authorizer, &all)),
    };
    appending.all(appends).await;
    shard.stages().ended(Stage::Append, appends);
    let others = appending.others.get();
    for to in (0..shard.mailbox.shards()).filter(|to| *to != shard.id()) {
        if others & 1 << (to % 64) != 0 {
            let (frame, image, token) = (request.clone(), image.clone(), open.token);
            let (verifications, sent) = (verifications.clone(), clock::now());
            shard.mailbox.send(to, Message::Produce { frame, image, token, verifications, sent });
        }
    }
    // Every batch is appended or queued in order on its shard, so the next request of this
    // transactional ID may proceed.
    drop(turn);
    let _ = timer::before(replication_deadline(&image, &produce), open.until_produced()).await;
    let produced = open.take_produced();
    let timed_out = ProduceResult::refused(ErrorCode::RequestTimedOut, None);
    let results = produced.iter().map(|result| result.as_ref().unwrap_or(&timed_out));
    let outcome = outcome(shard, request, &produce, results);
    open.give_back(produced);
    shard.stages().ended(Stage::Produce, began);
    Ok(outcome)
}

/// Authorizes the request's transactional ID. With an authorizer, transactional batches without an
/// ID are denied, because they could belong to any transaction.
fn check_transactional(
    authorizer: &Authorizer,
    produce: &ProduceRequest<'_>,
) -> Result<(), ErrorCode> {
    let is_transactional = |requested: ProducePartition<'_>| {
        let first = RecordBatch::split_first(requested.records.unwrap_or_default());
        first.is_ok_and(|(batch, _)| batch.is_transactional())
    };
    match produce.transactional_id() {
        Some(id) => authorizer.transactional_id(Operation::Write, &id),
        None if authorizer.is_enforcing() && produce.partitions().any(is_transactional) => {
            Err(ErrorCode::TransactionalIdAuthorizationFailed)
        }
        None => Ok(()),
    }
}

/// The deadline for replication. A single broker has none.
fn replication_deadline(image: &MetadataImage, produce: &ProduceRequest<'_>) -> Option<Nanos> {
    let ms = u64::try_from(produce.timeout_ms).unwrap_or(0);
    image.has_peers().then(|| clock::now() + Duration::from_millis(ms))
}

/// Builds the response once all partitions have a result.
fn outcome<'r>(
    shard: &Shard,
    request: &Request,
    produce: &ProduceRequest<'_>,
    results: impl Iterator<Item = &'r ProduceResult> + Clone,
) -> Outcome {
    let failed = results.clone().map(|result| result.error).find(|error| *error != ErrorCode::None);
    let image = shard.image();
    count(shard, &image, produce, results.clone());
    if failed.is_some() {
        crate::api::request_log::rejected_produce(request, &image, produce, results.clone());
    }
    // With acks=0 the connection is closed, which counts as the failure.
    if failed.is_some() && produce.acks != 0 {
        shard.node.apis.on_failure(ApiKey::Produce);
    }
    match (produce.acks, failed) {
        (0, None) => Outcome::NoResponse,
        // `acks=0` has no response. Closing the connection makes the client refresh its metadata.
        (0, Some(failed)) => Outcome::Close(format!("acks=0 produce failed: {}", failed.name())),
        _ => {
            let head = shard.buffers.encode_head(|out| {
                header::begin_response(
                    out,
                    ApiKey::Produce,
                    request.version,
                    request.correlation_id,
                );
                let leaders = shard.node.leaders_now(request, &image);
                put_response(out, request.version, produce, results.cloned(), leaders);
                header::finish_frame(out, 0, 0);
            });
            let mut pieces = shard.buffers.take_pieces();
            pieces.push(head);
            Outcome::Respond(pieces)
        }
    }
}

/// Counts the accepted bytes and records of each topic, and the errors.
fn count<'r>(
    shard: &Shard,
    image: &MetadataImage,
    produce: &ProduceRequest<'_>,
    results: impl Iterator<Item = &'r ProduceResult>,
) {
    let transfers = produce.partitions().zip(results).map(|(requested, result)| {
        let has_failed = shard.node.apis.on_code(ApiKey::Produce, result.error.code());
        let accepted = requested.records.filter(|_| !has_failed).unwrap_or_default();
        let records = RecordBatch::split_first(accepted).map_or(0, |(one, _)| one.record_count());
        Transfer {
            topic: requested.topic,
            bytes: accepted.len(),
            records: records as u64,
            has_failed,
        }
    });
    shard.traffic.on_request(image, Direction::Produce, transfers);
}

/// Appends this shard's partitions of another shard's request.
pub(crate) fn append_owned(
    shard: &Rc<Shard>,
    request: Request,
    image: RoutedImage,
    token: Token,
    verifications: Verifications,
) {
    let began = clock::now();
    let turn = shard.produces.turn_behind(request.peer);
    let mut from = 0;
    if turn.is_none() {
        let _stopwatch = Stopwatch::start(request.quotas.as_deref());
        let produce = read_again(&request);
        let (request, image, verifications, others) =
            (&request, &image, &verifications, Cell::new(0));
        let appending = Appending {
            shard,
            request,
            produce: &produce,
            image,
            token,
            verifications,
            others,
            authorizer: None,
        };
        match appending.at_once(began) {
            None => {
                shard.stages().ended(Stage::Append, began);
                return;
            }
            Some(index) => from = index,
        }
    }
    // The request has exceeded its time slice, or follows one of the same connection that has.
    let turn = turn.unwrap_or_else(|| shard.produces.take(request.peer));
    let (shard, client) = (Rc::clone(shard), request.quotas.clone());
    let task = async move {
        turn.wait().await;
        let produce = read_again(&request);
        let (shard, request, image, verifications) = (&shard, &request, &image, &verifications);
        let others = Cell::new(0);
        let appending = Appending {
            shard,
            request,
            produce: &produce,
            image,
            token,
            verifications,
            others,
            authorizer: None,
        };
        appending.in_slices(from).await;
        shard.stages().ended(Stage::Append, began);
    };
    spawn_for(client, Box::pin(task));
}

fn read_again(request: &Request) -> ProduceRequest<'_> {
    ProduceRequest::read(request.body(), request.version)
        .expect("the sending shard has parsed the request")
}

/// The handler checks its time slice after appending this many bytes. Each partition adds
/// `PARTITION_COST_BYTES` to the count.
const CLOCK_CHECK_BYTES: usize = 128 * 1024;
const PARTITION_COST_BYTES: usize = 2048;

/// The context for appending the partitions of a request that this shard owns.
struct Appending<'a> {
    shard: &'a Rc<Shard>,
    request: &'a Request,
    produce: &'a ProduceRequest<'a>,
    image: &'a RoutedImage,
    token: Token,
    verifications: &'a Verifications,
    /// A bit set of the other shards that own partitions of the request, by shard number modulo 64.
    others: Cell<u64>,
    /// The sender's authorizer and the unfiltered metadata image. Only the connection's shard has
    /// them.
    authorizer: Option<(&'a Authorizer, &'a MetadataImage)>,
}

impl Appending<'_> {
    /// Appends all owned partitions, after the earlier requests of the same connection.
    async fn all(&self, began: Nanos) {
        let turn = self.shard.produces.turn_behind(self.request.peer);
        let from = match &turn {
            Some(turn) => {
                turn.wait().await;
                0
            }
            None => match self.at_once(began) {
                None => return,
                Some(index) => index,
            },
        };
        let turn = turn.unwrap_or_else(|| self.shard.produces.take(self.request.peer));
        turn.wait().await;
        self.in_slices(from).await;
    }

    /// Appends without yielding, for at most one time slice. Returns the index of the first
    /// unprocessed partition, or `None` if all are done.
    fn at_once(&self, began: Nanos) -> Option<usize> {
        let slice = Slice::started_at(began);
        let mut rewriter = self.shard.buffers.take_rewriter();
        let (mut bytes, mut stopped) = (0, None);
        for (index, partition) in self.produce.partitions().enumerate() {
            let mut yield_now = async || {
                if slice.is_over() {
                    std::future::pending::<()>().await;
                }
            };
            if try_at_once(self.one(index, partition, &mut rewriter, &mut yield_now)).is_pending() {
                stopped = Some(index);
                break;
            }
            bytes += partition.records.map_or(0, <[u8]>::len) + PARTITION_COST_BYTES;
            if bytes >= CLOCK_CHECK_BYTES {
                bytes = 0;
                if slice.is_over() {
                    stopped = Some(index + 1);
                    break;
                }
            }
        }
        self.shard.buffers.give_back_rewriter(rewriter);
        stopped
    }

    /// Appends the partitions from index `from` on, and yields between time slices. The
    /// decompression budget limits how many requests do this concurrently.
    async fn in_slices(&self, from: usize) {
        let _decompression = self.shard.budgets.decompression.take(DECOMPRESSED_BYTES_MAX).await;
        let mut slice = Slice::begin();
        let mut rewriter = self.shard.buffers.take_rewriter();
        for (index, partition) in self.produce.partitions().enumerate().skip(from) {
            let mut yield_now = async || slice.yield_if_over().await;
            self.one(index, partition, &mut rewriter, &mut yield_now).await;
            slice.yield_if_over().await;
        }
        self.shard.buffers.give_back_rewriter(rewriter);
    }

    /// Appends the batch of one partition if this shard owns it. `yield_now` is called where the
    /// work may yield. The log does not change before the last such call, so the future may be
    /// dropped there and started again.
    async fn one(
        &self,
        index: usize,
        requested: ProducePartition<'_>,
        rewriter: &mut BatchRewriter,
        yield_now: &mut impl AsyncFnMut(),
    ) {
        let (index, is_here) = (index as u32, usize::from(self.token.shard) == self.shard.id());
        let result = match resolve(self.image, &requested) {
            Err(error) if is_here => {
                let why = |(authorizer, all): (&Authorizer, &MetadataImage)| {
                    authorizer.missing_topic_error(all, Operation::Write, requested.topic, error)
                };
                Some(ProduceResult::refused(self.authorizer.map_or(error, why), None))
            }
            Ok((topic, id)) => match self.image.owner(topic, id) {
                owner if owner == self.shard.id() => {
                    self.append(index, topic, id, requested, rewriter, yield_now).await
                }
                owner => {
                    self.others.set(self.others.get() | 1 << (owner % 64));
                    return;
                }
            },
            Err(_) => return,
        };
        if let Some(result) = result {
            self.shard.complete_produce(self.token, index, result);
        }
    }

    /// Records a rejection that affects only the batch's producer, and returns it.
    fn note_rejection(
        &self,
        id: TopicPartition,
        requested: ProducePartition<'_>,
        refused: ProduceResult,
    ) -> ProduceResult {
        let first = RecordBatch::split_first(requested.records.unwrap_or_default()).ok();
        let producer = first.and_then(|(batch, _)| batch.producer());
        if let Some((hosted, producer)) = self.shard.hosted(id).zip(producer) {
            hosted.rejections.note(Some(producer.id), refused.error);
        }
        refused
    }

    async fn append(
        &self,
        index: u32,
        topic: &TopicImage,
        id: TopicPartition,
        requested: ProducePartition<'_>,
        rewriter: &mut BatchRewriter,
        yield_now: &mut impl AsyncFnMut(),
    ) -> Option<ProduceResult> {
        let guard = match self.verifications.of(index) {
            Ok(guard) => guard,
            Err(ErrorCode::InvalidTxnState) if self.request.version >= ABORTABLE_SINCE_VERSION => {
                return Some(ProduceResult::refused(ErrorCode::TransactionAbortable, None));
            }
            Err(error) => {
                return Some(self.note_rejection(
                    id,
                    requested,
                    ProduceResult::refused(error, None),
                ));
            }
        };
        if self.shard.hosted(id).is_none() {
            return Some(ProduceResult::refused(self.shard.unavailable_error(id), None));
        }
        let (acks, version) = (Acks::from_code(self.produce.acks), self.request.version);
        let batch = match checked(topic, requested, acks, version, rewriter, yield_now).await {
            Ok(batch) => batch,
            Err(refused) => return Some(self.note_rejection(id, requested, refused)),
        };
        // The partition may have been removed while the validation yielded.
        let Some(hosted) = self.shard.hosted(id) else {
            return Some(ProduceResult::refused(self.shard.unavailable_error(id), None));
        };
        let requirement = match (acks, topic.placed(id.partition.0)) {
            (Some(acks), Some(placed)) => {
                let replication =
                    topic.replication(placed).check_leads(|| self.shard.node.is_session_expired());
                replication.and_then(|replication| {
                    AckRequirement::of(acks, topic.flushing.durability, replication)
                })
            }
            _ => Err(ErrorCode::InvalidRequiredAcks),
        };
        match requirement {
            Ok(requirement) => HostedPartition::append(
                &hosted,
                self.shard,
                batch,
                requirement,
                guard,
                self.token,
                index,
            ),
            Err(error) => {
                hosted.rejections.note(None, error);
                Some(ProduceResult::refused(error, None))
            }
        }
    }
}

/// Verifies the partitions of a transactional request with the coordinator, where that is needed
/// (KIP-890). The append reports other errors later.
async fn verify_all(
    shard: &Rc<Shard>,
    authorizer: &Authorizer,
    produce: &ProduceRequest<'_>,
    version: i16,
) -> Verifications {
    // Unknown partitions are rejected now. They may be known by the time of the append, but would
    // be unverified.
    let mut unknown = Vec::new();
    let targets: Vec<Target> = {
        let image = shard.image();
        let target = |(index, requested): (usize, ProducePartition<'_>)| {
            let resolved = resolve(&image, &requested);
            let (topic, id) = resolved.map_err(|error| unknown.push((index as u32, error))).ok()?;
            authorizer.topic(Operation::Write, &topic.name).ok()?;
            let (batch, _) = RecordBatch::split_first(requested.records?).ok()?;
            let producer = batch.producer().filter(|_| batch.is_transactional())?;
            Some(Target { index: index as u32, id, producer })
        };
        produce.partitions().enumerate().filter_map(target).collect()
    };
    let joins = version >= JOINS_SINCE_VERSION;
    let client = if joins { ClientVersion::V2 } else { ClientVersion::V1 };
    verify(shard, &produce.transactional_id().unwrap_or_default(), targets, client)
        .await
        .with_errors(&unknown)
}

/// Resolves a partition, and rejects internal topics because only the broker writes to them.
fn resolve<'i>(
    image: &'i MetadataImage,
    requested: &ProducePartition<'_>,
) -> Result<(&'i TopicImage, TopicPartition), ErrorCode> {
    match image.resolve(requested.topic, requested.partition) {
        Ok((topic, _)) if topic.is_internal() => Err(ErrorCode::InvalidTopicException),
        resolved => resolved,
    }
}
