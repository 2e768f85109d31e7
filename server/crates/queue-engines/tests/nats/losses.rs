//! Servers that lose all or some of their data.

use std::path::Path;
use std::process::Command;

use super::*;

fn start_in(folder: &Path) -> Server {
    servers::nats(&[("jetstream.store_dir", &format!("\"{}\"", folder.display()))])
}

async fn send(engine: &dyn Engine) -> i64 {
    eventually(async || engine.enqueue(message("mail")).await.ok()).await
}

/// Publishes messages, and checks that exactly these arrive.
async fn publish_and_receive(engine: &dyn Engine, bodies: &[&'static str]) {
    for body in bodies {
        let keyed = NewMessage {
            dedupe_key: Some((*body).to_owned()),
            ..with_body("news", *body)
        };
        eventually(async || engine.publish(keyed.clone()).await.is_ok()).await;
    }
    for body in bodies {
        assert_eq!(process(engine, "letters").await, body);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn server_that_returns_empty_or_older_repeats_no_id() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let backup = folder.path().join("backup");
    let mut server = start_in(&data);
    let engine = open_subscribed(&server.url()).await;
    publish_and_receive(&*engine, &["1", "2"]).await;
    let first = send(&*engine).await;
    server.kill();
    std::fs::remove_dir_all(&data).unwrap();
    server = restart(server).await;
    publish_and_receive(&*engine, &["3", "4", "5"]).await;
    assert_eq!(engine.topics().await.unwrap()[0].messages, 3);
    let kept = send(&*engine).await;
    server.kill();
    assert!(
        Command::new("cp")
            .arg("-R")
            .args([&data, &backup])
            .status()
            .unwrap()
            .success()
    );
    server = restart(server).await;
    let lost = send(&*engine).await;
    engine.close().await;
    server.kill();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&backup, &data).unwrap();
    server = restart(server).await;
    let engine = open_subscribed(&server.url()).await;
    let last = send(&*engine).await;
    assert!(
        first < kept && kept < lost && lost < last,
        "{first} {kept} {lost} {last}"
    );
    assert_eq!(
        engine.ids_after(&name("mail"), 0, 10).await.unwrap(),
        [kept, last]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn deleted_stream_of_the_queues_returns() {
    let server = servers::nats(&[]);
    let engine = open_subscribed(&server.url()).await;
    publish_and_receive(&*engine, &["1", "2"]).await;
    let first = send(&*engine).await;
    eventually(async || engine.topics().await.unwrap()[0].cursors[0].1 == 2).await;
    operator(&server)
        .await
        .delete_stream("cleave_queues")
        .await
        .unwrap();
    assert!(send(&*engine).await > first);
    engine.publish(with_body("news", "3")).await.unwrap();
    // Without its cursor, the queue can receive older messages again.
    while process(&*engine, "letters").await != "3" {}
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn topic_that_uses_its_offsets_again_skips_nothing() {
    let server = servers::nats(&[]);
    let subscriber = open_subscribed(&server.url()).await;
    publish_and_receive(&*subscriber, &["1", "2"]).await;
    eventually(async || subscriber.topics().await.unwrap()[0].cursors[0].1 == 2).await;
    subscriber.close().await;
    let mut options = subscribed();
    options.queues.clear();
    let publisher = nats::open(&server.url(), options, Durability::Process)
        .await
        .unwrap();
    operator(&server)
        .await
        .delete_stream("cleave_topic_news")
        .await
        .unwrap();
    for body in ["3", "4", "5"] {
        publisher.publish(with_body("news", body)).await.unwrap();
    }
    let subscriber = open_subscribed(&server.url()).await;
    for body in ["3", "4", "5"] {
        assert_eq!(process(&*subscriber, "letters").await, body);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn messages_that_an_operator_removes_do_not_block_the_queue() {
    let server = servers::nats(&[]);
    let engine = open(&server.url(), Durability::Process).await.unwrap();
    send(&*engine).await;
    let stream = operator(&server).await.get_stream("cleave_queues").await.unwrap();
    stream
        .delete_message(stream.cached_info().state.last_sequence)
        .await
        .unwrap();
    engine.enqueue(with_body("mail", "second")).await.unwrap();
    assert_eq!(process(&*engine, "mail").await, "second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn messages_keep_their_ids_on_all_machines_when_ids_are_raised() {
    let server = servers::nats(&[]);
    let mut ids = Vec::new();
    for round in 0..4 {
        let engine = open(&server.url(), Durability::Process).await.unwrap();
        ids.push(send(&*engine).await);
        engine.raise_ids(1).await.unwrap();
        engine.raise_ids((1 << 52) + round * 1_000).await.unwrap();
        ids.push(send(&*engine).await);
        assert!(
            ids.is_sorted() && ids[ids.len() - 1] > (1 << 52) + round * 1_000,
            "{ids:?}"
        );
        let lease = engine
            .lease(&name("mail"), 1, 10 * TIMEOUT)
            .await
            .unwrap()
            .remove(0);
        assert!(ids.contains(&lease.id));
        assert_eq!(engine.ids_after(&name("mail"), 0, 10).await.unwrap(), ids);
        engine.close().await;
    }
}
