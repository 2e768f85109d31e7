//! The start: a late server, unsuitable servers, domains and the least rights.

use super::*;

const MANUAL: &str = include_str!("../../../../../docs/operate/queue-engines.md");

async fn refusal(url: &str) -> String {
    open(url, Durability::Process).await.unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn start_waits_for_the_server() {
    let mut server = servers::nats(&[]);
    server.kill();
    let url = server.url();
    let late = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        restart(server).await
    };
    let (engine, _server) = tokio::join!(open(&url, Durability::Process), late);
    engine.unwrap().enqueue(message("mail")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn unsuitable_server_is_refused_with_the_remedy() {
    let plain = servers::nats(&[("jetstream.enabled", "false")]);
    let accounts = "{ A: { jetstream: enabled, users: [{ user: me, password: pw }] }, B: { users: [{ user: b, password: pw }] } }";
    let guarded = servers::nats(&[("accounts", accounts)]);
    let as_user = |user: &str| guarded.url().replace("//", &format!("//{user}@"));
    for (url, remedy) in [
        (plain.url(), "--jetstream"),
        (as_user("me:hunter2"), "password"),
        (as_user("b:pw"), "jetstream: enabled"),
        (as_user("me:pw").replace("nats:", "tls:"), "`tls` of the server"),
        (as_user("me:pw") + "?replicas=3", "replicas"),
    ] {
        let error = refusal(&url).await;
        assert!(
            error.contains(remedy) && !error.contains("hunter2"),
            "{remedy}: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn leaf_node_reaches_the_streams_of_a_domain() {
    let address = reserve_address().to_string();
    let hub = servers::nats(&[
        ("jetstream.domain", "hub"),
        ("leafnodes", &format!("{{ listen: \"{address}\" }}")),
    ]);
    let remotes = format!("{{ remotes: [{{ url: \"nats://{address}\" }}] }}");
    let leaf = servers::nats(&[("jetstream.domain", "leaf"), ("leafnodes", &remotes)]);
    let engine = open_subscribed(&format!("{}?domain=hub", leaf.url())).await;
    engine.publish(message("news")).await.unwrap();
    process(&*engine, "letters").await;
    operator(&hub).await.get_stream("cleave_queues").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn rights_in_the_manual_suffice() {
    let (_, rights) = MANUAL.split_once("```nats\n").unwrap();
    let (rights, _) = rights.split_once("```").unwrap();
    let users = format!("{{ users: [{{ user: me, password: pw\n{rights} }}] }}");
    let server = servers::nats(&[("authorization", &users), ("jetstream.max_file_store", "1M")]);
    let url = server.url().replace("//", "//me:pw@");
    open_subscribed(&url).await.close().await;
    let mut options = subscribed();
    options.topics.entry(name("news")).or_default().messages_max = 2;
    let engine = nats::open(&url, options, Durability::Process).await.unwrap();
    for _ in 0..4 {
        eventually(async || engine.publish(message("news")).await.is_ok()).await;
        process(&*engine, "letters").await;
    }
    limits::fill_and_drain(&*engine, 50_000).await;
    // The next machine lacks one right.
    let users = users.replace("STREAM.CREATE", "STREAM.OTHER");
    let server = servers::nats(&[("authorization", &users)]);
    let error = refusal(&server.url().replace("//", "//me:pw@")).await;
    assert!(error.contains("missing right"), "{error}");
}
