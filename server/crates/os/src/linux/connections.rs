//! Parses the kernel's tables of TCP sockets, as in `proc_pid_net(5)`.

use std::fs;
use std::net::{IpAddr, SocketAddr};

use crate::Connection;

/// A TCP socket that a process has open.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OpenSocket {
    pub(super) connection: Connection,
    /// A `TCP_*` state of the kernel.
    pub(super) state: u8,
    pub(super) user: u32,
}

/// Reads the lines of IPv4 and IPv6.
pub(super) fn read_table() -> Option<String> {
    let ipv4 = fs::read_to_string("/proc/net/tcp").ok()?;
    Some(ipv4 + &fs::read_to_string("/proc/net/tcp6").unwrap_or_default())
}

/// Returns the socket of a line if a process has it open. Then it has an inode.
pub(super) fn parse_open(line: &str) -> Option<OpenSocket> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let [_, local, peer, state, _, _, _, user, _, inode, ..] = fields[..] else {
        return None;
    };
    if inode == "0" {
        return None;
    }

    Some(OpenSocket {
        connection: Connection::new(parse_address(local)?, parse_address(peer)?),
        state: u8::from_str_radix(state, 16).ok()?,
        user: user.parse().ok()?,
    })
}

/// An address consists of 32-bit words in native byte order, and the port.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut octets = Vec::new();
    for word in words.as_bytes().chunks(8) {
        octets.extend(
            u32::from_str_radix(str::from_utf8(word).ok()?, 16)
                .ok()?
                .to_ne_bytes(),
        );
    }

    let ip = match <[u8; 4]>::try_from(octets) {
        Ok(octets) => IpAddr::from(octets),
        Err(octets) => IpAddr::from(<[u8; 16]>::try_from(octets).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
#[cfg(target_endian = "little")]
mod tests {
    use super::*;

    #[test]
    fn only_sockets_with_an_inode_are_open() {
        for (words, ip) in [
            ("0100007F", "127.0.0.1"),
            ("0000000000000000FFFF00000100007F", "127.0.0.1"),
            ("00000000000000000000000001000000", "::1"),
        ] {
            let line =
                |inode| format!("  3: {words}:94D8 {words}:1F90 05 00:00 00:00 00  1000   0 {inode} 1 0");
            let at = |port| SocketAddr::new(ip.parse().unwrap(), port);
            let expected = OpenSocket {
                connection: Connection::new(at(0x94d8), at(8080)),
                state: 5,
                user: 1000,
            };
            assert_eq!(parse_open(&line(38960)), Some(expected));
            assert_eq!(parse_open(&line(0)), None);
        }
        let header =
            "sl local_address rem_address st tx_queue rx_queue tr tm->when retrnsmt uid timeout inode";
        assert_eq!(parse_open(header), None);
    }
}
