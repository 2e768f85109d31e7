//! Finds the user of a TCP socket: with `sock_diag(7)`, or in the kernel's table if this process cannot use netlink.
//!
//! Only a connected socket that a process has open counts. The kernel reports what remains of a closed one as root's, and
//! answers with a listener on the same port if nothing remains.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::{LazyLock, Mutex};

use rustix::net::netlink::{SOCK_DIAG, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

use super::connections::{self, OpenSocket};
use crate::{Connection, UserLookup};

/// Type of the request, and of its answer unless that is an error.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// Size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// Positions in the answer, which is `nlmsghdr` and `inet_diag_msg`.
const TYPE_AT: usize = 4;
const STATE_AT: usize = 17;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;
/// `TCP_ESTABLISHED`, and the two states of a socket that has shut down only its sending half.
const CONNECTED_STATES: [u8; 3] = [1, 4, 5];
/// The table can leave out a socket if others are closed while it is read.
const SCANS_MAX: usize = 3;

/// Stays open, so that a process without free descriptors still knows its clients.
static NETLINK: LazyLock<Option<Mutex<OwnedFd>>> = LazyLock::new(|| open_netlink().map(Mutex::new));
/// The id under which a user namespace shows all users that it does not map.
static UNMAPPED_USER: LazyLock<Option<u32>> = LazyLock::new(read_unmapped_user);

pub(super) fn lookup() -> UserLookup {
    if NETLINK.is_some() { UserLookup::Direct } else { UserLookup::Scan }
}

pub(super) fn find(end: Connection) -> Option<u32> {
    let socket = match &*NETLINK {
        Some(netlink) => ask(&*netlink.lock().ok()?, end),
        None => scan(end),
    };
    connected_user(&socket?)
}

fn connected_user(socket: &OpenSocket) -> Option<u32> {
    let is_known = CONNECTED_STATES.contains(&socket.state) && Some(socket.user) != *UNMAPPED_USER;
    is_known.then_some(socket.user)
}

fn open_netlink() -> Option<OwnedFd> {
    let netlink = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(SOCK_DIAG),
    );
    let netlink = netlink.ok()?;
    // From now on, only the kernel can send to it.
    rustix::net::connect(&netlink, &SocketAddrNetlink::new(0, 0)).ok()?;

    // A kernel without the module `tcp_diag` gives the same error as for a socket that does not exist.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
    let address = listener.local_addr().ok()?;
    ask(&netlink, Connection::new(address, address))?;
    Some(netlink)
}

/// Asks for one socket. The kernel answers before `send` returns.
fn ask(netlink: &OwnedFd, end: Connection) -> Option<OpenSocket> {
    let mut answer = [0; 512];
    rustix::net::send(netlink, &encode_request(end), SendFlags::DONTWAIT).ok()?;
    let (length, _) = rustix::net::recv(netlink, &mut answer[..], RecvFlags::DONTWAIT).ok()?;
    let answer = answer.get(..length)?;

    let word = |at| Some(u32::from_ne_bytes(*answer.get(at..)?.first_chunk()?));
    let kind = u16::from_ne_bytes(*answer.get(TYPE_AT..)?.first_chunk()?);
    if kind != SOCK_DIAG_BY_FAMILY || word(INODE_AT)? == 0 {
        return None;
    }
    Some(OpenSocket {
        connection: end,
        state: *answer.get(STATE_AT)?,
        user: word(USER_AT)?,
    })
}

/// A request for IPv4 also finds an IPv6 socket with a mapped address.
fn encode_request(Connection { local, peer }: Connection) -> Vec<u8> {
    let family = if local.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let sequence_and_sender = [0; 8];
    let all_states = [0xff; 4];
    let any_interface = [0; 4];
    let no_cookie = [0xff; 8];

    let fields: [&[u8]; _] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_sender,
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &local.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &octets(local),
        &octets(peer),
        &any_interface,
        &no_cookie,
    ];
    fields.concat()
}

fn scan(end: Connection) -> Option<OpenSocket> {
    (0..SCANS_MAX).find_map(|_| {
        let table = connections::read_table()?;
        let mut sockets = table.lines().filter_map(connections::parse_open);
        sockets.find(|socket| socket.connection == end)
    })
}

fn read_unmapped_user() -> Option<u32> {
    let map = fs::read_to_string("/proc/self/uid_map").ok()?;
    if map.split_ascii_whitespace().eq(["0", "0", "4294967295"]) {
        return None;
    }
    let configured = fs::read_to_string("/proc/sys/kernel/overflowuid").unwrap_or_default();
    Some(configured.trim().parse().unwrap_or(65_534))
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpStream};
    use std::time::{Duration, Instant};

    use super::*;

    /// Shorter than the minute for which the kernel keeps what remains of a closed socket.
    const WATCHDOG: Duration = Duration::from_secs(30);

    #[test]
    fn both_ways_name_the_user_only_while_the_socket_is_open() {
        let own = Some(rustix::process::geteuid().as_raw());
        for (listen, connect) in [
            ("127.0.0.1", "127.0.0.1"),
            ("127.0.0.1", "::ffff:127.0.0.1"),
            ("::ffff:127.0.0.1", "127.0.0.1"),
            ("::1", "::1"),
        ] {
            let listener = TcpListener::bind((listen, 0));
            let connected = listener.and_then(|listener| {
                let client = TcpStream::connect((connect, listener.local_addr()?.port()))?;
                Ok((client, listener.accept()?, listener))
            });
            // A machine can lack IPv6.
            let Ok((client, (server, from), _listener)) = connected else {
                assert!(listen.contains(':') || connect.contains(':'));
                continue;
            };
            let users = |end| [find(end), scan(end).as_ref().and_then(connected_user)];
            let end = Connection::new(from, server.local_addr().unwrap());

            assert_eq!(users(end), [own, own], "{connect}");
            client.shutdown(Shutdown::Write).unwrap();
            assert_eq!(users(end), [own, own], "{connect}");
            drop(client);

            // A process that another test is starting has the socket open too, until it runs its program.
            let closed = Instant::now();
            while users(end) != [None, None] {
                assert!(closed.elapsed() < WATCHDOG, "{connect}: {:?}", users(end));
                std::thread::yield_now();
            }
        }
    }

    #[test]
    fn listener_does_not_stand_in_for_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(find(Connection::new(address, address)), None);
    }
}
