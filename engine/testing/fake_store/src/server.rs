//! The connections of the fake store: it reads requests, applies faults and sends responses.

use crate::fault::{Fault, Request};
use crate::operations::{self, Reply};
use crate::state::FakeStore;
use http::incoming::{Incoming, Received, receive_pool};
use runtime::buffer::SharedBytes;
use runtime::socket::Listener;
use runtime::{spawn, timer};
use std::fmt::Write as _;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use transport::Stream;

const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);
/// XML responses are sent in HTTP chunks of this size.
const CHUNK_BYTES: usize = 1000;

impl FakeStore {
    /// Listens on `address` and serves in a task of the current runtime. Returns the bound address.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn start(&self, address: SocketAddr) -> io::Result<SocketAddr> {
        let listener = Listener::bind(address, false)?;
        let bound = listener.local_address()?;
        spawn(self.clone().serve(listener));
        Ok(bound)
    }

    /// Serves the connections of `listener`. The future never completes.
    pub async fn serve(self, listener: Listener) {
        loop {
            match listener.accept().await {
                Ok(socket) => spawn(self.clone().serve_stream(Stream::plain(Rc::new(socket)))),
                Err(_) => timer::sleep(ACCEPT_BACKOFF).await,
            }
        }
    }

    /// Serves one connection, which may use TLS.
    pub async fn serve_stream(self, stream: Stream) {
        self.state.borrow_mut().connections += 1;
        let connection = self.state.borrow().connections;
        let stream = Rc::new(stream);
        let mut incoming = Incoming::new(Rc::clone(&stream), receive_pool());
        while let Some(received) = incoming.request().await {
            let (reply, fault) = match operations::parse(&received, connection) {
                Ok(request) => {
                    let fault = self.admit(&request);
                    if let Some(Fault::LandLate(delay)) = fault {
                        stream.shutdown();
                        timer::sleep(delay).await;
                    }
                    (self.handle(&request, received, fault).await, fault)
                }
                Err(reply) => (reply, None),
            };
            if matches!(fault, Some(Fault::LandLate(_) | Fault::LoseResponse)) {
                return;
            }
            let (head, mut body) = encode(&reply);
            let is_cut = fault == Some(Fault::CutBody);
            if is_cut {
                body = body.slice(0..body.len() / 2);
            }
            self.transfer(body.len()).await;
            let sent = stream.send(&mut vec![head, body]).await;
            if sent.is_err() || is_cut || fault == Some(Fault::CloseAfterResponse) {
                return;
            }
        }
    }

    /// Waits for the time that a body takes at the rate of one request.
    async fn transfer(&self, bytes: usize) {
        let rate = self.state.borrow().request_bytes_per_s;
        if let Some(rate) = rate {
            timer::sleep(Duration::from_secs_f64(bytes as f64 / rate.get() as f64)).await;
        }
    }

    async fn handle(
        &self,
        request: &Request,
        received: Received,
        mut fault: Option<Fault>,
    ) -> Reply {
        let latency = self.state.borrow().benchmark_latency;
        if let Some(latency) = latency {
            timer::sleep(latency).await;
        }
        self.transfer(request.body_bytes).await;
        match fault {
            Some(Fault::Unavailable) => return Reply::error(503, "SlowDown"),
            Some(Fault::Denied) => return Reply::error(403, "AccessDenied"),
            Some(Fault::Error(status, code)) => return Reply::error(status, code),
            Some(Fault::ErrorIn200) => return Reply::error(200, "InternalError"),
            Some(Fault::Delay(delay)) => timer::sleep(delay).await,
            Some(Fault::CheckConditionEarly(delay)) => {
                if let Err(reply) = operations::check_condition(self, &request.key, &received) {
                    return reply;
                }
                timer::sleep(delay).await;
                fault = Some(Fault::IgnoreConditions);
            }
            _ => {}
        }
        operations::apply(self, request, received, fault).unwrap_or_else(|reply| reply)
    }
}

/// Returns the head and the body of a response. As in S3, documents are chunked and objects are
/// not.
fn encode(reply: &Reply) -> (SharedBytes, SharedBytes) {
    let mut head = format!("HTTP/1.1 {} Fake\r\n", reply.status);
    for (name, value) in &reply.headers {
        let _ = write!(head, "{name}: {value}\r\n");
    }
    let body = if reply.is_document {
        head.push_str("Content-Type: application/xml\r\nTransfer-Encoding: chunked\r\n\r\n");
        let mut chunked = Vec::new();
        for chunk in reply.body.chunks(CHUNK_BYTES).chain([&[][..]]) {
            chunked.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
            chunked.extend_from_slice(chunk);
            chunked.extend_from_slice(b"\r\n");
        }
        SharedBytes::copy_of(&chunked)
    } else {
        let _ = write!(head, "Content-Length: {}\r\n\r\n", reply.body.len());
        reply.body.clone()
    };
    (SharedBytes::copy_of(head.as_bytes()), body)
}
