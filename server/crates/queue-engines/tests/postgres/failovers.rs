//! Servers that fall silent, are replaced, or lose their data while the engine runs.

use cleave_queue_engines::{ReplayFrom, Subscription, TopicOptions};

use super::network::Network;
use super::*;

/// Waits for the next message as a consumer does. Returns its id.
async fn consume(engine: &dyn Engine) -> i64 {
    let consuming = async {
        loop {
            engine.ready(&queue()).await;
            if let Some(lease) = engine
                .lease(&queue(), 1, MINUTE)
                .await
                .unwrap_or_default()
                .first()
            {
                return lease.id;
            }
        }
    };
    timeout(WATCHDOG, consuming)
        .await
        .expect("the consumer gets a message")
}

async fn send(engine: &dyn Engine) -> i64 {
    eventually(|| async { engine.enqueue(message()).await.ok() }).await
}

/// Opens hosts that do not replicate, which needs a lower durability.
async fn open_unreplicated(url: &str) -> Arc<dyn Engine> {
    let opened = cleave_queue_engines::postgres::open(url, EngineOptions::default(), Durability::Process);
    opened.await.expect("a host accepts changes")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn several_hosts_without_a_synchronous_standby_are_refused() {
    let server = servers::postgres(&[]);
    let port = server.port();
    let url = format!("postgres://postgres@127.0.0.1:{port},127.0.0.1:{port}/postgres");

    let refusal = open_url(&url).await.map(drop).unwrap_err().to_string();
    assert!(refusal.contains("set `synchronous_standby_names`"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn silent_server_is_reported_and_left() {
    let server = servers::postgres(&[]);
    let network = Network::new(server.port()).await;
    let url = network.url(&server);
    let (hosts, database) = url.rsplit_once('/').unwrap();
    let two_hosts = format!("{hosts},127.0.0.1:{}/{database}", server.port());
    let idle = open_url(&url).await.unwrap();
    let moving = open_unreplicated(&two_hosts).await;
    let sender = open_url(&server.url()).await.unwrap();
    assert!(moving.lease(&queue(), 1, MINUTE).await.unwrap().is_empty());
    network.cut();
    let sent = send(&*sender).await;
    let reported = eventually(|| async { idle.problem() });
    let (consumed, problem) = tokio::join!(consume(&*moving), reported);
    assert_eq!(consumed, sent);
    assert!(problem.contains("respon"), "{problem}");
    assert!(idle.enqueue(message()).await.is_err());
    network.restore();
    eventually(|| async { idle.problem().is_none() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn promoted_standby_without_the_data_continues_the_ids() {
    let mut primary = servers::postgres(&[]);
    let mut standby = servers::postgres(&[]);
    standby.write_private("data/standby.signal", "");
    standby.restart();
    let url = format!(
        "postgres://postgres@127.0.0.1:{},127.0.0.1:{}/postgres?target_session_attrs=read-write",
        standby.port(),
        primary.port()
    );
    let engine = open_unreplicated(&url).await;
    // Far ahead of the clock, so only the memory of the engine can keep the order.
    engine.raise_ids(1 << 52).await.unwrap();
    let before = send(&*engine).await;
    assert!(before > 1 << 52);
    primary.kill();
    execute(&standby, "SELECT pg_promote()").await;
    assert!(send(&*engine).await > before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn lost_data_is_noticed_on_open_connections() {
    let server = servers::postgres(&[]);
    let topic = QueueName::parse("news").unwrap();
    let mut options = EngineOptions::default();
    options.topics.insert(topic.clone(), TopicOptions::default());
    let publisher = cleave_queue_engines::postgres::open(&server.url(), options.clone(), Durability::Disk)
        .await
        .unwrap();
    let mut last = send(&*publisher).await;
    for loss in [
        "SELECT setval('cleave.message_ids', 1)",
        "DELETE FROM cleave.queues",
    ] {
        execute(&server, loss).await;
        let next = send(&*publisher).await;
        assert!(next > last, "{loss}");
        last = next;
    }

    options.queues.entry(queue()).or_default().subscription = Some(Subscription {
        topic: topic.clone(),
        start: ReplayFrom::Latest,
    });
    let subscriber = cleave_queue_engines::postgres::open(&server.url(), options, Durability::Disk)
        .await
        .unwrap();
    // The statement can lose a deadlock against the upkeep.
    let mut operator = PgConnection::connect(&server.url()).await.unwrap();
    eventually(async || {
        sqlx::raw_sql("DROP SCHEMA cleave CASCADE")
            .execute(&mut operator)
            .await
            .ok()
    })
    .await;
    let news = NewMessage {
        queue: topic,
        ..message()
    };
    eventually(|| async { publisher.publish(news.clone()).await.ok() }).await;
    assert!(consume(&*subscriber).await > last);
}
