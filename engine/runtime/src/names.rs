//! Name resolution. No other module calls the system's resolver.
//!
//! Under simulation, a name comes from the table of [`crate::world::World::set_name`]. Any other
//! name panics, because only a real lookup could resolve it.

use crate::blocking::on_thread;
use crate::thread_core::{with_core, with_simulation};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves `HOST:PORT` without blocking the event loop. The addresses are in order of preference.
///
/// While lookups fail, the thread's last result for the name is returned, so that an outage of DNS
/// does not become an outage of replication.
///
/// # Errors
/// The address is malformed, or the lookup fails and the name has never resolved.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let (host, port) = split(address)?;
    let found = match simulated(host, port) {
        Some(found) => found,
        None => on_system_thread(host.to_owned(), port).await,
    };
    with_core(|core| {
        let mut known = core.resolved_names.borrow_mut();
        match found {
            Ok(found) => {
                known.insert(address.to_owned(), found.clone());
                Ok(found)
            }
            Err(error) => known.get(address).cloned().ok_or(error),
        }
    })
}

/// Resolves a host name or an IP address, and blocks the thread meanwhile. It is meant for startup.
///
/// # Errors
/// The lookup fails.
pub fn resolve_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![(ip, port).into()]);
    }
    simulated(host, port).unwrap_or_else(|| system(host, port))
}

/// The preferred address of `HOST:PORT`. It blocks the thread, as [`resolve_blocking`] does.
///
/// # Errors
/// The address is malformed, or the lookup fails.
pub fn first_blocking(address: &str) -> io::Result<SocketAddr> {
    if let Ok(address) = address.parse() {
        return Ok(address);
    }
    let (host, port) = split(address)?;
    resolve_blocking(host, port)?.first().copied().ok_or_else(no_address)
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let invalid = |text| io::Error::new(ErrorKind::InvalidInput, text);
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("invalid socket address"))?;
    Ok((host, port.parse().map_err(|_| invalid("invalid port value"))?))
}

fn no_address() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "the host name resolves to no address")
}

/// Looks up `host` in the simulated DNS table. Returns `None` if the thread is not simulated.
fn simulated(host: &str, port: u16) -> Option<io::Result<Vec<SocketAddr>>> {
    let entry =
        with_simulation(|simulation| simulation.place()?.shared.names.borrow().get(host).cloned())?;
    let Some(ips) = entry else {
        panic!("a simulation attempted a real lookup of {host:?}; add it with World::set_name");
    };
    let found: Vec<SocketAddr> = ips.into_iter().map(|ip| (ip, port).into()).collect();
    Some(if found.is_empty() { Err(no_address()) } else { Ok(found) })
}

async fn on_system_thread(host: String, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = on_thread("name-lookup", LOOKUP_TIMEOUT, move || system(&host, port)).await?;
    found.unwrap_or_else(|| {
        let text = format!("the DNS lookup timed out after {LOOKUP_TIMEOUT:?}");
        Err(io::Error::new(ErrorKind::TimedOut, text))
    })
}

#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is the resolver")]
fn system(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    use std::net::ToSocketAddrs;
    (host, port).to_socket_addrs().map(Iterator::collect)
}
