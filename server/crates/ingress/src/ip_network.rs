//! `IpNetwork`: the address of one machine or of a network, such as `10.0.0.0/8`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use cleave_protocol::{InvalidInput, invalid};
use ipnet::IpNet;

/// Addresses with the same first bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpNetwork(IpNet);

impl IpNetwork {
    /// Returns true if the address belongs to the network.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

/// Returns true if the address belongs to one of the networks.
pub fn any_contains(networks: &[IpNetwork], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(address))
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for IpNetwork {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // The parser of `ipnet` accepts other addresses than that of std, such as `010.0.0.0`.
        let network = match text.split_once('/') {
            Some((address, bits)) => {
                let parts = address.parse().ok().zip(bits.parse().ok());
                parts.and_then(|(address, bits)| IpNet::new(address, bits).ok())
            }
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
        };
        network
            .map(Self)
            .ok_or_else(|| invalid!("not an address or a network; write it as `10.0.0.5` or `10.0.0.0/8`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_addresses_with_the_same_prefix() {
        for (network, address, expected) in [
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.5", "10.0.0.5", true),
            ("10.0.0.5", "10.0.0.4", false),
            ("0.0.0.0/0", "203.0.113.7", true),
            ("0.0.0.0/0", "::1", false),
            ("192.0.2.128/25", "192.0.2.127", false),
            // An IPv6 socket shows IPv4 clients like this.
            ("10.0.0.0/8", "::ffff:10.0.0.1", true),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "fe80::1", false),
            ("::/0", "fe80::1", true),
            ("fd00::1", "fd00::1", true),
        ] {
            let network: IpNetwork = network.parse().unwrap();
            assert_eq!(network.contains(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn rejects_invalid_networks() {
        for bad in [
            "",
            "10.0.0.0/33",
            "::/129",
            "10.0.0.0/",
            "10.0.0.0/-1",
            "proxy",
            "10.0.0/8",
        ] {
            assert!(bad.parse::<IpNetwork>().is_err(), "{bad}");
        }
    }
}
