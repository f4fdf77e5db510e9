//! Accepts connections and serves one request on each.

use super::http::{Failure, Request, Response};
use super::state::Console;
use super::{api, assets, guard};
use client::within;
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket};
use runtime::timer;
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Beyond this number, a new connection replaces the oldest one that has sent no request.
const CONNECTIONS_MAX: usize = 256;
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const RECEIVE_CHUNK_BYTES: usize = 128 * 1024;

struct Connection {
    socket: Socket,
    has_request: Cell<bool>,
}

pub(super) async fn run(console: Rc<Console>, listener: Listener) {
    let mut open: VecDeque<Weak<Connection>> = VecDeque::new();
    loop {
        let Ok(socket) = listener.accept().await else {
            // Descriptors become free as connections time out.
            timer::sleep(Duration::from_millis(100)).await;
            continue;
        };
        open.retain(|connection| connection.strong_count() > 0);
        if open.len() >= CONNECTIONS_MAX {
            let is_idle =
                |one: &Weak<Connection>| one.upgrade().is_some_and(|one| !one.has_request.get());
            let oldest = open.iter().position(is_idle).and_then(|at| open.remove(at)?.upgrade());
            let Some(oldest) = oldest else { continue };
            oldest.socket.shutdown();
        }
        let connection = Rc::new(Connection { socket, has_request: Cell::new(false) });
        open.push_back(Rc::downgrade(&connection));
        runtime::spawn(serve(Rc::clone(&console), connection));
    }
}

async fn serve(console: Rc<Console>, connection: Rc<Connection>) {
    let Some(Some(request)) = within(RECEIVE_TIMEOUT, receive(&connection.socket)).await else {
        return;
    };
    connection.has_request.set(true);
    let is_head = request.as_ref().is_ok_and(|request| request.method == "HEAD");
    let response = match request {
        Ok(request) => Box::pin(respond(&console, &request)).await,
        Err(failure) => failure.into(),
    };
    let mut pieces = vec![SharedBytes::copy_of(response.head().as_bytes())];
    if !is_head && !response.body.is_empty() {
        pieces.push(SharedBytes::copy_of(response.body.as_bytes()));
    }
    drop(response);
    within(SEND_TIMEOUT, connection.socket.send(&mut pieces)).await;
}

/// Returns `None` if the connection closes first.
async fn receive(socket: &Socket) -> Option<Result<Request, Failure>> {
    socket.until_readable().await;
    let mut pool = ReceivePool::new(RECEIVE_CHUNK_BYTES, 0);
    let mut buffer = ReceiveBuffer::new(&mut pool);
    loop {
        buffer.make_room(0, &mut pool);
        socket.receive(&mut buffer, 0).await.ok().filter(|received| *received > 0)?;
        if let Some(request) = Request::parse(buffer.bytes()).transpose() {
            return Some(request);
        }
    }
}

async fn respond(console: &Console, request: &Request) -> Response {
    if let Err(failure) = guard::check(request) {
        return failure.into();
    }
    match assets::find(&request.path) {
        Some((content_type, content)) => Response::ok(content_type, content.to_owned()),
        None => api::respond(console, request).await,
    }
}
