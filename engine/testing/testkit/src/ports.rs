//! Ports for servers that start later, or start again.

use std::net::{Ipv4Addr, TcpStream};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

/// These are below the ephemeral ports, so the kernel gives none of them to a connection.
const PORTS: Range<u16> = 10_000..20_000;

/// A port that no other test gets until this process ends, even while nothing listens on it.
///
/// A test reserves a port by binding an abstract socket of its name. The Python suites do the same.
///
/// # Panics
/// No port is free.
#[must_use]
pub fn free_port() -> u16 {
    let reserve = |port: &u16| {
        let name = SocketAddr::from_abstract_name(format!("weir-test-port-{port}"));
        let reservation = name.and_then(|name| UnixListener::bind_addr(&name));
        reservation.map(std::mem::forget).is_ok()
            && TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err()
    };
    let first = PORTS.start + (std::process::id() % 100) as u16 * 40;
    (first..PORTS.end).find(reserve).expect("a port is free")
}

/// `127.0.0.1` with a [`free_port`].
#[must_use]
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
