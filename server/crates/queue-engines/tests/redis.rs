//! Tests of the Redis engine with real servers: the contract, a lost, silent or empty server, full memory and unsafe
//! settings.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

#[path = "redis/addresses.rs"]
mod addresses;
#[path = "redis/ids.rs"]
mod ids;
#[path = "redis/sentinels.rs"]
mod sentinels;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_common::polling::{WATCHDOG, eventually};
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::conformance;
use cleave_queue_engines::conformance::servers::{self, Server};
use cleave_queue_engines::{
    Durability, Engine, EngineOptions, Error, NewMessage, QueueOptions, ReplayFrom, Result, Selection,
    Settled, Settlement, Subscription,
};
use futures_util::future::join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisResult};
use tokio::time::{sleep, timeout};

const MINUTE: Duration = Duration::from_secs(60);

fn queue() -> QueueName {
    QueueName::parse("mail").unwrap()
}

fn message(body: impl Into<Bytes>) -> NewMessage {
    let caller = HandlerName::parse("shop").unwrap();
    NewMessage::plain(queue(), caller, body.into(), &QueueOptions::default())
}

async fn open(url: &str, required: Durability) -> Result<Arc<dyn Engine>> {
    cleave_queue_engines::redis::open(url, EngineOptions::default(), required).await
}

async fn connect(server: &Server) -> MultiplexedConnection {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(WATCHDOG))
        .set_response_timeout(Some(WATCHDOG));
    let client = redis::Client::open(server.url()).unwrap();
    // A failover closes all connections of a server, also new ones.
    eventually(|| async {
        client
            .get_multiplexed_async_connection_with_config(&config)
            .await
            .ok()
    })
    .await
}

/// Sends a command such as `CONFIG SET appendfsync always`.
async fn command(connection: &mut MultiplexedConnection, text: &str) -> RedisResult<String> {
    let mut words = text.split(' ');
    let mut command = redis::cmd(words.next().unwrap());
    for word in words {
        command.arg(word);
    }
    command.query_async(connection).await
}

async fn run(server: &Server, text: &str) -> String {
    command(&mut connect(server).await, text).await.unwrap()
}

/// Returns the command of the manual that creates a user with the least rights.
fn documented_rights(user: &str) -> &'static str {
    let start = format!("ACL SETUSER {user} ");
    let mut lines = include_str!("../../../../docs/operate/queue-engines.md").lines();
    lines.find(|line| line.starts_with(&start)).unwrap()
}

async fn assert_refused(url: &str, remedy: &str) {
    let error = open(url, Durability::Disk).await.unwrap_err().to_string();
    assert!(error.contains(remedy), "{url}: {error}");
}

fn topic() -> QueueName {
    QueueName::parse("news").unwrap()
}

fn news(body: impl Into<Bytes>) -> NewMessage {
    NewMessage {
        queue: topic(),
        ..message(body)
    }
}

/// Opens the engine of a machine that has the topic, and perhaps the queue that receives it.
async fn open_with_topic(server: &Server, is_subscriber: bool) -> Arc<dyn Engine> {
    let mut options = EngineOptions::default();
    options.topics.entry(topic()).or_default();
    options.queues.entry(queue()).or_default().subscription = is_subscriber.then(|| Subscription {
        topic: topic(),
        start: ReplayFrom::Latest,
    });
    let engine = cleave_queue_engines::redis::open(&server.url(), options, Durability::Memory).await;
    engine.unwrap()
}

/// Waits for a message, processes it and returns its body.
async fn process(engine: &dyn Engine) -> Bytes {
    let next = || async {
        let lease = engine.lease(&queue(), 1, MINUTE).await.ok()?.pop();
        if lease.is_none() {
            engine.ready(&queue()).await;
        }
        lease
    };
    let lease = eventually(next).await;
    let settled = engine.settle(lease.fence(), Settlement::Done).await.unwrap();
    assert_eq!(settled, Settled::Done);
    lease.body
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn redis_keeps_the_contract_with_the_documented_rights() {
    let server = servers::redis(&[]);
    run(&server, documented_rights("cleave")).await;
    let url = server.url().replace("//", "//cleave:PASSWORD@");
    conformance::run(|options| {
        let url = url.clone();
        Box::pin(async move {
            cleave_queue_engines::redis::open(&url, options, Durability::Disk)
                .await
                .unwrap()
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn consumers_wait_while_the_server_is_gone() {
    let mut server = servers::redis(&[]);
    let engine = open(&server.url(), Durability::Disk).await.unwrap();
    tokio::task::block_in_place(|| server.kill());
    eventually(|| async { engine.problem() }).await;
    let error = engine.enqueue(message("lost")).await.unwrap_err();
    assert!(matches!(error, Error::Failed { .. }), "{error}");
    let restart = async {
        tokio::task::block_in_place(|| server.restart());
        eventually(|| async { engine.enqueue(message("kept")).await.ok() }).await;
    };
    let (body, ()) = tokio::join!(process(&*engine), restart);
    assert_eq!(body, "kept");
    assert_eq!(engine.problem(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn full_memory_refuses_messages_until_some_are_processed() {
    let server = servers::redis(&[("maxmemory", "24mb")]);
    let engine = open(&server.url(), Durability::Disk).await.unwrap();
    let send = || engine.enqueue(message(vec![7; 50_000]));
    let fill = async { while send().await.is_ok() {} };
    timeout(WATCHDOG, fill).await.unwrap();
    let refused = || async {
        send().await.err()?;
        engine.problem()
    };
    let problem = eventually(refused).await;
    assert!(problem.contains("memory is full"), "{problem}");
    let stored = engine.count(&Selection::all(queue())).await.unwrap();
    for _ in 0..stored / 2 {
        process(&*engine).await;
    }
    // Done messages make room for new ones.
    for _ in 0..stored / 4 {
        eventually(|| async { send().await.ok() }).await;
    }
    eventually(|| async { engine.problem().is_none() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn done_messages_are_deleted_after_a_downtime() {
    const KEPT: Duration = Duration::from_millis(300);
    let server = servers::redis(&[]);
    let url = server.url();
    let mut options = EngineOptions::default();
    options.default.keep_done = KEPT;
    let start = || cleave_queue_engines::redis::open(&url, options.clone(), Durability::Disk);
    let engine = start().await.unwrap();
    // More messages than the maintenance deletes in one step.
    let sent = join_all((0..500).map(|_| engine.enqueue(message("done")))).await;
    assert!(sent.iter().all(Result::is_ok));
    loop {
        let leases = engine.lease(&queue(), 128, MINUTE).await.unwrap();
        if leases.is_empty() {
            break;
        }
        let ends = leases
            .iter()
            .map(|lease| engine.settle(lease.fence(), Settlement::Done));
        assert!(join_all(ends).await.iter().all(Result::is_ok));
    }
    engine.close().await;
    sleep(KEPT).await;
    let engine = start().await.unwrap();
    let all = Selection::all(queue());
    eventually(|| async { (engine.count(&all).await.ok()? == 0).then_some(()) }).await;
}

#[tokio::test]
#[ignore = "needs redis"]
async fn unsafe_settings_are_refused_with_the_remedy() {
    let server = servers::redis(&[("appendfsync", "everysec")]);
    let url = server.url();
    let error = open(&url, Durability::Disk).await.unwrap_err();
    assert!(matches!(error, Error::TooWeak { .. }), "{error}");
    assert!(
        error.to_string().contains("CONFIG SET appendfsync always"),
        "{error}"
    );
    open(&url, Durability::Process).await.unwrap_err();
    run(&server, "CONFIG SET appendfsync no").await;
    let engine = open(&url, Durability::Process).await.unwrap();
    assert_eq!(engine.guarantee().durability, Durability::Process);
    engine.close().await;
    let mut connection = connect(&server).await;
    command(
        &mut connection,
        "ACL SETUSER tenant on >secret ~* &* +@all -config",
    )
    .await
    .unwrap();
    let tenant = url.replace("redis://", "redis://tenant:secret@");
    let error = open(&tenant, Durability::Process).await.unwrap_err();
    assert!(error.to_string().contains("CONFIG GET"), "{error}");
    let engine = open(&format!("{tenant}?durability=process"), Durability::Process)
        .await
        .unwrap();
    assert!(!format!("{:?}", engine.guarantee()).contains("secret"));
    engine.close().await;
    for (change, reason) in [
        ("CONFIG SET maxmemory-policy allkeys-lru", "noeviction"),
        ("SET cleave:format 99", "later version"),
    ] {
        command(&mut connection, change).await.unwrap();
        let error = open(&url, Durability::Memory).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{change}: {error}");
        command(&mut connection, "CONFIG SET maxmemory-policy noeviction")
            .await
            .unwrap();
    }
}

#[tokio::test]
#[ignore = "needs redis"]
async fn weakened_settings_stop_sending_but_not_consuming() {
    let server = servers::redis(&[("maxmemory-policy", "volatile-lru")]);
    let engine = open(&server.url(), Durability::Disk).await.unwrap();
    for (setting, weak, strong) in [
        ("appendfsync", "everysec", "always"),
        ("maxmemory-policy", "allkeys-lru", "noeviction"),
    ] {
        engine.enqueue(message("before")).await.unwrap();
        run(&server, &format!("CONFIG SET {setting} {weak}")).await;
        eventually(|| async { engine.problem().is_some_and(|problem| problem.contains(setting)) }).await;
        assert_eq!(engine.guarantee().durability, Durability::Memory);
        let error = engine.enqueue(message("refused")).await.unwrap_err();
        assert!(error.to_string().contains(strong), "{error}");
        run(&server, "CLIENT KILL TYPE pubsub").await;
        eventually(|| async { run(&server, "CLIENT LIST TYPE pubsub").await.contains("sub=1") }).await;
        eventually(|| async { engine.problem().is_some_and(|problem| problem.contains(setting)) }).await;
        assert_eq!(process(&*engine).await, "before");
        run(&server, &format!("CONFIG SET {setting} {strong}")).await;
        eventually(|| async { engine.problem().is_none() }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn silent_server_is_reported_and_ends_waiting_operations() {
    let server = servers::redis(&[]);
    let idle = open(&server.url(), Durability::Disk).await.unwrap();
    let busy = open(&server.url(), Durability::Disk).await.unwrap();
    server.freeze();
    busy.status().await.unwrap_err();
    assert!(busy.problem().is_some(), "the operation ends with its connection");
    eventually(|| async { idle.problem() }).await;
    server.resume();
    eventually(|| async { idle.enqueue(message("later")).await.ok() }).await;
    assert_eq!(process(&*busy).await, "later");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn subscriptions_outlast_a_server_that_returns_empty() {
    let mut server = servers::redis(&[("appendonly", "no")]);
    let subscriber = open_with_topic(&server, true).await;
    let publisher = open_with_topic(&server, false).await;
    server.restart();
    eventually(|| async { publisher.publish(news("restarted")).await.ok() }).await;
    assert_eq!(process(&*subscriber).await, "restarted");
    run(&server, "FLUSHALL").await;
    let newcomer = open_with_topic(&server, false).await;
    newcomer.publish(news("flushed")).await.unwrap();
    assert_eq!(process(&*subscriber).await, "flushed");
    subscriber.close().await;
    run(&server, "FLUSHALL").await;
    publisher.publish(news("away")).await.unwrap();
    assert_eq!(process(&*open_with_topic(&server, true).await).await, "away");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn topic_that_fills_the_memory_is_delivered() {
    let server = servers::redis(&[("appendonly", "no")]);
    open_with_topic(&server, true).await.close().await;
    let publisher = open_with_topic(&server, false).await;
    for _ in 0..40 {
        publisher.publish(news(vec![7; 200_000])).await.unwrap();
    }
    run(&server, "CONFIG SET maxmemory 4mb").await;
    publisher.publish(news("refused")).await.unwrap_err();
    let subscriber = open_with_topic(&server, true).await;
    for _ in 0..40 {
        process(&*subscriber).await;
    }
}

#[tokio::test]
#[ignore = "needs redis"]
async fn oldest_message_of_a_long_queue_is_found_behind_the_dead_ones() {
    // More than a script reads in one step.
    const MESSAGES: usize = 600;
    let server = servers::redis(&[]);
    let engine = open(&server.url(), Durability::Memory).await.unwrap();
    let sent_ms = async |id| {
        engine
            .message(&queue(), id)
            .await
            .unwrap()
            .map(|stored| stored.message.enqueued_unix_ms)
    };
    let oldest_ms = async || engine.status().await.unwrap()[&queue()].oldest_sent_ms;

    let first = engine.enqueue(message("dead")).await.unwrap();
    join_all((1..MESSAGES).map(|_| engine.enqueue(message("dead")))).await;
    for _ in 0..MESSAGES {
        let lease = engine.lease(&queue(), 1, MINUTE).await.unwrap().remove(0);
        let last = Settlement::FailedWith {
            error: cleave_queue_engines::lease_expired(),
            retry_after: None,
        };
        engine.settle(lease.fence(), last).await.unwrap();
    }

    let waiting = engine.enqueue(message("waiting")).await.unwrap();
    join_all((1..MESSAGES).map(|_| engine.enqueue(message("waiting")))).await;
    // The second search begins where the first one has ended.
    for _ in 0..2 {
        assert_eq!(oldest_ms().await, sent_ms(waiting).await);
    }

    engine
        .retry(&Selection::all(queue()).with_id(first))
        .await
        .unwrap();
    assert_eq!(oldest_ms().await, sent_ms(first).await);
}
