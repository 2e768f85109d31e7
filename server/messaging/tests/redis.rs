//! Tests of the Redis engine with real servers: the contract, a lost server, a failover, full memory and unsafe
//! settings.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use common::polling::{WATCHDOG, eventually};
use futures_util::future::join_all;
use messaging::conformance;
use messaging::conformance::servers::{self, Server};
use messaging::{
    Durability, Engine, EngineOptions, Error, NewMessage, QueueOptions, Result, Selection, Settled,
    Settlement,
};
use protocol::{HandlerName, QueueName};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisResult};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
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
    messaging::redis::open(url, EngineOptions::default(), required).await
}

async fn connect(server: &Server) -> MultiplexedConnection {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(WATCHDOG))
        .set_response_timeout(Some(WATCHDOG));
    let client = redis::Client::open(server.url()).unwrap();
    client
        .get_multiplexed_async_connection_with_config(&config)
        .await
        .unwrap()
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
async fn redis_keeps_the_contract() {
    let server = servers::redis(&[]);
    let url = server.url();
    conformance::run(|options| {
        let url = url.clone();
        Box::pin(async move {
            messaging::redis::open(&url, options, Durability::Disk)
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
    let start = || messaging::redis::open(&url, options.clone(), Durability::Disk);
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
    let engine = open(&tenant, Durability::Memory).await.unwrap();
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
async fn failover_continues_on_the_new_master() {
    let (old, new) = (servers::redis(&[]), servers::redis(&[]));
    let (mut at_old, mut at_new) = (connect(&old).await, connect(&new).await);
    command(&mut at_new, &replicate(&old)).await.unwrap();
    let master = AtomicU16::new(old.port());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sentinel = listener.local_addr().unwrap();
    let failover = async {
        let url = format!("redis://{sentinel}?sentinel=main");
        let engine = open(&url, Durability::Disk).await.unwrap();
        engine.enqueue(message("before")).await.unwrap();
        // The replica answers with an error while it loads the data.
        let length = "XLEN cleave:queue:mail:messages";
        eventually(async || command(&mut at_new, length).await == Ok("1".into())).await;
        command(&mut at_new, "REPLICAOF NO ONE").await.unwrap();
        master.store(new.port(), Ordering::Relaxed);
        command(&mut at_old, &replicate(&new)).await.unwrap();
        eventually(|| async { engine.enqueue(message("after")).await.ok() }).await;
        assert_eq!(process(&*engine).await, "before");
        assert_eq!(process(&*engine).await, "after");
        engine.close().await;
    };
    tokio::select! {
        () = failover => {}
        () = run_sentinel(&listener, &master) => {}
    }
}

/// Returns the command that makes a server a replica of `master`.
fn replicate(master: &Server) -> String {
    format!("REPLICAOF 127.0.0.1 {}", master.port())
}

/// Answers like a Sentinel whose master listens on the port `master`.
async fn run_sentinel(listener: &TcpListener, master: &AtomicU16) {
    loop {
        let (connection, _) = listener.accept().await.unwrap();
        // The client may close the connection at any time.
        let _ = answer_as_sentinel(connection, master).await;
    }
}

async fn answer_as_sentinel(connection: TcpStream, master: &AtomicU16) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    loop {
        // A command is `*COUNT`, and for each word its length and the word, each in a line.
        let mut line = String::new();
        if connection.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        let count: usize = line.trim().trim_start_matches('*').parse().unwrap();
        let mut words = String::new();
        for _ in 0..count * 2 {
            connection.read_line(&mut words).await?;
        }
        let answer = if words.contains("SENTINEL") {
            let port = master.load(Ordering::Relaxed).to_string();
            format!("*2\r\n$9\r\n127.0.0.1\r\n${}\r\n{port}\r\n", port.len())
        } else {
            "+OK\r\n".to_owned()
        };
        connection.get_mut().write_all(answer.as_bytes()).await?;
    }
}
