//! Accepts connections on a shard's listeners and enforces the connection limits.

use crate::api::dispatch::start as start_request;
use crate::network::connection_limits::{ConnectionPermit, Scope, address_limit, listener_limit};
use crate::network::handoff::{ClientConnection, Moving, Permits};
use crate::network::slots::Slot;
use crate::server::pipeline::Unsent;
use crate::server::revocation::Access;
use crate::server::{connection, logins};
use crate::shard::shard::{Message, Shard};
use config::logging::{warning, warning_of};
use metadata::broker_settings::CONNECTIONS_MAX;
use runtime::socket::{Listener, Socket};
use runtime::{clock, spawn, timer};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;
use transport::AdmissionError;
use transport::Stream;

/// The owner of a shard's listeners and connections. It tracks them so that it can close them.
pub(crate) struct Acceptor {
    listeners: Vec<Listener>,
    peers: RefCell<BTreeMap<u64, Peer>>,
    /// The ID that the next connection on this shard gets.
    next: Cell<u64>,
    /// The number of connections over their address's quota that wait to be closed.
    delayed: Cell<usize>,
}

struct Peer {
    socket: Rc<Socket>,
    /// The socket's count of completed receives at the last periodic check of all connections.
    receives: Cell<u64>,
    /// The send in progress and its unacknowledged bytes at the last periodic check of all
    /// connections, and the number of consecutive checks in which neither has changed.
    unread: Cell<(Option<u64>, i32, u32)>,
    unsent: Rc<Unsent>,
    /// `connections.max.idle.ms` of the listener.
    idle_max: Duration,
    access: Rc<Access>,
}

/// The interval at which a shard checks all its connections. A connection that is idle for one to
/// two intervals releases its receive buffer.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Unused receive buffers return to the system after this many of the once-per-second connection
/// checks. Returning them every second doubled the page faults of a bulk load on a disk that stalls
/// occasionally.
const TRIM_SWEEPS: u64 = 10;
/// A client that reads nothing for this time is disconnected if others need its memory.
const UNREAD_MAX: Duration = Duration::from_secs(5);
/// A fetch response with less memory than this is mostly ranges of files, and may stay unread.
const FETCH_HEADER_BYTES: usize = 16 * 1024;
/// A shard delays the close of at most this many rejected connections, because each takes a file.
const DELAYED_MAX: usize = 32;

impl Peer {
    /// The time for which the client has acknowledged no bytes of a pending send. It must be called
    /// exactly once per periodic check.
    fn unread_time(&self) -> Duration {
        let send = self.socket.pending_send();
        // A slow reader also takes long for one send, but acknowledges some bytes meanwhile.
        let left = send.map_or(0, |_| self.socket.unacknowledged_bytes());
        let (before, left_before, looks) = self.unread.get();
        let is_same = send.is_some() && (send, left) == (before, left_before);
        let looks = if is_same { looks + 1 } else { 0 };
        self.unread.set((send, left, looks));
        SWEEP_INTERVAL * looks
    }

    /// Closes the connection, and releases its share of the budgets at once.
    fn close_for_memory(&self, unread: Duration) {
        let address = self.socket.peer_address();
        warning_of!(
            address,
            "Closed a connection that did not read its response while others waited for memory.",
            peer = address.map_or_else(|| "?".to_owned(), |peer| peer.to_string()),
            unread_seconds = unread.as_secs()
        );
        self.socket.shutdown();
        self.unsent.fetches.set(0);
        self.unsent.others.set(0);
    }
}

/// Closes as many `stalled` connections as it takes to free the memory that other clients wait for,
/// starting with those that hold the most.
fn free_wanted_memory(shard: &Shard, mut stalled: Vec<(&Peer, Duration)>) {
    let (memory, responses, now) =
        (&shard.node.fetch_memory, &shard.budgets.responses, clock::now());
    let was_short = responses.take_was_short();
    stalled.sort_by_key(|(peer, _)| {
        Reverse((
            peer.unsent.fetches.bytes() + peer.unsent.others.bytes(),
            peer.unsent.shared.get(),
        ))
    });
    for (peer, unread) in stalled {
        let Unsent { fetches, others, shared } = &*peer.unsent;
        if others.bytes() > 0 && was_short && responses.is_nearly_full()
            || fetches.bytes() >= FETCH_HEADER_BYTES && memory.is_wanted(now)
            || shared.get() > 0 && memory.release_wanted_slabs(shared.get(), now)
        {
            peer.close_for_memory(unread);
        }
    }
}

impl Acceptor {
    pub(crate) fn new(listeners: Vec<Listener>) -> Rc<Self> {
        Rc::new(Self {
            listeners,
            peers: RefCell::default(),
            next: Cell::default(),
            delayed: Cell::new(0),
        })
    }

    /// Serves connections until the shard is stopped.
    pub(crate) async fn serve(self: Rc<Self>, shard: &Rc<Shard>) {
        spawn(Rc::clone(&self).sweep_connections(Rc::clone(shard)));
        spawn(Rc::clone(&self).serve_moved_connections(Rc::clone(shard)));
        spawn(Rc::clone(&self).close_revoked(Rc::clone(shard)));
        for listener in 0..self.listeners.len() {
            let (shard, acceptor) = (Rc::clone(shard), Rc::clone(&self));
            spawn(async move { accept(&shard, &acceptor, listener).await });
        }
        shard.phase.changed.until(|| shard.is_stopping().then_some(())).await;
        self.stop();
        // The thread ends only after the shard has closed its partitions and reported that to shard
        // 0.
        shard.phase.changed.until(|| shard.phase.stopped.get().then_some(())).await;
        timer::sleep(Duration::from_millis(1)).await;
    }

    pub(crate) fn stop(&self) {
        self.listeners.iter().for_each(Listener::shutdown);
        for peer in self.peers.borrow().values() {
            peer.socket.shutdown();
        }
    }

    /// Starts to track a connection, and returns its number.
    fn register(&self, shard: &Shard, listener: usize, socket: &Rc<Socket>) -> u64 {
        let number = self.next.replace(self.next.get() + 1);
        let peer = Peer {
            unsent: Rc::new(Unsent {
                fetches: shard.node.fetch_memory.hold(),
                others: shard.budgets.responses.hold(),
                shared: Cell::new(0),
            }),
            idle_max: shard.node.config.listener_limits[listener].idle_max,
            socket: Rc::clone(socket),
            receives: Cell::new(0),
            unread: Cell::default(),
            access: Rc::default(),
        };
        self.peers.borrow_mut().insert(number, peer);
        number
    }

    /// Serves a registered connection until it closes or moves to another shard.
    async fn serve_connection(
        &self,
        shard: &Rc<Shard>,
        number: u64,
        stream: Stream,
        client: ClientConnection,
        permits: Permits,
    ) {
        let unsent = Rc::clone(&self.peers.borrow()[&number].unsent);
        let access = Rc::clone(&self.peers.borrow()[&number].access);
        let leaves =
            connection::serve(shard, &stream, client, unsent, &access, start_request).await;
        self.peers.borrow_mut().remove(&number);
        let Some((to, client)) = leaves else { return stream.shutdown() };
        let session = shard.fetches.sessions.hand_over(client.fetch_session);
        let moving = Moving { stream: stream.pack(), client, permits };
        let arrive = |there: &Rc<Shard>| {
            session.into_iter().for_each(|session| there.fetches.sessions.take_over(session));
            there.arrivals.push(moving);
        };
        shard.mailbox.send(to, Message::Call(Box::new(arrive)));
    }

    /// Serves the connections that other shards hand over.
    async fn serve_moved_connections(self: Rc<Self>, shard: Rc<Shard>) {
        loop {
            let Moving { stream, client: visitor, permits: places } = shard.arrivals.next().await;
            if shard.is_stopping() {
                continue;
            }
            shard.request_counts().on_moved_here();
            let stream = stream.unpack(&shard.receive_pool);
            let number = self.register(&shard, visitor.listener.into(), stream.socket());
            let (me, shard) = (Rc::clone(&self), Rc::clone(&shard));
            spawn(
                async move { me.serve_connection(&shard, number, stream, visitor, places).await },
            );
        }
    }

    /// Closes the connections of deleted users whenever the security metadata changes.
    async fn close_revoked(self: Rc<Self>, shard: Rc<Shard>) {
        loop {
            shard.security_watch.until_changed(shard.security_watch.version()).await;
            self.peers
                .borrow()
                .values()
                .for_each(|peer| peer.access.check_credential(&shard, &peer.socket));
        }
    }

    /// Applies `connection_creation_rate` (KIP-612). As in Kafka, a connection over the quota is
    /// closed after its throttle time, which slows a client that reconnects immediately.
    fn within_quota(
        self: &Rc<Self>,
        shard: &Shard,
        listener: usize,
        socket: Socket,
    ) -> Option<Socket> {
        let applies = shard.security_watch.has_quotas() && !is_only_for_brokers(shard, listener);
        let peer = applies.then(|| socket.peer_address()).flatten();
        let Some(ip) = peer.map(|peer| peer.ip().to_canonical()) else { return Some(socket) };
        let Some(limit) = shard.image().secured.quotas.of_address(ip) else { return Some(socket) };
        let Err(throttle_ms) = shard.node.quota_meters.admit_connection(ip, limit) else {
            return Some(socket);
        };
        warning_of!(
            peer,
            "Rejected a connection over connection_creation_rate.",
            peer = ip,
            limit = limit
        );
        if self.delayed.get() < DELAYED_MAX
            && let Some(slot) = shard.node.open_files.connect()
        {
            let acceptor = Rc::clone(self);
            acceptor.delayed.set(acceptor.delayed.get() + 1);
            spawn(async move {
                timer::sleep(Duration::from_millis(u64::from(throttle_ms))).await;
                acceptor.delayed.set(acceptor.delayed.get() - 1);
                drop((socket, slot));
            });
        }
        None
    }

    async fn sweep_connections(self: Rc<Self>, shard: Rc<Shard>) {
        for turn in 1..=u64::MAX {
            timer::sleep(SWEEP_INTERVAL).await;
            if turn.is_multiple_of(TRIM_SWEEPS) {
                shard.receive_pool.borrow_mut().trim();
            }
            shard.release_excess();
            shard.fetches.sessions.evict_if_slots_are_taken();
            let (peers, mut stalled) = (self.peers.borrow(), Vec::new());
            for peer in peers.values() {
                peer.access.check_certificate(&peer.socket);
                let receives = peer.socket.receives();
                if peer.receives.replace(receives) == receives {
                    peer.socket.interrupt();
                }
                match peer.unread_time() {
                    unread if unread >= peer.idle_max.max(SWEEP_INTERVAL) => peer.socket.shutdown(),
                    unread if unread >= UNREAD_MAX => stalled.push((peer, unread)),
                    _ => {}
                }
            }
            free_wanted_memory(&shard, stalled);
        }
    }
}

/// Whether this is the inter-broker listener, and clients have another one.
fn is_only_for_brokers(shard: &Shard, listener: usize) -> bool {
    shard.node.config.listeners.len() > 1 && shard.node.is_inter_broker_listener(listener as u16)
}

/// Waits until the connection limits admit one more connection. Returns `None` if the shard stops
/// first. As in Kafka, further connections wait in the listener's backlog meanwhile.
async fn acquire_permits(shard: &Shard, listener: usize) -> Option<(Slot, ConnectionPermit)> {
    let (files, config) = (&shard.node.open_files, &shard.node.config);
    // As in Kafka, clients at the limit cannot keep other brokers or the operator out.
    let is_exempt = is_only_for_brokers(shard, listener);
    let connect = || match is_exempt {
        true => files.connect_exempt().ok_or(files.connection_files),
        false => files.connect().ok_or_else(|| files.connections_max()),
    };
    let mut logged_at = None;
    loop {
        let listener_max = listener_limit(config, &shard.image(), listener, CONNECTIONS_MAX)
            .unwrap_or(config.listener_limits[listener].connections_max);
        let limit = match shard.node.peers.connect(Scope::Listener(listener), listener_max) {
            Some(of_listener) => match connect() {
                Ok(place) => return Some((place, of_listener)),
                Err(limit) => limit,
            },
            None => listener_max,
        };
        let now = clock::now();
        if logged_at.is_none_or(|at| now >= at + Duration::from_secs(10)) {
            logged_at = Some(now);
            warning!(
                "Connections wait at the limit; raise max.connections or `ulimit -n`.",
                limit = limit,
                listener = config.listeners[listener].name
            );
        }
        if shard.is_stopping() {
            return None;
        }
        timer::sleep(Duration::from_millis(20)).await;
    }
}

async fn accept(shard: &Rc<Shard>, acceptor: &Rc<Acceptor>, listener: usize) {
    loop {
        match acceptor.listeners[listener].accept().await {
            Ok(socket) => {
                let Some(socket) = acceptor.within_quota(shard, listener, socket) else { continue };
                let address = socket.peer_address();
                let count = |ip| {
                    let limit = address_limit(&shard.node.config, &shard.image(), ip);
                    shard.node.peers.connect(Scope::Address(ip), limit)
                };
                let of_address = match address.map(|address| count(address.ip().to_canonical())) {
                    Some(None) => {
                        let ip = address.expect("a counted connection has an address").ip();
                        warning_of!(
                            address,
                            "Rejected a connection over max.connections.per.ip.",
                            peer = ip
                        );
                        continue;
                    }
                    Some(place) => place,
                    // The peer has already disconnected.
                    None => None,
                };
                let socket = Rc::new(socket);
                let now = clock::now();
                let begins_at =
                    shard.node.peers.begins_at(&shard.node.config, &shard.image(), listener, now);
                if begins_at > now {
                    timer::sleep_until(begins_at).await;
                    if socket.has_hung_up() {
                        continue;
                    }
                }
                let number = acceptor.register(shard, listener, &socket);
                let permits = (acquire_permits(shard, listener).await, of_address);
                let (shard, acceptor) = (Rc::clone(shard), Rc::clone(acceptor));
                spawn(async move {
                    let listener_security = &shard.node.config.listener_security[listener];
                    match listener_security.open(socket, &shard.receive_pool).await {
                        Ok((stream, login)) => {
                            logins::on_connected(&shard, listener, address, &login);
                            let listener = listener as u16;
                            let client = ClientConnection::new(listener, login);
                            acceptor
                                .serve_connection(&shard, number, stream, client, permits)
                                .await;
                        }
                        Err(why) => {
                            if why != AdmissionError::Closed {
                                shard.node.security.on_handshake_failed(listener, address, &why);
                            }
                            acceptor.peers.borrow_mut().remove(&number);
                        }
                    }
                });
            }
            Err(_) if shard.is_stopping() => break,
            Err(error) if error.kind() == ErrorKind::InvalidInput => break,
            Err(error) => {
                // The likely cause is a lack of file descriptors, which other connections may
                // release.
                warning_of!(None, "Failed to accept a connection.", error = error);
                timer::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}
