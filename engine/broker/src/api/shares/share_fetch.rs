//! Path: hot. ShareFetch 1-2 (KIP-932): v2 a strict limit of records (KIP-1206), and locks that are renewed (KIP-1222).
//!
//! What was acknowledged is answered soon after it is safe, also if there are no records yet. `min_bytes` is not waited for:
//! a member gets what there is.

use crate::api::authorizer::Authorizer;
use crate::api::context::Shares;
use crate::fetch::pending_requests::Stale;
use crate::network::request::Request;
use crate::observe::topic_traffic::{Direction, Transfer};
use crate::shard::response::{Outcome, read, respond};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::shard::share_sessions::{Change, ENDS, Member, OPENS};
use crate::share_groups::acquisition::{Ask, Given, Take};
use auth::acl::Operation;
use metadata::features::SHARE_GROUPS;
use metadata::image::MetadataImage;
use model::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition, TopicRef};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::timer;
use share_partition::{AcknowledgeType, AcknowledgedRecords, Wanted};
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
/// As long as a fetch waits for which there is no memory to wait in: it keeps others from theirs.
const SHORT_WAIT_MS: i32 = 500;
/// Acknowledgements that are safe wait so long for records to go with: an answer of their own costs a request more.
const ACKNOWLEDGED_WAIT: Duration = Duration::from_millis(5);
/// `share_acquire_mode`: never more records than asked for.
const RECORD_LIMIT: i8 = 1;

/// Why a whole request is refused.
pub(super) type Refusal = (ErrorCode, &'static str);

pub(crate) async fn handle(shard: &Rc<Shard>, request: &Request) -> Result<Outcome, WireError> {
    let asked = read::<ShareFetchRequest>(request)?;
    let shares = Shares(shard);
    let lock_ms = shares.rules_of(asked.group_id.as_deref().unwrap_or("")).lock_ms;
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: i32::try_from(lock_ms).unwrap_or(i32::MAX),
        ..Default::default()
    };
    let mut woken_at = clock::now();
    let outcome = match fetch(shard, request, &asked, &mut woken_at).await {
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

/// Sets `woken_at` to the end of its last wait for records.
async fn fetch(
    shard: &Rc<Shard>,
    request: &Request,
    asked: &ShareFetchRequest,
    woken_at: &mut Nanos,
) -> Result<Vec<Given>, Refusal> {
    let shares = Shares(shard);
    let authorizer = reads_group(shares, request, asked.group_id.as_deref())?;
    let member = member_of(asked.group_id.as_deref(), asked.member_id.as_deref())?;
    let forgotten = &asked.forgotten_topics_data;
    let mut named = Named::read(&authorizer, shares.image(), &asked.topics, forgotten);
    let mut partitions = asked.topics.iter().flat_map(|topic| &topic.partitions);
    let says = partitions.any(|partition| !partition.acknowledgement_batches.is_empty());
    if asked.share_session_epoch == OPENS && says {
        let why = "A request that opens a share session must not contain acknowledgements.";
        return Err((ErrorCode::InvalidRequest, why));
    }
    let epoch = asked.share_session_epoch;
    let mut adds = shares.image().has_peers()
        && (epoch == OPENS || !shard.share_sessions.has_all(&member, &named.added));
    let mut partitions = session(shares, request, &member, epoch, &named)?;
    if epoch != ENDS {
        named.refuse_unreadable(&authorizer, &shares.image(), &mut partitions);
    }
    let (ends, only_says) = (epoch == ENDS, asked.is_renew_ack);
    let wait_ms = wait_ms_of(request, asked.max_wait_ms);
    let mut deadline = clock::now() + Duration::from_millis(wait_ms);
    let open = shard.requests.open(0);
    let bytes_asked = usize::try_from(asked.max_bytes).unwrap_or(0);
    // Of what was read; from the answer on it is the connection's.
    let held = shard.node.fetch_memory.hold();
    let (mut acknowledged, mut moved) = (Vec::new(), partitions.clone());
    loop {
        let quotas = request.quotas.as_deref().filter(|_| !ends && !only_says);
        let reserved = match quotas {
            Some(quotas) => quotas.reserve_fetch(bytes_asked).await,
            None => None,
        };
        let is_throttled = quotas.is_some() && reserved.is_none();
        let is_late = wait_ms == 0 || clock::now() >= deadline || is_throttled;
        let allowed = reserved.as_ref().map_or(bytes_asked, |reserved| reserved.bytes);
        let granted = shard.node.fetch_memory.grant(allowed);
        let (wanted, token) = (wanted_by(asked), (!is_late).then_some(open.token));
        let take = Take { wanted, bytes_max: granted.bytes(), token };
        let said = std::mem::take(&mut named.said);
        let mut ask = ask_of(&member, &moved, said, ends);
        ask.adds = std::mem::take(&mut adds);
        ask.take = (!ends && !only_says && !is_throttled).then_some(take);
        let version = shard.routes.version();
        let mut given = shares.ask(ask).await;
        drop(granted);
        given.retain(Given::is_news);
        given.append(&mut named.unknown);
        let bytes = given.iter().flat_map(|one| &one.records).map(|piece| piece.len()).sum();
        held.set(bytes);
        reserved.into_iter().for_each(|reserved| reserved.settle(bytes));
        if bytes > 0 {
            shard.share_sessions.on_delivery(&member);
        }
        if bytes > 0 || given.iter().any(Given::is_refused) || is_late || ends || only_says {
            return Ok(joined(given, acknowledged));
        }
        if !given.is_empty() {
            (acknowledged, deadline) = (given, deadline.min(clock::now() + ACKNOWLEDGED_WAIT));
        }
        let news = timer::before(Some(deadline), open.until_moved()).await;
        *woken_at = clock::now();
        let Some((_, stale)) = news else { return Ok(acknowledged) };
        moved = with_news(shard, &partitions, stale, version).await;
    }
}

fn wait_ms_of(request: &Request, max_wait_ms: i32) -> u64 {
    max_wait_ms.clamp(0, if request.may_wait { MAX_WAIT_MS } else { SHORT_WAIT_MS }) as u64
}

fn wanted_by(asked: &ShareFetchRequest) -> Wanted {
    Wanted {
        records_max: i64::from(asked.max_records),
        is_strict: asked.share_acquire_mode == RECORD_LIMIT,
        batch_records: i64::from(asked.batch_size.max(1)),
    }
}

/// The partitions to ask again. If the placement has changed since `version`, the shard that
/// reported news may no longer own them, so all are asked.
async fn with_news(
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

/// Each partition once, with what became of its acknowledgements earlier.
fn joined(mut given: Vec<Given>, earlier: Vec<Given>) -> Vec<Given> {
    let mut earlier: BTreeMap<_, _> = earlier.into_iter().map(|one| (one.id, one)).collect();
    for one in &mut given {
        if let Some(before) = earlier.remove(&one.id) {
            one.acknowledged = before.acknowledged;
        }
    }
    given.extend(earlier.into_values());
    given
}

/// Who asks.
pub(super) fn member_of(group: Option<&str>, id: Option<&str>) -> Result<Member, Refusal> {
    match (group, id) {
        (Some(group), Some(id)) if !group.is_empty() && !id.is_empty() => {
            Ok(Member { group: group.to_owned(), id: id.to_owned() })
        }
        _ => Err((ErrorCode::InvalidRequest, "The group ID and the member ID must not be empty.")),
    }
}

/// What a member may do, which must be allowed to read with its group.
pub(super) fn reads_group(
    shares: Shares<'_>,
    request: &Request,
    group: Option<&str>,
) -> Result<Authorizer, Refusal> {
    let authorizer = shares.authorizer(request);
    let is_on = shares.image().check_feature(SHARE_GROUPS);
    let may = is_on.and(authorizer.group(Operation::Read, group.unwrap_or_default()));
    may.map(|()| authorizer).map_err(|error| (error, error.meaning()))
}

/// The partitions that a request names.
#[derive(Default)]
pub(super) struct Named {
    pub(super) added: Vec<TopicPartition>,
    forgotten: Vec<TopicPartition>,
    /// What is said of their records.
    pub(super) said: BTreeMap<TopicPartition, Vec<AcknowledgedRecords>>,
    /// Those that there are not, and acknowledgements that cannot be read.
    pub(super) unknown: Vec<Given>,
}

impl Named {
    /// A session outlasts the right to read what is in it, and may be somebody else's.
    fn refuse_unreadable(
        &mut self,
        authorizer: &Authorizer,
        image: &MetadataImage,
        of_session: &mut Vec<TopicPartition>,
    ) {
        let mut refused = BTreeMap::from_iter(authorizer.take_out(of_session, |authorizer, id| {
            let topic = image.by_id.get(&id.topic_id);
            topic.map_or(Ok(()), |topic| authorizer.topic(Operation::Read, &topic.name))
        }));
        for named in &self.unknown {
            refused.remove(&named.id);
        }
        self.unknown.extend(refused.into_iter().map(|(id, error)| Given::nothing(id, error)));
    }

    pub(super) fn read(
        authorizer: &Authorizer,
        all: Arc<MetadataImage>,
        topics: &[ShareFetchTopic],
        forgotten: &[TopicIdPartitions],
    ) -> Self {
        let mut named = Self::default();
        let ids = topics.iter().map(|topic| TopicRef::Id(topic.topic_id));
        let image = authorizer.seen(Arc::clone(&all), Operation::Read, ids);
        for topic in topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let id = place(topic.topic_id, index);
                let batches = &partition.acknowledgement_batches;
                let of = TopicRef::Id(topic.topic_id);
                if let Err(error) = image.resolve(of, index) {
                    let error = authorizer.why_unseen(&all, Operation::Read, of, error);
                    let acknowledged = (!batches.is_empty()).then_some(error);
                    named.unknown.push(Given { acknowledged, ..Given::nothing(id, error) });
                    continue;
                }
                named.added.push(id);
                let said = batches.iter().map(said_by).collect::<Option<Vec<_>>>();
                match said {
                    Some(said) if said.is_empty() => {}
                    Some(said) => drop(named.said.insert(id, said)),
                    None => {
                        let acknowledged = Some(ErrorCode::InvalidRequest);
                        let nothing = Given::nothing(id, ErrorCode::None);
                        named.unknown.push(Given { acknowledged, ..nothing });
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

/// `None`: it says something that there is not.
fn said_by(batch: &AcknowledgementBatch) -> Option<AcknowledgedRecords> {
    let types = batch.acknowledge_types.iter().map(|code| AcknowledgeType::from_code(*code));
    let (first, last) = (Offset(batch.first_offset), Offset(batch.last_offset));
    Some(AcknowledgedRecords { first, last, types: types.collect::<Option<Vec<_>>>()? })
}

/// The partitions of the member's session.
pub(super) fn session(
    shares: Shares<'_>,
    request: &Request,
    member: &Member,
    epoch: i32,
    named: &Named,
) -> Result<Vec<TopicPartition>, Refusal> {
    let (added, forgotten) = (&named.added, &named.forgotten);
    let change = Change { epoch, peer: request.peer, added, forgotten };
    shares.session(member, &change).map_err(|error| (error, error.meaning()))
}

/// What to ask of a session's partitions; of those that it forgets what is said of them alone.
pub(super) fn ask_of(
    member: &Member,
    partitions: &[TopicPartition],
    mut said: BTreeMap<TopicPartition, Vec<AcknowledgedRecords>>,
    ends: bool,
) -> Ask {
    let mut all: Vec<_> =
        partitions.iter().map(|id| (*id, said.remove(id).unwrap_or_default())).collect();
    let left = said.keys().copied().collect();
    all.extend(said);
    let (group, member) = (member.group.clone(), member.id.clone());
    Ask { group, member, partitions: all, left, take: None, adds: false, ends }
}

/// The response around the records, which stay where they are.
fn put(
    shard: &Shard,
    request: &Request,
    mut response: ShareFetchResponse,
    mut given: Vec<Given>,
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
    let beside = records.iter().map(bytes).sum();
    let (version, mut cuts) = (request.version, Vec::with_capacity(records.len()));
    let head = shard.encode_head(|out| {
        header::begin_response(out, ApiKey::ShareFetch, version, request.correlation_id);
        let sizes = records.iter().map(bytes);
        put_share_fetch_response(out, version, &response, sizes, |at| cuts.push(at));
        header::finish_frame(out, 0, beside);
    });
    let (mut pieces, mut from) = (shard.take_pieces(), 0);
    for (cut, records) in cuts.into_iter().zip(records).filter(|(_, records)| !records.is_empty()) {
        pieces.push(head.slice(from..cut));
        pieces.extend(records);
        from = cut;
    }
    pieces.push(head.slice(from..head.len()));
    Outcome::Respond(pieces)
}
