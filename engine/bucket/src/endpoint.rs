//! An HTTP or HTTPS URL, as far as the store and the credential services need it.

use crate::signing::is_token;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) is_tls: bool,
    /// A name or an address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The path and the query, which start with a slash.
    pub(crate) target: String,
}

impl Endpoint {
    /// Parses the value of `setting`. The error does not repeat the value, which may hold a password.
    pub(crate) fn parse(setting: &str, url: &str) -> Result<Self, String> {
        Self::parts_of(url).ok_or_else(|| {
            format!(
                "{setting}: the value is not a valid URL; use https://HOST[:PORT] or \
                 http://HOST[:PORT], without a user name"
            )
        })
    }

    fn parts_of(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").filter(|_| is_token(url))?;
        let is_tls = scheme.eq_ignore_ascii_case("https");
        if !is_tls && !scheme.eq_ignore_ascii_case("http") {
            return None;
        }
        let (authority, target) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse::<u16>().ok().filter(|port| *port != 0)?),
            None => (authority, default_port(is_tls)),
        };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?.to_string(),
            None if !host.is_empty() && host.bytes().all(is_allowed) => host.to_ascii_lowercase(),
            None => return None,
        };
        Some(Self { is_tls, host, port, target: target.to_owned() })
    }

    /// The default endpoint of an AWS service.
    pub(crate) fn of_aws(service: &str, region: &str) -> Self {
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
        let host = format!("{service}.{region}.amazonaws.com{suffix}");
        Self { is_tls: true, host, port: default_port(true), target: "/".to_owned() }
    }

    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    pub(crate) fn host_and_port(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The value of the `Host` header, which omits the default port.
    pub(crate) fn authority(&self) -> String {
        let full = self.host_and_port();
        full.strip_suffix(&format!(":{}", default_port(self.is_tls))).unwrap_or(&full).to_owned()
    }
}

fn default_port(is_tls: bool) -> u16 {
    if is_tls { 443 } else { 80 }
}

/// Omits the path and the query, which may identify credentials.
impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}://{}", if self.is_tls { "https" } else { "http" }, self.authority())
    }
}
