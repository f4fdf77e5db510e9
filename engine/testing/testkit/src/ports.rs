//! Ports for servers that start later, or start again.
#![expect(clippy::disallowed_types, reason = "the test threads share the reservations")]

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpStream};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::{Mutex, PoisonError};

/// These are below the ephemeral ports, so the kernel gives none of them to a connection.
const PORTS: Range<u16> = 10_000..20_000;

/// A reservation is a file descriptor, and many systems allow a process only 1,024 of them.
const MAX_RESERVATIONS: usize = 400;

/// The newest reservations of this process, oldest first.
static RESERVED: Mutex<VecDeque<(u16, UnixListener)>> = Mutex::new(VecDeque::new());

/// A port that no other test gets, even while nothing listens on it.
///
/// A test reserves a port by binding an abstract socket of its name. The Python suites do the same.
/// The reservation ends with the process, or when it has reserved 400 newer ports.
///
/// # Panics
/// No port is free.
#[must_use]
pub fn free_port() -> u16 {
    let reserve = |port: u16| {
        let name = SocketAddr::from_abstract_name(format!("weir-test-port-{port}")).ok()?;
        let reservation = UnixListener::bind_addr(&name).ok()?;
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err().then_some((port, reservation))
    };
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    let first = PORTS.start + (std::process::id() % 100) as u16 * 40;
    let next = reserved.back().map_or(first, |(port, _)| port + 1);
    let mut candidates = (next..PORTS.end).chain(PORTS.start..next);
    let (port, reservation) = candidates.find_map(reserve).expect("a port is free");
    if reserved.len() == MAX_RESERVATIONS {
        reserved.pop_front();
    }
    reserved.push_back((port, reservation));
    port
}

/// `127.0.0.1` with a [`free_port`].
#[must_use]
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
