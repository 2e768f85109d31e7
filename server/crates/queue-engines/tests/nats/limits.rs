//! Full stores, and settings that an operator changes.

use futures_util::future::join_all;

use super::*;

const SMALL_STORE: (&str, &str) = ("jetstream.max_file_store", "1M");

/// Sends messages until the store is full. Returns their number.
async fn fill(send: impl AsyncFn() -> Result<i64>) -> usize {
    let mut sent = 0;
    loop {
        let outcomes = join_all((0..8).map(|_| send())).await;
        sent += outcomes.iter().flatten().count();
        if let Some(error) = outcomes.into_iter().find_map(Result::err) {
            assert!(error.to_string().contains("is full"), "{error}");
            assert!(sent > 0);
            return sent;
        }
    }
}

/// Checks that a full store can be paused and resumed, delivers each message, and then accepts new ones.
pub async fn fill_and_drain(engine: &dyn Engine, body_bytes: usize) {
    let large = with_body("mail", vec![7; body_bytes]);
    let sent = fill(async || engine.enqueue(large.clone()).await).await;
    for paused in [true, false] {
        assert!(engine.pause(&large.queue, paused).await.unwrap());
    }
    for _ in 0..sent {
        assert_eq!(process(engine, "mail").await, large.body);
    }
    eventually(async || engine.problem().is_none()).await;
    engine.enqueue(large).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn full_server_drains() {
    for body_bytes in [20_000, 200_000] {
        let server = servers::nats(&[SMALL_STORE]);
        fill_and_drain(&*open_subscribed(&server.url()).await, body_bytes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn full_account_drains() {
    let accounts = "{ A: { jetstream: { max_file: 1M }, users: [{ user: me, password: pw }] } }";
    let server = servers::nats(&[("accounts", accounts)]);
    let engine = open_subscribed(&server.url().replace("//", "//me:pw@")).await;
    fill_and_drain(&*engine, 5_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn account_that_requires_max_bytes_works_with_the_setting() {
    let accounts = "{ A: { jetstream: { max_bytes_required: true }, users: [{ user: me, password: pw }] } }";
    let server = servers::nats(&[("accounts", accounts)]);
    let url = server.url().replace("//", "//me:pw@");
    let error = open(&url, Durability::Process).await.unwrap_err().to_string();
    assert!(error.contains("add `max_bytes`"), "{error}");
    fill_and_drain(&*open_subscribed(&format!("{url}?max_bytes=1MiB")).await, 5_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn topic_that_fills_the_store_reaches_its_queue() {
    let server = servers::nats(&[SMALL_STORE]);
    open_subscribed(&server.url()).await.close().await;
    let mut options = subscribed();
    options.queues.clear();
    let publisher = nats::open(&server.url(), options, Durability::Process)
        .await
        .unwrap();
    let large = with_body("news", vec![7; 20_000]);
    let sent = fill(async || publisher.publish(large.clone()).await).await;
    let engine = open_subscribed(&server.url()).await;
    for _ in 0..sent {
        process(&*engine, "letters").await;
    }
    eventually(async || publisher.publish(with_body("news", "last")).await.is_ok()).await;
    assert_eq!(process(&*engine, "letters").await, "last");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn store_that_is_full_without_a_reserve_can_be_purged() {
    let server = servers::nats(&[SMALL_STORE]);
    let engine = open(&server.url(), Durability::Process).await.unwrap();
    let large = with_body("mail", vec![7; 20_000]);
    for _ in 0..5 {
        engine.enqueue(large.clone()).await.unwrap();
    }
    // Another program exceeds the limit by more than the reserve and the messages.
    let operator = operator(&server).await;
    operator.create_stream("other").await.unwrap();
    for bytes in [600_000, 900_000] {
        operator
            .publish("other", vec![0; bytes].into())
            .await
            .unwrap()
            .await
            .unwrap();
    }
    engine.enqueue(large.clone()).await.unwrap_err();
    assert!(engine.problem().unwrap().contains("is full"));
    let all = Selection::all(name("mail"));
    assert_eq!(engine.delete(&all).await.unwrap(), 5);
    eventually(async || engine.count(&all).await.unwrap() == 0).await;
    operator.delete_stream("other").await.unwrap();
    engine.enqueue(large).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn stream_that_deletes_messages_stops_sending_but_not_consuming() {
    let server = servers::nats(&[]);
    let engine = open_subscribed(&server.url()).await;
    engine.enqueue(message("mail")).await.unwrap();
    edit_stream(&server, "cleave_queues", |config| config.max_age = 100 * TIMEOUT).await;
    eventually(async || {
        engine
            .problem()
            .is_some_and(|problem| problem.contains("max_age"))
    })
    .await;
    let errors = [
        engine.enqueue(message("mail")).await.unwrap_err(),
        engine.publish(message("news")).await.unwrap_err(),
        open(&server.url(), Durability::Process).await.unwrap_err(),
    ];
    assert!(
        errors.iter().all(|error| error.to_string().contains("max_age")),
        "{errors:?}"
    );
    process(&*engine, "mail").await;
    let limit_size =
        |config: &mut Config| (config.max_age, config.max_message_size) = (Duration::ZERO, 50_000);
    edit_stream(&server, "cleave_queues", limit_size).await;
    eventually(async || engine.enqueue(with_body("mail", vec![7; 40_000])).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn server_with_small_batches_delivers_all_messages() {
    let server = servers::nats(&[("jetstream.limits", "{ max_request_batch: 3 }")]);
    let engine = open(&server.url(), Durability::Process).await.unwrap();
    for _ in 0..10 {
        engine.enqueue(message("mail")).await.unwrap();
        process(&*engine, "mail").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn stream_that_forbids_removals_is_a_problem_but_works() {
    let server = servers::nats(&[]);
    open_subscribed(&server.url()).await.close().await;
    edit_stream(&server, "cleave_topic_news", |config| config.deny_purge = true).await;
    let engine = open_subscribed(&server.url()).await;
    assert!(engine.problem().unwrap().contains("deny_purge"));

    edit_stream(&server, "cleave_queues", |config| config.deny_delete = true).await;
    eventually(async || engine.problem().unwrap().contains("deny_delete")).await;
    engine.enqueue(message("mail")).await.unwrap();
    process(&*engine, "mail").await;
}
