//! `QuicConfig`: parameters of QUIC connections, such as flow-control windows, stream limits and datagram size.
//!
//! Datagrams between nodes on the same machine can be larger.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::congestion::CubicConfig;
use quinn::{EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig, TransportConfig, VarInt};

use super::Config;
use super::tls::Tls;

/// Maximum size of a datagram on the same machine, so that many calls share one packet. Loopback could carry 64 KiB.
/// But quinn passes up to ten datagrams to the system at once, and all are lost if they exceed 65,507 bytes together.
const LOCAL_DATAGRAM_BYTES_MAX: u16 = 6_500;

/// Initial congestion window on the same machine: ten datagrams, as for those of normal size. The default has room for
/// only one large datagram, whose acknowledgement the peer then delays by 25 ms.
const LOCAL_INITIAL_WINDOW_BYTES: u64 = 10 * LOCAL_DATAGRAM_BYTES_MAX as u64;

/// Keep-alive interval with network emulation. Ten packets fit the idle timeout, so that one arrives despite losses.
const EMULATED_KEEP_ALIVE: Duration = Duration::from_millis(100);

/// With pings on demand, keep-alive interval and idle timeout are so many times longer. They then only remove the
/// connections that nobody uses.
const ON_DEMAND_FACTOR: u32 = 60;

/// Data that one peer may have in flight to this node on one stream. Slow readers of streamed bodies leave so much unread
/// each.
const STREAM_RECEIVE_WINDOW: VarInt = VarInt::from_u32(1 << 20);
/// The same on all streams of a connection. Those of 1,024 calls fit, so that slow readers never block other calls.
pub(super) const RECEIVE_WINDOW: u32 = 1 << 30;

/// Parameters of this node's connections.
pub(super) struct QuicConfig {
    /// Address of this node. Peers with the same one are on the same machine.
    ip: IpAddr,
    connections_max: usize,
    dialing: Paths,
    accepting: Paths,
}

/// Parameters for peers on this machine, and for those on others.
struct Paths {
    local: Arc<TransportConfig>,
    remote: Arc<TransportConfig>,
}

impl Paths {
    fn new(config: &Config, ping_interval: Duration) -> Self {
        let mut local = transport_config(config, ping_interval);
        // Probed by MTU discovery, so a loopback with smaller datagrams works too.
        let mut discovery = MtuDiscoveryConfig::default();
        discovery.upper_bound(LOCAL_DATAGRAM_BYTES_MAX);
        local.mtu_discovery_config(Some(discovery));

        let mut congestion = CubicConfig::default();
        congestion.initial_window(LOCAL_INITIAL_WINDOW_BYTES);
        local.congestion_controller_factory(Arc::new(congestion));

        Self {
            local: Arc::new(local),
            remote: Arc::new(transport_config(config, ping_interval)),
        }
    }

    fn select(&self, is_local: bool) -> Arc<TransportConfig> {
        Arc::clone(if is_local { &self.local } else { &self.remote })
    }
}

impl QuicConfig {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            ip: config.listen.ip(),
            connections_max: config.connections_max,
            dialing: Paths::new(config, config.ping_interval),
            // The keep-alive of the dialer and its acknowledgement serve both sides, so this one is needed only if
            // the dialer has longer timeouts.
            accepting: Paths::new(config, config.ping_interval * 3 / 2),
        }
    }

    /// Returns true if the address is that of this node's machine.
    pub(super) fn is_local(&self, peer: IpAddr) -> bool {
        peer == self.ip
    }

    /// Returns the parameters of a connection to this address.
    pub(super) fn transport(&self, peer: IpAddr) -> Arc<TransportConfig> {
        self.dialing.select(self.is_local(peer))
    }

    /// Returns the configuration for incoming connections from the same machine, which is the default.
    pub(super) fn server(&self, tls: &Tls) -> ServerConfig {
        self.server_for(tls, self.ip)
    }

    /// Returns the configuration for incoming connections from this address.
    pub(super) fn server_for(&self, tls: &Tls, peer: IpAddr) -> ServerConfig {
        let mut server = ServerConfig::with_crypto(tls.quic_server());
        server.transport_config(self.accepting.select(self.is_local(peer)));
        // Nodes do not change their address, so packets from another one are not theirs.
        server.migration(false);
        server.max_incoming(self.connections_max);
        server
    }
}

/// Returns the configuration of the UDP endpoint.
pub(super) fn endpoint_config() -> EndpointConfig {
    let mut endpoint = EndpointConfig::default();
    endpoint
        .max_udp_payload_size(LOCAL_DATAGRAM_BYTES_MAX)
        .expect("it is above the 1,200 bytes that QUIC asks for");
    endpoint
}

/// Returns the parameters of a connection with network emulation: datagrams of normal size, and more frequent
/// keep-alives because some are lost.
pub(super) fn emulated_transport_config() -> TransportConfig {
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .keep_alive_interval(Some(EMULATED_KEEP_ALIVE))
        .receive_window(RECEIVE_WINDOW.into())
        .stream_receive_window(STREAM_RECEIVE_WINDOW)
        .send_window(64 << 20)
        .datagram_receive_buffer_size(None);
    transport
}

/// Returns the parameters of every other connection, with datagrams of normal size.
fn transport_config(config: &Config, ping_interval: Duration) -> TransportConfig {
    let factor = if config.pings_on_demand { ON_DEMAND_FACTOR } else { 1 };
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(config.streams_max))
        // The control stream is the only unidirectional stream.
        .max_concurrent_uni_streams(VarInt::from_u32(1))
        .keep_alive_interval(Some(ping_interval * factor))
        .max_idle_timeout(IdleTimeout::try_from(config.silence_max * factor).ok())
        .receive_window(RECEIVE_WINDOW.into())
        .stream_receive_window(STREAM_RECEIVE_WINDOW)
        .send_window(64 << 20)
        .datagram_receive_buffer_size(None);
    transport
}
