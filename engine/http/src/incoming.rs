//! The receiving side of an HTTP/1.1 connection: heads, and bodies in their three framings.

use crate::error::Error;
use httparse::{EMPTY_HEADER, Status};
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use std::cell::RefCell;
use std::rc::Rc;
use transport::Stream;

const HEAD_BYTES_MAX: usize = 64 * 1024;
const HEADERS_MAX: usize = 256;
const RECEIVE_CHUNK_BYTES: usize = 256 * 1024;
const SPARE_CHUNKS: usize = 4;

/// The receive buffers that the connections of one thread share.
pub type SharedPool = Rc<RefCell<ReceivePool>>;

/// A pool whose chunks suit large bodies.
#[must_use]
pub fn receive_pool() -> SharedPool {
    Rc::new(RefCell::new(ReceivePool::new(RECEIVE_CHUNK_BYTES, SPARE_CHUNKS)))
}

/// Headers with lower-case names.
#[derive(Default)]
pub struct Headers(Vec<(String, String)>);

impl Headers {
    fn of(parsed: &[httparse::Header<'_>]) -> Self {
        let own = |header: &httparse::Header<'_>| {
            (header.name.to_ascii_lowercase(), String::from_utf8_lossy(header.value).into_owned())
        };
        Self(parsed.iter().map(own).collect())
    }

    /// The value of the first header with this lower-case name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| found == name).map(|(_, value)| value.trim())
    }

    /// The values of all headers with this lower-case name.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.trim())
    }
}

/// What remains of a body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// This number of bytes.
    Length(u64),
    /// The size line of a chunk is next.
    ChunkHeader,
    /// This number of bytes of the current chunk, then further chunks.
    ChunkData(u64),
    /// The trailers after the last chunk.
    Trailers,
    /// Everything until the server closes the connection.
    UntilClose,
}

/// The head of a response.
pub struct Head {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: Headers,
    /// The part of the body that has not been read yet.
    pub framing: Framing,
    /// Whether the connection is reused once the body has been read.
    pub keeps_alive: bool,
}

impl Head {
    fn new(status: u16, version: Option<u8>, headers: Headers) -> Result<Self, Error> {
        let framing = match (headers.get("transfer-encoding"), headers.get("content-length")) {
            _ if matches!(status, 204 | 304) => Framing::Length(0),
            (Some(coding), _) if coding.eq_ignore_ascii_case("chunked") => Framing::ChunkHeader,
            (Some(_), _) => return Err(Error::Malformed),
            (None, Some(length)) => Framing::Length(length.parse().map_err(|_| Error::Malformed)?),
            (None, None) => Framing::UntilClose,
        };
        let closes = headers
            .get("connection")
            .is_some_and(|value| value.to_ascii_lowercase().contains("close"));
        let keeps_alive = version == Some(1) && !closes && framing != Framing::UntilClose;
        Ok(Self { status, headers, framing, keeps_alive })
    }
}

/// A request as a server receives it.
pub struct Received {
    /// The method, such as `GET`.
    pub method: String,
    /// The path, still percent-encoded.
    pub path: String,
    /// The query without its `?`, still percent-encoded.
    pub query: String,
    /// The headers.
    pub headers: Headers,
    /// The body. It is empty if only the head was read.
    pub body: Vec<u8>,
}

impl Received {
    /// The request at the start of `bytes` with the length of its head, or `None` while the head is
    /// incomplete.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Option<(usize, Self)>, Error> {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        let Status::Complete(length) = head.parse(bytes).map_err(parse_error)? else {
            return Ok(None);
        };
        let target = head.path.unwrap_or_default();
        // A proxy names the host as well (RFC 9112, section 3.2.2).
        let target = target
            .strip_prefix("http://")
            .map_or(target, |named| named.find('/').map_or("/", |at| &named[at..]));
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let [method, path, query] =
            [head.method.unwrap_or_default(), path, query].map(str::to_owned);
        let headers = Headers::of(head.headers);
        Ok(Some((length, Self { method, path, query, headers, body: Vec::new() })))
    }
}

fn parse_error(error: httparse::Error) -> Error {
    match error {
        httparse::Error::TooManyHeaders => Error::HeadTooLarge,
        _ => Error::Malformed,
    }
}

/// Reads messages from a stream. After an error or a dropped future it must be discarded.
pub struct Incoming {
    stream: Rc<Stream>,
    buffer: ReceiveBuffer,
    pool: SharedPool,
}

impl Incoming {
    /// Starts reading at the next byte of `stream`.
    #[must_use]
    pub fn new(stream: Rc<Stream>, pool: SharedPool) -> Self {
        let buffer = ReceiveBuffer::new(&mut pool.borrow_mut());
        Self { stream, buffer, pool }
    }

    /// Returns the memory to the pool, and reports whether all received bytes were consumed.
    pub(crate) fn finish(self) -> bool {
        let is_empty = self.buffer.bytes().is_empty();
        self.buffer.retire(&mut self.pool.borrow_mut());
        is_empty
    }

    async fn receive(&mut self) -> Result<usize, Error> {
        self.buffer.make_room(0, &mut self.pool.borrow_mut());
        let received = self.stream.receive(&mut self.buffer, 0).await;
        received.map_err(Error::Io)
    }

    /// Receives until `parse` recognizes the front of the buffer, and consumes that part.
    async fn parsed<T>(
        &mut self,
        bytes_max: usize,
        parse: impl Fn(&[u8]) -> Result<Option<(usize, T)>, Error>,
    ) -> Result<T, Error> {
        loop {
            let bytes = self.buffer.bytes();
            if let Some((length, value)) = parse(&bytes[..bytes.len().min(bytes_max)])? {
                self.buffer.take(length);
                return Ok(value);
            }
            if self.buffer.bytes().len() >= bytes_max {
                return Err(Error::HeadTooLarge);
            }
            if self.receive().await? == 0 {
                return Err(Error::Closed);
            }
        }
    }

    /// Reads the head of the final response, skipping informational ones.
    pub(crate) async fn response(&mut self) -> Result<Head, Error> {
        let parse = |bytes: &[u8]| {
            let mut headers = [EMPTY_HEADER; HEADERS_MAX];
            let mut head = httparse::Response::new(&mut headers);
            let Status::Complete(length) = head.parse(bytes).map_err(parse_error)? else {
                return Ok(None);
            };
            let status = head.code.unwrap_or_default();
            Ok(Some((length, Head::new(status, head.version, Headers::of(head.headers))?)))
        };
        loop {
            let head = self.parsed(HEAD_BYTES_MAX, parse).await?;
            if head.status >= 200 {
                return Ok(head);
            }
        }
    }

    /// Reads the head of a request.
    pub(crate) async fn request_head(&mut self, bytes_max: usize) -> Result<Received, Error> {
        self.parsed(bytes_max, Received::parse).await
    }

    /// Reads a whole request, for the fake servers of tests. Returns `None` if the connection ends
    /// first or the request is malformed.
    pub async fn request(&mut self) -> Option<Received> {
        let mut request = self.request_head(HEAD_BYTES_MAX).await.ok()?;
        let length = request.headers.get("content-length").unwrap_or("0");
        let mut framing = Framing::Length(length.parse().ok()?);
        while let Some(piece) = self.piece(&mut framing).await.ok()? {
            request.body.extend_from_slice(&piece);
        }
        Some(request)
    }

    /// Returns the next bytes of a body, or `None` at its end.
    pub(crate) async fn piece(
        &mut self,
        framing: &mut Framing,
    ) -> Result<Option<SharedBytes>, Error> {
        loop {
            *framing = match *framing {
                Framing::Length(0) => return Ok(None),
                Framing::ChunkHeader => {
                    match chunk_size(&self.line().await?).ok_or(Error::Malformed)? {
                        0 => Framing::Trailers,
                        size => Framing::ChunkData(size),
                    }
                }
                Framing::ChunkData(0) => match self.line().await?.is_empty() {
                    true => Framing::ChunkHeader,
                    false => return Err(Error::Malformed),
                },
                Framing::Trailers => match self.line().await?.is_empty() {
                    true => Framing::Length(0),
                    false => Framing::Trailers,
                },
                Framing::UntilClose => return self.at_most(u64::MAX).await,
                Framing::Length(ref mut left) | Framing::ChunkData(ref mut left) => {
                    let piece = self.at_most(*left).await?.ok_or(Error::Closed)?;
                    *left -= piece.len() as u64;
                    return Ok(Some(piece));
                }
            };
        }
    }

    /// Whether the next `length` bytes of a body can be received directly into a chunk of that
    /// size.
    pub(crate) fn can_receive_whole(&self, framing: Framing, length: usize) -> bool {
        matches!(framing, Framing::Length(left) if left >= length as u64)
            && length > RECEIVE_CHUNK_BYTES
            && length >= self.buffer.bytes().len()
    }

    /// Makes `chunk` the target of `receive_whole`.
    pub(crate) fn continue_in(&mut self, chunk: ChunkWriter) {
        self.buffer.continue_in(chunk, &mut self.pool.borrow_mut());
    }

    /// Receives at most once, and returns the next `length` bytes of a body if all have arrived.
    pub(crate) async fn receive_whole(
        &mut self,
        framing: &mut Framing,
        length: usize,
    ) -> Result<Option<SharedBytes>, Error> {
        if self.buffer.bytes().len() < length {
            match self.stream.receive(&mut self.buffer, length).await {
                Ok(0) => return Err(Error::Closed),
                Ok(_) if self.buffer.bytes().len() < length => return Ok(None),
                Ok(_) => {}
                Err(error) => return Err(Error::Io(error)),
            }
        }
        if let Framing::Length(left) = framing {
            *left -= length as u64;
        }
        Ok(Some(self.buffer.take(length)))
    }

    async fn at_most(&mut self, bytes: u64) -> Result<Option<SharedBytes>, Error> {
        if self.buffer.bytes().is_empty() && self.receive().await? == 0 {
            return Ok(None);
        }
        let length = bytes.min(self.buffer.bytes().len() as u64);
        Ok(Some(self.buffer.take(length as usize)))
    }

    async fn line(&mut self) -> Result<Vec<u8>, Error> {
        self.parsed(HEAD_BYTES_MAX, |bytes| {
            let end = bytes.windows(2).position(|pair| pair == b"\r\n");
            Ok(end.map(|end| (end + 2, bytes[..end].to_vec())))
        })
        .await
    }
}

fn chunk_size(line: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(line).ok()?.split(';').next()?;
    u64::from_str_radix(digits.trim(), 16).ok()
}
