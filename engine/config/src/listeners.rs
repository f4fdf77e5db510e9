//! Parses `listeners`, `advertised.listeners` and `listener.security.protocol.map`.

use runtime::process::host_name;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use transport::Protocol;

/// The name of a listener that is configured without one.
pub(crate) const PLAINTEXT: &str = "PLAINTEXT";

/// The configuration of one listener, before its address is bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerSetting {
    /// The listener name, in upper case.
    pub name: String,
    /// The security protocol.
    pub protocol: Protocol,
    /// The host as configured. An empty host means all interfaces.
    pub host: String,
    /// The resolved socket address to bind.
    pub address: SocketAddr,
    /// The address that is advertised to clients, or `None` to advertise the bound address. Port 0
    /// stands for the bound port.
    pub advertised: Option<Endpoint>,
}

impl ListenerSetting {
    /// The host that clients get. As in Kafka, a wildcard stands for this machine's host name.
    #[must_use]
    pub fn advertised_host(&self) -> String {
        let own = Endpoint { host: self.host.clone(), port: 0 };
        match self.advertised.clone().unwrap_or(own) {
            at if at.is_wildcard() => host_name().unwrap_or_else(|| "127.0.0.1".to_owned()),
            at => at.host,
        }
    }
}

/// A host and a port. An IPv6 host is stored without brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A host name or an IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Endpoint {
    /// Whether the host stands for all addresses of this machine, so that no client can connect to
    /// it.
    pub fn is_wildcard(&self) -> bool {
        self.host.is_empty()
            || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified())
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Parses `listeners` and `advertised.listeners`, and looks up each listener's protocol in
/// `protocols`.
///
/// # Errors
/// One line that names the invalid setting and the problem.
pub(crate) fn read(
    listeners: &str,
    advertised: &str,
    protocols: &BTreeMap<String, Protocol>,
) -> Result<Vec<ListenerSetting>, String> {
    let mut reported = BTreeMap::new();
    for (name, endpoint) in named("advertised.listeners", advertised)? {
        reported.insert(name, endpoint);
    }
    let mut found: Vec<ListenerSetting> = Vec::new();
    let all = named("listeners", listeners)?;
    for (name, endpoint) in all.clone() {
        let of = format!("listeners={listeners:?}");
        let protocol = *protocols.get(&name).ok_or_else(|| {
            format!(
                "{of}: the listener {name} has no security protocol; add {name}:PLAINTEXT, or \
                 another protocol, to listener.security.protocol.map"
            )
        })?;
        let mut address = resolve(&of, &endpoint)?;
        // A listener without a host leaves IPv6 to another listener on its port.
        let is_ipv6_there = |(_, other): &(String, Endpoint)| {
            other.port == endpoint.port && other.host.contains(':')
        };
        if endpoint.host.is_empty() && endpoint.port != 0 && all.iter().any(is_ipv6_there) {
            address.set_ip(std::net::Ipv4Addr::UNSPECIFIED.into());
        }
        let overlaps = |other: &&ListenerSetting| {
            let (one, other) = (address.ip(), other.address.ip());
            // The IPv6 wildcard also takes IPv4 connections.
            let covers = |a: IpAddr, b: IpAddr| a.is_unspecified() && (a.is_ipv6() || b.is_ipv4());
            one == other || covers(one, other) || covers(other, one)
        };
        let mut at_port = found.iter().filter(|f| f.address.port() == address.port());
        if let Some(other) = at_port.find(overlaps)
            && address.port() != 0
        {
            let other = &other.name;
            return Err(format!("{of}: {other} and {name} listen on the same address and port"));
        }
        let advertised = reported.remove(&name);
        found.push(ListenerSetting { name, protocol, host: endpoint.host, address, advertised });
    }
    if found.is_empty() {
        return Err(format!("listeners={listeners:?} names no listener"));
    }
    match reported.keys().next() {
        None => Ok(found),
        Some(name) => Err(format!(
            "advertised.listeners={advertised:?}: there is no listener {name}; listeners={listeners:?}"
        )),
    }
}

/// The name in one element of `listeners`.
pub(crate) fn listener_name(element: &str) -> &str {
    element.split_once("://").map_or(PLAINTEXT, |(name, _)| name)
}

/// Parses a list of `[NAME://]HOST:PORT` into listener names and endpoints.
pub(crate) fn named(setting: &str, text: &str) -> Result<Vec<(String, Endpoint)>, String> {
    let mut found: Vec<(String, Endpoint)> = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, address) = part.split_once("://").unwrap_or((PLAINTEXT, part));
        let name = name.to_ascii_uppercase();
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        if name.is_empty() || !name.chars().all(is_name) {
            return Err(format!("{setting}={text:?}: {name:?} is not a valid listener name"));
        }
        if found.iter().any(|(other, _)| *other == name) {
            return Err(format!(
                "{setting}={text:?}: the listener name {name} is used more than once; use unique \
                 names, such as INTERNAL://:29092,EXTERNAL://:9092"
            ));
        }
        found.push((name, endpoint(setting, address)?));
    }
    Ok(found)
}

/// Parses `HOST:PORT`.
///
/// # Errors
/// The text is not of that form. The message is one line.
pub(crate) fn endpoint(setting: &str, text: &str) -> Result<Endpoint, String> {
    let is_not =
        || format!("{setting}={text:?} is not HOST:PORT, such as 127.0.0.1:9092 or [::1]:9092");
    let (host, port) = text.rsplit_once(':').ok_or_else(is_not)?;
    let port = port.parse().map_err(|_| is_not())?;
    let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    // As in Kafka, the brackets are optional, and an IPv6 address may have a zone.
    let host = inner.unwrap_or(host);
    let is_ipv6 = host.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
    if !is_ipv6 && host.contains([':', '[', ']', '/', ' ', '\t', '"', '\'', '$']) {
        return Err(is_not());
    }
    Ok(Endpoint { host: host.to_owned(), port })
}

/// Resolves an endpoint to a socket address. An empty host resolves to the wildcard address.
///
/// # Errors
/// The host cannot be resolved. The message is one line.
pub(crate) fn resolve(of: &str, endpoint: &Endpoint) -> Result<SocketAddr, String> {
    let host = if endpoint.host.is_empty() {
        all_addresses().trim_matches(['[', ']'])
    } else {
        &endpoint.host
    };
    let found = runtime::names::resolve_blocking(host, endpoint.port);
    let found = found.map_err(|error| format!("{of}: {host} cannot be resolved: {error}"))?;
    // Java prefers IPv4.
    found
        .into_iter()
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or_else(|| format!("{of}: {host} has no address"))
}

/// Parses `NAME:PROTOCOL` pairs. By default, each of the four protocol names maps to itself.
pub(crate) fn protocol_map(text: &str) -> Result<BTreeMap<String, Protocol>, String> {
    let itself = |protocol: Protocol| (protocol.name().to_owned(), protocol);
    let mut map: BTreeMap<String, Protocol> = Protocol::ALL.into_iter().map(itself).collect();
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let of = format!("listener.security.protocol.map={text:?}");
        let (name, protocol) = pair.split_once(':').ok_or_else(|| {
            format!("{of}: {pair:?} is not NAME:PROTOCOL, such as INTERNAL:PLAINTEXT")
        })?;
        let protocol = protocol.trim();
        let known = Protocol::named(protocol).ok_or_else(|| {
            let known = Protocol::ALL.map(Protocol::name).join(", ");
            format!("{of}: {protocol:?} is not a security protocol; expected one of {known}")
        })?;
        map.insert(name.trim().to_uppercase(), known);
    }
    Ok(map)
}

/// The wildcard address, which covers IPv4 and IPv6 if the kernel has both.
pub(crate) fn all_addresses() -> &'static str {
    if std::path::Path::new("/proc/net/if_inet6").exists() { "[::]" } else { "0.0.0.0" }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,SECURE:SSL";

    fn read(listeners: &str, advertised: &str, map: &str) -> Result<Vec<ListenerSetting>, String> {
        super::read(listeners, advertised, &protocol_map(map)?)
    }

    #[test]
    fn each_listener_has_its_own_advertised_address() {
        let found = read(
            "INTERNAL://127.0.0.1:1, external://[::1]:2,PLAINTEXT://localhost:0",
            "EXTERNAL://kafka.example:9",
            MAP,
        );
        let found = found.unwrap();
        let names: Vec<&str> = found.iter().map(|listener| listener.name.as_str()).collect();
        assert_eq!(names, ["INTERNAL", "EXTERNAL", "PLAINTEXT"]);
        assert_eq!(found[1].address, "[::1]:2".parse().unwrap());
        let reported = found[1].advertised.clone().unwrap();
        assert_eq!(reported, Endpoint { host: "kafka.example".to_owned(), port: 9 });
        assert_eq!(found[2].host, "localhost");
        let speaks = |text: &str| read(text, "", MAP).unwrap()[0].protocol;
        assert_eq!(speaks("SECURE://127.0.0.1:1"), Protocol::Ssl);
        assert_eq!(speaks("SASL_SSL://127.0.0.1:1"), Protocol::SaslSsl);
        assert!(found[0].advertised.is_none() && found[2].advertised.is_none());
    }

    #[test]
    fn advertised_addresses_accept_kafka_syntax() {
        let reported =
            |text: &str| read("[::1]:7", text, "").map(|mut f| f.remove(0).advertised.unwrap());
        let is = |host: &str, port| Ok(Endpoint { host: host.to_owned(), port });
        assert_eq!(reported("PLAINTEXT://[::1]:9092"), is("::1", 9092));
        assert_eq!(reported("kafka.example:9"), is("kafka.example", 9));
        assert_eq!(reported("::1:9092"), is("::1", 9092));
        assert_eq!(reported("[fe80::1%eth0]:1"), is("fe80::1%eth0", 1));
        assert!(read("INTERNAL://:1,EXTERNAL://[::1]:1", "", MAP).is_ok());
        for wrong in ["::1", "${HOST}:1", "a b:1", "a:1,b:2", "SSL://a:1"] {
            assert!(reported(wrong).is_err(), "{wrong}");
        }
        for wildcard in ["0.0.0.0:9092", ":9092", "[::]:1", "[::ffff:0.0.0.0]:1"] {
            assert!(reported(wildcard).unwrap().is_wildcard(), "{wildcard}");
        }
        assert_eq!(
            read(":7", "", "").unwrap()[0].address,
            format!("{}:7", all_addresses()).parse().unwrap()
        );
        assert_eq!(Endpoint { host: "::1".to_owned(), port: 9092 }.to_string(), "[::1]:9092");
    }

    #[test]
    fn invalid_listener_error_names_the_problem() {
        for (listeners, advertised, map, message) in [
            ("nonsense", "", "", "HOST:PORT"),
            ("", "", "", "names no listener"),
            ("INTERNAL://127.0.0.1:1", "", "", "INTERNAL:PLAINTEXT"),
            ("127.0.0.1:1,127.0.0.1:2", "", "", "used more than once"),
            ("INTERNAL://127.0.0.1:1,EXTERNAL://127.0.0.1:1", "", MAP, "same address"),
            ("INTERNAL://[::]:1,EXTERNAL://:1", "INTERNAL://a:1", MAP, "same address"),
            ("INTERNAL://127.0.0.1:1,EXTERNAL://:1", "", MAP, "same address"),
            ("127.0.0.1:1", "EXTERNAL://a:1", MAP, "no listener EXTERNAL"),
            ("127.0.0.1:1", "", "A:TLS", "not a security protocol"),
            ("127.0.0.1:1", "", "A", "NAME:PROTOCOL"),
            ("A B://127.0.0.1:1", "", "", "not a valid listener name"),
            ("http://127.0.0.1:1/", "", "HTTP:PLAINTEXT", "HOST:PORT"),
        ] {
            let error = read(listeners, advertised, map).unwrap_err();
            assert!(error.contains(message), "{listeners} {advertised} {map}: {error}");
        }
    }
}
