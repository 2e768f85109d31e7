//! The ZooKeeper engine with real servers: the contract, durability, and the path of an installation.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

#[path = "zookeeper/access.rs"]
mod access;
#[path = "zookeeper/ensemble.rs"]
mod ensemble;
#[path = "support/network.rs"]
mod network;
#[path = "zookeeper/outages.rs"]
mod outages;
#[path = "zookeeper/znodes.rs"]
mod znodes;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cleave_common::polling::eventually;
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::conformance::servers::{self, Server};
use cleave_queue_engines::{
    Durability, Engine, EngineKind, EngineOptions, Error, Lease, NewMessage, QueueOptions, Result, Settled,
    Settlement, conformance, zookeeper,
};
use parking_lot::Mutex;
use zookeeper_client::Client;

/// Length of a lease that does not end during a test.
const LEASE: Duration = Duration::from_secs(600);

/// Returns the server of the tests that run at the moment, in which each uses a path of its own. It ends with the last.
fn shared_server() -> Arc<Server> {
    static SHARED: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock();
    shared.upgrade().unwrap_or_else(|| {
        let server = Arc::new(servers::zookeeper::single(&[]));
        *shared = Arc::downgrade(&server);
        server
    })
}

async fn open(url: &str) -> Result<Arc<dyn Engine>> {
    zookeeper::open(url, EngineOptions::default(), Durability::Disk).await
}

fn mail() -> QueueName {
    QueueName::parse("mail").unwrap()
}

fn message(body: impl Into<Bytes>) -> NewMessage {
    let caller = HandlerName::parse("shop").unwrap();
    NewMessage::plain(mail(), caller, body.into(), &QueueOptions::default())
}

async fn lease(engine: &dyn Engine) -> Lease {
    eventually(async || engine.lease(&mail(), 1, LEASE).await.ok()?.pop()).await
}

/// Waits for a message, finishes it and returns its body.
async fn process(engine: &dyn Engine) -> Bytes {
    let lease = lease(engine).await;
    let settled = engine.settle(lease.fence(), Settlement::Done).await.unwrap();
    assert_eq!(settled, Settled::Done);
    lease.body
}

/// Waits until the engine knows exactly these messages.
async fn expect_ids(engine: &dyn Engine, expected: &[i64]) {
    eventually(async || {
        engine
            .ids_after(&mail(), 0, 100)
            .await
            .is_ok_and(|ids| ids == expected)
    })
    .await;
}

/// Connects like an operator with `zkCli`.
async fn operator(server: &Server) -> Client {
    let connector = Client::connector().with_session_timeout(Duration::from_secs(40));
    connector.connect(&server.host()).await.unwrap()
}

/// Returns the paths of the znodes of the messages in `mail`.
async fn message_znodes(client: &Client, path: &str) -> Vec<String> {
    let names = client.list_children(&format!("{path}/queues")).await.unwrap();
    let messages = names.iter().filter(|name| name.starts_with("mail.message."));
    messages.map(|name| format!("{path}/queues/{name}")).collect()
}

async fn restart(mut server: Server) -> Server {
    let restarted = tokio::task::spawn_blocking(move || {
        server.restart();
        server
    });
    restarted.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn engine_keeps_the_contract() {
    // The largest message with its history does not fit into the server's default.
    let server = servers::zookeeper::single(&[("jute.maxbuffer", "2097152")]);
    let url = format!("{}?max_buffer=2MiB", server.url());
    conformance::run(|options| {
        let url = url.clone();
        Box::pin(async move { zookeeper::open(&url, options, Durability::Disk).await.unwrap() })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn durability_is_disk_unless_the_url_says_otherwise() {
    let server = shared_server();
    let url = format!("{}/durability", server.url());
    let guarantee = open(&url).await.unwrap().guarantee();
    assert_eq!(guarantee.engine, EngineKind::ZooKeeper);
    assert_eq!(guarantee.durability, Durability::Disk);
    let weak = format!("{url}?durability=process");
    let error = open(&weak).await.unwrap_err();
    assert!(matches!(error, Error::TooWeak { .. }), "{error}");
    let engine = zookeeper::open(&weak, EngineOptions::default(), Durability::Process);
    assert_eq!(engine.await.unwrap().guarantee().durability, Durability::Process);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn each_path_has_its_own_queues() {
    let server = shared_server();
    let operator = operator(&server).await;
    for (written, path) in [("", "/cleave"), ("/teams/shop/live", "/teams/shop/live")] {
        let engine = open(&format!("{}{written}", server.url())).await.unwrap();
        engine.enqueue(message(path)).await.unwrap();
        let [znode] = &message_znodes(&operator, path).await[..] else {
            panic!("{path} does not have one message");
        };
        let (data, _) = operator.get_data(znode).await.unwrap();
        let text = String::from_utf8_lossy(&data);
        let (head, content) = text.split_once('\n').unwrap();
        serde_json::from_str::<serde_json::Value>(head).unwrap();
        assert!(content.ends_with(path), "{text}");
    }
}
