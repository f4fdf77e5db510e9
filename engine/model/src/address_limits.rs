//! The settings that limit the connections from one address.

/// The limit on connections from one address.
pub const PER_IP: &str = "max.connections.per.ip";
/// The addresses that have their own limit.
pub const PER_IP_OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Parses the value of `max.connections.per.ip.overrides`.
///
/// # Errors
/// An element is not `HOST:COUNT`.
pub fn address_limits(list: &str) -> Result<Vec<(&str, usize)>, String> {
    let limits = list.split(',').filter(|element| !element.trim().is_empty()).map(|element| {
        let (host, count) = element.rsplit_once(':')?;
        Some((host.trim().trim_matches(['[', ']']), count.trim().parse().ok()?))
    });
    let expected = || "expected a list such as 10.0.0.1:100,10.0.0.2:0".to_owned();
    limits.collect::<Option<_>>().ok_or_else(expected)
}
