//! Tests of the Postgres engine with real servers: the contract, unsafe settings, rights and the schema.

#[path = "postgres/failovers.rs"]
mod failovers;
#[path = "support/network.rs"]
#[expect(dead_code, reason = "these tests need no slow link")]
mod network;
#[path = "postgres/poolers.rs"]
mod poolers;
#[path = "postgres/tls.rs"]
mod tls;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_common::polling::{WATCHDOG, eventually};
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::conformance;
use cleave_queue_engines::conformance::servers::{self, Server};
use cleave_queue_engines::{
    Backoff, Durability, Engine, EngineOptions, Error, Growth, NewMessage, QueueOptions, RatePerSecond,
    Result,
};
use futures_util::FutureExt;
use sqlx::{Connection, PgConnection};
use tokio::time::timeout;

const MINUTE: Duration = Duration::from_secs(60);

fn queue() -> QueueName {
    QueueName::parse("mail").expect("a valid name")
}

fn message() -> NewMessage {
    let caller = HandlerName::parse("shop").expect("a valid name");
    NewMessage::plain(queue(), caller, Bytes::new(), &QueueOptions::default())
}

async fn open(server: &Server, required: Durability) -> Result<Arc<dyn Engine>> {
    cleave_queue_engines::postgres::open(&server.url(), EngineOptions::default(), required).await
}

async fn open_url(url: &str) -> Result<Arc<dyn Engine>> {
    cleave_queue_engines::postgres::open(url, EngineOptions::default(), Durability::Disk).await
}

async fn execute(server: &Server, sql: &'static str) {
    let mut connection = PgConnection::connect(&server.url())
        .await
        .expect("the server accepts connections");
    // One by one, because some statements cannot share a transaction.
    for statement in sql.split("; ") {
        sqlx::raw_sql(statement)
            .execute(&mut connection)
            .await
            .expect(statement);
    }
    connection.close().await.expect("the connection closes");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn postgres_keeps_the_contract_with_the_documented_rights() {
    let server = servers::postgres(&[]);
    let page = include_str!("../../../../docs/operate/queue-engines.md");
    let (_, rights) = page.split_once("```sql\n").unwrap();
    execute(
        &server,
        "CREATE DATABASE shop; REVOKE ALL ON DATABASE shop FROM PUBLIC",
    )
    .await;
    let url = format!("postgres://cleave@127.0.0.1:{}/shop", server.port());
    let mut operator = PgConnection::connect(&format!("{url}?user=postgres"))
        .await
        .unwrap();
    let (rights, _) = rights.split_once("```").unwrap();
    sqlx::raw_sql(rights).execute(&mut operator).await.unwrap();
    conformance::run(|options| {
        let url = url.clone();
        Box::pin(async move {
            cleave_queue_engines::postgres::open(&url, options, Durability::Disk)
                .await
                .unwrap()
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn read_only_server_is_reported_until_it_accepts_messages() {
    let server = servers::postgres(&[]);
    let engine = open(&server, Durability::Disk).await.unwrap();
    // A primary that becomes a standby behaves like this.
    execute(
        &server,
        "ALTER SYSTEM SET default_transaction_read_only = on; SELECT pg_reload_conf()",
    )
    .await;
    let error = eventually(|| async { engine.enqueue(message()).await.err() }).await;
    assert!(matches!(error, Error::Failed { .. }), "{error}");
    assert!(error.to_string().contains("read-only"), "{error}");
    let problem = eventually(|| async { engine.problem() }).await;
    assert!(problem.contains("read-only"), "{problem}");
    execute(
        &server,
        "ALTER SYSTEM RESET default_transaction_read_only; SELECT pg_reload_conf()",
    )
    .await;
    eventually(|| async { engine.enqueue(message()).await.ok() }).await;
    eventually(|| async { engine.problem().is_none() }).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn unsafe_settings_are_corrected_or_refused() {
    let server = servers::postgres(&[("fsync", "off"), ("synchronous_commit", "off")]);
    let error = open(&server, Durability::Disk).await.unwrap_err();
    assert!(matches!(error, Error::TooWeak { .. }), "{error}");
    assert!(error.to_string().contains("fsync = on"), "{error}");
    let engine = open(&server, Durability::Process).await.unwrap();
    let guarantee = engine.guarantee();
    assert_eq!(guarantee.durability, Durability::Process);
    let commit = guarantee
        .settings
        .iter()
        .find(|(name, _)| name == "synchronous_commit");
    assert!(
        commit.is_some_and(|(_, value)| value.starts_with("on (set by Cleave")),
        "{guarantee:?}"
    );
    engine.close().await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn weakened_server_stops_only_the_sending() {
    let server = servers::postgres(&[]);
    let engine = open(&server, Durability::Disk).await.unwrap();
    // Records the setting with which each message is committed.
    execute(
        &server,
        "ALTER TABLE cleave.messages ADD commit text CHECK (commit = 'on') DEFAULT current_setting('synchronous_commit'); \
         ALTER SYSTEM SET synchronous_commit = off; SELECT pg_reload_conf()",
    )
    .await;
    engine.enqueue(message()).await.unwrap();
    execute(&server, "ALTER SYSTEM SET fsync = off; SELECT pg_reload_conf()").await;
    let problem = eventually(|| async { engine.problem() }).await;
    assert!(problem.contains("fsync = on"), "{problem}");
    assert_eq!(engine.guarantee().durability, Durability::Process);
    let error = engine.enqueue(message()).await.unwrap_err();
    assert!(error.to_string().contains("fsync = on"), "{error}");
    assert_eq!(engine.lease(&queue(), 2, MINUTE).await.unwrap().len(), 1);
    execute(&server, "ALTER SYSTEM RESET fsync; SELECT pg_reload_conf()").await;
    eventually(|| async { engine.problem().is_none() }).await;
    engine.enqueue(message()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn closed_engine_wakes_waiting_consumers() {
    let server = servers::postgres(&[]);
    let engine = open(&server, Durability::Disk).await.unwrap();
    let queue = queue();
    // A consumer waits only after it has found the queue empty.
    engine.ready(&queue).await;
    assert!(engine.lease(&queue, 1, MINUTE).await.unwrap().is_empty());
    let mut waiting = engine.ready(&queue);
    assert!((&mut waiting).now_or_never().is_none(), "there is no message");
    engine.close().await;
    timeout(WATCHDOG, waiting).await.expect("the consumer wakes");
    let error = engine.lease(&queue, 1, MINUTE).await.unwrap_err();
    assert!(matches!(error, Error::Closed), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn schema_is_created_once_and_never_downgraded() {
    let server = servers::postgres(&[]);
    let machines = tokio::join!(
        open(&server, Durability::Disk),
        open(&server, Durability::Disk),
        open(&server, Durability::Disk)
    );
    for engine in [machines.0, machines.1, machines.2] {
        engine.unwrap().close().await;
    }
    execute(
        &server,
        "INSERT INTO cleave.migrations (version) VALUES (9999999999)",
    )
    .await;
    let error = open(&server, Durability::Disk).await.unwrap_err();
    assert!(error.to_string().contains("update Cleave"), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn backoff_of_the_database_is_that_of_the_contract() {
    let server = servers::postgres(&[]);
    open(&server, Durability::Disk).await.unwrap().close().await;
    let mut connection = PgConnection::connect(&server.url())
        .await
        .expect("the server accepts connections");
    for first in [0, 100, 10_000, 3_600_000] {
        for growth in [Growth::Fixed, Growth::Exponential] {
            let backoff = Backoff {
                first: Duration::from_millis(first),
                growth,
            };
            for attempt in [1, 2, 5, 1_000] {
                let delay: i64 = sqlx::query_scalar("SELECT cleave.backoff_ms($1, $2, $3)")
                    .bind(i64::try_from(first).unwrap())
                    .bind(growth == Growth::Exponential)
                    .bind(i32::try_from(attempt).unwrap())
                    .fetch_one(&mut connection)
                    .await
                    .unwrap();
                let delay = Duration::from_millis(delay.unsigned_abs());
                let expected = backoff.delay(attempt, 0.0)..=backoff.delay(attempt, 1.0);
                assert!(
                    expected.contains(&delay),
                    "{backoff:?}, attempt {attempt}: {delay:?}"
                );
            }
        }
    }
}

/// Messages with a rate per key start one after the other, but can be processed at the same time.
#[tokio::test]
#[ignore = "needs postgres"]
async fn rate_of_a_key_leaves_its_concurrency() {
    let server = servers::postgres(&[]);
    let mut options = EngineOptions::default();
    let settings = QueueOptions {
        key_concurrency: 2,
        key_rate: Some(RatePerSecond(20.0)),
        ..QueueOptions::default()
    };
    options.queues.insert(queue(), settings);
    let engine = cleave_queue_engines::postgres::open(&server.url(), options, Durability::Disk)
        .await
        .unwrap();
    let mut sent = Vec::new();
    for _ in 0..3 {
        let order_key = Some("a".to_owned());
        let message = NewMessage {
            order_key,
            ..message()
        };
        sent.push(engine.enqueue(message).await.unwrap());
    }
    // Nothing is settled, so the second one starts while the first one is processed.
    for expected in &sent[..2] {
        let next = || async {
            let leases = engine.lease(&queue(), 10, MINUTE).await.unwrap();
            assert!(leases.len() <= 1, "the rate separates the starts: {leases:?}");
            leases.first().map(|lease| lease.id)
        };
        assert_eq!(eventually(next).await, *expected);
    }
}
