//! Keeps the console on this machine, and keeps other web sites in the user's browser away from it.
//!
//! The console has no authentication and reads the cluster with the user's credentials.

use super::http::{Failure, Request, Status};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Parses `--listen`.
pub(super) fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => port.parse().ok().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
        None => text.parse().ok(),
    };
    let address = address.ok_or("use a loopback address and a port, such as 127.0.0.1:9480")?;
    if !address.ip().is_loopback() {
        return Err("the console has no authentication and reads records with your credentials, \
                    so it listens only on a loopback address such as 127.0.0.1; use an SSH tunnel \
                    to reach it from another machine"
            .to_owned());
    }
    Ok(address)
}

/// Accepts only a read that the console's own page, the user or a local program has sent.
pub(super) fn check(request: &Request) -> Result<(), Failure> {
    let forbidden = |why: &str| Err(Failure::new(Status::Forbidden, why));
    // After DNS rebinding, another site's name resolves to loopback, but the header still has it.
    let hosts: Vec<&str> = request.headers("host").collect();
    let host = match hosts[..] {
        [host] if is_loopback(host) => host,
        _ => return forbidden("The Host header must be localhost or a loopback address."),
    };
    let is_own_origin = |origin: &str| origin.strip_prefix("http://") == Some(host);
    let is_own_site = |site: &str| ["same-origin", "none"].contains(&site);
    if !request.headers("origin").all(is_own_origin)
        || !request.headers("sec-fetch-site").all(is_own_site)
    {
        return forbidden(
            "The console rejects requests from other sites. Paste its address into the address bar.",
        );
    }
    if !["GET", "HEAD"].contains(&request.method.as_str()) {
        let why = "The console is read-only and accepts only GET and HEAD.";
        return Err(Failure::new(Status::MethodNotAllowed, why));
    }
    Ok(())
}

/// Any port is accepted, because an SSH tunnel can change it.
fn is_loopback(host: &str) -> bool {
    let with_port = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = with_port.map_or(host, |(name, _)| name);
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    name.eq_ignore_ascii_case("localhost") || bare.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_names_are_hosts_of_the_console() {
        for host in ["localhost", "LocalHost:1", "127.0.0.1:9480", "127.8.0.1", "[::1]", "[::1]:80"]
        {
            assert!(is_loopback(host), "{host}");
        }
        for host in
            ["", "a.test", "localhost.a.test", "127.0.0.1.a.test:80", "0.0.0.0", "localhost:x"]
        {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn only_loopback_addresses_are_listened_on() {
        assert_eq!(listen_address("localhost:7"), Ok("127.0.0.1:7".parse().unwrap()));
        assert!(listen_address("[::1]:0").is_ok());
        for address in ["0.0.0.0:7", "[::]:7", "192.0.2.1:7"] {
            assert!(listen_address(address).unwrap_err().contains("SSH tunnel"), "{address}");
        }
        assert!(listen_address("localhost").unwrap_err().contains("a port"));
    }
}
