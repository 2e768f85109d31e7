//! Faults under load, with each engine for several machines: a machine without a connection, a restart of the server,
//! and a server that hangs. The history of the clients must keep all promises.
//!
//! `CLEAVE_FAULT_ROUNDS` sets the number of rounds. Each has its own seed.

#[path = "support/network.rs"]
mod network;
#[path = "faults/slow_link.rs"]
mod slow_link;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use cleave_common::polling::eventually;
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::conformance::servers::{self, Server};
use cleave_queue_engines::conformance::workload::Workload;
use cleave_queue_engines::{
    Durability, Engine, EngineOptions, Error, NewMessage, QueueOptions, Settlement, nats, postgres, redis,
    zookeeper,
};
use futures_util::future::{BoxFuture, try_join_all};
use tokio::time::sleep;

use network::Network;

const LEASE: Duration = Duration::from_millis(500);
/// Duration of a fault. Leases end meanwhile.
const OUTAGE: Duration = Duration::from_millis(750);
/// Time between two faults.
const PAUSE: Duration = Duration::from_millis(100);
/// Number of records that a machine asks NATS for at a time.
const NATS_BATCH: usize = 256;
/// Time after which the NATS engine has given up a request, and repeats it.
const LONGER_THAN_A_REQUEST: Duration = Duration::from_secs(4);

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn zookeeper_keeps_its_promises() {
    let open = |url: String| -> BoxFuture<'static, _> {
        Box::pin(async move { zookeeper::open(&url, EngineOptions::default(), Durability::Disk).await })
    };
    test_rounds(servers::zookeeper::single(&[]), open).await;
}

/// Returns the engines of two machines. The second one reaches the server through the network.
async fn near_and_far(server: &Server, network: &Network) -> (Arc<dyn Engine>, Arc<dyn Engine>) {
    let open = async |url: String| {
        let opened = nats::open(&url, EngineOptions::default(), Durability::Process);
        opened.await.expect("the server is up")
    };
    (open(server.url()).await, open(network.url(server)).await)
}

fn message(queue: &QueueName) -> NewMessage {
    let caller = HandlerName::parse("shop").expect("a valid name");
    NewMessage::plain(queue.clone(), caller, "1".into(), &QueueOptions::default())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn machine_that_catches_up_keeps_the_order_of_a_key() {
    let server = servers::nats(&[]);
    let network = Network::new(server.port()).await;
    let (near, far) = near_and_far(&server, &network).await;
    let [queue, other] = ["mail", "other"].map(|name| QueueName::parse(name).expect("a valid name"));
    let length = Duration::from_secs(60);
    let send_others = async || {
        let sent = try_join_all((0..NATS_BATCH).map(|_| near.enqueue(message(&other))));
        sent.await.expect("they are stored");
    };

    network.cut();
    // The server sends nothing more until the far machine asks again.
    send_others().await;
    for _ in 0..2 {
        let keyed = NewMessage {
            order_key: Some("ada".to_owned()),
            ..message(&queue)
        };
        near.enqueue(keyed).await.expect("it is stored");
    }
    send_others().await;
    // This replaces the record of the first message by one far behind that of the second.
    assert_eq!(near.lease(&queue, 2, length).await.expect("a lease").len(), 1);
    network.restore();

    loop {
        let overtaking = far.lease(&queue, 2, length).await.expect("the network is up");
        assert!(overtaking.is_empty(), "{overtaking:?}");
        let status = far.status().await.expect("the network is up");
        if status.get(&queue).is_some_and(|status| status.leased == 1) {
            break;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn settlement_whose_answer_is_lost_is_not_called_stale() {
    let server = servers::nats(&[]);
    let network = Network::new(server.port()).await;
    let (near, far) = near_and_far(&server, &network).await;
    let queue = QueueName::parse("mail").expect("a valid name");
    far.enqueue(message(&queue)).await.expect("it is stored");
    let lease = async |engine: &dyn Engine| {
        let length = Duration::from_secs(60);
        eventually(async || engine.lease(&queue, 1, length).await.ok()?.pop()).await
    };
    let first = lease(&*far).await;

    network.cut_answers();
    let release = far.settle(first.fence(), Settlement::Released(Duration::ZERO));
    let take_over = async {
        let second = lease(&*near).await;
        sleep(LONGER_THAN_A_REQUEST).await;
        network.restore();
        second
    };
    let (released, second) = tokio::join!(release, take_over);

    assert_eq!(second.attempt, first.attempt, "the release took effect");
    assert!(matches!(released, Err(Error::Failed { .. })), "{released:?}");
}

/// Lets two machines use the server while faults happen.
async fn test_rounds(
    mut server: Server,
    open: impl Fn(String) -> BoxFuture<'static, cleave_queue_engines::Result<Arc<dyn Engine>>>,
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

#[test]
#[ignore = "needs nats"]
fn frozen_server_is_silent_at_once() {
    let server = servers::nats(&[]);
    for round in 0..50 {
        let stream = TcpStream::connect(server.host()).unwrap();
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        assert!(lines.next().unwrap().starts_with("INFO "));
        server.freeze();
        (&stream).write_all(b"PING\r\n").unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        assert!(!lines.any(|line| line == "PONG"), "round {round}");
        server.resume();
    }
}
