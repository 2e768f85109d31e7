//! Faults under load, with each engine for several machines: a machine without a connection, a restart of the server,
//! and a server that hangs. The history of the clients must keep all promises.
//!
//! `CLEAVE_FAULT_ROUNDS` sets the number of rounds. Each has its own seed.

#[path = "support/network.rs"]
mod network;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use messaging::conformance::servers::{self, Server};
use messaging::conformance::workload::Workload;
use messaging::{Durability, Engine, EngineOptions, nats, postgres, redis};
use protocol::QueueName;
use tokio::time::sleep;

use network::Network;

const LEASE: Duration = Duration::from_millis(500);
/// Duration of a fault. Leases end meanwhile.
const OUTAGE: Duration = Duration::from_millis(750);
/// Time between two faults.
const PAUSE: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn redis_keeps_its_promises() {
    let open = |url: String| -> BoxFuture<'static, _> {
        Box::pin(async move { redis::open(&url, EngineOptions::default(), Durability::Disk).await })
    };
    test_rounds(servers::redis(&[]), open).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn postgres_keeps_its_promises() {
    let open = |url: String| -> BoxFuture<'static, _> {
        Box::pin(async move { postgres::open(&url, EngineOptions::default(), Durability::Disk).await })
    };
    test_rounds(servers::postgres(&[]), open).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn nats_keeps_its_promises() {
    let open = |url: String| -> BoxFuture<'static, _> {
        Box::pin(async move { nats::open(&url, EngineOptions::default(), Durability::Process).await })
    };
    test_rounds(servers::nats(&[]), open).await;
}

/// Lets two machines use the server while faults happen.
async fn test_rounds(
    mut server: Server,
    open: impl Fn(String) -> BoxFuture<'static, messaging::Result<Arc<dyn Engine>>>,
) {
    let network = Network::new(server.port()).await;
    let engines = [
        open(server.url()).await.expect("the server is up"),
        open(network.url(&server)).await.expect("the network is up"),
    ];
    let rounds = std::env::var("CLEAVE_FAULT_ROUNDS").map_or(1, |rounds| rounds.parse().expect("a number"));
    for seed in 0..rounds {
        let workload = Workload {
            seed,
            queue: QueueName::parse(&format!("round-{seed}")).expect("a valid name"),
            producers: 4,
            consumers: 16,
            messages: 150,
            keys: 20,
            lease: LEASE,
        };
        let (outcome, running) = workload
            .run_during(&engines, inject_faults(server, &network))
            .await;
        server = running;
        if let Err(broken) = outcome {
            panic!("{broken}");
        }
    }
}

async fn inject_faults(mut server: Server, network: &Network) -> Server {
    sleep(PAUSE).await;
    network.cut();
    sleep(OUTAGE).await;
    network.restore();
    sleep(PAUSE).await;
    // The clients go on while the thread waits for the server.
    let restarted = tokio::task::spawn_blocking(move || {
        server.restart();
        server
    });
    server = restarted.await.expect("the server starts again");
    sleep(PAUSE).await;
    server.freeze();
    sleep(OUTAGE).await;
    server.resume();
    sleep(PAUSE).await;
    server
}
