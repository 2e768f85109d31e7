//! `Gate`: a proxy before the ingress that holds the responses of a side for the number of µs in its name.
//!
//! It reads the clock in a loop, because a sleep takes longer than requested. So the cost is exact, and no part of Cleave
//! takes part in it. All sides pay for the way through the proxy alike.
//!
//! A client that has waited longer also needs longer to wake up, which would add to the cost. So the gate wakes it with the
//! start of the response, and sends the last byte a fixed time later. That last wait is the same on all sides.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use cleave_client::Client;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::SIDE_HEADER;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::process::Process;

/// Start of the name of a side with a cost.
pub const PLUS: &str = "plus-";

/// Time between the start of a response and its last byte. A client wakes up well within it.
const WAKE_TIME: Duration = Duration::from_micros(500);

pub struct Gate {
    ingress: String,
    api: Client,
    executor: Handle,
    /// By the token of the side.
    costs: Mutex<HashMap<String, Duration>>,
}

impl Gate {
    /// Starts a gate that runs until the program ends, and returns its URL.
    pub fn start(node: &Process, executor: &Handle) -> String {
        let gate = Arc::new(Self {
            ingress: node.url("ingress").trim_start_matches("http://").to_owned(),
            api: node.url("Cleave").into(),
            executor: executor.clone(),
            costs: Mutex::default(),
        });
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));

        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let gate = Arc::clone(&gate);
                thread::spawn(move || gate.pass(&client));
            }
        });
        url
    }

    /// Connects a client with the ingress, until one of them closes.
    fn pass(&self, client: &TcpStream) -> io::Result<()> {
        let server = TcpStream::connect(&self.ingress)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;

        let owed = Mutex::new(None);
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = forward(&server, |response| {
                    let cost = owed.lock().take();
                    write_late(client, response, cost)
                });
                client.shutdown(Shutdown::Both)
            });
            let _ = forward(client, |request| {
                *owed.lock() = Some(self.cost_of(request));
                (&server).write_all(request)
            });
            server.shutdown(Shutdown::Both)
        })
    }

    fn cost_of(&self, request: &[u8]) -> Duration {
        let text = String::from_utf8_lossy(request);
        let mut headers = text.lines().filter_map(|line| line.split_once(": "));
        let Some((_, token)) = headers.find(|(name, _)| *name == SIDE_HEADER) else {
            return Duration::ZERO;
        };

        let mut costs = self.costs.lock();
        if !costs.contains_key(token) {
            *costs = self.executor.block_on(read_costs(&self.api));
        }
        costs.get(token).copied().unwrap_or_default()
    }
}

/// Writes a part of a response. The first one has a `cost`, and ends exactly that and [`WAKE_TIME`] later.
fn write_late(mut client: &TcpStream, part: &[u8], cost: Option<Duration>) -> io::Result<()> {
    let Some(cost) = cost else {
        return client.write_all(part);
    };

    let began = Instant::now();
    let (start, last) = part.split_at(part.len() - 1);
    hold(cost);
    client.write_all(start)?;
    // The client may wake up on this core.
    while began.elapsed() < cost + WAKE_TIME {
        thread::yield_now();
    }
    client.write_all(last)
}

/// Calls `write` with each part of a stream. Without a body, a request is one read.
fn forward(mut from: &TcpStream, write: impl Fn(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let count = from.read(&mut buffer)?;
        if count == 0 {
            return Ok(());
        }

        write(&buffer[..count])?;
    }
}

/// Keeps a core busy for this time.
pub fn hold(time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {
        std::hint::spin_loop();
    }
}

/// Returns the costs of the sides that run, by their tokens.
async fn read_costs(api: &Client) -> HashMap<String, Duration> {
    let status = api.fetch(&endpoints::STATUS).await.expect("the node answers");
    let experiment = status.experiment.expect("only a comparison has sides");
    let sides = api.fetch(&endpoints::SIDES.at(&experiment.id)).await;

    let costs = sides.expect("it has sides").items.into_iter().map(|side| {
        let micros = side
            .name
            .strip_prefix(PLUS)
            .and_then(|micros| micros.parse().ok());
        (side.token, Duration::from_micros(micros.unwrap_or_default()))
    });
    costs.collect()
}
