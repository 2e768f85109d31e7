//! `Network`: carries data between one machine and a server on loopback, until a test cuts it or slows it down.

use std::net::Ipv4Addr;
use std::time::Duration;

use cleave_queue_engines::conformance::servers::Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// One direction of the network.
#[derive(Clone, Copy, Default)]
struct Direction {
    is_cut: bool,
    /// Limit of each connection.
    bytes_per_second: Option<u32>,
}

/// The network between one machine and the server. While it is down, connections stay open, but carry nothing.
pub struct Network {
    /// Port at which the machine finds the server.
    port: u16,
    carries_requests: watch::Sender<Direction>,
    carries_answers: watch::Sender<Direction>,
    /// Ends when the network is dropped.
    _carrier: JoinSet<()>,
}

impl Network {
    pub async fn new(server_port: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("a port is free");
        let port = listener.local_addr().expect("it listens").port();
        let (carries_requests, requests) = watch::channel(Direction::default());
        let (carries_answers, answers) = watch::channel(Direction::default());
        let mut carrier = JoinSet::new();
        carrier.spawn(accept(listener, server_port, [requests, answers]));
        Self {
            port,
            carries_requests,
            carries_answers,
            _carrier: carrier,
        }
    }

    /// Returns the address of the server for the machine.
    pub fn url(&self, server: &Server) -> String {
        let server_port = format!(":{}", server.port());
        let port = format!(":{}", self.port);
        server.url().replace(&server_port, &port)
    }

    /// Lets all data wait. Connections stay open.
    pub fn cut(&self) {
        self.carries_requests
            .send_modify(|direction| direction.is_cut = true);
        self.cut_answers();
    }

    /// Lets the data of the server wait. It still receives requests.
    pub fn cut_answers(&self) {
        self.carries_answers
            .send_modify(|direction| direction.is_cut = true);
    }

    /// Limits the speed of the server's data.
    pub fn slow_down(&self, bytes_per_second: u32) {
        self.carries_answers
            .send_modify(|direction| direction.bytes_per_second = Some(bytes_per_second));
    }

    /// Carries data at full speed again, also that which waited.
    pub fn restore(&self) {
        self.carries_requests.send_replace(Direction::default());
        self.carries_answers.send_replace(Direction::default());
    }
}

async fn accept(listener: TcpListener, server_port: u16, directions: [watch::Receiver<Direction>; 2]) {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await.expect("it listens");
        connections.spawn(connect(client, server_port, directions.clone()));
    }
}

/// Connects a client with the server until one of them closes the connection.
async fn connect(client: TcpStream, server_port: u16, [requests, answers]: [watch::Receiver<Direction>; 2]) {
    let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port)).await else {
        return;
    };
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        () = carry(from_client, to_server, requests) => {}
        () = carry(from_server, to_client, answers) => {}
    }
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut direction: watch::Receiver<Direction>) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(bytes @ 1..) = from.read(&mut buffer).await {
        let limit = direction.borrow().bytes_per_second;
        if let Some(limit) = limit {
            tokio::time::sleep(Duration::from_secs(bytes as u64) / limit).await;
        }
        let has_network = direction.wait_for(|direction| !direction.is_cut).await.is_ok();
        if !has_network || to.write_all(&buffer[..bytes]).await.is_err() {
            return;
        }
    }
}
