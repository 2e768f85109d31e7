//! The interface `test:tcp/client` with the sockets of WASI 0.2. The guest `tcp-async` uses this file too.

use std::cell::RefCell;

use crate::component::exports::test::tcp::client::Guest;
use crate::component::sockets::network::{
    ErrorCode, IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress,
};
use crate::component::sockets::tcp::{InputStream, OutputStream, TcpSocket};
use crate::component::{Client, sockets};

/// The streams are dropped before their socket.
type Connection = (InputStream, OutputStream, TcpSocket);

thread_local! {
    static CONNECTIONS: RefCell<Vec<Connection>> = const { RefCell::new(Vec::new()) };
}

fn resolve(host: &str, port: u16) -> Result<IpSocketAddress, ErrorCode> {
    let network = sockets::instance_network::instance_network();
    let addresses = sockets::ip_name_lookup::resolve_addresses(&network, host)?;
    loop {
        addresses.subscribe().block();
        if let IpAddress::Ipv4(address) = addresses.resolve_next_address()?.ok_or(ErrorCode::Unknown)? {
            return Ok(IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address }));
        }
    }
}

fn open(host: &str, port: u16, count: u32) -> Result<(), ErrorCode> {
    let address = resolve(host, port)?;
    for _ in 0..count {
        let socket = sockets::tcp_create_socket::create_tcp_socket(IpAddressFamily::Ipv4)?;
        socket.start_connect(&sockets::instance_network::instance_network(), address)?;
        socket.subscribe().block();
        let (input, output) = socket.finish_connect()?;
        CONNECTIONS.with_borrow_mut(|connections| connections.push((input, output, socket)));
    }
    Ok(())
}

fn exchange((input, output, _): &Connection, request: &str, answer_bytes: usize) -> Option<String> {
    for part in request.as_bytes().chunks(4_096) {
        output.blocking_write_and_flush(part).ok()?;
    }
    let mut answer = Vec::new();
    while answer.len() < answer_bytes {
        answer.extend(input.blocking_read(4_096).ok()?);
    }
    String::from_utf8(answer).ok()
}

fn bind() -> Result<(), ErrorCode> {
    let socket = sockets::tcp_create_socket::create_tcp_socket(IpAddressFamily::Ipv4)?;
    socket.start_bind(
        &sockets::instance_network::instance_network(),
        resolve("127.0.0.1", 0)?,
    )
}

fn outcome<T>(result: Result<T, ErrorCode>) -> String {
    result.map_or_else(|code| code.name().replace('-', ""), |_| "ok".to_owned())
}

impl Guest for Client {
    fn connect(host: String, port: u16, count: u32) -> String {
        outcome(open(&host, port, count))
    }

    fn ask(requests: Vec<String>, answer_bytes: u32) -> String {
        CONNECTIONS.with_borrow(|connections| {
            let connection = connections.last().expect("a connection is open");
            let answers = requests
                .iter()
                .map(|request| exchange(connection, request, answer_bytes as usize));
            let last = answers
                .collect::<Option<Vec<_>>>()
                .and_then(|mut answers| answers.pop());
            last.unwrap_or_else(|| "closed".to_owned())
        })
    }

    fn close_all() -> String {
        CONNECTIONS.take();
        "ok".to_owned()
    }

    fn serve() -> String {
        let udp = sockets::udp_create_socket::create_udp_socket(IpAddressFamily::Ipv4);
        format!("{} {}", outcome(bind()), outcome(udp))
    }
}
