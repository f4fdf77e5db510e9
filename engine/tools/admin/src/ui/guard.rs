//! Keeps other web sites in the user's browser away from the console's API.
//!
//! The page's own files are public, so a link on another site can open the page.

use super::http::{Failure, Request, Status};
use std::net::{Ipv4Addr, SocketAddr};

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

pub(super) fn check_method(request: &Request) -> Result<(), Failure> {
    let why = "The console is read-only and accepts only GET and HEAD.";
    match ["GET", "HEAD"].contains(&request.method.as_str()) {
        true => Ok(()),
        false => Err(Failure::new(Status::MethodNotAllowed, why)),
    }
}

/// Accepts only a request that the console's own page, the user or a program has sent. A browser
/// that knows the token as a password would add it to the requests of other sites too.
pub(super) fn check_origin(request: &Request) -> Result<(), Failure> {
    // A proxy that terminates TLS changes the scheme and may change the host. Over HTTPS, browsers
    // send Sec-Fetch-Site, which decides then.
    let is_own_origin = |origin: &str| {
        request.headers("host").any(|host| origin.strip_prefix("http://") == Some(host))
            || request.headers("sec-fetch-site").next().is_some()
    };
    let is_own_site = |site: &str| ["same-origin", "none"].contains(&site);
    let why = "The API rejects requests from other sites.";
    match request.headers("origin").all(is_own_origin)
        && request.headers("sec-fetch-site").all(is_own_site)
    {
        true => Ok(()),
        false => Err(Failure::new(Status::Forbidden, why)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_address_needs_an_ip_address_and_a_port() {
        assert_eq!(listen_address("localhost:7"), Ok("127.0.0.1:7".parse().unwrap()));
        assert!(listen_address("[::1]:0").is_ok());
        assert!(listen_address("0.0.0.0:7").is_ok());
        assert!(listen_address("localhost").unwrap_err().contains("a port"));
    }
}
