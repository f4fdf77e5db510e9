//! Path: hot. ShareFetch 1-2 (KIP-932): v2 a strict record limit (KIP-1206) and lock renewal
//! (KIP-1222).
//!
//! The broker responds soon after the acknowledgements are persisted, even if it has no records
//! yet. It ignores `min_bytes` and returns any available records.

use crate::api::authorizer::Authorizer;
use crate::api::context::Shares;
use crate::fetch::pending_requests::Stale;
use crate::network::request::Request;
use crate::observe::topic_traffic::{Direction, Transfer};
use crate::shard::response::{Outcome, read, respond};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::shard::share_sessions::{CLOSE_EPOCH, Change, Member, OPEN_EPOCH};
use crate::share_groups::acquisition::{FetchAllowance, MemberRequest, SharePartitionResult};
use auth::acl::Operation;
use metadata::features::SHARE_GROUPS;
use metadata::image::MetadataImage;
use model::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition, TopicRef};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::timer;
use share_partition::{AcknowledgeType, AcknowledgedRecords, AcquireLimits};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::messages::{
    AcknowledgementBatch, AcquiredRecords, ShareFetchPartitionResponse, ShareFetchRequest,
    ShareFetchResponse, ShareFetchTopic, ShareFetchTopicResponse, TopicIdPartitions,
};
use wire::share_fetch::put_share_fetch_response;
use wire::{ApiKey, WireError, header};

const MAX_WAIT_MS: i32 = 5 * 60 * 1000;
/// The maximum wait of a share fetch for which the memory budget of waiting fetches had no room.
/// Such a fetch holds request memory that other requests need.
const SHORT_WAIT_MS: i32 = 500;
/// After its acknowledgements are persisted, a ShareFetch waits at most this long for records, so
/// that one response can carry both. A separate response costs the client another request.
const ACKNOWLEDGED_WAIT: Duration = Duration::from_millis(5);
/// The `share_acquire_mode` that never acquires more than `max_records`.
const RECORD_LIMIT: i8 = 1;

/// The error code and message that reject a whole request.
pub(super) type Refusal = (ErrorCode, &'static str);

pub(crate) async fn handle(shard: &Rc<Shard>, request: &Request) -> Result<Outcome, WireError> {
    let body = read::<ShareFetchRequest>(request)?;
    let shares = Shares(shard);
    let lock_ms = shares.rules_of(body.group_id.as_deref().unwrap_or("")).lock_ms;
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: i32::try_from(lock_ms).unwrap_or(i32::MAX),
        ..Default::default()
    };
    let mut woken_at = clock::now();
    let outcome = match fetch(shard, request, &body, &mut woken_at).await {
        Ok(given) => put(shard, request, response, given),
        Err((error, why)) => {
            let (error_code, error_message) = (error.code(), Some(why.to_owned()));
            let refused = ShareFetchResponse { error_code, error_message, ..Default::default() };
            respond(shard, request.response_to(), &refused)
        }
    };
    shard.node.apis.on_completed(shard.id(), ApiKey::ShareFetch, woken_at);
    Ok(outcome)
}

/// Serves a ShareFetch: applies its acknowledgements, and acquires records, waiting for them if
/// necessary. Sets `woken_at` to the end of its last wait for records.
async fn fetch(
    shard: &Rc<Shard>,
    request: &Request,
    body: &ShareFetchRequest,
    woken_at: &mut Nanos,
) -> Result<Vec<SharePartitionResult>, Refusal> {
    let shares = Shares(shard);
    let authorizer = authorize_group(shares, request, body.group_id.as_deref())?;
    let member = member_of(body.group_id.as_deref(), body.member_id.as_deref())?;
    let forgotten = &body.forgotten_topics_data;
    let mut named = RequestedPartitions::read(&authorizer, shares.image(), &body.topics, forgotten);
    check_acknowledgements(body)?;
    let epoch = body.share_session_epoch;
    let mut adds = shares.image().has_peers()
        && (epoch == OPEN_EPOCH || !shard.share_sessions.has_all(&member, &named.added));
    let mut partitions = session(shares, request, &member, epoch, &named)?;
    if epoch != CLOSE_EPOCH {
        named.refuse_unreadable(&authorizer, &shares.image(), &mut partitions);
    }
    let (ends, is_renew_only) = (epoch == CLOSE_EPOCH, body.is_renew_ack);
    let wait_ms = wait_ms_of(request, body.max_wait_ms);
    let mut deadline = clock::now() + Duration::from_millis(wait_ms);
    let open = shard.requests.open(0);
    let bytes_asked = usize::try_from(body.max_bytes).unwrap_or(0);
    // Accounts for the records that were read, until the connection accounts for the response.
    let held = shard.node.fetch_memory.hold();
    let (mut acknowledged, mut moved) = (Vec::new(), partitions.clone());
    loop {
        let quotas = request.quotas.as_deref().filter(|_| !ends && !is_renew_only);
        let reserved = match quotas {
            Some(quotas) => quotas.reserve_fetch(bytes_asked).await,
            None => None,
        };
        let is_throttled = quotas.is_some() && reserved.is_none();
        let is_late = wait_ms == 0 || clock::now() >= deadline || is_throttled;
        let allowed = reserved.as_ref().map_or(bytes_asked, |reserved| reserved.bytes);
        let granted = shard.node.fetch_memory.grant(allowed);
        let (wanted, token) = (wanted_by(body), (!is_late).then_some(open.token));
        let take = FetchAllowance { wanted, bytes_max: granted.bytes(), token };
        let acknowledgements = std::mem::take(&mut named.acknowledgements);
        let mut ask = member_request(&member, &moved, acknowledgements, ends);
        ask.revalidates = std::mem::take(&mut adds);
        ask.take = (!ends && !is_renew_only && !is_throttled).then_some(take);
        let version = shard.routes.version();
        let mut given = shares.serve(ask).await;
        if granted.bytes() < allowed && given.iter().any(|one| !one.records.is_empty()) {
            shard.node.fetch_memory.on_shrunk(granted.bytes(), 2 * granted.bytes(), clock::now());
        }
        drop(granted);
        given.retain(SharePartitionResult::has_content);
        given.append(&mut named.rejected);
        let bytes = given.iter().flat_map(|one| &one.records).map(|piece| piece.len()).sum();
        held.set(bytes);
        reserved.into_iter().for_each(|reserved| reserved.settle(bytes));
        if bytes > 0 {
            shard.share_sessions.on_delivery(&member);
        }
        let has_error = given.iter().any(SharePartitionResult::is_refused);
        if bytes > 0 || has_error || is_late || ends || is_renew_only {
            return Ok(merge_results(given, acknowledged));
        }
        if !given.is_empty() {
            (acknowledged, deadline) = (given, deadline.min(clock::now() + ACKNOWLEDGED_WAIT));
        }
        let news = timer::before(Some(deadline), open.until_moved()).await;
        *woken_at = clock::now();
        let Some((_, stale)) = news else { return Ok(acknowledged) };
        moved = partitions_to_reread(shard, &partitions, stale, version).await;
    }
}

fn wait_ms_of(request: &Request, max_wait_ms: i32) -> u64 {
    max_wait_ms.clamp(0, if request.may_wait { MAX_WAIT_MS } else { SHORT_WAIT_MS }) as u64
}

fn wanted_by(request: &ShareFetchRequest) -> AcquireLimits {
    AcquireLimits {
        records_max: i64::from(request.max_records),
        is_strict: request.share_acquire_mode == RECORD_LIMIT,
        batch_records: i64::from(request.batch_size.max(1)),
        has_records: false,
    }
}

/// The partitions that a waiting share fetch must read again: those of the shards that reported an
/// update. If the assignment of partitions to shards has changed since `version`, such a shard may
/// no longer own them, so all are read.
async fn partitions_to_reread(
    shard: &Shard,
    partitions: &[TopicPartition],
    stale: Stale,
    version: u64,
) -> Vec<TopicPartition> {
    shard.routes.until_open(Traffic::Call, || Scope::Partitions(partitions.to_vec())).await;
    let stale = if version == shard.routes.version() { stale } else { Stale::ALL };
    let has_news = |id: &TopicPartition| match shard.owner_of(*id) == shard.id() {
        true => stale.own,
        false => stale.others,
    };
    partitions.iter().copied().filter(has_news).collect()
}

/// Merges earlier acknowledgement results into `given`, with one entry per partition.
fn merge_results(
    mut given: Vec<SharePartitionResult>,
    earlier: Vec<SharePartitionResult>,
) -> Vec<SharePartitionResult> {
    let mut earlier: BTreeMap<_, _> = earlier.into_iter().map(|one| (one.id, one)).collect();
    for one in &mut given {
        if let Some(before) = earlier.remove(&one.id) {
            one.acknowledged = before.acknowledged;
        }
    }
    given.extend(earlier.into_values());
    given
}

/// Validates the group ID and the member ID.
pub(super) fn member_of(group: Option<&str>, id: Option<&str>) -> Result<Member, Refusal> {
    match (group, id) {
        (Some(group), Some(id)) if !group.is_empty() && !id.is_empty() => {
            Ok(Member { group: group.to_owned(), id: id.to_owned() })
        }
        _ => Err((ErrorCode::InvalidRequest, "The group ID and the member ID must not be empty.")),
    }
}

/// Checks that share groups are enabled and that the principal has Read on the group. Returns the
/// authorizer for further checks.
pub(super) fn authorize_group(
    shares: Shares<'_>,
    request: &Request,
    group: Option<&str>,
) -> Result<Authorizer, Refusal> {
    let authorizer = shares.authorizer(request);
    let is_on = shares.image().check_feature(SHARE_GROUPS);
    let may = is_on.and(authorizer.group(Operation::Read, group.unwrap_or_default()));
    may.map(|()| authorizer).map_err(|error| (error, error.meaning()))
}

/// The partitions that a share request lists, divided into those that it adds to the share session,
/// removes from it or acknowledges, and those that are rejected.
#[derive(Default)]
pub(super) struct RequestedPartitions {
    pub(super) added: Vec<TopicPartition>,
    forgotten: Vec<TopicPartition>,
    /// The acknowledgements for each partition.
    pub(super) acknowledgements: BTreeMap<TopicPartition, Vec<AcknowledgedRecords>>,
    /// The error results for unknown or denied partitions and for invalid acknowledgements.
    pub(super) rejected: Vec<SharePartitionResult>,
}

impl RequestedPartitions {
    /// Authorizes the session's partitions again. The Read permission may have been revoked, or
    /// another principal may have opened the session.
    fn refuse_unreadable(
        &mut self,
        authorizer: &Authorizer,
        image: &MetadataImage,
        of_session: &mut Vec<TopicPartition>,
    ) {
        let mut refused =
            BTreeMap::from_iter(authorizer.remove_denied(of_session, |authorizer, id| {
                let topic = image.by_id.get(&id.topic_id);
                topic.map_or(Ok(()), |topic| authorizer.topic(Operation::Read, &topic.name))
            }));
        for named in &self.rejected {
            refused.remove(&named.id);
        }
        self.rejected.extend(
            refused.into_iter().map(|(id, error)| SharePartitionResult::nothing(id, error)),
        );
    }

    pub(super) fn read(
        authorizer: &Authorizer,
        all: Arc<MetadataImage>,
        topics: &[ShareFetchTopic],
        forgotten: &[TopicIdPartitions],
    ) -> Self {
        let mut named = Self::default();
        let ids = topics.iter().map(|topic| TopicRef::Id(topic.topic_id));
        let image = authorizer.authorized_image(Arc::clone(&all), Operation::Read, ids);
        for topic in topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let id = place(topic.topic_id, index);
                let batches = &partition.acknowledgement_batches;
                let of = TopicRef::Id(topic.topic_id);
                if let Err(error) = image.resolve(of, index) {
                    let error = authorizer.missing_topic_error(&all, Operation::Read, of, error);
                    let acknowledged = (!batches.is_empty()).then_some(error);
                    named.rejected.push(SharePartitionResult {
                        acknowledged,
                        ..SharePartitionResult::nothing(id, error)
                    });
                    continue;
                }
                named.added.push(id);
                let reported =
                    batches.iter().map(decode_acknowledgements).collect::<Option<Vec<_>>>();
                match reported {
                    Some(reported) if reported.is_empty() => {}
                    Some(reported) => drop(named.acknowledgements.insert(id, reported)),
                    None => {
                        let acknowledged = Some(ErrorCode::InvalidRequest);
                        let nothing = SharePartitionResult::nothing(id, ErrorCode::None);
                        named.rejected.push(SharePartitionResult { acknowledged, ..nothing });
                    }
                }
            }
        }
        let forgotten = forgotten
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| place(topic.topic_id, *index)));
        named.forgotten = forgotten.collect();
        named
    }
}

fn place(topic_id: TopicId, index: i32) -> TopicPartition {
    TopicPartition { topic_id, partition: PartitionIndex(index) }
}

/// Decodes an acknowledgement batch. Returns `None` for an unknown acknowledgement type.
fn decode_acknowledgements(batch: &AcknowledgementBatch) -> Option<AcknowledgedRecords> {
    let types = batch.acknowledge_types.iter().map(|code| AcknowledgeType::from_code(*code));
    let (first, last) = (Offset(batch.first_offset), Offset(batch.last_offset));
    Some(AcknowledgedRecords { first, last, types: types.collect::<Option<Vec<_>>>()? })
}

/// Applies the request to the member's session, and returns the session's partitions.
pub(super) fn session(
    shares: Shares<'_>,
    request: &Request,
    member: &Member,
    epoch: i32,
    named: &RequestedPartitions,
) -> Result<Vec<TopicPartition>, Refusal> {
    let (added, forgotten) = (&named.added, &named.forgotten);
    let change = Change { epoch, peer: request.peer, added, forgotten };
    shares.session(member, &change).map_err(|error| (error, error.meaning()))
}

/// Builds the request to the owning shards. Acknowledged partitions that are not in `partitions`
/// are included, but acquire no records.
pub(super) fn member_request(
    member: &Member,
    partitions: &[TopicPartition],
    mut acknowledgements: BTreeMap<TopicPartition, Vec<AcknowledgedRecords>>,
    ends: bool,
) -> MemberRequest {
    let mut all: Vec<_> = partitions
        .iter()
        .map(|id| (*id, acknowledgements.remove(id).unwrap_or_default()))
        .collect();
    let left = acknowledgements.keys().copied().collect();
    all.extend(acknowledgements);
    let (group, member) = (member.group.clone(), member.id.clone());
    MemberRequest {
        group,
        member,
        partitions: all,
        acknowledge_only: left,
        take: None,
        revalidates: false,
        ends,
    }
}

/// Encodes the response around the records, which are not copied.
fn put(
    shard: &Shard,
    request: &Request,
    mut response: ShareFetchResponse,
    mut given: Vec<SharePartitionResult>,
) -> Outcome {
    given.sort_by_key(|one| one.id);
    let transfers = given.iter().map(|one| Transfer {
        topic: TopicRef::Id(one.id.topic_id),
        bytes: one.records.iter().map(|piece| piece.len()).sum(),
        records: 0,
        has_failed: one.error != ErrorCode::None,
    });
    shard.traffic.on_request(&shard.image(), Direction::Fetch, transfers);
    let mut records: Vec<Vec<SharedBytes>> = Vec::with_capacity(given.len());
    for one in given {
        let acquired = one.acquired.iter().map(|acquired| AcquiredRecords {
            first_offset: acquired.first.0,
            last_offset: acquired.last.0,
            delivery_count: acquired.deliveries,
        });
        let partition = ShareFetchPartitionResponse {
            partition_index: one.id.partition.0,
            error_code: one.error.code(),
            acknowledge_error_code: one.acknowledged.unwrap_or(ErrorCode::None).code(),
            acquired_records: acquired.collect(),
            ..Default::default()
        };
        records.push(one.records);
        match response.responses.last_mut().filter(|topic| topic.topic_id == one.id.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => response.responses.push(ShareFetchTopicResponse {
                topic_id: one.id.topic_id,
                partitions: vec![partition],
            }),
        }
    }
    shard.node.apis.on_response(&response);
    let bytes = |pieces: &Vec<SharedBytes>| pieces.iter().map(|piece| piece.len()).sum::<usize>();
    let records_bytes = records.iter().map(bytes).sum();
    let (version, mut cuts) = (request.version, Vec::with_capacity(records.len()));
    let head = shard.buffers.encode_head(|out| {
        header::begin_response(out, ApiKey::ShareFetch, version, request.correlation_id);
        let sizes = records.iter().map(bytes);
        put_share_fetch_response(out, version, &response, sizes, |at| cuts.push(at));
        header::finish_frame(out, 0, records_bytes);
    });
    let (mut pieces, mut from) = (shard.buffers.take_pieces(), 0);
    for (cut, records) in cuts.into_iter().zip(records).filter(|(_, records)| !records.is_empty()) {
        pieces.push(head.slice(from..cut));
        pieces.extend(records);
        from = cut;
    }
    pieces.push(head.slice(from..head.len()));
    Outcome::Respond(pieces)
}

fn check_acknowledgements(body: &ShareFetchRequest) -> Result<(), Refusal> {
    let mut partitions = body.topics.iter().flat_map(|topic| &topic.partitions);
    let has_acknowledgements =
        partitions.any(|partition| !partition.acknowledgement_batches.is_empty());
    if body.share_session_epoch == OPEN_EPOCH && has_acknowledgements {
        let why = "A request that opens a share session must not contain acknowledgements.";
        return Err((ErrorCode::InvalidRequest, why));
    }
    Ok(())
}
