//! Validates a list of bootstrap brokers.

use model::text::redacted;
use std::collections::BTreeSet;

const DEFAULT_PORT: u16 = 9092;

/// Returns the list as HOST:PORT[,...]. As in the Java client, a prefix such as `PLAINTEXT://` is
/// accepted and has no effect. A missing port means 9092.
pub(super) fn normalize(servers: &str) -> Result<String, String> {
    let entries = servers.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let address = |entry| {
        address_in(entry).map_err(|why| format!("broker address {}: {why}", redacted(entry)))
    };
    let addresses: Vec<String> = entries.map(address).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(format!("{servers:?} is not a broker address; use HOST:PORT"));
    }
    Ok(addresses.join(","))
}

/// Whether two lists name the same addresses, in any order and spelling.
pub(super) fn are_same(one: &str, other: &str) -> Result<bool, String> {
    let (one, other) = (normalize(one)?.to_lowercase(), normalize(other)?.to_lowercase());
    Ok(BTreeSet::from_iter(one.split(',')) == BTreeSet::from_iter(other.split(',')))
}

fn address_in(entry: &str) -> Result<String, String> {
    let address = entry.split_once("://").map_or(entry, |(_, address)| address);
    if address.contains('@') {
        return Err("credentials belong in the file of --command-config".to_owned());
    }
    match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        None if is_host(address) => Ok(format!("{address}:{DEFAULT_PORT}")),
        None => Err("expected HOST or HOST:PORT".to_owned()),
        Some(("", _)) => Err("the host is missing; use HOST:PORT".to_owned()),
        Some((_, port)) if !port.parse::<u16>().is_ok_and(|port| port > 0) => {
            Err("the port must be a number from 1 to 65535".to_owned())
        }
        Some(_) => Ok(address.to_owned()),
    }
}

/// A number alone is no host, because it is more likely a port.
fn is_host(text: &str) -> bool {
    let is_allowed = |character: char| character.is_alphanumeric() || "-._[]:%".contains(character);
    text.chars().all(is_allowed) && !text.chars().all(|character| character.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_prefix_is_dropped_and_a_missing_port_is_9092() {
        assert_eq!(normalize("PLAINTEXT://a:1, [::1]:2,").as_deref(), Ok("a:1,[::1]:2"));
        assert_eq!(normalize("localhost,SSL://[::1]").as_deref(), Ok("localhost:9092,[::1]:9092"));
        for (servers, named) in [
            ("9092", "HOST:PORT"),
            ("SSL://", "HOST:PORT"),
            ("a b", "HOST:PORT"),
            (":9092", "host is missing"),
            ("a:99999", "65535"),
            ("a:1,b:99999", "65535"),
            ("", "HOST:PORT"),
        ] {
            assert!(normalize(servers).unwrap_err().contains(named), "{servers}");
        }
        assert!(!normalize("kafka://me:hunter2@a:1").unwrap_err().contains("hunter2"));
    }
}
