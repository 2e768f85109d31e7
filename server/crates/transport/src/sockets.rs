//! Binds the sockets of a node: a UDP port for QUIC, and the listeners for side connections.
//!
//! In a cluster, UDP and TCP use the same port, so that a firewall needs only one rule for each machine.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use super::side_connection::listen::Listeners;
use super::{Config, Error};

/// Binds the address of the configuration, or the first free one of its ports.
pub(super) fn bind(config: &Config) -> Result<(UdpSocket, Listeners), Error> {
    let Some((first, last)) = config.ports else {
        return bind_address(config, config.listen);
    };
    let mut port = first;
    loop {
        let address = SocketAddr::new(config.listen.ip(), port);
        match bind_address(config, address) {
            Err(error) if is_in_use(&error) && port < last => port += 1,
            outcome => return outcome,
        }
    }
}

fn bind_address(config: &Config, address: SocketAddr) -> Result<(UdpSocket, Listeners), Error> {
    let failed = |source| Error::Bind { address, source };
    let socket = UdpSocket::bind(address).map_err(failed)?;
    let bound = socket.local_addr().map_err(failed)?;
    // A port that the system selected may be taken for TCP, and then nobody relies on its number.
    let is_fixed = address.port() != 0;
    let listeners = Listeners::open(bound, is_fixed, config.socket_directory.as_deref())?;
    Ok((socket, listeners))
}

fn is_in_use(error: &Error) -> bool {
    let (Error::Bind { source, .. } | Error::BindTcp { source, .. }) = error else {
        return false;
    };
    source.kind() == io::ErrorKind::AddrInUse
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;
    use crate::CertificateAuthority;
    use cleave_common::clock::Clock;

    #[tokio::test]
    async fn selects_first_port_that_is_free_for_udp_and_tcp() {
        let directory = tempfile::tempdir().unwrap();
        let authority =
            CertificateAuthority::open(&directory.path().join("identity"), &Clock::system()).unwrap();
        let identity = authority.issue(&cleave_protocol::NodeName::home()).unwrap();
        // An address of its own, so that no other process takes one of the ports.
        let [.., a, b] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, a, b, 7);
        let taken_udp = UdpSocket::bind((ip, 7_450)).unwrap();
        let taken_tcp = TcpListener::bind((ip, 7_451)).unwrap();
        let config = |last| Config {
            ports: Some((7_450, last)),
            ..Config::new((ip, 0).into(), identity.clone(), 1)
        };
        let (socket, listeners) = bind(&config(7_460)).unwrap();
        assert_eq!(socket.local_addr().unwrap().port(), 7_452);
        assert_eq!(listeners.tcp_port(), 7_452);
        assert!(matches!(bind(&config(7_451)), Err(Error::BindTcp { .. })));
        drop((taken_udp, taken_tcp));
    }
}
