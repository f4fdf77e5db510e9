//! Parses HTTP URLs as users write them. No error quotes the URL, because it may hold a secret.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

const FORM: &str = "the URL must have the form http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]";
/// Everything but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Encodes a value for a query or a form.
#[must_use]
pub fn percent_encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// The value of an `Authorization` header for USER:PASSWORD.
#[must_use]
pub fn basic(credentials: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(credentials))
}

/// An HTTP URL without credentials. It displays without the path and the query, which may
/// identify credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is https.
    pub is_tls: bool,
    /// A lower-case name, or an address without brackets.
    pub host: String,
    /// The port, which may be the default of the scheme.
    pub port: u16,
    pub(crate) path: String,
    pub(crate) query: String,
}

impl Url {
    /// The root of the https server at `host`.
    #[must_use]
    pub fn https(host: String) -> Self {
        Self {
            is_tls: true,
            host,
            port: default_port(true),
            path: String::new(),
            query: String::new(),
        }
    }

    /// Parses `[http[s]://][USER:PASSWORD@]HOST[:PORT][/PATH]`. Also returns the `Authorization`
    /// header for the credentials in the URL, if it has any.
    ///
    /// # Errors
    /// The URL is malformed.
    pub fn parse(text: &str) -> Result<(Self, Option<String>), String> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or(("http", text.trim()));
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "https" => true,
            "http" => false,
            _ => return Err("the URL must start with http:// or https://".to_owned()),
        };
        let (credentials, rest) = split_credentials(rest);
        let (authority, target) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (host, port) = split_port(authority).unwrap_or((authority, default_port(is_tls)));
        let host = canonical_host(host).filter(|_| port != 0).ok_or(FORM)?;
        let mut url = Self { is_tls, port, ..Self::https(host) };
        url.set_target(target);
        url.check_target()?;
        let decoded = |text| percent_decode_str(text).collect::<Vec<u8>>();
        let authorization = credentials.map(|text| {
            let (user, password) = text.split_once(':').unwrap_or((text, ""));
            basic(&[decoded(user), decoded(password)].join(&b':'))
        });
        Ok((url, authorization))
    }

    fn set_target(&mut self, target: &str) {
        let target = target.split('#').next().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        (self.path, self.query) = (path.to_owned(), query.to_owned());
    }

    /// The path and the query, which start with a slash.
    #[must_use]
    pub fn target(&self) -> String {
        let path = if self.path.is_empty() { "/" } else { &self.path };
        let separator = if self.query.is_empty() { "" } else { "?" };
        format!("{path}{separator}{}", self.query)
    }

    /// A space or a control character would end the request line.
    pub(crate) fn check_target(&self) -> Result<(), String> {
        let is_forbidden = |one: char| one == ' ' || one.is_control();
        if self.target().contains(is_forbidden) { Err(FORM.to_owned()) } else { Ok(()) }
    }

    /// The host, if it is an IP address.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    pub(crate) fn host_and_port(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The value of the `Host` header, which omits the default port.
    #[must_use]
    pub fn authority(&self) -> String {
        let full = self.host_and_port();
        full.strip_suffix(&format!(":{}", default_port(self.is_tls))).unwrap_or(&full).to_owned()
    }

    /// The URL that a `Location` header in the response to this one names.
    pub(crate) fn redirected(&self, location: &str) -> Result<Self, String> {
        let scheme = if self.is_tls { "https:" } else { "http:" };
        let head = location.split(['/', '?']).next().unwrap_or_default();
        let mut next = self.clone();
        if head.ends_with(':') {
            next = Self::parse(location)?.0;
        } else if location.starts_with("//") {
            next = Self::parse(&format!("{scheme}{location}"))?.0;
        } else if location.starts_with('/') {
            next.set_target(location);
        } else if location.starts_with('?') {
            next.set_target(&format!("{}{location}", self.path));
        } else {
            let directory = self.path.rsplit_once('/').map_or("", |(directory, _)| directory);
            next.set_target(&format!("{directory}/{location}"));
        }
        next.path = without_dot_segments(&next.path);
        if self.is_tls && !next.is_tls {
            return Err("the server redirects from https to http, which is refused".to_owned());
        }
        Ok(next)
    }

    /// Whether credentials for this URL may be sent to `other`: it is the same server, or the
    /// same host with TLS added.
    pub(crate) fn shares_credentials_with(&self, other: &Self) -> bool {
        let is_upgrade = !self.is_tls && other.is_tls;
        self.host == other.host && (is_upgrade || self.port == other.port)
    }
}

impl fmt::Display for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}://{}", if self.is_tls { "https" } else { "http" }, self.authority())
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// Resolves `.` and `..` in a path that is empty or starts with a slash (RFC 3986, section 5.2.4).
fn without_dot_segments(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    kept.extend((path.ends_with("/.") || path.ends_with("/..")).then_some(""));
    format!("/{}", kept.join("/"))
}

fn default_port(is_tls: bool) -> u16 {
    if is_tls { 443 } else { 80 }
}

fn canonical_host(host: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    match host.strip_prefix('[') {
        Some(rest) => Some(rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?.to_string()),
        None if !host.is_empty() && host.bytes().all(is_allowed) => Some(host.to_ascii_lowercase()),
        None => None,
    }
}

fn split_port(authority: &str) -> Option<(&str, u16)> {
    let (host, port) = authority.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

fn is_authority(text: &str) -> bool {
    let host = split_port(text).map_or(text, |(host, _)| host);
    !host.is_empty() && !host.contains('@') && (!host.contains(':') || host.ends_with(']'))
}

/// Splits off USER:PASSWORD. API secrets often contain an unescaped slash, so the credentials
/// extend to the last `@` if the text before the first slash is no HOST[:PORT].
fn split_credentials(text: &str) -> (Option<&str>, &str) {
    let head = &text[..text.find(['/', '?', '#']).unwrap_or(text.len())];
    let at = match head.rfind('@') {
        Some(at) if is_authority(&head[at + 1..]) => Some(at),
        None if is_authority(head) => None,
        _ => text.rfind('@'),
    };
    at.map_or((None, text), |at| (Some(&text[..at]), &text[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        Url::parse(text).unwrap().0
    }

    #[test]
    fn credentials_are_decoded_and_removed() {
        for (text, expected, credentials) in [
            ("h:9090", "http://h:9090/", None),
            ("HTTP://h:8081/x@y?a=b#c", "http://h:8081/x@y?a=b", None),
            ("https://[::1]/p", "https://[::1]/p", None),
            ("https://a:p@ss@h/p", "https://h/p", Some("a:p@ss")),
            ("https://key:a%2Fb%3A@h", "https://h/", Some("key:a/b:")),
            ("https://key:a/b+c@h:443/p", "https://h/p", Some("key:a/b+c")),
            ("https://key:a#b?c@h", "https://h/", Some("key:a#b?c")),
            ("https://token@h", "https://h/", Some("token:")),
        ] {
            let (url, authorization) = Url::parse(text).unwrap();
            assert_eq!(format!("{url}{}", url.target()), expected);
            assert_eq!(authorization, credentials.map(|text| basic(text.as_bytes())), "{text}");
        }
        for text in [
            "ftp://u:hunter2@h",
            "http://u:hunter2",
            "http://",
            "http://u:hunter2@h h",
            "h:0",
            "h:65536",
            "[h]",
            "h/hunter2 HTTP/1.1",
            "h/?hunter2\r\nx: y",
        ] {
            assert!(!Url::parse(text).unwrap_err().contains("hunter2"), "{text}");
        }
        assert_eq!(percent_encoded("a b/ä"), "a%20b%2F%C3%A4");
    }

    #[test]
    fn a_redirect_keeps_tls_and_carries_credentials_only_to_the_same_server() {
        let from = url("http://h:81/a/b?q");
        for (location, expected, shares) in [
            ("/x?y", "http://h:81/x?y", true),
            ("c", "http://h:81/a/c", true),
            ("../x/./y?z=..", "http://h:81/x/y?z=..", true),
            ("../../x//y/..", "http://h:81/x//", true),
            ("?r=http://x", "http://h:81/a/b?r=http://x", true),
            ("https://H/x", "https://h/x", true),
            ("//h:82/x", "http://h:82/x", false),
            ("https://other/x", "https://other/x", false),
        ] {
            let to = from.redirected(location).unwrap();
            assert_eq!(format!("{to}{}", to.target()), expected);
            assert_eq!(from.shares_credentials_with(&to), shares, "{location}");
        }
        assert!(url("https://h/").redirected("http://h/").is_err());
    }
}
