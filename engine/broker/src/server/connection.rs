//! One client connection: reads request frames and writes responses in request order.
//!
//! Requests start in the order of arrival, which preserves the order of appends. At most
//! `IN_FLIGHT_MAX` are in flight. None starts while the client leaves many response bytes unread,
//! so backpressure reaches its socket.

use crate::network::fetch_memory::Fetcher;
use crate::network::handoff::ClientConnection;
use crate::network::request::{Request, RequestPrincipal};
use crate::network::shared_budget::HeldBytes;
use crate::server::close_reason::CloseReason;
use crate::server::large_request::LARGE_CHECK_INTERVAL;
use crate::server::large_request::LARGE_STALLS_MAX;
use crate::server::large_request::Large;
use crate::server::logins;
use crate::server::pipeline::InFlight;
use crate::server::pipeline::Pipeline;
use crate::server::pipeline::Unsent;
use crate::server::pipeline::begin;
use crate::server::pipeline::is_fetch;
use crate::server::pipeline::respond;
use crate::server::revocation::Access;
use crate::server::steering::{Steering, fetch_session_of};
use crate::shard::response::Outcome;
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::share_groups::acquisition;
use config::logging::warning_of;
use remote_storage::admission::ConsumerId;
use runtime::budget::Held;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::receive_buffer::ReceiveBuffer;
use runtime::socket::{Socket, was_interrupted};
use runtime::{Slice, timer};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use transport::authenticator::{Login, Turn};
use transport::{Protocol, Stream};
use wire::ApiKey;
use wire::fetch::FetchRequest;
use wire::frame::PREFIX_BYTES;
use wire::header::RequestHeader;

/// The interval at which a blocked connection checks whether its client has disconnected.
const HANGUP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A request waits this long for the earlier responses, so that its connection can change shards.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// After a connection's wait for its earlier responses, which it needs to move to another shard,
/// has timed out, its requests do not wait for such a move for this long.
const DRAIN_BACKOFF: Duration = Duration::from_secs(30);
/// A request above this size, other than a produce or a fetch, needs one of the shard's limited
/// permits for large responses before it starts.
const LARGE_CONTROL_BYTES: usize = 64 * 1024;

/// Serves a connection until either side closes it or it moves to another shard. For a move, it
/// returns the target shard and the connection's state. `start` creates the future of each request.
pub(crate) async fn serve<F: Future<Output = Outcome>>(
    shard: &Rc<Shard>,
    stream: &Stream,
    ClientConnection { listener, login, unread, number, muted_until, .. }: ClientConnection,
    unsent: Rc<Unsent>,
    access: &Access,
    start: impl Fn(Rc<Shard>, ApiKey, Request) -> F,
) -> Option<(usize, ClientConnection)> {
    let pipeline = Pipeline::new(shard, unsent, muted_until);
    access.on_login(shard, &login, stream.socket());
    let mut buffer = ReceiveBuffer::with(&unread, &mut shard.receive_pool.borrow_mut());
    let steering = Steering::new(number, !unread.is_empty());
    drop(unread);
    // The address is read now, because the kernel no longer reports it after a reset.
    let peer = stream.socket().peer_address();
    let mut reading = ReadHalf {
        shard,
        listener,
        stream,
        principal: principal_of(shard, listener, &login),
        steering,
        may_drain_at: Nanos::default(),
        leaves: None,
        login,
        access,
        peer,
        pipeline: &pipeline,
        start: &start,
        large: None,
        idle_since: None,
        has_fetched: false,
        slice: Slice::begin(),
    };
    let ended = {
        let mut read = pin!(reading.all(&mut buffer));
        let mut respond = pin!(respond(shard, stream, &pipeline));
        // The read and write halves never cancel each other. When one ends, the socket is shut
        // down, which completes the other's pending I/O.
        poll_fn(|cx| {
            let (reads, responds) = (read.as_mut().poll(cx), respond.as_mut().poll(cx));
            let polled = if reads.is_ready() { reads } else { responds };
            if pipeline.is_sending.get() || shard.budgets.is_contended() {
                pipeline.poll_all(cx);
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
    shard.fetches.replica_sessions.end(peer);
    shard.fetches.lingers.end(peer);
    shard.node.remote.cache.on_closed(ConsumerId::of(&Some(peer)));
}

/// The read half of a connection, which authenticates the client and starts its requests.
struct ReadHalf<'a, F, S> {
    shard: &'a Rc<Shard>,
    listener: u16,
    stream: &'a Stream,
    login: Login,
    access: &'a Access,
    principal: Option<Arc<RequestPrincipal>>,
    peer: Option<SocketAddr>,
    pipeline: &'a Pipeline<F>,
    start: &'a S,
    steering: Steering,
    may_drain_at: Nanos,
    /// The target shard, the unprocessed frame and the fetch session ID, once the connection is to
    /// move.
    leaves: Option<(usize, SharedBytes, i32)>,
    /// The request that is being received, if it exceeds a receive chunk.
    large: Option<Large>,
    idle_since: Option<Nanos>,
    /// Whether a first fetch has shown if the client is a consumer or a follower.
    has_fetched: bool,
    slice: Slice,
}

impl<F, S> ReadHalf<'_, F, S>
where
    F: Future<Output = Outcome>,
    S: Fn(Rc<Shard>, ApiKey, Request) -> F,
{
    async fn all(&mut self, buffer: &mut ReceiveBuffer) -> Result<(), CloseReason> {
        while let Some(wanted) = self.start_buffered_requests(buffer).await? {
            if self.login.deadline().is_some_and(|at| clock::now() >= at) {
                return Err(CloseReason::NotAuthenticatedInTime);
            }
            if wanted > self.shard.node.config.receive_chunk_bytes && self.large.is_none() {
                let held = self.shard.budgets.requests.take_to_receive(wanted).await;
                self.large = Some(Large::begin(held, buffer.bytes().len()));
            }
            buffer.make_room(wanted, &mut self.shard.receive_pool.borrow_mut());
            match self.receive(buffer, wanted).await? {
                Ok(0) => break,
                Ok(bytes) => self.on_bytes(bytes, wanted)?,
                // The acceptor's periodic check has interrupted an idle receive, so that the buffer
                // can be released.
                Err(error) if was_interrupted(&error) => {
                    if self.on_idle(buffer, wanted).await? {
                        // As in Kafka, an idle connection is closed, and the client reconnects when
                        // it needs to.
                        break;
                    }
                }
                // A reset is treated like a close.
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Starts all complete requests in the buffer. Returns the size of the next frame, or 0 if that
    /// is not known yet. Returns `None` if the connection ends or moves to another shard.
    async fn start_buffered_requests(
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
            if !self.authenticate_frame(&payload).await? {
                self.large = None;
                if !until_room(shard, socket, pipeline, ApiKey::SaslAuthenticate, false).await? {
                    return Ok(None);
                }
                self.slice.yield_if_over().await;
                continue;
            }
            let (key, mut request) = self.parse(payload)?;
            if let Some(to) = self.better_shard(key, &request).await {
                self.leaves = Some((to, frame, fetch_session_of(key, &request)));
                return Ok(None);
            }
            drop(frame);
            // Check the throttle again: a response sent during this wait may have started one.
            let has_room = until_room(shard, socket, pipeline, key, self.large.is_some()).await?;
            if !has_room || !self.until_allowed().await {
                return Ok(None);
            }
            let held = match self.large.take() {
                Some(large) => large.held,
                None => {
                    let taking = shard.budgets.requests.take(key, total);
                    let Some(held) = while_connected(socket, taking).await else {
                        return Ok(None);
                    };
                    held
                }
            };
            let to_wait =
                is_fetch(key).then(|| shard.budgets.requests.take_to_wait(total)).flatten();
            request.may_wait = to_wait.is_some();
            if !shard.mailbox.has_room() {
                shard.mailbox.until_room().await;
            }

            let Some(place) = self.until_turn(key, &request, total).await else { return Ok(None) };
            self.start_request(key, request, held, to_wait).await;
            drop(place);
            // A client that pipelines many requests must not starve the shard's other connections.
            self.slice.yield_if_over().await;
        }
        Ok(Some(0))
    }

    /// Waits until a request may start. A produce waits while its partitions move between shards. A
    /// large request other than a produce or a fetch waits for a permit for large responses, which
    /// is returned. Returns `None` if the client disconnects meanwhile.
    async fn until_turn(
        &self,
        key: ApiKey,
        request: &Request,
        bytes: usize,
    ) -> Option<Option<Held>> {
        match key {
            // Wait here, because produces paused for a move between shards could resume reordered.
            ApiKey::Produce => {
                self.shard.routes.until_open(Traffic::Produce, || Scope::of_produce(request)).await
            }
            ApiKey::Fetch | ApiKey::ShareFetch => {}
            _ if bytes <= LARGE_CONTROL_BYTES => {}
            _ => {
                let slot = self.shard.budgets.large_responses.take(1);
                let slot = while_connected(self.stream.socket(), slot).await?;
                // Decoding does not yield, so a large request gets its own turn of the event loop.
                timer::next_turn().await;
                return Some(Some(slot));
            }
        }
        Some(None)
    }

    async fn start_request(
        &mut self,
        key: ApiKey,
        request: Request,
        held: HeldBytes,
        to_wait: Option<HeldBytes>,
    ) {
        if key == ApiKey::Fetch
            && !std::mem::replace(&mut self.has_fetched, true)
            && let Ok(fetch) = FetchRequest::read(request.body(), request.version)
        {
            let unsent = &self.pipeline.unsent.fetches;
            unsent.set_for(Fetcher::of(&fetch), unsent.bytes());
        }
        let charge = self.pipeline.throttling.begin(key, &request);
        // The request's future takes kilobytes, so it is created directly in its heap allocation.
        let mut future = self.pipeline.take_future_box();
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

    /// Passes a frame through authentication, and returns whether it is an ordinary request. SASL
    /// frames get their responses here, and the connection starts no other request meanwhile.
    ///
    /// # Errors
    /// The client has not authenticated, or violates the SASL exchange.
    async fn authenticate_frame(&mut self, payload: &SharedBytes) -> Result<bool, CloseReason> {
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
                self.principal = principal_of(self.shard, self.listener, &self.login);
                self.access.on_login(self.shard, &self.login, self.stream.socket());
                self.pipeline.push_sasl_response(frame);
            }
            Turn::Refused(frame, why) => {
                let listener_security =
                    &self.shard.node.config.listener_security[usize::from(self.listener)];
                timer::sleep(listener_security.failed_authentication_delay).await;
                self.pipeline.push_sasl_response(frame);
                self.pipeline.push(Outcome::Close(format!("authentication failed: {why}")));
                // The write half closes the connection after it has sent the error.
                std::future::pending::<()>().await;
            }
        }
        Ok(false)
    }

    /// The shard to which the connection should move before this request starts, if any.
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
        // A move with requests in flight would lose their responses, and one with a large request
        // would lose its memory accounting. A later request can try again.
        (self.pipeline.is_idle() && self.large.is_none()).then_some(to)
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
            principal: self.principal.clone(),
            listener: self.listener,
            may_wait: true,
        };
        Ok((key, request))
    }

    /// Waits for more bytes.
    ///
    /// # Errors
    /// A large request arrives too slowly.
    async fn receive(
        &mut self,
        buffer: &mut ReceiveBuffer,
        wanted: usize,
    ) -> Result<io::Result<usize>, CloseReason> {
        let mut receive = pin!(self.stream.receive(buffer, wanted));
        loop {
            let look_at = self.large.as_ref().map(|_| clock::now() + LARGE_CHECK_INTERVAL);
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
        self.idle_since = None;
        self.slice = Slice::begin();
        if let Some(large) = &mut self.large {
            large.on_bytes(bytes);
        }
        self.check_pace(wanted)
    }

    /// Fails if a large request arrives too slowly.
    fn check_pace(&mut self, wanted: usize) -> Result<(), CloseReason> {
        match self.large.as_mut().and_then(|large| large.is_too_slow(self.shard)) {
            Some(why) => Err(CloseReason::SlowRequest(format!(
                "a request of {wanted} bytes arrived too slowly: {why}"
            ))),
            None => Ok(()),
        }
    }

    /// Handles a period without received bytes. Returns true if the connection has been idle for
    /// too long and must close.
    async fn on_idle(
        &mut self,
        buffer: &mut ReceiveBuffer,
        wanted: usize,
    ) -> Result<bool, CloseReason> {
        self.check_pace(wanted)?;
        let idle_max = self.shard.node.config.listener_limits[usize::from(self.listener)].idle_max;
        let idle_until = *self.idle_since.get_or_insert(clock::now()) + idle_max;
        let idle_until = self.login.deadline().map_or(idle_until, |at| at.min(idle_until));
        let is_idle = if buffer.bytes().is_empty() {
            buffer.release_chunk(&mut self.shard.receive_pool.borrow_mut());
            self.stream.release_buffer();
            let until_readable = self.stream.socket().until_readable();
            let readable = timer::before(Some(idle_until), until_readable).await;
            self.stream.acquire_buffer();
            buffer.acquire_chunk(&mut self.shard.receive_pool.borrow_mut());
            readable.is_none()
        } else {
            clock::now() >= idle_until
        };
        let is_responding =
            !self.pipeline.waiting.borrow().is_empty() || self.pipeline.unsent_bytes() > 0;
        // Responses and throttling also count as activity. The acceptor ends a stalled send.
        if self.pipeline.has_sent.replace(false) || is_responding {
            self.idle_since = None;
            return Ok(false);
        }
        Ok(is_idle)
    }
}

/// The connection's principal, unless the listener is plaintext and neither an authorizer nor an
/// audit log needs it.
fn principal_of(shard: &Shard, listener: u16, login: &Login) -> Option<Arc<RequestPrincipal>> {
    let config = &shard.node.config;
    let is_plain = config.listener_security[usize::from(listener)].protocol == Protocol::Plaintext;
    let (who, guard) = (Arc::clone(login.identity()), config.authorizer.clone());
    let counts = Arc::clone(&shard.node.security);
    (guard.is_some() || !is_plain || config.audit_log.is_some())
        .then(|| Arc::new(RequestPrincipal { identity: who, guard, counts }))
}

/// Waits until the connection's limits on in-flight requests and unsent responses allow another
/// request. Returns false if the client disconnects meanwhile.
async fn until_room<F>(
    shard: &Shard,
    socket: &Socket,
    pipeline: &Pipeline<F>,
    key: ApiKey,
    is_large: bool,
) -> Result<bool, CloseReason> {
    let until = clock::now() + LARGE_STALLS_MAX;
    // The loop also polls, because other connections release the shard's budgets without a
    // notification.
    while pipeline.is_full(shard, key) {
        let room = pipeline.changed.until(|| (!pipeline.is_full(shard, key)).then_some(()));
        if timer::before(Some(clock::now() + HANGUP_CHECK_INTERVAL), room).await.is_some() {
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

/// Awaits `future`. Returns `None` if the client disconnects first.
async fn while_connected<T>(socket: &Socket, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    // The future is almost always ready at once.
    let at_once = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
    if let Poll::Ready(done) = at_once {
        return Some(done);
    }
    loop {
        let look_at = Some(clock::now() + HANGUP_CHECK_INTERVAL);
        if let Some(done) = timer::before(look_at, future.as_mut()).await {
            return Some(done);
        }
        if socket.has_hung_up() {
            return None;
        }
    }
}
