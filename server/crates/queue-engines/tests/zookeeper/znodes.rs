//! The limits on the size and the number of znodes, and an operator who changes them.

use cleave_protocol::api::queues::LastError;
use futures_util::future::try_join_all;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn message_is_refused_unless_it_fits_with_its_history() {
    let server = shared_server();
    let engine = open(&format!("{}/size", server.url())).await.unwrap();
    let mut body = Bytes::from(vec![7; cleave_queue_engines::BODY_BYTES_MAX]);
    while let Err(error) = engine.enqueue(message(body.clone())).await {
        let is_explained = error.to_string().contains("jute.maxbuffer");
        assert!(matches!(error, Error::Invalid { .. }) && is_explained, "{error}");
        body.truncate(body.len() - 1_000);
    }
    assert!(
        body.len() >= 950 << 10,
        "the manual promises more than {}",
        body.len()
    );
    // These errors are more than a message keeps, and JSON doubles their size.
    for _ in 0..20 {
        let failed = Settlement::FailedWith {
            error: LastError {
                code: "err".into(),
                message: "\"".repeat(4 << 10),
            },
            retry_after: Some(Duration::ZERO),
        };
        let settled = engine
            .settle(lease(&*engine).await.fence(), failed)
            .await
            .unwrap();
        assert!(matches!(settled, Settled::Retry { .. }), "{settled:?}");
    }
    assert!(process(&*engine).await == body);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn full_path_refuses_messages_and_drains() {
    let server = shared_server();
    let operator = operator(&server).await;
    // A small message counts as 2 KiB.
    for (body_bytes, fitting) in [(1, 512), (300_000, 4)] {
        let path = format!("/full-{body_bytes}");
        let engine = open(&format!("{}{path}?max_bytes=1MiB", server.url()))
            .await
            .unwrap();
        let sent = message(vec![7; body_bytes]);
        try_join_all((0..fitting).map(|_| engine.enqueue(sent.clone())))
            .await
            .unwrap();
        let error = engine.enqueue(sent.clone()).await.unwrap_err().to_string();
        assert!(error.contains("max_bytes"), "{error}");
        assert!(engine.problem().unwrap().contains("max_bytes"));
        assert_eq!(message_znodes(&operator, &path).await.len(), fitting);
        let mut leases = Vec::new();
        while leases.len() < fitting {
            let next = engine.lease(&mail(), 1_000, LEASE).await.unwrap();
            assert!(!next.is_empty());
            leases.extend(next);
        }
        try_join_all(
            leases
                .iter()
                .map(|lease| engine.settle(lease.fence(), Settlement::Done)),
        )
        .await
        .unwrap();
        eventually(async || engine.problem().is_none()).await;
        engine.enqueue(sent).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn message_that_an_operator_deletes_or_overwrites_does_not_hold_up_others() {
    let server = shared_server();
    let operator = operator(&server).await;
    for path in ["/deleted", "/overwritten"] {
        let engine = open(&format!("{}{path}", server.url())).await.unwrap();
        let keyed = |body| NewMessage {
            order_key: Some("ada".to_owned()),
            ..message(body)
        };
        engine.enqueue(keyed("first")).await.unwrap();
        let znode = message_znodes(&operator, path).await.remove(0);
        engine.enqueue(keyed("second")).await.unwrap();
        if path == "/deleted" {
            operator.delete(&znode, None).await.unwrap();
        } else {
            operator.set_data(&znode, b"hello", None).await.unwrap();
        }
        assert_eq!(process(&*engine).await, "second");
        expect_ids(&*engine, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn deleted_path_returns_and_repeats_no_id() {
    let server = shared_server();
    let operator = operator(&server).await;
    let engine = open(&format!("{}/removed", server.url())).await.unwrap();
    let first = engine.enqueue(message("first")).await.unwrap();
    delete_all(&operator, "/removed").await;
    expect_ids(&*engine, &[]).await;
    assert!(engine.enqueue(message("second")).await.unwrap() > first);
    assert_eq!(process(&*engine).await, "second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn message_is_delivered_although_its_path_was_deleted_on_its_way() {
    let server = shared_server();
    let operator = operator(&server).await;
    let network = network::Network::new(server.port()).await;
    let engine = open(&format!("{}/vanishing", network.url(&server)))
        .await
        .unwrap();
    engine.enqueue(message("first")).await.unwrap();

    // The engine still knows the queue when it begins to send.
    network.cut();
    delete_all(&operator, "/vanishing").await;
    let (sent, ()) = tokio::join!(engine.enqueue(message("second")), async { network.restore() });

    sent.unwrap();
    assert_eq!(process(&*engine).await, "second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn history_of_a_topic_leaves_space_for_queues() {
    let server = shared_server();
    let mut options = EngineOptions::default();
    let news = QueueName::parse("news").unwrap();
    options.topics.entry(news.clone()).or_default();
    let url = format!("{}/history?max_bytes=1MiB", server.url());
    let engine = zookeeper::open(&url, options, Durability::Disk).await.unwrap();
    for offset in 1..=40 {
        let published = NewMessage {
            queue: news.clone(),
            ..message(vec![7; 50_000])
        };
        assert_eq!(engine.publish(published).await.unwrap(), offset);
        engine.enqueue(message("small")).await.unwrap();
    }
    let kept = engine.topics().await.unwrap()[0].messages;
    assert!(
        (8..=12).contains(&kept),
        "half of the space has about 10, not {kept}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn path_that_is_full_of_dedupe_keys_names_them() {
    let server = shared_server();
    let engine = open(&format!("{}/keys?max_bytes=1MiB", server.url()))
        .await
        .unwrap();
    let keyed = |number: u32| NewMessage {
        dedupe_key: Some(format!("{number:0512}")),
        ..message("")
    };
    let all = cleave_queue_engines::Selection::all(mail());
    for numbers in [0..300, 300..600] {
        try_join_all(numbers.map(|number| engine.enqueue(keyed(number))))
            .await
            .unwrap();
        engine.delete(&all).await.unwrap();
    }
    engine.enqueue(message(vec![7; 450_000])).await.unwrap();

    let error = engine.enqueue(message("")).await.unwrap_err().to_string();
    assert!(error.contains("dedupe_window"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn start_lasts_as_long_as_the_backlog_arrives() {
    let server = shared_server();
    let near = open(&format!("{}/backlog", server.url())).await.unwrap();
    let mut ids = Vec::new();
    for _ in 0..10 {
        ids.push(near.enqueue(message(vec![7; 220_000])).await.unwrap());
    }

    // A single answer then takes longer than a session lasts without requests, and than a start may be silent.
    let network = network::Network::new(server.port()).await;
    network.slow_down(100_000);
    let far = open(&format!("{}/backlog", network.url(&server))).await.unwrap();

    expect_ids(&*far, &ids).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn server_without_persistent_watches_is_refused_with_its_setting() {
    let manager = "org.apache.zookeeper.server.watch.WatchManagerOptimized";
    let server = servers::zookeeper::single(&[("watchManagerName", manager)]);

    let error = open(&server.url()).await.unwrap_err().to_string();
    assert!(error.contains("watchManagerName"), "{error}");
}

/// Deletes a path as `deleteall` does, but in one step, because the engine creates znodes meanwhile.
async fn delete_all(operator: &Client, path: &str) {
    let directory = format!("{path}/queues");
    eventually(async || {
        let mut deletions = operator.new_multi_writer();
        for name in operator.list_children(&directory).await.unwrap() {
            deletions
                .add_delete(&format!("{directory}/{name}"), None)
                .unwrap();
        }
        deletions.add_delete(&directory, None).unwrap();
        deletions.add_delete(path, None).unwrap();
        deletions.commit().await.is_ok()
    })
    .await;
}
