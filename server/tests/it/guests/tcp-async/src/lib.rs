//! A TCP client with async functions. It has one interface on the sockets of WASI 0.3, and one on those of 0.2.

#[cfg(target_arch = "wasm32")]
#[path = "../../tcp-client/src/client.rs"]
mod client;

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(
    unsafe_code,
    clippy::mem_forget,
    reason = "the code that wit-bindgen generates"
)]
mod component {
    wit_bindgen::generate!({
        path: ["../../../../../handlers/wit", "../tcp-client/wit", "wit"],
        world: "test:tcp-async/tcp-async",
        generate_all,
    });

    use std::cell::RefCell;

    pub(crate) use wasi::sockets0_2_12 as sockets;
    use wasi::sockets0_3_0::ip_name_lookup::resolve_addresses;
    use wasi::sockets0_3_0::types::{
        IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket, UdpSocket,
    };
    use wit_bindgen::{StreamReader, StreamResult, StreamWriter};

    /// The streams keep the connection open without their socket.
    type Connection = (StreamReader<u8>, StreamWriter<u8>);

    thread_local! {
        static CONNECTIONS: RefCell<Vec<Connection>> = const { RefCell::new(Vec::new()) };
    }

    fn name(code: impl std::fmt::Debug) -> String {
        format!("{code:?}").replace("ErrorCode::", "").to_lowercase()
    }

    async fn open(host: String, port: u16, count: u32) -> Result<String, String> {
        let addresses = resolve_addresses(host).await.map_err(name)?;
        let address = addresses.into_iter().find_map(|address| match address {
            IpAddress::Ipv4(address) => Some(IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address })),
            IpAddress::Ipv6(_) => None,
        });
        for _ in 0..count {
            let socket = TcpSocket::create(IpAddressFamily::Ipv4).map_err(name)?;
            socket.connect(address.ok_or("unknown")?).await.map_err(name)?;
            let (output, data) = wit_stream::new();
            drop(socket.send(data));
            let (input, _) = socket.receive();
            CONNECTIONS.with_borrow_mut(|connections| connections.push((input, output)));
        }
        Ok("ok".to_owned())
    }

    async fn exchange((input, output): &mut Connection, request: String, answer_bytes: usize) -> String {
        let mut is_open = output.write_all(request.into_bytes()).await.is_empty();
        let mut answer = Vec::new();
        while is_open && answer.len() < answer_bytes {
            let (result, chunk) = input.read(Vec::with_capacity(4_096)).await;
            is_open = result != StreamResult::Dropped;
            answer.extend(chunk);
        }
        if is_open {
            String::from_utf8_lossy(&answer).into_owned()
        } else {
            "closed".to_owned()
        }
    }

    pub(crate) struct Client;

    impl exports::test::tcp_async::client::Guest for Client {
        async fn connect(host: String, port: u16, count: u32) -> String {
            open(host, port, count).await.unwrap_or_else(|error| error)
        }

        async fn ask(requests: Vec<String>, answer_bytes: u32) -> String {
            let mut connection = CONNECTIONS
                .with_borrow_mut(Vec::pop)
                .expect("a connection is open");
            let mut answer = String::new();
            for request in requests {
                answer = exchange(&mut connection, request, answer_bytes as usize).await;
            }
            CONNECTIONS.with_borrow_mut(|connections| connections.push(connection));
            answer
        }

        async fn close_all() -> String {
            CONNECTIONS.take();
            "ok".to_owned()
        }

        async fn serve() -> String {
            let tcp = TcpSocket::create(IpAddressFamily::Ipv4).and_then(|socket| socket.listen());
            let udp = UdpSocket::create(IpAddressFamily::Ipv4);
            [tcp.err(), udp.err()]
                .map(|error| error.map_or_else(|| "ok".to_owned(), name))
                .join(" ")
        }
    }

    export!(Client);
}
