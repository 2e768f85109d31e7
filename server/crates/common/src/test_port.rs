//! Reserves ports in tests, for programs that cannot choose a free one themselves.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use parking_lot::Mutex;

/// Below the ephemeral ports, so the kernel gives none of them to another socket.
const PORTS: Range<u16> = 20_000..32_000;

/// A UDP socket with the same number marks a TCP port as reserved, also for tests in other processes.
static MARKERS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns a free TCP address of loopback that no other test gets while this process runs.
pub fn reserve_address() -> SocketAddr {
    for port in PORTS {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if let Ok(marker) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            MARKERS.lock().push(marker);
            return address;
        }
    }
    panic!("no port of {PORTS:?} is free")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_reserved_before_anything_listens() {
        assert_ne!(reserve_address(), reserve_address());
    }
}
