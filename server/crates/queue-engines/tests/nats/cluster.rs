//! A cluster of three servers, of which one or two fail, and a single server that is silent.
//!
//! `CLEAVE_NATS_FREEZES` sets how many times a server of the cluster is frozen.

use super::*;

/// Starts three servers. Returns them with the URL of an engine.
fn start() -> (Vec<Server>, String) {
    let routes = [(); 3].map(|()| reserve_address().to_string());
    let monitors = [(); 3].map(|()| reserve_address().to_string());
    let all = routes
        .each_ref()
        .map(|route| format!("\"nats://{route}\""))
        .join(",");
    let servers: Vec<Server> = (routes.iter().zip(&monitors).enumerate())
        .map(|(number, (route, monitor))| {
            servers::nats(&[
                ("server_name", &format!("n{number}")),
                ("http", &format!("\"{monitor}\"")),
                (
                    "cluster",
                    &format!("{{ name: c, listen: \"{route}\", routes: [{all}] }}"),
                ),
                ("jetstream.max_file_store", "1M"),
            ])
        })
        .collect();
    let urls: Vec<String> = servers.iter().map(Server::url).collect();
    (
        servers,
        format!("{}?replicas=3&monitor={}", urls.join(","), monitors.join(",")),
    )
}

/// Opens an engine that requires all that the servers can promise. An election can outlast one try.
async fn open_strictly(servers: &[Server], url: &str) -> Arc<dyn Engine> {
    let required = if servers[0].is_durable() { Durability::Disk } else { Durability::Process };
    eventually(async || nats::open(url, subscribed(), required).await.ok()).await
}

/// Sends and publishes a message, and receives both.
async fn use_engine(engine: &dyn Engine, body: &str) {
    let keyed = |queue| NewMessage {
        dedupe_key: Some(body.to_owned()),
        ..with_body(queue, body.to_owned())
    };
    eventually(async || engine.enqueue(keyed("mail")).await.is_ok()).await;
    eventually(async || engine.publish(keyed("news")).await.is_ok()).await;
    assert_eq!(process_despite_elections(engine, "mail").await, body);
    assert_eq!(process_despite_elections(engine, "letters").await, body);
}

/// A stream has no leader during an election, so this repeats a failed settlement, as a consumer does.
async fn process_despite_elections(engine: &dyn Engine, queue: &str) -> Bytes {
    let lease = next_lease(engine, queue).await;

    let settle = async || engine.settle(lease.fence(), Settlement::Done).await.ok();
    match settle().await {
        Some(settled) => assert_eq!(settled, Settled::Done),
        // The failed request may have ended the lease.
        None => _ = eventually(settle).await,
    }
    lease.body
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats; soak: waits for elections"]
async fn node_starts_with_a_majority_and_reports_a_minority() {
    let (mut servers, url) = start();
    let first = open_strictly(&servers, &url).await;
    use_engine(&*first, "three").await;
    first.close().await;
    servers[0].kill();
    let engine = open_strictly(&servers, &url).await;
    use_engine(&*engine, "two").await;
    servers[1].freeze();
    eventually(async || engine.problem().is_some()).await;
    servers[1].resume();
    eventually(async || engine.problem().is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats; soak: waits for elections"]
async fn node_goes_on_whichever_server_is_silent() {
    let (servers, url) = start();
    let engine = open_strictly(&servers, &url).await;
    let freezes = std::env::var("CLEAVE_NATS_FREEZES").map_or(3, |freezes| freezes.parse().unwrap());
    for (number, server) in servers.iter().cycle().take(freezes).enumerate() {
        server.freeze();
        use_engine(&*engine, &format!("without {number}")).await;
        server.resume();
        use_engine(&*engine, &format!("with {number}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats; soak: waits for elections"]
async fn full_cluster_drains() {
    let (servers, url) = start();
    limits::fill_and_drain(&*open_strictly(&servers, &url).await, 20_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats; soak: waits for elections"]
async fn stream_that_loses_replicas_stops_sending() {
    let (servers, url) = start();
    let engine = open_strictly(&servers, &url).await;
    use_engine(&*engine, "three").await;
    edit_stream(&servers[0], "cleave_topic_news", |config| config.num_replicas = 1).await;
    eventually(async || {
        engine
            .problem()
            .is_some_and(|problem| problem.contains("num_replicas"))
    })
    .await;
    engine.publish(message("news")).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats; soak: waits until the server counts as silent"]
async fn silent_server_is_reported_and_ends_operations() {
    let server = servers::nats(&[]);
    let engine = open(&server.url(), Durability::Process).await.unwrap();
    eventually(async || engine.enqueue(message("mail")).await.is_ok()).await;
    server.freeze();
    let all = Selection::all(name("mail"));
    engine.delete(&all).await.unwrap_err();
    assert!(engine.problem().unwrap().contains("no connection"));
    server.resume();
    eventually(async || engine.problem().is_none()).await;
    eventually(async || engine.enqueue(message("mail")).await.is_ok()).await;
}
