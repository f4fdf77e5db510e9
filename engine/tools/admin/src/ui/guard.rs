//! Keeps strangers, and other web sites in the user's browser, away from the console.
//!
//! The console reads the cluster with the user's credentials. Without a token it serves only
//! loopback.

use super::http::{Failure, Request, Status};
use super::token::Token;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Parses `--listen`.
pub(super) fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => port.parse().ok().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
        None => text.parse().ok(),
    };
    address.ok_or_else(|| {
        "use an IP address and a port, such as 127.0.0.1:9480 or 0.0.0.0:9480".to_owned()
    })
}

/// Accepts only a read that the console's own page, the user or a local program has sent.
pub(super) fn check(request: &Request, token: Option<&Token>) -> Result<(), Failure> {
    let forbidden = |why: &str| Err(Failure::new(Status::Forbidden, why));
    if token.is_some_and(|token| !token.is_in(request)) {
        let why = "The console needs its token, as the password of any user or as a bearer token.";
        return Err(Failure::new(Status::Unauthorized, why));
    }
    // After DNS rebinding, another site's name resolves to loopback, but the header still has it.
    // Such a site does not have the token.
    let hosts: Vec<&str> = request.headers("host").collect();
    let host = match hosts[..] {
        [host] if token.is_some() || is_loopback(host) => host,
        _ => return forbidden("The Host header must be localhost or a loopback address."),
    };
    // A proxy that terminates TLS changes the scheme and may change the host. Over HTTPS, browsers
    // send Sec-Fetch-Site, which decides then.
    let is_own_origin = |origin: &str| {
        origin.strip_prefix("http://") == Some(host)
            || token.is_some() && request.headers("sec-fetch-site").next().is_some()
    };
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
    fn listen_address_needs_an_ip_address_and_a_port() {
        assert_eq!(listen_address("localhost:7"), Ok("127.0.0.1:7".parse().unwrap()));
        assert!(listen_address("[::1]:0").is_ok());
        assert!(listen_address("0.0.0.0:7").is_ok());
        assert!(listen_address("localhost").unwrap_err().contains("a port"));
    }
}
