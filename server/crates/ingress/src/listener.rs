//! `Listener`: the sockets of the UI or of the ingress, with their certificate and their proxies.

use std::sync::Arc;

use tokio::net::TcpListener;

use super::connections::{Https, Protocol};
use super::ip_network::IpNetwork;
use crate::https::TlsListener;

/// Sockets with the same service, and the settings of their connections.
#[derive(Debug)]
pub struct Listener {
    /// The sockets, with the same port on each address.
    pub sockets: Vec<TcpListener>,
    /// Accepts TLS. Without it, these sockets have plain HTTP.
    pub tls: Option<TlsListener>,
    /// Proxies on other machines. Their `X-Forwarded-*` headers are trusted, and they may send plain HTTP.
    pub proxies: Arc<[IpNetwork]>,
    /// A further socket with plain HTTP, for these proxies and for one on this machine.
    pub proxy_socket: Option<TcpListener>,
}

impl Listener {
    /// Returns the sockets, each with the protocol of its clients.
    pub fn into_sockets(self) -> Vec<(TcpListener, Protocol)> {
        let protocol = match self.tls {
            Some(tls) => Protocol::Https(Arc::new(Https {
                tls,
                proxies: Arc::clone(&self.proxies),
            })),
            None => Protocol::Plain,
        };
        let proxied = Protocol::Proxied(self.proxies);
        let sockets = self.sockets.into_iter().map(|socket| (socket, protocol.clone()));
        let proxied = self.proxy_socket.map(|socket| (socket, proxied));
        sockets.chain(proxied).collect()
    }
}

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self {
            sockets: vec![socket],
            tls: None,
            proxies: Arc::default(),
            proxy_socket: None,
        }
    }
}
