//! Path: hot. Fetch 4-18: v7 sessions (KIP-227), v9 epochs, v12 flexible, v13 topic ids.
//!
//! Each shard reads the partitions that it owns into a `ShardPart`. The records are not copied into
//! the response: they are sent from the tail cache or the page cache, between slices of the encoded
//! response.
//!
//! A fetch that finds too little data registers with the partitions as a waiter. When a high
//! watermark advances, only the owning shard reads its partitions again.

use crate::api::authorizer::Authorizer;
use crate::api::data::fetch_reads::{
    ReadParams, defer, is_through_bucket, read_cached, read_with_disk,
};
use crate::api::data::list_offsets::READ_COMMITTED;
use crate::fetch::allowance::Allowance;
use crate::fetch::fetch_sessions::{FULL_SCAN_INTERVAL, SessionRole};
use crate::fetch::parked_fetches::ParkedState;
use crate::fetch::pending_requests::{OpenRequest, Stale, Token};
use crate::fetch::shard_part::{Entry, ShardPart};
use crate::network::request::Request;
use crate::observe::stages::Stage;
use crate::observe::topic_traffic::{Direction, Transfer};
use crate::quotas::client::{ClientQuotas, Stopwatch, spawn_for};
use crate::replication::bucket;
use crate::replication::leader_throttle;
use crate::shard::placement::RoutedImage;
use crate::shard::response::Outcome;
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::{Message, Shard};
use auth::acl::Operation;
use metadata::image::MetadataImage;
use model::ErrorCode;
use remote_storage::admission::ConsumerId;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::fetch::{FetchHead, FetchRequest, FetchResult, put_empty_response, put_response};
use wire::fetch_reference::ThroughBucket;
use wire::{ApiKey, WireError, header};

/// The maximum wait of a fetch for which the memory budget of waiting fetches had no room. Such a
/// fetch holds request memory that other requests need.
const SHORT_WAIT_MS: i32 = 500;
/// The most records in a response, which leaves room for the rest within the frame's 32-bit length.
const RECORDS_BYTES_MAX: i32 = 7 << 28;
const NO_ERROR: FetchHead<'_> = FetchHead { error: ErrorCode::None, session_id: 0, included: None };

pub(crate) async fn handle(shard: &Rc<Shard>, request: &Request) -> Result<Outcome, WireError> {
    let fetch = FetchRequest::read(request.body(), request.version)?;
    let (version, received_at) = (request.version, clock::now());
    let has_lingered = linger(shard, request, &fetch, received_at).await;
    let session = if fetch.replica_id >= 0 {
        let is_inter_broker = shard.node.is_inter_broker_listener(request.listener);
        let authorized = Authorizer::of(request, || shard.image()).follower(is_inter_broker);
        if authorized.is_err() || !shard.node.is_in_cluster() {
            let why = "a client sent a fetch with a replica ID; followers need the ClusterAction \
                 permission, and without an authorizer must use inter.broker.listener.name";
            return Ok(Outcome::Close(why.to_owned()));
        }
        request.quotas.iter().for_each(|quotas| quotas.on_replica_fetch());
        shard.fetches.replica_sessions.begin(request.peer, &fetch, request.version)
    } else {
        shard.fetches.sessions.begin(&fetch, request.version)
    };
    let session = match session {
        Ok(session) => session,
        Err(error) => {
            let mut part = shard.buffers.take_part();
            let head = FetchHead { error, ..NO_ERROR };
            let outcome = respond(shard, request, &fetch, head, None, &mut part);
            shard.buffers.recycle_parts([part]);
            return Ok(outcome);
        }
    };
    let offers_bucket =
        fetch.through_bucket != ThroughBucket::No && matches!(session, SessionRole::Replica(_));
    let upload_at =
        offers_bucket.then(|| bucket::leader::next_upload(shard, received_at)).flatten();
    loop {
        // An incremental fetch is expanded into a full request and served like one.
        let mut serving = Serving { session, received_at, upload_at, has_lingered, watcher: None };
        let payload = match session {
            SessionRole::Sessionless | SessionRole::New => None,
            SessionRole::Consumer(id) => Some(shard.buffers.encode_head(|out| {
                let may_idle = shard.fetches.sessions.put_request(out, &fetch, &shard.image());
                serving.watcher = may_idle.then_some(id);
            })),
            SessionRole::Replica(id) => Some(shard.buffers.encode_head(|out| {
                shard.fetches.replica_sessions.put_request(
                    out,
                    version,
                    id,
                    bucket::leader::paced(fetch, upload_at, received_at),
                    &shard.image(),
                    received_at,
                );
            })),
        };
        let full = payload.map(|payload| Request { payload, body_at: 0, ..request.clone() });
        let (request, fetch) = match &full {
            Some(full) => (full, FetchRequest::read(full.body(), version)?),
            None => (request, fetch),
        };
        match serve(shard, request, &fetch, serving).await {
            Some(outcome) if offers_bucket => {
                let may_upload = fetch.through_bucket == ThroughBucket::Allowed;
                return Ok(
                    Box::pin(bucket::leader::deliver(shard, request, outcome, may_upload)).await
                );
            }
            Some(outcome) => return Ok(outcome),
            None => {}
        }
    }
}

/// What a fetch keeps while its request is rebuilt from its session.
#[derive(Clone, Copy)]
struct Serving {
    session: SessionRole,
    received_at: Nanos,
    upload_at: Option<Nanos>,
    has_lingered: bool,
    /// The consumer's session that idle partitions notify of their next change, if any.
    watcher: Option<i32>,
}

impl Serving {
    fn read_params(
        self,
        request: &Request,
        token: Token,
        bytes_max: usize,
        wait: bool,
    ) -> ReadParams {
        let (consumer, session) = (ConsumerId::of(&request.peer), self.watcher);
        let (is_provisional, is_refresh) = (false, false);
        ReadParams { token, consumer, bytes_max, is_provisional, wait, is_refresh, session }
    }
}

/// Serves a Fetch request that lists its partitions explicitly. Returns `None` if its fetch session
/// has updates for partitions that the request omits, or if the upload that it has waited for is
/// due, so that the caller must rebuild the request from the session.
async fn serve(
    shard: &Rc<Shard>,
    request: &Request,
    fetch: &FetchRequest<'_>,
    serving: Serving,
) -> Option<Outcome> {
    let Serving { session, received_at, has_lingered, watcher, .. } = serving;
    let wait_ms = wait_ms(request, fetch);
    let mut deadline = received_at + Duration::from_millis(wait_ms);
    let (open, mut part) = (shard.requests.open(0), shard.buffers.take_part());
    let is_later = has_lingered || watcher.is_some();
    let (mut moved, mut woken_at) = (None, if is_later { clock::now() } else { received_at });
    let quotas = request.quotas.as_deref().filter(|_| fetch.replica_id < 0);
    let bytes_max = response_bytes_max(shard, fetch, quotas);
    let (mut stale, mut placement) = (Stale::ALL, shard.routes.version());
    loop {
        let is_due = wait_ms == 0 || clock::now() >= deadline;
        if moved.and(watcher).is_some() && !may_wait(shard, fetch, serving, open.token) {
            shard.buffers.recycle_parts([part]);
            return None;
        }
        if stale != Stale::default() {
            let _route = shard.routes.enter(Traffic::Fetch, Scope::of_fetch(request)).await;
            if placement != shard.routes.version() {
                (stale, placement) = (Stale::ALL, shard.routes.version());
            }
            let params = serving.read_params(request, open.token, bytes_max, !is_due);
            gather(shard, request, fetch, &open, params, stale, &mut part).await;
            deadline = part.shortest_wait().map_or(deadline, |it| deadline.min(clock::now() + it));
        }
        if is_due || part.is_urgent() || part.read_bytes() as i64 >= i64::from(fetch.min_bytes) {
            break;
        }
        if part.others.iter().any(|other| other.is_refreshed) {
            // Another shard's new result has too few bytes, and that shard sends no further update.
            stale = Stale::ALL;
            continue;
        }
        if !may_wait(shard, fetch, serving, open.token) {
            shard.buffers.recycle_parts([part]);
            return None;
        }
        // A long wait must keep its session from being evicted.
        let until = watcher.map_or(deadline, |_| deadline.min(clock::now() + FULL_SCAN_INTERVAL));
        let wake_up = timer::before(Some(until), open.until_moved()).await;
        woken_at = clock::now();
        if wake_up.is_none() && until == deadline {
            break;
        }
        (moved, stale) = wake_up.map_or((moved, Stale::default()), |(at, stale)| (Some(at), stale));
        while let Some(other) = open.take_part() {
            shard.buffers.recycle_parts(part.put(other));
        }
    }
    let outcome = (!bucket::leader::is_upload_due(fetch, serving.upload_at)).then(|| {
        part.trim(bytes_max);
        if quotas.is_some_and(|quotas| !quotas.admit_fetch(part.records_bytes())) {
            return throttled(shard, request, session);
        }
        note_response(shard, request, fetch, serving.has_lingered, &part);
        let outcome = respond(shard, request, fetch, NO_ERROR, Some(session), &mut part);
        record_times(shard, moved, woken_at);
        outcome
    });
    shard.buffers.recycle_parts([part]);
    outcome
}

/// Counts a response for the replication throttle, the next upload to the bucket and the fetch linger.
fn note_response(
    shard: &Shard,
    request: &Request,
    fetch: &FetchRequest<'_>,
    has_lingered: bool,
    part: &ShardPart,
) {
    leader_throttle::count(shard, fetch, part);
    if is_through_bucket(fetch) && part.is_truncated() {
        bucket::uploads::hurry(shard);
    }
    if let Some(peer) = request.peer.filter(|_| may_linger(fetch)) {
        let tail = || part.tail(fetch.isolation_level == READ_COMMITTED);
        let read = (has_lingered, fetch.partition_count);
        shard.fetches.lingers.on_response(peer, read, clock::now(), tail);
    }
}

/// Registers a fetch as waiting in its session. Returns false if the session has updates for
/// partitions that the request omits.
fn may_wait(shard: &Shard, fetch: &FetchRequest<'_>, serving: Serving, token: Token) -> bool {
    match serving.session {
        SessionRole::Replica(id) => shard.fetches.replica_sessions.may_wait(id, token),
        _ => serving.watcher.is_none() || shard.fetches.sessions.may_wait(fetch, token),
    }
}

fn wait_ms(request: &Request, fetch: &FetchRequest<'_>) -> u64 {
    let wait_max_ms = if request.may_wait { i32::MAX } else { SHORT_WAIT_MS };
    fetch.max_wait_ms.clamp(0, wait_max_ms) as u64
}

/// Records the time since the high watermark `moved`, and since the fetch last woke up.
fn record_times(shard: &Shard, moved: Option<Nanos>, woken_at: Nanos) {
    if let Some(moved) = moved {
        shard.stages().ended(Stage::FetchWakeUp, moved);
    }
    shard.node.apis.on_completed(shard.id(), ApiKey::Fetch, woken_at);
}

fn response_bytes_max(
    shard: &Shard,
    fetch: &FetchRequest<'_>,
    quotas: Option<&ClientQuotas>,
) -> usize {
    let settings = &shard.node.config.fetch;
    let configured = match is_through_bucket(fetch) {
        true => settings.explicit.response_bytes_max.unwrap_or(i32::MAX),
        false => settings.response_bytes_max,
    };
    let bytes = fetch.max_bytes.min(configured).min(RECORDS_BYTES_MAX);
    usize::try_from(bytes)
        .unwrap_or(0)
        .min(quotas.map_or(usize::MAX, ClientQuotas::fetch_bytes_max))
}

/// The response to a consumer over its quota. Its session does not note any partition as reported,
/// so the next response has everything that this one omits.
fn throttled(shard: &Shard, request: &Request, session: SessionRole) -> Outcome {
    let session_id = if let SessionRole::Consumer(id) = session { id } else { 0 };
    let mut pieces = shard.buffers.take_pieces();
    pieces.push(shard.buffers.encode_head(|out| {
        header::begin_response(out, ApiKey::Fetch, request.version, request.correlation_id);
        put_empty_response(out, request.version, session_id);
        header::finish_frame(out, 0, 0);
    }));
    Outcome::Respond(pieces)
}

/// Whether this is a consumer fetch that is willing to wait. Replica fetches never linger, because
/// producers wait for them.
fn may_linger(fetch: &FetchRequest<'_>) -> bool {
    fetch.replica_id < 0 && fetch.max_wait_ms > 0 && fetch.min_bytes > 0
}

/// Delays a consumer's fetch so that more batches accumulate, if such a delay (a linger) is due for
/// its connection. Returns whether the fetch was delayed.
async fn linger(
    shard: &Shard,
    request: &Request,
    fetch: &FetchRequest<'_>,
    received_at: Nanos,
) -> bool {
    let consumer = request.peer.filter(|_| may_linger(fetch));
    let Some(until) = consumer.and_then(|peer| shard.fetches.lingers.until(peer, received_at))
    else {
        return false;
    };
    shard.request_counts().on_linger();
    timer::sleep_until(until.min(received_at + Duration::from_millis(wait_ms(request, fetch))))
        .await;
    true
}

/// Reads the partitions of a fetch whose results are missing or outdated, on this shard and on the
/// shards that own the other partitions.
async fn gather(
    shard: &Rc<Shard>,
    request: &Request,
    fetch: &FetchRequest<'_>,
    open: &OpenRequest<'_>,
    params: ReadParams,
    stale: Stale,
    part: &mut ShardPart,
) {
    if stale.others {
        shard.buffers.recycle_parts(part.others.drain(..));
    }
    part.clear_own();
    let unfiltered = shard.image();
    // `handle` has already authorized a replica fetch, with ClusterAction.
    let authorizer = Authorizer::of(request, || Arc::clone(&unfiltered));
    let topics =
        fetch.partitions().filter(|_| fetch.replica_id < 0).map(|requested| requested.topic);
    let image =
        shard.routed(authorizer.authorized_image(Arc::clone(&unfiltered), Operation::Read, topics));
    let (mut owners, mut router) = (0u64, image.router());
    let mut partitions = fetch.partitions();
    // `enumerate` would keep the compiler from inlining the decoder.
    for index in 0.. {
        let Some(requested) = partitions.next() else { break };
        match router.route(requested.topic, requested.partition) {
            Ok((_, owner)) => owners |= 1 << (owner % 64),
            Err(error) => {
                let error = match fetch.replica_id {
                    0.. => error,
                    _ => authorizer.missing_topic_error(
                        &unfiltered,
                        Operation::Read,
                        requested.topic,
                        error,
                    ),
                };
                part.push(index, FetchResult::refused(error), 0);
            }
        }
    }
    let owner_count = owners.count_ones().max(1) as usize;
    let bytes_per_shard = params.bytes_max / owner_count;
    let round = Round { shard, request, fetch, open, image: &image };
    let is_stale = |to: usize| owners & 1 << (to % 64) != 0 && (stale.others || to == shard.id());
    let first = ReadParams { is_provisional: owner_count > 1, ..params };
    round.read(first, part, |_, to| is_stale(to).then_some(bytes_per_shard)).await;
    if let Some(limit) = part.second_limit(params.bytes_max) {
        let allowance = |part: &ShardPart, to: usize| {
            let demand = if to == shard.id() { part.demand } else { part.of(to)?.demand };
            (demand > 0).then(|| demand.min(limit.max(bytes_per_shard)))
        };
        round.read(params, part, allowance).await;
    }
}

/// One round of reads for a fetch, on the shard of its connection.
struct Round<'a> {
    shard: &'a Rc<Shard>,
    request: &'a Request,
    fetch: &'a FetchRequest<'a>,
    open: &'a OpenRequest<'a>,
    image: &'a RoutedImage,
}

impl Round<'_> {
    /// Reads on each shard for which `allowance` returns a number of bytes.
    async fn read(
        &self,
        params: ReadParams,
        part: &mut ShardPart,
        allowance: impl Fn(&ShardPart, usize) -> Option<usize>,
    ) {
        let Self { shard, request, fetch, open, image } = *self;
        let own = allowance(part, shard.id()).map(|bytes_max| ReadParams { bytes_max, ..params });
        part.demand = 0;
        let on_disk = own.filter(|own| {
            !read_cached(shard, image, fetch, *own, part) && !defer(shard, image, fetch, *own, part)
        });
        // With enough bytes, other shards must not wait: they would wake this one needlessly.
        let wait = params.wait && !part.is_enough(fetch.min_bytes);
        let mut awaited = 0usize;
        for to in (0..shard.mailbox.shards()).filter(|to| *to != shard.id()) {
            let Some(bytes_max) = allowance(part, to) else { continue };
            let mut empty = shard.buffers.take_part_to_send();
            let ReadParams { is_provisional, session, .. } = params;
            empty.allowance = Some(Allowance { bytes_max, is_provisional, wait, session });
            // A partition reports a new high watermark only to the first read.
            empty.respond_now = part.of(to).is_some_and(|first| first.respond_now);
            let (frame, image) = (request.clone(), image.clone());
            let sent = clock::now();
            let message = Message::Fetch { frame, image, token: open.token, part: empty, sent };
            shard.mailbox.send(to, message);
            awaited += 1;
        }
        if let Some(own) = on_disk {
            read_with_disk(shard, image, (request, fetch), own, part).await;
        }
        while awaited > 0 {
            let other = open.next_part().await;
            // A shard that has responded may send newer records before the last one responds.
            awaited -= usize::from(!other.is_refreshed);
            shard.buffers.recycle_parts(part.put(other));
        }
    }
}

/// Reads this shard's partitions of a fetch that another shard received, and sends the results
/// back.
pub(crate) fn read_owned(
    shard: &Rc<Shard>,
    request: Request,
    image: RoutedImage,
    token: Token,
    mut part: Box<ShardPart>,
) {
    let Allowance { bytes_max, is_provisional, wait, session } =
        part.allowance.take().expect("the sender sets an allowance");
    shard.buffers.recycle_parts(part.others.drain(..));
    part.from = shard.id();
    shard.fetches.parked.unpark(token);
    let (is_refresh, consumer) = (false, ConsumerId::of(&request.peer));
    let params =
        ReadParams { token, consumer, bytes_max, is_provisional, wait, is_refresh, session };
    let (all_cached, is_deferred, min_bytes) = {
        let _stopwatch = Stopwatch::start(request.quotas.as_deref());
        let fetch = FetchRequest::read(request.body(), request.version)
            .expect("the sending shard has read it");
        let all_cached = read_cached(shard, &image, &fetch, params, &mut part);
        let is_deferred = !all_cached && defer(shard, &image, &fetch, params, &mut part);
        (all_cached, is_deferred, fetch.min_bytes)
    };
    let to = usize::from(token.shard);
    if all_cached || is_deferred {
        let is_enough = part.is_enough(min_bytes);
        if all_cached && wait && (is_enough || part.bytes == 0) {
            let state = if is_enough { ParkedState::Due } else { ParkedState::Waiting };
            shard.fetches.parked.park(&request, image, token, bytes_max, state);
        }
        shard.mailbox.send(to, Message::Fetched { token, part });
        return;
    }
    let (shard, client) = (Rc::clone(shard), request.quotas.clone());
    let task = async move {
        let fetch = FetchRequest::read(request.body(), request.version)
            .expect("the sending shard has read it");
        read_with_disk(&shard, &image, (&request, &fetch), params, &mut part).await;
        shard.mailbox.send(to, Message::Fetched { token, part });
    };
    spawn_for(client, Box::pin(task));
}

/// Reads parked fetches again, one at a time, when their partitions advance.
pub(crate) async fn refresh_parked_fetches(shard: Rc<Shard>) {
    loop {
        let (token, at) = shard.fetches.parked.next_due().await;
        let mut part = shard.buffers.take_part();
        (part.from, part.is_refreshed) = (shard.id(), true);
        let read = shard.fetches.parked.with(token, |parked| {
            let fetch = FetchRequest::read(parked.body(), parked.version)
                .expect("it was read before it was parked");
            let bytes_max = parked.bytes_max;
            let is_provisional = bytes_max < usize::try_from(fetch.max_bytes).unwrap_or(0);
            // A refresh downloads nothing.
            let (wait, is_refresh, session, consumer) = (false, true, None, ConsumerId::default());
            let params = ReadParams {
                token,
                consumer,
                bytes_max,
                is_provisional,
                wait,
                is_refresh,
                session,
            };
            read_cached(&shard, &parked.image, &fetch, params, &mut part)
        });
        let to = usize::from(token.shard);
        match read {
            Some(true) => shard.mailbox.send(to, Message::Refreshed { token, part, at }),
            // The records are on disk, in the bucket or over the limit, or the fetch is not parked.
            Some(false) | None => {
                shard.buffers.recycle_parts([part]);
                shard.mailbox.send(to, Message::Moved { token, at });
            }
        }
    }
}

/// Returns one partition's result, with the results of the shard that read it. `number` selects those
/// (0 for this shard), and `at` is an index in them.
fn result_at(part: &ShardPart, (number, at): (u32, u32)) -> Option<(&Entry, &ShardPart)> {
    let part = match number {
        u32::MAX => return None,
        0 => part,
        other => &part.others[other as usize - 1],
    };
    Some((&part.entries[at as usize], part))
}

/// Fills `part.order`, which says for each requested partition which shard's results hold it, and
/// at which index.
fn put_in_order(part: &mut ShardPart, partitions: usize) {
    // A partition without a result is being created or deleted.
    part.order.resize(partitions, (u32::MAX, 0));
    let ShardPart { entries, others, order, .. } = part;
    let mut place = |number: usize, entries: &[Entry]| {
        for (at, entry) in entries.iter().enumerate() {
            order[entry.index as usize] = (number as u32, at as u32);
        }
    };
    place(0, entries);
    others.iter().enumerate().for_each(|(at, other)| place(at + 1, &other.entries));
}

/// Counts the errors of a response, and the bytes that a consumer gets from each topic.
fn count(
    shard: &Shard,
    image: &MetadataImage,
    fetch: &FetchRequest<'_>,
    error: ErrorCode,
    results: impl Iterator<Item = FetchResult> + Clone,
) {
    let errors = results.clone().map(|result| result.error).chain([error]);
    if errors.filter(|error| shard.node.apis.on_code(ApiKey::Fetch, error.code())).count() > 0 {
        shard.node.apis.on_failure(ApiKey::Fetch);
    }
    if fetch.replica_id < 0 {
        let transfers = fetch.partitions().zip(results).map(|(requested, result)| Transfer {
            topic: requested.topic,
            bytes: result.records_bytes,
            records: 0,
            has_failed: result.error != ErrorCode::None,
        });
        shard.traffic.on_request(image, Direction::Fetch, transfers);
    }
}

fn respond(
    shard: &Shard,
    request: &Request,
    fetch: &FetchRequest<'_>,
    head: FetchHead<'_>,
    session: Option<SessionRole>,
    part: &mut ShardPart,
) -> Outcome {
    let partitions = if head.error == ErrorCode::None { fetch.partition_count } else { 0 };
    put_in_order(part, partitions);
    let (mut cuts, mut shared_bytes) = (std::mem::take(&mut part.cuts), 0);
    let (parts, order) = (&*part, &part.order);
    let unknown = FetchResult::refused(ErrorCode::UnknownTopicOrPartition);
    let results = order
        .iter()
        .map(|place| result_at(parts, *place).map_or(unknown, |(entry, _)| entry.result));
    let aborted = |index: usize| {
        result_at(parts, order[index]).map_or(&[][..], |(entry, of)| {
            &of.aborted[entry.aborted.0 as usize..entry.aborted.1 as usize]
        })
    };
    let records_bytes: usize = results.clone().map(|result| result.records_bytes).sum();
    let (mut pieces, mut files, image) = (shard.buffers.take_pieces(), Vec::new(), shard.image());
    count(shard, &image, fetch, head.error, results.clone());
    let mut write = |head: FetchHead<'_>| {
        let encoded = shard.buffers.encode_head(|out| {
            header::begin_response(out, ApiKey::Fetch, request.version, request.correlation_id);
            let leaders = shard.node.leaders_now(request, &image);
            let cut = |at| cuts.push(at);
            put_response(out, request.version, fetch, head, results.clone(), aborted, leaders, cut);
            header::finish_frame(out, 0, records_bytes);
        });
        let is_included = |index: usize| head.included.is_none_or(|reported| reported[index]);
        let mut from = 0;
        let reported = order.iter().enumerate().filter(|(index, _)| is_included(*index));
        for ((_, place), cut) in reported.zip(cuts.iter()) {
            let Some((entry, of)) = result_at(parts, *place) else { continue };
            if entry.result.records_bytes > 0 {
                pieces.push(encoded.slice(from..*cut));
                from = *cut;
                of.append_records(entry, &mut pieces, &mut files);
                shared_bytes += if entry.is_shared { entry.result.records_bytes } else { 0 };
            }
        }
        pieces.push(encoded.slice(from..encoded.len()));
    };
    in_session(shard, (request, fetch), session, head, results.clone(), &mut write);
    part.cuts = cuts;
    Outcome::Records { pieces, files, shared_bytes }
}

/// Updates the fetch session with the results, and calls `write` once with the response's top-level
/// fields and the partitions to include.
fn in_session(
    shard: &Shard,
    (request, fetch): (&Request, &FetchRequest<'_>),
    session: Option<SessionRole>,
    mut head: FetchHead<'_>,
    results: impl ExactSizeIterator<Item = FetchResult> + Clone,
    write: &mut impl FnMut(FetchHead<'_>),
) {
    match session {
        Some(session @ (SessionRole::Consumer(id) | SessionRole::Replica(id))) => {
            let of_session = FetchHead { session_id: id, ..head };
            let reported =
                |reported: &[bool]| write(FetchHead { included: Some(reported), ..of_session });
            let has_session = match session {
                SessionRole::Replica(_) => {
                    shard.fetches.replica_sessions.filter_response(id, results.clone(), reported)
                }
                _ => shard.fetches.sessions.filter_response(fetch, results.clone(), reported),
            };
            if !has_session {
                // The session was evicted meanwhile, so the client starts a new one.
                write(head);
            }
        }
        Some(SessionRole::New) => {
            let sessions = &shard.fetches.sessions;
            head.session_id = sessions.create(fetch, request.version, results.clone());
            write(head);
        }
        Some(SessionRole::Sessionless) | None => write(head),
    }
}
