//! Fetches the metrics pages of a running node.

use super::job::time_until;
use config::Config;
use http::HttpRequest;
use runtime::clock::Nanos;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// The address at which this machine reaches the node's metrics, if they have a fixed port.
pub(super) fn local_address(config: &Config) -> Option<SocketAddr> {
    let mut address = config.metrics_listen.filter(|address| address.port() > 0)?;
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    Some(address)
}

/// Returns the page at `path` of `address` (HOST:PORT).
pub(super) async fn fetch(address: &str, path: &str, deadline: Nanos) -> Result<String, String> {
    let request = HttpRequest::get(address)?.path(path).timeout(time_until(deadline));
    request.send().await.map_err(String::from)
}
