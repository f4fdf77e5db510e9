//! TCP sockets that belong to one thread.
//!
//! Do not drop a pending receive, because any bytes that it has received would be lost. To end it,
//! call `shutdown` or `interrupt`, and then await it.
#![allow(unsafe_code)]

use crate::buffer::SharedBytes;
use crate::descriptor::Descriptor;
use crate::op::{Op, result_of};
use crate::receive_buffer::ReceiveBuffer;
use crate::sockaddr::write_sockaddr;
use crate::submit::{Submitted, cancel, submit_on};
use crate::thread_core::with_simulation;
use std::cell::Cell;
use std::io;
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::RawFd;
use std::sync::Arc;

/// A connected TCP socket. Dropping it ends its pending operations and closes it.
pub struct Socket {
    fd: RawFd,
    is_simulated: bool,
    /// Closes a real socket once no operation uses it.
    descriptor: Option<Arc<Descriptor>>,
    /// The index of the pending receive in the thread's table of I/O operations, if there is one.
    /// `interrupt` uses it to cancel the receive.
    receiving: Cell<Option<u32>>,
    receives: Cell<u64>,
    /// The number of sends started. `is_sending` is set while the last one is pending.
    sends: Cell<u64>,
    is_sending: Cell<bool>,
}

/// A listening TCP socket; several may share an address (`SO_REUSEPORT`).
pub struct Listener {
    fd: RawFd,
    is_simulated: bool,
    /// Closes a real socket once no operation uses it.
    descriptor: Option<Arc<Descriptor>>,
}

/// A guard that clears `Socket::receiving` when a receive completes or is dropped, because another
/// I/O operation may then reuse the index that is stored there.
struct Receiving<'a>(&'a Cell<Option<u32>>);

impl Drop for Receiving<'_> {
    fn drop(&mut self) {
        self.0.set(None);
    }
}

/// Whether a `receive` ended because of `interrupt`.
#[must_use]
pub fn was_interrupted(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ECANCELED)
}

impl Listener {
    /// Listens on `address`. Port 0 selects a free port; see `local_address`. With `share`, other
    /// sockets of this user may listen on the same address, and the kernel distributes connections
    /// among them.
    ///
    /// # Errors
    /// As bind(2) and listen(2).
    pub fn bind(address: SocketAddr, share: bool) -> io::Result<Self> {
        if let Some(bound) = with_simulation(|simulation| simulation.bind(address, share)) {
            return bound.map(|fd| Self { fd, is_simulated: true, descriptor: None });
        }
        let fd = new_socket(address)?;
        // SAFETY: the descriptor is new, so nothing else owns it.
        let descriptor = Some(unsafe { Descriptor::own(fd) });
        let listener = Self { fd, is_simulated: false, descriptor };
        set_option(listener.fd, libc::SOL_SOCKET, libc::SO_REUSEADDR, 1)?;
        if address.is_ipv6() {
            // The wildcard address also accepts IPv4 clients, whatever the host's default is.
            set_option(listener.fd, libc::IPPROTO_IPV6, libc::IPV6_V6ONLY, 0)?;
        }
        if share {
            set_option(listener.fd, libc::SOL_SOCKET, libc::SO_REUSEPORT, 1)?;
        }
        // SAFETY: `sockaddr_storage` is a plain C structure, for which all zeroes is a valid value.
        let mut storage: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
        let bytes = write_sockaddr(address, &mut storage);
        // SAFETY: `storage` holds an address of `bytes` bytes, and `listener` owns the open
        // descriptor.
        unsafe {
            check(libc::bind(listener.fd, (&raw const storage).cast(), bytes))?;
            check(libc::listen(listener.fd, 1024))?;
        }
        Ok(listener)
    }

    /// The address on which the socket listens.
    ///
    /// # Errors
    /// As getsockname(2).
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        local_address_of(self.fd, self.is_simulated)
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    /// As accept(2); `InvalidInput` after `shutdown`.
    pub async fn accept(&self) -> io::Result<Socket> {
        let (result, _) = submit_on(self.descriptor.as_ref(), Op::Accept { fd: self.fd }).await;
        let socket = Socket::new(result_of(result)? as RawFd, self.is_simulated);
        if !self.is_simulated {
            set_option(socket.fd, libc::IPPROTO_TCP, libc::TCP_NODELAY, 1)?;
            enable_keepalive(socket.fd)?;
        }
        Ok(socket)
    }

    /// Ends a pending `accept`.
    pub fn shutdown(&self) {
        if self.is_simulated {
            with_simulation(|simulation| simulation.shutdown(self.fd));
            return;
        }
        // SAFETY: `self` keeps the descriptor open, and the call takes only integers.
        unsafe { libc::shutdown(self.fd, libc::SHUT_RDWR) };
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if self.is_simulated {
            with_simulation(|simulation| simulation.close_socket(self.fd));
            return;
        }
        self.shutdown();
    }
}

impl Socket {
    fn submit(&self, op: Op) -> Submitted {
        submit_on(self.descriptor.as_ref(), op)
    }

    /// Takes ownership of a descriptor that socket(2) or accept(2) has just returned.
    fn new(fd: RawFd, is_simulated: bool) -> Self {
        Self {
            fd,
            is_simulated,
            // SAFETY: the descriptor is new, so nothing else owns it.
            descriptor: (!is_simulated).then(|| unsafe { Descriptor::own(fd) }),
            receiving: Cell::new(None),
            receives: Cell::new(0),
            sends: Cell::new(0),
            is_sending: Cell::new(false),
        }
    }

    /// Connects to `address`.
    ///
    /// # Errors
    /// As connect(2).
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = match with_simulation(|simulation| simulation.socket(address)) {
            Some(fd) => Self::new(fd?, true),
            None => Self::new(new_socket(address)?, false),
        };
        if !socket.is_simulated {
            set_option(socket.fd, libc::IPPROTO_TCP, libc::TCP_NODELAY, 1)?;
        }
        let (result, _) = socket.submit(Op::Connect { fd: socket.fd, address }).await;
        result_of(result)?;
        Ok(socket)
    }

    /// Receives once into the buffer, which must have room. Returns 0 if the peer has closed the
    /// connection. `frame_bytes` is the size of the buffer's first frame, or 0 if that is unknown.
    ///
    /// # Errors
    /// As recv(2). `was_interrupted` identifies an error that `interrupt` caused.
    pub async fn receive(
        &self,
        buffer: &mut ReceiveBuffer,
        frame_bytes: usize,
    ) -> io::Result<usize> {
        let len_max = buffer.receive_max(frame_bytes);
        let receive = self.submit(Op::Receive { fd: self.fd, into: buffer.lend(), len_max });
        self.receiving.set(receive.index());
        let receiving = Receiving(&self.receiving);
        let (result, op) = receive.await;
        drop(receiving);
        self.receives.set(self.receives.get() + 1);
        let Op::Receive { into, .. } = op else {
            unreachable!("a completion returns its operation")
        };
        let received = result_of(result);
        buffer.give_back(into, *received.as_ref().unwrap_or(&0));
        received
    }

    /// The number of completed receives.
    #[must_use]
    pub fn receives(&self) -> u64 {
        self.receives.get()
    }

    /// The sequence number of the pending send, if there is one. If it stays the same for long, the
    /// peer is not reading.
    #[must_use]
    pub fn pending_send(&self) -> Option<u64> {
        self.is_sending.get().then(|| self.sends.get())
    }

    /// Whether the peer has closed the connection or the connection has failed, even if unread
    /// bytes remain.
    #[must_use]
    pub fn has_hung_up(&self) -> bool {
        if self.is_simulated {
            return with_simulation(|simulation| simulation.has_hung_up(self.fd))
                .expect("a simulated socket");
        }
        let mut entry = libc::pollfd { fd: self.fd, events: libc::POLLRDHUP, revents: 0 };
        // SAFETY: the pointer refers to one valid `pollfd`, and the count is 1. With a timeout of 0
        // the call does not block.
        let found = unsafe { libc::poll(&raw mut entry, 1, 0) };
        found > 0 && entry.revents != 0
    }

    /// The number of sent bytes that the peer has not acknowledged. It changes while the peer
    /// reads.
    #[must_use]
    pub fn unacknowledged_bytes(&self) -> i32 {
        if self.is_simulated {
            return with_simulation(|simulation| simulation.unacknowledged_bytes(self.fd))
                .expect("a simulated socket");
        }
        let mut bytes: libc::c_int = 0;
        // SAFETY: this request (SIOCOUTQ) writes one `c_int`, and `bytes` is valid for that write.
        let result = unsafe { libc::ioctl(self.fd, libc::TIOCOUTQ, &raw mut bytes) };
        if result < 0 { 0 } else { bytes }
    }

    /// Ends a pending `receive` with an error for which `was_interrupted` is true. A receive that
    /// already has bytes returns them instead.
    pub fn interrupt(&self) {
        self.receiving.get().into_iter().for_each(cancel);
    }

    /// Waits until bytes or the end of the stream can be received, without holding a buffer.
    pub async fn until_readable(&self) {
        self.submit(Op::Readable { fd: self.fd }).await;
    }

    /// Sends all `pieces` in order, and leaves the vector empty for reuse.
    ///
    /// # Errors
    /// As sendmsg(2). The number of bytes sent before the error is unknown.
    pub async fn send(&self, pieces: &mut Vec<SharedBytes>) -> io::Result<()> {
        pieces.retain(|piece| !piece.is_empty());
        while !pieces.is_empty() {
            // The kernel takes at most UIO_MAXIOV pieces at once.
            let later = if pieces.len() > 1024 { pieces.split_off(1024) } else { Vec::new() };
            let taken = std::mem::take(pieces);
            self.sends.set(self.sends.get() + 1);
            self.is_sending.set(true);
            let (result, op) = self.submit(Op::Send { fd: self.fd, pieces: taken }).await;
            self.is_sending.set(false);
            let Op::Send { pieces: returned, .. } = op else {
                unreachable!("a completion returns its operation")
            };
            *pieces = returned;
            let mut sent = match result_of(result) {
                Ok(0) => Err(io::Error::from(io::ErrorKind::WriteZero)),
                other => other,
            }
            .inspect_err(|_| pieces.clear())?;
            pieces.retain_mut(|piece| {
                let skipped = sent.min(piece.len());
                sent -= skipped;
                if skipped > 0 && skipped < piece.len() {
                    *piece = piece.slice(skipped..piece.len());
                    return true;
                }
                skipped == 0
            });
            pieces.extend(later);
        }
        Ok(())
    }

    /// Waits until the socket takes more bytes. The wait counts as a pending send.
    pub(crate) async fn until_writable(&self) -> io::Result<()> {
        self.sends.set(self.sends.get() + 1);
        self.is_sending.set(true);
        let (result, _) = self.submit(Op::Writable { fd: self.fd }).await;
        self.is_sending.set(false);
        result_of(result).map(drop)
    }

    pub(crate) fn raw_fd(&self) -> RawFd {
        self.fd
    }

    /// Shuts down both directions: a pending receive returns 0, and a pending send fails.
    pub fn shutdown(&self) {
        if self.is_simulated {
            with_simulation(|simulation| simulation.shutdown(self.fd));
            return;
        }
        // SAFETY: `self` keeps the descriptor open, and the call takes only integers.
        unsafe { libc::shutdown(self.fd, libc::SHUT_RDWR) };
    }

    /// The address of this end of the connection.
    ///
    /// # Errors
    /// As getsockname(2).
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        local_address_of(self.fd, self.is_simulated)
    }

    /// The peer's address, for logging.
    #[must_use]
    pub fn peer_address(&self) -> Option<SocketAddr> {
        if self.is_simulated {
            return with_simulation(|simulation| simulation.peer_address(self.fd)).flatten();
        }
        // SAFETY: `sockaddr_storage` is a plain C structure, for which all zeroes is a valid value.
        let mut storage: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
        let mut bytes = size_of_val(&storage) as libc::socklen_t;
        // SAFETY: `storage` and `bytes` are valid for the call to write, and `bytes` holds the size
        // of `storage`.
        let result =
            unsafe { libc::getpeername(self.fd, (&raw mut storage).cast(), &raw mut bytes) };
        let peer = if result < 0 { None } else { read_sockaddr(&storage).ok() };
        // An IPv4 client of an IPv6 listener has a mapped address.
        peer.map(|peer| SocketAddr::new(peer.ip().to_canonical(), peer.port()))
    }
}

fn local_address_of(fd: i32, is_simulated: bool) -> io::Result<SocketAddr> {
    if is_simulated {
        return with_simulation(|simulation| simulation.local_address(fd))
            .expect("a simulated socket");
    }
    // SAFETY: `sockaddr_storage` is a plain C structure, for which all zeroes is a valid value.
    let mut storage: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
    let mut bytes = size_of_val(&storage) as libc::socklen_t;
    // SAFETY: `storage` and `bytes` are valid for the call to write, and `bytes` holds the size
    // of `storage`.
    unsafe {
        check(libc::getsockname(fd, (&raw mut storage).cast(), &raw mut bytes))?;
    }
    read_sockaddr(&storage)
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.is_simulated {
            with_simulation(|simulation| simulation.close_socket(self.fd));
            return;
        }
        self.shutdown();
    }
}

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn new_socket(address: SocketAddr) -> io::Result<RawFd> {
    let family = if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    // SAFETY: the call takes only integers and accesses no memory of this process.
    check(unsafe { libc::socket(family, libc::SOCK_STREAM | libc::SOCK_CLOEXEC, 0) })
}

fn set_option(fd: RawFd, level: i32, name: i32, value: libc::c_int) -> io::Result<()> {
    // SAFETY: the pointer and length describe `value`, a `c_int` that outlives the call.
    check(unsafe {
        libc::setsockopt(fd, level, name, (&raw const value).cast(), size_of_val(&value) as u32)
    })
    .map(drop)
}

/// Enables TCP keepalive, which closes an idle connection two minutes after its peer has vanished.
/// A timeout on unacknowledged data is not used, because it would also disconnect a live peer that
/// stops reading for that time.
fn enable_keepalive(fd: RawFd) -> io::Result<()> {
    set_option(fd, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1)?;
    for (name, seconds) in
        [(libc::TCP_KEEPIDLE, 60), (libc::TCP_KEEPINTVL, 15), (libc::TCP_KEEPCNT, 4)]
    {
        set_option(fd, libc::IPPROTO_TCP, name, seconds)?;
    }
    Ok(())
}

fn read_sockaddr(storage: &libc::sockaddr_storage) -> io::Result<SocketAddr> {
    match i32::from(storage.ss_family) {
        libc::AF_INET => {
            // SAFETY: the family is `AF_INET`, so the kernel wrote a `sockaddr_in`. A
            // `sockaddr_storage` has the size and alignment for it.
            let v4 = unsafe { std::ptr::from_ref(storage).cast::<libc::sockaddr_in>().read() };
            let ip = u32::from_be(v4.sin_addr.s_addr).into();
            Ok(SocketAddrV4::new(ip, u16::from_be(v4.sin_port)).into())
        }
        libc::AF_INET6 => {
            // SAFETY: the family is `AF_INET6`, so the kernel wrote a `sockaddr_in6`. A
            // `sockaddr_storage` has the size and alignment for it.
            let v6 = unsafe { std::ptr::from_ref(storage).cast::<libc::sockaddr_in6>().read() };
            let ip = v6.sin6_addr.s6_addr.into();
            Ok(SocketAddrV6::new(ip, u16::from_be(v6.sin6_port), 0, v6.sin6_scope_id).into())
        }
        _ => Err(io::Error::from(io::ErrorKind::Unsupported)),
    }
}
