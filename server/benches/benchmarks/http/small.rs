//! CPU time of a small request, compared with `wasmtime serve`: with its defaults, and with instances that it reuses.
//!
//! One thread sends a request on each connection, then reads all responses, and begins again. So the client needs little
//! CPU time, and the server always has work.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{WATCHDOG, address, wasmtime};
use crate::process::Process;
use crate::table::{Bound, Row, measure_paired};

/// Number of connections, and of requests in flight.
const CONNECTIONS: usize = 16;
/// Number of connections of the row that compares many with few.
const MANY_CONNECTIONS: usize = 1_000;
/// Number of measurements of each server, and their length.
const ROUNDS: usize = 9;
const PERIOD: Duration = Duration::from_millis(1_500);
/// The body of each response: the number of bytes in the body of its request.
const BODY: &[u8] = b"0";
/// The options with which `wasmtime serve` reuses instances.
const REUSE: [&str; 2] = ["--max-instance-reuse-count", "1000000"];

/// Returns the comparisons of small requests.
pub fn rows(cleave: &Process, component: &Path) -> Vec<Row> {
    let mut rows = vec![
        compare("http_hello_vs_wasmtime", cleave, component, &[]),
        compare("http_hello_vs_wasmtime_reuse", cleave, component, &REUSE),
    ];
    let measured = measure_paired(
        ROUNDS,
        || cpu_us_per_request(cleave, MANY_CONNECTIONS),
        || cpu_us_per_request(cleave, CONNECTIONS),
    );
    rows.push(measured.row(
        "http_connections_1000_vs_16",
        Bound::AtMost(1.5),
        1.0,
        ("1,000 connections", "16", "µs of CPU time per request"),
    ));
    rows
}

fn compare(name: &'static str, cleave: &Process, component: &Path, options: &[&str]) -> Row {
    let wasmtime = match wasmtime(component, options) {
        Ok(wasmtime) => wasmtime,
        Err(reason) => return Row::not_compared(name, reason),
    };
    let measured = measure_paired(
        ROUNDS,
        || cpu_us_per_request(cleave, CONNECTIONS),
        || cpu_us_per_request(&wasmtime, CONNECTIONS),
    );
    measured.row(
        name,
        Bound::AtMost(0.9),
        0.7,
        ("Cleave", "wasmtime serve", "µs of CPU time per request"),
    )
}

/// Returns the CPU time of the server per request, in µs.
fn cpu_us_per_request(server: &Process, connections: usize) -> f64 {
    let address = address(server);
    let request = format!("GET /length HTTP/1.1\r\nhost: {address}\r\n\r\n");
    let mut streams: Vec<TcpStream> = (0..connections).map(|_| connect(address)).collect();
    let before = server.cpu_ns();
    let end = Instant::now() + PERIOD;
    let mut requests = 0;
    while Instant::now() < end {
        for stream in &mut streams {
            let sent = stream.write_all(request.as_bytes());
            sent.expect("the server reads the request");
        }
        for stream in &mut streams {
            receive(stream);
            requests += 1;
        }
    }
    (server.cpu_ns() - before) / 1e3 / f64::from(requests)
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the server accepts connections");
    stream.set_nodelay(true).expect("a TCP option");
    stream
        .set_read_timeout(Some(WATCHDOG))
        .expect("a socket has timeouts");
    stream
}

/// Reads a response to its end.
fn receive(stream: &mut TcpStream) {
    let mut buffer = [0; 1_024];
    let mut length = 0;
    while !is_complete(&buffer[..length]) {
        let read = stream.read(&mut buffer[length..]).expect("a response");
        assert!(read > 0, "the connection stays open");
        length += read;
    }
}

/// Returns true if the response has ended, with or without chunks.
fn is_complete(response: &[u8]) -> bool {
    let Some(head) = response.windows(4).position(|four| four == b"\r\n\r\n") else {
        return false;
    };
    let (head, body) = response.split_at(head + 4);
    assert!(head.starts_with(b"HTTP/1.1 200"), "the request succeeds");
    let is_chunked = head.windows(7).any(|word| word.eq_ignore_ascii_case(b"chunked"));
    if is_chunked { body.ends_with(b"0\r\n\r\n") } else { body == BODY }
}
