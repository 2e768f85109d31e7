//! The NATS engine with real servers: the contract, durability, the start, and a lost server.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

#[path = "nats/cluster.rs"]
mod cluster;
#[path = "nats/limits.rs"]
mod limits;
#[path = "nats/losses.rs"]
mod losses;
#[path = "nats/start.rs"]
mod start;

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::{self, stream::Config};
use bytes::Bytes;
use cleave_common::polling::eventually;
use cleave_common::test_port::reserve_address;
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::conformance::servers::{self, Server};
use cleave_queue_engines::{
    Durability, Engine, EngineOptions, Error, Lease, NewMessage, QueueOptions, ReplayFrom, Result, Selection,
    Settled, Settlement, Subscription, conformance, nats,
};

/// Time after which a condition that does not come true is a failure.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The largest message with its history does not fit into the server's default of 1 MiB.
const LARGE_MESSAGES: (&str, &str) = ("max_payload", "2097152");

async fn open(url: &str, required: Durability) -> Result<Arc<dyn Engine>> {
    nats::open(url, EngineOptions::default(), required).await
}

fn message(queue: &str) -> NewMessage {
    let queue = QueueName::parse(queue).unwrap();
    let caller = HandlerName::parse("shop").unwrap();
    NewMessage::plain(
        queue,
        caller,
        Bytes::from_static(b"content"),
        &QueueOptions::default(),
    )
}

fn with_body(queue: &str, body: impl Into<Bytes>) -> NewMessage {
    NewMessage {
        body: body.into(),
        ..message(queue)
    }
}

fn name(queue: &str) -> QueueName {
    QueueName::parse(queue).unwrap()
}

/// Returns settings in which the queue `letters` receives the topic `news`.
fn subscribed() -> EngineOptions {
    let mut options = EngineOptions::default();
    options.topics.entry(name("news")).or_default();
    options.queues.entry(name("letters")).or_default().subscription = Some(Subscription {
        topic: name("news"),
        start: ReplayFrom::Latest,
    });
    options
}

async fn open_subscribed(url: &str) -> Arc<dyn Engine> {
    nats::open(url, subscribed(), Durability::Process).await.unwrap()
}

async fn next_lease(engine: &dyn Engine, queue: &str) -> Lease {
    eventually(async || engine.lease(&name(queue), 1, TIMEOUT).await.ok()?.pop()).await
}

/// Waits for a message, finishes it and returns its body.
async fn process(engine: &dyn Engine, queue: &str) -> Bytes {
    let lease = next_lease(engine, queue).await;
    let settled = engine.settle(lease.fence(), Settlement::Done).await.unwrap();
    assert_eq!(settled, Settled::Done);
    lease.body
}

/// Connects like an operator.
async fn operator(server: &Server) -> jetstream::Context {
    let options = async_nats::ConnectOptions::with_user_and_password("me".into(), "pw".into());
    let mut context = jetstream::new(Box::pin(options.connect(server.url())).await.unwrap());
    context.set_timeout(TIMEOUT);
    context
}

async fn edit_stream(server: &Server, stream: &str, edit: impl FnOnce(&mut Config)) {
    let operator = operator(server).await;
    let mut config = operator
        .get_stream(stream)
        .await
        .unwrap()
        .cached_info()
        .config
        .clone();
    edit(&mut config);
    operator.update_stream(config).await.unwrap();
}

async fn restart(mut server: Server) -> Server {
    let restarted = tokio::task::spawn_blocking(move || {
        server.restart();
        server
    });
    restarted.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn engine_keeps_the_contract() {
    let server = servers::nats(&[LARGE_MESSAGES]);
    let url = server.url();
    conformance::run(|options| {
        let url = url.clone();
        Box::pin(async move { nats::open(&url, options, Durability::Process).await.unwrap() })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn lost_server_is_reported_until_it_returns() {
    let mut server = servers::nats(&[]);
    let with_password = server.url().replace("nats://", "nats://me:hunter2@");
    let engine = open(&with_password, Durability::Process).await.unwrap();
    assert_eq!(engine.guarantee().address, server.url());
    let id = engine.enqueue(message("mail")).await.unwrap();
    let lease = engine
        .lease(&name("mail"), 1, 10 * TIMEOUT)
        .await
        .unwrap()
        .remove(0);
    assert_eq!(lease.id, id);
    server.kill();
    eventually(async || engine.problem().is_some()).await;
    let error = engine.enqueue(message("mail")).await.unwrap_err().to_string();
    assert!(
        error.contains("no connection") && !error.contains("hunter2"),
        "{error}"
    );
    server = restart(server).await;
    eventually(async || engine.problem().is_none()).await;
    let settled = engine.settle(lease.fence(), Settlement::Done).await.unwrap();
    assert_eq!(settled, Settled::Done, "a lease survives a restart of the server");
    drop(server);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn unreadable_message_is_listed_and_does_not_hold_up_others() {
    let server = servers::nats(&[]);
    let engine = open(&server.url(), Durability::Process).await.unwrap();
    let queue = message("mail").queue;
    engine.enqueue(message("mail")).await.unwrap();
    let first = engine.lease(&queue, 1, TIMEOUT).await.unwrap().remove(0);
    engine.settle(first.fence(), Settlement::Done).await.unwrap();
    // As a newer version could write it.
    let client = Box::pin(async_nats::connect(server.url())).await.unwrap();
    let mut headers = async_nats::HeaderMap::new();
    let head = r#"{"phase":"ready","at_ms":0,"enqueued_ms":0,"tries":3}"#;
    headers.insert("Cleave-Head", head);
    let content = Bytes::from_static(b"\0\0\0\x02{}");
    client
        .publish_with_headers("cleave.queue.mail.message.0", headers, content)
        .await
        .unwrap();
    client.flush().await.unwrap();
    let all = Selection::all(queue.clone());
    eventually(async || engine.count(&all).await.unwrap() > 0).await;
    let readable = engine.enqueue(message("mail")).await.unwrap();
    let lease = eventually(async || engine.lease(&queue, 1, TIMEOUT).await.unwrap().pop()).await;
    assert_eq!(lease.id, readable);
    let listed = engine.messages(&all, None, 10).await.unwrap();
    assert_eq!(listed.len(), 2);
    let error = listed[1].message.last_error.as_ref().unwrap();
    assert_eq!(error.code, "unreadable");
    assert_eq!(engine.delete(&all).await.unwrap(), 2);
}

/// Old versions of the server count records that do not exist as soon as a stream has a second file.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn another_machine_reads_a_stream_with_several_files() {
    let server = servers::nats(&[]);
    let engine = open(&server.url(), Durability::Process).await.unwrap();
    let large = NewMessage {
        body: Bytes::from(vec![0; 800 << 10]),
        ..message("mail")
    };
    // Sending and leasing write the content, and a file has 4 MiB.
    for _ in 0..4 {
        engine.enqueue(large.clone()).await.unwrap();
        let lease = engine.lease(&large.queue, 1, TIMEOUT).await.unwrap().remove(0);
        engine.settle(lease.fence(), Settlement::Done).await.unwrap();
    }
    let other = open(&server.url(), Durability::Process).await.unwrap();
    let id = other.enqueue(message("mail")).await.unwrap();
    let leased = other.lease(&large.queue, 1, TIMEOUT).await.unwrap();
    assert_eq!(leased[0].id, id);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn weak_durability_is_refused_with_the_setting_to_change() {
    let monitor = reserve_address().to_string();
    let http = format!("\"{monitor}\"");
    let settings = [("http", http.as_str()), ("jetstream.sync_interval", "\"10s\"")];
    let server = servers::nats(&settings);
    let url = server.url();
    for query in ["", "?monitor=M", "?monitor=M&durability=disk"] {
        let url = format!("{url}{}", query.replace('M', &monitor));
        let error = open(&url, Durability::Disk).await.unwrap_err();
        let Error::TooWeak { promised, advice, .. } = &error else {
            panic!("{url}: {error}");
        };
        assert_eq!(*promised, Durability::Process);
        assert!(advice.contains("sync_interval"), "{advice}");
    }
    let engine = open(&format!("{url}?monitor={monitor}"), Durability::Process)
        .await
        .unwrap();
    assert_eq!(engine.guarantee().durability, Durability::Process);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn durability_is_read_from_the_monitoring_endpoint() {
    let monitor = reserve_address().to_string();
    let http = format!("\"{monitor}\"");
    let server = servers::nats(&[("http", &http)]);
    let url = format!("{}?monitor={monitor}", server.url());
    let engine = open(&url, Durability::Process).await.unwrap();
    let guarantee = engine.guarantee();
    let on_disk = open(&url, Durability::Disk).await;
    if server.is_durable() {
        assert_eq!(guarantee.durability, Durability::Disk);
        assert!(
            guarantee
                .settings
                .contains(&("sync_interval".to_owned(), "always".to_owned()))
        );
        on_disk.unwrap();
    } else {
        // Versions before 2.10 cannot write each message to the disk, so the engine must not promise it.
        assert_eq!(guarantee.durability, Durability::Process);
        let error = on_disk.unwrap_err();
        assert!(matches!(error, Error::TooWeak { .. }), "{error}");
    }
}
