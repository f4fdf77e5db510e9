//! The byte stream of a connection, in plaintext or over TLS.

use crate::AdmissionError;
use crate::clients::BrokerTls;
use crate::encrypted::Encrypted;
use crate::peer_certificate::PeerCertificate;
use crate::trust::rejected_peer::named;
use crate::trust::rejection::{Rejection, to_io_error};
use crate::trust::usage::Role;
use runtime::buffer::SharedBytes;
use runtime::page_cache::{FileRange, RangeCursor};
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Socket, was_interrupted};
use rustls::Connection as Session;
use rustls::pki_types::CertificateDer;
use std::cell::RefCell;
use std::io::{self, BufRead as _, Write as _};
use std::rc::Rc;

/// The number of bytes that are encrypted per send. Other tasks run between the sends, and a large
/// response is never held twice in memory.
const SEND_AT_ONCE_BYTES: usize = 256 * 1024;

/// A connected socket, with or without TLS. One task may send while another receives.
pub struct Stream {
    socket: Rc<Socket>,
    tls: Option<Tls>,
}

struct Tls {
    session: RefCell<Session>,
    received: Received,
    /// The server's verified certificate, which is checked for revocation before each send and
    /// receive. It is present only on a client's stream whose truststore has CRLs.
    server: Option<Box<PeerCertificate>>,
}

/// The received bytes that are not decrypted yet.
struct Received {
    /// The buffer, or `None` while a receive is using it.
    buffer: RefCell<Option<ReceiveBuffer>>,
    pool: Rc<RefCell<ReceivePool>>,
}

impl Received {
    fn with(bytes: &[u8], pool: Rc<RefCell<ReceivePool>>) -> Self {
        let buffer = ReceiveBuffer::with(bytes, &mut pool.borrow_mut());
        Self { buffer: RefCell::new(Some(buffer)), pool }
    }
}

/// A stream in transit to another thread.
pub struct PackedStream {
    socket: Socket,
    /// The TLS session, and the received bytes that are not decrypted yet.
    tls: Option<(Session, Vec<u8>)>,
}

impl PackedStream {
    /// Restores the stream on the thread that owns `pool`.
    #[must_use]
    pub fn unpack(self, pool: &Rc<RefCell<ReceivePool>>) -> Stream {
        let tls = self.tls.map(|(session, received)| Tls {
            session: session.into(),
            received: Received::with(&received, Rc::clone(pool)),
            server: None,
        });
        Stream { socket: Rc::new(self.socket), tls }
    }
}

impl Stream {
    /// A plaintext stream.
    #[must_use]
    pub fn plain(socket: Rc<Socket>) -> Self {
        Self { socket, tls: None }
    }

    /// Performs the TLS handshake and returns an encrypted stream. Encrypted bytes are received in
    /// chunks from `pool`.
    ///
    /// # Errors
    /// The socket fails, or either side rejects the other's certificate.
    pub async fn with_tls(
        socket: Rc<Socket>,
        mut session: Session,
        pool: Rc<RefCell<ReceivePool>>,
    ) -> io::Result<Self> {
        session.set_buffer_limit(None);
        let tls = Tls {
            session: RefCell::new(session),
            received: Received::with(&[], pool),
            server: None,
        };
        let stream = Self { socket, tls: Some(tls) };
        let tls = stream.tls.as_ref().expect("set above");
        loop {
            stream.flush(tls).await?;
            if !tls.session.borrow().is_handshaking() {
                return Ok(stream);
            }
            let received = stream.receive_more(tls).await;
            // Receives on idle connections are interrupted periodically. Ignore that, because the
            // caller has its own handshake deadline.
            if received.as_ref().is_err_and(was_interrupted) {
                continue;
            }
            if received? == 0 {
                let why = "the peer closed the connection during the handshake; check that the port \
                     uses TLS (security.protocol)";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, why));
            }
            if let Err(error) = tls.decrypt() {
                // Try to send the TLS alert, so that the peer learns the reason.
                let _ = stream.flush(tls).await;
                return Err(error);
            }
        }
    }

    /// Makes every later send and receive fail once the client's CRLs revoke the server.
    ///
    /// # Errors
    /// The current CRLs reject the server.
    pub fn watch_revocation(&mut self, client: &BrokerTls) -> Result<(), AdmissionError> {
        let server = PeerCertificate::verify(client.files(), Role::Server, &self.peer_chain())?;
        if let Some(tls) = &mut self.tls {
            tls.server = server.map(Box::new);
        }
        Ok(())
    }

    /// Whether the stream uses TLS.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// The underlying socket.
    #[must_use]
    pub fn socket(&self) -> &Rc<Socket> {
        &self.socket
    }

    /// The peer's certificate chain, with its own certificate first. It is empty without one.
    pub(crate) fn peer_chain(&self) -> Vec<CertificateDer<'static>> {
        let chain = |tls: &Tls| tls.session.borrow().peer_certificates().map(<[_]>::to_vec);
        self.tls.as_ref().and_then(chain).unwrap_or_default()
    }

    /// Sends all `pieces` in order, and leaves the vector empty for reuse.
    ///
    /// # Errors
    /// As `Socket::send`.
    pub async fn send(&self, pieces: &mut Vec<SharedBytes>) -> io::Result<()> {
        let Some(tls) = &self.tls else { return self.socket.send(pieces).await };
        tls.check_server()?;
        let mut waiting = 0;
        for piece in pieces.iter() {
            for part in piece.chunks(SEND_AT_ONCE_BYTES) {
                tls.session.borrow_mut().writer().write_all(part)?;
                waiting += part.len();
                if waiting >= SEND_AT_ONCE_BYTES {
                    self.flush(tls).await?;
                    waiting = 0;
                }
            }
        }
        pieces.clear();
        self.flush(tls).await
    }

    /// Sends the in-memory `pieces` interleaved with file ranges: each `(index, range)` in `files`
    /// is sent just before `pieces[index]`. `pieces` is left empty.
    ///
    /// # Errors
    /// As `Socket::send_file`.
    pub async fn send_with_files(
        &self,
        pieces: &mut Vec<SharedBytes>,
        files: &[(usize, FileRange)],
    ) -> io::Result<()> {
        let (mut rest, mut taken, mut next) = (pieces.drain(..), 0, Vec::new());
        for (at, range) in files {
            next.extend(rest.by_ref().take(at - taken));
            taken = *at;
            self.send(&mut next).await?;
            let Some(tls) = &self.tls else {
                self.socket.send_file(range).await?;
                continue;
            };
            // A peer that does not read holds only one encrypted piece.
            let mut cursor = RangeCursor::new(range);
            while cursor.until_next().await {
                let piece = cursor.read_piece().await?;
                tls.session.borrow_mut().writer().write_all(&piece)?;
                drop(piece);
                self.flush(tls).await?;
            }
        }
        next.extend(rest);
        self.send(&mut next).await
    }

    /// Receives into the buffer, which must have room. Returns 0 if the peer has closed the
    /// connection.
    ///
    /// # Errors
    /// As `Socket::receive`, or the bytes are not valid TLS records of this session.
    ///
    /// # Panics
    /// If two tasks receive at once, or after a pending receive was dropped. The stream must be
    /// discarded in that case.
    pub async fn receive(
        &self,
        buffer: &mut ReceiveBuffer,
        frame_bytes: usize,
    ) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket.receive(buffer, frame_bytes).await };
        loop {
            tls.check_server()?;
            if let Some(taken) = tls.take(buffer)? {
                return Ok(taken);
            }
            if self.receive_more(tls).await? == 0 {
                return Ok(0);
            }
        }
    }

    /// Prepares the stream to move to another thread. No operation may be pending.
    ///
    /// # Panics
    /// If another reference to the socket exists.
    #[must_use]
    pub fn pack(self) -> PackedStream {
        let tls = self.tls.map(|Tls { session, received, .. }| {
            let buffer = received.buffer.borrow();
            (session.into_inner(), buffer.as_ref().expect("no receive is pending").bytes().to_vec())
        });
        PackedStream {
            socket: Rc::into_inner(self.socket).expect("the stream is the socket's only owner"),
            tls,
        }
    }

    /// Shuts down both directions.
    pub fn shutdown(&self) {
        self.socket.shutdown();
    }

    async fn flush(&self, tls: &Tls) -> io::Result<()> {
        let mut out = Encrypted::default();
        {
            let mut session = tls.session.borrow_mut();
            while session.wants_write() {
                session.write_tls(&mut out)?;
            }
        }
        if out.pieces.is_empty() {
            return Ok(());
        }
        self.socket.send(&mut out.pieces).await
    }

    async fn receive_more(&self, tls: &Tls) -> io::Result<usize> {
        let mut buffer = tls.received.buffer.borrow_mut().take().expect("one task receives");
        buffer.make_room(0, &mut tls.received.pool.borrow_mut());
        let received = self.socket.receive(&mut buffer, 0).await;
        *tls.received.buffer.borrow_mut() = Some(buffer);
        received
    }

    /// Returns the TLS receive chunk to the pool while the connection is idle.
    pub fn release_buffer(&self) {
        if let Some(tls) = &self.tls
            && let Some(buffer) = &mut *tls.received.buffer.borrow_mut()
        {
            buffer.release_chunk(&mut tls.received.pool.borrow_mut());
        }
    }

    /// Takes a TLS receive chunk from the pool again after `release_buffer`.
    pub fn acquire_buffer(&self) {
        if let Some(tls) = &self.tls
            && let Some(buffer) = &mut *tls.received.buffer.borrow_mut()
        {
            buffer.acquire_chunk(&mut tls.received.pool.borrow_mut());
        }
    }
}

impl Drop for Received {
    fn drop(&mut self) {
        if let Some(buffer) = self.buffer.take() {
            buffer.retire(&mut self.pool.borrow_mut());
        }
    }
}

impl Tls {
    fn check_server(&self) -> io::Result<()> {
        let Some(server) = &self.server else { return Ok(()) };
        // A command has no task that watches the files, as a node has.
        server.files.0.reload_if_due();
        match server.is_revoked() {
            true => Err(to_io_error(Rejection::Revoked.into())),
            false => Ok(()),
        }
    }

    /// Decrypts received bytes until plaintext is available. Returns false if there was nothing to
    /// decrypt.
    fn decrypt(&self) -> io::Result<bool> {
        let mut received = self.received.buffer.borrow_mut();
        let buffer = received.as_mut().expect("no receive is pending");
        let mut session = self.session.borrow_mut();
        let mut any = false;
        while !buffer.bytes().is_empty() {
            let mut rest = buffer.bytes();
            let before = rest.len();
            session.read_tls(&mut rest)?;
            let read = before - rest.len();
            // After the peer's close_notify the session accepts no bytes. Discard them, or this
            // loop would never end.
            buffer.take(if read == 0 { before } else { read });
            let state = session.process_new_packets().map_err(named)?;
            any = true;
            if state.plaintext_bytes_to_read() > 0 {
                break;
            }
        }
        Ok(any)
    }

    /// Moves decrypted bytes into the buffer. Returns their number, 0 if the peer has closed the
    /// connection, or `None` if more bytes must be received first.
    fn take(&self, into: &mut ReceiveBuffer) -> io::Result<Option<usize>> {
        let mut taken = 0;
        loop {
            {
                let mut session = self.session.borrow_mut();
                let mut reader = session.reader();
                match reader.fill_buf() {
                    Ok([]) => return Ok(Some(taken)),
                    Ok(bytes) => {
                        let moved = into.append(bytes);
                        reader.consume(moved);
                        taken += moved;
                        if moved == 0 {
                            return Ok(Some(taken));
                        }
                        continue;
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        return Ok(Some(taken));
                    }
                    Err(error) => return Err(error),
                }
            }
            if !self.decrypt()? {
                return Ok((taken > 0).then_some(taken));
            }
        }
    }
}
