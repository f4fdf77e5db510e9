//! Chooses the HTTP proxy for a server, by Weir's settings, the JVM options or the usual variables.

use crate::url::Url;
use std::net::IpAddr;

/// The setting with the proxy's URL, or `none`.
pub const PROXY: &str = "weir.http.proxy";
/// The setting with the servers that are reached directly.
pub const NO_PROXY: &str = "weir.http.no.proxy";

/// Returns the value of a setting, a system property or a variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// One proxy.
#[derive(Clone)]
pub(crate) struct Proxy {
    pub(crate) url: Url,
    /// The value of the `Proxy-Authorization` header.
    pub(crate) authorization: Option<String>,
}

impl Proxy {
    fn parse(name: &str, text: &str) -> Result<Self, String> {
        match Url::parse(text) {
            Ok((url, authorization)) if !url.is_tls && url.target() == "/" => {
                Ok(Self { url, authorization })
            }
            _ => Err(format!(
                "{name} is not an HTTP proxy of the form http://[USER:PASSWORD@]HOST:PORT (TLS to \
                 the proxy itself and SOCKS are not supported)"
            )),
        }
    }
}

/// The proxies for both schemes, and the exceptions. The default uses no proxy.
#[derive(Clone, Default)]
pub struct Proxies {
    for_http: Option<Proxy>,
    for_https: Option<Proxy>,
    exceptions: Vec<String>,
    /// A sentence for each variable that is ignored because it names no usable proxy.
    pub warnings: Vec<String>,
}

impl Proxies {
    /// Reads the settings, and the environment of this process for what they omit.
    ///
    /// # Errors
    /// `weir.http.proxy` is invalid. The message does not quote it.
    pub fn of(settings: Lookup<'_>) -> Result<Self, String> {
        Self::with_variables(settings, &|name| std::env::var(name).ok())
    }

    /// As `of`, with these proxy variables.
    ///
    /// # Errors
    /// As `of`.
    pub fn with_variables(settings: Lookup<'_>, env: Lookup<'_>) -> Result<Self, String> {
        Self::from_sources(settings, &properties::system_property, env)
    }

    fn from_sources(
        settings: Lookup<'_>,
        jvm: Lookup<'_>,
        env: Lookup<'_>,
    ) -> Result<Self, String> {
        let given = |value: Option<String>| value.filter(|value| !value.trim().is_empty());
        let variable = |name: &str| {
            let names = [name.to_owned(), name.to_uppercase()];
            names.into_iter().find_map(|name| Some((given(env(&name))?, name)))
        };
        let listed = given(settings(NO_PROXY)).or_else(|| {
            let both = [given(jvm("http.nonProxyHosts")), variable("no_proxy").map(|one| one.0)];
            Some(Vec::from_iter(both.into_iter().flatten()).join(","))
        });
        let listed = listed.unwrap_or_default().to_ascii_lowercase();
        let entries = listed.split([',', '|', ' ', '\t', '\n']).filter(|entry| !entry.is_empty());
        let mut proxies =
            Self { exceptions: entries.map(str::to_owned).collect(), ..Self::default() };
        for entry in proxies.exceptions.iter().filter(|entry| is_invalid_range(entry)) {
            let warning =
                format!("The proxy exception {entry:?} is not a valid CIDR range; correct it.");
            proxies.warnings.push(warning);
        }
        if let Some(text) = given(settings(PROXY)) {
            if !text.trim().eq_ignore_ascii_case("none") {
                let proxy = Proxy::parse(PROXY, &text)
                    .map_err(|why| format!("{why}; correct it, or use none"))?;
                (proxies.for_http, proxies.for_https) = (Some(proxy.clone()), Some(proxy));
            }
            return Ok(proxies);
        }
        [proxies.for_http, proxies.for_https] =
            [("http", 80), ("https", 443)].map(|(scheme, port)| {
                let of_jvm = given(jvm(&format!("{scheme}.proxyHost"))).map(|host| {
                    let port =
                        jvm(&format!("{scheme}.proxyPort")).unwrap_or_else(|| port.to_string());
                    (format!("{host}:{port}"), format!("-D{scheme}.proxyHost"))
                });
                let (text, name) = of_jvm
                    .or_else(|| variable(&format!("{scheme}_proxy")))
                    .or_else(|| variable("all_proxy"))?;
                let warn =
                    |why| proxies.warnings.push(format!("{why}, so it is ignored. Set {PROXY}."));
                Proxy::parse(&name, &text).map_err(warn).ok()
            });
        if given(jvm("socksProxyHost")).is_some() {
            let warning = format!(
                "-DsocksProxyHost is ignored, because SOCKS is not supported. Set {PROXY}."
            );
            proxies.warnings.push(warning);
        }
        proxies.warnings.dedup();
        Ok(proxies)
    }

    /// The proxy through which `server` is reached, if any.
    pub(crate) fn of_server(&self, server: &Url) -> Option<&Proxy> {
        let proxy = if server.is_tls { &self.for_https } else { &self.for_http }.as_ref()?;
        // On another machine, these addresses mean that machine.
        let is_local = is_loopback(server) && !is_loopback(&proxy.url) || is_link_local(server);
        let is_excepted = self.exceptions.iter().any(|entry| matches(entry, server));
        (!is_local && !is_excepted).then_some(proxy)
    }
}

fn is_loopback(url: &Url) -> bool {
    url.host == "localhost" || url.ip().is_some_and(|ip| ip.to_canonical().is_loopback())
}

fn is_link_local(url: &Url) -> bool {
    url.ip().is_some_and(|ip| match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    })
}

fn is_invalid_range(entry: &str) -> bool {
    entry.split_once('/').is_some_and(|(network, length)| {
        let network = network.trim_matches(['[', ']']).parse::<IpAddr>();
        let width = network.map(|network| if network.is_ipv4() { 32 } else { 128 });
        !matches!((width, length.parse::<u8>()), (Ok(width), Ok(length)) if length <= width)
    })
}

/// An entry is a domain, an address or a CIDR range, and may have a port. As in Java, it may
/// instead start or end with `*`.
fn matches(entry: &str, server: &Url) -> bool {
    match (entry.strip_prefix('*'), entry.strip_suffix('*')) {
        (Some(_), Some(_)) => return server.host.contains(entry.trim_matches('*')),
        (None, Some(prefix)) => return server.host.starts_with(prefix),
        (Some(suffix), None) if server.host.ends_with(suffix) => return true,
        _ => {}
    }
    let has_one_colon_or_brackets = entry.matches(':').count() == 1 || entry.starts_with('[');
    let own_port = entry.strip_suffix(&format!(":{}", server.port));
    let name = own_port.filter(|_| has_one_colon_or_brackets).unwrap_or(entry);
    let (network, length) = name.split_once('/').unwrap_or((name, "128"));
    let (ip, network, width) = match (server.ip(), network.trim_matches(['[', ']']).parse()) {
        (Some(IpAddr::V4(ip)), Ok(IpAddr::V4(network))) => {
            (u128::from(ip.to_bits()), u128::from(network.to_bits()), 32_u32)
        }
        (Some(IpAddr::V6(ip)), Ok(IpAddr::V6(network))) => (ip.to_bits(), network.to_bits(), 128),
        (Some(_), _) => return false,
        (None, _) => {
            let domain = name.trim_start_matches('*').trim_matches('.');
            let rest = server.host.trim_end_matches('.').strip_suffix(domain);
            return rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
        }
    };
    let host_bits = length.parse().map(|length| width.saturating_sub(length));
    host_bits.is_ok_and(|bits| (ip ^ network).checked_shr(bits).unwrap_or(0) == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One list serves as the settings, the system properties and the variables.
    fn proxies(text: &str) -> Result<Proxies, String> {
        let get = |name: &str| {
            let mut pairs = text.split(';').filter_map(|pair| pair.split_once('='));
            pairs.find(|pair| pair.0 == name).map(|pair| pair.1.to_owned())
        };
        Proxies::from_sources(&get, &get, &get)
    }

    fn chosen(text: &str, server: &str) -> Option<String> {
        let server = Url::parse(server).unwrap().0;
        proxies(text).unwrap().of_server(&server).map(|proxy| proxy.url.authority())
    }

    #[test]
    fn the_setting_outranks_the_jvm_options_which_outrank_the_variables() {
        for (text, server, expected) in [
            ("HTTPS_PROXY=http://a:1", "https://idp", Some("a:1")),
            ("HTTPS_PROXY=http://a:1", "http://idp", None),
            ("HTTP_PROXY=a:1;http_proxy=b:2/", "http://idp", Some("b:2")),
            ("ALL_PROXY=a:1;https_proxy=", "https://idp", Some("a:1")),
            ("https_proxy=a:1;https.proxyHost=b;https.proxyPort=2", "https://idp", Some("b:2")),
            ("https.proxyHost=b;weir.http.proxy=http://u:p@c:3", "https://idp", Some("c:3")),
            ("https_proxy=a:1;weir.http.proxy=none", "https://idp", None),
            ("https_proxy=a:1;no_proxy=idp;weir.http.no.proxy=other", "https://idp", Some("a:1")),
            ("https_proxy=a:1;http.nonProxyHosts=x|*.corp", "https://idp.corp", None),
            ("http_proxy=a:1", "http://127.0.0.2", None),
            ("http_proxy=localhost:1", "http://127.0.0.2", Some("localhost:1")),
            ("http_proxy=localhost:1", "http://169.254.1.1", None),
        ] {
            assert_eq!(chosen(text, server).as_deref(), expected, "{text} {server}");
        }
    }

    #[test]
    fn an_exception_matches_whole_labels_ranges_and_ports() {
        for (entry, direct, proxied) in [
            ("Corp.Example", "idp.corp.example", "notcorp.example"),
            (".corp", "corp", "corp.example"),
            ("a, idp:8443", "idp:8443", "idp:443"),
            ("192.0.2.0/25", "192.0.2.127", "192.0.2.128"),
            ("192.0.2.1", "192.0.2.1", "192.0.2.11"),
            ("*host", "myhost", "hosts"),
            ("192.0.*", "192.0.2.1", "198.51.100.1"),
            ("2001:db8::/32", "[2001:db8::1]", "[2001:db9::1]"),
            ("[2001:db8::1]:81", "[2001:db8::1]:81", "[2001:db8::1]:82"),
        ] {
            let text = format!("http_proxy=p:1;no_proxy={entry}");
            assert!(chosen(&text, direct).is_none() && chosen(&text, proxied).is_some(), "{entry}");
        }
        assert_eq!(chosen("http_proxy=p:1;no_proxy=*", "idp"), None);
    }

    #[test]
    fn an_unusable_setting_is_an_error_and_an_unusable_variable_a_warning() {
        for url in ["socks5://u:hunter2@p:1", "https://u:hunter2@p", "u:hunter2@p:1/proxy.pac"] {
            let error = proxies(&format!("{PROXY}={url}")).err().unwrap();
            let warnings = proxies(&format!("ALL_PROXY={url}")).unwrap().warnings;
            assert!(error.starts_with(PROXY) && warnings.len() == 1, "{warnings:?}");
            assert!(!(error + &warnings[0]).contains("hunter2"));
        }
        for text in ["socksProxyHost=p", "no_proxy=192.0.2.0/88,192.0.2.0/24"] {
            assert_eq!(proxies(text).unwrap().warnings.len(), 1, "{text}");
        }
    }
}
