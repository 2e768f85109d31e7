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
/// The start of a whole binary message whose length follows in two bytes.
const BINARY: [u8; 2] = [0x82, 126];
/// The bit that says that a mask follows the length. Only clients send one.
const MASKED: u8 = 0x80;

type Connection = BufReader<TcpStream>;

pub(super) fn measure(nodes: &[Server<'_>; 2], floor: &Server<'_>) -> Figure {
    MESSAGES.measure(|side| {
        let kb = MESSAGES.size(side);
        let length = ((kb * 1_000) as u16).to_be_bytes();
        // A mask of zeros leaves the payload as it is.
        let payload = vec![7; kb * 1_000];
        let sent = [&[BINARY[0], BINARY[1] | MASKED][..], &length, &[0; 4], &payload].concat();
        let returned = [&BINARY[..], &length, &payload].concat();

        let (server, expected) =
            if side.is_baseline { (floor, &sent) } else { (&nodes[side.input], &returned) };
        let mut connections: Vec<Connection> = (0..STEADY.in_flight).map(|_| connect(server)).collect();
        if !side.is_baseline {
            connections.iter_mut().for_each(upgrade);
        }
        server.cpu_us(|| exchange(&mut connections, &sent, expected) * kb)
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

/// Opens the WebSocket, and reads the short greeting of the guest.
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

    let mut start = [0; 2];
    connection.read_exact(&mut start).expect("a greeting");
    let mut greeting = vec![0; usize::from(start[1])];
    connection.read_exact(&mut greeting).expect("a whole greeting");
}

/// Keeps one message in flight on each connection, and returns the number of messages.
fn exchange(connections: &mut [Connection], sent: &[u8], expected: &[u8]) -> usize {
    let mut received = vec![0; expected.len()];
    let mut messages = 0;
    let began = Instant::now();

    while began.elapsed() < PERIOD {
        for connection in &mut *connections {
            connection.get_mut().write_all(sent).expect("the server reads");
        }
        for connection in &mut *connections {
            connection.read_exact(&mut received).expect("the server answers");
            assert!(received == expected, "the server returns another message");
        }
        messages += connections.len();
    }
    messages
}
