//! A minimal HTTP server for GET and HEAD requests, with one request per connection.
//!
//! It always accepts. At the connection limit it closes the oldest connection, preferably one that
//! has sent no request, so idle or slow clients cannot block a scrape or a health check.

use crate::observe::logging::warning_of;
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket};
use runtime::{clock, spawn, timer};
use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

const REQUEST_BYTES_MAX: usize = 8 * 1024;
/// A client has this long to send its request and read the response.
const EXCHANGE_MAX: Duration = Duration::from_secs(20);
/// This is part of the file descriptors that `network::open_files` reserves.
const CONNECTIONS_MAX: usize = 32;

/// A status line and a plain-text body.
pub(super) type Response = (&'static str, String);

struct Connection {
    socket: Socket,
    has_request: Cell<bool>,
}

/// Serves until the listener is shut down. `respond` gets the path without its query.
pub(super) async fn serve<F: Future<Output = Response> + 'static>(
    listener: &Listener,
    respond: impl Fn(String) -> F + Clone + 'static,
) {
    let open = Rc::new(RefCell::new(Vec::<Rc<Connection>>::new()));
    loop {
        let socket = match listener.accept().await {
            Ok(socket) => socket,
            Err(error) if error.kind() == ErrorKind::InvalidInput => return,
            Err(error) => {
                warning_of!(None, "Failed to accept a metrics connection.", error = error);
                timer::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let connection = Rc::new(Connection { socket, has_request: Cell::new(false) });
        admit(&mut open.borrow_mut(), &connection);
        let (open, respond) = (Rc::clone(&open), respond.clone());
        spawn(async move {
            let until = clock::now() + EXCHANGE_MAX;
            let _ = timer::before(Some(until), exchange(&connection, respond)).await;
            connection.socket.shutdown();
            open.borrow_mut().retain(|other| !Rc::ptr_eq(other, &connection));
        });
        // A request that has arrived is read before a later connection can replace it.
        timer::next_turn().await;
    }
}

fn admit(open: &mut Vec<Rc<Connection>>, new: &Rc<Connection>) {
    if open.len() >= CONNECTIONS_MAX {
        let idle = open.iter().position(|connection| !connection.has_request.get());
        open.remove(idle.unwrap_or(0)).socket.shutdown();
    }
    open.push(Rc::clone(new));
}

async fn exchange<F: Future<Output = Response>>(
    connection: &Connection,
    respond: impl Fn(String) -> F,
) {
    let mut pool = ReceivePool::new(4 * REQUEST_BYTES_MAX, 0);
    let mut buffer = ReceiveBuffer::new(&mut pool);
    let is_complete = |bytes: &[u8]| bytes.windows(4).any(|four| four == b"\r\n\r\n");
    while !is_complete(buffer.bytes()) && buffer.bytes().len() < REQUEST_BYTES_MAX {
        buffer.make_room(1, &mut pool);
        if !connection.socket.receive(&mut buffer, 0).await.is_ok_and(|received| received > 0) {
            return;
        }
    }
    connection.has_request.set(true);
    let (status, body) = match path_of(buffer.bytes()) {
        Some(path) => respond(path).await,
        None => ("400 Bad Request", "expected: GET /metrics HTTP/1.1\n".to_owned()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n\
         X-Content-Type-Options: nosniff\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    let mut pieces = vec![SharedBytes::copy_of(head.as_bytes())];
    if !buffer.bytes().starts_with(b"HEAD ") {
        pieces.push(SharedBytes::copy_of(body.as_bytes()));
    }
    drop(body);
    let _ = connection.socket.send(&mut pieces).await;
}

fn path_of(request: &[u8]) -> Option<String> {
    let line = String::from_utf8_lossy(request.split(|byte| *byte == b'\r').next()?);
    let mut words = line.split(' ');
    let (method, target, version) = (words.next()?, words.next()?, words.next()?);
    // A proxy names the host as well (RFC 9112, 3.2.2).
    let path = target
        .strip_prefix("http://")
        .map_or(target, |named| named.find('/').map_or("/", |at| &named[at..]));
    let is_served = matches!(method, "GET" | "HEAD") && version.starts_with("HTTP/1.");
    path.split('?').next().filter(|_| is_served).map(str::to_owned)
}
