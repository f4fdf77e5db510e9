//! The host of an ACL: one IP address, or a range in CIDR notation (KIP-1276).

use std::net::IpAddr;

/// The addresses whose first `prefix_bits` equal those of `network`.
pub(crate) struct HostRange {
    network: IpAddr,
    prefix_bits: u32,
}

impl HostRange {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let width = |address: IpAddr| if address.is_ipv4() { 32 } else { 128 };
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, p)| (a, Some(p)));
        let address: IpAddr = address.parse().ok()?;
        let bits: u32 = prefix.map_or(Ok(width(address)), str::parse).ok()?;
        // Clients with IPv4-mapped addresses are authorized by their IPv4 address.
        let network = address.to_canonical();
        let prefix_bits = bits.checked_sub(width(address) - width(network))?;
        (prefix_bits <= width(network)).then_some(Self { network, prefix_bits })
    }

    pub(crate) fn contains(&self, client: &str) -> bool {
        let common_bits = match (self.network, client.parse()) {
            (IpAddr::V4(a), Ok(IpAddr::V4(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), Ok(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_includes_its_ends_and_one_address_family() {
        for (range, inside, outside) in [
            ("10.0.0.0/24", "10.0.0.255", "10.0.1.0"),
            ("10.0.0.77/25", "10.0.0.0", "10.0.0.128"),
            ("0.0.0.0/0", "255.0.0.1", "::1"),
            ("::/0", "::1", "127.0.0.1"),
            ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
            ("::ffff:10.0.0.0/120", "10.0.0.9", "10.0.1.9"),
            ("0:0:0:0:0:0:0:1", "::1", "::2"),
        ] {
            let parsed = HostRange::parse(range).unwrap();
            assert!(parsed.contains(inside) && !parsed.contains(outside), "{range}");
        }
        for invalid in ["", "localhost", "10.0.0.*", "10.0.0.0/33", "10.0.0.0/", "::/129", "[::1]"]
        {
            assert!(HostRange::parse(invalid).is_none(), "{invalid}");
        }
    }
}
