//! An HTTP/1.1 client for one endpoint, with keep-alive and timeouts on progress.

use crate::config::CA_FILE;
use crate::endpoint::Endpoint;
use crate::error::Failure;
use crate::incoming::{Head, Incoming, SharedPool, receive_pool};
use client::within;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::clock::{self, Nanos};
use runtime::socket::Socket;
use runtime::{Slice, race};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, ClientConnection};
use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use transport::Stream;

/// Idle connections are closed to stay within this number. The caller bounds the active ones.
pub(crate) const CONNECTIONS_MAX: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUTS_MAX: usize = 2;
/// A request fails if it neither sends nor receives anything for this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A store may take a further second to respond for each of these amounts of a request's body.
const STORED_BYTES_PER_S: usize = 4 << 20;
/// After a failed send, the client waits this long for a response that explains it.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(10);
const ADDRESSES_LAST: Duration = Duration::from_secs(5);
const PLAIN_SEND_BYTES: usize = 512 * 1024;
/// The ciphertext of this amount is small enough for the allocator to reuse its memory.
const TLS_SEND_BYTES: usize = 48 * 1024;

/// A request. The client adds `Host` unless `headers` has it, and the framing.
pub(crate) struct Request<'a> {
    pub(crate) method: &'a str,
    pub(crate) target: &'a str,
    pub(crate) headers: &'a [(&'a str, String)],
    pub(crate) body: &'a [SharedBytes],
    /// Whether the request may use an idle connection, which the server may be closing.
    pub(crate) may_reuse: bool,
}

struct Connection {
    stream: Rc<Stream>,
    _counted: Rc<()>,
}

pub(crate) struct Client {
    pub(crate) endpoint: Endpoint,
    tls: Result<Arc<ClientConfig>, String>,
    pool: SharedPool,
    /// Idle connections with the time at which they expire, oldest first.
    idle: RefCell<Vec<(Connection, Nanos)>>,
    /// Every connection holds a clone.
    open: Rc<()>,
    addresses: RefCell<(Vec<SocketAddr>, Nanos)>,
    next_address: Cell<usize>,
}

/// A response whose body is still to be read. Dropping it early closes the connection.
pub(crate) struct Response<'a> {
    pub(crate) head: Head,
    client: &'a Client,
    source: Option<(Connection, Incoming)>,
    slice: Slice,
}

impl Client {
    pub(crate) fn new(endpoint: Endpoint, tls: Result<Arc<ClientConfig>, String>) -> Self {
        Self {
            endpoint,
            tls,
            pool: receive_pool(),
            idle: RefCell::default(),
            open: Rc::default(),
            addresses: RefCell::default(),
            next_address: Cell::default(),
        }
    }

    /// Sends a request once, and returns when the head of the response has arrived.
    pub(crate) async fn send(&self, request: &Request<'_>) -> Result<Response<'_>, Failure> {
        let connection = match self.take_idle(request.may_reuse) {
            Some(connection) => connection,
            // Rare and large, so the futures of requests do not reserve its memory.
            None => Box::pin(self.connect()).await.map_err(|reason| {
                Failure::transient(format!("cannot connect to {}: {reason}", self.endpoint))
            })?,
        };
        let body_bytes: usize = request.body.iter().map(|piece| piece.len()).sum();
        let head = SharedBytes::copy_of(self.head_of(request, body_bytes).as_bytes());
        let mut incoming = Incoming::new(Rc::clone(&connection.stream), Rc::clone(&self.pool));
        let patience =
            STALL_TIMEOUT + Duration::from_secs((body_bytes / STORED_BYTES_PER_S) as u64);
        let sending = send_all(&connection.stream, head, request.body);
        let head = exchange(sending, incoming.response(), patience).await;
        let head = head.map_err(Failure::transient)?;
        Ok(Response {
            head,
            client: self,
            source: Some((connection, incoming)),
            slice: Slice::begin(),
        })
    }

    fn head_of(&self, request: &Request<'_>, body_bytes: usize) -> String {
        let mut head = format!("{} {} HTTP/1.1\r\n", request.method, request.target);
        if request.headers.iter().all(|(name, _)| *name != "host") {
            let _ = write!(head, "host: {}\r\n", self.endpoint.authority());
        }
        for (name, value) in request.headers {
            let _ = write!(head, "{name}: {value}\r\n");
        }
        if request.method != "GET" {
            let _ = write!(head, "content-length: {body_bytes}\r\n");
        }
        head + "accept-encoding: identity\r\nuser-agent: weir\r\n\r\n"
    }

    /// Returns the newest idle connection, or makes room for a new one.
    fn take_idle(&self, may_reuse: bool) -> Option<Connection> {
        let (mut idle, now) = (self.idle.borrow_mut(), clock::now());
        idle.retain(|(_, expires_at)| now < *expires_at);
        while may_reuse && let Some((connection, _)) = idle.pop() {
            if !connection.stream.socket().has_hung_up() {
                return Some(connection);
            }
        }
        if Rc::strong_count(&self.open) > CONNECTIONS_MAX && !idle.is_empty() {
            idle.remove(0);
        }
        None
    }

    async fn resolve(&self) -> Result<Vec<SocketAddr>, String> {
        if clock::now() >= self.addresses.borrow().1 {
            let found = runtime::names::resolve(&self.endpoint.host_and_port())
                .await
                .map_err(|error| error.to_string())?;
            *self.addresses.borrow_mut() = (found, clock::now() + ADDRESSES_LAST);
        }
        Ok(self.addresses.borrow().0.clone())
    }

    /// Each connection starts at the next address, which spreads the load over a store's servers.
    async fn connect(&self) -> Result<Connection, String> {
        let counted = Rc::clone(&self.open);
        let addresses = self.resolve().await?;
        let first = self.next_address.replace(self.next_address.get().wrapping_add(1));
        let (mut reason, mut timeouts) = ("the host name has no address".to_owned(), 0);
        for index in 0..addresses.len() {
            let address = addresses[first.wrapping_add(index) % addresses.len()];
            match within(CONNECT_TIMEOUT, self.connect_to(address)).await {
                Some(Ok(stream)) => {
                    return Ok(Connection { stream: Rc::new(stream), _counted: counted });
                }
                Some(Err(error)) => reason = error,
                None => (reason, timeouts) = (timed_out(CONNECT_TIMEOUT), timeouts + 1),
            }
            if timeouts == CONNECT_TIMEOUTS_MAX {
                break;
            }
        }
        Err(reason)
    }

    async fn connect_to(&self, address: SocketAddr) -> Result<Stream, String> {
        let socket = Rc::new(Socket::connect(address).await.map_err(|error| error.to_string())?);
        if !self.endpoint.is_tls {
            return Ok(Stream::plain(socket));
        }
        let name =
            ServerName::try_from(self.endpoint.host.clone()).map_err(|error| error.to_string())?;
        let session =
            ClientConnection::new(self.tls.clone()?, name).map_err(|error| error.to_string())?;
        let stream = Stream::within_tls(socket, session.into(), Rc::clone(&self.pool)).await;
        stream.map_err(|error| explain_handshake(&error))
    }
}

impl Response<'_> {
    /// Returns the next bytes of the body, or `None` at its end.
    pub(crate) async fn piece(&mut self) -> Result<Option<SharedBytes>, Failure> {
        self.slice.rest().await;
        let Some((connection, mut incoming)) = self.source.take() else { return Ok(None) };
        let piece = within(STALL_TIMEOUT, incoming.piece(&mut self.head.framing)).await;
        let piece =
            piece.unwrap_or_else(|| Err(timed_out(STALL_TIMEOUT))).map_err(Failure::transient)?;
        if piece.is_some() {
            self.source = Some((connection, incoming));
        } else if incoming.finish() && self.head.keeps_alive {
            self.client.idle.borrow_mut().push((connection, clock::now() + IDLE_MAX));
        }
        Ok(piece)
    }

    /// Whether `whole` can receive the next `length` bytes of the body.
    pub(crate) fn can_receive_whole(&self, length: usize) -> bool {
        let source = self.source.as_ref();
        source.is_some_and(|(_, incoming)| incoming.can_receive_whole(self.head.framing, length))
    }

    /// Receives the next `length` bytes of the body directly into `chunk`.
    pub(crate) async fn whole(
        &mut self,
        chunk: ChunkWriter,
        length: usize,
    ) -> Result<SharedBytes, Failure> {
        let (connection, mut incoming) = self.source.take().expect("the caller has checked");
        incoming.continue_in(chunk);
        loop {
            self.slice.rest().await;
            let step = incoming.receive_whole(&mut self.head.framing, length);
            let step = within(STALL_TIMEOUT, step).await;
            let step = step.unwrap_or_else(|| Err(timed_out(STALL_TIMEOUT)));
            if let Some(bytes) = step.map_err(Failure::transient)? {
                self.source = Some((connection, incoming));
                return Ok(bytes);
            }
        }
    }

    /// Reads the rest of the body.
    pub(crate) async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>, Failure> {
        let mut body = Vec::new();
        while let Some(piece) = self.piece().await? {
            if body.len() + piece.len() > bytes_max {
                return Err(Failure::transient(format!("the response exceeds {bytes_max} bytes")));
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }
}

/// Sends and receives at once, because a store may reject a request without reading its body.
async fn exchange(
    sending: impl Future<Output = Result<(), String>>,
    receiving: impl Future<Output = Result<Head, String>>,
    patience: Duration,
) -> Result<Head, String> {
    enum First {
        Sent(Result<(), String>),
        Response(Result<Head, String>),
    }
    let (mut sending, mut receiving) = (pin!(sending), pin!(receiving));
    let sent = async { First::Sent(sending.as_mut().await) };
    let first = race(sent, async { First::Response(receiving.as_mut().await) }).await;
    let rejection = match first {
        First::Sent(Ok(())) => {
            return within(patience, receiving).await.unwrap_or_else(|| Err(timed_out(patience)));
        }
        First::Sent(Err(reason)) => {
            let head = within(EXPLANATION_TIMEOUT, receiving).await.and_then(Result::ok);
            head.filter(|head| head.status >= 300).ok_or(reason)?
        }
        First::Response(Ok(head)) if head.status < 300 => return sending.await.map(|()| head),
        First::Response(head) => head?,
    };
    Ok(Head { keeps_alive: false, ..rejection })
}

/// Sends the pieces without copying them, in batches that each have their own timeout.
async fn send_all(stream: &Stream, head: SharedBytes, body: &[SharedBytes]) -> Result<(), String> {
    let batch_bytes = if stream.is_encrypted() { TLS_SEND_BYTES } else { PLAIN_SEND_BYTES };
    let (mut batch, mut room, mut slice) = (Vec::new(), batch_bytes, Slice::begin());
    for piece in [&head].into_iter().chain(body) {
        let mut start = 0;
        while start < piece.len() {
            if room == 0 {
                send_batch(stream, &mut batch).await?;
                slice.rest().await;
                room = batch_bytes;
            }
            let length = room.min(piece.len() - start);
            batch.push(piece.slice(start..start + length));
            (start, room) = (start + length, room - length);
        }
    }
    send_batch(stream, &mut batch).await
}

async fn send_batch(stream: &Stream, batch: &mut Vec<SharedBytes>) -> Result<(), String> {
    let sent = within(STALL_TIMEOUT, stream.send(batch)).await;
    let sent = sent.ok_or_else(|| timed_out(STALL_TIMEOUT))?;
    sent.map_err(|error| format!("the connection failed: {error}"))
}

fn timed_out(timeout: Duration) -> String {
    format!("the server made no progress for {} s", timeout.as_secs())
}

fn explain_handshake(error: &io::Error) -> String {
    use CertificateError::{BadSignature, UnknownIssuer};
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let has_closed = error.kind() == io::ErrorKind::UnexpectedEof;
    if let Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) = cause {
        format!(
            "the server's certificate is not trusted; set {CA_FILE} to the certificate of its CA"
        )
    } else if has_closed || matches!(cause, Some(rustls::Error::InvalidMessage(_))) {
        "the TLS handshake failed; check whether the endpoint needs http:// instead".to_owned()
    } else {
        format!("the TLS handshake failed: {error}")
    }
}
