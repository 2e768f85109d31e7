//! `SharedStream`: a TCP stream that can be watched while it is read and written, to detect that the client is gone.
//!
//! A client that only shuts down its sending half still expects a response. A client that closed the connection does
//! not. Both look the same on the stream. For a client on this machine, the kernel's socket table shows if its socket is
//! still open. Other clients count as gone, because hardly any of them closes only one half.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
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

    /// Completes when the client has closed the connection. A client on this machine that only shut down its sending
    /// half does not count.
    pub(super) async fn peer_closed(&self) {
        let stream = self.stream();
        let (Ok(client), Ok(own)) = (stream.peer_addr(), stream.local_addr()) else {
            return;
        };
        // No urgent data is expected, so this waits for the end of the client's data, even if some is still unread.
        if stream.ready(Interest::PRIORITY).await.is_err() {
            return;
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

/// The kernel's socket table with the time at which it was read. It is shared, because many clients may leave at once.
static PROC_NET_TCP: Mutex<Option<(Instant, String)>> = Mutex::const_new(None);

/// Returns true if a process still has the client's socket open. The table must be newer than `since`. Without a table,
/// the socket counts as open.
async fn is_peer_socket_open(client: SocketAddr, own: SocketAddr, since: Instant) -> bool {
    let mut table = PROC_NET_TCP.lock().await;
    let is_old = |read: Instant| read < since || read.elapsed() >= POLL_INTERVAL;
    if table.as_ref().is_none_or(|(read, _)| is_old(*read)) {
        let now = Instant::now();
        let mut text = tokio::fs::read_to_string("/proc/net/tcp")
            .await
            .unwrap_or_default();
        text.push_str(
            &tokio::fs::read_to_string("/proc/net/tcp6")
                .await
                .unwrap_or_default(),
        );
        *table = Some((now, text));
    }
    let text = table.as_ref().map_or("", |(_, text)| text.as_str());
    // Java and .NET use IPv6 sockets for IPv4 addresses.
    text.is_empty()
        || has_inode(text, client, own)
        || has_inode(text, to_ipv6_mapped(client), to_ipv6_mapped(own))
}

/// Returns an address as an IPv6 socket shows it.
fn to_ipv6_mapped(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => SocketAddr::from((ip.to_ipv6_mapped(), address.port())),
        IpAddr::V6(_) => address,
    }
}

/// Returns true if the connection's line has an inode, which is field 10 in `proc(5)`. Fields 2 and 3 are the
/// addresses.
fn has_inode(table: &str, from: SocketAddr, to: SocketAddr) -> bool {
    let ends = format!(" {} {} ", proc_net_address(from), proc_net_address(to));
    let line = table.lines().find(|line| line.contains(&ends));
    let inode = line.and_then(|line| line.split_ascii_whitespace().nth(9));
    inode.is_some_and(|inode| inode != "0")
}

/// Formats an address as in `/proc/net/tcp`: 32-bit words in native byte order, then the port.
fn proc_net_address(address: SocketAddr) -> String {
    let word = |bytes: &[u8; 4]| format!("{:08X}", u32::from_ne_bytes(*bytes));
    let ip = match address {
        SocketAddr::V4(address) => word(&address.ip().octets()),
        SocketAddr::V6(address) => address.ip().octets().as_chunks().0.iter().map(word).collect(),
    };
    format!("{ip}:{:04X}", address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn parses_proc_net_tcp() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
                     3: 0100007F:94D8 0100007F:ACE9 05 00000000:00000000 00:00000000 00000000     0        0 38960 1 0 20 0\n   \
                     4: 0100007F:94E0 0100007F:ACE9 05 00000000:00000000 03:0000176A 00000000     0        0 0 3 0\n";
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        assert!(has_inode(table, at(0x94d8), at(0xace9)));
        assert!(!has_inode(table, at(0x94e0), at(0xace9)));
        assert!(!has_inode(table, at(0x94e1), at(0xace9)));
        let six = SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, 0x1f90));
        assert_eq!(proc_net_address(six), "00000000000000000000000001000000:1F90");
        assert_eq!(
            proc_net_address(to_ipv6_mapped(at(0x1f90))),
            "0000000000000000FFFF00000100007F:1F90"
        );
    }
}
