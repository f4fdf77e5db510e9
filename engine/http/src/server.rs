//! A server for requests without a body, with one request on each connection.
//!
//! It always accepts. At the connection limit it closes the oldest connection that has sent no
//! request, so idle or slow clients cannot block a scrape or a health check.

use crate::error::Error;
use crate::incoming::{Incoming, Received};
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::ReceivePool;
use runtime::socket::{Listener, Socket};
use runtime::{spawn, timer};
use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::rc::{Rc, Weak};
use std::time::Duration;
use transport::Stream;

/// A client has this time to send its request.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failed accept, the server waits for connections to time out and free their descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The limits of a server.
#[derive(Clone, Copy)]
pub struct Options {
    /// The number of open connections.
    pub connections_max: usize,
    /// If every open connection has sent a request, whether a new one replaces the oldest.
    /// Otherwise the server closes the new one.
    pub replaces_busy: bool,
    /// The size of a request's head.
    pub head_bytes_max: usize,
    /// The time that a client has to read its response.
    pub send_timeout: Duration,
    /// Reports a failed accept, after which the server continues.
    pub on_accept_error: fn(&io::Error),
}

impl Options {
    /// The limits of a Prometheus endpoint. The broker reserves descriptors for these connections.
    pub const METRICS: Self = Self {
        connections_max: 32,
        replaces_busy: true,
        head_bytes_max: 16 * 1024,
        send_timeout: Duration::from_secs(20),
        on_accept_error: |_| (),
    };
}

/// The reason why the bytes of a client are not a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidRequest {
    /// They are not HTTP/1.
    Malformed,
    /// The head has too many bytes or headers.
    TooLarge,
}

/// The status codes that servers return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of RFC 9110")]
pub enum Status {
    Ok,
    BadRequest,
    Unauthorized,
    Forbidden,
    NotFound,
    MethodNotAllowed,
    TooManyRequests,
    HeadersTooLarge,
    BadGateway,
    ServiceUnavailable,
}

impl Status {
    fn line(self) -> &'static str {
        match self {
            Self::Ok => "200 OK",
            Self::BadRequest => "400 Bad Request",
            Self::Unauthorized => "401 Unauthorized",
            Self::Forbidden => "403 Forbidden",
            Self::NotFound => "404 Not Found",
            Self::MethodNotAllowed => "405 Method Not Allowed",
            Self::TooManyRequests => "429 Too Many Requests",
            Self::HeadersTooLarge => "431 Request Header Fields Too Large",
            Self::BadGateway => "502 Bad Gateway",
            Self::ServiceUnavailable => "503 Service Unavailable",
        }
    }
}

/// A response. The server adds the framing, and omits the body for a HEAD request.
pub struct Response {
    /// The status code.
    pub status: Status,
    /// The media type of the body.
    pub content_type: &'static str,
    /// Further headers. The values must not contain text from a client or a cluster.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: String,
}

impl Response {
    /// A response without further headers.
    #[must_use]
    pub fn new(status: Status, content_type: &'static str, body: String) -> Self {
        Self { status, content_type, headers: Vec::new(), body }
    }

    /// A response in Prometheus's text format, which also suits a plain message.
    #[must_use]
    pub fn metrics(status: Status, body: String) -> Self {
        Self::new(status, "text/plain; version=0.0.4; charset=utf-8", body)
    }

    fn encode(self, has_body: bool) -> Vec<SharedBytes> {
        let mut head = format!(
            "HTTP/1.1 {}\r\nContent-Type: {}\r\nContent-Length: {}\r\n\
             X-Content-Type-Options: nosniff\r\nConnection: close\r\n",
            self.status.line(),
            self.content_type,
            self.body.len()
        );
        for (name, value) in &self.headers {
            let _ = write!(head, "{name}: {value}\r\n");
        }
        let mut pieces = vec![SharedBytes::copy_of((head + "\r\n").as_bytes())];
        if has_body && !self.body.is_empty() {
            pieces.push(SharedBytes::copy_of(self.body.as_bytes()));
        }
        pieces
    }
}

struct Connection {
    socket: Rc<Socket>,
    has_request: Cell<bool>,
}

/// Serves until the listener is shut down. `respond` also chooses the response to an invalid
/// request.
pub async fn serve<F: Future<Output = Response> + 'static>(
    listener: &Listener,
    options: Options,
    respond: impl Fn(Result<Received, InvalidRequest>) -> F + Clone + 'static,
) {
    serve_by_socket(listener, options, move |request, _| respond(request)).await;
}

/// Like [`serve`], for responses that depend on the addresses of the connection.
pub async fn serve_by_socket<F: Future<Output = Response> + 'static>(
    listener: &Listener,
    options: Options,
    respond: impl Fn(Result<Received, InvalidRequest>, &Socket) -> F + Clone + 'static,
) {
    let mut open: Vec<Weak<Connection>> = Vec::new();
    loop {
        match listener.accept().await {
            Ok(socket) if make_room(&mut open, &options) => {
                let socket = Rc::new(socket);
                let connection = Rc::new(Connection { socket, has_request: Cell::new(false) });
                open.push(Rc::downgrade(&connection));
                spawn(exchange(connection, options, respond.clone()));
                // A request that has arrived is read before a later connection can replace it.
                timer::next_turn().await;
            }
            Ok(_refused) => {}
            Err(error) if error.kind() == ErrorKind::InvalidInput => return,
            Err(error) => {
                (options.on_accept_error)(&error);
                timer::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Returns whether another connection fits, possibly after closing one.
fn make_room(open: &mut Vec<Weak<Connection>>, options: &Options) -> bool {
    open.retain(|connection| connection.strong_count() > 0);
    if open.len() < options.connections_max {
        return true;
    }
    let is_idle = |one: &Weak<Connection>| one.upgrade().is_some_and(|one| !one.has_request.get());
    let oldest = open.iter().position(is_idle).or(options.replaces_busy.then_some(0));
    let Some(oldest) = oldest.and_then(|at| open.remove(at).upgrade()) else { return false };
    oldest.socket.shutdown();
    true
}

async fn exchange<F: Future<Output = Response>>(
    connection: Rc<Connection>,
    options: Options,
    respond: impl Fn(Result<Received, InvalidRequest>, &Socket) -> F,
) {
    let receiving = receive(&connection.socket, options.head_bytes_max);
    let request = match timer::within(RECEIVE_TIMEOUT, receiving).await {
        Some(Ok(request)) => Ok(request),
        Some(Err(Error::Malformed)) => Err(InvalidRequest::Malformed),
        Some(Err(Error::HeadTooLarge)) => Err(InvalidRequest::TooLarge),
        Some(Err(_)) | None => return,
    };
    connection.has_request.set(true);
    let is_head = request.as_ref().is_ok_and(|request| request.method == "HEAD");
    let mut pieces = Box::pin(respond(request, &connection.socket)).await.encode(!is_head);
    timer::within(options.send_timeout, connection.socket.send(&mut pieces)).await;
}

async fn receive(socket: &Rc<Socket>, head_bytes_max: usize) -> Result<Received, Error> {
    let pool = Rc::new(RefCell::new(ReceivePool::new(2 * head_bytes_max, 0)));
    let stream = Rc::new(Stream::plain(Rc::clone(socket)));
    Incoming::new(stream, pool).request_head(head_bytes_max).await
}
