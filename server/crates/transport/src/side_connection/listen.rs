//! Listeners for side connections: a TCP port and a Unix socket in a private directory.
//!
//! The TCP port has the same number as the UDP port, if that is free. TCP clients must present a certificate of this
//! cluster's CA; clients of the Unix socket must run as the same user. Both must then send the token of a peer
//! connection. Other clients are disconnected and counted as unauthenticated.
//!
//! Machines that join the cluster use the same TCP port; see `join`.

use std::fs::{self, DirBuilder, Permissions};
use std::net::{SocketAddr, TcpListener as StdTcpListener};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cleave_protocol::TransportChoice;
use cleave_protocol::frame::{JOIN_ALPN, SOCKET_PATH_BYTES_MAX};
use futures_util::future;
use quinn::Connection;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, join};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::super::call_connection::CallConnection;
use super::super::handshake_limits::TOO_MANY_HANDSHAKES;
use super::super::peer::Peer;
use super::super::peer_connection::{CloseReason, PeerConnection};
use super::super::{Error, PeerTransport};
use super::handshake;
use super::socket::SideSocket;
use crate::ConnectError;
use crate::mux::{Mux, MuxClosed};

/// Timeout for the handshake and the token, which take milliseconds.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of incoming side connections from all peers.
const SIDE_CONNECTIONS_MAX: usize = 1_024;
/// Reason to reject a connection at that limit.
const TOO_MANY_CONNECTIONS: &str = "too many side connections";
/// Pause after a failed `accept`: the process may be out of file descriptors for a moment.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Bound sockets that do not accept connections yet.
pub(crate) struct Listeners {
    tcp: Option<TcpListener>,
    uds: Option<(UnixListener, SocketFile)>,
    owner_uid: u32,
}

/// Path of a Unix socket, which is removed when this is dropped.
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Listeners {
    /// Binds a TCP port at the address, and a Unix socket in `directory`. Unless the port is fixed, another one is used
    /// if it is taken.
    pub(crate) fn open(
        address: SocketAddr,
        is_fixed: bool,
        directory: Option<&FilePath>,
    ) -> Result<Self, Error> {
        let bind = |source| Error::BindTcp { address, source };
        let tcp = StdTcpListener::bind(address)
            .or_else(|error| {
                if is_fixed {
                    Err(error)
                } else {
                    StdTcpListener::bind(SocketAddr::new(address.ip(), 0))
                }
            })
            .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
            .and_then(TcpListener::from_std)
            .map_err(bind)?;
        let mut listeners = Self {
            tcp: Some(tcp),
            uds: None,
            owner_uid: 0,
        };
        if let Some(directory) = directory {
            let (uds, owner) = open_uds(directory)?;
            listeners.uds = uds;
            listeners.owner_uid = owner;
        }
        Ok(listeners)
    }

    /// Returns an endpoint without listeners.
    #[cfg(test)]
    pub(crate) fn none() -> Self {
        Self {
            tcp: None,
            uds: None,
            owner_uid: 0,
        }
    }

    pub(crate) fn tcp_port(&self) -> u16 {
        let address = self.tcp.as_ref().and_then(|tcp| tcp.local_addr().ok());
        address.map_or(0, |address| address.port())
    }

    pub(crate) fn uds_path(&self) -> String {
        let socket_file = self
            .uds
            .as_ref()
            .map(|(_, socket_file)| socket_file.0.display().to_string());
        socket_file.unwrap_or_default()
    }
}

/// Binds a Unix socket in a private directory, which is created. If the path is too long, uses a directory below the
/// system's temporary directory instead.
fn open_uds(directory: &FilePath) -> Result<(Option<(UnixListener, SocketFile)>, u32), Error> {
    static NEXT_SOCKET_ID: AtomicU64 = AtomicU64::new(0);
    let name = format!(
        "{}-{}",
        std::process::id(),
        NEXT_SOCKET_ID.fetch_add(1, Ordering::Relaxed)
    );
    let preferred_path = directory.join(&name);
    let (directory, path) =
        if preferred_path.as_os_str().len() <= SOCKET_PATH_BYTES_MAX && preferred_path.is_absolute() {
            (directory.to_owned(), preferred_path)
        } else {
            let path_hash = blake3::hash(preferred_path.as_os_str().as_encoded_bytes()).to_hex();
            let directory = std::env::temp_dir().join(format!("cleave-{}", &path_hash[..16]));
            let path = directory.join(&name);
            (directory, path)
        };
    let failed = |source| Error::Socket {
        path: path.clone(),
        source,
    };
    let mut builder = DirBuilder::new();
    builder
        .recursive(true)
        .mode(0o700)
        .create(&directory)
        .map_err(failed)?;
    let metadata = fs::symlink_metadata(&directory).map_err(failed)?;
    if metadata.mode() & 0o077 != 0 || !metadata.is_dir() {
        return Err(Error::InsecurePermissions {
            path: directory,
            found: metadata.mode() & 0o777,
            mode: 0o700,
        });
    }
    // A socket may be left from an earlier process with the same id.
    let _ = fs::remove_file(&path);
    let listener = StdUnixListener::bind(&path).map_err(failed)?;
    let socket_file = SocketFile(path.clone());
    fs::set_permissions(&path, Permissions::from_mode(0o600)).map_err(failed)?;
    let owner = fs::metadata(&path).map_err(failed)?.uid();
    listener.set_nonblocking(true).map_err(failed)?;
    let listener = UnixListener::from_std(listener).map_err(failed)?;
    Ok((Some((listener, socket_file)), owner))
}

impl PeerTransport {
    /// Accepts side connections until the tasks are cancelled.
    pub(crate) fn start_listeners(self: &Arc<Self>, listeners: Listeners) {
        let permits = Arc::new(Semaphore::new(SIDE_CONNECTIONS_MAX));
        if let Some(tcp) = listeners.tcp {
            let listening = Arc::clone(self).listen_tcp(tcp, Arc::clone(&permits));
            self.tasks.spawn(
                "side connections over TCP",
                self.tasks.token().run_until_cancelled_owned(listening),
            );
        }
        if let Some((uds, socket_file)) = listeners.uds {
            let listening = Arc::clone(self).listen_uds((uds, socket_file), listeners.owner_uid, permits);
            self.tasks.spawn(
                "side connections over Unix sockets",
                self.tasks.token().run_until_cancelled_owned(listening),
            );
        }
    }

    async fn listen_tcp(self: Arc<Self>, tcp: TcpListener, permits: Arc<Semaphore>) {
        loop {
            let Ok((stream, address)) = tcp.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let Some(handshake) = self.handshakes.begin(address.ip()) else {
                self.reject_unauthenticated(Some(address), TOO_MANY_HANDSHAKES);
                continue;
            };
            let quic = Arc::clone(&self);
            let permits = Arc::clone(&permits);
            self.tasks.spawn_with_handoff("side connection", async move {
                let accepted = timeout(HANDSHAKE_TIMEOUT, quic.accept_tcp(stream, address)).await;
                drop(handshake);
                match accepted.unwrap_or(Err(ConnectError::Timeout("token"))) {
                    Ok(Some((peer_connection, stream))) => match permits.try_acquire_owned() {
                        Ok(_permit) => quic.serve_side_connection(peer_connection, stream).await,
                        Err(_) => quic.reject_unauthenticated(Some(address), TOO_MANY_CONNECTIONS),
                    },
                    // It was a machine that joins, or a probe.
                    Ok(None) => {}
                    Err(reason) => quic.reject_unauthenticated(Some(address), reason),
                }
            });
        }
    }

    /// Accepts a side connection, or answers a machine that joins the cluster. The ALPN protocol tells them apart. A
    /// connection that ends without data is a probe.
    async fn accept_tcp(
        &self,
        stream: TcpStream,
        address: SocketAddr,
    ) -> Result<Option<(Arc<PeerConnection>, TlsStream<SideSocket>)>, ConnectError> {
        if matches!(stream.peek(&mut [0]).await, Ok(0)) {
            return Ok(None);
        }
        let socket = SideSocket::tcp(stream, &self.side_connection_bytes);
        let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let is_join = start
            .client_hello()
            .alpn()
            .is_some_and(|mut protocols| protocols.any(|protocol| protocol == JOIN_ALPN));
        let config = if is_join {
            self.tls.load().join_server()
        } else {
            self.tls.load().tcp_server()
        };
        let mut stream = start.into_stream(config).await?;
        if is_join {
            self.answer_join(&mut stream, address).await?;
            return Ok(None);
        }
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let peer = self.peer_from_certificate(certificates)?;
        let peer_connection =
            handshake::handshake_server(&mut stream, self, TransportChoice::Tcp, Some(&peer)).await?;
        Ok(Some((peer_connection, stream)))
    }

    async fn listen_uds(
        self: Arc<Self>,
        (uds, _socket_file): (UnixListener, SocketFile),
        owner: u32,
        permits: Arc<Semaphore>,
    ) {
        loop {
            let Ok((stream, _)) = uds.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let permit = Arc::clone(&permits).try_acquire_owned();
            let Ok(permit) = permit else {
                self.reject_unauthenticated(None, TOO_MANY_CONNECTIONS);
                continue;
            };
            if !is_same_user(&stream, owner) {
                self.reject_unauthenticated(None, "it belongs to another user");
                continue;
            }
            let mut socket = match SideSocket::unix(stream, &self.side_connection_bytes) {
                Ok(socket) => socket,
                Err(error) => {
                    self.reject_unauthenticated(None, error);
                    continue;
                }
            };
            let quic = Arc::clone(&self);
            self.tasks.spawn_with_handoff("side connection", async move {
                let _permit = permit;
                let accepted = timeout(
                    HANDSHAKE_TIMEOUT,
                    handshake::handshake_server(&mut socket, &quic, TransportChoice::Uds, None),
                );
                match accepted.await.unwrap_or(Err(ConnectError::Timeout("token"))) {
                    Ok(peer_connection) => quic.serve_side_connection(peer_connection, socket).await,
                    Err(reason) => quic.reject_unauthenticated(None, reason),
                }
            });
        }
    }

    /// Accepts a side connection over QUIC.
    pub(crate) async fn accept_quic(
        self: &Arc<Self>,
        connection: Connection,
        peer: Arc<Peer>,
    ) -> Result<(), ConnectError> {
        let accepted = timeout(HANDSHAKE_TIMEOUT, async {
            let (send, recv) = connection.accept_bi().await?;
            handshake::handshake_server(&mut join(recv, send), self, TransportChoice::Quic, Some(&peer)).await
        });
        let accepted = accepted.await.unwrap_or(Err(ConnectError::Timeout("token")));
        let peer_connection = accepted.inspect_err(|reason| {
            CallConnection::Quic(connection.clone()).close(CloseReason::Unauthenticated, &reason.to_string())
        })?;
        self.quic_byte_counters.add_connection(&connection);
        let quic = Arc::clone(self);
        self.tasks.spawn("side connection", async move {
            let call_connection = CallConnection::Quic(connection.clone());
            tokio::select! {
                biased;
                _ = peer_connection.connection.closed() => {}
                _ = quic.serve_calls(&peer_connection, &call_connection) => {}
            }
            call_connection.close(CloseReason::Done, "its peer connection ended");
            quic.quic_byte_counters.remove_connection(&connection);
        });
        Ok(())
    }

    /// Serves the calls on a side connection until it or its peer connection ends. It often wakes itself, so its task
    /// needs handoff.
    pub(super) async fn serve_side_connection(
        self: Arc<Self>,
        peer_connection: Arc<PeerConnection>,
        io: impl AsyncRead + AsyncWrite + Send + 'static,
    ) {
        let mux = Mux::new(false, self.streams_max);
        let call_connection = CallConnection::Mux(Arc::clone(&mux));
        let running = Arc::clone(&self).run_mux(Arc::clone(&peer_connection), mux, io);
        let serving = self.serve_calls(&peer_connection, &call_connection);
        future::join(running, serving).await;
    }

    /// Runs the streams of a side connection until it or its peer connection ends.
    pub(super) async fn run_mux(
        self: Arc<Self>,
        peer_connection: Arc<PeerConnection>,
        mux: Arc<Mux>,
        io: impl AsyncRead + AsyncWrite,
    ) {
        tokio::select! {
            biased;
            () = self.tasks.cancelled() => mux.close("this node is shutting down"),
            _ = peer_connection.connection.closed() => mux.close("its peer connection ended"),
            ended = mux.run(io) => if let MuxClosed::Malformed(error) = ended {
                self.reject_malformed_side_connection(&peer_connection, &CallConnection::Mux(mux), &error);
            }
        }
    }
}

fn is_same_user(stream: &UnixStream, owner: u32) -> bool {
    stream.peer_cred().is_ok_and(|peer| peer.uid() == owner)
}
