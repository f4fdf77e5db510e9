//! An HTTP/1.1 client for one endpoint, with keep-alive and timeouts on progress.

use crate::error::{ConnectError, Error};
use crate::incoming::{Framing, Head, Incoming, SharedPool, receive_pool};
use crate::proxy::{Proxies, Proxy};
use crate::url::Url;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::clock::{self, Nanos};
use runtime::socket::Socket;
use runtime::timer::within;
use runtime::{Slice, names, race};
use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use transport::ServiceTls;
use transport::Stream;

/// Idle connections are closed to stay within this number. The caller bounds the active ones.
pub const CONNECTIONS_MAX: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUTS_MAX: usize = 2;
/// By default, a request fails if it neither sends nor receives anything for this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A server may take a further second to respond for each of these amounts of a request's body.
const STORED_BYTES_PER_S: usize = 4 << 20;
/// After a failed send, the client waits this long for a response that explains it.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(10);
const ADDRESSES_LAST: Duration = Duration::from_secs(5);
const PLAIN_SEND_BYTES: usize = 512 * 1024;
/// The ciphertext of this amount is small enough for the allocator to reuse its memory.
const TLS_SEND_BYTES: usize = 48 * 1024;

/// A request. The client adds the framing, and `host` and `user-agent` unless `headers` has them.
pub struct Request<'a> {
    /// The method, such as `GET`.
    pub method: &'a str,
    /// The encoded path and query.
    pub target: &'a str,
    /// Headers with lower-case names. The values must not contain control characters.
    pub headers: &'a [(&'a str, String)],
    /// The pieces of the body, which are sent without a copy.
    pub body: &'a [SharedBytes],
    /// Whether the request may use an idle connection, which the server may be closing.
    pub may_reuse: bool,
}

struct Connection {
    stream: Rc<Stream>,
    _counted: Rc<()>,
}

/// The connections of one thread to one server.
pub struct Client {
    /// The server. The client ignores the path and the query.
    pub endpoint: Url,
    pub(crate) stall_timeout: Duration,
    tls: Result<ServiceTls, String>,
    proxy: Option<Proxy>,
    pool: SharedPool,
    /// Idle connections with the time at which they expire, oldest first.
    idle: RefCell<Vec<(Connection, Nanos)>>,
    /// Every connection holds a clone.
    open: Rc<()>,
    addresses: RefCell<(Vec<SocketAddr>, Nanos)>,
    next_address: Cell<usize>,
}

/// A response whose body is still to be read. Dropping it early closes the connection.
pub struct Response<'a> {
    /// The status and the headers.
    pub head: Head,
    client: &'a Client,
    source: Option<(Connection, Incoming)>,
    slice: Slice,
}

impl Client {
    /// An error in `tls` fails each connection to an https endpoint, and is ignored for http.
    #[must_use]
    pub fn new(endpoint: Url, tls: Result<ServiceTls, String>) -> Self {
        Self {
            endpoint,
            stall_timeout: STALL_TIMEOUT,
            tls,
            proxy: None,
            pool: receive_pool(),
            idle: RefCell::default(),
            open: Rc::default(),
            addresses: RefCell::default(),
            next_address: Cell::default(),
        }
    }

    /// Uses the proxy that `proxies` has for the endpoint.
    #[must_use]
    pub fn through(self, proxies: &Proxies) -> Self {
        Self { proxy: proxies.of_server(&self.endpoint).cloned(), ..self }
    }

    /// The proxy that forwards each request. An https endpoint is reached through a tunnel instead.
    fn forwarding_proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref().filter(|_| !self.endpoint.is_tls)
    }

    /// Sends a request once, and returns when the head of the response has arrived.
    pub async fn send(&self, request: &Request<'_>) -> Result<Response<'_>, Error> {
        let connection = match self.take_idle(request.may_reuse) {
            Some(connection) => connection,
            // Rare and large, so the futures of requests do not reserve its memory.
            None => Box::pin(self.connect())
                .await
                .map_err(|cause| Error::Connect(self.endpoint.to_string(), cause))?,
        };
        let body_bytes: usize = request.body.iter().map(|piece| piece.len()).sum();
        let head = SharedBytes::copy_of(self.head_of(request, body_bytes).as_bytes());
        let mut incoming = Incoming::new(Rc::clone(&connection.stream), Rc::clone(&self.pool));
        let timeout =
            self.stall_timeout + Duration::from_secs((body_bytes / STORED_BYTES_PER_S) as u64);
        let sending = send_all(&connection.stream, head, request.body);
        let head = exchange(sending, incoming.response(), timeout).await?;
        if let Some(proxy) = self.forwarding_proxy().filter(|_| head.status == 407) {
            return Err(Error::Connect(self.endpoint.to_string(), refusal(proxy, head.status)));
        }
        Ok(Response {
            head,
            client: self,
            source: Some((connection, incoming)),
            slice: Slice::begin(),
        })
    }

    fn head_of(&self, request: &Request<'_>, body_bytes: usize) -> String {
        let Request { method, target, .. } = request;
        let mut head = match self.forwarding_proxy() {
            Some(proxy) => {
                format!("{method} {}{target} HTTP/1.1\r\n{}", self.endpoint, credentials_of(proxy))
            }
            None => format!("{method} {target} HTTP/1.1\r\n"),
        };
        if request.headers.iter().all(|(name, _)| *name != "host") {
            let _ = write!(head, "host: {}\r\n", self.endpoint.authority());
        }
        for (name, value) in request.headers {
            let _ = write!(head, "{name}: {value}\r\n");
        }
        if request.method != "GET" {
            let _ = write!(head, "content-length: {body_bytes}\r\n");
        }
        if request.headers.iter().all(|(name, _)| *name != "user-agent") {
            head.push_str("user-agent: weir\r\n");
        }
        head + "accept-encoding: identity\r\n\r\n"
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

    async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if clock::now() >= self.addresses.borrow().1 {
            let peer = self.proxy.as_ref().map_or(&self.endpoint, |proxy| &proxy.url);
            let found = names::resolve(&peer.host_and_port()).await?;
            *self.addresses.borrow_mut() = (found, clock::now() + ADDRESSES_LAST);
        }
        Ok(self.addresses.borrow().0.clone())
    }

    async fn connect(&self) -> Result<Connection, ConnectError> {
        self.connect_to_any().await.map_err(|cause| match (&self.proxy, &cause) {
            (Some(proxy), ConnectError::Unreachable(_) | ConnectError::TimedOut(_)) => {
                ConnectError::Proxy(proxy.url.authority(), cause.to_string())
            }
            _ => cause,
        })
    }

    /// Each connection starts at the next address, which spreads the load over the addresses.
    async fn connect_to_any(&self) -> Result<Connection, ConnectError> {
        let counted = Rc::clone(&self.open);
        let addresses = self.resolve().await.map_err(ConnectError::Unreachable)?;
        let first = self.next_address.replace(self.next_address.get().wrapping_add(1));
        let none = io::Error::new(ErrorKind::NotFound, "the host name has no address");
        let (mut reason, mut timeouts) = (ConnectError::Unreachable(none), 0);
        for index in 0..addresses.len() {
            let address = addresses[first.wrapping_add(index) % addresses.len()];
            match within(CONNECT_TIMEOUT, self.connect_to(address)).await {
                Some(Ok(stream)) => {
                    return Ok(Connection { stream: Rc::new(stream), _counted: counted });
                }
                Some(Err(error)) => reason = error,
                None => {
                    (reason, timeouts) = (ConnectError::TimedOut(CONNECT_TIMEOUT), timeouts + 1)
                }
            }
            if timeouts == CONNECT_TIMEOUTS_MAX {
                break;
            }
        }
        Err(reason)
    }

    async fn connect_to(&self, address: SocketAddr) -> Result<Stream, ConnectError> {
        use ConnectError::{Handshake, TlsSettings, Unreachable};
        let socket = Rc::new(Socket::connect(address).await.map_err(Unreachable)?);
        if !self.endpoint.is_tls {
            return Ok(Stream::plain(socket));
        }
        if let Some(proxy) = &self.proxy {
            let failed =
                |error: Error| ConnectError::Proxy(proxy.url.authority(), error.to_string());
            let status = self.open_tunnel(proxy, &socket).await.map_err(failed)?;
            if !(200..300).contains(&status) {
                return Err(refusal(proxy, status));
            }
        }
        let name = ServerName::try_from(self.endpoint.host.clone());
        let name = name.map_err(|error| TlsSettings(error.to_string()))?;
        let session = ClientConnection::new(self.tls.clone().map_err(TlsSettings)?.config(), name);
        let session = session.map_err(|error| TlsSettings(error.to_string()))?;
        Stream::with_tls(socket, session.into(), Rc::clone(&self.pool)).await.map_err(Handshake)
    }

    /// Returns the proxy's status. The server sends nothing before the client starts the handshake.
    async fn open_tunnel(&self, proxy: &Proxy, socket: &Rc<Socket>) -> Result<u16, Error> {
        let (server, credentials) = (self.endpoint.host_and_port(), credentials_of(proxy));
        let head = format!("CONNECT {server} HTTP/1.1\r\nhost: {server}\r\n{credentials}\r\n");
        let stream = Rc::new(Stream::plain(Rc::clone(socket)));
        send_batch(&stream, &mut vec![SharedBytes::copy_of(head.as_bytes())]).await?;
        let mut incoming = Incoming::new(stream, Rc::clone(&self.pool));
        let status = incoming.response().await?.status;
        incoming.finish();
        Ok(status)
    }
}

/// The header line that authenticates to the proxy, or nothing.
fn credentials_of(proxy: &Proxy) -> String {
    let line = |value| format!("proxy-authorization: {value}\r\n");
    proxy.authorization.as_ref().map(line).unwrap_or_default()
}

fn refusal(proxy: &Proxy, status: u16) -> ConnectError {
    let remedy = if status == 407 { "; check the user and the password in its URL" } else { "" };
    let why = format!("it responded with HTTP status {status}{remedy}");
    ConnectError::Proxy(proxy.url.authority(), why)
}

impl Response<'_> {
    /// Returns the next bytes of the body, or `None` at its end.
    pub async fn piece(&mut self) -> Result<Option<SharedBytes>, Error> {
        self.slice.yield_if_over().await;
        let Some((connection, mut incoming)) = self.source.take() else { return Ok(None) };
        let timeout = self.client.stall_timeout;
        let piece = within(timeout, incoming.piece(&mut self.head.framing)).await;
        let piece = piece.ok_or(Error::Stalled(timeout))??;
        if piece.is_some() {
            self.source = Some((connection, incoming));
        } else if incoming.finish() && self.head.keeps_alive {
            self.client.idle.borrow_mut().push((connection, clock::now() + IDLE_MAX));
        }
        Ok(piece)
    }

    /// Whether `whole` can receive the next `length` bytes of the body.
    #[must_use]
    pub fn can_receive_whole(&self, length: usize) -> bool {
        let source = self.source.as_ref();
        source.is_some_and(|(_, incoming)| incoming.can_receive_whole(self.head.framing, length))
    }

    /// Receives the next `length` bytes of the body directly into `chunk`.
    pub async fn whole(&mut self, chunk: ChunkWriter, length: usize) -> Result<SharedBytes, Error> {
        let (connection, mut incoming) = self.source.take().expect("the caller has checked");
        incoming.continue_in(chunk);
        loop {
            self.slice.yield_if_over().await;
            let step = incoming.receive_whole(&mut self.head.framing, length);
            let timeout = self.client.stall_timeout;
            if let Some(bytes) = within(timeout, step).await.ok_or(Error::Stalled(timeout))?? {
                self.source = Some((connection, incoming));
                return Ok(bytes);
            }
        }
    }

    /// Reads the rest of the body.
    pub async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>, Error> {
        if matches!(self.head.framing, Framing::Length(length) if length > bytes_max as u64) {
            return Err(Error::BodyTooLarge(bytes_max));
        }
        let mut body = Vec::new();
        while let Some(piece) = self.piece().await? {
            if body.len() + piece.len() > bytes_max {
                return Err(Error::BodyTooLarge(bytes_max));
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }
}

/// Sends and receives at once, because a server may reject a request without reading its body.
async fn exchange(
    sending: impl Future<Output = Result<(), Error>>,
    receiving: impl Future<Output = Result<Head, Error>>,
    timeout: Duration,
) -> Result<Head, Error> {
    enum First {
        Sent(Result<(), Error>),
        Response(Result<Head, Error>),
    }
    let (mut sending, mut receiving) = (pin!(sending), pin!(receiving));
    let sent = async { First::Sent(sending.as_mut().await) };
    let first = race(sent, async { First::Response(receiving.as_mut().await) }).await;
    let rejection = match first {
        First::Sent(Ok(())) => {
            return within(timeout, receiving).await.unwrap_or(Err(Error::Stalled(timeout)));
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
async fn send_all(stream: &Stream, head: SharedBytes, body: &[SharedBytes]) -> Result<(), Error> {
    let batch_bytes = if stream.is_encrypted() { TLS_SEND_BYTES } else { PLAIN_SEND_BYTES };
    let (mut batch, mut room, mut slice) = (Vec::new(), batch_bytes, Slice::begin());
    for piece in [&head].into_iter().chain(body) {
        let mut start = 0;
        while start < piece.len() {
            if room == 0 {
                send_batch(stream, &mut batch).await?;
                slice.yield_if_over().await;
                room = batch_bytes;
            }
            let length = room.min(piece.len() - start);
            batch.push(piece.slice(start..start + length));
            (start, room) = (start + length, room - length);
        }
    }
    send_batch(stream, &mut batch).await
}

async fn send_batch(stream: &Stream, batch: &mut Vec<SharedBytes>) -> Result<(), Error> {
    let sent = within(STALL_TIMEOUT, stream.send(batch)).await;
    let sent = sent.ok_or(Error::Stalled(STALL_TIMEOUT))?;
    sent.map_err(Error::Io)
}
