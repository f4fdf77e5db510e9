//! One client connection: reads request frames and writes responses in request order.
//!
//! Requests start in the order of arrival, which preserves the order of appends. At most
//! `IN_FLIGHT_MAX` are in flight. None starts while the client leaves many response bytes unread,
//! so backpressure reaches its socket.

use crate::network::fetch_memory::HeldFetch;
use crate::network::handoff::ClientConnection;
use crate::network::memory::HeldResponse;
use crate::network::request::{Request, RequestPrincipal};
use crate::network::shared_budget::HeldBytes;
use crate::observe::stages::Stage;
use crate::server::close_reason::CloseReason;
use crate::server::logins;
use crate::server::revocation::Access;
use crate::server::steering::{Steering, fetch_session_of};
use crate::server::throttling::{Charge, Throttling};
use crate::shard::response::Outcome;
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::share_groups::acquisition;
use config::logging::warning_of;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::page_cache::FileRange;
use runtime::receive_buffer::ReceiveBuffer;
use runtime::socket::{Socket, was_interrupted};
use runtime::{Slice, timer};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use transport::authenticator::{Login, Turn};
use transport::{Protocol, Stream};
use wire::ApiKey;
use wire::frame::PREFIX_BYTES;
use wire::header::RequestHeader;

const IN_FLIGHT_MAX: usize = 32;
/// A client is looked after so often while its request waits.
const PEER_LOOK: Duration = Duration::from_secs(1);
/// A request waits this long for the earlier responses, so that its connection can change shards.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// After that wait has timed out, no request waits for this long.
const DRAIN_BACKOFF: Duration = Duration::from_secs(30);
/// While answers of so many bytes are not sent, nothing more of a connection begins.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;
/// A request of an API with small ones that is larger than this is not read beside others.
const LARGE_CONTROL_BYTES: usize = 64 * 1024;
/// A large request of which nothing comes for so long keeps no memory from others.
const LARGE_STALLS_MAX: Duration = Duration::from_secs(30);
/// While others wait for its memory a large request is to come with so many bytes a second at least, looked at each
/// `LARGE_LOOK`.
const LARGE_RATE_MIN: u64 = 256 * 1024;
const LARGE_LOOK: Duration = Duration::from_secs(4);
/// Responses sent together hold at most about this many pieces.
const SEND_PIECES_MAX: usize = 256;

/// A request in progress. Its allocation is reused for later requests.
struct InFlight<F> {
    future: Pin<Box<Option<F>>>,
    outcome: Option<Outcome>,
    /// Of its answer.
    bytes: usize,
    key: ApiKey,
    request: Option<HeldBytes>,
    charge: Option<Charge>,
}

struct Pipeline<F> {
    waiting: RefCell<VecDeque<InFlight<F>>>,
    spare: RefCell<Vec<Pin<Box<Option<F>>>>>,
    changed: Notify,
    /// Bytes of answers to fetches that are made and not sent.
    unsent_fetched: HeldFetch,
    /// The same of all other answers; whoever looks after connections knows it as well.
    unsent: Rc<HeldResponse>,
    /// Fetches begun whose answers are not sent. One at a time: what many would read at once nobody may
    /// ever take.
    fetches: Cell<usize>,
    /// The same of joins and syncs of groups, which wait for other members.
    joins: Cell<usize>,
    /// The same of all others but produces. Another one begins beside them only while nothing large is made.
    others: Cell<usize>,
    /// Answers are on their way. A client that does not read them keeps them there.
    is_sending: Cell<bool>,
    /// An answer was sent since it was last asked.
    has_sent: Cell<bool>,
    throttling: Throttling,
}

/// Serves a connection until either side ends it, or it is to go on at another shard: then says where. `start` is what begins
/// its requests.
pub(crate) async fn serve<F: Future<Output = Outcome>>(
    shard: &Rc<Shard>,
    stream: &Stream,
    ClientConnection { listener, login, unread, number, muted_until, .. }: ClientConnection,
    unsent: Rc<HeldResponse>,
    access: &Access,
    start: impl Fn(Rc<Shard>, ApiKey, Request) -> F,
) -> Option<(usize, ClientConnection)> {
    let pipeline = Pipeline::new(shard, unsent, muted_until);
    access.on_login(shard, &login, stream.socket());
    let mut buffer = ReceiveBuffer::with(&unread, &mut shard.receive_pool.borrow_mut());
    let steering = Steering::new(number, !unread.is_empty());
    drop(unread);
    // Of a connection that was reset the kernel does not know it any more.
    let peer = stream.socket().peer_address();
    let mut reading = Reading {
        shard,
        listener,
        stream,
        asker: asker_of(shard, listener, &login),
        steering,
        may_drain_at: Nanos::default(),
        leaves: None,
        login,
        access,
        peer,
        pipeline: &pipeline,
        start: &start,
        large: None,
        silent_since: None,
        slice: Slice::begin(),
    };
    let ended = {
        let mut read = pin!(reading.all(&mut buffer));
        let mut respond = pin!(respond(shard, stream, &pipeline));
        // Neither side is cancelled by the other: when one ends the socket is shut down, which
        // completes what the other has in flight.
        poll_fn(|cx| {
            let (reads, responds) = (read.as_mut().poll(cx), respond.as_mut().poll(cx));
            let polled = if reads.is_ready() { reads } else { responds };
            if pipeline.is_sending.get() || shard.places_are_taken() {
                pipeline.go_on(cx);
            }
            polled
        })
        .await
    };
    end_sessions(shard, peer);
    pipeline.until_appended().await;
    // A failed authentication has its own log line.
    let ended = if reading.login.has_failed() { Ok(()) } else { ended };
    let leaves = reading.leaves.map(|(to, frame, fetch_session)| {
        let unread = [&frame, buffer.bytes()].concat();
        let (login, number) = (reading.login, reading.steering.number);
        let muted_until = pipeline.throttling.muted_until();
        (to, ClientConnection { listener, login, unread, number, fetch_session, muted_until })
    });
    buffer.retire(&mut shard.receive_pool.borrow_mut());
    if let Err(why) = ended {
        log_closed(peer, &why);
    }
    leaves
}

fn log_closed(peer: Option<SocketAddr>, why: &CloseReason) {
    let name = peer.map_or_else(|| "?".to_owned(), |peer| peer.to_string());
    warning_of!(peer, "Closed a connection.", peer = name, reason = why);
}

fn end_sessions(shard: &Rc<Shard>, peer: Option<SocketAddr>) {
    let Some(peer) = peer else { return };
    acquisition::on_closed(shard, peer);
    shard.replica_sessions.end(peer);
    shard.lingers.end(peer);
}

/// The read half of a connection, which authenticates the client and starts its requests.
struct Reading<'a, F, S> {
    shard: &'a Rc<Shard>,
    listener: u16,
    stream: &'a Stream,
    login: Login,
    access: &'a Access,
    asker: Option<Arc<RequestPrincipal>>,
    peer: Option<SocketAddr>,
    pipeline: &'a Pipeline<F>,
    start: &'a S,
    steering: Steering,
    may_drain_at: Nanos,
    /// Where it is to go on, with which frame, and with which fetch session.
    leaves: Option<(usize, SharedBytes, i32)>,
    /// The request that is being received, if it does not fit a receive chunk.
    large: Option<Large>,
    silent_since: Option<Nanos>,
    slice: Slice,
}

impl<F, S> Reading<'_, F, S>
where
    F: Future<Output = Outcome>,
    S: Fn(Rc<Shard>, ApiKey, Request) -> F,
{
    async fn all(&mut self, buffer: &mut ReceiveBuffer) -> Result<(), CloseReason> {
        while let Some(wanted) = self.begin_whole(buffer).await? {
            if self.login.deadline().is_some_and(|at| clock::now() >= at) {
                return Err(CloseReason::NotAuthenticatedInTime);
            }
            if wanted > self.shard.node.config.receive_chunk_bytes && self.large.is_none() {
                let held = self.shard.request_memory.take_to_receive(wanted).await;
                self.large = Some(Large::begin(held, buffer.bytes().len()));
            }
            buffer.make_room(wanted, &mut self.shard.receive_pool.borrow_mut());
            match self.receive(buffer, wanted).await? {
                Ok(0) => break,
                Ok(bytes) => self.on_bytes(bytes, wanted)?,
                // Silent for a while: a chunk that once held a large request is not kept for the next one.
                Err(error) if was_interrupted(&error) => {
                    if self.on_silence(buffer, wanted).await? {
                        // As in Kafka: who wants to go on connects again.
                        break;
                    }
                }
                // A peer that resets is gone like one that closes.
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Begins the requests that are there whole. Returns how many bytes the next one takes, 0 if nothing of it is
    /// there; `None`: the client has gone, or the connection leaves.
    async fn begin_whole(
        &mut self,
        buffer: &mut ReceiveBuffer,
    ) -> Result<Option<usize>, CloseReason> {
        let (shard, socket, pipeline) = (self.shard, &**self.stream.socket(), self.pipeline);
        let bytes_max = shard.node.config.request_bytes_max as usize;
        while let Some(total) =
            self.login.frame_bytes(buffer.bytes(), bytes_max).map_err(CloseReason::Malformed)?
        {
            if !self.until_allowed().await {
                return Ok(None);
            }
            if buffer.bytes().len() < total {
                return Ok(Some(total));
            }
            let frame = buffer.take(total);
            let payload = frame.slice(PREFIX_BYTES..total);
            if !self.passes(&payload).await? {
                self.large = None;
                if !until_room(shard, socket, pipeline, ApiKey::SaslAuthenticate, false).await? {
                    return Ok(None);
                }
                self.slice.rest().await;
                continue;
            }
            let (key, mut request) = self.parse(payload)?;
            if let Some(to) = self.better_shard(key, &request).await {
                self.leaves = Some((to, frame, fetch_session_of(key, &request)));
                return Ok(None);
            }
            drop(frame);
            // The response that it has waited for may have started a throttle time.
            let has_room = until_room(shard, socket, pipeline, key, self.large.is_some()).await?;
            if !has_room || !self.until_allowed().await {
                return Ok(None);
            }
            let held = match self.large.take() {
                Some(large) => large.held,
                None => {
                    let taking = shard.request_memory.take(key, total);
                    let Some(held) = while_connected(socket, taking).await else {
                        return Ok(None);
                    };
                    held
                }
            };
            let to_wait = is_fetch(key).then(|| shard.request_memory.take_to_wait(total)).flatten();
            request.may_wait = to_wait.is_some();
            if !shard.mailbox.has_room() {
                shard.mailbox.until_room().await;
            }
            // What names very much has a turn of its own: it is read, and its answer made, in one go.
            let place = match key {
                ApiKey::Produce => {
                    // Requests that waited at the gate together could resume in any order.
                    shard.routes.until_open(Traffic::Produce, || Scope::of_produce(&request)).await;
                    None
                }
                ApiKey::Fetch | ApiKey::ShareFetch => None,
                _ if total <= LARGE_CONTROL_BYTES => None,
                _ => match while_connected(socket, shard.large_answers.take(1)).await {
                    None => return Ok(None),
                    place => place,
                },
            };
            if place.is_some() {
                timer::next_turn().await;
            }
            self.start_request(key, request, held, to_wait).await;
            drop(place);
            // Whoever sends many requests at once does not keep the shard from others.
            self.slice.rest().await;
        }
        Ok(Some(0))
    }

    async fn start_request(
        &self,
        key: ApiKey,
        request: Request,
        held: HeldBytes,
        to_wait: Option<HeldBytes>,
    ) {
        let charge = self.pipeline.throttling.begin(key, &request);
        // The future has kilobytes, so it is created in its final place.
        let mut future = self.pipeline.take_place();
        future.as_mut().set(Some((self.start)(Rc::clone(self.shard), key, request)));
        let request = Some(held);
        let in_flight = InFlight { future, outcome: None, bytes: 0, key, request, charge };
        begin(self.pipeline, in_flight, to_wait).await;
    }

    /// Waits for the end of the throttle time. Returns false if the connection is to end.
    async fn until_allowed(&self) -> bool {
        let throttling = &self.pipeline.throttling;
        // A large request holds memory that others need, so the request after it waits instead.
        let waits = self.large.is_none() && throttling.muted_until().is_some();
        let idle_max =
            || self.shard.node.config.listener_limits[usize::from(self.listener)].idle_max;
        (!waits || throttling.until_unmuted(self.stream.socket(), &self.login, idle_max()).await)
            && !self.access.is_revoked()
    }

    /// Whether a frame is a request as any other. What belongs to a login is answered here, and nothing of its connection goes
    /// on meanwhile.
    ///
    /// # Errors
    /// Nobody has logged in.
    async fn passes(&mut self, payload: &SharedBytes) -> Result<bool, CloseReason> {
        if let Some(pause) = self.login.pause_before(payload) {
            pause.await;
        }
        let image = self.shard.image();
        let credential = |hash, user: &str| image.secured.credential(hash, user).cloned();
        let turn = self.login.on_frame(payload, credential);
        logins::record(self.shard, (self.listener, self.peer), &self.login, payload, &turn);
        match turn.map_err(CloseReason::Admission)? {
            Turn::Passes => return Ok(true),
            Turn::Answered(frame) => {
                self.asker = asker_of(self.shard, self.listener, &self.login);
                self.access.on_login(self.shard, &self.login, self.stream.socket());
                self.pipeline.answer(frame);
            }
            Turn::Refused(frame, why) => {
                let listener_security =
                    &self.shard.node.config.listener_security[usize::from(self.listener)];
                timer::sleep(listener_security.refuses_after).await;
                self.pipeline.answer(frame);
                self.pipeline.push(Outcome::Close(format!("authentication failed: {why}")));
                // The side that answers ends the connection.
                std::future::pending::<()>().await;
            }
        }
        Ok(false)
    }

    /// The shard that is to begin this request, and all behind it, if that is another one.
    async fn better_shard(&mut self, key: ApiKey, request: &Request) -> Option<usize> {
        let (to, pipeline) = (self.steering.better_shard(self.shard, key, request)?, self.pipeline);
        let may_drain = self.large.is_none() && clock::now() >= self.may_drain_at;
        if matches!(key, ApiKey::Produce | ApiKey::Fetch) && may_drain {
            // A client that pipelines its requests is never idle by itself.
            let idle = pipeline.changed.until(|| pipeline.is_idle().then_some(()));
            if timer::before(Some(clock::now() + DRAIN_MAX), idle).await.is_none() {
                self.may_drain_at = clock::now() + DRAIN_BACKOFF;
            }
        }
        // Else answers would be lost, or memory uncounted. Perhaps with the next one.
        Some(to).filter(|_| self.pipeline.is_idle() && self.large.is_none())
    }

    fn parse(&self, payload: SharedBytes) -> Result<(ApiKey, Request), CloseReason> {
        let (key, header, body) = RequestHeader::read(&payload).map_err(CloseReason::Malformed)?;
        let client_id = header.client_id.unwrap_or_default();
        let request = Request {
            quotas: self.pipeline.throttling.quotas_of(&self.login, client_id),
            version: header.version,
            correlation_id: header.correlation_id,
            body_at: (payload.len() - body.rest().len()) as u32,
            payload,
            peer: self.peer,
            asker: self.asker.clone(),
            listener: self.listener,
            may_wait: true,
        };
        Ok((key, request))
    }

    /// Waits for bytes.
    ///
    /// # Errors
    /// A large request comes too slowly.
    async fn receive(
        &mut self,
        buffer: &mut ReceiveBuffer,
        wanted: usize,
    ) -> Result<io::Result<usize>, CloseReason> {
        let mut receive = pin!(self.stream.receive(buffer, wanted));
        loop {
            let look_at = self.large.as_ref().map(|_| clock::now() + LARGE_LOOK);
            if let Some(received) = timer::before(look_at, receive.as_mut()).await {
                return Ok(received);
            }
            if let Err(why) = self.check_pace(wanted) {
                self.stream.shutdown();
                let _ = receive.await;
                return Err(why);
            }
        }
    }

    fn on_bytes(&mut self, bytes: usize, wanted: usize) -> Result<(), CloseReason> {
        self.silent_since = None;
        self.slice = Slice::begin();
        if let Some(large) = &mut self.large {
            large.on_bytes(bytes);
        }
        self.check_pace(wanted)
    }

    /// Whether a large request comes as fast as is expected of it.
    fn check_pace(&mut self, wanted: usize) -> Result<(), CloseReason> {
        match self.large.as_mut().and_then(|large| large.is_too_slow(self.shard)) {
            Some(why) => Err(CloseReason::SlowRequest(format!(
                "a request of {wanted} bytes arrived too slowly: {why}"
            ))),
            None => Ok(()),
        }
    }

    /// Nothing came for a while. True: the connection is idle, and ends.
    async fn on_silence(
        &mut self,
        buffer: &mut ReceiveBuffer,
        wanted: usize,
    ) -> Result<bool, CloseReason> {
        self.check_pace(wanted)?;
        let idle_max = self.shard.node.config.listener_limits[usize::from(self.listener)].idle_max;
        let idle_until = *self.silent_since.get_or_insert(clock::now()) + idle_max;
        let idle_until = self.login.deadline().map_or(idle_until, |at| at.min(idle_until));
        let is_idle = if buffer.bytes().is_empty() {
            buffer.rest(&mut self.shard.receive_pool.borrow_mut());
            self.stream.rest();
            let until_readable = self.stream.socket().until_readable();
            let readable = timer::before(Some(idle_until), until_readable).await;
            self.stream.wake();
            buffer.wake(&mut self.shard.receive_pool.borrow_mut());
            readable.is_none()
        } else {
            clock::now() >= idle_until
        };
        let is_answering =
            !self.pipeline.waiting.borrow().is_empty() || self.pipeline.unsent_bytes() > 0;
        // What was sent meanwhile counts as well.
        if self.pipeline.has_sent.replace(false) || is_answering {
            self.silent_since = None;
            return Ok(false);
        }
        Ok(is_idle)
    }
}

/// Who asks by a connection, where somebody has to know.
fn asker_of(shard: &Shard, listener: u16, login: &Login) -> Option<Arc<RequestPrincipal>> {
    let config = &shard.node.config;
    let is_plain = config.listener_security[usize::from(listener)].protocol == Protocol::Plaintext;
    let (who, guard) = (Arc::clone(login.who()), config.guard.clone());
    let counts = Arc::clone(&shard.node.security);
    (guard.is_some() || !is_plain || config.audit_log.is_some())
        .then(|| Arc::new(RequestPrincipal { who, guard, counts }))
}

/// Waits until a request may begin. False: its client has gone meanwhile.
async fn until_room<F>(
    shard: &Shard,
    socket: &Socket,
    pipeline: &Pipeline<F>,
    key: ApiKey,
    is_large: bool,
) -> Result<bool, CloseReason> {
    let until = clock::now() + LARGE_STALLS_MAX;
    // Looked at again also unasked: what others of the shard have taken tells nobody when it is given back.
    while pipeline.is_full(shard, key) {
        let room = pipeline.changed.until(|| (!pipeline.is_full(shard, key)).then_some(()));
        if timer::before(Some(clock::now() + PEER_LOOK), room).await.is_some() {
            break;
        }
        if socket.has_hung_up() {
            return Ok(false);
        }
        if is_large && clock::now() >= until {
            return Err(CloseReason::BlockedRequest(LARGE_STALLS_MAX));
        }
    }
    Ok(true)
}

/// What this gives, unless the client goes before.
async fn while_connected<T>(socket: &Socket, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    // Nearly always it is there at once.
    let at_once = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
    if let Poll::Ready(done) = at_once {
        return Some(done);
    }
    loop {
        let look_at = Some(clock::now() + PEER_LOOK);
        if let Some(done) = timer::before(look_at, future.as_mut()).await {
            return Some(done);
        }
        if socket.has_hung_up() {
            return None;
        }
    }
}

/// The progress of receiving a request that is larger than a receive chunk.
struct Large {
    held: HeldBytes,
    came_at: Nanos,
    /// Since it was last looked at.
    looked_at: Nanos,
    bytes: u64,
}

impl Large {
    fn begin(held: HeldBytes, bytes: usize) -> Self {
        let now = clock::now();
        Self { held, came_at: now, looked_at: now, bytes: bytes as u64 }
    }

    fn on_bytes(&mut self, bytes: usize) {
        self.came_at = clock::now();
        self.bytes += bytes as u64;
    }

    /// Why its memory is not kept for it any longer, if it is not.
    fn is_too_slow(&mut self, shard: &Shard) -> Option<String> {
        let now = clock::now();
        if now >= self.came_at + LARGE_STALLS_MAX {
            return Some(format!("no data for {} s", LARGE_STALLS_MAX.as_secs()));
        }
        if now < self.looked_at + LARGE_LOOK {
            return None;
        }
        let ms = (now.0 - self.looked_at.0) / 1_000_000;
        let (bytes, least) = (self.bytes, LARGE_RATE_MIN * ms / 1000);
        (self.looked_at, self.bytes) = (now, 0);
        let is_slow = bytes < least && shard.request_memory.receiving.has_waiters();
        is_slow.then(|| {
            format!(
                "{bytes} bytes in {ms} ms, but at least {least} are required while other requests \
             wait for memory"
            )
        })
    }
}

/// Whether a request may wait for records.
fn is_fetch(key: ApiKey) -> bool {
    matches!(key, ApiKey::Fetch | ApiKey::ShareFetch)
}

/// Runs a request up to its first wait, which fixes its order, and queues it.
async fn begin<F: Future<Output = Outcome>>(
    pipeline: &Pipeline<F>,
    mut in_flight: InFlight<F>,
    to_wait: Option<HeldBytes>,
) {
    let key = in_flight.key;
    pipeline.count(key, 1);
    poll_fn(|cx| {
        in_flight.poll(pipeline, cx);
        Poll::Ready(())
    })
    .await;
    if in_flight.outcome.is_none() {
        // What waits as long as its client likes keeps nothing from others.
        match key {
            ApiKey::Fetch | ApiKey::ShareFetch if to_wait.is_some() => in_flight.request = to_wait,
            ApiKey::JoinGroup | ApiKey::SyncGroup => in_flight.request = None,
            _ => {}
        }
    }
    pipeline.waiting.borrow_mut().push_back(in_flight);
    pipeline.changed.notify();
}

impl<F: Future<Output = Outcome>> Pipeline<F> {
    /// Goes on with every request, also behind an answer that its client does not read: it may hold memory or a place
    /// that others of the shard wait for, or be the next to get one.
    fn go_on(&self, cx: &mut std::task::Context<'_>) {
        for in_flight in &mut *self.waiting.borrow_mut() {
            in_flight.poll(self, cx);
        }
    }

    /// Goes on with produces alone, until what they sent is appended: whoever sends without waiting for answers may have
    /// gone by then, and their bytes stay counted as long as they are here.
    async fn until_appended(&self) {
        poll_fn(|cx| {
            let mut waiting = self.waiting.borrow_mut();
            waiting.retain_mut(|in_flight| {
                in_flight.key == ApiKey::Produce && !in_flight.poll(self, cx)
            });
            if waiting.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl<F> Pipeline<F> {
    fn new(shard: &Rc<Shard>, unsent: Rc<HeldResponse>, muted_until: Option<Nanos>) -> Self {
        Self {
            waiting: RefCell::default(),
            spare: RefCell::default(),
            changed: Notify::default(),
            unsent_fetched: shard.node.fetch_memory.hold(),
            unsent,
            fetches: Cell::new(0),
            joins: Cell::new(0),
            others: Cell::new(0),
            has_sent: Cell::new(false),
            is_sending: Cell::new(false),
            throttling: Throttling::new(shard, muted_until),
        }
    }

    /// Whether every request is answered, and the kernel has all of that.
    fn is_idle(&self) -> bool {
        self.waiting.borrow().is_empty() && !self.is_sending.get()
    }

    /// Memory for a request's future: that of one before, if there is any.
    fn take_place(&self) -> Pin<Box<Option<F>>> {
        self.spare.borrow_mut().pop().unwrap_or_else(|| Box::pin(None))
    }

    /// Answers part of a login.
    fn answer(&self, frame: Vec<u8>) {
        if !frame.is_empty() {
            self.push(Outcome::Respond(vec![SharedBytes::copy_of(&frame)]));
        }
    }

    /// Queues what was done at once.
    fn push(&self, outcome: Outcome) {
        let (key, bytes) = (ApiKey::SaslAuthenticate, outcome.bytes());
        self.change_unsent(key, |unsent| unsent + bytes);
        self.count(key, 1);
        let (future, outcome) = (self.take_place(), Some(outcome));
        self.waiting.borrow_mut().push_back(InFlight {
            future,
            outcome,
            bytes,
            key,
            request: None,
            charge: None,
        });
        self.changed.notify();
    }

    /// Changes the number of unsent bytes in the budget that responses of this API count against.
    fn change_unsent(&self, key: ApiKey, change: impl FnOnce(usize) -> usize) {
        match is_fetch(key) {
            true => self.unsent_fetched.set(change(self.unsent_fetched.bytes())),
            false => self.unsent.set(change(self.unsent.bytes())),
        }
    }

    fn unsent_bytes(&self) -> usize {
        self.unsent_fetched.bytes() + self.unsent.bytes()
    }

    /// Whether a request of this kind must wait until answers before it are sent.
    fn is_full(&self, shard: &Shard, key: ApiKey) -> bool {
        // Behind what waits as long as its client likes nothing begins, as in Kafka: what it took, and its answer,
        // would be held as long.
        let is_waiting = self.fetches.get() + self.joins.get() > 0;
        is_waiting
            || self.waiting.borrow().len() >= IN_FLIGHT_MAX
            || self.unsent_bytes() >= UNSENT_BYTES_MAX
            || self.has_its_one(key, shard)
    }

    /// Of requests of a kind that are counted.
    fn counter(&self, key: ApiKey) -> Option<&Cell<usize>> {
        match key {
            ApiKey::Fetch | ApiKey::ShareFetch => Some(&self.fetches),
            ApiKey::JoinGroup | ApiKey::SyncGroup => Some(&self.joins),
            ApiKey::Produce => None,
            _ => Some(&self.others),
        }
    }

    /// Whether a connection has a request of this kind already, and is to have one at a time.
    fn has_its_one(&self, key: ApiKey, shard: &Shard) -> bool {
        let Some(counter) = self.counter(key) else { return false };
        let one_at_a_time = !std::ptr::eq(counter, &self.others) || shard.places_are_taken();
        counter.get() > 0 && one_at_a_time
    }

    fn count(&self, key: ApiKey, by: isize) {
        if let Some(counter) = self.counter(key) {
            counter.set(counter.get().wrapping_add_signed(by));
        }
    }
}

impl<F: Future<Output = Outcome>> InFlight<F> {
    /// True once it is done; its answer is then among the unsent.
    fn poll(&mut self, pipeline: &Pipeline<F>, cx: &mut std::task::Context<'_>) -> bool {
        if self.outcome.is_none()
            && let Some(future) = self.future.as_mut().as_pin_mut()
            && let Poll::Ready(mut outcome) = match &self.charge {
                Some(charge) => charge.run(|| future.poll(cx)),
                None => future.poll(cx),
            }
        {
            if let Some(charge) = self.charge.take() {
                pipeline.throttling.end(&charge, &mut outcome);
            }
            self.future.as_mut().set(None);
            self.request = None;
            self.bytes = outcome.bytes();
            pipeline.change_unsent(self.key, |unsent| unsent + self.bytes);
            self.outcome = Some(outcome);
        }
        self.outcome.is_some()
    }
}

/// Returns false if the peer is gone.
async fn send(
    stream: &Stream,
    pieces: &mut Vec<SharedBytes>,
    files: &mut Vec<(usize, FileRange)>,
) -> Result<bool, CloseReason> {
    if files.is_empty() {
        return Ok(stream.send(pieces).await.is_ok());
    }
    match Box::pin(stream.send_with_files(pieces, files)).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(CloseReason::SegmentChanged)
        }
        sent => Ok(sent.is_ok()),
    }
}

async fn respond<F: Future<Output = Outcome>>(
    shard: &Rc<Shard>,
    stream: &Stream,
    pipeline: &Pipeline<F>,
) -> Result<(), CloseReason> {
    let mut pieces: Vec<SharedBytes> = Vec::new();
    let mut files: Vec<(usize, FileRange)> = Vec::new();
    let mut answered: Vec<(ApiKey, usize)> = Vec::new();
    loop {
        // Wait for the oldest request, then take along whatever else is done behind it.
        let there = || !pipeline.waiting.borrow().is_empty();
        pipeline.changed.until(|| there().then_some(())).await;
        poll_fn(|cx| {
            let mut waiting = pipeline.waiting.borrow_mut();
            let done = waiting.front_mut().is_none_or(|oldest| oldest.poll(pipeline, cx));
            if done { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let mut close = None;
        poll_fn(|cx| {
            let mut waiting = pipeline.waiting.borrow_mut();
            while pieces.len() < SEND_PIECES_MAX
                && close.is_none()
                && waiting.front_mut().is_some_and(|oldest| oldest.poll(pipeline, cx))
            {
                let done = waiting.pop_front().expect("looked at above");
                pipeline.spare.borrow_mut().push(done.future);
                answered.push((done.key, done.bytes));
                match done.outcome.expect("polled to its end") {
                    Outcome::Respond(mut response) => {
                        pieces.append(&mut response);
                        shard.give_back_pieces(response);
                    }
                    Outcome::RespondWithFiles(mut response, ranges) => {
                        files.extend(ranges.into_iter().map(|(at, one)| (pieces.len() + at, one)));
                        pieces.append(&mut response);
                        shard.give_back_pieces(response);
                    }
                    Outcome::Silence => {}
                    Outcome::Close(why) => close = Some(why),
                }
            }
            Poll::Ready(())
        })
        .await;
        pipeline.changed.notify();
        if !pieces.is_empty() {
            let began = clock::now();
            pipeline.is_sending.set(true);
            let is_sent = send(stream, &mut pieces, &mut files).await;
            pipeline.is_sending.set(false);
            if !is_sent? {
                return Ok(());
            }
            pipeline.has_sent.set(true);
            shard.stages().ended(Stage::Send, began);
        }
        for (key, bytes) in answered.drain(..) {
            pipeline.change_unsent(key, |unsent| unsent - bytes);
            pipeline.count(key, -1);
        }
        pipeline.changed.notify();
        if let Some(why) = close {
            return Err(CloseReason::Requested(why));
        }
    }
}
