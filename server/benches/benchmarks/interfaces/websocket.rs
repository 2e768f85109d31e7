//! Binary messages that a handler sends back. The floor returns the same frames over TCP without reading them.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use super::server::{PERIOD, STEADY, Server, WATCHDOG};
use super::{Comparison, Figure};

const MESSAGES: Comparison = Comparison {
    sizes: [2, 20],
    counted: "kB in and out",
    unit: "kB",
    baseline: "an echo of TCP",
};
/// Bits of the first byte of a frame: it ends its message, and it begins a binary one.
const FINAL: u8 = 0x80;
const BINARY: u8 = 0x02;
/// Bit of the second byte: a mask follows the length. Only clients send one.
const MASKED: u8 = 0x80;
/// Values of its other bits: the length follows in two bytes, or in eight.
const LENGTH_U16: u8 = 126;
const LENGTH_U64: u8 = 127;

type Connection = BufReader<TcpStream>;

pub(super) fn measure(nodes: &[Server<'_>; 2], floor: &Server<'_>) -> Figure {
    MESSAGES.measure(|side| {
        let kb = MESSAGES.size(side);
        let length = ((kb * 1_000) as u16).to_be_bytes();
        // A mask of zeros leaves the payload as it is.
        let payload = vec![7; kb * 1_000];
        let sent = [
            &[FINAL | BINARY, MASKED | LENGTH_U16][..],
            &length,
            &[0; 4],
            &payload,
        ]
        .concat();

        let server = if side.is_baseline { floor } else { &nodes[side.input] };
        let mut connections: Vec<Connection> = (0..STEADY.in_flight).map(|_| connect(server)).collect();
        if !side.is_baseline {
            connections.iter_mut().for_each(upgrade);
        }
        server.cpu_us(|| exchange(&mut connections, &sent, &payload) * kb)
    })
}

fn connect(server: &Server<'_>) -> Connection {
    let address = server
        .url("/")
        .trim_start_matches("http://")
        .trim_end_matches('/');
    let stream = TcpStream::connect(address).expect("the server accepts connections");
    stream.set_nodelay(true).expect("a TCP option");
    stream
        .set_read_timeout(Some(WATCHDOG))
        .expect("a socket has timeouts");
    BufReader::new(stream)
}

/// Opens the WebSocket, and reads the greeting of the guest.
fn upgrade(connection: &mut Connection) {
    const REQUEST: &[u8] = b"GET /~socket/ HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: upgrade\r\n\
        upgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    connection
        .get_mut()
        .write_all(REQUEST)
        .expect("the node reads the request");

    let lines = (&mut *connection).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    assert!(
        head.first().is_some_and(|line| line.starts_with("HTTP/1.1 101")),
        "no WebSocket: {head:?}"
    );

    read_message(connection, &mut Vec::new());
}

/// Reads the payload of the next message. A node sends a long one in several frames.
fn read_message(connection: &mut Connection, payload: &mut Vec<u8>) {
    payload.clear();
    loop {
        let [first, second] = read_bytes::<2>(connection);
        let length = match second & !MASKED {
            LENGTH_U16 => usize::from(u16::from_be_bytes(read_bytes(connection))),
            LENGTH_U64 => panic!("a frame is longer than any message that was sent"),
            length => usize::from(length),
        };
        // The floor returns the mask too.
        if second & MASKED != 0 {
            read_bytes::<4>(connection);
        }

        let start = payload.len();
        payload.resize(start + length, 0);
        connection
            .read_exact(&mut payload[start..])
            .expect("a whole frame");
        if first & FINAL != 0 {
            return;
        }
    }
}

fn read_bytes<const N: usize>(connection: &mut Connection) -> [u8; N] {
    let mut bytes = [0; N];
    connection.read_exact(&mut bytes).expect("the server answers");
    bytes
}

/// Keeps one message in flight on each connection, and returns the number of messages.
fn exchange(connections: &mut [Connection], sent: &[u8], expected: &[u8]) -> usize {
    let mut received = Vec::new();
    let mut messages = 0;
    let began = Instant::now();

    while began.elapsed() < PERIOD {
        for connection in &mut *connections {
            connection.get_mut().write_all(sent).expect("the server reads");
        }
        for connection in &mut *connections {
            read_message(connection, &mut received);
            assert!(received == expected, "the server returns another message");
        }
        messages += connections.len();
    }
    messages
}
