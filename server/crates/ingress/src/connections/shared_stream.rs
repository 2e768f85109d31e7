//! `SharedStream`: a TCP stream that can be watched while it is read and written, to detect that the client is gone.
//!
//! A client that only shuts down its sending half still expects a response. A client that closed the connection does
//! not. Both look the same on the stream. For a client on this machine, the kernel's socket table shows if its socket is
//! still open. Other clients count as gone, because hardly any of them closes only one half.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cleave_os::{Connection, UserLookup, system};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Interval between checks of a client that stopped sending.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A stream whose client can be watched through its [`ClientSocket`]. Dropping both closes the stream.
#[derive(Debug)]
pub(super) struct SharedStream {
    /// Knows after a read that took everything that there is nothing more to read. `TcpStream::try_read_buf` does not,
    /// and would cost another system call for each request.
    read: OwnedReadHalf,
    socket: ClientSocket,
}

/// The socket below a [`SharedStream`]. Cloning is cheap.
#[derive(Debug, Clone)]
pub(super) struct ClientSocket(Arc<OwnedWriteHalf>);

impl From<TcpStream> for SharedStream {
    fn from(stream: TcpStream) -> Self {
        let (read, write) = stream.into_split();
        Self {
            read,
            socket: ClientSocket(Arc::new(write)),
        }
    }
}

impl SharedStream {
    /// Returns the socket, to watch the client.
    pub(super) fn socket(&self) -> ClientSocket {
        self.socket.clone()
    }
}

impl AsyncRead for SharedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(cx, buf)
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream = self.socket.stream();
        loop {
            ready!(stream.poll_write_ready(cx))?;
            match stream.try_write_vectored(bufs) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Does nothing. The stream is dropped after a shutdown, which closes it.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl ClientSocket {
    fn stream(&self) -> &TcpStream {
        (*self.0).as_ref()
    }

    /// Returns true if the client runs as the user of this process, or as root, who can read the node's keys anyway.
    pub(super) async fn is_of_owner(&self, may_scan: bool) -> bool {
        let stream = self.stream();
        let (Ok(client), Ok(own)) = (stream.peer_addr(), stream.local_addr()) else {
            return false;
        };
        let find_user = move || system().connection_user(Connection::new(client, own));
        let user = match system().user_lookup() {
            UserLookup::Direct => find_user(),
            UserLookup::Scan if may_scan => tokio::task::spawn_blocking(find_user).await.ok().flatten(),
            UserLookup::Scan | UserLookup::Unavailable => None,
        };

        // After a reset, the addresses are free, so the socket that was found can be that of a later client.
        let is_same_connection = stream.peer_addr().is_ok();
        is_same_connection
            && user.is_some_and(|user| user == 0 || user == rustix::process::geteuid().as_raw())
    }

    /// Completes when the client has closed the connection. A client on this machine that only shut down its sending
    /// half does not count.
    pub(super) async fn peer_closed(&self) {
        let stream = self.stream();
        let (Ok(client), Ok(own)) = (stream.peer_addr(), stream.local_addr()) else {
            return;
        };
        // Waits for the end of the client's data, even if some is still unread.
        loop {
            match stream.ready(system().end_of_data_interest()).await {
                Ok(ready) if ready.is_read_closed() => break,
                Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(_) => return,
            }
        }

        if !client.ip().to_canonical().is_loopback() {
            return;
        }
        let ended = Instant::now();
        loop {
            if !is_peer_socket_open(client, own, ended).await {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The kernel's socket table.
struct SocketTable {
    read_at: Instant,
    open: Option<BTreeSet<Connection>>,
}

/// The table is shared, because many clients may leave at once.
static SOCKET_TABLE: Mutex<Option<SocketTable>> = Mutex::const_new(None);

/// Returns true if a process still has the client's socket open. The table must be newer than `since`. Without a table,
/// the socket counts as open.
async fn is_peer_socket_open(client: SocketAddr, own: SocketAddr, since: Instant) -> bool {
    let mut table = SOCKET_TABLE.lock().await;
    let is_old = |table: &SocketTable| table.read_at < since || table.read_at.elapsed() >= POLL_INTERVAL;
    if table.as_ref().is_none_or(is_old) {
        let read_at = Instant::now();
        let open = tokio::task::spawn_blocking(|| system().open_connections()).await;
        *table = Some(SocketTable {
            read_at,
            open: open.ok().flatten(),
        });
    }

    let open = table.as_ref().and_then(|table| table.open.as_ref());
    open.is_none_or(|open| open.contains(&Connection::new(client, own)))
}
